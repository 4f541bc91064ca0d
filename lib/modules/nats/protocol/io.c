/* SPDX-License-Identifier: Apache-2.0 */

/* Creates, reads, writes and frees connections. See io_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <modules/nats/conn/output_priv.h>
#include <modules/nats/conn/user_priv.h>
#include <modules/nats/core/inbox_priv.h>
#include <modules/nats/core/route_priv.h>
#include <modules/nats/jetstream/api_priv.h>
#include <modules/nats/jetstream/jetstream_priv.h>
#include <modules/nats/jetstream/message_priv.h>
#include <modules/nats/jetstream/pull_priv.h>
#include <modules/nats/jobs/job_priv.h>
#include <modules/nats/mesh/relay_priv.h>
#include <modules/nats/protocol/anonymous_priv.h>
#include <modules/nats/protocol/io_priv.h>
#include <modules/nats/protocol/lifecycle_priv.h>
#include <modules/nats/protocol/liveness_priv.h>
#include <modules/nats/protocol/parser_priv.h>
#include <modules/nats/protocol/yield_priv.h>
#include <base/tls/tls.h>
#include <base/util/alloc.h>
#include <base/util/hash.h>
#include <cluster/membership/node_record.h>

/* The most that one read takes, and that one call of nats_conn_write() sends. */
#define READ_BYTES_MAX 65536
#define WRITE_BYTES_MAX (256u << 10)
/* The most that one read of a large payload takes. A kernel socket's turn ends then. */
#define LARGE_READ_BYTES_MAX (256u << 10)
/* The size of a read that is expected to find the line of a large payload. */
#define LINE_READ_BYTES 1024
/* The most connections that one loop iteration takes from the backlog of handshakes. */
#define HANDSHAKE_TURNS_MAX 8
/* A TLS session fails if it owes the client this much, as after a flood of key updates. */
#define TLS_PENDING_BYTES_MAX (4 * WRITE_BYTES_MAX)
/* The plaintext that is encrypted at once into a buffer for a port, and the space for the rest. */
#define SEALED_BYTES_MIN (RP_TLS_RECORD_BYTES / 2)
#define SEALED_BYTES_MAX (16 * RP_TLS_RECORD_BYTES)
#define SEALED_OVERHEAD_BYTES 512
/* So much is encrypted even if the socket takes less, and a frozen client then holds the rest. */
#define SEALED_AHEAD_BYTES (4 * RP_TLS_RECORD_BYTES)
/* The withdrawal of this many subscriptions adds little to a stream. */
#define FEW_SUBSCRIPTIONS 1024
#define IPV4_BYTES 4
/* One host usually has a whole /64 of IPv6 addresses, so only that prefix identifies a source. */
#define IPV6_PREFIX_BYTES 8
/* A client that accepts no output for this long is closed, as by nats-server's write_deadline. */
#define STALL_NS (10 * RP_NS_PER_S)

/* Returns true if the connection has a TLS session that the shard may use now. */
static bool tls_is_here(const struct rp_nats_conn *conn)
{
	return conn->protocol.tls && !conn->protocol.is_lent;
}

/* Charges a connection the present size of its TLS session, if the shard may use the session. */
static void charge_tls(struct rp_nats_conn *conn)
{
	size_t charged_bytes = conn->protocol.tls_bytes;
	size_t bytes;

	if (!tls_is_here(conn))
		return;
	bytes = rp_tls_memory_bytes(conn->protocol.tls);
	if (conn->protocol.sealed.buffer)
		bytes += conn->protocol.sealed.buffer->size;
	conn->protocol.tls_bytes = bytes;
	nats_charge(conn, (int64_t)bytes - (int64_t)charged_bytes);
	/* The connection's timer frees the buffers that have become idle. */
	if (bytes > charged_bytes)
		nats_conn_check_in(conn, RP_NS_PER_S);
}

static bool has_small_arrays(const struct rp_nats_conn *conn)
{
	return conn->protocol.input.capacity <= BYTEBUF_BYTES_MIN &&
	       conn->output.newest.capacity <= BYTEBUF_BYTES_MIN;
}

/* Frees the buffers that a connection does not use now. */
static void shrink(struct rp_nats_conn *conn)
{
	uint64_t unused_ns = conn->nats->now_ns - conn->protocol.used_ns;

	/* A connection with traffic would allocate its small arrays again at once. */
	if (unused_ns < RP_NS_PER_S && has_small_arrays(conn)) {
		nats_conn_check_in(conn, RP_NS_PER_S - unused_ns);
	} else {
		nats_bytebuf_shrink(conn, &conn->protocol.input);
		nats_output_shrink(conn);
	}
	if (tls_is_here(conn))
		rp_tls_shrink(conn->protocol.tls);
	charge_tls(conn);
}

/* ---- Creation ---- */

/* Checks a connection for a stall, for idle memory and for the end of its state. */
static void on_timer(struct nats_timer *timer)
{
	struct rp_nats_conn *conn = RP_CONTAINER_OF(timer, struct rp_nats_conn, work.timer);
	struct rp_nats *nats = conn->nats;

	if (conn->output.stalled_ns && nats->now_ns - conn->output.stalled_ns >= STALL_NS) {
		nats->counters.slow_clients++;
		NATS_WARN(nats, "closing the connection from %s, which has not read for 10 s",
			conn->client.address);
		nats_conn_close(conn);
		return;
	}
	/* A socket that lacked buffers reports no event, so the write is repeated from here. */
	if (conn->output.stalled_ns) {
		rp_nats_conn_ready(conn, /* readable= */ false, /* writable= */ true);
		nats_conn_check_in(conn, RP_NS_PER_S);
	}
	shrink(conn);
	nats_conn_check(conn);
}

/* Unwraps an IPv4 address that a socket for both families reports as an IPv6 address. */
static struct rp_endpoint plain_endpoint(struct rp_endpoint e)
{
	static const uint8_t mapped[12] = {[10] = 0xff, 0xff};

	if (e.family == 6 && memcmp(e.addr, mapped, sizeof(mapped)) == 0) {
		memmove(e.addr, e.addr + sizeof(mapped), 4);
		e.family = 4;
	}
	return e;
}

static bool is_loopback(const struct rp_endpoint *peer)
{
	static const uint8_t loopback6[16] = {[15] = 1};

	if (peer->family == 4)
		return peer->addr[0] == 127;
	return memcmp(peer->addr, loopback6, sizeof(loopback6)) == 0;
}

/* Fills in what the address says about a client. */
static void describe_client(struct rp_nats_conn *conn, const struct rp_endpoint *from)
{
	struct rp_endpoint peer = plain_endpoint(*from);
	size_t source_bytes = peer.family == 4 ? IPV4_BYTES : IPV6_PREFIX_BYTES;
	uint64_t hash = rp_hash(&conn->nats->config.node->hash_key, peer.addr, source_bytes);

	conn->client.source_id = hash;
	conn->client.source = hash % RP_NATS_SOURCES;
	conn->client.loopback = !conn->protocol.ops->is_on_port && is_loopback(&peer);
	rp_endpoint_format(&peer, conn->client.address, sizeof(conn->client.address));
}

/*
 * Allocates a connection on the socket `io`, and prepares the part of each module. `tls` is NULL
 * for a connection without TLS.
 */
static struct rp_nats_conn *conn_new(
	struct rp_nats *nats, const struct rp_nats_io *ops, void *io, struct rp_tls_session *tls)
{
	struct rp_nats_conn *conn = rp_malloc(sizeof(*conn));

	nats->protocol.last_conn_id++;
	*conn = (struct rp_nats_conn){
		.nats = nats,
		.id = nats->protocol.last_conn_id,
		.state = CONN_GREETED,
		.client.uses_tls = tls != NULL,
		.protocol = {.ops = ops, .io = io, .tls = tls, .writable = true},
	};
	nats_user_conn_init(conn);
	nats_work_conn_init(conn, on_timer);
	nats_output_init(conn);
	nats_route_conn_init(conn);
	nats_jetstream_conn_init(conn);
	nats_jobs_conn_init(conn);
	rp_list_push_back(&nats->protocol.conns, &conn->protocol.link);
	nats_charge(conn, (int64_t)sizeof(*conn));
	return conn;
}

struct rp_nats_conn *rp_nats_accept(struct rp_nats *nats, const struct rp_endpoint *from,
	const struct rp_nats_io *ops, void *io)
{
	struct rp_tls_session *tls = NULL;
	struct rp_nats_conn *conn;

	if (nats->settings.lame_duck) {
		nats->counters.refusals++;
		return NULL;
	}
	if (nats->protocol.tls) {
		tls = rp_tls_session_new(
			nats->protocol.tls, /* server_name= */ NULL, (struct rp_span){0});
		if (!tls) {
			nats->counters.refusals++;
			return NULL;
		}
	}
	conn = conn_new(nats, ops, io, tls);
	describe_client(conn, from);
	nats->counters.accepts++;
	nats_conn_start(conn);
	/* In NATS, the first INFO precedes the TLS handshake. */
	if (tls)
		conn->protocol.greeting_bytes = nats_output_bytes(conn);
	return conn;
}

/* Keeps the walks from a connection that is being freed. */
static void leave_walks(struct rp_nats_conn *conn)
{
	struct nats_shard_protocol *all = &conn->nats->protocol;

	for (enum conn_walk kind = 0; kind < WALK_COUNT; kind++)
		rp_list_walk_skip(&all->walks[kind], &conn->protocol.link);
	nats_yield_forget(conn);
}

/* Frees a closed connection. rp_nats.budget must suffice for its subscriptions and its output. */
static void conn_free(struct rp_nats_conn *conn)
{
	RP_ASSERT(conn->state == CONN_CLOSED && !conn->protocol.is_lent);
	RP_ASSERT(conn->jetstream.puller_count == 0);
	RP_ASSERT(rp_list_empty(&conn->jobs.all));
	nats_api_free(conn);
	nats_message_slices_free(conn);
	nats_inboxes_free(conn);
	nats_output_free(conn);
	nats_work_conn_free(conn);
	conn->nats->budget -= RP_COST_SLOW_ITEM;
	leave_walks(conn);
	rp_list_remove(&conn->protocol.link);
	nats_charge(conn, -(int64_t)conn->memory_bytes);
	nats_user_conn_free(conn);
	free(conn);
}

void nats_conns_init(struct rp_nats *nats)
{
	rp_list_init(&nats->protocol.conns);
	rp_tls_backlog_init(&nats->protocol.handshakes);
}

void nats_conns_free(struct rp_nats *nats)
{
	while (!rp_list_empty(&nats->protocol.conns))
		conn_free(nats_conn_of(nats->protocol.conns.next));
	nats_anonymous_free(nats);
	rp_tls_backlog_free(&nats->protocol.handshakes);
	rp_tls_config_unref(nats->protocol.tls);
}

void rp_nats_conn_ready(struct rp_nats_conn *conn, bool readable, bool writable)
{
	if (readable) {
		conn->protocol.readable = true;
		/* A client that waits for its admission may have left. */
		if (!conn->work.is_paused || conn->state < CONN_OPEN)
			nats_wake_input(conn);
	}
	if (writable && !conn->protocol.writable) {
		conn->protocol.writable = true;
		nats_wake_output(conn);
	}
}

/* ---- TLS ---- */

void rp_nats_set_tls(struct rp_nats *nats, struct rp_tls_config *tls)
{
	rp_tls_config_unref(nats->protocol.tls);
	nats->protocol.tls = tls;
	nats_conns_walk(nats, WALK_TLS);
}

/* Closes a connection whose certificate has been revoked. */
static void recheck_tls(struct rp_nats_conn *conn)
{
	struct rp_nats *nats = conn->nats;

	/* rp_nats_handshake_done() checks a session that is lent. */
	if (!tls_is_here(conn))
		return;
	nats->budget -= RP_COST_SLOW_ITEM;
	if (rp_tls_session_recheck(conn->protocol.tls, nats->protocol.tls))
		return;
	nats->counters.protocol_errors++;
	NATS_WARN(nats, "closing the connection from %s: %s", conn->client.address,
		rp_tls_error(conn->protocol.tls));
	nats_conn_close(conn);
}

/* Reports the failure of the TLS session, and returns -EPROTO. */
static int fail_tls(struct rp_nats_conn *conn)
{
	struct rp_span alert = rp_tls_pending(conn->protocol.tls);

	conn->nats->counters.protocol_errors++;
	NATS_WARN(conn->nats, "TLS with %s failed: %s", conn->client.address,
		rp_tls_error(conn->protocol.tls));
	/* The alert tells the client the cause, but must not overtake earlier records. */
	if (!conn->protocol.sealed.buffer)
		conn->protocol.ops->write(conn->protocol.io, alert.data, alert.length);
	return -EPROTO;
}

void rp_nats_handshake_done(struct rp_nats_conn *conn, int rc)
{
	struct rp_nats *nats = conn->nats;
	bool has_failed = rc < 0 && rc != -EAGAIN;

	RP_ASSERT(conn->protocol.is_lent);
	conn->protocol.is_lent = false;
	nats->protocol.lent_count--;
	/* The struct of a connection that was closed during the step can be freed now. */
	if (conn->state == CONN_CLOSED) {
		nats_conn_release_tls(conn);
		nats_wake_output(conn);
		return;
	}
	/* The revocation lists may have changed during the step. */
	if (!has_failed)
		has_failed = !rp_tls_session_recheck(conn->protocol.tls, nats->protocol.tls);
	if (has_failed) {
		fail_tls(conn);
		nats_conn_close(conn);
		return;
	}
	nats_conn_set_waiting(conn, /* is_waiting= */ false);
	/* The session may hold the first records with data. */
	if (rc == 0)
		conn->protocol.readable = true;
	nats_wake_input(conn);
	nats_wake_output(conn);
}

/* ---- Input ---- */

/*
 * Notes whether the client's host has ended the connection. `rc` is 0 or the socket's error, which
 * a kernel reports only once, to a read or to a write.
 */
static void note_socket_end(struct rp_nats_conn *conn, ssize_t rc)
{
	bool has_hung_up = rc == 0 || rc == -ECONNRESET || rc == -EPIPE;

	if (!has_hung_up)
		conn->protocol.has_timed_out = true;
}

static ssize_t read_socket(struct rp_nats_conn *conn, uint8_t *out, size_t size)
{
	ssize_t n = conn->protocol.ops->read(conn->protocol.io, out, size);

	if (n > 0) {
		conn->nats->counters.received_bytes += (uint64_t)n;
		conn->protocol.used_ns = conn->nats->now_ns;
		nats_liveness_heard(conn);
	} else if (n != -EAGAIN) {
		note_socket_end(conn, n);
	}
	return n;
}

/* Moves ciphertext from the socket to a TLS session. Returns as rp_nats_io.read() does. */
static ssize_t feed_tls(struct rp_nats_conn *conn)
{
	/* rp_tls_feed() takes all of this, because the session has run out of ciphertext. */
	uint8_t ciphertext[RP_TLS_IN_BYTES / 2];
	ssize_t n = read_socket(conn, ciphertext, sizeof(ciphertext));

	if (n <= 0)
		return n;
	conn->nats->budget -= n;
	if (rp_tls_feed(conn->protocol.tls, ciphertext, (size_t)n) != (size_t)n)
		return fail_tls(conn);
	return n;
}

/* Implements rp_tls_io.receive(). A port repeats its end or its error for feed_tls(). */
static size_t receive_from_port(void *ctx, void *out, size_t size)
{
	struct rp_nats_conn *conn = ctx;
	ssize_t n = read_socket(conn, out, size);

	if (n <= 0)
		return 0;
	conn->nats->budget -= n;
	return (size_t)n;
}

/*
 * Works as rp_tls_read(). The records of a large payload go straight from a port's mbufs to the
 * library. A kernel socket would need two system calls for each record.
 */
static ssize_t decrypt(struct rp_nats_conn *conn, uint8_t *out, size_t size)
{
	static const struct rp_tls_io from_port = {.receive = receive_from_port};
	struct rp_tls_session *tls = conn->protocol.tls;
	ssize_t n;

	if (!conn->protocol.expects_large || !conn->protocol.ops->is_on_port)
		return rp_tls_read(tls, out, size);
	rp_tls_session_set_bypass(tls, &from_port, conn);
	n = rp_tls_read(tls, out, size);
	rp_tls_session_set_bypass(tls, /* io= */ NULL, /* ctx= */ NULL);
	return n;
}

/*
 * Reads decrypted bytes, and refills the TLS session from the socket at most once. Returns as
 * rp_nats_io.read() does, or -EINPROGRESS if there is no plaintext yet although the socket may have
 * more.
 */
static ssize_t read_tls(struct rp_nats_conn *conn, uint8_t *out, size_t size)
{
	struct rp_tls_session *tls = conn->protocol.tls;
	ssize_t n = decrypt(conn, out, size);
	ssize_t fed = 0;
	size_t pending_bytes;

	if (n == -EAGAIN) {
		fed = feed_tls(conn);
		if (fed > 0)
			n = rp_tls_read(tls, out, size);
		else if (fed != -EAGAIN)
			return fed;
	}
	/* Reading can make the session answer, for example a key update, even in decrypt(). */
	pending_bytes = rp_tls_pending(tls).length;
	if (pending_bytes > 0)
		nats_wake_output(conn);
	if (n >= 0)
		return n;
	if (n == -EAGAIN && pending_bytes <= TLS_PENDING_BYTES_MAX)
		return fed > 0 ? -EINPROGRESS : -EAGAIN;
	return fail_tls(conn);
}

/* Returns true if a further read is known to find nothing. A TLS session may hold further input. */
static bool has_read_everything(const struct nats_conn_protocol *protocol)
{
	if (protocol->tls && !rp_tls_needs_input(protocol->tls))
		return false;
	return protocol->ops->is_drained && protocol->ops->is_drained(protocol->io);
}

/*
 * Reads at most `size` bytes to the end of `b`, which must have that much room. Returns the number
 * of bytes, which is 0 if the connection has none now or has ended.
 */
static size_t read_into(struct rp_nats_conn *conn, struct rp_bytebuf *b, size_t size)
{
	struct nats_conn_protocol *protocol = &conn->protocol;
	uint8_t *out = b->data + b->length;
	ssize_t n;

	/* The input of a failing connection is discarded without being decrypted. */
	if (protocol->tls && conn->state < CONN_FAILING)
		n = read_tls(conn, out, size);
	else
		n = read_socket(conn, out, size);
	if (n == -EINPROGRESS)
		return 0;
	if (n == -EAGAIN) {
		protocol->readable = false;
		return 0;
	}
	/* An error ends the input in the same way as the client's close. */
	if (n <= 0) {
		protocol->input_ended = true;
		return 0;
	}
	b->length += (size_t)n;
	conn->nats->budget -= rp_cost_copy(n);
	/* This saves the connection a turn in the next loop iteration. */
	if (has_read_everything(protocol))
		protocol->readable = false;
	return (size_t)n;
}

/* Reads once into the large payload. Returns as read_into() does. */
static size_t read_large(struct rp_nats_conn *conn)
{
	struct rp_bytebuf *large = &conn->protocol.large.bytes;

	return read_into(conn, large, RP_MIN(rp_bytebuf_spare(large), LARGE_READ_BYTES_MAX));
}

/* Reads once, into the input or into the large payload. Returns as read_into() does. */
static size_t read_input(struct rp_nats_conn *conn)
{
	struct nats_conn_protocol *protocol = &conn->protocol;
	struct rp_bytebuf *input = &protocol->input;
	/* The part of a large payload that arrives with its line must be copied again. */
	size_t size = protocol->expects_large ? LINE_READ_BYTES : READ_BYTES_MAX;
	size_t n;

	if (protocol->large.buffer)
		return read_large(conn);
	nats_bytebuf_reserve(conn, input, BYTEBUF_BYTES_MIN / 2);
	size = RP_MIN(size, rp_bytebuf_spare(input));
	n = read_into(conn, input, size);
	if (n < size)
		return n;
	/* The parser renews the expectation if these bytes begin a large payload. */
	if (protocol->expects_large)
		protocol->expects_large = false;
	/* A client that fills the input gets a larger buffer, so that the batches grow. */
	else if (input->capacity < READ_BYTES_MAX && conn->state == CONN_OPEN)
		nats_bytebuf_grow(conn, input, input->capacity);
	return n;
}

/*
 * Reads and executes the input of one turn. That is one read, unless the client sends large
 * payloads, which cost little for each byte. On a port, only the budget ends their turn, because
 * what stays unread may have to be copied twice.
 */
static enum parse_result read_and_parse(struct rp_nats_conn *conn)
{
	size_t total_max = conn->protocol.ops->is_on_port ? SIZE_MAX : LARGE_READ_BYTES_MAX;
	size_t total = 0;

	for (;;) {
		size_t n = read_input(conn);
		enum parse_result result;

		charge_tls(conn);
		result = nats_parse(conn);
		total += n;
		if (!conn->protocol.expects_large || result != PARSE_STARVED)
			return result;
		if (n == 0 || !conn->protocol.readable || conn->state >= CONN_FAILING)
			return result;
		if (total >= total_max || conn->nats->budget <= 0)
			return result;
	}
}

/* ---- Input before the login ---- */

static bool is_in_handshake(const struct rp_nats_conn *conn)
{
	const struct nats_conn_protocol *protocol = &conn->protocol;

	if (conn->state != CONN_GREETED || !protocol->tls)
		return false;
	return protocol->is_lent || !rp_tls_open(protocol->tls);
}

/* At a later step of the handshake, operations may precede the end of the input. */
static bool has_left_before_handshake(const struct rp_nats_conn *conn)
{
	const struct nats_conn_protocol *protocol = &conn->protocol;

	if (protocol->handshake.steps > 0 || !protocol->ops->has_ended)
		return false;
	return protocol->ops->has_ended(protocol->io);
}

/* Makes a handshake that has input wait for its next step. */
static void queue_handshake(struct rp_nats_conn *conn)
{
	struct nats_conn_protocol *protocol = &conn->protocol;
	struct rp_nats *nats = conn->nats;

	/* The end of a step wakes the connection. */
	if (protocol->is_lent || !protocol->readable)
		return;
	if (has_left_before_handshake(conn)) {
		nats_conn_close(conn);
		return;
	}
	nats->budget -= RP_COST_ITEM;
	nats_conn_set_waiting(conn, /* is_waiting= */ true);
	rp_tls_backlog_add(&nats->protocol.handshakes, &protocol->handshake, conn->client.source,
		nats->now_ns);
}

/* A handshake step needs up to a millisecond, or many with RSA, so another thread runs the step. */
static void start_handshake_step(struct rp_nats_conn *conn)
{
	struct nats_conn_protocol *protocol = &conn->protocol;
	struct rp_nats *nats = conn->nats;
	ssize_t n = has_left_before_handshake(conn) ? 0 : feed_tls(conn);

	if (n == -EAGAIN) {
		protocol->readable = false;
		nats_conn_set_waiting(conn, /* is_waiting= */ false);
		return;
	}
	if (n <= 0) {
		nats_conn_close(conn);
		return;
	}
	if (protocol->handshake.steps == 0) {
		nats->counters.handshakes++;
		nats_anonymous_begin(conn);
	}
	protocol->handshake.steps++;
	protocol->is_lent = true;
	nats->protocol.lent_count++;
	nats->config.handshake(nats->config.ctx, conn, protocol->tls);
}

void nats_handshakes_step(struct rp_nats *nats)
{
	for (unsigned i = 0; i < HANDSHAKE_TURNS_MAX && nats_handshakes_are_due(nats); i++) {
		struct rp_tls_waiter *next =
			rp_tls_backlog_next(&nats->protocol.handshakes, nats->now_ns);

		start_handshake_step(
			RP_CONTAINER_OF(next, struct rp_nats_conn, protocol.handshake));
	}
}

/*
 * Returns true if a client wants nothing but the result of its password check. A client that has
 * sent further operations may hang up, and still expects their execution.
 */
static bool awaits_only_login(const struct rp_nats_conn *conn)
{
	if (conn->state != CONN_LOGGING_IN || !conn->nats->settings.auth_required)
		return false;
	return rp_bytebuf_used(&conn->protocol.input) <= strlen("PING\r\n");
}

/* Reads further input while a login waits, and abandons the login if the client has left. */
static void watch_login(struct rp_nats_conn *conn)
{
	conn->nats->budget -= RP_COST_ITEM;
	read_input(conn);
	charge_tls(conn);
	if (conn->protocol.input_ended)
		nats_conn_close(conn);
	else if (conn->protocol.readable)
		nats_wake_input(conn);
}

void nats_conn_read(struct rp_nats_conn *conn)
{
	const struct nats_conn_protocol *protocol = &conn->protocol;
	enum parse_result result;
	bool is_unfinished;

	if (is_in_handshake(conn)) {
		queue_handshake(conn);
		return;
	}
	if (nats_yield_holds_input(conn)) {
		conn->nats->budget -= RP_COST_ITEM;
		nats_wake_input(conn);
		return;
	}
	/* A revoked client must not act until the walk reaches its connection. */
	if (rp_list_walk_has_next(&conn->nats->protocol.walks[WALK_TLS])) {
		recheck_tls(conn);
		if (conn->state == CONN_CLOSED)
			return;
	}
	/* The input may have operations that had to wait, and these go first. */
	result = nats_parse(conn);
	if (result == PARSE_STARVED && protocol->readable && !protocol->input_ended) {
		conn->nats->budget -= RP_COST_ITEM;
		result = read_and_parse(conn);
	}
	nats_set_paused(conn, result == PARSE_PAUSED);
	/* A pause after a large request leaves the input empty, and a PING waits in the socket. */
	is_unfinished = result == PARSE_PAUSED || rp_bytebuf_used(&protocol->input) > 0;
	nats_liveness_parsed(conn, conn->state == CONN_OPEN && is_unfinished);
	if (result == PARSE_PAUSED) {
		if (protocol->readable && awaits_only_login(conn))
			watch_login(conn);
		return;
	}
	/*
	 * The connection ends after its last operation, or continues in the next iteration if it
	 * has more.
	 */
	if (result == PARSE_STARVED && protocol->input_ended)
		nats_conn_part(conn);
	else if (result == PARSE_YIELDED || protocol->readable)
		nats_wake_input(conn);
}

/* ---- Output ---- */

/* Implements rp_tls_io.send() with the connection's `sealed` buffer. */
static bool send_to_sealed(void *ctx, const void *data, size_t length)
{
	struct nats_conn_protocol *protocol = ctx;
	struct rp_bytebuf *bytes = &protocol->sealed.bytes;

	if (length > rp_bytebuf_spare(bytes))
		return false;
	rp_buffer_fill(protocol->sealed.buffer, bytes->length, (struct rp_span){data, length});
	bytes->length += length;
	return true;
}

/* Frees the connection's `sealed` buffer if that has no unsent ciphertext. */
static void release_sealed(struct nats_conn_protocol *protocol)
{
	if (rp_bytebuf_used(&protocol->sealed.bytes) > 0)
		return;
	rp_buffer_put(protocol->sealed.buffer);
	protocol->sealed.buffer = NULL;
}

/* Returns how much plaintext to encrypt at once, in whole records. */
static size_t sealed_bytes_max(const struct nats_conn_protocol *protocol)
{
	size_t space = protocol->ops->write_space ? protocol->ops->write_space(protocol->io) : 0;

	return RP_MIN(space - space % RP_TLS_RECORD_BYTES + SEALED_AHEAD_BYTES, SEALED_BYTES_MAX);
}

/*
 * Encrypts the start of `plain` into a buffer that a port can send by reference. Returns the number
 * of bytes, which is 0 if no such buffer is free.
 */
static size_t encrypt_for_port(struct rp_nats_conn *conn, struct rp_span plain)
{
	static const struct rp_tls_io to_sealed = {.send = send_to_sealed};
	struct nats_conn_protocol *protocol = &conn->protocol;
	size_t bytes = RP_MIN(plain.length, sealed_bytes_max(protocol));
	size_t capacity = bytes + SEALED_OVERHEAD_BYTES;
	struct rp_buffer *buffer =
		rp_buffer_new_in_region(rp_service_buffers(conn->nats->config.service), capacity);

	if (!buffer)
		return 0;
	protocol->sealed.buffer = buffer;
	protocol->sealed.bytes = (struct rp_bytebuf){.data = buffer->data, .capacity = capacity};
	rp_tls_session_set_bypass(protocol->tls, &to_sealed, protocol);
	rp_tls_write(protocol->tls, plain.data, bytes);
	rp_tls_session_set_bypass(protocol->tls, /* io= */ NULL, /* ctx= */ NULL);
	release_sealed(protocol);
	return bytes;
}

/* Encrypts and removes the start of the output, which is `plain`. */
static void encrypt_output(struct rp_nats_conn *conn, struct rp_span plain)
{
	size_t bytes = 0;

	if (plain.length >= SEALED_BYTES_MIN && conn->protocol.ops->is_on_port)
		bytes = encrypt_for_port(conn, plain);
	if (bytes == 0) {
		bytes = RP_MIN(plain.length, 2 * RP_TLS_RECORD_BYTES);
		/* During the handshake, the only output is an error, which is dropped. */
		rp_tls_write(conn->protocol.tls, plain.data, bytes);
	}
	nats_output_consume(conn, bytes);
}

static struct rp_span unsent_ciphertext(const struct nats_conn_protocol *protocol)
{
	if (protocol->sealed.buffer)
		return rp_bytebuf_span(&protocol->sealed.bytes);
	return rp_tls_pending(protocol->tls);
}

/* Returns the bytes that go to the socket next, and encrypts more output if necessary. */
static struct rp_span next_bytes(struct rp_nats_conn *conn)
{
	struct rp_tls_session *tls = conn->protocol.tls;
	struct rp_span plain = nats_output_front(conn);

	/* The greeting is not encrypted. */
	if (conn->protocol.greeting_bytes > 0) {
		plain.length = RP_MIN(plain.length, conn->protocol.greeting_bytes);
		return plain;
	}
	plain.length = RP_MIN(plain.length, WRITE_BYTES_MAX);
	if (!tls)
		return plain;
	if (!tls_is_here(conn))
		return (struct rp_span){0};
	/* More is encrypted only when the earlier ciphertext has been sent. */
	if (plain.length > 0 && unsent_ciphertext(&conn->protocol).length == 0)
		encrypt_output(conn, plain);
	return unsent_ciphertext(&conn->protocol);
}

/*
 * Writes `bytes`, which next_bytes() has returned, and perhaps the output that follows them.
 * Returns as rp_nats_io.write() does.
 */
static ssize_t write_socket(struct rp_nats_conn *conn, struct rp_span bytes)
{
	const struct nats_conn_protocol *protocol = &conn->protocol;
	bool has_parts = conn->output.backlog_bytes > 0 && !protocol->tls;
	struct rp_nats_part parts[RP_NATS_PARTS_MAX];
	unsigned count;

	if (protocol->sealed.buffer) {
		parts[0] = (struct rp_nats_part){bytes, protocol->sealed.buffer};
		return protocol->ops->write_parts(protocol->io, parts, 1);
	}
	if (!has_parts || !protocol->ops->write_parts)
		return protocol->ops->write(protocol->io, bytes.data, bytes.length);
	count = nats_output_gather(conn, parts, WRITE_BYTES_MAX);
	return protocol->ops->write_parts(protocol->io, parts, count);
}

/* Removes the `bytes` that write_socket() has written. */
static void on_sent(struct rp_nats_conn *conn, size_t bytes)
{
	struct nats_conn_protocol *protocol = &conn->protocol;

	conn->nats->budget -= rp_cost_copy(bytes);
	conn->nats->counters.sent_bytes += bytes;
	protocol->used_ns = conn->nats->now_ns;
	if (protocol->sealed.buffer) {
		rp_bytebuf_consume(&protocol->sealed.bytes, bytes);
		release_sealed(protocol);
	} else if (protocol->tls && protocol->greeting_bytes == 0) {
		rp_tls_sent(protocol->tls, bytes);
	} else {
		nats_output_consume(conn, bytes);
	}
	protocol->greeting_bytes -= RP_MIN(protocol->greeting_bytes, bytes);
}

static void on_stall(struct rp_nats_conn *conn, bool lacks_buffers)
{
	conn->protocol.writable = false;
	nats_output_set_stalled(conn, /* is_stalled= */ true);
	nats_conn_check_in(conn, lacks_buffers ? RP_NS_PER_MS : RP_NS_PER_S);
}

/*
 * Writes the output to the socket until the socket is full or the connection has had its share,
 * WRITE_BYTES_MAX. Returns true if all output has been sent, or can never be.
 */
static bool send_output(struct rp_nats_conn *conn)
{
	size_t total = 0;

	while (conn->protocol.writable && !conn->output.has_ended) {
		struct rp_span bytes = next_bytes(conn);
		ssize_t n;

		if (bytes.length == 0)
			return true;
		if (total >= WRITE_BYTES_MAX) {
			nats_wake_output(conn);
			return false;
		}
		n = write_socket(conn, bytes);
		if (n == -EAGAIN || n == -ENOBUFS) {
			on_stall(conn, n == -ENOBUFS);
			return false;
		}
		nats_output_set_stalled(conn, /* is_stalled= */ false);
		if (n < 0) {
			note_socket_end(conn, n);
			/* The input may still hold acks. Reading finds the end later. */
			nats_output_end(conn);
			rp_nats_conn_ready(conn, /* readable= */ true, /* writable= */ false);
			break;
		}
		total += (size_t)n;
		on_sent(conn, (size_t)n);
	}
	if (!conn->output.has_ended)
		return false;
	/* Output that can never be sent counts as sent. */
	if (!nats_output_discard(conn))
		nats_wake_output(conn);
	return true;
}

/* Returns true while a command, an API request or a job session may still produce output. */
static bool awaits_results(const struct rp_nats_conn *conn)
{
	return conn->commands.count > 0 || conn->jetstream.call || conn->jobs.by_key.count > 0;
}

/* Returns true while something refers to the struct of a closed connection. */
static bool is_in_use(const struct rp_nats_conn *conn)
{
	if (nats_route_uses(conn))
		return true;
	return awaits_results(conn) || conn->jetstream.puller_count > 0 || conn->protocol.is_lent;
}

/*
 * Ends subscriptions of a closed connection, and returns true if none is left. The withdrawals of a
 * large user wait for the streams, where the frames of all queues would have to follow them.
 */
static bool withdraw_subscriptions(struct rp_nats_conn *conn)
{
	bool are_many = conn->user->subscription_count > FEW_SUBSCRIPTIONS;

	if (are_many && !nats_relay_check_peers(conn->nats)) {
		conn->nats->budget -= RP_COST_ITEM;
		return false;
	}
	return nats_inboxes_free(conn);
}

/* Frees a closed connection in steps. Whatever the connection waits for wakes it again. */
static void continue_freeing(struct rp_nats_conn *conn)
{
	bool is_empty = nats_output_discard(conn);

	if (is_empty)
		is_empty = withdraw_subscriptions(conn);
	if (!is_empty)
		nats_wake_output(conn);
	else if (!is_in_use(conn))
		conn_free(conn);
}

/* Returns true if closing the socket now cannot destroy input or output. */
static bool is_drained(const struct rp_nats_conn *conn)
{
	const struct nats_conn_protocol *protocol = &conn->protocol;
	bool has_unexecuted_input = conn->work.is_paused || !rp_list_empty(&conn->work.input);

	/* Closing a socket with unread input would reset it, and could destroy the last output. */
	if (!protocol->input_ended || has_unexecuted_input)
		return false;
	return !protocol->ops->is_sending || !protocol->ops->is_sending(protocol->io);
}

/* Ends the output of a connection that has sent everything, and closes it once the client has. */
static void continue_parting(struct rp_nats_conn *conn)
{
	struct nats_conn_protocol *protocol = &conn->protocol;

	if (!conn->output.has_ended) {
		/* nats.go drops the error of a login if close_notify arrives together with it. */
		if (protocol->tls && conn->client.rights) {
			rp_tls_close(protocol->tls);
			send_output(conn);
		}
		conn->nats->budget -= RP_COST_SLOW_ITEM;
		protocol->ops->shutdown(protocol->io);
		nats_output_end(conn);
	}
	if (is_drained(conn))
		nats_conn_close(conn);
}

static void close_slow_consumer(struct rp_nats_conn *conn)
{
	conn->nats->counters.slow_clients++;
	NATS_WARN(conn->nats,
		"closing the connection from %s, a slow consumer with %zu KiB of unread messages",
		conn->client.address, nats_output_bytes(conn) >> 10);
	nats_conn_close(conn);
}

void nats_conn_write(struct rp_nats_conn *conn)
{
	uint64_t sent_before = conn->output.sent_bytes;
	/* This comes first, because a result within this call would add output after the write. */
	bool may_get_output = awaits_results(conn);
	bool was_idle = conn->nats->now_ns - conn->protocol.used_ns >= RP_NS_PER_S;
	bool has_sent_all;

	/*
	 * The router has dropped a message for this client, and has left the closing to this
	 * function.
	 */
	if (conn->core.overflowed && conn->state != CONN_CLOSED)
		close_slow_consumer(conn);
	if (conn->state == CONN_CLOSED) {
		continue_freeing(conn);
		return;
	}
	/* After a change of the rights, the subscriptions are checked over several iterations. */
	if (!nats_inboxes_check_rights(conn))
		nats_wake_output(conn);
	conn->nats->budget -= RP_COST_SLOW_ITEM;
	has_sent_all = send_output(conn);
	/*
	 * An INFO for a crowd of idle clients reuses a few buffers in this way. Thousands of
	 * buffers would return to the kernel in a single long system call.
	 */
	if (was_idle && has_sent_all)
		nats_output_shrink(conn);
	charge_tls(conn);
	/* Deliveries that have waited for space in the output may continue. */
	nats_pullers_written(conn);
	job_sessions_unblock(conn);
	/* The parser may have paused because of the unsent responses. */
	if (conn->work.is_paused && conn->output.sent_bytes != sent_before)
		nats_wake_input(conn);
	if (conn->state >= CONN_PARTING && has_sent_all && !may_get_output)
		continue_parting(conn);
}

/* ---- Walks over all connections ---- */

void nats_conns_walk(struct rp_nats *nats, enum conn_walk kind)
{
	rp_list_walk_start(&nats->protocol.walks[kind], &nats->protocol.conns);
}

/* Continues a walk within rp_nats.budget. */
static void step_walk(struct rp_nats *nats, enum conn_walk kind)
{
	static void (*const visit[])(struct rp_nats_conn * conn) = {
		[WALK_TLS] = recheck_tls,
		[WALK_SETTINGS] = nats_conn_announce,
	};
	struct rp_list_walk *walk = &nats->protocol.walks[kind];

	while (nats->budget > 0 && rp_list_walk_has_next(walk)) {
		nats->budget -= RP_COST_STEP;
		visit[kind](nats_conn_of(rp_list_walk_next(walk)));
	}
}

bool nats_conns_step_walks(struct rp_nats *nats)
{
	if (!nats_conns_are_walked(nats))
		return false;
	for (enum conn_walk kind = 0; kind < WALK_COUNT; kind++)
		step_walk(nats, kind);
	return true;
}

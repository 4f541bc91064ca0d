/* SPDX-License-Identifier: Apache-2.0 */

/* Creates, reads, writes and frees connections. See io_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <api/nats/jetstream/api_priv.h>
#include <api/nats/protocol/io_priv.h>
#include <api/nats/core/inbox_priv.h>
#include <api/nats/jobs/job_priv.h>
#include <api/nats/conn/output_priv.h>
#include <api/nats/protocol/parser_priv.h>
#include <api/nats/jetstream/pull_priv.h>
#include <api/nats/mesh/relay_priv.h>
#include <api/nats/protocol/lifecycle_priv.h>
#include <base/tls/tls.h>
#include <base/util/alloc.h>
#include <base/util/hash.h>
#include <cluster/membership/node_record.h>

/* The most that one read takes, and that one call of nats_conn_write() sends. */
#define READ_BYTES_MAX 65536
#define WRITE_BYTES_MAX (256u << 10)
/* The cost of a system call for a write, in the units of rp_nats.budget. */
#define WRITE_COST 3072
/* A client that accepts no output for this long is closed, as by nats-server's write_deadline. */
#define STALL_NS (10 * RP_NS_PER_S)
/* The approximate size of a TLS session with its buffers. */
#define TLS_SESSION_BYTES (128u << 10)

/* ---- Creation ---- */

static void shrink(struct rp_nats_conn *conn, struct rp_bytebuf *b)
{
	if (b->capacity > BUFFER_BYTES_MIN && rp_bytebuf_used(b) == 0)
		nats_buffer_free(conn, b);
	else if (b->capacity > BUFFER_BYTES_MIN)
		nats_conn_check_in(conn, RP_NS_PER_S);
}

static void on_timer(struct nats_timer *timer)
{
	struct rp_nats_conn *conn = RP_CONTAINER_OF(timer, struct rp_nats_conn, timer);
	struct rp_nats *nats = conn->nats;

	if (conn->stalled_ns && nats->now_ns - conn->stalled_ns >= STALL_NS) {
		nats->counters.slow_clients++;
		NATS_WARN(nats, "closing the connection from %s, which has not read for 10 s",
			conn->address);
		nats_session_close(conn);
		return;
	}
	/* A stream that lacked buffers reports no event, so the write is repeated from here. */
	if (conn->stalled_ns) {
		rp_nats_conn_ready(conn, false, true);
		nats_conn_check_in(conn, RP_NS_PER_S);
	}
	shrink(conn, &conn->input);
	shrink(conn, &conn->output);
	nats_session_check(conn);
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

struct rp_nats_conn *rp_nats_accept(struct rp_nats *nats, const struct rp_endpoint *from,
	const struct rp_nats_io *ops, void *io)
{
	static const uint8_t loopback6[16] = {[15] = 1};
	struct rp_endpoint peer = plain_endpoint(*from);
	/* One host usually has a whole /64 of IPv6 addresses. */
	uint64_t hash = rp_hash(&nats->config.node->hash_key, peer.addr, peer.family == 4 ? 4 : 8);
	struct rp_tls_session *tls = NULL;
	struct rp_nats_conn *conn;

	if (nats->settings.lame_duck ||
		(nats->tls && !(tls = rp_tls_session_new(nats->tls, NULL, (struct rp_span){0})))) {
		nats->counters.refusals++;
		return NULL;
	}
	conn = rp_malloc(sizeof(*conn));
	*conn = (struct rp_nats_conn){
		.nats = nats,
		.id = ++nats->serial,
		.source = hash % RP_NATS_SOURCES,
		.loopback = !ops->remote && (peer.family == 4 ? peer.addr[0] == 127
							      : !memcmp(peer.addr, loopback6, 16)),
		.ops = ops,
		.io = io,
		.tls = tls,
		.writable = true,
		.jobs.by_key.secret = &nats->config.node->hash_key,
	};
	rp_endpoint_format(&peer, conn->address, sizeof(conn->address));
	rp_list_init(&conn->input_work);
	rp_list_init(&conn->output_work);
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++) {
		rp_list_init(&conn->places[kind].link);
		conn->places[kind].conn = conn;
	}
	rp_list_init(&conn->api_queue.calls);
	rp_list_init(&conn->api_queue.lookups);
	rp_list_init(&conn->backlog);
	rp_list_init(&conn->waiting);
	rp_list_init(&conn->inboxes);
	rp_list_init(&conn->groups);
	rp_list_init(&conn->jobs.all);
	rp_list_init(&conn->jobs.blocked);
	rp_list_init(&conn->unwritten);
	nats_timer_init(&conn->timer, on_timer);
	rp_list_push_back(&nats->conns, &conn->link);
	nats_charge(conn, (int64_t)sizeof(*conn) + (tls ? TLS_SESSION_BYTES : 0));
	nats->counters.accepts++;
	nats_session_start(conn);
	conn->greeting_bytes = tls ? rp_bytebuf_span(&conn->output).length : 0;
	return conn;
}

void nats_conn_free(struct rp_nats_conn *conn)
{
	nats_api_free(conn);
	nats_inboxes_free(conn);
	nats_output_discard(conn);
	nats_buffer_free(conn, &conn->output);
	rp_list_remove(&conn->link);
	rp_list_remove(&conn->output_work);
	conn->nats->memory_bytes -= conn->memory_bytes;
	free(conn);
}

void rp_nats_conn_ready(struct rp_nats_conn *conn, bool readable, bool writable)
{
	conn->readable |= readable;
	if (readable && !conn->paused)
		nats_wake_input(conn);
	if (writable && !conn->writable) {
		conn->writable = true;
		nats_wake_output(conn);
	}
}

/* ---- Input ---- */

static ssize_t read_stream(struct rp_nats_conn *conn, uint8_t *out, size_t size)
{
	ssize_t n = conn->ops->read(conn->io, out, size);

	if (n > 0)
		conn->nats->counters.received_bytes += (uint64_t)n;
	return n;
}

/* Reports the failure of the TLS session, and returns -EPROTO. */
static int fail_tls(struct rp_nats_conn *conn)
{
	conn->nats->counters.protocol_errors++;
	NATS_WARN(conn->nats, "TLS with %s failed: %s", conn->address, rp_tls_error(conn->tls));
	/* The alert tells the client the cause. */
	conn->ops->write(
		conn->io, rp_tls_pending(conn->tls).data, rp_tls_pending(conn->tls).length);
	return -EPROTO;
}

/* A step of a handshake takes a millisecond, or many with RSA, so another thread takes the step. */
static void lend_tls(struct rp_nats_conn *conn)
{
	struct rp_nats *nats = conn->nats;

	nats->lanes[LANE_HANDSHAKES].held = true;
	nats->lanes[LANE_HANDSHAKES].used_ns = 0;
	nats->lender = conn;
	nats->config.handshake(nats->config.ctx, conn->tls);
}

void rp_nats_handshake_done(struct rp_nats *nats, int rc)
{
	struct rp_nats_conn *conn = nats->lender;

	nats->lanes[LANE_HANDSHAKES].held = false;
	nats->lender = NULL;
	if (!conn)
		return;
	/* The revocation lists may have changed during the step. */
	if ((rc < 0 && rc != -EAGAIN) || !rp_tls_session_recheck(conn->tls, nats->tls)) {
		fail_tls(conn);
		nats_session_close(conn);
		return;
	}
	/* The session may hold the first records with data. */
	conn->readable |= rc == 0;
	nats_wake_input(conn);
	nats_wake_output(conn);
}

/* Returns as rp_nats_io.read() does, or -EINPROGRESS if the caller should try again later. */
static ssize_t read_tls(struct rp_nats_conn *conn, uint8_t *out, size_t size)
{
	/* rp_tls_feed() takes all of this, because the session has run out of ciphertext. */
	uint8_t ciphertext[RP_TLS_IN_BYTES / 2];
	ssize_t n = rp_tls_open(conn->tls) ? rp_tls_read(conn->tls, out, size) : -EAGAIN;

	if (n == -EAGAIN) {
		n = read_stream(conn, ciphertext, sizeof(ciphertext));
		if (n <= 0)
			return n;
		conn->nats->budget -= n;
		if (rp_tls_feed(conn->tls, ciphertext, (size_t)n) != (size_t)n)
			return fail_tls(conn);
		if (!rp_tls_open(conn->tls)) {
			lend_tls(conn);
			return -EINPROGRESS;
		}
		n = rp_tls_read(conn->tls, out, size);
	}
	if (rp_tls_pending(conn->tls).length > 0)
		nats_wake_output(conn);
	if (n == -EAGAIN && rp_tls_pending(conn->tls).length <= 4 * WRITE_BYTES_MAX)
		return -EINPROGRESS;
	return n >= 0 ? n : fail_tls(conn);
}

static void fill(struct rp_nats_conn *conn)
{
	struct rp_bytebuf *b = conn->large.buffer ? &conn->large.bytes : &conn->input;
	uint8_t *out = nats_buffer_reserve(conn, b, conn->large.buffer ? 0 : BUFFER_BYTES_MIN / 2);
	size_t size = RP_MIN(rp_bytebuf_spare(b), READ_BYTES_MAX);
	bool secure = conn->tls && conn->state < CONN_FAILING;
	ssize_t n = secure ? read_tls(conn, out, size) : read_stream(conn, out, size);

	if (n == -EAGAIN)
		conn->readable = false;
	else if (n <= 0 && n != -EINPROGRESS)
		conn->input_ended = true;
	if (n <= 0)
		return;
	b->length += (size_t)n;
	conn->nats->budget -= n / 8;
	/* A client that fills the buffer gets a larger one, so that its batches grow. */
	if ((size_t)n == size && b->capacity < READ_BYTES_MAX && conn->state == CONN_OPEN)
		nats_buffer_grow(conn, b, b->capacity);
}

void nats_conn_read(struct rp_nats_conn *conn)
{
	enum parse_result result = nats_parse(conn);

	if (result == PARSE_STARVED && conn->readable && !conn->input_ended) {
		conn->nats->budget -= 1024;
		if (conn == conn->nats->lender ||
			(conn->tls && !rp_tls_open(conn->tls) && conn->state == CONN_GREETED &&
				!nats_lane_enter(conn, LANE_HANDSHAKES))) {
			conn->paused = true;
			return;
		}
		fill(conn);
		result = nats_parse(conn);
	}
	conn->paused = result == PARSE_PAUSED;
	if (result == PARSE_STARVED && conn->input_ended)
		nats_session_part(conn);
	else if (result == PARSE_YIELDED || (result == PARSE_STARVED && conn->readable))
		nats_wake_input(conn);
}

/* ---- Output ---- */

/* Returns the bytes that go to the stream next, and encrypts more output if necessary. */
static struct rp_span next_bytes(struct rp_nats_conn *conn)
{
	struct rp_span plain = nats_output_front(conn);

	plain.length =
		RP_MIN(plain.length, conn->greeting_bytes ? conn->greeting_bytes : WRITE_BYTES_MAX);
	if (!conn->tls || conn->greeting_bytes)
		return plain;
	if (!nats_tls_is_here(conn))
		return (struct rp_span){0};
	if (rp_tls_pending(conn->tls).length == 0 && plain.length > 0) {
		plain.length = RP_MIN(plain.length, 2 * RP_TLS_RECORD_BYTES);
		/* Before the end of the handshake, the only output is an error, which is dropped.
		 */
		rp_tls_write(conn->tls, plain.data, plain.length);
		nats_output_consume(conn, plain.length);
	}
	return rp_tls_pending(conn->tls);
}

static void on_stall(struct rp_nats_conn *conn, bool lacks_buffers)
{
	conn->writable = false;
	if (!conn->stalled_ns)
		conn->stalled_ns = conn->nats->now_ns;
	nats_conn_check_in(conn, lacks_buffers ? RP_NS_PER_MS : RP_NS_PER_S);
}

/* Returns true if all output has been sent. */
static bool send_output(struct rp_nats_conn *conn)
{
	for (size_t total = 0; conn->writable && !conn->output_ended;) {
		struct rp_span bytes = next_bytes(conn);
		ssize_t n;

		if (bytes.length == 0)
			return true;
		if (total >= WRITE_BYTES_MAX) {
			nats_wake_output(conn);
			return false;
		}
		n = conn->ops->write(conn->io, bytes.data, bytes.length);
		if (n == -EAGAIN || n == -ENOBUFS) {
			on_stall(conn, n == -ENOBUFS);
			return false;
		}
		conn->stalled_ns = 0;
		if (n < 0) {
			/* The input may still hold acks. Reading finds the same error afterwards.
			 */
			conn->output_ended = true;
			rp_nats_conn_ready(conn, true, false);
			break;
		}
		total += (size_t)n;
		conn->nats->budget -= n / 4;
		conn->nats->counters.sent_bytes += (uint64_t)n;
		if (conn->tls && !conn->greeting_bytes)
			rp_tls_sent(conn->tls, (size_t)n);
		else
			nats_output_consume(conn, (size_t)n);
		conn->greeting_bytes -= RP_MIN(conn->greeting_bytes, (size_t)n);
	}
	if (conn->output_ended && !nats_output_discard(conn))
		nats_wake_output(conn);
	return conn->output_ended;
}

void nats_conn_write(struct rp_nats_conn *conn)
{
	uint64_t sent_before = conn->sent_bytes;
	bool waits = conn->requests > 0 || conn->call || conn->jobs.by_key.count > 0;
	bool sent;

	if (conn->overflowed && conn->state != CONN_CLOSED) {
		conn->nats->counters.slow_clients++;
		NATS_WARN(conn->nats,
			"closing the connection from %s, a slow consumer with %u MiB of unread messages",
			conn->address, (unsigned)(nats_backlog_bytes_max(conn->nats) >> 20));
		nats_session_close(conn);
	}
	if (conn->state == CONN_CLOSED) {
		if (!nats_output_discard(conn) || !nats_inboxes_free(conn))
			nats_wake_output(conn);
		else if (!waits && conn->group_count == 0)
			nats_conn_free(conn);
		return;
	}
	if (conn->unchecked_inboxes > 0 && !nats_inboxes_check_rights(conn))
		nats_wake_output(conn);
	conn->nats->budget -= WRITE_COST;
	sent = send_output(conn);
	nats_groups_written(conn);
	job_sessions_unblock(conn);
	if (conn->paused && conn->sent_bytes != sent_before)
		nats_wake_input(conn);
	if (conn->state < CONN_PARTING || !sent || waits)
		return;
	if (!conn->output_ended) {
		/* nats.go drops the error of a login if close_notify arrives together with it. */
		if (conn->tls && conn->rights) {
			rp_tls_close(conn->tls);
			send_output(conn);
		}
		conn->ops->shutdown(conn->io);
		conn->output_ended = true;
	}
	/* Closing a socket with unread input would reset it, and could destroy the last output. */
	if (conn->input_ended && !conn->paused && rp_list_empty(&conn->input_work) &&
		!(conn->ops->is_sending && conn->ops->is_sending(conn->io)))
		nats_session_close(conn);
}

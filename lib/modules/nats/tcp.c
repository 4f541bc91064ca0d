/* SPDX-License-Identifier: Apache-2.0 */

/* Implements struct rp_nats_io with the userspace TCP stack. See tcp.h. */

#include <modules/nats/conn/memory_priv.h>
#include <modules/nats/conn/output_priv.h>
#include <modules/nats/tcp.h>
#include <modules/nats/tcp_loans.h>
#include <base/util/alloc.h>
#include <base/util/mbuf.h>
#include <net/tcp/anchor.h>
#include <net/tcp/guest.h>

#define SEND_BYTES_MAX 65536
/* With TSO, a copy of this size costs less in one buffer than in an mbuf for each segment. */
#define LARGE_COPY_BYTES_MIN 8192
/* A receive buffer grows to this part of the shard's memory for connections, within a limit. */
#define RECEIVE_BUFFER_PART 64
#define RECEIVE_BUFFER_BYTES_MAX (4u << 20)

/* How the listener has coped with a client's input. */
enum read_pace {
	PACE_BACKLOG, /* The input has always had unread bytes, all of them in the port's mbufs. */
	PACE_KEPT_UP, /* A read has emptied the input. */
	PACE_BEHIND,  /* Unread bytes had to be copied. This value takes precedence. */
};

/* Joins a connection of the TCP stack to a connection of the listener. */
struct tcp_client {
	const struct rp_nats_tcp *tcp;
	struct rp_nats_conn *conn;
	struct rp_conn *socket; /* NULL after the connection has ended. */
	struct nats_tcp_input input;
	struct nats_tcp_loans loans;
	uint32_t receive_buffer_bytes;
	uint32_t consumed_bytes; /* The bytes read since the receive buffer was last sized. */
	enum read_pace pace;	 /* The pace of those reads. */
	bool ended;
	bool timed_out; /* The connection has ended without a FIN or a RST from the client. */
};

/*
 * Returns the size that a client's receive buffer should have next. What a client sends while the
 * listener does not read waits in the listener's memory. A client therefore earns a large window
 * by sending data with which the listener keeps up, and loses the window while that memory is
 * scarce.
 */
static uint32_t next_receive_buffer_bytes(const struct tcp_client *client)
{
	const struct rp_nats *nats = client->tcp->nats;
	uint64_t bytes_max = nats->settings.memory_bytes / RECEIVE_BUFFER_PART;
	bool is_scarce = nats_memory_is_short(client->conn, nats->settings.memory_bytes / 4 * 3);
	uint64_t bytes = client->receive_buffer_bytes;

	if (is_scarce)
		return RP_TCP_GUEST_RECEIVE_BYTES;
	/* A backlog that does not fit into the port's mbufs costs a busy shard a second copy. */
	if (client->pace == PACE_BEHIND)
		bytes /= 2;
	else if (client->pace == PACE_KEPT_UP)
		bytes *= 2;
	bytes = RP_MIN(bytes, RP_MIN(bytes_max, RECEIVE_BUFFER_BYTES_MAX));
	return (uint32_t)RP_MAX(bytes, RP_TCP_GUEST_RECEIVE_BYTES);
}

/* Opens the receive window by bytes that the listener has taken. */
static void client_consume(struct tcp_client *client, uint32_t bytes)
{
	if (!client->socket)
		return;
	client->consumed_bytes += bytes;
	if (client->consumed_bytes >= client->receive_buffer_bytes / 2) {
		client->receive_buffer_bytes = next_receive_buffer_bytes(client);
		client->consumed_bytes = 0;
		client->pace = PACE_BACKLOG;
		rp_tcp_guest_set_receive_buffer(client->socket, client->receive_buffer_bytes);
	}
	client->socket->transport->ops->consume(client->socket, bytes, client->tcp->nats->now_ns);
}

/* Implements rp_nats_io.read() with the bytes that on_data() has collected. */
static ssize_t client_read(void *io, uint8_t *out, size_t size)
{
	struct tcp_client *client = io;
	bool had_copy = nats_tcp_input_has_copy(&client->input);
	size_t bytes = nats_tcp_input_read(&client->input, out, size);

	if (bytes == 0 && client->timed_out)
		return -ETIMEDOUT;
	if (bytes == 0)
		return client->ended ? 0 : -EAGAIN;
	if (had_copy)
		client->pace = PACE_BEHIND;
	else if (client->pace == PACE_BACKLOG && nats_tcp_input_is_empty(&client->input))
		client->pace = PACE_KEPT_UP;
	/* Only now does the receive window open again, which gives the client backpressure. */
	client_consume(client, (uint32_t)bytes);
	return (ssize_t)bytes;
}

/* Copies as much of `bytes` into the new mbuf `m` as fits. */
static void mbuf_copy(struct rte_mbuf *m, struct rp_span bytes)
{
	m->data_len = (uint16_t)RP_MIN(bytes.length, RP_NATS_TCP_ROOM);
	memcpy(rte_pktmbuf_mtod(m, void *), bytes.data, m->data_len);
}

/* Makes the new mbuf `m` refer to as much of `bytes` as is contiguous for the device. */
static void mbuf_lend(struct rte_mbuf *m, struct rp_anchor *anchor, struct rp_span bytes)
{
	uint64_t iova;
	bool is_in_region = rp_buffer_device_address(anchor->buffer, &bytes, &iova);

	RP_ASSERT(is_in_region);
	rp_anchor_attach(anchor, m, bytes, iova);
}

/* Returns how many full segments from the start of `bytes`, which lie in `lent`, fit one mbuf. */
static uint32_t large_piece_segments(
	struct rp_buffer *lent, struct rp_span bytes, struct rp_tcp_guest_space space)
{
	uint64_t iova;

	bytes.length = RP_MIN(bytes.length, space.large_bytes);
	rp_buffer_device_address(lent, &bytes, &iova);
	return RP_MIN((uint32_t)bytes.length / space.segment_bytes, space.mbufs);
}

/*
 * Puts as much as `space` and the pool allow into mbufs, none of which TCP has to cut at the end of
 * a segment. The mbufs refer to `lent`, which contains the data, or have a copy if `lent` is NULL.
 * Returns NULL for none.
 */
static struct rte_mbuf *chain_from(struct rte_mempool *pool, const uint8_t *data,
	struct rp_buffer *lent, struct rp_tcp_guest_space space)
{
	struct rp_span bytes = {data, space.bytes};
	uint32_t segment_left = space.first_segment_bytes;
	struct rte_mbuf *first = NULL, *last = NULL;
	struct rp_anchor *anchor = NULL;

	while (space.mbufs > 0 && bytes.length > 0) {
		struct rte_mbuf *m = rte_pktmbuf_alloc(pool);
		uint32_t segments = 1;
		struct rp_span piece;

		if (!m)
			break;
		if (lent && space.large_bytes > 0 && segment_left == space.segment_bytes) {
			segments = RP_MAX(large_piece_segments(lent, bytes, space), 1u);
			segment_left = segments * space.segment_bytes;
		}
		space.mbufs -= segments;
		piece = (struct rp_span){bytes.data, RP_MIN(bytes.length, segment_left)};
		/* The client's share of the pool has no mbuf for an anchor. */
		if (lent && !anchor)
			anchor = rp_anchor_new(/* home= */ NULL, lent);
		if (anchor)
			mbuf_lend(m, anchor, piece);
		else
			mbuf_copy(m, piece);
		bytes = nats_span_after(bytes, m->data_len);
		segment_left -= m->data_len;
		if (segment_left == 0)
			segment_left = space.segment_bytes;
		if (last) {
			last->next = m;
			first->nb_segs++;
		} else {
			first = m;
		}
		first->pkt_len = space.bytes - (uint32_t)bytes.length;
		last = m;
	}
	return first;
}

/* Ends the charge for the lent buffers that the client's host has acknowledged. */
static void settle_loans(struct tcp_client *client)
{
	if (nats_tcp_has_loans(&client->loans))
		nats_tcp_loans_settle(&client->loans, client->conn, client->socket);
}

/* Passes as many bytes to TCP as `space` allows. See chain_from() for `lent`. */
static ssize_t send_chain(struct tcp_client *client, const uint8_t *data, struct rp_buffer *lent,
	struct rp_tcp_guest_space space)
{
	struct rte_mbuf *chain = chain_from(client->tcp->pool, data, lent, space);
	uint32_t length;
	int rc;

	if (!chain)
		return -ENOBUFS;
	length = chain->pkt_len;
	rc = client->socket->transport->ops->send(client->socket, chain, client->tcp->nats->now_ns);
	if (rc == 0)
		return length;
	rte_pktmbuf_free(chain);
	return rc;
}

/* Works as send_chain() for bytes that a device cannot read, and lends a copy of them. */
static ssize_t send_large_copy(
	struct tcp_client *client, const uint8_t *data, struct rp_tcp_guest_space space)
{
	struct rp_buffer_pool *pool = rp_service_buffers(client->tcp->nats->config.service);
	struct rp_buffer *copy;
	ssize_t n;

	space.bytes = RP_MIN(space.bytes, space.mbufs * space.segment_bytes);
	copy = rp_buffer_new_in_region(pool, space.bytes);
	if (!copy)
		return send_chain(client, data, /* lent= */ NULL, space);
	rp_buffer_fill(copy, 0, (struct rp_span){data, space.bytes});
	n = send_chain(client, copy->data, copy, space);
	if (n > 0)
		nats_tcp_loans_add(&client->loans, client->conn, client->socket, copy);
	rp_buffer_put(copy);
	return n;
}

static bool should_lend_copy(const struct tcp_client *client, struct rp_tcp_guest_space space)
{
	/* A loan is charged to the connection's user, which the login still changes. */
	if (client->conn->state < CONN_OPEN)
		return false;
	return space.large_bytes > 0 && space.bytes >= LARGE_COPY_BYTES_MIN;
}

/* Sends as many bytes as the client's share allows. See chain_from() for `lent`. */
static ssize_t send_bytes(
	struct tcp_client *client, const uint8_t *data, size_t length, struct rp_buffer *lent)
{
	struct rp_tcp_guest_space space;

	if (!client->socket || length == 0)
		return -EPIPE;
	settle_loans(client);
	space = rp_tcp_guest_space(client->socket, RP_MIN(length, SEND_BYTES_MAX));
	if (space.bytes == 0) {
		rp_tcp_guest_wait(client->socket, client->tcp->nats->now_ns);
		return -EAGAIN;
	}
	/* A segment that two calls fill would need an mbuf from each. */
	if (space.bytes == SEND_BYTES_MAX && length > SEND_BYTES_MAX)
		space.bytes -= (space.bytes - space.first_segment_bytes) % space.segment_bytes;
	if (!lent && should_lend_copy(client, space))
		return send_large_copy(client, data, space);
	return send_chain(client, data, lent, space);
}

static ssize_t client_write(void *io, const uint8_t *data, size_t length)
{
	return send_bytes(io, data, length, /* lent= */ NULL);
}

/* Sends only the first part, because a further call costs no system call. */
static ssize_t client_write_parts(void *io, const struct rp_nats_part *parts, unsigned count)
{
	const struct rp_nats_part *part = &parts[0];
	struct tcp_client *client = io;
	ssize_t n;

	/* A device cannot read a buffer on the heap. */
	if (!part->buffer || !part->buffer->in_region)
		return client_write(io, part->bytes.data, part->bytes.length);
	n = send_bytes(client, part->bytes.data, part->bytes.length, part->buffer);
	if (n == (ssize_t)part->bytes.length && !part->is_cut)
		nats_tcp_loans_add(&client->loans, client->conn, client->socket, part->buffer);
	return n;
}

static size_t client_write_space(void *io)
{
	const struct tcp_client *client = io;

	return client->socket ? rp_tcp_guest_space(client->socket, SIZE_MAX).bytes : 0;
}

static void client_shutdown(void *io)
{
	struct tcp_client *client = io;

	if (client->socket)
		client->socket->transport->ops->close(client->socket, client->tcp->nats->now_ns);
}

static void client_close(void *io)
{
	struct tcp_client *client = io;

	if (client->socket)
		client->socket->transport->ops->abort(client->socket, client->tcp->nats->now_ns);
	nats_tcp_input_free(&client->input);
	nats_tcp_loans_settle(&client->loans, client->conn, /* socket= */ NULL);
	free(client);
}

static bool client_is_sending(void *io)
{
	return ((struct tcp_client *)io)->socket != NULL;
}

static bool client_is_drained(void *io)
{
	const struct tcp_client *client = io;

	if (client->ended || client->timed_out)
		return false;
	return nats_tcp_input_is_empty(&client->input);
}

static bool client_has_ended(void *io)
{
	return ((const struct tcp_client *)io)->ended;
}

static void client_set_user(void *io, uint64_t user)
{
	struct tcp_client *client = io;

	if (client->socket)
		rp_tcp_guest_set_user(client->socket, user);
}

static const struct rp_nats_io client_io = {
	.read = client_read,
	.write = client_write,
	.shutdown = client_shutdown,
	.close = client_close,
	.is_sending = client_is_sending,
	.is_drained = client_is_drained,
	.has_ended = client_has_ended,
	.write_parts = client_write_parts,
	.write_space = client_write_space,
	.set_user = client_set_user,
	.is_on_port = true,
};

static void on_data(void *ctx, struct rp_conn *c, struct rte_mbuf *chain, uint64_t now_ns)
{
	struct tcp_client *client = ctx;

	nats_tcp_input_add(&client->input, chain);
	rp_nats_conn_ready(client->conn, /* readable= */ true, /* writable= */ false);
}

static void on_writable(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	struct tcp_client *client = ctx;

	settle_loans(client);
	rp_nats_conn_ready(client->conn, /* readable= */ false, /* writable= */ true);
}

static void on_peer_fin(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	struct tcp_client *client = ctx;

	client->ended = true;
	rp_nats_conn_ready(client->conn, /* readable= */ true, /* writable= */ false);
}

static void on_close(void *ctx, struct rp_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	struct tcp_client *client = ctx;

	if (why == RP_CLOSE_ABORTED) {
		client->tcp->nats->counters.slow_clients++;
		NATS_WARN(client->tcp->nats,
			"the port lacks send buffers; closing the connection from %s, whose host has "
			"not acknowledged its data for 2 s",
			client->conn->client.address);
	}
	client->socket = NULL;
	settle_loans(client);
	client->timed_out = !client->ended && why != RP_CLOSE_FIN && why != RP_CLOSE_RESET;
	client->ended = true;
	rp_nats_conn_ready(client->conn, /* readable= */ true, /* writable= */ true);
}

static const struct rp_conn_events client_events = {
	.on_data = on_data,
	.on_writable = on_writable,
	.on_peer_fin = on_peer_fin,
	.on_close = on_close,
};

/* Returns true if a local address and port are among the listener's. */
static bool is_served(const struct rp_nats_tcp *tcp, const struct rp_endpoint *local)
{
	for (uint32_t i = 0; i < tcp->address_count; i++) {
		const struct rp_endpoint *own = &tcp->addresses[i];

		if (own->family != local->family || own->port != local->port)
			continue;
		if (memcmp(own->addr, local->addr, own->family == 4 ? 4 : 16) == 0)
			return true;
	}
	return false;
}

/*
 * Makes a new connection of the TCP stack a client of the listener. Returns 0, or -errno to refuse
 * the connection.
 */
static int on_accept(void *ctx, struct rp_conn *c, const struct rp_endpoint *peer,
	const struct rp_conn_events **events, void **conn_ctx, uint64_t now_ns)
{
	struct rp_nats_tcp *tcp = ctx;
	struct rp_endpoint local, remote;
	struct tcp_client *client;

	/* The stack listens on all addresses of the port. */
	c->transport->ops->endpoints(c, &local, &remote);
	if (!is_served(tcp, &local))
		return -EADDRNOTAVAIL;
	client = rp_malloc(sizeof(*client));
	*client = (struct tcp_client){
		.tcp = tcp, .socket = c, .receive_buffer_bytes = RP_TCP_GUEST_RECEIVE_BYTES};
	client->conn = rp_nats_accept(tcp->nats, peer, &client_io, client);
	if (!client->conn) {
		free(client);
		return -ECONNREFUSED;
	}
	nats_tcp_input_init(&client->input, &tcp->inputs, client->conn);
	*events = &client_events;
	*conn_ctx = client;
	return 0;
}

/* Returns true if an address has the TCP port of an earlier one, whose listener serves both. */
static bool shares_listener(const struct rp_nats_tcp *tcp, uint32_t index)
{
	for (uint32_t i = 0; i < index; i++) {
		if (tcp->addresses[i].port == tcp->addresses[index].port)
			return true;
	}
	return false;
}

int rp_nats_tcp_listen(
	struct rp_nats_tcp *tcp, struct rp_tcp_stack *stack, const struct rp_conn_options *options)
{
	struct rp_transport *t = rp_tcp_transport(stack);
	struct rp_conn_options guest_options = *options;

	guest_options.is_guest = true;
	tcp->pool = rp_tcp_guest_pool(stack);
	nats_tcp_inputs_init(&tcp->inputs);
	for (uint32_t i = 0; i < tcp->address_count; i++) {
		int rc;

		if (shares_listener(tcp, i))
			continue;
		rc = t->ops->listen(t, tcp->addresses[i].port, &guest_options, on_accept, tcp);
		if (rc != 0)
			return rc;
	}
	return 0;
}

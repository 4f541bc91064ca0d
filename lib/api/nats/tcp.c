/* SPDX-License-Identifier: Apache-2.0 */

/* Implements struct rp_nats_io with the userspace TCP stack. See tcp.h. */

#include <api/nats/conn/output_priv.h>
#include <api/nats/tcp.h>
#include <base/util/alloc.h>
#include <base/util/mbuf.h>
#include <net/tcp/tcp.h>

#define SEND_BYTES_MAX 65536

/* Joins a connection of the TCP stack to a connection of the listener. */
struct tcp_client {
	const struct rp_nats_tcp *tcp;
	struct rp_nats_conn *conn;
	struct rp_conn *socket;	    /* NULL after the connection has ended. */
	struct rp_bytebuf received; /* The receive window limits this array. */
	bool ended;
	bool timed_out; /* The connection has ended without a FIN or a RST from the client. */
};

/* Implements rp_nats_io.read() with the bytes that on_data() has collected. */
static ssize_t client_read(void *io, uint8_t *out, size_t size)
{
	struct tcp_client *client = io;
	struct rp_span bytes = rp_bytebuf_span(&client->received);

	if (bytes.length == 0 && client->timed_out)
		return -ETIMEDOUT;
	if (bytes.length == 0)
		return client->ended ? 0 : -EAGAIN;
	bytes.length = RP_MIN(bytes.length, size);
	rp_span_write(out, bytes);
	rp_bytebuf_consume(&client->received, bytes.length);
	if (client->received.length == 0 && client->received.capacity > BYTEBUF_BYTES_MIN)
		nats_bytebuf_free(client->conn, &client->received);
	/* Only now does the receive window open again, which gives the client backpressure. */
	if (client->socket)
		client->socket->transport->ops->consume(
			client->socket, (uint32_t)bytes.length, client->tcp->nats->now_ns);
	return (ssize_t)bytes.length;
}

/*
 * Copies as much as the pool allows into mbufs of the size of a segment. Returns NULL for none.
 */
static struct rte_mbuf *chain_from(struct rte_mempool *pool, struct rp_span bytes, uint32_t segment)
{
	struct rte_mbuf *first = NULL, *last = NULL;

	while (bytes.length > 0) {
		struct rte_mbuf *m = rte_pktmbuf_alloc(pool);

		if (!m)
			break;
		m->data_len = (uint16_t)RP_MIN(bytes.length, segment);
		memcpy(rte_pktmbuf_mtod(m, void *), bytes.data, m->data_len);
		bytes = nats_span_after(bytes, m->data_len);
		if (last) {
			last->next = m;
			first->nb_segs++;
		} else {
			first = m;
		}
		first->pkt_len += m->data_len;
		last = m;
	}
	return first;
}

/* Copies as many bytes into mbufs as the TCP stack and the pool allow, and sends them. */
static ssize_t client_write(void *io, const uint8_t *data, size_t length)
{
	struct tcp_client *client = io;
	struct rte_mempool *pool = client->tcp->pool;
	const struct rp_transport_ops *ops;
	struct rte_mbuf *chain;
	uint32_t segment, space;
	int rc;

	if (!client->socket || length == 0)
		return -EPIPE;
	ops = client->socket->transport->ops;
	segment = ops->segment_bytes(client->socket);
	/*
	 * A client that announces a tiny segment size must not get a whole mbuf for each segment.
	 */
	if (segment < RP_NATS_TCP_ROOM / 2 || segment > RP_NATS_TCP_ROOM)
		segment = RP_NATS_TCP_ROOM;
	/*
	 * Without space, the send of one byte fails, and makes the stack report when there is some.
	 */
	space = RP_MIN(RP_MAX(ops->send_space(client->socket), 1u), SEND_BYTES_MAX);
	/*
	 * Clients that do not read can hold half of the pool. Beyond that, a client gets two
	 * segments at a time, and only when its earlier data is acknowledged.
	 */
	if (rte_mempool_avail_count(pool) < pool->size / 2) {
		struct rp_tcp_info info;

		rp_tcp_conn_info(client->socket, &info);
		if (info.unsent + info.unacked > 0)
			return -ENOBUFS;
		space = RP_MIN(space, 2 * segment);
	}
	chain = chain_from(pool, (struct rp_span){data, RP_MIN(length, space)}, segment);
	if (!chain)
		return -ENOBUFS;
	length = chain->pkt_len;
	rc = ops->send(client->socket, chain, client->tcp->nats->now_ns);
	if (rc == 0)
		return (ssize_t)length;
	rte_pktmbuf_free(chain);
	return rc;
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
	nats_bytebuf_free(client->conn, &client->received);
	free(client);
}

static bool client_is_sending(void *io)
{
	return ((struct tcp_client *)io)->socket != NULL;
}

static const struct rp_nats_io client_io = {
	.read = client_read,
	.write = client_write,
	.shutdown = client_shutdown,
	.close = client_close,
	.is_sending = client_is_sending,
	.remote = true,
};

static void on_data(void *ctx, struct rp_conn *c, struct rte_mbuf *chain, uint64_t now_ns)
{
	struct tcp_client *client = ctx;
	uint8_t *out = nats_bytebuf_append(client->conn, &client->received, chain->pkt_len);

	rp_mbuf_copy_out(chain, 0, out, chain->pkt_len);
	rte_pktmbuf_free(chain);
	rp_nats_conn_ready(client->conn, /* readable= */ true, /* writable= */ false);
}

static void on_writable(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	rp_nats_conn_ready(
		((struct tcp_client *)ctx)->conn, /* readable= */ false, /* writable= */ true);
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

	client->socket = NULL;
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

/*
 * Makes a new connection of the TCP stack a client of the listener. Returns 0, or -errno to refuse
 * the connection.
 */
static int on_accept(void *ctx, struct rp_conn *c, const struct rp_endpoint *peer,
	const struct rp_conn_events **events, void **conn_ctx, uint64_t now_ns)
{
	const struct rp_nats_tcp *tcp = ctx;
	struct rp_endpoint local, remote;
	struct tcp_client *client;

	/* The stack listens on all addresses of the port. */
	c->transport->ops->endpoints(c, &local, &remote);
	if (local.family != tcp->address.family ||
		memcmp(local.addr, tcp->address.addr, local.family == 4 ? 4 : 16) != 0)
		return -EADDRNOTAVAIL;
	client = rp_malloc(sizeof(*client));
	*client = (struct tcp_client){.tcp = tcp, .socket = c};
	client->conn = rp_nats_accept(tcp->nats, peer, &client_io, client);
	if (!client->conn) {
		free(client);
		return -ECONNREFUSED;
	}
	*events = &client_events;
	*conn_ctx = client;
	return 0;
}

int rp_nats_tcp_listen(
	struct rp_nats_tcp *tcp, struct rp_tcp_stack *stack, const struct rp_conn_options *options)
{
	struct rp_transport *t = rp_tcp_transport(stack);

	return t->ops->listen(t, tcp->address.port, options, on_accept, tcp);
}

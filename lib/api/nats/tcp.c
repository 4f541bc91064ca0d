/* SPDX-License-Identifier: Apache-2.0 */

/* Implements struct rp_nats_io with the userspace TCP stack. See tcp.h. */

#include <api/nats/conn/output_priv.h>
#include <api/nats/tcp.h>
#include <base/util/alloc.h>
#include <base/util/mbuf.h>
#include <net/tcp/tcp.h>

#define SEND_BYTES_MAX 65536

struct nats_stream {
	const struct rp_nats_tcp *tcp;
	struct rp_nats_conn *conn;
	struct rp_conn *c;	    /* NULL after the connection has ended. */
	struct rp_bytebuf received; /* The receive window limits this buffer. */
	bool ended;
};

static ssize_t stream_read(void *io, uint8_t *out, size_t size)
{
	struct nats_stream *s = io;
	struct rp_span bytes = rp_bytebuf_span(&s->received);

	if (bytes.length == 0)
		return s->ended ? 0 : -EAGAIN;
	bytes.length = RP_MIN(bytes.length, size);
	rp_span_write(out, bytes);
	rp_bytebuf_consume(&s->received, bytes.length);
	if (s->received.length == 0 && s->received.capacity > BUFFER_BYTES_MIN)
		nats_buffer_free(s->conn, &s->received);
	if (s->c)
		s->c->transport->ops->consume(s->c, (uint32_t)bytes.length, s->tcp->nats->now_ns);
	return (ssize_t)bytes.length;
}

/* Copies as much as the pool allows into buffers of the size of a segment. Returns NULL for none.
 */
static struct rte_mbuf *chain_from(struct rte_mempool *pool, struct rp_span bytes, uint32_t segment)
{
	struct rte_mbuf *first = NULL, *last = NULL, *m;

	while (bytes.length > 0 && (m = rte_pktmbuf_alloc(pool))) {
		m->data_len = (uint16_t)RP_MIN(bytes.length, segment);
		memcpy(rte_pktmbuf_mtod(m, void *), bytes.data, m->data_len);
		bytes = (struct rp_span){bytes.data + m->data_len, bytes.length - m->data_len};
		if (last) {
			last->next = m;
			first->nb_segs++;
		}
		first = first ? first : m;
		first->pkt_len += m->data_len;
		last = m;
	}
	return first;
}

static ssize_t stream_write(void *io, const uint8_t *data, size_t length)
{
	struct nats_stream *s = io;
	struct rte_mempool *pool = s->tcp->pool;
	const struct rp_transport_ops *ops;
	struct rte_mbuf *chain;
	uint32_t segment, space;
	int rc;

	if (!s->c || length == 0)
		return -EPIPE;
	ops = s->c->transport->ops;
	segment = ops->segment_bytes(s->c);
	/* A client that announces a tiny segment size must not get a whole buffer for each segment.
	 */
	if (segment < RP_NATS_TCP_ROOM / 2 || segment > RP_NATS_TCP_ROOM)
		segment = RP_NATS_TCP_ROOM;
	space = RP_MIN(RP_MAX(ops->send_space(s->c), 1u), SEND_BYTES_MAX);
	/* Clients that do not read can hold half of the pool. The other half serves everybody. */
	if (rte_mempool_avail_count(pool) < pool->size / 2) {
		struct rp_tcp_info info;

		rp_tcp_conn_info(s->c, &info);
		space = info.unsent + info.unacked == 0 ? RP_MIN(space, 2 * segment) : 0;
	}
	chain = chain_from(pool, (struct rp_span){data, RP_MIN(length, space)}, segment);
	if (!chain)
		return -ENOBUFS;
	length = chain->pkt_len;
	rc = ops->send(s->c, chain, s->tcp->nats->now_ns);
	if (rc == 0)
		return (ssize_t)length;
	rte_pktmbuf_free(chain);
	return rc;
}

static void stream_shutdown(void *io)
{
	struct nats_stream *s = io;

	if (s->c)
		s->c->transport->ops->close(s->c, s->tcp->nats->now_ns);
}

static void stream_close(void *io)
{
	struct nats_stream *s = io;

	if (s->c)
		s->c->transport->ops->abort(s->c, s->tcp->nats->now_ns);
	nats_buffer_free(s->conn, &s->received);
	free(s);
}

static bool stream_is_sending(void *io)
{
	return ((struct nats_stream *)io)->c != NULL;
}

static const struct rp_nats_io stream_io = {
	.read = stream_read,
	.write = stream_write,
	.shutdown = stream_shutdown,
	.close = stream_close,
	.is_sending = stream_is_sending,
	.remote = true,
};

static void on_data(void *ctx, struct rp_conn *c, struct rte_mbuf *chain, uint64_t now_ns)
{
	struct nats_stream *s = ctx;

	rp_mbuf_copy_out(chain, 0, nats_buffer_append(s->conn, &s->received, chain->pkt_len),
		chain->pkt_len);
	rte_pktmbuf_free(chain);
	rp_nats_conn_ready(s->conn, true, false);
}

static void on_writable(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	rp_nats_conn_ready(((struct nats_stream *)ctx)->conn, false, true);
}

static void on_peer_fin(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	struct nats_stream *s = ctx;

	s->ended = true;
	rp_nats_conn_ready(s->conn, true, false);
}

static void on_close(void *ctx, struct rp_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	struct nats_stream *s = ctx;

	s->c = NULL;
	s->ended = true;
	rp_nats_conn_ready(s->conn, true, true);
}

static const struct rp_conn_events stream_events = {
	.on_data = on_data,
	.on_writable = on_writable,
	.on_peer_fin = on_peer_fin,
	.on_close = on_close,
};

static int on_accept(void *ctx, struct rp_conn *c, const struct rp_endpoint *peer,
	const struct rp_conn_events **events, void **conn_ctx, uint64_t now_ns)
{
	const struct rp_nats_tcp *tcp = ctx;
	struct rp_endpoint local, remote;
	struct nats_stream *s;

	/* The stack listens on all addresses of the port. */
	c->transport->ops->endpoints(c, &local, &remote);
	if (local.family != tcp->address.family ||
		memcmp(local.addr, tcp->address.addr, local.family == 4 ? 4 : 16) != 0)
		return -EADDRNOTAVAIL;
	s = rp_malloc(sizeof(*s));
	*s = (struct nats_stream){.tcp = tcp, .c = c};
	s->conn = rp_nats_accept(tcp->nats, peer, &stream_io, s);
	if (!s->conn) {
		free(s);
		return -ECONNREFUSED;
	}
	*events = &stream_events;
	*conn_ctx = s;
	return 0;
}

int rp_nats_tcp_listen(
	struct rp_nats_tcp *tcp, struct rp_tcp_stack *stack, const struct rp_conn_options *options)
{
	struct rp_transport *t = rp_tcp_transport(stack);

	return t->ops->listen(t, tcp->address.port, options, on_accept, tcp);
}

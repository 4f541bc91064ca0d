/* SPDX-License-Identifier: Apache-2.0 */

/*
 * TLS between a link and its transport. Everything after the preamble is encrypted.
 *
 * Received bytes wait in c->cipher, and are released to the transport's receive window only when
 * they are decrypted into c->rx. A link that may not read yet decrypts nothing, so the receive
 * window bounds the buffered data. The session reads from c->cipher and writes to c->sealed, so the
 * ciphertext passes no buffer between the mbufs and the TLS library.
 *
 * A large record goes into one mbuf of the record pool, as ciphertext and as plaintext. That saves
 * the work for each mbuf in TCP, in the driver and in the TLS library.
 *
 * The handshake of an inbound link is the exception. Its steps run on the handshaker's thread,
 * which must not touch mbufs, so the session uses its own buffers until the handshake is complete.
 */

#include <errno.h>

#include <base/util/log.h>
#include <base/util/mbuf.h>
#include <base/util/uncached.h>
#include <cluster/link/chain.h>

#include "link_priv.h"

/* Less ciphertext would waste an mbuf of the record pool until the peer acknowledges the bytes. */
#define LARGE_BYTES_MIN 4096

static size_t cipher_receive(void *conn, void *out, size_t size)
{
	struct link_conn *c = conn;
	size_t n = rp_mbuf_copy_out(c->cipher, 0, out, size);

	rp_chain_skip(&c->cipher, (uint32_t)n);
	return n;
}

/* Returns an mbuf, which is smaller than `bytes` if no large mbuf is available, or NULL. */
static struct rte_mbuf *mbuf_for(struct rp_links *l, size_t bytes)
{
	struct rte_mbuf *m = NULL;

	if (l->config.record_pool && bytes >= LARGE_BYTES_MIN)
		m = rte_pktmbuf_alloc(l->config.record_pool);
	if (!m)
		m = rte_pktmbuf_alloc(l->config.data_pool);
	l->counters.no_buffers += !m;
	return m;
}

/* Copies as much of `rest` as fits behind the data of `m`, and returns the number of bytes. */
static uint16_t mbuf_fill(const struct rp_links *l, struct rte_mbuf *m, struct rp_span *rest)
{
	uint16_t n = (uint16_t)RP_MIN(rest->length, (size_t)rte_pktmbuf_tailroom(m));
	uint8_t *to = rte_pktmbuf_mtod_offset(m, uint8_t *, m->data_len);

	if (m->pool == l->config.record_pool && n >= LARGE_BYTES_MIN)
		rp_copy_uncached(to, rest->data, n);
	else
		memcpy(to, rest->data, n);
	m->data_len = (uint16_t)(m->data_len + n);
	*rest = (struct rp_span){rest->data + n, rest->length - n};
	return n;
}

static bool cipher_send(void *conn, const void *data, size_t length)
{
	struct link_conn *c = conn;
	struct rp_span rest = {data, length};

	if (c->sealed.last)
		c->sealed.first->pkt_len += mbuf_fill(c->links, c->sealed.last, &rest);
	while (rest.length > 0) {
		struct rte_mbuf *m = mbuf_for(c->links, rest.length);

		if (!m)
			return false;
		m->pkt_len = mbuf_fill(c->links, m, &rest);
		rp_chain_join(&c->sealed, m);
	}
	return true;
}

static const struct rp_tls_io cipher_io = {.receive = cipher_receive, .send = cipher_send};

int link_tls_begin(struct link_conn *c)
{
	struct rp_links_config *config = &c->links->config;
	bool server = c->state == LINK_PREAMBLE;

	c->tls = rp_tls_session_new(
		server ? config->tls_server : config->tls_client, NULL, (struct rp_span){0});
	if (!c->tls)
		return -ENOMEM;
	if (!server)
		rp_tls_session_set_io(c->tls, &cipher_io, c);
	/* Bytes that arrived after the preamble already belong to TLS. */
	c->cipher = c->rx;
	c->rx = NULL;
	return 0;
}

static bool names_address(const struct rp_tls_session *session, const struct rp_endpoint *e)
{
	if (e->family == 0)
		return false;
	return rp_tls_peer_has_address(session, (struct rp_span){e->addr, e->family == 4 ? 4 : 16});
}

enum rp_link_refusal link_tls_check_name(const struct link_conn *c, const struct link_peer *peer)
{
	if (!c->tls)
		return RP_LINK_REFUSAL_NONE;
	if (!peer || !peer->added || peer->path_count == 0)
		return RP_LINK_REFUSAL_UNKNOWN_PEER;
	for (unsigned i = 0; i < peer->path_count; i++) {
		if (names_address(c->tls, &peer->paths[i].route.endpoint))
			return RP_LINK_REFUSAL_NONE;
	}
	if (names_address(c->tls, &peer->host_address))
		return RP_LINK_REFUSAL_NONE;
	return rp_tls_peer_has_name(c->tls, peer->host) ? RP_LINK_REFUSAL_NONE
							: RP_LINK_REFUSAL_NAME;
}

static struct rp_tls_backlog *backlog_of(struct link_conn *c)
{
	return c->is_from_peer ? &c->links->peer_steps : &c->links->stranger_steps;
}

void link_tls_end(struct link_conn *c)
{
	const struct rp_links_handshaker *handshaker = &c->links->config.handshaker;

	rte_pktmbuf_free(c->cipher);
	c->cipher = NULL;
	if (!c->tls || c->is_lent)
		return;
	rp_tls_backlog_remove(backlog_of(c), &c->waiter);
	if (c->waiter.steps > 0)
		handshaker->release(handshaker->ctx, c->tls);
	else
		rp_tls_session_destroy(c->tls);
	c->tls = NULL;
}

/* Returns the ciphertext that the session has produced, which the caller owns, or NULL. */
static struct rte_mbuf *take_sealed(struct link_conn *c)
{
	struct rte_mbuf *m = c->sealed.first;

	c->sealed = (struct rp_chain_batch){NULL, NULL};
	return m;
}

/* Sends pending TLS handshake messages and alerts. Returns false on failure. */
static bool flush(struct link_conn *c, uint64_t now_ns)
{
	struct rte_mbuf *m = take_sealed(c);

	if (!m || (c->conn && c->conn->transport->ops->send(c->conn, m, now_ns) == 0))
		return true;
	rte_pktmbuf_free(m);
	return !c->conn;
}

/* Moves plaintext to c->rx. The limit and the results are those of link_tls_pump(). */
static int drain(struct link_conn *c, size_t enough_bytes)
{
	struct rp_chain_batch rx = {c->rx, c->rx ? rte_pktmbuf_lastseg(c->rx) : NULL};

	for (size_t bytes = 0; bytes < enough_bytes || !c->cipher;) {
		struct rte_mbuf *m = mbuf_for(c->links, RP_TLS_RECORD_BYTES);
		ssize_t n;

		if (!m)
			return -ENOBUFS;
		n = rp_tls_read(c->tls, rte_pktmbuf_mtod(m, void *), rte_pktmbuf_tailroom(m));
		if (n <= 0) {
			rte_pktmbuf_free(m);
			return n == -EAGAIN ? 0 : n == 0 ? -EPIPE : (int)n;
		}
		m->data_len = (uint16_t)n;
		m->pkt_len = (uint32_t)n;
		rp_chain_join(&rx, m);
		c->rx = rx.first;
		bytes += (size_t)n;
	}
	return 0;
}

static uint32_t cipher_bytes(const struct link_conn *c)
{
	return c->cipher ? c->cipher->pkt_len : 0;
}

/* Sends the output of a call whose result is `rc`, and returns the result of link_tls_pump(). */
static int conclude(struct link_conn *c, int rc, uint64_t now_ns)
{
	/* A handshake that lacks mbufs for its messages ends without blaming the certificates. */
	if (rc == -ENOMEM && !link_conn_established(c))
		rc = -ENOBUFS;
	if (!flush(c, now_ns) && rc == 0)
		rc = -ENOBUFS;
	if (rc != 0 && rc != -ENOBUFS && rc != -EPIPE)
		RP_LOG(RP_LOG_LINK, RP_LOG_DEBUG, "TLS failed on a link: %s", rp_tls_error(c->tls));
	return rc;
}

int link_tls_pump(struct link_conn *c, size_t enough_bytes, uint64_t now_ns)
{
	uint32_t before = cipher_bytes(c);
	int rc = drain(c, enough_bytes);
	uint32_t done = before - cipher_bytes(c);

	if (done > 0 && c->conn)
		c->conn->transport->ops->consume(c->conn, done, now_ns);
	return conclude(c, rc, now_ns);
}

/* The input moves at once, so that the handshakes that wait occupy no receive buffers. */
bool link_tls_queue_step(struct link_conn *c, uint64_t now_ns)
{
	size_t address_bytes = c->source.family == 4 ? 4 : sizeof(c->source.addr);
	uint64_t source = rp_hash(&c->links->config.hash_key, c->source.addr, address_bytes);

	for (const struct rte_mbuf *m = c->cipher; m; m = m->next) {
		size_t fed = rp_tls_feed(c->tls, rte_pktmbuf_mtod(m, const void *), m->data_len);

		if (fed < m->data_len)
			return false;
	}
	c->conn->transport->ops->consume(c->conn, cipher_bytes(c), now_ns);
	rte_pktmbuf_free(c->cipher);
	c->cipher = NULL;
	rp_tls_backlog_add(backlog_of(c), &c->waiter, source, now_ns);
	return true;
}

void link_tls_lend(struct rp_links *l, uint64_t now_ns)
{
	while (l->lent_count < RP_LINK_LENT_MAX) {
		struct rp_tls_waiter *next = rp_tls_backlog_next(&l->peer_steps, now_ns);
		struct link_conn *c;

		if (!next)
			next = rp_tls_backlog_next(&l->stranger_steps, now_ns);
		if (!next)
			return;
		c = RP_CONTAINER_OF(next, struct link_conn, waiter);
		c->waiter.steps++;
		c->is_lent = true;
		l->lent_count++;
		link_conn_enter(c);
		l->config.handshaker.step(l->config.handshaker.ctx, c, c->tls);
	}
}

int link_tls_finish_step(struct link_conn *c, int rc, uint64_t now_ns)
{
	const bool needs_input = rc == -EAGAIN;
	struct rp_span output;
	bool is_copied;

	/* The dialer's hello may have arrived together with the end of the handshake. */
	if (rc == 0)
		rc = drain(c, SIZE_MAX);
	output = rp_tls_pending(c->tls);
	is_copied = cipher_send(c, output.data, output.length);
	rp_tls_sent(c->tls, output.length);
	rp_tls_shrink(c->tls);
	if (!is_copied)
		return conclude(c, -ENOBUFS, now_ns);
	if (needs_input)
		return flush(c, now_ns) ? -EAGAIN : -ENOBUFS;
	rp_tls_session_set_io(c->tls, &cipher_io, c);
	return conclude(c, rc, now_ns);
}

/*
 * Encrypts a chain into full records, because each record has a fixed cost. A record that spans
 * several segments is gathered first.
 */
static bool encrypt_chain(struct rp_tls_session *tls, const struct rte_mbuf *m)
{
	uint8_t gathered[RP_TLS_RECORD_BYTES];
	uint32_t offset = 0;

	for (uint32_t left = m->pkt_len, n; left > 0; left -= n, offset += n) {
		const void *record;

		for (; offset >= m->data_len; m = m->next)
			offset -= m->data_len;
		n = RP_MIN(left, RP_TLS_RECORD_BYTES);
		record = rte_pktmbuf_mtod_offset(m, const void *, offset);
		if (m->data_len - offset < n) {
			rp_mbuf_copy_out(m, offset, gathered, n);
			record = gathered;
		}
		if (rp_tls_write(tls, record, n) < 0)
			return false;
	}
	return true;
}

struct rte_mbuf *link_tls_seal(struct link_conn *c, struct rte_mbuf *chain)
{
	bool ok = encrypt_chain(c->tls, chain);

	rte_pktmbuf_free(chain);
	if (!ok)
		rte_pktmbuf_free(take_sealed(c));
	return take_sealed(c);
}

bool link_tls_binding(const struct link_conn *c, uint8_t binding[LINK_BINDING_BYTES])
{
	memset(binding, 0, LINK_BINDING_BYTES);
	return !c->tls || rp_tls_binding(c->tls, binding);
}

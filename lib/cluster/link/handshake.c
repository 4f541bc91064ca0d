/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The transport callbacks of a link connection, and the handshake that they drive.
 *
 * Both nodes prove that they know the cluster secret by a MAC over both nonces; messages.def lists
 * the messages. In each state, a connection waits for one type of message, and a step_*()
 * function processes that message. With TLS, the TLS handshake runs between the preamble and the
 * hello.
 *
 * An acceptor reveals the reason for a refusal only to an authenticated dialer. After the
 * handshake, received data goes to line.c.
 */

#include <arpa/inet.h>
#include <errno.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <base/util/mbuf.h>

#include <cluster/link/chain.h>
#include "link_priv.h"

/* Inbound handshakes may fail at this interval, and in bursts of this size, without a warning. */
#define FAILURE_GAP_NS (200 * RP_NS_PER_MS)
#define FAILURE_BURST RP_SHARDS_MAX

/* Consumes exactly `n` received bytes into `out`. Returns false if fewer bytes have arrived. */
static bool take(struct link_conn *c, void *out, uint32_t n, uint64_t now_ns)
{
	if (!c->rx || c->rx->pkt_len < n)
		return false;
	rp_mbuf_copy_out(c->rx, 0, out, n);
	rp_chain_skip(&c->rx, n);
	if (!c->tls)
		c->conn->transport->ops->consume(c->conn, n, now_ns);
	return true;
}

static bool send_bytes(struct link_conn *c, const void *bytes, size_t n, uint64_t now_ns)
{
	struct rte_mbuf *m = rp_mbuf_from(c->links->config.pool, bytes, n);

	if (!m) {
		c->links->counters.no_buffers++;
		return false;
	}
	if (c->tls)
		m = link_tls_seal(c, m);
	if (!m)
		return false;
	if (c->conn->transport->ops->send(c->conn, m, now_ns) != 0) {
		rte_pktmbuf_free(m);
		return false;
	}
	return true;
}

/* Names the source of a failed handshake. A peer that stops or a port scan causes no warning. */
static void log_failure(const struct link_conn *c, enum rp_link_refusal why, uint64_t now_ns)
{
	const uint64_t flood_ns = now_ns + FAILURE_BURST * FAILURE_GAP_NS;
	struct rp_links *l = c->links;
	char source[INET6_ADDRSTRLEN];

	if (l->failures_until_ns < flood_ns) {
		l->failures_until_ns = RP_MAX(l->failures_until_ns, now_ns) + FAILURE_GAP_NS;
		RP_LOG(RP_LOG_LINK, RP_LOG_DEBUG, "inbound handshake refused: %s",
			rp_link_refusal_text(why));
		return;
	}
	if (!rp_log_limit_allow(&l->failure_log, RP_LOG_LINK, "failed link handshakes", now_ns))
		return;
	inet_ntop(
		c->source.family == 4 ? AF_INET : AF_INET6, c->source.addr, source, sizeof(source));
	RP_LOG(RP_LOG_LINK, RP_LOG_WARNING,
		"many handshakes fail at links.listen, the latest from %s: %s; unless that host is a node, block it in the network",
		source, rp_link_refusal_text(why));
}

void link_handshake_fail(struct link_conn *c, enum rp_link_refusal why, uint64_t now_ns)
{
	struct rp_links *l = c->links;

	if (c->line) {
		l->counters.refused_out[why]++;
		link_owner_failed(c, why, now_ns);
		return;
	}
	if (c->state == LINK_REJECTED)
		why = RP_LINK_REFUSAL_TLS;
	l->counters.refused[why]++;
	log_failure(c, why, now_ns);
	link_conn_abort(c, now_ns);
}

/* Computes this node's MAC with the current secret. The MAC is zero if no secret is set. */
static bool own_mac(const struct link_conn *c, enum link_direction direction, uint8_t *mac)
{
	const struct rp_links_config *config = &c->links->config;

	memset(mac, 0, LINK_MAC_BYTES);
	if (!config->secret)
		return true;
	return link_mac(&c->hello, direction, config->secret, config->secret_length, mac);
}

/*
 * Returns true if the peer's MAC matches the current or the previous secret, or if no secret is
 * set.
 */
static bool mac_proves(struct link_conn *c, enum link_direction direction, const uint8_t *mac)
{
	struct rp_links *l = c->links;
	uint8_t want[LINK_MAC_BYTES];

	if (!l->config.secret)
		return true;
	if (link_mac(&c->hello, direction, l->config.secret, l->config.secret_length, want) &&
		link_mac_equal(want, mac))
		return true;
	if (l->config.secret_previous &&
		link_mac(&c->hello, direction, l->config.secret_previous,
			l->config.secret_previous_length, want) &&
		link_mac_equal(want, mac)) {
		l->counters.secret_previous++;
		return true;
	}
	return false;
}

static uint8_t mode_of(const struct rp_links *l)
{
	return l->config.tls_server ? LINK_MODE_TLS : LINK_MODE_PLAIN;
}

static void step_preamble(struct link_conn *c, const uint8_t *bytes, uint64_t now_ns)
{
	struct link_preamble preamble;

	if (!link_preamble_read(&preamble, bytes)) {
		link_handshake_fail(c, RP_LINK_REFUSAL_MALFORMED, now_ns);
	} else if (preamble.version != LINK_VERSION) {
		if (rp_log_limit_allow(
			    &c->links->refusal_log, RP_LOG_LINK, "refused links", now_ns))
			RP_LOG(RP_LOG_LINK, RP_LOG_WARNING,
				"refused a link from node %s: that node uses version %u of the link protocol, and this node uses version %u; upgrade the older node",
				RP_NODE_TEXT(preamble.node), preamble.version, LINK_VERSION);
		link_handshake_fail(c, RP_LINK_REFUSAL_VERSION, now_ns);
	} else if (preamble.mode != mode_of(c->links)) {
		link_handshake_fail(c, RP_LINK_REFUSAL_MODE, now_ns);
	} else {
		c->hello.dialer = preamble.node;
		c->hello.k = preamble.k;
		c->hello.link = preamble.link;
		c->hello.mode = preamble.mode;
		if (preamble.mode == LINK_MODE_TLS && link_tls_begin(c) != 0) {
			link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
			return;
		}
		c->state = c->tls ? LINK_ACCEPTING : LINK_HELLO;
	}
}

/* Checks a hello against this node's configuration. A refusal is sent only after authentication. */
static enum rp_link_refusal hello_check(const struct link_conn *c)
{
	const struct rp_links_config *config = &c->links->config;
	const struct link_hello *h = &c->hello;

	if (memcmp(h->cluster_uuid, config->cluster_uuid, RP_UUID_BYTES) != 0)
		return RP_LINK_REFUSAL_CLUSTER;
	if (h->acceptor != config->node)
		return RP_LINK_REFUSAL_WRONG_NODE;
	if (h->dialer >= config->node)
		return RP_LINK_REFUSAL_DIRECTION;
	if (config->per_peer_auto ? h->k == 0 || h->k > RP_SHARDS_MAX : h->k != config->per_peer)
		return RP_LINK_REFUSAL_K;
	if (link_is_monitor(h->link) && h->link < LINK_LINES_MAX)
		return RP_LINK_REFUSAL_NONE;
	return h->link < h->k ? RP_LINK_REFUSAL_NONE : RP_LINK_REFUSAL_RANGE;
}

static void step_hello(struct link_conn *c, const uint8_t *bytes, uint64_t now_ns)
{
	struct rp_links *l = c->links;
	const struct link_hello preamble = c->hello;
	uint8_t out[LINK_CHALLENGE_BYTES];
	uint8_t *mac = out + LINK_CHALLENGE_MAC_AT;

	if (!link_hello_read(&c->hello, bytes) || c->hello.dialer != preamble.dialer ||
		c->hello.k != preamble.k || c->hello.link != preamble.link ||
		c->hello.mode != preamble.mode) {
		link_handshake_fail(c, RP_LINK_REFUSAL_MALFORMED, now_ns);
		return;
	}
	c->refusal = hello_check(c);
	c->hello.acceptor_boot = l->config.boot;
	l->ops.random(l->ctx, c->hello.acceptor_nonce, LINK_NONCE_BYTES);
	c->hello.acceptor_wants_checksum = !l->config.skip_checksum;
	link_challenge_write(&c->hello, out);
	if (!link_tls_binding(c, c->hello.binding) || !own_mac(c, LINK_FROM_ACCEPTOR, mac)) {
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
		return;
	}
	c->state = LINK_FINISH;
	if (!send_bytes(c, out, sizeof(out), now_ns))
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
}

bool link_handshake_verdict(struct link_conn *c, enum rp_link_refusal refusal, uint64_t now_ns)
{
	struct rp_links *l = c->links;
	enum rp_log_level level = link_refusal_level(refusal);
	uint8_t out[LINK_VERDICT_BYTES];

	link_verdict_write((uint8_t)refusal, out);
	if (!send_bytes(c, out, sizeof(out), now_ns)) {
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
		return false;
	}
	if (refusal == RP_LINK_REFUSAL_NONE)
		return true;
	l->counters.refused[refusal]++;
	if (level == RP_LOG_DEBUG ||
		rp_log_limit_allow(&l->refusal_log, RP_LOG_LINK, "refused links", now_ns))
		RP_LOG(RP_LOG_LINK, level, "refused a link from node %s: %s%s",
			RP_NODE_TEXT(c->hello.dialer), rp_link_refusal_text(refusal),
			link_refusal_remedy(refusal));
	link_conn_close(c, now_ns);
	return true;
}

/*
 * Continues with an authenticated dialer: sends a pending refusal, or asks the lead for admission.
 */
static void proven(struct link_conn *c, uint64_t now_ns)
{
	struct link_peer *peer = link_peer_of(c->links, c->hello.dialer);

	if (c->refusal == RP_LINK_REFUSAL_NONE)
		c->refusal = link_tls_check_name(c, peer);
	if (c->refusal != RP_LINK_REFUSAL_NONE) {
		link_handshake_verdict(c, c->refusal, now_ns);
		return;
	}
	if (peer)
		peer->last_source = c->source;
	link_owner_request_admission(c, now_ns);
}

static void step_finish(struct link_conn *c, const uint8_t *bytes, uint64_t now_ns)
{
	uint8_t mac[LINK_MAC_BYTES];

	if (!link_finish_read(mac, bytes))
		link_handshake_fail(c, RP_LINK_REFUSAL_MALFORMED, now_ns);
	else if (!mac_proves(c, LINK_FROM_DIALER, mac))
		link_handshake_fail(c, RP_LINK_REFUSAL_MAC, now_ns);
	else
		proven(c, now_ns);
}

static void step_challenge(struct link_conn *c, const uint8_t *bytes, uint64_t now_ns)
{
	uint8_t mac[LINK_MAC_BYTES], out[LINK_FINISH_BYTES];
	uint64_t acceptor;

	if (!link_challenge_read(&c->hello, &acceptor, mac, bytes) ||
		acceptor != c->hello.acceptor) {
		link_handshake_fail(c, RP_LINK_REFUSAL_MALFORMED, now_ns);
		return;
	}
	if (!mac_proves(c, LINK_FROM_ACCEPTOR, mac)) {
		link_handshake_fail(c, RP_LINK_REFUSAL_MAC, now_ns);
		return;
	}
	c->state = LINK_VERDICT;
	if (!own_mac(c, LINK_FROM_DIALER, mac)) {
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
		return;
	}
	link_finish_write(mac, out);
	if (!send_bytes(c, out, sizeof(out), now_ns))
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
}

static void step_verdict(struct link_conn *c, const uint8_t *bytes, uint64_t now_ns)
{
	uint8_t refusal;

	if (!link_verdict_read(&refusal, bytes) || refusal >= RP_LINK_REFUSAL_COUNT)
		link_handshake_fail(c, RP_LINK_REFUSAL_MALFORMED, now_ns);
	else if (refusal != RP_LINK_REFUSAL_NONE)
		link_handshake_fail(c, (enum rp_link_refusal)refusal, now_ns);
	else
		link_line_probe(c, c->hello.acceptor_boot, now_ns);
}

/*
 * Processes the next handshake message. Returns false if bytes are missing or no message is
 * expected.
 */
static bool handshake_step(struct link_conn *c, uint64_t now_ns)
{
	static const struct {
		enum link_message type; /* 0 for the preamble, which has no head */
		void (*step)(struct link_conn *c, const uint8_t *bytes, uint64_t now_ns);
	} steps[] = {
		[LINK_PREAMBLE] = {0, step_preamble},
		[LINK_HELLO] = {LINK_MESSAGE_HELLO, step_hello},
		[LINK_FINISH] = {LINK_MESSAGE_FINISH, step_finish},
		[LINK_CHALLENGE] = {LINK_MESSAGE_CHALLENGE, step_challenge},
		[LINK_VERDICT] = {LINK_MESSAGE_VERDICT, step_verdict},
	};
	uint8_t bytes[LINK_MESSAGE_BYTES_MAX];
	enum link_state state = c->state;
	struct link_head head = {.bytes = LINK_PREAMBLE_BYTES};

	if (state >= RP_ARRAY_SIZE(steps) || !steps[state].step)
		return false;
	if (state != LINK_PREAMBLE) {
		if (!c->rx || c->rx->pkt_len < sizeof(head))
			return false;
		rp_mbuf_copy_out(c->rx, 0, &head, sizeof(head));
		if (!link_head_is_valid(&head, steps[state].type)) {
			link_handshake_fail(c, RP_LINK_REFUSAL_MALFORMED, now_ns);
			return false;
		}
	}
	if (!take(c, bytes, head.bytes, now_ns))
		return false;
	steps[state].step(c, bytes, now_ns);
	return true;
}

/* Ends a handshake after an error of link_tls_pump(). */
static void secure_failed(struct link_conn *c, int rc, uint64_t now_ns)
{
	if (rc == -ENOBUFS || rc == -EPIPE) {
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
	} else if (!c->line) {
		/*
		 * An abort would discard the TLS alert, from which the dialer learns the cause. The
		 * connection remains a handshake, so handshakes_max and the grace period still
		 * apply.
		 */
		c->state = LINK_REJECTED;
		link_tls_end(c);
	} else {
		link_handshake_fail(c, RP_LINK_REFUSAL_TLS, now_ns);
	}
}

/*
 * Advances TLS during the link handshake. A dialer sends the hello as soon as TLS is established.
 */
static void secure_step(struct link_conn *c, uint64_t now_ns)
{
	int rc = link_tls_pump(c, SIZE_MAX, now_ns);
	uint8_t out[LINK_HELLO_BYTES];

	if (rc != 0) {
		secure_failed(c, rc, now_ns);
	} else if (c->state == LINK_SECURING && rp_tls_open(c->tls)) {
		enum rp_link_refusal refusal = link_tls_check_name(c, c->line->peer);

		c->state = LINK_CHALLENGE;
		link_hello_write(&c->hello, out);
		if (refusal != RP_LINK_REFUSAL_NONE)
			link_handshake_fail(c, refusal, now_ns);
		else if (!link_tls_binding(c, c->hello.binding))
			link_handshake_fail(c, RP_LINK_REFUSAL_TLS, now_ns);
		else if (!send_bytes(c, out, sizeof(out), now_ns))
			link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
	}
}

/*
 * Starts the handshake of a dialed connection with the preamble, followed by the hello or by TLS.
 */
static void on_open(void *ctx, struct rp_conn *conn, uint64_t now_ns)
{
	struct link_conn *c = ctx;
	struct rp_links *l = c->links;
	uint8_t out[LINK_PREAMBLE_BYTES + LINK_HELLO_BYTES];

	if (c->state != LINK_DIALING)
		return;
	c->conn = conn;
	c->deadline_ns = now_ns + l->config.handshake_grace_ns;
	c->hello = (struct link_hello){
		.dialer = l->config.node,
		.acceptor = c->line->peer->node,
		.dialer_boot = l->config.boot,
		.epoch = c->hello.epoch,
		.k = c->hello.k,
		.link = c->line->link,
		.mode = mode_of(l),
		.dialer_wants_checksum = !l->config.skip_checksum,
	};
	memcpy(c->hello.cluster_uuid, l->config.cluster_uuid, RP_UUID_BYTES);
	l->ops.random(l->ctx, c->hello.dialer_nonce, LINK_NONCE_BYTES);
	link_preamble_write(
		&(struct link_preamble){
			.version = LINK_VERSION,
			.mode = c->hello.mode,
			.link = c->line->link,
			.k = c->hello.k,
			.node = l->config.node,
		},
		out);
	link_hello_write(&c->hello, out + LINK_PREAMBLE_BYTES);
	c->state = c->hello.mode == LINK_MODE_TLS ? LINK_SECURING : LINK_CHALLENGE;
	link_conn_enter(c);
	if (!send_bytes(
		    c, out, c->state == LINK_SECURING ? LINK_PREAMBLE_BYTES : sizeof(out), now_ns))
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
	else if (c->state == LINK_SECURING && link_tls_begin(c) != 0)
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
	else if (c->state == LINK_SECURING)
		secure_step(c, now_ns);
	link_conn_leave(c);
}

/* Passes the received ciphertext of a handshake to TLS. After the handshake, line.c decrypts. */
static void secure_input(struct link_conn *c, uint64_t now_ns)
{
	if (!c->cipher || c->is_lent || link_conn_established(c))
		return;
	if (c->state != LINK_ACCEPTING)
		secure_step(c, now_ns);
	else if (link_tls_queue_step(c, now_ns))
		link_tls_lend(c->links, now_ns);
	else
		link_handshake_fail(c, RP_LINK_REFUSAL_MALFORMED, now_ns);
}

static void process_input(struct link_conn *c, uint64_t now_ns)
{
	secure_input(c, now_ns);
	/* TLS data may have arrived together with the preamble. */
	while (handshake_step(c, now_ns))
		secure_input(c, now_ns);
	if (c->state == LINK_UP)
		link_line_receive(c, now_ns);
	else if (c->state == LINK_PROBING)
		link_line_probe_receive(c, now_ns);
}

static void on_data(void *ctx, struct rp_conn *conn, struct rte_mbuf *chain, uint64_t now_ns)
{
	struct link_conn *c = ctx;
	struct rte_mbuf *had = c->tls ? c->cipher : c->rx;
	struct rp_chain_batch rx = {had, had ? rte_pktmbuf_lastseg(had) : NULL};

	if (c->state == LINK_CLOSING || c->state == LINK_REJECTED) {
		uint32_t n = chain->pkt_len;

		rte_pktmbuf_free(chain);
		conn->transport->ops->consume(conn, n, now_ns);
		return;
	}
	c->links->counters.received_bytes += chain->pkt_len;
	if (link_conn_established(c))
		c->line->bytes_received += chain->pkt_len;
	/* Coalesce the data, so that a peer cannot occupy an mbuf with each byte. */
	rp_chain_join(&rx, chain);
	link_conn_enter(c);
	if (c->tls)
		c->cipher = rx.first;
	else
		c->rx = rx.first;
	process_input(c, now_ns);
	link_conn_leave(c);
}

/* Continues an inbound TLS handshake whose session has returned from the handshaker. */
static void accept_step_done(struct link_conn *c, int rc, uint64_t now_ns)
{
	/* The revocation lists may have changed during the step. */
	if (!rp_tls_session_recheck(c->tls, c->links->config.tls_server)) {
		link_handshake_fail(c, RP_LINK_REFUSAL_TLS, now_ns);
		return;
	}
	rc = link_tls_finish_step(c, rc, now_ns);
	if (rc != 0 && rc != -EAGAIN) {
		secure_failed(c, rc, now_ns);
		return;
	}
	if (rc == 0)
		c->state = LINK_HELLO;
	process_input(c, now_ns);
}

void rp_links_step_done(void *conn, int rc, uint64_t now_ns)
{
	struct link_conn *c = conn;
	struct rp_links *l = c->links;

	RP_ASSERT(c->is_lent);
	c->is_lent = false;
	l->lent_count--;
	/* The connection may have been aborted during the step. */
	if (c->state == LINK_FREE)
		link_tls_end(c);
	else
		accept_step_done(c, rc, now_ns);
	link_conn_leave(c);
	link_tls_lend(l, now_ns);
}

static void on_writable(void *ctx, struct rp_conn *conn, uint64_t now_ns)
{
	struct link_conn *c = ctx;

	if (!link_conn_established(c))
		return;
	c->line->blocked = false;
	link_line_mark(c->line);
}

static void on_peer_fin(void *ctx, struct rp_conn *conn, uint64_t now_ns)
{
	struct link_conn *c = ctx;

	link_conn_enter(c);
	switch (c->state) {
	case LINK_UP:
	case LINK_PROVEN:
	case LINK_PROBING:
		link_owner_lost(c, RP_LINK_DOWN_CLOSED, now_ns);
		break;
	case LINK_PREAMBLE:
	case LINK_ACCEPTING:
	case LINK_HELLO:
	case LINK_FINISH:
	case LINK_REJECTED:
	case LINK_DECIDE:
	case LINK_SECURING:
	case LINK_DIALING:
	case LINK_CHALLENGE:
	case LINK_VERDICT:
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
		break;
	case LINK_CLOSING:
	case LINK_FREE:
		break;
	}
	link_conn_leave(c);
}

static enum rp_link_down down_of(enum rp_close_reason why)
{
	switch (why) {
	case RP_CLOSE_FIN:
		return RP_LINK_DOWN_CLOSED;
	case RP_CLOSE_RESET:
		return RP_LINK_DOWN_RESET;
	case RP_CLOSE_TIMEOUT:
		return RP_LINK_DOWN_TIMEOUT;
	case RP_CLOSE_NOMEM:
		return RP_LINK_DOWN_NOMEM;
	case RP_CLOSE_REFUSED:
	case RP_CLOSE_UNREACHABLE:
	case RP_CLOSE_ABORTED:
		break;
	}
	return RP_LINK_DOWN_NETWORK;
}

static void on_close(void *ctx, struct rp_conn *conn, enum rp_close_reason why, uint64_t now_ns)
{
	struct link_conn *c = ctx;

	link_conn_enter(c);
	c->conn = NULL;
	switch (c->state) {
	case LINK_UP:
	case LINK_PROVEN:
		link_owner_lost(c, down_of(why), now_ns);
		break;
	case LINK_PROBING:
		link_line_probe_failed(c, down_of(why), now_ns);
		break;
	case LINK_DIALING:
		link_owner_dial_failed(c, now_ns);
		break;
	case LINK_PREAMBLE:
	case LINK_ACCEPTING:
	case LINK_HELLO:
	case LINK_FINISH:
	case LINK_REJECTED:
	case LINK_DECIDE:
	case LINK_SECURING:
	case LINK_CHALLENGE:
	case LINK_VERDICT:
		link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
		break;
	case LINK_CLOSING:
		link_conn_free(c);
		break;
	case LINK_FREE:
		break;
	}
	link_conn_leave(c);
}

const struct rp_conn_events link_events = {
	.on_open = on_open,
	.on_data = on_data,
	.on_writable = on_writable,
	.on_peer_fin = on_peer_fin,
	.on_close = on_close,
};

/*
 * Chooses the handshake to abort for a new connection from `source`: normally the oldest of a
 * stranger, and without strangers the oldest of all. An address with more than a quarter of the
 * handshakes loses its own oldest instead, so that a single host cannot displace all others.
 */
static struct link_conn *handshake_to_drop(struct rp_links *l, const struct rp_endpoint *source)
{
	struct link_conn *oldest_own = NULL, *oldest_stranger = NULL;
	uint32_t own = 0;
	struct rp_list *n;

	rp_list_foreach (n, &l->handshakes) {
		struct link_conn *c = rp_list_entry(n, struct link_conn, entry);

		if (!oldest_stranger && !c->is_from_peer)
			oldest_stranger = c;
		if (!link_same_host(&c->source, source))
			continue;
		oldest_own = oldest_own ? oldest_own : c;
		if (++own > l->config.handshakes_max / 4)
			return oldest_own;
	}
	if (oldest_stranger)
		return oldest_stranger;
	return rp_list_entry(l->handshakes.next, struct link_conn, entry);
}

int rp_links_accept(void *listen_ctx, struct rp_conn *conn, const struct rp_endpoint *peer,
	const struct rp_conn_events **events, void **ctx, uint64_t now_ns)
{
	struct rp_links *l = listen_ctx;
	struct link_conn *c;

	if (l->stopping)
		return -ECONNREFUSED;
	if (l->handshake_count >= l->config.handshakes_max)
		link_handshake_fail(handshake_to_drop(l, peer), RP_LINK_REFUSAL_CAP, now_ns);
	c = link_conn_new(l);
	if (!c)
		return -ENOMEM;
	l->counters.accepts++;
	c->conn = conn;
	c->source = *peer;
	c->is_from_peer = link_is_peer_address(l, peer);
	c->state = LINK_PREAMBLE;
	c->deadline_ns = now_ns + l->config.handshake_grace_ns;
	link_arm_timer(l, c->deadline_ns);
	rp_list_push_back(&l->handshakes, &c->entry);
	l->handshake_count++;
	*events = &link_events;
	*ctx = c;
	return 0;
}

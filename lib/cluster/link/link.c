/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The life cycle and the main loop of a shard's links (see link.h): creation, secrets, adding and
 * removing peers, timers, flushing and shutdown. link_priv.h lists the other files.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <mbedtls/platform_util.h>

#include <base/tls/hmac.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/mbuf.h>

#include "link_priv.h"

static bool config_ok(const struct rp_links_config *c)
{
	uint32_t shards = c->shards ? c->shards : 1;
	uint32_t queue_frames = c->peer_queue_frames ? c->peer_queue_frames : LINK_QUEUE_FRAMES;

	if (c->node == 0 || c->boot == 0 || !c->pool)
		return false;
	if (c->per_peer == 0 || c->per_peer > RP_SHARDS_MAX)
		return false;
	if (shards > RP_SHARDS_MAX || c->shard >= shards || c->lead >= shards)
		return false;
	/* The mask of the owners may name only shards that exist. */
	if (shards < 32 && c->owner_shards >> shards != 0)
		return false;
	if (c->secret && (c->secret_length < RP_LINK_SECRET_BYTES_MIN ||
				 c->secret_length > RP_LINK_SECRET_BYTES_MAX))
		return false;
	if (c->secret_previous &&
		(!c->secret || c->secret_previous_length < RP_LINK_SECRET_BYTES_MIN ||
			c->secret_previous_length > RP_LINK_SECRET_BYTES_MAX))
		return false;
	if (!c->tls_client != !c->tls_server)
		return false;
	if (c->tls_server && !c->handshaker.step)
		return false;
	if (c->heartbeat_ns == 0 || c->handshake_grace_ns == 0)
		return false;
	if (c->dead_after_ns <= c->heartbeat_ns)
		return false;
	if (c->peer_queue_frames > 1u << 24 || c->posted_frames > 1u << 26)
		return false;
	if (c->posted_frames != 0 && c->posted_frames < queue_frames)
		return false;
	if (c->peers_max == 0 || c->peers_max > RP_PEERS_MAX)
		return false;
	return c->handshakes_max > 0 && c->handshakes_max <= 65536;
}

static bool tables_create(struct rp_links *l)
{
	uint32_t conns = rp_links_connections_max(
		l->config.peers_max, l->config.per_peer, l->config.handshakes_max);
	uint32_t chains = 2;

	/* The monitors of the paths need connections too. */
	conns += RP_MIN(l->config.peers_max * RP_LINK_PATHS_MAX, 4u * RP_PEERS_MAX);
	while (chains < 2 * l->config.peers_max)
		chains *= 2;
	l->by_node.bits = (unsigned)__builtin_ctz(chains);
	l->peers = calloc(l->config.peers_max, sizeof(struct link_peer *));
	l->by_node.chains = calloc(chains, sizeof(l->by_node.chains[0]));
	l->conns = calloc(conns, sizeof(l->conns[0]));
	if (!l->peers || !l->by_node.chains || !l->conns)
		return false;
	l->conn_count = conns;
	for (uint32_t i = 0; i < conns; i++) {
		l->conns[i].links = l;
		rp_list_init(&l->conns[i].entry);
		rp_list_push_back(&l->conns_free, &l->conns[i].entry);
	}
	return true;
}

/* Wipes the buffer `own` and copies a secret there. Returns `own`, or NULL for length 0. */
static const void *secret_take(
	uint8_t own[RP_LINK_SECRET_BYTES_MAX], const void *secret, size_t length)
{
	mbedtls_platform_zeroize(own, RP_LINK_SECRET_BYTES_MAX);
	if (length == 0)
		return NULL;
	memcpy(own, secret, length);
	return own;
}

void rp_links_set_secrets(struct rp_links *l, const void *secret, size_t length,
	const void *previous, size_t previous_length)
{
	RP_ASSERT(
		length <= RP_LINK_SECRET_BYTES_MAX && previous_length <= RP_LINK_SECRET_BYTES_MAX);
	l->config.secret = secret_take(l->secret, secret, length);
	l->config.secret_length = length;
	l->config.secret_previous = secret_take(l->secret_previous, previous, previous_length);
	l->config.secret_previous_length = previous_length;
	if (length > 0)
		rp_hmac_warm_up();
	if (length == 0 && link_is_lead(l))
		RP_LOG(RP_LOG_LINK, RP_LOG_ERROR,
			"links.secret_file is not set: links to other nodes are not authenticated; set the option on every node");
}

/* Ends the links and the handshakes whose peer has a certificate that is now revoked. */
static void close_revoked(struct rp_links *l, uint64_t now_ns)
{
	for (struct link_conn *c = l->conns; c < l->conns + l->conn_count; c++) {
		/* rp_links_step_done() checks a session that is lent. */
		if (!c->tls || c->is_lent)
			continue;
		if (rp_tls_session_recheck(c->tls, l->config.tls_server))
			continue;
		link_conn_enter(c);
		if (c->state == LINK_UP || c->state == LINK_PROVEN)
			link_owner_lost(c, RP_LINK_DOWN_REVOKED, now_ns);
		else
			link_handshake_fail(c, RP_LINK_REFUSAL_TLS, now_ns);
		link_conn_leave(c);
	}
}

void rp_links_set_tls(struct rp_links *l, struct rp_tls_config *client,
	struct rp_tls_config *server, uint64_t now_ns)
{
	if (l->config.tls_client && client && server) {
		struct rp_tls_config *was = l->config.tls_client;

		l->config.tls_client = client;
		client = was;
		was = l->config.tls_server;
		l->config.tls_server = server;
		server = was;
		close_revoked(l, now_ns);
	}
	rp_tls_config_unref(client);
	rp_tls_config_unref(server);
}

struct rp_links *rp_links_create(
	const struct rp_links_config *config, const struct rp_links_ops *ops, void *ctx)
{
	struct rp_links *l;

	if (!config_ok(config)) {
		errno = EINVAL;
		return NULL;
	}
	l = calloc(1, sizeof(*l));
	if (!l)
		return NULL;
	l->config = *config;
	if (config->tls_client) {
		rp_tls_config_ref(config->tls_client);
		rp_tls_config_ref(config->tls_server);
	}
	l->config.shards = config->shards ? config->shards : 1;
	if (config->owner_shards == 0)
		l->config.owner_shards = 1u << config->lead;
	l->ops = *ops;
	l->on_monitor_frames = link_monitor_on_frames;
	l->ctx = ctx;
	l->deadline_ns = RP_NEVER;
	rp_list_init(&l->conns_free);
	rp_list_init(&l->handshakes);
	rp_list_init(&l->closing);
	rp_list_init(&l->dirty);
	rp_tls_backlog_init(&l->peer_steps);
	rp_tls_backlog_init(&l->stranger_steps);
	/*
	 * In a flood, the oldest are about to be displaced. A stranger may be a peer behind a NAT.
	 */
	l->stranger_steps.recent.favours_newcomers = true;
	rp_links_set_secrets(l, config->secret, config->secret ? config->secret_length : 0,
		config->secret_previous,
		config->secret_previous ? config->secret_previous_length : 0);
	if (!l->config.data_pool)
		l->config.data_pool = l->config.pool;
	if (l->config.peer_queue_frames == 0)
		l->config.peer_queue_frames = LINK_QUEUE_FRAMES;
	if (l->config.posted_frames == 0)
		l->config.posted_frames = 4 * l->config.peer_queue_frames;
	if (l->config.redial_ns_min == 0)
		l->config.redial_ns_min = LINK_REDIAL_NS_MIN;
	if (l->config.redial_ns_max == 0)
		l->config.redial_ns_max = RP_MAX(LINK_REDIAL_NS_MAX, l->config.redial_ns_min);
	if (!tables_create(l)) {
		rp_links_destroy(l);
		errno = ENOMEM;
		return NULL;
	}
	return l;
}

void rp_links_destroy(struct rp_links *l)
{
	if (!l)
		return;
	for (uint32_t i = 0; i < l->conn_count; i++) {
		struct link_conn *c = &l->conns[i];

		rte_pktmbuf_free(c->rx);
		c->is_lent = false;
		link_tls_end(c);
		if (c->conn)
			c->conn->transport->ops->abort(c->conn, 0);
	}
	for (uint32_t i = 0; i < l->peer_count; i++) {
		link_peer_free_lines(l->peers[i]);
		free(l->peers[i]);
	}
	rp_tls_backlog_free(&l->peer_steps);
	rp_tls_backlog_free(&l->stranger_steps);
	free(l->peers);
	free(l->by_node.chains);
	free(l->conns);
	rp_tls_config_unref(l->config.tls_client);
	rp_tls_config_unref(l->config.tls_server);
	mbedtls_platform_zeroize(l->secret, sizeof(l->secret));
	mbedtls_platform_zeroize(l->secret_previous, sizeof(l->secret_previous));
	free(l);
}

static bool same_path(const struct rp_link_path *a, const struct rp_link_path *b)
{
	if (a->transport != b->transport || a->peer_port != b->peer_port)
		return false;
	if (a->endpoint.family != b->endpoint.family || a->endpoint.port != b->endpoint.port)
		return false;
	return memcmp(a->endpoint.addr, b->endpoint.addr, sizeof(a->endpoint.addr)) == 0;
}

/* Replaces a peer's paths. An unchanged list keeps its monitors and states. */
static void set_paths(
	struct link_peer *p, const struct rp_link_path *paths, unsigned count, uint64_t now_ns)
{
	bool same = count == p->path_count;

	for (unsigned i = 0; same && i < count; i++)
		same = same_path(&paths[i], &p->paths[i].route);
	if (same)
		return;
	link_monitors_close(p, now_ns);
	for (unsigned i = 0; i < count; i++)
		p->paths[i] = (struct link_path){.route = paths[i]};
	p->path_count = (uint8_t)count;
	p->lead.path = 0;
	p->lead.test_at_ns = now_ns;
	if (count > 1)
		link_arm_timer(p->links, now_ns);
}

int rp_links_add_peer(struct rp_links *l, uint64_t node, const struct rp_link_path *paths,
	unsigned count, uint64_t now_ns)
{
	struct link_peer *p;

	if (node == 0 || node == l->config.node || count > RP_LINK_PATHS_MAX)
		return -EINVAL;
	p = link_peer_get(l, node);
	if (!p)
		return l->peer_count == l->config.peers_max ? -ENOSPC : -ENOMEM;
	p->added = true;
	set_paths(p, paths, count, now_ns);
	if (!link_is_lead(l) || p->lead.state != LINK_LEAD_IDLE)
		return 0;
	p->lead.redial_wait_ns = l->config.redial_ns_min;
	link_lead_schedule(p, now_ns);
	if (p->lead.redial_at_ns != RP_NEVER) {
		p->lead.redial_at_ns = now_ns;
		link_arm_timer(l, now_ns);
	}
	return 0;
}

void rp_links_name_peer(
	struct rp_links *l, uint64_t node, const char *host, struct rp_endpoint address)
{
	struct link_peer *p = link_peer_of(l, node);
	size_t length;

	if (!p)
		return;
	length = RP_MIN(strlen(host), sizeof(p->host) - 1);
	memcpy(p->host, host, length);
	p->host[length] = '\0';
	p->host_address = address;
}

void rp_links_size_bundle(struct rp_links *l, uint64_t node, uint32_t per_peer, bool is_auto)
{
	struct link_peer *p = link_peer_of(l, node);

	if (!p)
		return;
	p->dial_links = l->config.per_peer;
	if (!l->config.per_peer_auto || per_peer == 0 || per_peer > RP_SHARDS_MAX)
		return;
	/* The peer's explicit number wins. Of two automatic numbers, the smaller one wins. */
	if (!is_auto || per_peer < p->dial_links)
		p->dial_links = (uint8_t)per_peer;
}

void rp_links_place_peer(struct rp_links *l, uint64_t node, const struct rp_place *place,
	uint32_t shards, uint32_t owners)
{
	struct link_peer *p = link_peer_of(l, node);

	if (!p)
		return;
	p->far_place = place;
	p->far_shards = shards;
	p->far_owners = owners;
}

void rp_links_set_edge(struct rp_links *l, uint64_t node, bool is_edge)
{
	struct link_peer *p;

	if (node == l->config.node)
		return;
	p = is_edge ? link_peer_get(l, node) : link_peer_of(l, node);
	if (p)
		p->is_edge = is_edge;
}

void rp_links_remove_peer(struct rp_links *l, uint64_t node, uint64_t now_ns)
{
	struct link_peer *p = link_peer_of(l, node);

	if (!p)
		return;
	p->added = false;
	link_monitors_close(p, now_ns);
	set_paths(p, NULL, 0, now_ns);
	p->lead.redial_at_ns = RP_NEVER;
	/* The lead notifies the other shards. */
	if (link_is_lead(l))
		link_lead_down(p, RP_LINK_DOWN_REMOVED, now_ns);
}

/*
 * Aborts the inbound handshakes and the closes that have timed out. Both lists are in deadline
 * order.
 */
static void expire(struct rp_links *l, uint64_t now_ns)
{
	while (!rp_list_empty(&l->handshakes)) {
		struct link_conn *c = rp_list_entry(l->handshakes.next, struct link_conn, entry);

		if (c->deadline_ns > now_ns) {
			link_arm_timer(l, c->deadline_ns);
			break;
		}
		link_handshake_fail(c, RP_LINK_REFUSAL_TIMEOUT, now_ns);
	}
	while (!rp_list_empty(&l->closing)) {
		struct link_conn *c = rp_list_entry(l->closing.next, struct link_conn, entry);

		if (c->deadline_ns > now_ns) {
			link_arm_timer(l, c->deadline_ns);
			break;
		}
		link_conn_abort(c, now_ns);
	}
}

static void peer_poll(struct link_peer *p, uint64_t now_ns)
{
	struct rp_links *l = p->links;

	for (unsigned j = 0; j < LINK_LINES_MAX; j++)
		if (p->lines[j] && p->lines[j]->conn)
			link_line_poll(p->lines[j], now_ns);
	if (link_monitors_poll(p, now_ns))
		link_lead_reconsider_path(p, now_ns);
	if (link_is_lead(l))
		link_lead_poll(p, now_ns);
}

void rp_links_poll(struct rp_links *l, uint64_t now_ns)
{
	if (now_ns < l->deadline_ns)
		return;
	l->deadline_ns = RP_NEVER;
	expire(l, now_ns);
	/*
	 * Iterate backwards, because evicting a peer moves the last peer into the freed position.
	 */
	for (uint32_t i = l->peer_count; i-- > 0;) {
		if (i < l->peer_count)
			peer_poll(l->peers[i], now_ns);
	}
}

uint64_t rp_links_next_deadline(const struct rp_links *l)
{
	return rp_list_empty(&l->dirty) ? l->deadline_ns : 0;
}

void rp_links_flush(struct rp_links *l, uint64_t now_ns)
{
	struct rp_list work;

	if (rp_list_empty(&l->dirty))
		return;
	rp_list_init(&work);
	rp_list_splice_back(&work, &l->dirty);
	while (!rp_list_empty(&work)) {
		struct link_line *line =
			rp_list_entry(rp_list_pop_front(&work), struct link_line, dirty);

		if (line->conn && link_conn_established(line->conn))
			link_line_flush(line, now_ns);
	}
}

void rp_links_stop(struct rp_links *l, uint64_t now_ns)
{
	l->stopping = true;
	while (!rp_list_empty(&l->handshakes))
		link_conn_abort(rp_list_entry(l->handshakes.next, struct link_conn, entry), now_ns);
	/* The other shards close their links when the lead's DOWN message arrives. */
	for (uint32_t i = l->peer_count; link_is_lead(l) && i-- > 0;) {
		struct link_peer *p = i < l->peer_count ? l->peers[i] : NULL;

		if (!p)
			continue;
		p->lead.redial_at_ns = RP_NEVER;
		link_lead_down(p, RP_LINK_DOWN_STOPPED, now_ns);
	}
}

int rp_links_listen(struct rp_links *l, struct rp_transport *t, uint16_t port)
{
	const struct rp_conn_options options = link_conn_options(l);

	return t->ops->listen(t, port, &options, rp_links_accept, l);
}

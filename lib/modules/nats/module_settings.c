/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Computes the listeners' settings and certificates on the control thread, and sends them to the
 * shards. See module_settings_priv.h.
 */

#include <errno.h>

#include <api/auth/auth.h>
#include <base/loop/pool.h>
#include <base/tls/tls.h>
#include <base/util/log.h>
#include <dataplane/ring/handshaker.h>
#include <modules/nats/module_priv.h>
#include <modules/nats/module_settings_priv.h>
#include <modules/nats/module_shard_priv.h>
#include <node/conf/budget.h>
#include <node/control/core/module.h>
#include <node/control/core/server_limits.h>
#include <node/control/durable/durable.h>

#define UPDATE_NS (250 * RP_NS_PER_MS)
/*
 * Stock clients are advised to move after this long without a leader, which outlasts an election.
 */
#define LEADER_WAIT_NS (5 * RP_NS_PER_S)
/* The requests of one shard that can wait for the handshake threads. */
#define HANDSHAKER_SLOTS 4095

void nats_module_on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events,
	uint32_t count, uint64_t origin)
{
	struct nats_module *n = ctx;

	if (count > 0 && rp_kv_is_hidden(rp_kv_version_key(events[0].kv)))
		rp_loop_timer_in(n->env->loop, &n->update_timer, 0);
}

static bool is_loopback(const char *address)
{
	struct rp_conf_endpoint e;

	return rp_conf_endpoint_parse(address, 2379, &e) == 0 && rp_conf_endpoint_is_loopback(&e);
}

static void list_append(char list[RP_NATS_URLS_BYTES], const char *address)
{
	size_t used = strlen(list);

	if (address[0] && used + strlen(address) + 2 <= RP_NATS_URLS_BYTES)
		snprintf(list + used, RP_NATS_URLS_BYTES - used, "%s%s", used ? "," : "", address);
}

static void advertise(struct rp_nats_settings *s, const char *address)
{
	list_append(s->local_urls, address);
	if (!is_loopback(address))
		list_append(s->remote_urls, address);
}

static enum rp_nats_leader leader_state(const struct nats_module *n)
{
	if (!n->env->raft->kv)
		return RP_NATS_LEADER_UNUSED;
	if (n->env->raft->status->leader == 0)
		return RP_NATS_LEADER_MISSING;
	/*
	 * Raft also works over the connections that the peers have opened, but the queues do not.
	 */
	if (n->env->raft->status->voters > 1 && control_reaches_no_peer(n->env->host))
		return RP_NATS_LEADER_MISSING;
	return RP_NATS_LEADER_KNOWN;
}

/*
 * Lists the NATS addresses of the peers that serve. A node without a leader may be the one that is
 * cut off, and therefore lists its unreachable peers too. Returns true if any peer is known to
 * serve. Edge nodes are only for the clients on their own hosts.
 */
static bool list_peers(struct nats_module *n, struct rp_nats_settings *s)
{
	/* Peers that reach this node at a loopback address are on this host. */
	bool one_host = is_loopback(control_own_peer_url(n->env->members)), any = false;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;
		struct rp_node_record record;

		if (!rp_repl_peer_get(
			    rp_queue_proxy_repl(control_queue_proxy(n->env->host)), i, &info) ||
			info.self || info.is_edge ||
			!rp_queue_proxy_node_get(
				control_queue_proxy(n->env->host), info.node, &record) ||
			record.draining)
			continue;
		if (info.state == RP_REPL_ONLINE)
			any = true;
		else if (s->leader != RP_NATS_LEADER_MISSING)
			continue;
		if (one_host || !is_loopback(record.nats))
			advertise(s, record.nats);
		list_append(s->port_urls, record.port_nats);
	}
	return any;
}

/*
 * Completes the lists of list_peers(). Clients forget the addresses that are missing from a list,
 * so this node is listed too.
 */
static void list_self(const struct nats_module *n, struct rp_nats_settings *s)
{
	const struct rp_node_record *self = &n->env->config.self;

	/* The clients of a port leave the ports only if no other node serves on a port. */
	if (s->port_urls[0] == '\0')
		strcpy(s->port_urls, s->remote_urls);
	if (s->local_urls[0] == '\0' || s->lame_duck)
		return;
	advertise(s, self->nats);
	list_append(s->port_urls, self->port_nats);
}

/* Adds an address for other hosts to `uncertified`, unless the certificate is valid for it. */
static void check_certified(
	struct nats_module *n, const struct rp_tls_config *tls, const char *address)
{
	struct rp_conf_endpoint e;

	if (rp_conf_endpoint_parse(address, 0, &e) != 0 || strstr(n->uncertified, address))
		return;
	if (rp_conf_endpoint_is_loopback(&e) || rp_conf_endpoint_is_wildcard(&e))
		return;
	if (!rp_tls_config_has_host(tls, e.host))
		list_append(n->uncertified, address);
}

/* Finds the addresses at which a client that verifies the certificate would refuse this node. */
static void find_uncertified(struct nats_module *n, const struct rp_tls_config *tls)
{
	const struct rp_node_record *self = &n->env->config.self;
	const struct rp_conf *conf = n->env->conf;

	n->uncertified[0] = '\0';
	check_certified(n, tls, self->nats);
	check_certified(n, tls, self->port_nats);
	for (unsigned i = 0; i < n->addresses.count; i++) {
		const struct rp_conf_endpoint *e = &n->addresses.items[i];
		bool is_on_port = rp_conf_endpoint_port(conf, e) != RP_CONF_KERNEL;
		const char *advertised = is_on_port ? self->port_nats : self->nats;
		char address[300];

		/* Clients know the listener under another address, such as a DNS name. */
		if (!strstr(conf->nats.listen, advertised))
			continue;
		rp_conf_endpoint_format(e, address, sizeof(address));
		check_certified(n, tls, address);
	}
}

/* Gives each shard its own TLS configuration, because shards must not share TLS state. */
static int send_tls(struct nats_module *n, char *error, size_t error_size)
{
	n->tls_stamp = control_tls_current(n->env->tls)->stamp;
	for (uint32_t i = 0; i < n->shard_count; i++) {
		struct rp_tls_config *tls =
			control_tls_server(n->env->conf, &rp_tls_openssl, error, error_size);

		if (!tls)
			return -EINVAL;
		if (i == 0)
			find_uncertified(n, tls);
		nats_shard_send_tls(&n->shards[i], tls);
	}
	return 0;
}

_Static_assert(RP_CONF_NATS_PATTERNS_BYTES <= RP_NATS_PATTERNS_BYTES, "valid patterns must fit");

static void list_patterns(char *out, const struct rp_conf_list *patterns)
{
	for (unsigned i = 0; i < patterns->count; i++)
		out = stpcpy(out, patterns->items[i]) + 1;
}

/* Fills in the settings that only describe the node to its clients. */
static void describe_node(const struct nats_module *n, struct rp_nats_settings *s)
{
	const struct rp_conf *conf = n->env->conf;
	const struct rp_conf_endpoint *first = &n->addresses.items[0];

	snprintf(s->name, sizeof(s->name), "%s", conf->name);
	if (n->env->config.has_cluster || n->env->raft->kv)
		s->cluster = n->env->cluster_id;
	snprintf(s->host, sizeof(s->host), "%s", first->host);
	s->port = first->port;
	s->verifies_certificates = conf->tls.client_cert_auth || conf->tls.ca_file[0] != '\0';
}

/* Records whether the leader is missing, and returns the duration of the absence. */
static uint64_t time_without_leader_ns(struct nats_module *n, enum rp_nats_leader leader)
{
	uint64_t now_ns = rp_loop_now_ns(n->env->loop);

	if (leader != RP_NATS_LEADER_MISSING) {
		n->leader_lost_ns = 0;
		return 0;
	}
	if (n->leader_lost_ns == 0)
		n->leader_lost_ns = now_ns;
	return now_ns - n->leader_lost_ns;
}

static uint32_t ping_interval_s(const struct rp_conf *conf)
{
	/* The default of nats-server's ping_interval. */
	static const uint32_t default_s = 120;

	if (conf->keepalive.ping_interval_s == RP_CONF_AUTO_U32)
		return default_s;
	return conf->keepalive.ping_interval_s;
}

void nats_module_update(void *ctx)
{
	struct nats_module *n = ctx;
	const struct rp_conf *conf = n->env->conf;
	struct control_nats_limit limit = control_limits_nats_connections(conf);
	struct rp_nats_settings s;
	char error[256];
	uint64_t leaderless_ns;
	bool has_successor;

	/* The padding takes part in the comparison below. */
	memset(&s, 0, sizeof(s));
	s.node = n->env->config.self.node;
	if (n->env->raft->kv)
		s.replicas_max = RP_MIN(
			RP_MAX(n->env->raft->status->voters, 1u), (uint32_t)RP_RAFT_VOTERS_MAX);
	describe_node(n, &s);
	s.leader = leader_state(n);
	leaderless_ns = time_without_leader_ns(n, s.leader);
	s.has_long_lacked_leader = leaderless_ns >= LEADER_WAIT_NS;
	has_successor = list_peers(n, &s);
	s.wall_offset_ns = n->env->config.clock->wall_offset_ns / 1000000 * 1000000;
	s.memory_bytes = rp_conf_nats_shard_memory_bytes(conf, n->serving_count);
	s.ping_interval_ns = ping_interval_s(conf) * RP_NS_PER_S;
	s.payload_bytes_max = (uint32_t)conf->limits.message_bytes;
	s.connections_max = limit.connections;
	s.connections_bound = limit.bound;
	s.connections_per_address_max = conf->nats.connections_per_address;
	s.definitions_max = conf->nats.definitions;
	s.ack_wait_ms = conf->nats.ack_wait_ms;
	list_patterns(s.as_workqueue, &conf->nats.as_workqueue);
	s.auth_required = rp_auth_is_enabled(rp_api_auth(control_api(n->env->services)));
	/*
	 * The queues of a draining node without peers stay, and only clients can empty the queues.
	 */
	s.alone = !has_successor;
	s.lame_duck = control_phase_stop(n->env->phase) != CONTROL_STOP_NONE ||
		      control_is_behind(n->env->phase) ||
		      (control_is_draining(n->env->phase) && has_successor);
	list_self(n, &s);
	if (memcmp(&s, &n->settings, sizeof(s)) != 0) {
		memcpy(&n->settings, &s, sizeof(s));
		for (uint32_t i = 0; i < n->shard_count; i++)
			nats_shard_send_settings(&n->shards[i], &s);
	}
	n->node.memory_bytes = rp_queues_memory_bytes(n->shards[0].queues);
	n->node.storage_bytes = control_durable_report(n->env->durable)->stats.log_bytes;
	if (conf->nats.tls && n->tls_stamp != control_tls_current(n->env->tls)->stamp &&
		send_tls(n, error, sizeof(error)) != 0)
		RP_LOG(RP_LOG_NODE, RP_LOG_ERROR, "nats: the old certificates stay in use: %s",
			error);
	rp_loop_timer_in(n->env->loop, &n->update_timer, UPDATE_NS);
}

int nats_module_start_tls(struct nats_module *n, struct control_error *error)
{
	n->handshaker = rp_handshaker_create(n->env->config.rings, RP_RING_MSG_TLS_STEP_DONE,
		n->shard_count, rp_pool_threads_max(), HANDSHAKER_SLOTS);
	if (!n->handshaker) {
		int rc = -errno;

		snprintf(error->text, error->size,
			"nats.tls: cannot start the threads for handshakes: %s; raise the limit on tasks",
			strerror(-rc));
		return rc;
	}
	return send_tls(n, error->text, error->size);
}

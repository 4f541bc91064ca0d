/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The checks of Admin.Diagnose for the node itself: its conditions, resources, network and users.
 * See diagnose_node_priv.h.
 */

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include <base/tls/expiry.h>
#include <base/util/escape.h>
#include <base/util/node_name.h>
#include <base/util/size.h>
#include <catalog/catalog.h>
#include <cluster/raft/raft.h>
#include <model/restore_key.h>
#include <node/admin/admin_priv.h>
#include <node/admin/diagnose_node_priv.h>
#include <node/admin/diagnose_report_priv.h>
#include <node/admin/restart.h>

/** The most users to report. The node's memory holds no more users at their limit. */
#define FULL_USERS_MAX 4
/** A resource is reported when this share of its limit is in use. */
#define USED_PERCENT 80
#define DAY_S 86400
/** A certificate is reported this long before it expires. */
#define EXPIRY_NOTICE_S (30 * DAY_S)
/** The frames that a port may miss in a minute, as when its shard is preempted once. */
#define MISSED_FRAMES_MAX 100
/** This many SYNs or handshakes that lead nowhere within a minute are a flood. */
#define FLOOD_COUNT 500

/* Returns true for a condition in which some queues serve nobody, although the node stays ready. */
static bool stops_some_queues(const char *condition)
{
	return strcmp(condition, "queue_offline") == 0 || strcmp(condition, "peer_version") == 0;
}

struct finding *finding_add_with_remedy(
	struct findings *all, bool is_error, const char *check, const char *text)
{
	const char *last = strrchr(text, ';');
	int length = (int)(last ? (size_t)(last - text) : strlen(text));
	struct finding *x = finding_add(all, is_error, check, "%.*s", length, text);

	REMEDY(x, "%s", last ? last + 1 + (last[1] == ' ') : "see the node's log");
	return x;
}

void diagnose_on_data_warning(void *all, const char *check, const char *text)
{
	finding_add_with_remedy(all, /* is_error= */ false, check, text);
}

/* Returns the peers that are lost through the port of a condition, or NULL if it has no port. */
static struct lost_peers *lost_peers_of(
	const struct rp_admin *admin, struct findings *all, const struct rp_admin_condition *c)
{
	return c->port >= 0 && (uint32_t)c->port < admin->config.port_count ? &all->lost[c->port]
									    : NULL;
}

static void collect_lost_peers(struct rp_admin *admin, struct findings *all)
{
	struct rp_admin_condition c;

	memset(all->lost, 0, sizeof(all->lost));
	for (uint32_t cursor = 0; admin->ops->next_condition(admin->ctx, &cursor, &c);) {
		struct lost_peers *lost = lost_peers_of(admin, all, &c);

		if (!lost || c.lost_peer == 0 || lost->count == RP_PEERS_MAX)
			continue;
		lost->nodes[lost->count++] = c.lost_peer;
		lost->example = c.message;
	}
}

/* Makes a finding about a port stand for the peers that are lost through that port. */
static void name_lost_peers(struct finding *x, struct lost_peers *lost)
{
	for (uint32_t i = 0; i < lost->count; i++) {
		size_t length = strlen(x->message);

		snprintf(x->message + length, sizeof(x->message) - length, "%s%s",
			i == 0 ? "; the peers that are lost through this port are " : ", ",
			RP_NODE_NAME(lost->nodes[i]));
	}
	x->f.lost_peers = lost->nodes;
	x->f.n_lost_peers = lost->count;
	lost->is_named = true;
}

static void report_port(struct findings *all, uint32_t port, const char *device)
{
	struct lost_peers *lost = &all->lost[port];
	struct finding *x = finding_add(all, false, "port_without_links",
		"port %u (%.100s) does not reach %u peers that are online, for example: %.*s", port,
		device, lost->count, (int)strcspn(lost->example, ";"), lost->example);

	name_lost_peers(x, lost);
	REMEDY(x,
		"check the port's address with `ringpostctl show ports`, and then its cable, switch port and VLAN; "
		"if `ringpostctl links` shows that the port reaches other peers, check the ports of the lost peers instead");
}

static void report_condition(
	struct rp_admin *admin, struct findings *all, const struct rp_admin_condition *c)
{
	struct lost_peers *lost = lost_peers_of(admin, all, c);
	bool is_port_at_fault = lost && lost->count > 1;
	struct finding *x;

	if (is_port_at_fault && c->lost_peer != 0)
		return;
	x = finding_add_with_remedy(
		all, c->fails_readiness || stops_some_queues(c->name), c->name, c->message);
	if (is_port_at_fault) {
		name_lost_peers(x, lost);
	} else if (c->lost_peer != 0) {
		x->lost_peer = c->lost_peer;
		x->f.lost_peers = &x->lost_peer;
		x->f.n_lost_peers = 1;
	}
}

void diagnose_conditions(struct rp_admin *admin, struct findings *all)
{
	struct rp_admin_condition c;

	collect_lost_peers(admin, all);
	for (uint32_t cursor = 0; admin->ops->next_condition(admin->ctx, &cursor, &c);)
		report_condition(admin, all, &c);
	for (uint32_t i = 0; i < admin->config.port_count; i++) {
		if (all->lost[i].count > 1 && !all->lost[i].is_named)
			report_port(all, i, admin->conf->ports[i].device);
	}
	/* The drain of a node that is stopping ends by itself, and cannot be undone. */
	if (admin_node_state(admin).draining && !admin_node_state(admin).stopping) {
		struct finding *x = finding_add(all, false, "draining",
			"the node is draining, so it takes no queues and no consumers");

		REMEDY(x,
			"stop the node, or end the drain with `ringpostctl --node %" RP_PRI_NODE
			" undrain`",
			admin->config.self.node);
	}
}

static void check_usage(struct findings *all, const char *check, const char *option, uint64_t used,
	uint64_t limit, const char *remedy)
{
	struct finding *x;

	if (limit == 0 || used * 100 < limit * USED_PERCENT)
		return;
	x = finding_add(all, used >= limit, check, "the node uses %" PRIu64 " %% of %s",
		used * 100 / limit, option);
	REMEDY(x, "%s, or raise %s", remedy, option);
}

/* Returns the store of the clients' keys. */
static const struct rp_kv *store_of(struct rp_admin *admin)
{
	return admin->config.keys ? admin->config.keys : rp_queue_proxy_kv(admin->queue_proxy);
}

/* Returns the beginning of a remedy that writes keys, which is impossible without a leader. */
static const char *write_precondition(struct rp_admin *admin)
{
	const struct rp_raft_status *raft = admin_node_state(admin).raft;

	return raft && raft->leader == 0 ? "resolve no_leader first; then " : "";
}

/* The alarm NOSPACE stays after the shortage has ended. */
static void check_store_usage(struct rp_admin *admin, struct findings *all)
{
	const struct rp_kv *store = store_of(admin);
	bool has_alarm = rp_kv_alarm_active(store, RP_KV_ALARM_NOSPACE);
	uint64_t quota_bytes = admin->conf->quota_backend_bytes;
	struct rp_kv_stats kv;
	struct finding *x;
	uint64_t percent;

	rp_kv_stats_get(store, &kv);
	percent = quota_bytes > 0 ? kv.bytes * 100 / quota_bytes : 0;
	if (percent < USED_PERCENT && !has_alarm)
		return;
	x = finding_add(all, has_alarm || percent >= 100, "store_full",
		"the node uses %" PRIu64 " %% of quota_backend_bytes%s", percent,
		has_alarm ? ", and the alarm NOSPACE refuses puts" : "");
	REMEDY(x,
		"%sraise quota_backend_bytes on all nodes, or delete keys and run `etcdctl compact "
		"REVISION` with the revision from `ringpostctl status`%s",
		write_precondition(admin),
		has_alarm ? "; once there is space, run `etcdctl alarm disarm`" : "");
}

/* The store uses the Raft leader's quota, but the memory budgets assume this node's quota. */
static void check_store_quota(struct rp_admin *admin, struct findings *all)
{
	uint64_t leader_bytes = rp_kv_quota_bytes(store_of(admin));
	uint64_t own_bytes = admin->conf->quota_backend_bytes;
	/* Similar nodes derive slightly different values. */
	uint64_t tolerance_bytes = own_bytes / 8;
	struct finding *x;

	if (own_bytes == 0 || leader_bytes <= own_bytes + tolerance_bytes)
		return;
	x = finding_add(all, false, "store_quota_differs",
		"the Raft leader lets the key store grow to %s, but the node's quota_backend_bytes "
		"is %s, so the node can run out of memory",
		RP_SIZE_TEXT(leader_bytes), RP_SIZE_TEXT(own_bytes));
	REMEDY(x, "set quota_backend_bytes to the same value on all members");
}

void diagnose_upgrade(struct rp_admin *admin, struct findings *all)
{
	const struct rp_admin_node_state state = admin_node_state(admin);
	struct finding *x;

	if (!state.raft || !state.raft->ready || state.cluster_version == RP_CLUSTER_VERSION_MAX)
		return;
	x = finding_add(all, false, "upgrade_unfinished",
		"the node runs release " RP_VERSION
		", but the cluster version is still " RP_CLUSTER_VERSION_FORMAT,
		state.cluster_version);
	REMEDY(x,
		"upgrade all nodes, and run `ringpostctl upgrade finish`, after which no node can go back");
}

/* An application that gives each session a queue fills the limit with queues that nobody reads. */
static void check_durable_queues(struct rp_admin *admin, struct findings *all)
{
	char prefix[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)];
	struct rp_admin_crowding c;
	struct finding *x;

	if (!admin->ops->crowding(admin->ctx, &c))
		return;
	x = finding_add(all, c.count >= c.limit, "too_many_queues",
		"the cluster has %" PRIu64 " durable queues, and queues.durable_max allows %" PRIu64
		"; the commonest prefix is \"%s\", with %" PRIu64,
		c.count, c.limit, rp_escape(prefix, sizeof(prefix), c.prefix, strlen(c.prefix)),
		c.prefix_count);
	REMEDY(x,
		"if nobody reads those queues, let their messages expire with `ringpostctl queue set 'PREFIX*' ttl_ms=MS`, and the queues end; otherwise raise queues.durable_max on all nodes, or beyond 262144 queues divide them among several clusters");
}

void diagnose_resources(struct rp_admin *admin, struct findings *all)
{
	struct rp_grpc_server_stats server = rp_grpc_server_stats(admin->config.server);
	const struct rp_conf *conf = admin->conf;

	check_store_usage(admin, all);
	check_store_quota(admin, all);
	check_durable_queues(admin, all);
	check_usage(all, "client_memory_low", "limits.client_memory_bytes",
		server.client_memory_bytes, conf->limits.client_memory_bytes,
		"find the clients that do not read their responses");
	check_usage(all, "connections_low", "limits.connections", server.conns_open,
		conf->limits.connections, "let the clients share connections");
}

void diagnose_restore(struct rp_admin *admin, struct findings *all)
{
	struct rp_kv_record marker;
	struct finding *x;

	if (!rp_kv_record_get(store_of(admin), rp_span_of(RP_RESTORE_KEY), &marker) ||
		marker.deleted)
		return;
	x = finding_add(all, false, "restore_unfinished",
		"the restore of a backup has not ended, so keys, messages and users may be missing, "
		"and no automatic rebalance starts");
	REMEDY(x,
		"%srepeat `ringpostctl restore` with the same file unless it is running, or give up "
		"the rest of the backup with `etcdctl del " RP_RESTORE_KEY "`",
		write_precondition(admin));
}

void diagnose_definitions(struct rp_admin *admin, struct findings *all)
{
	struct rp_span path = rp_span_of("");

	for (;;) {
		const struct rp_definition *d =
			rp_catalog_next(admin->config.catalog, RP_CATALOG_PARTIAL, path);
		char text[RP_DEFINITION_ERROR_BYTES];
		struct finding *x;

		if (!d)
			return;
		x = finding_add(all, false, "setting_ignored", "%s",
			rp_definition_describe_ignored(d, text));
		REMEDY(x,
			"%supgrade the node, or write the key's value without those settings with `etcdctl put`",
			write_precondition(admin));
		path = d->key.path;
	}
}

static void check_expiry(struct findings *all, const char *option, int64_t expiry_s)
{
	int64_t left_s = expiry_s - time(NULL);
	time_t at = (time_t)expiry_s;
	struct finding *x;
	char date[32];
	struct tm tm;

	if (expiry_s == 0 || left_s > EXPIRY_NOTICE_S)
		return;
	strftime(date, sizeof(date), "%Y-%m-%d %H:%M UTC", gmtime_r(&at, &tm));
	x = finding_add(all, left_s <= 0, "certificate_expiry", "the certificate of %s %s on %s",
		option, left_s <= 0 ? "expired" : "expires", date);
	REMEDY(x, "replace the file; the node loads the new certificate within seconds");
}

void diagnose_certificates(struct rp_admin *admin, struct findings *all)
{
	const struct rp_tls_config *clients = admin->ops->tls_config(admin->ctx, false);
	const struct rp_tls_config *peers = admin->ops->tls_config(admin->ctx, true);

	if (clients) {
		check_expiry(all, "tls.cert_file", rp_tls_config_expiry(clients).cert_s);
		check_expiry(all, "tls.ca_file", rp_tls_config_expiry(clients).ca_s);
	}
	if (peers) {
		check_expiry(all, "tls.peer_cert_file", rp_tls_config_expiry(peers).cert_s);
		check_expiry(all, "tls.peer_ca_file", rp_tls_config_expiry(peers).ca_s);
	}
}

void diagnose_nats_addresses(struct rp_admin *admin, struct findings *all)
{
	const char *addresses =
		admin->nats_state ? admin->nats_state(admin->nats_ctx).uncertified : "";
	struct finding *x;

	if (addresses[0] == '\0')
		return;
	x = finding_add(all, false, "certificate_address",
		"the certificate of tls.cert_file is not valid for the NATS listener at %s, so clients that verify that address cannot connect",
		addresses);
	REMEDY(x,
		"install a certificate with that address, which `ringpostctl init NAME,ADDRESS` issues for a DPDK port; or set nats.advertise, or nats.port_advertise for a port, to a name that the certificate has");
}

void diagnose_restart(struct rp_admin *admin, struct findings *all)
{
	const struct rp_restart_report *r = admin_restart_report(admin);

	for (const struct rp_restart_fault *f = r->faults; f < r->faults + r->count; f++) {
		struct finding *x =
			finding_add(all, f->is_error, "cannot_rejoin", "%s", f->message);

		REMEDY(x, "%s", f->remedy);
	}
}

void diagnose_broken_paths(struct rp_admin *admin, struct findings *all)
{
	uint32_t count;
	const struct rp_broken_path *paths =
		rp_queue_proxy_broken_paths(admin->queue_proxy, &count);

	for (uint32_t i = 0; i < count; i++) {
		uint64_t from = paths[i].from, to = paths[i].to;
		struct finding *x;

		/* The table has each path in both directions. */
		if (from > to)
			continue;
		if (!admin->ops->peer_channel(admin->ctx, from) ||
			!admin->ops->peer_channel(admin->ctx, to))
			continue;
		x = finding_add(all, true, "broken_path",
			"nodes %s and %s both run, but neither a link nor the gRPC fallback connects them, so the workers at each get no jobs from the requesters at the other",
			RP_NODE_TEXT(from), RP_NODE_TEXT(to));
		REMEDY(x,
			"check the network and the firewalls between the two nodes, for their peer URLs and their link addresses, in both directions; `ringpostctl --node %" RP_PRI_NODE
			" links` shows the addresses",
			from);
	}
}

/* ---- the network during the last minute ---- */

static void check_route(struct findings *all, uint64_t dropped)
{
	struct finding *x;

	if (dropped == 0)
		return;
	x = finding_add(all, false, "no_route",
		"the ports have dropped %" PRIu64
		" TCP segment%s in the last minute, because they have no route to the sender, so clients in other subnets cannot connect",
		dropped, dropped == 1 ? "" : "s");
	REMEDY(x,
		"set `gateway` in the port's entry of `ports`, because a port does not use the kernel's routes, and restart the node");
}

static void check_receive_ring(
	struct findings *all, uint32_t port, const char *device, uint64_t missed)
{
	struct finding *x;

	if (missed <= MISSED_FRAMES_MAX)
		return;
	x = finding_add(all, false, "receive_ring_full",
		"port %u (%.100s) has dropped %" PRIu64
		" frames in the last minute, because its receive ring was full",
		port, device, missed);
	REMEDY(x,
		"give each shard a core that nothing else uses, and add shards if the status page shows them busy; a larger receive ring, in a copy of the driver's file for ports[%u].driver_config, absorbs longer bursts",
		port);
}

/* A storm of real clients also causes SYN cookies, but those clients answer. */
static void check_syns(struct findings *all, const struct admin_network_faults *faults)
{
	uint64_t unanswered =
		faults->excess_syns - RP_MIN(faults->good_cookies, faults->excess_syns);
	struct finding *x;

	if (unanswered < FLOOD_COUNT)
		return;
	x = finding_add(all, false, "syn_flood",
		"the ports have received at least %" PRIu64
		" SYNs in the last minute that led to no connection",
		unanswered);
	REMEDY(x,
		"find the source with `ringpostctl capture`, and block it in the network, because the host's firewall does not see a port's traffic");
}

static void check_handshakes(
	struct findings *all, const char *option, uint64_t failed, const char *remedy)
{
	struct finding *x;

	if (failed < FLOOD_COUNT)
		return;
	x = finding_add(all, false, "handshake_flood",
		"%" PRIu64 " handshakes have failed at %s in the last minute", failed, option);
	REMEDY(x, "%s", remedy);
}

void diagnose_network(struct rp_admin *admin, struct findings *all)
{
	const struct admin_network_faults faults = admin_history_faults(admin);

	check_route(all, faults.no_route);
	for (uint32_t i = 0; i < admin->config.port_count; i++)
		check_receive_ring(all, i, admin->conf->ports[i].device, faults.rx_missed[i]);
	check_syns(all, &faults);
	check_handshakes(all, "links.listen", faults.link_handshakes,
		"find the source in the node's log, and block it in the network unless it is a node");
	check_handshakes(all, "nats.listen", faults.nats_handshakes,
		"find the source with `ringpostctl show tcp` for a port, or with `ss` for the kernel; block a stranger in the network, and check that the clients trust the node's certificate");
}

/* ---- the users ---- */

/* A node knows a user's name only from a requester that has connected to that node. */
static void report_user(struct findings *all, const char *name)
{
	bool has_name = name[0] != '\0';
	struct finding *x = finding_add(all, false, "user_memory_full",
		"the jobs and unread responses of %s%s fill that user's share of "
		"limits.queue_memory_bytes, so the node refuses the user's jobs or delays their responses",
		has_name ? "the user " : "a user at other nodes", ESCAPED(name));

	REMEDY(x,
		"find the user's callers that read slowly, give such callers a user of their own, or "
		"raise limits.queue_memory_bytes; `ringpostctl quotas` shows the memory of each user");
}

static bool is_among(const char *name, const char *const *names, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++) {
		if (strcmp(names[i], name) == 0)
			return true;
	}
	return false;
}

void diagnose_users(
	struct rp_admin *admin, struct findings *all, const struct rp_queue_users *shards)
{
	const char *reported[FULL_USERS_MAX];
	uint32_t count = 0;

	for (const struct rp_queue_users *s = shards; s < shards + admin->config.self.shards; s++) {
		for (uint32_t i = 0; i < s->count && count < FULL_USERS_MAX; i++) {
			const struct rp_queue_user *user = &s->rows[i];

			if (!user->is_full || is_among(user->name, reported, count))
				continue;
			report_user(all, user->name);
			reported[count++] = user->name;
		}
	}
}

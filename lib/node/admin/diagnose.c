/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Diagnose: checks this node and the queues that it dispatches, and gives a remedy for each
 * problem. `ringpostctl doctor` and the status page show the findings of all nodes.
 * queue/inspect.c and dataplane/shard/ranking.h have the thresholds for queues and workers.
 */

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/tls/expiry.h>
#include <base/util/assert.h>
#include <base/util/escape.h>
#include <base/util/node_name.h>
#include <base/util/size.h>
#include <catalog/catalog.h>
#include <cluster/raft/raft.h>
#include <model/key.h>
#include <model/restore_key.h>
#include <node/admin/admin_priv.h>
#include <node/admin/findings.h>
#include <node/admin/restart.h>
#include <node/admin/scan.h>

/** The most findings of one kind, and that number for a caller that polls. */
#define ROWS_MAX 20
#define POLLED_ROWS_MAX 5
/** The most users to report. The node's memory holds no more users at their limit. */
#define FULL_USERS_MAX 4
#define FINDINGS_MAX 512
/** A resource is reported when this share of its limit is in use. */
#define USED_PERCENT 80
#define DAY_S 86400
/** A certificate is reported this long before it expires. */
#define EXPIRY_NOTICE_S (30 * DAY_S)
/** The age up to which a restart check serves a caller that polls. */
#define RESTART_CHECK_AGE_NS (30 * RP_NS_PER_S)
/** The frames that a port may miss in a minute, as when its shard is preempted once. */
#define MISSED_FRAMES_MAX 100
/** This many SYNs or handshakes that lead nowhere within a minute are a flood. */
#define FLOOD_COUNT 500

/** A finding, with the strings that it points to. */
struct finding {
	Ringpost__V1__Finding f;
	char message[1536], remedy[1536], uuid[RP_UUID_TEXT_BYTES + 1];
	char queue[RP_NAME_BYTES_MAX + 1];
	uint64_t lost_peer;
};

struct findings {
	struct finding items[FINDINGS_MAX];
	Ringpost__V1__Finding *list[FINDINGS_MAX];
	uint32_t count;
	struct admin_kinds kinds;
	/** The peers that are lost through each port. */
	struct lost_peers {
		uint64_t nodes[RP_PEERS_MAX];
		uint32_t count;
		const char *example; /**< the message of one peer's condition */
		bool is_named;	     /**< a finding stands for all of these peers */
	} lost[RP_DATAPATH_PORTS_MAX];
	struct finding overflow; /**< receives the findings that do not fit */
};

/* Adds a finding. The caller then writes the remedy into the result. */
__attribute__((format(printf, 4, 5))) static struct finding *report(
	struct findings *all, bool error, const char *check, const char *format, ...)
{
	struct finding *x = &all->overflow;
	va_list args;

	if (all->count == FINDINGS_MAX) {
		admin_kinds_omit(&all->kinds, check, 1);
	} else if (admin_kinds_admit(&all->kinds, check)) {
		x = &all->items[all->count];
		all->list[all->count++] = &x->f;
	}
	ringpost__v1__finding__init(&x->f);
	x->f.check = (char *)check;
	x->f.severity = (char *)(error ? "error" : "warning");
	x->f.message = x->message;
	x->f.remedy = x->remedy;
	va_start(args, format);
	vsnprintf(x->message, sizeof(x->message), format, args);
	va_end(args);
	return x;
}

#define REMEDY(x, ...) snprintf((x)->remedy, sizeof((x)->remedy), __VA_ARGS__)

__attribute__((format(printf, 2, 3))) static void remedy_append(
	struct finding *x, const char *format, ...)
{
	size_t length = strlen(x->remedy);
	va_list args;

	va_start(args, format);
	vsnprintf(x->remedy + length, sizeof(x->remedy) - length, format, args);
	va_end(args);
}

/* ---- the node ---- */

/* Returns true for a condition in which some queues serve nobody, although the node stays ready. */
static bool stops_some_queues(const char *condition)
{
	return strcmp(condition, "queue_offline") == 0 || strcmp(condition, "peer_version") == 0;
}

/* Adds a finding whose text ends with a semicolon and the remedy. */
static struct finding *report_with_remedy(
	struct findings *all, bool is_error, const char *check, const char *text)
{
	const char *last = strrchr(text, ';');
	int length = (int)(last ? (size_t)(last - text) : strlen(text));
	struct finding *x = report(all, is_error, check, "%.*s", length, text);

	REMEDY(x, "%s", last ? last + 1 + (last[1] == ' ') : "see the node's log");
	return x;
}

static void on_data_warning(void *all, const char *check, const char *text)
{
	report_with_remedy(all, /* is_error= */ false, check, text);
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
	struct finding *x = report(all, false, "port_without_links",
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
	x = report_with_remedy(
		all, c->fails_readiness || stops_some_queues(c->name), c->name, c->message);
	if (is_port_at_fault) {
		name_lost_peers(x, lost);
	} else if (c->lost_peer != 0) {
		x->lost_peer = c->lost_peer;
		x->f.lost_peers = &x->lost_peer;
		x->f.n_lost_peers = 1;
	}
}

/* Reports the health conditions. Several peers that are lost through one port give one finding. */
static void check_conditions(struct rp_admin *admin, struct findings *all)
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
		struct finding *x = report(all, false, "draining",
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
	x = report(all, used >= limit, check, "the node uses %" PRIu64 " %% of %s",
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

/* The alarm NOSPACE outlasts the shortage that has raised it. */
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
	x = report(all, has_alarm || percent >= 100, "store_full",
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
	x = report(all, false, "store_quota_differs",
		"the Raft leader lets the key store grow to %s, but the node's quota_backend_bytes "
		"is %s, so the node can run out of memory",
		RP_SIZE_TEXT(leader_bytes), RP_SIZE_TEXT(own_bytes));
	REMEDY(x, "set quota_backend_bytes to the same value on all members");
}

/* An unfinished upgrade is no health condition, because an operator may keep the way back open. */
static void check_upgrade(struct rp_admin *admin, struct findings *all)
{
	const struct rp_admin_node_state state = admin_node_state(admin);
	struct finding *x;

	if (!state.raft || !state.raft->ready || state.cluster_version == RP_CLUSTER_VERSION_MAX)
		return;
	x = report(all, false, "upgrade_unfinished",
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
	x = report(all, c.count >= c.limit, "too_many_queues",
		"the cluster has %" PRIu64 " durable queues, and queues.durable_max allows %" PRIu64
		"; the commonest prefix is \"%s\", with %" PRIu64,
		c.count, c.limit, rp_escape(prefix, sizeof(prefix), c.prefix, strlen(c.prefix)),
		c.prefix_count);
	REMEDY(x,
		"if nobody reads those queues, let their messages expire with `ringpostctl queue set 'PREFIX*' ttl_ms=MS`, and the queues end; otherwise raise queues.durable_max on all nodes, or beyond 262144 queues divide them among several clusters");
}

static void check_resources(struct rp_admin *admin, struct findings *all)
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

static void check_restore(struct rp_admin *admin, struct findings *all)
{
	struct rp_kv_record marker;
	struct finding *x;

	if (!rp_kv_record_get(store_of(admin), rp_span_of(RP_RESTORE_KEY), &marker) ||
		marker.deleted)
		return;
	x = report(all, false, "restore_unfinished",
		"the restore of a backup has not ended, so keys, messages and users may be missing, "
		"and no automatic rebalance starts");
	REMEDY(x,
		"%srepeat `ringpostctl restore` with the same file unless it is running, or give up "
		"the rest of the backup with `etcdctl del " RP_RESTORE_KEY "`",
		write_precondition(admin));
}

static void check_definitions(struct rp_admin *admin, struct findings *all)
{
	struct rp_span path = rp_span_of("");

	for (;;) {
		const struct rp_definition *d =
			rp_catalog_next(admin->config.catalog, RP_CATALOG_PARTIAL, path);
		char text[RP_DEFINITION_ERROR_BYTES];
		struct finding *x;

		if (!d)
			return;
		x = report(all, false, "setting_ignored", "%s",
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
	x = report(all, left_s <= 0, "certificate_expiry", "the certificate of %s %s on %s", option,
		left_s <= 0 ? "expired" : "expires", date);
	REMEDY(x, "replace the file; the node loads the new certificate within seconds");
}

static void check_certificates(struct rp_admin *admin, struct findings *all)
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

static void check_nats_addresses(struct rp_admin *admin, struct findings *all)
{
	const char *addresses =
		admin->nats_state ? admin->nats_state(admin->nats_ctx).uncertified : "";
	struct finding *x;

	if (addresses[0] == '\0')
		return;
	x = report(all, false, "certificate_address",
		"the certificate of tls.cert_file is not valid for the NATS listener at %s, so clients that verify that address cannot connect",
		addresses);
	REMEDY(x,
		"install a certificate with that address, which `ringpostctl init NAME,ADDRESS` issues for a DPDK port; or set nats.advertise, or nats.port_advertise for a port, to a name that the certificate has");
}

static void check_restart(struct rp_admin *admin, struct findings *all)
{
	const struct rp_restart_report *r = admin_restart_report(admin);

	for (const struct rp_restart_fault *f = r->faults; f < r->faults + r->count; f++) {
		struct finding *x = report(all, f->is_error, "cannot_rejoin", "%s", f->message);

		REMEDY(x, "%s", f->remedy);
	}
}

/* Reports the broken paths between nodes that this node reaches, and thus knows to be running. */
static void check_broken_paths(struct rp_admin *admin, struct findings *all)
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
		x = report(all, true, "broken_path",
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
	x = report(all, false, "no_route",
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
	x = report(all, false, "receive_ring_full",
		"port %u (%.100s) has dropped %" PRIu64
		" frames in the last minute, because its receive ring was full",
		port, device, missed);
	REMEDY(x,
		"give each shard a core that nothing else uses, and add shards if the status page shows them busy; a larger receive ring, in a copy of the driver's file for ports[%u].driver_config, absorbs longer bursts",
		port);
}

/* A storm of real clients gets cookies too, but returns them. */
static void check_syns(struct findings *all, const struct admin_network_faults *faults)
{
	uint64_t unanswered =
		faults->excess_syns - RP_MIN(faults->good_cookies, faults->excess_syns);
	struct finding *x;

	if (unanswered < FLOOD_COUNT)
		return;
	x = report(all, false, "syn_flood",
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
	x = report(all, false, "handshake_flood",
		"%" PRIu64 " handshakes have failed at %s in the last minute", failed, option);
	REMEDY(x, "%s", remedy);
}

static void check_network(struct rp_admin *admin, struct findings *all)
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

/* ---- queues and consumers ---- */

/* Returns a queue's name, or a placeholder, for a command that an operator will paste. */
static const char *shell_word(const char *name)
{
	return rp_shell_word(name, "QUEUE");
}

#define ESCAPED(name)                                            \
	rp_escape((char[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)]){0}, \
		RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX), name, strlen(name))

static void check_racks(struct rp_admin *admin, struct findings *all)
{
	char name[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)];
	struct rp_span example;
	uint32_t count = admin->ops->shared_racks(admin->ctx, &example);
	struct finding *x;

	if (count == 0)
		return;
	x = report(all, false, "shared_rack",
		"%u durable queue%s of this dispatcher, such as \"%s\", must keep several copies in one rack, because no node of another rack can take a copy",
		count, count == 1 ? "" : "s",
		rp_escape(name, sizeof(name), (const char *)example.data, example.length));
	REMEDY(x,
		"start or add nodes in further racks, lower `copies`, or correct the option rack");
}

static bool waits_for(const struct rp_queue_info *q, const char *cause)
{
	return q->waits_for && strcmp(q->waits_for, cause) == 0;
}

/* Returns the word for what waits in a queue. */
static const char *waiting_noun(const struct rp_queue_info *q)
{
	if (q->tasks[RP_TASK_WAITING] > 0)
		return "task";
	return q->has_jobs ? "job" : "message";
}

#define FULL_LINK_REMEDY "relieve the link that the finding link_full names"

/* Begins a remedy with what makes a queue deliver faster. More consumers do not always help. */
static void advise_delivery(struct finding *x, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	const char *noun = q->is_pool ? "worker" : "consumer";
	const char *word = shell_word(row->name);

	if (q->paused)
		REMEDY(x, "end the pause with `ringpostctl queue resume %s`", word);
	else if (q->parked > q->depth / 2)
		REMEDY(x, "requeue the parked messages with `ringpostctl parked requeue %s`", word);
	else if (q->delayed > q->depth / 2)
		REMEDY(x, "use shorter delays");
	else if (q->lacks_worker && q->consumers_local + q->consumers_remote > 0)
		REMEDY(x, "find out with `ringpostctl consumers %s` why no worker is ready", word);
	else if (q->awaits_link)
		REMEDY(x, "%s", FULL_LINK_REMEDY);
	else if (waits_for(q, "rate limit"))
		REMEDY(x, "raise rate_limit");
	else if (waits_for(q, "group limit"))
		REMEDY(x, "raise group_limit");
	else if (waits_for(q, "trial"))
		REMEDY(x, "wait until the messages of crashed %ss have had their trials", noun);
	else if (q->unmatched && q->consumers_local + q->consumers_remote > 0)
		REMEDY(x, "start a %s with a suitable filter and capabilities", noun);
	else
		REMEDY(x, "add %ss", noun);
}

/* Writes the remedy for a failure code. No worker has seen a job that the queue has given up. */
static void advise_failure(
	struct finding *x, const struct rp_datapath_view_row *row, const char *code)
{
	if (strcmp(code, "DEADLINE_EXCEEDED") == 0) {
		advise_delivery(x, row);
		remedy_append(x, ", or give the jobs a longer deadline");
	} else if (strcmp(code, "OVERLOADED") == 0) {
		advise_delivery(x, row);
		remedy_append(x,
			", submit fewer jobs, or raise the limit that a failed job's error "
			"names, such as its deadline or wait_max_ms");
	} else if (strcmp(code, "TOO_LARGE") == 0) {
		REMEDY(x,
			"send smaller chunks, or raise the jobs' max_bytes or limits.message_bytes");
	} else if (strcmp(code, "WORKER_LOST") == 0) {
		REMEDY(x,
			"find out why the workers crash or lose their connections or their nodes");
	} else {
		REMEDY(x,
			"look for the cause in a failed job's error and in the logs of the workers");
	}
}

static struct finding *report_failing(struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_recent *recent = &row->queue.recent;
	const char *code = row->details.last_failure;
	bool is_error = (recent->failed - recent->declined) * 2ull >= recent->ended ||
			rp_queue_nearly_all_failed(*recent);
	struct finding *x = report(all, is_error, "jobs_failing",
		"%u of the %u jobs that ended in queue \"%s\" during the last %u minutes have failed, "
		"for example with %s%s",
		recent->failed, recent->ended, ESCAPED(row->name), RP_QUEUE_RECENT_MINUTES,
		code[0] ? "the code " : "a response that its worker marked as a fault",
		ESCAPED(code));

	if (!code[0]) {
		REMEDY(x,
			"look for the cause in the logs of the workers, or of their HTTP servers, whose "
			"statuses from 500 on are faults; `ringpostctl consumers %s` counts the failures of each worker",
			shell_word(row->name));
		return x;
	}
	advise_failure(x, row, code);
	remedy_append(x, "; `ringpostctl queue show %s` counts the jobs with each code",
		shell_word(row->name));
	return x;
}

static struct finding *report_no_worker(
	struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	uint32_t workers = q->consumers_local + q->consumers_remote;
	struct finding *x = report(all, false, "no_worker_ready",
		"no worker is ready for queue \"%s\", which has %u worker%s; its oldest %s has waited for %" PRIu64
		" s",
		ESCAPED(row->name), workers, workers == 1 ? "" : "s", waiting_noun(q),
		(uint64_t)(q->ready_oldest_ns / RP_NS_PER_S));

	if (workers == 0)
		REMEDY(x, "start a worker, unless an autoscaler is starting one");
	else
		REMEDY(x,
			"unless the workers are still starting, look for the cause in their logs and in "
			"those of their HTTP servers; `ringpostctl consumers %s` shows the state of each worker",
			shell_word(row->name));
	return x;
}

/* Clients with short timeouts leave a dead pool's queue empty, and none of their jobs fails. */
static struct finding *report_unanswered(
	struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	struct finding *x = report(all, false, "jobs_unanswered",
		"queue \"%s\" has completed no job during the last %u minutes, and %u jobs were cancelled%s",
		ESCAPED(row->name), RP_QUEUE_RECENT_MINUTES, q->recent.cancelled,
		q->workers_ready == 0 ? "; no worker is ready" : "");

	REMEDY(x,
		"unless the requesters always leave their streams early, check with `ringpostctl consumers "
		"%s` whether the workers are missing, and in their logs whether they or their HTTP servers hang",
		shell_word(row->name));
	return x;
}

static struct finding *report_saturated(
	struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	const struct rp_queue_tally *largest = &row->details.groups[0];
	const char *noun = q->is_pool ? "worker" : "consumer";
	uint64_t keyed = q->counters.affinity_hits + q->counters.affinity_misses;
	char group[64] = "", affinity[64] = "";
	struct finding *x;

	/* A monitor reads the findings, and must not learn the name of a group. */
	if (row->details.group_count > 0)
		snprintf(group, sizeof(group), "; the largest group has %" PRIu64, largest->count);
	if (keyed > 0)
		snprintf(affinity, sizeof(affinity), "; the affinity hit rate is %u %%",
			(unsigned)(q->counters.affinity_hits * 100 / keyed));
	x = report(all, false, "pool_saturated",
		"the %ss of queue \"%s\" have no free slot for %u ready %s%s, and the oldest "
		"has waited for %" PRIu64 " s%s%s",
		noun, ESCAPED(row->name), q->ready, waiting_noun(q), q->ready == 1 ? "" : "s",
		(uint64_t)(q->ready_oldest_ns / RP_NS_PER_S), group, affinity);
	if (q->awaits_link)
		REMEDY(x, "%s", FULL_LINK_REMEDY);
	else
		REMEDY(x,
			"add %ss, or give the %ss more slots; `ringpostctl consumers %s -x` shows "
			"their prefetch",
			noun, noun, shell_word(row->name));
	return x;
}

static struct finding *report_crashes(struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	const char *word = shell_word(row->name);
	struct finding *x = report(all, false, "poison_message",
		"message %" PRIu64 " of queue \"%s\" keeps crashing its consumers; it has been "
		"delivered %u times, and pauses for up to 15 minutes after each crash",
		q->poison_id, ESCAPED(row->name), q->poison_deliveries);

	REMEDY(x,
		"fix the consumers, and end the pause with `ringpostctl parked requeue %s %" PRIu64
		"`, or discard the message with `ringpostctl queue remove %s %" PRIu64
		"`; a policy with deliveries_max parks such messages by itself",
		word, q->poison_id, word, q->poison_id);
	return x;
}

static struct finding *report_trials(struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;
	bool has_tasks = rp_queue_has_tasks(q);
	struct finding *x = report(all, false, "awaiting_trials",
		"%s of queue \"%s\" wait for their trials: after a crash of their worker, each runs "
		"alone on a worker, so that the one that causes crashes fails no other; the queue has %u "
		"ready, and the oldest has waited for %" PRIu64 " s",
		has_tasks ? "tasks" : "messages", ESCAPED(row->name), q->ready,
		(uint64_t)(q->ready_oldest_ns / RP_NS_PER_S));

	REMEDY(x, "let the trials finish, which more slots do not speed up, and find out why the "
		  "workers have crashed");
	if (has_tasks)
		remedy_append(
			x, "; only a last attempt is a trial, so give later tasks more attempts");
	return x;
}

static struct finding *report_unmatched(
	struct findings *all, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_tally *need = &row->details.needs[0];
	struct finding *x;

	if (row->details.need_count > 0)
		x = report(all, false, "no_capable_consumer",
			"queue \"%s\" has no capable worker for %" PRIu64
			" job%s with the need \"%s\"",
			ESCAPED(row->name), need->count, need->count == 1 ? "" : "s",
			ESCAPED(need->name));
	else
		x = report(all, false, "no_capable_consumer",
			"no consumer of queue \"%s\" accepts the oldest message, which has waited for "
			"%" PRIu64 " s",
			ESCAPED(row->name), (uint64_t)(row->queue.ready_oldest_ns / RP_NS_PER_S));
	REMEDY(x,
		"start a consumer with a suitable filter and capabilities; `ringpostctl queue peek "
		"%s` shows the waiting messages",
		shell_word(row->name));
	return x;
}

static struct finding *report_full(
	struct findings *all, const struct rp_datapath_view_row *row, bool full)
{
	const struct rp_queue_info *q = &row->queue;
	bool by_bytes = q->depth * 10ull < q->depth_max * 9ull;
	struct finding *x = report(all, full, "queue_full",
		"queue \"%s\" %s: it has %" PRIu64 " of %" PRIu64 " %s", ESCAPED(row->name),
		full ? "is full and refuses puts" : "is nearly full",
		by_bytes ? q->bytes : q->depth, by_bytes ? q->bytes_max : q->depth_max,
		by_bytes ? "bytes" : "messages");

	if (q->unacked > q->depth / 2) {
		/* Neither a purge nor a further consumer takes a message that is in flight. */
		REMEDY(x,
			"raise depth_max or bytes_max in the queue's definition, or make the consumers "
			"ack sooner; `ringpostctl consumers %s -x` shows who has the unacked messages",
			shell_word(row->name));
	} else {
		advise_delivery(x, row);
		remedy_append(x,
			", raise depth_max or bytes_max in the queue's definition, or remove "
			"messages with `ringpostctl queue purge %s`",
			shell_word(row->name));
	}
	return x;
}

static void report_tasks_failing(struct findings *all, struct rp_datapath_view_row *row)
{
	const struct rp_queue_recent *recent = &row->queue.recent_attempts;
	struct finding *x = report(all, true, "tasks_failing",
		"%u of the %u attempts of tasks in queue \"%s\" during the last %u minutes have failed",
		recent->failed, recent->ended, ESCAPED(row->name), RP_QUEUE_RECENT_MINUTES);

	REMEDY(x,
		"look for the cause in the logs of the workers, or of their HTTP servers; with read "
		"permission on /q/%s/t/, `ringpostctl task list %s` shows the last error of each task",
		ESCAPED(row->name), shell_word(row->name));
	x->f.queue = row->name;
}

static void report_failed_tasks(struct findings *all, struct rp_datapath_view_row *row)
{
	uint32_t count = row->queue.tasks_to_repair;
	/* A declined task would only fail again, and its outcome is an answer that must stay. */
	bool has_declined = count + row->queue.old_failures < row->queue.tasks[RP_TASK_FAILED];
	const char *selection = has_declined ? "--code CODE" : "--all";
	const char *word = shell_word(row->name);
	struct finding *x = report(all, false, "failed_tasks", "queue \"%s\" has %u failed task%s",
		ESCAPED(row->name), count, count == 1 ? "" : "s");

	REMEDY(x,
		"with read permission on /q/%s/t/, see the errors with `ringpostctl task list --state "
		"failed %s`; with write permission too, run the tasks again with `ringpostctl task retry "
		"%s %s`, or forget them with `ringpostctl task forget %s %s`",
		ESCAPED(row->name), word, selection, word, selection, word);
	x->f.queue = row->name;
}

static void report_outcomes_nearly_full(struct findings *all, struct rp_datapath_view_row *row)
{
	struct finding *x = report(all, false, "outcomes_nearly_full",
		"kept outcomes take over three quarters of the space at which queue \"%s\" stops "
		"accepting and starting tasks",
		ESCAPED(row->name));

	REMEDY(x,
		"keep later outcomes for less time, as with `ringpostctl queue set %s "
		"keep_success_ms=60000`, or raise the quota, limits.queue_memory_bytes or the disk's size",
		shell_word(row->name));
	x->f.queue = row->name;
}

/* Reports the most urgent problem of a queue, which is the row's score. */
static void report_queue(struct findings *all, struct rp_ranking_row *row)
{
	const char *name = ESCAPED(row->row.name), *word = shell_word(row->row.name);
	const struct rp_queue_info *q = &row->row.queue;
	bool full = row->score == RP_QUEUE_PROBLEM_FULL;
	struct finding *x;

	if (full || row->score == RP_QUEUE_PROBLEM_NEARLY_FULL) {
		x = report_full(all, &row->row, full);
	} else if (row->score == RP_QUEUE_PROBLEM_OUTCOMES) {
		x = report(all, true, "outcomes_full",
			"queue \"%s\" accepts and starts no tasks, because kept outcomes take too much "
			"of its quota or of the node; the queue's own outcomes have %" PRIu64
			" bytes",
			name, q->kept_bytes);
		REMEDY(x, "raise the quota or the node's space, ");
		if (q->tasks[RP_TASK_FAILED] > 0)
			remedy_append(x,
				"run `ringpostctl task retry --all %s`, free the inputs of the failed tasks "
				"with `ringpostctl task forget --all %s`, ",
				word, word);
		remedy_append(x,
			"or delete all results and the inputs of failed tasks with `ringpostctl queue "
			"purge %s --outcomes`; keep_success_ms and keep_max_ms limit later outcomes",
			word);
	} else if (row->score == RP_QUEUE_PROBLEM_FAILING) {
		x = report_failing(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_UNANSWERED) {
		x = report_unanswered(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_NO_WORKER) {
		x = report_no_worker(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_TRIALS) {
		x = report_trials(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_SATURATED) {
		x = report_saturated(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_UNMATCHED) {
		x = report_unmatched(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_POISON && q->poison_id != 0) {
		x = report_crashes(all, &row->row);
	} else if (row->score == RP_QUEUE_PROBLEM_POISON) {
		x = report(all, false, "poison_message",
			"a message of queue \"%s\" has been delivered %u times without an ack",
			name, q->oldest_deliveries);
		REMEDY(x,
			"find the message with `ringpostctl queue peek %s`, and discard the message with "
			"`ringpostctl queue remove %s ID`; a policy with deliveries_max parks such "
			"messages by itself",
			word, word);
	} else if (row->score == RP_QUEUE_PROBLEM_PARKED) {
		x = report(all, false, "parked_messages",
			"queue \"%s\" has %u parked message%s, which no consumer receives", name,
			q->parked, q->parked == 1 ? "" : "s");
		REMEDY(x,
			"see the messages with `ringpostctl parked list %s`, and then requeue or drop "
			"them",
			word);
	} else if (row->score == RP_QUEUE_PROBLEM_DEAD_LETTERS) {
		x = report(all, false, "dead_letters",
			"the dead-letter queue \"%s\" has %u message%s", name, q->depth,
			q->depth == 1 ? "" : "s");
		REMEDY(x,
			"see the reasons with `ringpostctl dead-letters list %s`, and then replay or "
			"drop the messages",
			word);
	} else {
		x = report(all, false, "no_consumer",
			"queue \"%s\" has no consumer, and its oldest message has waited for %" PRIu64
			" s",
			name, (uint64_t)(q->ready_oldest_ns / RP_NS_PER_S));
		REMEDY(x,
			"start a consumer%s, or remove the messages with `ringpostctl queue purge %s`",
			q->paused ? " and resume the paused queue" : "", word);
	}
	x->f.queue = row->row.name;
}

static bool is_kept_for(const struct rp_ranking_row *row, uint64_t problem)
{
	return (row->problems & 1u << problem) != 0;
}

static void check_queues(struct findings *all, struct rp_ranking *queues)
{
	for (uint32_t i = 0; i < queues->count; i++) {
		struct rp_ranking_row *row = queues->sorted[i];

		if (row->score > RP_QUEUE_PROBLEM_TASKS_FAILING && is_kept_for(row, row->score))
			report_queue(all, row);
		if (is_kept_for(row, RP_QUEUE_PROBLEM_TASKS_FAILING))
			report_tasks_failing(all, &row->row);
		if (is_kept_for(row, RP_QUEUE_PROBLEM_FAILED_TASKS))
			report_failed_tasks(all, &row->row);
		if (is_kept_for(row, RP_QUEUE_PROBLEM_OUTCOMES_NEARLY_FULL))
			report_outcomes_nearly_full(all, &row->row);
	}
	for (enum rp_queue_problem p = RP_QUEUE_PROBLEM_NONE + 1; p < RP_QUEUE_PROBLEM_COUNT; p++) {
		uint32_t count = queues->problem_counts[p];

		admin_kinds_omit(&all->kinds, admin_check_of_problem(p),
			count - RP_MIN(count, queues->query.rows_per_problem));
	}
}

/** A consumer with a problem, and the texts that its findings share. */
struct suspect {
	struct rp_ranking_row *row;
	const struct rp_queue_consumer_info *info;
	const char *queue_word; /**< See shell_word(). */
	bool has_record; /**< `consumer remove` deletes the record, which a NATS client lacks. */
	char uuid[RP_UUID_TEXT_BYTES + 1];
	/** Such as `gpu3:4711 (UUID) of queue "llm", on node n2,`. */
	char title[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX) + 256];
};

static bool consumer_has_record(struct rp_admin *admin, const struct rp_datapath_view_row *row)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	int length =
		rp_route_key_consumer(rp_span_of(row->name), row->consumer.uuid, key, sizeof(key));
	struct rp_kv_record record;

	if (length < 0)
		return false;
	if (!rp_kv_record_get(rp_queue_proxy_kv(admin->queue_proxy),
		    (struct rp_span){key, (size_t)length}, &record))
		return false;
	return !record.deleted;
}

static void suspect_init(struct suspect *who, struct rp_admin *admin, struct rp_ranking_row *row)
{
	const struct rp_queue_consumer_info *c = &row->row.consumer;
	bool has_label = c->label[0] != '\0';

	*who = (struct suspect){.row = row, .info = c, .queue_word = shell_word(row->row.name)};
	who->has_record = consumer_has_record(admin, &row->row);
	rp_uuid_format(c->uuid, who->uuid);
	snprintf(who->title, sizeof(who->title), "%s%s%s%s of queue \"%s\", on node %s,", c->label,
		has_label ? " (" : "", who->uuid, has_label ? ")" : "", ESCAPED(row->row.name),
		RP_NODE_NAME(c->node));
}

static void name_consumer(struct finding *x, const struct suspect *who)
{
	x->f.queue = who->row->row.name;
	x->f.consumer = strcpy(x->uuid, who->uuid);
}

static void report_recalled(struct findings *all, const struct suspect *who)
{
	struct finding *x = report(all, false, "consumer_recalled",
		"consumer %s does not read its deliveries in time; they have been recalled %u times "
		"in a row",
		who->title, who->info->recalls);

	REMEDY(x,
		"find the client with `ringpostctl consumers %s -x`, and restart the client "
		"if it hangs; give a slow client a smaller prefetch",
		who->queue_word);
	name_consumer(x, who);
}

static struct finding *report_silent(struct findings *all, const struct suspect *who)
{
	struct finding *x = report(all, false, "worker_silent",
		"worker %s is connected but silent, and gets no jobs until it speaks; it has %u "
		"unacked",
		who->title, who->info->unacked);

	REMEDY(x, "restart the worker if it is frozen, and otherwise check its network and whether "
		  "a handler blocks its event loop");
	return x;
}

static struct finding *report_hung(struct findings *all, const struct suspect *who)
{
	struct finding *x = report(all, false, "worker_busy",
		"worker %s has had no free slot for %" PRIu64
		" s, because its handlers still run for jobs that were cancelled or have timed out",
		who->title, (uint64_t)(who->info->worker.hung_ns / RP_NS_PER_S));

	REMEDY(x, "restart the worker, and make its handler end when a job is cancelled, for "
		  "example by giving each blocking call a timeout");
	return x;
}

static void report_stuck_slot(struct findings *all, const struct suspect *who)
{
	const struct rp_queue_worker_info *w = &who->info->worker;
	struct finding *x = report(all, false, "slot_stuck",
		"worker %s has lost %u slot%s to handlers that still run for jobs or tasks that were "
		"cancelled or have timed out; the worker has had such a handler for %" PRIu64 " s",
		who->title, w->busy, w->busy == 1 ? "" : "s", (uint64_t)(w->busy_ns / RP_NS_PER_S));

	REMEDY(x,
		"unless requesters keep cancelling jobs, a handler hangs: restart the worker, and "
		"give each blocking call of its handler a timeout, or let the worker end itself "
		"with the SDK's option exit_if_stuck");
	name_consumer(x, who);
}

static struct finding *report_ejected(struct findings *all, const struct suspect *who)
{
	const struct rp_queue_worker_info *w = &who->info->worker;
	struct finding *x = report(all, false, "worker_ejected",
		"worker %s has been ejected, because its jobs fail while other workers succeed "
		"(failures: %" PRIu64 ", ejections: %" PRIu64 ")",
		who->title, w->failures, w->ejections);

	REMEDY(x, "look for the cause in the worker's log, and repair or restart the worker; the "
		  "worker returns by itself when a probe job succeeds");
	return x;
}

static struct finding *report_slow(struct findings *all, const struct suspect *who)
{
	const struct rp_queue_worker_info *w = &who->info->worker;
	struct finding *x = report(all, false, "worker_slow",
		"worker %s is slow: its jobs run for %" PRIu64 " ms on average, and those of the "
		"other workers for %" PRIu64 " ms",
		who->title, (uint64_t)(w->run_mean_ns / RP_NS_PER_MS),
		(uint64_t)(w->peers_run_mean_ns / RP_NS_PER_MS));

	REMEDY(x, "check the load of the worker's host and of the services that the worker uses, "
		  "or give the worker fewer slots");
	return x;
}

static struct finding *report_stuck(struct findings *all, const struct suspect *who)
{
	struct finding *x = report(all, false, "consumer_stuck",
		"consumer %s has sent neither an ack nor an extension for one of its messages in "
		"%" PRIu64 " s; it has %u unacked",
		who->title, (uint64_t)(who->info->message_silent_ns / RP_NS_PER_S),
		who->info->unacked);

	if (who->has_record)
		REMEDY(x,
			"restart the client, or return its messages to the queue with `ringpostctl consumer "
			"remove %s %s`",
			who->queue_word, who->uuid);
	else
		REMEDY(x,
			"find the client with `ringpostctl consumers %s -x`, and restart the client; "
			"the queue's ack_timeout_ms, or a JetStream consumer's ack_wait, returns such "
			"messages by itself",
			who->queue_word);
	return x;
}

/* Reports a consumer's first problem, which explains any later problems. May return NULL. */
static struct finding *report_ailment(
	struct findings *all, const struct suspect *who, uint64_t stuck_ns)
{
	const struct rp_queue_worker_info *w = &who->info->worker;

	if (w->is_silent)
		return report_silent(all, who);
	if (rp_ranking_is_hung(w, stuck_ns))
		return report_hung(all, who);
	if (w->is_ejected)
		return report_ejected(all, who);
	if (w->is_slow)
		return report_slow(all, who);
	if (rp_ranking_is_stuck(who->info, stuck_ns))
		return report_stuck(all, who);
	return NULL;
}

/* ---- the sinks ---- */

/** A visit of the sinks. */
struct sink_check {
	struct findings *all;
	const struct suspect *who; /**< The consumer of a sink that has not acked for a while. */
};

static void on_failing_sink(void *ctx, const struct rp_admin_sink *sink)
{
	struct sink_check *check = ctx;
	char source[RP_NAME_BYTES_MAX + 1];
	struct finding *x;

	if (sink->failures == 0)
		return;
	snprintf(source, sizeof(source), "%.*s", (int)sink->source.length, sink->source.data);
	x = report(check->all, true, "sink_failing",
		"the %s sink cannot write %s \"%s\" to the table %s, and has failed %u time%s in a "
		"row; the last error is: %s",
		sink->database, sink->is_prefix ? "the key prefix" : "queue", ESCAPED(source),
		ESCAPED(sink->table), sink->failures, sink->failures == 1 ? "" : "s",
		ESCAPED(sink->error));
	REMEDY(x, "%s; the sink then continues by itself", sink->remedy);
	if (sink->is_prefix)
		return;
	x->f.queue = strcpy(x->queue, source);
	if (sink->may_blame_message)
		remedy_append(x,
			"; if the oldest message is wrong, find it with `ringpostctl queue peek %s`, and "
			"discard it with `ringpostctl queue remove %s ID`",
			shell_word(source), shell_word(source));
}

static void check_sinks(struct rp_admin *admin, struct findings *all)
{
	struct sink_check check = {.all = all};

	if (admin->list_sinks)
		admin->list_sinks(
			admin->sinks_ctx, &(struct rp_admin_sink_visitor){on_failing_sink, &check});
}

static void on_slow_sink(void *ctx, const struct rp_admin_sink *sink)
{
	const struct sink_check *check = ctx;
	const struct suspect *who = check->who;
	struct finding *x;

	if (sink->failures > 0 || !rp_span_equal(sink->source, rp_span_of(who->row->row.name)))
		return;
	x = report(check->all, false, "sink_slow",
		"the %s sink has waited for %" PRIu64
		" s to write a message of queue \"%s\" to the table %s",
		sink->database, (uint64_t)(who->info->message_silent_ns / RP_NS_PER_S),
		ESCAPED(who->row->row.name), ESCAPED(sink->table));
	REMEDY(x, "check the database's load, locks and running queries");
	name_consumer(x, who);
}

/* A sink is no client that an operator could restart or remove. */
static bool is_sink(const struct rp_admin *admin, const struct rp_queue_consumer_info *c)
{
	return admin->list_sinks && memcmp(c->uuid, admin->sink_uuid, RP_UUID_BYTES) == 0 &&
	       (c->label[0] == '\0' || strcmp(c->label, "internal") == 0);
}

static void report_consumer(
	struct rp_admin *admin, struct findings *all, struct rp_ranking_row *row, uint64_t stuck_ns)
{
	const struct rp_queue_worker_info *w = &row->row.consumer.worker;
	struct suspect who;
	struct finding *x;

	suspect_init(&who, admin, row);
	if (is_sink(admin, who.info)) {
		struct sink_check check = {.all = all, .who = &who};

		admin->list_sinks(
			admin->sinks_ctx, &(struct rp_admin_sink_visitor){on_slow_sink, &check});
		return;
	}
	if (who.info->recalls >= RP_RANKING_RECALLS)
		report_recalled(all, &who);
	if (rp_ranking_has_stuck_slot(w, stuck_ns) && !rp_ranking_is_hung(w, stuck_ns))
		report_stuck_slot(all, &who);
	x = report_ailment(all, &who, stuck_ns);
	if (x)
		name_consumer(x, &who);
}

/* ---- the users ---- */

/* A node knows a user's name only from a requester that has connected to that node. */
static void report_user(struct findings *all, const char *name)
{
	bool has_name = name[0] != '\0';
	struct finding *x = report(all, false, "user_memory_full",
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

/* Reports each user at the limit once, although several shards may list that user. */
static void check_users(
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

/* ---- the response ---- */

/* Adds the facts from which `ringpostctl doctor` derives what the cluster can lose. */
static void describe_vote(struct rp_admin *admin, Ringpost__V1__DiagnoseReply *r)
{
	const struct rp_raft_status *raft = admin_node_state(admin).raft;
	struct rp_raft_server server;

	if (!raft)
		return;
	r->rack = (char *)admin->conf->rack;
	r->voters = raft->voters;
	if (raft->leader == 0 || raft->disk_full || raft->behind != RP_RAFT_BEHIND_NONE)
		return;
	for (uint32_t i = 0; admin->ops->raft_server(admin->ctx, i, &server); i++)
		if (server.id == admin->config.self.node)
			r->is_working_voter = server.voter;
}

static void on_note(void *all, const char *check, const char *text)
{
	report_with_remedy(all, /* is_error= */ false, check, text)->f.severity = (char *)"note";
}

static void diagnose_reply(
	struct rp_admin *admin, struct admin_scan *scan, struct rp_ranking *rankings)
{
	Ringpost__V1__DiagnoseReply r = RINGPOST__V1__DIAGNOSE_REPLY__INIT;
	struct rp_ranking *queues = &rankings[0], *consumers = &rankings[1];
	struct findings *all = malloc(sizeof(*all));

	RP_ASSERT(all != NULL);
	all->count = 0;
	all->kinds = (struct admin_kinds){.shown_max = queues->query.rows_per_problem};
	admin->ops->list_notes(admin->ctx, on_note, all);
	r.notes = all->list;
	r.n_notes = all->count;
	check_resources(admin, all);
	check_users(admin, all, admin_scan_users(scan));
	check_upgrade(admin, all);
	check_restore(admin, all);
	admin->ops->list_data_warnings(admin->ctx, on_data_warning, all);
	check_definitions(admin, all);
	check_certificates(admin, all);
	check_nats_addresses(admin, all);
	check_restart(admin, all);
	check_racks(admin, all);
	check_broken_paths(admin, all);
	check_network(admin, all);
	check_sinks(admin, all);
	check_queues(all, queues);
	for (uint32_t i = 0; i < consumers->count; i++)
		report_consumer(admin, all, consumers->sorted[i], consumers->query.stuck_ns);
	admin_kinds_omit(&all->kinds, ADMIN_CHECK_CONSUMERS, consumers->matched - consumers->count);
	check_conditions(admin, all);
	r.node = admin->config.self.node;
	describe_vote(admin, &r);
	r.findings = all->list + r.n_notes;
	r.n_findings = all->count - r.n_notes;
	admin_kinds_fill(&all->kinds, &r);
	admin_scan_reply(admin, scan, &r.base);
	free(all);
}

static void begin_scan(struct rp_admin *admin, struct rp_grpc_call *call, uint64_t stuck_ns,
	uint32_t rows_per_problem)
{
	struct admin_scan_request request;

	memset(&request, 0, sizeof(request));
	request.query_count = 2;
	request.lists_users = true;
	request.respond = diagnose_reply;
	for (uint32_t i = 0; i < request.query_count; i++) {
		request.queries[i].consumers = i == 1;
		request.queries[i].order = RP_RANKING_PROBLEMS;
		request.queries[i].limit = i == 1 ? ROWS_MAX : RP_RANKING_ROWS_MAX;
		request.queries[i].rows_per_problem = rows_per_problem;
		request.queries[i].stuck_ns = stuck_ns;
	}
	admin_scan_begin(admin, call, &request);
}

static void begin_full_scan(struct rp_grpc_call *call, uint64_t stuck_ns, void *ctx)
{
	begin_scan(ctx, call, stuck_ns, ROWS_MAX);
}

static void begin_polled_scan(struct rp_grpc_call *call, uint64_t stuck_ns, void *ctx)
{
	begin_scan(ctx, call, stuck_ns, POLLED_ROWS_MAX);
}

static void on_diagnose(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__DiagnoseRequest *q =
		ringpost__v1__diagnose_request__unpack(NULL, length, data);

	if (admin_reject_malformed(call, q))
		return;
	admin_restart_await(ctx, call, q->polls ? RESTART_CHECK_AGE_NS : 0,
		q->polls ? begin_polled_scan : begin_full_scan,
		q->stuck_ns ? q->stuck_ns : ADMIN_STUCK_DEFAULT_NS, ctx);
	ringpost__v1__diagnose_request__free_unpacked(q, NULL);
}

int admin_diagnose_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Diagnose", {.on_message = on_diagnose, .on_cancel = admin_scan_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

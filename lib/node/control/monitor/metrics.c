/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Collects every metric of the node from the process, the store, the services, the ports, the rings
 * and the latest snapshots of the shards. node/metrics defines the metrics and formats them.
 */

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <jemalloc/jemalloc.h>
#include <rte_mempool.h>

#include <base/tls/expiry.h>
#include <base/util/node_name.h>
#include <base/util/assert.h>
#include <base/util/log_queue.h>
#include <base/util/pages.h>
#include <node/conf/budget.h>
#include <node/control/core/module.h>
#include <node/control/monitor/metrics.h>

/* A sanitizer build, or a program that embeds a node, may have another allocator. */
#pragma weak mallctl

struct control_metrics {
	struct control_env *env;
};

static uint64_t open_fds(void)
{
	struct stat directory;
	uint64_t n = 0;
	DIR *d;

	/* Since Linux 6.2 the size is the count. A listing takes a microsecond for each entry. */
	if (stat("/proc/self/fd", &directory) == 0 && directory.st_size > 0)
		return (uint64_t)directory.st_size;
	d = opendir("/proc/self/fd");
	if (!d)
		return 0;
	while (readdir(d))
		n++;
	closedir(d);
	/* Do not count ".", ".." and the descriptor that opendir() uses. */
	return n > 3 ? n - 3 : 0;
}

/* Returns the start time of the process in seconds since the Unix epoch, or 0 on failure. */
static uint64_t start_time(void)
{
	char text[1024] = "", *p;
	FILE *f = fopen("/proc/self/stat", "r");
	struct timespec wall, boot;
	unsigned long long ticks = 0;

	if (!f)
		return 0;
	if (!fgets(text, sizeof(text), f))
		text[0] = 0;
	fclose(f);
	/*
	 * The start time is field 22. Field 2 is the command name, which may contain spaces and
	 * ends at the last ')'.
	 */
	p = strrchr(text, ')');
	for (int field = 2; p && field < 22; field++)
		p = strchr(p + 1, ' ');
	if (!p || sscanf(p, " %llu", &ticks) != 1)
		return 0;
	clock_gettime(CLOCK_REALTIME, &wall);
	clock_gettime(CLOCK_BOOTTIME, &boot);
	return (uint64_t)(wall.tv_sec - boot.tv_sec) + ticks / (uint64_t)sysconf(_SC_CLK_TCK);
}

/* Adds the bytes that the process has allocated and not freed, if jemalloc counts them. */
static void metrics_heap(struct rp_metrics *m)
{
	const char *caches = "stats.arenas." RTE_STR(MALLCTL_ARENAS_ALL) ".tcache_bytes";
	size_t allocated, cached, size = sizeof(size_t);
	uint64_t epoch = 1;

	if (!mallctl)
		return;
	/* A write to the epoch refreshes the statistics. */
	if (mallctl("epoch", NULL, NULL, &epoch, sizeof(epoch)) != 0)
		return;
	if (mallctl("stats.allocated", &allocated, &size, NULL, 0) != 0)
		return;
	/* A freed block counts as allocated for as long as a thread's cache keeps the block. */
	if (mallctl(caches, &cached, &size, NULL, 0) != 0)
		return;
	/* The other threads run on while jemalloc adds up the two figures. */
	rp_metrics_add(m, RP_METRIC_heap_live, "", allocated - RP_MIN(cached, allocated));
}

static void metrics_process(struct rp_metrics *m)
{
	struct rusage usage = {0};
	struct rlimit fds = {0};

	getrusage(RUSAGE_SELF, &usage);
	getrlimit(RLIMIT_NOFILE, &fds);
	rp_metrics_add(m, RP_METRIC_process_memory, "", rp_pages_resident_bytes());
	metrics_heap(m);
	rp_metrics_add(m, RP_METRIC_process_cpu, "",
		(uint64_t)(usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1000000 +
			(uint64_t)(usage.ru_utime.tv_usec + usage.ru_stime.tv_usec));
	rp_metrics_add(m, RP_METRIC_process_open_fds, "", open_fds());
	rp_metrics_add(m, RP_METRIC_process_max_fds, "", (uint64_t)fds.rlim_cur);
	rp_metrics_add(m, RP_METRIC_process_start_time, "", start_time());
}

/* Adds the metrics of the key-value store, under the names that etcd uses. */
static void metrics_mvcc(struct control_metrics *metrics, struct rp_metrics *m)
{
	struct rp_kv *kv = control_keys(metrics->env->stores);
	int64_t compacted = rp_kv_compacted_revision(kv);
	struct rp_kv_stats s;
	struct rp_api_stats e;

	rp_kv_stats_get(kv, &s);
	rp_api_stats_get(control_api(metrics->env->services), &e);
#define ADD(name, value) rp_metrics_add(m, RP_METRIC_##name, "", value)
	ADD(mvcc_put, s.puts);
	ADD(mvcc_delete, s.deletes);
	ADD(mvcc_range, s.ranges);
	ADD(mvcc_txn, s.txns);
	ADD(mvcc_db_total_size, s.bytes);
	ADD(mvcc_db_total_size_in_use, s.bytes_in_use);
	ADD(mvcc_keys, s.keys);
	ADD(mvcc_current_revision, (uint64_t)rp_kv_revision(kv));
	ADD(mvcc_compact_revision, compacted > 0 ? (uint64_t)compacted : 0);
	ADD(mvcc_watcher, s.watchers);
	ADD(mvcc_watch_stream, e.watch_streams);
	ADD(mvcc_slow_watcher, s.watchers_unsynced);
	ADD(mvcc_events, s.events_sent);
	ADD(mvcc_pending_events, s.watchers_blocked);
	ADD(lease_granted, s.leases_granted);
	ADD(lease_revoked, s.leases_revoked);
	ADD(lease_renewed, s.leases_renewed);
	ADD(lease_expired,
		rp_queue_proxy_counters(control_queue_proxy(metrics->env->host))->leases_expired);
	ADD(leases, s.leases);
	ADD(locks_waiting, e.mutexes);
	ADD(auth_tokens, e.auth_tokens);
	ADD(auth_authenticated, e.authenticated);
	ADD(auth_failed, e.auth_failed);
	ADD(auth_hashes, e.auth_hashes);
	ADD(auth_denied, e.auth_denied);
	ADD(auth_bad_tokens, e.auth_bad_tokens);
}

/* Adds the metrics of one gRPC method, under the names of go-grpc-prometheus, as etcd does. */
static void metrics_method(
	void *ctx, const struct rp_grpc_method *method, const struct rp_grpc_method_stats *stats)
{
	static const char *const kinds[] = {[RP_GRPC_UNARY] = "unary",
		[RP_GRPC_CLIENT_STREAM] = "client_stream",
		[RP_GRPC_SERVER_STREAM] = "server_stream",
		[RP_GRPC_BIDI] = "bidi_stream"};
	static const char *const codes[RP_GRPC_CODE_COUNT] = {"OK", "Canceled", "Unknown",
		"InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists",
		"PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted",
		"OutOfRange", "Unimplemented", "Internal", "Unavailable", "DataLoss",
		"Unauthenticated"};
	const char *name = strrchr(method->path, '/') + 1;
	int service = (int)(name - method->path) - 2;
	struct rp_metrics *m = ctx;
	char labels[256], whole[320];

	if (stats->started == 0)
		return;
	snprintf(labels, sizeof(labels),
		"grpc_method=\"%s\",grpc_service=\"%.*s\",grpc_type=\"%s\"", name, service,
		method->path + 1, kinds[method->kind]);
	rp_metrics_add(m, RP_METRIC_method_started, labels, stats->started);
	rp_metrics_add(m, RP_METRIC_method_msg_received, labels, stats->messages_in);
	rp_metrics_add(m, RP_METRIC_method_msg_sent, labels, stats->messages_out);
	for (int i = 0; i < RP_GRPC_CODE_COUNT; i++) {
		if (stats->handled[i] == 0)
			continue;
		snprintf(whole, sizeof(whole), "grpc_code=\"%s\",%s", codes[i], labels);
		rp_metrics_add(m, RP_METRIC_method_handled, whole, stats->handled[i]);
	}
}

static void metrics_client(void *ctx, const char *version, bool stream, uint64_t requests)
{
	char text[128], labels[192];

	rp_metrics_label(text, sizeof(text), version);
	snprintf(labels, sizeof(labels), "client_api_version=\"%s\",type=\"%s\"", text,
		stream ? "stream" : "unary");
	rp_metrics_add(ctx, RP_METRIC_client_requests, labels, requests);
}

static void metrics_etcd(struct control_metrics *metrics, struct rp_metrics *m)
{
	struct rp_grpc_server_stats g =
		rp_grpc_server_stats(control_server(metrics->env->services));
	uint64_t revision = (uint64_t)rp_kv_revision(
		rp_queue_proxy_kv(control_queue_proxy(metrics->env->host)));
	const struct rp_raft_status *raft = metrics->env->raft->status;
	bool ready = rp_repl_ready(rp_queue_proxy_repl(control_queue_proxy(metrics->env->host)));
	char labels[64];

	metrics_process(m);
	ADD(log_lines_dropped, rp_log_queue_dropped_lines());
	ADD(memory_bound, rp_conf_memory_bound_bytes(metrics->env->conf));
	metrics_mvcc(metrics, m);
	ADD(server_has_leader, raft ? raft->leader != 0 : ready);
	ADD(server_is_leader, raft ? raft->leader == metrics->env->config.self.node : ready);
	ADD(server_leader_changes, raft ? raft->leader_changes : 0);
	ADD(server_committed, raft ? raft->commit_index : revision);
	ADD(server_applied, raft ? raft->applied_index : revision);
	ADD(server_pending, raft ? raft->proposals_pending
				 : control_stores_pending_writes(metrics->env->stores));
	ADD(server_failed, raft ? raft->proposals_failed : 0);
	ADD(server_quota,
		rp_kv_quota_bytes(rp_queue_proxy_kv(control_queue_proxy(metrics->env->host))));
	ADD(network_received, g.received_bytes);
	ADD(network_sent, g.sent_bytes);
	snprintf(labels, sizeof(labels), "server_version=\"%s\"", RP_ETCD_VERSION);
	rp_metrics_add(m, RP_METRIC_server_version, labels, 1);
	snprintf(labels, sizeof(labels), "cluster_version=\"%.3s\"", RP_ETCD_VERSION);
	rp_metrics_add(m, RP_METRIC_cluster_version, labels, 1);
	snprintf(labels, sizeof(labels), "server_id=\"%" RP_PRI_NODE "\"",
		metrics->env->config.self.node);
	rp_metrics_add(m, RP_METRIC_server_id, labels, 1);
	rp_api_each_client(control_api(metrics->env->services), metrics_client, m);
	rp_grpc_server_each_method(control_server(metrics->env->services), metrics_method, m);
}

/* ---- ports ---- */

/*
 * Adds the counters of a port's queues. The label `queue` appears only if the port has several
 * queues.
 */
static void metrics_queues(struct rp_metrics *m, uint32_t port, struct rp_port *p, uint16_t queues)
{
	for (uint16_t i = 0; i < queues; i++) {
		const struct rp_port_queue_counters *q =
			rp_port_queue_counters(rp_port_queue(p, i));
		char labels[48];

		snprintf(labels, sizeof(labels),
			queues > 1 ? "port=\"%u\",queue=\"%u\"" : "port=\"%u\"", port, i);
#define RP_PORT_QUEUE_COUNTER(field, text)                \
	rp_metrics_add(m, RP_METRIC_port_##field, labels, \
		atomic_load_explicit(&q->field, memory_order_relaxed));
#include <net/port/port_counters.def>
	}
}

/* Adds one sample for each offload, which shows whether the port uses that offload. */
static void metrics_offloads(struct rp_metrics *m, uint32_t port, const struct rp_port_info *info)
{
	static const struct {
		const char *name;
		uint32_t flag;
	} offloads[] = {
#define X(name, flag) {name, flag},
#include <net/port/offloads.def>
#undef X
	};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(offloads); i++) {
		char labels[64];
		bool on = rp_port_device_flags(info) & offloads[i].flag;

		snprintf(labels, sizeof(labels), "port=\"%u\",offload=\"%s\"", port,
			offloads[i].name);
		rp_metrics_add(m, RP_METRIC_port_offload, labels, on);
	}
}

static void metrics_ports(struct control_metrics *metrics, struct rp_metrics *m)
{
	for (uint32_t i = 0; i < metrics->env->config.port_count; i++) {
		struct rp_port *port = metrics->env->config.ports[i];
		const struct rp_port_counters *p = rp_port_counters(port);
		struct rp_port_info info;
		char labels[32];

		rp_port_info(port, &info);
		snprintf(labels, sizeof(labels), "port=\"%u\"", i);
		metrics_queues(m, i, port, info.queues);
#define RP_PORT_COUNTER(field, text)                      \
	rp_metrics_add(m, RP_METRIC_port_##field, labels, \
		atomic_load_explicit(&p->field, memory_order_relaxed));
#include <net/port/port_counters.def>
		rp_metrics_add(m, RP_METRIC_port_link_up, labels, rp_port_link_up(port));
		rp_metrics_add(m, RP_METRIC_port_queues, labels, info.queues);
		rp_metrics_add(m, RP_METRIC_port_speed, labels, info.speed_mbps * (1000000ull / 8));
		rp_metrics_add(m, RP_METRIC_port_bond_members, labels, info.members);
		rp_metrics_add(m, RP_METRIC_port_bond_members_up, labels, info.members_up);
		metrics_offloads(m, i, &info);
	}
}

static uint64_t peers_online(struct control_metrics *metrics)
{
	struct rp_repl *repl = rp_queue_proxy_repl(control_queue_proxy(metrics->env->host));
	uint64_t n = 0;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;

		if (rp_repl_peer_get(repl, i, &info) && !info.self)
			n += info.state == RP_REPL_ONLINE;
	}
	return n;
}

static void metrics_control(struct control_metrics *metrics, struct rp_metrics *m)
{
	const struct rp_queue_proxy_counters *c =
		rp_queue_proxy_counters(control_queue_proxy(metrics->env->host));
	const struct rp_repl_stats *r =
		rp_repl_get_stats(rp_queue_proxy_repl(control_queue_proxy(metrics->env->host)));
	struct rp_grpc_server_stats g =
		rp_grpc_server_stats(control_server(metrics->env->services));
	struct rp_kv_stats kv;
	struct rp_api_stats e;

	rp_kv_stats_get(control_keys(metrics->env->stores), &kv);
	rp_api_stats_get(control_api(metrics->env->services), &e);
#define X(field, text) rp_metrics_add(m, RP_METRIC_control_##field, "", c->field);
	RP_CONTROL_COUNTERS(X)
#undef X
#define X(field, text) rp_metrics_add(m, RP_METRIC_repl_##field, "", r->field);
	RP_REPL_COUNTERS(X)
#undef X
#define X(field, text) rp_metrics_add(m, RP_METRIC_grpc_##field, "", g.field);
	RP_GRPC_SERVER_STATS(X)
#undef X
	ADD(repl_peers_online, peers_online(metrics));
	ADD(kv_keys, kv.keys);
	ADD(kv_bytes, kv.bytes);
	ADD(kv_watchers, kv.watchers);
	ADD(etcd_watch_streams, e.watch_streams);
	ADD(etcd_consumers, e.consumers);
	ADD(etcd_queue_refused, e.queue_refused);
	ADD(control_jobs, e.jobs);
	ADD(control_jobs_refused, e.jobs_refused);
	ADD(control_deliveries_deferred, e.deliveries_no_space);
	ADD(etcd_malformed, e.malformed);
	ADD(etcd_policy_refused, e.policy_refused);
	ADD(etcd_peer_unauthenticated, e.peer_unproved);
}

static void metrics_pool(struct rp_metrics *m, const struct rte_mempool *pool, const char *labels)
{
	rp_metrics_add(m, RP_METRIC_pool_free, labels, rte_mempool_avail_count(pool));
	rp_metrics_add(m, RP_METRIC_pool_size, labels, pool->size);
}

/* ---- rings ---- */

static const char *end_name(unsigned end, char text[16])
{
	if (end == RP_RING_CONTROL)
		return "control";
	snprintf(text, 16, "%u", end);
	return text;
}

static void metrics_ring(
	struct control_metrics *metrics, struct rp_metrics *m, unsigned from, unsigned to)
{
	char a[16], b[16], labels[64];
	uint32_t used, size;

	rp_ring_usage(metrics->env->config.rings, from, to, &used, &size);
	if (size == 0)
		return;
	snprintf(labels, sizeof(labels), "from=\"%s\",to=\"%s\"", end_name(from, a),
		end_name(to, b));
	rp_metrics_add(m, RP_METRIC_ring_used, labels, used);
	rp_metrics_add(m, RP_METRIC_ring_size, labels, size);
}

/* Adds the fill level of every ring, and the counters of every thread that uses the rings. */
static void metrics_rings(struct control_metrics *metrics, struct rp_metrics *m)
{
	unsigned ends = metrics->env->config.self.shards + 1;

	for (unsigned i = 0; i < ends; i++) {
		unsigned from = i + 1 < ends ? i : RP_RING_CONTROL;
		struct rp_ring_stats s;
		char text[16], labels[32];

		for (unsigned k = 0; k < ends; k++)
			metrics_ring(metrics, m, from, k + 1 < ends ? k : RP_RING_CONTROL);
		rp_ring_get_stats(rp_ring_endpoint(metrics->env->config.rings, from), &s);
		snprintf(labels, sizeof(labels), "thread=\"%s\"", end_name(from, text));
#define X(field, help) rp_metrics_add(m, RP_METRIC_ring_end_##field, labels, s.field);
		RP_RING_COUNTERS(X)
#undef X
	}
}
#undef ADD

static void add_expiry(struct rp_metrics *m, const char *labels, int64_t expiry_s)
{
	if (expiry_s > 0)
		rp_metrics_add(m, RP_METRIC_certificate_expiry, labels, (uint64_t)expiry_s);
}

static void metrics_certificates(struct control_metrics *metrics, struct rp_metrics *m)
{
	const struct control_tls_set *set = control_tls_current(metrics->env->tls);

	if (set->server) {
		add_expiry(m, "option=\"tls.cert_file\"", rp_tls_config_expiry(set->server).cert_s);
		add_expiry(m, "option=\"tls.ca_file\"", rp_tls_config_expiry(set->server).ca_s);
	}
	if (set->peer) {
		add_expiry(
			m, "option=\"tls.peer_cert_file\"", rp_tls_config_expiry(set->peer).cert_s);
		add_expiry(m, "option=\"tls.peer_ca_file\"", rp_tls_config_expiry(set->peer).ca_s);
	}
}

void control_metrics_collect(struct control_metrics *metrics, struct rp_metrics *m)
{
	for (uint32_t s = 0; s < metrics->env->config.self.shards; s++)
		rp_metrics_shard(m, s, &metrics->env->snapshots->shards[s]);
	metrics_ports(metrics, m);
	metrics_control(metrics, m);
	metrics_etcd(metrics, m);
	metrics_certificates(metrics, m);
	control_health_metrics(metrics->env->health, m);
	control_raft_metrics(metrics->env->member, m);
	control_durable_metrics(metrics->env->durable, m);
	control_catalog_metrics(metrics->env->catalog, m);
	control_modules_metrics(metrics->env->modules, m);
	metrics_rings(metrics, m);
	metrics_pool(m, metrics->env->config.pool, "pool=\"queue\"");
	metrics_pool(m, metrics->env->config.frame_pool, "pool=\"frame\"");
	if (metrics->env->config.tap_pool)
		metrics_pool(m, metrics->env->config.tap_pool, "pool=\"tap\"");
}

struct control_metrics *control_metrics_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_metrics, env);
}

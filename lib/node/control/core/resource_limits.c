/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Derives the limits of the gRPC server, the shards and the store from the configuration, and
 * applies the limits on a reload.
 */

#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <node/control/clients/nats.h>
#include <node/control/core/resource_limits.h>

/* File descriptors that clients never get. Peers, sinks, ports and the admin socket need them. */
#define RESERVED_DESCRIPTORS 1024
/* The memory budget holds at least this many of the largest requests. */
#define BUDGET_REQUESTS_MIN 8
/** A gRPC message may exceed max_request_bytes by this much, as in etcd. */
#define MESSAGE_OVERHEAD_BYTES (512u << 10)

/* Returns limits.connections, lowered to what the limit on open files allows. */
static uint32_t connections_max(const struct rp_conf *conf)
{
	uint64_t wanted = conf->limits.connections, available;
	struct rlimit files;

	if (getrlimit(RLIMIT_NOFILE, &files) != 0 || files.rlim_cur == RLIM_INFINITY)
		return (uint32_t)wanted;
	available = files.rlim_cur -
		    RP_MIN(files.rlim_cur / 4 * 3, RESERVED_DESCRIPTORS + conf->limits.handshakes +
							   control_nats_descriptors(conf));
	/* Anonymous connections may exceed the limit by a sixty-fourth. */
	available -= available / 64;
	if (available >= wanted)
		return (uint32_t)wanted;
	RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
		"limits.connections is lowered to %u because the process may open only %llu files; "
		"raise the limit with 'ulimit -n' or LimitNOFILE",
		(unsigned)available, (unsigned long long)files.rlim_cur);
	return (uint32_t)available;
}

struct rp_http_limits control_limits_of(const struct rp_conf *conf)
{
	struct rp_http_limits limits = rp_http_config_default().limits;
	uint64_t message_bytes = conf->max_request_bytes + MESSAGE_OVERHEAD_BYTES;

	limits.connections = connections_max(conf);
	limits.streams = conf->limits.streams_per_connection;
	limits.message_bytes = (uint32_t)message_bytes;
	/* JSON carries bytes in base64. */
	limits.http_body_bytes = (uint32_t)RP_MAX(limits.http_body_bytes, 2 * message_bytes);
	limits.memory_bytes =
		RP_MAX(conf->limits.client_memory_bytes, BUDGET_REQUESTS_MIN * message_bytes);
	limits.conn_in_bytes = limits.memory_bytes / 2;
	limits.conn_out_bytes = limits.memory_bytes / 4;
	return limits;
}

void control_limits_allow_browsers(struct rp_grpc_server *server, const struct rp_conf *conf)
{
	const struct rp_conf_list *urls[] = {&conf->listen_client_urls,
		&conf->advertise_client_urls, &conf->initial_advertise_peer_urls};
	size_t size = 1 + conf->host_whitelist.count, count = 0;
	struct rp_conf_endpoint *endpoints;
	const char **hosts;

	for (size_t i = 0; i < RP_ARRAY_SIZE(urls); i++)
		size += urls[i]->count;
	endpoints = calloc(size, sizeof(*endpoints));
	hosts = calloc(size, sizeof(*hosts));
	RP_ASSERT(endpoints && hosts);
	if (strcmp(conf->name, "default") != 0 && strcmp(conf->name, "*") != 0)
		hosts[count++] = conf->name;
	for (unsigned i = 0; i < conf->host_whitelist.count; i++)
		hosts[count++] = conf->host_whitelist.items[i];
	for (size_t i = 0; i < RP_ARRAY_SIZE(urls); i++) {
		for (unsigned j = 0; j < urls[i]->count; j++) {
			struct rp_conf_endpoint *e = &endpoints[count];

			if (rp_conf_endpoint_parse(urls[i]->items[j], 2379, e) == 0 && !e->is_unix)
				hosts[count++] = e->host;
		}
	}
	if (rp_grpc_server_allow_browsers(
		    server, conf->cors.items, conf->cors.count, hosts, count) != 0)
		RP_LOG(RP_LOG_NODE, RP_LOG_ERROR,
			"cors and host_whitelist are not in force because memory ran out; reload "
			"the configuration");
	free(hosts);
	free(endpoints);
}

void control_limits_update_shards(struct rp_control *ctl, const struct rp_conf *c)
{
	struct rp_broker_limits limits = {
		.message_bytes = (uint32_t)rp_conf_message_bytes(c),
		.queue_depth = c->limits.queue_depth ?: RP_QUEUE_DEPTH_UNLIMITED,
		.queue_bytes = c->limits.queue_bytes,
		.replay_bytes = c->limits.replay_bytes,
		.resume_ns = RP_MAX(c->queues.resume_ms, 1u) * RP_NS_PER_MS,
		.idle_ns = c->queues.idle_s * RP_NS_PER_S,
		.spin_ns = c->shards.idle_spin_us * RP_NS_PER_US,
		.grpc_fallback = c->deliver.grpc_fallback,
		/* The queues stay here until the sinks have acked their written rows. */
		.draining = ctl->drain.state >= CONTROL_DRAIN_TRANSFERRING,
		.auto_compaction_ns = c->kv.auto_compaction_s * RP_NS_PER_S,
	};

	rp_broker_set_limits(ctl->broker, &limits);
}

static void limits_reload(struct rp_control *ctl, const struct rp_conf *c)
{
	uint32_t request_bytes = (uint32_t)c->max_request_bytes;
	struct rp_http_limits limits = control_limits_of(c);
	struct rp_repl_times times = {
		.ack_ms = c->repl.ack_ms,
		.sync_s = c->repl.sync_s,
		.tombstone_s = c->repl.tombstone_s,
		.tombstone_max_s = c->repl.tombstone_max_s,
		.max_skew_s = c->repl.max_skew_s,
	};

	control_limits_update_shards(ctl, c);
	rp_repl_set_times(rp_broker_repl(ctl->broker), &times, control_now(ctl));
	rp_kv_set_limits(rp_broker_kv(ctl->broker), c->quota_backend_bytes, c->max_txn_ops);
	rp_api_set_limits(ctl->api, request_bytes);
	rp_grpc_server_set_limits(ctl->server, &limits);
	control_limits_allow_browsers(ctl->server, c);
}

const struct control_component control_limits_component = {
	.name = "limits",
	.reload = limits_reload,
};

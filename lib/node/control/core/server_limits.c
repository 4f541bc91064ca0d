/* SPDX-License-Identifier: Apache-2.0 */

/* Implements server_limits.h. */

#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

#include <api/nats/nats.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/control/core/server_limits.h>

/* File descriptors that clients never get. Peers, sinks, ports and the admin socket need them. */
#define RESERVED_DESCRIPTORS 1024
/* The memory budget holds at least this many of the largest requests. */
#define BUDGET_REQUESTS_MIN 8
/** A gRPC message may exceed max_request_bytes by this much, as in etcd. */
#define MESSAGE_OVERHEAD_BYTES (512u << 10)

uint32_t control_limits_nats_connections(const struct rp_conf *conf)
{
	struct rlimit files = {.rlim_cur = RLIM_INFINITY};

	if (rp_conf_nats_port(conf) < 0)
		getrlimit(RLIMIT_NOFILE, &files);
	return (uint32_t)RP_MIN(conf->nats.connections, files.rlim_cur / 4);
}

/* Returns the number of file descriptors that NATS connections may use. */
static uint64_t nats_descriptors(const struct rp_conf *conf)
{
	return conf->nats.listen[0] && rp_conf_nats_port(conf) < 0
		       ? control_limits_nats_connections(conf) + RP_NATS_ANONYMOUS_MAX +
				 CONTROL_NATS_DEALT_MAX
		       : 0;
}

/* Returns limits.connections, lowered to what the limit on open files allows. */
static uint32_t connections_max(const struct rp_conf *conf)
{
	uint64_t wanted = conf->limits.connections, available;
	struct rlimit files;

	if (getrlimit(RLIMIT_NOFILE, &files) != 0 || files.rlim_cur == RLIM_INFINITY)
		return (uint32_t)wanted;
	available = files.rlim_cur -
		    RP_MIN(files.rlim_cur / 4 * 3, RESERVED_DESCRIPTORS + conf->limits.handshakes +
							   nats_descriptors(conf));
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

/* SPDX-License-Identifier: Apache-2.0 */

/* Implements server_limits.h. */

#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/conf/budget.h>
#include <node/control/core/server_limits.h>

/* File descriptors that clients never get. Peers, sinks, ports and the admin socket need them. */
#define RESERVED_DESCRIPTORS 1024
/* A libringpost client has a socket, a doorbell and its memory. */
#define SHM_CLIENT_DESCRIPTORS 3

/* Returns the most files that the process may open. */
static uint64_t files_max(void)
{
	struct rlimit files = {.rlim_cur = RLIM_INFINITY};

	getrlimit(RLIMIT_NOFILE, &files);
	return RP_MIN(files.rlim_cur, UINT32_MAX);
}

static bool nats_uses_files(const struct rp_conf *conf)
{
	return rp_conf_nats_addresses_on(conf, RP_CONF_KERNEL) > 0;
}

/* Returns the descriptors that limits.connections and nats.connections share. */
static uint64_t client_files(const struct rp_conf *conf)
{
	uint64_t files = files_max();
	uint64_t reserved = RESERVED_DESCRIPTORS + conf->limits.handshakes;

	if (nats_uses_files(conf))
		reserved += RP_NATS_ANONYMOUS_MIN + CONTROL_NATS_DEALT_MAX;
	if (conf->shm.socket[0] != '\0')
		reserved += (uint64_t)SHM_CLIENT_DESCRIPTORS * conf->shm.connections;
	return files - RP_MIN(reserved, files / 2);
}

struct control_nats_limit control_limits_nats_connections(const struct rp_conf *conf)
{
	struct control_nats_limit limit = {conf->nats.connections, RP_NATS_BOUND_OPTION};
	uint64_t in_memory = rp_conf_nats_clients_in_memory(conf);
	uint64_t shared = client_files(conf);
	/* NATS gets half of the descriptors, and those that gRPC does not want. */
	uint64_t files = shared - RP_MIN(conf->limits.connections, shared / 2);

	if (in_memory < limit.connections)
		limit = (struct control_nats_limit){(uint32_t)in_memory, RP_NATS_BOUND_MEMORY};
	if (nats_uses_files(conf) && files < limit.connections)
		limit = (struct control_nats_limit){(uint32_t)files, RP_NATS_BOUND_FILES};
	return limit;
}

/* Returns the level at which a lowered limit is logged. Losing up to a quarter is no warning. */
static enum rp_log_level lowering_level(uint64_t wanted, uint64_t granted)
{
	return granted < wanted - wanted / 4 ? RP_LOG_WARNING : RP_LOG_INFO;
}

static void log_lack_of_files(const char *option, uint64_t wanted, uint64_t granted)
{
	RP_LOG(RP_LOG_NODE, lowering_level(wanted, granted),
		"%s is lowered to %u because the process may open only %u files; "
		"raise the limit with 'ulimit -n' or LimitNOFILE",
		option, (unsigned)granted, (unsigned)files_max());
}

void control_limits_log_nats(const struct rp_conf *conf)
{
	struct control_nats_limit limit = control_limits_nats_connections(conf);

	if (limit.bound == RP_NATS_BOUND_FILES)
		log_lack_of_files("nats.connections", conf->nats.connections, limit.connections);
	if (limit.bound == RP_NATS_BOUND_MEMORY)
		RP_LOG(RP_LOG_NODE, lowering_level(conf->nats.connections, limit.connections),
			"nats.connections is lowered to %u because idle clients may take only half "
			"of nats.memory_bytes; raise nats.memory_bytes",
			limit.connections);
}

/* Returns limits.connections, lowered to what the limit on open files allows. */
static uint32_t connections_max(const struct rp_conf *conf)
{
	uint64_t wanted = conf->limits.connections;
	uint64_t available = client_files(conf);

	if (nats_uses_files(conf))
		available -= control_limits_nats_connections(conf).connections;
	/* Anonymous connections may exceed the limit by a sixty-fourth. */
	available -= available / 64;
	if (available >= wanted)
		return (uint32_t)wanted;
	log_lack_of_files("limits.connections", wanted, available);
	return (uint32_t)available;
}

struct rp_http_limits control_limits_of(const struct rp_conf *conf)
{
	struct rp_http_limits limits = rp_http_config_default().limits;
	uint64_t message_bytes = rp_conf_framed_request_bytes(conf);

	limits.connections = connections_max(conf);
	limits.streams = conf->limits.streams_per_connection;
	limits.message_bytes = (uint32_t)message_bytes;
	/* JSON carries bytes in base64. */
	limits.http_body_bytes = (uint32_t)RP_MAX(limits.http_body_bytes, 2 * message_bytes);
	limits.memory_bytes = rp_conf_client_memory_bytes(conf);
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

/* SPDX-License-Identifier: Apache-2.0 */

/* Creates the gRPC services of a node and drives them together. See services.h. */

#include <errno.h>
#include <stdlib.h>

#include <api/auth/interceptor.h>
#include <api/etcd/service.h>
#include <api/rpc/call.h>
#include <api/services/services.h>
#include <base/util/alloc.h>

struct rp_api {
	struct rp_rpc rpc;
	struct rp_auth *auth;
	struct rp_etcd_service *etcd;
	struct rp_peer_service *peer;
	struct rp_interceptor *interceptor;
};

/* Ends the open streams and waiting calls that the current roles or prefix policy would refuse. */
static void recheck(void *ctx)
{
	struct rp_api *api = ctx;

	/* In Raft mode, the prefix policy also decides which store a watch must follow. */
	if (!rp_auth_is_enabled(api->auth) && !rp_auth_policy_is_active(api->auth) &&
		!api->rpc.backend->consensus)
		return;
	rp_etcd_service_recheck(api->etcd);
}

int rp_api_add_health(struct rp_api *api, struct rp_grpc_server *server)
{
	return rp_etcd_service_add_http(api->etcd, server);
}

/* Registers the gRPC methods and the HTTP handlers. Returns 0 or a negative errno. */
static int register_services(struct rp_api *api)
{
	const struct rp_rpc_service services[] = {
		rp_etcd_service_methods(api->etcd),
		rp_auth_methods(api->auth),
		rp_peer_service_methods(api->peer),
	};

	api->interceptor = rp_interceptor_create(api->auth, services, RP_ARRAY_SIZE(services));
	return api->interceptor ? rp_api_add_health(api, api->rpc.config.server) : -errno;
}

struct rp_api *rp_api_create(const struct rp_api_config *config)
{
	struct rp_api *api;
	int status = -EINVAL;

	if (config->cluster_id == 0 || config->member_id == 0 || config->raft_term == 0) {
		errno = EINVAL;
		return NULL;
	}
	api = rp_zalloc(sizeof(*api));
	rp_rpc_init(&api->rpc, config);
	api->auth = rp_auth_create(&api->rpc, recheck, api);
	if (api->auth) {
		api->etcd = rp_etcd_service_create(&api->rpc, api->auth);
		api->peer = rp_peer_service_create(&api->rpc);
		status = register_services(api);
	}
	if (status != 0) {
		rp_api_destroy(api);
		errno = -status;
		return NULL;
	}
	return api;
}

void rp_api_destroy(struct rp_api *api)
{
	if (!api)
		return;
	/* The server has cancelled every call. Only calls that wait for the backend remain. */
	rp_call_free_all(&api->rpc);
	rp_etcd_service_destroy(api->etcd);
	rp_peer_service_destroy(api->peer);
	rp_interceptor_destroy(api->interceptor);
	rp_auth_destroy(api->auth);
	free(api);
}

uint64_t rp_api_run(struct rp_api *api, uint64_t now_ns)
{
	uint64_t next_ns;
	bool busy;

	api->rpc.now_ns = now_ns;
	rp_etcd_service_run(api->etcd);
	busy = rp_auth_run(api->auth);
	next_ns = RP_MIN(rp_etcd_service_next_ns(api->etcd), rp_auth_next_ns(api->auth));
	/* The hashing threads do not wake the loop, so the loop polls for their results. */
	return RP_MIN(busy ? now_ns + RP_NS_PER_MS : RP_NEVER, next_ns);
}

void rp_api_stop(struct rp_api *api)
{
	if (api->rpc.stopped)
		return;
	api->rpc.stopped = true;
	rp_etcd_service_stop(api->etcd);
}

void rp_api_set_term(struct rp_api *api, uint64_t raft_term)
{
	api->rpc.config.raft_term = raft_term;
}

void rp_api_set_limits(struct rp_api *api, uint32_t request_bytes_max)
{
	rp_rpc_set_request_limit(&api->rpc, request_bytes_max);
	rp_interceptor_update_limits(api->interceptor);
}

void rp_api_set_token_ttl(struct rp_api *api, uint64_t token_ttl_ns)
{
	api->rpc.config.token_ttl_ns = token_ttl_ns;
}

void rp_api_set_progress_interval(struct rp_api *api, uint64_t interval_ns)
{
	rp_rpc_set_progress_interval(&api->rpc, interval_ns);
}

void rp_api_stats_get(const struct rp_api *api, struct rp_api_stats *stats)
{
	*stats = api->rpc.stats;
	stats->calls_waiting = api->rpc.calls.count;
	stats->auth_tokens = rp_auth_token_count(api->auth);
}

void rp_api_each_client(const struct rp_api *api,
	void (*fn)(void *ctx, const char *version, bool stream, uint64_t requests), void *ctx)
{
	rp_interceptor_each_client(api->interceptor, fn, ctx);
}

struct rp_auth *rp_api_auth(struct rp_api *api)
{
	return api->auth;
}

struct rp_peer_service *rp_api_peer(struct rp_api *api)
{
	return api->peer;
}

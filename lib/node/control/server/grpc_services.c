/* SPDX-License-Identifier: Apache-2.0 */

/* Creates the gRPC server and its services; see grpc_services.h. */

#include <errno.h>

#include <services.h>

#include <api/gateway/gateway.h>
#include <api/gateway/health.h>
#include <api/gateway/reflection.h>
#include <node/control/server/grpc_services.h>
#include <node/control/core/server_limits.h>

struct control_services {
	struct control_env *env;

	const struct rp_api_backend *backend;
	struct rp_grpc_server *server;
	struct rp_api *api;
	struct rp_gateway *gateway;
	struct rp_health *health;
	struct rp_reflection *reflection;
	/** calls of rp_control_restart(), each of which raises the reported term */
	uint64_t restarts;
};

static uint64_t progress_interval_ns(const struct rp_conf *conf)
{
	uint64_t ns = conf->watch_progress_notify_interval;

	return ns > 0 ? RP_MAX(ns, RP_CONF_PROGRESS_MIN_NS) : 0;
}

static int services_init(void *ctx, struct control_error *error)
{
	struct control_services *services = ctx;
	struct rp_grpc_server_config server = rp_grpc_server_config_default();
	struct rp_api_config etcd = {
		.kv = control_keys(services->env->stores),
		.backend = services->backend,
		.cluster_id = services->env->cluster_id,
		.member_id = services->env->config.self.node,
		.raft_term = services->env->conf->term,
		.request_bytes_max = (uint32_t)services->env->conf->max_request_bytes,
		.progress_interval_ns = progress_interval_ns(services->env->conf),
	};

	etcd.token = (enum rp_api_token)services->env->conf->auth.token;
	etcd.token_ttl_ns = services->env->conf->auth.token_ttl_s * RP_NS_PER_S;
	etcd.bcrypt_cost = services->env->conf->auth.bcrypt_cost;
	etcd.jwt_private_key = services->env->conf->auth.jwt_private_key;
	etcd.jwt_public_key = services->env->conf->auth.jwt_public_key;
	etcd.client_cert_auth = services->env->conf->tls.client_cert_auth;
	/* Do not limit the rate of pings, because peers send one every links.heartbeat_ms. */
	server.http.client_ping_min_ns = 0;
	server.http.keepalive_idle_ns = services->env->conf->keepalive.idle_s * RP_NS_PER_S;
	server.http.keepalive_timeout_ns = services->env->conf->keepalive.timeout_s * RP_NS_PER_S;
	if (services->env->conf->keepalive.ping_interval_s != RP_CONF_AUTO_U32)
		server.http.ping_interval_ns =
			services->env->conf->keepalive.ping_interval_s * RP_NS_PER_S;
	server.http.ping_timeout_ns = services->env->conf->keepalive.ping_timeout_s * RP_NS_PER_S;
	server.accept_gzip = true;
	server.http.limits = control_limits_of(services->env->conf);
	services->server = rp_grpc_server_new(services->env->loop, &server);
	if (!services->server)
		return -errno;
	control_limits_allow_browsers(services->server, services->env->conf);
	etcd.server = services->server;
	services->api = rp_api_create(&etcd);
	if (!services->api)
		return -errno;
	services->health = rp_health_new(services->server);
	services->reflection = rp_reflection_new(services->server);
	services->gateway = rp_gateway_new(services->server, rp_proto_services);
	if (!services->health || !services->reflection || !services->gateway)
		return -errno;
	return 0;
}

void control_services_set_backend(
	struct control_services *services, const struct rp_api_backend *backend)
{
	services->backend = backend;
}

struct rp_grpc_server *control_server(const struct control_services *services)
{
	return services->server;
}

struct rp_api *control_api(const struct control_services *services)
{
	return services->api;
}

void control_services_set_serving(struct control_services *services, bool is_serving)
{
	rp_health_set(services->health, is_serving);
}

uint64_t control_services_next_term(struct control_services *services)
{
	uint64_t term = services->env->conf->term + ++services->restarts;

	/* In Raft mode, responses carry the real term. */
	if (services->env->raft->kv)
		return services->env->raft->status->term;
	rp_api_set_term(services->api, term);
	return term;
}

static void services_reload(void *ctx, const struct rp_conf *next)
{
	struct control_services *services = ctx;

	if (!services->env->raft->kv)
		rp_api_set_term(services->api, next->term + services->restarts);
	rp_api_set_progress_interval(services->api, progress_interval_ns(next));
	rp_api_set_token_ttl(services->api, next->auth.token_ttl_s * RP_NS_PER_S);
}

/* The listeners component has already destroyed the server, because open calls use the services. */
static void services_fini(void *ctx)
{
	struct control_services *services = ctx;

	rp_gateway_destroy(services->gateway);
	rp_health_destroy(services->health);
	rp_reflection_destroy(services->reflection);
	rp_api_destroy(services->api);
}

struct control_services *control_services_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_services, env);
}

const struct control_component control_services_component = {
	.name = "services",
	.init = services_init,
	.reload = services_reload,
	.fini = services_fini,
};

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creates the gRPC server and its services; see grpc_services.h.
 */

#include <errno.h>

#include <services.h>

#include <api/gateway/gateway.h>
#include <api/gateway/health.h>
#include <api/gateway/reflection.h>
#include <node/control/control_priv.h>
#include <node/control/core/resource_limits.h>
#include <node/control/clients/peer_service.h>

static uint64_t progress_interval_ns(const struct rp_conf *conf)
{
	uint64_t ns = conf->watch_progress_notify_interval;

	return ns > 0 ? RP_MAX(ns, RP_CONF_PROGRESS_MIN_NS) : 0;
}

static int services_init(struct rp_control *ctl, struct control_error *error)
{
	struct rp_grpc_server_config server = rp_grpc_server_config_default();
	struct rp_api_config etcd = {
		.kv = control_keys(ctl),
		.backend = &ctl->etcd_backend.ops,
		.cluster_id = ctl->cluster_id,
		.member_id = ctl->config.self.node,
		.raft_term = ctl->conf->term,
		.request_bytes_max = (uint32_t)ctl->conf->max_request_bytes,
		.progress_interval_ns = progress_interval_ns(ctl->conf),
	};

	etcd.token = (enum rp_api_token)ctl->conf->auth.token;
	etcd.token_ttl_ns = ctl->conf->auth.token_ttl_s * RP_NS_PER_S;
	etcd.bcrypt_cost = ctl->conf->auth.bcrypt_cost;
	etcd.jwt_private_key = ctl->conf->auth.jwt_private_key;
	etcd.jwt_public_key = ctl->conf->auth.jwt_public_key;
	etcd.client_cert_auth = ctl->conf->tls.client_cert_auth;
	/* Do not limit the rate of pings, because peers send one every links.heartbeat_ms. */
	server.http.client_ping_min_ns = 0;
	server.http.keepalive_idle_ns = ctl->conf->keepalive.idle_s * RP_NS_PER_S;
	server.http.keepalive_timeout_ns = ctl->conf->keepalive.timeout_s * RP_NS_PER_S;
	server.http.ping_interval_ns = ctl->conf->keepalive.ping_interval_s * RP_NS_PER_S;
	server.http.ping_timeout_ns = ctl->conf->keepalive.ping_timeout_s * RP_NS_PER_S;
	server.accept_gzip = true;
	server.http.limits = control_limits_of(ctl->conf);
	ctl->server = rp_grpc_server_new(ctl->loop, &server);
	if (!ctl->server)
		return -errno;
	control_limits_allow_browsers(ctl->server, ctl->conf);
	etcd.server = ctl->server;
	ctl->services.peer_backend = control_peer_service_backend(ctl);
	control_etcd_backend(ctl, &ctl->etcd_backend.ops);
	ctl->api = rp_api_create(&etcd);
	if (!ctl->api)
		return -errno;
	rp_auth_set_mailbox(rp_api_auth(ctl->api), &ctl->mailbox);
	ctl->services.health = rp_health_new(ctl->server);
	ctl->services.reflection = rp_reflection_new(ctl->server);
	ctl->services.gateway = rp_gateway_new(ctl->server, rp_proto_services);
	if (!ctl->services.health || !ctl->services.reflection || !ctl->services.gateway)
		return -errno;
	return 0;
}

uint64_t control_services_next_term(struct rp_control *ctl)
{
	uint64_t term = ctl->conf->term + ++ctl->services.restarts;

	/* In Raft mode, responses carry the real term. */
	if (ctl->raft.kv)
		return ctl->raft.status->term;
	rp_api_set_term(ctl->api, term);
	return term;
}

static void services_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	if (!ctl->raft.kv)
		rp_api_set_term(ctl->api, next->term + ctl->services.restarts);
	rp_api_set_progress_interval(ctl->api, progress_interval_ns(next));
	rp_api_set_token_ttl(ctl->api, next->auth.token_ttl_s * RP_NS_PER_S);
}

/* The listeners component has already destroyed the server, because open calls use the services. */
static void services_fini(struct rp_control *ctl)
{
	rp_gateway_destroy(ctl->services.gateway);
	rp_health_destroy(ctl->services.health);
	rp_reflection_destroy(ctl->services.reflection);
	rp_api_destroy(ctl->api);
}

const struct control_component control_services_component = {
	.name = "services",
	.init = services_init,
	.reload = services_reload,
	.fini = services_fini,
};

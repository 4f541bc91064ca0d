/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The gRPC server object: a method table on top of an HTTP server. Listeners, connections and
 * limits belong to the HTTP server, so most functions here only forward to api/http/server.h.
 */

#include <errno.h>
#include <stdlib.h>

#include "server_priv.h"

struct rp_grpc_server_config rp_grpc_server_config_default(void)
{
	return (struct rp_grpc_server_config){.http = rp_http_config_default()};
}

struct rp_grpc_server *rp_grpc_server_new(
	struct rp_loop *loop, const struct rp_grpc_server_config *config)
{
	struct rp_grpc_server *server = calloc(1, sizeof(*server));
	struct rp_grpc_server *shared = config->shares_limits_with;

	if (!server)
		return NULL;
	server->accept_gzip = config->accept_gzip;
	rp_list_init(&server->methods);
	server->http = http_server_new(
		loop, &config->http, shared ? shared->http : NULL, &grpc_protocol, server);
	if (!server->http) {
		free(server);
		return NULL;
	}
	return server;
}

void rp_grpc_server_destroy(struct rp_grpc_server *server)
{
	if (!server)
		return;
	/* Closing the connections cancels calls, which still use the method table. */
	http_server_destroy(server->http);
	grpc_unpacker_destroy(server->unpacker);
	grpc_server_methods_free(server);
	free(server);
}

struct rp_grpc_server_stats rp_grpc_server_stats(const struct rp_grpc_server *server)
{
	const struct http_stats *http = &server->http->stats;
	struct rp_grpc_server_stats stats = server->stats;

#define X(name) stats.name += http->name;
	HTTP_STATS(X)
#undef X
	stats.calls_open += http->streams_open;
	stats.calls_refused_header += http->requests_malformed;
	stats.client_memory_bytes = http_accounts_bytes(server->http->accounts);
	return stats;
}

void rp_grpc_server_list_users(
	const struct rp_grpc_server *server, struct rp_client_usage_list *list)
{
	http_accounts_list(server->http->accounts, list);
}

void rp_grpc_server_set_tracer(struct rp_grpc_server *server, rp_grpc_trace_fn fn, void *ctx)
{
	server->trace = fn;
	server->trace_ctx = ctx;
}

void rp_grpc_server_set_limits(struct rp_grpc_server *server, const struct rp_http_limits *limits)
{
	http_server_set_limits(server->http, limits);
}

int rp_grpc_server_allow_browsers(struct rp_grpc_server *server, const char *const *origins,
	size_t origin_count, const char *const *hosts, size_t host_count)
{
	return http_server_allow_browsers(server->http, origins, origin_count, hosts, host_count);
}

int rp_grpc_server_add_http(
	struct rp_grpc_server *server, const struct rp_http_handler *handlers, size_t count)
{
	return http_server_add_handlers(server->http, handlers, count);
}

int rp_grpc_server_listen(struct rp_grpc_server *server, const char *address,
	struct rp_tls_config *tls, uint16_t *port)
{
	return http_server_listen(server->http, address, tls, port);
}

void rp_grpc_server_set_tls(struct rp_grpc_server *server, int listener, struct rp_tls_config *tls)
{
	http_server_set_tls(server->http, listener, tls);
}

void rp_grpc_server_trust_listener(struct rp_grpc_server *server, int listener)
{
	http_server_trust_listener(server->http, listener);
}

int rp_grpc_server_reserve_for_peers(struct rp_grpc_server *server, int listener)
{
	if (listener >= 64)
		return -E2BIG;
	server->http->peer_listeners |= 1ull << listener;
	return 0;
}

void rp_grpc_server_turn_away(struct rp_grpc_server *server, bool turns_away)
{
	http_server_turn_away(server->http, turns_away);
}

void rp_grpc_server_close_listeners(struct rp_grpc_server *server)
{
	http_server_close_listeners(server->http);
}

int rp_grpc_server_attach(struct rp_grpc_server *server, int fd, struct rp_tls_config *tls)
{
	return http_server_attach(server->http, fd, tls);
}

void rp_grpc_server_drain(struct rp_grpc_server *server, uint64_t grace_ns, const char *text)
{
	http_server_drain(server->http, grace_ns, text);
}

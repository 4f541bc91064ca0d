/* SPDX-License-Identifier: Apache-2.0 */

/* Creates, drains and destroys the HTTP server. server.h has an overview of the folder. */

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "handshake_priv.h"
#include "http_priv.h"

/* After the grace period of a drain, connections have this long to write their last output. */
#define SERVER_FINAL_FLUSH_NS RP_NS_PER_S

struct rp_http_config rp_http_config_default(void)
{
	return (struct rp_http_config){
		.limits =
			{
				.connections = 10000,
				.streams = 10000,
				.header_bytes = 64u << 10,
				.message_bytes = 2u << 20,
				.http_body_bytes = 4u << 20,
				.stream_window_bytes = 1u << 20,
				.conn_window_bytes = 16u << 20,
				.conn_in_bytes = 256u << 20,
				.memory_bytes = 512u << 20,
				.call_out_bytes = 4u << 20,
				.conn_out_bytes = 128u << 20,
				.stream_resets_burst = 100000,
				.stream_resets_rate = 10000,
			},
		.keepalive_idle_ns = 4 * RP_NS_PER_S,
		.keepalive_timeout_ns = 8 * RP_NS_PER_S,
		.ping_timeout_ns = 20 * RP_NS_PER_S,
		.client_ping_min_ns = RP_NS_PER_S,
		.handshake_timeout_ns = 10 * RP_NS_PER_S,
	};
}

/*
 * Aborts the remaining calls when the grace period ends. Fires once more to destroy the remaining
 * connections.
 */
static void server_on_drain_timer(void *ctx)
{
	struct http_server *server = ctx;
	struct rp_list *n, *t;

	if (!server->stopped) {
		server->stopped = true;
		rp_list_foreach_safe (n, t, &server->conns)
			http_conn_stop(rp_list_entry(n, struct rp_http_conn, node));
		rp_loop_timer_in(server->loop, &server->drain_timer, SERVER_FINAL_FLUSH_NS);
		return;
	}
	rp_list_foreach_safe (n, t, &server->conns)
		http_conn_destroy(rp_list_entry(n, struct rp_http_conn, node), HTTP_CLOSED_STOPPED);
}

struct http_server *http_server_new(struct rp_loop *loop, const struct rp_http_config *config,
	struct http_server *shares_limits_with, const struct http_protocol *protocol,
	void *protocol_ctx)
{
	struct http_server *server = calloc(1, sizeof(*server));

	if (!server)
		return NULL;
	server->accounts = shares_limits_with ? http_accounts_ref(shares_limits_with->accounts)
					      : http_accounts_new(loop, http_conn_evict);
	if (!server->accounts) {
		free(server);
		return NULL;
	}
	server->loop = loop;
	server->protocol = protocol;
	server->protocol_ctx = protocol_ctx;
	server->shares_limits = shares_limits_with != NULL;
	server->config = *config;
	http_server_set_limits(server, &config->limits);
	rp_list_init(&server->conns);
	rp_loop_timer_setup(&server->drain_timer, server_on_drain_timer, server);
	return server;
}

void http_server_set_limits(struct http_server *server, const struct rp_http_limits *limits)
{
	server->config.limits = *limits;
	if (!server->shares_limits)
		http_accounts_set_limits(
			server->accounts, limits->connections, limits->memory_bytes);
}

void http_server_destroy(struct http_server *server)
{
	if (!server)
		return;
	http_server_close_listeners(server);
	while (!rp_list_empty(&server->conns))
		http_conn_destroy(rp_list_entry(server->conns.next, struct rp_http_conn, node),
			HTTP_CLOSED_STOPPED);
	http_handshakes_destroy(server->handshakes);
	rp_loop_timer_cancel(&server->drain_timer);
	for (int i = 0; i < server->listener_count; i++)
		free(server->listeners[i]);
	free(server->listeners);
	http_browser_free(server);
	http_accounts_unref(server->accounts);
	free(server->handlers);
	free(server->drain_text);
	free(server);
}

int http_server_attach(struct http_server *server, int fd, struct rp_tls_config *tls)
{
	struct http_addr peer = {.length = sizeof(peer.sa)};

	if (getpeername(fd, (struct sockaddr *)&peer.sa, &peer.length) < 0) {
		int error = -errno;

		close(fd);
		return error;
	}
	return http_conn_new(server, fd, &peer, -1, false, tls);
}

void http_server_turn_away(struct http_server *server, bool turns_away)
{
	struct rp_list *n;

	if (turns_away == server->turns_away)
		return;
	server->turns_away = turns_away;
	rp_list_foreach (n, &server->conns) {
		struct rp_http_conn *conn = rp_list_entry(n, struct rp_http_conn, node);

		if (conn->mode == HTTP_CONN_HTTP2)
			http2_review_admission(conn);
	}
}

void http_server_drain(struct http_server *server, uint64_t grace_ns, const char *text)
{
	struct rp_list *n, *t;

	if (server->draining)
		return;
	server->draining = true;
	server->drain_text = strdup(text);
	http_server_close_listeners(server);
	rp_loop_timer_in(server->loop, &server->drain_timer, grace_ns);
	rp_list_foreach_safe (n, t, &server->conns)
		http_conn_drain(rp_list_entry(n, struct rp_http_conn, node));
}

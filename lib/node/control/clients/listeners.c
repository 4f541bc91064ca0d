/* SPDX-License-Identifier: Apache-2.0 */

/* Opens the listeners of listen_client_urls, admin_socket and listen_peer_urls. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <node/control/clients/listeners.h>

struct control_listeners {
	struct control_env *env;

	/** the numbers of the https listeners, which need new certificates on a change */
	int *client_tls;
	unsigned client_tls_count;
	uint64_t peer_tls;		  /**< bit mask of the https listeners for other members */
	uint16_t client_port;		  /**< the port of the first client listener */
	control_connect_fn connect_local; /**< may be NULL */
	void *connect_ctx;
};

int control_listeners_open_for_peers(struct control_listeners *l, char *error, size_t error_size)
{
	const char *wildcard_host = l->env->config.wildcard_host;
	struct rp_conf_endpoint e;
	char address[300];

	for (unsigned i = 0; rp_conf_peer_listener(l->env->conf, i, &e); i++) {
		int listener, rc;

		if (wildcard_host && strcmp(e.host, wildcard_host) == 0)
			e.host[0] = '\0';
		rp_conf_endpoint_format(&e, address, sizeof(address));
		listener = rp_grpc_server_listen(control_server(l->env->services), address,
			e.tls ? control_tls_current(l->env->tls)->peer_server : NULL, NULL);
		rc = listener < 0 ? listener
				  : rp_grpc_server_reserve_for_peers(
					    control_server(l->env->services), listener);
		if (rc < 0) {
			snprintf(error, error_size, "listen_peer_urls: cannot listen on %s: %s",
				address, strerror(-rc));
			return rc;
		}
		l->peer_tls |= (uint64_t)e.tls << listener;
	}
	return 0;
}

int control_listeners_open(
	struct control_listeners *l, struct rp_admin *admin, char *error, size_t error_size)
{
	const struct rp_conf_list *urls = &l->env->conf->listen_client_urls;

	for (unsigned i = 0; i < urls->count; i++) {
		struct rp_conf_endpoint e;
		char address[300];
		uint16_t port;
		int rc;

		rp_conf_endpoint_parse(urls->items[i], 2379, &e);
		if (e.is_unix)
			snprintf(address, sizeof(address), "unix:%s", e.host);
		else
			rp_conf_endpoint_format(&e, address, sizeof(address));
		rc = rp_grpc_server_listen(control_server(l->env->services), address,
			e.tls ? control_tls_current(l->env->tls)->server : NULL, &port);
		if (rc < 0) {
			snprintf(error, error_size, "listen_client_urls: cannot listen on %s: %s",
				address, strerror(-rc));
			return rc;
		}
		if (e.tls)
			l->client_tls[l->client_tls_count++] = rc;
		if (i == 0)
			l->client_port = port;
	}
	if (l->env->conf->admin_socket[0] != '\0') {
		char address[300];
		mode_t mask;
		int rc;

		snprintf(address, sizeof(address), "unix:%s", l->env->conf->admin_socket);
		/* Whoever can connect is an administrator, so other accounts never get access. */
		mask = umask(0007);
		umask(mask | 0007);
		rc = rp_grpc_server_listen(control_server(l->env->services), address, NULL, NULL);
		umask(mask);
		if (rc < 0) {
			snprintf(error, error_size, "admin_socket: cannot listen on %s: %s",
				address, strerror(-rc));
			return rc;
		}
		rp_admin_trust_listener(admin, rc);
		rp_auth_trust_listener(rp_api_auth(control_api(l->env->services)), rc);
		rp_grpc_server_trust_listener(control_server(l->env->services), rc);
	}
	return 0;
}

void control_listeners_serve_local(struct control_listeners *l, control_connect_fn fn, void *ctx)
{
	l->connect_local = fn;
	l->connect_ctx = ctx;
}

int control_listeners_connect_local(struct control_listeners *l, const char *main_queue)
{
	return l->connect_local ? l->connect_local(l->connect_ctx, main_queue) : -ENOTSUP;
}

uint16_t control_listeners_client_port(const struct control_listeners *l)
{
	return l->client_port;
}

void control_listeners_set_tls(struct control_listeners *l, const struct control_tls_set *set)
{
	for (unsigned i = 0; i < l->client_tls_count; i++)
		rp_grpc_server_set_tls(
			control_server(l->env->services), l->client_tls[i], set->server);
	for (int i = 0; i < 64; i++)
		if (l->peer_tls >> i & 1)
			rp_grpc_server_set_tls(
				control_server(l->env->services), i, set->peer_server);
}

static int listeners_init(void *ctx, struct control_error *error)
{
	struct control_listeners *l = ctx;

	l->client_tls = calloc(l->env->conf->listen_client_urls.count + 1, sizeof(int));
	return l->client_tls ? 0 : -ENOMEM;
}

static void listeners_fini(void *ctx)
{
	struct control_listeners *l = ctx;

	rp_grpc_server_destroy(control_server(l->env->services));
	free(l->client_tls);
}

struct control_listeners *control_listeners_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_listeners, env);
}

const struct control_component control_listeners_component = {
	.name = "listeners",
	.init = listeners_init,
	.fini = listeners_fini,
};

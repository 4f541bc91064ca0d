/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Opens the listeners of listen_client_urls, admin_socket, shm.socket, nats.listen and
 * metrics.listen.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <node/control/control_priv.h>
#include <node/control/clients/nats.h>
#include <node/control/clients/shared_memory.h>

/* Opens the listeners of Raft mode, which serve only the other members. */
static int listen_for_peers(struct rp_control *ctl, char *error, size_t error_size)
{
	struct rp_conf_endpoint e;
	char address[300];

	for (unsigned i = 0; rp_conf_peer_listener(ctl->conf, i, &e); i++) {
		int listener, rc;

		rp_conf_endpoint_format(&e, address, sizeof(address));
		listener = rp_grpc_server_listen(
			ctl->server, address, e.tls ? ctl->tls.peer_server : NULL, NULL);
		rc = listener < 0 ? listener
				  : rp_grpc_server_reserve_for_peers(ctl->server, listener);
		if (rc < 0) {
			snprintf(error, error_size, "listen_peer_urls: cannot listen on %s: %s",
				address, strerror(-rc));
			return rc;
		}
		ctl->listeners.peer_tls |= (uint64_t)e.tls << listener;
	}
	return 0;
}

int rp_control_listen(struct rp_control *ctl, char *error, size_t error_size)
{
	const struct rp_conf_list *urls = &ctl->conf->listen_client_urls;
	int status;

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
		rc = rp_grpc_server_listen(
			ctl->server, address, e.tls ? ctl->tls.server : NULL, &port);
		if (rc < 0) {
			snprintf(error, error_size, "listen_client_urls: cannot listen on %s: %s",
				address, strerror(-rc));
			return rc;
		}
		if (e.tls)
			ctl->listeners.tls[ctl->listeners.tls_count++] = rc;
		if (i == 0)
			ctl->listeners.client_port = port;
	}
	if (ctl->conf->admin_socket[0] != '\0') {
		char address[300];
		mode_t mask;
		int rc;

		snprintf(address, sizeof(address), "unix:%s", ctl->conf->admin_socket);
		/* Whoever can connect is an administrator, so other accounts never get access. */
		mask = umask(0007);
		umask(mask | 0007);
		rc = rp_grpc_server_listen(ctl->server, address, NULL, NULL);
		umask(mask);
		if (rc < 0) {
			snprintf(error, error_size, "admin_socket: cannot listen on %s: %s",
				address, strerror(-rc));
			return rc;
		}
		rp_admin_trust_listener(ctl->admin, rc);
		rp_grpc_server_trust_listener(ctl->server, rc);
	}
	if (control_shm_listen(ctl, error, error_size) != 0)
		return -EADDRNOTAVAIL;
	status = listen_for_peers(ctl, error, error_size);
	if (status == 0)
		status = control_nats_listen(ctl, error, error_size);
	return status != 0 ? status : control_prometheus_listen(ctl, error, error_size);
}

uint16_t rp_control_client_port(const struct rp_control *ctl)
{
	return ctl->listeners.client_port;
}

static int listeners_init(struct rp_control *ctl, struct control_error *error)
{
	ctl->listeners.tls = calloc(ctl->conf->listen_client_urls.count + 1, sizeof(int));
	return ctl->listeners.tls ? 0 : -ENOMEM;
}

static void listeners_fini(struct rp_control *ctl)
{
	rp_grpc_server_destroy(ctl->server);
	free(ctl->listeners.tls);
}

const struct control_component control_listeners_component = {
	.name = "listeners",
	.init = listeners_init,
	.fini = listeners_fini,
};

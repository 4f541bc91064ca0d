/* SPDX-License-Identifier: Apache-2.0 */

/* Loads the TLS certificates and replaces them while the node runs; see tls.h. */

#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>

#include <base/util/fnv.h>
#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <api/http/credentials.h>

/*
 * Returns a hash of the modification time, size and inode of each file. Replacing a file changes
 * the hash.
 */
static uint64_t stamp_of(const struct rp_conf *c)
{
	const char *paths[] = {c->tls.cert_file, c->tls.key_file, c->tls.ca_file, c->tls.crl_file,
		c->tls.peer_cert_file, c->tls.peer_key_file, c->tls.peer_ca_file};
	uint64_t h = RP_FNV1A_BASIS;

	for (size_t i = 0; i < RP_ARRAY_SIZE(paths); i++) {
		struct stat st = {0};
		uint64_t parts[4];

		if (paths[i][0] != '\0' && stat(paths[i], &st) < 0)
			st.st_size = -1;
		parts[0] = (uint64_t)st.st_mtim.tv_sec;
		parts[1] = (uint64_t)st.st_mtim.tv_nsec;
		parts[2] = (uint64_t)st.st_size;
		parts[3] = (uint64_t)st.st_ino;
		h = rp_fnv1a(h, parts, sizeof(parts));
	}
	return h;
}

struct rp_tls_config *control_tls_server(const struct rp_conf *c,
	const struct rp_tls_library *library, char *error, size_t error_size)
{
	struct rp_http_tls_files server_files = {
		.library = library,
		.cert = c->tls.cert_file,
		.key = c->tls.key_file,
		.ca = c->tls.ca_file,
		.crl = c->tls.crl_file,
		/* As in etcd, configuring a CA for clients makes client certificates mandatory. */
		.require_client_cert = c->tls.client_cert_auth || c->tls.ca_file[0] != '\0',
	};
	const char **suites = calloc(c->tls.cipher_suites.count + 1, sizeof(*suites));
	struct rp_tls_config *config;

	RP_ASSERT(suites != NULL);
	for (unsigned i = 0; i < c->tls.cipher_suites.count; i++)
		suites[i] = c->tls.cipher_suites.items[i];
	if (c->tls.cipher_suites.count > 0)
		server_files.suites = suites;
	config = rp_http_tls_server(&server_files, error, error_size);
	free(suites);
	return config;
}

int control_tls_load(const struct rp_conf *c, uint32_t link_shards, struct control_tls *tls,
	char *error, size_t error_size)
{
	struct rp_http_tls_files peer_files = {
		.cert = c->tls.peer_cert_file,
		.key = c->tls.peer_key_file,
		.ca = c->tls.peer_ca_file,
		.crl = c->tls.crl_file,
		.between_nodes = true,
	};
	struct rp_conf_endpoint e;

	*tls = (struct control_tls){.stamp = stamp_of(c)};
	if (rp_conf_has_https_client_url(c) || c->nats.tls) {
		tls->server = control_tls_server(c, &rp_tls_mbedtls, error, error_size);
		if (!tls->server)
			return -EINVAL;
	}
	if (c->tls.peer_ca_file[0] != '\0') {
		tls->peer = rp_http_tls_client(&peer_files, error, error_size);
		if (!tls->peer) {
			control_tls_free(tls);
			return -EINVAL;
		}
	}
	for (unsigned i = 0; !tls->peer_server && rp_conf_peer_listener(c, i, &e); i++) {
		peer_files.require_client_cert = true;
		if (e.tls &&
			!(tls->peer_server = rp_http_tls_server(&peer_files, error, error_size))) {
			control_tls_free(tls);
			return -EINVAL;
		}
	}
	if (rp_control_link_tls_load(c, link_shards, &tls->links, error, error_size) != 0) {
		control_tls_free(tls);
		return -EINVAL;
	}
	return 0;
}

void control_tls_free(struct control_tls *tls)
{
	rp_tls_config_unref(tls->server);
	rp_tls_config_unref(tls->peer);
	rp_tls_config_unref(tls->peer_server);
	rp_control_link_tls_free(&tls->links);
	tls->server = tls->peer = tls->peer_server = NULL;
}

void control_tls_use(struct rp_control *ctl, const struct control_tls *tls)
{
	for (unsigned i = 0; i < ctl->listeners.tls_count; i++)
		rp_grpc_server_set_tls(ctl->server, ctl->listeners.tls[i], tls->server);
	for (int i = 0; i < 64; i++)
		if (ctl->listeners.peer_tls >> i & 1)
			rp_grpc_server_set_tls(ctl->server, i, tls->peer_server);
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (ctl->peers.slots[i] && ctl->peers.slots[i]->channel)
			rp_grpc_channel_set_tls(ctl->peers.slots[i]->channel, tls->peer);
	control_tls_free(&ctl->tls);
	ctl->tls = *tls;
	for (uint32_t s = 0; s < ctl->config.self.shards; s++)
		if (tls->links.client[s])
			rp_broker_set_link_tls(
				ctl->broker, s, tls->links.client[s], tls->links.server[s]);
	ctl->tls.links = (struct rp_control_link_tls){0};
}

void control_tls_check(struct rp_control *ctl)
{
	struct control_tls tls;
	char error[256] = "";

	if ((!ctl->tls.server && !ctl->tls.peer) || stamp_of(ctl->conf) == ctl->tls.stamp)
		return;
	if (control_tls_load(ctl->conf, ctl->config.self.shards, &tls, error, sizeof(error)) == 0) {
		control_tls_use(ctl, &tls);
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "certificates reloaded");
		return;
	}
	/* Remember the stamp, so that the error is not logged again until the files change. */
	ctl->tls.stamp = tls.stamp;
	RP_LOG(RP_LOG_NODE, RP_LOG_ERROR,
		"cannot reload the certificates, so the old ones stay in use: %s", error);
}

static int tls_init(struct rp_control *ctl, struct control_error *error)
{
	/* The shards received the certificates for links when they were created. */
	return control_tls_load(ctl->conf, 0, &ctl->tls, error->text, error->size);
}

static void tls_fini(struct rp_control *ctl)
{
	control_tls_free(&ctl->tls);
}

const struct control_component control_tls_component = {
	.name = "tls",
	.init = tls_init,
	.fini = tls_fini,
};

/* SPDX-License-Identifier: Apache-2.0 */

/* Loads the TLS certificates and replaces them while the node runs; see tls.h. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <base/loop/background.h>
#include <base/tls/tls.h>
#include <base/util/fnv.h>
#include <base/util/log.h>
#include <api/http/credentials.h>
#include <node/control/security/file_probe.h>
#include <node/control/security/tls.h>

#define FILE_COUNT 7

struct control_tls {
	struct control_env *env;
	void (*on_change)(void *ctx, const struct control_tls_set *set);
	void *ctx;

	struct control_tls_set current;
	struct rp_background *scan; /**< NULL unless a thread is looking for changed files */
};

/** The paths of all files of the section tls. An unused path is "". */
struct paths {
	const char *at[FILE_COUNT];
};

/** A search for changed files, which runs on a thread of its own. */
struct scan {
	struct control_tls *tls;
	struct paths paths; /**< copies, because a reload may free the configuration */
	uint64_t old_stamp, new_stamp;
};

static struct paths paths_of(const struct rp_conf *c)
{
	return (struct paths){{c->tls.cert_file, c->tls.key_file, c->tls.ca_file, c->tls.crl_file,
		c->tls.peer_cert_file, c->tls.peer_key_file, c->tls.peer_ca_file}};
}

/*
 * Returns a hash of the modification time, size and inode of each file. Replacing a file changes
 * the hash.
 */
static uint64_t stamp_of(const struct paths *paths)
{
	uint64_t h = RP_FNV1A_BASIS;

	for (size_t i = 0; i < FILE_COUNT; i++) {
		struct stat st = {0};
		uint64_t parts[4];

		if (paths->at[i][0] != '\0' && stat(paths->at[i], &st) < 0)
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
		/* A CA for clients makes client certificates mandatory, as in etcd. */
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

int control_tls_load(const struct rp_conf *c, uint32_t link_shards, struct control_tls_set *set,
	char *error, size_t error_size)
{
	struct rp_http_tls_files peer_files = {
		.cert = c->tls.peer_cert_file,
		.key = c->tls.peer_key_file,
		.ca = c->tls.peer_ca_file,
		.crl = c->tls.crl_file,
		.between_nodes = true,
	};
	const struct paths paths = paths_of(c);
	struct rp_conf_endpoint e;

	*set = (struct control_tls_set){.stamp = stamp_of(&paths)};
	for (size_t i = 0; i < FILE_COUNT; i++) {
		if (control_file_is_fifo(paths.at[i])) {
			snprintf(error, error_size, "%s is a FIFO, expected a regular file",
				paths.at[i]);
			return -EINVAL;
		}
	}
	if (rp_conf_has_https_client_url(c) || c->nats.tls) {
		set->server = control_tls_server(c, rp_tls_control, error, error_size);
		if (!set->server)
			return -EINVAL;
	}
	if (c->tls.peer_ca_file[0] != '\0') {
		set->peer = rp_http_tls_client(&peer_files, error, error_size);
		if (!set->peer) {
			control_tls_free(set);
			return -EINVAL;
		}
	}
	for (unsigned i = 0; !set->peer_server && rp_conf_peer_listener(c, i, &e); i++) {
		peer_files.require_client_cert = true;
		if (e.tls &&
			!(set->peer_server = rp_http_tls_server(&peer_files, error, error_size))) {
			control_tls_free(set);
			return -EINVAL;
		}
	}
	if (rp_control_link_tls_load(c, link_shards, &set->links, error, error_size) != 0) {
		control_tls_free(set);
		return -EINVAL;
	}
	return 0;
}

void control_tls_free(struct control_tls_set *set)
{
	rp_tls_config_unref(set->server);
	rp_tls_config_unref(set->peer);
	rp_tls_config_unref(set->peer_server);
	rp_control_link_tls_free(&set->links);
	set->server = set->peer = set->peer_server = NULL;
}

const struct control_tls_set *control_tls_current(const struct control_tls *tls)
{
	return &tls->current;
}

void control_tls_use(struct control_tls *tls, const struct control_tls_set *set)
{
	tls->on_change(tls->ctx, set);
	control_tls_free(&tls->current);
	tls->current = *set;
	for (uint32_t s = 0; s < tls->env->config.self.shards; s++)
		if (set->links.client[s])
			rp_queue_proxy_set_link_tls(control_queue_proxy(tls->env->host), s,
				set->links.client[s], set->links.server[s]);
	tls->current.links = (struct rp_control_link_tls){0};
}

static void reload_files(struct control_tls *tls)
{
	struct control_tls_set set;
	char error[256] = "";

	if (control_tls_load(tls->env->conf, tls->env->config.self.shards, &set, error,
		    sizeof(error)) == 0) {
		control_tls_use(tls, &set);
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "certificates reloaded");
		return;
	}
	/* Remember the stamp, so that the error is not logged again until the files change. */
	tls->current.stamp = set.stamp;
	RP_LOG(RP_LOG_NODE, RP_LOG_ERROR,
		"cannot reload the certificates, so the old ones stay in use: %s", error);
}

/* Reads changed files once, so that the control thread does not wait for a file that hangs. */
static void scan_run(void *ctx)
{
	struct scan *scan = ctx;

	scan->new_stamp = stamp_of(&scan->paths);
	if (scan->new_stamp == scan->old_stamp)
		return;
	for (size_t i = 0; i < FILE_COUNT; i++)
		control_file_probe(scan->paths.at[i]);
}

static void scan_done(void *ctx)
{
	struct scan *scan = ctx;
	struct control_tls *tls = scan->tls;
	bool is_outdated = scan->old_stamp != tls->current.stamp;

	tls->scan = NULL;
	if (!is_outdated && scan->new_stamp != scan->old_stamp)
		reload_files(tls);
}

static void scan_release(void *ctx)
{
	struct scan *scan = ctx;

	for (size_t i = 0; i < FILE_COUNT; i++)
		free((void *)scan->paths.at[i]);
	free(scan);
}

void control_tls_check(struct control_tls *tls)
{
	static const struct rp_background_ops ops = {scan_run, scan_done, scan_release};
	const struct paths paths = paths_of(tls->env->conf);
	struct scan *scan;

	if (tls->scan || (!tls->current.server && !tls->current.peer))
		return;
	scan = rp_zalloc(sizeof(*scan));
	*scan = (struct scan){.tls = tls, .old_stamp = tls->current.stamp};
	for (size_t i = 0; i < FILE_COUNT; i++)
		scan->paths.at[i] = strcpy(rp_malloc(strlen(paths.at[i]) + 1), paths.at[i]);
	tls->scan = rp_background_start(tls->env->loop, &ops, scan);
}

static int tls_init(void *ctx, struct control_error *error)
{
	struct control_tls *tls = ctx;

	/* The shards received the certificates for links when they were created. */
	return control_tls_load(tls->env->conf, 0, &tls->current, error->text, error->size);
}

static void tls_fini(void *ctx)
{
	struct control_tls *tls = ctx;

	rp_background_abandon(tls->scan);
	control_tls_free(&tls->current);
}

struct control_tls *control_tls_create(struct control_env *env,
	void (*on_change)(void *ctx, const struct control_tls_set *set), void *ctx)
{
	return CONTROL_NEW(struct control_tls, env, on_change, ctx);
}

const struct control_component control_tls_component = {
	.name = "tls",
	.init = tls_init,
	.fini = tls_fini,
};

/* ---- The certificates of the links ---- */

void rp_control_link_tls_free(struct rp_control_link_tls *tls)
{
	for (uint32_t s = 0; s < RP_SHARDS_MAX; s++) {
		rp_tls_config_unref(tls->client[s]);
		rp_tls_config_unref(tls->server[s]);
	}
	*tls = (struct rp_control_link_tls){0};
}

int rp_control_link_tls_load(const struct rp_conf *conf, uint32_t shards,
	struct rp_control_link_tls *tls, char *error, size_t error_size)
{
	const struct rp_http_tls_files files = {
		.library = &rp_tls_openssl,
		.cert = conf->tls.peer_cert_file,
		.key = conf->tls.peer_key_file,
		.ca = conf->tls.peer_ca_file,
		.crl = conf->tls.crl_file,
		.between_nodes = true,
	};
	const struct rp_tls_params server = {.server = true, .require_peer_cert = true};
	char why[512];

	*tls = (struct rp_control_link_tls){0};
	for (uint32_t s = 0; conf->links.tls && s < shards; s++) {
		tls->client[s] =
			rp_http_tls_load(&files, (struct rp_tls_params){0}, why, sizeof(why));
		tls->server[s] = rp_http_tls_load(&files, server, why, sizeof(why));
		if (tls->client[s] && tls->server[s])
			continue;
		snprintf(
			error, error_size, "links.tls: cannot load the peer certificates: %s", why);
		rp_control_link_tls_free(tls);
		return -EINVAL;
	}
	return 0;
}

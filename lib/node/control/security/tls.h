/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The TLS certificates of the client listeners, the connections to peers, and the links.
 *
 * The node loads the certificates again on a reload, and whenever one of the files changes. New
 * connections use the new certificates, and open connections keep the old ones. An open
 * connection is closed if the other end's certificate has been revoked. The functions that take
 * the component run on the control thread, and the others on any thread.
 */

#include <base/tls/tls.h>
#include <node/control/core/queue_proxy_host.h>

/** One loaded set of certificates, keys and certificate authorities. */
struct control_tls_set {
	struct rp_tls_config *server; /**< for client listeners; NULL if none of them uses TLS */
	struct rp_tls_config *peer_server; /**< for listen_peer_urls; NULL unless a URL is https */
	struct rp_tls_config *peer; /**< for dialing peers; NULL without a CA file for peers */
	/** for the shards; empty once the shards own the references */
	struct rp_control_link_tls links;
	uint64_t stamp; /**< a hash of the files' metadata, to detect changes */
};

struct control_tls;

/**
 * Creates the component, as component.h describes.
 *
 * @param on_change Installs a new set on the listeners and on the connections to the peers.
 */
struct control_tls *control_tls_create(struct control_env *env,
	void (*on_change)(void *ctx, const struct control_tls_set *set), void *ctx);

/**
 * Loads the certificates that the node presents to clients.
 *
 * @param library rp_tls_openssl for a shard, or rp_tls_control for the control thread.
 * @return A configuration that the caller releases, or NULL with a message in `error`.
 */
struct rp_tls_config *control_tls_server(const struct rp_conf *conf,
	const struct rp_tls_library *library, char *error, size_t error_size);

/**
 * Loads the files that a configuration names.
 *
 * @param link_shards The number of shards that need a TLS configuration for links.
 * @return 0, or -EINVAL with a message in `error`. A failure leaves nothing to free.
 */
int control_tls_load(const struct rp_conf *conf, uint32_t link_shards, struct control_tls_set *set,
	char *error, size_t error_size);

/**
 * Releases the server, peer and link configurations in `set`, and sets the pointers to NULL. A
 * second call does nothing.
 */
void control_tls_free(struct control_tls_set *set);

/**
 * Installs a loaded set on the TLS listeners and the shards' links, and releases the previous set.
 * The function takes over the references in `set`, so the caller must not free the set.
 */
void control_tls_use(struct control_tls *tls, const struct control_tls_set *set);

/**
 * Starts to look for changed files on another thread, and later reloads the certificates if there
 * is one. The node logs invalid files and keeps the old set.
 */
void control_tls_check(struct control_tls *tls);

/** Loads the certificates at startup. */
extern const struct control_component control_tls_component;

/** Returns the set in force, whose contents change with the certificates. */
const struct control_tls_set *control_tls_current(const struct control_tls *tls);

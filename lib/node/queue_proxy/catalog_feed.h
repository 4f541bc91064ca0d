/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Carries the definitions from the keys of the store to the shards. See
 * lib/catalog/README.md.
 *
 * The feed parses changed keys into a catalog, and sends snapshots of that catalog in SET_CATALOG.
 * A shard reads a snapshot until the next one has been applied, so the feed frees a snapshot only
 * when every shard has answered a later one with CATALOG_APPLIED.
 *
 * The feed is sans-I/O, and runs on the control thread.
 */

#include <base/util/list.h>
#include <catalog/catalog.h>
#include <node/queue_proxy/queue_proxy.h>

/** The arguments of rp_catalog_feed_init(). The pointers must outlive the feed's use. */
struct rp_catalog_feed_config {
	struct rp_queue_proxy *queue_proxy;
	struct rp_catalog *catalog; /**< The catalog that the feed changes and publishes. */
	uint32_t shard_count;	    /**< 0 in tests without shards. */
	/** Adds the NATS options that have no effect to rp_definition.ignored. May be NULL. */
	void (*find_ignored)(struct rp_definition *d);
	/** Reports that `applied_version` has advanced. May be NULL. */
	void (*on_applied)(void *ctx);
	void *ctx;
};

/** The owner may read the two versions, which are values of rp_catalog.version. */
struct rp_catalog_feed {
	uint64_t sent_version;	  /**< The newest snapshot. */
	uint64_t applied_version; /**< The newest snapshot that all shards use. */

	struct rp_catalog_feed_config config;
	struct rp_list snapshots; /**< Those that a shard may still read, oldest first. */
};

/** Prepares a feed, and registers the feed with the queue proxy. */
void rp_catalog_feed_init(
	struct rp_catalog_feed *feed, const struct rp_catalog_feed_config *config);

/** Frees the snapshots, which no shard may read any more. */
void rp_catalog_feed_fini(struct rp_catalog_feed *feed);

/**
 * Applies the present state of a key below RP_CATALOG_PREFIX to the catalog. Invalid settings are
 * logged and ignored. A value that is no JSON object counts as a deletion.
 */
void rp_catalog_feed_follow(struct rp_catalog_feed *feed, const struct rp_kv_record *record);

/**
 * Sends the changes of the catalog to the shards, if there are any. Each shard applies the changes
 * before any message that the control thread sends later.
 *
 * @return True if a snapshot was sent. The caller then runs the queue proxy.
 */
bool rp_catalog_feed_publish(struct rp_catalog_feed *feed, struct rp_repl_now now);

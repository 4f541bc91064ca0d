/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Images: the complete contents of a replica's store as a sequence of bytes. A store that has
 * loaded an image behaves exactly like the store that the image was taken from.
 *
 * An image consists of a head and of items. The versions of visible keys appear in the order of
 * their revisions, except that versions below the compacted revision may appear in any order.
 */

#include <kv/mvcc/kv.h>

struct rp_kv_image;

/** Receives the next bytes of an image. */
typedef void (*rp_kv_image_sink_fn)(void *ctx, const void *data, size_t length);

/** A version of a visible or hidden key in an image. */
struct rp_kv_image_item {
	struct rp_span key, value;
	int64_t create_revision, mod_revision, version, lease;
	uint64_t node;
	bool deleted;
};

/**
 * Captures the contents of a store. The function takes references and copies no values.
 *
 * @param kv A store without short-history keys, for which rp_kv_compact_done() is true.
 * @return The image, which the store's thread frees with rp_kv_image_free(). Never NULL.
 */
struct rp_kv_image *rp_kv_image_take(struct rp_kv *kv);

/** Passes the bytes of an image to `sink`. Any thread may call this function. */
void rp_kv_image_write(const struct rp_kv_image *image, rp_kv_image_sink_fn sink, void *ctx);

/** Releases an image on the store's thread. Accepts NULL. */
void rp_kv_image_free(struct rp_kv_image *image);

/**
 * Writes the head of an image that does not come from a store.
 *
 * @param compacted The compacted revision, or -1.
 */
void rp_kv_image_write_head(
	int64_t revision, int64_t compacted, rp_kv_image_sink_fn sink, void *ctx);

/** Writes one item after the head. */
void rp_kv_image_write_item(
	const struct rp_kv_image_item *item, rp_kv_image_sink_fn sink, void *ctx);

/** Writes the item that describes a lease with the TTL `ttl_s`. */
void rp_kv_image_write_lease(int64_t id, int64_t ttl_s, rp_kv_image_sink_fn sink, void *ctx);

/** Returns true if rp_kv_image_load() would accept the bytes. */
bool rp_kv_image_is_valid(struct rp_span bytes);

/**
 * Replaces the contents of a store. Hooks see a deletion for each hidden key that the image lacks,
 * and then a put for each hidden key of the image. Watchers continue from their position in the new
 * history, or end if that position is compacted.
 *
 * @param bytes An image that is not older than the store.
 * @return 0, or -EINVAL if the image is malformed, in which case the store is unchanged.
 */
int rp_kv_image_load(struct rp_kv *kv, struct rp_span bytes);

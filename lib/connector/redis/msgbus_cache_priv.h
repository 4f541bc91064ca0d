/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * An LRU cache of forwarded messages, keyed by message id. The cache saves a Redis round trip when
 * one message has several destinations.
 *
 * All functions run on the thread of the event loop.
 */

#include <connector/redis/message.h>

struct msgbus_cache;

/**
 * Creates an empty cache for at most `entries_max` messages. The caller frees the cache with
 * msgbus_cache_free(). Never returns NULL.
 */
struct msgbus_cache *msgbus_cache_new(uint32_t entries_max);

/** Frees the cache and all messages. `c` may be NULL. */
void msgbus_cache_free(struct msgbus_cache *c);

/**
 * Looks up a message and marks the message as the most recently used.
 *
 * @return The message, valid until the cache changes, or NULL.
 */
const struct rp_msgbus_message *msgbus_cache_get(struct msgbus_cache *c, const char *id);

/** Stores a copy of a message, and evicts the least recently used messages if the cache is full. */
void msgbus_cache_put(struct msgbus_cache *c, const struct rp_msgbus_message *m);

/** Removes the message with this id, if the cache has the message. */
void msgbus_cache_remove(struct msgbus_cache *c, const char *id);

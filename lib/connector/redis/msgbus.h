/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The storage operations of an msgbus daemon, on top of the Redis client.
 *
 * An msgbus daemon routes messages between the programs of one host and other hosts. This module is
 * a library for writing such a daemon; ringpostd does not link the module. The module uses these
 * Redis keys:
 *
 *   msgbus.system.local     messages that local programs have sent
 *   msgbus.system.forward   "<id>.<destination>" for each copy to send to another host
 *   msgbus.system.reply     replies to send to other hosts
 *   msgbus.<command>        work for the local program that serves the command
 *   msgbus.backlog.<id>     the body of a forwarded message, until the message expires
 *   msgbus.sender.<id>      the header of that message, used to report the expiry
 *
 * The rules of client.h for threads and callbacks apply. Every function copies the message
 * argument. See docs/reference/redis-backend.md.
 */

#include <stdint.h>

#include <connector/redis/client.h>

struct rp_msgbus;

/** How long the backlog keeps a message that has no expiration. */
#define RP_MSGBUS_TTL_DEFAULT_MS 20000ull

struct rp_msgbus_config {
	uint32_t commands_max;	/**< length limit of a command's list; 0 means 500 */
	uint32_t cache_entries; /**< forwarded messages to cache; 0 means 1000 */
};

/**
 * Creates the msgbus state for a client. A client can have only one. This function does not fail.
 */
struct rp_msgbus *rp_msgbus_create(struct rp_redis *client, const struct rp_msgbus_config *config);

/**
 * Frees the msgbus state without calling pending callbacks. Destroy the client first, because the
 * client's readers and calls point into `bus`. `bus` may be NULL.
 */
void rp_msgbus_destroy(struct rp_msgbus *bus);

/**
 * Reads a forwarded message from the backlog. The result is RP_REDIS_NOT_FOUND if the id is unknown
 * or the message has expired.
 */
void rp_msgbus_get(struct rp_msgbus *bus, const char *id, rp_redis_done_fn done, void *ctx);

/**
 * Appends a message to the list of the message's command. If the list then exceeds `commands_max`,
 * the oldest entries are dropped. An expired message is refused with RP_REDIS_EXPIRED.
 */
void rp_msgbus_run(
	struct rp_msgbus *bus, const struct rp_msgbus_message *m, rp_redis_done_fn done, void *ctx);

/**
 * Stores a message in the backlog until the message expires, and appends one entry for each
 * destination to the forward list. The writes are atomic. An expired message is refused with
 * RP_REDIS_EXPIRED.
 */
void rp_msgbus_forward(
	struct rp_msgbus *bus, const struct rp_msgbus_message *m, rp_redis_done_fn done, void *ctx);

/**
 * Appends a message to the list that the `reply` field names. A message without an id or a reply
 * list is refused with RP_REDIS_INVALID.
 */
void rp_msgbus_reply(
	struct rp_msgbus *bus, const struct rp_msgbus_message *m, rp_redis_done_fn done, void *ctx);

/**
 * Waits for the next message from a local program. A message without an id gets one. The list entry
 * is acked when `done` returns.
 */
void rp_msgbus_local(struct rp_msgbus *bus, rp_redis_done_fn done, void *ctx);

/**
 * Waits for the next message to forward or the next reply. The two lists alternate while both have
 * entries, so that neither starves. The list entry is acked when `done` returns.
 */
void rp_msgbus_queued(struct rp_msgbus *bus, rp_redis_done_fn done, void *ctx);

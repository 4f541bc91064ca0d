/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The records of the queue registry, and the rules that choose a queue's dispatcher.
 *
 * The registry is the set of replicated keys that tell every node where queues and consumers are
 * (model/key.h). The values are text in these formats (docs/reference/keys.md):
 *
 *   dispatcher  <node>[;reply_to=<queue>][;pinned][;epoch=<n>]
 *   consumer    <node>[;cap=<a,b,...>][;max_bytes=<n>][;prefetch=<n>][;match=<key prefix>]
 *               [;name=<text>][;exact_slots][;busy=<n>][;busy_event=<n>][;at_most_once=false]
 *
 * To apply a client's put, parse the stored value, merge the put into the result, and format the
 * new value. Unknown fields survive these steps, so nodes of different versions can share a record.
 *
 * The frames between nodes carry a consumer's settings in the same format, without the node. A
 * frame has the field `at_most_once` unless that setting is off.
 *
 * The second half of this file covers epochs and the cost of a route
 * (docs/internals/queue-engine.md, "Ownership").
 *
 * The functions have no state and do not allocate. Any thread may call them.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>
#include <model/consumer_settings.h>

/** The longest value that a client may put on a registry key. */
#define RP_RECORD_BYTES_MAX 4096

/** A message id consists of the dispatcher's epoch (high bits) and a sequence number (low bits). */
#define RP_EPOCH_BITS 24
#define RP_EPOCH_MAX ((1u << RP_EPOCH_BITS) - 1)
#define RP_SEQUENCE_BITS 40
#define RP_SEQUENCE_MAX ((1ull << RP_SEQUENCE_BITS) - 1)

/** The value of /q/{name}: the node that owns the queue, and the queue's settings. */
struct rp_dispatcher_record {
	uint64_t node;	/**< The dispatcher's node id, or 0 if the queue has no dispatcher. */
	uint32_t epoch; /**< Increases with each change of dispatcher. 0 if absent. */
	/** A consumer's node does not take the queue over from a live dispatcher. */
	bool pinned;
	struct rp_span reply_to; /**< The default reply queue of jobs. Empty if absent. */
	/**
	 * The stored text and the merged put. Formatting copies the unknown fields of both texts,
	 * and the put takes precedence.
	 */
	struct rp_span texts[2];
};

/** The value of /q/{name}/c/{uuid}: the consumer's node and settings. */
struct rp_consumer_record {
	/**
	 * The consumer's node id. 0 if the consumer is not connected and the record only keeps
	 * settings.
	 */
	uint64_t node;
	struct rp_consumer_settings settings; /**< Only the settings that a record can have. */
	struct rp_span texts[2];	      /**< As in struct rp_dispatcher_record. */
};

/**
 * Parses a dispatcher record. A malformed field counts as absent.
 *
 * @param out Receives the record, which borrows from `text`.
 * @return 0, or -ENOENT if the first field is not a non-zero node id. The other fields are filled
 *   in either way.
 */
int rp_route_dispatcher_parse(struct rp_dispatcher_record *out, const void *text, size_t length);

/**
 * Parses a consumer record. A malformed field counts as absent.
 *
 * @param out Receives the record, which borrows from `text`.
 * @return 0, or -ENOENT if the first field is not a non-zero node id. The other fields are filled
 *   in either way.
 */
int rp_route_consumer_parse(struct rp_consumer_record *out, const void *text, size_t length);

/** The settings in a frame. `settings` borrows from the frame and from `backoff_ms`. */
struct rp_decoded_settings {
	struct rp_consumer_settings settings;
	uint32_t backoff_ms[RP_BACKOFF_COUNT_MAX];
};

/** Parses the ";name=value" fields in a frame. An unknown or malformed field counts as absent. */
void rp_consumer_settings_decode(struct rp_decoded_settings *out, struct rp_span text);

/** Returns the size of the settings in a frame. Valid ones have at most RP_RECORD_BYTES_MAX. */
size_t rp_consumer_settings_encoded_bytes(const struct rp_consumer_settings *settings);

/**
 * Formats the settings that differ from their defaults as ";name=value" fields, without a
 * terminator.
 *
 * @param bytes The result of rp_consumer_settings_encoded_bytes(), which is the size of `out`.
 */
void rp_consumer_settings_encode(
	const struct rp_consumer_settings *settings, void *out, size_t bytes);

/**
 * Returns true if a key and its value are a record of the registry, as opposed to another key under
 * /q/ or /queue/ that an application has stored in etcd.
 */
bool rp_route_is_record(struct rp_span key, struct rp_span value);

/**
 * Formats a dispatcher record, with the unknown fields last and without a terminator.
 *
 * @return The number of bytes written to `out`, or -ENOSPC if `size` is too small.
 */
int rp_route_dispatcher_format(const struct rp_dispatcher_record *r, void *out, size_t size);

/**
 * Formats a consumer record, with the unknown fields last and without a terminator.
 *
 * @return The number of bytes written to `out`, or -ENOSPC if `size` is too small.
 */
int rp_route_consumer_format(const struct rp_consumer_record *r, void *out, size_t size);

/** Describes the setting for which a client's put was refused. */
struct rp_record_fault {
	struct rp_span name; /**< The setting's name, which points into the client's text. */
	/**
	 * A static text that continues "setting NAME ...", or NULL if no setting caused the error.
	 */
	const char *reason;
};

/**
 * Applies a client's put to a dispatcher record. A client can change only reply_to and pinned.
 *
 * A text without a node, such as ";pinned", changes the named fields; "reply_to=" and "pinned=0"
 * clear them. A complete record replaces both settings and must repeat the current node and epoch.
 *
 * @param out Receives the new record, which borrows from `text` and from the text of `current`.
 * @param current The parsed stored record.
 * @param fault Receives the offending setting, if any.
 * @return 0 on success. -EPERM if the put would change the node or the epoch. -EINVAL if the text
 *   is empty, too long or malformed, or has an unknown or invalid setting.
 */
int rp_route_dispatcher_merge(struct rp_dispatcher_record *out,
	const struct rp_dispatcher_record *current, const void *text, size_t length,
	struct rp_record_fault *fault);

/**
 * Applies a client's put to a consumer record. The text consists of ";name=value" fields. Each
 * field replaces the current setting, and an empty value clears the setting.
 *
 * @param out Receives the new record, which borrows from `text` and from the text of `current`.
 * @param current The parsed stored record.
 * @param fault Receives the offending setting, if any.
 * @return 0 on success. -EPERM if the text does not start with ';'. -EINVAL if the text is empty or
 *   too long, or has an unknown or invalid setting.
 */
int rp_route_consumer_merge(struct rp_consumer_record *out,
	const struct rp_consumer_record *current, const void *text, size_t length,
	struct rp_record_fault *fault);

/**
 * Orders two claims to a queue. The higher epoch wins, and the higher node id breaks a tie.
 *
 * @return A negative value if claim a loses, 0 if the claims are equal, and a positive value if
 *   claim a wins.
 */
int rp_route_dispatcher_compare(
	uint32_t epoch_a, uint64_t node_a, uint32_t epoch_b, uint64_t node_b);

/**
 * Checks whether a consumer has a capability. Spaces around the items are ignored.
 *
 * @param cap The consumer's comma-separated list.
 * @return True if the list contains `need`, or if `need` is empty.
 */
bool rp_route_cap_has(struct rp_span cap, struct rp_span need);

/**
 * Chooses the epoch for a new claim: the larger of epoch_seen + 1 and the minutes since 2026-01-01
 * UTC. The time keeps epochs increasing after all nodes have forgotten a queue.
 *
 * @param epoch_seen The highest epoch that this node has seen for the queue.
 * @param wall_us The wall-clock time in microseconds since 1970.
 * @return The epoch, or 0 if the epochs are exhausted and the node must not claim the queue.
 */
uint32_t rp_route_epoch_next(uint32_t epoch_seen, uint64_t wall_us);

/** Builds a message id from the dispatcher's epoch and the low 40 bits of a sequence number. */
static inline uint64_t rp_route_idx_pack(uint32_t epoch, uint64_t sequence)
{
	return (uint64_t)epoch << RP_SEQUENCE_BITS | (sequence & RP_SEQUENCE_MAX);
}

/** Returns the epoch of the dispatcher that assigned the message id `idx`. */
static inline uint32_t rp_route_idx_epoch(uint64_t idx)
{
	return (uint32_t)(idx >> RP_SEQUENCE_BITS);
}

/** Returns the sequence number of the message id `idx` within its epoch. */
static inline uint64_t rp_route_idx_sequence(uint64_t idx)
{
	return idx & RP_SEQUENCE_MAX;
}

/* ---- membership ---- */

/** The membership state of a node. Only an online node can be a dispatcher. */
enum rp_node_state {
	RP_NODE_GONE,	 /**< The node is not a member. */
	RP_NODE_DOWN,	 /**< The node is down: timed out or not yet synced. */
	RP_NODE_SYNCING, /**< The node is syncing and already receives writes. */
	RP_NODE_ONLINE,
};

/* ---- cost model ---- */

/**
 * Counts the network hops of a message from the producer through the dispatcher to the consumer.
 *
 * @param nodes The size of the cluster. Used only if `dispatcher` is 0, which models a broadcast to
 *   all other nodes.
 * @param producer, dispatcher, consumer Node ids.
 * @return The number of hops.
 */
uint32_t rp_route_cost_leg(
	uint32_t nodes, uint64_t producer, uint64_t dispatcher, uint64_t consumer);

/**
 * Counts the network hops of a job and its response, as the sum of two rp_route_cost_leg() calls.
 *
 * @param requester, worker The node ids of the job's submitter and worker.
 * @param request_dispatcher, reply_dispatcher The dispatchers of the job's queue and of the reply
 *   queue.
 * @return The number of hops.
 */
uint32_t rp_route_cost_round_trip(uint32_t nodes, uint64_t requester, uint64_t worker,
	uint64_t request_dispatcher, uint64_t reply_dispatcher);

/** Counts the network hops of an ack sent from `node`: 0 on the dispatcher itself, otherwise 1. */
uint32_t rp_route_cost_ack(uint64_t node, uint64_t dispatcher);

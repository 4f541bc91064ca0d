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
 *
 * To apply a client's put, parse the stored value, merge the put into the result, and format the
 * new value. Unknown fields survive these steps, so nodes of different versions can share a record.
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

/** The longest value that a client may put on a registry key. */
#define RP_RECORD_BYTES_MAX 4096

/** The longest `cap` list of a consumer. */
#define RP_CAP_BYTES_MAX 255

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
	uint64_t max_bytes; /**< The largest message to deliver, or 0 for any. */
	uint32_t prefetch;  /**< The limit on unacked messages, or 0 for the node's default. */
	bool stopped; /**< The record has "prefetch=0", so the consumer gets no further messages. */
	struct rp_span cap;   /**< Comma-separated capabilities. May be empty. */
	struct rp_span match; /**< The consumer receives only message keys with this prefix. */

	/* Only a subscription can set the fields below. A put on the record cannot. */

	bool fixed; /**< The consumer's record does not replace these settings. */
	bool pull;  /**< The consumer receives only the messages that RP_QUEUE_PULL asks for. */
	/**
	 * The worker sends no chunks and is not told of cancellations. Its jobs therefore count as
	 * started on delivery, and keep their slots until its reply or their deadlines.
	 */
	bool basic;
	/** Subject patterns that are separated by spaces. A message key must match one of them. */
	struct rp_span filter;
	uint32_t ack_timeout_ms; /**< If not 0, overrides the ack timeout of the queue's policy. */
	/**
	 * If not 0, limits the failed deliveries of this consumer's messages as the policy of the
	 * same name does. With 1, a crash also counts against messages that were not alone.
	 */
	uint32_t deliveries_max;
	struct rp_span
		group; /**< The name of the consumer's group (queue/schedule/group.h), or empty. */
	uint32_t pending_max; /**< If not 0, limits the pending messages of the whole group. */
	/** The group's ack timeouts for the first, second and later deliveries, or empty. */
	struct rp_span backoff;

	struct rp_span texts[2];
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

#define RP_BACKOFF_COUNT_MAX 64

/**
 * Parses the setting `backoff`, a list of positive milliseconds that are separated by commas.
 *
 * @return The number of values in `out_ms`. The list ends before its first malformed value.
 */
uint32_t rp_route_backoff_parse(uint32_t out_ms[RP_BACKOFF_COUNT_MAX], struct rp_span text);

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

/** Returns true if the record sets cap, match, max_bytes or prefetch. */
bool rp_route_consumer_has_settings(const struct rp_consumer_record *r);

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

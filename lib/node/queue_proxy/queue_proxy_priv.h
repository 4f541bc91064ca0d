/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The modules of the queue proxy. Each section declares the state and the functions of one file,
 * and a file calls only the sections above its own. All functions run on the control thread.
 *
 * A function named *_run() is a timer that rp_queue_proxy_run() calls. A timer returns the
 * monotonic time at which work is due again, or RP_NEVER. A function named queue_proxy_on_*()
 * handles one type of ring message and frees the message's data.
 */

#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/hmap.h>
#include <base/util/list.h>
#include <base/util/span.h>
#include <node/queue_proxy/queue_proxy.h>
#include <queue/service.h>
#include <service/channel.h>

/* ---- outbox.c: sending to the shards ---- */

/** The users are divided into this many groups by a keyed hash of their names. */
#define QUEUE_PROXY_USER_GROUPS 1024

struct queue_proxy_outbox {
	/** Messages that wait for space in the ring to each shard, oldest first. */
	struct rp_list backlog[RP_SHARDS_MAX];
	/** The subscriptions that each group of users has added since no message has waited. */
	uint16_t subscriptions[QUEUE_PROXY_USER_GROUPS];
};

/**
 * Sends a message, or appends the message to the backlog if the ring is full. Takes the message's
 * data.
 */
void queue_proxy_send(struct rp_queue_proxy *proxy, unsigned shard, const struct rp_ring_msg *m);
/** Returns true if a message of this type would enter the ring now, behind all earlier ones. */
bool queue_proxy_can_post(struct rp_queue_proxy *proxy, unsigned shard, enum rp_ring_msg_type type);
/**
 * Counts a new subscription of a user, if the subscription will have to wait for a shard.
 *
 * @param user The user's name, which is "" while auth is off.
 * @return False if the user has too many such subscriptions, so that the caller must not send it.
 */
bool queue_proxy_admit_subscription(struct rp_queue_proxy *proxy, unsigned shard, const char *user);

/**
 * Copies `count` spans into a new mbuf chain.
 *
 * @return The chain, or NULL if the pool is empty.
 */
struct rte_mbuf *queue_proxy_chain(
	struct rp_queue_proxy *proxy, const struct rp_span *parts, unsigned count);
/** Moves backlogged messages into the rings. Returns true if some still wait. */
bool queue_proxy_outbox_flush(struct rp_queue_proxy *proxy);
/** Frees the backlogged messages and their data. */
void queue_proxy_outbox_free(struct rp_queue_proxy *proxy);

/* ---- compaction.c: the store's history ---- */

/** Auto-compaction samples the revision this many times in each retention period. */
#define QUEUE_PROXY_COMPACT_SAMPLES 8

struct queue_proxy_compaction {
	uint64_t auto_compaction_ns, sample_at_ns;
	int64_t samples[QUEUE_PROXY_COMPACT_SAMPLES]; /**< Revisions, newest first; 0 if unset. */
	int64_t registry_sample;	/**< The next compaction point of the records. */
	uint64_t registry_sample_at_ns; /**< When that compaction is due. */
};

/** Changes how much key history auto-compaction keeps. 0 turns auto-compaction off. */
void queue_proxy_compaction_set(struct rp_queue_proxy *proxy, uint64_t retention_ns);
/**
 * Compacts the history of ordinary keys, if auto-compaction is on and due.
 *
 * @return The time of the next run in nanoseconds, or RP_NEVER if auto-compaction is off.
 */
uint64_t queue_proxy_compaction_run(struct rp_queue_proxy *proxy);
/** Compacts the history of the queue records and consumer records, which is always short. */
uint64_t queue_proxy_registry_compaction_run(struct rp_queue_proxy *proxy);

/* ---- lease.c: lease expiry and failover ---- */

/** A node that owns leases and is unreachable. */
struct queue_proxy_absent_owner {
	uint64_t node, since_ns;
};

struct queue_proxy_leases {
	uint64_t dead_after_ns; /**< How long an owner must be absent to lose its leases. */
	uint64_t orphans_at_ns; /**< When the next scan for such leases is due. */
	struct queue_proxy_absent_owner absent[RP_PEERS_MAX];
	uint32_t absent_count;
};

/** Revokes this node's expired leases, and adopts the leases of dead nodes. */
uint64_t queue_proxy_leases_run(struct rp_queue_proxy *proxy);

/* ---- records.c: reading and writing node, dispatcher and consumer records ---- */

/** Returns a key's value, valid until the store changes. The span is empty for a missing key. */
struct rp_span queue_proxy_key_value(struct rp_queue_proxy *proxy, struct rp_span key);
/** Writes this node's record to the store. */
void queue_proxy_write_self(struct rp_queue_proxy *proxy);

/**
 * Returns the id in a key that begins with RP_QUEUE_PROXY_NODE_PREFIX, or 0 if the key has none.
 */
uint64_t queue_proxy_node_of_key(struct rp_span key);
/** Returns the settings in a consumer's record, which are valid until the store changes. */
struct rp_consumer_settings queue_proxy_recorded_settings(
	struct rp_queue_proxy *proxy, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES]);

/**
 * Applies a CLAIMED, RELEASED or CONSUMER_PRESENCE to the record concerned.
 *
 * @return False for a claim that the stored record beats.
 */
bool queue_proxy_on_record_change(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m);

/* ---- consumer_settings.c: expiry of the records of absent consumers ---- */

struct queue_proxy_settings {
	struct rp_hmap by_key;
	struct rp_hmap queues;	  /**< The number of such records that each queue has. */
	struct rp_list by_expiry; /**< The next record to expire comes first. */
};

/**
 * Returns NULL if a client may create another record without a node for a queue. Otherwise returns
 * the error text, which is valid until the next error.
 */
const char *queue_proxy_settings_refusal(struct rp_queue_proxy *proxy, struct rp_span queue);

/**
 * Restarts or cancels the expiry of a consumer record that has just changed. Every node tracks
 * every record, so a record expires even if the node that wrote the record is gone.
 */
void queue_proxy_settings_track(
	struct rp_queue_proxy *proxy, struct rp_span key, const struct rp_kv_version *version);
/** Deletes the records of consumers that have been absent for too long. */
uint64_t queue_proxy_settings_run(struct rp_queue_proxy *proxy);
/** Stops tracking all records and frees the table. */
void queue_proxy_settings_free(struct rp_queue_proxy *proxy);

/* ---- publish.c: copying records from the store to the shards ---- */

/** Queues the changed records for publishing. This function is the store's commit hook. */
void queue_proxy_commit_hook(void *ctx, int64_t revision, const struct rp_kv_event *events,
	uint32_t count, uint64_t origin);
/** Queues a node's record for publishing, although the record has not changed. */
void queue_proxy_publish_node(struct rp_queue_proxy *proxy, uint64_t node);
/** Queues a queue's dispatcher record for publishing, although the record has not changed. */
void queue_proxy_publish_dispatcher(struct rp_queue_proxy *proxy, struct rp_span name);
/** Queues the records of all queues and consumers for publishing. */
void queue_proxy_publish_registry(struct rp_queue_proxy *proxy);
/** Sends the queued records as far as the rings allow. Returns true if some still wait. */
bool queue_proxy_publish_flush(struct rp_queue_proxy *proxy);
/** Discards the records that are queued for publishing. */
void queue_proxy_publish_free(struct rp_queue_proxy *proxy);

/* ---- broken_paths.c: the paths between nodes that do not work ---- */

/**
 * Applies a node's record, which is NULL if deleted, to the broken paths of all shards.
 *
 * @return True if the first path has broken, so that the shards need the locations of all queues.
 */
bool queue_proxy_update_broken_paths(
	struct rp_queue_proxy *proxy, uint64_t node, const struct rp_node_record *record);
/** Tells all shards the node in the `text` of a queue's record, if some path is broken. */
void queue_proxy_send_location(
	struct rp_queue_proxy *proxy, struct rp_span name, struct rp_span text);

/* ---- zone_rules.c: the zone rules of the shards ---- */

/** Sends the shards zone rules that reflect the zone policy and the current peers. */
void queue_proxy_zone_rules_send(struct rp_queue_proxy *proxy);
/** Handles ZONE_RULES_APPLIED, and frees the rules that no shard uses any more. */
void queue_proxy_on_zone_rules_applied(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m);
/** Frees all zone rules. The shards must have stopped. */
void queue_proxy_zone_rules_free(struct rp_queue_proxy *proxy);

/* ---- peers.c: membership changes ---- */

struct queue_proxy_peers {
	struct rp_list changes; /**< State changes that the shards have not been sent yet. */
	bool ready_pending;	/**< ops->ready() must be called with `ready_alone`. */
	bool ready_alone;
	bool table_changed; /**< `unidentified` may be out of date. */
	bool unidentified;  /**< The shards know that a configured peer has never answered. */
};

/** The callbacks that the queue proxy gives to replication. Their context is the queue proxy. */
extern const struct rp_repl_ops queue_proxy_repl_ops;

/** Sends the recorded state changes to the shards and notifies the caller. */
void queue_proxy_peers_flush(struct rp_queue_proxy *proxy);
/** Discards the recorded state changes. */
void queue_proxy_peers_free(struct rp_queue_proxy *proxy);

/* ---- fallback.c: frames over gRPC ---- */

/**
 * Handles FALLBACK_OUT by starting a gRPC call that carries the frame, and frees `m->mbuf`. If the
 * call cannot start, the failure is reported to `shard`.
 */
void queue_proxy_on_fallback_out(
	struct rp_queue_proxy *proxy, unsigned shard, const struct rp_ring_msg *m);
/** Handles FALLBACK_IN_DONE by completing the peer's gRPC call. */
void queue_proxy_on_fallback_in_done(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m);
/** Forgets the gRPC calls that are still in flight. */
void queue_proxy_fallback_free(struct rp_queue_proxy *proxy);

/* ---- commands.c: administrative commands ---- */

/** Handles COMMAND_DONE by calling the callback of the command. */
void queue_proxy_on_command_done(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m);
/** Forgets the pending commands without calling their callbacks. */
void queue_proxy_commands_free(struct rp_queue_proxy *proxy);

/* ---- channel.c: the path from the service to the queues ---- */

/** The queues are divided into this many groups by a keyed hash, for backpressure. */
#define QUEUE_PROXY_QUEUE_GROUPS 16384

struct queue_proxy_channel {
	struct rp_channel calls;
	struct rp_service *service;
	/**
	 * The size of the publishes and chunks that wait for a result, for each group of queues.
	 */
	uint64_t pending_bytes[QUEUE_PROXY_QUEUE_GROUPS];
	struct rp_hmap charges; /**< Those commands, by token. */
};

/** Creates the service, which reads the time at `now_ns`. */
void queue_proxy_channel_init(struct rp_queue_proxy *proxy, const uint64_t *now_ns);
/** Passes a RESULT, DELIVERY, NOTICE, RECALL or ENDED to the service. */
void queue_proxy_on_service_message(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m);
/** Frees the service without completing its operations. */
void queue_proxy_channel_free(struct rp_queue_proxy *proxy);

/* ---- dead_letter.c: puts on behalf of a shard ---- */

struct queue_proxy_relays {
	struct rp_list pending;
	struct rp_list postponed; /**< The DEAD_LETTER messages that wait for time, oldest first. */
	uint64_t paid_ns;	  /**< The time by which the past dead letters fit the pace. */
	uint64_t warned_ns;	  /**< When a refused dead letter was last logged. */
};

/** Handles DEAD_LETTER from `shard` by publishing the message to the target queue. */
void queue_proxy_on_dead_letter(
	struct rp_queue_proxy *proxy, unsigned shard, const struct rp_ring_msg *m);
/** Publishes postponed dead letters. Returns the time of the next dead letter, or RP_NEVER. */
uint64_t queue_proxy_relays_run(struct rp_queue_proxy *proxy);
/** Frees the pending relays without responding to the shards. */
void queue_proxy_relays_free(struct rp_queue_proxy *proxy);

/* ---- The queue proxy ---- */

struct rp_queue_proxy {
	const struct rp_queue_proxy_ops *ops;
	void *ctx;
	struct rp_repl_now now; /**< The time that the caller passed most recently. */
	struct rp_node_record self;
	bool transport_tcp, transport_ktcp;
	uint32_t shards;
	uint32_t message_bytes; /**< limits.message_bytes. */
	struct rte_mempool *pool;
	struct rp_kv *kv;
	struct rp_kv_hook hook;
	struct rp_repl *repl;
	struct rp_policy *zone_policy; /**< NULL lets every key reach every node. */
	struct rp_queue_proxy_counters counters;

	struct queue_proxy_outbox outbox;
	struct rp_ring_handlers handlers; /**< The components that receive messages from shards. */
	uint64_t token_last;	 /**< The source of the tokens of commands and fallback calls. */
	struct rp_hmap commands; /**< commands.c: the pending commands by token. */
	struct queue_proxy_compaction compaction;
	struct queue_proxy_leases leases;
	char record_error[512]; /**< records.c: the text of the last refused write. */
	struct queue_proxy_settings settings;
	struct rp_list unpublished; /**< publish.c: the keys to publish, oldest first. */
	/** publish.c: the keys that have found the ring to their shard full, oldest first. */
	struct queue_proxy_delayed {
		struct rp_list keys;
		uint32_t count;
	} delayed[RP_SHARDS_MAX];
	/** Where the last dial of each peer has reached a node. No node has two entries. */
	struct queue_proxy_reached {
		uint64_t node;
		struct rp_endpoint address;
	} reached[RP_PEERS_MAX];
	struct rp_broken_path *broken_paths; /**< broken_paths.c: the table that the shards have. */
	uint32_t broken_path_count;
	struct rp_list rules_versions; /**< zone_rules.c: those still in use, newest last. */
	struct queue_proxy_peers peers;
	struct rp_hmap fallback_calls; /**< fallback.c: outgoing calls by token. */
	struct rp_hash_key hash_key;
	uint32_t fallback_frames; /**< fallback.c: incoming frames that await their shard. */
	struct queue_proxy_relays relays;
	struct queue_proxy_channel channel;
};

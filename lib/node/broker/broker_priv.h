/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <base/util/hmap.h>
#include <base/util/list.h>
#include <node/broker/broker.h>

#include <model/zone_rules.h>

#define BROKER_CONSUMER_BITS 14
#define BROKER_WRITE_BITS 12
#define BROKER_UNARY_BITS 10
#define BROKER_REQUEST_BITS 12
#define BROKER_JOB_BITS 14
#define BROKER_OUTPUT_BITS 12
#define BROKER_USER_BITS 12
#define BROKER_COMPACT_SAMPLES 8
#define BROKER_REGISTRY_HISTORY_NS (10 * RP_NS_PER_S)

/**
 * On the rings a consumer's handle has the top bit set and an operation's token has not: one answer
 * type serves both.
 */
#define BROKER_CONSUMER_FLAG (1ull << 63)
/** And that of a dead letter which is put into its queue. */
#define BROKER_LETTER_FLAG (1ull << 60)
#define BROKER_LETTER_BITS 10

/** A delivery that waits until its client has room. */
struct broker_held {
	struct rp_list node;
	struct rp_ring_msg
		m; /**< without its buffers: a client that does not read keeps none of them */
	size_t length;
	uint8_t bytes[]; /**< tail and value */
};

struct broker_consumer {
	struct rp_hmap_node by_handle; /**< key: the caller's, without the flag */
	struct rp_hmap_node by_uuid;   /**< while it has a user */
	uint64_t user;		       /**< who watches; 0: nobody is told apart */
	unsigned shard;
	struct rp_list held;	      /**< struct broker_held, oldest first */
	struct broker_reader *reader; /**< NULL: it was shown no output */
	uint8_t uuid[RP_UUID_BYTES];
	uint8_t name_length;
	uint8_t name[]; /**< of the queue */
};

/** A write that the majority has not confirmed yet, or that is to be answered. */
struct broker_write {
	struct rp_hmap_node by_id;
	struct rp_list node; /**< on `done` when it is to be answered */
	uint64_t token;	     /**< the caller's */
	struct rp_kv_result result;
};

/** A DeliverOne call of ours. */
struct broker_unary {
	struct rp_hmap_node by_id;
	unsigned shard;
	uint64_t token; /**< the shard's */
};

/** A registry key whose newest value a shard, or every one, has to hear of. */
struct broker_publish {
	struct rp_list node;
	uint16_t length;
	uint8_t key[];
};

/** A message that waits for a token of its ring. */
struct broker_post {
	struct rp_list node;
	struct rp_ring_msg m;
};

/** A consumer record that names no node. It only keeps settings, and expires. */
struct broker_settings {
	struct rp_hmap_node by_key;
	struct rp_list node; /**< on `settings`, in order of expiry */
	uint64_t expires_ns;
	uint16_t length;
	uint8_t key[];
};

/** A node state that replication reported; handed on by rp_broker_run(). */
struct broker_state {
	struct rp_list node;
	uint64_t id;
	enum rp_node_state state;
};

/** A node that owns leases and is not Online. */
struct broker_lost {
	uint64_t node, since_ns;
};

/** A dead letter that is put into its queue: whom to answer. */
struct broker_letter {
	struct rp_hmap_node by_id;
	unsigned shard;
	uint64_t token;	  /**< the shard's */
	bool process_end; /**< it is how a request ended */
};

/** Policies, and the rules of prefixes and zones, that a shard may use still. */
struct broker_policies {
	struct rp_list node;
	struct engine_rules *rules; /**< NULL: every key may go to every node */
	uint32_t unused;	    /**< shards that have not said that they use them */
	uint32_t count;
	char *texts;
	struct rp_queue_policy items[];
};

struct rp_broker {
	const struct rp_broker_ops *ops;
	void *ctx;
	struct rp_node_record self;
	uint8_t cluster_uuid[RP_UUID_BYTES];
	bool transport_tcp, transport_ktcp;
	uint32_t shards, consumers_max;
	struct rte_mempool *pool;
	struct rp_kv *kv;
	struct rp_repl *repl;
	struct rp_kv_hook hook;
	struct rp_hmap consumers, writes, unaries, letters;
	struct rp_hmap requests, jobs, job_replies, outputs, runs, run_requests;
	struct rp_hmap readers; /**< struct broker_reader */
	struct rp_list copies;	/**< of outputs that they were shown, oldest first */
	uint64_t replay_bytes, replay_bytes_max;
	struct rp_hmap users;	     /**< struct broker_consumer, of those that are somebody's */
	struct rp_list jobs_waiting; /**< struct broker_job */
	struct rp_list requests_closing; /**< struct broker_request, the next first */
	uint64_t write_id_last, unary_id_last, letter_id_last;
	uint64_t request_last, process_last, run_tail_last, output_last;
	uint32_t stream_last;
	bool run_pinned;
	uint32_t message_bytes;	 /**< limits.message_bytes */
	uint64_t letter_said_ns; /**< a refusal was logged */
	struct rp_list policies; /**< struct broker_policies, the newest last */
	struct rp_list writes_done;
	struct rp_list publish;		     /**< struct broker_publish */
	struct rp_list posts[RP_SHARDS_MAX]; /**< struct broker_post */
	struct rp_ring_msg accepted;	     /**< a run that may grow yet; token 0: none */
	unsigned accepted_shard;
	bool in_burst;
	uint32_t acks_open[RP_SHARDS_MAX]; /**< ACKS that are not answered */
	struct rp_list settings;	   /**< struct broker_settings */
	struct rp_hmap settings_by_key;
	char record_error[256]; /**< the text of the last refused record write */
	struct rp_list states;	/**< struct broker_state */
	bool ready_pending, ready_alone, stopping;
	struct rp_policy *policy; /**< some keys may not leave for some nodes; NULL: all may */
	uint64_t auto_compaction_ns, sample_at_ns;
	int64_t samples[BROKER_COMPACT_SAMPLES]; /**< revisions, newest first; 0 = none */
	uint64_t registry_sample_at_ns;
	int64_t registry_sample; /**< the revision when that was set */
	bool stepping;		 /**< the store has background work left */
	uint64_t dead_after_ns, orphans_at_ns;
	struct broker_lost lost[RP_PEERS_MAX]; /**< owners of leases that are not there */
	uint32_t lost_count;
	struct rp_repl_now now; /**< of the call that is running */
	struct rp_broker_counters counters;
};

/** calloc that ends the process when memory is gone, as the store does. */
void *broker_alloc(size_t size);
/** Posts, or keeps it in order until there is a token. take. */
void broker_send(struct rp_broker *c, unsigned shard, const struct rp_ring_msg *m);
/** The run of accepted deliveries goes now: before whatever else is said of them. */
void broker_accepted_send(struct rp_broker *c);
/** A chain of the given bytes in order; the first two parts lie in the first segment. NULL. */
struct rte_mbuf *broker_chain(struct rp_broker *c, const struct rp_span *parts, unsigned count);
struct broker_consumer *broker_consumer_find(struct rp_broker *c, uint64_t handle);
/** The delivery waits for the consumer; the caller fills in its `length` bytes. */
uint8_t *broker_hold(struct broker_consumer *k, const struct rp_ring_msg *m, size_t length);
void broker_consumer_free(struct rp_broker *c, struct broker_consumer *k);

/* registry.c */
void broker_on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin);
/** Tells the shards what changed, as far as their rings have room. True: more is left. */
bool broker_publish_run(struct rp_broker *c);
/** Tells the shards what the node's record says, which did not change: they forgot it. */
void broker_publish_node(struct rp_broker *c, uint64_t node);
/** Tells the shards of every queue's records anew: what they may know of changed. */
void broker_publish_registry(struct rp_broker *c);
void broker_publish_free(struct rp_broker *c);
void broker_on_claimed(struct rp_broker *c, struct rp_span name, uint32_t epoch, bool pinned);
void broker_on_released(struct rp_broker *c, struct rp_span name, uint32_t epoch);
void broker_on_consumer_here(struct rp_broker *c, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], enum rp_queue_presence presence);
void broker_write_self(struct rp_broker *c);
/** Deletes the settings of consumers that have stayed away. Returns the next expiry or RP_NEVER. */
uint64_t broker_settings_run(struct rp_broker *c);
/** The `;field=` part of a consumer's record; empty when it has none. borrow. */
struct rp_span broker_consumer_fields(
	struct rp_broker *c, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES]);

/* lease.c */
/** Lets leases expire, and takes those of dead nodes. Next time, or RP_NEVER. */
uint64_t broker_leases_run(struct rp_broker *c);

/* shard_backend.c */
void broker_queue_free(struct rp_broker *c);

/* dead_letter.c */
/** Whom to answer when it was put; the id. */
uint64_t broker_letter_new(struct rp_broker *c, unsigned shard, uint64_t token, bool process_end);
/** DEAD_LETTER; take what it holds. */
void broker_on_dead_letter(struct rp_broker *c, unsigned shard, const struct rp_ring_msg *m);
/** ANSWER to the put of one. */
void broker_letter_answered(struct rp_broker *c, const struct rp_ring_msg *m);
/** Tells the shards of the rules anew: they, or the zones of nodes, are others. */
void broker_rules_changed(struct rp_broker *c);
/** POLICIES_USED. */
void broker_on_policies_used(struct rp_broker *c, const struct rp_ring_msg *m);
void broker_letter_free(struct rp_broker *c);

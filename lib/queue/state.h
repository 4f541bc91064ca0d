/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of a queue at its dispatcher. A transfer moves all of this state together.
 *
 * Each part belongs to the module that its comment names. Other modules may read a part, but only
 * the owning module changes the part.
 */

#include <model/inbox.h>
#include <queue/directory.h>
#include <queue/fields.h>
#include <queue/log.h>
#include <queue/tree.h>
#include <queue/trie.h>

#define PRIORITY_LEVELS (RP_PROCESS_PRIORITY_MAX + 1)
/** How long written chunks stay resendable, and how long an ended job's chunks are refused. */
#define JOB_MEMORY_NS (60 * RP_NS_PER_S)

/** A queue that is being consumed may use the reserve while it has at most this share of the
 * budget. */
#define RESERVE_SHARE 64

/** The time of a group's last delivery, by which the groups of one priority take turns. */
struct RP_PACKED turn {
	uint64_t id;	 /**< The queue's newest message at that time. */
	uint32_t serial; /**< Orders the deliveries with the same `id`. May have wrapped. */
};

/** A tree of struct rank, which ready.c keeps. A zeroed struct is an empty tree. */
struct ranks {
	struct tree_node *root;
	struct tree_node *ends[2]; /**< The first and the last node, unless the tree is empty. */
};

/* ---- pool.c ---- */

/** The first member of an object that rp_queues.keyed finds by its contents. */
struct keyed {
	struct rp_hmap_node by_key;
	struct rp_span key; /**< Stored after the object. Begins with a struct key_head. */
};

/** The pools that have the same filter. */
struct pool_set {
	struct rp_list all;
	struct trie *caps; /**< Leads from a capability to the pools that have the capability. */
};

struct filter {
	struct keyed keyed;
	struct pool_set pools;
	struct buffer hooks;	/**< An array of struct trie_hook, for pools.filters. */
	struct rp_list pending; /**< Linked until the filter's first pass has ended. */
	struct rp_span prefix;	/**< The setting `match`, if the hooks are subject patterns. */
	uint64_t max_bytes;
	uint64_t found_serial; /**< Identifies the last search that has found the filter. */
	uint32_t references;   /**< One for each ready list, and one for all the pools. */
	uint32_t plain_count;  /**< The messages on the filter's ready lists of plain levels. */
};

/** What a consumer can take now. Each value includes the messages of the later values. */
enum credit {
	CREDIT_ANY,
	CREDIT_PLAIN, /**< A worker gets one job at a time unless the worker asks for more. */
	CREDIT_NONE,
};

/** The consumers whose settings accept the same messages. ready.c keeps the edges. */
struct pool {
	struct keyed keyed;
	struct rp_list turns[CREDIT_NONE]; /**< The members that have credit, in turn. */
	struct filter *filter;		   /**< NULL if the members accept every key and size. */
	struct ranks parked;		   /**< The edges that wait for credit, by rank. */
	struct rp_list work;		   /**< A place on pools.woken or pools.wanting. */
	struct rp_list refused;	  /**< The edges whose rejectors are all the members with credit. */
	struct rp_list *unlinked; /**< The next place on ready.all that a new pool must look at. */
	struct rp_list members;
	struct rp_list edges;	/**< The edges that are not refused. */
	struct rp_list sibling; /**< A place on pool_set.all, until the pool is retired. */
	struct buffer hooks;	/**< An array of struct trie_hook, for pool_set.caps. */
	uint64_t serial;
	bool pulls;   /**< The members pull, and can therefore take neither jobs nor chunks. */
	bool is_kept; /**< The pool has its group's present settings, and stays without members. */
	uint16_t cap_bytes;
	struct consumer_group
		*group; /**< The group of the members, or NULL. Stale in an abandoned pool. */
	/** For each priority, the pool's last delivery of a message without a group. */
	struct turn ungrouped[PRIORITY_LEVELS];
};

struct pools {
	struct trie *filters;	    /**< Leads from a key to filters. NULL if there is no filter. */
	struct rp_list woken;	    /**< The pools that are new, empty or have gained credit. */
	struct rp_list wanting;	    /**< The pools that may have both credit and parked edges. */
	struct rp_list new_filters; /**< The filters whose first pass has not begun. */
	struct pool_set unfiltered;
	uint64_t serial; /**< Orders the creation of pools and lists, and numbers the searches. */
	uint32_t count;
};

/* ---- group.c ---- */

struct consumer_group {
	struct keyed keyed;
	struct rp_list link; /**< A place on state.groups. */
	struct state *owner;
	struct pool *pool;
	uint32_t members; /**< Includes the closed consumers that still have messages. */
	uint32_t unacked; /**< The messages that the members have. */
	uint32_t waiting; /**< The ready and delayed entries that have come back from members. */
	uint64_t left_ns; /**< The time at which a member last left. */
	struct buffer settings_text;
	struct rp_consumer_record settings; /**< Points into `settings_text`. */
	uint32_t backoff_count, backoff_ms[RP_BACKOFF_COUNT_MAX];
	uint32_t shortest_ms; /**< The least of `backoff_ms`, or UINT32_MAX. */
};

/* ---- message_group.c ---- */

/** The messages that have the same attribute `group`. */
struct message_group {
	struct rp_hmap_node by_digest;
	struct rp_list by_size; /**< A place on message_groups.by_size. */
	struct rp_list
		lists;	  /**< The group's ready lists that have a message. ready.c sets this. */
	uint8_t *name;	  /**< NULL until a message of the group has been in memory. */
	struct turn turn; /**< ready.c sets this. */
	uint32_t ready;	  /**< The messages on `lists`. */
	/* backlog.c sets the next three fields. */
	uint32_t entries;  /**< The entries that refer to the group. */
	uint32_t unacked;  /**< Those among them that a consumer has. */
	uint32_t retrying; /**< Those among them that have come back, and are not ready yet. */
	uint8_t name_bytes;
	bool is_held; /**< group_limit has taken one of `lists` out of the running. */
};

struct message_groups {
	struct rp_hmap by_digest;
	struct rp_list by_size[33]; /**< The groups by the number of bits in their `ready`. */
};

/* ---- ready.c ---- */

/**
 * A level is a kind of message together with a priority. The levels below LEVEL_PLAIN are the
 * priorities of jobs. Each of the other kinds has one level for each priority, and then one for the
 * messages that have the priority of the policy.
 */
enum level {
	LEVEL_PLAIN = PRIORITY_LEVELS,
	/** The plain messages that are pending for a consumer group. */
	LEVEL_RETURNED = LEVEL_PLAIN + PRIORITY_LEVELS + 1,
	LEVEL_COUNT = LEVEL_RETURNED + PRIORITY_LEVELS + 1,
};

/**
 * The place of a message in the order of delivery. A tree of ranks is sorted by level. Within a
 * level, the messages without a group come first, by id, and the others follow by their turns.
 */
struct rank {
	struct tree_node node;
	uint64_t id, born_ns;
	struct turn turn; /**< Only if `is_grouped`. */
	uint8_t level;
	bool is_grouped;
	bool inserted;
};

/** Ready messages of one level and one message group that the same consumers may take. */
struct ready_list {
	struct keyed keyed;
	/** A place in ready.due or .starved. The rank is never worse than that of the list's first
	 * message. */
	struct rank rank;
	struct rp_list active; /**< The edges to the pools that may have credit. */
	struct rp_list parked; /**< The other edges. */
	uint32_t rejector_bytes;
	uint32_t count; /**< The number of messages. */
	/** A heap with the messages' ids, and with some stale ids. The heap is empty until the list
	 * gets a second message, and until then `rank.id` is the only message's id. */
	struct buffer ids;
	/** A place on ready.unlinked, .reviews, .rejected or .postponed, or on none. */
	struct rp_list work;
	struct rp_list link;  /**< A place on ready.all. */
	struct rp_list place; /**< A place on ready.empty or message_group.lists, or on none. */
	struct message_group *group; /**< NULL for a list without a group, and for an empty list. */
	uint64_t serial;	     /**< 0 while the list is on ready.unlinked. */
	bool starved;		     /**< `rank` is in ready.starved. */
	bool is_indexed;	     /**< The list counts in rp_queues.group_index_bytes. */
	uint32_t weeded; /**< The position in `ids` that was last checked for a stale id. */
};

struct ready {
	struct ranks due;	  /**< The lists that may have a message and a consumer, by rank. */
	uint32_t listed_count;	  /**< The number of messages on all lists. */
	uint32_t other_count;	  /**< The jobs among them, and the messages of LEVEL_RETURNED. */
	uint32_t scheduled_count; /**< Those among them in state SLOT_READY with `is_scheduled`. */
	uint32_t empty_count;
	uint64_t edge_count;
	uint64_t reference_count; /**< The number of filters in the keys of all lists. */
	struct rp_list unlinked;  /**< The lists that have yet to get their edges. */
	struct rp_list reviews;	  /**< The lists that may have lost their last consumer. */
	struct rp_list postponed; /**< The lists that wait for the policy's delay. */
	struct ranks starved;	  /**< The lists whose first deliveries wait for memory, by rank. */
	struct ready_list log;	  /**< Stands for the plain messages of a queue without filters. */
	struct rp_list rejected;  /**< The lists with rejectors that need no review. */
	struct rp_list all;	  /**< All lists, oldest first. */
	struct rp_list empty;	  /**< The lists that are kept for reuse, oldest first. */
	struct rp_list *unreleased; /**< The next of `all` that a new group_limit may release. */
	uint32_t group_limit;	    /**< The limit under which the held lists were held. */
	uint32_t turn_serial;
	/** For each priority, the last delivery of a message without a group. */
	struct turn ungrouped[PRIORITY_LEVELS];
};

/* ---- backlog.c ---- */

enum entry_kind {
	ENTRY_PLAIN,
	ENTRY_JOB,
};

enum entry_state {
	ENTRY_READY,
	ENTRY_DELAYED,	/**< The message becomes ready at `until_ns`. */
	ENTRY_PARKED,	/**< The message is not delivered until an operator requeues it. */
	ENTRY_ASSIGNED, /**< A consumer has the message. */
	ENTRY_ASKING,	/**< A job waits for its reply queue's permission to be redelivered. */
	ENTRY_ENDING,	/**< The message waits for its dead-letter queue or its reply queue. */
	ENTRY_STATE_COUNT
};

/** The side entry of a message that needs more state than a log slot has. */
struct entry {
	union {
		struct tree_node by_id; /**< While `list` is set: a place in backlog.by_id. */
		/** Otherwise: a place on backlog.calls_due or .seeking_group, or on none. */
		struct rp_list link;
	};
	struct ready_list *list; /**< Set in the state ENTRY_READY. */
	struct rp_list all;	 /**< A place on backlog.entry_list. */
	struct timer timer;
	struct state *owner;
	uint64_t id, born_ns;
	uint64_t until_ns;
	uint64_t call;	 /**< The token of the open call about this message, or 0. */
	struct run *run; /**< Set in the state ENTRY_ASSIGNED. */
	uint32_t deliveries;
	uint32_t failures; /**< The deliveries that count against deliveries_max. */
	/** For an assigned job: how long its reply queue will have been silent at the next timer.
	 */
	uint32_t doubted_ms;
	uint8_t state : 3;    /**< An enum entry_state. */
	uint8_t backoffs : 3; /**< How often every consumer has rejected the message, up to a limit.
			       */
	uint8_t outcome;      /**< In ENTRY_ENDING, and in ENTRY_ASKING if permission is refused. */
	uint8_t priority;     /**< May be RP_PRIORITY_DEFAULT for a plain message. */
	uint8_t kind : 1;     /**< An enum entry_kind. */
	bool isolate : 1;     /**< The message must be delivered alone. */
	bool has_reply : 1;   /**< The job has a reply queue. */
	bool is_indexed : 1;  /**< `by_key` is linked. */
	bool cancelled : 1;   /**< The job only occupies the slot of a worker with `basic`. */
	bool has_needs : 1;   /**< The job requires capabilities. */
	bool is_retrying : 1; /**< message_group.retrying counts the entry. */
	bool seeks_group : 1; /**< The message is pending for a consumer group that is unknown. */
	struct message_group *message_group; /**< May be NULL. */
	struct buffer rejectors; /**< The uuids of the consumers that have rejected the message. */
	struct buffer reason;	 /**< The text of the last reject or retry, with a terminator. */
	/** For the first job of `same_key`: a place in backlog.jobs_by_key. */
	struct rp_hmap_node by_key;
	struct rp_list same_key; /**< A ring of the jobs with one key, in their order. */
	union {
		uint64_t job_id;	      /**< For a job. */
		struct consumer_group *group; /**< For a plain message; see entry_group(). */
	};
	uint64_t deadline_ns; /**< For a job. */
};

struct backlog {
	struct log log;
	uint64_t head_id;  /**< No message below this id is in state SLOT_READY. */
	uint32_t ready;	   /**< The number of messages in state SLOT_READY. */
	uint32_t assigned; /**< The number of messages in state SLOT_ASSIGNED. */
	uint32_t delayed;  /**< The number of messages in state SLOT_DELAYED. */
	uint32_t parked;   /**< The number of messages in state SLOT_PARKED. */
	uint32_t entries[ENTRY_STATE_COUNT];
	uint64_t leaving_bytes; /**< The size of the entries that are ending. */
	uint64_t matched_id;	/**< The plain messages below this id have met the filters. */
	/** Every message in state SLOT_READY below this id has expired, or has its own schedule. */
	uint64_t cursor_id;
	bool match_paused;	   /**< The matching waits for the memory for a ready list. */
	bool isolation_ended;	   /**< An entry with `isolate` has left the state ENTRY_READY. */
	struct rp_list entry_list; /**< All entries, in the order of their creation. */
	struct tree_node *by_id;   /**< The ready entries. */
	struct rp_list calls_due;  /**< The entries that need a call to another queue. */
	struct rp_list seeking_group; /**< The delayed entries with `seeks_group`. */
	struct rp_hmap jobs_by_key;
	uint32_t job_count;
	/** While a follower exists, messages below `copied_id` are listed here when they settle. */
	struct buffer settled;
	uint64_t copied_id;
	struct buffer delays;	/**< A heap with the times of the messages in state SLOT_DELAYED. */
	uint64_t delays_ttl_ns; /**< The TTL that those times take into account. */
	uint64_t delayed_id;	/**< No message below this id is delayed. */
	uint64_t parked_id;	/**< No message below this id is parked. */
	struct log *lender;	/**< Receives the log when the state ends, or is NULL. */
};

/* ---- dedup.c ---- */

struct dedup_key {
	struct rp_hmap_node by_key;
	struct dedup_key *next;
	uint64_t expires_ns;
	uint64_t id;	 /**< The message that brought the key, or 0 if that was not recorded. */
	uint64_t serial; /**< The id under which a durable queue stores the key. */
	uint8_t length;
	uint8_t key[];
};

struct dedup {
	struct rp_hmap by_key;
	struct dedup_key *oldest, *newest;
	struct dedup_key *copied; /**< The last key sent to a follower, or NULL. */
	uint64_t name_bytes;	  /**< The memory of the keys that are the names of messages. */
};

/* ---- consumer.c ---- */

enum run_kind {
	RUN_PLAIN, /**< First deliveries of plain messages with consecutive ids. */
	RUN_ENTRY, /**< The delivery of one message that has an entry. */
	/** An event that takes a message back. With id 0, the event only advances the client. */
	RUN_REVOKE,
	RUN_CHUNKS, /**< Response chunks of one job, which the run itself stores. */
};

/** Consecutive events of one consumer that a resume may have to repeat. */
struct run {
	struct rp_list link;
	/** For chunks or a revocation: a place on consumer.unwritten or rp_queues.replay. */
	struct rp_list replay;
	struct consumer *consumer; /**< NULL for chunks that wait for a consumer. */
	uint64_t first_event, first_id;
	/** The time of the delivery, or the time at which the delivery was written. */
	uint64_t since_ns;
	uint32_t count;
	uint32_t unacked;
	uint32_t replay_bytes; /**< Not 0 once the run is written. */
	uint8_t kind;	       /**< An enum run_kind. */
	bool extended;	       /**< `since_ns` was moved, so later runs may time out earlier. */
	bool is_shared;	    /**< In `data`, a reference to a buffer replaces the batch of chunks. */
	bool is_checked;    /**< The run is a job whose reply queue reports the progress. */
	uint32_t silent_ms; /**< The time for which those reports have shown no progress. */
	uint32_t data_bytes;
	uint8_t data[]; /**< The variable part of the run's FRAME_REVOKE or FRAME_CHUNKS. */
};

/** The reasons for which a consumer loses a message without an ack. */
enum failure {
	FAILURE_UNSEEN,	 /**< The delivery never reached the client. */
	FAILURE_LEFT,	 /**< The client has left on purpose. */
	FAILURE_CRASHED, /**< The client has disconnected and has not come back. */
	FAILURE_LOST,	 /**< The client may still be working on the message. */
	FAILURE_REJECT,
	FAILURE_RETRY, /**< The client asked for a retry, or the ack timeout passed. */
	FAILURE_FINAL, /**< The client asked to discard the message. */
	FAILURE_PARK,  /**< The client asked to park the message. */
};

enum consumer_state {
	CONSUMER_ACTIVE,
	CONSUMER_BLOCKED,  /**< The client does not read, so its subscriber has returned events. */
	CONSUMER_SUSPECT,  /**< The client is probably alive, but its subscriber must attach again.
			    */
	CONSUMER_DETACHED, /**< The client has disconnected. */
	CONSUMER_CLOSED,   /**< The consumer exists only until its messages are requeued. */
};

/** The reasons for which an active consumer does not use its credit. */
enum consumer_pause {
	PAUSE_NONE,
	PAUSE_CONGESTED, /**< The stream to the consumer's node has a backlog. */
	PAUSE_ISOLATION, /**< The consumer finishes its messages, to take one that must be alone. */
};

struct consumer {
	struct rp_list link;
	struct rp_list turn; /**< A place on pool.turns, consumers.resending or .leaving. */
	struct pool *pool;   /**< NULL once the consumer is closed. */
	struct consumer_group *group; /**< May be NULL. */
	uint8_t credit; /**< An enum credit, which selects the list of the pool that `turn` is on.
			 */
	uint8_t pause;	/**< An enum consumer_pause. */
	uint8_t drain;	/**< An enum drain_state. */
	struct rp_hmap_node by_uuid;
	struct rp_hmap_node by_attach; /**< Linked while the consumer is active or blocked. */
	struct timer timer;	       /**< The ack timeout, or the end of the wait for a resume. */
	struct state *owner;
	enum consumer_state state;
	uint8_t uuid[RP_UUID_BYTES];
	uint64_t node, attach_id;
	uint64_t attached_ns;	/**< The time since which the consumer has been on this node. */
	uint64_t subscribed_ns; /**< The time at which the present subscription was opened. */
	struct buffer settings_text;
	struct rp_consumer_record settings; /**< Points into `settings_text`. */

	struct rp_list runs; /**< In the order of events. */
	/** The chunks and revocations among the runs that are not written. */
	struct rp_list unwritten;
	struct run *resend;    /**< The next run to send again after a resume, or NULL. */
	uint64_t resend_event; /**< Events below this number are not sent again. */
	/** While the consumer returns its deliveries: the oldest run that stays, or NULL. */
	struct run *kept;
	/** The run at which an interrupted search for ack timeouts continues, or NULL. */
	struct run *unchecked;
	uint64_t timeout_ns; /**< The earliest timeout among the runs that the search has passed. */
	uint64_t return_event; /**< The first event that is being returned. */
	bool alone;	       /**< A closed consumer had only one message. */
	uint64_t last_node;    /**< The node that a closed consumer was on. */
	enum failure failure;  /**< Why a closed consumer loses its messages. */
	uint64_t next_event;
	uint64_t end_event;  /**< The credit of a consumer that pulls; see struct rp_queue_pull. */
	uint64_t lost_event; /**< The last chunk that can no longer be resent, or 0. */
	uint32_t unacked;    /**< The plain messages and jobs that the consumer has. */
	uint32_t jobs;	     /**< The jobs among them. */
	bool isolating;	     /**< The consumer has a message that must be delivered alone. */
	uint64_t unwritten_bytes;
	uint64_t deliveries, acks; /**< Counted since the consumer came to this dispatcher. */
	uint64_t recalled_ns;	   /**< The time of the last recall. */
	uint32_t recalls;	   /**< The length of the series that the last recall belongs to. */
	struct rp_list in_pool;	   /**< A place on pool.members. */
	struct rp_list paused;	   /**< A place on consumers.congested, .isolated or .resuming. */
};

struct consumers {
	struct rp_list all;
	struct rp_list resending; /**< The consumers that can be sent their runs again. */
	struct rp_list leaving;	  /**< The closed or blocked consumers with runs to requeue. */
	struct rp_list congested; /**< The consumers with PAUSE_CONGESTED. */
	struct rp_list isolated;  /**< The consumers with PAUSE_ISOLATION. */
	struct rp_list resuming;  /**< The consumers whose pause is over. */
	struct rp_hmap by_uuid;
	uint32_t local;	      /**< The number of consumers on this node. */
	uint32_t workers;     /**< The number of consumers that do not pull. */
	uint32_t active;      /**< The number of consumers in state CONSUMER_ACTIVE. */
	uint32_t unblocks;    /**< rp_queues.unblocks when `congested` got its first consumer. */
	bool waits_for_large; /**< The last message that was offered to a stream is large. */
};

/* ---- job.c ---- */

enum stream_state {
	STREAM_OPEN,	  /**< No chunk has been accepted. */
	STREAM_STREAMING, /**< The job has a chunk, and cannot go to another worker. */
	STREAM_SETTLING,  /**< The job has ended, and its queue is being told. */
	STREAM_FINISHED,  /**< The stream only refuses late chunks. */
	STREAM_STATE_COUNT
};

/** The reply stream of a job, which belongs to the reply queue. */
struct stream {
	struct rp_list link;
	union {
		struct tree_node running; /**< A place in streams.running. */
		struct rp_list finished;  /**< In STREAM_FINISHED: a place on rp_queues.finished. */
	};
	struct rp_hmap_node by_key; /**< Linked unless a newer job has reused the key. */
	struct timer timer;
	struct state *owner;
	enum stream_state state;
	enum rp_queue_outcome outcome;
	bool superseded;
	bool paused;		 /**< See RP_QUEUE_JOB_PAUSE. */
	bool progressed;	 /**< A chunk has arrived since the last RP_QUEUE_JOB_CHECK. */
	uint64_t opened_ns;	 /**< The time of the submission, or 0 after a transfer. */
	uint64_t first_chunk_ns; /**< The time at which the first chunk arrived, or 0. */
	uint64_t job_id;
	uint64_t until_ns; /**< The job's deadline, or the time at which a finished stream expires.
			    */
	uint64_t unwritten_bytes;
	uint32_t max_bytes;
	uint32_t chunk_count;	 /**< The number of the worker's chunks that have been accepted. */
	uint32_t fenced_attempt; /**< The workers of the deliveries up to this one have lost the
				    job. */
	uint8_t key_bytes, queue_bytes;
	uint8_t text[]; /**< The job's key, and then the name of the job's queue. */
};

struct streams {
	struct rp_list all;
	struct rp_hmap by_key;
	struct tree_node *running;    /**< The streams that are not finished, sorted by key. */
	struct departure *departures; /**< The searches for streams that have no requester. */
	struct rp_list unrouted; /**< The runs of chunks that have no consumer, oldest first. */
	struct rp_list
		returned; /**< The runs that consumers have lost, which are older than those. */
	struct rp_list
		*routing; /**< The next place on `unrouted` to find a consumer for, or NULL. */
	bool reroute;	  /**< The consumers have changed, so `routing` must start again. */
	uint64_t unwritten_bytes; /**< The size of all chunks that are not written. */
};

/* ---- session.c ---- */

/** A result that differs from plain success, kept until the publisher has seen the result. */
struct kept_result {
	struct rp_list link;
	uint32_t data_bytes;
	struct frame_result result;
	uint8_t data[];
};

/** The dispatcher's record of a publisher. */
struct session {
	struct rp_list link;
	uint64_t node, id, next_sequence;
	uint64_t used_ns;
	struct rp_list results;
	uint64_t kept_bytes;		      /**< The memory of `results`. */
	const struct kept_result *last_found; /**< The result that was last repeated, or NULL. */
};

/* ---- scan.c ---- */

/** The progress of the command that is first in roles.deferred. */
struct scan_progress {
	uint64_t next_id;
	uint32_t visited;
	uint32_t count; /**< The messages that were removed, or that a count has left out. */
	uint64_t dropped_bytes; /**< The memory that a publish has freed under drop_oldest. */
	bool awaits_read;	/**< The command waits for lib/durable, and not for budget. */
	struct rp_queue_stat stat;
};

/* ---- dispatcher.c ---- */

/** A purge or a replay that is in progress. */
struct clearing {
	uint64_t token;
	enum rp_queue_outcome outcome;
	uint64_t next_id, end_id;
	uint32_t left;	 /**< The number of messages that may still be taken. */
	uint32_t open;	 /**< The replayed messages that wait for their destination. */
	bool committing; /**< The result waits for the commit of a durable queue. */
	struct rp_queue_result result;
};

enum phase {
	PHASE_SERVING,
	PHASE_QUIESCING, /**< The state is served, but no call starts, because a grant is near. */
	PHASE_FROZEN,	 /**< The state is being received, or has been granted. Nothing changes. */
	PHASE_MERGING,	 /**< The state has lost a split brain, and its messages are leaving. */
};

struct state {
	struct rp_queues *qs;
	struct queue *queue;
	const struct rp_queue_policy *policy; /**< Never NULL. */
	struct journal *journal;	      /**< NULL for a memory queue. */
	enum phase phase;
	bool is_being_sent; /**< The delivery state is on its way, so no run or stream may expire.
			     */
	/** The queue is durable, or its policy asks for that, so lib/durable admits new messages.
	 */
	bool asks_journal;
	uint8_t special_flags; /**< A publish with one of these flags takes the slow path. */
	uint32_t traced;       /**< The number of messages that trace.c follows. */
	uint64_t last_id;      /**< At a follower, the id of the last message received. */
	struct rp_list sessions;
	struct streams streams;
	struct backlog backlog;
	struct consumers consumers;
	struct pools pools;
	struct pass *pass; /**< The pass of match.c that is in progress, or NULL. */
	struct ready ready;
	struct rp_list groups;
	struct message_groups *message_groups; /**< NULL while there is no named group. */
	struct affinity *affinity;	       /**< NULL while affinity.c knows no key. */
	uint64_t rate_ns; /**< rate_limit forbids a delivery before this time. See rate.h. */
	struct dedup dedup;
	struct rp_list calls; /**< The open calls to other queues. */
	uint32_t call_count;
	uint32_t letter_bytes; /**< The size of the dead letters among the calls. */
	struct clearing *clearing;
	struct scan_progress *progress; /**< NULL unless a command has been interrupted. */
	uint64_t pin_node; /**< A node that has asked for the queue to be pinned there, or 0. */
	uint64_t sweep_ns; /**< The next time to compact the log and expire sessions and keys. */
};

/** Adds `n` to a counter of the state's queue. */
#define STATE_COUNT(s, name, n) COUNT((s)->qs, (s)->queue, name, n)

/** Returns true if the state executes commands and delivers messages. */
static inline bool state_is_served(const struct state *s)
{
	return s->phase <= PHASE_QUIESCING;
}

/** Returns true if messages or streams of a consumer that has left still wait to be handled. */
static inline bool state_has_leavers(const struct state *s)
{
	return !rp_list_empty(&s->consumers.leaving) || s->streams.departures ||
	       !rp_list_empty(&s->streams.returned);
}

/** Returns a hash of a message key or a uuid that clients cannot predict. */
static inline uint64_t state_hash(const struct state *s, struct rp_span key)
{
	return rp_hash(&s->qs->config.hash_key, key.data, key.length);
}

/** Returns the key of a reply stream's job. */
static inline struct rp_span stream_key(const struct stream *t)
{
	return (struct rp_span){t->text, t->key_bytes};
}

/**
 * Returns the key of a reply stream in streams.by_key. The node chooses the keys of an inbox, so
 * those need no secret hash.
 *
 * @param job_id The id of the job, or 0 if unknown.
 */
static inline uint64_t stream_hash(const struct state *s, struct rp_span key, uint64_t job_id)
{
	if (!s->queue->is_inbox)
		return state_hash(s, key);
	return job_id ? job_id : rp_inbox_key_read(key);
}

/** Returns the newest reply stream with a key, or NULL. `job_id` is 0 or must be the stream's. */
static inline struct stream *stream_find(const struct state *s, struct rp_span key, uint64_t job_id)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->streams.by_key, stream_hash(s, key, job_id));

	for (; n; n = n->next) {
		struct stream *t = RP_CONTAINER_OF(n, struct stream, by_key);

		/* The key of an inbox's job is only another form of the id. */
		if (job_id && s->queue->is_inbox ? t->job_id == job_id
						 : rp_span_equal(stream_key(t), key))
			return !job_id || t->job_id == job_id ? t : NULL;
	}
	return NULL;
}

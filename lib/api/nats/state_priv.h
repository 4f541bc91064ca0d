/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of a shard's NATS listener, and the small functions that all its modules share.
 *
 * Each module calls only the modules above it in this list. To reach a later module, a module puts
 * the connection or the group on a work list, which server.c serves.
 *
 *   tree       finds the patterns that match a subject
 *   output     buffers, the memory account, and the lines that the server sends
 *   headers    converts between header blocks and the stored form of headers
 *   request    submits commands to the queues
 *   schema     validates the configuration of a stream or a consumer
 *   keyring    keeps the keys with which former shards have signed grants
 *   relay      carries records to the listeners of other shards and nodes
 *   interest   keeps the shard's copy of what every shard subscribes to
 *   presence   tells which consumers are in use in the cluster
 *   catalog    keeps the shard's copy of the definitions
 *   position   tells all shards how far the subscriber of a push consumer has got
 *   access     checks the permissions for subjects
 *   load       counts the unanswered requests of the members of queue groups
 *   inbox      keeps a connection's subscriptions
 *   route      passes published messages to subscriptions
 *   pull       serves pull requests
 *   push       binds subscriptions to push consumers
 *   publish    collects publishes and acks into batches
 *   job_*      serve the requesters and workers of jobs; job.c is their entry point
 *   message    reads and deletes single messages
 *   report     describes the account and the copies of a stream
 *   api        answers JetStream API requests
 *   api_queue  keeps the API requests that cannot start yet
 *   session    moves a connection through its states: login, lame-duck mode and closing
 *   parser     splits the input into operations
 *   conn       reads and writes a connection, with or without TLS
 *   server     implements nats.h
 */

#include <stdlib.h>

#include <jansson.h>

#include <api/auth/login.h>
#include <api/nats/nats.h>
#include <api/nats/mesh/record_priv.h>
#include <api/nats/mesh/tree_priv.h>
#include <base/util/assert.h>
#include <base/util/bytebuf.h>
#include <base/util/hmap.h>
#include <base/util/log_limit.h>
#include <base/util/rand.h>
#include <base/util/span.h>
#include <base/util/wheel.h>
#include <model/subject.h>

/** The longest line of the protocol, which is also the limit of nats-server. */
#define LINE_BYTES_MAX 4096
#define SUBJECT_KEY_BYTES_MAX (sizeof(RP_SUBJECT_KEY_PREFIX) + SUBJECT_BYTES_MAX)
#define SID_BYTES_MAX 32
/** A core request stops counting if it has no answer after this time. */
#define UNANSWERED_NS (10 * RP_NS_PER_S)
/** A connection gets no further credit while it has this much unsent output. */
#define OUTPUT_CONGESTED_BYTES (256u << 10)

/** Makes a span from a string literal. */
#define SPAN(literal) ((struct rp_span){(const uint8_t *)"" literal, sizeof(literal) - 1})
/** Expands a span into the arguments of the format "%.*s". */
#define SPAN_ARGS(span) (int)(span).length, (const char *)(span).data

/** Visits the nodes of a table that have the key `wanted`. */
#define nats_foreach_key(n, table, wanted)                            \
	for ((n) = rp_hmap_find(table, wanted); (n); (n) = (n)->next) \
		if ((n)->key == (wanted))

struct nats_timer {
	struct rp_wheel_node node;
	void (*fn)(struct nats_timer *timer);
};

/** A subject pattern of a stream, as an entry of rp_nats.routes. */
struct nats_pattern {
	struct rp_list link;
	struct nats_branch *branch;
	struct rp_span text;
	const struct nats_definition *owner;
};

/** What a shard knows about the use of a consumer; see presence_priv.h. */
struct nats_presence {
	struct rp_nats *nats;
	struct rp_hmap_node by_subject;	 /**< The key is that of the sets that make it present. */
	struct rp_list unbound, expired; /**< Places on the work lists of struct rp_nats. */
	struct nats_timer timer;
	struct rp_span deliver_subject; /**< Empty for a pull consumer. */
	uint64_t threshold_ns;		/**< The inactive_threshold, or 0. */
	uint64_t absent_ns; /**< The time since which an absent consumer has been absent. */
	uint64_t used_ns;   /**< The last pull request or ack on this shard. */
	uint64_t unacked;   /**< An estimate of this shard's deliveries without an ack. */
	struct nats_interest *marker; /**< This shard's marker, or NULL. */
	struct rp_list by_marker;     /**< Stands for a subscription in the marker's `inboxes`. */
};

/** The last delivery of a consumer, or zeros. */
struct nats_position {
	uint64_t sequence; /**< The consumer sequence, which counts the deliveries. */
	uint64_t id;
};

/** A stream or a consumer. */
struct nats_definition {
	struct rp_span stream;	 /**< The start of `key`, and the name of the queue. */
	struct rp_span consumer; /**< The end of `key`. Empty for a stream. */
	uint32_t hash;		 /**< The queue's hash. */
	json_t *record;
	json_t *config; /**< A member of `record`. */

	/* For a stream. */
	struct nats_pattern *subjects;
	uint32_t subject_count;
	uint64_t message_bytes_max; /**< 0 means no limit, as in the limits below. */
	uint32_t window_ms;
	bool is_being_removed;

	/* For a consumer. */
	struct rp_consumer_settings settings; /**< Points into `settings_data`. */
	uint8_t *settings_data;
	uint64_t waiting_max, batch_max, expires_ns_max, bytes_max;
	struct rp_list groups;
	struct nats_presence presence;
	struct nats_position position; /**< The last one announced; see position_priv.h. */

	char key[];
};

/** A shard of any node. `hash` is the first queue hash that belongs to the shard. */
struct nats_address {
	uint64_t node;
	uint32_t hash;
};

/** What this listener knows about a shard, which may be its own. */
struct nats_origin {
	struct rp_list link, interests;
	struct rp_hmap_node by_id;
	struct nats_address address;
	struct rp_hash_key key;	 /**< Signs the grants for the requests from that shard. */
	uint64_t salt;		 /**< Makes the ids of the interests unique in the table. */
	uint32_t first_load;	 /**< The members use the counters from this one onwards. */
	uint32_t interest_count; /**< Includes the retired interests. */
	/** The last fan-out that has sent a copy to the shard, and that has set `isolated`. */
	uint64_t served_serial, checked_serial;
	bool isolated;
	bool forgotten; /**< The stream from the shard was reset, so all interests are retired. */
};

/** The interests with one pattern and one queue group, as an entry of nats_interests.tree. */
struct nats_set {
	struct rp_list link, interests;
	struct rp_hmap_node by_key;
	struct rp_hmap_node by_subject; /**< See nats_set_key(). */
	struct nats_branch *branch;
	struct rp_span pattern, queue; /**< `queue` is empty outside of queue groups. */

	/* The choice of the present fan-out for the queue group. */
	struct rp_hmap_node by_name;
	struct nats_set *next_group;
	struct nats_set *next_set; /**< The group's next set that matches the message. */
	struct nats_interest *choice;
	uint64_t choice_rank;

	uint8_t text[];
};

/** A member of a queue group, or the other subscriptions of a user to a pattern on one shard. */
struct nats_interest {
	struct rp_list link; /**< A place among its shard's interests, or among the retired ones. */
	struct rp_list by_set;
	struct rp_list inboxes; /**< The subscriptions, if the interest is this shard's. */
	struct rp_hmap_node by_id;
	struct nats_set *set;
	struct nats_origin *shard;
	uint64_t id, user, conn; /**< As in struct record_interest. */
	uint64_t chosen_serial;	 /**< The last fan-out that has chosen this member. */
	uint64_t age_serial;	 /**< Lower for an interest that this shard has known for longer. */
	uint32_t bytes;		 /**< The result of nats_interest_bytes(). */
};

/** A subscription. */
struct nats_inbox {
	struct rp_list by_interest;
	struct rp_nats_conn *conn;
	struct nats_interest *interest;
	struct rp_hmap_node by_sid;
	struct rp_list link, pulls;
	uint64_t sent;
	uint64_t sent_max; /**< The subscription ends after this many messages. 0 means never. */
	struct rp_span sid;
	uint8_t text[];
};

/** The address of a reply, as "SUBJECT SID". A length of 0 means that nobody waits for one. */
struct nats_reply {
	uint16_t length;
	uint8_t text[SUBJECT_BYTES_MAX + 1 + SID_BYTES_MAX];
};

/** The arguments of PUB or HPUB. */
struct nats_message {
	struct rp_span subject, reply, headers, payload;
	struct rp_span queue;	  /**< In a record, the name of a queue group. */
	struct rp_buffer *buffer; /**< Contains a large payload, or is NULL; see nats_shares(). */
};

/** A request to the JetStream API, other than a pull request. */
struct nats_api_request {
	struct rp_span subject; /**< The part after "$JS.API.". */
	struct rp_span body;
	struct nats_reply reply;
};

/** The API requests of a connection that have yet to start; see api_queue_priv.h. */
struct nats_api_queue {
	struct rp_list calls, lookups; /**< For api.c and for message.c, oldest first. */
	uint32_t count;
	uint32_t purges; /**< The purges among the calls. */
};

/** Names a shard whose backlog a sender has to wait for. */
struct nats_congestion {
	bool is_set;
	struct nats_address shard;
};

struct nats_pull {
	struct rp_list link, by_inbox;
	struct nats_timer timer;
	struct nats_group *group;
	struct nats_inbox *inbox; /**< NULL after the client has unsubscribed. */
	uint64_t left;		  /**< The number of messages that are still wanted. */
	uint64_t bytes_left;
	uint64_t expires_ns, heartbeat_ns, heartbeat_at_ns;
	bool limits_bytes;
	/** The request stands for a subscription to a push consumer, and `left` is refilled. */
	bool push;
	bool no_wait; /**< The request ends once it has a message and the queue has no more. */
	bool hurried; /**< The request ends as soon as the queue has no more messages. */
	bool asked;   /**< The request was hurried when the last credit was sent. */
	struct nats_reply reply;
};

enum group_state {
	GROUP_DETACHED,	 /**< The group must subscribe to the queue. */
	GROUP_ATTACHING, /**< The group waits for the event that tells it the event numbers. */
	GROUP_IDLE,
	GROUP_PULLING,	/**< An RP_QUEUE_PULL has no result yet. */
	GROUP_SETTLING, /**< The deliveries that precede that result have not all arrived. */
	GROUP_CLOSING,
};

/** The lowest and the highest id that a group has delivered from one epoch, or zeros. */
struct nats_id_range {
	uint64_t first, last;
};

/** The pull requests of one connection for one consumer, and their subscription to the queue. */
struct nats_group {
	struct rp_list link, by_definition, work, unwritten, pulls;
	struct rp_subscriber subscriber;
	struct nats_request *credit; /**< The RP_QUEUE_PULL that has no result yet, or NULL. */
	struct nats_timer retry;     /**< While this timer is armed, the group sends nothing. */
	struct rp_nats_conn *conn;
	struct nats_definition *definition; /**< NULL after the consumer has been deleted. */
	enum group_state state;
	enum rp_queue_close close; /**< For GROUP_CLOSING. */
	bool reconfigured;	   /**< The definition has changed since the group subscribed. */
	bool afresh;	     /**< The next subscription requeues the messages that the group has. */
	uint64_t last_event; /**< The event of the last delivery. */
	uint64_t end_event;  /**< The credit that the dispatcher has, or 0 if that is unknown. */
	uint64_t settled_event; /**< The dispatcher's next event when it executed that credit. */
	/** `mark_event` is written once the connection has sent `mark_offset` bytes. */
	uint64_t mark_event, mark_offset;
	struct nats_position position;
	uint64_t announced_sequence; /**< The last `position.sequence` that other shards got. */
	/** The latest two epochs, newest first, which complete the sequence number of an ack. */
	struct nats_id_range delivered[2];
	uint64_t message_bytes; /**< The size of the last message, or 0. */
	/** For flow control: the bytes that the client has not confirmed, and those among them that
	 * precede the open request for a confirmation, or 0. */
	uint64_t flow_bytes, flow_asked_bytes;
	bool controls_flow;
	uint32_t pull_count;
	struct rp_span key; /**< "STREAM.CONSUMER". */
	uint8_t text[];
};

/** The requesters and workers of a connection; see jobs/session_priv.h. */
struct nats_jobs {
	struct rp_hmap by_key;
	struct rp_list all, blocked;
	bool must_move;	   /**< A session has to resume at another node. */
	bool subscribed;   /**< The client has the subscription for events. */
	uint8_t sid_bytes; /**< The sid of that subscription, which the last events still need. */
	uint8_t sid[SID_BYTES_MAX];
};

/** Consecutive chunks of one job that a worker has sent. */
struct nats_chunks {
	struct job_session *session; /**< NULL while no batch is open. */
	struct rp_response response;
	bool is_sync, is_final;
	struct rp_bytebuf batch;
};

/** The kinds of work that wait in a struct nats_lane. */
enum lane_kind {
	LANE_API,
	/** API requests that change definitions. The lane is held while a change is under way. */
	LANE_WRITES,
	LANE_RESUMES, /**< Job sessions that have many jobs to resume. */
	LANE_HANDSHAKES,
	LANE_COUNT,
};

/** A connection's place among those that wait in a lane. */
struct nats_place {
	struct rp_list link;
	struct rp_nats_conn *conn;
};

/** A connection moves through these states in order, and may skip some. */
enum conn_state {
	CONN_GREETED,	 /**< The client has to send CONNECT, after the TLS handshake if any. */
	CONN_LOGGING_IN, /**< The control thread checks the credentials. */
	CONN_OPEN,
	CONN_LEAVING,  /**< In lame-duck mode, the client gets no messages and finishes its work. */
	CONN_REFUSING, /**< Publishes are refused too, and the server is about to close. */
	CONN_PARTING,  /**< The output ends after the open requests. Late acks still count. */
	CONN_FAILING,  /**< As CONN_PARTING, but the input is discarded. */
	CONN_CLOSED,   /**< The stream is gone. The struct waits for its requests and groups. */
};

struct rp_nats_conn {
	struct rp_nats *nats;
	struct rp_list link;
	struct rp_list anonymous;		/**< A place on rp_nats.anonymous. */
	struct rp_list input_work, output_work; /**< Places on the work lists of struct rp_nats. */
	struct nats_place places[LANE_COUNT];
	struct nats_timer timer;
	enum conn_state state;
	uint64_t id;
	uint64_t deadline_ns; /**< The time at which the state ends at the latest, or RP_NEVER. */
	uint32_t source;      /**< The index of the address in rp_nats_node.by_source. */
	bool admitted;	      /**< The connection is counted in struct rp_nats_node. */
	bool loopback;
	char address[64];
	uint64_t memory_bytes;

	/* conn.c */
	const struct rp_nats_io *ops;
	void *io;
	struct rp_tls_session *tls;
	struct rp_bytebuf input;
	/** Receives the large payload of the last operation in `input`, and the final line break.
	 */
	struct {
		struct rp_buffer *buffer;
		struct rp_bytebuf bytes; /**< The part of the buffer after its headroom. */
	} large;
	struct rp_bytebuf output; /**< The newest output. See nats_output_bytes(). */
	struct rp_list backlog;	  /**< The older output, in parts of type struct nats_chunk. */
	size_t backlog_bytes;
	size_t needed_bytes;   /**< The size of the incomplete operation in `input`, if known. */
	size_t greeting_bytes; /**< The bytes at the start of `output` that TLS does not cover. */
	uint64_t sent_bytes;   /**< The bytes that have left `output`. */
	uint64_t stalled_ns;   /**< The time since which the stream accepts nothing, or 0. */
	bool readable, writable;
	bool paused; /**< The parser waits for an event other than input. */
	bool input_ended, output_ended;

	/* session.c */
	struct rp_login *login;
	struct rp_rights *rights;
	uint8_t uuid[RP_UUID_BYTES]; /**< The UUIDs of the connection's groups differ at the end. */
	uint64_t user; /**< A hash of the name of the user, which is the same on all nodes. */
	bool verbose, pedantic, echo, wants_headers, wants_no_responders, wants_info;
	bool refused;	    /* The current operation has got an error, so no +OK follows. */
	bool pong_sent;	    /**< The client's first PING has been answered. */
	bool info_outdated; /**< The settings have changed since the last INFO. */

	/* inbox.c */
	struct rp_list inboxes;
	struct rp_hmap sids;
	struct nats_inbox *last_inbox;
	uint64_t subscription_bytes;
	uint32_t unchecked_inboxes; /**< The first inboxes, which new rights may forbid. */

	/* route.c */
	struct rp_list waiting; /**< A place on nats_router.waiting. */
	struct nats_congestion congested;
	uint64_t
		relay_serial; /**< PONG waits until the node's shards have confirmed this serial. */
	size_t routed_bytes;  /**< At most this much of the unsent output came from publishers. */
	/** An estimate of the replies that the client owes or awaits, and the last increase. */
	uint32_t open_replies;
	uint64_t request_ns;
	bool overflowed; /**< The client is a slow consumer, and the next flush closes it. */

	/* request.c */
	uint32_t requests; /**< The commands without a result, and the queued API requests. */
	uint32_t deferred; /**< The commands among them that the service has not accepted. */
	uint64_t request_bytes;

	/* pull.c */
	struct rp_list groups, unwritten;
	uint32_t group_count, pull_count;
	uint64_t unacked; /**< An estimate, because a client may ack on another connection. */
	bool starved;	  /**< A group has withheld credit because the output was congested. */

	/* publish.c */
	uint64_t published_ns;
	uint64_t single_until_ns; /**< Until this time, a full queue gets one message at a time. */

	struct nats_jobs jobs;
	struct nats_api_queue api_queue;
	bool looking_up;	/**< message.c: a request is in progress. */
	struct nats_call *call; /**< api.c: the request in progress. */
};

/**
 * Work that may take a millisecond waits in a lane. One connection gets a turn in a loop iteration,
 * and a pause after each turn leaves most of the time to the other work of the shard.
 */
struct nats_lane {
	struct rp_list waiting;
	struct rp_nats_conn *turn;
	uint64_t used_ns; /**< The start of the iteration that used the lane, or 0. */
	uint64_t open_ns; /**< The end of the pause. */
	bool held;	  /**< The lane is closed until further notice. */
};

/** Consecutive publishes or acks of one connection for one queue. */
struct nats_batch {
	const struct nats_definition *definition; /**< NULL while no batch is open. */
	/** The last subject, or the start of the ack subjects. Points into the input. */
	struct rp_span subject;
	const struct nats_pattern *route; /**< The pattern that the last subject matched. */
	bool permitted;			  /**< The client may publish every key to the queue. */
	struct nats_id_range known[2];	  /**< For acks, the ids that the connection has got. */
	struct nats_presence *presence;	  /**< For acks, that of `definition`. */
	uint32_t count;
	struct rp_bytebuf body;
	struct rp_buffer *buffer;  /**< Contains the payload of a batch of one large message. */
	struct rp_bytebuf replies; /**< The used part of each struct nats_reply. */
};

/** A node that this shard can reach. */
struct nats_peer {
	struct rp_list link;
	struct rp_hmap_node node;
	/** The first of this shard's interests that the peer may lack, or the head of their list.
	 */
	struct rp_list *unannounced;
	uint64_t backlog_bytes;
	bool greeted; /**< RECORD_HELLO has been sent since the last reset. */
};

struct nats_relay {
	struct nats_address self;
	struct rp_hash_key key;			   /**< This shard's key for grants. */
	struct rp_nats_block *open[RP_SHARDS_MAX]; /**< The unsent records for each shard. */
	uint32_t open_shards;			   /**< A bit for each block in `open`. */
	struct rp_list arrived, peers;
	struct rp_hmap peers_by_node;
	uint64_t changed_ns; /**< The start, or the last new peer or lost stream. */
	bool had_peers;
	bool announcing; /**< A peer may lack some of this shard's interests. */
	/** Counts the messages and announcements to the node's shards, and the confirmed ones. */
	uint64_t serial, synced_serial;
	uint32_t unsynced_shards;	  /**< The shards that have yet to answer RECORD_SYNC. */
	struct nats_congestion congested; /**< Set when a record joins a large backlog. */
	struct nats_congestion
		jammed; /**< The last backlog that was too large for large messages. */
};

/** A further key displaces the one that expires first. */
#define FORMER_KEYS_MAX 512

struct nats_former_key {
	uint64_t shard; /**< The result of nats_address_id(). */
	struct rp_hash_key key;
	uint64_t expires_ns;
};

/** See keyring_priv.h. The unused entries are zero. */
struct nats_keyring {
	uint32_t count;
	struct nats_former_key keys[FORMER_KEYS_MAX];
};

struct nats_interests {
	struct nats_tree tree;
	struct rp_hmap sets, sets_by_subject, by_id, shards_by_id;
	struct rp_list shards;
	struct rp_list retired; /**< These interests have ended, and are still in the tree. */
	struct nats_origin *own;
	uint64_t serial, members; /**< Count the known shards, and this shard's members. */
	uint64_t age_serial;	  /**< Counts the known interests. */
	uint64_t peer_bytes;	  /**< The memory for the interests of other nodes. */
};

struct nats_load {
	struct rp_list requests; /**< Oldest first. */
	struct rp_hmap subjects;
	uint32_t count;
	struct nats_timer timer;
};

/** The position of a fan-out in a list. A zeroed struct is at its end. */
struct nats_cursor {
	struct rp_list *next, *end;
};

enum fanout_scope {
	FANOUT_ALL,   /**< The message was published on this shard. */
	FANOUT_SHARD, /**< The message is for this shard's subscriptions outside of queue groups. */
	FANOUT_GROUP, /**< The message has missed its member of the group in `message.queue`. */
};

/** The message that is being passed to its subscriptions. */
struct nats_fanout {
	bool open;     /**< The fan-out continues in the next loop iteration. */
	bool wanted;   /**< The message has found a receiver. */
	bool captured; /**< With `publisher`: a stream has the message, and sends the reply. */
	enum fanout_scope scope;
	uint64_t serial;
	struct record_message from;
	struct nats_message message;
	uint8_t *copy;			/**< Holds the message of an open fan-out, or is NULL. */
	struct rp_nats_conn *publisher; /**< NULL if that connection is elsewhere or has closed. */
	uint64_t leaving_node; /**< The node that has returned the message in lame-duck mode, or 0.
				*/
	struct nats_cursor sets, interests, inboxes;
	/** The position of a search for a substitute in the first of `groups`, or NULL. */
	struct nats_set *searched;
	struct nats_cursor members;
	struct nats_set *groups; /**< The queue groups that have yet to get the message. */
	struct rp_hmap groups_by_name;
	struct nats_walk walk;
};

struct nats_router {
	struct rp_list waiting; /**< The connections whose parser waits for the routing. */
	struct nats_timer recheck;
	uint64_t admitted_serial; /**< nats_relay.serial before the present operation. */
	struct nats_fanout fanout;
	struct rp_list posted; /**< The listener's own messages that wait for their fan-out. */
	uint32_t posted_count;
	/** The pauses that slow subscribers have asked for, by the publisher's id. */
	uint64_t pause_until_ns[1024];
};

struct rp_nats {
	struct rp_nats_config config;
	struct rp_nats_settings settings;
	bool must_announce; /**< The clients have not heard of the last change of `settings`. */
	struct rp_tls_config *tls;
	uint64_t now_ns;
	uint64_t serial;	/**< The last connection id. */
	uint64_t first_conn_id; /**< Random; see nats_conn_id(). */
	struct rp_rand rand;
	int64_t budget; /**< The work left in this iteration, in about the cost of parsing a byte.
			 */

	struct rp_list conns, anonymous, input_work, output_work, group_work;
	uint32_t anonymous_count;
	uint16_t anonymous_by_source[RP_NATS_SOURCES];
	struct nats_lane lanes[LANE_COUNT];
	struct rp_nats_conn *lender; /**< Another thread uses the TLS session of this connection. */
	uint64_t memory_bytes, memory_check_ns;

	struct rp_list requests, deferred;
	bool in_callback; /**< A callback of the queue service is running. */

	const struct rp_catalog *catalog;     /**< Never NULL. */
	struct nats_definition **definitions; /**< Those of RP_CATALOG_STREAMS, sorted by key. */
	uint32_t definition_count;
	struct nats_tree routes; /**< The subjects of all streams. */
	struct rp_hmap consumers_by_subject;
	struct rp_list unbound;	    /**< The push consumers that may lack existing subscriptions. */
	struct rp_list expired;	    /**< The inactive consumers that wait for their deletion. */
	struct nats_call *expiring; /**< api.c: the deletion in progress. */

	struct nats_relay relay;
	struct nats_interests interests;
	struct nats_load load;
	struct nats_router router;

	struct nats_batch publishes, acks;
	/** The converted headers of the message that is being published, and being delivered. */
	struct rp_bytebuf header_list, header_block;
	struct nats_chunks chunks;
	/** The headers of a job that is being delivered, without and with the time that is left. */
	struct rp_bytebuf delivery_block, delivery_headers;

	struct rp_log_limit log_limit;
	struct rp_nats_counters counters;
	struct rp_wheel wheel;
	struct nats_keyring keyring;
};

/** Logs a warning that a client can cause, at a limited rate. */
#define NATS_WARN(nats, ...)                                                                    \
	do {                                                                                    \
		if (rp_log_limit_allow(                                                         \
			    &(nats)->log_limit, RP_LOG_QUEUE, "NATS warnings", (nats)->now_ns)) \
			RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING, "nats: " __VA_ARGS__);             \
	} while (0)

/** Returns the span of a string. NULL counts as empty. */
static inline struct rp_span nats_span(const char *text)
{
	return (struct rp_span){(const uint8_t *)(text ? text : ""), text ? strlen(text) : 0};
}

/** Removes `prefix` from the front of a span. Returns false if the span starts otherwise. */
static inline bool nats_skip(struct rp_span *span, struct rp_span prefix)
{
	if (!rp_span_has_prefix(*span, prefix))
		return false;
	*span = (struct rp_span){span->data + prefix.length, span->length - prefix.length};
	return true;
}

/** Parses a decimal number of 1 to 19 digits. Returns false for any other text. */
static inline bool nats_number(struct rp_span text, uint64_t *out)
{
	uint64_t value = 0;

	if (text.length - 1 >= 19)
		return false;
	for (size_t i = 0; i < text.length; i++) {
		if (text.data[i] < '0' || text.data[i] > '9')
			return false;
		value = value * 10 + (text.data[i] - '0');
	}
	*out = value;
	return true;
}

/** Returns a member of a JSON object if the member is a positive integer, and otherwise 0. */
static inline uint64_t nats_positive(const json_t *object, const char *name)
{
	json_int_t value = json_integer_value(json_object_get(object, name));

	return value > 0 ? (uint64_t)value : 0;
}

/** Returns a member of a JSON object if the member is a string, and otherwise "". */
static inline const char *nats_string(const json_t *object, const char *name)
{
	const char *text = json_string_value(json_object_get(object, name));

	return text ? text : "";
}

/** Adds `bytes`, which may be negative, to the memory account of a connection. */
static inline void nats_charge(struct rp_nats_conn *conn, int64_t bytes)
{
	conn->memory_bytes += (uint64_t)bytes;
	conn->nats->memory_bytes += (uint64_t)bytes;
}

/** Returns true if a payload travels as a reference to `buffer`, which contains it or is NULL. */
static inline bool nats_shares(const struct rp_buffer *buffer, struct rp_span payload)
{
	return buffer && payload.length > RP_BUFFER_COPY_BYTES_MAX;
}

/** Returns the number of bytes of a payload that have to be copied. */
static inline size_t nats_copied_bytes(const struct rp_buffer *buffer, struct rp_span payload)
{
	return nats_shares(buffer, payload) ? 0 : payload.length;
}

/** Returns true for a push consumer. */
static inline bool nats_is_push(const struct nats_definition *d)
{
	return d->presence.deliver_subject.length > 0;
}

/** Returns true if a group has sent a message to its client. */
static inline bool nats_group_has_delivered(const struct nats_group *g)
{
	return g->delivered[0].first != 0;
}

/** Returns the number by which all nodes know a shard. */
static inline uint64_t nats_address_id(struct nats_address address)
{
	return address.node + address.hash * 0x9e3779b97f4a7c15ull;
}

/** Returns the number by which all nodes know a connection. */
static inline uint64_t nats_conn_id(const struct rp_nats_conn *conn)
{
	return conn->nats->first_conn_id + conn->id;
}

/** Returns true if the client probably owes or awaits the reply to a core request. */
static inline bool nats_conn_has_open_replies(const struct rp_nats_conn *conn)
{
	return conn->open_replies > 0 && conn->nats->now_ns - conn->request_ns < UNANSWERED_NS;
}

/** Returns true while a peer has not been sent all interests of this shard. */
static inline bool nats_peer_lacks_interests(
	const struct rp_nats *nats, const struct nats_peer *peer)
{
	return peer->unannounced != &nats->interests.own->interests;
}

/** Returns the memory that the subscriptions of the whole node may need on each shard. */
static inline uint64_t nats_subscription_bytes_max(const struct rp_nats *nats)
{
	return nats->settings.memory_bytes * nats->config.shards;
}

/** Builds the key for a subject of at most SUBJECT_BYTES_MAX bytes in `text`. */
static inline struct rp_span nats_subject_key(
	uint8_t text[SUBJECT_KEY_BYTES_MAX], struct rp_span subject)
{
	uint8_t *end = rp_span_write(rp_span_write(text, SPAN(RP_SUBJECT_KEY_PREFIX)), subject);

	return (struct rp_span){text, (size_t)(end - text)};
}

/** Prepares a timer that is not armed. */
static inline void nats_timer_init(struct nats_timer *timer, void (*fn)(struct nats_timer *timer))
{
	rp_wheel_node_init(&timer->node);
	timer->fn = fn;
}

/** Arms a timer for `at_ns`, or disarms the timer for RP_NEVER. */
static inline void nats_timer_set(struct rp_nats *nats, struct nats_timer *timer, uint64_t at_ns)
{
	rp_wheel_del(&nats->wheel, &timer->node);
	if (at_ns != RP_NEVER)
		rp_wheel_add(&nats->wheel, &timer->node, at_ns);
}

/** Makes a connection's timer fire within `delay_ns`. */
static inline void nats_conn_check_in(struct rp_nats_conn *conn, uint64_t delay_ns)
{
	uint64_t at_ns = conn->nats->now_ns + delay_ns;

	if (!rp_wheel_armed(&conn->timer.node) || at_ns < conn->timer.node.deadline_ns)
		nats_timer_set(conn->nats, &conn->timer, at_ns);
}

/** Schedules reading and parsing for a connection. */
static inline void nats_wake_input(struct rp_nats_conn *conn)
{
	if (rp_list_empty(&conn->input_work) && conn->state != CONN_CLOSED)
		rp_list_push_back(&conn->nats->input_work, &conn->input_work);
}

/** Schedules writing for a connection, which also continues its closing. */
static inline void nats_wake_output(struct rp_nats_conn *conn)
{
	if (rp_list_empty(&conn->output_work))
		rp_list_push_back(&conn->nats->output_work, &conn->output_work);
}

/** Reports that something has finished for which a connection's input or closing may wait. */
static inline void nats_resume(struct rp_nats_conn *conn)
{
	if (conn->paused || conn->api_queue.count > 0)
		nats_wake_input(conn);
	if (conn->state >= CONN_PARTING)
		nats_wake_output(conn);
}

/** Schedules a step for a group. */
static inline void nats_wake_group(struct nats_group *group)
{
	if (rp_list_empty(&group->work))
		rp_list_push_back(&group->conn->nats->group_work, &group->work);
}

/** Returns true if the connection has a TLS session that the shard may use now. */
static inline bool nats_tls_is_here(const struct rp_nats_conn *conn)
{
	return conn->tls && conn != conn->nats->lender;
}

/** Returns true if a lane can give a turn now. */
static inline bool nats_lane_is_open(const struct rp_nats *nats, const struct nats_lane *lane)
{
	return !lane->held && !lane->used_ns && nats->now_ns >= lane->open_ns;
}

/** Returns true if a lane can give a turn now, and no connection waits for one. */
static inline bool nats_lane_is_free(const struct rp_nats *nats, enum lane_kind kind)
{
	const struct nats_lane *lane = &nats->lanes[kind];

	return nats_lane_is_open(nats, lane) && rp_list_empty(&lane->waiting);
}

/** Makes a connection wait in a lane, which wakes the connection's input for its turn. */
static inline void nats_lane_join(struct rp_nats_conn *conn, enum lane_kind kind)
{
	if (rp_list_empty(&conn->places[kind].link))
		rp_list_push_back(&conn->nats->lanes[kind].waiting, &conn->places[kind].link);
}

/** Takes a lane's turn. Otherwise returns false, and wakes the connection for a later turn. */
static inline bool nats_lane_enter(struct rp_nats_conn *conn, enum lane_kind kind)
{
	struct nats_lane *lane = &conn->nats->lanes[kind];
	bool is_next = lane->turn == conn || rp_list_empty(&lane->waiting);

	if (!is_next || !nats_lane_is_open(conn->nats, lane)) {
		nats_lane_join(conn, kind);
		return false;
	}
	rp_list_unlink(&conn->places[kind].link);
	lane->turn = NULL;
	lane->used_ns = conn->nats->now_ns;
	return true;
}

/** Returns NULL if the client may consume from a queue and settle its messages, or the reason. */
static inline const char *nats_check_consume(struct rp_nats_conn *conn, struct rp_span queue)
{
	const char *why = rp_rights_check_queue(conn->rights, queue);

	if (!why && !rp_rights_is_unrestricted(conn->rights))
		why = rp_rights_check_consume(conn->rights, queue, conn->uuid);
	return why;
}

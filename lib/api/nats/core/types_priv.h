/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state of the module core: subscriptions, and the fan-out of messages. */

#include <api/nats/mesh/types_priv.h>

/** A core request stops counting if it has no answer after this time. */
#define UNANSWERED_NS (10 * RP_NS_PER_S)

/** A subscription. */
struct nats_inbox {
	struct rp_list by_interest;
	struct rp_nats_conn *conn;
	struct nats_interest *interest;
	struct rp_hmap_node by_sid;
	struct rp_list link;
	struct rp_list refs; /**< Items of type struct nats_inbox_ref. */
	uint64_t sent;
	uint64_t sent_max; /**< The subscription ends after this many messages. 0 means never. */
	struct rp_span sid;
	uint8_t text[];
};

/** A pointer to a subscription that becomes NULL when the subscription ends. */
struct nats_inbox_ref {
	struct rp_list link;
	struct nats_inbox *inbox;
	void (*on_ended)(struct nats_inbox_ref *ref);
};

struct nats_load {
	struct rp_list requests; /**< Oldest first. */
	struct rp_hmap subjects;
	struct rp_share_table requesters; /**< Counts and lists the requests of each user. */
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
	uint64_t leaving_node; /**< The lame-duck node that has returned the message, or 0. */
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
	struct rp_list
		released; /**< The connections whose wait has ended, and that are not woken. */
	struct nats_timer recheck;
	uint64_t admitted_serial; /**< nats_relay.serial before the present operation. */
	struct nats_fanout fanout;
	struct rp_list posted; /**< The listener's own messages that wait for their fan-out. */
	uint32_t posted_count;
	struct rp_hmap conns;	/**< The connections that are not closed, by nats_conn_id(). */
	uint64_t slowed_serial; /**< The last fan-out whose publisher was paused for memory. */
};

struct nats_shard_core {
	struct nats_load load;
	struct nats_router router;
	struct rp_bytebuf header_block; /**< The screened headers of the message being published. */
};

struct nats_conn_core {
	/* inbox.c. Each subscription is both in `inboxes` and in `sids`. */
	struct rp_list inboxes;
	struct rp_hmap sids;
	struct nats_inbox *last_inbox; /**< The last result of nats_inbox_find(), or NULL. */
	uint32_t unchecked_inboxes;    /**< The first inboxes, which new rights may forbid. */

	/* route.c */
	struct rp_list waiting; /**< A place on nats_router.waiting or .released. */
	struct nats_congestion congested;
	struct rp_hmap_node by_id;
	uint64_t pause_until_ns; /**< The end of a pause that a slow subscriber has asked for. */
	/** PONG waits until the node's shards have confirmed this value of nats_relay.serial. */
	uint64_t relay_serial;
	/** An estimate of the replies that the client owes or awaits, and the last increase. */
	uint32_t open_replies;
	uint64_t request_ns;
	bool overflowed; /**< The client is a slow consumer, and the next flush closes it. */
};

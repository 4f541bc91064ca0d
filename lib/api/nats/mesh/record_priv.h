/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The records that the listeners of different shards exchange, within a node and between nodes.
 * docs/reference/wire-protocol.md describes the records. Integers are little-endian.
 */

#include <queue/command.h>

enum record_type {
	RECORD_HELLO = 1, /**< `key`, and record_keys. Precedes the sender's other records. */
	RECORD_ADD,	  /**< `interest`, the pattern, and the name of the queue group. */
	/**
	 * `id`, which is that of an interest. With the id 0: `position`, a stream and a consumer.
	 */
	RECORD_REMOVE,
	/** `message`, the subject, the reply subject, the queue group, headers and payload. */
	RECORD_MESSAGE,
	RECORD_SLOW, /**< `id`, which is that of a publisher whom a subscriber cannot follow. */
	RECORD_REPLY_FILTER, /**< `filter`: a word of the sender's filter of reply subscriptions. */

	/* These records stay within a node. */
	RECORD_FORGET, /**< `hashes`: the records of those shards of `node` may have been lost. */
	RECORD_SYNC,   /**< `id`: asks for RECORD_SYNCED with that number. */
	RECORD_SYNCED, /**< `id`: the sender has executed the records before that RECORD_SYNC. */
};

/** The key with which a former shard has signed grants; see keyring_priv.h. */
struct RP_PACKED record_key {
	uint64_t shard;
	uint64_t key[2];
	uint64_t left_ns; /**< The time for which the key stays valid. */
};

struct RP_PACKED record_interest {
	uint64_t id, user;
	uint64_t conn; /**< The connection of a member of a queue group, or 0. */
};

/** A node of version 0.3.0 reads this record as the end of an unknown interest, and ignores it. */
struct RP_PACKED record_position {
	uint64_t zero;
	uint64_t created; /**< A hash of the consumer's time of creation. */
	uint64_t sequence, message_id;
};

/** The publisher's own subscriptions receive the message too. */
#define MESSAGE_ECHO 1
/** The publisher could publish to the reply subject; see nats_may_redirect(). */
#define MESSAGE_REDIRECT 2
/** The sender returns the message because its node is in lame-duck mode. */
#define MESSAGE_LEAVING 4
/** Only within a block: the record counts towards rp_nats_node.user_backlog_bytes. */
#define MESSAGE_CHARGED 0x80

struct RP_PACKED record_message {
	uint64_t shard, conn, user; /**< The ids of the publisher. */
	uint64_t audience;	    /**< The only user who may receive the message, or 0. */
	uint64_t member; /**< With a queue group, the chosen interest, or 0 for a return. */
	uint32_t header_bytes;
	uint8_t flags;	/**< MESSAGE_ECHO, MESSAGE_REDIRECT and MESSAGE_LEAVING. */
	uint8_t passes; /**< How often the chosen member had gone, so that another was chosen. */
};

struct RP_PACKED nats_record {
	uint32_t bytes; /**< The size of the whole record. */
	uint8_t type;
	uint8_t subject_bytes, reply_bytes, queue_bytes;
	uint64_t node; /**< The sender's node. The receiving node fills in this field. */
	/** The first hashes of the sending shard, and of the shard that a message is for. */
	uint32_t from, to;
	union RP_PACKED {
		uint64_t key[2];
		uint64_t id;
		struct record_interest interest;
		struct record_message message;
		struct record_position position;
		struct RP_PACKED {
			uint32_t first, last;
		} hashes;
		struct RP_PACKED {
			uint64_t word;
			uint32_t index;
		} filter;
	};
};

_Static_assert(sizeof(struct nats_record) == 70, "the size is part of the peer protocol");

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
	 * `interest`, without `conn`. With the id 0: `position`, a stream and a consumer.
	 */
	RECORD_REMOVE,
	/** `message`, the subject, the reply subject, the queue group, headers and payload. */
	RECORD_MESSAGE,
	/**
	 * `id`: a publisher who is too fast. With `interest.user`: a user who subscribes too fast.
	 */
	RECORD_SLOW,
	RECORD_REPLY_FILTER, /**< `filter`: a word of the sender's filter of reply subscriptions. */

	/* These records stay within a node. */
	RECORD_FORGET, /**< `hashes`: the records of those shards of `node` may have been lost. */
	RECORD_SYNC,   /**< `sync`: asks for RECORD_SYNCED with the same numbers. */
	RECORD_SYNCED, /**< `sync`: the sender has executed the user's earlier records. */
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

struct RP_PACKED record_sync {
	uint64_t id, user;
	uint64_t asker; /**< The nats_user.id, which is not `user` while auth is off. */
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
		struct record_sync sync;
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

/**
 * Returns true if a record belongs to a user, and has to stay behind that user's earlier records.
 * The other records are cheap, and may overtake.
 */
static inline bool nats_record_has_user(const struct nats_record *r)
{
	if (r->type == RECORD_REMOVE)
		return r->id != 0;
	return r->type == RECORD_MESSAGE || r->type == RECORD_ADD || r->type == RECORD_SYNC;
}

/** Returns the nats_client.user of a record, or 0 unless nats_record_has_user(). */
static inline uint64_t nats_record_user(const struct nats_record *r)
{
	if (r->type == RECORD_MESSAGE)
		return r->message.user;
	if (r->type == RECORD_SYNC)
		return r->sync.user;
	return nats_record_has_user(r) ? r->interest.user : 0;
}

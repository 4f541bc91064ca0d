/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The frames that nodes exchange about a durable queue. The type is the fixed part of
 * FRAME_DURABLE, and struct frame_durable follows.
 */

#include <durable/format/format.h>
#include <queue/base/admission.h>

struct durable_queue;

enum durable_frame_type {
	/** The dispatcher starts a session with a follower. A struct rp_durable_size follows. */
	DURABLE_OPEN,
	/** The dispatcher asks for the follower's ids from a struct list_cursor on. */
	DURABLE_LIST,
	/** The follower lists ids: the cursor at which the list ends, and a CHANGE_DELIVERY for
	   each space. */
	DURABLE_CONTENTS,
	DURABLE_CHANGES, /**< The dispatcher sends changes. */
	DURABLE_STORED,	 /**< The follower has stored `bytes` of changes, and reached `position`. */
	DURABLE_REFUSE,	 /**< The follower ends the session, and names any lack of space. */
	DURABLE_CLOSE,	 /**< The dispatcher ends the session, or with session 0 its epoch. */
	/**
	 * The dispatcher sends its delivery state from the offset `bytes` on. Only the last part
	 * has a `position`. With FLAG_SOON, the frame only asks the follower to take over.
	 */
	DURABLE_HANDOVER,
	DURABLE_PROBE, /**< A node asks for DURABLE_STATUS. */
	/** A node describes its copy. `session` is its record's version. A struct holding follows.
	 */
	DURABLE_STATUS,
	DURABLE_FETCH, /**< A node asks for the items of a struct fetch_range. */
	DURABLE_ITEMS, /**< The range that is left to ask for, and CHANGE_ITEMS changes. */
	/** The dispatcher asks a follower to move its copy to disk, and to report. */
	DURABLE_TO_DISK,
	DURABLE_TYPE_COUNT
};

/** In DURABLE_CLOSE: the epoch takes no further command, but the followers are still needed. */
#define SESSION_FROZEN UINT64_MAX

#define FLAG_IN_SET 0x01    /**< The follower's copy is in the copy set. */
#define FLAG_SALVAGING 0x02 /**< The sender's copy is still collecting items; see repair.h. */
#define FLAG_DRAINING 0x04  /**< The sender is draining, or cannot use its disk. */
#define FLAG_LEADING 0x08   /**< The sender is the dispatcher of `epoch`. */
#define FLAG_SOON 0x10	    /**< The sender lacks the record, or a successor is about to claim. */
#define FLAG_RECOVERED 0x20 /**< The sender's copy is copy_is_unverified(). */
#define FLAG_MORE 0x40	    /**< The changes count only together with those of the next frame. */
/** The follower's copy is not on disk. In DURABLE_STATUS, the sender has the memory queue. */
#define FLAG_IN_MEMORY 0x80
/** In DURABLE_OPEN: the queue cannot go on without this copy, so a quota is no limit. */
#define FLAG_NEEDED FLAG_RECOVERED
/** In DURABLE_STORED: new messages must wait until a checkpoint of the follower has caught up. */
#define FLAG_BEHIND FLAG_MORE

struct RP_PACKED frame_durable {
	uint64_t uid, session;
	union {
		uint64_t incarnation;
		uint64_t safe_bytes; /**< In DURABLE_STORED: the result of copy_safe_bytes(). */
	};
	/**
	 * In DURABLE_OPEN: the size of the messages. In DURABLE_CHANGES: what a takeover needs. In
	 * DURABLE_STATUS: the sender's place_pressure().
	 */
	uint64_t bytes;
	union RP_PACKED {
		struct position position;
		/** In DURABLE_CHANGES: the size of the outcomes of tasks. */
		uint32_t outcome_kib[RP_MEDIUM_COUNT];
	};
	uint32_t epoch;
	uint8_t flags;
	/** An enum rp_qstatus for each enum memory_use: why a follower takes no new messages. */
	uint8_t refusals[MEMORY_USE_COUNT];
};

/** What a node's copy has, for an operator who must accept a loss. struct copy has the fields. */
struct RP_PACKED holding {
	uint64_t messages, lost_messages;
	uint8_t origin;
};

/** The value of list_cursor.id for a space that has been listed completely. */
#define LIST_DONE UINT64_MAX

/** A place in the comparison of two copies. */
struct RP_PACKED list_cursor {
	uint64_t id[SPACE_COUNT];
};

/** Returns true if a comparison has come to a space. The keys follow after all messages. */
static inline bool cursor_has_reached(const struct list_cursor *cursor, enum space space)
{
	return space == SPACE_MESSAGES || cursor->id[SPACE_MESSAGES] == LIST_DONE;
}

/**
 * Sends a frame. A uid or an epoch of 0 is replaced by that of the record.
 *
 * @return The space for `extra` bytes after the frame, which the caller fills.
 */
void *durable_send(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, size_t extra);

/** Works as durable_send(), and copies `body` behind the frame. */
void durable_send_body(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, struct rp_span body);

/** Works as durable_send() for a frame that ends with one change, which travels by reference. */
void *durable_send_large(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, size_t extra, const struct large_change *large);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The frames that nodes exchange about a durable queue, which frames.def lists. Each travels in a
 * FRAME_DURABLE, as struct durable_head, the struct of its type, and any further bytes.
 *
 * The struct of a type can grow at its end (base/util/growth.h), but the structs and arrays within
 * it cannot. Neither can a change, whose bytes a follower writes to its disk: a version that must
 * store more adds an enum change_type.
 */

#include <base/util/growth.h>
#include <durable/store/copy.h>
#include <queue/base/admission.h>

struct durable_queue;

enum durable_frame_type {
#define DURABLE_FRAME(name, number, ...) DURABLE_##name = number,
#include <durable/replica/frames.def>
#undef DURABLE_FRAME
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

_Static_assert(SPACE_COUNT == 2 && MEMORY_USE_COUNT == 2 && RP_MEDIUM_COUNT == 2,
	"a longer array would move the later fields of a frame");

struct RP_PACKED durable_head {
	uint8_t type;
	uint8_t fixed_bytes; /**< The size of the sender's struct for the type. */
	uint32_t epoch;
	uint64_t uid;
	uint64_t session; /**< The follower's session, or 0 if the frame belongs to none. */
};

struct RP_PACKED durable_open {
	uint64_t message_bytes;		   /**< The size of the queue's messages. */
	uint64_t memory_bytes, disk_bytes; /**< What a full copy takes. */
	uint8_t is_in_set;		   /**< The follower's copy is in the copy set. */
	uint8_t is_needed; /**< The queue cannot go on without the copy, so a quota is no limit. */
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_list {
	struct list_cursor start;
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_contents {
	uint64_t incarnation;
	struct list_cursor end;
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_changes {
	uint64_t takeover_bytes;	       /**< The memory that a takeover needs. */
	uint32_t outcome_kib[RP_MEDIUM_COUNT]; /**< The size of the outcomes of tasks. */
	uint8_t has_more; /**< The changes count only together with those of the next frame. */
	RP_GROWN_FIELD;
};

#define STORED_DRAINING 0x1  /**< The follower is draining, or cannot read its copy. */
#define STORED_IN_MEMORY 0x2 /**< The follower's copy is not on disk. */
#define STORED_BEHIND 0x4    /**< New messages must wait until a checkpoint has caught up. */

struct RP_PACKED durable_stored {
	uint64_t bytes;	     /**< The size of the session's changes that the follower has stored. */
	uint64_t sequence;   /**< That of the copy's position, or 0. */
	uint64_t safe_bytes; /**< The result of copy_safe_bytes(). */
	/** An enum rp_qstatus for each enum memory_use: why the follower takes no new messages. */
	uint8_t refusals[MEMORY_USE_COUNT];
	uint8_t flags;
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_refuse {
	uint8_t shortage; /**< An enum rp_qstatus: the lack of space, if that is the reason. */
	uint8_t is_brief; /**< The reason will soon be gone, as when the sender lacks the record. */
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_close {
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_handover {
	uint64_t offset;	  /**< The size of the earlier parts. */
	struct position position; /**< Zero except in the last part. */
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_probe {
	RP_GROWN_FIELD;
};

#define STATUS_LEADING 0x01	 /**< The sender is the dispatcher of the frame's epoch. */
#define STATUS_DRAINING 0x02	 /**< The sender is draining, or cannot use its disk. */
#define STATUS_RECOVERED 0x04	 /**< The sender's copy is copy_is_unverified(). */
#define STATUS_SALVAGING 0x08	 /**< The sender's copy is still collecting items; see repair.h. */
#define STATUS_MEMORY_QUEUE 0x10 /**< The sender has the memory queue. */

struct RP_PACKED durable_status {
	uint64_t record_version;
	uint64_t pressure; /**< The sender's place_pressure(). */
	/* struct copy explains these fields, which are 0 without a copy. */
	uint64_t incarnation;
	struct position position;
	uint64_t messages, lost_messages;
	uint8_t origin;

	uint8_t refusal; /**< An enum rp_qstatus: why the sender takes no new messages. */
	uint8_t flags;
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_fetch {
	uint64_t token; /**< Identifies the request. */
	struct fetch_range range;
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_items {
	uint64_t token;		 /**< That of the request. */
	struct fetch_range left; /**< The range that is left to ask for. */
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_to_disk {
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_take_over {
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_frozen {
	RP_GROWN_FIELD;
};

struct RP_PACKED durable_ended {
	uint8_t has_successor; /**< A chosen successor is about to claim the queue. */
	RP_GROWN_FIELD;
};

/** A frame that has been read, or that is to be sent. */
struct durable_frame {
	enum durable_frame_type type;
	uint32_t epoch;
	uint64_t uid, session;
	union {
		struct durable_open open;
		struct durable_list list;
		struct durable_contents contents;
		struct durable_changes changes;
		struct durable_stored stored;
		struct durable_refuse refuse;
		struct durable_handover handover;
		struct durable_status status;
		struct durable_fetch fetch;
		struct durable_items items;
		struct durable_ended ended;
	};
	struct rp_span rest; /**< The bytes after the type's struct. */
};

/** Reads untrusted bytes, into which frame->rest then points. Returns false if malformed. */
bool durable_frame_read(struct durable_frame *frame, struct rp_span bytes);

/** Sends a frame about a queue that this node need not have. */
void durable_send_named(struct rp_queues *qs, uint64_t node, struct rp_span name,
	const struct durable_frame *frame);

/** Sends a frame. A uid or an epoch of 0 is replaced by that of the record. */
void durable_send(struct durable_queue *dq, uint64_t node, struct durable_frame frame);

/** Works as durable_send() with one change, which travels by reference, in place of frame.rest. */
void durable_send_large(struct durable_queue *dq, uint64_t node, struct durable_frame frame,
	const struct large_change *large);

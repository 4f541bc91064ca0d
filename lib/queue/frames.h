/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * What frames.def says about each type of frame. Any thread may use this file.
 *
 * The *body* of a frame, and the data of a result, consist of a struct called the *head*, of
 * *items*, which are repetitions of a second struct, and of further bytes. A type may lack any of
 * these parts.
 */

#include <queue/batch.h>

enum rp_frame_trait {
	/** The frame is a command. Every COMMAND of frames.def has this trait. */
	RP_TRAIT_COMMAND = 1 << 0,
	/** A client adds new messages. */
	RP_TRAIT_PUBLISHES = 1 << 1,
	/** The command adds data, so a quota that forbids a new queue is reported as such. */
	RP_TRAIT_ADDS_DATA = 1 << 2,
	/** The command leaves a reserve in the rings between threads to the other commands. */
	RP_TRAIT_BULK = 1 << 3,
	/** The body is mostly a single value, which the queue may keep by reference. */
	RP_TRAIT_ONE_VALUE = 1 << 4,
	/** The command creates its queue. */
	RP_TRAIT_CREATES = 1 << 5,
	/** The command replaces a failed dispatcher, but creates no queue. */
	RP_TRAIT_FAILS_OVER = 1 << 6,
	/** The command's data has no other dispatcher left, so even a draining node claims. */
	RP_TRAIT_RESCUES = 1 << 7,
	/** The command ends a delivery. */
	RP_TRAIT_SETTLES = 1 << 8,
	/** A consumer follows up a delivery, and must try again if no dispatcher is known. */
	RP_TRAIT_FOLLOWS_UP = 1 << 9,
	/** The command finds a task by its id, and the result has a report. */
	RP_TRAIT_REPORTS_TASK = 1 << 10,
	/** Every job needs the command, and its result never has to wait. */
	RP_TRAIT_DIRECT_JOB = 1 << 11,
	/** The struct before the items begins with their number. Otherwise they end the frame. */
	RP_TRAIT_COUNTED = 1 << 12,
	/** The frame must have the queue's name. */
	RP_TRAIT_NAMED = 1 << 13,
	/** The frame tells or asks which node is the dispatcher. */
	RP_TRAIT_OWNERSHIP = 1 << 14,
	/** The frame goes to a subscriber, and is addressed by attach id. */
	RP_TRAIT_TO_SUBSCRIBER = 1 << 15,
	/** The frame goes to the source of a transfer, and is addressed by transfer id. */
	RP_TRAIT_TO_SOURCE = 1 << 16,
	/** The frame goes to the target of a transfer, and is addressed by transfer id. */
	RP_TRAIT_TO_TARGET = 1 << 17,
	/** The frame is also part of the handover of a durable queue. */
	RP_TRAIT_HANDOVER = 1 << 18,
};

/** The sizes that the structs of a body have in one version. 0 means that there is no struct. */
struct RP_PACKED rp_body_layout {
	uint16_t head_bytes;
	uint8_t item_bytes;
};

/** The sizes that the structs of a frame have in one version. */
struct RP_PACKED rp_frame_layout {
	uint8_t fixed_bytes;
	struct rp_body_layout body;
};

struct rp_frame_info {
	uint32_t traits; /**< A set of enum rp_frame_trait. */
	struct rp_frame_layout layout;
	struct rp_body_layout result; /**< For a command, the layout of its result's data. */
	uint8_t version; /**< The version that introduced the type, or 0 for an unknown type. */
};

/** Indexed by an enum rp_queue_command or an enum frame_type. */
extern const struct rp_frame_info rp_frames[UINT8_MAX + 1];

/** Returns true if a type of frame or command has a trait. */
static inline bool rp_frame_has(uint8_t type, enum rp_frame_trait trait)
{
	return rp_frames[type].traits & trait;
}

/** Returns the size of a command's own struct. */
static inline size_t rp_command_bytes(uint8_t type)
{
	return rp_frames[type].layout.body.head_bytes;
}

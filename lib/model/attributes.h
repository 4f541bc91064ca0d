/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The attributes by which a dispatcher schedules a message (docs/how-to/worker-pool.md), and
 * their text form, which NATS headers and the settings segment of a producer key share.
 *
 * The functions have no state and do not allocate. Any thread may call them.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

/** The size limit of a group's name and of an affinity key. */
#define RP_ATTRIBUTE_BYTES_MAX 255

/** The range of the time for which a queue keeps the outcome of a task. */
#define RP_TASK_KEEP_MS_MIN UINT64_C(1000)
#define RP_TASK_KEEP_MS_MAX (366 * 24 * 3600 * UINT64_C(1000))

/** A zeroed struct stands for a message without attributes. The spans are borrowed. */
struct rp_attributes {
	bool has_priority;
	uint8_t priority;  /**< From 0 to RP_PROCESS_PRIORITY_MAX, higher first. */
	uint32_t delay_ms; /**< The age before which the message is not delivered. */
	struct rp_span group, affinity;
};

enum rp_attribute {
	RP_ATTRIBUTE_PRIORITY,
	RP_ATTRIBUTE_DELAY_MS,
	RP_ATTRIBUTE_GROUP,
	RP_ATTRIBUTE_AFFINITY,
	RP_ATTRIBUTE_COUNT
};

/** Returns the attribute that has a name in a settings segment, or RP_ATTRIBUTE_COUNT. */
enum rp_attribute rp_attribute_find(struct rp_span name);

/**
 * Sets one attribute from its text, which `a` then borrows.
 *
 * @return NULL, or a static text that continues a sentence about the attribute with "must".
 */
const char *rp_attribute_set(struct rp_attributes *a, enum rp_attribute which, struct rp_span text);

/**
 * Parses a settings segment, such as ";delay_ms=5000;group=acme".
 *
 * @param out Receives the attributes, which point into `segment`.
 * @return False for an unknown or repeated name, and for an invalid value.
 */
bool rp_attributes_parse(struct rp_attributes *out, struct rp_span segment);

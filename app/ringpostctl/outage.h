/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The pace of a command's attempts to connect again, after the command has lost its node.
 *
 * A round tries each endpoint once. The pause between rounds doubles, and is random so that the
 * clients of a restarted node do not return in waves. The pauses stay short for as long as a
 * consumer can resume by default.
 *
 * An endpoint that does not answer may be frozen, or may have queued the client. The first round
 * leaves such an endpoint for the next one. Later attempts are patient, because leaving would waste
 * the node's work, and no other endpoint has been better.
 */

#include <stdbool.h>
#include <stdint.h>

/** The time since the loss of a node. A zeroed struct means that there is no outage. */
struct outage {
	uint64_t began_ns;
	uint64_t ceiling_ns; /**< The upper bound of the latest pause. */
	uint32_t attempts;
};

/**
 * Counts a further attempt, which begins the outage if there is none.
 *
 * @param now_ns The loop time.
 * @return The loop time at which the attempt may start.
 */
uint64_t outage_plan_attempt(struct outage *outage, uint32_t endpoint_count, uint64_t now_ns);

/** Returns true if the latest attempt should wait for as long as a busy node keeps a client. */
bool outage_is_patient(const struct outage *outage, uint32_t endpoint_count);

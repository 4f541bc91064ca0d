/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The recent mean run time of a queue's jobs, from the delivery to the final chunk.
 *
 * Only the shard's thread may call these functions.
 */

#include <stdint.h>

struct state;

struct run_times {
	uint64_t mean_ns; /**< 0 while unknown. */
};

/** Returns the recent mean run time of the queue's jobs, or 0 while the mean is unknown. */
uint64_t run_time_mean_ns(const struct state *s);

/** Adds the run time of a completed job to the mean. */
void run_time_record(struct state *s, uint64_t run_ns);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Creates and frees a queue's state (state.h), and sets the state's phase and policy.
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/** The time between two rounds of a state's maintenance. See state.sweep_ns. */
#define STATE_SWEEP_NS RP_NS_PER_S

/** Creates an empty state for a queue with roles. The caller decides where the state belongs. */
struct state *state_new(struct rp_queues *qs, struct queue *q, enum phase phase);

/**
 * Keeps group_limit in a state that has had no handover. If a peer has just been lost, that peer
 * may have been the dispatcher of jobs that still run.
 */
void state_inherit_unknown_jobs(struct state *s);

/** Moves a state to a phase. Asserts that the table in lifecycle.c allows the transition. */
void state_set_phase(struct state *s, enum phase phase);

/**
 * Frees the parts of a frozen state that can be large, within the work budget. Returns true when
 * only state_free() remains. After the first call, nothing else may be done with the state.
 */
bool state_dismantle(struct state *s, enum rp_queue_outcome outcome);

/** Frees a state, and counts its remaining messages with `outcome`. */
void state_free(struct state *s, enum rp_queue_outcome outcome);

/** Returns true if nothing would be lost by freeing a state. */
bool state_is_empty(const struct state *s);

/** Looks up the state's policy again. */
void state_set_policy(struct state *s);

/** Returns the limit on the number of the state's messages. */
uint32_t state_depth_limit(const struct state *s);

/** Returns the limit on the encoded size of the state's messages. */
uint64_t state_bytes_limit(const struct state *s);

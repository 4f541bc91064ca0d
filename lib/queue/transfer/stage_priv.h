/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The stages of a transfer, and the signals between its two sides. */

#include <queue/transfer/transfer_priv.h>

/* The pause after a timeout or a refusal. */
#define RETRY_NS (100 * RP_NS_PER_MS)
/* The pause after an obstacle that probably passes at once. */
#define RETRY_SOON_NS (RETRY_NS / 10)
/* A peer that has refused every transfer for this long no longer delays a drain. */
#define REFUSED_NS RP_NS_PER_S

void transfer_set_stage(struct transfer *t, enum transfer_stage stage);

struct transfer *transfer_of(const struct rp_list *n);

/** Sends a frame about the transfer `id` that has no contents. */
void transfer_send_signal(
	struct rp_queues *qs, uint32_t hash, uint64_t node, enum frame_type type, uint64_t id);

void transfer_send_accept(struct rp_queues *qs, const struct queue *q, const struct frame *f);

/** Notes that some transfer has advanced at `at_ns`, so that a stopping node waits for the rest. */
void transfer_note_progress(struct rp_queues *qs, uint64_t at_ns);

/** Works as queue_silent_since_ns() for a transfer, and notes a stream that moves as progress. */
uint64_t transfer_silent_since_ns(
	struct rp_queues *qs, const struct queue *q, uint64_t node, uint64_t progress_ns);

/** Creates a transfer of a state, without a target yet. The caller links the transfer. */
struct transfer *transfer_alloc(struct rp_queues *qs, struct state *s);

/** Frees a frozen state within the work budget. An ended transfer takes over what is left. */
void transfer_discard_state(struct rp_queues *qs, struct state *s);

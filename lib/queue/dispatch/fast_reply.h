/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The fast path at a job's inbox; see fast.h.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/dispatch/fast_table.h>

/**
 * Works as reply_open() for a requester on this shard, in an inbox that needs no step. Returns
 * false if the job needs a reply stream.
 */
bool fast_reply_open(struct state *s, const struct rp_queue_job_open *in, struct rp_span queue);

/**
 * Executes RP_QUEUE_RESPOND for a fast reply, and makes the settlement the data of the present
 * result. Returns false unless the command is a success that the requester can be given at once.
 */
bool fast_reply_succeed(struct state *s, struct fast_record *record,
	const struct rp_queue_respond *in, struct rp_span key, struct rp_span chunk);

/** Forgets the kept responses of an inbox up to an event, which the requester has confirmed. */
void fast_responses_written(struct state *s, uint64_t event);

/** Gives each kept response of an inbox its run, and its finished reply stream. */
void fast_responses_promote(struct state *s);

/** Gives each fast reply of an inbox its reply stream. */
void fast_replies_promote(struct state *s);

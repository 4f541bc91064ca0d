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
 * Gives the requester the response of a fast reply. fast_reply_end() must follow.
 *
 * @return rp_queue_job_settle.first_chunk_us, or 0 unless the command is a success that the
 *   requester can be given at once.
 */
uint64_t fast_reply_pass(struct state *s, struct fast_record *record,
	const struct rp_queue_respond *in, struct rp_span key, struct rp_span chunk);

/** Frees a fast reply whose response has been passed. */
void fast_reply_end(struct state *s, struct fast_record *record);

/**
 * Executes RP_QUEUE_RESPOND for a fast reply, and makes the settlement the data of the present
 * result. Returns false if fast_reply_pass() returns 0.
 *
 * @param is_item The command is an item of a run, whose whole result the function appends.
 */
bool fast_reply_succeed(struct state *s, struct fast_record *record,
	const struct rp_queue_respond *in, struct rp_span key, struct rp_span chunk, bool is_item);

/** Forgets the kept responses of an inbox up to an event, which the requester has confirmed. */
void fast_responses_written(struct state *s, uint64_t event);

/** Gives each kept response of an inbox its run, and its finished reply stream. */
void fast_responses_promote(struct state *s);

/** Gives each fast reply of an inbox its reply stream. */
void fast_replies_promote(struct state *s);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The records of a state's fast path (fast.h), and the rule by which a state avoids that path.
 *
 * Invariants, which test/check/queue/fast.c verifies:
 * - state.fast_count is the number of records and kept responses, and at most FAST_RECORDS_MAX.
 * - state.fast_events is the number of fast jobs and kept responses. Their events follow all runs
 *   of their consumers, and the ids of the jobs follow all ids in the log.
 * - A table with a record has its timer armed.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/state.h>

/** This limit bounds the time and the memory that one promotion takes. */
#define FAST_RECORDS_MAX 512
/** The largest body of a fast job or of its response. */
#define FAST_BODY_BYTES_MAX 2048
/** A record is promoted at this age. A younger job needs no timer. */
#define FAST_AGE_NS (100 * RP_NS_PER_MS)

/** The start of a struct fast_job or a struct fast_reply. */
struct fast_record {
	struct rp_list link; /**< A place on fast_table.records. */
	struct rp_hmap_node by_job;
	uint64_t job_id;
	uint64_t since_ns; /**< The time of the record's creation. */
};

/** A delivered job. This record replaces the job's place in the log, entry and run. */
struct fast_job {
	struct fast_record record;
	struct rp_hmap_node by_message; /**< The key is the message's id. */
	struct consumer *worker;
	uint64_t event, born_ns, ttl_ns;
	uint64_t holder; /**< See struct rp_fast_delivery. 0 once the service needs no address. */
	bool has_responded; /**< See run.has_responded. */
	uint32_t message_bytes;
	uint8_t message[];
};

/** An open reply stream of an inbox. */
struct fast_reply {
	struct fast_record record;
	struct rp_queue_job_open open;
	uint8_t queue_bytes;
	uint8_t queue[]; /**< The name of the job's queue. */
};

/** A finished reply stream whose only chunk is not written yet. */
struct RP_PACKED fast_response {
	uint64_t job_id, event, chunk_id;
	uint32_t chunk_bytes;
	uint8_t chunk[];
};

struct fast_table {
	struct state *owner;
	struct rp_list records; /**< The replies of an inbox, or else the jobs. Oldest first. */
	struct rp_hmap by_job;	/**< By the product of the id and `multiplier`. */
	uint64_t multiplier;
	struct rp_hmap by_message;
	struct vector responses; /**< The kept responses of an inbox, oldest first. */
	struct timer timer;
	uint64_t job_bytes;  /**< The size of the jobs' messages. */
	uint64_t successes;  /**< The records that have ended since the last promotion. */
	uint32_t pause_jobs; /**< The length of the last pause. */
	uint32_t pause_left; /**< The number of jobs that still avoid the fast path. */
};

/** Returns the oldest record of a table that has a record. */
static inline struct fast_record *fast_table_oldest(const struct fast_table *t)
{
	return rp_list_entry(t->records.next, struct fast_record, link);
}

/** Returns true if a deadline that is `left_ns` away cannot pass before the promotion. */
static inline bool fast_outlasts_record(uint64_t left_ns)
{
	return left_ns > 2 * FAST_AGE_NS;
}

/** Returns true if a new job has to avoid the fast path. */
static inline bool fast_table_is_paused(const struct state *s)
{
	return (s->fast && s->fast->pause_left > 0) || s->qs->is_fast_path_off;
}

/** Counts a new job against the state's pause. Returns true if the job has to avoid the path. */
bool fast_table_skips_job(struct state *s);

/** Returns true if a state's table can take a record for a job. */
bool fast_table_has_space(const struct state *s, uint64_t job_id);

/** Adds a record, after fast_table_has_space(). Returns the table, which may be new. */
struct fast_table *fast_table_add(struct state *s, struct fast_record *record, uint64_t job_id);

/** Returns the record of a job, or NULL. */
struct fast_record *fast_table_find(const struct state *s, uint64_t job_id);

/** Removes a record, which the caller frees. */
void fast_table_remove(struct state *s, struct fast_record *record);

/** Starts the pause that follows the promotion of `count` records. */
void fast_table_pause(struct fast_table *t, uint32_t count);

/** Frees the table of a state without records, if the state has a table. */
void fast_table_free(struct state *s);

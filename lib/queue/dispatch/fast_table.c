/* SPDX-License-Identifier: Apache-2.0 */

/* The records of the fast path, and the pauses. See fast_table.h. */

#include <queue/dispatch/fast_table.h>

/* In a queue of long jobs, the promotions then take less than 1 % of the time. */
#define PAUSE_JOBS_MAX (16u * FAST_RECORDS_MAX)

bool fast_table_skips_job(struct state *s)
{
	if (!s->fast || s->fast->pause_left == 0)
		return s->qs->is_fast_path_off;
	s->fast->pause_left--;
	return true;
}

/*
 * A promoted job costs more than one that has never been fast. The pause therefore grows while the
 * promotions outnumber the successes, and shrinks otherwise.
 */
void fast_table_pause(struct fast_table *t, uint32_t count)
{
	if (t->successes > count)
		t->pause_jobs /= 2;
	else
		t->pause_jobs = RP_MIN(2 * t->pause_jobs + count, PAUSE_JOBS_MAX);
	t->pause_left = t->pause_jobs;
	t->successes = 0;
}

bool fast_table_has_space(const struct state *s, uint64_t job_id)
{
	if (s->fast_count == 0)
		return true;
	return s->fast_count < FAST_RECORDS_MAX && !fast_table_find(s, job_id);
}

static struct fast_table *fast_table_new(struct state *s)
{
	struct fast_table *t = memory_alloc(s->memory, sizeof(*t));

	/*
	 * A requester can choose its ids. With a secret odd multiplier, the table's hash is the
	 * universal multiply-shift hash, and FAST_RECORDS_MAX bounds a chain in any case.
	 */
	*t = (struct fast_table){
		.owner = s, .multiplier = rp_hash_u64(&s->qs->config.hash_key, s->qs->now_ns) | 1};
	rp_list_init(&t->records);
	queue_timer_init(&t->timer, TIMER_FAST);
	return t;
}

struct fast_table *fast_table_add(struct state *s, struct fast_record *record, uint64_t job_id)
{
	struct fast_table *t;

	if (!s->fast)
		s->fast = fast_table_new(s);
	t = s->fast;
	record->job_id = job_id;
	record->since_ns = s->qs->now_ns;
	rp_list_push_back(&t->records, &record->link);
	rp_hmap_add(&t->by_job, &record->by_job, job_id * t->multiplier);
	s->fast_count++;
	queue_timer_by(s->qs, &t->timer, record->since_ns + FAST_AGE_NS);
	return t;
}

struct fast_record *fast_table_find(const struct state *s, uint64_t job_id)
{
	const struct fast_table *t = s->fast;
	/* Different ids have different products. */
	struct rp_hmap_node *n = t ? rp_hmap_find_plain(&t->by_job, job_id * t->multiplier) : NULL;

	return n ? RP_CONTAINER_OF(n, struct fast_record, by_job) : NULL;
}

void fast_table_remove(struct state *s, struct fast_record *record)
{
	rp_list_remove(&record->link);
	rp_hmap_remove_plain(&s->fast->by_job, &record->by_job);
	s->fast_count--;
}

void fast_table_free(struct state *s)
{
	struct fast_table *t = s->fast;

	state_assert_promoted(s);
	if (!t)
		return;
	queue_timer_set(s->qs, &t->timer, RP_NEVER);
	rp_hmap_free(&t->by_job);
	rp_hmap_free(&t->by_message);
	memory_free(s->memory, t, sizeof(*t));
	s->fast = NULL;
}

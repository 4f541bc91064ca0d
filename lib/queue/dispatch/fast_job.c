/* SPDX-License-Identifier: Apache-2.0 */

/* Starts, finishes and promotes the jobs of the fast path. See fast_job.h. */

#include <queue/backlog/history.h>
#include <queue/base/stats.h>
#include <queue/dispatch/fast_job.h>
#include <queue/dispatch/publish.h>
#include <queue/health/health.h>
#include <queue/journal.h>
#include <queue/redelivery/marks.h>
#include <queue/schedule/deliver.h>

/* These flags matter only to a job that finds no worker. */
#define FAST_PUBLISH_FLAGS (RP_QUEUE_PUBLISH_FAIL_FAST | RP_QUEUE_PUBLISH_WAIT)

static struct fast_job *fast_job_of(struct fast_record *record)
{
	return RP_CONTAINER_OF(record, struct fast_job, record);
}

static struct rp_span fast_job_message(const struct fast_job *job)
{
	return (struct rp_span){job->message, job->message_bytes};
}

static void fast_job_free(struct state *s, struct fast_job *job)
{
	memory_free(s->memory, job, sizeof(*job) + job->message_bytes);
}

/* Adds a job to the totals of the table, the worker and the shard, or subtracts the job. */
static void fast_job_count(struct state *s, const struct fast_job *job, int sign)
{
	uint64_t bytes = (uint64_t)(sign * (int64_t)job->message_bytes);

	s->fast->job_bytes += bytes;
	s->qs->message_bytes += bytes;
	s->qs->message_count += (uint64_t)sign;
	consumer_count_job(job->worker, sign);
}

static void fast_job_remove(struct state *s, struct fast_job *job)
{
	fast_table_remove(s, &job->record);
	rp_hmap_remove_plain(&s->fast->by_message, &job->by_message);
	fast_job_count(s, job, -1);
}

/* ---- The start ---- */

/* Returns true if a batch that begins with `start` claims to be one small job. */
static bool looks_like_fast_job(const struct rp_queue_publish *head, struct rp_span start)
{
	const struct rp_message_header *h = (const void *)start.data;

	if (head->count != 1 || start.length < sizeof(*h) || (head->flags & ~FAST_PUBLISH_FLAGS))
		return false;
	if ((h->flags & ~RP_MESSAGE_HEADERS) != (RP_MESSAGE_JOB | RP_MESSAGE_RAW))
		return false;
	return h->value_bytes <= FAST_BODY_BYTES_MAX && h->fields_bytes <= FAST_BODY_BYTES_MAX;
}

/* Returns true if no rule of a queue applies to a job that is delivered at once and succeeds. */
static bool queue_allows_fast_jobs(const struct state *s)
{
	const struct roles *r = s->queue->roles;

	/* An interrupted publish has to continue on the ordinary path. */
	if (s->phase != PHASE_SERVING || s->qs->mode != RP_QUEUES_SERVING || s->progress)
		return false;
	if (s->policy->quota || s->policy->wait_max_ns || r->trace_count > 0)
		return false;
	/* Only the first job of a queue creates the statistics. */
	if (s->queue->is_temporary || !r->jobs)
		return false;
	/* Chunks and the outcomes of discarded tasks would take the next ids. */
	if (!rp_list_empty(&s->replies.all) || !rp_list_empty(&s->backlog.calls_due))
		return false;
	/* The queue is being converted, or stores its jobs. */
	if (s->queue->durable && !s->journal)
		return false;
	return !s->asks_journal || state_has_transient_jobs(s);
}

/* Returns true if a valid job needs no scheduling, and cannot expire before its promotion. */
static bool qualifies(
	const struct state *s, const struct rp_fields *fields, size_t value_bytes, uint64_t age_ns)
{
	uint64_t ttl_max_us = s->policy->job_ttl_max_ms * 1000;
	uint64_t ttl_ns = fields->ttl_us * RP_NS_PER_US;

	if (fields->attributes.has_priority || fields->meta.need_count || fields->meta.wait_max_ms)
		return false;
	if (fields->meta.rejoin || value_bytes > s->qs->config.limits.value_bytes_max)
		return false;
	if (ttl_max_us && fields->ttl_us > ttl_max_us)
		return false;
	return ttl_ns > age_ns && fast_outlasts_record(ttl_ns - age_ns) &&
	       fast_table_has_space(s, fields->job_id);
}

/* Returns true if a queue has room for one more job, counting the fast jobs. */
static bool fast_job_fits(const struct state *s, size_t bytes)
{
	return publish_fits_easily(
		s, s->fast_count + 1, (s->fast ? s->fast->job_bytes : 0) + bytes);
}

/* Allocates the record for a message of `bytes` bytes. Returns NULL unless a worker is idle. */
static struct fast_job *fast_job_new(struct state *s, size_t bytes)
{
	struct consumer *worker =
		queue_allows_fast_jobs(s) ? consumers_choose_for_fast_job(s) : NULL;
	struct fast_job *job;

	if (!worker || !fast_job_fits(s, bytes))
		return NULL;
	job = memory_alloc(s->memory, sizeof(*job) + bytes);
	job->worker = worker;
	job->message_bytes = (uint32_t)bytes;
	return job;
}

/* Delivers a new record, whose message has been written and qualifies. */
static void fast_job_deliver(
	struct state *s, struct fast_job *job, const struct rp_fields *fields, uint64_t age_ns)
{
	struct fast_table *table = fast_table_add(s, &job->record, fields->job_id);
	struct rp_fast_delivery delivery = {.fields = fields};

	job->event = job->worker->next_event;
	job->born_ns = s->qs->now_ns - age_ns;
	job->ttl_ns = fields->ttl_us * RP_NS_PER_US;
	job->has_responded = false;
	rp_hmap_add(&table->by_message, &job->by_message, s->queue->next_id);
	s->queue->next_id++;
	s->fast_events++;
	fast_job_count(s, job, 1);
	STATE_COUNT(s, enqueued, 1);
	STATE_COUNT(s, jobs_fast, 1);
	consumer_deliver_fast_job(
		job->worker, job->by_message.key, fast_job_message(job), job->born_ns, &delivery);
	job->holder = delivery.holder;
}

/* Decodes the untrusted message of a new record. Returns true if the job qualifies. */
static bool fast_job_read(const struct state *s, const struct fast_job *job, uint64_t age_ns,
	struct rp_fields *fields)
{
	const struct rp_message m = rp_message_read(job->message);
	struct rp_batch_summary summary;

	if (!rp_batch_check(fast_job_message(job), 1, &summary) || !rp_fields_read(fields, &m))
		return false;
	return job_has_requester(&m, fields) && qualifies(s, fields, m.value.length, age_ns);
}

bool fast_job_start(struct state *s, const struct rp_queue_publish *head, struct rp_span start,
	struct rp_span rest, uint64_t age_ns)
{
	size_t bytes = start.length + rest.length;
	struct rp_fields fields;
	struct fast_job *job;
	bool is_skipped;

	if (!looks_like_fast_job(head, start) || rp_message_bytes(start.data) != bytes)
		return false;
	is_skipped = fast_table_skips_job(s);
	job = is_skipped ? NULL : fast_job_new(s, bytes);
	if (!job)
		return false;
	rp_span_write(rp_span_write(job->message, start), rest);
	if (!fast_job_read(s, job, age_ns, &fields)) {
		fast_job_free(s, job);
		return false;
	}
	fast_job_deliver(s, job, &fields, age_ns);
	return true;
}

bool fast_job_start_request(struct state *s, const struct rp_job_request *r)
{
	struct fast_job *job;
	size_t fields_bytes;

	if (fast_table_is_paused(s) || (r->publish_flags & ~FAST_PUBLISH_FLAGS))
		return false;
	if (r->message_flags != RP_MESSAGE_RAW || r->value.length > FAST_BODY_BYTES_MAX)
		return false;
	/* A header can mark a job as idempotent, which only the decoding of a message notices. */
	if (r->fields.headers.length > 0 || rp_fields_need_attributes(&r->fields))
		return false;
	if (!qualifies(s, &r->fields, r->value.length, /* age_ns= */ 0))
		return false;
	fields_bytes = rp_fields_size(&r->fields);
	job = fast_job_new(s, rp_job_bytes(r, fields_bytes));
	if (!job)
		return false;
	rp_span_write(rp_job_head_write(job->message, r, fields_bytes), r->value);
	fast_job_deliver(s, job, &r->fields, /* age_ns= */ 0);
	return true;
}

/* ---- The success ---- */

struct fast_job *fast_job_by_message(const struct state *s, uint64_t message_id)
{
	struct rp_hmap_node *n =
		s->fast ? rp_hmap_find_plain(&s->fast->by_message, message_id) : NULL;

	return n ? RP_CONTAINER_OF(n, struct fast_job, by_message) : NULL;
}

void fast_job_free_slot(struct fast_job *job)
{
	if (!job->has_responded)
		job->has_responded = consumer_free_slot_of_job(job->worker);
}

bool fast_job_note_response(struct state *s, const struct rp_queue_job_responded *in)
{
	struct fast_job *job = fast_job_by_message(s, in->message_id);

	/* A fast job is in its first delivery. */
	if (job && in->attempt == 1)
		fast_job_free_slot(job);
	return job != NULL;
}

bool fast_job_has_namesake(struct state *s, const struct fast_job *job)
{
	return s->backlog.job_count > 0 &&
	       backlog_find_job(s, rp_message_read(job->message).key, job->record.job_id);
}

void fast_job_complete(struct state *s, struct fast_job *job, uint64_t first_chunk_us)
{
	struct job_stats *stats = s->queue->roles->jobs;
	uint64_t run_ns = s->qs->now_ns - job->record.since_ns;

	health_record_success(job->worker, run_ns);
	run_time_record_ordinary(s, job->ttl_ns, run_ns);
	times_record(&stats->run, run_ns);
	if (first_chunk_us)
		times_record(&stats->first_chunk, first_chunk_us * RP_NS_PER_US);
	job_stats_count_success(stats, s->qs->now_ns);
	STATE_COUNT(s, outcomes[RP_QUEUE_COMPLETED], 1);

	s->fast->successes++;
	s->fast_events--;
	fast_job_remove(s, job);
	consumer_on_fast_success(job->worker, job->has_responded);
	fast_job_free(s, job);
}

bool fast_job_succeed(struct state *s, struct rp_span key, const struct rp_queue_job_settle *in)
{
	struct fast_record *record = s->queue->is_inbox ? NULL : fast_table_find(s, in->job.id);
	struct fast_job *job = record ? fast_job_of(record) : NULL;

	if (!job || !rp_span_equal(rp_message_read(job->message).key, key))
		return false;
	if (fast_job_has_namesake(s, job))
		return false;
	/* Somebody else has written the response into the reply queue. */
	if (job->holder)
		fast_job_hold(s, job, job->holder);
	fast_job_complete(s, job, in->first_chunk_us);
	return true;
}

/* ---- The promotion ---- */

void fast_job_hold(struct state *s, const struct fast_job *job, uint64_t holder)
{
	struct rp_queues *qs = s->qs;
	const struct rp_queue_delivery delivery = {.first_id = job->by_message.key,
		.count = 1,
		.deliveries = 1,
		.age_ns = qs->now_ns - job->born_ns,
		.batch = fast_job_message(job),
		.memory_node = qs->config.node};

	qs->ops->hold(qs->ctx, holder, &delivery);
}

/* Builds the objects of an ordinary delivered job, without counting the job again. */
static void fast_job_promote(struct state *s, struct fast_job *job)
{
	struct log_ref r;
	struct entry *e;

	if (job->holder)
		fast_job_hold(s, job, job->holder);
	fast_job_remove(s, job);
	e = backlog_add_counted_job(
		s, job->by_message.key, fast_job_message(job), job->born_ns, &r);
	entry_count_delivery(e);
	consumer_assign_sent(job->worker, e, job->event, job->record.since_ns, job->has_responded);
	queue_timer_by(s->qs, &e->timer, job->record.since_ns + job_check_interval_ns(s));
	if (s->journal)
		marks_on_delivery(e->run, &r);
	STATE_COUNT(s, jobs_promoted, 1);
	work_spend(s->qs, RP_COST_ITEM);
	fast_job_free(s, job);
}

void fast_jobs_promote(struct state *s)
{
	s->fast_events = 0;
	while (!rp_list_empty(&s->fast->records))
		fast_job_promote(s, fast_job_of(fast_table_oldest(s->fast)));
}

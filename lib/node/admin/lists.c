/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Queues, Admin.Consumers and Admin.Streams: list the tables of the shards, one page for each
 * call (see page.h). Each method copies the rows of the shard's page into the protobuf response.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/alloc.h>
#include <node/admin/admin_priv.h>
#include <node/admin/lists.h>
#include <node/admin/page.h>
#include <model/key.h>

/* ---- queues ---- */

/* Appends the tallies that are not 0 to an item. Returns their list, of `*length` elements. */
static Ringpost__V1__Tally **tallies_add(
	struct admin_queue_item *item, struct rp_queue_tally *from, uint32_t count, size_t *length)
{
	Ringpost__V1__Tally **list = &item->tally_list[item->tally_count];

	for (uint32_t i = 0; i < count; i++) {
		Ringpost__V1__Tally *t;

		if (from[i].count == 0)
			continue;
		t = list[(*length)++] = &item->tallies[item->tally_count++];
		ringpost__v1__tally__init(t);
		t->name = from[i].name;
		t->count = from[i].count;
	}
	return list;
}

static Ringpost__V1__TaskCounts *tasks_fill(
	Ringpost__V1__TaskCounts *x, const struct rp_queue_info *q)
{
	ringpost__v1__task_counts__init(x);
	x->waiting = q->tasks[RP_TASK_WAITING];
	x->delayed = q->tasks[RP_TASK_DELAYED];
	x->running = q->tasks[RP_TASK_RUNNING];
	x->succeeded = q->tasks[RP_TASK_SUCCEEDED];
	x->failed = q->tasks[RP_TASK_FAILED];
	x->cancelled = q->tasks[RP_TASK_CANCELLED];
	x->kept_bytes = q->kept_bytes;
	x->old_failures = q->old_failures;
	return x;
}

/* Returns the discarded messages. The same causes end a task, whose outcome is then kept. */
static uint64_t discarded_of(const struct rp_queue_counters *c)
{
	const uint64_t *n = c->outcomes;
	uint64_t ended = n[RP_QUEUE_EXPIRED] + n[RP_QUEUE_OVERFLOWED] + n[RP_QUEUE_EXHAUSTED] +
			 n[RP_QUEUE_REJECTED];
	uint64_t other_failures = n[RP_QUEUE_FAILED] + n[RP_QUEUE_WORKER_LOST] +
				  n[RP_QUEUE_TOO_LARGE] + n[RP_QUEUE_DEADLINE];
	uint64_t tasks = c->tasks_failed - RP_MIN(c->tasks_failed, other_failures);

	return ended - RP_MIN(ended, tasks);
}

void admin_queue_fill(struct admin_queue_item *item, struct rp_datapath_view_row *row,
	uint32_t shard, bool names_groups)
{
	Ringpost__V1__QueueView *x = &item->q;
	struct rp_queue_details *d = &row->details;
	const struct rp_queue_info *q = &row->queue;
	const struct rp_queue_counters *c = &q->counters;

	ringpost__v1__queue_view__init(x);
	x->name = row->name;
	x->shard = shard;
	x->dispatcher = q->dispatcher;
	x->epoch = q->epoch;
	x->here = q->local;
	x->messages = q->depth;
	x->ready = q->ready;
	x->in_flight = q->unacked;
	x->forwards = q->pending;
	x->bytes = q->bytes;
	x->depth_max = q->depth_max;
	x->bytes_max = q->bytes_max;
	x->consumers_local = q->consumers_local;
	x->consumers_remote = q->consumers_remote;
	x->ready_oldest_ns = q->ready_oldest_ns;
	x->in_flight_oldest_ns = q->unacked_oldest_ns;
	x->enqueued = c->enqueued;
	x->acks = c->outcomes[RP_QUEUE_ACKED] + c->outcomes[RP_QUEUE_COMPLETED];
	x->redeliveries = c->redeliveries;
	x->refused = rp_queue_refusals(c);
	x->delayed = q->delayed;
	x->parked = q->parked;
	x->dead_lettering = q->ending;
	x->discarded = discarded_of(c);
	x->dead_letters = c->dead_letters;
	x->puts = c->puts;
	x->deliveries = c->deliveries_local + c->deliveries_remote;
	for (unsigned i = 0; i < RP_QUEUE_TIMES_BUCKETS; i++)
		x->wait_count += q->wait.buckets[i];
	x->wait_mean_ns = x->wait_count ? q->wait.sum_ns / x->wait_count : 0;
	x->wait_sum_ns = q->wait.sum_ns;
	x->wait_max_ns = q->wait.max_ns;
	x->slots_free = q->slots_free;
	x->saturated = q->saturated;
	x->silent_ns = q->silent_ns;
	x->jobs_unsuccessful = c->jobs_unsuccessful;
	x->recent_jobs = q->recent.ended;
	x->recent_failures = q->recent.failed;
	x->failing = q->failing;
	x->last_failure = d->last_failure;
	x->is_pool = q->is_pool;
	x->workers_ready = q->workers_ready;
	x->lacks_worker = q->lacks_worker;
	x->job_faults = c->job_faults;
	x->task_attempts_failed = c->task_attempts_failed;
	x->recent_attempts = q->recent_attempts.ended;
	x->recent_attempts_failed = q->recent_attempts.failed;
	x->tasks_failing = q->tasks_failing;
	x->paused = q->paused;
	x->waits_for = (char *)(q->waits_for ?: "");
	x->groups = q->group_count;
	x->affinity_hits = c->affinity_hits;
	x->affinity_misses = c->affinity_misses;
	if (rp_queue_has_tasks(q))
		x->tasks = tasks_fill(&item->tasks, q);
	item->tally_count = 0;
	x->largest_groups = tallies_add(item, d->groups, d->group_count, &x->n_largest_groups);
	for (size_t i = 0; i < x->n_largest_groups && !names_groups; i++)
		x->largest_groups[i]->name = (char *)"(hidden)";
	x->missing_capabilities =
		tallies_add(item, d->needs, d->need_count, &x->n_missing_capabilities);
	x->job_codes = tallies_add(item, d->codes, d->code_count, &x->n_job_codes);
}

#define COUNTER_COUNT (sizeof(struct rp_queue_counters) / sizeof(uint64_t))

struct histogram {
	Ringpost__V1__TimesBucket buckets[RP_QUEUE_TIMES_BUCKETS], *list[RP_QUEUE_TIMES_BUCKETS];
};

/* The parts of a response that only a request for one queue gets. */
struct queue_details {
	Ringpost__V1__QueueCounter counters[COUNTER_COUNT], *counter_list[COUNTER_COUNT];
	struct histogram wait, first_chunk, run;
};

static void counter_add(Ringpost__V1__QueueView *x, struct queue_details *d, const char *name,
	const char *help, uint64_t value)
{
	Ringpost__V1__QueueCounter *c = &d->counters[x->n_counters];

	ringpost__v1__queue_counter__init(c);
	c->name = (char *)name;
	c->text = (char *)help;
	c->value = value;
	x->counters[x->n_counters++] = c;
}

/* Fills a histogram, and returns its list of `*length` buckets. */
static Ringpost__V1__TimesBucket **histogram_fill(
	struct histogram *h, const struct rp_queue_times *times, size_t *length)
{
	for (unsigned i = 0; i < RP_QUEUE_TIMES_BUCKETS; i++) {
		ringpost__v1__times_bucket__init(&h->buckets[i]);
		h->buckets[i].le_us = i + 1 < RP_QUEUE_TIMES_BUCKETS ? 1ull << 2 * i : 0;
		h->buckets[i].count = times->buckets[i];
		h->list[i] = &h->buckets[i];
	}
	*length = RP_QUEUE_TIMES_BUCKETS;
	return h->list;
}

/* Adds all counters and the histograms of a queue. The response then points into `d`. */
static void details_fill(
	Ringpost__V1__QueueView *x, struct queue_details *d, const struct rp_datapath_view_row *row)
{
	const struct rp_queue_info *q = &row->queue;

	x->counters = d->counter_list;
#define X(field, help) counter_add(x, d, #field, help, q->counters.field);
#include <queue/counters.def>
#undef X
#define X(outcome, name, help) \
	counter_add(x, d, #name, help, q->counters.outcomes[RP_QUEUE_##outcome]);
#include <queue/outcomes.def>
#undef X
	x->wait_times = histogram_fill(&d->wait, &q->wait, &x->n_wait_times);
	if (q->has_jobs || q->is_pool)
		x->run_times = histogram_fill(&d->run, &row->details.run, &x->n_run_times);
	if (q->has_jobs)
		x->first_chunk_times = histogram_fill(
			&d->first_chunk, &row->details.first_chunk, &x->n_first_chunk_times);
}

static void queues_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__QueuesReply r = RINGPOST__V1__QUEUES_REPLY__INIT;
	Ringpost__V1__QueueView *list[RP_DATAPATH_VIEW_ROWS];
	struct rp_datapath_view *v = admin->snapshots->view;
	struct admin_queue_item *items;
	struct queue_details details;
	bool names_groups = admin_call_reads_messages(admin, a->call);
	Ringpost__V1__Page page;

	if (admin_reject_missing_page(admin, a->call))
		return;
	items = rp_malloc((v->row_count + 1) * sizeof(*items));
	for (uint32_t i = 0; i < v->row_count; i++) {
		admin_queue_fill(&items[i], &v->rows[i], a->args.query.shard, names_groups);
		list[i] = &items[i].q;
	}
	if (a->args.query.exact && v->row_count > 0)
		details_fill(&items[0].q, &details, &v->rows[0]);
	r.node = admin->config.self.node;
	r.at_ns = v->now_ns;
	r.queues = list;
	r.n_queues = v->row_count;
	r.page = &page;
	admin_page_fill(admin, &page, &a->args.query);
	admin_reply(a->call, &r.base);
	free(items);
}

static void on_queues(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_list_begin(ctx, call, data, length, RP_DATAPATH_VIEW_QUEUES, queues_reply);
}

/* ---- consumers ---- */

void admin_consumer_fill(struct rp_admin *admin, struct admin_consumer_item *x,
	struct rp_datapath_view_row *row, uint32_t shard)
{
	const struct rp_queue_consumer_info *c = &row->consumer;
	uint64_t self = admin->config.self.node;

	ringpost__v1__consumer_view__init(&x->c);
	rp_uuid_format(c->uuid, x->uuid);
	x->uuid[RP_UUID_TEXT_BYTES] = '\0';
	x->c.queue = row->name;
	x->c.uuid = x->uuid;
	x->c.shard = shard;
	x->c.node = c->node;
	x->c.here = c->node == self;
	x->c.dispatched = c->dispatched;
	x->c.state = (char *)c->state;
	x->c.prefetch = c->prefetch;
	x->c.unacked = c->unacked;
	x->c.unwritten_bytes = c->unwritten_bytes;
	x->c.max_bytes = c->max_bytes;
	x->c.match = row->match;
	x->c.deliveries = c->deliveries;
	x->c.acks = c->acks;
	x->c.client = row->consumer.client.address;
	x->c.user = row->consumer.client.user;
	x->c.oldest_ns = c->oldest_ns;
	x->c.silent_ns = c->silent_ns;
	x->c.name = row->consumer.label;
	x->c.busy = c->worker.busy;
	x->c.run_mean_ns = c->worker.run_mean_ns;
	x->c.run_longest_ns = c->worker.run_longest_ns;
	x->c.failures = c->worker.failures;
	x->c.failing = c->worker.is_failing;
	x->c.ejections = c->worker.ejections;
}

static void consumers_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__ConsumersReply r = RINGPOST__V1__CONSUMERS_REPLY__INIT;
	Ringpost__V1__ConsumerView *list[RP_DATAPATH_VIEW_ROWS];
	struct admin_consumer_item items[RP_DATAPATH_VIEW_ROWS];
	Ringpost__V1__Page page;

	if (!admin_reject_missing_page(admin, a->call)) {
		for (uint32_t i = 0; i < admin->snapshots->view->row_count; i++) {
			admin_consumer_fill(admin, &items[i], &admin->snapshots->view->rows[i],
				a->args.query.shard);
			list[i] = &items[i].c;
		}
		r.node = admin->config.self.node;
		r.at_ns = admin->snapshots->view->now_ns;
		r.consumers = list;
		r.n_consumers = admin->snapshots->view->row_count;
		r.page = &page;
		admin_page_fill(admin, &page, &a->args.query);
		admin_reply(a->call, &r.base);
	}
}

static void on_consumers(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_list_begin(ctx, call, data, length, RP_DATAPATH_VIEW_CONSUMERS, consumers_reply);
}

/* ---- streams ---- */

static void stream_fill(Ringpost__V1__StreamView *x, struct rp_datapath_view_row *row,
	const struct rp_snapshot_query *query)
{
	const struct rp_deliver_stream_info *t = &row->stream;

	ringpost__v1__stream_view__init(x);
	x->node = t->node;
	x->shard = query->shard;
	x->state = (char *)(t->open ? "open" : "opening");
	x->first_hash = t->first_hash;
	x->last_hash = t->last_hash;
	x->path = (char *)(t->path == RP_DELIVER_PATH_LINK ? "link" : "grpc");
	x->link = t->link;
	x->protocol_version = t->version;
	x->queued_bytes = t->queued_bytes;
	x->credit_bytes = t->credit_bytes;
	x->sent_bytes = t->sent_bytes;
	x->received_bytes = t->received_bytes;
	x->resets = t->resets;
}

static void streams_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__StreamsReply r = RINGPOST__V1__STREAMS_REPLY__INIT;
	Ringpost__V1__StreamView items[RP_DATAPATH_VIEW_ROWS], *list[RP_DATAPATH_VIEW_ROWS];
	Ringpost__V1__Page page;

	if (!admin_reject_missing_page(admin, a->call)) {
		for (uint32_t i = 0; i < admin->snapshots->view->row_count; i++) {
			stream_fill(&items[i], &admin->snapshots->view->rows[i], &a->args.query);
			list[i] = &items[i];
		}
		r.node = admin->config.self.node;
		r.streams = list;
		r.n_streams = admin->snapshots->view->row_count;
		r.page = &page;
		admin_page_fill(admin, &page, &a->args.query);
		admin_reply(a->call, &r.base);
	}
}

static void on_streams(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_list_begin(ctx, call, data, length, RP_DATAPATH_VIEW_STREAMS, streams_reply);
}

int admin_lists_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Queues", {.on_message = on_queues, .on_cancel = admin_on_cancel}},
		{"Consumers", {.on_message = on_consumers, .on_cancel = admin_on_cancel}},
		{"Streams", {.on_message = on_streams, .on_cancel = admin_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

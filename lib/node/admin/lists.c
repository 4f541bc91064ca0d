/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Queues, Admin.Consumers and Admin.Streams: list the tables of the shards, one page for each
 * call (see page.h). Each method copies the rows of the shard's page into the protobuf response.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <node/admin/admin_priv.h>
#include <node/admin/lists.h>
#include <node/admin/page.h>
#include <model/key.h>

/* ---- queues ---- */

uint64_t admin_refusals(const struct rp_queue_counters *c)
{
	return c->refused_too_large + c->refused_depth + c->refused_bytes + c->refused_memory +
	       c->refused_quota + c->refused_no_consumer + c->refused_exists + c->refused_deadline;
}

void admin_queue_fill(Ringpost__V1__QueueView *x, struct rp_engine_view_row *row, uint32_t shard)
{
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
	x->refused = admin_refusals(c);
	x->delayed = q->delayed;
	x->parked = q->parked;
	x->dead_lettering = q->ending;
	x->discarded = c->outcomes[RP_QUEUE_EXPIRED] + c->outcomes[RP_QUEUE_OVERFLOWED] +
		       c->outcomes[RP_QUEUE_EXHAUSTED] + c->outcomes[RP_QUEUE_REJECTED];
	x->dead_letters = c->dead_letters;
	x->puts = c->puts;
	x->deliveries = c->deliveries_local + c->deliveries_remote;
	for (unsigned i = 0; i < RP_QUEUE_TIMES_BUCKETS; i++)
		x->wait_count += q->wait.buckets[i];
	x->wait_mean_ns = x->wait_count ? q->wait.sum_ns / x->wait_count : 0;
	x->wait_sum_ns = q->wait.sum_ns;
	x->wait_max_ns = q->wait.max_ns;
}

#define COUNTER_COUNT (sizeof(struct rp_queue_counters) / sizeof(uint64_t))

/* The parts of a response that only a request for one queue gets. */
struct queue_details {
	Ringpost__V1__QueueCounter counters[COUNTER_COUNT], *counter_list[COUNTER_COUNT];
	Ringpost__V1__TimesBucket buckets[RP_QUEUE_TIMES_BUCKETS],
		*bucket_list[RP_QUEUE_TIMES_BUCKETS];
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

/* Adds all counters and the histogram of a queue. The response then points into `d`. */
static void details_fill(
	Ringpost__V1__QueueView *x, struct queue_details *d, const struct rp_queue_info *q)
{
	x->counters = d->counter_list;
#define X(field, help) counter_add(x, d, #field, help, q->counters.field);
#include <queue/counters.def>
#undef X
#define X(outcome, name, help) \
	counter_add(x, d, #name, help, q->counters.outcomes[RP_QUEUE_##outcome]);
#include <queue/outcomes.def>
#undef X
	x->wait_times = d->bucket_list;
	x->n_wait_times = RP_QUEUE_TIMES_BUCKETS;
	for (unsigned i = 0; i < RP_QUEUE_TIMES_BUCKETS; i++) {
		ringpost__v1__times_bucket__init(&d->buckets[i]);
		d->buckets[i].le_us = i + 1 < RP_QUEUE_TIMES_BUCKETS ? 1ull << 2 * i : 0;
		d->buckets[i].count = q->wait.buckets[i];
		d->bucket_list[i] = &d->buckets[i];
	}
}

static void queues_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__QueuesReply r = RINGPOST__V1__QUEUES_REPLY__INIT;
	Ringpost__V1__QueueView items[RP_ENGINE_VIEW_ROWS], *list[RP_ENGINE_VIEW_ROWS];
	struct queue_details details;
	Ringpost__V1__Page page;

	if (!admin_reject_missing_page(admin, a->call)) {
		for (uint32_t i = 0; i < admin->snapshots->view->row_count; i++) {
			admin_queue_fill(
				&items[i], &admin->snapshots->view->rows[i], a->args.query.shard);
			list[i] = &items[i];
		}
		if (a->args.query.exact && admin->snapshots->view->row_count > 0)
			details_fill(&items[0], &details, &admin->snapshots->view->rows[0].queue);
		r.node = admin->config.self.node;
		r.at_ns = admin->snapshots->view->now_ns;
		r.queues = list;
		r.n_queues = admin->snapshots->view->row_count;
		r.page = &page;
		admin_page_fill(admin, &page, &a->args.query);
		admin_reply(a->call, &r.base);
	}
}

static void on_queues(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_list_begin(ctx, call, data, length, RP_ENGINE_VIEW_QUEUES, queues_reply);
}

/* ---- consumers ---- */

void admin_consumer_fill(struct rp_admin *admin, struct admin_consumer_item *x,
	struct rp_engine_view_row *row, uint32_t shard)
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
}

static void consumers_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__ConsumersReply r = RINGPOST__V1__CONSUMERS_REPLY__INIT;
	Ringpost__V1__ConsumerView *list[RP_ENGINE_VIEW_ROWS];
	struct admin_consumer_item items[RP_ENGINE_VIEW_ROWS];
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
	admin_list_begin(ctx, call, data, length, RP_ENGINE_VIEW_CONSUMERS, consumers_reply);
}

/* ---- streams ---- */

static void stream_fill(Ringpost__V1__StreamView *x, struct rp_engine_view_row *row,
	const struct rp_snapshot_query *query)
{
	const struct rp_stream_info *t = &row->stream;

	ringpost__v1__stream_view__init(x);
	x->node = t->node;
	x->shard = query->shard;
	x->state = (char *)(t->open ? "open" : "opening");
	x->first_hash = t->first_hash;
	x->last_hash = t->last_hash;
	x->path = (char *)(t->path == RP_STREAM_PATH_LINK ? "link" : "grpc");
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
	Ringpost__V1__StreamView items[RP_ENGINE_VIEW_ROWS], *list[RP_ENGINE_VIEW_ROWS];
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
	admin_list_begin(ctx, call, data, length, RP_ENGINE_VIEW_STREAMS, streams_reply);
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

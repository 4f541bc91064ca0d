/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Queues, Admin.Consumers and Admin.Streams: list the tables of the shards, one page for each
 * call (see page.h). Each method copies the rows of the shard's page into the protobuf response.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <node/admin/admin_priv.h>
#include <node/admin/page.h>
#include <model/key.h>

/* ---- queues ---- */

static void queue_fill(Ringpost__V1__QueueView *x, struct rp_engine_view_row *row,
	const struct rp_snapshot_query *query)
{
	const struct rp_queue_info *q = &row->queue;
	const struct rp_queue_counters *c = &q->counters;

	ringpost__v1__queue_view__init(x);
	x->name = row->name;
	x->shard = query->shard;
	x->dispatcher = q->dispatcher;
	x->epoch = q->epoch;
	x->here = q->dispatching;
	x->messages = q->depth;
	x->ready = q->waiting;
	x->in_flight = q->in_flight;
	x->forwards = q->forwards;
	x->bytes = q->bytes;
	x->consumers_local = q->consumers_local;
	x->consumers_remote = q->consumers_remote;
	x->ready_oldest_ns = q->waiting_oldest_ns;
	x->in_flight_oldest_ns = q->in_flight_oldest_ns;
	x->enqueued = c->enqueued;
	x->acks = c->acks;
	x->redeliveries = c->redeliveries;
	x->refused = c->refused_too_large + c->refused_depth + c->refused_bytes +
		     c->refused_buffers + c->refused_limit + c->refused_no_consumer +
		     c->refused_dispatcher + c->refused_stopping;
	x->delayed = q->delayed;
	x->dead_lettering = q->ending;
	x->discarded = c->expired + c->overflowed + c->deliveries_exhausted + c->rejected;
	x->dead_letters = c->dead_letters;
	x->puts = c->puts;
	x->written = c->deliveries_written;
	x->wait_mean_ns = q->wait_mean_ns;
	x->wait_max_ns = q->wait_max_ns;
	x->write_mean_ns = q->accept_mean_ns;
}

/*
 * Converts a latency histogram, whose bucket i ends at 4^i microseconds. Free the result with
 * times_free().
 */
static Ringpost__V1__TimesBucket **times_fill(const struct rp_queue_times *t)
{
	Ringpost__V1__TimesBucket *items = calloc(RP_QUEUE_TIMES_BUCKETS, sizeof(*items));
	Ringpost__V1__TimesBucket **list = calloc(RP_QUEUE_TIMES_BUCKETS, sizeof(*list));

	RP_ASSERT(items && list);
	for (unsigned i = 0; i < RP_QUEUE_TIMES_BUCKETS; i++) {
		ringpost__v1__times_bucket__init(&items[i]);
		items[i].le_us = i + 1 < RP_QUEUE_TIMES_BUCKETS ? 1ull << 2 * i : 0;
		items[i].count = t->buckets[i];
		list[i] = &items[i];
	}
	return list;
}

static void times_free(Ringpost__V1__TimesBucket **list)
{
	if (list)
		free(list[0]);
	free(list);
}

/*
 * Adds all counters and histograms of the page's only queue. Free the arrays with counters_free().
 */
static void counters_fill(Ringpost__V1__QueueView *x, const struct rp_engine_view *v)
{
	const struct rp_queue_counters *c = &v->rows[0].queue.counters;
	Ringpost__V1__QueueCounter *items = calloc(RP_QUEUE_COUNTER_COUNT, sizeof(*items));

	x->counters = calloc(RP_QUEUE_COUNTER_COUNT, sizeof(*x->counters));
	RP_ASSERT(items && x->counters);
#define X(field, help)                                                       \
	ringpost__v1__queue_counter__init(&items[RP_QUEUE_COUNTER_##field]); \
	items[RP_QUEUE_COUNTER_##field].name = (char *)#field;               \
	items[RP_QUEUE_COUNTER_##field].text = (char *)help;                 \
	items[RP_QUEUE_COUNTER_##field].value = c->field;                    \
	x->counters[RP_QUEUE_COUNTER_##field] = &items[RP_QUEUE_COUNTER_##field];
#include <queue/old/queue_counters.def>
#undef X
	x->n_counters = RP_QUEUE_COUNTER_COUNT;
	if (!v->has_times)
		return;
	x->wait_times = times_fill(&v->wait);
	x->write_times = times_fill(&v->accept);
	x->n_wait_times = x->n_write_times = RP_QUEUE_TIMES_BUCKETS;
}

static void counters_free(Ringpost__V1__QueueView *x)
{
	times_free(x->n_wait_times ? x->wait_times : NULL);
	times_free(x->n_write_times ? x->write_times : NULL);
	if (x->n_counters > 0)
		free(x->counters[0]);
	free(x->counters);
}

static void queues_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__QueuesReply r = RINGPOST__V1__QUEUES_REPLY__INIT;
	Ringpost__V1__QueueView items[RP_ENGINE_VIEW_ROWS], *list[RP_ENGINE_VIEW_ROWS];
	Ringpost__V1__Page page;

	if (!admin_reject_missing_page(admin, a->call)) {
		for (uint32_t i = 0; i < admin->snapshots->view->row_count; i++) {
			queue_fill(&items[i], &admin->snapshots->view->rows[i], &a->args.query);
			list[i] = &items[i];
		}
		if (a->args.query.exact && admin->snapshots->view->row_count > 0)
			counters_fill(&items[0], admin->snapshots->view);
		r.node = admin->config.self.node;
		r.at_ns = admin->snapshots->view->now_ns;
		r.queues = list;
		r.n_queues = admin->snapshots->view->row_count;
		r.page = &page;
		admin_page_fill(admin, &page, &a->args.query);
		admin_reply(a->call, &r.base);
		if (r.n_queues > 0)
			counters_free(&items[0]);
	}
}

static void on_queues(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_list_begin(ctx, call, data, length, RP_ENGINE_VIEW_QUEUES, queues_reply);
}

/* ---- consumers ---- */

struct consumer_item {
	Ringpost__V1__ConsumerView c;
	char uuid[RP_UUID_TEXT_BYTES + 1];
};

static void consumer_fill(struct consumer_item *x, struct rp_engine_view_row *row,
	const struct rp_snapshot_query *query)
{
	const struct rp_queue_consumer_info *c = &row->consumer;

	ringpost__v1__consumer_view__init(&x->c);
	rp_uuid_format(c->uuid, x->uuid);
	x->uuid[RP_UUID_TEXT_BYTES] = '\0';
	x->c.queue = row->name;
	x->c.uuid = x->uuid;
	x->c.shard = query->shard;
	x->c.node = c->node;
	x->c.here = c->here;
	x->c.state = (char *)c->state;
	x->c.prefetch = c->prefetch;
	x->c.unacked = c->outstanding;
	x->c.unwritten = c->unaccepted;
	x->c.local_unacked = c->holds;
	x->c.max_bytes = c->max_bytes;
	x->c.match = row->match;
	x->c.deliveries = c->offers;
	x->c.acks = c->acks;
	x->c.oldest_ns = c->oldest_ns;
}

static void consumers_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__ConsumersReply r = RINGPOST__V1__CONSUMERS_REPLY__INIT;
	Ringpost__V1__ConsumerView *list[RP_ENGINE_VIEW_ROWS];
	struct consumer_item items[RP_ENGINE_VIEW_ROWS];
	Ringpost__V1__Page page;

	if (!admin_reject_missing_page(admin, a->call)) {
		for (uint32_t i = 0; i < admin->snapshots->view->row_count; i++) {
			consumer_fill(&items[i], &admin->snapshots->view->rows[i], &a->args.query);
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
	const struct rp_deliver_stream_info *t = &row->stream;

	ringpost__v1__stream_view__init(x);
	x->queue = row->name;
	x->node = t->node;
	x->shard = query->shard;
	x->direction = (char *)(t->out ? "out" : "in");
	x->kind = (char *)(t->type == RP_QMSG_FORWARD ? "forward" : "deliver");
	x->state = (char *)t->state;
	x->messages = t->messages;
	x->answered = t->done;
	x->credit_messages = t->credit_messages;
	x->credit_bytes = t->credit_bytes;
	x->quiet_ns = t->quiet_ns;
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

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Lists a shard's queues, consumers, streams, messages and traces for the Admin service.
 *
 * The tables can have millions of entries, and the shard forwards no traffic while it fills a view.
 * Each request therefore returns one page of bounded cost. See struct rp_engine_view in snapshot.h.
 */

#include <string.h>

#include <base/util/mbuf.h>
#include <node/shard/engine_priv.h>

static bool name_matches(const struct rp_engine_view *v, struct rp_span name)
{
	size_t length = strlen(v->name);

	if (v->exact ? name.length != length : name.length < length)
		return false;
	return memcmp(name.data, v->name, length) == 0;
}

/* Copies a span to `out` and appends a NUL. */
static void text_of(char *out, struct rp_span text)
{
	if (text.length > 0)
		memcpy(out, text.data, text.length);
	out[text.length] = '\0';
}

/* Returns the size of the table that a paged view scans. */
static uint32_t slots_of(struct rp_engine *e, enum rp_engine_view_kind kind)
{
	switch (kind) {
	case RP_ENGINE_VIEW_QUEUES:
		return rp_queue_slots(e->queues);
	case RP_ENGINE_VIEW_CONSUMERS:
		return rp_queue_consumer_slots(e->queues);
	case RP_ENGINE_VIEW_STREAMS:
	case RP_ENGINE_VIEW_MESSAGES:
	case RP_ENGINE_VIEW_TRACES:
		break;
	}
	return rp_deliver_stream_slots(e->deliver);
}

/*
 * Fills a row from a table slot. Returns false if the slot is empty or the queue name does not
 * match.
 */
static bool row_fill(struct rp_engine *e, const struct rp_engine_view *v, uint32_t slot,
	struct rp_engine_view_row *row, uint64_t now_ns)
{
	struct rp_span name = {0}, match = {0};
	bool found = false;

	switch (v->kind) {
	case RP_ENGINE_VIEW_QUEUES:
		found = rp_queue_at(e->queues, slot, &row->queue, now_ns);
		name = row->queue.name;
		break;
	case RP_ENGINE_VIEW_CONSUMERS:
		found = rp_queue_consumer_at(e->queues, slot, &row->consumer, now_ns);
		name = row->consumer.name;
		match = row->consumer.match;
		break;
	case RP_ENGINE_VIEW_STREAMS:
		found = rp_deliver_stream_at(e->deliver, slot, &row->stream, now_ns);
		name = row->stream.name;
		break;
	case RP_ENGINE_VIEW_MESSAGES:
	case RP_ENGINE_VIEW_TRACES:
		break;
	}
	if (!found || !name_matches(v, name))
		return false;
	text_of(row->name, name);
	text_of(row->match, match);
	return true;
}

/*
 * Fills the first row and the details of the queue that the view names, if this shard has the
 * queue.
 */
static void queue_fill(struct rp_engine *e, struct rp_engine_view *v, uint64_t now_ns)
{
	struct rp_span name = {(const uint8_t *)v->name, strlen(v->name)};

	if (!rp_queue_info(e->queues, name, &v->rows[0].queue, now_ns))
		return;
	text_of(v->rows[0].name, name);
	v->row_count = 1;
	v->has_times = rp_queue_times_of(e->queues, name, &v->wait, &v->accept);
	v->place_count = rp_queue_places(e->queues, name, v->places, RP_PEERS_MAX);
}

/* Copies a page of the queue's messages. Long values are truncated. */
static void messages_fill(struct rp_engine *e, struct rp_engine_view *v, uint64_t now_ns)
{
	struct rp_span name = {(const uint8_t *)v->name, strlen(v->name)};
	struct rp_queue_message_info infos[RP_ENGINE_VIEW_MESSAGES_MAX];

	v->message_count = rp_queue_messages(
		e->queues, name, v->cursor, infos, RP_ENGINE_VIEW_MESSAGES_MAX, now_ns);
	for (uint32_t i = 0; i < v->message_count; i++) {
		struct rp_engine_view_message *x = &v->messages[i];

		x->info = infos[i];
		x->value_length =
			infos[i].payload->pkt_len - infos[i].tail_length - infos[i].meta_length;
		rp_mbuf_copy_out(infos[i].payload, 0, x->key, infos[i].tail_length);
		rp_mbuf_copy_out(infos[i].payload,
			(size_t)infos[i].tail_length + infos[i].meta_length, x->value,
			RP_MIN(x->value_length, (uint32_t)sizeof(x->value)));
		x->info.payload = NULL;
	}
	if (v->message_count == RP_ENGINE_VIEW_MESSAGES_MAX &&
		v->cursor + v->message_count <= RP_QUEUE_MESSAGES_REACH)
		v->next = v->cursor + v->message_count;
}

/* Returns the trace of one message, starts tracing, or returns the traces recorded so far. */
static void traces_fill(struct rp_engine *e, struct rp_engine_view *v, uint64_t now_ns)
{
	struct rp_span name = {(const uint8_t *)v->name, strlen(v->name)};
	struct rp_engine_view_trace *t = &v->trace;

	if (t->message_id) {
		v->trace_count =
			rp_queue_trace(e->queues, name, t->message_id, &v->traces[0], now_ns) ? 1
											      : 0;
		return;
	}
	if (t->next)
		t->above = rp_queue_trace_next(e->queues, name, t->next, t->for_ns, now_ns);
	if (!t->next && t->above)
		v->trace_count = rp_queue_traces(
			e->queues, name, t->above, v->traces, RP_QUEUE_TRACES, now_ns);
}

/* Fills a view of a single named queue. Returns false if the view is a page of a table instead. */
static bool named_fill(struct rp_engine *e, struct rp_engine_view *v, uint64_t now_ns)
{
	if (v->kind != RP_ENGINE_VIEW_MESSAGES && v->kind != RP_ENGINE_VIEW_TRACES &&
		(v->kind != RP_ENGINE_VIEW_QUEUES || !v->exact))
		return false;
	queue_fill(e, v, now_ns);
	if (v->kind == RP_ENGINE_VIEW_MESSAGES)
		messages_fill(e, v, now_ns);
	else if (v->kind == RP_ENGINE_VIEW_TRACES)
		traces_fill(e, v, now_ns);
	return true;
}

void engine_view_fill(struct rp_engine *e, struct rp_engine_view *v, uint64_t now_ns)
{
	uint32_t slots = slots_of(e, v->kind), at = v->cursor;

	v->filled = true;
	v->now_ns = now_ns;
	v->has_times = false;
	v->next = v->row_count = v->place_count = v->message_count = v->trace_count = 0;
	if (named_fill(e, v, now_ns))
		return;
	for (uint32_t n = 0; at < slots && n < RP_ENGINE_VIEW_SLOTS; n++, at++) {
		if (v->row_count == RP_ENGINE_VIEW_ROWS)
			break;
		if (row_fill(e, v, at, &v->rows[v->row_count], now_ns))
			v->row_count++;
	}
	if (at < slots)
		v->next = at;
}

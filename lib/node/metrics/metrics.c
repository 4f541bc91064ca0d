/* SPDX-License-Identifier: Apache-2.0 */

/* Builds a list of samples, and converts the counters in a shard's snapshot to samples. */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/escape.h>
#include <node/metrics/metrics.h>

void rp_metrics_init(struct rp_metrics *m)
{
	*m = (struct rp_metrics){0};
}

void rp_metrics_free(struct rp_metrics *m)
{
	for (size_t i = 0; i < m->count; i++) {
		free(m->items[i].labels);
		free(m->items[i].histogram);
	}
	free(m->items);
	rp_metrics_init(m);
}

void rp_metrics_add(struct rp_metrics *m, enum rp_metric_id id, const char *labels, uint64_t value)
{
	struct rp_metric *item;

	if (m->count == m->size) {
		m->size = m->size ? 2 * m->size : 512;
		m->items = realloc(m->items, m->size * sizeof(*m->items));
		RP_ASSERT(m->items != NULL);
	}
	item = &m->items[m->count++];
	*item = (struct rp_metric){.id = id, .labels = strdup(labels), .value = value};
	RP_ASSERT(item->labels != NULL);
}

void rp_metrics_add_histogram(struct rp_metrics *m, enum rp_metric_id id, const char *labels,
	const struct rp_metric_histogram *h)
{
	struct rp_metric_histogram *copy = malloc(sizeof(*copy));
	uint64_t count = 0;

	RP_ASSERT(copy != NULL && h->buckets > 0 && h->buckets <= RP_METRIC_BUCKETS_MAX);
	*copy = *h;
	for (unsigned i = 0; i < h->buckets; i++)
		count += h->counts[i];
	rp_metrics_add(m, id, labels, count);
	m->items[m->count - 1].histogram = copy;
}

void rp_metrics_label(char *out, size_t size, const char *value)
{
	size_t left = strlen(value), used = 0;

	while (left > 0) {
		size_t n = rp_escape_printable(value, left);
		char part[8];
		int length;

		/* A literal \x is escaped too, so that two names never get the same label. */
		if (*value == '\n')
			length = snprintf(part, sizeof(part), "\\n");
		else if (n == 0 || (value[0] == '\\' && value[1] == 'x'))
			length = snprintf(part, sizeof(part), "\\\\x%02x", (unsigned char)*value);
		else if (*value == '"' || *value == '\\')
			length = snprintf(part, sizeof(part), "\\%c", *value);
		else
			length = snprintf(part, sizeof(part), "%.*s", (int)n, value);
		if (used + (size_t)length >= size)
			break;
		memcpy(out + used, part, (size_t)length);
		used += (size_t)length;
		value += RP_MAX(n, (size_t)1);
		left -= RP_MAX(n, (size_t)1);
	}
	out[used] = '\0';
}

/* Adds a latency histogram of lib/queue, whose bucket i ends at 4^i microseconds. */
static void add_times(struct rp_metrics *m, enum rp_metric_id id, const char *labels,
	const struct rp_queue_times *t)
{
	struct rp_metric_histogram h = {.buckets = RP_QUEUE_TIMES_BUCKETS, .sum = t->sum_ns};
	uint64_t bound_ns = RP_NS_PER_US;

	_Static_assert(RP_QUEUE_TIMES_BUCKETS <= RP_METRIC_BUCKETS_MAX, "they fit");
	for (unsigned i = 0; i < RP_QUEUE_TIMES_BUCKETS; i++, bound_ns *= 4) {
		h.bounds[i] = bound_ns;
		h.counts[i] = t->buckets[i];
	}
	rp_metrics_add_histogram(m, id, labels, &h);
}

/* Adds a histogram of burst sizes, whose bucket i ends at 2^i. */
static void add_bursts(struct rp_metrics *m, enum rp_metric_id id, const char *labels,
	const struct rp_datapath_bursts *b)
{
	struct rp_metric_histogram h = {.buckets = RP_DATAPATH_BURST_BUCKETS + 1, .sum = b->sum};

	_Static_assert(RP_DATAPATH_BURST_BUCKETS < RP_METRIC_BUCKETS_MAX, "they fit");
	for (unsigned i = 0; i < RP_DATAPATH_BURST_BUCKETS; i++) {
		h.bounds[i] = 1u << i;
		h.counts[i] = b->counts[i];
	}
	rp_metrics_add_histogram(m, id, labels, &h);
}

static void add_loop(struct rp_metrics *m, const char *labels, const struct rp_datapath_loop *l)
{
	rp_metrics_add(m, RP_METRIC_shard_loops, labels, l->loops);
	rp_metrics_add(m, RP_METRIC_shard_busy_loops, labels, l->busy_loops);
	rp_metrics_add(m, RP_METRIC_shard_slow_loops, labels, l->slow_loops);
	rp_metrics_add(m, RP_METRIC_shard_busy, labels, l->busy_ns);
	rp_metrics_add(m, RP_METRIC_shard_idle, labels, l->idle_ns);
	rp_metrics_add(m, RP_METRIC_shard_busy_share, labels, l->busy_ppm);
	rp_metrics_add(m, RP_METRIC_shard_sleeps, labels, l->sleeps);
	rp_metrics_add(m, RP_METRIC_shard_loop_gap, labels, l->gap_ns_max);
	rp_metrics_add(m, RP_METRIC_shard_items, labels, l->items);
	rp_metrics_add(m, RP_METRIC_shard_item_cycles, labels, l->item_cycles);
	rp_metrics_add(m, RP_METRIC_shard_message_cycles, labels, l->message_cycles);
	add_bursts(m, RP_METRIC_shard_rx_burst, labels, &l->rx_bursts);
	add_bursts(m, RP_METRIC_shard_ring_burst, labels, &l->ring_bursts);
}

static void add_datapath(
	struct rp_metrics *m, const char *labels, const struct rp_datapath_snapshot *s)
{
#define X(field, text) rp_metrics_add(m, RP_METRIC_engine_##field, labels, s->datapath.field);
	RP_DATAPATH_COUNTERS(X)
#undef X
}

static void add_queue(struct rp_metrics *m, const char *labels, const struct rp_queues_totals *q)
{
#define X(field, text) rp_metrics_add(m, RP_METRIC_queue_##field, labels, q->counters.field);
#include <queue/counters.def>
#undef X
#define X(outcome, name, text) \
	rp_metrics_add(m, RP_METRIC_queue_##name, labels, q->counters.outcomes[RP_QUEUE_##outcome]);
#include <queue/outcomes.def>
#undef X
	rp_metrics_add(m, RP_METRIC_queue_queues, labels, q->queues);
	rp_metrics_add(m, RP_METRIC_queue_dispatched, labels, q->local_queues);
	rp_metrics_add(m, RP_METRIC_queue_messages, labels, q->messages);
	rp_metrics_add(m, RP_METRIC_queue_unacked, labels, q->unacked);
	rp_metrics_add(m, RP_METRIC_queue_bytes, labels, q->bytes);
	rp_metrics_add(m, RP_METRIC_queue_memory, labels, q->memory_bytes);
	rp_metrics_add(m, RP_METRIC_queue_consumers, labels, q->consumers);
	rp_metrics_add(m, RP_METRIC_queue_subscriptions, labels, q->subscriptions);
	rp_metrics_add(m, RP_METRIC_queue_pending_operations, labels, q->pending);
	rp_metrics_add(m, RP_METRIC_queue_transfers_active, labels, q->transfers);
	add_times(m, RP_METRIC_queue_wait, labels, &q->wait);
}

/* Adds a sample with the label `label` before the queue's. `queue` is escaped already. */
static void add_named(struct rp_metrics *m, enum rp_metric_id id, const char *queue,
	const char *label, const char *name, uint64_t value)
{
	char text[RP_METRICS_LABEL_BYTES(RP_QUEUE_TALLY_NAME_BYTES)];
	char labels[sizeof(text) + RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX) + 64];

	rp_metrics_label(text, sizeof(text), name);
	snprintf(labels, sizeof(labels), "%s=\"%s\",queue=\"%s\"", label, text, queue);
	rp_metrics_add(m, id, labels, value);
}

/*
 * The declined and the old failures have series of their own, so that an alert can leave them out.
 */
static void add_task_counts(struct rp_metrics *m, const char *queue, const struct rp_queue_info *i)
{
	uint32_t declined = i->tasks[RP_TASK_FAILED] - i->old_failures - i->tasks_to_repair;
	char labels[RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX) + 64];

	for (unsigned state = 0; state < RP_TASK_STATE_COUNT; state++)
		add_named(m, RP_METRIC_by_queue_tasks, queue, "state", rp_task_state_word(state),
			state == RP_TASK_FAILED ? i->tasks_to_repair : i->tasks[state]);
	snprintf(labels, sizeof(labels), "declined=\"true\",state=\"failed\",queue=\"%s\"", queue);
	if (declined > 0)
		rp_metrics_add(m, RP_METRIC_by_queue_tasks, labels, declined);
	if (i->old_failures > 0)
		add_named(m, RP_METRIC_by_queue_tasks, queue, "state", "old_failure",
			i->old_failures);
}

/* Adds the metrics of a queue that has details. `queue` is the escaped name. */
static void add_details(struct rp_metrics *m, const char *queue, const struct rp_queue_info *i,
	const struct rp_queue_details *d)
{
	char labels[RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX) + 16];
	const struct rp_queue_counters *c = &i->counters;

	snprintf(labels, sizeof(labels), "queue=\"%s\"", queue);
	rp_metrics_add(m, RP_METRIC_by_queue_enqueued, labels, c->enqueued);
	rp_metrics_add(m, RP_METRIC_by_queue_deliveries, labels,
		c->deliveries_local + c->deliveries_remote);
	rp_metrics_add(m, RP_METRIC_by_queue_redeliveries, labels, c->redeliveries);
	rp_metrics_add(m, RP_METRIC_by_queue_refused, labels, rp_queue_refusals(c));
#define X(outcome, name, text)                                                           \
	if (c->outcomes[RP_QUEUE_##outcome] > 0 || RP_QUEUE_##outcome == RP_QUEUE_ACKED) \
		add_named(m, RP_METRIC_by_queue_outcomes, queue, "outcome", #name,       \
			c->outcomes[RP_QUEUE_##outcome]);
#include <queue/outcomes.def>
#undef X
	rp_metrics_add(
		m, RP_METRIC_by_queue_consumers, labels, i->consumers_local + i->consumers_remote);
	rp_metrics_add(m, RP_METRIC_by_queue_slots_free, labels, i->slots_free);
	rp_metrics_add(m, RP_METRIC_by_queue_saturated, labels, i->saturated);
	rp_metrics_add(m, RP_METRIC_by_queue_paused, labels, i->paused);
	rp_metrics_add(m, RP_METRIC_by_queue_affinity_hits, labels, c->affinity_hits);
	rp_metrics_add(m, RP_METRIC_by_queue_affinity_misses, labels, c->affinity_misses);
	rp_metrics_add(m, RP_METRIC_by_queue_groups, labels, i->group_count);
	/* The names of groups are unbounded and may be secret, and /metrics needs no login. */
	for (uint32_t k = 0; k < d->group_count; k++)
		add_named(m, RP_METRIC_by_queue_group_ready, queue, "rank",
			(const char[]){(char)('1' + k), '\0'}, d->groups[k].count);
	add_times(m, RP_METRIC_by_queue_wait, labels, &i->wait);
	if (rp_queue_has_tasks(i))
		add_task_counts(m, queue, i);
	if (!i->is_pool)
		return;
	rp_metrics_add(m, RP_METRIC_by_queue_workers_ready, labels, i->workers_ready);
	rp_metrics_add(m, RP_METRIC_by_queue_task_space_low, labels, i->outcomes_nearly_full);
	add_named(m, RP_METRIC_by_queue_task_attempts, queue, "result", "ok", c->task_attempts_ok);
	add_named(m, RP_METRIC_by_queue_task_attempts, queue, "result", "failed",
		c->task_attempts_failed);
	rp_metrics_add(m, RP_METRIC_by_queue_task_declines, labels, c->task_attempts_declined);
	add_times(m, RP_METRIC_by_queue_run, labels, &d->run);
	if (!i->has_jobs)
		return;
	rp_metrics_add(m, RP_METRIC_by_queue_job_faults, labels, c->job_faults);
	add_times(m, RP_METRIC_by_queue_first_chunk, labels, &d->first_chunk);
	for (uint32_t k = 0; k < d->need_count; k++)
		add_named(m, RP_METRIC_by_queue_unmatched, queue, "capability", d->needs[k].name,
			d->needs[k].count);
	for (uint32_t k = 0; k < d->code_count; k++)
		add_named(m, RP_METRIC_by_queue_jobs, queue, "code", d->codes[k].name,
			d->codes[k].count);
}

/* Adds the metrics that have the label `queue`. */
static void add_one_queue(
	struct rp_metrics *m, unsigned shard, const struct rp_datapath_queue_view *v)
{
	char name[RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX)], labels[sizeof(name) + 64];
	const struct rp_queue_info *i = &v->info;

	rp_metrics_label(name, sizeof(name), v->name);
	snprintf(labels, sizeof(labels), "queue=\"%s\",shard=\"%u\"", name, shard);
	rp_metrics_add(m, RP_METRIC_queue_depth, labels, i->depth);
	rp_metrics_add(m, RP_METRIC_queue_ready, labels, i->ready);
	rp_metrics_add(m, RP_METRIC_queue_in_flight, labels, i->unacked);
	rp_metrics_add(m, RP_METRIC_queue_parked, labels, i->parked);
	rp_metrics_add(m, RP_METRIC_queue_dispatching, labels, i->local);
	rp_metrics_add(m, RP_METRIC_queue_ready_oldest, labels, i->ready_oldest_ns);
	rp_metrics_add(m, RP_METRIC_queue_in_flight_oldest, labels, i->unacked_oldest_ns);
	rp_metrics_add(m, RP_METRIC_queue_silent, labels, i->silent_ns);
	if (v->details)
		add_details(m, name, i, v->details);
	if (i->poison_id == 0)
		return;
	snprintf(labels, sizeof(labels), "queue=\"%s\",shard=\"%u\",id=\"%" PRIu64 "\"", name,
		shard, i->poison_id);
	rp_metrics_add(m, RP_METRIC_queue_poison_deliveries, labels, i->poison_deliveries);
}

/** The values of the label `reason`, one table for each metric that has the label. */
static const char *const down_reasons[] = {
	[RP_LINK_DOWN_CLOSED] = "closed_by_peer",
	[RP_LINK_DOWN_RESET] = "reset",
	[RP_LINK_DOWN_TIMEOUT] = "ack_timeout",
	[RP_LINK_DOWN_DEAD] = "heartbeat_timeout",
	[RP_LINK_DOWN_VIOLATION] = "protocol_violation",
	[RP_LINK_DOWN_DAMAGED] = "damaged_bytes",
	[RP_LINK_DOWN_SUPERSEDED] = "superseded",
	[RP_LINK_DOWN_REMOVED] = "peer_removed",
	[RP_LINK_DOWN_STOPPED] = "node_stopping",
	[RP_LINK_DOWN_NOMEM] = "no_buffers",
	[RP_LINK_DOWN_NETWORK] = "network_error",
	[RP_LINK_DOWN_REVOKED] = "certificate_revoked",
	[RP_LINK_DOWN_MOVED] = "moved",
	[RP_LINK_DOWN_INCOMPLETE] = "incomplete",
	[RP_LINK_DOWN_LOSSY] = "packet_loss",
};
_Static_assert(RP_ARRAY_SIZE(down_reasons) == RP_LINK_DOWN_COUNT, "each reason needs a label");

static const char *const refusal_reasons[] = {
	[RP_LINK_REFUSAL_NONE] = "none",
	[RP_LINK_REFUSAL_VERSION] = "unknown_version",
	[RP_LINK_REFUSAL_CLUSTER] = "wrong_cluster",
	[RP_LINK_REFUSAL_DIRECTION] = "wrong_direction",
	[RP_LINK_REFUSAL_K] = "per_peer_mismatch",
	[RP_LINK_REFUSAL_RANGE] = "bad_link_index",
	[RP_LINK_REFUSAL_MAC] = "wrong_secret",
	[RP_LINK_REFUSAL_UNKNOWN_PEER] = "unknown_peer",
	[RP_LINK_REFUSAL_WRONG_NODE] = "wrong_node",
	[RP_LINK_REFUSAL_OLD_EPOCH] = "old_epoch",
	[RP_LINK_REFUSAL_MODE] = "tls_mismatch",
	[RP_LINK_REFUSAL_MALFORMED] = "malformed",
	[RP_LINK_REFUSAL_TIMEOUT] = "timeout",
	[RP_LINK_REFUSAL_CAP] = "handshake_limit",
	[RP_LINK_REFUSAL_GONE] = "closed_early",
	[RP_LINK_REFUSAL_TLS] = "tls_failed",
	[RP_LINK_REFUSAL_NAME] = "certificate_name",
	[RP_LINK_REFUSAL_PROBE] = "mtu_black_hole",
	[RP_LINK_REFUSAL_LOSSY] = "packet_loss",
};
_Static_assert(
	RP_ARRAY_SIZE(refusal_reasons) == RP_LINK_REFUSAL_COUNT, "each reason needs a label");

static const char *const path_states[] = {
	[RP_LINK_PATH_TESTING] = "testing",
	[RP_LINK_PATH_UP] = "up",
	[RP_LINK_PATH_RECOVERING] = "recovering",
	[RP_LINK_PATH_BLACK_HOLE] = "mtu_black_hole",
	[RP_LINK_PATH_LOSSY] = "lossy",
	[RP_LINK_PATH_DOWN] = "down",
};
_Static_assert(RP_ARRAY_SIZE(path_states) == RP_LINK_PATH_STATE_COUNT, "each state needs a label");

static void add_reason(struct rp_metrics *m, enum rp_metric_id id, unsigned shard,
	const char *reason, uint64_t value)
{
	char labels[96];

	snprintf(labels, sizeof(labels), "reason=\"%s\",shard=\"%u\"", reason, shard);
	rp_metrics_add(m, id, labels, value);
}

/* Repeats the counters of outcomes and refusals as two labelled metrics, which are stable. */
static void add_outcomes(struct rp_metrics *m, unsigned shard, const struct rp_queue_counters *c)
{
	char labels[96];

#define X(reason, counter) add_reason(m, RP_METRIC_queue_refusals, shard, #reason, c->counter);
	RP_METRIC_REFUSALS(X)
#undef X
#define X(outcome, name, text)                                                         \
	snprintf(labels, sizeof(labels), "outcome=\"%s\",shard=\"%u\"", #name, shard); \
	rp_metrics_add(m, RP_METRIC_queue_outcomes, labels, c->outcomes[RP_QUEUE_##outcome]);
#include <queue/outcomes.def>
#undef X
}

static void add_streams(
	struct rp_metrics *m, const char *labels, const struct rp_datapath_snapshot *s)
{
#define X(field, text) rp_metrics_add(m, RP_METRIC_stream_##field, labels, s->streams.field);
	RP_DELIVER_COUNTERS(X)
#undef X
	rp_metrics_add(m, RP_METRIC_stream_open, labels, s->streams_info.open);
	rp_metrics_add(m, RP_METRIC_stream_on_fallback, labels, s->streams_info.fallback);
	rp_metrics_add(m, RP_METRIC_stream_queued_bytes, labels, s->streams_info.queued_bytes);
	rp_metrics_add(m, RP_METRIC_stream_buffer_bytes, labels, s->streams_info.buffer_bytes);
	rp_metrics_add(m, RP_METRIC_buffer_in_use, labels, s->buffers.in_use);
	rp_metrics_add(m, RP_METRIC_buffer_in_use_bytes, labels, s->buffers.in_use_bytes);
	rp_metrics_add(m, RP_METRIC_buffer_cached_bytes, labels, s->buffers.cached_bytes);
	rp_metrics_add(m, RP_METRIC_buffer_allocations, labels, s->buffers.allocations);
	rp_metrics_add(m, RP_METRIC_buffer_misses, labels, s->buffers.misses);
}

static void add_links(struct rp_metrics *m, unsigned shard, const char *labels,
	const struct rp_datapath_snapshot *s)
{
	const struct rp_link_counters *l = &s->links;

#define X(field, text) rp_metrics_add(m, RP_METRIC_link_##field, labels, l->field);
	RP_LINK_COUNTERS(X)
#undef X
	rp_metrics_add(m, RP_METRIC_link_setup, labels, l->time_to_up_ns);
	rp_metrics_add(m, RP_METRIC_link_bundles_up, labels, s->links_up);
	for (unsigned i = 0; i < RP_LINK_PATH_STATE_COUNT; i++) {
		char both[64];

		snprintf(both, sizeof(both), "shard=\"%u\",state=\"%s\"", shard, path_states[i]);
		rp_metrics_add(m, RP_METRIC_link_paths, both, s->link_paths[i]);
	}
	for (unsigned i = 0; i < RP_LINK_DOWN_COUNT; i++)
		add_reason(m, RP_METRIC_link_downs, shard, down_reasons[i], l->downs[i]);
	for (unsigned i = 0; i < RP_LINK_REFUSAL_COUNT; i++) {
		add_reason(m, RP_METRIC_link_handshakes_refused, shard, refusal_reasons[i],
			l->refused[i]);
		add_reason(m, RP_METRIC_link_dials_refused, shard, refusal_reasons[i],
			l->refused_out[i]);
	}
}

static void add_ktcp(struct rp_metrics *m, const char *labels, const struct rp_datapath_snapshot *s)
{
	struct rp_ktcp_counters k;

	memcpy(&k, s->ktcp, sizeof(k));
#define X(field, text) rp_metrics_add(m, RP_METRIC_ktcp_##field, labels, k.field);
	RP_KTCP_COUNTERS(X)
#undef X
}

static void add_tcp(struct rp_metrics *m, const char *labels, const struct rp_datapath_snapshot *s)
{
#define X(field, text) rp_metrics_add(m, RP_METRIC_tcp_##field, labels, s->tcp.field);
#include <net/tcp/tcp_counters.def>
#undef X
#define X(field, text) rp_metrics_add(m, RP_METRIC_net_##field, labels, s->net.field);
#include <net/ip/net_counters.def>
#undef X
	rp_metrics_add(m, RP_METRIC_tcp_connections, labels, s->tcp_usage.connections);
	rp_metrics_add(m, RP_METRIC_tcp_time_wait, labels, s->tcp_usage.time_wait);
}

void rp_metrics_shard(struct rp_metrics *m, unsigned shard, const struct rp_datapath_snapshot *s)
{
	char labels[32];

	snprintf(labels, sizeof(labels), "shard=\"%u\"", shard);
	add_loop(m, labels, &s->loop);
	add_datapath(m, labels, s);
	add_queue(m, labels, &s->queue);
	add_outcomes(m, shard, &s->queue.counters);
	if (shard == 0)
		rp_metrics_add(m, RP_METRIC_queue_memory_limit, "", s->queue.budget.limit_bytes);
	for (uint32_t i = 0; i < s->queue_count; i++)
		add_one_queue(m, shard, &s->queues[i]);
	rp_metrics_add(m, RP_METRIC_queue_details_omitted, labels, s->details_omitted);
	add_streams(m, labels, s);
	if (s->has_links)
		add_links(m, shard, labels, s);
	if (s->has_ktcp)
		add_ktcp(m, labels, s);
	if (s->has_tcp)
		add_tcp(m, labels, s);
}

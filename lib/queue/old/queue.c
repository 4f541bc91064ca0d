/* SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "trace_priv.h"

const char *rp_queue_counter_name(enum rp_queue_counter counter)
{
	static const char *const names[] = {
#define X(name, text) #name,
#include <queue/old/queue_counters.def>
#undef X
	};

	return (unsigned)counter < RP_QUEUE_COUNTER_COUNT ? names[counter] : "?";
}

struct rp_queue_counters queue_counters(const struct queue *q)
{
	return (struct rp_queue_counters){
#define X(name, text) .name = q->counters.name,
#define Y(name, text) .name = q->more ? q->more->counters.name : 0,
#include <queue/old/queue_counters.def>
#undef X
	};
}

const char *rp_queue_counter_text(enum rp_queue_counter counter)
{
	static const char *const texts[] = {
#define X(name, text) text,
#include <queue/old/queue_counters.def>
#undef X
	};

	return (unsigned)counter < RP_QUEUE_COUNTER_COUNT ? texts[counter] : "?";
}

#define DEFAULT(field, value) config->field = config->field ? config->field : (value)

static int config_defaults(struct rp_queue_config *config)
{
	if (config->pool)
		DEFAULT(reserve, config->pool->size / 16);
	DEFAULT(message_bytes_max, 1572864);
	DEFAULT(queue_depth_max, 65536);
	DEFAULT(queue_bytes_max, 256ull << 20);
	DEFAULT(queues_max, 1u << 20);
	DEFAULT(messages_max, 1u << 20);
	DEFAULT(consumers_max, 1u << 16);
	DEFAULT(holds_max, 1u << 18);
	DEFAULT(requests_max, 1u << 14);
	DEFAULT(producers_max, 1u << 16);
	DEFAULT(tails_max, 1u << 20);
	DEFAULT(prefetch_default, 256);
	DEFAULT(forward_window, 512);
	DEFAULT(resume_ns, RP_NS_PER_S);
	DEFAULT(idle_ns, 600 * RP_NS_PER_S);
	DEFAULT(accept_ns, 5 * RP_NS_PER_S);
	DEFAULT(dead_after_ns, 3 * RP_NS_PER_S);
	DEFAULT(retry_ns, RP_NS_PER_MS);
	DEFAULT(stay_ns, RP_NS_PER_MS);
	DEFAULT(pin_ns, 30 * RP_NS_PER_S);
	DEFAULT(output_credit, 256 << 10);
	DEFAULT(guard_ns, 3 * RP_NS_PER_S);
	DEFAULT(age_ns, RP_NS_PER_S);
	if (!config->node || !config->pool || config->forward_window > DEDUPE_WINDOW / 2)
		return -EINVAL;
	return 0;
}

struct rp_queues *rp_queue_create(
	const struct rp_queue_config *config, const struct rp_queue_ops *ops, void *ctx)
{
	struct rp_queue_config full = *config;
	struct rp_queues *qs;

	if (config_defaults(&full) < 0) {
		errno = EINVAL;
		return NULL;
	}
	qs = calloc(1, sizeof(*qs));
	if (!qs)
		return NULL;
	qs->config = full;
	queue_set_idle(qs, full.idle_ns);
	qs->ops = *ops;
	qs->ctx = ctx;
	qs->parted = true;
	qs->peer_deadline_ns = qs->witness_ns = qs->gate_ns = RP_NEVER;
	qs->witness_round = 1;
	rp_wheel_init(&qs->wheel, 0);
	rp_wheel_init(&qs->tail_wheel, 0);
	rp_wheel_init(&qs->session_wheel, 0);
	rp_wheel_init(&qs->look_wheel, 0);
	admit_init(qs);
	struct rp_list *lists[] = {&qs->work, &qs->later, &qs->awake, &qs->dormant, &qs->unclaimed,
		&qs->offers, &qs->foreign, &qs->requests, &qs->producers, &qs->retry, &qs->stalled,
		&qs->suspended, &qs->doubted, &qs->resuming, &qs->again, &qs->moves, &qs->pins,
		&qs->ended, &qs->copies, &qs->tells, &qs->rooms, &qs->all_dones, &qs->waits,
		&qs->ledgers, &qs->carrying};
	for (unsigned i = 0; i < RP_ARRAY_SIZE(lists); i++)
		rp_list_init(lists[i]);
	qs->traces = traces_new();
	if (!qs->traces || memory_init(qs) < 0) {
		rp_queue_destroy(qs);
		errno = ENOMEM;
		return NULL;
	}
	peer_get(qs, full.node)->state = RP_NODE_DOWN;
	return qs;
}

static void payloads_free(struct rp_list *list)
{
	struct rp_list *n;

	rp_list_foreach (n, list) {
		struct message *m = rp_list_entry(n, struct message, link);

		rte_pktmbuf_free(m->payload);
		m->payload = NULL;
		if (m->job)
			rte_pktmbuf_free(m->job->last);
	}
}

static void requests_free(struct rp_queues *qs)
{
	struct rp_list *n;

	rp_list_foreach (n, &qs->requests)
		rte_pktmbuf_free(rp_list_entry(n, struct request, timer)->with);
}

static void queue_payloads_free(struct queue *q)
{
	struct rp_list *n;

	for (unsigned k = 0; k < LANE_COUNT; k++) {
		struct rp_list *lane = lane_at(q, k);

		if (lane)
			payloads_free(lane);
	}
	payloads_free(&q->unsent);
	payloads_free(&q->sent);
	if (q->more) {
		payloads_free(&q->more->delayed);
		payloads_free(&q->more->ending);
		payloads_free(&q->more->pending);
	}
	rp_list_foreach (n, &q->consumers)
		payloads_free(&rp_list_entry(n, struct consumer, link)->bound);
}

void rp_queue_destroy(struct rp_queues *qs)
{
	struct rp_list *n;

	if (!qs)
		return;
	rp_list_foreach (n, &qs->awake)
		queue_payloads_free(rp_list_entry(n, struct queue, awake));
	rp_list_foreach (n, &qs->waits)
		rte_pktmbuf_free(rp_list_entry(n, struct gate_wait, link)->delivery.payload);
	if (qs->requests.next)
		requests_free(qs);
	memory_fini(qs);
	free(qs->traces);
	free(qs);
}

void rp_queue_set_wall_offset(struct rp_queues *qs, int64_t wall_minus_now_ns)
{
	qs->wall_offset_ns = wall_minus_now_ns;
}

void rp_queue_set_limits(struct rp_queues *qs, const struct rp_queue_limits *limits)
{
	qs->config.message_bytes_max = limits->message_bytes_max;
	qs->config.queue_depth_max = limits->queue_depth_max;
	qs->config.queue_bytes_max = limits->queue_bytes_max;
	qs->config.resume_ns = limits->resume_ns;
	queue_set_idle(qs, limits->idle_ns);
}

/* ---- insight ---- */

static void info_consumers(const struct rp_queues *qs, const struct queue *q,
	struct rp_queue_info *info, uint64_t now_ns)
{
	struct rp_list *n;

	rp_list_foreach (n, &q->consumers) {
		const struct consumer *c = rp_list_entry(n, struct consumer, link);

		if (c->host)
			info->consumers_local++;
		else if ((c->node || c->record_node) && !consumer_is_apart(qs, c))
			info->consumers_remote++;
		if (!rp_list_empty(&c->bound)) {
			const struct message *m =
				rp_list_entry(c->bound.next, struct message, link);

			info->in_flight_oldest_ns =
				RP_MAX(info->in_flight_oldest_ns, age_ns(m->bound_ns, now_ns));
		}
	}
}

static void info_fill(const struct rp_queues *qs, const struct queue *q, struct rp_queue_info *info,
	uint64_t now_ns)
{
	const struct message *oldest;

	*info = (struct rp_queue_info){
		.name = queue_name(q),
		.dispatcher = q->dispatcher,
		.epoch = q->epoch,
		.dispatching = q->own,
		.depth = q->depth,
		.delayed = q->more ? q->more->delayed_count : 0,
		.ending = q->more ? q->more->ending_count : 0,
		.in_flight = q->in_flight,
		.forwards = q->unsent_count + q->sent_count + q->pending,
		.bytes = q->bytes,
		.counters = queue_counters(q),
	};
	info->wait_max_ns = q->wait.max_ns;
	if (q->wait.count > 0) {
		info->wait_mean_ns = q->wait.sum_ns / q->wait.count;
		info->accept_mean_ns = q->accept.sum_ns / q->accept.count;
	}
	info->waiting = q->depth - q->in_flight - info->delayed - info->ending;
	oldest = lanes_oldest(q);
	if (oldest)
		info->waiting_oldest_ns = age_ns(oldest->since_ns, now_ns);
	info_consumers(qs, q, info, now_ns);
}

bool rp_queue_info(const struct rp_queues *qs, struct rp_span name, struct rp_queue_info *info,
	uint64_t now_ns)
{
	struct queue_more more;
	struct queue room;
	const struct queue *q = queue_peek(qs, name, &room, &more);

	if (q)
		info_fill(qs, q, info, now_ns);
	return q != NULL;
}

uint32_t rp_queue_slots(const struct rp_queues *qs)
{
	return qs->entries.fresh;
}

bool rp_queue_at(
	const struct rp_queues *qs, uint32_t slot, struct rp_queue_info *info, uint64_t now_ns)
{
	const struct queue_entry *e = slab_at(&qs->entries, slot);
	struct queue_more more;
	struct queue room;

	if (e)
		info_fill(qs, entry_peek(e, &room, &more), info, now_ns);
	return e != NULL;
}

bool rp_queue_next(
	const struct rp_queues *qs, uint32_t *cursor, struct rp_queue_info *info, uint64_t now_ns)
{
	while (*cursor < qs->entries.fresh) {
		if (rp_queue_at(qs, (*cursor)++, info, now_ns))
			return true;
	}
	return false;
}

void rp_queue_get_totals(const struct rp_queues *qs, struct rp_queue_totals *totals)
{
	*totals = (struct rp_queue_totals){
		.queues = qs->entries.used,
		.messages = qs->messages.used,
		.consumers = qs->consumers.used,
		.holds = qs->holds.used,
		.requests = qs->requests_slab.used,
		.producers = qs->producers_slab.used,
		.hosts = qs->hosts.used,
		.held = (uint32_t)(qs->counters.enqueued - counters_gone(&qs->counters)) +
			qs->handing + qs->pending,
		.handing = qs->handing,
		.dispatched = qs->own_count,
		.bytes = qs->bytes,
		.counters = qs->counters,
		.wait = qs->wait,
		.accept = qs->accept,
	};
}

/* SPDX-License-Identifier: Apache-2.0 */

/* The reports of the nodes, and the placement controller. See placement.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <base/util/rand.h>
#include <durable/placement/intent.h>
#include <durable/placement/placement.h>

#define REPORT_PREFIX RP_KV_HIDDEN_PREFIX "place/"
#define REPORT_PREFIX_END RP_KV_HIDDEN_PREFIX "place0"

/* A disk is slow if its writes take this long, and this many times as long as those of others. */
#define SLOW_US 16000u
#define SLOW_FACTOR 8u
/* If all disks become slow together, the other nodes' reports arrive within this time. */
#define SLOW_AFTER_NS (2500 * RP_NS_PER_MS)
/* A recovery must last for these times before the report shows the recovery. */
#define FAST_AFTER_NS (30 * RP_NS_PER_S)
#define SPACE_AFTER_NS (10 * RP_NS_PER_S)
#define FASTER_AFTER_NS (10 * RP_NS_PER_S)

/* A node that has returned stays awaited for this long, so that its sessions can open. */
#define RETURN_NS (3 * RP_NS_PER_S)
/* A run ends when this many of its latest moves have failed. */
#define FAILURES_MAX (4 * RP_PLACEMENT_MOVES_MAX)

static const struct rp_raft_machine *machine_of(const struct rp_placement *p)
{
	return rp_raft_machine(p->registry->raft);
}

static bool is_leader(const struct rp_placement *p)
{
	const struct rp_raft_status *status = rp_raft_status(p->registry->raft);

	return status->ready && status->leader == p->node;
}

void rp_placement_init(struct rp_placement *p, struct rp_durable_registry *registry, uint64_t node,
	const struct rp_placement_ops *ops, void *ctx)
{
	*p = (struct rp_placement){.registry = registry,
		.node = node,
		.ops = ops,
		.ctx = ctx,
		.faster_ns = RP_NEVER,
		.slow_ns = RP_NEVER,
		.full_ns = RP_NEVER};
}

/* ---- Reports ---- */

struct RP_PACKED report_key {
	char prefix[sizeof(REPORT_PREFIX) - 1];
	uint64_t node;
};

static struct rp_span key_of(struct report_key *key, uint64_t node)
{
	memcpy(key->prefix, REPORT_PREFIX, sizeof(key->prefix));
	key->node = node;
	return (struct rp_span){(const uint8_t *)key, sizeof(*key)};
}

/* Returns false, and a zeroed report, for a node that has none. */
static bool report_read(
	const struct rp_placement *p, uint64_t node, struct rp_placement_report *out)
{
	struct report_key key;
	struct rp_kv_record r;

	*out = (struct rp_placement_report){0};
	if (!rp_kv_record_get(machine_of(p)->kv, key_of(&key, node), &r) || r.deleted ||
		r.value.length < sizeof(*out))
		return false;
	memcpy(out, r.value.data, sizeof(*out));
	return true;
}

void rp_placement_add_vitals(struct rp_placement *p, const struct rp_durable_vitals *vitals)
{
	/* The shards share one disk, and a busy shard may only seem to write slowly. */
	if (vitals->write_us && (!p->vitals.write_us || vitals->write_us < p->vitals.write_us))
		p->vitals.write_us = vitals->write_us;
	p->vitals.is_full |= vitals->is_full;
}

/* Returns the upper median of the other nodes' write times, or 0 if none is known. */
static uint32_t others_write_us(const struct rp_placement *p, const struct rp_durable_settings *s)
{
	uint32_t sorted[RP_DURABLE_NODES_MAX], count = 0, at;
	struct rp_placement_report r;

	for (uint32_t i = 0; i < s->node_count; i++) {
		if (s->nodes[i] == p->node || !report_read(p, s->nodes[i], &r) || !r.write_us)
			continue;
		for (at = count++; at > 0 && sorted[at - 1] > r.write_us; at--)
			sorted[at] = sorted[at - 1];
		sorted[at] = r.write_us;
	}
	return count > 0 ? sorted[count / 2] : 0;
}

/* Returns true, and starts afresh, once a condition has held at every call for `for_ns`. */
static bool has_lasted(bool holds, uint64_t *since_ns, uint64_t for_ns, uint64_t now_ns)
{
	*since_ns = holds ? RP_MIN(*since_ns, now_ns) : RP_NEVER;
	if (!holds || now_ns - *since_ns < for_ns)
		return false;
	*since_ns = RP_NEVER;
	return true;
}

/* Only large and lasting differences change the report, since each change is a write to Raft. */
static void judge_disk(struct rp_placement *p, const struct rp_durable_settings *s, uint64_t now_ns)
{
	struct rp_placement_report *r = &p->report;
	bool was_slow = r->flags & RP_PLACE_SLOW, was_full = r->flags & RP_PLACE_FULL, is_slow;
	uint32_t write_us;

	/* Differences below this floor make no disk slow. An idle disk keeps its figure. */
	if (p->vitals.write_us)
		p->write_us = RP_MAX(p->vitals.write_us, SLOW_US / SLOW_FACTOR);
	write_us = p->write_us ?: r->write_us;
	if (write_us / 2 >= r->write_us ||
		has_lasted(write_us <= r->write_us / 2, &p->faster_ns, FASTER_AFTER_NS, now_ns))
		r->write_us = write_us;
	p->others_write_us = others_write_us(p, s);
	is_slow = p->others_write_us && write_us / (SLOW_FACTOR >> was_slow) >= p->others_write_us;
	if (has_lasted(is_slow != was_slow, &p->slow_ns, was_slow ? FAST_AFTER_NS : SLOW_AFTER_NS,
		    now_ns))
		r->flags ^= RP_PLACE_SLOW;
	if (has_lasted(p->vitals.is_full != was_full, &p->full_ns, was_full ? SPACE_AFTER_NS : 0,
		    now_ns))
		r->flags ^= RP_PLACE_FULL;
	p->vitals = (struct rp_durable_vitals){0};
}

static uint32_t hash_of(const char *name)
{
	return name[0] ? rp_queue_hash(name, strlen(name)) ?: 1 : 0;
}

static void report_self(struct rp_placement *p, const struct rp_placement_options *options,
	const struct rp_durable_settings *s, uint64_t now_ns)
{
	struct rp_placement_report stored;
	bool is_stored = report_read(p, p->node, &stored);
	struct report_key key;

	/* A restart does not make a disk faster. */
	if (!p->has_report)
		p->report = stored;
	p->has_report = true;
	p->report.rack = hash_of(options->rack);
	p->report.zone = hash_of(options->zone);
	judge_disk(p, s, now_ns);
	if (!is_stored || memcmp(&stored, &p->report, sizeof(stored)) != 0)
		rp_durable_registry_write(p->registry,
			&(struct rp_kv_system_op){.type = RP_KV_SYSTEM_PUT,
				.key = key_of(&key, p->node),
				.value = {(const uint8_t *)&p->report, sizeof(p->report)}},
			NULL);
}

static void delete_reports_of_removed_nodes(struct rp_placement *p)
{
	struct report_key key;
	const struct rp_span end = {(const uint8_t *)REPORT_PREFIX_END, sizeof(key.prefix)};
	struct rp_kv_record r = {.key = {(const uint8_t *)REPORT_PREFIX, sizeof(key.prefix)}};

	while (rp_kv_record_page(machine_of(p)->kv, r.key, true, end, &r, 1) == 1) {
		if (r.deleted || r.key.length != sizeof(key))
			continue;
		memcpy(&key, r.key.data, sizeof(key));
		if (!rp_raft_member_find(machine_of(p), key.node))
			rp_durable_registry_write(p->registry,
				&(struct rp_kv_system_op){
					.type = RP_KV_SYSTEM_DELETE, .key = r.key},
				NULL);
	}
}

/* Fills the nodes and their places, except RP_PLACE_AWAITED. */
static void read_places(const struct rp_placement *p, struct rp_durable_settings *s)
{
	struct rp_stop_intents intents;
	struct rp_placement_report r;

	rp_stop_intents_read(machine_of(p), &intents);
	rp_durable_registry_nodes(p->registry, s);
	for (uint32_t i = 0; i < s->node_count; i++) {
		report_read(p, s->nodes[i], &r);
		s->places[i].rack = r.rack;
		s->places[i].flags = r.flags & (RP_PLACE_SLOW | RP_PLACE_FULL);
		if (rp_stop_intents_find(&intents, s->nodes[i]))
			s->places[i].flags |= RP_PLACE_STOPPING;
	}
}

/* ---- Planned stops ---- */

/* Returns the entry of a node, or else the entry that has been out of use for longest. */
static struct rp_placement_stop *stop_of(struct rp_placement *p, uint64_t node)
{
	struct rp_placement_stop *oldest = p->stops;

	for (struct rp_placement_stop *s = p->stops; s < p->stops + RP_ARRAY_SIZE(p->stops); s++) {
		if (s->node == node)
			return s;
		if (s->seen_ns < oldest->seen_ns)
			oldest = s;
	}
	return oldest;
}

/* Sets RP_PLACE_AWAITED. The wait counts from the last time that the node was connected. */
static void await_stopped_nodes(
	struct rp_placement *p, struct rp_durable_settings *s, uint64_t wait_ns, uint64_t now_ns)
{
	for (uint32_t i = 0; i < s->node_count; i++) {
		struct rp_placement_stop *stop = stop_of(p, s->nodes[i]);

		if (s->places[i].flags & RP_PLACE_STOPPING) {
			if (stop->node != s->nodes[i] || now_ns - stop->seen_ns > RETURN_NS ||
				p->ops->reaches(p->ctx, s->nodes[i]))
				stop->since_ns = now_ns;
			stop->node = s->nodes[i];
			stop->seen_ns = now_ns;
		}
		if (stop->node == s->nodes[i] && now_ns - stop->seen_ns <= RETURN_NS &&
			now_ns - stop->since_ns < wait_ns)
			s->places[i].flags |= RP_PLACE_AWAITED;
	}
}

/* ---- The model ---- */

/* The planner's model, and where its queues are in the store. */
struct model {
	struct rp_durable_settings settings;
	struct rp_plan plan;
	struct model_source {
		struct rp_span name, record;
	} * sources;
	uint32_t available, moving;
};

static uint32_t index_of(const struct rp_durable_settings *s, uint64_t node)
{
	uint32_t i = 0;

	while (i < s->node_count && s->nodes[i] != node)
		i++;
	return i;
}

static void model_add_nodes(struct rp_placement *p, struct model *m)
{
	const struct rp_durable_settings *s = &m->settings;
	struct rp_placement_report r;

	read_places(p, &m->settings);
	m->plan.node_count = s->node_count;
	for (uint32_t i = 0; i < s->node_count; i++) {
		bool is_available =
			report_read(p, s->nodes[i], &r) && !s->places[i].flags &&
			(s->nodes[i] == p->node || p->ops->reaches(p->ctx, s->nodes[i]));

		m->plan.nodes[i] = (struct rp_plan_node){r.rack, r.zone, is_available};
		m->available |= (uint32_t)is_available << i;
	}
}

/* Adds a queue as the queue will be after the move that is in progress. */
static void model_add_queue(struct rp_placement *p, struct model *m, struct model_source source)
{
	const struct rp_durable_settings *s = &m->settings;
	struct rp_plan_queue *q = &m->plan.queues[m->plan.queue_count];
	struct rp_durable_record r;
	uint32_t from, to;

	if (!rp_durable_record_read(source.record, &r) ||
		index_of(s, r.dispatcher) == s->node_count)
		return;
	*q = (struct rp_plan_queue){.dispatcher = (uint8_t)index_of(s, r.dispatcher),
		.is_zoned = p->ops->is_zoned(p->ctx, source.name),
		.is_fixed = r.move.to || r.count < r.storage.min_copies ||
			    rp_durable_record_is_memory(&r)};
	q->members = 1u << q->dispatcher;
	for (unsigned i = 0; i < r.count; i++) {
		if (index_of(s, r.copy_set[i].node) < s->node_count)
			q->members |= 1u << index_of(s, r.copy_set[i].node);
	}
	q->lacks_copies = __builtin_popcount(q->members) != r.storage.copies;
	from = index_of(s, r.move.from);
	to = index_of(s, r.move.to);
	/* A move that waits for an absent node does not hold up other moves. */
	if (from < s->node_count && to < s->node_count &&
		!((q->members | 1u << to) & ~m->available)) {
		m->moving++;
		rp_plan_apply(&m->plan,
			&(struct rp_plan_move){m->plan.queue_count, (uint8_t)from, (uint8_t)to});
	}
	m->sources[m->plan.queue_count++] = source;
}

static void model_load(struct rp_placement *p, struct model *m)
{
	struct model_source source = {0};
	size_t capacity = 0;

	*m = (struct model){.plan.first = p->first};
	model_add_nodes(p, m);
	while (rp_durable_registry_walk(p->registry, &source.name, &source.record)) {
		if (m->plan.queue_count == capacity) {
			capacity = RP_MAX(2 * capacity, (size_t)64);
			m->plan.queues =
				realloc(m->plan.queues, capacity * sizeof(*m->plan.queues));
			m->sources = realloc(m->sources, capacity * sizeof(*m->sources));
			RP_ASSERT(m->plan.queues && m->sources);
		}
		model_add_queue(p, m, source);
	}
	rp_plan_start(&m->plan);
}

static void model_free(struct model *m)
{
	free(m->plan.queues);
	free(m->sources);
}

static struct rp_placement_move describe(const struct model *m, const struct rp_plan_move *move)
{
	const struct rp_plan_queue *q = &m->plan.queues[move->queue];

	return (struct rp_placement_move){.queue = m->sources[move->queue].name,
		.move = {m->settings.nodes[move->from], m->settings.nodes[move->to]},
		.moves_dispatcher = move->from == q->dispatcher,
		.moves_copy = !(q->members >> move->to & 1),
		.reason = move->reason};
}

void rp_placement_plan(
	struct rp_placement *p, void (*fn)(void *ctx, const struct rp_placement_move *), void *ctx)
{
	struct rp_plan_move move;
	struct model m;

	model_load(p, &m);
	while (rp_plan_next(&m.plan, &move)) {
		const struct rp_placement_move described = describe(&m, &move);

		fn(ctx, &described);
		rp_plan_apply(&m.plan, &move);
	}
	model_free(&m);
}

uint32_t rp_placement_count_shared_racks(struct rp_placement *p, struct rp_span *example)
{
	struct rp_plan_move move;
	uint32_t count = 0;
	struct model m;

	model_load(p, &m);
	while (rp_plan_next(&m.plan, &move) && move.reason == RP_PLAN_RACKS)
		rp_plan_apply(&m.plan, &move);
	for (uint32_t i = 0; i < m.plan.queue_count; i++) {
		const struct rp_plan_queue *q = &m.plan.queues[i];

		if (m.settings.nodes[q->dispatcher] == p->node &&
			rp_plan_shared_racks(&m.plan, q) > 0 && count++ == 0)
			*example = m.sources[i].name;
	}
	model_free(&m);
	return count;
}

static void count_copies(struct rp_placement *p, struct rp_durable_settings *s)
{
	struct model m;

	if (p->counted_changes != p->registry->changes || p->counted.node_count != s->node_count ||
		memcmp(p->counted.nodes, s->nodes, s->node_count * sizeof(s->nodes[0])) != 0) {
		model_load(p, &m);
		p->counted = m.settings;
		p->counted_changes = p->registry->changes;
		for (uint32_t i = 0; i < s->node_count; i++)
			p->counted.loads[i] = m.plan.nodes[i].copies;
		model_free(&m);
	}
	memcpy(s->loads, p->counted.loads, sizeof(s->loads));
}

/* ---- The controller ---- */

static const struct rp_placement_attempt *attempt_find(
	const struct rp_placement *p, const struct rp_durable_record *r)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(p->attempts); i++) {
		if (p->attempts[i].uid == r->uid &&
			memcmp(&p->attempts[i].move, &r->move, sizeof(r->move)) == 0)
			return &p->attempts[i];
	}
	return NULL;
}

/* Proposes a record with the move, possibly once more. Returns false if the move has failed. */
static bool start_move(
	struct rp_placement *p, const struct model *m, const struct rp_plan_move *move)
{
	const struct rp_placement_move d = describe(m, move);
	const struct rp_placement_attempt *earlier;
	struct rp_durable_record r;
	struct rp_durable_mail *swap;
	uint64_t expected;

	rp_durable_record_read(m->sources[move->queue].record, &r);
	expected = r.version;
	r.move = d.move;
	earlier = attempt_find(p, &r);
	if (earlier && earlier->version != expected)
		return false;
	if (!earlier) {
		p->attempts[p->moves_started++ % RP_ARRAY_SIZE(p->attempts)] =
			(struct rp_placement_attempt){r.uid, expected, r.move};
		RP_LOG(RP_LOG_QUEUE, RP_LOG_INFO, "queue %.*s: moving %s from node %s to node %s",
			(int)d.queue.length, d.queue.data,
			d.moves_dispatcher ? "the dispatcher" : "a copy", RP_NODE_TEXT(d.move.from),
			RP_NODE_TEXT(d.move.to));
	}
	/* At most one successor of a version is ever stored, so the successor may depend on it. */
	r.version = rp_rand_u64(&(struct rp_rand){expected}) | 2;
	swap = rp_durable_swap_mail(d.queue, expected, &r);
	rp_durable_registry_propose(p->registry, swap, NULL);
	free(swap);
	return true;
}

/* Starts the next moves of a run, and ends a run that has no move left. */
static void continue_run(struct rp_placement *p)
{
	struct rp_plan_move move;
	unsigned failures = 0;
	struct model m;

	model_load(p, &m);
	while (m.moving < RP_PLACEMENT_MOVES_MAX && failures < FAILURES_MAX &&
		rp_plan_next(&m.plan, &move)) {
		if (start_move(p, &m, &move)) {
			rp_plan_apply(&m.plan, &move);
			m.moving++;
		} else {
			failures++;
		}
		m.plan.queues[move.queue].is_fixed = true;
	}
	p->available = m.available;
	p->is_running = m.moving > 0 && failures < FAILURES_MAX;
	if (!p->is_running && failures > 0) {
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"placement: %u moves have failed, so the queues stay unevenly spread until the next run; see `ringpostctl copies`, and check that the nodes reach each other and have space for the copies",
			failures);
		/* The next run tries other queues first. */
		p->first = move.queue + 1;
	}
	model_free(&m);
}

void rp_placement_rebalance(struct rp_placement *p)
{
	memset(p->attempts, 0, sizeof(p->attempts));
	continue_run(p);
}

/* A run starts only after a whole pause in which no node has come, gone or been awaited. */
static void control(struct rp_placement *p, const struct rp_durable_settings *s, uint64_t pause_ns,
	uint64_t now_ns)
{
	bool is_awaiting = false;
	struct model m = {0};

	if (is_leader(p)) {
		delete_reports_of_removed_nodes(p);
		model_add_nodes(p, &m);
	}
	for (uint32_t i = 0; i < s->node_count; i++)
		is_awaiting |= (s->places[i].flags & RP_PLACE_AWAITED) != 0;
	if (p->is_running || is_awaiting || !m.available || m.available != p->available)
		p->waiting_ns = now_ns;
	if (!is_leader(p) || (p->available & ~m.available))
		p->is_running = false;
	p->available = m.available;
	if (p->is_running) {
		continue_run(p);
	} else if (pause_ns && now_ns - p->waiting_ns >= pause_ns) {
		p->waiting_ns = now_ns;
		rp_placement_rebalance(p);
	}
}

void rp_placement_tick(struct rp_placement *p, const struct rp_placement_options *options,
	struct rp_durable_settings *settings, uint64_t now_ns)
{
	const struct rp_raft_status *status = rp_raft_status(p->registry->raft);

	settings->has_leader = status->leader != 0;
	read_places(p, settings);
	await_stopped_nodes(p, settings, options->stop_wait_ns, now_ns);
	count_copies(p, settings);
	if (status->ready)
		report_self(p, options, settings, now_ns);
	control(p, settings, options->rebalance_ns, now_ns);
}

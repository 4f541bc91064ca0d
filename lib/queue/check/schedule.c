/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The invariants of a state's messages, consumers, pools, ready lists and groups.
 */

#include <queue/backlog/match.h>
#include <queue/backlog/reservation.h>
#include <queue/check/check_priv.h>
#include <queue/consumer/lingering.h>
#include <queue/order/affinity.h>
#include <queue/order/affinity_index.h>
#include <queue/order/group_depth.h>
#include <queue/order/overtaken.h>
#include <queue/order/share.h>

#define ONE_PLACE "every message is in exactly one place"

static const struct key_head *list_key(const struct ready_list *l)
{
	return (const struct key_head *)l->keyed.key.data;
}

/* Returns the number of filters that accept a list's messages. The list for the log has no key. */
static uint32_t filter_count_of(const struct ready_list *l)
{
	return list_key(l) ? list_key(l)->filter_count : 0;
}

static const struct filter *filter_at(const struct ready_list *l, uint32_t i)
{
	return ((const struct filter *const *)(list_key(l) + 1))[i];
}

/* Works as log_find(), but leaves the log's hint alone. */
static const struct log_desc *find_desc(const struct state *s, uint64_t id)
{
	struct log copy = s->backlog.log;
	struct log_ref r;

	return log_find(&copy, id, &r) ? log_desc(&r) : NULL;
}

/* ---- The inventory ---- */

/* Adds an object with a key. An object that is not hidden must be in the shard's table. */
static void add_keyed(struct check *c, const struct keyed *k, size_t size, bool is_hidden)
{
	check_add_block(c, k, size + k->key.length);
	if (is_hidden)
		return;
	CHECK(c, check_is_in_map(&c->qs->keyed, &k->by_key),
		"a filter, pool, list or group can be found by its key");
	c->found.keyed++;
}

typedef void hook_visitor(struct check *c, const struct trie_hook *hook);

/* Adds the nodes of a trie from `t` down, and visits their hooks unless `visit` is NULL. */
static void add_trie(struct check *c, const struct trie *t, hook_visitor *visit)
{
	const struct rp_list *lists[2];
	uint64_t hooks = 0;

	if (!t)
		return;
	lists[0] = &t->exact;
	lists[1] = &t->open;
	check_add_block(c, t, sizeof(*t) + t->end);
	for (size_t i = 0; i < RP_ARRAY_SIZE(lists); i++) {
		foreach_checked (hook, c, lists[i], struct trie_hook, link) {
			hooks++;
			if (visit)
				visit(c, hook);
		}
	}
	CHECK_EQUAL(c, "a node of a trie counts its hooks", t->hook_count, hooks);
	add_trie(c, t->star, visit);
	for (const struct trie *child = t->child; child; child = child->sibling)
		add_trie(c, child, visit);
}

static bool pool_is_retired(const struct pool *p)
{
	return rp_list_empty(&p->sibling);
}

static void add_pool(struct check *c, const struct pool *p)
{
	tally_add(c, p, TALLY_POOL);
	add_keyed(c, &p->keyed, sizeof(*p), pool_is_retired(p));
	check_add_vector(c, &p->hooks);
}

/* Adds the pools of a filter, or with NULL the pools without a filter. */
static void add_pool_set(struct check *c, const struct pool_set *set, const struct filter *f)
{
	add_trie(c, set->caps, /* visit= */ NULL);
	foreach_checked (p, c, &set->all, struct pool, sibling) {
		CHECK(c, p->filter == f, "a pool is in the set of its filter");
		add_pool(c, p);
	}
}

/* Adds a filter when the walk first meets it. A filter without pools is only in ready lists. */
static void add_filter(struct check *c, const struct filter *f)
{
	bool has_pools = !rp_list_empty(&f->pools.all);
	const struct memory *previous;

	if (tally_find(c, f, TALLY_FILTER))
		return;
	tally_add(c, f, TALLY_FILTER)->references = has_pools ? 1 : 0;
	previous = check_charge_to(c, &c->queue->roles->client_memory);
	add_keyed(c, &f->keyed, sizeof(*f), !has_pools);
	check_add_vector(c, &f->hooks);
	add_pool_set(c, &f->pools, f);
	check_charge_to(c, previous);
}

static void add_hooked_filter(struct check *c, const struct trie_hook *hook)
{
	add_filter(c, hook->owner);
}

static void add_pools(struct check *c, const struct state *s)
{
	add_pool_set(c, &s->pools.unfiltered, NULL);
	add_trie(c, s->pools.filters, add_hooked_filter);
	/* A retired pool stays woken until it has lost its edges. */
	foreach_checked (p, c, &s->pools.woken, struct pool, work) {
		if (pool_is_retired(p))
			add_pool(c, p);
	}
}

/* Adds the ready lists, their edges and the filters that they refer to, and checks the counts. */
static void add_lists(struct check *c, const struct state *s)
{
	uint64_t edges = 0, references = 0;

	foreach_checked (l, c, &s->ready.all, struct ready_list, link) {
		tally_add(c, l, TALLY_LIST);
		if (l != &s->ready.log)
			add_keyed(c, &l->keyed, sizeof(*l), /* is_hidden= */ false);
		check_add_vector(c, &l->ids);
		edges += check_list(c, &l->active, "active edges");
		edges += check_list(c, &l->inactive, "inactive edges");
		for (uint32_t i = 0; i < filter_count_of(l); i++) {
			add_filter(c, filter_at(l, i));
			tally_of(c, filter_at(l, i), TALLY_FILTER)->references++;
			references++;
		}
	}
	CHECK_EQUAL(c, "a state counts its edges", s->ready.edge_count, edges);
	CHECK_EQUAL(
		c, "a state counts the filters of its lists", s->ready.reference_count, references);
	c->memory_bytes += edges * memory_block_bytes(sizeof(struct edge));
}

static void add_consumer_groups(struct check *c, const struct state *s)
{
	foreach_checked (g, c, &s->groups, struct consumer_group, link) {
		tally_add(c, g, TALLY_CONSUMER_GROUP);
		add_keyed(c, &g->keyed, sizeof(*g), /* is_hidden= */ false);
		check_add_vector(c, &g->settings_data);
	}
}

/* Adds the message groups, which are listed by their size. */
static void add_message_groups(struct check *c, const struct state *s)
{
	const struct message_groups *all = s->message_groups;
	uint64_t count = 0;

	if (!all)
		return;
	check_add_block(c, all, sizeof(*all));
	for (size_t i = 0; i < RP_ARRAY_SIZE(all->by_size); i++) {
		foreach_checked (g, c, &all->by_size[i], struct message_group, by_size) {
			CHECK(c, check_is_in_map(&all->by_digest, &g->by_digest),
				"a message group can be found by its digest");
			tally_add(c, g, TALLY_MESSAGE_GROUP);
			check_add_block(c, g, sizeof(*g));
			check_add_block(c, g->name, g->name_bytes);
			count++;
		}
	}
	CHECK_EQUAL(c, "a state counts its message groups", all->by_digest.count, count);
}

/*
 * Adds a run. A run with `replay_bytes` is written, and is kept only to be resent after a resume.
 */
static void add_run(struct check *c, const struct run *run)
{
	size_t data_bytes = run->data_bytes;

	tally_add(c, run, TALLY_RUN);
	if (run->is_shared) {
		const struct shared_batch *shared = shared_batch_of(run);

		/* The run's own data ends with the reference to the buffer that has the batch. */
		c->memory_bytes += shared->buffer->size;
		data_bytes = (size_t)((const uint8_t *)(shared + 1) - run->data);
	}
	check_add_block(c, run, sizeof(*run) + data_bytes);
	if (run->replay_bytes > 0) {
		c->found.replay_runs++;
		c->found.replay_bytes += run->replay_bytes;
	}
}

static bool consumer_is_connected(const struct consumer *consumer)
{
	return consumer->state == CONSUMER_ACTIVE || consumer->state == CONSUMER_BLOCKED;
}

/*
 * Adds a consumer and its runs, and counts the consumer in the shard's totals that fit its state.
 */
static void add_consumer(struct check *c, const struct consumer *consumer)
{
	tally_add(c, consumer, TALLY_CONSUMER);
	check_add_block(c, consumer, sizeof(*consumer));
	check_add_vector(c, &consumer->settings_data);
	check_add_vector(c, &consumer->lingering);
	check_add_timer(c, &consumer->timer);
	check_add_timer(c, &consumer->health.timer);
	c->found.unacked += consumer->unacked;
	if (consumer->state != CONSUMER_CLOSED)
		c->found.consumers++;
	if (consumer_is_connected(consumer))
		c->found.attached_consumers++;
	foreach_checked (run, c, &consumer->runs, struct run, link)
		add_run(c, run);
}

/* Adds all consumers, and the runs of chunks that belong to no consumer. */
static void add_consumers(struct check *c, const struct state *s)
{
	foreach_checked (consumer, c, &s->consumers.all, struct consumer, link)
		add_consumer(c, consumer);
	/* A closed consumer is only on this list. The other consumers have been added above. */
	foreach_checked (consumer, c, &s->consumers.leaving, struct consumer, in_line) {
		if (consumer->state == CONSUMER_CLOSED)
			add_consumer(c, consumer);
	}
	foreach_checked (run, c, &s->replies.unrouted, struct run, link)
		add_run(c, run);
	foreach_checked (run, c, &s->replies.returned, struct run, link)
		add_run(c, run);
}

static void add_affinity(struct check *c, const struct affinity *a)
{
	uint64_t count = check_list(c, &a->keys, "affinity keys");

	CHECK_EQUAL(c, "the table of affinity keys has the listed keys", a->by_hash.count, count);
	check_add_block(c, a, sizeof(*a));
	c->memory_bytes += count * memory_block_bytes(sizeof(struct affinity_key));
	c->found.affinity_keys += count;
}

/* Adds the accounts of a state, and compares their number with the counters. */
static void add_shares(struct check *c, const struct shares *shares)
{
	const char *invariant = "a state counts its accounts";
	const struct rp_list *lists[] = {&shares->busy, &shares->idle};
	uint64_t count = 0, named = 0;

	check_add_block(c, shares, sizeof(*shares));
	for (size_t i = 0; i < RP_ARRAY_SIZE(lists); i++) {
		foreach_checked (account, c, lists[i], struct share_account, link) {
			CHECK(c, check_is_in_map(&shares->by_list, &account->by_list),
				"an account can be found by its list");
			tally_add(c, account, TALLY_ACCOUNT);
			check_add_block(c, account, sizeof(*account));
			count++;
			if (account->is_named)
				named++;
		}
	}
	CHECK_EQUAL(c, invariant, shares->by_list.count, count);
	CHECK_EQUAL(c, invariant, shares->named_count, named);
	CHECK_EQUAL(
		c, invariant, shares->idle_count, check_list(c, &shares->idle, "idle accounts"));
}

static void add_affinity_index(struct check *c, const struct affinity_index *index)
{
	check_add_block(c, index, sizeof(*index));
	c->memory_bytes += index->by_id.count * memory_block_bytes(sizeof(struct affinity_job));
}

/* Adds the lines that have overtaken jobs, and checks the order of their marks. */
static void add_overtaken(struct check *c, const struct overtaken *overtaken)
{
	check_add_block(c, overtaken, sizeof(*overtaken));
	CHECK_EQUAL(c, "the table of overtaken lines has the listed lines",
		overtaken->by_line.count, check_list(c, &overtaken->lines, "overtaken lines"));
	foreach_checked (line, c, &overtaken->lines, struct overtaken_line, link) {
		check_add_block(c, line, sizeof(*line));
		for (uint32_t i = 1; i < line->mark_count; i++) {
			const struct overtaken_mark *earlier = &line->marks[i - 1];
			const struct overtaken_mark *later = &line->marks[i];

			CHECK(c,
				earlier->at_ns <= later->at_ns &&
					turn_before(earlier->end, later->end),
				"the marks of a line are sorted");
		}
	}
}

/* Adds the entries of a backlog, and counts its messages in the shard's totals. */
static void add_backlog(struct check *c, const struct backlog *b)
{
	foreach_checked (e, c, &b->entry_list, struct entry, all) {
		tally_add(c, e, TALLY_ENTRY);
		check_add_block(c, e, sizeof(*e));
		check_add_vector(c, &e->rejectors);
		check_add_vector(c, &e->reason);
		check_add_timer(c, &e->timer);
	}
	CHECK(c, b->reserved >= b->assigned, "the return of every unacked message is paid for");
	c->memory_bytes += (uint64_t)b->reserved * RESERVATION_BYTES;
	check_add_vector(c, &b->settled);
	check_add_vector(c, &b->delays);
	check_add_vector(c, &b->old_delays);
	check_add_vector(c, &b->expiries);
	c->found.messages += b->log.live - b->kept;
	c->found.message_bytes += b->log.bytes - b->kept_bytes;
}

static void add_group_depths(struct check *c, const struct group_depths *depths)
{
	check_add_block(c, depths, sizeof(*depths));
	foreach_checked (depth, c, &depths->all, struct group_depth, link) {
		CHECK(c, check_is_in_map(&depths->by_digest, &depth->by_digest),
			"a group's depth can be found by its digest");
		check_add_block(c, depth, sizeof(*depth));
	}
}

void schedule_inventory(struct check *c, const struct state *s)
{
	add_backlog(c, &s->backlog);
	check_charge_to(c, s->client_memory);
	add_consumers(c, s);
	add_pools(c, s);
	add_consumer_groups(c, s);
	check_charge_to(c, s->memory);
	check_add_block(c, s->pass, sizeof(*s->pass));
	add_lists(c, s);
	add_message_groups(c, s);
	if (s->group_depths)
		add_group_depths(c, s->group_depths);
	if (s->affinity)
		add_affinity(c, s->affinity);
	if (s->affinity_index)
		add_affinity_index(c, s->affinity_index);
	if (s->overtaken)
		add_overtaken(c, s->overtaken);
	if (s->shares)
		add_shares(c, s->shares);
}

/* ---- Heaps ---- */

/* Returns the ready list that a live message says it is on, or NULL. */
static const struct ready_list *list_of_desc(struct check *c, const struct log_desc *desc)
{
	if (desc->state == DESC_READY)
		return desc->owner;
	if (desc->state != DESC_ENTRY)
		return NULL;
	tally_of(c, desc->owner, TALLY_ENTRY);
	return ((const struct entry *)desc->owner)->list;
}

/* Notes that a list has the id of a message, unless the id is stale or repeated. */
static void note_listed(
	struct check *c, const struct state *s, const struct ready_list *l, uint64_t id)
{
	const struct log_desc *desc = find_desc(s, id);

	if (desc && list_of_desc(c, desc) == l && !tally_find(c, desc, TALLY_LISTED_DESC))
		tally_add(c, desc, TALLY_LISTED_DESC);
}

/* Checks the order of a ready list's heap of ids, and notes its messages for check_listed(). */
static void check_id_heap(struct check *c, const struct state *s, const struct ready_list *l)
{
	const uint64_t *ids = (const uint64_t *)l->ids.data;
	size_t count = l->ids.length / sizeof(*ids);

	/* A list that has never had two messages keeps the only id in its rank. */
	if (count == 0 && l->count > 0)
		note_listed(c, s, l, l->rank.id);
	for (size_t i = 0; i < count; i++) {
		CHECK(c, i == 0 || ids[(i - 1) / 2] <= ids[i],
			"the ids of a ready list form a heap: position %zu", i);
		note_listed(c, s, l, ids[i]);
	}
}

/* Notes the messages that a vector of struct delay will wake in time. Items may be stale. */
static void note_delays(struct check *c, const struct state *s, const struct vector *delays)
{
	const struct delay *items = (const struct delay *)delays->data;

	for (size_t i = 0; i < delays->length / sizeof(*items); i++) {
		const struct log_desc *desc = find_desc(s, items[i].id);

		if (!desc || desc->state != DESC_DELAYED || items[i].at_ns > desc->until_ns)
			continue;
		if (!tally_find(c, desc, TALLY_DELAYED_DESC))
			tally_add(c, desc, TALLY_DELAYED_DESC);
	}
}

/*
 * Checks the order of the heap of delays, and notes the messages that the heap will wake in time.
 * check_message() requires that note of every delayed message.
 */
static void check_delay_heap(struct check *c, const struct state *s)
{
	const struct delay *heap = (const struct delay *)s->backlog.delays.data;
	size_t count = s->backlog.delays.length / sizeof(*heap);

	for (size_t i = 1; i < count; i++)
		CHECK(c, heap[(i - 1) / 2].at_ns <= heap[i].at_ns,
			"the delays form a heap: position %zu", i);
	note_delays(c, s, &s->backlog.delays);
	note_delays(c, s, &s->backlog.old_delays);
}

/* ---- Messages ---- */

/* The messages of a log, as its descriptors and entries describe them. */
struct message_counts {
	uint64_t orphans;
	uint64_t descs[DESC_SETTLED], entries[ENTRY_STATE_COUNT];
	uint64_t scheduled, jobs, first_jobs, discarding_bytes, awaiting_call, seeking_group;
};

static void check_listed(struct check *c, const struct log_ref *r, const struct ready_list *l)
{
	tally_of(c, l, TALLY_LIST)->messages++;
	CHECK(c, tally_find(c, log_desc(r), TALLY_LISTED_DESC),
		ONE_PLACE ": the ready list of message %" PRIu64 " lacks its id", log_id(r));
	CHECK(c, l->rank.id <= log_id(r),
		"the rank of a list is never behind a message: %" PRIu64 " and %" PRIu64,
		l->rank.id, log_id(r));
}

/*
 * Checks that the unacked message `id` lies in a run of one of the state's consumers, and counts
 * it.
 */
static void check_assigned(
	struct check *c, const struct state *s, uint64_t id, const struct run *run)
{
	struct tally *t = tally_find(c, run, TALLY_RUN);

	CHECK(c, t && run->consumer && run->consumer->owner == s,
		ONE_PLACE ": no consumer has the unacked message %" PRIu64, id);
	CHECK(c, run_has_messages(run) && id - run->first_id < run->count,
		ONE_PLACE ": message %" PRIu64 " is outside its run", id);
	t->messages++;
}

/* Checks that something will take a message out of a state in which no consumer can get it. */
static void check_entry_has_future(
	struct check *c, const struct entry *e, struct message_counts *counts)
{
	bool has_timer = rp_wheel_armed(&e->timer.node), is_linked;

	if (e->state == ENTRY_READY)
		return;
	/* `link` puts a delayed entry on backlog.seeking_group, and others on .calls_due. */
	is_linked = !rp_list_empty(&e->link);
	if (e->state == ENTRY_DELAYED) {
		/* A merging state lets its timers lapse, because its messages are leaving. */
		CHECK(c, has_timer || e->owner->phase == PHASE_MERGING,
			ONE_PLACE ": the delayed message %" PRIu64 " has no timer", e->id);
		if (is_linked)
			counts->seeking_group++;
	}
	/*
	 * These two states end with the result of a call to another queue. The call is due, is
	 * open, or will be repeated by the timer.
	 */
	if (e->state != ENTRY_FENCING && e->state != ENTRY_DISCARDING)
		return;
	if (is_linked)
		counts->awaiting_call++;
	else if (e->call)
		CHECK(c, rp_hmap_find(&c->qs->calls, e->call),
			ONE_PLACE ": the call about message %" PRIu64 " is gone", e->id);
	else
		CHECK(c, has_timer,
			ONE_PLACE ": message %" PRIu64 " has neither a call nor a timer", e->id);
}

/*
 * Counts an entry in the tallies of its message group, and of the consumer group that it waits for.
 */
static void count_for_groups(struct check *c, const struct entry *e)
{
	if (e->message_group) {
		struct tally *t = tally_of(c, e->message_group, TALLY_MESSAGE_GROUP);

		t->references++;
		if (e->state == ENTRY_ASSIGNED || entry_is_orphan(e))
			t->unacked++;
		if (e->is_retrying)
			t->returned++;
	}
	if (entry_group(e)) {
		CHECK(c, e->state == ENTRY_READY || e->state == ENTRY_DELAYED,
			"a message that has returned to a group is ready or delayed: message %" PRIu64,
			e->id);
		tally_of(c, e->group, TALLY_CONSUMER_GROUP)->returned++;
	}
}

/*
 * Checks that a message and its entry refer to each other. Exactly the ready entries must be on a
 * ready list, and exactly the unacked entries in a run. Counts the entry for check_backlog().
 */
static void check_entry(struct check *c, const struct state *s, const struct log_ref *r,
	struct message_counts *counts)
{
	const struct entry *e = log_desc(r)->owner;
	uint64_t id = log_id(r);

	CHECK(c, tally_find(c, e, TALLY_ENTRY) && e->owner == s && e->id == id,
		ONE_PLACE ": message %" PRIu64 " has lost its entry", id);
	CHECK(c,
		(e->list != NULL) == (e->state == ENTRY_READY) &&
			(e->run != NULL) == (e->state == ENTRY_ASSIGNED),
		ONE_PLACE ": message %" PRIu64 " in state %d has the list %p and the run %p", id,
		e->state, (void *)e->list, (void *)e->run);
	counts->entries[e->state]++;
	if (e->list) {
		check_listed(c, r, e->list);
		CHECK(c, e->list->has_suspects == entry_is_suspect(e),
			"suspects have lists of their own: message %" PRIu64, id);
		CHECK(c, check_is_in_tree(s->backlog.by_id, &e->by_id),
			"a ready entry is in the tree of ids: message %" PRIu64, id);
	}
	if (e->run)
		check_assigned(c, s, id, e->run);
	/* The tally of a consumer has its tasks in `unacked`, and its jobs in `messages`. */
	if (e->run && entry_task(e))
		tally_of(c, e->run->consumer, TALLY_CONSUMER)->unacked++;
	if (e->run && e->kind == ENTRY_JOB)
		tally_of(c, e->run->consumer, TALLY_CONSUMER)->messages++;
	if (e->state == ENTRY_DISCARDING)
		counts->discarding_bytes += log_size(r, 1);
	if (e->kind == ENTRY_JOB)
		counts->jobs++;
	if (e->is_indexed) {
		CHECK(c, check_is_in_map(&s->backlog.jobs_by_key, &e->by_key),
			"the first job of a key can be found: message %" PRIu64, id);
		counts->first_jobs++;
	}
	if (entry_is_orphan(e)) {
		CHECK(c,
			e->state == ENTRY_DELAYED &&
				check_is_in_tree(s->backlog.orphans, &e->by_worker),
			"an orphan is delayed, and its worker can find it: message %" PRIu64, id);
		counts->orphans++;
	}
	check_entry_has_future(c, e, counts);
	count_for_groups(c, e);
}

/*
 * Checks that a message is where its state says, and counts the message for the comparison with the
 * backlog's totals. Searches start at `head_id`, `delayed_id` and `parked_id`, and the search for
 * parked messages skips unmarked segments, so a message outside those bounds would never be found.
 */
static void check_message(struct check *c, const struct state *s, const struct log_ref *r,
	struct message_counts *counts)
{
	const char *bounded = "no search starts behind its first message";
	const struct log_desc *desc = log_desc(r);
	const struct backlog *b = &s->backlog;
	uint64_t id = log_id(r);

	counts->descs[desc->state]++;
	CHECK(c, !desc->has_wait || desc->state == DESC_ASSIGNED || desc->state == DESC_ENTRY,
		"only an entry or a run supplies a wait: message %" PRIu64, id);
	switch ((enum desc_state)desc->state) {
	case DESC_READY:
		CHECK(c, id >= b->head_id, "%s: message %" PRIu64 " is ready", bounded, id);
		if (desc->owner)
			check_listed(c, r, desc->owner);
		if (desc->owner && desc->is_scheduled)
			counts->scheduled++;
		break;
	case DESC_ASSIGNED:
		check_assigned(c, s, id, desc->owner);
		break;
	case DESC_DELAYED:
		CHECK(c, id >= b->delayed_id, "%s: message %" PRIu64 " is delayed", bounded, id);
		CHECK(c, tally_find(c, desc, TALLY_DELAYED_DESC),
			ONE_PLACE ": the delay heap lacks message %" PRIu64, id);
		break;
	case DESC_PARKED:
		CHECK(c, id >= b->parked_id && r->segment->is_marked,
			"%s: message %" PRIu64 " is parked", bounded, id);
		break;
	case DESC_ENTRY:
		check_entry(c, s, r, counts);
		break;
	case DESC_KEPT:
	case DESC_SETTLED:
		break;
	}
}

static bool entry_is_older(const struct tree_node *a, const struct tree_node *b)
{
	return RP_CONTAINER_OF(a, struct entry, by_id)->id <
	       RP_CONTAINER_OF(b, struct entry, by_id)->id;
}

/*
 * Checks every live message, and compares the backlog's counters and lists with what was found. A
 * durable queue may not have restored the messages from `restored_id` on, which count as ready.
 */
static void check_backlog(struct check *c, const struct state *s, uint64_t restored_id)
{
	const char *counted = "the backlog counts its messages";
	const char *listed = "an entry is on the lists that fit its state";
	const struct backlog *b = &s->backlog;
	struct message_counts counts = {0};

	for (uint32_t position = 0; position < b->log.count; position++) {
		struct log_ref r = {b->log.segments[position], position, /* index= */ 0};

		for (; r.index < r.segment->count; r.index++) {
			if (log_desc(&r)->state == DESC_SETTLED)
				continue;
			/* Until its restore, a descriptor has the state that an earlier dispatcher
			 * left. */
			if (log_id(&r) >= restored_id)
				counts.descs[DESC_READY]++;
			else
				check_message(c, s, &r, &counts);
		}
	}
	CHECK_EQUAL(c, counted, b->ready, counts.descs[DESC_READY]);
	CHECK_EQUAL(c, counted, b->assigned, counts.descs[DESC_ASSIGNED]);
	CHECK_EQUAL(c, counted, b->delayed, counts.descs[DESC_DELAYED]);
	CHECK_EQUAL(c, counted, b->kept, counts.descs[DESC_KEPT]);
	CHECK_EQUAL(c, counted, b->parked, counts.descs[DESC_PARKED]);
	for (unsigned state = 0; state < ENTRY_STATE_COUNT; state++)
		CHECK_EQUAL(c, counted, b->entries[state], counts.entries[state]);
	CHECK_EQUAL(c, counted, b->orphan_count, counts.orphans);
	CHECK_EQUAL(c, counted, b->job_count, counts.jobs);
	CHECK_EQUAL(c, counted, b->discarding_bytes, counts.discarding_bytes);
	CHECK_EQUAL(c, counted, s->ready.scheduled_count, counts.scheduled);
	CHECK_EQUAL(c, listed, check_list(c, &b->entry_list, "entries"), counts.descs[DESC_ENTRY]);
	CHECK_EQUAL(c, listed, check_tree(c, b->by_id, entry_is_older, "ready entries"),
		counts.entries[ENTRY_READY]);
	CHECK_EQUAL(c, listed, check_list(c, &b->calls_due, "calls_due"), counts.awaiting_call);
	CHECK_EQUAL(
		c, listed, check_list(c, &b->seeking_group, "seeking_group"), counts.seeking_group);
	CHECK_EQUAL(c, listed, b->jobs_by_key.count, counts.first_jobs);
}

/* ---- Consumers and pools ---- */

/* The consumers of a state, by the lists and counters that must have them. */
struct consumer_counts {
	uint64_t open, local, workers, active, with_credit, paused, in_trials;
	uint64_t unwritten_chunk_bytes;
};

/*
 * Checks that a consumer's runs are in order, and agree with the consumer's counters and with the
 * messages that check_backlog() has found in them. Counts the consumer for its consumer group.
 */
static void check_runs(
	struct check *c, const struct consumer *consumer, struct consumer_counts *counts)
{
	const char *invariant = "a consumer counts its runs";
	const struct run *cursors[] = {consumer->resend, consumer->timeout_cursor};
	uint64_t unacked = 0, responded = 0, unwritten = 0, next_event = 0;

	foreach_checked (run, c, &consumer->runs, struct run, link) {
		CHECK(c, run->consumer == consumer, "a run belongs to its consumer");
		CHECK(c, run->first_event >= next_event,
			"the runs of a consumer are in the order of events: %" PRIu64
			" is below %" PRIu64,
			run->first_event, next_event);
		if (!run_is_adopted(run))
			next_event = run_last_event(run) + 1;
		responded += run->has_responded;
		if (run->account)
			tally_of(c, run->account, TALLY_ACCOUNT)->unacked++;
		if (run_has_messages(run)) {
			CHECK_EQUAL(
				c, ONE_PLACE, run->unacked, tally_of(c, run, TALLY_RUN)->messages);
			CHECK(c, run->unacked > 0, "a run ends with its last unacked message");
			unacked += run->unacked;
		} else if (run->replay_bytes == 0) {
			/*
			 * The run has chunks or a revocation, and has not reached the client yet.
			 */
			unwritten++;
			if (run->kind == RUN_CHUNKS)
				counts->unwritten_chunk_bytes += run->data_bytes;
		}
	}
	CHECK(c, next_event <= consumer->next_event,
		"the runs of a consumer end before its next event");
	CHECK_EQUAL(c, invariant, consumer->unacked, unacked);
	CHECK_EQUAL(c, invariant, consumer->responded, responded);
	CHECK_EQUAL(c, invariant, consumer->tasks, tally_of(c, consumer, TALLY_CONSUMER)->unacked);
	CHECK_EQUAL(c, invariant, consumer->jobs, tally_of(c, consumer, TALLY_CONSUMER)->messages);
	CHECK_EQUAL(c, invariant, check_list(c, &consumer->unwritten, "unwritten"), unwritten);
	for (size_t i = 0; i < RP_ARRAY_SIZE(cursors); i++) {
		if (cursors[i])
			tally_of(c, cursors[i], TALLY_RUN);
	}
	if (consumer->group) {
		struct tally *t = tally_of(c, consumer->group, TALLY_CONSUMER_GROUP);

		t->references++;
		t->unacked += consumer->unacked;
	}
}

/* Checks that a consumer's kept slots add up, and that something will free them. */
static void check_kept_slots(struct check *c, const struct consumer *consumer)
{
	const struct kept_slots *kept = &consumer->kept;

	CHECK_EQUAL(c, "the kept slots add up", kept->count,
		(uint64_t)kept->busy + kept->revoked + kept->returned);
	CHECK(c, consumer->settings.exact_slots || kept->count == 0,
		"only a worker that reports has kept slots");
	CHECK(c, kept->marked <= kept->revoked && (kept->marked > 0) == (kept->revoked > 0),
		"the oldest unreported revocations are marked");
	CHECK(c, kept->revoked == 0 || kept->last_event < consumer->next_event,
		"a revocation that keeps a slot is an event of its consumer");
	CHECK(c, kept->returned == 0 || rp_wheel_armed(&consumer->timer.node),
		"a timer frees the slots of returned deliveries");
	CHECK(c, consumer->lingering.length <= LINGERING_MAX * sizeof(struct lingering_handler),
		"a worker's lingering handlers are bounded");
}

/*
 * Checks that a consumer that is not closed can be found, and will time out if it is disconnected.
 * Counts the consumer for its pool, and in `counts` for check_consumers().
 */
static void check_consumer(struct check *c, const struct state *s, const struct consumer *consumer,
	struct consumer_counts *counts)
{
	const char *invariant = "a consumer is in the tables that fit its state";

	CHECK(c, consumer->owner == s && consumer->state != CONSUMER_CLOSED, "%s: all consumers",
		invariant);
	CHECK(c, check_is_in_map(&s->consumers.by_uuid, &consumer->by_uuid), "%s: the uuids",
		invariant);
	if (consumer_is_connected(consumer))
		CHECK(c, check_is_in_map(&c->qs->consumers, &consumer->by_attach),
			"%s: the attach ids", invariant);
	else
		CHECK(c, rp_wheel_armed(&consumer->timer.node),
			"a disconnected consumer has a timer");
	tally_of(c, consumer->pool, TALLY_POOL)->references++;
	counts->open++;
	if (consumer->node == c->qs->config.node)
		counts->local++;
	if (!consumer->pool->pulls)
		counts->workers++;
	if (consumer->state == CONSUMER_ACTIVE)
		counts->active++;
	if (consumer->credit != CREDIT_NONE)
		counts->with_credit++;
	if (consumer->pause != PAUSE_NONE)
		counts->paused++;
	if (consumer->trial_role != TRIAL_NONE)
		counts->in_trials++;
	check_kept_slots(c, consumer);
	if (health_is_excluded(&consumer->health))
		CHECK(c, rp_wheel_armed(&consumer->health.timer.node),
			"an excluded worker has a timer");
	check_runs(c, consumer, counts);
}

/* What the pools of a team add up to. */
struct team_counts {
	uint32_t members[ROLE_COUNT];
	struct mean_sum means;
};

/* Checks that a pool counts its members by their health, and adds them to `team`. */
static void check_pool_health(struct check *c, const struct pool *p, struct team_counts *team)
{
	const char *invariant = "a pool counts its members by their health";
	struct pool_health counted = {0};

	foreach_checked (member, c, &p->members, struct consumer, in_pool) {
		const struct health *h = &member->health;

		CHECK_EQUAL(c, invariant, h->role, pool_role_of(member));
		team->members[h->role]++;
		if (h->role == ROLE_SOUND)
			counted.sound_count++;
		counted.means.sum_ns += h->times.mean_ns;
		if (h->times.count > 0)
			counted.means.count++;
	}
	CHECK_EQUAL(c, invariant, p->health.sound_count, counted.sound_count);
	CHECK_EQUAL(c, invariant, p->health.means.count, counted.means.count);
	CHECK_EQUAL(c, invariant, p->health.means.sum_ns, counted.means.sum_ns);
	team->means.count += counted.means.count;
	team->means.sum_ns += counted.means.sum_ns;
}

/* Checks that a team counts its members by their health. */
static void check_team(struct check *c, const struct pool_set *set)
{
	const char *invariant = "a team counts its members by their health";
	const struct team *team = &set->team;
	struct team_counts counted = {0};

	foreach_checked (p, c, &set->all, struct pool, sibling)
		check_pool_health(c, p, &counted);
	for (unsigned role = 0; role < ROLE_COUNT; role++)
		CHECK_EQUAL(c, invariant, team->members[role], counted.members[role]);
	CHECK_EQUAL(c, invariant, counted.members[ROLE_EXCLUDED],
		check_list(c, &team->held, "held") + check_list(c, &team->ejected, "ejected"));
	CHECK_EQUAL(c, invariant, team->means.count, counted.means.count);
	CHECK_EQUAL(c, invariant, team->means.sum_ns, counted.means.sum_ns);
}

/* The pools of a state. */
struct pool_counts {
	uint64_t pools, edges, with_credit;
};

/*
 * Checks a pool's list of members, and its lines of the members that can take a message, of which
 * there is one for each kind of credit. Adds the pool to `counts`.
 */
static void check_pool(struct check *c, const struct pool *p, struct pool_counts *counts)
{
	const char *invariant = "a consumer is on the lists of its pool that fit its credit";

	CHECK_EQUAL(c, invariant, check_list(c, &p->members, "members"),
		tally_of(c, p, TALLY_POOL)->references);
	for (unsigned credit = 0; credit < CREDIT_NONE; credit++) {
		foreach_checked (member, c, &p->with_credit[credit], struct consumer, in_line) {
			CHECK(c,
				member->pool == p && member->credit == credit &&
					member->state == CONSUMER_ACTIVE,
				"%s: the credit is %d and the state %d", invariant, member->credit,
				member->state);
			counts->with_credit++;
		}
	}
	if (rp_list_empty(&p->members) && !p->is_kept)
		CHECK(c, !rp_list_empty(&p->work), "a pool without members is about to be freed");
	check_tree(c, p->waiting.root, /* before= */ NULL, "waiting edges");
	counts->edges +=
		check_list(c, &p->edges, "edges") + check_list(c, &p->rejected, "rejected");
	if (!pool_is_retired(p))
		counts->pools++;
}

/* Checks the pools of the filters below a node of the trie. Several hooks may lead to a filter. */
static void check_filtered_pools(struct check *c, const struct trie *t, struct pool_counts *counts)
{
	const struct rp_list *lists[] = {&t->exact, &t->open};

	for (size_t i = 0; i < RP_ARRAY_SIZE(lists); i++) {
		foreach_checked (hook, c, lists[i], struct trie_hook, link) {
			const struct filter *f = hook->owner;
			bool is_first_hook = (const uint8_t *)hook == f->hooks.data;

			if (!is_first_hook)
				continue;
			foreach_checked (p, c, &f->pools.all, struct pool, sibling)
				check_pool(c, p, counts);
			check_team(c, &f->pools);
		}
	}
	if (t->star)
		check_filtered_pools(c, t->star, counts);
	for (const struct trie *child = t->child; child; child = child->sibling)
		check_filtered_pools(c, child, counts);
}

/*
 * Checks every pool: those without a filter, those with one, and the retired ones. Together they
 * must have all edges, and all the consumers that check_consumers() has found to have credit.
 */
static void check_pools(struct check *c, const struct state *s, uint64_t consumers_with_credit)
{
	struct pool_counts counts = {0};

	foreach_checked (p, c, &s->pools.unfiltered.all, struct pool, sibling)
		check_pool(c, p, &counts);
	check_team(c, &s->pools.unfiltered);
	if (s->pools.filters)
		check_filtered_pools(c, s->pools.filters, &counts);
	foreach_checked (p, c, &s->pools.woken, struct pool, work) {
		if (pool_is_retired(p))
			check_pool(c, p, &counts);
	}
	CHECK_EQUAL(c, "a state counts its pools", s->pools.count, counts.pools);
	CHECK_EQUAL(c, "every edge has a pool", s->ready.edge_count, counts.edges);
	CHECK_EQUAL(c, "a consumer with credit is in line at its pool", consumers_with_credit,
		counts.with_credit);
}

/* Checks the lists of the consumers that have a role in the trials, of which there are `count`. */
static void check_trials(struct check *c, const struct state *s, uint64_t count)
{
	const char *invariant = "a consumer is on the list for its role in the trials";
	uint64_t emptying = check_list(c, &s->trials.consumers[TRIAL_EMPTYING], "emptying");
	uint64_t listed = 0;

	for (unsigned role = 0; role < TRIAL_ROLE_COUNT; role++) {
		foreach_checked (
			member, c, &s->trials.consumers[role], struct consumer, in_trials) {
			CHECK_EQUAL(c, invariant, member->trial_role, role);
			if (role == TRIAL_RUNNING)
				CHECK(c, member->unacked > 0, "a trial ends with its suspect");
			listed++;
		}
	}
	CHECK_EQUAL(c, invariant, count, listed);
	CHECK(c, emptying <= 1, "at most one consumer is emptied for a trial");
	CHECK(c, emptying == 0 || s->trials.patience_ns > 0, "an emptying is reviewed");
}

/* Checks all consumers, compares the state's counters with the consumers, and then checks the
 * pools. */
static void check_consumers(struct check *c, const struct state *s)
{
	const char *invariant = "a state counts its consumers";
	const struct consumers *cs = &s->consumers;
	struct consumer_counts counts = {0};

	foreach_checked (consumer, c, &cs->all, struct consumer, link)
		check_consumer(c, s, consumer, &counts);
	/* A closed consumer keeps its runs until its messages have been released. */
	foreach_checked (consumer, c, &cs->leaving, struct consumer, in_line) {
		if (consumer->state == CONSUMER_CLOSED)
			check_runs(c, consumer, &counts);
	}
	foreach_checked (run, c, &s->replies.unrouted, struct run, link)
		counts.unwritten_chunk_bytes += run->data_bytes;
	foreach_checked (run, c, &s->replies.returned, struct run, link)
		counts.unwritten_chunk_bytes += run->data_bytes;
	CHECK_EQUAL(c, invariant, cs->by_uuid.count, counts.open);
	CHECK_EQUAL(c, invariant, cs->local, counts.local);
	CHECK_EQUAL(c, invariant, cs->workers, counts.workers);
	CHECK_EQUAL(c, invariant, cs->active, counts.active);
	CHECK_EQUAL(c, "a paused consumer is on a list that resumes it", counts.paused,
		check_list(c, &cs->congested, "congested") +
			check_list(c, &cs->resuming, "resuming"));
	CHECK_EQUAL(c, "a state counts its unwritten chunks", s->replies.unwritten_bytes,
		counts.unwritten_chunk_bytes);
	check_pools(c, s, counts.with_credit);
	check_trials(c, s, counts.in_trials);
}

/* ---- Ready lists and groups ---- */

static bool list_is_plain(const struct ready_list *l)
{
	return l->rank.level >= LEVEL_PLAIN && l->rank.level < LEVEL_RETURNED;
}

static void check_edges(struct check *c, const struct ready_list *l, const struct rp_list *edges)
{
	foreach_checked (edge, c, edges, struct edge, at_list) {
		CHECK(c, edge->list == l, "an edge belongs to its list");
		tally_of(c, edge->pool, TALLY_POOL);
		if (edge->rank.inserted)
			CHECK(c, check_is_in_tree(edge->pool->waiting.root, &edge->rank.node),
				"a waiting edge is in the tree of its pool");
	}
}

/* Checks a ready list, and adds its messages to the tallies of the list's filters and group. */
static void check_ready_list(struct check *c, const struct state *s, const struct ready_list *l)
{
	const struct ranks *ranks = l->starved ? &s->ready.starved : &s->ready.due;

	CHECK_EQUAL(c, "a ready list counts its messages", l->count,
		tally_of(c, l, TALLY_LIST)->messages);
	if (l->is_blocked)
		ranks = &s->ready.blocked;
	if (l->awaits_trial) {
		CHECK(c, l->has_suspects && l->count > 0, "only suspects await a trial");
		ranks = &s->ready.suspects;
	}
	if (l->rank.inserted)
		CHECK(c, check_is_in_tree(ranks->root, &l->rank.node),
			"a ranked list is in its tree");
	if (l->account) {
		CHECK(c, l->count > 0 && l->rank.level < LEVEL_PLAIN,
			"only a list with a job has an account");
		tally_of(c, l->account, TALLY_ACCOUNT)->references++;
	}
	check_edges(c, l, &l->active);
	check_edges(c, l, &l->inactive);
	if (l->group)
		tally_of(c, l->group, TALLY_MESSAGE_GROUP)->messages += l->count;
	if (!list_is_plain(l))
		return;
	for (uint32_t i = 0; i < filter_count_of(l); i++)
		tally_of(c, filter_at(l, i), TALLY_FILTER)->messages += l->count;
}

static void check_filters_of(struct check *c, const struct ready_list *l)
{
	const char *invariant = "a filter counts its lists and their messages";

	for (uint32_t i = 0; i < filter_count_of(l); i++) {
		const struct filter *f = filter_at(l, i);
		const struct tally *t = tally_of(c, f, TALLY_FILTER);

		CHECK_EQUAL(c, invariant, f->references, t->references);
		CHECK_EQUAL(c, invariant, f->plain_count, t->messages);
	}
}

/* Checks every ready list, and compares the state's counters and trees with the lists. */
static void check_ready(struct check *c, const struct state *s)
{
	const char *invariant = "a state counts its ready lists and their messages";
	const struct ready *ready = &s->ready;
	uint64_t listed = 0, non_plain = 0, empty = 0, ranked = 0;

	foreach_checked (l, c, &ready->all, struct ready_list, link) {
		check_ready_list(c, s, l);
		listed += l->count;
		if (!list_is_plain(l))
			non_plain += l->count;
		if (l->count == 0 && l != &ready->log)
			empty++;
		if (l->rank.inserted)
			ranked++;
	}
	/* The tallies of the filters are complete only after the first loop. */
	foreach_checked (l, c, &ready->all, struct ready_list, link)
		check_filters_of(c, l);
	CHECK_EQUAL(c, invariant, ready->listed_count, listed);
	CHECK_EQUAL(c, invariant, ready->non_plain_count, non_plain);
	CHECK_EQUAL(c, invariant, ready->empty_count, empty);
	CHECK_EQUAL(c, invariant, check_list(c, &ready->empty, "empty lists"), empty);
	CHECK_EQUAL(c, "the trees of ranks have exactly the ranked lists", ranked,
		check_tree(c, ready->due.root, /* before= */ NULL, "due") +
			check_tree(c, ready->suspects.root, /* before= */ NULL, "suspects") +
			check_tree(c, ready->blocked.root, /* before= */ NULL, "blocked") +
			check_tree(c, ready->starved.root, /* before= */ NULL, "starved"));
}

/* Compares a message group's counters with the lists and entries that were found to refer to it. */
static void check_message_group(struct check *c, const struct message_group *g)
{
	const char *invariant = "a message group counts its messages";
	const struct tally *t = tally_of(c, g, TALLY_MESSAGE_GROUP);

	CHECK_EQUAL(c, invariant, g->ready, t->messages);
	CHECK_EQUAL(c, invariant, g->entries, t->references);
	CHECK_EQUAL(c, invariant, g->unacked, t->unacked);
	CHECK_EQUAL(c, invariant, g->retrying, t->returned);
	CHECK(c, g->ready > 0 || g->entries > 0, "a message group ends with its last message");
	foreach_checked (l, c, &g->lists, struct ready_list, place)
		CHECK(c, l->group == g && l->count > 0, "a message group has only its own lists");
}

/*
 * Compares the consumer groups and the message groups with their tallies, which must be complete.
 */
static void check_groups(struct check *c, const struct state *s)
{
	const char *invariant = "a consumer group counts its members and their messages";

	foreach_checked (g, c, &s->groups, struct consumer_group, link) {
		const struct tally *t = tally_of(c, g, TALLY_CONSUMER_GROUP);

		CHECK_EQUAL(c, invariant, g->members, t->references);
		CHECK_EQUAL(c, invariant, g->unacked, t->unacked);
		CHECK_EQUAL(c, invariant, g->returned, t->returned);
		tally_of(c, g->pool, TALLY_POOL);
		CHECK(c, g->pool->is_kept, "a consumer group keeps its pool");
	}
	if (!s->message_groups)
		return;
	for (size_t i = 0; i < RP_ARRAY_SIZE(s->message_groups->by_size); i++) {
		foreach_checked (
			g, c, &s->message_groups->by_size[i], struct message_group, by_size)
			check_message_group(c, g);
	}
}

/* Compares the depth of each message group with the messages that the cursor has passed. */
static void check_group_depths(struct check *c, const struct state *s)
{
	const char *invariant = "a group's depth counts its live messages";
	const struct group_depths *depths = s->group_depths;
	struct log log = s->backlog.log;
	uint64_t message_bytes = 0, group_bytes = 0;
	struct log_ref r;

	foreach_checked (depth, c, &depths->all, struct group_depth, link)
		tally_add(c, depth, TALLY_GROUP_DEPTH);
	for (bool more = log_seek(&log, 0, &r); more; more = log_next(&log, &r)) {
		struct rp_schedule schedule;
		const struct rp_hmap_node *n;

		if (log_id(&r) >= depths->counted_id || log_desc(&r)->state == DESC_SETTLED)
			continue;
		log_schedule(&r, &schedule);
		if (!schedule.group_digest)
			continue;
		n = rp_hmap_find(&depths->by_digest, schedule.group_digest);
		CHECK(c, n, "%s: message %" PRIu64 " is not counted", invariant, log_id(&r));
		tally_of(c, RP_CONTAINER_OF(n, struct group_depth, by_digest), TALLY_GROUP_DEPTH)
			->messages++;
		message_bytes += log_size(&r, 1);
	}
	foreach_checked (depth, c, &depths->all, struct group_depth, link) {
		CHECK(c, depth->count > 0, "a group's depth ends with its last message");
		CHECK_EQUAL(c, invariant, depth->count,
			tally_of(c, depth, TALLY_GROUP_DEPTH)->messages);
		group_bytes += depth->bytes;
	}
	CHECK_EQUAL(c, invariant, group_bytes, message_bytes);
}

static void check_run_times(struct check *c, const struct state *s)
{
	uint32_t count = run_time_count(s);

	CHECK(c, count == 0 || count == RUN_ESTIMATES_UNGROUPED || count == RUN_ESTIMATES_MAX,
		"the estimates of run times have one of their sizes");
	CHECK(c, run_time_mean_ns(s) <= RUN_MEAN_NS_MAX, "the mean run time is bounded");
}

/* Compares the accounts with the lists and the runs that were found to refer to them. */
static void check_shares(struct check *c, const struct shares *shares)
{
	const char *invariant = "an account counts its list and its running jobs";
	uint64_t waiting = 0;

	foreach_checked (account, c, &shares->busy, struct share_account, link) {
		const struct tally *t = tally_of(c, account, TALLY_ACCOUNT);

		CHECK_EQUAL(c, invariant, account->is_waiting, t->references);
		CHECK_EQUAL(c, invariant, account->running, t->unacked);
		CHECK(c, t->references + t->unacked > 0, "a busy account has a list or a job");
		CHECK(c, account->running > 0 || account->deposits_ns == 0,
			"only a running job binds a deposit");
		waiting += t->references;
	}
	foreach_checked (account, c, &shares->idle, struct share_account, link) {
		const struct tally *t = tally_of(c, account, TALLY_ACCOUNT);

		CHECK(c, t->references + t->unacked == 0, "an idle account has no list and no job");
	}
	CHECK_EQUAL(c, "a state counts its accounts", shares->waiting_count, waiting);
}

/* Checks that the affinity index has only ready jobs, and that its trees agree. */
static void check_affinity_index(struct check *c, const struct state *s)
{
	const char *invariant = "the affinity index has only ready jobs, on their lists";
	const struct affinity_index *index = s->affinity_index;
	uint64_t jobs = 0, strands = 0;

	foreach_checked (e, c, &s->backlog.entry_list, struct entry, all) {
		const struct rp_hmap_node *n = rp_hmap_find(&index->by_id, e->id);
		const struct affinity_job *job;

		if (!n)
			continue;
		job = RP_CONTAINER_OF(n, struct affinity_job, by_id);
		CHECK(c, job->list == e->list, "%s: message %" PRIu64, invariant, e->id);
		jobs++;
		if (job->is_first)
			strands++;
	}
	CHECK_EQUAL(c, invariant, index->by_id.count, jobs);
	CHECK_EQUAL(c, invariant, check_tree(c, index->by_key, /* before= */ NULL, "keys"), jobs);
	CHECK_EQUAL(c, invariant, check_tree(c, index->by_list, /* before= */ NULL, "strands"),
		strands);
	CHECK_EQUAL(
		c, invariant, check_tree(c, index->by_age, /* before= */ NULL, "strands"), strands);
}

/* Each step fills the tallies that the later steps compare. */
void check_schedule(struct check *c, const struct state *s, uint64_t restored_id)
{
	foreach_checked (l, c, &s->ready.all, struct ready_list, link)
		check_id_heap(c, s, l);
	check_delay_heap(c, s);
	check_backlog(c, s, restored_id);
	check_consumers(c, s);
	check_ready(c, s);
	check_groups(c, s);
	if (s->group_depths)
		check_group_depths(c, s);
	check_run_times(c, s);
	if (s->shares)
		check_shares(c, s->shares);
	if (s->affinity_index)
		check_affinity_index(c, s);
}

/* ---- Progress ---- */

/* Returns true if a queue has a reason to deliver nothing now, whatever its consumers can take. */
static bool deliveries_may_wait(const struct state *s)
{
	const struct roles *r = s->queue->roles;
	const struct rp_queue_policy *policy = s->policy;

	/* A step is due, or follows the end of a congestion or of a missed removal. */
	if ((r->woken && !rp_list_empty(&r->work)) || r->missed_removals > 0)
		return true;
	if (policy->paused || policy->rate_limit)
		return true;
	/* The next message may be on its way from the disk, and must not be overtaken. */
	if (s->backlog.log.pager)
		return true;
	/* A timer retries whatever has lacked memory. */
	if (s->backlog.entries[ENTRY_ASSIGNED] >= DELIVERIES_MIN && rp_wheel_armed(&r->timer.node))
		return true;
	return s->backlog.match_paused || match_is_pending(s);
}

/* Returns true if a list has a message that any consumer whose filter fits may take now. */
static bool list_is_deliverable(const struct state *s, const struct ready_list *l)
{
	struct rp_meta needs;

	/* A timer retries the tasks that wait for outcomes to leave. */
	if (l->is_blocked && rp_wheel_armed(&s->queue->roles->timer.node))
		return false;
	/* The list is starved of memory, is not linked yet, or waits for a delay, a review or a
	 * trial. */
	if (l->starved || l->awaits_trial || !rp_list_empty(&l->work))
		return false;
	if (l == &s->ready.log) {
		/* Expired messages stay in the log while the dead-letter queue is behind. */
		if (s->pools.filters || s->policy->ttl_ns || s->policy->delay_ns)
			return false;
		return s->backlog.ready > s->ready.listed_count;
	}
	if (l->group && s->policy->group_limit)
		return false;
	return l->count > 0 && l->rejector_bytes == 0 && !ready_needs(l, &needs);
}

/* Returns true if a pool has a member with some credit that is not just a last resort. */
static bool has_serving_member(struct check *c, const struct pool *p, enum credit credit)
{
	foreach_checked (member, c, &p->with_credit[credit], struct consumer, in_line) {
		if (!health_is_excluded(&member->health))
			return true;
	}
	return false;
}

/*
 * Checks that no pool of a set has an idle consumer that could take a message of the deliverable
 * list `l`. Such a consumer would mean that the engine has missed a wakeup.
 */
static void check_pools_are_busy(
	struct check *c, const struct pool_set *set, const struct ready_list *l)
{
	foreach_checked (p, c, &set->all, struct pool, sibling) {
		bool has_credit = has_serving_member(c, p, CREDIT_ANY);

		if (l->rank.level >= LEVEL_PLAIN && has_serving_member(c, p, CREDIT_PLAIN))
			has_credit = true;
		/* A consumer group may be restricted to the higher levels. */
		if (p->group && group_level(p->group) > l->rank.level)
			has_credit = false;
		CHECK(c, !has_credit,
			"a queue with a ready message and an idle consumer is due for a step: the list has level %d, from message %" PRIu64,
			l->rank.level, l->rank.id);
	}
}

void check_progress(struct check *c, const struct state *s)
{
	if (deliveries_may_wait(s))
		return;
	foreach_checked (l, c, &s->ready.all, struct ready_list, link) {
		if (!list_is_deliverable(s, l))
			continue;
		check_pools_are_busy(c, &s->pools.unfiltered, l);
		for (uint32_t i = 0; i < filter_count_of(l); i++)
			check_pools_are_busy(c, &filter_at(l, i)->pools, l);
	}
}

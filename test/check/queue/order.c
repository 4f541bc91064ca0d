/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of a state's message groups, run times, shares and affinity. */

#include <check/queue/check_priv.h>
#include <queue/order/affinity.h>
#include <queue/order/affinity_index.h>
#include <queue/order/group_depth.h>
#include <queue/order/overtaken.h>
#include <queue/order/precedence.h>
#include <queue/order/share.h>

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

static void add_group_depths(struct check *c, const struct group_depths *depths)
{
	check_add_block(c, depths, sizeof(*depths));
	foreach_checked (depth, c, &depths->all, struct group_depth, link) {
		CHECK(c, check_is_in_map(&depths->by_digest, &depth->by_digest),
			"a group's depth can be found by its digest");
		check_add_block(c, depth, sizeof(*depth));
	}
}

/* Adds the index of resubmitted jobs, and checks that the index has exactly the ready ones. */
static void add_resubmitted(struct check *c, const struct state *s)
{
	uint64_t count =
		check_tree(c, s->ready.resubmitted, /* before= */ NULL, "resubmitted jobs");
	uint64_t listed = 0;

	foreach_checked (e, c, &s->backlog.entry_list, struct entry, all) {
		if (e->is_resubmitted && e->list)
			listed++;
	}
	CHECK_EQUAL(c, "the resubmitted jobs that are ready have precedence", count, listed);
	c->memory_bytes += count * memory_block_bytes(sizeof(struct resubmitted_job));
}

void order_inventory(struct check *c, const struct state *s)
{
	add_resubmitted(c, s);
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

/* Compares a message group's counters with the lists and entries that were found to refer to it. */
static void check_message_group(struct check *c, const struct message_group *g)
{
	const char *invariant = "a message group counts its messages";
	const struct tally *t = tally_of(c, g, TALLY_MESSAGE_GROUP);

	CHECK_EQUAL(c, invariant, g->ready, t->messages);
	CHECK_EQUAL(c, invariant, g->entries, t->references);
	CHECK_EQUAL(c, invariant, g->unacked, t->unacked);
	CHECK_EQUAL(c, invariant, g->retrying, t->returned);
	CHECK(c, g->ready > 0 || g->entries > 0 || g->held_until_ns,
		"a message group ends with its last message or its hold");
	CHECK(c, (g->held_until_ns != 0) == !rp_list_empty(&g->hold), "a held group is listed");
	foreach_checked (l, c, &g->lists, struct ready_list, place)
		CHECK(c, l->group == g && l->count > 0, "a message group has only its own lists");
}

static void check_message_groups(struct check *c, const struct state *s)
{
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

void check_order(struct check *c, const struct state *s)
{
	check_message_groups(c, s);
	if (s->group_depths)
		check_group_depths(c, s);
	check_run_times(c, s);
	if (s->shares)
		check_shares(c, s->shares);
	if (s->affinity_index)
		check_affinity_index(c, s);
}

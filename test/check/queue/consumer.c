/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of a state's consumers and their runs. */

#include <check/queue/check_priv.h>
#include <queue/consumer/lingering.h>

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

void consumer_inventory(struct check *c, const struct state *s)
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

/* The number of consumers that each of a state's lists and counters must have. */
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
	/* The consumer's fast jobs count like runs. */
	uint64_t unacked = tally_of(c, consumer, TALLY_CONSUMER)->references;
	uint64_t responded = tally_of(c, consumer, TALLY_CONSUMER)->returned;
	uint64_t unwritten = 0, next_event = 0;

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

/* Checks that a consumer's kept slots add up, and that something will free those slots. */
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
 * Checks that an open consumer can be found, and that a disconnected one will time out.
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

void check_consumers(struct check *c, const struct state *s)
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

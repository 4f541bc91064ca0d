/* SPDX-License-Identifier: Apache-2.0 */

/* Poison messages, and consumers that crash on good messages. See poison.h. */

#include <queue/inspect.h>

#include "checker.h"
#include "clients.h"
#include "poison.h"
#include "world.h"

#define NEIGHBOURS 6
/* The neighbours are done within this many crashes. */
#define CRASHES_MAX 5
/* The pauses allow no more crashes within TRICKLE_S. */
#define PAUSED_CRASHES_MAX 8
/* A further healthy message follows each second for this long. */
#define TRICKLE_S 20
/* The other scenes put NEIGHBOURS messages in each round. */
#define ROUND_NS (8 * SEC)
#define ROUNDS_MAX 4u
/* The recovery from the last failure ends within this time, and queues reach their consumers. */
#define SETTLE_NS (10 * SEC)

static const struct queue *find_plain_queue(void)
{
	for (unsigned i = 0; i < scenario.queue_count; i++) {
		const struct queue *q = &scenario.queues[i];

		if (q->content != CONTENT_MESSAGES || q->changing)
			continue;
		if (!q->has_tasks && !q->has_attributes && !q->is_ordered)
			return q;
	}
	return NULL;
}

static uint64_t count_parked(const struct queue *q)
{
	struct rp_queue_info info = {0};

	rp_queue_info(world_engine(world_dispatcher(q), q), span_of(q->name), &info);
	return info.parked;
}

static void check_neighbours(const struct message *poison, struct message *neighbours[NEIGHBOURS])
{
	for (unsigned i = 0; i < NEIGHBOURS; i++)
		EXPECT(neighbours[i]->acked,
			"poison: message %u still holds message %u after %u crashes",
			poison->number, neighbours[i]->number, poison->crashes);
}

static void run_poison_message(const struct queue *q)
{
	struct message *poison = clients_put_plain(q, /* is_poison= */ true);
	struct message *neighbours[NEIGHBOURS];

	for (unsigned i = 0; i < NEIGHBOURS; i++)
		neighbours[i] = clients_put_plain(q, /* is_poison= */ false);
	for (unsigned i = 0; i < TRICKLE_S; i++) {
		run_for(SEC);
		if (poison->crashes > CRASHES_MAX)
			check_neighbours(poison, neighbours);
		clients_put_plain(q, /* is_poison= */ false);
	}
	check_neighbours(poison, neighbours);
	EXPECT(count_parked(q) == 0, "parked: message %u is parked after %u crashes",
		poison->number, poison->crashes);
	EXPECT(poison->crashes <= PAUSED_CRASHES_MAX, "poison: message %u has killed %u consumers",
		poison->number, poison->crashes);
	counts.messages_poison++;
	poison->is_poison = false;
}

/* Puts good messages for a while, none of which may be parked. `cause` is the consumers' fault. */
static void run_good_messages(const struct queue *q, unsigned count, const char *cause)
{
	for (unsigned i = 0; i < count; i++) {
		clients_put_plain(q, /* is_poison= */ false);
		if (i % NEIGHBOURS == NEIGHBOURS - 1)
			run_for(ROUND_NS);
	}
	EXPECT(count_parked(q) == 0, "parked: %s has parked messages of %s", cause, q->name);
}

static void run_bad_deployment(const struct queue *q)
{
	clients_break(q, CONSUMERS_MAX);
	run_good_messages(q, 2 * NEIGHBOURS, "a bad deployment");
	counts.bad_deployments++;
}

static void run_broken_worker(const struct queue *q)
{
	clients_break(q, 1);
	run_good_messages(q, ROUNDS_MAX * NEIGHBOURS, "a broken worker");
	counts.broken_workers += q->consumers > 1;
}

static void run_short_lived_workers(const struct queue *q)
{
	clients_set_short_lived(true);
	run_good_messages(q, ROUNDS_MAX * NEIGHBOURS, "a short-lived worker");
	counts.short_lives++;
}

static void run_rolling_fix(const struct queue *q)
{
	for (unsigned fixed = 0; fixed <= RP_MIN(q->consumers, ROUNDS_MAX - 1); fixed++) {
		clients_break(q, q->consumers - fixed);
		run_good_messages(q, NEIGHBOURS, "a rolling fix");
	}
	counts.rolling_fixes += q->consumers > 1;
}

bool poison_run(void)
{
	static void (*const scenes[])(const struct queue *q) = {run_poison_message,
		run_poison_message, run_bad_deployment, run_broken_worker, run_short_lived_workers,
		run_rolling_fix};
	const struct queue *q = find_plain_queue();

	if (!q || !checker_has_space(1 + NEIGHBOURS + TRICKLE_S))
		return false;
	run_for(SETTLE_NS);
	scenes[random_below(RP_ARRAY_SIZE(scenes))](q);
	clients_break(q, 0);
	clients_set_short_lived(false);
	return true;
}

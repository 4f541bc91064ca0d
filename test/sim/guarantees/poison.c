/* SPDX-License-Identifier: Apache-2.0 */

/* Poison messages and bad deployments. See poison.h. */

#include <queue/inspect.h>

#include "checker.h"
#include "clients.h"
#include "poison.h"
#include "world.h"

#define NEIGHBOURS 6
/* The neighbours are done within this many crashes, and then the poison message is parked. */
#define CRASHES_MAX 5
/* A further healthy message follows each second for this long. */
#define TRICKLE_S 20
#define DEPLOYMENT_NS (20 * SEC)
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
	uint64_t parked;

	for (unsigned i = 0; i < NEIGHBOURS; i++)
		neighbours[i] = clients_put_plain(q, /* is_poison= */ false);
	for (unsigned i = 0; i < TRICKLE_S; i++) {
		run_for(SEC);
		if (poison->crashes > CRASHES_MAX)
			check_neighbours(poison, neighbours);
		clients_put_plain(q, /* is_poison= */ false);
	}
	check_neighbours(poison, neighbours);
	parked = count_parked(q);
	/* A consumer group has chosen its own limit, but a consumer beside the group can park. */
	EXPECT(clients_form_group(q) ? parked <= !poison->has_crashed_member : parked == 1,
		"poison: %" PRIu64 " messages are parked after message %u has caused %u crashes",
		parked, poison->number, poison->crashes);
	EXPECT(clients_form_group(q) || poison->crashes <= CRASHES_MAX,
		"poison: message %u has killed %u consumers", poison->number, poison->crashes);
	counts.messages_poison += parked;
	poison->is_poison = false;
}

static void run_bad_deployment(const struct queue *q)
{
	struct message *backlog[NEIGHBOURS];

	for (unsigned i = 0; i < NEIGHBOURS; i++)
		backlog[i] = clients_put_plain(q, /* is_poison= */ true);
	run_for(DEPLOYMENT_NS);
	EXPECT(count_parked(q) == 0, "poison: a bad deployment has parked messages of %s", q->name);
	counts.bad_deployments++;
	for (unsigned i = 0; i < NEIGHBOURS; i++)
		backlog[i]->is_poison = false;
}

bool poison_run(void)
{
	const struct queue *q = find_plain_queue();

	if (!q || !checker_has_space(1 + NEIGHBOURS + TRICKLE_S))
		return false;
	run_for(SETTLE_NS);
	if (one_in(2))
		run_poison_message(q);
	else
		run_bad_deployment(q);
	return true;
}

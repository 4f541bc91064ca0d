/* SPDX-License-Identifier: Apache-2.0 */

/* The tasks in the queue of the jobs. See neighbours.h. */

#include <stdio.h>

#include "checker.h"
#include "neighbours.h"
#include "world.h"

#define NEIGHBOURS_MAX 64
#define DELAY_MS (3600 * 1000)
#define RETRY_NS (500 * MS)

struct neighbour {
	bool is_confirmed;
	bool is_cancelling;
	unsigned cancel_count;
	uint64_t id; /* 0 if unknown. */
};

static struct neighbours {
	bool is_loaded;
	unsigned count;
	struct neighbour all[NEIGHBOURS_MAX];
	void (*other_answered)(void *ctx, uint64_t token, const struct sim_result *result);
} neighbours;

static void ask(void *neighbour)
{
	struct neighbour *n = neighbour;
	struct sim_task_request request = {.queue = scenario.jobs->name, .user = "neighbour"};
	int node = world_serving_node(world_random_node());

	if (node < 0) {
		after(RETRY_NS, ask, n);
		return;
	}
	/* A submission with an unknown outcome can arrive as long as the faults last. */
	n->is_cancelling = n->is_confirmed || !neighbours.is_loaded;
	n->cancel_count += n->is_cancelling;
	snprintf(request.id, sizeof(request.id), "neighbour-%u",
		(unsigned)(n - neighbours.all) % NEIGHBOURS_MAX);
	request.type = n->is_cancelling ? RP_QUEUE_TASK_CANCEL : RP_QUEUE_TASK_SUBMIT;
	request.fields = (struct rp_fields){.attributes.delay_ms = DELAY_MS,
		.task = {.attempts = 1, .max_bytes = 100, .keep_ms = RP_TASK_KEEP_MS_MIN}};
	request.value = span_of("a task between jobs");
	sim_ask_task(scenario.sim, (unsigned)node, &request, (uintptr_t)n);
}

static void check_copies(const struct neighbour *n)
{
	const char *queue = scenario.jobs->name;
	unsigned differ;

	if (!n->is_confirmed || n->cancel_count > 0 || n->id == 0)
		return;
	EXPECT(world_durability(persist_record(queue)) == RP_QUEUE_DISK,
		"G1: a task between jobs is confirmed, but its queue is not on disk");
	differ = persist_copies_differ(queue, n->id, /* expected= */ true) & ~checker_lying_nodes();
	EXPECT(!differ, "G1: the copy on node %d lacks a task between jobs", __builtin_ctz(differ));
}

static void on_submitted(struct neighbour *n, const struct sim_result *result)
{
	if (result->status != RP_Q_OK) {
		after(RETRY_NS, ask, n);
		return;
	}
	counts.neighbours++;
	n->is_confirmed = true;
	n->id = result->message_id;
	check_copies(n);
	after(random_below(10 * SEC), ask, n);
}

static void on_cancelled(struct neighbour *n, const struct sim_result *result)
{
	/* The outcome of an earlier cancellation may have expired. */
	EXPECT(result->status != RP_Q_NOT_FOUND || !n->is_confirmed || n->cancel_count > 1,
		"G10: a confirmed task between jobs is unknown");
	if (result->status != RP_Q_OK && result->status != RP_Q_NOT_FOUND)
		after(RETRY_NS, ask, n);
}

static void on_answered(void *ctx, uint64_t token, const struct sim_result *result)
{
	struct neighbour *n = (struct neighbour *)(uintptr_t)token;

	if (token - (uintptr_t)neighbours.all >= sizeof(neighbours.all))
		neighbours.other_answered(ctx, token, result);
	else if (n->is_cancelling)
		on_cancelled(n, result);
	else
		on_submitted(n, result);
}

static void add_neighbour(void *unused)
{
	if (!neighbours.is_loaded || neighbours.count == NEIGHBOURS_MAX)
		return;
	ask(&neighbours.all[neighbours.count++]);
	after(random_below(2 * SEC), add_neighbour, NULL);
}

void neighbours_init(struct sim_hooks *hooks)
{
	neighbours = (struct neighbours){.other_answered = hooks->task_answered};
	hooks->task_answered = on_answered;
}

void neighbours_set_load(bool is_loaded)
{
	/* Changing definitions convert the queue by themselves. */
	if (!scenario.jobs || !scenario.jobs->is_automatic || scenario.has_changes)
		return;
	neighbours.is_loaded = is_loaded;
	/* Some jobs come first, and some seeds keep the queue in memory. */
	if (is_loaded && !one_in(8))
		after(random_below(3 * SEC), add_neighbour, NULL);
}

bool neighbours_have_begun(void)
{
	return neighbours.count > 0;
}

void neighbours_check_copies(void)
{
	for (unsigned i = 0; i < neighbours.count; i++)
		check_copies(&neighbours.all[i]);
}

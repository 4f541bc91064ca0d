/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Answers a SNAPSHOT, whose list of queues takes several loop iterations. Describing 4,096 queues
 * at once would stall the shard for milliseconds at each scrape.
 *
 * The shard first selects the queues, then describes them, and then adds details for the most
 * important ones. snapshot.c fills the rest of the snapshot in the last step.
 */

#include <string.h>

#include <base/util/assert.h>
#include <dataplane/shard/datapath_priv.h>

/* The queues that one step describes, and those that it considers for details. */
#define STEP_QUEUES 128u

/*
 * Returns true for a queue that carries only responses. Such queues come and go with their clients.
 */
static bool is_reply_queue(const struct rp_datapath_queue_view *v)
{
	return v->info.counters.reply_streams > 0 && v->info.counters.enqueued == 0;
}

/* Ranks a queue for details. The classes are coarse, so that the choice rarely changes. */
static unsigned detail_class(const struct rp_queue_info *q)
{
	/* The alert about failed tasks reads the details. */
	if (q->tasks_to_repair > 0)
		return DATAPATH_DETAIL_CLASSES - 1;
	return (q->is_pool ? 64 : 0) + 63u - (unsigned)__builtin_clzll(q->counters.enqueued | 1);
}

static bool is_candidate(const struct rp_datapath_queue_view *v)
{
	return v->info.local && !is_reply_queue(v);
}

static void add_queue(void *ctx, const struct rp_queue_info *info)
{
	struct datapath_listing *listing = ctx;
	struct rp_datapath_snapshot *s = listing->request.out;
	struct rp_datapath_queue_view *v = &s->queues[s->queue_count++];

	*rp_span_write((uint8_t *)v->name, info->name) = '\0';
	v->info = *info;
	v->info.name = (struct rp_span){0};
	v->details = NULL;
	if (is_candidate(v))
		listing->places[detail_class(info)]++;
	else if (info->local)
		listing->reply_queues++;
}

/* Gives the places for details to the highest classes. */
static void assign_places(struct datapath_listing *listing)
{
	uint32_t left = listing->request.out->details_max;

	for (unsigned i = DATAPATH_DETAIL_CLASSES; i-- > 0;) {
		listing->places[i] = RP_MIN(listing->places[i], left);
		left -= listing->places[i];
	}
}

static void describe_next_queues(struct rp_datapath *dp)
{
	struct datapath_listing *listing = &dp->listing;
	uint32_t count = RP_MIN(listing->id_count - listing->listed, STEP_QUEUES);

	rp_queues_list_ids(dp->queues, dp->listed_ids + listing->listed, count, add_queue, listing);
	listing->listed += count;
	if (listing->listed == listing->id_count)
		assign_places(listing);
}

static void add_next_details(struct rp_datapath *dp)
{
	struct datapath_listing *listing = &dp->listing;
	struct rp_datapath_snapshot *s = listing->request.out;
	uint32_t end = RP_MIN(s->queue_count, listing->examined + STEP_QUEUES);

	for (; listing->examined < end; listing->examined++) {
		struct rp_datapath_queue_view *v = &s->queues[listing->examined];
		uint32_t *places = &listing->places[detail_class(&v->info)];

		if (!is_candidate(v) || *places == 0)
			continue;
		(*places)--;
		v->details = &s->details[listing->detailed++];
		rp_queue_describe(dp->queues, rp_span_of(v->name), v->details);
	}
}

static void respond(struct rp_datapath *dp, uint64_t token)
{
	const struct rp_ring_msg done = {
		.type = RP_RING_MSG_COMMAND_DONE, .command_done.token = token};

	datapath_send(dp, DATAPATH_THREAD_CONTROL, &done);
}

static void finish(struct rp_datapath *dp)
{
	struct datapath_listing *listing = &dp->listing;
	struct rp_datapath_snapshot *s = listing->request.out;
	uint64_t covered = (uint64_t)listing->detailed + listing->reply_queues;
	uint64_t own;

	rp_datapath_snapshot(dp, s, dp->now_ns);
	own = s->queue.local_queues - s->queue.local_inboxes;
	/* A queue may have left the shard since it was described. */
	s->details_omitted = (uint32_t)(own - RP_MIN(own, covered));
	listing->request.out = NULL;
	respond(dp, listing->request.token);
}

void datapath_listing_step(struct rp_datapath *dp)
{
	struct datapath_listing *listing = &dp->listing;

	rp_queues_set_time(dp->queues, dp->now_ns);
	if (listing->listed < listing->id_count)
		describe_next_queues(dp);
	if (listing->listed < listing->id_count)
		return;
	add_next_details(dp);
	if (listing->examined == listing->request.out->queue_count)
		finish(dp);
}

void datapath_listing_start(struct rp_datapath *dp, const struct rp_ring_snapshot *request)
{
	struct rp_datapath_snapshot *s = request->out;

	s->queue_count = 0;
	if (s->queues_max == 0) {
		rp_datapath_snapshot(dp, s, dp->now_ns);
		respond(dp, request->token);
		return;
	}
	/* Only node/admin/snapshots.c asks for the queues, with one request at a time. */
	RP_ASSERT(!dp->listing.request.out);
	RP_ASSERT(s->queues_max <= RP_DATAPATH_QUEUES_MAX);
	dp->listing = (struct datapath_listing){.request = *request};
	dp->listing.id_count = rp_queues_select_recent(
		dp->queues, s->queues_max, /* inboxes= */ false, dp->listed_ids);
	datapath_listing_step(dp);
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The public functions of the queue engine. This file decodes frames, runs timers and gives each
 * woken queue a step. The modules that this file calls do the actual work.
 *
 * Invariants:
 * - Every entry point that can act stores the caller's time in rp_queues.now_ns first.
 * - A module that leaves work for a queue wakes the queue or arms a timer. Nothing is polled.
 * - The commands of this node reach a queue in the order of their submission. A command skips the
 *   publisher only if no earlier command is waiting.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>

#include <base/util/log.h>
#include <base/util/glob.h>
#include <queue/backlog/backlog.h>
#include <queue/base/paths.h>
#include <queue/base/reader.h>
#include <queue/base/reset.h>
#include <queue/consumer/consumer.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/dispatch/job.h>
#include <queue/dispatch/quota.h>
#include <queue/health/health.h>
#include <queue/journal.h>
#include <queue/relay/ownership.h>
#include <queue/relay/publisher.h>
#include <queue/relay/removal.h>
#include <queue/relay/subscriber.h>
#include <queue/relay/task_wait.h>
#include <queue/transfer/target.h>
#include <queue/transfer/transfer.h>
#include <queue/warm.h>

/*
 * The amount of work in one call of rp_queues_poll(). With few steps, the state that the steps have
 * loaded is still in the cache when the client takes the messages. On a saturated shard, a queue
 * then waits longer for a step, and that step delivers a larger batch.
 */
#define POLL_STEPS WARM_GROUP
#define POLL_ROUNDS 4
/* The most due timers that a poll passes to their workloads. */
#define POLL_TIMERS 4096
/* The most queues that one sweep forgets or wakes. */
#define SWEEP_QUEUES 1024
/* The queues that one poll visits for an event that concerns all queues. */
#define WALK_QUEUES 64
/* The queues that one poll examines for the census of a lost peer. */
#define CENSUS_QUEUES 1024
/* The clients that one call of rp_queues_is_handing_over() examines. */
#define AWAITED_CLIENTS 256
/*
 * A shard refuses messages while the commands that wait for a result fill this many windows of
 * clients. A larger window thus does not lower the number of producers that get backpressure.
 */
#define PENDING_WINDOWS 64
/* Other commands are accepted for longer, because an ack frees memory. */
#define PENDING_WINDOWS_OTHER (2 * PENDING_WINDOWS)
/* A queue whose own waiting commands are smaller than PENDING_BYTES_FEW may go this far. */
#define PENDING_WINDOWS_RESERVE (3 * PENDING_WINDOWS)
#define PENDING_BYTES_FEW (64u << 10)
/* The same for the commands of all queues of a quota, or of all inboxes of a user. */
#define PENDING_BYTES_FEW_OF_TENANT (8u << 20)
/* The largest body of a command, which leaves ample space in a frame for the headers. */
#define COMMAND_BODY_BYTES_MAX (RP_QUEUE_FRAME_BYTES_MAX / 2)
/* A view without a record is kept this long, since the record may still arrive. */
#define UNRECORDED_NS (10 * RP_NS_PER_S)
/* How often the engine repeats an offer that the owner has refused with -EAGAIN. */
#define OWNER_RETRY_NS (50 * RP_NS_PER_US)
#define DRAIN_RETRY_NS (100 * RP_NS_PER_MS)
#define FROZEN_RETRY_NS (100 * RP_NS_PER_MS)
#define SPLIT_TICK_NS (100 * RP_NS_PER_MS)
/* A reusable vector that has grown beyond this size is freed after use. */
#define VECTOR_KEEP_BYTES (256u << 10)

static struct queue *queue_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct queue, link);
}

static uint32_t hash_of(struct rp_span name)
{
	return rp_queue_hash(name.data, name.length);
}

static struct queue *find_by_name(const struct rp_queues *qs, struct rp_span name)
{
	return directory_find(qs, name, hash_of(name));
}

/* Returns the state of a queue that this node dispatches, or NULL. `q` may be NULL. */
static struct state *state_if_local(const struct queue *q)
{
	return q && q->roles ? q->roles->state : NULL;
}

/* Makes the cached policy of every queue out of date. */
static void next_policy_version(struct rp_queues *qs)
{
	qs->policy_version++;
	/* Version 0 stands for a queue without a cached policy. */
	if (qs->policy_version == 0)
		qs->policy_version = 1;
}

static bool config_is_valid(const struct rp_queues_config *config)
{
	if (config->node == 0 || config->shard >= config->shards)
		return false;
	return config->budget && config->dead_after_ns > 0;
}

struct rp_queues *rp_queues_create(const struct rp_queues_config *config,
	const struct rp_queue_ops *ops, void *ctx, uint64_t now_ns)
{
	struct rp_queues *qs;

	if (!config_is_valid(config)) {
		errno = EINVAL;
		return NULL;
	}
	qs = calloc(1, sizeof(*qs));
	if (!qs)
		return NULL;
	qs->config = *config;
	qs->config.work_max = config->work_max ? config->work_max : WORK_MAX;
	qs->ops = ops;
	qs->ctx = ctx;
	qs->now_ns = now_ns;
	directory_init(qs);
	return qs;
}

/* Frees all roles of a queue, including their messages and commands. */
static void abandon_roles(struct rp_queues *qs, struct queue *q)
{
	dispatcher_drop_deferred(qs, q, 0);
	subscriber_free_all(qs, q);
	publisher_free(qs, q);
	task_waits_free(qs, q);
	transfer_free_all(qs, q);
	if (q->roles->state)
		state_free(q->roles->state, RP_QUEUE_ABANDONED);
	directory_deactivate(qs, q);
}

/* Logs the loss of the outcomes in memory queues. The node itself reports the lost messages. */
static void report_lost_outcomes(const struct rp_queues *qs)
{
	const struct queue *example = NULL;
	uint64_t count = 0;

	for (uint32_t i = 0; i < directory_index_count(qs); i++) {
		const struct queue *q = directory_at(qs, i);
		const struct state *s = q && q->roles ? q->roles->state : NULL;

		if (!s || q->durable || s->backlog.kept == 0)
			continue;
		count += s->backlog.kept;
		example = q;
	}
	if (!example)
		return;
	RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
		"%" PRIu64
		" outcomes of tasks are lost, including those of queue %.*s: no other node "
		"took them before this node stopped; give such a queue durability=disk",
		count, (int)example->name_bytes, example->name);
}

void rp_queues_destroy(struct rp_queues *qs)
{
	if (!qs)
		return;
	if (qs->mode == RP_QUEUES_STOPPING)
		report_lost_outcomes(qs);
	/*
	 * The owner of the policies may have freed the policies, so no cached policy may be used.
	 */
	next_policy_version(qs);
	for (uint32_t i = 0; i < directory_index_count(qs); i++) {
		struct queue *q = directory_at(qs, i);

		if (!q)
			continue;
		if (q->roles)
			abandon_roles(qs, q);
		directory_remove(qs, q);
	}
	/* The calls of a freed state stay in the table until the results arrive. */
	while (qs->calls.count > 0)
		dispatcher_on_call_done(qs, rp_hmap_any(&qs->calls)->key, RP_Q_STOPPING);
	removals_fini(qs);
	paths_set(qs, (struct rp_span){0});
	directory_fini(qs);
	free(qs);
}

/* ---- Resets ---- */

/* Tells the roles of a queue that frames to and from a node may have been lost. */
static void queue_reset(struct rp_queues *qs, struct queue *q, uint64_t node)
{
	dispatcher_drop_deferred(qs, q, node);
	publisher_on_reset(qs, q, node);
	task_waits_on_reset(qs, q, node);
	transfer_on_reset(qs, q, node);
	if (q->durable)
		qs->journal->on_reset(q, node);
	/* An open election is repeated at once. */
	if (q->roles->arbiter == node)
		q->roles->election_ns = 0;
	queue_wake(qs, q);
}

/* Brings an active queue up to date with the resets of its streams; see base/reset.h. */
static void queue_apply_resets(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;
	uint32_t stamp = r->reset_stamp;
	bool is_affected = false;

	r->reset_stamp = qs->last_reset;
	for (const struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (!reset_of_peer_follows(p, q, stamp))
			continue;
		queue_reset(qs, q, p->node);
		is_affected = true;
	}
	if (!is_affected)
		return;
	r->recheck = true;
	if (!r->state)
		return;
	consumers_on_reset(r->state);
	backlog_doubt_jobs(r->state);
}

/* Prepares a queue, which may be NULL, for a step or a frame. */
static void queue_catch_up(struct rp_queues *qs, struct queue *q)
{
	/* The walk has brought all active queues up to date. */
	if (!rp_list_walk_has_next(&qs->resetting))
		return;
	if (q && q->roles && !q->roles->idle)
		queue_apply_resets(qs, q);
}

/* ---- Frames ---- */

/* Finds the queue that a frame names or addresses, and prepares that queue for the frame. */
static struct queue *frame_find(struct rp_queues *qs, const struct frame *f)
{
	struct queue *q;

	if (__builtin_expect(f->name.length > 0, 0))
		q = find_by_name(qs, f->name);
	else
		q = directory_by_id(qs, f->to);
	queue_catch_up(qs, q);
	return q;
}

/* Finds and wakes the queue that a frame names or addresses. */
static struct queue *frame_wake_queue(struct rp_queues *qs, const struct frame *f)
{
	struct queue *q = frame_find(qs, f);

	if (q)
		queue_wake(qs, q);
	return q;
}

/* The handlers below that return a bool return false for a malformed frame. */

/*
 * Handles FRAME_EXHAUSTED by telling the owner that a message has used up its deliveries. The
 * variable part is the queue's name, followed by the name of the consumer group.
 */
static bool on_exhausted(struct rp_queues *qs, const struct frame *f)
{
	const struct frame_exhausted *in = f->fixed;
	struct rp_span name = {.length = in->name_bytes};
	struct rp_span group = f->rest;

	name.data = span_take(&group, name.length);
	if (!name.data || group.length > RP_NAME_BYTES_MAX)
		return false;
	if (qs->ops->exhausted)
		qs->ops->exhausted(qs->ctx, name, group, in->id, in->deliveries);
	return true;
}

/* Handles FRAME_TASK_ENDED, whose variable part is the queue's name and the task's id. */
static bool on_task_ended(struct rp_queues *qs, const struct frame *f)
{
	const struct frame_task_ended *in = f->fixed;
	struct rp_span name = {.length = in->name_bytes};
	struct rp_span id = f->rest;
	struct queue *q;

	name.data = span_take(&id, name.length);
	if (!name.data)
		return false;
	q = find_by_name(qs, name);
	if (q && q->roles)
		task_waits_on_ended(qs, q, id);
	return true;
}

static void on_missed_removal_result(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	q->roles->missed_removals--;
	queue_wake(qs, q);
}

/* Drops the messages of a queue whose removal this node has missed. */
static void on_removed(struct rp_queues *qs, const struct frame *f)
{
	struct queue *q = frame_find(qs, f);
	uint64_t age_ns;

	age_ns = removal_on_frame(qs, f);
	/* The removal is known already, or this node has none of the queue's messages. */
	if (age_ns == RP_NEVER || !state_if_local(q))
		return;
	/* The dispatcher delivers nothing until the command below has its result. */
	q->roles->missed_removals++;
	publisher_submit(qs, q, RP_QUEUE_REMOVE_OLDER, 0, age_ns + 1, on_missed_removal_result, 0);
}

/* Returns true if a command needs a step of the queue, regardless of the command's result. */
static bool command_needs_step(const struct rp_queues *qs, const struct queue *q, uint8_t type)
{
	const struct state *s = state_if_local(q);

	if (!s || !transfer_is_settled(qs, q))
		return true;
	/* Chunks go straight to their requester, and wake the queue only if they have to wait. */
	if (type == RP_QUEUE_RESPOND)
		return reply_needs_step(s);
	/* After a publish or an ack, the dispatcher decides whether a step follows. */
	if (type == RP_QUEUE_PUBLISH)
		return q->durable;
	return type != RP_QUEUE_ACK;
}

static void on_command_frame(struct rp_queues *qs, const struct frame *f)
{
	struct queue *q = frame_find(qs, f);

	if (q && command_needs_step(qs, q, f->type))
		queue_wake(qs, q);
	dispatcher_on_command(qs, q, f);
	/* A call needs a poll, but no step of the queue's roles. */
	if (q && !rp_list_empty(&qs->calls_due))
		queue_schedule(qs, q);
}

/* Most results leave nothing to do, so the publisher decides about a step. */
static void on_result_frame(struct rp_queues *qs, const struct frame *f)
{
	struct queue *q = directory_by_id(qs, f->to);

	queue_catch_up(qs, q);
	if (q && q->roles)
		publisher_on_frame(qs, q, f);
}

/*
 * Handles the frames that interrupt a publisher's session, which is a numbered series of
 * commands: the dispatcher's FRAME_REDIRECT, and the FRAME_CLOSE of an idle publisher.
 */
static void on_session_frame(struct rp_queues *qs, const struct frame *f)
{
	struct queue *q = frame_wake_queue(qs, f);

	if (!q)
		return;
	if (f->type == FRAME_CLOSE)
		dispatcher_on_close(q, f);
	else
		publisher_on_frame(qs, q, f);
}

static void on_opened(struct rp_queues *qs, struct queue *q, uint64_t edge_node,
	const struct rp_queue_result *result)
{
	ownership_answer_edge(qs, q, edge_node, result->status == RP_Q_OK);
}

/*
 * Handles FRAME_SPONSOR. This node finds or creates the queue as for a client of its own, so the
 * usual rules for memory queues and durable queues apply. A refused edge node asks another member.
 */
static void sponsor_queue(struct rp_queues *qs, const struct frame *f)
{
	struct queue *q = directory_open(qs, f->name, hash_of(f->name));

	if (!q || queue_isolated(qs, q, f->node))
		return;
	if (publisher_admit(q, RP_QUEUE_OPEN, 0) == RP_Q_OK)
		publisher_submit(qs, q, RP_QUEUE_OPEN, 0, 0, on_opened, f->node);
}

/* Passes a frame of an election, or an announcement of a dispatcher, to ownership.c. */
static void on_ownership_frame(struct rp_queues *qs, const struct frame *f)
{
	struct queue *q;

	if (f->type == FRAME_SPONSOR) {
		sponsor_queue(qs, f);
		return;
	}
	/* An arbiter must remember the elected node, so only an election creates the queue. */
	if (f->type == FRAME_ELECT)
		q = directory_open(qs, f->name, hash_of(f->name));
	else
		q = frame_wake_queue(qs, f);
	ownership_on_frame(qs, q, f);
}

/* Passes a frame of the replication of a durable queue to lib/durable. */
static bool on_durable_frame(struct rp_queues *qs, const struct frame *f)
{
	struct queue *q;

	/* A node without durable queues ignores the frame. */
	if (!qs->journal)
		return true;
	q = frame_wake_queue(qs, f);
	return qs->journal->on_frame(qs, q, f);
}

static bool on_nats_frame(struct rp_queues *qs, const struct frame *f)
{

	if (!qs->ops->nats_frame)
		return true;
	return qs->ops->nats_frame(qs->ctx, f->node, f->rest, qs->allocator.input);
}

/* Passes a frame of a known type to the receiving role. */
static bool on_frame(struct rp_queues *qs, const struct frame *f)
{
	if (rp_frame_has(f->type, RP_TRAIT_COMMAND)) {
		on_command_frame(qs, f);
		return true;
	}
	if (rp_frame_has(f->type, RP_TRAIT_TO_SUBSCRIBER))
		return subscriber_on_frame(qs, f);
	if (rp_frame_has(f->type, RP_TRAIT_OWNERSHIP)) {
		on_ownership_frame(qs, f);
		return true;
	}
	switch (f->type) {
	case FRAME_RESULT:
	case FRAME_CONFIRM:
		on_result_frame(qs, f);
		return true;
	case FRAME_REDIRECT:
	case FRAME_CLOSE:
		on_session_frame(qs, f);
		return true;
	case FRAME_WRITTEN:
		dispatcher_on_written(qs, f);
		return true;
	case FRAME_SLOTS:
		dispatcher_on_slots(qs, f);
		return true;
	case FRAME_LEFT:
		dispatcher_on_left(qs, f);
		return true;
	case FRAME_DURABLE:
		return on_durable_frame(qs, f);
	case FRAME_REMOVED:
		on_removed(qs, f);
		return true;
	case FRAME_EXHAUSTED:
		return on_exhausted(qs, f);
	case FRAME_TASK_ENDED:
		return on_task_ended(qs, f);
	case FRAME_SPACE:
		target_on_space(qs, f);
		return true;
	case FRAME_NATS:
		return on_nats_frame(qs, f);
	default:
		return transfer_on_frame(qs, f);
	}
}

/* Works as on_frame() for a frame that frame_read() has copied, and drops the copy. */
static bool on_copied_frame(struct rp_queues *qs, const struct frame *f)
{
	struct rp_buffer *input = qs->allocator.input;
	bool is_valid;

	if (input)
		qs->allocator.input = f->copy;
	is_valid = on_frame(qs, f);
	qs->allocator.input = input;
	rp_buffer_put(f->copy);
	return is_valid;
}

/* Reads and handles a frame that has arrived completely. Returns false if it is malformed. */
static bool receive_frame(struct rp_queues *qs, uint64_t node, const struct frame_header *h)
{
	const uint8_t *name = (const uint8_t *)(h + 1);
	struct frame f = {
		.node = node,
		.type = h->type,
		.to = h->to,
		.name = {name, h->name_bytes},
		.rest = {name + h->name_bytes, h->bytes - sizeof(*h) - h->name_bytes},
	};

	if (!frame_read(&f, h->layout, qs->allocator.pool))
		return false;
	return f.copy ? on_copied_frame(qs, &f) : on_frame(qs, &f);
}

int64_t rp_queues_receive(
	struct rp_queues *qs, uint64_t node, struct rp_span bytes, uint64_t now_ns)
{
	size_t length = bytes.length;
	/* The frames in the last `cold_bytes` of the input have not been prefetched for. */
	size_t cold_bytes = warm_pays(qs) ? length : 0;

	qs->now_ns = now_ns;
	while (bytes.length >= sizeof(struct frame_header)) {
		const struct frame_header *h = (const void *)bytes.data;

		if (h->bytes < sizeof(*h) + h->name_bytes || h->bytes > RP_QUEUE_FRAME_BYTES_MAX)
			return -EPROTO;
		/* The caller passes an incomplete frame again, together with the rest. */
		if (h->bytes > bytes.length)
			break;
		/* The prefetched frames are used up, so prefetch the queues of the next group. */
		if (bytes.length <= cold_bytes)
			cold_bytes = bytes.length - warm_frames(qs, bytes);
		span_skip(&bytes, h->bytes);
		if (!receive_frame(qs, node, h))
			return -EPROTO;
	}
	return (int64_t)(length - bytes.length);
}

int64_t rp_queues_receive_shared(struct rp_queues *qs, uint64_t node, struct rp_span bytes,
	struct rp_buffer *buffer, uint64_t now_ns)
{
	int64_t taken;

	qs->allocator.input = buffer;
	taken = rp_queues_receive(qs, node, bytes, now_ns);
	qs->allocator.input = NULL;
	return taken;
}

/* Empties a reusable vector, and frees the memory of a large vector. */
static void recycle_vector(struct rp_queues *qs, struct vector *vector)
{
	vector->length = 0;
	if (vector->capacity > VECTOR_KEEP_BYTES)
		vector_free(&qs->memory, vector);
}

/*
 * Processes the loopback up to the last frame whose variable part (the *rest*) was not copied, but
 * has stayed in a shared buffer. rp_queues_receive() cannot decode such a frame, and gets only the
 * ordinary frames in between. Returns the frames that follow.
 */
static struct rp_span receive_rests(struct rp_queues *qs, struct rp_span frames)
{
	struct vector rests = qs->loopback_rests;
	size_t done = 0;

	/* The handlers may send new frames of this kind, which belong to the next round. */
	qs->loopback_rests = (struct vector){0};
	for (size_t at = 0; at < rests.length; at += sizeof(struct loopback_rest)) {
		const struct loopback_rest *rest = (const void *)(rests.data + at);
		const struct frame_header *h = (const void *)(frames.data + rest->offset);
		const struct rp_span earlier = {frames.data + done, rest->offset - done};
		const struct rp_span name = {(const uint8_t *)(h + 1), h->name_bytes};
		const struct frame f = {
			.node = qs->config.node,
			.type = h->type,
			.to = h->to,
			.name = name,
			.fixed = name.data + name.length,
			.rest = rest->bytes,
			.head = name.data + name.length + h->layout.fixed_bytes,
		};

		rp_queues_receive(qs, qs->config.node, earlier, qs->now_ns);
		/* A handler that keeps the rest can then take a reference instead of a copy. */
		qs->allocator.input = rest->buffer;
		on_frame(qs, &f);
		qs->allocator.input = NULL;
		done = rest->offset + h->bytes;
	}
	loopback_rests_free(qs, &rests);
	return (struct rp_span){frames.data + done, frames.length - done};
}

/* Processes the frames that this shard has sent to itself so far. */
static void receive_loopback(struct rp_queues *qs)
{
	struct vector frames = qs->loopback;
	struct rp_span bytes = {frames.data, frames.length};

	/* The two vectors swap, so that the handlers can send while these frames are read. */
	qs->loopback = qs->spare;
	qs->spare = frames;
	if (qs->loopback_rests.length > 0)
		bytes = receive_rests(qs, bytes);
	rp_queues_receive(qs, qs->config.node, bytes, qs->now_ns);
	/* The loopback was congested, and queues may be waiting for space. */
	if (qs->spare.length >= LOOPBACK_BYTES_MAX)
		rp_queues_unblock(qs);
	recycle_vector(qs, &qs->spare);
}

/* ---- Steps and timers ---- */

/* Returns true if a queue still needs its roles on this node. */
static bool queue_is_in_use(const struct queue *q)
{
	const struct roles *r = q->roles;

	if (r->state || r->publisher || !rp_list_empty(&r->subscriptions))
		return true;
	if (r->incoming || !rp_list_empty(&r->transfers) || r->task_waits)
		return true;
	if (!rp_list_empty(&r->work) || !rp_list_empty(&r->deferred))
		return true;
	return q->ownership == OWNERSHIP_ACQUIRING || q->durable;
}

/* Returns true if a queue is being transferred, or may have to be. */
static bool needs_transfer_step(const struct rp_queues *qs, const struct queue *q)
{
	if (q->roles->incoming || !rp_list_empty(&q->roles->transfers))
		return true;
	return q->ownership == OWNERSHIP_LOCAL && !transfer_is_settled(qs, q);
}

/* Gives the present settings to all states of a queue. */
static void apply_policy(struct rp_queues *qs, struct queue *q)
{
	q->roles->awaits_policy = false;
	/* A state that the engine does not have may point to the merged settings too. */
	queue_policy(qs, q);
	if (q->roles->state)
		state_set_policy(q->roles->state);
	transfer_set_policy(q);
}

/* Applies postponed settings, and then continues with the commands that have had to wait. */
static void release_commands(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;

	if (r->awaits_policy)
		apply_policy(qs, q);
	if (!rp_list_empty(&r->deferred))
		dispatcher_resume(qs, q);
	r->holds_commands = !rp_list_empty(&r->deferred);
}

/* Gives a step to all roles. The publisher is the last, since the others submit commands. */
static void step_all(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;

	r->woken = false;
	if (r->holds_commands)
		release_commands(qs, q);
	if (r->state)
		dispatcher_step(r->state);
	if (q->durable)
		qs->journal->step(q);
	if (needs_transfer_step(qs, q))
		transfer_step(qs, q);
	if (q->ownership == OWNERSHIP_ACQUIRING)
		ownership_step(qs, q);
	if (qs->defence.is_active)
		ownership_defend(qs, q);
	if (subscriber_needs_step(r))
		subscriber_step(qs, q);
	if (r->task_waits)
		task_waits_step(qs, q);
	if (r->publisher)
		publisher_step(qs, q);
	/* The arbiter's answer that the queue has no dispatcher is good for one step only. */
	r->found_vacant = false;
	/* An idle queue costs no memory for a state. The next command creates a new state. */
	if (r->state && state_is_empty(r->state) && !transfer_is_copying(q)) {
		transfer_discard_empty(r->state);
		r->state = NULL;
	}
	/* The step may have changed the size of the queue, which the quota has to count. */
	if (r->tenant && r->tenant->sum.quota)
		tenant_report(r->tenant);
}

/* Gives up an unused queue. The directory keeps the entry while the queue has a record. */
static void forget_queue(struct rp_queues *qs, struct queue *q)
{
	if (q->roles)
		directory_deactivate(qs, q);
	/* A stopping node skips the idle time, so its successor's record may be on its way. */
	if (directory_has_stale_record(qs, q) && !qs->drain.is_final)
		qs->ops->released(qs->ctx, queue_name(q), /* epoch= */ 0);
	if (directory_must_release(qs, q))
		ownership_release(qs, q);
	if (!q->recorded)
		directory_remove(qs, q);
	else
		rp_list_unlink(&q->link);
}

/* Gives a step to a woken queue. A queue that is unused afterwards rests. */
static void queue_step(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;

	/* Without `woken`, only the publisher has asked for the step. */
	if (r->woken || q->durable)
		step_all(qs, q);
	else if (r->publisher)
		publisher_step(qs, q);
	if (queue_is_in_use(q))
		return;
	/* No requester comes back to a temporary queue that has lost its consumer. */
	if (q->is_temporary && q->ownership == OWNERSHIP_LOCAL)
		forget_queue(qs, q);
	/* Nothing is known about an inbox whose subscription has been refused. */
	else if (q->is_inbox && !q->recorded && q->epoch == 0)
		forget_queue(qs, q);
	/* The temporary queue of a requester on another node may have ended. */
	else if (q->is_temporary && !q->recorded)
		directory_deactivate(qs, q);
	else
		directory_rest(qs, q);
}

/*
 * Forgets the queues that have been idle for `idle_ns`, from a list that has the oldest queue
 * first. If a queue remains, the function schedules the sweep that continues.
 */
static void expire_list(struct rp_queues *qs, struct rp_list *list, uint64_t idle_ns)
{
	for (unsigned i = 0; !rp_list_empty(list); i++) {
		uint64_t at_ns = queue_of(list->next)->idle_ns + idle_ns;

		/* Forgetting a queue deletes a record, so the control thread must keep up. */
		if (at_ns > qs->now_ns || i == SWEEP_QUEUES ||
			qs->ops->records_congested(qs->ctx)) {
			queue_timer_by(qs, &qs->sweep, RP_MAX(at_ns, qs->now_ns + RP_NS_PER_MS));
			return;
		}
		forget_queue(qs, queue_of(list->next));
	}
}

/* Returns true if a local queue has nothing that would be lost with the state. */
static bool has_no_work(const struct queue *q)
{
	const struct state *s = q->roles->state;

	if (!rp_list_empty(&q->roles->transfers))
		return false;
	if (!s)
		return true;
	return s->backlog.log.live == 0 && !s->clearing && !replies_are_running(s);
}

/*
 * Evicts the consumers of a draining node whose queue has left. A queue that the zone policy keeps
 * on the node serves its consumers until the queue is empty, and then ends. A node without peers
 * keeps serving.
 */
static void drain_finish_queue(struct rp_queues *qs, struct queue *q)
{
	bool is_local_memory_queue = q->ownership == OWNERSHIP_LOCAL && !q->durable;

	if (is_local_memory_queue && has_no_work(q) && transfer_has_peer(qs)) {
		if (q->roles->state)
			state_free(q->roles->state, RP_QUEUE_ABANDONED);
		q->roles->state = NULL;
		ownership_release(qs, q);
	}
	if (q->ownership != OWNERSHIP_LOCAL)
		subscriber_evict(qs, q, /* all= */ true);
}

/* Counts a local queue of a draining node, which may be one that fits on no peer. */
static void drain_count(struct rp_queues *qs, const struct queue *q)
{
	const struct state *s = q->roles->state;

	/* A queue that stays must not keep the unused queues from being woken. */
	if (s && s->search.failure.node != 0 && !q->durable)
		target_note_misfit(
			&qs->drain.found, q, s->search.failure.node, s->search.failure.free_bytes);
	else
		qs->drain.local_count++;
}

/* Publishes the queues that a whole pass has found to fit on no peer. */
static void drain_report_misfits(struct rp_queues *qs)
{
	char text[RP_QUEUE_MISFIT_TEXT_BYTES];

	if (qs->drain.found.count > 0 && qs->drain.misfit.count == 0) {
		rp_queue_misfit_text(&qs->drain.found, text);
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING, "%s", text);
	}
	qs->drain.misfit = qs->drain.found;
}

static void drain_visit(struct rp_queues *qs, struct queue *q)
{
	if (qs->drain.is_final) {
		drain_finish_queue(qs, q);
	} else if (q->ownership == OWNERSHIP_LOCAL) {
		/* The step of a local queue starts the transfer. */
		drain_count(qs, q);
		queue_wake(qs, q);
	} else {
		subscriber_evict(qs, q, /* all= */ false);
	}
}

/* Deals with the unused queues of a draining node, after a pass over the active ones. */
static void drain_unused(struct rp_queues *qs)
{
	unsigned local_count = qs->drain.local_count;
	struct rp_list *n, *next;

	if (qs->drain.is_final) {
		/* The unused queues end at once, without their usual idle time. */
		if (transfer_has_peer(qs) && qs->local_count > 0) {
			expire_list(qs, &qs->dormant, 0);
			expire_list(qs, &qs->idle, 0);
		}
		return;
	}
	/* Unused local queues have to move too, but only while few others are awake. */
	rp_list_foreach_safe (n, next, &qs->idle) {
		if (queue_of(n)->ownership != OWNERSHIP_LOCAL)
			continue;
		if (local_count < SWEEP_QUEUES)
			queue_wake(qs, queue_of(n));
		local_count++;
	}
	for (; local_count < SWEEP_QUEUES && !rp_list_empty(&qs->dormant); local_count++)
		queue_wake(qs, queue_of(qs->dormant.next));
	/* Further queues may be waiting. */
	if (local_count >= SWEEP_QUEUES)
		queue_timer_by(qs, &qs->sweep, qs->now_ns + DRAIN_RETRY_NS / 10);
}

/* Begins a pass that wakes the local queues of a draining node, or finally evicts the consumers. */
static void drain_step(struct rp_queues *qs)
{
	queue_timer_by(qs, &qs->sweep, qs->now_ns + DRAIN_RETRY_NS);
	if (qs->drain.is_open)
		return;
	qs->drain.is_open = true;
	qs->has_walks = true;
	qs->drain.is_final = !transfer_has_movable(qs, /* willing= */ false);
	qs->drain.local_count = 0;
	qs->drain.found = (struct rp_queue_misfit){0};
	rp_list_walk_start(&qs->drain.walk, &qs->active);
}

/* Returns true if the only copy of a recorded queue is in the memory of a peer. */
static bool lives_only_at(const struct queue *q, uint64_t node)
{
	if (q->ownership != OWNERSHIP_REMOTE || q->owner != node)
		return false;
	return q->recorded && !q->durable;
}

/*
 * Continues to count the queues whose messages are unavailable with a peer, and lost if the peer
 * has crashed. The last step logs the result.
 */
static void census_step(struct rp_queues *qs, struct peer *p)
{
	uint32_t end = RP_MIN(p->census.next_index + CENSUS_QUEUES, directory_index_count(qs));

	for (; p->census.next_index < end; p->census.next_index++) {
		const struct queue *q = directory_at(qs, p->census.next_index);

		if (q && lives_only_at(q, p->node))
			p->census.count++;
	}
	if (end < directory_index_count(qs))
		return;
	p->census.is_open = false;
	qs->census_count--;
	qs->counters.dispatchers_lost += p->census.count;
	if (p->census.count > 0)
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"node %" PRIx64
			" is unreachable and was the dispatcher of %u queues of shard "
			"%u; their messages are lost if that node has crashed",
			p->node, p->census.count, qs->config.shard);
}

/* Starts the census for a peer that has been lost. With few queues, the census ends at once. */
static void census_start(struct rp_queues *qs, struct peer *p)
{
	if (p->census.is_open)
		return;
	p->census.is_open = true;
	p->census.next_index = 0;
	p->census.count = 0;
	qs->census_count++;
	qs->has_walks = true;
	census_step(qs, p);
}

static bool has_open_walks(const struct rp_queues *qs)
{
	if (rp_list_walk_has_next(&qs->waking) || rp_list_walk_has_next(&qs->resetting))
		return true;
	return qs->drain.is_open || qs->census_count > 0;
}

/* Continues the passes over all queues, each by a bounded number of queues. */
static void continue_walks(struct rp_queues *qs)
{
	for (struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (p->census.is_open)
			census_step(qs, p);
	}
	for (unsigned i = 0; i < WALK_QUEUES && rp_list_walk_has_next(&qs->resetting); i++)
		queue_apply_resets(qs, queue_of(rp_list_walk_next(&qs->resetting)));
	for (unsigned i = 0; i < WALK_QUEUES && rp_list_walk_has_next(&qs->waking); i++)
		queue_wake(qs, queue_of(rp_list_walk_next(&qs->waking)));
	if (qs->mode == RP_QUEUES_SERVING)
		qs->drain.is_open = false;
	if (!qs->drain.is_open)
		return;
	for (unsigned i = 0; i < WALK_QUEUES && rp_list_walk_has_next(&qs->drain.walk); i++)
		drain_visit(qs, queue_of(rp_list_walk_next(&qs->drain.walk)));
	if (rp_list_walk_has_next(&qs->drain.walk))
		return;
	qs->drain.is_open = false;
	drain_report_misfits(qs);
	drain_unused(qs);
}

static void run_walks(struct rp_queues *qs)
{
	continue_walks(qs);
	qs->has_walks = has_open_walks(qs);
}

/*
 * After a partition has ended, the records of the other side arrive within dead_after_ns, unless
 * that side falls silent again. Noticing the silence takes another dead_after_ns.
 */
static void split_start_countdown(struct rp_queues *qs)
{
	qs->split_left_ns = 2 * qs->config.dead_after_ns;
	queue_timer_by(qs, &qs->sweep, qs->now_ns + SPLIT_TICK_NS);
}

/*
 * Reduces the time for which a split brain is still possible. RP_NEVER suspends the countdown. A
 * frozen node receives no records, so a long gap between two sweeps counts as only one tick.
 */
static void split_count_down(struct rp_queues *qs)
{
	uint64_t passed_ns = RP_MIN(qs->now_ns - qs->swept_ns, SPLIT_TICK_NS);

	qs->swept_ns = qs->now_ns;
	if (qs->split_left_ns == 0 || qs->split_left_ns == RP_NEVER)
		return;
	qs->split_left_ns -= RP_MIN(qs->split_left_ns, passed_ns);
	queue_timer_by(qs, &qs->sweep, qs->now_ns + SPLIT_TICK_NS);
}

/* Makes the next polls give every active queue a step. */
static void wake_active(struct rp_queues *qs)
{
	rp_list_walk_start(&qs->waking, &qs->active);
	qs->has_walks = true;
}

static void review_defence(struct rp_queues *qs)
{
	bool needs_steps = ownership_review_defence(qs);

	if (needs_steps)
		wake_active(qs);
}

/* Does the shard's periodic work. A part with more to do arms the timer again. */
static void sweep(struct rp_queues *qs)
{
	size_t count_before = qs->by_name.count;

	split_count_down(qs);
	review_defence(qs);
	removals_step(qs);
	consumers_expire_replay(qs);
	replies_expire(qs);
	expire_list(qs, &qs->dormant, qs->config.limits.idle_ns);
	expire_list(qs, &qs->idle, qs->config.limits.idle_ns);
	expire_list(qs, &qs->unrecorded, UNRECORDED_NS);
	recycle_vector(qs, &qs->scratch);
	recycle_vector(qs, &qs->body);
	recycle_vector(qs, &qs->found);
	recycle_vector(qs, &qs->key);
	directory_trim(qs, qs->by_name.count < count_before);
	if (qs->mode != RP_QUEUES_SERVING)
		drain_step(qs);
}

/*
 * Prepares for the handler of a state's timer, and returns true if the handler may run. A frozen
 * state must not change, so the timers are postponed until the state is served, merged or freed.
 */
static bool admit_state_timer(struct state *s, struct timer *t)
{
	if (s->phase == PHASE_FROZEN) {
		queue_timer_set(s->qs, t, s->qs->now_ns + FROZEN_RETRY_NS);
		return false;
	}
	queue_wake(s->qs, s->queue);
	return true;
}

/* Returns the queue that a timer belongs to, or NULL for the shard's own timer. */
static const struct queue *timer_queue(struct timer *t)
{
	switch (t->type) {
	case TIMER_QUEUE:
		return RP_CONTAINER_OF(t, struct roles, timer)->queue;
	case TIMER_ENTRY:
		return RP_CONTAINER_OF(t, struct entry, timer)->owner->queue;
	case TIMER_CONSUMER:
		return RP_CONTAINER_OF(t, struct consumer, timer)->owner->queue;
	case TIMER_HEALTH:
		return RP_CONTAINER_OF(t, struct consumer, health.timer)->owner->queue;
	case TIMER_REPLY:
		return RP_CONTAINER_OF(t, struct reply_stream, timer)->owner->queue;
	case TIMER_SUBSCRIPTION:
		return subscriber_timer_queue(t);
	case TIMER_PROBE:
		return publisher_timer_queue(t);
	case TIMER_TASK_WAIT:
		return task_wait_timer_queue(t);
	case TIMER_SWEEP:
		break;
	}
	return NULL;
}

/* Passes a timer that has fired to the module whose struct contains the timer. */
static void on_timer(struct rp_queues *qs, struct timer *t)
{
	struct consumer *c;
	struct reply_stream *reply;
	struct entry *e;

	switch (t->type) {
	case TIMER_QUEUE:
		queue_wake(qs, RP_CONTAINER_OF(t, struct roles, timer)->queue);
		break;
	case TIMER_ENTRY:
		e = RP_CONTAINER_OF(t, struct entry, timer);
		if (admit_state_timer(e->owner, t))
			dispatcher_on_entry_timer(e);
		break;
	case TIMER_CONSUMER:
		c = RP_CONTAINER_OF(t, struct consumer, timer);
		if (admit_state_timer(c->owner, t))
			dispatcher_on_consumer_timer(c);
		break;
	case TIMER_HEALTH:
		c = RP_CONTAINER_OF(t, struct consumer, health.timer);
		if (admit_state_timer(c->owner, t))
			health_on_timer(c);
		break;
	case TIMER_REPLY:
		reply = RP_CONTAINER_OF(t, struct reply_stream, timer);
		if (admit_state_timer(reply->owner, t))
			reply_on_timer(reply);
		break;
	case TIMER_SUBSCRIPTION:
		subscriber_on_timer(qs, t);
		break;
	case TIMER_PROBE:
		publisher_on_probe_timer(qs, t);
		break;
	case TIMER_TASK_WAIT:
		task_wait_on_timer(qs, t);
		break;
	case TIMER_SWEEP:
		sweep(qs);
		break;
	}
}

/* Returns true if a command for a queue would overtake no earlier command of this node. */
static bool may_execute_at_once(const struct rp_queues *qs, const struct queue *q)
{
	if (!q->roles || !q->roles->state)
		return false;
	return publisher_may_be_skipped(qs, q) && !q->roles->holds_commands;
}

/* Executes a command for a local queue at once. Returns false if the command must wait. */
static bool execute_at_once(struct rp_queues *qs, struct queue *q,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest,
	struct rp_queue_result *result)
{
	int64_t balance = work_balance(qs);
	bool is_done;

	if (!may_execute_at_once(qs, q) || !work_admits_command(qs, q->roles))
		return false;
	if (!transfer_is_settled(qs, q))
		queue_wake(qs, q);
	is_done = dispatcher_execute(
		q->roles->state, request->type, head, rest, request->age_ns, result);
	work_count_command(qs, q->roles, balance);
	return is_done;
}

static void on_call_result(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	dispatcher_on_call_done(qs, token, result->status);
}

/* Submits a call to a queue of this shard. The call may be finished and freed on return. */
static void submit_call_here(struct rp_queues *qs, struct call *call)
{
	const struct rp_queue_request *request = &call->request;
	const struct rp_span body = {call->body, request->body_bytes};
	struct queue *q = directory_open(qs, request->name, request->hash);
	struct rp_queue_result result;

	if (!q) {
		dispatcher_on_call_done(qs, request->token, RP_Q_LIMIT);
		return;
	}
	if (execute_at_once(qs, q, request, (struct rp_span){0}, body, &result)) {
		dispatcher_on_call_done(qs, request->token, result.status);
		return;
	}
	/* The queue is remote or has earlier commands, so the call goes through the publisher. */
	publisher_submit_request(qs, q, request, (struct rp_span){0}, body, on_call_result);
}

/* Submits the commands that dispatchers have for other queues, in order. */
static void submit_calls(struct rp_queues *qs)
{
	while (!rp_list_empty(&qs->calls_due)) {
		struct call *call = rp_list_entry(qs->calls_due.next, struct call, due);
		int rc;

		/* The hash of a queue's name selects the queue's shard. */
		if (rp_hash_pick(call->request.hash, qs->config.shards) == qs->config.shard) {
			rp_list_unlink(&call->due);
			submit_call_here(qs, call);
			continue;
		}
		rc = qs->ops->call(qs->ctx, &call->request, call->body);
		/* The path to the other shard is full, so a later poll tries again. */
		if (rc != 0)
			return;
		rp_list_unlink(&call->due);
	}
}

/* Returns true if some workload may have items in a line of this kind. */
static bool has_turns(const struct rp_queues *qs, enum line_kind kind)
{
	return !rp_list_empty(&qs->turns[kind]);
}

/* Gives a step to the queue that is first in a line of steps, and ends the line's turn. */
static void step_first(struct rp_queues *qs, struct line *line)
{
	struct roles *r = rp_list_entry(line->items.next, struct roles, work);

	queue_catch_up(qs, r->queue);
	r->round = qs->round;
	r->scheduled = false;
	rp_list_unlink(&r->work);
	/* The step may free the workload. */
	line_end_turn(&qs->turns[LINE_STEPS], line);
	/* Another tenant may have used up the budget. */
	if (r->workload->stepped_poll != qs->poll) {
		r->workload->stepped_poll = qs->poll;
		work_grant(qs, work_budget(qs) / WORK_TURN_SHARE);
	}
	queue_step(qs, r->queue);
}

/*
 * Gives up to `budget` woken queues a step, and returns the unused budget. The workloads take turns
 * with one step each. A queue that wakes itself waits for the next round.
 */
static unsigned run_steps(struct rp_queues *qs, unsigned budget)
{
	struct rp_list *turns = &qs->turns[LINE_STEPS];
	struct rp_list next_round;

	qs->round++;
	rp_list_init(&next_round);
	if (warm_pays(qs))
		warm_steps(qs);
	while (budget > 0 && !rp_list_empty(turns)) {
		struct line *line = line_take_turn(turns);

		if (rp_list_empty(&line->items))
			continue;
		if (rp_list_entry(line->items.next, struct roles, work)->round == qs->round) {
			line_await_turn(&next_round, line);
			continue;
		}
		step_first(qs, line);
		budget = work_is_overdrawn(qs) ? 0 : budget - 1;
	}
	/* These lines have had no step in their turn, and so keep their places at the front. */
	if (!rp_list_empty(&next_round)) {
		rp_list_splice_back(&next_round, turns);
		rp_list_splice_back(turns, &next_round);
	}
	return budget;
}

static bool has_due_timers(const struct rp_queues *qs)
{
	return !rp_list_empty(&qs->wheel.due) || has_turns(qs, LINE_TIMERS);
}

/* Passes the due timers to their workloads. That costs far less than firing the timers. */
static void sort_due_timers(struct rp_queues *qs)
{
	for (unsigned i = 0; i < POLL_TIMERS && !rp_list_empty(&qs->wheel.due); i++) {
		struct rp_list *link = rp_list_pop_front(&qs->wheel.due);
		const struct queue *q = timer_queue(RP_CONTAINER_OF(link, struct timer, node.link));

		workload_add(qs, q ? q->roles->workload : &qs->common, LINE_TIMERS, link);
	}
}

/* Fires due timers within the work budget. The workloads take turns with one timer each. */
static void run_timers(struct rp_queues *qs)
{
	struct rp_list *turns = &qs->turns[LINE_TIMERS];

	sort_due_timers(qs);
	while (work_is_left(qs) && !rp_list_empty(turns)) {
		struct line *line = line_take_turn(turns);
		struct timer *t;

		if (rp_list_empty(&line->items))
			continue;
		t = RP_CONTAINER_OF(line->items.next, struct timer, node.link);
		rp_wheel_del(&qs->wheel, &t->node);
		line_end_turn(turns, line);
		on_timer(qs, t);
		work_spend(qs, RP_COST_ITEM);
	}
}

/* Sends the confirmations that are due by `until_ns`. */
static void send_due_confirmations(struct rp_queues *qs, uint64_t until_ns)
{
	while (qs->confirmation_count > 0 && qs->confirmations[0].due_ns <= until_ns)
		confirmations_send(qs, qs->confirmations[0].node);
}

bool rp_queues_poll(struct rp_queues *qs, uint64_t now_ns)
{
	unsigned budget = POLL_STEPS;

	qs->now_ns = now_ns;
	qs->work_left = work_budget(qs);
	qs->work_allowed = 0;
	qs->poll++;
	rp_wheel_advance(&qs->wheel, now_ns);
	if (has_due_timers(qs))
		run_timers(qs);
	send_due_confirmations(qs, now_ns);
	if (qs->has_walks)
		run_walks(qs);
	if (has_turns(qs, LINE_EVENTS))
		subscribers_retry(qs);
	/* Several rounds let a local command, the delivery and the result fit into one poll. */
	for (unsigned round = 0; round < POLL_ROUNDS && budget > 0; round++) {
		if (has_turns(qs, LINE_STEPS))
			budget = run_steps(qs, budget);
		if (!rp_list_empty(&qs->calls_due))
			submit_calls(qs);
		if (qs->loopback.length > 0)
			receive_loopback(qs);
		/* Only timers for which the work budget did not suffice can be left. */
		if (!rp_queues_has_work(qs))
			return has_due_timers(qs);
		/* The commands in the loopback can overdraw the budget, just as steps can. */
		if (work_is_overdrawn(qs))
			break;
	}
	return true;
}

bool rp_queues_has_work(const struct rp_queues *qs)
{
	return has_turns(qs, LINE_STEPS) || qs->loopback.length > 0 || qs->has_walks;
}

uint64_t rp_queues_next_deadline(const struct rp_queues *qs)
{
	uint64_t at_ns = rp_wheel_next(&qs->wheel);

	if (rp_queues_has_work(qs) || has_turns(qs, LINE_TIMERS))
		return 0;
	if (qs->confirmation_count > 0)
		at_ns = RP_MIN(at_ns, qs->confirmations[0].due_ns);
	/* No event says when the owner accepts a refused event or call. */
	if (has_turns(qs, LINE_EVENTS) || !rp_list_empty(&qs->calls_due))
		return RP_MIN(at_ns, qs->now_ns + OWNER_RETRY_NS);
	return at_ns;
}

/* ---- Configuration and cluster state ---- */

/* Returns the place on rp_queues.active that follows the inboxes, to which no policy applies. */
static struct rp_list *after_inboxes(struct rp_queues *qs)
{
	struct rp_list *n = &qs->active;

	while (n->prev != &qs->active && !queue_of(n->prev)->is_inbox)
		n = n->prev;
	return n;
}

void rp_queues_set_wall_offset(struct rp_queues *qs, int64_t offset_ns)
{
	qs->wall_offset_ns = offset_ns;
}

void rp_queues_set_limits(struct rp_queues *qs, const struct rp_queue_limits *limits)
{
	qs->config.limits = *limits;
	sweep_soon(qs);
}

/* Applies new settings to a queue that is in use. */
static void queue_on_policy(struct rp_queues *qs, struct queue *q)
{
	apply_policy(qs, q);
	queue_wake(qs, q);
}

/*
 * Works as queue_on_policy() for a changed definition. One pattern can concern many queues, so the
 * queues beyond the work budget get the settings in their steps, and before any further command.
 */
static void queue_on_definition(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;
	bool is_moving = r->incoming || !rp_list_empty(&r->transfers);

	if (work_is_left(qs) || is_moving) {
		work_spend(qs, RP_COST_ITEM);
		queue_on_policy(qs, q);
		return;
	}
	/* A queue without a state looks the settings up at each use. */
	if (r->state) {
		r->awaits_policy = true;
		r->holds_commands = true;
	}
	queue_wake(qs, q);
}

typedef void queue_visitor(struct rp_queues *qs, struct queue *q);

/* Makes every queue resolve the settings again. An idle queue does so at the next use. */
static void renew_all_policies(struct rp_queues *qs, queue_visitor *renew)
{
	struct rp_list *n;

	next_policy_version(qs);
	for (n = after_inboxes(qs); n != &qs->active; n = n->next)
		renew(qs, queue_of(n));
}

/* The most changed patterns of one snapshot that are compared with the queues one by one. */
#define PATTERN_PASSES_MAX 4

/* Makes a queue resolve its settings again. */
static void outdate_policy(struct rp_queues *qs, struct queue *q)
{
	q->roles->policy_version = q->roles->memory_version = 0;
}

/* Applies the settings of an outdated queue, unless the queue is idle. */
static void renew_policy(struct rp_queues *qs, struct queue *q)
{
	if (q->roles->policy_version != qs->policy_version && !q->roles->idle)
		queue_on_definition(qs, q);
}

/* Applies one changed definition to the named or matching queues that are in use. */
static void on_definition(struct rp_queues *qs, const struct rp_definition_key *key)
{
	struct rp_list *n;
	struct queue *q;

	if (key->kind == RP_DEFINITION_PATTERN) {
		/* Idle queues may match too, and notice the new version at the next use. */
		next_policy_version(qs);
		for (n = after_inboxes(qs); n != &qs->active; n = n->next) {
			q = queue_of(n);
			if (rp_glob_match((const char *)key->path.data, q->name, q->name_bytes))
				queue_on_definition(qs, q);
		}
	} else if (key->kind == RP_DEFINITION_QUEUE) {
		q = find_by_name(qs, key->name);
		if (!q || !q->roles)
			return;
		outdate_policy(qs, q);
		renew_policy(qs, q);
	}
}

uint64_t rp_queues_memory_bytes(const struct rp_queues *qs)
{
	return __atomic_load_n(&qs->config.budget->used_bytes, __ATOMIC_RELAXED);
}

/* The most steps along dead-letter queues for one snapshot. Many changes can share one chain. */
#define CHAIN_STEPS_MAX 256
/* The most comparisons with patterns for those steps. */
#define CHAIN_MATCHES_MAX 4096

/*
 * Visits the queues in use that the dead letters of the changed queues can reach. Returns false if
 * that may miss a queue, because a pattern has changed or because the steps have run out.
 */
static bool visit_chains(
	struct rp_queues *qs, const struct rp_catalog *catalog, queue_visitor *visit)
{
	unsigned steps = 0, matches = 0;

	for (uint32_t i = 0; i < qs->catalog->changed_count; i++) {
		const struct rp_definition_key *key = &qs->catalog->changed[i]->key;
		struct rp_span name = key->name;

		if (key->kind == RP_DEFINITION_PATTERN)
			return false;
		if (key->kind != RP_DEFINITION_QUEUE)
			continue;
		/* Follow the dead-letter queue of each queue. The limit also ends a cycle. */
		for (;; steps++) {
			struct rp_span next;
			struct queue *q;

			matches += catalog->counts[RP_CATALOG_PATTERNS];
			if (matches > CHAIN_MATCHES_MAX)
				return false;
			next = rp_settings_dead_letter(catalog, name);
			if (next.length == 0)
				break;
			if (steps == CHAIN_STEPS_MAX)
				return false;
			name = next;
			q = find_by_name(qs, name);
			if (q && q->roles)
				visit(qs, q);
		}
	}
	return true;
}

/*
 * Visits the dead-letter queues whose inherited durability the latest changes may affect.
 *
 * @param catalog The catalog before or after the changes.
 */
static void visit_heirs(
	struct rp_queues *qs, const struct rp_catalog *catalog, queue_visitor *visit)
{
	struct rp_list *lists[] = {&qs->active, &qs->idle};
	struct rp_list *firsts[RP_ARRAY_SIZE(lists)];
	bool is_complete;
	struct rp_list *n;

	if (!rp_settings_may_inherit(catalog))
		return;
	is_complete = visit_chains(qs, catalog, visit);
	if (is_complete)
		return;
	firsts[0] = after_inboxes(qs);
	firsts[1] = qs->idle.next;
	/* The affected queues are unknown, so visit every dead-letter queue that has roles. */
	for (size_t i = 0; i < RP_ARRAY_SIZE(lists); i++) {
		for (n = firsts[i]; n != lists[i]; n = n->next) {
			if (rp_catalog_is_dead_letter_queue(catalog, queue_name(queue_of(n))))
				visit(qs, queue_of(n));
		}
	}
}

/* Two passes resolve a dead-letter queue only once, however many of its sources have changed. */
static void renew_heirs(struct rp_queues *qs, const struct rp_catalog *old)
{
	visit_heirs(qs, old, outdate_policy);
	visit_heirs(qs, qs->catalog, outdate_policy);
	visit_heirs(qs, old, renew_policy);
	visit_heirs(qs, qs->catalog, renew_policy);
}

void rp_queues_set_catalog(struct rp_queues *qs, const struct rp_catalog *catalog)
{
	const struct rp_catalog *old = qs->catalog;
	bool quotas_change = old->counts[RP_CATALOG_QUOTAS] != catalog->counts[RP_CATALOG_QUOTAS];
	bool policies_change =
		old->policies != catalog->policies || old->has_raft != catalog->has_raft;
	uint32_t patterns = 0;

	qs->catalog = catalog;
	/* Find out whether the changes are narrow enough to be applied one by one. */
	for (uint32_t i = 0; i < catalog->changed_count; i++) {
		const struct rp_definition_key *key = &catalog->changed[i]->key;

		if (key->kind == RP_DEFINITION_QUOTA)
			quotas_change = true;
		if (key->kind == RP_DEFINITION_PATTERN)
			patterns++;
	}
	if (quotas_change)
		quota_on_change(qs, old);
	/* No queue may keep pointing to the old policies and quotas. */
	if (policies_change || quotas_change) {
		renew_all_policies(qs, queue_on_policy);
		return;
	}
	/* One pass over the queues costs less than a pass for each pattern. */
	if (patterns > PATTERN_PASSES_MAX) {
		renew_all_policies(qs, queue_on_definition);
		return;
	}
	for (uint32_t i = 0; i < catalog->changed_count; i++)
		on_definition(qs, &catalog->changed[i]->key);
	/* A dead-letter queue may inherit the durability from a queue that has changed. */
	renew_heirs(qs, old);
}

/* Treats the peers that are now outside a queue's zone like peers whose streams have broken. */
static void queue_apply_zones(struct rp_queues *qs, struct queue *q)
{
	for (const struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (!queue_isolated(qs, q, p->node))
			continue;
		/* No walk may delay this, because no further message may leave the zone. */
		queue_reset(qs, q, p->node);
		subscriber_on_isolation(qs, q, p->node);
		if (q->roles->state)
			dispatcher_on_isolation(q->roles->state, p->node);
	}
}

void rp_queues_set_zones(struct rp_queues *qs, bool any, uint64_t now_ns)
{
	struct rp_list *n;

	qs->now_ns = now_ns;
	/* The old zone policy may have hidden other dispatchers, which now come to light. */
	if (qs->zones && qs->split_left_ns != RP_NEVER)
		split_start_countdown(qs);
	qs->zones = any;
	/* The prefixes decide which queues are automatic. */
	if (qs->journal)
		renew_all_policies(qs, queue_on_policy);
	if (any) {
		rp_list_foreach (n, &qs->active)
			queue_apply_zones(qs, queue_of(n));
	}
	wake_active(qs);
}

void rp_queues_set_mode(struct rp_queues *qs, enum rp_queues_mode mode, uint64_t now_ns)
{
	qs->now_ns = now_ns;
	/* Refusals of transfers in the previous mode say nothing about the new mode. */
	if (mode != qs->mode) {
		for (uint32_t i = 0; i < qs->peer_count; i++)
			qs->peers[i].refusing_ns = 0;
		qs->drain.misfit = (struct rp_queue_misfit){0};
	}
	qs->mode = mode;
	send_due_confirmations(qs, RP_NEVER);
	qs->awaited.idle_streak = 0;
	/*
	 * The sweep starts the transfers of a drain. lib/durable and waiters see the mode in
	 * a step.
	 */
	if (qs->journal || mode == RP_QUEUES_STOPPING)
		wake_active(qs);
	queue_timer_by(qs, &qs->sweep, now_ns);
}

/* Returns true if a consumer is a connected client of this node that a drain has to wait for. */
static bool consumer_delays_drain(const struct rp_queues *qs, const struct consumer *c)
{
	if (c->drain == DRAIN_EVICTS || c->node != qs->config.node)
		return false;
	if (c->state != CONSUMER_ACTIVE && c->state != CONSUMER_BLOCKED)
		return false;
	return consumer_has_jobs(c);
}

/*
 * Returns true if the client at a place on rp_queues.awaited.all has a job, or has yet to be sent
 * away by another node.
 */
static bool client_delays_drain(const struct rp_queues *qs, const struct rp_list *link)
{
	const uint8_t *uuid;
	const struct queue *q = subscriber_awaited(link, &uuid);
	const struct consumer *c;

	if (q->ownership != OWNERSHIP_LOCAL)
		return true;
	if (!q->roles->state)
		return false;
	c = consumer_find(q->roles->state, uuid);
	return c && consumer_delays_drain(qs, c);
}

/*
 * Examines some of the clients that cannot fail over. Returns true until all such clients in a row
 * have been found not to delay the drain.
 */
static bool may_await_client(struct rp_queues *qs)
{
	for (unsigned i = 0; i < AWAITED_CLIENTS && i < qs->awaited.count; i++) {
		struct rp_list *first = qs->awaited.all.next;

		if (client_delays_drain(qs, first)) {
			qs->awaited.idle_streak = 0;
			return true;
		}
		rp_list_remove(first);
		rp_list_push_back(&qs->awaited.all, first);
		if (qs->awaited.idle_streak < qs->awaited.count)
			qs->awaited.idle_streak++;
	}
	if (qs->awaited.idle_streak >= qs->awaited.count)
		return false;
	qs->has_walks = true;
	return true;
}

/* Returns true if a queue or a command has yet to reach another node. */
static bool has_work_to_pass_on(const struct rp_queues *qs)
{
	/* A queue that is being transferred to this node has to be passed on in turn. */
	if (qs->transfers.count > 0 || qs->followers.count > 0)
		return true;
	/* The probe of a paused job stays pending for as long as the requester likes. */
	if (qs->pending_count > qs->throttled_count)
		return true;
	return transfer_has_movable(qs, /* willing= */ true);
}

bool rp_queues_is_handing_over(struct rp_queues *qs)
{
	if (has_work_to_pass_on(qs)) {
		/* That work may affect the clients that have been examined. */
		qs->awaited.idle_streak = 0;
		return true;
	}
	if (qs->mode == RP_QUEUES_SERVING)
		return false;
	return may_await_client(qs);
}

/* Returns true if a new peer may take a place in the table of peers. */
static bool peer_is_vacant(const struct rp_queues *qs, const struct peer *p)
{
	if (p->state != RP_NODE_GONE || p->reachable || p->census.is_open)
		return false;
	/* Some queues may have yet to learn of the peer's resets. */
	return p->reset_count == 0 || !rp_list_walk_has_next(&qs->resetting);
}

/*
 * Returns the peer with this id. A new peer takes the place of a departed peer. Returns NULL if the
 * table is full.
 */
static struct peer *peer_open(struct rp_queues *qs, uint64_t node)
{
	struct peer *p = peer_find(qs, node);

	if (p)
		return p;
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		p = &qs->peers[i];
		if (!peer_is_vacant(qs, p))
			continue;
		free(p->resets);
		*p = (struct peer){.node = node};
		qs->peer_count = RP_MAX(qs->peer_count, i + 1);
		return p;
	}
	return NULL;
}

/* Returns true if a member may be running queues of which this node cannot learn. */
static bool has_hidden_member(const struct rp_queues *qs)
{
	if (qs->unidentified)
		return true;
	for (const struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (p->state == RP_NODE_GONE || p->is_edge)
			continue;
		/* The records come over gRPC, which can be cut while the links work. */
		if (!p->reachable || p->state != RP_NODE_ONLINE)
			return true;
	}
	return false;
}

/* Starts or suspends the countdown after the set of unreachable members has changed. */
static void split_update(struct rp_queues *qs)
{
	if (qs->split_left_ns == RP_NEVER)
		split_start_countdown(qs);
	if (has_hidden_member(qs))
		qs->split_left_ns = RP_NEVER;
}

/*
 * Stores a peer's replication state and whether frames can reach the peer. Every queue in use gets
 * a step, because the queue's route or placement may depend on the peer.
 */
static void peer_update(
	struct rp_queues *qs, struct peer *p, enum rp_node_state state, bool reachable)
{
	bool was_serving = p->reachable && p->state == RP_NODE_ONLINE;
	bool was_in_contact = p->reachable || p->state == RP_NODE_ONLINE;
	bool is_in_contact = reachable || state == RP_NODE_ONLINE;

	if (was_in_contact && !is_in_contact && !p->is_edge)
		census_start(qs, p);
	/* A running node that is removed keeps its queues, as in a partition. */
	if (state == RP_NODE_GONE && p->state != RP_NODE_GONE && !p->is_edge)
		split_start_countdown(qs);
	/* A member that goes missing knows the epochs of the last round. */
	if (was_serving && !p->is_edge)
		qs->defence.next_round_ns = 0;
	if (was_serving)
		qs->peer_lost_ns = qs->now_ns;
	p->state = state;
	p->reachable = reachable;
	p->changed_ns = qs->now_ns;
	qs->peers_changed_ns = qs->now_ns;
	split_update(qs);
	review_defence(qs);
	wake_active(qs);
}

void rp_queues_set_leader(struct rp_queues *qs, bool has_leader)
{
	qs->defence.uses_raft = true;
	qs->defence.has_leader = has_leader;
	review_defence(qs);
}

void rp_queues_set_edge(struct rp_queues *qs, uint64_t node, bool is_edge)
{
	struct peer *p;

	if (node == qs->config.node) {
		qs->is_edge = is_edge;
		return;
	}
	p = peer_open(qs, node);
	if (p)
		p->is_edge = is_edge;
}

void rp_queues_set_node(
	struct rp_queues *qs, uint64_t node, enum rp_node_state state, uint64_t now_ns)
{
	struct peer *p;

	qs->now_ns = now_ns;
	if (node == qs->config.node) {
		qs->online = state == RP_NODE_ONLINE;
		qs->peers_changed_ns = now_ns;
		wake_active(qs);
		return;
	}
	/* Node 0 stands for the members that have never been reached, whose ids are unknown. */
	if (node == 0) {
		qs->unidentified = state != RP_NODE_GONE;
		split_update(qs);
		return;
	}
	p = peer_open(qs, node);
	if (p && p->state != state)
		peer_update(qs, p, state, p->reachable);
}

void rp_queues_set_reachable(struct rp_queues *qs, uint64_t node, bool reachable, uint64_t now_ns)
{
	struct peer *p = peer_open(qs, node);

	qs->now_ns = now_ns;
	if (!p || p->reachable == reachable)
		return;
	peer_update(qs, p, p->state, reachable);
	/*
	 * A returning peer is told the missed removals. A lost peer loses the streams
	 * of all queue hashes.
	 */
	if (reachable)
		removals_step(qs);
	else
		rp_queues_peer_reset(qs, node, 0, UINT32_MAX, now_ns);
}

void rp_queues_set_broken_paths(struct rp_queues *qs, struct rp_span table, uint64_t now_ns)
{
	struct rp_list *n;

	qs->now_ns = now_ns;
	paths_set(qs, table);
	rp_list_foreach (n, &qs->active) {
		struct state *s = state_if_local(queue_of(n));

		if (s)
			ready_on_paths(s);
	}
	wake_active(qs);
}

void rp_queues_peer_reset(struct rp_queues *qs, uint64_t node, uint32_t first_hash,
	uint32_t last_hash, uint64_t now_ns)
{
	struct peer *p = peer_open(qs, node);

	qs->now_ns = now_ns;
	/* No queue reaches a node for which the table has no place. */
	if (!p)
		return;
	/* The peer may have restarted. */
	qs->peers_changed_ns = now_ns;
	/* A FRAME_REMOVED may be among the lost frames, so the removals are sent again. */
	p->knows_removals = false;
	reset_add(qs, p, first_hash, last_hash);
	rp_list_walk_start(&qs->resetting, &qs->active);
	qs->has_walks = true;
	/* A durable queue also sends frames outside its steps, and so cannot wait for the walk. */
	if (qs->journal)
		qs->journal->each_queue(qs, queue_catch_up);
}

void rp_queues_unblock(struct rp_queues *qs)
{
	workloads_unblock(qs);
}

/* Returns true if an ownership record repeats this node's recorded view of a queue. */
static bool record_is_known(const struct queue *q, const struct rp_dispatcher_record *record)
{
	/* The node in the record decides whether a queue without roles is dormant. */
	if (!q->roles && q->ownership != OWNERSHIP_LOCAL && record->node != q->recorded_node)
		return false;
	return q->recorded && record->epoch == q->epoch && record->node == q->owner;
}

void rp_queue_set_record(
	struct rp_queues *qs, struct rp_span name, struct rp_span text, uint64_t now_ns)
{
	struct rp_dispatcher_record record;
	int rc = rp_route_dispatcher_parse(&record, text.data, text.length);
	/* An invalid record counts as a deleted record. */
	bool exists = rc == 0 && record.epoch <= RP_EPOCH_MAX;
	struct queue *q = find_by_name(qs, name);
	bool had_roles = q && q->roles;

	qs->now_ns = now_ns;
	if (!q && exists)
		q = directory_open(qs, name, hash_of(name));
	if (!q)
		return;
	/* The echo of this node's own record must not keep an idle queue alive. */
	if (exists && record_is_known(q, &record)) {
		ownership_on_record(qs, q, &record);
		return;
	}
	queue_wake(qs, q);
	ownership_on_record(qs, q, exists ? &record : NULL);
	/* Every node gets every record, but only the nodes that use a queue keep the roles. */
	if (!had_roles && q->ownership != OWNERSHIP_LOCAL)
		directory_deactivate(qs, q);
}

void rp_queue_set_consumer(struct rp_queues *qs, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], const struct rp_consumer_record *record, uint64_t now_ns)
{
	struct queue *q = find_by_name(qs, name);

	qs->now_ns = now_ns;
	if (!q || !q->roles || q->roles->idle)
		return;
	queue_wake(qs, q);
	subscriber_on_record(qs, q, uuid, record);
	if (!record && q->roles->state)
		dispatcher_on_consumer_removed(q->roles->state, uuid);
}

/* ---- Clients ---- */

static void count_puts(struct rp_queues *qs, struct queue *q, const struct rp_queue_result *result)
{
	if (result->published == 0)
		return;
	COUNT(qs, q, puts, result->published);
	if (result->node != qs->config.node)
		COUNT(qs, q, puts_forwarded, result->published);
}

static void on_client_result(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	count_puts(qs, q, result);
	qs->ops->result(qs->ctx, token, result);
}

/* Describes the RP_QUEUE_JOB_SETTLE of a completed job in the queue `name`. */
static struct rp_queue_request settle_request(struct rp_span name, struct rp_span key)
{
	return (struct rp_queue_request){.type = RP_QUEUE_JOB_SETTLE,
		.name = name,
		.hash = hash_of(name),
		.body_bytes = (uint32_t)(sizeof(struct rp_queue_job_settle) + key.length)};
}

/*
 * Settles a completed job without opening a call. Returns false if that is not possible now.
 *
 * @param is_on_node The job came from a memory queue of this node, so no result is needed.
 */
static bool settle_at_once(struct rp_queues *qs, struct rp_span name,
	const struct rp_queue_job_settle *settle, struct rp_span key, bool is_on_node)
{
	const struct rp_queue_request request = settle_request(name, key);
	struct queue *q = directory_find(qs, name, request.hash);
	uint8_t body[sizeof(*settle) + UINT8_MAX];

	if (q && may_execute_at_once(qs, q)) {
		dispatcher_settle(q->roles->state, settle, key);
		if (!transfer_is_settled(qs, q))
			queue_wake(qs, q);
		return true;
	}
	if (!is_on_node || rp_hash_pick(request.hash, qs->config.shards) == qs->config.shard)
		return false;
	memcpy(body, settle, sizeof(*settle));
	rp_span_write(body + sizeof(*settle), key);
	return qs->ops->call(qs->ctx, &request, body) == 0;
}

/* Passes the settlement in a result of the reply queue `q` on to the job's queue. */
static void forward_settlement(struct rp_queues *qs, struct queue *q, struct rp_span data)
{
	struct rp_span key, name = data;
	const struct rp_queue_job_settle *settle = span_take(&name, sizeof(*settle));
	struct rp_queue_request request;
	bool is_settled;

	if (!settle || !job_key_take(&settle->job, &name, &key))
		return;
	if (settle->outcome != RP_QUEUE_COMPLETED || name.length == 0 ||
		name.length > RP_NAME_BYTES_MAX)
		return;
	is_settled = settle_at_once(qs, name, settle, key, /* is_on_node= */ true);
	if (is_settled)
		return;
	request = settle_request(name, key);
	call_without_owner(qs, &request, data.data);
	COUNT(qs, q, settlements_forwarded, 1);
	/* The call needs a poll. */
	queue_schedule(qs, q);
}

static void on_response_result(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	struct rp_queue_result own = *result;

	if (result->data.length > 0)
		forward_settlement(qs, q, result->data);
	own.data = (struct rp_span){0};
	qs->ops->result(qs->ctx, token, &own);
}

static void on_removal_result(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	if (result->status == RP_Q_OK || result->status == RP_Q_NOT_FOUND)
		removal_add(qs, queue_name(q));
	qs->ops->result(qs->ctx, token, result);
}

/* The command removes any memory queue or new queue that remains once the record is deleted. */
static void submit_removal(struct rp_queues *qs, struct queue *q, uint64_t token)
{
	publisher_submit(qs, q, RP_QUEUE_REMOVE, 0, 0, on_removal_result, token);
	if (q->durable)
		qs->journal->remove(q);
}

static void send_status(struct rp_queues *qs, uint64_t token, enum rp_qstatus status)
{
	qs->ops->result(qs->ctx, token, &(struct rp_queue_result){.status = status});
}

static bool request_is_publish(const struct rp_queue_request *request)
{
	return rp_frame_has(request->type, RP_TRAIT_PUBLISHES);
}

/* Returns true if the shard's waiting commands take less than so many windows of clients. */
static bool is_pending_below(const struct rp_queues *qs, uint64_t windows)
{
	if (qs->pending_bytes < windows * RP_QUEUE_WINDOW_BYTES_MIN)
		return true;
	return qs->pending_bytes < windows * qs->config.window_bytes;
}

/*
 * A tenant with few waiting commands may use a reserve, so that a tenant's backlog stops no other
 * tenant.
 */
static bool may_use_reserve(const struct rp_queues *qs, const struct rp_queue_request *r)
{
	const struct queue *q = directory_find(qs, r->name, r->hash);

	if (!is_pending_below(qs, PENDING_WINDOWS_RESERVE))
		return false;
	if (!q || !q->roles)
		return true;
	/* Each queue of the common workload is a separate tenant. */
	if (q->roles->workload == &qs->common)
		return publisher_pending_bytes(q) < PENDING_BYTES_FEW;
	return q->roles->workload->pending_bytes < PENDING_BYTES_FEW_OF_TENANT;
}

/* Returns RP_Q_OK if the shard takes a further command, or else the reason for the refusal. */
static enum rp_qstatus shard_admission(
	const struct rp_queues *qs, const struct rp_queue_request *request)
{
	if (qs->mode == RP_QUEUES_STOPPING && request_is_publish(request))
		return RP_Q_STOPPING;
	/* A local command may skip frame_read(). */
	if (request->body_bytes < rp_command_bytes(request->type))
		return RP_Q_INVALID;
	if (request->body_bytes > COMMAND_BODY_BYTES_MAX)
		return RP_Q_TOO_LARGE;
	if (is_pending_below(qs, PENDING_WINDOWS))
		return RP_Q_OK;
	if (is_pending_below(qs, PENDING_WINDOWS_OTHER) && !request_is_publish(request))
		return RP_Q_OK;
	return may_use_reserve(qs, request) ? RP_Q_OK : RP_Q_LIMIT;
}

/* Returns true if the quota does not allow a client to create the queue. */
static bool is_over_quota(const struct rp_queues *qs, struct rp_span name)
{
	return rp_quota_refuses_recorded(quota_of(qs, name), RP_QUOTA_queues, 1);
}

/* Returns true if the node has no memory for a client's new queue. Its user admits an inbox. */
static bool lacks_queue_memory(const struct rp_queues *qs, struct rp_span name)
{
	return memory_free_bytes(&qs->memory) == 0 && !rp_inbox_home(name);
}

/* Creates the queue of a command. Returns NULL after storing the reason in `status`. */
static struct queue *create_for(
	struct rp_queues *qs, const struct rp_queue_request *request, enum rp_qstatus *status)
{
	if (lacks_queue_memory(qs, request->name)) {
		*status = RP_Q_LIMIT;
		return NULL;
	}
	if (!is_over_quota(qs, request->name)) {
		struct queue *q = directory_get(qs, request->name, request->hash);

		if (!q)
			*status = RP_Q_LIMIT;
		return q;
	}
	/* A command that only reads or removes finds no queue, which is no fault of the quota. */
	if (!rp_frame_has(request->type, RP_TRAIT_ADDS_DATA)) {
		*status = RP_Q_NOT_FOUND;
		return NULL;
	}
	qs->counters.refused_quota++;
	*status = RP_Q_QUOTA_QUEUES;
	return NULL;
}

/* Returns RP_Q_OK if a queue's tenant has the memory for a command that waits in the publisher. */
static enum rp_qstatus admit_waiting(
	struct rp_queues *qs, struct queue *q, const struct rp_queue_request *request)
{
	enum rp_qstatus status;

	if (!q->roles || !q->roles->publisher)
		queue_schedule(qs, q);
	status = publisher_admit(q, request->type, request->body_bytes);
	if (status == RP_Q_OK)
		return RP_Q_OK;
	if (!request_is_publish(request))
		return RP_Q_LIMIT;
	if (status == RP_Q_QUOTA_MEMORY)
		COUNT(qs, q, refused_quota, 1);
	else
		COUNT(qs, q, refused_memory, 1);
	return status;
}

/*
 * Executes or queues a command whose body consists of `head` and `rest`. Returns true if `result`
 * has been filled, and false if a callback will bring the result. `q` is NULL for an unknown queue.
 */
static bool submit_command(struct rp_queues *qs, struct queue *q,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest,
	struct rp_queue_result *result)
{
	publisher_done *done =
		request->type == RP_QUEUE_RESPOND ? on_response_result : on_client_result;
	enum rp_qstatus status = shard_admission(qs, request);

	/* Any node may become the dispatcher while a command waits. */
	if (!rp_catalog_has_version(qs->catalog, rp_frames[request->type].version))
		status = RP_Q_INVALID;
	if (status == RP_Q_OK && !q)
		q = create_for(qs, request, &status);
	if (status != RP_Q_OK) {
		if (status == RP_Q_LIMIT && request_is_publish(request))
			qs->counters.refused_limit++;
		if (status == RP_Q_STOPPING)
			qs->counters.refused_stopping++;
		*result = (struct rp_queue_result){.status = status};
		return true;
	}
	/* A drain waits for the jobs of an inbox, so the inbox gets no new ones. */
	if (q->is_inbox && request->type == RP_QUEUE_JOB_OPEN && qs->mode != RP_QUEUES_SERVING) {
		queue_wake(qs, q);
		*result = (struct rp_queue_result){.status = RP_Q_STOPPING};
		return true;
	}
	if (execute_at_once(qs, q, request, head, rest, result)) {
		count_puts(qs, q, result);
		return true;
	}
	status = admit_waiting(qs, q, request);
	if (status != RP_Q_OK) {
		*result = (struct rp_queue_result){.status = status};
		return true;
	}
	/*
	 * From here on the publisher takes the command. A removal needs a callback of its own,
	 * which remembers the removal for the peers.
	 */
	if (request->type == RP_QUEUE_REMOVE) {
		submit_removal(qs, q, request->token);
		return false;
	}
	if (rp_frame_has(request->type, RP_TRAIT_REPORTS_TASK)) {
		enum task_wait_start start = task_wait_submit(qs, q, request, head, rest);

		if (start == TASK_WAIT_STARTED)
			return false;
		if (start == TASK_WAIT_ENDED) {
			*result = (struct rp_queue_result){.status = RP_Q_OK};
			return true;
		}
	}
	publisher_submit_request(qs, q, request, head, rest, done);
	return false;
}

/*
 * Returns true if a command should travel in a shared buffer: the command has one large message,
 * or is too long to be copied. `start` is the beginning of the body.
 */
static bool needs_shared_buffer(const struct rp_queue_request *request, struct rp_span start)
{
	const struct rp_queue_publish *publish = (const void *)start.data;
	const struct rp_queue_respond *respond = (const void *)start.data;

	/* submit_command() refuses such a command. */
	if (request->body_bytes > COMMAND_BODY_BYTES_MAX)
		return false;
	if (request->body_bytes > RP_BUFFER_COPY_BYTES_MAX)
		return true;
	if (request->body_bytes < RP_BUFFER_BYTES_MIN)
		return false;
	/* Between the two limits, only a single message is large enough to be kept by reference. */
	if (request->type == RP_QUEUE_RESPOND)
		return start.length >= sizeof(*respond) && respond->count == 1;
	if (request->type == RP_QUEUE_PUBLISH)
		return start.length >= sizeof(*publish) && publish->count == 1;
	return rp_frame_has(request->type, RP_TRAIT_ONE_VALUE);
}

/*
 * Works as submit_command(), but first puts a large command into a reference-counted buffer. While
 * allocator.input names that buffer, a module that keeps the body takes a reference instead of a
 * copy.
 */
static bool submit_shared(struct rp_queues *qs, struct queue *q,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest,
	struct rp_queue_result *result)
{
	struct rp_buffer *buffer;
	bool is_done;

	if (!needs_shared_buffer(request, head.length ? head : rest))
		return submit_command(qs, q, request, head, rest, result);
	/* Afterwards `rest` is the whole body, and lies in the buffer. */
	buffer = rp_buffer_join(qs->allocator.pool, request->buffer, head, &rest);
	qs->allocator.input = buffer;
	is_done = submit_command(qs, q, request, (struct rp_span){0}, rest, result);
	qs->allocator.input = NULL;
	rp_buffer_put(buffer);
	return is_done;
}

/* Settles a job that the command `in` of this node has completed. */
static void settle_completed(
	struct rp_queues *qs, struct reply_stream *reply, const struct rp_queue_respond *in)
{
	const struct rp_queue_job_settle settle = reply_settlement(reply);
	bool is_settled = false;

	/* The settlement must not overtake a call, or happen shortly before a transfer. */
	if (rp_list_empty(&qs->calls_due) && reply->owner->phase == PHASE_SERVING)
		is_settled = settle_at_once(qs, reply_job_queue(reply), &settle, reply_key(reply),
			in->flags & RP_RESPOND_SETTLES);
	if (is_settled)
		dispatcher_on_settled(reply);
	else
		reply_settle(reply);
}

/*
 * Submits the response chunks of a job (RP_QUEUE_RESPOND) to a reply queue of this node.
 * The chunks usually go straight to their requester. Otherwise the function works as
 * submit_shared(). Returns true if `result` has been filled.
 */
static bool submit_chunks(struct rp_queues *qs, struct queue *q,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest,
	struct rp_queue_result *result)
{
	struct reply_stream *completed = NULL;
	struct frame_result out = {0};
	bool is_done = reply_respond_at_once(q->roles->state, head, rest, &out, &completed);

	if (!is_done)
		return submit_shared(qs, q, request, head, rest, result);
	if (completed)
		settle_completed(qs, completed, (const void *)head.data);
	if (!transfer_is_settled(qs, q))
		queue_wake(qs, q);
	/*
	 * The end of a job may leave a call, which needs a poll but no step of the queue's roles.
	 */
	if (!rp_list_empty(&qs->calls_due))
		queue_schedule(qs, q);
	*result = (struct rp_queue_result){
		.status = out.status, .count = out.count, .node = qs->config.node};
	return true;
}

void rp_queue_submit(struct rp_queues *qs, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest, uint64_t now_ns)
{
	struct queue *q = directory_find(qs, request->name, request->hash);
	struct rp_queue_result own;
	struct rp_queue_result *result = request->result ? request->result : &own;
	/* submit_chunks() would copy a response that could stay in its buffer. */
	bool is_in_buffer = request->buffer && request->body_bytes >= RP_BUFFER_BYTES_MIN;
	bool is_done;

	qs->now_ns = now_ns;
	if (request->type == RP_QUEUE_RESPOND && q && !is_in_buffer && may_execute_at_once(qs, q))
		is_done = submit_chunks(qs, q, request, head, rest, result);
	else if (request->body_bytes >= RP_BUFFER_BYTES_MIN)
		is_done = submit_shared(qs, q, request, head, rest, result);
	else
		is_done = submit_command(qs, q, request, head, rest, result);
	if (is_done && !request->result)
		qs->ops->result(qs->ctx, request->token, result);
}

enum rp_qstatus rp_queue_open_job(struct rp_queues *qs, uint64_t handle,
	const struct rp_queue_job_open *job, struct rp_span key, struct rp_span queue,
	uint64_t now_ns)
{
	struct queue *q = subscriber_queue(qs, handle);

	if (!q || !may_execute_at_once(qs, q))
		return RP_Q_STALL;
	if (!transfer_is_settled(qs, q) || reply_needs_step(q->roles->state))
		return RP_Q_STALL;
	qs->now_ns = now_ns;
	return reply_open(q->roles->state, job, key, queue, /* age_ns= */ 0, /* is_local= */ true);
}

void rp_queues_prefetch(const struct rp_queues *qs, const struct rp_span *names, unsigned count)
{
	if (warm_pays(qs))
		warm_publishers(qs, names, RP_MIN(count, (unsigned)WARM_GROUP));
}

void rp_queues_call_done(
	struct rp_queues *qs, uint64_t token, enum rp_qstatus status, uint64_t now_ns)
{
	qs->now_ns = now_ns;
	dispatcher_on_call_done(qs, token, status);
}

/* Returns the result of a purge or a replay of a queue that has no state here. `q` may be NULL. */
static enum rp_qstatus status_without_state(const struct queue *q)
{
	if (q && q->ownership == OWNERSHIP_REMOTE)
		return RP_Q_NOT_HOLDER;
	if (q && q->durable)
		return RP_Q_NO_DISPATCHER;
	/* The queue has no message. */
	return RP_Q_OK;
}

void rp_queue_clear(struct rp_queues *qs, uint64_t token, struct rp_span name,
	enum rp_queue_outcome outcome, uint32_t count_max, uint64_t now_ns)
{
	struct queue *q = find_by_name(qs, name);
	struct state *s = state_if_local(q);

	qs->now_ns = now_ns;
	if (!s) {
		send_status(qs, token, status_without_state(q));
	} else if (s->clearing || transfer_is_copying(q)) {
		/*
		 * Another purge or replay is running, or a transfer would interrupt the
		 * new request.
		 */
		send_status(qs, token, RP_Q_STALL);
	} else {
		clearing_start(s, token, outcome, count_max);
		queue_wake(qs, q);
	}
}

void rp_queue_subscribe(
	struct rp_queues *qs, const struct rp_queue_subscription *request, uint64_t now_ns)
{
	struct queue *q;
	bool is_new;

	qs->now_ns = now_ns;
	if (request->reconfigure) {
		subscriber_configure(qs, request->handle, &request->settings);
		return;
	}
	is_new = !find_by_name(qs, request->name);
	if (is_new && is_over_quota(qs, request->name)) {
		qs->ops->ended(qs->ctx, request->handle, RP_QUEUE_END_QUOTA);
		return;
	}
	if (is_new && lacks_queue_memory(qs, request->name)) {
		qs->ops->ended(qs->ctx, request->handle, RP_QUEUE_END_LIMIT);
		return;
	}
	q = directory_open(qs, request->name, hash_of(request->name));
	if (q)
		subscriber_open(qs, q, request);
	else
		qs->ops->ended(qs->ctx, request->handle, RP_QUEUE_END_LIMIT);
}

void rp_queue_unsubscribe(
	struct rp_queues *qs, uint64_t handle, enum rp_queue_close how, uint64_t now_ns)
{
	qs->now_ns = now_ns;
	subscriber_close(qs, handle, how);
}

void rp_queue_written(struct rp_queues *qs, uint64_t handle, uint64_t event, uint64_t now_ns)
{
	qs->now_ns = now_ns;
	subscriber_written(qs, handle, event);
}

void rp_queue_recalled(
	struct rp_queues *qs, uint64_t handle, uint64_t first_dropped, uint64_t now_ns)
{
	qs->now_ns = now_ns;
	subscriber_recalled(qs, handle, first_dropped);
}

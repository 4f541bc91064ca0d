/* SPDX-License-Identifier: Apache-2.0 */

/* The simulated surroundings of the queue engine. See cluster.h. */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <queue/base/frame.h>
#include <check/queue/check.h>

#include "cluster.h"

#define HEARTBEAT_NS (100 * MS)
#define CONGESTED_BYTES (256u << 10)

/* A function that runs at a certain time. A frozen node's tasks are postponed. */
struct task {
	struct rp_list link;
	uint64_t at_ns;
	void (*fn)(void *ctx);
	void *ctx;
	struct node *node;
	uint64_t incarnation;
	bool owns_ctx;
};

struct chunk {
	struct rp_list link;
	uint64_t at_ns, generation;
	size_t length;
	uint8_t bytes[];
};

struct request {
	struct rp_list link;
	cluster_done *done;
	void *ctx;
	struct rp_queue_result result;
	uint8_t data[];
};

/* A delivery, a revocation or the end of a subscription, on its way to a client. */
struct event {
	struct rp_list link;
	uint64_t at_ns, handle, number, id;
	uint32_t deliveries;
	int end; /* An enum rp_queue_end, or -1. */
	uint8_t message[];
};

/* A command or a record on its way to a shard of the same node. */
struct internal {
	struct shard *shard;
	uint64_t token;
	enum rp_queue_command type;
	enum rp_qstatus status;
	char queue[64];
	size_t length;
	uint8_t body[];
};

static void *allocate(size_t bytes)
{
	void *p = calloc(1, bytes);

	RP_ASSERT(p != NULL);
	return p;
}

static struct task *schedule(struct cluster *c, uint64_t delay_ns, void (*fn)(void *), void *ctx)
{
	struct task *t = allocate(sizeof(*t));
	struct rp_list *after = &c->timers;

	*t = (struct task){.at_ns = c->now_ns + delay_ns, .fn = fn, .ctx = ctx};
	while (after->next != &c->timers &&
		rp_list_entry(after->next, struct task, link)->at_ns <= t->at_ns)
		after = after->next;
	rp_list_insert_between(&t->link, after, after->next);
	return t;
}

void cluster_after(struct cluster *c, uint64_t delay_ns, void (*fn)(void *ctx), void *ctx)
{
	schedule(c, delay_ns, fn, ctx);
}

/* Schedules work inside a node, in order. The task frees `ctx`, and a crash cancels the task. */
static void schedule_at_node(struct node *n, void (*fn)(void *), void *ctx)
{
	struct task *t = schedule(n->cluster, 20 * RP_NS_PER_US, fn, ctx);

	t->node = n;
	t->incarnation = n->incarnation;
	t->owns_ctx = true;
}

static struct shard *shard_of(struct node *n, const char *queue)
{
	return &n->shards[rp_hash_pick(rp_queue_hash(queue, strlen(queue)), CLUSTER_SHARDS)];
}

struct rp_queues *cluster_engine(struct cluster *c, unsigned node, const char *queue)
{
	return shard_of(&c->nodes[node], queue)->qs;
}

static bool refuses(const struct shard *s)
{
	return cluster_random(s->node->cluster, 100) < s->node->cluster->refuse_percent;
}

static struct internal *internal_new(struct shard *s, struct rp_span queue, size_t length)
{
	struct internal *m = allocate(sizeof(*m) + length);

	m->shard = s;
	m->length = length;
	snprintf(m->queue, sizeof(m->queue), "%.*s", (int)queue.length,
		queue.data ? (const char *)queue.data : "");
	return m;
}

/* ---- Commands ---- */

static void run_done(void *ctx)
{
	struct request *r = ctx;

	if (r->done)
		r->done(r->ctx, &r->result);
}

static void on_result(void *ctx, uint64_t token, const struct rp_queue_result *result)
{
	struct request *r = (struct request *)(uintptr_t)token;
	struct shard *s = ctx;

	rp_list_remove(&r->link);
	r = realloc(r, sizeof(*r) + result->data.length);
	RP_ASSERT(r != NULL);
	r->result = *result;
	r->result.data.data = r->data;
	rp_span_write(r->data, result->data);
	schedule(s->node->cluster, 0, run_done, r)->owns_ctx = true;
}

static uint64_t request_new(struct node *n, cluster_done *done, void *ctx)
{
	struct request *r = allocate(sizeof(*r));

	*r = (struct request){.done = done, .ctx = ctx};
	rp_list_push_back(&n->requests, &r->link);
	return (uintptr_t)r;
}

void cluster_submit(struct cluster *c, unsigned node, const char *queue, enum rp_queue_command type,
	struct rp_span fixed, struct rp_span rest, cluster_done *done, void *ctx)
{
	struct node *n = &c->nodes[node];
	struct rp_queue_request request = {
		.type = type,
		.is_unawaited = c->is_unawaited,
		.token = request_new(n, done, ctx),
		.name = text(queue),
		.hash = rp_queue_hash(queue, strlen(queue)),
		.body_bytes = (uint32_t)(fixed.length + rest.length),
	};

	if (!n->up) {
		on_result(n->shards, request.token,
			&(struct rp_queue_result){.status = RP_Q_STOPPING});
		return;
	}
	rp_queue_submit(shard_of(n, queue)->qs, &request, fixed, rest, c->now_ns);
}

void cluster_publish_with(struct cluster *c, unsigned node, const char *queue,
	const struct rp_message *m, uint8_t flags, cluster_done *done, void *ctx)
{
	struct rp_queue_publish head = {.count = 1, .flags = RP_QUEUE_PUBLISH_WAIT | flags};
	uint8_t *batch = allocate(rp_message_size(m));

	rp_message_write(batch, m);
	cluster_submit(c, node, queue, RP_QUEUE_PUBLISH,
		(struct rp_span){(uint8_t *)&head, sizeof(head)},
		(struct rp_span){batch, rp_message_size(m)}, done, ctx);
	free(batch);
}

void cluster_publish(struct cluster *c, unsigned node, const char *queue,
	const struct rp_message *m, cluster_done *done, void *ctx)
{
	cluster_publish_with(c, node, queue, m, /* flags= */ 0, done, ctx);
}

void cluster_ack(struct cluster *c, unsigned node, const char *queue, uint16_t consumer,
	uint64_t id, uint32_t count, cluster_done *done, void *ctx)
{
	struct rp_queue_ack ack = {.consumer = {(uint8_t)consumer, (uint8_t)(consumer >> 8)}};
	struct rp_queue_range range = {id, count};

	cluster_submit(c, node, queue, RP_QUEUE_ACK, (struct rp_span){(uint8_t *)&ack, sizeof(ack)},
		(struct rp_span){(uint8_t *)&range, sizeof(range)}, done, ctx);
}

void cluster_clear(struct cluster *c, unsigned node, const char *queue,
	enum rp_queue_outcome outcome, cluster_done *done, void *ctx)
{
	rp_queue_clear(cluster_engine(c, node, queue), request_new(&c->nodes[node], done, ctx),
		text(queue), outcome, 0, c->now_ns);
}

struct job_submission {
	struct cluster *cluster;
	unsigned node;
	const char *queue, *reply;
	char key[32];
	struct rp_queue_job_open open;
	cluster_done *done;
	void *ctx;
};

static void on_job_published(void *ctx, const struct rp_queue_result *result)
{
	struct job_submission *j = ctx;
	const struct rp_queue_job_abort abort = {j->open.job, .was_refused = true};

	if (result->status != RP_Q_OK && result->status != RP_Q_UNREACHABLE &&
		result->status != RP_Q_EXISTS)
		cluster_submit(j->cluster, j->node, j->reply, RP_QUEUE_JOB_ABORT,
			RP_COMMAND_SPAN(abort), text(j->key), NULL, NULL);
	if (j->done)
		j->done(j->ctx, result);
	free(j);
}

static void on_job_opened(void *ctx, const struct rp_queue_result *result)
{
	struct job_submission *j = ctx;
	uint8_t headers[sizeof(struct rp_job_header) + RP_META_BYTES_MAX];
	struct rp_job_header job = {j->open.job.id, j->open.ttl_us, RP_PRIORITY_DEFAULT};

	if (result->status != RP_Q_OK) {
		on_job_published(j, result);
		return;
	}
	job.meta_bytes = (uint16_t)rp_meta_write(
		&(struct rp_meta){.reply_to = text(j->reply)}, headers + sizeof(job));
	memcpy(headers, &job, sizeof(job));
	cluster_publish(j->cluster, j->node, j->queue,
		&(struct rp_message){text(j->key), {headers, sizeof(job) + job.meta_bytes},
			text("job"), RP_MESSAGE_JOB},
		on_job_published, j);
}

void cluster_submit_job(struct cluster *c, unsigned node, const char *queue, const char *reply,
	uint64_t job_id, const char *key, uint64_t ttl_ns, cluster_done *done, void *ctx)
{
	struct job_submission *j = allocate(sizeof(*j));
	char rest[96];

	*j = (struct job_submission){c, node, queue, reply, .done = done, .ctx = ctx,
		.open = {{job_id, (uint8_t)strlen(key)}, .ttl_us = ttl_ns / RP_NS_PER_US}};
	snprintf(j->key, sizeof(j->key), "%s", key);
	snprintf(rest, sizeof(rest), "%s%s", key, queue);
	cluster_submit(c, node, reply, RP_QUEUE_JOB_OPEN,
		(struct rp_span){(uint8_t *)&j->open, sizeof(j->open)}, text(rest), on_job_opened,
		j);
}

/* ---- Calls between shards ---- */

static void run_call_done(void *ctx)
{
	struct internal *m = ctx;

	rp_queues_call_done(m->shard->qs, m->token, m->status, m->shard->node->cluster->now_ns);
}

static void on_call_result(void *ctx, const struct rp_queue_result *result)
{
	struct internal *m = ctx;

	m->status = result->status;
	if (m->shard->node->up && m->length == m->shard->node->incarnation)
		schedule_at_node(m->shard->node, run_call_done, m);
	else
		free(m);
}

static void run_call(void *ctx)
{
	struct internal *m = ctx, *reply = internal_new(m->shard, text(""), 0);
	struct node *n = m->shard->node;

	reply->token = m->token;
	reply->length = n->incarnation;
	cluster_submit(n->cluster, n->index, m->queue, m->type,
		(struct rp_span){m->body, m->length}, (struct rp_span){0}, on_call_result, reply);
}

static int on_call(void *ctx, const struct rp_queue_request *request, const uint8_t *body)
{
	struct internal *m;

	if (refuses(ctx))
		return -EAGAIN;
	m = internal_new(ctx, request->name, request->body_bytes);
	m->token = request->token;
	m->type = request->type;
	memcpy(m->body, body, m->length);
	schedule_at_node(m->shard->node, run_call, m);
	return 0;
}

/* A dead letter's key is "QUEUE/OUTCOME/REASON", and a replay goes back to QUEUE. */
static int on_dead_letter(void *ctx, uint64_t token, const struct rp_queue_dead_letter *letter)
{
	struct rp_queue_publish head = {1, RP_QUEUE_PUBLISH_DEAD_LETTER};
	const struct rp_message original = rp_message_read(letter->message.data);
	struct rp_message message = {.value = original.value};
	struct rp_span to = original.key;
	struct internal *m;
	char key[128];

	if (refuses(ctx))
		return -EAGAIN;
	snprintf(key, sizeof(key), "%.*s/%d/%s", (int)letter->from.length, letter->from.data,
		letter->outcome, letter->reason ? letter->reason : "");
	message.key = text(key);
	if (letter->to)
		to = text(letter->to);
	else
		to.length = (size_t)((const uint8_t *)memchr(to.data, '/', to.length) - to.data);
	m = internal_new(ctx, to, sizeof(head) + rp_message_size(&message));
	m->token = token;
	m->type = RP_QUEUE_PUBLISH;
	memcpy(m->body, &head, sizeof(head));
	rp_message_write(m->body + sizeof(head), &message);
	schedule_at_node(m->shard->node, run_call, m);
	return 0;
}

/* ---- Subscriptions ---- */

static struct event *event_new(struct shard *s, uint64_t handle, size_t bytes)
{
	struct event *e = allocate(sizeof(*e) + bytes);
	struct cluster *c = s->node->cluster;

	*e = (struct event){
		.at_ns = c->now_ns + cluster_random(c, c->latency_ns), .handle = handle, .end = -1};
	rp_list_push_back(&s->unwritten, &e->link);
	return e;
}

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *d)
{
	struct rp_span batch = d->batch;
	char failure[1024];

	if (refuses(ctx))
		return -EAGAIN;
	((struct shard *)ctx)->node->cluster->urgent_chunks += d->is_urgent;
	for (uint32_t i = 0; i < d->count; i++) {
		struct rp_message m = rp_batch_take(&batch);
		struct event *e;

		/* A client sees a chunk with its job's key, and a failure as "CODE: reason". */
		if (m.flags & RP_MESSAGE_FAILED) {
			snprintf(failure, sizeof(failure), "%.*s: %.*s", (int)m.key.length,
				m.key.data, (int)m.value.length, m.value.data);
			m.value = text(failure);
		}
		m.key = d->job_id ? d->job_key : m.key;
		e = event_new(ctx, handle, rp_message_size(&m));
		e->number = d->first_event + RP_QUEUE_EVENT_STRIDE * i;
		e->id = d->first_id + i;
		e->deliveries = d->deliveries;
		rp_message_write(e->message, &m);
	}
	return 0;
}

static int on_notice(void *ctx, uint64_t handle, const struct rp_queue_notice *notice)
{
	struct rp_message m = {.key = notice->key};
	struct event *e;

	if (refuses(ctx))
		return -EAGAIN;
	e = event_new(ctx, handle, rp_message_size(&m));
	e->number = notice->event;
	e->id = notice->kind == RP_NOTICE_REVOCATION ? notice->id : 0;
	rp_message_write(e->message, &m);
	return 0;
}

/* Drops a client's unwritten events, and returns the first event's number, or 0. */
static uint64_t drop_events(struct shard *s, uint64_t handle, bool also_end)
{
	struct rp_list *n, *next;
	uint64_t first = 0;

	rp_list_foreach_safe (n, next, &s->unwritten) {
		struct event *e = rp_list_entry(n, struct event, link);

		if (e->handle != handle || (e->end >= 0 && !also_end))
			continue;
		first = first ? first : e->number;
		rp_list_remove(n);
		free(e);
	}
	return first;
}

static void on_ended(void *ctx, uint64_t handle, enum rp_queue_end reason)
{
	drop_events(ctx, handle, false);
	event_new(ctx, handle, 0)->end = (int)reason;
}

static void run_recall(void *ctx)
{
	struct internal *m = ctx;

	rp_queue_recalled(m->shard->qs, m->token, drop_events(m->shard, m->token, false),
		m->shard->node->cluster->now_ns);
}

static void on_recall(void *ctx, uint64_t handle)
{
	struct internal *m = internal_new(ctx, text(""), 0);

	m->token = handle;
	schedule_at_node(m->shard->node, run_recall, m);
}

/* Writes the events that are due. Returns the time of the next event. */
static uint64_t write_events(struct shard *s)
{
	struct cluster *c = s->node->cluster;

	for (struct rp_list *n = s->unwritten.next; n != &s->unwritten;) {
		struct event *e = rp_list_entry(n, struct event, link);

		if (e->end < 0 && c->hooks.stalled && c->hooks.stalled(e->handle)) {
			n = n->next;
			continue;
		}
		if (e->at_ns > c->now_ns)
			return e->at_ns;
		rp_list_remove(n);
		if (e->end >= 0) {
			c->hooks.ended(e->handle, e->end);
		} else {
			struct rp_message m = rp_message_read(e->message);

			rp_queue_written(s->qs, e->handle, e->number, c->now_ns);
			c->hooks.event(e->handle, e->number, e->id, e->deliveries, &m);
		}
		free(e);
		n = s->unwritten.next;
	}
	return RP_NEVER;
}

void cluster_subscribe(struct cluster *c, unsigned node, const char *queue, uint16_t consumer,
	uint64_t handle, uint64_t start_revision, const char *settings)
{
	struct rp_decoded_settings decoded;

	rp_consumer_settings_decode(&decoded, text(settings));
	rp_queue_subscribe(cluster_engine(c, node, queue),
		&(struct rp_queue_subscription){handle, text(queue),
			{(uint8_t)consumer, (uint8_t)(consumer >> 8)}, start_revision,
			decoded.settings, .client = rp_client_info_of(NULL, c->user)},
		c->now_ns);
}

void cluster_unsubscribe(struct cluster *c, unsigned node, const char *queue, uint64_t handle,
	enum rp_queue_close how)
{
	struct shard *s = shard_of(&c->nodes[node], queue);

	drop_events(s, handle, true);
	rp_queue_unsubscribe(s->qs, handle, how, /* begun_task_event= */ 0, c->now_ns);
}

/* ---- Ownership records ---- */

static void run_set_record(void *ctx)
{
	struct internal *m = ctx;

	rp_queue_set_record(m->shard->qs, text(m->queue), text((const char *)m->body),
		m->shard->node->cluster->now_ns);
}

/* Merges a record into a node's store: by (epoch, node) between live records, else by stamp. */
static void store_record(struct node *n, const struct ownership_record *r)
{
	struct ownership_record *old = n->records;
	struct internal *m;
	int order;

	while (old->name[0] && strcmp(old->name, r->name) != 0)
		RP_ASSERT(++old < n->records + CLUSTER_RECORDS_MAX);
	order = old->deleted || r->deleted
			? 0
			: rp_route_dispatcher_compare(r->epoch, r->node, old->epoch, old->node);
	if (order < 0 || (order == 0 && r->stamp <= old->stamp))
		return;
	*old = *r;
	m = internal_new(shard_of(n, r->name), text(r->name), 64);
	if (!r->deleted)
		snprintf((char *)m->body, 64, "%" PRIu64 "%s;epoch=%u", r->node,
			r->pinned ? ";pinned" : "", r->epoch);
	schedule_at_node(n, run_set_record, m);
}

static void write_record(struct shard *s, struct rp_span name, struct ownership_record r)
{
	snprintf(r.name, sizeof(r.name), "%.*s", (int)name.length, name.data);
	r.node = s->node->id;
	r.stamp = ++s->node->cluster->last_stamp;
	store_record(s->node, &r);
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
	write_record(ctx, name, (struct ownership_record){.epoch = epoch, .pinned = pinned});
}

static void on_released(void *ctx, struct rp_span name, uint32_t epoch)
{
	write_record(ctx, name, (struct ownership_record){.epoch = epoch, .deleted = true});
}

static void on_presence(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES],
	enum rp_queue_presence presence, const struct rp_consumer_settings *settings)
{
}

static bool on_records_congested(void *ctx)
{
	return refuses(ctx);
}

/* ---- Streams ---- */

static uint8_t *on_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes)
{
	struct shard *s = ctx;
	unsigned peer = node % CLUSTER_NODES_MAX;
	struct reply_end *end = &s->ends[peer];

	if (node != s->node->cluster->nodes[peer].id || !s->node->reachable[peer])
		return NULL;
	if (end->out_bytes + bytes > end->out_capacity) {
		end->out_capacity = 2 * (end->out_bytes + bytes);
		end->out = realloc(end->out, end->out_capacity);
		RP_ASSERT(end->out != NULL);
	}
	end->out_bytes += bytes;
	return end->out + end->out_bytes - bytes;
}

static bool on_congested(void *ctx, uint64_t node, uint32_t hash)
{
	const struct reply_end *end = &((struct shard *)ctx)->ends[node % CLUSTER_NODES_MAX];

	return end->out_bytes + end->in_flight_bytes > CONGESTED_BYTES;
}

static bool on_isolated(void *ctx, struct rp_span name, uint64_t node)
{
	const struct node *n = ((struct shard *)ctx)->node;
	const struct cluster *c = n->cluster;

	return n->zone != c->nodes[node % CLUSTER_NODES_MAX].zone ||
	       (c->local_queue && rp_span_equal(name, text(c->local_queue)));
}

static bool on_is_node_local(void *ctx, struct rp_span name)
{
	const struct cluster *c = ((struct shard *)ctx)->node->cluster;

	return c->local_queue && rp_span_equal(name, text(c->local_queue));
}

static unsigned count_frames_with_messages(struct rp_span frames)
{
	unsigned count = 0;

	while (frames.length > 0) {
		const struct frame_header *h = (const void *)frames.data;

		count += h->type == RP_QUEUE_PUBLISH || h->type == RP_QUEUE_MERGE ||
			 h->type == FRAME_DELIVER || h->type == FRAME_APPEND;
		span_take(&frames, h->bytes);
	}
	return count;
}

static void reply_reset(struct shard *s, unsigned peer, uint64_t generation)
{
	struct cluster *c = s->node->cluster;
	struct reply_end *end = &s->ends[peer];

	end->generation = generation;
	end->out_bytes = end->in_flight_bytes = 0;
	end->announce = true;
	rp_queues_peer_reset(s->qs, c->nodes[peer].id, 0, UINT32_MAX, c->now_ns);
	rp_queues_unblock(s->qs);
}

static void reply_flush(struct shard *s, unsigned peer)
{
	struct cluster *c = s->node->cluster;
	struct reply_end *end = &s->ends[peer];
	struct chunk *chunk;

	if ((end->out_bytes == 0 && !end->announce) || !s->node->reachable[peer])
		return;
	chunk = allocate(sizeof(*chunk) + end->out_bytes);
	*chunk = (struct chunk){.at_ns = c->now_ns + 1 + cluster_random(c, c->latency_ns),
		.generation = end->generation,
		.length = end->out_bytes};
	rp_span_write(chunk->bytes, (struct rp_span){end->out, end->out_bytes});
	if (s->node->zone != c->nodes[peer].zone)
		c->zone_crossings +=
			count_frames_with_messages((struct rp_span){end->out, end->out_bytes});
	if (c->tamper)
		c->tamper(chunk->bytes, chunk->length);
	end->in_flight_bytes += end->out_bytes;
	end->out_bytes = 0;
	end->announce = false;
	rp_list_push_back(
		&c->nodes[peer].shards[s->index].ends[s->node->index].inbound, &chunk->link);
}

/* Passes frames to a shard. Returns false if the shard has refused a frame. */
static bool frames_receive(struct shard *s, uint64_t node, struct rp_span frames)
{
	const struct cluster *c = s->node->cluster;

	while (c->shares_frames && frames.length > 0) {
		struct rp_span frame = {
			frames.data, ((const struct frame_header *)frames.data)->bytes};
		struct rp_buffer *buffer;

		span_take(&frames, frame.length);
		buffer = frame.length >= RP_BUFFER_BYTES_MIN ? rp_buffer_share(NULL, NULL, &frame)
							     : NULL;
		RP_ASSERT(rp_queues_receive_shared(s->qs, node, frame, buffer, c->now_ns) > 0);
		rp_buffer_put(buffer);
	}
	return rp_queues_receive(s->qs, node, frames, c->now_ns) == (int64_t)frames.length;
}

/* Receives the chunks that are due from a peer. Returns the time of the next chunk. */
static uint64_t reply_receive(struct shard *s, unsigned peer)
{
	struct cluster *c = s->node->cluster;
	struct shard *far = &c->nodes[peer].shards[s->index];
	struct reply_end *end = &s->ends[peer], *far_end = &far->ends[s->node->index];

	while (!rp_list_empty(&end->inbound) && !c->cut[peer][s->node->index] &&
		s->node->reachable[peer]) {
		struct chunk *chunk = rp_list_entry(end->inbound.next, struct chunk, link);

		if (chunk->at_ns > c->now_ns)
			return chunk->at_ns;
		rp_list_remove(&chunk->link);
		if (far->qs && chunk->generation == far_end->generation) {
			far_end->in_flight_bytes -= RP_MIN(far_end->in_flight_bytes, chunk->length);
			rp_queues_unblock(far->qs);
		}
		if (chunk->generation > end->generation)
			reply_reset(s, peer, chunk->generation);
		if (chunk->generation < end->generation) {
			end->announce = true;
		} else if (!frames_receive(s, c->nodes[peer].id,
				   (struct rp_span){chunk->bytes, chunk->length})) {
			RP_ASSERT(c->tamper != NULL);
			reply_reset(s, peer, ++c->last_stamp);
		}
		free(chunk);
	}
	return RP_NEVER;
}

static void free_list(struct rp_list *list)
{
	struct rp_list *n;

	/* The link is the first member of every item. */
	while ((n = rp_list_pop_front(list)))
		free(n);
}

void cluster_reset(struct cluster *c, unsigned a, unsigned b)
{
	for (unsigned i = 0; c->nodes[a].up && i < CLUSTER_SHARDS; i++) {
		free_list(&c->nodes[b].shards[i].ends[a].inbound);
		reply_reset(&c->nodes[a].shards[i], b, ++c->last_stamp);
	}
}

/* ---- Nodes ---- */

static void set_reachable(struct node *n, unsigned peer, bool reachable)
{
	struct cluster *c = n->cluster;

	if (n->reachable[peer] == reachable)
		return;
	n->reachable[peer] = reachable;
	for (struct shard *s = n->shards; s < n->shards + CLUSTER_SHARDS; s++) {
		rp_queues_set_reachable(s->qs, c->nodes[peer].id, reachable, c->now_ns);
		rp_queues_set_edge(s->qs, c->nodes[peer].id, c->edge_nodes & 1u << peer);
		rp_queues_set_node(s->qs, c->nodes[peer].id,
			reachable ? RP_NODE_ONLINE : RP_NODE_DOWN, c->now_ns);
	}
	if (!reachable)
		cluster_reset(c, n->index, peer);
}

/* Detects failures and recoveries, and spreads the ownership records. */
static void heartbeat(void *ctx)
{
	struct cluster *c = ctx;

	for (struct node *n = c->nodes; n < c->nodes + c->node_count; n++) {
		for (struct node *p = c->nodes; n->up && !n->frozen && p < c->nodes + c->node_count;
			p++) {
			bool hears = p != n && p->up && !p->frozen && !c->cut[p->index][n->index] &&
				     !c->cut[n->index][p->index];

			if (c->now_ns - n->heard_ns[p->index] > DEAD_AFTER_NS ||
				(hears && n->known_incarnation[p->index] != p->incarnation))
				set_reachable(n, p->index, false);
			if (!hears)
				continue;
			n->heard_ns[p->index] = c->now_ns;
			n->known_incarnation[p->index] = p->incarnation;
			set_reachable(n, p->index, true);
			if (n->zone != p->zone)
				continue;
			for (unsigned i = 0; i < CLUSTER_RECORDS_MAX && p->records[i].name[0]; i++)
				store_record(n, &p->records[i]);
		}
	}
	cluster_after(c, HEARTBEAT_NS, heartbeat, c);
}

static void run_online(void *ctx)
{
	struct node *n = *(struct node **)ctx;

	for (struct shard *s = n->shards; s < n->shards + CLUSTER_SHARDS; s++) {
		rp_queues_set_edge(s->qs, n->id, n->cluster->edge_nodes & 1u << n->index);
		rp_queues_set_node(s->qs, n->id, RP_NODE_ONLINE, n->cluster->now_ns);
	}
}

static void catalog_add_quota(struct rp_catalog *catalog, const char *prefix, uint64_t bytes)
{
	char key[RP_DEFINITION_KEY_BYTES], value[64], error[RP_DEFINITION_ERROR_BYTES];

	snprintf(key, sizeof(key), "/ringpost/quotas/%s", prefix);
	snprintf(value, sizeof(value), "{\"memory_bytes\":%llu}", (unsigned long long)bytes);
	rp_catalog_put(catalog, rp_definition_parse(text(key), text(value), error));
}

static struct rp_catalog *catalog_new(const struct rp_queue_policy *policies, uint32_t count)
{
	struct rp_catalog *catalog = calloc(1, sizeof(*catalog));

	RP_ASSERT(catalog != NULL);
	rp_catalog_set_policies(catalog, policies, count);
	return catalog;
}

static void catalog_free(struct rp_catalog *catalog)
{
	if (catalog)
		rp_catalog_fini(catalog);
	free(catalog);
}

void cluster_set_policies(
	struct cluster *c, unsigned node, const struct rp_queue_policy *policies, uint32_t count)
{
	struct node *n = &c->nodes[node];
	struct rp_catalog *old = n->catalog;

	n->catalog = catalog_new(policies, count);
	for (unsigned i = 0; i < CLUSTER_SHARDS; i++)
		rp_queues_set_catalog(n->shards[i].qs, n->catalog);
	catalog_free(old);
}

void cluster_start(struct cluster *c, unsigned node)
{
	static const struct rp_queue_ops ops = {.send = on_send,
		.congested = on_congested,
		.isolated = on_isolated,
		.is_node_local = on_is_node_local,
		.result = on_result,
		.deliver = on_deliver,
		.notify = on_notice,
		.recall = on_recall,
		.ended = on_ended,
		.call = on_call,
		.dead_letter = on_dead_letter,
		.claimed = on_claimed,
		.released = on_released,
		.presence = on_presence,
		.records_congested = on_records_congested};
	struct node *n = &c->nodes[node], **ctx = allocate(sizeof(n));
	struct task *t;

	n->up = true;
	n->incarnation++;
	n->budget = (struct rp_queue_budget){.limit_bytes = c->memory_bytes};
	n->catalog = catalog_new(c->policies, c->policy_count);
	if (c->quota_prefix)
		catalog_add_quota(n->catalog, c->quota_prefix, c->quota_bytes);
	for (struct shard *s = n->shards; s < n->shards + CLUSTER_SHARDS; s++) {
		const struct rp_queues_config config = {
			.node = n->id,
			.seed = rp_rand_u64(&c->rand),
			.shard = s->index,
			.shards = CLUSTER_SHARDS,
			.queues_max = 1000,
			.consumers_max = 20000,
			.dead_after_ns = DEAD_AFTER_NS,
			.accept_ns = 5 * SEC,
			.pin_ns = 30 * SEC,
			.work_max = c->work_max,
			.limits = {1u << 21, 1u << 21, 1ull << 30, 1u << 24, RESUME_NS, 100 * SEC},
			.budget = &n->budget,
			.users = &n->users,
		};

		s->qs = rp_queues_create(&config, &ops, s, c->now_ns);
		RP_ASSERT(s->qs != NULL);
		rp_queues_set_catalog(s->qs, n->catalog);
		rp_queues_set_zones(s->qs, true, c->now_ns);
		for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++) {
			if (i != node && i < c->node_count && c->nodes[i].id != 0)
				rp_queues_set_node(s->qs, c->nodes[i].id, RP_NODE_DOWN, c->now_ns);
			free_list(&s->ends[i].inbound);
			s->ends[i].generation = ++c->last_stamp;
			s->ends[i].announce = true;
		}
		if (c->extension)
			c->extension->started(s);
	}
	/* A node goes online after its first sync. */
	*ctx = n;
	t = schedule(c, 2 * HEARTBEAT_NS, run_online, ctx);
	*t = (struct task){t->link, t->at_ns, t->fn, ctx, n, n->incarnation, true};
}

void cluster_crash(struct cluster *c, unsigned node)
{
	struct node *n = &c->nodes[node];

	for (struct shard *s = n->shards; s < n->shards + CLUSTER_SHARDS; s++) {
		if (c->extension)
			c->extension->crashing(s);
		rp_queues_destroy(s->qs);
		s->qs = NULL;
		free_list(&s->unwritten);
		for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++)
			s->ends[i].out_bytes = s->ends[i].in_flight_bytes = 0;
	}
	catalog_free(n->catalog);
	n->catalog = NULL;
	RP_ASSERT(n->budget.used_bytes == 0);
	RP_ASSERT(n->budget.outcomes[RP_MEDIUM_MEMORY].bytes == 0);
	RP_ASSERT(n->budget.outcomes[RP_MEDIUM_DISK].bytes == 0 && n->budget.disk_bytes == 0);
	n->up = n->frozen = false;
	memset(n->records, 0, sizeof(n->records));
	memset(n->reachable, 0, sizeof(n->reachable));
	while (!rp_list_empty(&n->requests))
		on_result(n->shards, (uintptr_t)n->requests.next,
			&(struct rp_queue_result){.status = RP_Q_UNREACHABLE});
}

void cluster_set_zone(struct cluster *c, unsigned node, unsigned zone)
{
	for (unsigned pass = 0; pass < 2; pass++) {
		for (unsigned i = 0; i < c->node_count * CLUSTER_SHARDS; i++) {
			struct shard *s = &c->nodes[i / CLUSTER_SHARDS].shards[i % CLUSTER_SHARDS];

			/* The frames from before the change leave under the old policy. */
			for (unsigned peer = 0; s->qs && pass == 0 && peer < c->node_count; peer++)
				reply_flush(s, peer);
			if (s->qs && pass == 1)
				rp_queues_set_zones(s->qs, true, c->now_ns);
		}
		c->nodes[node].zone = zone;
	}
}

void cluster_set_mode(struct cluster *c, unsigned node, enum rp_queues_mode mode)
{
	for (unsigned i = 0; c->nodes[node].up && i < CLUSTER_SHARDS; i++)
		rp_queues_set_mode(c->nodes[node].shards[i].qs, mode, c->now_ns);
}

struct rp_queues_totals cluster_totals(struct cluster *c, unsigned node)
{
	struct rp_queues_totals sum = {0}, t;

	for (unsigned i = 0; c->nodes[node].up && i < CLUSTER_SHARDS; i++) {
		uint64_t left = 0;

		rp_queues_totals(c->nodes[node].shards[i].qs, &t);
		for (unsigned k = 0; k < RP_QUEUE_OUTCOME_COUNT; k++)
			left += t.counters.outcomes[k];
		RP_ASSERT(t.counters.enqueued == left + t.messages);
		sum.queues += t.queues;
		sum.local_queues += t.local_queues;
		sum.consumers += t.consumers;
		sum.subscriptions += t.subscriptions;
		sum.pending += t.pending;
		sum.transfers += t.transfers;
		sum.messages += t.messages;
		sum.memory_bytes += t.memory_bytes;
		for (size_t k = 0; k < sizeof(t.counters) / sizeof(uint64_t); k++)
			((uint64_t *)&sum.counters)[k] += ((uint64_t *)&t.counters)[k];
	}
	return sum;
}

/* ---- The main loop ---- */

static void task_run(struct task *t)
{
	if (t->node && t->node->frozen) {
		rp_list_push_back(&t->node->deferred, &t->link);
		return;
	}
	if (!t->node || (t->node->up && t->node->incarnation == t->incarnation))
		t->fn(t->ctx);
	if (t->owns_ctx)
		free(t->ctx);
	free(t);
}

static void shard_run(struct shard *s)
{
	struct cluster *c = s->node->cluster;

	for (unsigned i = 0; i < c->node_count; i++)
		reply_receive(s, i);
	write_events(s);
	if (rp_queues_next_deadline(s->qs) <= c->now_ns)
		rp_queues_poll(s->qs, c->now_ns);
	if (c->extension)
		s->due_ns = c->extension->polled(s);
	if (!c->skips_checks)
		rp_queues_assert(s->qs, c->extension ? c->extension->check : NULL, &c->check_pace);
	for (unsigned i = 0; i < c->node_count; i++)
		reply_flush(s, i);
}

/* Returns the time at which a shard has something to do. */
static uint64_t shard_next(struct shard *s)
{
	struct cluster *c = s->node->cluster;
	uint64_t at_ns =
		RP_MIN(rp_queues_next_deadline(s->qs), c->extension ? s->due_ns : RP_NEVER);
	struct rp_list *n;

	for (unsigned i = 0; i < c->node_count; i++) {
		const struct reply_end *end = &s->ends[i];

		if (!s->node->reachable[i])
			continue;
		if (end->out_bytes > 0 || end->announce)
			return 0;
		if (!rp_list_empty(&end->inbound) && !c->cut[i][s->node->index])
			at_ns = RP_MIN(
				at_ns, rp_list_entry(end->inbound.next, struct chunk, link)->at_ns);
	}
	rp_list_foreach (n, &s->unwritten) {
		const struct event *e = rp_list_entry(n, struct event, link);

		if (e->end >= 0 || !c->hooks.stalled || !c->hooks.stalled(e->handle))
			return RP_MIN(at_ns, e->at_ns);
	}
	return at_ns;
}

void cluster_run(struct cluster *c, uint64_t for_ns)
{
	for (uint64_t until_ns = c->now_ns + for_ns; c->now_ns < until_ns;) {
		uint64_t next_ns = until_ns;
		struct rp_list *n;

		for (struct node *node = c->nodes; node < c->nodes + c->node_count; node++) {
			while (!node->frozen && (n = rp_list_pop_front(&node->deferred)))
				task_run(rp_list_entry(n, struct task, link));
		}
		while (rp_list_entry(c->timers.next, struct task, link)->at_ns <= c->now_ns)
			task_run(rp_list_entry(rp_list_pop_front(&c->timers), struct task, link));
		for (unsigned pass = 0; pass < 2; pass++) {
			for (unsigned i = 0; i < c->node_count * CLUSTER_SHARDS; i++) {
				struct node *node = &c->nodes[i / CLUSTER_SHARDS];
				struct shard *s = &node->shards[i % CLUSTER_SHARDS];
				uint64_t at_ns =
					node->up && !node->frozen ? shard_next(s) : RP_NEVER;

				if (pass == 1)
					next_ns = RP_MIN(next_ns, at_ns);
				else if (at_ns <= c->now_ns)
					shard_run(s);
			}
			if (pass == 0 && c->extension) {
				uint64_t at_ns = c->extension->run();

				next_ns = RP_MIN(next_ns, at_ns);
			}
		}
		next_ns = RP_MIN(next_ns, rp_list_entry(c->timers.next, struct task, link)->at_ns);
		c->now_ns = RP_MAX(next_ns, c->now_ns + RP_NS_PER_US);
	}
}

void cluster_init(struct cluster *c, uint64_t seed, unsigned node_count)
{
	*c = (struct cluster){.now_ns = SEC,
		.rand = {seed},
		.node_count = node_count,
		.latency_ns = 200 * RP_NS_PER_US,
		.check_pace = {.conditions_per_call = 200},
		.memory_bytes = 512u << 20};
	rp_list_init(&c->timers);
	for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++) {
		struct node *n = &c->nodes[i];

		n->cluster = c;
		n->index = i;
		n->id = i < node_count ? node_id(i) : 0;
		rp_list_init(&n->requests);
		rp_list_init(&n->deferred);
		for (unsigned k = 0; k < CLUSTER_SHARDS; k++) {
			n->shards[k].node = n;
			n->shards[k].index = k;
			rp_list_init(&n->shards[k].unwritten);
			for (unsigned p = 0; p < CLUSTER_NODES_MAX; p++)
				rp_list_init(&n->shards[k].ends[p].inbound);
		}
	}
	cluster_after(c, 0, heartbeat, c);
}

void cluster_fini(struct cluster *c)
{
	struct rp_list *n;

	for (struct node *node = c->nodes; node < c->nodes + c->node_count; node++) {
		if (node->up)
			cluster_crash(c, node->index);
		rp_list_splice_back(&c->timers, &node->deferred);
	}
	while ((n = rp_list_pop_front(&c->timers))) {
		struct task *t = rp_list_entry(n, struct task, link);

		/* A result still runs, because the callback may own memory. */
		if (t->owns_ctx)
			task_run(t);
		else
			free(t);
	}
	for (unsigned i = 0; i < CLUSTER_NODES_MAX * CLUSTER_SHARDS * CLUSTER_NODES_MAX; i++) {
		struct reply_end *end = &c->nodes[i % CLUSTER_NODES_MAX]
						 .shards[i / CLUSTER_NODES_MAX % CLUSTER_SHARDS]
						 .ends[i / CLUSTER_NODES_MAX / CLUSTER_SHARDS];

		free_list(&end->inbound);
		free(end->out);
	}
}

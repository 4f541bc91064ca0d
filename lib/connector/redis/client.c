/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The driver-independent part of the Redis client (see client.h). This file selects a driver,
 * counts operations and defers every completion callback to a later loop iteration.
 */

#include <connector/redis/client.h>

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <base/util/assert.h>
#include <connector/redis/client_priv.h>

const char *rp_redis_status_text(enum rp_redis_status status)
{
	static const char *const texts[] = {
#define X(name, text) text,
		RP_REDIS_STATUSES(X)
#undef X
	};

	return texts[status];
}

static uint64_t system_wall_ms(void *ctx)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	return (uint64_t)ts.tv_sec * 1000 + (uint64_t)ts.tv_nsec / RP_NS_PER_MS;
}

uint64_t redis_now_ms(struct rp_redis *s)
{
	return s->wall_ms(s->wall_ctx);
}

/* ---- calls ---- */

struct redis_call *redis_call_new(struct rp_redis *s, rp_redis_done_fn done, void *ctx)
{
	struct redis_call *c = redis_alloc(sizeof(*c));

	c->s = s;
	c->done = done;
	c->ctx = ctx;
	rp_list_push_back(&s->open, &c->node);
	return c;
}

static void call_free(struct redis_call *c)
{
	rp_list_unlink(&c->node);
	rp_msgbus_message_free(c->result.message);
	free(c);
}

void redis_call_finish(struct redis_call *c, enum rp_redis_status status, const char *text,
	struct rp_msgbus_message *message)
{
	struct rp_redis *s = c->s;

	if (status == RP_REDIS_OK)
		c->text[0] = '\0';
	else if (text && text[0])
		snprintf(c->text, sizeof(c->text), "%s: %s", rp_redis_status_text(status), text);
	else
		snprintf(c->text, sizeof(c->text), "%s", rp_redis_status_text(status));
	c->result.status = status;
	c->result.text = c->text;
	c->result.message = message;
	s->counters.failed += status == RP_REDIS_FULL || status == RP_REDIS_UNAVAILABLE ||
			      status == RP_REDIS_TIMEOUT || status == RP_REDIS_REFUSED;
	s->counters.refused_expired += status == RP_REDIS_EXPIRED;
	s->counters.refused_invalid += status == RP_REDIS_INVALID;
	rp_list_unlink(&c->node);
	rp_list_push_back(&s->finished, &c->node);
	rp_loop_task_post(s->loop, &s->task);
}

static void on_finished(void *ctx)
{
	struct rp_redis *s = ctx;
	struct rp_list batch, *n;

	/* Calls that finish during these callbacks wait for the next run of the task. */
	rp_list_init(&batch);
	rp_list_splice_back(&batch, &s->finished);
	while ((n = rp_list_pop_front(&batch))) {
		struct redis_call *c = rp_list_entry(n, struct redis_call, node);

		if (c->done)
			c->done(c->ctx, &c->result);
		if (c->ack_reader)
			rp_redis_reader_ack(c->ack_reader, c->ack_id);
		call_free(c);
	}
}

void redis_call_on_reply(void *ctx, const struct driver_reply *a)
{
	struct redis_call *c = ctx;

	c->result.count = a->count;
	redis_call_finish(c, a->status, a->text, NULL);
}

/* ---- readers ---- */

static void on_reader_entry(void *ctx, uint64_t id, struct rp_span entry)
{
	struct rp_redis_reader *t = ctx;

	t->s->counters.fetched++;
	t->entry(t->ctx, id, entry);
}

struct rp_redis_reader *rp_redis_reader_open(
	struct rp_redis *s, const char *queue, rp_redis_entry_fn entry, void *ctx)
{
	struct rp_redis_reader *t = redis_alloc(sizeof(*t));
	size_t n = strlen(RP_MSGBUS_PREFIX);
	char *unacked_key = redis_format(RP_MSGBUS_PREFIX "held.%s.%s", s->owner,
		strncmp(queue, RP_MSGBUS_PREFIX, n) == 0 ? queue + n : queue);

	t->s = s;
	t->entry = entry;
	t->ctx = ctx;
	rp_list_push_back(&s->readers, &t->node);
	t->reader = s->ops->reader_open(s->backend, queue, unacked_key, on_reader_entry, t);
	free(unacked_key);
	return t;
}

void rp_redis_reader_grant(struct rp_redis_reader *t, uint32_t more)
{
	if (more > 0)
		t->s->ops->grant(t->reader, more);
}

void rp_redis_reader_ack(struct rp_redis_reader *t, uint64_t id)
{
	t->s->counters.acked++;
	t->s->ops->ack(t->reader, id);
}

void rp_redis_reader_requeue(struct rp_redis_reader *t, uint64_t id)
{
	t->s->counters.returned++;
	t->s->ops->requeue(t->reader, id);
}

void rp_redis_reader_close(struct rp_redis_reader *t)
{
	if (!t)
		return;
	t->s->ops->reader_close(t->reader);
	rp_list_unlink(&t->node);
	free(t);
}

/* ---- lists ---- */

void rp_redis_push(struct rp_redis *s, const char *queue, struct rp_span entry, uint32_t max,
	rp_redis_done_fn done, void *ctx)
{
	s->ops->push(s->backend, queue, entry, max, DRIVER_OVERFLOW_REFUSE, redis_call_on_reply,
		redis_call_new(s, done, ctx));
}

void rp_redis_length(struct rp_redis *s, const char *queue, rp_redis_done_fn done, void *ctx)
{
	s->ops->length(s->backend, queue, redis_call_on_reply, redis_call_new(s, done, ctx));
}

/* ---- creation, state ---- */

struct rp_redis *rp_redis_create(const struct rp_redis_config *config)
{
	struct rp_redis *s = redis_alloc(sizeof(*s));
	bool redis = config->url && config->url[0];
	struct driver_config init = {
		.loop = config->loop,
		.url = config->url,
		.timeout_ms = config->timeout_ms ? config->timeout_ms : 3000,
		.memory_bytes_max =
			config->memory_bytes_max ? config->memory_bytes_max : 256ull << 20,
		.wall_ms = config->wall_ms ? config->wall_ms : system_wall_ms,
		.ctx = config->ctx,
		.counters = &s->counters,
	};

	s->loop = config->loop;
	s->ops = redis ? &redis_server_driver : &redis_memory_driver;
	s->backend = redis ? redis_server_driver_create(&init) : redis_memory_create(&init);
	if (!s->backend) {
		int error = errno;

		free(s);
		errno = error;
		return NULL;
	}
	s->wall_ms = init.wall_ms;
	s->wall_ctx = config->ctx;
	s->owner = redis_format("%s", config->owner && config->owner[0] ? config->owner : "0");
	rp_list_init(&s->open);
	rp_list_init(&s->finished);
	rp_list_init(&s->readers);
	rp_loop_task_setup(&s->task, on_finished, s);
	return s;
}

void redis_calls_free(struct rp_list *calls)
{
	while (!rp_list_empty(calls))
		call_free(rp_list_entry(calls->next, struct redis_call, node));
}

void rp_redis_destroy(struct rp_redis *s)
{
	struct rp_list *n;

	if (!s)
		return;
	rp_loop_task_cancel(&s->task);
	s->ops->destroy(s->backend);
	while ((n = rp_list_pop_front(&s->readers)))
		free(rp_list_entry(n, struct rp_redis_reader, node));
	redis_calls_free(&s->open);
	redis_calls_free(&s->finished);
	free(s->owner);
	free(s);
}

void rp_redis_set_timeout(struct rp_redis *s, uint32_t timeout_ms)
{
	s->ops->set_timeout(s->backend, timeout_ms);
}

void rp_redis_state_get(struct rp_redis *s, struct rp_redis_state *state)
{
	*state = (struct rp_redis_state){0};
	s->ops->state(s->backend, state);
}

const struct rp_redis_counters *rp_redis_counters(const struct rp_redis *s)
{
	return &s->counters;
}

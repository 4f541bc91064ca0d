/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the fixture of the Redis tests (see rig.h). */

#include "rig.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#define WAIT_MS 20000

static uint64_t wall_ms(void *ctx)
{
	return ((struct rig *)ctx)->wall_ms;
}

void rig_create(struct rig *r, bool redis)
{
	signal(SIGPIPE, SIG_IGN); /* as ringpostd does */
	*r = (struct rig){.redis = redis, .wall_ms = 1700000000000ull};
	r->loop = rp_loop_new();
	if (redis) {
		redis_server_create(&r->server);
		redis_server_start(&r->server, NULL);
	}
	r->bus_config = (struct rp_msgbus_config){.commands_max = 10, .cache_entries = 4};
	r->config = (struct rp_redis_config){
		.loop = r->loop,
		.url = redis ? r->server.url : "",
		.owner = "11",
		.timeout_ms = 5000,
		.wall_ms = wall_ms,
		.ctx = r,
	};
	r->s = rp_redis_create(&r->config);
	assert_non_null(r->s);
	r->bus = rp_msgbus_create(r->s, &r->bus_config);
}

void rig_restart(struct rig *r)
{
	rp_redis_destroy(r->s);
	rp_msgbus_destroy(r->bus);
	r->s = rp_redis_create(&r->config);
	assert_non_null(r->s);
	r->bus = rp_msgbus_create(r->s, &r->bus_config);
}

void rig_destroy(struct rig *r)
{
	rp_redis_destroy(r->s);
	rp_msgbus_destroy(r->bus);
	rp_loop_destroy(r->loop);
	if (r->redis)
		redis_server_destroy(&r->server);
}

bool rig_wait(struct rig *r, const bool *done, unsigned ms)
{
	uint64_t end_ns = rp_loop_clock_ns() + ms * RP_NS_PER_MS;

	while (!*done && rp_loop_clock_ns() < end_ns)
		assert_true(rp_loop_run_once(r->loop, RP_NS_PER_MS) >= 0);
	return *done;
}

void rig_pass(struct rig *r, unsigned ms)
{
	bool never = false;

	r->wall_ms += ms;
	/* The in-memory driver finishes any operation within a few loop iterations. */
	for (unsigned i = 0; !r->redis && i < 4; i++)
		assert_true(rp_loop_run_once(r->loop, 0) >= 0);
	if (r->redis)
		rig_wait(r, &never, ms);
}

void rig_done(void *ctx, const struct rp_redis_result *result)
{
	struct outcome *o = ctx;

	assert_false(o->done);
	o->done = true;
	o->status = result->status;
	o->kind = result->kind;
	o->count = result->count;
	snprintf(o->text, sizeof(o->text), "%s", result->text);
	o->message = result->message ? rp_msgbus_message_copy(result->message) : NULL;
}

void outcome_clear(struct outcome *o)
{
	rp_msgbus_message_free(o->message);
	*o = (struct outcome){0};
}

static enum rp_redis_status finish(struct rig *r, struct outcome *mine, struct outcome *o)
{
	enum rp_redis_status status;

	if (!rig_wait(r, &mine->done, WAIT_MS))
		fail_msg("a call did not complete");
	status = mine->status;
	if (o)
		*o = *mine;
	else
		outcome_clear(mine);
	return status;
}

enum rp_redis_status rig_get(struct rig *r, const char *id, struct outcome *o)
{
	struct outcome mine = {0};

	rp_msgbus_get(r->bus, id, rig_done, &mine);
	assert_false(mine.done);
	return finish(r, &mine, o);
}

enum rp_redis_status rig_run(struct rig *r, const struct rp_msgbus_message *m, struct outcome *o)
{
	struct outcome mine = {0};

	rp_msgbus_run(r->bus, m, rig_done, &mine);
	assert_false(mine.done);
	return finish(r, &mine, o);
}

enum rp_redis_status rig_forward(
	struct rig *r, const struct rp_msgbus_message *m, struct outcome *o)
{
	struct outcome mine = {0};

	rp_msgbus_forward(r->bus, m, rig_done, &mine);
	assert_false(mine.done);
	return finish(r, &mine, o);
}

enum rp_redis_status rig_reply(struct rig *r, const struct rp_msgbus_message *m, struct outcome *o)
{
	struct outcome mine = {0};

	rp_msgbus_reply(r->bus, m, rig_done, &mine);
	assert_false(mine.done);
	return finish(r, &mine, o);
}

enum rp_redis_status rig_push(struct rig *r, const char *queue, const char *entry, uint32_t max)
{
	struct outcome mine = {0};

	rp_redis_push(r->s, queue, (struct rp_span){(const uint8_t *)entry, strlen(entry)}, max,
		rig_done, &mine);
	return finish(r, &mine, NULL);
}

uint64_t rig_length(struct rig *r, const char *queue)
{
	struct outcome mine = {0}, o;

	rp_redis_length(r->s, queue, rig_done, &mine);
	assert_int_equal(finish(r, &mine, &o), RP_REDIS_OK);
	return o.count;
}

struct popped {
	bool done;
	uint64_t id;
	char text[2048];
};

static void on_popped(void *ctx, uint64_t id, struct rp_span entry)
{
	struct popped *p = ctx;

	p->done = true;
	p->id = id;
	snprintf(p->text, sizeof(p->text), "%.*s", (int)entry.length, (const char *)entry.data);
}

const char *rig_pop(struct rig *r, const char *queue)
{
	static struct popped p;
	struct rp_redis_reader *t;

	p = (struct popped){0};
	if (rig_length(r, queue) == 0)
		return "";
	t = rp_redis_reader_open(r->s, queue, on_popped, &p);
	rp_redis_reader_grant(t, 1);
	if (rig_wait(r, &p.done, WAIT_MS))
		rp_redis_reader_ack(t, p.id);
	rp_redis_reader_close(t);
	return p.text;
}

struct rp_msgbus_message *rig_message(struct rig *r, const char *id, uint64_t ttl_ms)
{
	struct rp_msgbus_message *m = rp_msgbus_message_new();
	/*
	 * `now` and `exp` have a resolution of one second, so the test clock advances until the
	 * expiry falls on a whole second.
	 */
	uint64_t life_s = ttl_ms / 1000 + 1000;
	uint64_t end_ms = r->wall_ms + ttl_ms;

	r->wall_ms += 1000 - end_ms % 1000;
	end_ms = r->wall_ms + ttl_ms;
	m->expiration = (int64_t)life_s;
	m->now = (int64_t)(end_ms / 1000 - life_s);
	rp_msgbus_text_set(&m->id, id);
	rp_msgbus_text_set(&m->command, "calc.add");
	rp_msgbus_text_set(&m->reply, "answers");
	rp_msgbus_message_set_data(m, (struct rp_span){(const uint8_t *)"hello", 5});
	rp_msgbus_message_set_destination(m, 7);
	m->source = 3;
	return m;
}

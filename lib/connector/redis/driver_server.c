/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The server driver of the Redis client (see driver_priv.h). This file maps the driver's operations
 * to Redis commands on one main connection. Operations that need several commands run as Lua
 * scripts, which Redis executes atomically. The readers are in server_reader.c.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <connector/redis/server_reader_priv.h>

/* Appends ARGV[1], or returns -1 if the list already has ARGV[2] entries. */
#define SCRIPT_PUSH_BOUNDED                                                    \
	"if redis.call('llen',KEYS[1])>=tonumber(ARGV[2]) then return -1 end " \
	"redis.call('rpush',KEYS[1],ARGV[1]) return 0"
/* Appends ARGV[1], trims the list to ARGV[2] entries and returns the number dropped. */
#define SCRIPT_PUSH_TRIM                                                 \
	"local n=redis.call('rpush',KEYS[1],ARGV[1])-tonumber(ARGV[2]) " \
	"if n<=0 then return 0 end redis.call('ltrim',KEYS[1],n,-1) return n"
/*
 * Applies a struct driver_forward. Redis does not roll back a failed script. The initial LLEN
 * therefore makes a list key of the wrong type fail before anything is written.
 */
#define SCRIPT_FORWARD                                    \
	"redis.call('llen',KEYS[3]) "                     \
	"redis.call('set',KEYS[1],ARGV[1],'px',ARGV[2]) " \
	"redis.call('set',KEYS[2],ARGV[3],'px',ARGV[4]) " \
	"for i=5,#ARGV do redis.call('rpush',KEYS[3],ARGV[i]) end return 0"
/* A driver operation that waits for a reply. */
struct request {
	struct rp_list node; /**< in redis.requests */
	struct redis *r;
	driver_done_fn done;
	void *ctx;
	bool is_get;
	uint32_t parts; /**< replies that are still expected */
	enum rp_redis_status status;
	char text[160];
	uint64_t count;
};

/* ---- replies ---- */

/* Maps a reply, or NULL for a failed command, to a status. `text` receives the error message. */
static enum rp_redis_status redis_status(
	struct redis_connection *l, const struct redisReply *reply, char *text, size_t size)
{
	text[0] = '\0';
	if (!reply) {
		snprintf(text, size, "%s%s", redis_connection_error(l),
			l->in_doubt ? "; the command may have been executed" : "");
		return l->timed_out && l->in_doubt ? RP_REDIS_TIMEOUT : RP_REDIS_UNAVAILABLE;
	}
	if (reply->type != REDIS_REPLY_ERROR)
		return RP_REDIS_OK;
	snprintf(text, size, "%s", reply->str);
	if (strstr(reply->str, "OOM "))
		return RP_REDIS_FULL;
	if (strncmp(reply->str, "LOADING", 7) == 0 || strncmp(reply->str, "MASTERDOWN", 10) == 0)
		return RP_REDIS_UNAVAILABLE;
	return RP_REDIS_REFUSED;
}

static void request_end(struct request *q, struct rp_span value)
{
	const struct driver_reply a = {
		.status = q->status, .text = q->text, .count = q->count, .value = value};

	q->done(q->ctx, &a);
	rp_list_unlink(&q->node);
	free(q);
}

static void on_command_reply(void *ctx, const struct redisReply *reply)
{
	struct request *q = ctx;
	struct rp_span value = {0};
	char text[160];
	enum rp_redis_status status = redis_status(&q->r->main, reply, text, sizeof(text));

	if (status == RP_REDIS_OK && q->is_get && reply->type != REDIS_REPLY_STRING)
		status = RP_REDIS_NOT_FOUND;
	if (status == RP_REDIS_OK && q->is_get)
		value = (struct rp_span){(const uint8_t *)reply->str, reply->len};
	if (status == RP_REDIS_OK && reply->type == REDIS_REPLY_INTEGER) {
		if (reply->integer < 0)
			status = RP_REDIS_FULL;
		else
			q->count = (uint64_t)reply->integer;
	}
	if (status != RP_REDIS_OK && q->status == RP_REDIS_OK) {
		q->status = status;
		snprintf(q->text, sizeof(q->text), "%s", text);
	}
	if (--q->parts == 0)
		request_end(q, value);
}

static struct request *request_new(struct redis *r, driver_done_fn done, void *ctx)
{
	struct request *q = redis_alloc(sizeof(*q));

	q->r = r;
	q->done = done;
	q->ctx = ctx;
	q->parts = 1;
	rp_list_push_back(&r->requests, &q->node);
	return q;
}

/* ---- operations ---- */

static void redis_get(void *b, const char *key, driver_done_fn done, void *ctx)
{
	struct redis *r = b;
	struct request *q = request_new(r, done, ctx);
	const struct rp_span argv[2] = {redis_arg("GET"), redis_arg(key)};

	q->is_get = true;
	redis_connection_command(&r->main, on_command_reply, q, 2, argv);
}

static void redis_push(void *b, const char *list, struct rp_span value, uint32_t max,
	enum driver_overflow full, driver_done_fn done, void *ctx)
{
	struct redis *r = b;
	struct request *q = request_new(r, done, ctx);
	char number[16];
	const struct rp_span plain[3] = {redis_arg("RPUSH"), redis_arg(list), value};
	struct rp_span script[6] = {redis_arg("EVAL"),
		redis_arg(full == DRIVER_OVERFLOW_TRIM ? SCRIPT_PUSH_TRIM : SCRIPT_PUSH_BOUNDED),
		redis_arg("1"), redis_arg(list), value, {0}};

	snprintf(number, sizeof(number), "%" PRIu32, max);
	script[5] = redis_arg(number);
	if (max == 0)
		redis_connection_command(&r->main, on_command_reply, q, 3, plain);
	else
		redis_connection_command(&r->main, on_command_reply, q, 6, script);
}

static void redis_length(void *b, const char *list, driver_done_fn done, void *ctx)
{
	struct redis *r = b;
	const struct rp_span argv[2] = {redis_arg("LLEN"), redis_arg(list)};

	redis_connection_command(&r->main, on_command_reply, request_new(r, done, ctx), 2, argv);
}

static void redis_forward(void *b, const struct driver_forward *f, driver_done_fn done, void *ctx)
{
	struct redis *r = b;
	char ttl[24], sender_ttl[24];
	struct rp_span head[10] = {redis_arg("EVAL"), redis_arg(SCRIPT_FORWARD), redis_arg("3"),
		redis_arg(f->key), redis_arg(f->sender_key), redis_arg(f->list), f->value, {0},
		f->sender, {0}};
	struct rp_span *argv = redis_alloc(sizeof(head) + f->entry_count * sizeof(*argv));

	snprintf(ttl, sizeof(ttl), "%" PRIu64, f->ttl_ms);
	snprintf(sender_ttl, sizeof(sender_ttl), "%" PRIu64, f->sender_ttl_ms);
	head[7] = redis_arg(ttl);
	head[9] = redis_arg(sender_ttl);
	memcpy(argv, head, sizeof(head));
	for (uint32_t i = 0; i < f->entry_count; i++)
		argv[10 + i] = redis_arg(f->entries[i]);
	redis_connection_command(
		&r->main, on_command_reply, request_new(r, done, ctx), 10 + f->entry_count, argv);
	free(argv);
}

/* ---- creation ---- */

static void on_up(void *ctx)
{
	struct redis *r = ctx;
	struct rp_list *n;

	rp_list_foreach (n, &r->readers)
		server_reader_resend_acks(rp_list_entry(n, struct server_reader, node));
}

void *redis_server_driver_create(const struct driver_config *init)
{
	struct redis *r = redis_alloc(sizeof(*r));

	if (redis_address_parse(&r->address, init->url) != 0) {
		free(r);
		errno = EINVAL;
		return NULL;
	}
	r->init = *init;
	rp_list_init(&r->requests);
	rp_list_init(&r->readers);
	r->main = (struct redis_connection){
		.loop = init->loop,
		.address = &r->address,
		.timeout_ns = init->timeout_ms * RP_NS_PER_MS,
		.up = on_up,
		.ctx = r,
		.connects = &init->counters->connects,
		.disconnects = &init->counters->disconnects,
	};
	redis_connection_start(&r->main);
	return r;
}

static void redis_destroy(void *b)
{
	struct redis *r = b;
	struct rp_list *n, *t;

	redis_connection_stop(&r->main);
	rp_list_foreach_safe (n, t, &r->readers)
		server_reader_free(rp_list_entry(n, struct server_reader, node));
	rp_list_foreach_safe (n, t, &r->requests)
		free(rp_list_entry(n, struct request, node));
	redis_address_free(&r->address);
	free(r);
}

static void redis_set_timeout(void *b, uint32_t timeout_ms)
{
	struct redis *r = b;
	struct rp_list *n;

	r->init.timeout_ms = timeout_ms;
	r->main.timeout_ns = timeout_ms * RP_NS_PER_MS;
	rp_list_foreach (n, &r->readers)
		server_reader_set_timeout(rp_list_entry(n, struct server_reader, node), timeout_ms);
}

static void redis_state(void *b, struct rp_redis_state *state)
{
	struct redis *r = b;
	struct rp_list *n;

	state->redis = true;
	state->connected = r->main.state == REDIS_CONNECTION_UP;
	if (r->address.port)
		snprintf(state->address, sizeof(state->address), "%s port %u database %u",
			r->address.host, r->address.port, r->address.database);
	else
		snprintf(state->address, sizeof(state->address), "%s database %u", r->address.host,
			r->address.database);
	snprintf(state->error, sizeof(state->error), "%s", r->main.error);
	state->calls = r->main.count;
	rp_list_foreach (n, &r->readers) {
		const struct server_reader *t = rp_list_entry(n, struct server_reader, node);

		state->readers += !t->closed;
		state->held += t->unacked_count;
		state->bytes += t->unacked_bytes;
	}
}

const struct redis_driver redis_server_driver = {
	.destroy = redis_destroy,
	.set_timeout = redis_set_timeout,
	.get = redis_get,
	.push = redis_push,
	.forward = redis_forward,
	.length = redis_length,
	.reader_open = server_reader_open,
	.grant = server_reader_grant,
	.ack = server_reader_ack,
	.requeue = server_reader_requeue,
	.reader_close = server_reader_close,
	.state = redis_state,
};

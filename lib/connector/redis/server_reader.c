/* SPDX-License-Identifier: Apache-2.0 */

/* Reads a Redis list with at-least-once delivery (see server_reader_priv.h). */

#include <connector/redis/server_reader_priv.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <base/util/assert.h>
#include <base/util/log.h>

/**
 * The timeout of BLMOVE in seconds. The connection counts as dead if the server is silent for this
 * time plus the command timeout.
 */
#define BLOCK_TEXT "5"
#define BLOCK_NS (5 * RP_NS_PER_S)
/** The most LMOVE commands in flight. Pipelining hides the round-trip time. */
#define MOVES_MAX 64
#define PAUSE_NS (100 * RP_NS_PER_MS)
#define LENGTH_MAX_TEXT "99999"

/*
 * Does the work of LMOVE. A server at the memory limit refuses LMOVE, although the command needs no
 * extra memory, and could otherwise never be drained.
 */
#define SCRIPT_MOVE                           \
	"local v=redis.call('lpop',KEYS[1]) " \
	"if v then redis.call('rpush',KEYS[2],v) end return v"
/* Requeues an entry only if the unacked list still has the entry, so a retry is harmless. */
#define SCRIPT_REQUEUE                                                  \
	"if redis.call('lrem',KEYS[1],1,ARGV[1])==0 then return 0 end " \
	"return redis.call('lpush',KEYS[2],ARGV[1])"

enum unacked_state {
	ENTRY_RECOVERED, /**< found by a scan and not delivered yet */
	ENTRY_DELIVERED,
	ENTRY_ACKED,	/**< must be removed from the unacked list */
	ENTRY_REQUEUED, /**< must be moved back to the queue's list */
};

/* A local copy of an entry of the unacked list. Redis identifies an entry only by its bytes. */
struct unacked_entry {
	struct rp_list node;
	struct server_reader *t;
	enum unacked_state state;
	bool sent; /**< the ack or requeue waits for a reply */
	uint64_t id, hash;
	size_t length;
	uint8_t bytes[];
};

static void advance(struct server_reader *t);
static void scan_if_due(struct server_reader *t);

static void unacked_free(struct unacked_entry *h)
{
	struct server_reader *t = h->t;

	rp_list_unlink(&h->node);
	t->unacked_count--;
	t->unacked_bytes -= sizeof(*h) + h->length;
	free(h);
}

static struct unacked_entry *unacked_new(struct server_reader *t, const char *bytes, size_t length)
{
	struct unacked_entry *h = redis_alloc(sizeof(*h) + length);

	rp_list_init(&h->node);
	h->t = t;
	h->id = ++t->id_last;
	h->length = length;
	h->hash = redis_hash(bytes, length);
	memcpy(h->bytes, bytes, length);
	t->unacked_count++;
	t->unacked_bytes += sizeof(*h) + length;
	return h;
}

static struct unacked_entry *unacked_find(struct server_reader *t, uint64_t id)
{
	struct rp_list *n;

	rp_list_foreach (n, &t->entries)
		if (rp_list_entry(n, struct unacked_entry, node)->id == id)
			return rp_list_entry(n, struct unacked_entry, node);
	return NULL;
}

/* ---- acks and requeues, on the main connection ---- */

static void on_ack_reply(void *ctx, const struct redisReply *reply)
{
	struct unacked_entry *h = ctx;
	struct server_reader *t = h->t;

	h->sent = false;
	t->acks_in_flight--;
	if (reply && reply->type == REDIS_REPLY_ERROR) {
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"cannot remove an entry from Redis list %s, retrying: %s", t->unacked_key,
			reply->str);
		rp_loop_timer_in(t->r->init.loop, &t->pause, PAUSE_NS);
	} else if (reply) {
		unacked_free(h);
	} /* without a reply, the command is resent after the reconnect */
	scan_if_due(t);
	if (reply && reply->type != REDIS_REPLY_ERROR && t->closed)
		advance(t);
}

/* Sends the entry's ack or requeue, if one is due and no scan is running. */
static void unacked_send(struct unacked_entry *h)
{
	struct server_reader *t = h->t;
	struct rp_span bytes = {h->bytes, h->length};
	const struct rp_span remove[4] = {
		redis_arg("LREM"), redis_arg(t->unacked_key), redis_arg("1"), bytes};
	const struct rp_span requeue_item[6] = {redis_arg("EVAL"), redis_arg(SCRIPT_REQUEUE),
		redis_arg("2"), redis_arg(t->unacked_key), redis_arg(t->list), bytes};

	if (h->sent || h->state < ENTRY_ACKED || t->scanning)
		return;
	h->sent = true;
	t->acks_in_flight++;
	if (h->state == ENTRY_ACKED)
		redis_connection_command(&t->r->main, on_ack_reply, h, 4, remove);
	else
		redis_connection_command(&t->r->main, on_ack_reply, h, 6, requeue_item);
}

void server_reader_resend_acks(struct server_reader *t)
{
	struct rp_list *n;

	rp_list_foreach (n, &t->entries)
		unacked_send(rp_list_entry(n, struct unacked_entry, node));
}

static void unacked_resolve(struct server_reader *t, uint64_t id, enum unacked_state state)
{
	struct unacked_entry *h = unacked_find(t, id);

	if (!h || h->state != ENTRY_DELIVERED)
		return;
	h->state = state;
	if (t->r->main.state != REDIS_CONNECTION_IDLE)
		unacked_send(h);
}

void server_reader_ack(void *reader, uint64_t id)
{
	unacked_resolve(reader, id, ENTRY_ACKED);
}

void server_reader_requeue(void *reader, uint64_t id)
{
	unacked_resolve(reader, id, ENTRY_REQUEUED);
}

/* ---- reading ---- */

/* Passes an entry to the user, or requeues the entry if the reader is closed. */
static void deliver(struct server_reader *t, struct unacked_entry *h)
{
	rp_list_unlink(&h->node);
	rp_list_push_back(&t->entries, &h->node);
	h->state = ENTRY_DELIVERED;
	if (t->closed)
		unacked_resolve(t, h->id, ENTRY_REQUEUED);
	else
		t->entry(t->ctx, h->id, (struct rp_span){h->bytes, h->length});
}

static void pause_reading(struct server_reader *t)
{
	if (!rp_loop_timer_armed(&t->pause))
		rp_loop_timer_in(t->r->init.loop, &t->pause, PAUSE_NS);
}

static void on_scripted(void *ctx, const struct redisReply *reply);

static void move_by_script(struct server_reader *t)
{
	const struct rp_span argv[5] = {redis_arg("EVAL"), redis_arg(SCRIPT_MOVE), redis_arg("2"),
		redis_arg(t->list), redis_arg(t->unacked_key)};

	t->moves++;
	redis_connection_command(&t->connection, on_scripted, t, 5, argv);
}

/* Handles the reply to LMOVE, BLMOVE or SCRIPT_MOVE. A move without an entry returns the credit. */
static void handle_move_reply(struct server_reader *t, const struct redisReply *reply, bool script)
{
	if (!reply) {
		t->credit++;
	} else if (reply->type == REDIS_REPLY_STRING) {
		t->empty = false;
		deliver(t, unacked_new(t, reply->str, reply->len));
	} else if (reply->type == REDIS_REPLY_ERROR) {
		t->credit++;
		if (strstr(reply->str, "OOM ") && !script && !t->closed) {
			t->credit--;
			move_by_script(t);
			return;
		}
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING, "cannot read from Redis list %s, retrying: %s",
			t->list, reply->str);
		pause_reading(t);
	} else {
		t->credit++;
		t->empty = true;
		/* A script cannot block, so a full server is polled. */
		if (script)
			pause_reading(t);
	}
	if (reply)
		advance(t);
}

static void on_moved(void *ctx, const struct redisReply *reply)
{
	struct server_reader *t = ctx;

	t->moves--;
	handle_move_reply(t, reply, false);
}

static void on_scripted(void *ctx, const struct redisReply *reply)
{
	struct server_reader *t = ctx;

	t->moves--;
	handle_move_reply(t, reply, true);
}

static void on_blocking_move(void *ctx, const struct redisReply *reply)
{
	struct server_reader *t = ctx;

	t->blocking = false;
	handle_move_reply(t, reply, false);
}

static void move_blocking(struct server_reader *t)
{
	const struct rp_span argv[6] = {redis_arg("BLMOVE"), redis_arg(t->list),
		redis_arg(t->unacked_key), redis_arg("LEFT"), redis_arg("RIGHT"),
		redis_arg(BLOCK_TEXT)};

	t->credit--;
	t->blocking = true;
	redis_connection_command(&t->connection, on_blocking_move, t, 6, argv);
}

static void move_now(struct server_reader *t)
{
	const struct rp_span argv[5] = {redis_arg("LMOVE"), redis_arg(t->list),
		redis_arg(t->unacked_key), redis_arg("LEFT"), redis_arg("RIGHT")};

	while (t->credit > 0 && t->moves < MOVES_MAX) {
		t->credit--;
		t->moves++;
		redis_connection_command(&t->connection, on_moved, t, 5, argv);
	}
}

/* Frees a closed reader that has no entries and no commands in flight. */
static void free_if_idle(struct server_reader *t)
{
	if (t->moves == 0 && !t->blocking && rp_list_empty(&t->entries) &&
		rp_list_empty(&t->recovered))
		server_reader_free(t);
}

/*
 * Takes the reader's next step: delivers recovered entries, or requests new ones. The reader
 * pipelines LMOVE while the list has entries, and switches to one BLMOVE when the list is empty.
 */
static void advance(struct server_reader *t)
{
	if (t->closed) {
		free_if_idle(t);
		return;
	}
	if (!rp_list_empty(&t->recovered)) {
		rp_loop_task_post(t->r->init.loop, &t->deliver);
		return;
	}
	if (t->connection.state != REDIS_CONNECTION_UP || !t->scanned || t->credit == 0 ||
		t->blocking || rp_loop_timer_armed(&t->pause))
		return;
	if (!t->empty)
		move_now(t);
	else if (t->moves == 0)
		move_blocking(t);
}

static void on_deliver_task(void *ctx)
{
	struct server_reader *t = ctx;

	while (t->credit > 0 && !rp_list_empty(&t->recovered)) {
		t->credit--;
		t->r->init.counters->recovered++;
		deliver(t, rp_list_entry(t->recovered.next, struct unacked_entry, node));
	}
	if (rp_list_empty(&t->recovered))
		advance(t);
}

static void on_pause(void *ctx)
{
	struct server_reader *t = ctx;

	if (t->r->main.state == REDIS_CONNECTION_UP)
		server_reader_resend_acks(t);
	/* Entries may have arrived during the pause. */
	t->empty = false;
	advance(t);
}

/* ---- recovery of unacked entries ---- */

/*
 * Returns true if a local entry has these bytes. `used` marks the entries that have already
 * matched, because the list can contain duplicates.
 */
static bool is_known(struct server_reader *t, uint64_t hash, const redisReply *e, bool *used)
{
	struct rp_list *lists[2] = {&t->entries, &t->recovered}, *n;
	size_t at = 0;

	for (unsigned i = 0; i < 2; i++)
		rp_list_foreach (n, lists[i]) {
			struct unacked_entry *h = rp_list_entry(n, struct unacked_entry, node);

			if (!used[at] && h->hash == hash && h->length == e->len &&
				memcmp(h->bytes, e->str, e->len) == 0) {
				used[at] = true;
				return true;
			}
			at++;
		}
	return false;
}

static void on_scan_reply(void *ctx, const struct redisReply *reply)
{
	struct server_reader *t = ctx;
	bool *used;
	struct rp_list unknown;

	t->scanning = false;
	if (t->r->main.state == REDIS_CONNECTION_UP)
		server_reader_resend_acks(t);
	if (!reply)
		return;
	if (reply->type != REDIS_REPLY_ARRAY) {
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"cannot recover unacked entries from Redis list %s: %s", t->unacked_key,
			reply->type == REDIS_REPLY_ERROR ? reply->str : "the reply is not a list");
		t->scanned = true;
		pause_reading(t);
		return;
	}
	rp_list_init(&unknown);
	used = redis_alloc(t->unacked_count + 1);
	for (size_t i = 0; i < reply->elements; i++) {
		const redisReply *e = reply->element[i];

		if (e->type == REDIS_REPLY_STRING &&
			!is_known(t, redis_hash(e->str, e->len), e, used))
			rp_list_push_back(&unknown, &unacked_new(t, e->str, e->len)->node);
	}
	free(used);
	rp_list_splice_back(&t->recovered, &unknown);
	t->scanned = true;
	if (t->closed)
		while (!rp_list_empty(&t->recovered))
			deliver(t, rp_list_entry(t->recovered.next, struct unacked_entry, node));
	advance(t);
}

/*
 * Starts the scan of the unacked list if one is due. Acks use another connection, so a scan and an
 * ack must not overlap. Otherwise the scan could return an entry that has just been acked, and the
 * reader would deliver the entry again.
 */
static void scan_if_due(struct server_reader *t)
{
	const struct rp_span argv[4] = {redis_arg("LRANGE"), redis_arg(t->unacked_key),
		redis_arg("0"), redis_arg(LENGTH_MAX_TEXT)};

	if (!t->scan_due || t->acks_in_flight > 0 || t->connection.state != REDIS_CONNECTION_UP)
		return;
	t->scan_due = false;
	t->scanning = true;
	redis_connection_command(&t->connection, on_scan_reply, t, 4, argv);
}

static void on_up(void *ctx)
{
	struct server_reader *t = ctx;

	t->scanned = t->empty = false;
	t->scan_due = true;
	scan_if_due(t);
}

/* ---- opening and closing ---- */

static struct server_reader *reader_find(struct redis *r, const char *unacked_key)
{
	struct rp_list *n;

	rp_list_foreach (n, &r->readers)
		if (strcmp(rp_list_entry(n, struct server_reader, node)->unacked_key,
			    unacked_key) == 0)
			return rp_list_entry(n, struct server_reader, node);
	return NULL;
}

void *server_reader_open(
	void *b, const char *list, const char *unacked_key, rp_redis_entry_fn entry, void *ctx)
{
	struct redis *r = b;
	struct server_reader *t = reader_find(r, unacked_key);

	if (t) {
		/* Reuse the closed reader. The new user receives the entries that are in flight. */
		RP_ASSERT(t->closed);
		t->closed = false;
		t->credit = 0;
		t->entry = entry;
		t->ctx = ctx;
		return t;
	}
	t = redis_alloc(sizeof(*t));
	t->r = r;
	t->list = redis_format("%s", list);
	t->unacked_key = redis_format("%s", unacked_key);
	t->entry = entry;
	t->ctx = ctx;
	rp_list_init(&t->entries);
	rp_list_init(&t->recovered);
	rp_loop_timer_setup(&t->pause, on_pause, t);
	rp_loop_task_setup(&t->deliver, on_deliver_task, t);
	rp_list_push_back(&r->readers, &t->node);
	t->connection = (struct redis_connection){
		.loop = r->init.loop,
		.address = &r->address,
		.by_progress = true,
		.timeout_ns = BLOCK_NS + r->init.timeout_ms * RP_NS_PER_MS,
		.up = on_up,
		.ctx = t,
		.connects = &r->init.counters->connects,
		.disconnects = &r->init.counters->disconnects,
	};
	redis_connection_start(&t->connection);
	return t;
}

void server_reader_set_timeout(struct server_reader *t, uint32_t timeout_ms)
{
	t->connection.timeout_ns = BLOCK_NS + timeout_ms * RP_NS_PER_MS;
}

void server_reader_grant(void *reader, uint32_t more)
{
	struct server_reader *t = reader;

	t->credit += more;
	rp_loop_task_post(t->r->init.loop, &t->deliver);
}

void server_reader_close(void *reader)
{
	struct server_reader *t = reader;
	struct rp_list *n, *s;

	t->closed = true;
	rp_loop_task_cancel(&t->deliver);
	while (!rp_list_empty(&t->recovered)) {
		struct unacked_entry *h =
			rp_list_entry(t->recovered.next, struct unacked_entry, node);

		rp_list_unlink(&h->node);
		h->state = ENTRY_DELIVERED;
		rp_list_push_back(&t->entries, &h->node);
	}
	/* Requeue the newest entry first, so that the oldest ends up at the head. */
	for (n = t->entries.prev, s = n->prev; n != &t->entries; n = s, s = n->prev)
		unacked_resolve(
			t, rp_list_entry(n, struct unacked_entry, node)->id, ENTRY_REQUEUED);
	free_if_idle(t);
}

void server_reader_free(struct server_reader *t)
{
	redis_connection_stop(&t->connection);
	rp_loop_timer_cancel(&t->pause);
	rp_loop_task_cancel(&t->deliver);
	while (!rp_list_empty(&t->entries))
		unacked_free(rp_list_entry(t->entries.next, struct unacked_entry, node));
	while (!rp_list_empty(&t->recovered))
		unacked_free(rp_list_entry(t->recovered.next, struct unacked_entry, node));
	rp_list_unlink(&t->node);
	free(t->list);
	free(t->unacked_key);
	free(t);
}

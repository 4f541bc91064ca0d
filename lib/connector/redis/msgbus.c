/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The storage operations of an msgbus daemon (see msgbus.h).
 *
 * The sending operations validate a message and pass the message to the driver. The receiving
 * operations prefetch entries from the three system lists and match the entries with the waiting
 * calls.
 */

#include <connector/redis/msgbus.h>

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include <connector/redis/client_priv.h>
#include <connector/redis/msgbus_cache_priv.h>

/** How long the sender record outlives its message, so that the expiry can still be reported. */
#define SENDER_EXTRA_TTL_MS 60000ull
/** How many entries of each system list are read before a call needs an entry. */
#define PREFETCH 8

/** An entry of a system list that waits for a call. */
struct prefetched {
	struct rp_list node;
	uint64_t id;
	size_t length;
	uint8_t bytes[];
};

/** One of the three system lists. */
struct source {
	struct rp_msgbus *bus;
	const char *list;
	struct rp_redis_reader *reader; /**< NULL until the first call needs the list */
	struct rp_list prefetched;	/**< struct prefetched, oldest first */
};

/**
 * An entry of the forward list whose message is being read from the backlog, or whose sender is
 * being notified that the message has expired.
 */
struct lookup {
	struct rp_list node; /**< in rp_msgbus.lookups */
	struct rp_msgbus *bus;
	struct redis_call *call; /**< receives the message; NULL if the message has expired */
	uint64_t entry_id;
	uint32_t destination;
	char id[];
};

struct rp_msgbus {
	struct rp_redis *client;
	struct msgbus_cache *cache;
	uint32_t commands_max;
	struct rp_list lookups; /**< struct lookup */
	/** Calls that wait for a message, in order of arrival. */
	struct rp_list local_waiters, queued_waiters;
	struct source local, forward, reply;
	bool reply_is_next; /**< the reply list is served next if both lists have entries */
};

static void pump_queued(struct rp_msgbus *bus);

/* Matches prefetched local messages with waiting calls. */
static void pump_local(struct rp_msgbus *bus);

static void on_run(void *ctx, const struct driver_reply *a)
{
	struct redis_call *c = ctx;

	c->s->counters.commands_dropped += a->count;
	redis_call_on_reply(ctx, a);
}

/* ---- get, run, forward, reply ---- */

static void on_got(void *ctx, const struct driver_reply *a)
{
	struct redis_call *c = ctx;
	struct rp_msgbus_message *m;
	uint64_t ttl_ms;

	if (a->status != RP_REDIS_OK) {
		redis_call_finish(c, a->status, a->text, NULL);
		return;
	}
	m = rp_msgbus_message_parse(a->value);
	if (m && rp_msgbus_message_ttl(m, redis_now_ms(c->s), &ttl_ms) && ttl_ms == 0) {
		rp_msgbus_message_free(m);
		redis_call_finish(c, RP_REDIS_NOT_FOUND, NULL, NULL);
		return;
	}
	redis_call_finish(c, m ? RP_REDIS_OK : RP_REDIS_MALFORMED, NULL, m);
}

void rp_msgbus_get(struct rp_msgbus *bus, const char *id, rp_redis_done_fn done, void *ctx)
{
	struct rp_redis *s = bus->client;
	struct redis_call *c = redis_call_new(s, done, ctx);
	char *key = redis_format(RP_MSGBUS_PREFIX "backlog.%s", id);

	s->counters.gets++;
	if (id[0])
		s->ops->get(s->backend, key, on_got, c);
	else
		redis_call_finish(c, RP_REDIS_INVALID, NULL, NULL);
	free(key);
}

/*
 * Formats a message as JSON. A missing creation time is set to the current time, because the
 * lifetime would otherwise restart at every hop.
 */
static char *format(struct rp_redis *s, const struct rp_msgbus_message *m, size_t *length)
{
	struct rp_msgbus_message dated = *m;

	if (m->now <= 0)
		dated.now = (int64_t)(redis_now_ms(s) / 1000);
	return rp_msgbus_message_format(&dated, length);
}

static bool is_expired(struct rp_redis *s, const struct rp_msgbus_message *m)
{
	uint64_t ttl_ms;

	return rp_msgbus_message_ttl(m, redis_now_ms(s), &ttl_ms) && ttl_ms == 0;
}

void rp_msgbus_run(
	struct rp_msgbus *bus, const struct rp_msgbus_message *m, rp_redis_done_fn done, void *ctx)
{
	struct rp_redis *s = bus->client;
	struct redis_call *c = redis_call_new(s, done, ctx);
	struct rp_span value;
	char *list, *json;

	s->counters.commands++;
	if (m->id[0] == '\0' || !rp_msgbus_command_valid((struct rp_span){
					(const uint8_t *)m->command, strlen(m->command)})) {
		redis_call_finish(c, RP_REDIS_INVALID, NULL, NULL);
		return;
	}
	if (is_expired(s, m)) {
		redis_call_finish(c, RP_REDIS_EXPIRED, NULL, NULL);
		return;
	}
	json = format(s, m, &value.length);
	value.data = (const uint8_t *)json;
	list = redis_format(RP_MSGBUS_PREFIX "%s", m->command);
	if (json)
		s->ops->push(s->backend, list, value, bus->commands_max, DRIVER_OVERFLOW_TRIM,
			on_run, c);
	else
		redis_call_finish(c, RP_REDIS_INVALID, "a field is not valid UTF-8", NULL);
	free(list);
	free(json);
}

void rp_msgbus_reply(
	struct rp_msgbus *bus, const struct rp_msgbus_message *m, rp_redis_done_fn done, void *ctx)
{
	struct rp_redis *s = bus->client;
	struct redis_call *c = redis_call_new(s, done, ctx);
	struct rp_span value;
	char *json;

	s->counters.replies++;
	if (m->id[0] == '\0' || m->reply[0] == '\0') {
		redis_call_finish(c, RP_REDIS_INVALID, NULL, NULL);
		return;
	}
	json = format(s, m, &value.length);
	value.data = (const uint8_t *)json;
	if (json)
		s->ops->push(s->backend, m->reply, value, 0, DRIVER_OVERFLOW_REFUSE,
			redis_call_on_reply, c);
	else
		redis_call_finish(c, RP_REDIS_INVALID, "a field is not valid UTF-8", NULL);
	free(json);
}

/* Formats the sender record of a message, which is the message without the payload. */
static char *format_sender(struct rp_redis *s, const struct rp_msgbus_message *m, size_t *length)
{
	struct rp_msgbus_message sender = *m;
	char empty[] = "";

	sender.data = empty;
	sender.rest = NULL;
	return format(s, &sender, length);
}

static void forward_send(struct rp_redis *s, const struct rp_msgbus_message *m, uint64_t ttl_ms,
	struct redis_call *c)
{
	struct driver_forward f = {
		.ttl_ms = ttl_ms,
		.sender_ttl_ms = ttl_ms + SENDER_EXTRA_TTL_MS,
		.list = RP_MSGBUS_FORWARD,
		.entry_count = m->destination_count,
	};
	char *key = redis_format(RP_MSGBUS_PREFIX "backlog.%s", m->id);
	char *sender_key = redis_format(RP_MSGBUS_PREFIX "sender.%s", m->id);
	char *json = format(s, m, &f.value.length);
	char *sender = json ? format_sender(s, m, &f.sender.length) : NULL;
	char **entries = redis_alloc(m->destination_count * sizeof(char *));

	for (uint32_t i = 0; i < m->destination_count; i++)
		entries[i] = redis_format("%s.%" PRIu32, m->id, m->destinations[i]);
	f.key = key;
	f.sender_key = sender_key;
	f.value.data = (const uint8_t *)json;
	f.sender.data = (const uint8_t *)sender;
	f.entries = (const char *const *)entries;
	if (json && sender)
		s->ops->forward(s->backend, &f, redis_call_on_reply, c);
	else
		redis_call_finish(c, RP_REDIS_INVALID, "a field is not valid UTF-8", NULL);
	for (uint32_t i = 0; i < m->destination_count; i++)
		free(entries[i]);
	free(entries);
	free(sender);
	free(json);
	free(sender_key);
	free(key);
}

void rp_msgbus_forward(
	struct rp_msgbus *bus, const struct rp_msgbus_message *m, rp_redis_done_fn done, void *ctx)
{
	struct rp_redis *s = bus->client;
	struct redis_call *c = redis_call_new(s, done, ctx);
	uint64_t ttl_ms;

	s->counters.forwards++;
	if (m->id[0] == '\0' || m->destination_count == 0) {
		redis_call_finish(c, RP_REDIS_INVALID, NULL, NULL);
		return;
	}
	if (!rp_msgbus_message_ttl(m, redis_now_ms(s), &ttl_ms))
		ttl_ms = RP_MSGBUS_TTL_DEFAULT_MS;
	if (ttl_ms == 0)
		redis_call_finish(c, RP_REDIS_EXPIRED, NULL, NULL);
	else
		forward_send(s, m, ttl_ms, c);
}

/* ---- local and queued ---- */

static void on_source(void *ctx, uint64_t id, struct rp_span entry)
{
	struct source *from = ctx;
	struct prefetched *a = redis_alloc(sizeof(*a) + entry.length);

	a->id = id;
	a->length = entry.length;
	memcpy(a->bytes, entry.data, entry.length);
	rp_list_push_back(&from->prefetched, &a->node);
	if (from == &from->bus->local)
		pump_local(from->bus);
	else
		pump_queued(from->bus);
}

static void source_open(struct source *from)
{
	if (from->reader)
		return;
	from->reader = rp_redis_reader_open(from->bus->client, from->list, on_source, from);
	rp_redis_reader_grant(from->reader, PREFETCH);
}

static void source_init(struct rp_msgbus *bus, struct source *from, const char *list)
{
	from->bus = bus;
	from->list = list;
	rp_list_init(&from->prefetched);
}

static void source_free(struct source *from)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&from->prefetched)))
		free(rp_list_entry(n, struct prefetched, node));
}

static struct prefetched *source_next(struct source *from)
{
	struct rp_list *n = rp_list_pop_front(&from->prefetched);

	rp_redis_reader_grant(from->reader, 1);
	return rp_list_entry(n, struct prefetched, node);
}

static struct rp_msgbus_message *parse_prefetched(const struct prefetched *a)
{
	return rp_msgbus_message_parse((struct rp_span){a->bytes, a->length});
}

/* Counts and deletes an entry that does not parse. */
static void drop_malformed(struct source *from, uint64_t id)
{
	from->bus->client->counters.malformed_dropped++;
	rp_redis_reader_ack(from->reader, id);
}

static struct redis_call *pop_call(struct rp_list *waiting)
{
	return rp_list_entry(rp_list_pop_front(waiting), struct redis_call, node);
}

/* Finishes a waiting call with a message. The entry is acked after the callback. */
static void complete_receive(
	struct redis_call *c, struct source *from, uint64_t id, struct rp_msgbus_message *m)
{
	c->ack_reader = from->reader;
	c->ack_id = id;
	redis_call_finish(c, RP_REDIS_OK, NULL, m);
}

static void pump_local(struct rp_msgbus *bus)
{
	while (!rp_list_empty(&bus->local_waiters) && !rp_list_empty(&bus->local.prefetched)) {
		struct prefetched *a = source_next(&bus->local);
		struct rp_msgbus_message *m = parse_prefetched(a);
		char id[RP_MSGBUS_ID_SIZE];

		if (!m) {
			drop_malformed(&bus->local, a->id);
			free(a);
			continue;
		}
		if (m->id[0] == '\0') {
			rp_msgbus_id_new(id);
			rp_msgbus_text_set(&m->id, id);
		}
		if (m->now <= 0)
			m->now = (int64_t)(redis_now_ms(bus->client) / 1000);
		bus->client->counters.local_requests++;
		complete_receive(pop_call(&bus->local_waiters), &bus->local, a->id, m);
		free(a);
	}
}

void rp_msgbus_local(struct rp_msgbus *bus, rp_redis_done_fn done, void *ctx)
{
	struct redis_call *c = redis_call_new(bus->client, done, ctx);

	rp_list_unlink(&c->node);
	rp_list_push_back(&bus->local_waiters, &c->node);
	source_open(&bus->local);
	pump_local(bus);
}

/* Splits "<id>.<destination>" at the last dot. Returns false if the entry is malformed. */
static bool parse_forward(const struct prefetched *a, char *id, uint32_t *destination)
{
	uint64_t value = 0;
	size_t dot = a->length;

	while (dot > 0 && a->bytes[dot - 1] != '.')
		dot--;
	if (dot < 2 || dot == a->length || a->length - dot > 10 || memchr(a->bytes, 0, a->length))
		return false;
	for (size_t i = dot; i < a->length; i++) {
		if (a->bytes[i] < '0' || a->bytes[i] > '9')
			return false;
		value = value * 10 + (uint64_t)(a->bytes[i] - '0');
	}
	memcpy(id, a->bytes, dot - 1);
	id[dot - 1] = '\0';
	*destination = (uint32_t)value;
	return value <= UINT32_MAX;
}

static void lookup_free(struct lookup *l)
{
	rp_list_unlink(&l->node);
	free(l);
}

/* ---- expired messages and backlog lookups ---- */

static void on_sender_notified(void *ctx, const struct driver_reply *a)
{
	struct lookup *l = ctx;

	l->bus->client->counters.senders_notified += a->status == RP_REDIS_OK;
	lookup_free(l);
}

/*
 * Turns the sender record `m` into an error reply and pushes the reply to the sender's reply list.
 */
static void send_expiry_notification(struct lookup *l, struct rp_msgbus_message *m)
{
	struct rp_span value = {0};
	char *json;

	rp_msgbus_text_set(&m->error, rp_redis_status_text(RP_REDIS_EXPIRED));
	rp_msgbus_text_set(&m->data, "");
	rp_msgbus_message_set_destination(m, m->source);
	m->source = l->destination;
	json = rp_msgbus_message_format(m, &value.length);
	value.data = (const uint8_t *)json;
	if (json && m->reply[0])
		l->bus->client->ops->push(l->bus->client->backend, m->reply, value, 0,
			DRIVER_OVERFLOW_REFUSE, on_sender_notified, l);
	else
		lookup_free(l);
	free(json);
}

static void on_sender(void *ctx, const struct driver_reply *a)
{
	struct lookup *l = ctx;
	struct rp_msgbus_message *m =
		a->status == RP_REDIS_OK ? rp_msgbus_message_parse(a->value) : NULL;

	if (m)
		send_expiry_notification(l, m);
	else
		lookup_free(l);
	rp_msgbus_message_free(m);
}

/*
 * Drops the forward entry of an expired message and starts to notify the sender. This function
 * takes ownership of `l`, which must have no call.
 */
static void expired(struct lookup *l)
{
	char *key = redis_format(RP_MSGBUS_PREFIX "sender.%s", l->id);

	l->bus->client->counters.forwards_expired_dropped++;
	msgbus_cache_remove(l->bus->cache, l->id);
	rp_redis_reader_ack(l->bus->forward.reader, l->entry_id);
	l->bus->client->ops->get(l->bus->client->backend, key, on_sender, l);
	free(key);
}

static void forward_found(struct lookup *l, struct rp_msgbus_message *m)
{
	struct rp_msgbus *bus = l->bus;
	struct redis_call *c = l->call;

	rp_msgbus_message_set_destination(m, l->destination);
	bus->client->counters.queued_forwards++;
	c->result.kind = RP_MSGBUS_KIND_FORWARD;
	complete_receive(c, &bus->forward, l->entry_id, m);
	lookup_free(l);
}

/* Returns the lookup's call to the head of the waiters, so that the call gets the next message. */
static void requeue_call(struct lookup *l)
{
	rp_list_unlink(&l->call->node);
	rp_list_push_front(&l->bus->queued_waiters, &l->call->node);
	l->call = NULL;
}

static void on_backlog(void *ctx, const struct driver_reply *a)
{
	struct lookup *l = ctx;
	struct rp_msgbus *bus = l->bus;
	struct rp_msgbus_message *m = NULL;

	if (a->status != RP_REDIS_OK && a->status != RP_REDIS_NOT_FOUND) {
		/* Redis failed, so keep the entry for a later call. */
		rp_redis_reader_requeue(bus->forward.reader, l->entry_id);
		redis_call_finish(l->call, a->status, a->text, NULL);
		lookup_free(l);
		return;
	}
	if (a->status == RP_REDIS_OK)
		m = rp_msgbus_message_parse(a->value);
	if (m && !is_expired(bus->client, m)) {
		msgbus_cache_put(bus->cache, m);
		forward_found(l, m);
		return;
	}
	requeue_call(l);
	if (a->status == RP_REDIS_OK && !m) {
		drop_malformed(&bus->forward, l->entry_id);
		lookup_free(l);
	} else {
		rp_msgbus_message_free(m);
		expired(l);
	}
	pump_queued(bus);
}

/* Resolves a forward entry to its message, from the cache or else from the backlog. */
static void look_up(struct rp_msgbus *bus, const struct prefetched *a)
{
	struct lookup *l = redis_alloc(sizeof(*l) + a->length + 1);
	const struct rp_msgbus_message *m;
	char *key;

	if (!parse_forward(a, l->id, &l->destination)) {
		free(l);
		drop_malformed(&bus->forward, a->id);
		return;
	}
	l->bus = bus;
	l->entry_id = a->id;
	rp_list_push_back(&bus->lookups, &l->node);
	m = msgbus_cache_get(bus->cache, l->id);
	if (m && is_expired(bus->client, m)) {
		expired(l);
		return;
	}
	l->call = pop_call(&bus->queued_waiters);
	rp_list_push_back(&bus->client->open, &l->call->node);
	if (m) {
		bus->client->counters.cache_hits++;
		forward_found(l, rp_msgbus_message_copy(m));
		return;
	}
	bus->client->counters.cache_misses++;
	key = redis_format(RP_MSGBUS_PREFIX "backlog.%s", l->id);
	bus->client->ops->get(bus->client->backend, key, on_backlog, l);
	free(key);
}

static void take_reply(struct rp_msgbus *bus, const struct prefetched *a)
{
	struct rp_msgbus_message *m = parse_prefetched(a);
	struct redis_call *c;

	if (!m) {
		drop_malformed(&bus->reply, a->id);
		return;
	}
	c = pop_call(&bus->queued_waiters);
	bus->client->counters.queued_replies++;
	c->result.kind = RP_MSGBUS_KIND_REPLY;
	complete_receive(c, &bus->reply, a->id, m);
}

/*
 * Matches prefetched forwards and replies with waiting calls. The two lists alternate while both
 * have entries.
 */
static void pump_queued(struct rp_msgbus *bus)
{
	while (!rp_list_empty(&bus->queued_waiters)) {
		bool forward = !rp_list_empty(&bus->forward.prefetched);
		bool reply = !rp_list_empty(&bus->reply.prefetched);
		struct prefetched *a;

		if (!forward && !reply)
			return;
		reply = reply && (!forward || bus->reply_is_next);
		bus->reply_is_next = !reply;
		a = source_next(reply ? &bus->reply : &bus->forward);
		if (reply)
			take_reply(bus, a);
		else
			look_up(bus, a);
		free(a);
	}
}

void rp_msgbus_queued(struct rp_msgbus *bus, rp_redis_done_fn done, void *ctx)
{
	struct redis_call *c = redis_call_new(bus->client, done, ctx);

	rp_list_unlink(&c->node);
	rp_list_push_back(&bus->queued_waiters, &c->node);
	source_open(&bus->forward);
	source_open(&bus->reply);
	pump_queued(bus);
}

/* ---- creation ---- */

struct rp_msgbus *rp_msgbus_create(struct rp_redis *client, const struct rp_msgbus_config *config)
{
	struct rp_msgbus *bus = redis_alloc(sizeof(*bus));

	bus->client = client;
	bus->commands_max = config->commands_max ? config->commands_max : 500;
	bus->cache = msgbus_cache_new(config->cache_entries ? config->cache_entries : 1000);
	rp_list_init(&bus->lookups);
	rp_list_init(&bus->local_waiters);
	rp_list_init(&bus->queued_waiters);
	source_init(bus, &bus->local, RP_MSGBUS_LOCAL);
	source_init(bus, &bus->forward, RP_MSGBUS_FORWARD);
	source_init(bus, &bus->reply, RP_MSGBUS_REPLY);
	return bus;
}

void rp_msgbus_destroy(struct rp_msgbus *bus)
{
	struct rp_list *n;

	if (!bus)
		return;
	while ((n = rp_list_pop_front(&bus->lookups)))
		free(rp_list_entry(n, struct lookup, node));
	redis_calls_free(&bus->local_waiters);
	redis_calls_free(&bus->queued_waiters);
	source_free(&bus->local);
	source_free(&bus->forward);
	source_free(&bus->reply);
	msgbus_cache_free(bus->cache);
	free(bus);
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The in-memory driver of the Redis client (see driver_priv.h). The driver emulates the lists and
 * expiring values of Redis inside the process, and is used when store.url is empty. The contents
 * are lost when the process exits.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/hmap.h>
#include <connector/redis/driver_priv.h>

#define MEMORY_BITS 12
/** The bytes charged for each list item or value in addition to the data. */
#define OVERHEAD 96
/** How many values each forward checks for expiry. */
#define SWEEP 4

/* An entry of a list. */
struct item {
	struct rp_list node;
	uint64_t id; /**< assigned when a reader receives the item */
	size_t length;
	uint8_t bytes[];
};

/* A named list. The list exists while the list has items or readers. */
struct list {
	struct rp_hmap_node by_name;
	char *name;
	struct rp_list items; /**< struct item, oldest first */
	uint64_t count;
	uint32_t readers;
};

/* A string key with an expiry time. */
struct value {
	struct rp_hmap_node by_key;
	struct rp_list node; /**< in memory.sweep */
	char *key;
	uint64_t end_ms;
	size_t length;
	uint8_t bytes[];
};

struct memory;

struct reader {
	struct rp_list node; /**< in memory.readers, most recently served last */
	struct memory *m;
	struct list *list;
	struct rp_list unacked; /**< delivered items (struct item), oldest first */
	uint32_t credit;
	rp_redis_entry_fn entry;
	void *ctx;
};

/* The state of the driver. */
struct memory {
	struct driver_config init;
	struct rp_hmap lists, values;
	struct rp_hash_key hash_key;
	struct rp_list sweep, readers;
	uint64_t bytes, items, id_last;
	struct rp_loop_task task;
};

static struct rp_hmap map_new(void)
{
	return (struct rp_hmap){.chains = redis_alloc(sizeof(struct rp_hmap_node *) << MEMORY_BITS),
		.bits = MEMORY_BITS};
}

static void complete(driver_done_fn done, void *ctx, enum rp_redis_status status, uint64_t count)
{
	const struct driver_reply a = {.status = status, .text = "", .count = count};

	done(ctx, &a);
}

/* ---- lists ---- */

static struct list *list_find(struct memory *m, const char *name)
{
	struct rp_hmap_node *n = rp_hmap_find(&m->lists, rp_hash(&m->hash_key, name, strlen(name)));

	for (; n; n = n->next) {
		struct list *l = RP_CONTAINER_OF(n, struct list, by_name);

		if (strcmp(l->name, name) == 0)
			return l;
	}
	return NULL;
}

static struct list *list_get(struct memory *m, const char *name)
{
	struct list *l = list_find(m, name);

	if (l)
		return l;
	l = redis_alloc(sizeof(*l));
	l->name = redis_format("%s", name);
	rp_list_init(&l->items);
	rp_hmap_insert(&m->lists, &l->by_name, rp_hash(&m->hash_key, name, strlen(name)));
	return l;
}

static void item_free(struct memory *m, struct item *i)
{
	m->bytes -= i->length + OVERHEAD;
	m->items--;
	free(i);
}

static void list_free_if_unused(struct memory *m, struct list *l)
{
	if (l->count > 0 || l->readers > 0)
		return;
	rp_hmap_remove(&m->lists, &l->by_name);
	free(l->name);
	free(l);
}

static void list_add(struct memory *m, struct list *l, struct rp_span bytes)
{
	struct item *i = redis_alloc(sizeof(*i) + bytes.length);

	i->length = bytes.length;
	if (bytes.length > 0)
		memcpy(i->bytes, bytes.data, bytes.length);
	m->bytes += i->length + OVERHEAD;
	m->items++;
	rp_list_push_back(&l->items, &i->node);
	l->count++;
}

static uint64_t list_trim(struct memory *m, struct list *l, uint32_t max)
{
	uint64_t gone = 0;

	for (; l->count > max; gone++) {
		struct rp_list *n = rp_list_pop_front(&l->items);

		l->count--;
		item_free(m, rp_list_entry(n, struct item, node));
	}
	return gone;
}

static bool has_space(const struct memory *m, size_t length)
{
	return m->bytes + length + OVERHEAD <= m->init.memory_bytes_max;
}

static void memory_push(void *b, const char *name, struct rp_span value, uint32_t max,
	enum driver_overflow full, driver_done_fn done, void *ctx)
{
	struct memory *m = b;
	struct list *l = list_find(m, name);
	uint64_t gone = 0;

	if (!has_space(m, value.length) ||
		(l && max > 0 && full == DRIVER_OVERFLOW_REFUSE && l->count >= max)) {
		complete(done, ctx, RP_REDIS_FULL, 0);
		return;
	}
	l = list_get(m, name);
	list_add(m, l, value);
	if (full == DRIVER_OVERFLOW_TRIM && max > 0)
		gone = list_trim(m, l, max);
	rp_loop_task_post(m->init.loop, &m->task);
	complete(done, ctx, RP_REDIS_OK, gone);
}

static void memory_length(void *b, const char *name, driver_done_fn done, void *ctx)
{
	struct list *l = list_find(b, name);

	complete(done, ctx, RP_REDIS_OK, l ? l->count : 0);
}

/* ---- values ---- */

static void value_free(struct memory *m, struct value *v)
{
	rp_hmap_remove(&m->values, &v->by_key);
	rp_list_unlink(&v->node);
	m->bytes -= v->length + OVERHEAD;
	free(v->key);
	free(v);
}

static struct value *value_find(struct memory *m, const char *key)
{
	struct rp_hmap_node *n = rp_hmap_find(&m->values, rp_hash(&m->hash_key, key, strlen(key)));

	for (; n; n = n->next) {
		struct value *v = RP_CONTAINER_OF(n, struct value, by_key);

		if (strcmp(v->key, key) == 0)
			return v;
	}
	return NULL;
}

/* Checks the next few values in round-robin order and frees the expired ones. */
static void sweep(struct memory *m)
{
	uint64_t now_ms = m->init.wall_ms(m->init.ctx);

	for (unsigned i = 0; i < SWEEP && !rp_list_empty(&m->sweep); i++) {
		struct value *v = rp_list_entry(m->sweep.next, struct value, node);

		if (v->end_ms <= now_ms) {
			value_free(m, v);
			continue;
		}
		rp_list_unlink(&v->node);
		rp_list_push_back(&m->sweep, &v->node);
	}
}

static void value_set(struct memory *m, const char *key, struct rp_span bytes, uint64_t end_ms)
{
	struct value *v = value_find(m, key);

	if (v)
		value_free(m, v);
	v = redis_alloc(sizeof(*v) + bytes.length);
	v->key = redis_format("%s", key);
	v->end_ms = end_ms;
	v->length = bytes.length;
	memcpy(v->bytes, bytes.data, bytes.length);
	m->bytes += v->length + OVERHEAD;
	rp_hmap_insert(&m->values, &v->by_key, rp_hash(&m->hash_key, key, strlen(key)));
	rp_list_push_back(&m->sweep, &v->node);
}

static void memory_get(void *b, const char *key, driver_done_fn done, void *ctx)
{
	struct memory *m = b;
	struct value *v = value_find(m, key);
	struct driver_reply a = {.status = RP_REDIS_OK, .text = ""};

	if (v && v->end_ms <= m->init.wall_ms(m->init.ctx)) {
		value_free(m, v);
		v = NULL;
	}
	if (!v) {
		complete(done, ctx, RP_REDIS_NOT_FOUND, 0);
		return;
	}
	a.value = (struct rp_span){v->bytes, v->length};
	done(ctx, &a);
}

static void memory_forward(void *b, const struct driver_forward *f, driver_done_fn done, void *ctx)
{
	struct memory *m = b;
	uint64_t now_ms = m->init.wall_ms(m->init.ctx);
	size_t bytes = f->value.length + f->sender.length + 2 * OVERHEAD;
	struct list *l;

	sweep(m);
	for (uint32_t i = 0; i < f->entry_count; i++)
		bytes += strlen(f->entries[i]) + OVERHEAD;
	if (!has_space(m, bytes)) {
		complete(done, ctx, RP_REDIS_FULL, 0);
		return;
	}
	value_set(m, f->key, f->value, now_ms + f->ttl_ms);
	value_set(m, f->sender_key, f->sender, now_ms + f->sender_ttl_ms);
	l = list_get(m, f->list);
	for (uint32_t i = 0; i < f->entry_count; i++)
		list_add(m, l,
			(struct rp_span){(const uint8_t *)f->entries[i], strlen(f->entries[i])});
	rp_loop_task_post(m->init.loop, &m->task);
	complete(done, ctx, RP_REDIS_OK, 0);
}

/* ---- readers ---- */

static struct reader *reader_with_work(struct memory *m)
{
	struct rp_list *n;

	rp_list_foreach (n, &m->readers) {
		struct reader *t = rp_list_entry(n, struct reader, node);

		if (t->credit > 0 && t->list->count > 0)
			return t;
	}
	return NULL;
}

/* Delivers items to the readers that have credit, in round-robin order. */
static void on_task(void *ctx)
{
	struct memory *m = ctx;
	struct reader *t;

	while ((t = reader_with_work(m))) {
		struct item *i =
			rp_list_entry(rp_list_pop_front(&t->list->items), struct item, node);

		t->list->count--;
		t->credit--;
		i->id = ++m->id_last;
		rp_list_push_back(&t->unacked, &i->node);
		rp_list_unlink(&t->node);
		rp_list_push_back(&m->readers, &t->node);
		t->entry(t->ctx, i->id, (struct rp_span){i->bytes, i->length});
	}
}

static void *memory_reader_open(
	void *b, const char *name, const char *unacked_key, rp_redis_entry_fn entry, void *ctx)
{
	struct memory *m = b;
	struct reader *t = redis_alloc(sizeof(*t));

	t->m = m;
	t->list = list_get(m, name);
	t->list->readers++;
	t->entry = entry;
	t->ctx = ctx;
	rp_list_init(&t->unacked);
	rp_list_push_back(&m->readers, &t->node);
	return t;
}

static void memory_grant(void *reader, uint32_t more)
{
	struct reader *t = reader;

	t->credit += more;
	rp_loop_task_post(t->m->init.loop, &t->m->task);
}

static struct item *unacked_find(struct reader *t, uint64_t id)
{
	struct rp_list *n;

	rp_list_foreach (n, &t->unacked)
		if (rp_list_entry(n, struct item, node)->id == id)
			return rp_list_entry(n, struct item, node);
	return NULL;
}

static void memory_ack(void *reader, uint64_t id)
{
	struct reader *t = reader;
	struct item *i = unacked_find(t, id);

	if (!i)
		return;
	rp_list_unlink(&i->node);
	item_free(t->m, i);
}

static void requeue_item(struct reader *t, struct item *i)
{
	rp_list_unlink(&i->node);
	rp_list_push_front(&t->list->items, &i->node);
	t->list->count++;
	rp_loop_task_post(t->m->init.loop, &t->m->task);
}

static void memory_requeue(void *reader, uint64_t id)
{
	struct reader *t = reader;
	struct item *i = unacked_find(t, id);

	if (i)
		requeue_item(t, i);
}

static void memory_reader_close(void *reader)
{
	struct reader *t = reader;

	/* Requeue the newest item first, so that the oldest ends up at the head. */
	while (!rp_list_empty(&t->unacked))
		requeue_item(t, rp_list_entry(t->unacked.prev, struct item, node));
	rp_list_unlink(&t->node);
	t->list->readers--;
	list_free_if_unused(t->m, t->list);
	free(t);
}

/* ---- creation ---- */

void *redis_memory_create(const struct driver_config *init)
{
	struct memory *m = redis_alloc(sizeof(*m));

	m->init = *init;
	m->hash_key = rp_hash_key_random();
	m->lists = map_new();
	m->values = map_new();
	rp_list_init(&m->sweep);
	rp_list_init(&m->readers);
	rp_loop_task_setup(&m->task, on_task, m);
	return m;
}

static void memory_destroy(void *b)
{
	struct memory *m = b;

	rp_loop_task_cancel(&m->task);
	while (!rp_list_empty(&m->readers))
		memory_reader_close(rp_list_entry(m->readers.next, struct reader, node));
	rp_loop_task_cancel(&m->task);
	while (!rp_list_empty(&m->sweep))
		value_free(m, rp_list_entry(m->sweep.next, struct value, node));
	for (unsigned i = 0; i < 1u << MEMORY_BITS; i++)
		while (m->lists.chains[i]) {
			struct list *l = RP_CONTAINER_OF(m->lists.chains[i], struct list, by_name);

			list_trim(m, l, 0);
			list_free_if_unused(m, l);
		}
	free(m->lists.chains);
	free(m->values.chains);
	free(m);
}

static void memory_set_timeout(void *b, uint32_t timeout_ms)
{
}

static void memory_state(void *b, struct rp_redis_state *state)
{
	struct memory *m = b;
	struct rp_list *n, *i;

	state->connected = true;
	strcpy(state->address, "memory");
	state->bytes = m->bytes;
	state->entries = m->items;
	rp_list_foreach (n, &m->readers) {
		state->readers++;
		rp_list_foreach (i, &rp_list_entry(n, struct reader, node)->unacked)
			state->held++;
	}
}

const struct redis_driver redis_memory_driver = {
	.destroy = memory_destroy,
	.set_timeout = memory_set_timeout,
	.get = memory_get,
	.push = memory_push,
	.forward = memory_forward,
	.length = memory_length,
	.reader_open = memory_reader_open,
	.grant = memory_grant,
	.ack = memory_ack,
	.requeue = memory_requeue,
	.reader_close = memory_reader_close,
	.state = memory_state,
};

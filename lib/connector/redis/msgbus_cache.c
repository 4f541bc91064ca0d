/* SPDX-License-Identifier: Apache-2.0 */

/* The LRU cache of forwarded messages (see msgbus_cache_priv.h). */

#include <stdlib.h>
#include <string.h>

#include <base/util/hmap.h>
#include <base/util/list.h>
#include <connector/redis/msgbus_cache_priv.h>
#include <connector/redis/util_priv.h>

#define CACHE_BITS 12
/** A size limit in addition to the entry limit, because messages can be large. */
#define CACHE_BYTES_MAX (64ull << 20)

struct cached {
	struct rp_hmap_node by_hash;
	struct rp_list node; /**< in msgbus_cache.order, most recently used last */
	size_t bytes;
	struct rp_msgbus_message *message;
};

struct msgbus_cache {
	struct rp_hmap map;
	struct rp_hash_key hash_key;
	struct rp_list order;
	uint32_t entries_max;
	uint64_t bytes;
};

struct msgbus_cache *msgbus_cache_new(uint32_t entries_max)
{
	struct msgbus_cache *c = redis_alloc(sizeof(*c));

	c->hash_key = rp_hash_key_random();
	c->map.bits = CACHE_BITS;
	c->map.chains = redis_alloc(sizeof(struct rp_hmap_node *) << CACHE_BITS);
	rp_list_init(&c->order);
	c->entries_max = entries_max;
	return c;
}

static void cached_free(struct msgbus_cache *c, struct cached *e)
{
	rp_hmap_remove(&c->map, &e->by_hash);
	rp_list_unlink(&e->node);
	c->bytes -= e->bytes;
	rp_msgbus_message_free(e->message);
	free(e);
}

void msgbus_cache_free(struct msgbus_cache *c)
{
	if (!c)
		return;
	while (!rp_list_empty(&c->order))
		cached_free(c, rp_list_entry(c->order.next, struct cached, node));
	free(c->map.chains);
	free(c);
}

static void trim(struct msgbus_cache *c)
{
	while (c->map.count > c->entries_max || (c->bytes > CACHE_BYTES_MAX && c->map.count > 0))
		cached_free(c, rp_list_entry(c->order.next, struct cached, node));
}

static struct cached *cached_find(struct msgbus_cache *c, const char *id)
{
	uint64_t hash = rp_hash(&c->hash_key, id, strlen(id));

	/* The table keeps one entry for each hash, so callers must compare the id. */
	struct rp_hmap_node *n = rp_hmap_find(&c->map, hash);
	struct cached *e = n ? RP_CONTAINER_OF(n, struct cached, by_hash) : NULL;

	return e;
}

const struct rp_msgbus_message *msgbus_cache_get(struct msgbus_cache *c, const char *id)
{
	struct cached *e = cached_find(c, id);

	if (!e || strcmp(e->message->id, id) != 0)
		return NULL;
	rp_list_unlink(&e->node);
	rp_list_push_back(&c->order, &e->node);
	return e->message;
}

void msgbus_cache_remove(struct msgbus_cache *c, const char *id)
{
	struct cached *e = cached_find(c, id);

	if (e && strcmp(e->message->id, id) == 0)
		cached_free(c, e);
}

void msgbus_cache_put(struct msgbus_cache *c, const struct rp_msgbus_message *m)
{
	struct cached *e = cached_find(c, m->id);

	if (e)
		cached_free(c, e);
	e = redis_alloc(sizeof(*e));
	e->message = rp_msgbus_message_copy(m);
	e->bytes = sizeof(*e) + sizeof(*m) + strlen(m->data) + strlen(m->schema) +
		   strlen(m->command) + strlen(m->id) + strlen(m->reply) + strlen(m->tag) +
		   m->destination_count * sizeof(uint32_t);
	rp_hmap_insert(&c->map, &e->by_hash, rp_hash(&c->hash_key, m->id, strlen(m->id)));
	rp_list_push_back(&c->order, &e->node);
	c->bytes += e->bytes;
	trim(c);
}

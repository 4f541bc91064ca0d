/* SPDX-License-Identifier: Apache-2.0 */

/* The shard's table of objects that are found by their contents. See keyed.h. */

#include <queue/ready/keyed.h>
#include <queue/state.h>

struct key_head *key_start(struct state *s, enum keyed_type type)
{
	struct key_head *head;

	s->qs->key.length = 0;
	head = vector_append(&s->qs->memory, &s->qs->key, sizeof(*head));
	*head = (struct key_head){.owner = s, .type = (uint8_t)type};
	return head;
}

void key_append(struct state *s, const void *bytes, size_t length)
{
	if (length > 0)
		memcpy(vector_append(&s->qs->memory, &s->qs->key, length), bytes, length);
}

static struct keyed *keyed_lookup(struct state *s, struct rp_span key, uint64_t hash)
{
	for (struct rp_hmap_node *n = rp_hmap_find(&s->qs->keyed, hash); n; n = n->next) {
		struct keyed *object = RP_CONTAINER_OF(n, struct keyed, by_key);

		if (n->key == hash && rp_span_equal(object->key, key))
			return object;
	}
	return NULL;
}

void *keyed_find(struct state *s)
{
	struct rp_span key = {s->qs->key.data, s->qs->key.length};

	return keyed_lookup(s, key, state_hash(s, key));
}

struct memory *keyed_memory(const struct state *s, struct rp_span key)
{
	const struct key_head *head = (const void *)key.data;

	return head->type == KEYED_LIST ? s->memory : s->client_memory;
}

static struct keyed *keyed_find_or_create(
	struct state *s, struct rp_span key, size_t size, bool *created)
{
	uint64_t hash = state_hash(s, key);
	struct keyed *object = keyed_lookup(s, key, hash);
	uint8_t *stored_key;

	*created = !object;
	if (object)
		return object;
	object = memory_alloc(keyed_memory(s, key), size + key.length);
	memset(object, 0, size);
	stored_key = (uint8_t *)object + size;
	memcpy(stored_key, key.data, key.length);
	object->key = (struct rp_span){stored_key, key.length};
	rp_hmap_add(&s->qs->keyed, &object->by_key, hash);
	return object;
}

void *keyed_open(struct state *s, size_t size, bool *created)
{
	struct rp_span key = {s->qs->key.data, s->qs->key.length};
	struct keyed *last = s->qs->last_keyed;

	/* Consecutive jobs mostly join the same ready list, which is then found without a hash. */
	if (last && rp_span_equal(last->key, key)) {
		*created = false;
		return last;
	}
	s->qs->last_keyed = keyed_find_or_create(s, key, size, created);
	return s->qs->last_keyed;
}

void keyed_hide(struct state *s, struct keyed *object)
{
	if (s->qs->last_keyed == object)
		s->qs->last_keyed = NULL;
	rp_hmap_remove(&s->qs->keyed, &object->by_key);
	if (s->qs->keyed.count == 0)
		rp_hmap_free(&s->qs->keyed);
}

void keyed_free(struct state *s, struct keyed *object, size_t size)
{
	memory_free(keyed_memory(s, object->key), object, size + object->key.length);
}

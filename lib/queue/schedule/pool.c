/* SPDX-License-Identifier: Apache-2.0 */

/* Filters, pools and their indexes. See pool.h. */

#include <model/subject.h>
#include <queue/schedule/pool.h>
#include <queue/state.h>

/* ---- Objects that are found by their contents ---- */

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
		struct keyed *k = RP_CONTAINER_OF(n, struct keyed, by_key);

		if (n->key == hash && rp_span_equal(k->key, key))
			return k;
	}
	return NULL;
}

RP_NOINLINE void *keyed_find(struct state *s)
{
	struct rp_span key = {s->qs->key.data, s->qs->key.length};

	return keyed_lookup(s, key, state_hash(s, key));
}

RP_NOINLINE void *keyed_open(struct state *s, size_t size, bool *created)
{
	struct rp_span key = {s->qs->key.data, s->qs->key.length};
	uint64_t hash = state_hash(s, key);
	struct keyed *k = keyed_lookup(s, key, hash);

	*created = !k;
	if (k)
		return k;
	k = memset(memory_alloc(&s->qs->memory, size + key.length), 0, size);
	k->key = (struct rp_span){memcpy((uint8_t *)k + size, key.data, key.length), key.length};
	rp_hmap_add(&s->qs->keyed, &k->by_key, hash);
	return k;
}

void keyed_hide(struct state *s, struct keyed *k)
{
	rp_hmap_remove(&s->qs->keyed, &k->by_key);
	if (s->qs->keyed.count == 0)
		rp_hmap_free(&s->qs->keyed);
}

void keyed_free(struct state *s, struct keyed *k, size_t size)
{
	memory_free(&s->qs->memory, k, size + k->key.length);
}

/* Returns the last `length` bytes of an object's key. */
static struct rp_span keyed_tail(const struct keyed *k, size_t length)
{
	return (struct rp_span){k->key.data + k->key.length - length, length};
}

/* ---- Hooks ---- */

static struct rp_span without_blanks(struct rp_span name)
{
	while (name.length > 0 && (name.data[0] == ' ' || name.data[0] == '\t'))
		span_take(&name, 1);
	while (name.length > 0 &&
		(name.data[name.length - 1] == ' ' || name.data[name.length - 1] == '\t'))
		name.length--;
	return name;
}

/* Adds a prefix, the patterns of a filter or the names of a list of capabilities to a trie. */
static void hooks_add(struct state *s, struct vector *hooks, struct trie **root,
	struct rp_span text, enum trie_mode mode, void *owner)
{
	uint8_t separator = mode == TRIE_NAME ? ',' : ' ';
	size_t count = 1;

	for (size_t i = 0; mode != TRIE_PREFIX && i < text.length; i++)
		count += text.data[i] == separator;
	vector_grow(&s->qs->memory, hooks, count * sizeof(struct trie_hook));
	while (count-- > 0) {
		struct rp_span part = mode == TRIE_PREFIX ? text : rp_subject_cut(&text, separator);
		struct trie_hook *hook = vector_append(&s->qs->memory, hooks, sizeof(*hook));

		hook->owner = owner;
		trie_add(&s->qs->memory, root, hook,
			mode == TRIE_NAME ? without_blanks(part) : part, mode);
		work_spend(s->qs, 2);
	}
}

static void hooks_remove(struct state *s, struct vector *hooks, struct trie **root)
{
	for (size_t at = 0; at < hooks->length; at += sizeof(struct trie_hook)) {
		trie_remove(&s->qs->memory, root, (struct trie_hook *)(hooks->data + at));
		work_spend(s->qs, 2);
	}
	vector_free(&s->qs->memory, hooks);
}

/* ---- Filters ---- */

void pools_init(struct state *s)
{
	rp_list_init(&s->pools.unfiltered.all);
	rp_list_init(&s->pools.new_filters);
	rp_list_init(&s->pools.woken);
	rp_list_init(&s->pools.with_spare_credit);
}

/* Returns the filter for a consumer's settings, or NULL if the settings accept every message. */
static struct filter *filter_open(struct state *s, const struct rp_consumer_settings *settings)
{
	struct filter *f;
	bool created;

	if (!(settings->match.length | settings->max_bytes | settings->filter.length))
		return NULL;
	key_start(s, KEYED_FILTER)->text_bytes = (uint16_t)settings->match.length;
	key_append(s, &settings->max_bytes, sizeof(settings->max_bytes));
	key_append(s, settings->filter.data, settings->filter.length);
	key_append(s, settings->match.data, settings->match.length);
	f = keyed_open(s, sizeof(*f), &created);
	if (!created)
		return f;
	f->max_bytes = settings->max_bytes;
	f->references = 1;
	rp_list_init(&f->pools.all);
	rp_list_push_back(&s->pools.new_filters, &f->pending);
	if (settings->filter.length > 0) {
		f->prefix = keyed_tail(&f->keyed, settings->match.length);
		hooks_add(s, &f->hooks, &s->pools.filters, settings->filter, TRIE_PATTERN, f);
	} else {
		hooks_add(s, &f->hooks, &s->pools.filters, settings->match, TRIE_PREFIX, f);
	}
	return f;
}

void filter_release(struct state *s, struct filter *f)
{
	if (--f->references == 0)
		keyed_free(s, &f->keyed, sizeof(*f));
}

struct filter_search {
	struct state *state;
	const struct rp_message *message;
	uint32_t count;
};

static void on_filter_found(void *owner, void *ctx)
{
	struct filter_search *search = ctx;
	const struct rp_message *m = search->message;
	struct state *s = search->state;
	struct filter *f = owner;

	/* Several patterns of one filter may match. */
	if (f->found_serial == s->pools.serial)
		return;
	f->found_serial = s->pools.serial;
	if (!rp_span_has_prefix(m->key, f->prefix) ||
		(f->max_bytes && rp_message_body(m).length > f->max_bytes))
		return;
	key_append(s, &f, sizeof(f));
	search->count++;
}

uint32_t filters_match(struct state *s, const struct rp_message *m)
{
	struct filter_search search = {s, m, 0};

	s->pools.serial++;
	if (s->pools.filters)
		work_spend(s->qs, trie_match(s->pools.filters, m->key, on_filter_found, &search));
	return search.count;
}

/* ---- Pools ---- */

static struct pool_set *pool_set_of(struct state *s, const struct filter *f)
{
	return f ? (struct pool_set *)&f->pools : &s->pools.unfiltered;
}

RP_COLD struct pool *pool_open(
	struct state *s, const struct rp_consumer_settings *settings, struct consumer_group *g)
{
	struct filter *f = filter_open(s, settings);
	struct pool_set *set = pool_set_of(s, f);
	struct pool *p;
	bool created;

	key_start(s, KEYED_POOL);
	key_append(s, &f, sizeof(f));
	key_append(s, &g, sizeof(g));
	key_append(s, &settings->pull, sizeof(settings->pull));
	key_append(s, settings->cap.data, settings->cap.length);
	p = keyed_open(s, sizeof(*p), &created);
	if (created) {
		struct rp_list *lists[] = {&p->members, &p->edges, &p->rejected, &p->work};

		for (unsigned i = 0; i < RP_ARRAY_SIZE(lists); i++)
			rp_list_init(lists[i]);
		for (unsigned i = 0; i < CREDIT_NONE; i++)
			rp_list_init(&p->with_credit[i]);
		p->filter = f;
		p->group = g;
		p->pulls = settings->pull;
		p->serial = ++s->pools.serial;
		p->cap_bytes = (uint16_t)settings->cap.length;
		/* Only the ready lists that refer to the filter can need an edge to the pool. */
		p->next_to_link = !f || f->references > 1 ? s->ready.all.next : &s->ready.all;
		rp_list_push_back(&set->all, &p->sibling);
		if (p->cap_bytes > 0)
			hooks_add(s, &p->hooks, &set->caps, settings->cap, TRIE_NAME, p);
		s->pools.count++;
		pool_wake(s, p);
	}
	return p;
}

RP_COLD void pool_join(struct consumer *c)
{
	struct state *s = c->owner;
	struct pool *p = pool_open(s, &c->settings, c->group);

	pool_leave(c);
	c->pool = p;
	s->consumers.workers += !p->pulls;
	rp_list_push_back(&p->members, &c->in_pool);
}

void pool_leave(struct consumer *c)
{
	if (!c->pool)
		return;
	rp_list_remove(&c->in_pool);
	c->owner->consumers.workers -= !c->pool->pulls;
	if (rp_list_empty(&c->pool->members))
		pool_wake(c->owner, c->pool);
	c->pool = NULL;
}

RP_COLD void pool_retire(struct state *s, struct pool *p)
{
	struct filter *f = p->filter;

	keyed_hide(s, &p->keyed);
	hooks_remove(s, &p->hooks, &pool_set_of(s, f)->caps);
	rp_list_unlink(&p->sibling);
	p->filter = NULL;
	s->pools.count--;
	if (!f || !rp_list_empty(&f->pools.all))
		return;
	keyed_hide(s, &f->keyed);
	hooks_remove(s, &f->hooks, &s->pools.filters);
	rp_list_unlink(&f->pending);
	filter_release(s, f);
}

void pool_free(struct state *s, struct pool *p)
{
	rp_list_remove(&p->work);
	keyed_free(s, &p->keyed, sizeof(*p));
}

bool pool_is_capable(struct state *s, const struct pool *p, const struct rp_meta *needs)
{
	if (!needs)
		return true;
	work_spend(s->qs, needs->need_count * (1 + p->cap_bytes / 16u));
	return rp_meta_is_met(needs, keyed_tail(&p->keyed, p->cap_bytes));
}

RP_NOINLINE bool pools_find(struct state *s, const struct filter *f, const struct rp_meta *needs,
	bool (*fn)(struct state *s, struct pool *p, void *ctx), void *ctx)
{
	const struct pool_set *set = pool_set_of(s, f);
	const struct pool *previous = NULL;
	const struct trie *rarest = NULL;
	const struct rp_list *n;

	for (uint32_t i = 0; needs && i < needs->need_count; i++) {
		struct rp_span name = without_blanks(needs->need[i]);
		const struct trie *t = trie_find(set->caps, name);

		if (name.length > 0 && !t)
			return false;
		if (name.length > 0 && (!rarest || t->hook_count < rarest->hook_count))
			rarest = t;
	}
	rp_list_foreach (n, rarest ? &rarest->exact : &set->all) {
		struct pool *p = rarest ? rp_list_entry(n, struct trie_hook, link)->owner
					: rp_list_entry(n, struct pool, sibling);

		work_spend(s->qs, 1);
		/* A consumer may name a capability twice. */
		if (p != previous &&
			(!rarest || needs->need_count == 1 || pool_is_capable(s, p, needs)) &&
			fn(s, p, ctx))
			return true;
		previous = p;
	}
	return false;
}

bool pools_have_capability(const struct state *s, struct rp_span name)
{
	const struct trie *t = trie_find(s->pools.unfiltered.caps, without_blanks(name));

	return t && !rp_list_empty(&t->exact);
}

bool consumer_is_among(const struct consumer *c, struct rp_span rejectors)
{
	for (size_t at = 0; at < rejectors.length; at += RP_UUID_BYTES) {
		if (memcmp(rejectors.data + at, c->uuid, RP_UUID_BYTES) == 0)
			return true;
	}
	return false;
}

/* Works as pools_find() for all pools whose filter accepts a message. */
static bool pools_search(struct state *s, const struct rp_message *m, const struct rp_meta *needs,
	bool (*fn)(struct state *s, struct pool *p, void *ctx), void *ctx)
{
	if (pools_find(s, NULL, needs, fn, ctx))
		return true;
	s->qs->key.length = 0;
	for (uint32_t i = 0, count = filters_match(s, m); i < count; i++) {
		if (pools_find(s, ((struct filter **)s->qs->key.data)[i], needs, fn, ctx))
			return true;
	}
	return false;
}

struct member_search {
	struct rp_span rejectors;
	bool needs_push; /* A consumer that pulls does not count. */
	struct consumer *found;
};

static bool has_willing_member(struct state *s, struct pool *p, void *ctx)
{
	struct member_search *search = ctx;
	const struct rp_list *n;

	if (p->pulls && search->needs_push)
		return false;
	rp_list_foreach (n, &p->members) {
		if (!consumer_is_among(
			    rp_list_entry(n, struct consumer, in_pool), search->rejectors))
			return true;
	}
	return false;
}

RP_NOINLINE bool pools_accept(struct state *s, const struct rp_message *m,
	const struct rp_meta *needs, struct rp_span rejectors)
{
	struct member_search search = {rejectors, m->flags & RP_MESSAGE_JOB};

	return pools_search(s, m, needs, has_willing_member, &search);
}

/* A pool keeps its disconnected members last, so only the first member needs a look. */
static bool has_connected_member(struct state *s, struct pool *p, void *ctx)
{
	struct member_search *search = ctx;

	if (p->pulls || rp_list_empty(&p->members))
		return false;
	search->found = rp_list_entry(p->members.next, struct consumer, in_pool);
	return search->found->state != CONSUMER_DETACHED;
}

RP_NOINLINE struct consumer *pools_find_requester(struct state *s, struct rp_span key)
{
	struct member_search search = {0};

	pools_search(s, &(struct rp_message){.key = key}, NULL, has_connected_member, &search);
	return search.found;
}

void pool_wake(struct state *s, struct pool *p)
{
	rp_list_remove(&p->work);
	rp_list_push_back(&s->pools.woken, &p->work);
}

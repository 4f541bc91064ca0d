/* SPDX-License-Identifier: Apache-2.0 */

/* Filters, pools and their indexes. See pool.h. */

#include <base/util/assert.h>
#include <model/subject.h>
#include <queue/ready/pool.h>
#include <queue/state.h>

/* ---- Hooks ---- */

static bool is_blank_byte(uint8_t byte)
{
	return byte == ' ' || byte == '\t';
}

static struct rp_span without_blanks(struct rp_span name)
{
	while (name.length > 0 && is_blank_byte(name.data[0]))
		span_take(&name, 1);
	while (name.length > 0 && is_blank_byte(name.data[name.length - 1]))
		name.length--;
	return name;
}

static size_t count_parts(struct rp_span text, uint8_t separator)
{
	size_t count = 1;

	for (size_t i = 0; i < text.length; i++) {
		if (text.data[i] == separator)
			count++;
	}
	return count;
}

/*
 * Adds the parts of a text to a trie, and keeps their hooks in the empty vector `hooks`. The text
 * is one prefix, patterns that are separated by spaces, or names that are separated by commas.
 */
static void hooks_add(struct state *s, struct vector *hooks, struct trie **root,
	struct rp_span text, enum trie_mode mode, void *owner)
{
	uint8_t separator = mode == TRIE_NAME ? ',' : ' ';
	size_t count = mode == TRIE_PREFIX ? 1 : count_parts(text, separator);

	/* The trie points to the hooks, so the vector must not move later. */
	vector_grow(s->client_memory, hooks, count * sizeof(struct trie_hook));
	for (size_t i = 0; i < count; i++) {
		struct trie_hook *hook = vector_append(s->client_memory, hooks, sizeof(*hook));
		struct rp_span part = text;

		if (mode != TRIE_PREFIX)
			part = rp_subject_cut(&text, separator);
		if (mode == TRIE_NAME)
			part = without_blanks(part);
		hook->owner = owner;
		trie_add(s->client_memory, root, hook, part, mode);
		work_spend(s->qs, RP_COST_ITEM);
	}
}

static void hooks_remove(struct state *s, struct vector *hooks, struct trie **root)
{
	for (size_t at = 0; at < hooks->length; at += sizeof(struct trie_hook)) {
		trie_remove(s->client_memory, root, (struct trie_hook *)(hooks->data + at));
		work_spend(s->qs, RP_COST_ITEM);
	}
	vector_free(s->client_memory, hooks);
}

/* ---- Filters ---- */

void pools_init(struct state *s)
{
	rp_list_init(&s->pools.unfiltered.all);
	team_init(&s->pools.unfiltered.team);
	rp_list_init(&s->pools.new_filters);
	rp_list_init(&s->pools.woken);
	rp_list_init(&s->pools.with_spare_credit);
}

/*
 * Returns the filter for a consumer's settings, or NULL if the settings accept every message. Equal
 * settings share one filter. A new filter is registered in the trie of message keys, and waits for
 * its pass.
 */
static struct filter *filter_open(struct state *s, const struct rp_consumer_settings *settings)
{
	struct key_head *head;
	struct filter *f;
	bool created;

	if (settings->match.length == 0 && settings->filter.length == 0 && settings->max_bytes == 0)
		return NULL;
	head = key_start(s, KEYED_FILTER);
	/* The length of `match` marks where the two strings of the key meet. */
	head->text_bytes = (uint16_t)settings->match.length;
	key_append(s, &settings->max_bytes, sizeof(settings->max_bytes));
	key_append(s, settings->filter.data, settings->filter.length);
	key_append(s, settings->match.data, settings->match.length);
	f = keyed_open(s, sizeof(*f), &created);
	if (!created)
		return f;
	f->max_bytes = settings->max_bytes;
	/* All pools of the filter share this reference, and pool_retire() drops it. */
	f->references = 1;
	rp_list_init(&f->pools.all);
	team_init(&f->pools.team);
	rp_list_push_back(&s->pools.new_filters, &f->pending);
	if (settings->filter.length > 0) {
		/* The trie finds the patterns, and filter_accepts_rest() checks the prefix. */
		f->prefix = keyed_tail(&f->keyed, settings->match.length);
		hooks_add(s, &f->hooks, &s->pools.filters, settings->filter, TRIE_PATTERN, f);
	} else {
		hooks_add(s, &f->hooks, &s->pools.filters, settings->match, TRIE_PREFIX, f);
	}
	return f;
}

void filter_release(struct state *s, struct filter *f)
{
	RP_ASSERT(f->references > 0);
	f->references--;
	if (f->references == 0)
		keyed_free(s, &f->keyed, sizeof(*f));
}

struct filter_search {
	struct state *state;
	const struct rp_message *message;
	uint32_t count;
};

/* Checks those conditions of a filter that the trie does not check. */
static bool filter_accepts_rest(const struct filter *f, const struct rp_message *m)
{
	if (!rp_span_has_prefix(m->key, f->prefix))
		return false;
	return f->max_bytes == 0 || rp_message_body(m).length <= f->max_bytes;
}

/*
 * Appends a filter that the trie has found to the scratch key rp_queues.key, if the filter accepts
 * the message. The filters that accept a message are part of the key of the message's ready list.
 */
static void on_filter_found(void *owner, void *ctx)
{
	struct filter_search *search = ctx;
	struct state *s = search->state;
	struct filter *f = owner;

	/* Several patterns of one filter may match. */
	if (f->found_serial == s->pools.serial)
		return;
	f->found_serial = s->pools.serial;
	if (!filter_accepts_rest(f, search->message))
		return;
	key_append(s, &f, sizeof(f));
	search->count++;
}

uint32_t filters_match(struct state *s, const struct rp_message *m)
{
	struct filter_search search = {s, m, /* count= */ 0};
	uint32_t visited;

	/* A new number lets on_filter_found() recognise the filters that this search has seen. */
	s->pools.serial++;
	if (!s->pools.filters)
		return 0;
	visited = trie_match(s->pools.filters, m->key, on_filter_found, &search);
	work_spend(s->qs, visited * RP_COST_STEP);
	return search.count;
}

uint32_t filters_find(struct state *s, const struct rp_message *m, struct filter *const **filters)
{
	uint32_t count;

	s->qs->key.length = 0;
	count = filters_match(s, m);
	*filters = (struct filter *const *)s->qs->key.data;
	return count;
}

/* ---- Pools ---- */

static struct pool_set *pool_set_of(struct state *s, const struct filter *f)
{
	return f ? (struct pool_set *)&f->pools : &s->pools.unfiltered;
}

void pool_wake(struct state *s, struct pool *p)
{
	rp_list_remove(&p->work);
	rp_list_push_back(&s->pools.woken, &p->work);
}

/* Fills a new pool, and has the next step connect the pool to the ready lists. */
static void pool_init(struct state *s, struct pool *p, const struct rp_consumer_settings *settings,
	struct filter *f, struct consumer_group *g)
{
	struct pool_set *set = pool_set_of(s, f);
	/* Only the ready lists that refer to the filter can need an edge to the pool. */
	bool may_need_edges = !f || f->references > 1;

	rp_list_init(&p->members);
	rp_list_init(&p->edges);
	rp_list_init(&p->rejected);
	rp_list_init(&p->work);
	rp_list_init(&p->with_credit[CREDIT_ANY]);
	rp_list_init(&p->with_credit[CREDIT_PLAIN]);
	p->health.team = &set->team;
	p->filter = f;
	p->group = g;
	p->pulls = settings->pull;
	/* pool_link_next() skips the lists that were linked later, which have found the pool. */
	p->serial = ++s->pools.serial;
	p->cap_bytes = (uint16_t)settings->cap.length;
	/* pool_step() walks the ready lists from here. The list's head means no walk. */
	p->next_to_link = may_need_edges ? s->ready.all.next : &s->ready.all;
	rp_list_push_back(&set->all, &p->sibling);
	if (p->cap_bytes > 0)
		hooks_add(s, &p->hooks, &set->caps, settings->cap, TRIE_NAME, p);
	s->pools.count++;
	pool_wake(s, p);
}

/*
 * Finds or creates the pool whose identity is the filter, the group, the pull mode and the
 * capabilities of `settings`.
 */
struct pool *pool_open(
	struct state *s, const struct rp_consumer_settings *settings, struct consumer_group *g)
{
	struct filter *f = filter_open(s, settings);
	struct pool *p;
	bool created;

	key_start(s, KEYED_POOL);
	key_append(s, &f, sizeof(f));
	key_append(s, &g, sizeof(g));
	key_append(s, &settings->pull, sizeof(settings->pull));
	key_append(s, settings->cap.data, settings->cap.length);
	p = keyed_open(s, sizeof(*p), &created);
	if (created)
		pool_init(s, p, settings, f, g);
	return p;
}

void pool_join(struct consumer *c)
{
	struct state *s = c->owner;
	struct pool *p = pool_open(s, &c->settings, c->group);

	pool_leave(c);
	c->pool = p;
	/* Only a consumer that does not pull can run jobs. */
	if (!p->pulls)
		s->consumers.workers++;
	rp_list_push_back(&p->members, &c->in_pool);
	pool_health_add(c);
}

void pool_leave(struct consumer *c)
{
	if (!c->pool)
		return;
	rp_list_remove(&c->in_pool);
	pool_health_remove(c);
	if (!c->pool->pulls)
		c->owner->consumers.workers--;
	if (rp_list_empty(&c->pool->members))
		pool_wake(c->owner, c->pool);
	c->pool = NULL;
}

void pool_place(struct consumer *c, bool is_attached)
{
	rp_list_remove(&c->in_pool);
	if (is_attached)
		rp_list_push_front(&c->pool->members, &c->in_pool);
	else
		rp_list_push_back(&c->pool->members, &c->in_pool);
}

void pool_retire(struct state *s, struct pool *p)
{
	struct filter *f = p->filter;

	keyed_hide(s, &p->keyed);
	hooks_remove(s, &p->hooks, &pool_set_of(s, f)->caps);
	rp_list_unlink(&p->sibling);
	p->filter = NULL;
	s->pools.count--;
	if (!f || !rp_list_empty(&f->pools.all))
		return;
	/* This was the filter's last pool. Ready lists may still refer to the filter. */
	keyed_hide(s, &f->keyed);
	hooks_remove(s, &f->hooks, &s->pools.filters);
	rp_list_unlink(&f->pending);
	filter_release(s, f);
}

void pool_free(struct state *s, struct pool *p)
{
	RP_ASSERT(rp_list_empty(&p->members));
	rp_list_remove(&p->work);
	keyed_free(s, &p->keyed, sizeof(*p));
}

bool pool_compare_needs(struct state *s, const struct pool *p, const struct rp_meta *needs)
{
	if (!needs)
		return true;
	work_spend(s->qs, needs->need_count * (RP_COST_STEP + rp_cost_parse(p->cap_bytes)));
	return rp_meta_is_met(needs, keyed_tail(&p->keyed, p->cap_bytes));
}

/*
 * Finds the needed capability that the fewest pools of a set have.
 *
 * @param rarest Receives the capability's node in the trie, or NULL if nothing is needed.
 * @return False if no pool has one of the capabilities.
 */
static bool find_rarest_capability(
	const struct pool_set *set, const struct rp_meta *needs, const struct trie **rarest)
{
	*rarest = NULL;
	if (!needs)
		return true;
	for (uint32_t i = 0; i < needs->need_count; i++) {
		struct rp_span name = without_blanks(needs->need[i]);
		const struct trie *node;

		if (name.length == 0)
			continue;
		node = trie_find(set->caps, name);
		if (!node)
			return false;
		if (!*rarest || node->hook_count < (*rarest)->hook_count)
			*rarest = node;
	}
	return true;
}

/* Works as pools_find() for the pools that have the capability at the node `capability`. */
static bool visit_capable_pools(struct state *s, const struct trie *capability,
	const struct rp_meta *needs, pool_visitor *fn, void *ctx)
{
	const struct pool *previous = NULL;
	const struct rp_list *n;

	rp_list_foreach (n, &capability->exact) {
		struct pool *p = rp_list_entry(n, struct trie_hook, link)->owner;

		work_spend(s->qs, RP_COST_STEP);
		/* A consumer may name a capability twice. */
		if (p == previous)
			continue;
		previous = p;
		/*
		 * The trie has established one capability, so only further ones need a comparison.
		 */
		if (needs->need_count > 1 && !pool_compare_needs(s, p, needs))
			continue;
		if (fn(s, p, ctx))
			return true;
	}
	return false;
}

bool pools_find(struct state *s, const struct filter *f, const struct rp_meta *needs,
	pool_visitor *fn, void *ctx)
{
	const struct pool_set *set = pool_set_of(s, f);
	const struct trie *rarest;
	const struct rp_list *n;

	/*
	 * A suitable pool has every needed capability, so the pools with the rarest one are the
	 * fewest candidates. Without needs, all pools of the filter are suitable.
	 */
	if (!find_rarest_capability(set, needs, &rarest))
		return false;
	if (rarest)
		return visit_capable_pools(s, rarest, needs, fn, ctx);
	rp_list_foreach (n, &set->all) {
		work_spend(s->qs, RP_COST_STEP);
		if (fn(s, rp_list_entry(n, struct pool, sibling), ctx))
			return true;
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
	pool_visitor *fn, void *ctx)
{
	struct filter *const *filters;
	uint32_t count;

	if (pools_find(s, NULL, needs, fn, ctx))
		return true;
	count = filters_find(s, m, &filters);
	for (uint32_t i = 0; i < count; i++) {
		if (pools_find(s, filters[i], needs, fn, ctx))
			return true;
	}
	return false;
}

struct member_search {
	struct rp_span rejectors;
	bool is_job;
};

/*
 * A pool_visitor that returns true if a pool has a member that has not rejected the message of the
 * struct member_search at `ctx`. Consumers that pull take no jobs.
 */
static bool has_willing_member(struct state *s, struct pool *p, void *ctx)
{
	const struct member_search *search = ctx;
	/* A job that the other workers have rejected does not wait for the end of an ejection. */
	bool skips_ejected = search->is_job && search->rejectors.length > 0;
	const struct rp_list *n;

	if (p->pulls && search->is_job)
		return false;
	rp_list_foreach (n, &p->members) {
		const struct consumer *c = rp_list_entry(n, struct consumer, in_pool);

		if (skips_ejected && c->health.state == HEALTH_EJECTED)
			continue;
		if (!consumer_is_among(c, search->rejectors))
			return true;
	}
	return false;
}

bool pools_accept(struct state *s, const struct rp_message *m, const struct rp_meta *needs,
	struct rp_span rejectors)
{
	struct member_search search = {.rejectors = rejectors, .is_job = m->flags & RP_MESSAGE_JOB};

	return pools_search(s, m, needs, has_willing_member, &search);
}

/* A pool_visitor for pools_have_idle_consumer(). */
static bool has_idle_member(struct state *s, struct pool *p, void *unused)
{
	const struct rp_list *n;

	rp_list_foreach (n, &p->members) {
		const struct consumer *c = rp_list_entry(n, struct consumer, in_pool);

		work_spend(s->qs, RP_COST_STEP);
		if (c->unacked == 0 && c->credit != CREDIT_NONE)
			return true;
	}
	return false;
}

bool pools_have_idle_consumer(struct state *s, const struct rp_message *m)
{
	return pools_search(s, m, /* needs= */ NULL, has_idle_member, NULL);
}

/*
 * Stores a pool's best candidate for a requester in the pointer at `ctx`, and ends the search
 * unless that consumer is detached. A pool keeps its attached members first.
 */
static bool pick_requester(struct state *s, struct pool *p, void *ctx)
{
	struct consumer **found = ctx;

	if (p->pulls || rp_list_empty(&p->members))
		return false;
	*found = rp_list_entry(p->members.next, struct consumer, in_pool);
	return (*found)->state != CONSUMER_DETACHED;
}

struct consumer *pools_find_requester(struct state *s, struct rp_span key)
{
	struct consumer *found = NULL;

	pools_search(
		s, &(struct rp_message){.key = key}, /* needs= */ NULL, pick_requester, &found);
	return found;
}

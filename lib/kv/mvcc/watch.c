/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Delivers events to watchers (see watch.h).
 *
 * Synced watchers are in an interval tree that is ordered by range start. A commit looks up each
 * changed key in the tree, groups the matches ("hits") by watcher, and calls each watcher once.
 * Unsynced watchers read batches from the commit logs until they reach the current revision. If a
 * watcher's range has few changes, the index says which commits to read. The owners of unsynced
 * watchers take turns, and so do the watchers of one owner.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>

#include "kv_priv.h"

/* Bounds the memory of a commit's hits. Watchers beyond the bound catch up from the log. */
#define WATCH_HITS_MAX (1u << 16)
/* Finding a change through the index costs about as much as reading this many commits in a row. */
#define WATCH_SEARCH_COST 16

static struct rp_kv_watcher *watcher_of(struct kv_node *n)
{
	return n ? RP_CONTAINER_OF(n, struct rp_kv_watcher, node) : NULL;
}

static const uint8_t *watcher_end(const struct rp_kv_watcher *w)
{
	return w->bytes + w->start_length;
}

static int watcher_compare_end(const struct rp_kv_watcher *a, const struct rp_kv_watcher *b)
{
	if (a->endless || b->endless)
		return (int)a->endless - (int)b->endless;
	return kv_bytes_compare(watcher_end(a), a->end_length, watcher_end(b), b->end_length);
}

static bool watcher_ends_after(const struct rp_kv_watcher *w, const struct rp_kv_key *k)
{
	return w->endless ||
	       kv_bytes_compare(k->bytes, k->length, watcher_end(w), w->end_length) < 0;
}

static bool watcher_starts_at_or_before(const struct rp_kv_watcher *w, const struct rp_kv_key *k)
{
	return kv_bytes_compare(w->bytes, w->start_length, k->bytes, k->length) <= 0;
}

static void intervals_augment(struct kv_node *n)
{
	struct rp_kv_watcher *w = watcher_of(n);
	struct rp_kv_watcher *children[2] = {watcher_of(n->left), watcher_of(n->right)};

	w->last_end = w;
	for (int i = 0; i < 2; i++)
		if (children[i] && watcher_compare_end(children[i]->last_end, w->last_end) > 0)
			w->last_end = children[i]->last_end;
}

void kv_watch_init(struct rp_kv *kv)
{
	kv->intervals.root = NULL;
	kv->intervals.augment = intervals_augment;
	rp_list_init(&kv->unsynced);
	rp_turns_init(&kv->catch_up_turns);
	rp_list_init(&kv->blocked);
	rp_list_init(&kv->dead);
}

static void intervals_insert(struct rp_kv *kv, struct rp_kv_watcher *w)
{
	struct kv_node *parent = NULL, *n = kv->intervals.root;
	bool left = false;

	while (n) {
		struct rp_kv_watcher *other = watcher_of(n);

		parent = n;
		left = kv_bytes_compare(
			       w->bytes, w->start_length, other->bytes, other->start_length) < 0;
		n = left ? n->left : n->right;
	}
	kv_tree_insert(&kv->intervals, &w->node, parent, left);
}

/* Removes a watcher from the tree or list of its current state. */
static void watcher_leave(struct rp_kv_watcher *w)
{
	struct rp_kv *kv = w->kv;

	switch (w->state) {
	case KV_WATCH_SYNCED:
		kv_tree_remove(&kv->intervals, &w->node);
		return;
	case KV_WATCH_UNSYNCED:
		rp_turns_remove(&kv->catch_up_turns, &w->turn);
		kv->stats.watchers_unsynced--;
		break;
	case KV_WATCH_BLOCKED:
		kv->stats.watchers_blocked--;
		break;
	case KV_WATCH_DEAD:
		break;
	}
	rp_list_unlink(&w->link);
}

static void watcher_enter(struct rp_kv_watcher *w, enum kv_watch_state state)
{
	struct rp_kv *kv = w->kv;

	w->state = state;
	switch (state) {
	case KV_WATCH_SYNCED:
		w->search_after_events = 0;
		intervals_insert(kv, w);
		break;
	case KV_WATCH_UNSYNCED:
		rp_list_push_back(&kv->unsynced, &w->link);
		rp_turns_add(&kv->catch_up_turns, &w->turn, w->owner, /* line= */ 0);
		kv->stats.watchers_unsynced++;
		break;
	case KV_WATCH_BLOCKED:
		rp_list_push_back(&kv->blocked, &w->link);
		kv->stats.watchers_blocked++;
		break;
	case KV_WATCH_DEAD:
		rp_list_push_back(&kv->dead, &w->link);
		break;
	}
}

static void watcher_set_state(struct rp_kv_watcher *w, enum kv_watch_state state)
{
	watcher_leave(w);
	watcher_enter(w, state);
}

struct rp_kv_watcher *rp_kv_watch(struct rp_kv *kv, const struct rp_kv_watch_options *options)
{
	static const uint8_t zero;
	struct rp_span key = options->key;
	struct kv_selector s;
	struct rp_kv_watcher *w;
	size_t end_length;

	if (key.length == 0)
		key = (struct rp_span){.data = &zero, .length = 1};
	s = kv_selector_of(key, options->end);
	if (!s.single && !s.endless &&
		kv_bytes_compare(key.data, key.length, s.end.data, s.end.length) >= 0) {
		errno = EINVAL;
		return NULL;
	}
	end_length = s.single ? key.length + 1 : s.endless ? 0 : s.end.length;
	w = rp_malloc(sizeof(*w) + key.length + end_length);
	memset(w, 0, sizeof(*w) + key.length + end_length);
	rp_list_init(&w->link);
	w->kv = kv;
	w->ops = options->ops;
	w->ctx = options->ctx;
	w->owner = options->owner;
	w->filters = options->filters;
	w->prev_kv = options->prev_kv;
	w->endless = s.endless;
	w->hit_first = w->hit_last = KV_HIT_NONE;
	w->start_length = (uint32_t)key.length;
	w->end_length = (uint32_t)end_length;
	memcpy(w->bytes, key.data, key.length);
	if (s.single)
		/* memset() wrote the final zero */
		memcpy(w->bytes + key.length, key.data, key.length);
	else if (!s.endless)
		memcpy(w->bytes + key.length, s.end.data, s.end.length);
	w->next_revision = options->start_revision > 0 ? options->start_revision : kv->revision + 1;
	watcher_enter(w, w->next_revision <= kv->revision ? KV_WATCH_UNSYNCED : KV_WATCH_SYNCED);
	kv->stats.watchers++;
	return w;
}

void rp_kv_watcher_cancel(struct rp_kv_watcher *w)
{
	struct rp_kv *kv;

	if (!w)
		return;
	kv = w->kv;
	RP_ASSERT(w->state != KV_WATCH_DEAD);
	kv->stats.watchers--;
	watcher_leave(w);
	/*
	 * The code that runs the callbacks may still point to the watcher, so free the watcher
	 * later.
	 */
	if (kv->dispatching > 0)
		watcher_enter(w, KV_WATCH_DEAD);
	else
		free(w);
}

void rp_kv_watcher_resume(struct rp_kv_watcher *w)
{
	if (w->state == KV_WATCH_BLOCKED)
		watcher_set_state(w, KV_WATCH_UNSYNCED);
}

void rp_kv_watcher_range(const struct rp_kv_watcher *w, struct rp_span *start, struct rp_span *end)
{
	static const uint8_t no_end;

	*start = (struct rp_span){.data = w->bytes, .length = w->start_length};
	*end = (struct rp_span){.data = w->bytes + w->start_length, .length = w->end_length};
	if (w->endless)
		*end = (struct rp_span){.data = &no_end, .length = 1};
}

int64_t rp_kv_watcher_progress(const struct rp_kv_watcher *w)
{
	if (w->state != KV_WATCH_SYNCED || w->next_revision > w->kv->revision + 1)
		return 0;
	return w->kv->revision;
}

/* Starts a section that runs callbacks. dispatch_end() frees the watchers that ended meanwhile. */
static void dispatch_begin(struct rp_kv *kv)
{
	kv->dispatching++;
}

static void dispatch_end(struct rp_kv *kv)
{
	struct rp_list *n;

	if (--kv->dispatching > 0)
		return;
	while ((n = rp_list_pop_front(&kv->dead)))
		free(rp_list_entry(n, struct rp_kv_watcher, link));
}

void kv_watch_destroy(struct rp_kv *kv)
{
	while (kv->intervals.root)
		rp_kv_watcher_cancel(watcher_of(kv->intervals.root));
	while (!rp_list_empty(&kv->unsynced))
		rp_kv_watcher_cancel(rp_list_entry(kv->unsynced.next, struct rp_kv_watcher, link));
	while (!rp_list_empty(&kv->blocked))
		rp_kv_watcher_cancel(rp_list_entry(kv->blocked.next, struct rp_kv_watcher, link));
	rp_turns_free(&kv->catch_up_turns);
}

void kv_watch_unsync_all(struct rp_kv *kv)
{
	while (kv->intervals.root) {
		struct rp_kv_watcher *w = watcher_of(kv->intervals.root);

		w->next_revision = RP_MAX(w->next_revision, kv->revision + 1);
		watcher_set_state(w, KV_WATCH_UNSYNCED);
	}
}

static bool watcher_filters_out(const struct rp_kv_watcher *w, const struct rp_kv_version *v)
{
	return w->filters & (v->deleted ? RP_KV_WATCH_NO_DELETE : RP_KV_WATCH_NO_PUT);
}

static void hit_add(struct rp_kv *kv, struct rp_kv_watcher *w, uint32_t event)
{
	uint32_t i = kv->hit_count;

	kv->hits = rp_array_grow(kv->hits, &kv->hit_size, (uint64_t)i + 1, sizeof(kv->hits[0]));
	kv->hits[i] = (struct kv_hit){.event = event, .next = KV_HIT_NONE};
	kv->hit_count++;
	if (w->hit_first == KV_HIT_NONE) {
		w->hit_first = i;
		kv->touched = rp_array_grow(kv->touched, &kv->touched_size,
			(uint64_t)kv->touched_count + 1, sizeof(kv->touched[0]));
		kv->touched[kv->touched_count++] = w;
	} else {
		kv->hits[w->hit_last].next = i;
	}
	w->hit_last = i;
}

/* Adds a hit for each watcher in the subtree of `n` that must receive the event. */
static void intervals_stab(struct rp_kv *kv, struct kv_node *n, uint32_t event, int64_t revision)
{
	const struct rp_kv_version *v = kv->events[event].kv;

	while (n) {
		struct rp_kv_watcher *w = watcher_of(n);

		if (!watcher_ends_after(w->last_end, v->key))
			return;
		if (n->left)
			intervals_stab(kv, n->left, event, revision);
		if (!watcher_starts_at_or_before(w, v->key))
			return;
		if (watcher_ends_after(w, v->key) && w->next_revision <= revision &&
			!watcher_filters_out(w, v))
			hit_add(kv, w, event);
		n = n->right;
	}
}

static void outgoing_add(struct rp_kv *kv, uint32_t at, const struct rp_kv_watcher *w,
	const struct rp_kv_version *v, const struct rp_kv_version *prev)
{
	kv->outgoing = rp_array_grow(
		kv->outgoing, &kv->outgoing_size, (uint64_t)at + 1, sizeof(kv->outgoing[0]));
	kv->outgoing[at] = (struct rp_kv_event){.kv = v, .prev = w->prev_kv ? prev : NULL};
}

/*
 * Returns the version before `v`, for prev_kv. As in etcd, the result is NULL if `v` created the
 * key or if the preceding revision is compacted.
 */
static const struct rp_kv_version *version_before(
	const struct rp_kv *kv, const struct rp_kv_version *v)
{
	if (v->mod_revision - 1 < kv_log_of(kv, v->key)->compacted)
		return NULL;
	if (!v->deleted && v->create_revision == v->mod_revision)
		return NULL;
	return kv_key_at(v->key, v->mod_revision - 1);
}

/* Drops the collected hits. The affected watchers will read the revision from the log instead. */
static void hits_postpone(struct rp_kv *kv, int64_t revision)
{
	for (uint32_t t = 0; t < kv->touched_count; t++) {
		struct rp_kv_watcher *w = kv->touched[t];

		w->hit_first = w->hit_last = KV_HIT_NONE;
		w->next_revision = revision;
		watcher_set_state(w, KV_WATCH_UNSYNCED);
	}
	kv->hit_count = 0;
	kv->touched_count = 0;
}

void kv_watch_notify(struct rp_kv *kv, int64_t revision)
{
	kv->hit_count = 0;
	kv->touched_count = 0;
	for (uint32_t i = 0; i < kv->event_count; i++) {
		intervals_stab(kv, kv->intervals.root, i, revision);
		if (kv->hit_count > WATCH_HITS_MAX)
			hits_postpone(kv, revision);
	}
	dispatch_begin(kv);
	for (uint32_t t = 0; t < kv->touched_count; t++) {
		struct rp_kv_watcher *w = kv->touched[t];
		uint32_t count = 0;

		for (uint32_t i = w->hit_first; i != KV_HIT_NONE; i = kv->hits[i].next) {
			const struct rp_kv_event *e = &kv->events[kv->hits[i].event];
			const struct rp_kv_version *prev = e->prev;

			/*
			 * If a revision changes a key twice, report the state before the revision.
			 */
			if (prev && prev->mod_revision == revision)
				prev = version_before(kv, e->kv);
			outgoing_add(kv, count++, w, e->kv, prev);
		}
		w->hit_first = w->hit_last = KV_HIT_NONE;
		if (w->state == KV_WATCH_DEAD)
			continue;
		if (w->ops->on_events(w->ctx, w, revision, kv->outgoing, count)) {
			kv->stats.events_sent += count;
		} else if (w->state == KV_WATCH_SYNCED) {
			w->next_revision = revision;
			watcher_set_state(w, KV_WATCH_BLOCKED);
		}
	}
	dispatch_end(kv);
}

static bool watcher_wants(const struct rp_kv_watcher *w, const struct rp_kv_version *v)
{
	return watcher_starts_at_or_before(w, v->key) && watcher_ends_after(w, v->key) &&
	       !watcher_filters_out(w, v);
}

static size_t event_bytes(const struct rp_kv_event *e)
{
	return 64 + e->kv->key->length + e->kv->value_length +
	       (e->prev ? 64 + e->prev->key->length + e->prev->value_length : 0);
}

/* The size of the catch-up batch that is being collected in kv->outgoing. */
struct batch {
	uint32_t count, revisions;
	size_t bytes;
};

static void batch_add(
	struct batch *b, const struct rp_kv_watcher *w, const struct kv_commit *c, uint32_t *budget)
{
	struct rp_kv *kv = w->kv;

	for (uint32_t i = 0; i < c->count; i++) {
		const struct rp_kv_version *v = c->versions[i];

		if (!watcher_wants(w, v))
			continue;
		outgoing_add(kv, b->count, w, v, w->prev_kv ? version_before(kv, v) : NULL);
		b->bytes += event_bytes(&kv->outgoing[b->count++]);
	}
	*budget -= RP_MIN(*budget, 1 + c->count);
}

/* Sets the position in each log to the first commit from `revision` on that is not compacted. */
static void logs_seek(const struct kv_log *const logs[2], uint64_t at[2], int64_t revision)
{
	for (unsigned i = 0; i < 2; i++)
		at[i] = kv_log_below(logs[i], RP_MAX(revision, logs[i]->compacted));
}

/* Returns the revision of the change at `position`, or INT64_MAX past the end. */
static int64_t change_at(const struct kv_changes *changes, uint32_t position)
{
	return position < changes->count ? changes->revisions[position] : INT64_MAX;
}

/*
 * Collects a watcher's events from both logs into kv->outgoing, in complete revisions, and returns
 * their number. Starts at `*revision`, and leaves the first unread revision there. Reads only the
 * commits that `changes` lists, or all commits if `changes` is NULL.
 */
static uint32_t watcher_collect(struct rp_kv *kv, struct rp_kv_watcher *w,
	const struct kv_changes *changes, int64_t *revision, uint32_t *budget)
{
	const struct kv_log *logs[] = {&kv->log, &kv->short_log};
	uint32_t next_change = 0;
	struct batch b = {0};
	uint64_t at[2];

	logs_seek(logs, at, changes ? change_at(changes, 0) : *revision);
	for (;;) {
		const struct kv_commit *c[] = {
			kv_log_at(logs[0], at[0]), kv_log_at(logs[1], at[1])};
		uint32_t before = b.count;

		*revision = kv->revision + 1;
		for (unsigned i = 0; i < 2; i++)
			if (c[i])
				*revision = RP_MIN(*revision, c[i]->revision);
		if (*revision > kv->revision || *budget == 0 ||
			b.revisions == KV_CATCH_UP_REVISIONS || b.bytes >= KV_CATCH_UP_BYTES) {
			/* Sending a KiB takes about as long as visiting a version. */
			*budget -= (uint32_t)RP_MIN((size_t)*budget, b.bytes / 1024);
			return b.count;
		}
		for (unsigned i = 0; i < 2; i++) {
			if (c[i] && c[i]->revision == *revision) {
				batch_add(&b, w, c[i], budget);
				at[i]++;
			}
		}
		b.revisions += b.count > before;
		if (!changes)
			continue;
		while (change_at(changes, next_change) <= *revision)
			next_change++;
		logs_seek(logs, at, change_at(changes, next_change));
	}
}

static struct kv_selector watcher_selector(const struct rp_kv_watcher *w)
{
	struct rp_span start, end;

	rp_kv_watcher_range(w, &start, &end);
	return kv_selector_of(start, end);
}

int64_t rp_kv_watcher_compacted(const struct rp_kv_watcher *w)
{
	const struct kv_selector s = watcher_selector(w);

	return kv_compacted_for(w->kv, &s);
}

int64_t kv_watch_short_history_needed(const struct rp_kv *kv)
{
	const struct rp_span from = kv->config.short_history_key,
			     end = kv->config.short_history_end;
	const struct rp_list *behind[] = {&kv->unsynced, &kv->blocked}, *n;
	int64_t first = INT64_MAX;

	for (unsigned i = 0; i < RP_ARRAY_SIZE(behind); i++) {
		rp_list_foreach (n, behind[i]) {
			const struct rp_kv_watcher *w =
				rp_list_entry(n, struct rp_kv_watcher, link);

			if (kv_bytes_compare(w->bytes, w->start_length, end.data, end.length) >= 0)
				continue;
			if (w->endless || kv_bytes_compare(watcher_end(w), w->end_length, from.data,
						  from.length) > 0)
				first = RP_MIN(first, w->next_revision);
		}
	}
	return first;
}

/*
 * Lists the changes that a watcher has yet to receive. Returns false if they are so many that the
 * watcher should read all commits.
 */
static bool watcher_search(
	struct rp_kv_watcher *w, const struct kv_selector *s, struct kv_changes *changes)
{
	int64_t unread = RP_MAX(w->kv->revision - w->next_revision, 0);
	uint32_t max = (uint32_t)RP_MIN(1 + unread / WATCH_SEARCH_COST, (int64_t)KV_CHANGES_MAX);

	changes->count = changes->visits = 0;
	if (w->search_after_events > 0)
		return false;
	if (kv_index_changes(w->kv, s, w->next_revision, max, changes))
		return true;
	/* The range has at least this many events, and delivering them pays for the next search. */
	w->search_after_events = max;
	return false;
}

/*
 * Sends a batch of past events to an unsynced watcher, or ends the watcher if they are compacted.
 */
static void watcher_catch_up(struct rp_kv *kv, struct rp_kv_watcher *w, uint32_t *budget)
{
	const struct kv_selector s = watcher_selector(w);
	int64_t revision = w->next_revision, compacted = kv_compacted_for(kv, &s);
	struct kv_changes changes;
	bool is_listed;
	uint32_t count;

	if (revision < compacted) {
		kv->stats.watchers--;
		watcher_set_state(w, KV_WATCH_DEAD);
		w->ops->on_compacted(w->ctx, w, compacted);
		return;
	}
	is_listed = watcher_search(w, &s, &changes);
	count = watcher_collect(kv, w, is_listed ? &changes : NULL, &revision, budget);
	/* The search is charged last, so that it cannot use up the budget of its own batch. */
	*budget -= RP_MIN(*budget, changes.visits + changes.count);
	w->search_after_events -= RP_MIN(w->search_after_events, count);
	if (count > 0 && !w->ops->on_events(w->ctx, w, kv->revision, kv->outgoing, count)) {
		if (w->state == KV_WATCH_UNSYNCED)
			watcher_set_state(w, KV_WATCH_BLOCKED);
		return;
	}
	kv->stats.events_sent += count;
	if (w->state != KV_WATCH_UNSYNCED)
		return;
	w->next_revision = RP_MAX(w->next_revision, revision);
	watcher_set_state(w, revision > kv->revision ? KV_WATCH_SYNCED : KV_WATCH_UNSYNCED);
}

bool kv_watch_step(struct rp_kv *kv, uint32_t *budget)
{
	/* Each iteration costs at least 1, so the loop ends even if no commit is read. */
	while (*budget > 0 && !rp_list_empty(&kv->unsynced)) {
		struct rp_turn *turn = rp_turns_take(&kv->catch_up_turns);
		struct rp_kv_watcher *w = RP_CONTAINER_OF(turn, struct rp_kv_watcher, turn);

		(*budget)--;
		dispatch_begin(kv);
		watcher_catch_up(kv, w, budget);
		dispatch_end(kv);
	}
	return !rp_list_empty(&kv->unsynced);
}

/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Tests watchers: live events, catch-up, backpressure, compaction and cancellation. Events are
 * logged as text: "+k@3*" is a put of k at revision 3 with a previous value, and "-" marks a
 * delete.
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "kv_test_util.h"

struct log {
	char text[4096];
	bool full;
	int calls, refused;
	int64_t compacted, revision;
	struct rp_kv_watcher *cancel;
};

static bool on_events(void *ctx, struct rp_kv_watcher *w, int64_t revision,
	const struct rp_kv_event *events, uint32_t count)
{
	struct log *l = ctx;

	assert_true(count > 0);
	if (l->full) {
		l->refused++;
		return false;
	}
	l->calls++;
	l->revision = revision;
	for (uint32_t i = 0; i < count; i++) {
		struct rp_span key = rp_kv_version_key(events[i].kv);

		snprintf(l->text + strlen(l->text), sizeof(l->text) - strlen(l->text),
			"%s%.*s@%d%s ", events[i].kv->deleted ? "-" : "+", (int)key.length,
			(const char *)key.data, (int)events[i].kv->mod_revision,
			events[i].prev ? "*" : "");
	}
	if (l->cancel) {
		rp_kv_watcher_cancel(l->cancel);
		l->cancel = NULL;
	}
	return true;
}

static void on_compacted(void *ctx, struct rp_kv_watcher *w, int64_t revision)
{
	struct log *l = ctx;

	assert_int_equal(l->compacted, 0);
	l->compacted = revision;
}

static const struct rp_kv_watch_ops ops = {.on_events = on_events, .on_compacted = on_compacted};

static struct rp_kv_watcher *watch(
	struct rp_kv *kv, struct log *l, const char *key, struct rp_span end, int64_t start)
{
	struct rp_kv_watch_options o = {
		.key = S(key), .end = end, .start_revision = start, .ops = &ops, .ctx = l};

	return rp_kv_watch(kv, &o);
}

static int setup(void **state)
{
	*state = kv_new();
	return 0;
}

static int teardown(void **state)
{
	rp_kv_destroy(*state);
	return 0;
}

static void test_live(void **state)
{
	struct rp_kv *kv = *state;
	struct log one = {0}, range = {0}, all = {0};
	struct rp_kv_op batch[] = {op_put("a", ""), op_put("b", ""), op_put("z", "")};
	struct rp_kv_result r;

	kv_put(kv, "b", "before");
	watch(kv, &one, "b", S(""), 0);
	watch(kv, &range, "a", S("c"), 0);
	watch(kv, &all, "", S_from(), 0);
	kv_put(kv, "b", "1");
	kv_delete(kv, "b", "");
	kv_put(kv, "c", "1");
	kv_run(kv, batch, 3, &r);
	rp_kv_result_clear(&r);
	assert_string_equal(one.text, "+b@3 -b@4 +b@6 ");
	assert_string_equal(range.text, "+b@3 -b@4 +a@6 +b@6 ");
	assert_int_equal(range.calls, 3);
	assert_int_equal(range.revision, 6);
	assert_string_equal(all.text, "+b@3 -b@4 +c@5 +a@6 +b@6 +z@6 ");
}

static void test_prefix_is_not_key(void **state)
{
	struct log l = {0};

	watch(*state, &l, "b", S(""), 0);
	kv_put(*state, "bb", "");
	kv_put(*state, "a", "");
	kv_put(*state, "", ""); /* validation would refuse the empty key */
	assert_string_equal(l.text, "");
}

static void test_filters_and_prev(void **state)
{
	struct log no_put = {0}, no_del = {0}, none = {0};
	struct rp_kv_watch_options o = {.key = S("k"), .ops = &ops, .prev_kv = true};

	o.filters = RP_KV_WATCH_NO_PUT;
	o.ctx = &no_put;
	rp_kv_watch(*state, &o);
	o.filters = RP_KV_WATCH_NO_DELETE;
	o.ctx = &no_del;
	rp_kv_watch(*state, &o);
	o.filters = RP_KV_WATCH_NO_PUT | RP_KV_WATCH_NO_DELETE;
	o.ctx = &none;
	struct rp_kv_watcher *w = rp_kv_watch(*state, &o);
	kv_put(*state, "k", "1");
	kv_put(*state, "k", "2");
	kv_delete(*state, "k", "");
	assert_string_equal(no_put.text, "-k@4* ");
	assert_string_equal(no_del.text, "+k@2 +k@3* ");
	assert_string_equal(none.text, "");
	assert_int_equal(rp_kv_watcher_progress(w), 4);
}

static void test_history(void **state)
{
	struct rp_kv *kv = *state;
	struct log l = {0}, prev = {0};
	struct rp_kv_watcher *w;
	struct rp_kv_watch_options o = {.key = S("a"),
		.end = S_from(),
		.start_revision = 2,
		.prev_kv = true,
		.ops = &ops,
		.ctx = &prev};

	kv_put(kv, "a", "1");
	kv_put(kv, "b", "1");
	kv_put(kv, "a", "2");
	kv_delete(kv, "a", "");
	w = watch(kv, &l, "a", S("b"), 3);
	rp_kv_watch(kv, &o);
	assert_int_equal(rp_kv_watcher_progress(w), 0);
	assert_int_equal(l.calls, 0);
	kv_settle(kv);
	assert_string_equal(l.text, "+a@4 -a@5 ");
	assert_int_equal(l.revision, 5);
	assert_int_equal(rp_kv_watcher_progress(w), 5);
	assert_string_equal(prev.text, "+a@2 +b@3 +a@4* -a@5* ");
	kv_put(kv, "a", "3");
	assert_string_equal(l.text, "+a@4 -a@5 +a@6 ");
}

static void test_batches(void **state)
{
	struct rp_kv *kv = *state;
	struct rp_kv_stats s;
	struct log l = {0};

	for (int i = 0; i < 2500; i++)
		kv_put(kv, i % 2 ? "k" : "other", "");
	l.text[0] = 0;
	/* 1250 matching revisions need two batches. They overflow the text, so count the calls. */
	watch(kv, &l, "k", S(""), 1);
	while (rp_kv_step(kv, 100000))
		;
	assert_int_equal(l.calls, 2);
	rp_kv_stats_get(kv, &s);
	assert_int_equal(s.events_sent, 1250);
	assert_int_equal(s.watchers_unsynced, 0);
}

static void test_owners_take_turns(void **state)
{
	struct rp_kv *kv = *state;
	struct log flood = {0}, other = {0};
	struct rp_kv_watch_options o = {.key = S("a"), .start_revision = 1, .ops = &ops};

	kv_put(kv, "a", "1");
	o.owner = 1;
	o.ctx = &flood;
	for (unsigned i = 0; i < 100; i++)
		rp_kv_watch(kv, &o);
	o.owner = 2;
	o.ctx = &other;
	rp_kv_watch(kv, &o);
	while (other.calls == 0)
		rp_kv_step(kv, 2);
	assert_int_equal(flood.calls, 1);
	kv_settle(kv);
	assert_int_equal(flood.calls, 100);
}

static void test_future(void **state)
{
	struct log l = {0};
	struct rp_kv_watcher *w = watch(*state, &l, "k", S(""), 4);

	kv_put(*state, "k", "");
	assert_int_equal(rp_kv_watcher_progress(w), 0);
	kv_put(*state, "k", "");
	/* the watcher starts at the next revision */
	assert_int_equal(rp_kv_watcher_progress(w), 3);
	kv_put(*state, "k", "");
	assert_string_equal(l.text, "+k@4 ");
}

static void test_slow(void **state)
{
	struct rp_kv *kv = *state;
	struct log l = {.full = true}, other = {0};
	struct rp_kv_watcher *w = watch(kv, &l, "k", S(""), 0);
	struct rp_kv_stats s;

	watch(kv, &other, "k", S(""), 0);
	kv_put(kv, "k", "");
	kv_put(kv, "k", "");
	kv_settle(kv);
	assert_int_equal(l.refused, 1); /* a blocked watcher is not called again */
	assert_string_equal(other.text, "+k@2 +k@3 ");
	rp_kv_stats_get(kv, &s);
	assert_int_equal(s.watchers_blocked, 1);
	rp_kv_watcher_resume(w);
	kv_settle(kv);
	assert_int_equal(l.refused, 2);
	l.full = false;
	kv_put(kv, "k", "");
	rp_kv_watcher_resume(w);
	kv_settle(kv);
	assert_string_equal(l.text, "+k@2 +k@3 +k@4 ");
	kv_put(kv, "k", "");
	assert_string_equal(l.text, "+k@2 +k@3 +k@4 +k@5 ");
	assert_string_equal(other.text, l.text);
}

static void test_compacted(void **state)
{
	struct rp_kv *kv = *state;
	struct log at = {0}, below = {0}, slow = {.full = true}, keep = {0};
	struct rp_kv_watcher *w = watch(kv, &slow, "k", S(""), 0);
	struct rp_kv_stats s;

	for (int i = 0; i < 5; i++)
		kv_put(kv, "k", "");
	kv_delete(kv, "k", ""); /* revision 7 */
	kv_put(kv, "x", "");	/* revision 8 */
	assert_int_equal(rp_kv_compact(kv, 7), RP_KV_OK);
	kv_settle(kv);
	watch(kv, &at, "k", S(""), 7);
	watch(kv, &below, "k", S(""), 6);
	watch(kv, &keep, "x", S(""), 0);
	kv_settle(kv);
	assert_string_equal(at.text, "-k@7 "); /* a delete at the compacted revision is kept */
	assert_int_equal(below.compacted, 7);
	assert_string_equal(below.text, "");
	assert_int_equal(slow.compacted, 0);
	rp_kv_watcher_resume(w);
	kv_settle(kv);
	assert_int_equal(slow.compacted, 7);
	rp_kv_stats_get(kv, &s);
	assert_int_equal(s.watchers, 2);
}

static void test_cancel_inside(void **state)
{
	struct rp_kv *kv = *state;
	struct log a = {0}, b = {0};
	struct rp_kv_watcher *wa = watch(kv, &a, "k", S(""), 0);
	struct rp_kv_watcher *wb = watch(kv, &b, "k", S(""), 0);

	/* The first watcher to be notified cancels the other, which then receives nothing. */
	a.cancel = wb;
	b.cancel = wa;
	kv_put(kv, "k", "");
	assert_int_equal(a.calls + b.calls, 1);
	kv_put(kv, "k", "");
	assert_int_equal(a.calls + b.calls, 2);
	(a.calls ? &a : &b)->cancel = a.calls ? wa : wb;
	kv_put(kv, "k", "");
	kv_put(kv, "k", "");
	assert_int_equal(a.calls + b.calls, 3);
}

static void test_refused(void **state)
{
	struct log l = {0};

	errno = 0;
	assert_null(watch(*state, &l, "b", S("a"), 0));
	assert_int_equal(errno, EINVAL);
	assert_null(watch(*state, &l, "b", S("b"), 0));
	assert_non_null(watch(*state, &l, "b", S_from(), 0));
}

/* Among 10,000 overlapping ranges, a commit notifies exactly the matching watchers. */
static void test_ten_thousand(void **state)
{
	struct rp_kv *kv = *state;
	static struct log l;
	struct rp_kv_watcher *all[10000];
	char key[16], end[16];

	for (int i = 0; i < 10000; i++) {
		snprintf(key, sizeof(key), "r%05d", i);
		snprintf(end, sizeof(end), "r%05d", i + 3);
		all[i] = watch(kv, &l, key, S(end), 0);
	}
	kv_put(kv, "r05000", "");
	assert_int_equal(l.calls, 3);
	kv_put(kv, "s", "");
	assert_int_equal(l.calls, 3);
	for (int i = 0; i < 10000; i += 2)
		rp_kv_watcher_cancel(all[i]);
	kv_put(kv, "r05000", "");
	assert_int_equal(l.calls, 4);
}

/* Counts and hashes events that are too many for a struct log. */
struct digest {
	uint64_t count, hash;
};

static bool on_digest_events(void *ctx, struct rp_kv_watcher *w, int64_t revision,
	const struct rp_kv_event *events, uint32_t count)
{
	struct digest *d = ctx;

	d->count += count;
	for (uint32_t i = 0; i < count; i++)
		d->hash = d->hash * 1000003 + (uintptr_t)events[i].kv;
	return true;
}

static void watch_digest(
	struct rp_kv *kv, struct digest *d, const char *key, const char *end, int64_t start)
{
	static const struct rp_kv_watch_ops digest_ops = {.on_events = on_digest_events};
	const struct rp_kv_watch_options o = {.key = S(key),
		.end = S(end),
		.start_revision = start,
		.ops = &digest_ops,
		.ctx = d};

	assert_non_null(rp_kv_watch(kv, &o));
}

static void put_numbered(struct rp_kv *kv, const char *prefix, int number)
{
	char key[32];

	snprintf(key, sizeof(key), "%s%05d", prefix, number);
	kv_put(kv, key, "");
}

/* Returns the number of steps, with a budget of 100 each, in which a watcher gets its events. */
static int resume_steps(
	struct rp_kv *kv, const char *key, const char *end, int64_t start, int events)
{
	struct digest d = {0};
	int steps = 1;

	watch_digest(kv, &d, key, end, start);
	while (rp_kv_step(kv, 100))
		steps++;
	assert_int_equal(d.count, events);
	return steps;
}

/* Reading the whole history takes 1,000 steps. */
static void test_resume_passes_over_other_keys(void **state)
{
	struct rp_kv *kv = *state;
	int64_t start;

	for (int i = 0; i < 5000; i++) {
		put_numbered(kv, "idle/", i);
		put_numbered(kv, "rare/", i);
	}
	start = rp_kv_revision(kv) + 1;
	for (int i = 0; i < 3000; i++)
		put_numbered(kv, "burst/", i);
	for (int i = 0; i < 50000; i++) {
		put_numbered(kv, "other/", i % 5000);
		if (i % 500 == 0)
			put_numbered(kv, "rare/", i / 10);
	}
	assert_int_equal(resume_steps(kv, "missing", "", start, 0), 1);
	assert_int_equal(resume_steps(kv, "idle/", "idle0", start, 0), 1);
	assert_int_equal(resume_steps(kv, "rare/02500", "", start, 1), 1);
	assert_in_range(resume_steps(kv, "rare/", "rare0", start, 100), 1, 3);
	assert_in_range(resume_steps(kv, "burst/", "burst0", start, 3000), 30, 100);
}

/* Inserts and compactions rotate the index, which must still find every change. */
static void test_resume_equals_live(void **state)
{
	enum { WATCHERS = 100, KEYS = 2000 };
	struct digest live[WATCHERS] = {0}, resumed[WATCHERS] = {0};
	char keys[WATCHERS][16], ends[WATCHERS][16], key[16], end[16];
	struct rp_kv *kv = *state;
	int64_t starts[WATCHERS];
	unsigned seed = 1;

	for (int w = -WATCHERS; w < WATCHERS; w++) {
		for (int i = 0; i < 100; i++) {
			int number = rand_r(&seed) % KEYS;

			snprintf(key, sizeof(key), "k%05d", number);
			snprintf(end, sizeof(end), "k%05d", number + 5);
			if (rand_r(&seed) % 8 == 0)
				kv_delete(kv, key, end);
			else
				kv_put(kv, key, "");
		}
		if (w < 0)
			continue;
		int first = rand_r(&seed) % KEYS;

		snprintf(keys[w], sizeof(keys[w]), "k%05d", first);
		snprintf(ends[w], sizeof(ends[w]), "k%05d", first + (1 << w % 11));
		starts[w] = rp_kv_revision(kv) + 1;
		watch_digest(kv, &live[w], keys[w], ends[w], 0);
	}
	rp_kv_compact(kv, starts[0]);
	kv_settle(kv);
	for (int w = 0; w < WATCHERS; w++)
		watch_digest(kv, &resumed[w], keys[w], ends[w], starts[w]);
	kv_settle(kv);
	assert_memory_equal(live, resumed, sizeof(live));
}

/* Creates a store with the short-history range ["q", "r"). Revision 2 writes both kinds of key. */
static struct rp_kv *short_history_store(void)
{
	const struct rp_kv_config config = {
		.initial_revision = 1, .short_history_key = S("q"), .short_history_end = S("r")};
	const struct rp_kv_op both[] = {op_put("a", ""), op_put("q1", "")};
	struct rp_kv *kv = rp_kv_create(&config);
	struct rp_kv_result r;

	kv_run(kv, both, 2, &r);
	rp_kv_result_clear(&r);
	kv_delete(kv, "q1", "");
	kv_put(kv, "a", "");
	kv_put(kv, "q9", "");
	return kv;
}

static void test_short_history_ends(void **state)
{
	struct log inside = {0}, wider = {0};
	struct rp_kv *kv = short_history_store();
	struct rp_kv_range_result out;
	struct rp_kv_stats s;
	uint32_t hash[2];

	rp_kv_hash(kv, 0, &hash[0]);
	rp_kv_compact_short_history(kv, rp_kv_revision(kv));
	watch(kv, &inside, "q", S("r"), 2);
	watch(kv, &wider, "a", S("q2"), 2);
	kv_settle(kv);
	assert_int_equal(inside.compacted, 5);
	assert_string_equal(wider.text, "+a@2 +a@4 ");
	assert_int_equal(
		rp_kv_range(kv, &(struct rp_kv_range){.key = S("q1"), .revision = 2}, &out),
		RP_KV_COMPACTED);
	assert_int_equal(rp_kv_range(kv, &(struct rp_kv_range){.key = S("a"), .revision = 2}, &out),
		RP_KV_OK);
	rp_kv_range_result_clear(&out);
	rp_kv_stats_get(kv, &s);
	assert_int_equal(s.versions, 3);
	rp_kv_hash(kv, 0, &hash[1]);
	assert_int_equal(hash[0], hash[1]);
	rp_kv_destroy(kv);
}

static void test_short_history_waits_for_a_watcher(void **state)
{
	struct log slow = {.full = true};
	struct rp_kv *kv = short_history_store();
	struct rp_kv_watcher *w = watch(kv, &slow, "a", S("q2"), 2);

	kv_settle(kv);
	rp_kv_compact_short_history(kv, rp_kv_revision(kv));
	kv_settle(kv);
	slow.full = false;
	rp_kv_watcher_resume(w);
	kv_settle(kv);
	assert_string_equal(slow.text, "+a@2 +q1@2 -q1@3 +a@4 ");
	rp_kv_destroy(kv);
}

int main(void)
{
#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_short_history_ends),
		cmocka_unit_test(test_short_history_waits_for_a_watcher),
		T(test_live),
		T(test_prefix_is_not_key),
		T(test_filters_and_prev),
		T(test_history),
		T(test_batches),
		T(test_owners_take_turns),
		T(test_future),
		T(test_slow),
		T(test_compacted),
		T(test_cancel_inside),
		T(test_refused),
		T(test_ten_thousand),
		T(test_resume_passes_over_other_keys),
		T(test_resume_equals_live),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the parser of definitions, the merging of settings, and the indexes of a catalog. */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include <base/util/rand.h>
#include <catalog/inherit.h>
#include <catalog/overlap.h>
#include <model/subject.h>

static char error[RP_DEFINITION_ERROR_BYTES];
static struct rp_catalog catalog;

static struct rp_definition *parse(const char *path, const char *value)
{
	char key[RP_DEFINITION_KEY_BYTES];

	return rp_definition_parse(
		rp_definition_key_format(key, rp_span_of(path)), rp_span_of(value), error);
}

static void put(const char *path, const char *value)
{
	struct rp_definition *d = parse(path, value);

	if (!d)
		fail_msg("%s: %s", path, error);
	rp_catalog_put(&catalog, d);
}

static int teardown(void **state)
{
	rp_catalog_fini(&catalog);
	return 0;
}

static void test_every_field_takes_its_largest_value(void **state)
{
	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];
		uint64_t expected = f->max ?: 1;
		struct rp_queue_policy policy;
		struct rp_definition *d;
		char value[128];

		if (f->kind == RP_FIELD_QUEUE || f->kind == RP_FIELD_CHOICE)
			snprintf(value, sizeof(value), "{\"%s\":\"%s\"}", f->name,
				f->choices ? f->choices[1] : "other");
		else if (f->kind == RP_FIELD_BOOL)
			snprintf(value, sizeof(value), "{\"%s\":true}", f->name);
		else
			snprintf(value, sizeof(value), "{\"%s\":%ju}", f->name, (uintmax_t)f->max);
		assert_non_null(d = parse("q", value));
		assert_int_equal(d->set, 1u << i);
		policy = rp_definition_policy(d);
		if (f->kind == RP_FIELD_QUEUE)
			assert_string_equal(rp_queue_field_queue(f, &policy), "other");
		else
			assert_int_equal(rp_queue_field_number(f, &policy), expected);
		for (unsigned k = 0; k < RP_FIELD_COUNT; k++)
			assert_int_equal(
				rp_queue_field_is_set(&rp_queue_fields[k], &policy), k == i);
		rp_definition_unref(d);
		snprintf(value, sizeof(value), "{\"%s\":%ju}", f->name, (uintmax_t)f->max + 1);
		assert_null(parse("q", value));
		assert_non_null(strstr(error, f->name));
	}
}

static void test_errors_name_the_cause(void **state)
{
	static const char *const cases[][3] = {
		{"q", "", "expected a JSON object"},
		{"q", "[]", "expected a JSON object"},
		{"q", "{\"ttl_ms\":1,\"ttl_ms\":2}", "duplicate"},
		{"q", "{\"ttl_ms\":-1}", "ttl_ms: expected a whole number"},
		{"q", "{\"ttl_ms\":1.5}", "ttl_ms: expected a whole number"},
		{"q", "{\"ttlms\":1}", "did you mean ttl_ms?"},
		{"q", "{\"max_age\":1}", "did you mean ttl_ms?"},
		{"q", "{\"\\n\":1}", "?: no such field"},
		{"q", "{\"durability\":\"file\"}", "\"memory\", \"replicated\" or \"disk\""},
		{"q", "{\"dead_letter\":\"a/b\"}",
			"dead_letter: got \"a/b\", expected a queue name"},
		{"q", "{\"dead_letter\":1}", "dead_letter: expected the name of a queue"},
		{"q", "{\"copies\":2,\"min_copies\":3}", "min_copies: got 3"},
		{"q", "{\"durability\":\"replicated\",\"copies\":1}", "copies: got 1"},
		{"q", "{\"subjects\":\"a\"}", "subjects: expected a list"},
		{"q", "{\"subjects\":[\"a b\"]}", "subjects: expected a list"},
		{"q*", "{\"subjects\":[\"a\"]}", "a pattern cannot be a NATS stream"},
		{"", "{}", "is for definitions"},
		{"q/x", "{}", "is for definitions"},
		{"q/groups/", "{}", "is for definitions"},
		{"q*/groups/g", "{}", "is for definitions"},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		assert_null(parse(cases[i][0], cases[i][1]));
		if (!strstr(error, cases[i][2]))
			fail_msg("%s: %s", cases[i][1], error);
	}
}

static void test_each_field_has_its_own_source(void **state)
{
	const struct rp_queue_policy configured = {.match = "*",
		.priority = 4,
		.prefetch = 4,
		.depth_max = 4,
		.ttl_ns = 4,
		.dead_letter = "dead"};
	struct rp_catalog_settings s;

	put("*", "{\"priority\":3,\"prefetch\":3,\"depth_max\":3}");
	put("orders-*", "{\"priority\":2,\"prefetch\":2}");
	put("other-queues-*", "{\"prefetch\":9}");
	put("orders-eu", "{\"priority\":1,\"ttl_ms\":0}");
	rp_catalog_set_policies(&catalog, &configured, 1);
	rp_catalog_resolve(&catalog, rp_span_of("orders-eu"), &s);
	assert_int_equal(s.policy.priority, 1);
	assert_int_equal(s.policy.prefetch, 2);
	assert_int_equal(s.policy.depth_max, 3);
	assert_int_equal(s.policy.ttl_ns, 0);
	assert_string_equal(s.policy.dead_letter, "dead");
	assert_string_equal((const char *)s.sources[RP_FIELD_prefetch]->key.path.data, "orders-*");
	assert_null(s.sources[RP_FIELD_dead_letter]);

	rp_catalog_fini(&catalog);
	rp_catalog_set_policies(&catalog, &configured, 1);
	rp_catalog_resolve(&catalog, rp_span_of("orders-eu"), &s);
	assert_false(s.is_defined);
	assert_int_equal(s.policy.priority, 4);
}

static void test_a_snapshot_keeps_its_policies(void **state)
{
	char dead_letter[] = "dead";
	const struct rp_queue_policy policies[] = {
		{.match = "a*", .dead_letter = dead_letter}, {.match = "*b", .priority = 2}};
	struct rp_catalog snapshot;

	rp_catalog_set_policies(&catalog, policies, 2);
	snapshot = rp_catalog_snapshot(&catalog);
	dead_letter[0] = 'x';
	rp_catalog_set_policies(&catalog, NULL, 0);
	assert_true(catalog.version > snapshot.version);
	assert_null(rp_catalog_policy(&catalog, rp_span_of("ab")));

	/* Only the first match applies. */
	assert_int_equal(rp_catalog_policy(&snapshot, rp_span_of("ab"))->priority, 0);
	assert_int_equal(rp_catalog_policy(&snapshot, rp_span_of("b"))->priority, 2);
	assert_null(rp_catalog_policy(&snapshot, rp_span_of("c")));
	assert_true(rp_catalog_is_dead_letter_queue(&snapshot, rp_span_of("dead")));
	rp_catalog_fini(&snapshot);
}

static void test_the_strongest_storage_applies(void **state)
{
	const struct rp_queue_policy disk = {.match = "*", .durability = RP_QUEUE_DISK};
	struct rp_catalog_settings s;

	put("q", "{\"durability\":\"memory\",\"copies\":1}");
	put("q*", "{\"durability\":\"replicated\",\"copies\":2}");
	rp_catalog_resolve(&catalog, rp_span_of("q"), &s);
	assert_int_equal(s.policy.durability, RP_QUEUE_REPLICATED);
	assert_int_equal(rp_queue_policy_copies(&s.policy, 5), 2);
	rp_catalog_set_policies(&catalog, &disk, 1);
	rp_catalog_resolve(&catalog, rp_span_of("q"), &s);
	assert_int_equal(s.policy.durability, RP_QUEUE_DISK);
	assert_null(s.sources[RP_FIELD_durability]);
	assert_int_equal(rp_queue_policy_copies(&s.policy, 5), 3);
	assert_int_equal(rp_queue_policy_copies(&s.policy, 1), 2);
}

static void test_a_later_policy_supplies_only_the_storage(void **state)
{
	const struct rp_queue_policy policies[] = {
		{.match = "a-fast", .sets_durability = true},
		{.match = "a-mail", .priority = 1, .dead_letter = "dead"},
		{.match = "a-wide", .copies = 5},
		{.match = "a-*", .priority = 2},
		{.match = "a*",
			.durability = RP_QUEUE_REPLICATED,
			.sets_durability = true,
			.copies = 4,
			.min_copies = 3,
			.ttl_ns = 1},
		{.match = "b-1", .priority = 1},
		{.match = "b*", .sets_durability = true},
	};
	struct rp_catalog_settings s;

	rp_catalog_set_policies(&catalog, policies, RP_ARRAY_SIZE(policies));
	rp_catalog_resolve(&catalog, rp_span_of("a-mail"), &s);
	assert_true(s.is_defined);
	assert_int_equal(s.policy.durability, RP_QUEUE_REPLICATED);
	assert_int_equal(s.policy.copies, 4);
	assert_int_equal(s.policy.min_copies, 3);
	assert_int_equal(s.policy.priority, 1);
	assert_int_equal(s.policy.ttl_ns, 0);
	rp_catalog_resolve(&catalog, rp_span_of("a-wide"), &s);
	assert_int_equal(s.policy.copies, 5);
	rp_catalog_resolve(&catalog, rp_span_of("a-fast"), &s);
	assert_int_equal(s.policy.durability, RP_QUEUE_MEMORY);
	rp_catalog_resolve(&catalog, rp_span_of("b-1"), &s);
	assert_true(s.policy.sets_durability);

	/* The storage also applies beside a definition, and to the queue's dead letters. */
	put("a-mail", "{\"prefetch\":1}");
	rp_catalog_resolve(&catalog, rp_span_of("a-mail"), &s);
	assert_int_equal(s.policy.durability, RP_QUEUE_REPLICATED);
	rp_settings_resolve(&catalog, rp_span_of("dead"), &s);
	assert_int_not_equal(s.policy.durability, RP_QUEUE_MEMORY);
	assert_int_equal(s.policy.copies, 4);
}

static void test_dead_letter_queues_are_indexed(void **state)
{
	put("a", "{\"dead_letter\":\"x\"}");
	put("b*", "{\"dead_letter\":\"x\"}");
	put("a", "{\"dead_letter\" : \"\\u0079\"}");
	assert_true(rp_catalog_is_dead_letter_queue(&catalog, rp_span_of("x")));
	assert_true(rp_catalog_is_dead_letter_queue(&catalog, rp_span_of("y")));
	rp_catalog_delete(&catalog, rp_span_of("b*"));
	put("a", "{\"dead_letter\":\"\"}");
	assert_int_equal(catalog.counts[RP_CATALOG_DEAD_LETTERS], 0);
}

static void test_no_queue_is_its_own_dead_letter_queue(void **state)
{
	const struct rp_queue_policy configured = {.match = "*", .dead_letter = "dead"};
	struct rp_catalog_settings s;

	put("team-*", "{\"dead_letter\":\"team-dead\"}");
	rp_catalog_resolve(&catalog, rp_span_of("team-a"), &s);
	assert_string_equal(s.policy.dead_letter, "team-dead");
	rp_catalog_set_policies(&catalog, &configured, 1);
	rp_catalog_resolve(&catalog, rp_span_of("team-dead"), &s);
	assert_null(s.policy.dead_letter);
	rp_catalog_set_policies(&catalog, &configured, 1);
	rp_catalog_resolve(&catalog, rp_span_of("dead"), &s);
	assert_null(s.policy.dead_letter);
	assert_true(s.is_defined);
}

static void test_a_quota_keeps_its_usage(void **state)
{
	const struct rp_quota *quota;

	put("/shop-", "{\"queues\":2}");
	put("/bank", "{}");
	assert_null(parse("/x", "{\"ttl_ms\":1}"));
	assert_null(parse("/x", "{\"queues\":-1}"));
	assert_null(rp_catalog_quota(&catalog, rp_span_of("shop")));
	assert_string_equal(rp_catalog_quota(&catalog, rp_span_of("bank"))->prefix, "bank");
	rp_quota_add(rp_catalog_quota(&catalog, rp_span_of("shop-1")), RP_QUOTA_queues, 2);
	put("/shop-", "{\"queues\":3}");
	quota = rp_catalog_quota(&catalog, rp_span_of("shop-2"));
	assert_false(rp_quota_refuses(quota, RP_QUOTA_queues, 1));
	assert_true(rp_quota_refuses(quota, RP_QUOTA_queues, 2));
	assert_false(rp_quota_refuses(quota, RP_QUOTA_disk_bytes, 1ll << 60));
}

#define NAMES 200

/* `depths` has the depth_max of each name, or 0 without a definition. An odd depth has subjects. */
static void assert_contents(const struct rp_catalog *c, const uint32_t depths[NAMES])
{
	struct rp_span last[2] = {0};
	uint32_t counts[2] = {0};
	char name[8];

	for (unsigned i = 0; i < NAMES; i++) {
		const struct rp_definition *d;

		snprintf(name, sizeof(name), "q%03u", i);
		d = rp_catalog_find(c, rp_span_of(name));
		assert_int_equal(d ? rp_definition_policy(d).depth_max : 0, depths[i]);
		for (unsigned index = 0; d && index <= depths[i] % 2; index++) {
			assert_ptr_equal(rp_catalog_next(c, index, last[index]), d);
			last[index] = d->key.path;
			counts[index]++;
		}
	}
	for (unsigned index = 0; index < 2; index++) {
		assert_null(rp_catalog_next(c, index, last[index]));
		assert_int_equal(c->counts[index], counts[index]);
	}
}

static void test_snapshots_never_change(void **state)
{
	static uint32_t depths[NAMES], saved[4][NAMES];
	struct rp_catalog snapshots[4] = {0};
	struct rp_rand rand = {1};
	char name[8], value[64];

	for (uint32_t step = 1; step < 5000; step++) {
		unsigned i = rp_rand_below(&rand, NAMES), k = rp_rand_below(&rand, 40);

		snprintf(name, sizeof(name), "q%03u", i);
		snprintf(value, sizeof(value), "{\"depth_max\":%u%s}", step,
			step % 2 ? ",\"subjects\":[\"a\"]" : "");
		depths[i] = rp_rand_below(&rand, 3) ? step : 0;
		if (depths[i])
			put(name, value);
		else
			rp_catalog_delete(&catalog, rp_span_of(name));
		if (k >= RP_ARRAY_SIZE(snapshots))
			continue;
		assert_contents(&snapshots[k], saved[k]);
		rp_catalog_fini(&snapshots[k]);
		snapshots[k] = rp_catalog_snapshot(&catalog);
		assert_int_equal(catalog.changed_count, 0);
		memcpy(saved[k], depths, sizeof(depths));
	}
	assert_contents(&catalog, depths);
	for (unsigned k = 0; k < RP_ARRAY_SIZE(snapshots); k++)
		rp_catalog_fini(&snapshots[k]);
}

/* Some of the tokens sort between another token and that token with its dot. */
static void random_pattern(struct rp_rand *rand, char text[64])
{
	static const char *const tokens[] = {"a", "a-", "a0", "b", "*!", "!", "~", "*", "*"};
	unsigned count = 1 + rp_rand_below(rand, 4);

	for (unsigned i = 0; i < count; i++) {
		bool is_rest = i + 1 == count && rp_rand_below(rand, 8) == 0;

		text += sprintf(text, "%s%s", i > 0 ? "." : "",
			is_rest ? ">" : tokens[rp_rand_below(rand, RP_ARRAY_SIZE(tokens))]);
	}
}

static int find_overlap(const char *queue, const char *subject, const char *path, int64_t work)
{
	struct rp_catalog_subject wanted = {
		rp_span_of(queue), rp_span_of(subject), rp_span_of(path)};
	struct rp_span found;

	return rp_catalog_find_overlap(&catalog, wanted, &work, &found);
}

static void test_the_search_for_overlaps_agrees_with_all_pairs(void **state)
{
	char subjects[12][2][64] = {0}, wanted[64], name[8], value[192];
	struct rp_rand rand = {1};

	for (unsigned round = 0; round < 20000; round++) {
		unsigned own = rp_rand_below(&rand, RP_ARRAY_SIZE(subjects));
		bool overlaps = false;

		random_pattern(&rand, subjects[own][0]);
		random_pattern(&rand, subjects[own][1]);
		random_pattern(&rand, wanted);
		sprintf(name, "s%u", own);
		sprintf(value, "{\"subjects\":[\"%s\",\"%s\"]}", subjects[own][0],
			subjects[own][1]);
		put(name, value);
		for (unsigned i = 0; i < 2 * RP_ARRAY_SIZE(subjects); i++) {
			const char *other = subjects[i / 2][i % 2];

			if (i / 2 != own && other[0])
				overlaps |=
					rp_subject_overlaps(rp_span_of(other), rp_span_of(wanted));
		}
		assert_int_equal(find_overlap("", wanted, name, INT64_MAX), overlaps ? -EEXIST : 0);
	}
}

static void test_only_a_wildcard_visits_many_subjects(void **state)
{
	char name[16], value[64];

	for (unsigned i = 0; i < 2000; i++) {
		sprintf(name, "s%u", i);
		sprintf(value, "{\"subjects\":[\"a.%u.b\"]}", i);
		put(name, value);
	}
	assert_int_equal(find_overlap("", "a.1000.c", "new", 500), 0);
	assert_int_equal(find_overlap("", "a.1000.>", "new", 500), -EEXIST);
	assert_int_equal(find_overlap("", "a.*.c", "new", 500), -E2BIG);
	assert_int_equal(find_overlap("", "a.*.c", "new", INT64_MAX), 0);
	rp_catalog_delete(&catalog, rp_span_of("s1000"));
	assert_int_equal(find_overlap("", "a.1000.>", "new", 500), 0);
	assert_int_equal(catalog.counts[RP_CATALOG_SUBJECTS], 1999);
}

static void test_filters_overlap_only_within_their_queue(void **state)
{
	put("p/groups/all", "{\"config\":{}}");
	put("q/groups/one", "{\"config\":{\"filter_subject\":\"a.*\"}}");
	put("q/groups/two", "{\"config\":{\"filter_subjects\":[\"b\",\"c.>\"]}}");
	assert_int_equal(find_overlap("p", "d", "p/groups/new", INT64_MAX), -EEXIST);
	assert_int_equal(find_overlap("q", "d", "q/groups/new", INT64_MAX), 0);
	assert_int_equal(find_overlap("q", "c.d", "q/groups/new", INT64_MAX), -EEXIST);
	assert_int_equal(find_overlap("q", "c.d", "q/groups/two", INT64_MAX), 0);
	assert_int_equal(find_overlap("", ">", "new", INT64_MAX), 0);
}

static void test_definitions_are_counted_by_prefix(void **state)
{
	bool exists[100][2] = {0};
	struct rp_rand rand = {1};
	char path[32];

	put("/4", "{}");
	for (unsigned round = 0; round < 2000; round++) {
		unsigned i = rp_rand_below(&rand, 100), is_group = round % 2;
		struct rp_catalog snapshot = rp_catalog_snapshot(&catalog);
		struct rp_catalog_census expected = {0}, census;

		sprintf(path, "%02u%s", i, is_group ? "/groups/g" : "");
		exists[i][is_group] = rp_rand_below(&rand, 3) > 0;
		if (exists[i][is_group])
			put(path, "{}");
		else
			rp_catalog_delete(&catalog, rp_span_of(path));
		for (i = 40; i < 50; i++) {
			expected.queues += exists[i][0];
			expected.groups += exists[i][1];
			expected.filters += exists[i][1];
		}
		census = rp_catalog_count(&catalog, rp_span_of("4"));
		assert_memory_equal(&census, &expected, sizeof(census));
		census = rp_catalog_count(&catalog, rp_span_of(""));
		assert_int_equal(census.queues + census.groups + 1, catalog.counts[RP_CATALOG_ALL]);
		rp_catalog_fini(&snapshot);
	}
}

static void test_each_tenant_has_a_part_of_the_subjects(void **state)
{
	const struct rp_span eve = rp_span_of("eve-2"), bob = rp_span_of("bob-2");

	put("eve-1", "{\"subjects\":[\"a\",\"b\",\"c\"]}");
	put("bob-1", "{\"subjects\":[\"d\"]}");
	assert_false(rp_catalog_is_within_part(&catalog, RP_CATALOG_SUBJECTS, bob, 1, 4));
	put("/eve-", "{}");
	assert_true(rp_catalog_is_within_part(&catalog, RP_CATALOG_SUBJECTS, bob, 1, 4));
	assert_false(rp_catalog_is_within_part(&catalog, RP_CATALOG_SUBJECTS, bob, 2, 4));
	assert_false(rp_catalog_is_within_part(&catalog, RP_CATALOG_SUBJECTS, eve, 1, 4));
}

static struct rp_queue_policy settings_of(const char *queue, const struct rp_queue_policy *policy)
{
	struct rp_catalog_settings s;

	rp_catalog_set_policies(&catalog, policy, policy ? 1 : 0);
	rp_settings_resolve(&catalog, rp_span_of(queue), &s);
	return s.policy;
}

static void test_a_dead_letter_queue_inherits_the_strongest_storage(void **state)
{
	put("a", "{\"dead_letter\":\"dead\"}");
	put("unrelated", "{\"durability\":\"disk\"}");
	assert_int_equal(settings_of("dead", NULL).durability, RP_QUEUE_MEMORY);
	put("b", "{\"dead_letter\":\"dead\",\"durability\":\"replicated\",\"copies\":5}");
	put("c", "{\"dead_letter\":\"dead\",\"durability\":\"disk\",\"copies\":1}");
	put("dead", "{\"dead_letter\":\"deader\"}");
	assert_int_equal(settings_of("dead", NULL).durability, RP_QUEUE_DISK);
	assert_int_equal(settings_of("dead", NULL).copies, 5);
	assert_int_equal(settings_of("deader", NULL).durability, RP_QUEUE_DISK);
	put("dead", "{\"dead_letter\":\"deader\",\"durability\":\"memory\"}");
	assert_int_equal(settings_of("dead", NULL).durability, RP_QUEUE_MEMORY);
	assert_int_equal(settings_of("deader", NULL).durability, RP_QUEUE_MEMORY);
}

static void test_inheritance_combines_definitions_patterns_and_policies(void **state)
{
	static const char names[] = "{\"dead_letter\":\"dead\"}",
			  disk[] = "{\"durability\":\"disk\"}";
	static const struct rp_queue_policy names_policy = {.match = "or*", .dead_letter = "dead"};
	static const struct rp_queue_policy disk_policy = {
		.match = "*ers", .durability = RP_QUEUE_DISK};
	static const struct {
		const char *definitions[2][2];
		const struct rp_queue_policy *policy;
		enum rp_queue_durability expected;
	} cases[] = {
		{{{"orders", names}, {"or*", disk}}, NULL, RP_QUEUE_DISK},
		{{{"*", names}, {"orders", disk}}, NULL, RP_QUEUE_DISK},
		{{{"or*", names}, {"*ers", disk}}, NULL, RP_QUEUE_DISK},
		{{{"or*", names}, {"tasks*", disk}}, NULL, RP_QUEUE_MEMORY},
		{{{"*-eu", names}, {"*-us", disk}}, NULL, RP_QUEUE_MEMORY},
		{{{"or*", names}, {"tasks", disk}}, NULL, RP_QUEUE_MEMORY},
		{{{"or*", names}, {"orders", "{\"durability\":\"disk\",\"dead_letter\":\"x\"}"}},
			NULL, RP_QUEUE_MEMORY},
		{{{"x*", names}, {"orders", "{\"durability\":\"disk\",\"dead_letter\":\"x\"}"}},
			NULL, RP_QUEUE_DISK},
		{{{"orders", names}}, &disk_policy, RP_QUEUE_DISK},
		{{{"or*", names}}, &disk_policy, RP_QUEUE_DISK},
		{{{"orders", disk}}, &names_policy, RP_QUEUE_DISK},
	};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		for (unsigned k = 0; k < 2 && cases[i].definitions[k][0]; k++)
			put(cases[i].definitions[k][0], cases[i].definitions[k][1]);
		if (settings_of("dead", cases[i].policy).durability != cases[i].expected)
			fail_msg("case %u has the wrong durability", i);
		rp_catalog_fini(&catalog);
	}
}

/* Makes the catalog that of a node in Raft mode, with the local_prefix /q/here. */
static void enter_raft_mode(void)
{
	static const char *const local[] = {"/q/here"};

	rp_catalog_set_cluster_version(&catalog, RP_CLUSTER_VERSION_MAX, /* has_raft= */ true);
	rp_catalog_set_prefixes(
		&catalog, rp_policy_create(&(struct rp_policy_config){.local = {local, 1}}));
}

static void test_a_queue_without_a_named_durability_resolves_to_disk(void **state)
{
	static const struct rp_queue_policy configured = {.match = "*", .priority = 1};
	struct rp_catalog_settings s;

	assert_int_equal(settings_of("q", NULL).durability, RP_QUEUE_MEMORY);
	enter_raft_mode();
	rp_catalog_resolve(&catalog, rp_span_of("q"), &s);
	assert_false(s.is_defined);
	assert_memory_equal(&s.policy, &rp_queue_policy_automatic, sizeof(s.policy));
	assert_true(settings_of("q", &configured).is_automatic);
	assert_int_equal(settings_of("here-1", NULL).durability, RP_QUEUE_MEMORY);

	put("q", "{\"durability\":\"disk\"}");
	assert_false(settings_of("q", NULL).is_automatic);
	put("q", "{\"durability\":\"memory\"}");
	assert_int_equal(settings_of("q", NULL).durability, RP_QUEUE_MEMORY);
}

static void test_a_dead_letter_queue_inherits_from_automatic_sources(void **state)
{
	static const char names[] = "{\"dead_letter\":\"dead\"}";
	static const struct rp_queue_policy names_policy = {.match = "or*", .dead_letter = "dead"};
	static const struct {
		const char *key;
		const struct rp_queue_policy *policy;
	} sources[] = {{"orders", NULL}, {"or*", NULL}, {NULL, &names_policy}};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(sources); i++) {
		struct rp_queue_policy dead;

		enter_raft_mode();
		put("de*", "{\"durability\":\"memory\"}");
		if (sources[i].key)
			put(sources[i].key, names);
		assert_true(settings_of("dead", sources[i].policy).is_automatic);

		/* A source with one copy does not take the default copies away. */
		put("single", "{\"dead_letter\":\"dead\",\"durability\":\"disk\",\"copies\":1}");
		dead = settings_of("dead", sources[i].policy);
		assert_false(dead.is_automatic);
		assert_int_equal(rp_queue_policy_copies(&dead, 5), 3);
		rp_catalog_fini(&catalog);
	}
	enter_raft_mode();
	put("orders", "{\"dead_letter\":\"here-dead\"}");
	assert_int_equal(settings_of("here-dead", NULL).durability, RP_QUEUE_MEMORY);
}

static void test_too_many_sources_put_a_dead_letter_queue_on_disk(void **state)
{
	char name[16];

	for (unsigned i = 0; i < 5000; i++) {
		snprintf(name, sizeof(name), "q%u", i);
		put(name, "{\"dead_letter\":\"dead\"}");
	}
	assert_int_equal(settings_of("dead", NULL).durability, RP_QUEUE_MEMORY);
	put("z", "{\"dead_letter\":\"dead\",\"durability\":\"replicated\"}");
	assert_int_equal(settings_of("dead", NULL).durability, RP_QUEUE_DISK);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_every_field_takes_its_largest_value),
		cmocka_unit_test(test_errors_name_the_cause),
		cmocka_unit_test_teardown(test_each_field_has_its_own_source, teardown),
		cmocka_unit_test_teardown(test_a_snapshot_keeps_its_policies, teardown),
		cmocka_unit_test_teardown(test_the_strongest_storage_applies, teardown),
		cmocka_unit_test_teardown(test_a_later_policy_supplies_only_the_storage, teardown),
		cmocka_unit_test_teardown(test_dead_letter_queues_are_indexed, teardown),
		cmocka_unit_test_teardown(test_no_queue_is_its_own_dead_letter_queue, teardown),
		cmocka_unit_test_teardown(test_each_tenant_has_a_part_of_the_subjects, teardown),
		cmocka_unit_test_teardown(
			test_a_dead_letter_queue_inherits_the_strongest_storage, teardown),
		cmocka_unit_test_teardown(
			test_inheritance_combines_definitions_patterns_and_policies, teardown),
		cmocka_unit_test_teardown(
			test_too_many_sources_put_a_dead_letter_queue_on_disk, teardown),
		cmocka_unit_test_teardown(
			test_a_queue_without_a_named_durability_resolves_to_disk, teardown),
		cmocka_unit_test_teardown(
			test_a_dead_letter_queue_inherits_from_automatic_sources, teardown),
		cmocka_unit_test_teardown(test_a_quota_keeps_its_usage, teardown),
		cmocka_unit_test_teardown(test_snapshots_never_change, teardown),
		cmocka_unit_test_teardown(
			test_the_search_for_overlaps_agrees_with_all_pairs, teardown),
		cmocka_unit_test_teardown(test_only_a_wildcard_visits_many_subjects, teardown),
		cmocka_unit_test_teardown(test_filters_overlap_only_within_their_queue, teardown),
		cmocka_unit_test_teardown(test_definitions_are_counted_by_prefix, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Compares the ready lists with a model that tests every message against every consumer.
 *
 * Consumers with random filters and capabilities come and go, ack and reject. Most seeds have a
 * tiny work budget, so that every scan is interrupted.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <cmocka.h>

#include <base/util/log.h>
#include <model/job_meta.h>
#include <model/subject.h>

#include "../../seeds.h"
#include "cluster.h"

#define SEEDS SEEDS_OF_BUILD(60)
#define REJECTED_JOBS_MAX 4
#define STEPS 300
#define CONSUMERS 10
#define MESSAGES_MAX (STEPS * 16)

static struct message {
	char key[16];
	uint32_t bytes;
	struct rp_meta needs;
	bool job, gone;
	uint64_t id;
	unsigned holder;    /* The consumer that has the message, or 0. */
	uint64_t rejectors; /* A bit for each consumer. */
} messages[MESSAGES_MAX];

static struct consumer {
	uint16_t uuid; /* 0 if the place is vacant. */
	char text[128];
	struct rp_decoded_settings decoded;
	uint32_t unacked, rejected_jobs;
	uint64_t last_first_id;
} consumers[CONSUMERS + 1];

static struct cluster cluster, *const c = &cluster;
static unsigned message_count;
static uint16_t last_uuid;

#define PICK(...)                                      \
	((const char *[]){__VA_ARGS__}[cluster_random( \
		c, sizeof((const char *[]){__VA_ARGS__}) / sizeof(char *))])

static bool matches_any(struct rp_span patterns, struct rp_span subject)
{
	while (patterns.data) {
		if (rp_subject_matches(rp_subject_cut(&patterns, ' '), subject))
			return true;
	}
	return false;
}

static bool accepts(unsigned k, const struct message *m)
{
	const struct rp_consumer_settings *s = &consumers[k].decoded.settings;

	return consumers[k].uuid && strlen(m->key) >= s->match.length &&
	       (s->match.length == 0 || memcmp(m->key, s->match.data, s->match.length) == 0) &&
	       (s->filter.length == 0 || matches_any(s->filter, text(m->key))) &&
	       (s->max_bytes == 0 || m->bytes <= s->max_bytes) && rp_meta_is_met(&m->needs, s->cap);
}

static bool may_take(unsigned k, const struct message *m)
{
	return accepts(k, m) && !(m->rejectors >> k & 1);
}

static bool has_consumer(const struct message *m)
{
	for (unsigned k = 1; k <= CONSUMERS; k++) {
		if (may_take(k, m))
			return true;
	}
	return false;
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *received)
{
	unsigned k = handle % 16, index;
	struct message *m;

	if (id == 0)
		return;
	memcpy(&index, received->value.data, sizeof(index));
	m = &messages[index];
	assert_true(may_take(k, m) && !m->gone && !m->holder);
	assert_true(++consumers[k].unacked <= consumers[k].decoded.settings.prefetch);
	m->holder = k;
	m->id = id;
	if (deliveries == 1) {
		assert_true(id > consumers[k].last_first_id);
		consumers[k].last_first_id = id;
	}
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
	fail();
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

static void expect_ok(void *ctx, const struct rp_queue_result *result)
{
	assert_int_equal(result->status, RP_Q_OK);
}

static void put(void)
{
	uint8_t headers[sizeof(struct rp_job_header) + RP_META_BYTES_MAX], value[32] = {0};
	struct rp_job_header job = {message_count + 1, 1000 * SEC / RP_NS_PER_US};
	struct message *m = &messages[message_count];

	*m = (struct message){.bytes = 4 + (uint32_t)cluster_random(c, 28)};
	for (unsigned i = 1 + (unsigned)cluster_random(c, 3); i-- > 0;)
		strcat(strcat(m->key, PICK("a", "a", "b", "ab", "abc", "")), i ? "." : "");
	if (!m->key[0])
		strcpy(m->key, "a");
	m->job = cluster_random(c, 3) == 0;
	for (unsigned i = m->job ? (unsigned)cluster_random(c, 3) : 0; i > 0; i--)
		m->needs.need[m->needs.need_count++] = text(PICK("x", "y", "xy", " x", " "));
	job.meta_bytes = (uint16_t)rp_meta_write(&m->needs, headers + sizeof(job));
	memcpy(headers, &job, sizeof(job));
	memcpy(value, &message_count, sizeof(message_count));
	message_count++;
	cluster_publish(c, 0, "q",
		&(struct rp_message){text(m->key),
			{headers, m->job ? sizeof(job) + job.meta_bytes : 0}, {value, m->bytes},
			m->job ? RP_MESSAGE_JOB : 0},
		expect_ok, NULL);
}

static uint64_t handle_of(unsigned k)
{
	return consumers[k].uuid * 16u + k;
}

static void join(unsigned k)
{
	struct consumer *who = &consumers[k];

	*who = (struct consumer){.uuid = ++last_uuid};
	snprintf(who->text, sizeof(who->text), ";prefetch=%s%s%s%s%s", PICK("1", "2", "5", "40"),
		PICK("", "", "", "", ";match=a", ";match=ab", ";match=a.", ";match=b"),
		PICK("", "", "", "", "", ";filter=a.>", ";filter=*.a *.b", ";filter=*",
			";filter=a.*.b ab.* >", ";filter=abc a.ab a.*"),
		PICK("", "", "", "", "", ";max_bytes=10", ";max_bytes=20"),
		PICK("", "", ";cap=x", ";cap=x,y", ";cap=xy, y,y"));
	rp_consumer_settings_decode(&who->decoded, rp_span_of(who->text));
	cluster_subscribe(c, 0, "q", who->uuid, handle_of(k), 0, who->text);
}

/* The bit of a consumer that has left moves to bit 0, so that the message stays rejected. */
static void leave(unsigned k)
{
	cluster_unsubscribe(c, 0, "q", handle_of(k), RP_QUEUE_CLOSE_LEFT);
	consumers[k].uuid = 0;
	for (struct message *m = messages; m < messages + message_count; m++) {
		m->holder = m->holder == k ? 0 : m->holder;
		if (m->rejectors >> k & 1)
			m->rejectors = (m->rejectors & ~(1ull << k)) | 1;
		if (!m->holder && m->rejectors && !m->job)
			m->gone |= !has_consumer(m);
	}
}

static void finish(struct message *m, bool reject)
{
	uint16_t uuid = consumers[m->holder].uuid;
	struct rp_queue_reject ref = {{{(uint8_t)uuid, (uint8_t)(uuid >> 8)}, m->id}};

	/* The model knows no ejection, so no worker rejects enough jobs to count as failing. */
	if (reject && m->job) {
		reject = consumers[m->holder].rejected_jobs < REJECTED_JOBS_MAX;
		consumers[m->holder].rejected_jobs++;
	}
	consumers[m->holder].unacked--;
	m->rejectors |= 1ull << m->holder;
	m->holder = 0;
	m->gone = !reject || !has_consumer(m);
	if (reject)
		cluster_submit(c, 0, "q", RP_QUEUE_REJECT,
			(struct rp_span){(uint8_t *)&ref, sizeof(ref)}, text(""), expect_ok, NULL);
	else
		cluster_ack(c, 0, "q", uuid, m->id, 1, expect_ok, NULL);
}

/* No ready message may be left that a consumer with credit could take. */
static void check(void)
{
	struct rp_queue_info info = {0};
	uint32_t depth = 0;

	cluster_run(c, 100 * MS);
	for (const struct message *m = messages; m < messages + message_count; m++) {
		depth += !m->gone;
		for (unsigned k = 1; k <= CONSUMERS && !m->gone && !m->holder; k++)
			assert_false(may_take(k, m) &&
				     consumers[k].unacked < consumers[k].decoded.settings.prefetch);
	}
	rp_queue_info(cluster_engine(c, 0, "q"), text("q"), &info);
	assert_int_equal(info.depth, depth);
}

static void step(unsigned places)
{
	unsigned k = 1 + (unsigned)cluster_random(c, places);

	if (consumers[k].uuid && cluster_random(c, 4) == 0) {
		leave(k);
		return;
	}
	for (struct message *m = messages; m < messages + message_count; m++) {
		if (m->holder && cluster_random(c, 3) == 0)
			finish(m, cluster_random(c, 3) == 0);
	}
	/* Messages and consumers arrive while the engine is still busy with the earlier ones. */
	for (uint64_t i = cluster_random(c, 16); i > 0; i--) {
		k = 1 + (unsigned)cluster_random(c, places);
		if (!consumers[k].uuid && cluster_random(c, 8) == 0)
			join(k);
		else if (cluster_random(c, 2) == 0)
			put();
		cluster_run(c, cluster_random(c, 3) * RP_NS_PER_US);
	}
}

static void test_dispatch_agrees_with_the_model(void **state)
{
	static const struct rp_queue_policy policy = {.match = "q", .dead_letter = "dead"};

	for (unsigned seed = 0; seed < SEEDS; seed++) {
		memset(consumers, 0, sizeof(consumers));
		message_count = last_uuid = 0;
		cluster_init(c, seed, 1);
		c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
		c->policies = &policy;
		c->policy_count = 1;
		c->work_max = seed % 3 * 20;
		cluster_start(c, 0);
		cluster_run(c, 5 * SEC);
		for (unsigned i = 0; i < STEPS; i++) {
			step(seed % 4 == 0 ? 2 : CONSUMERS);
			check();
		}
		cluster_totals(c, 0);
		cluster_fini(c);
	}
}

static unsigned delivered;
static uint64_t peak_bytes;

static void ack_at_once(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	if (id == 0)
		return;
	delivered++;
	peak_bytes = RP_MAX(peak_bytes, c->nodes[0].budget.used_bytes);
	cluster_ack(c, 0, "q", (uint16_t)handle, id, 1, expect_ok, NULL);
}

/* Every worker can take every job, but no two workers and no two jobs look alike. */
static void test_many_needs_and_capabilities_stay_within_the_memory(void **state)
{
	const unsigned workers = 200, jobs = 1023;
	const uint64_t limit = 3u << 20;

	for (unsigned jobs_first = 0; jobs_first < 2; jobs_first++) {
		cluster_init(c, 1, 1);
		c->hooks = (struct cluster_hooks){ack_at_once, on_ended, is_stalled};
		c->memory_bytes = limit;
		cluster_start(c, 0);
		cluster_run(c, 5 * SEC);
		delivered = 0;
		for (unsigned i = 0; i < workers + jobs; i++) {
			unsigned n = (i + jobs_first * workers) % (workers + jobs);
			uint8_t headers[sizeof(struct rp_job_header) + RP_META_BYTES_MAX];
			struct rp_job_header job = {n, 1000 * SEC / RP_NS_PER_US};
			struct rp_meta needs = {0};
			char name[64];

			snprintf(name, sizeof(name), ";cap=0,1,2,3,4,5,6,7,8,9,w%u", n);
			if (n < workers) {
				cluster_subscribe(c, 0, "q", 1 + n, 1 + n, 0, name);
				continue;
			}
			for (unsigned bit = 0; bit < 10; bit++) {
				if ((n - workers + 1) >> bit & 1)
					needs.need[needs.need_count++] =
						(struct rp_span){(uint8_t *)name + 5 + 2 * bit, 1};
			}
			job.meta_bytes = (uint16_t)rp_meta_write(&needs, headers + sizeof(job));
			memcpy(headers, &job, sizeof(job));
			cluster_publish(c, 0, "q",
				&(struct rp_message){text("k"),
					{headers, sizeof(job) + job.meta_bytes}, {0},
					RP_MESSAGE_JOB},
				expect_ok, NULL);
		}
		cluster_run(c, 10 * SEC);
		assert_int_equal(delivered, jobs);
		assert_true(peak_bytes < limit + limit / 4);
		cluster_fini(c);
	}
}

static void subscribe_to_token(unsigned k, unsigned token)
{
	char settings[64] = ";prefetch=1;filter=";

	for (unsigned i = 0; i < token; i++)
		strcat(settings, "*.");
	strcat(settings, "1.>");
	cluster_subscribe(c, 0, "q", k, k, 0, settings);
}

/* Every message matches hundreds of filters, and no two messages match the same filters. */
static void test_many_overlapping_filters_stay_within_the_memory(void **state)
{
	const unsigned tokens = 12, count = (1u << tokens) - 1, wide = 300;
	const uint64_t limit = 4u << 20;

	for (unsigned matched_before = 0; matched_before < 2; matched_before++) {
		char name[64];

		cluster_init(c, 1, 1);
		c->hooks = (struct cluster_hooks){ack_at_once, on_ended, is_stalled};
		c->memory_bytes = limit;
		cluster_start(c, 0);
		cluster_run(c, 5 * SEC);
		delivered = peak_bytes = 0;
		if (matched_before)
			cluster_subscribe(c, 0, "q", 1000, 1000, 0, ";match=none");
		for (unsigned n = 1; n <= count; n++) {
			for (unsigned i = 0; i < tokens; i++)
				sprintf(name + 2 * i, "%u.x", n >> i & 1);
			cluster_publish(c, 0, "q", &(struct rp_message){.key = text(name)},
				expect_ok, NULL);
		}
		cluster_run(c, SEC);
		/* These consumers never pull, so their filters only make the lists' keys long. */
		for (unsigned k = 1; k <= wide; k++) {
			snprintf(name, sizeof(name), ";fixed;pull;max_bytes=%u", k);
			cluster_subscribe(c, 0, "q", k, k, 0, name);
		}
		for (unsigned i = 0; i < tokens; i++)
			subscribe_to_token(wide + 1 + i, i);
		cluster_run(c, 2 * SEC);
		assert_true(RP_MAX(peak_bytes, c->nodes[0].budget.used_bytes) < limit + limit / 4);
		/* The matching continues when the messages match fewer filters. */
		for (unsigned k = 1; k <= wide; k++)
			cluster_unsubscribe(c, 0, "q", k, RP_QUEUE_CLOSE_LEFT);
		cluster_run(c, 10 * SEC);
		assert_int_equal(delivered, count);
		cluster_fini(c);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_dispatch_agrees_with_the_model),
		cmocka_unit_test(test_many_needs_and_capabilities_stay_within_the_memory),
		cmocka_unit_test(test_many_overlapping_filters_stay_within_the_memory),
	};

	rp_log_set_level(RP_LOG_ERROR);
	return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Tests programs that were built with the smaller or larger structs of another version. */

#include "fixture.h"

struct later_job {
	struct rp_client_job known;
	uint64_t unknown;
};

/* The node answers this job at once. */
static const struct rp_client_job doomed = {.queue = "q", .ttl_ms = 600000, .fail_fast = true};

static void a_missing_field_is_zero(void **state)
{
	struct rig_connection *c = connect_root();
	struct rp_client_job job = doomed;

	/* The library would follow the null pointer to this header. */
	job.header_count = 1;
	assert_int_equal(
		rp_client_submit_sized(c->client, &job, offsetof(struct rp_client_job, headers)),
		1);
	expect(c, JOB_DONE, NO_CONSUMER);
}

static void an_unknown_field_must_be_zero(void **state)
{
	struct rig_connection *c = connect_root();
	struct later_job job = {doomed};

	assert_int_equal(rp_client_submit_sized(c->client, &job.known, sizeof(job)), 1);
	expect(c, JOB_DONE, NO_CONSUMER);
	job.unknown = 1ull << 56;
	assert_int_equal(rp_client_submit_sized(c->client, &job.known, sizeof(job)), -EINVAL);
}

static void check_events_of_size(size_t size)
{
	struct rig_connection *c = connect_root();
	_Alignas(struct rp_client_event) uint8_t array[4 * sizeof(struct rp_client_event)];

	submit(c, "", doomed);
	submit(c, "", doomed);
	memset(array, 0xff, sizeof(array));
	assert_int_equal(rp_client_poll_sized(c->client, (void *)array, size, 3, 0), 2);
	for (size_t i = 0; i < 2; i++) {
		const struct rp_client_event *e = (const void *)(array + i * size);

		assert_int_equal(e->id, i + 1);
		assert_int_equal(e->status, RP_CLIENT_NO_CONSUMER);
		for (size_t at = sizeof(*e); at < size; at++)
			assert_int_equal(array[i * size + at], 0);
	}
	assert_int_equal(array[2 * size], 0xff);
}

static void a_smaller_event_is_cut(void **state)
{
	check_events_of_size(offsetof(struct rp_client_event, code));
}

static void a_larger_event_is_filled_with_zeros(void **state)
{
	check_events_of_size(sizeof(struct rp_client_event) + 8);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		rig_test(a_missing_field_is_zero),
		rig_test(an_unknown_field_must_be_zero),
		rig_test(a_smaller_event_is_cut),
		rig_test(a_larger_event_is_filled_with_zeros),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

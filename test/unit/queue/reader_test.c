/* SPDX-License-Identifier: Apache-2.0 */

/* Tests how frames from other versions, and malformed frames, are read. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <base/util/rand.h>
#include <queue/base/reader.h>

#define BYTES(object) ((struct rp_span){(const uint8_t *)&(object), sizeof(object)})

static void a_longer_fixed_part_needs_no_copy(void **state)
{
	const uint64_t wire[] = {/* event= */ 2, /* id= */ 7, /* unknown= */ 9, /* key= */ 'k'};
	struct frame f = {.type = FRAME_NOTICE, .rest = BYTES(wire)};

	assert_true(frame_read(&f, (struct rp_frame_layout){24}, NULL));
	assert_null(f.copy);
	assert_ptr_equal(f.fixed, wire);
	assert_ptr_equal(f.rest.data, &wire[3]);
}

static void missing_fields_are_zero(void **state)
{
	const struct RP_PACKED {
		uint8_t count;
		uint64_t ids[2];
		char batch;
	} wire = {2, {7, 8}, 'b'};
	const struct RP_PACKED {
		struct frame_append fixed;
		struct frame_record records[2];
		char batch;
	} expected = {{2}, {{.id = 7}, {.id = 8}}, 'b'};
	struct frame f = {.type = FRAME_APPEND, .rest = BYTES(wire)};

	assert_true(frame_read(&f, (struct rp_frame_layout){1, {.item_bytes = 8}}, NULL));
	assert_int_equal(f.rest.length, sizeof(expected) - sizeof(expected.fixed));
	assert_memory_equal(f.fixed, &expected, sizeof(expected));
	rp_buffer_put(f.copy);
}

static void unknown_fields_of_a_result_are_skipped(void **state)
{
	const struct RP_PACKED {
		struct rp_queue_found found;
		char unknown, message;
	} wire[] = {{{.id = 7, .bytes = 1}, '?', 'a'}, {{.id = 8, .bytes = 1}, '?', 'b'}};
	const struct RP_PACKED {
		struct rp_queue_found found;
		char message;
	} expected[] = {{wire[0].found, 'a'}, {wire[1].found, 'b'}};
	const struct rp_body_layout layout = {.item_bytes = sizeof(struct rp_queue_found) + 1};
	struct rp_span data = BYTES(wire);
	struct rp_buffer *copy;

	assert_true(frame_read_result(RP_QUEUE_ACK, layout, &data, &copy));
	assert_true(rp_span_equal(data, BYTES(expected)));
	rp_buffer_put(copy);

	data = BYTES(wire);
	data.length--;
	assert_false(frame_read_result(RP_QUEUE_ACK, layout, &data, &copy));
}

static void any_accepted_frame_has_its_structs(void **state)
{
	struct rp_rand rand = {1};
	uint8_t wire[200] = {0};

	for (unsigned i = 0; i < 100000; i++) {
		struct frame f = {
			.type = (uint8_t)i, .rest = {wire, rp_rand_below(&rand, sizeof(wire))}};
		const struct rp_frame_info *own = &rp_frames[f.type];
		struct rp_frame_layout layout;

		layout.fixed_bytes = (uint8_t)rp_rand_below(&rand, 80);
		layout.body.head_bytes = (uint16_t)rp_rand_below(&rand, 40);
		layout.body.item_bytes = (uint8_t)rp_rand_below(&rand, 30);
		wire[i % sizeof(wire)] = (uint8_t)rp_rand_below(&rand, 2);
		if (!frame_read(&f, layout, NULL))
			continue;
		assert_int_not_equal(own->version, 0);
		assert_false(rp_frame_has(f.type, RP_TRAIT_NAMED));
		assert_true(f.rest.data - (const uint8_t *)f.fixed >= own->layout.fixed_bytes);
		assert_true(f.rest.length >= own->layout.body.head_bytes);
		rp_buffer_put(f.copy);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_longer_fixed_part_needs_no_copy),
		cmocka_unit_test(missing_fields_are_zero),
		cmocka_unit_test(unknown_fields_of_a_result_are_skipped),
		cmocka_unit_test(any_accepted_frame_has_its_structs),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

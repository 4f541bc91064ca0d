/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the protobuf wire reader with valid, truncated and malformed messages. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <base/util/protobuf.h>

static void reads_fields_and_rejects_truncated_input(void **state)
{
	struct rp_span good = {
		.data = (const uint8_t *)"\x08\x96\x01\x12\x01z\x1d\1\0\0\0", .length = 11};
	struct rp_reader w = rp_pb_reader(good);
	struct rp_pb_field f;

	assert_true(rp_pb_next(&w, &f));
	assert_int_equal(f.value, 150);
	assert_true(rp_pb_next(&w, &f));
	assert_int_equal(f.bytes.length, 1);
	assert_true(rp_pb_next(&w, &f));
	assert_int_equal(f.value, 1);
	assert_false(rp_pb_next(&w, &f));
	assert_false(w.bad);
	for (size_t cut = 1; cut < 11; cut++) {
		w = rp_pb_reader((struct rp_span){.data = good.data, .length = cut});
		while (rp_pb_next(&w, &f))
			;
		assert_int_equal(w.bad, cut != 3 && cut != 6);
	}
	w = rp_pb_reader((struct rp_span){
		.data = (const uint8_t *)"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
		.length = 11});
	assert_false(rp_pb_next(&w, &f));
	assert_true(w.bad);
}

static void rejects_invalid_field_numbers(void **state)
{
	static const struct rp_span invalid[] = {
		{(const uint8_t *)"\x00\x00", 2},
		{(const uint8_t *)"\x80\x00\x00", 3},
		{(const uint8_t *)"\x88\x80\x80\x80\x10\x00", 6},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(invalid); i++) {
		struct rp_reader r = rp_pb_reader(invalid[i]);
		struct rp_pb_field f;

		assert_false(rp_pb_next(&r, &f));
		assert_true(r.bad);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(reads_fields_and_rejects_truncated_input),
		cmocka_unit_test(rejects_invalid_field_numbers),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

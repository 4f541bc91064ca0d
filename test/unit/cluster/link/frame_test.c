/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the encoding of the frame header, and the growth of frames. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
#include <cmocka.h>

#include <cluster/link/frame.h>

static void header_golden(void **state)
{
	static const uint8_t golden[RP_FRAME_HEADER_BYTES] = {
		0x05, 0, 0, 0, 0x78, 0x56, 0x34, 0x12, 0x00, 0x40, 0x00, 0x00};
	const struct rp_frame_header h = {
		.type = RP_FRAME_DATA, .hash = 0x12345678, .length = RP_FRAME_CHUNK_BYTES};
	struct rp_frame_header back;
	uint8_t bytes[RP_FRAME_HEADER_BYTES];

	rp_frame_header_write(&h, bytes);
	assert_memory_equal(bytes, golden, sizeof(golden));
	rp_frame_header_read(&back, golden);
	assert_int_equal(back.type, h.type);
	assert_int_equal(back.hash, h.hash);
	assert_int_equal(back.length, h.length);
}

static bool read_data(uint8_t fixed_bytes, uint32_t length, struct rp_frame_data *data)
{
	const struct rp_frame_header h = {.type = RP_FRAME_DATA, .length = length};
	uint8_t bytes[100];
	const struct rte_mbuf m = {
		.buf_addr = bytes, .data_len = sizeof(bytes), .pkt_len = sizeof(bytes)};

	memset(bytes, 0xff, sizeof(bytes));
	bytes[RP_FRAME_HEADER_BYTES] = fixed_bytes;
	return rp_frame_read(&m, &h, data, sizeof(*data));
}

static void missing_fields_read_as_zero(void **state)
{
	const uint8_t older_bytes = offsetof(struct rp_frame_data, processed_bytes);
	struct rp_frame_data data;

	for (uint32_t length = older_bytes; length < 50; length++) {
		assert_true(read_data(older_bytes, length, &data));
		assert_int_equal(data.processed_frames, UINT32_MAX);
		assert_int_equal(data.processed_bytes, 0);
	}
	assert_true(read_data(50, 50, &data));
	assert_false(read_data(51, 50, &data));
	assert_false(read_data(0, 50, &data));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(header_golden),
		cmocka_unit_test(missing_fields_read_as_zero),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

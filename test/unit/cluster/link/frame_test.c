/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the encoding of the frame header. */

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

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(header_golden),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

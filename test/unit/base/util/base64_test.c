/* SPDX-License-Identifier: Apache-2.0 */

/* Tests base64. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include <base/util/base64.h>

static void a_known_text_is_encoded(void **state)
{
	static const char data[] = "foobar\xfb\xff\xfe"
				   "foob";
	static const char wanted[] = "Zm9vYmFy+//+Zm9vYg==";
	uint8_t text[sizeof(wanted)];

	rp_base64_encode(text, (struct rp_span){(const uint8_t *)data, strlen(data)});
	assert_memory_equal(text, wanted, strlen(wanted));
}

static void every_length_is_decoded_again(void **state)
{
	uint8_t data[300], text[sizeof(data) / 3 * 4], decoded[sizeof(text)];

	for (size_t length = 0; length <= sizeof(data); length++) {
		size_t size = rp_base64_size(length);

		for (size_t i = 0; i < length; i++)
			data[i] = (uint8_t)(i * 37 + length);
		assert_ptr_equal(
			rp_base64_encode(text, (struct rp_span){data, length}), text + size);
		assert_int_equal(rp_base64_decode(decoded, (struct rp_span){text, size}), length);
		assert_memory_equal(decoded, data, length);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_known_text_is_encoded),
		cmocka_unit_test(every_length_is_decoded_again),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

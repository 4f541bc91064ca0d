/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the mapping of a connection's memory. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include <sdk/c/layout.h>

#include <cmocka.h>

static void a_record_that_wraps_is_contiguous(void **state)
{
	const uint32_t request_bytes = 2 * SHM_EVENT_RING_BYTES;
	int fd = memfd_create("test", 0);
	struct shm_map writer, reader;

	assert_int_equal(ftruncate(fd, (off_t)shm_file_bytes(request_bytes)), 0);
	assert_int_equal(shm_map_open(&writer, fd, request_bytes), 0);
	assert_int_equal(shm_map_open(&reader, fd, request_bytes), 0);
	close(fd);
	memcpy(writer.events + SHM_EVENT_RING_BYTES - 3, "events", 6);
	memcpy(writer.requests + request_bytes - 4, "requests", 8);
	assert_memory_equal(reader.events, "nts", 3);
	assert_memory_equal(reader.events + SHM_EVENT_RING_BYTES - 3, "events", 6);
	assert_memory_equal(reader.requests, "ests", 4);
	assert_memory_equal(reader.requests + request_bytes - 4, "requests", 8);
	assert_int_equal(reader.shared->request_head, 0);
	shm_map_close(&writer);
	shm_map_close(&reader);
}

int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(a_record_that_wraps_is_contiguous)};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

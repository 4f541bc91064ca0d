/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the data directory on a real file system, including damaged files. */

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#include <base/util/alloc.h>
#include <base/util/rand.h>
#include <cluster/storage/storage.h>

#include <cmocka.h>

#define ENTRY_BYTES 3000

static char root[64], directory[96], error[RP_STORAGE_ERROR_BYTES];
static struct rp_raft_stored stored;

static const char *path_of(const char *name)
{
	static char path[128];

	snprintf(path, sizeof(path), "%s/%s", directory, name);
	return path;
}

static int setup(void **state)
{
	(void)state;
	strcpy(root, "/tmp/ringpost-storage-XXXXXX");
	snprintf(directory, sizeof(directory), "%s/a/b", mkdtemp(root));
	return 0;
}

static int teardown(void **state)
{
	char command[96];

	(void)state;
	snprintf(command, sizeof(command), "rm -r %s", root);
	return system(command);
}

static struct rp_storage *open_loaded(void)
{
	struct rp_storage *s = rp_storage_open(directory, error);

	if (s && !rp_storage_identity(s))
		assert_true(rp_storage_init(s, &(struct rp_storage_identity){.disk = 7}, error));
	if (s && rp_storage_load(s, &stored, error))
		return s;
	rp_storage_close(s);
	return NULL;
}

static int result_wait(struct rp_storage *s)
{
	struct rp_storage_result log, snapshot;

	assert_int_equal(poll(&(struct pollfd){rp_storage_fd(s), POLLIN, 0}, 1, 60000), 1);
	rp_storage_poll(s, &log, &snapshot);
	assert_true(log.done != snapshot.done);
	return log.done ? log.status : snapshot.status;
}

/* Writes `count` entries, each filled with its index. */
static int entries_write(struct rp_storage *s, uint64_t first, uint64_t from, uint32_t count)
{
	struct rp_raft_entry *entries[64];
	struct rp_raft_write w = {{(const uint8_t *)"state", 5}, first, from, entries, count};
	int status;

	for (uint32_t i = 0; i < count; i++) {
		entries[i] = rp_zalloc(sizeof(**entries) + ENTRY_BYTES);
		entries[i]->length = ENTRY_BYTES;
		memset(entries[i]->record, (int)(from + i), ENTRY_BYTES);
	}
	rp_storage_write(s, &w);
	status = result_wait(s);
	while (count > 0)
		free(entries[--count]);
	return status;
}

/* Leaves the entries 5 to 22 and a snapshot in the directory. */
static void fill(void)
{
	struct rp_raft_snapshot snapshot = {{(uint8_t *)"snapshot", 8, 8}, NULL};
	struct rp_storage *s = open_loaded();
	char bytes[4];

	assert_int_equal(rp_storage_start(s, 1 << 20), 0);
	assert_int_equal(entries_write(s, 1, 1, 30), 0);
	assert_int_equal(entries_write(s, 5, 20, 2), 0);
	assert_int_equal(entries_write(s, 5, 22, 1), 0);
	rp_storage_snapshot_save(s, &snapshot);
	assert_int_equal(result_wait(s), 0);
	assert_true(rp_storage_snapshot_read(s, 4, bytes, 4));
	assert_memory_equal(bytes, "shot", 4);
	rp_storage_close(s);
}

static void contents_survive_and_the_directory_is_locked(void **state)
{
	struct rp_storage *s;

	(void)state;
	fill();
	s = open_loaded();
	assert_int_equal(rp_storage_identity(s)->disk, 7);
	assert_int_equal(stored.count, 18);
	assert_int_equal(stored.entries[0].data[0], 5);
	assert_int_equal(stored.entries[17].data[ENTRY_BYTES - 1], 22);
	assert_memory_equal(stored.snapshot.data, "snapshot", 8);
	assert_null(rp_storage_open(directory, error));
	assert_non_null(strstr(error, "in use by another process"));
	rp_storage_close(s);
}

static void a_missing_file_is_not_a_new_directory(void **state)
{
	static const char *const names[] = {"identity", "log.mdb"};
	char moved[128];

	(void)state;
	fill();
	strcpy(moved, path_of("moved"));
	for (size_t i = 0; i < RP_ARRAY_SIZE(names); i++) {
		assert_int_equal(rename(path_of(names[i]), moved), 0);
		assert_null(open_loaded());
		assert_non_null(strstr(error, names[i]));
		assert_int_equal(rename(moved, path_of(names[i])), 0);
	}
}

/* Damage either gives an error, or leaves readable records, whose checksums the caller verifies. */
static void a_damaged_log_gives_an_error_and_no_signal(void **state)
{
	static uint8_t intact[1 << 20], copy[1 << 20];
	struct rp_rand rand = {1};
	uint32_t refused = 0;
	size_t size;
	int fd;

	(void)state;
	fill();
	fd = open(path_of("log.mdb"), O_RDWR);
	size = (size_t)read(fd, intact, sizeof(intact));
	for (size_t round = 0; round < 400; round++) {
		size_t length = round < size / 4096 ? round * 4096 : size;
		size_t page = rp_rand_below(&rand, round % 2 ? 2 : size / 4096);
		struct rp_storage *s;

		memcpy(copy, intact, size);
		if (length == size)
			copy[page * 4096 + rp_rand_below(&rand, 160)] ^= 1
									 << rp_rand_below(&rand, 8);
		assert_int_equal(ftruncate(fd, (off_t)length), 0);
		assert_int_equal(pwrite(fd, copy, length, 0), length);
		s = open_loaded();
		refused += !s;
		if (!s)
			assert_non_null(strstr(error, "data_dir"));
		for (size_t i = 0; s && i < stored.count; i++)
			memcpy(copy, stored.entries[i].data,
				RP_MIN(stored.entries[i].length, size));
		rp_storage_close(s);
	}
	close(fd);
	assert_true(refused > 40);
}

static void an_old_copy_of_the_log_is_refused(void **state)
{
	char command[512];
	struct rp_storage *s;

	(void)state;
	fill();
	snprintf(command, sizeof(command), "cp %s %s/old", path_of("log.mdb"), directory);
	assert_int_equal(system(command), 0);
	s = open_loaded();
	assert_int_equal(rp_storage_start(s, 1 << 20), 0);
	assert_int_equal(entries_write(s, 5, 23, 1), 0);
	assert_int_equal(truncate(path_of("log.mdb"), 8192), 0);
	assert_int_equal(entries_write(s, 5, 24, 1), -ESTALE);
	rp_storage_close(s);
	strcpy(command, path_of("old"));
	assert_int_equal(rename(command, path_of("log.mdb")), 0);
	assert_null(open_loaded());
	assert_non_null(strstr(error, "has lost its latest writes"));
}

/* The limit leaves some address space for the heap, but too little for the map of the log. */
static void a_lack_of_memory_is_no_damage(void **state)
{
	struct rp_storage *opened, *surveyed;
	struct rlimit before, limit;
	const char *damage;
	char pages[32] = "";
	int fd = open("/proc/self/statm", O_RDONLY), status;

	(void)state;
	fill();
	assert_true(read(fd, pages, sizeof(pages) - 1) > 0);
	close(fd);
	assert_int_equal(getrlimit(RLIMIT_AS, &before), 0);
	limit = before;
	limit.rlim_cur = strtoull(pages, NULL, 10) * (rlim_t)getpagesize() + (128u << 20);
	assert_int_equal(setrlimit(RLIMIT_AS, &limit), 0);
	opened = rp_storage_open(directory, error);
	surveyed = rp_storage_survey(directory, &stored, &damage);
	status = errno;
	assert_int_equal(setrlimit(RLIMIT_AS, &before), 0);

	assert_null(opened);
	assert_non_null(strstr(error, "ulimit -v"));
	assert_null(strstr(error, "damaged"));
	assert_null(surveyed);
	assert_int_equal(status, ENOMEM);
	opened = open_loaded();
	assert_int_equal(stored.count, 18);
	rp_storage_close(opened);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
		TEST(contents_survive_and_the_directory_is_locked),
		TEST(a_missing_file_is_not_a_new_directory),
		TEST(a_damaged_log_gives_an_error_and_no_signal),
		TEST(an_old_copy_of_the_log_is_refused),
		TEST(a_lack_of_memory_is_no_damage),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

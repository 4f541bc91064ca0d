/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the files of durable queues in a real directory. */

#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <linux/magic.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <unistd.h>

#include <cmocka.h>

#include <base/util/log.h>
#include <durable/files/files.h>
#include <durable/format/format.h>

#define OWNER 0x1122334455667788ull
#define DATA_NAME "queues/copies/00000000-0000000000000007-000000000001.log"

static const struct rp_durable_file data_file = {RP_DURABLE_DATA, .uid = 7, .number = 1};
static char directory[64], error[1024];
static struct rp_durable_files *files;
static unsigned file_syncs, file_system_syncs, reports;
static int sync_result, syncfs_result;
static long file_system_type;

/* These three functions replace those of the C library. */
int fdatasync(int fd)
{
	file_syncs++;
	errno = EIO;
	return sync_result;
}

int syncfs(int fd)
{
	file_system_syncs++;
	errno = EIO;
	return sync_result != 0 ? sync_result : syncfs_result;
}

int fstatfs(int fd, struct statfs *fs)
{
	*fs = (struct statfs){.f_type = file_system_type};
	return 0;
}

static void on_recovering(void *ctx, uint64_t bytes)
{
	reports++;
}

static bool reopen(uint32_t shards)
{
	const struct rp_durable_files_config config = {
		".", shards, OWNER, 1u << 20, .recovering = on_recovering};

	rp_durable_files_close(files);
	files = rp_durable_files_open(&config, error, sizeof(error));
	return files != NULL;
}

static int perform(
	enum rp_durable_action action, struct rp_durable_file file, const void *data, size_t bytes)
{
	struct rp_durable_io io = {action, file, 0, (uint8_t *)data, (uint32_t)bytes};

	return rp_durable_files_perform(files, 0, &io, 1);
}

static int sync_all(void)
{
	file_syncs = file_system_syncs = 0;
	return perform(RP_DURABLE_SYNC, data_file, NULL, 0);
}

static void put_file(const char *path, const void *data, size_t bytes)
{
	int fd = open(path, O_WRONLY | O_CREAT, 0600);

	assert_int_equal(write(fd, data, bytes), bytes);
	close(fd);
}

/* Returns the size of a file, or -1. */
static long size_of(const char *path)
{
	struct stat st;

	return stat(path, &st) == 0 ? st.st_size : -1;
}

/* Returns the format of a file that is a single intact head, or else 0. */
static uint32_t format_of(const char *path)
{
	struct log_head head;
	int fd = open(path, O_RDONLY);

	assert_int_equal(read(fd, &head, sizeof(head)), sizeof(head));
	close(fd);
	return size_of(path) == sizeof(head) &&
			       head.crc == rp_queue_hash(&head.format, sizeof(head) - 4)
		       ? head.format
		       : 0;
}

static void put_head(const char *path, uint32_t format)
{
	struct log_head head = {0, format, 1, 1, 0};

	head.crc = rp_queue_hash(&head.format, sizeof(head) - sizeof(head.crc));
	put_file(path, &head, sizeof(head));
}

/* Writes a log of one file with one group. */
static void put_log(uint64_t owner, bool is_damaged)
{
	struct rp_queue_budget budget = {0};
	struct allocator allocator = {.budget = &budget};
	struct memory memory = {.allocator = &allocator};
	struct vector group = {0};
	struct head_file head;

	change_append(&memory, &group, (struct change){.uid = 7, .type = CHANGE_DROP}, 0);
	changes_sign(&group, 0);
	group_commit(&memory, &group, owner, 0);
	head = head_make(1, 1, group.length);
	group.data[0] ^= is_damaged;
	put_file("queues/1-of-1/0-000000000001.log", group.data, group.length);
	put_file("queues/1-of-1/0.range", &head, sizeof(head));
	vector_free(&memory, &group);
	allocator_fini(&allocator);
}

static int prepare(void **state)
{
	strcpy(directory, "/tmp/ringpost-files-XXXXXX");
	assert_non_null(mkdtemp(directory));
	assert_int_equal(chdir(directory), 0);
	sync_result = syncfs_result = 0;
	file_system_type = EXT4_SUPER_MAGIC;
	return !reopen(1);
}

static int remove_entry(const char *path, const struct stat *st, int type, struct FTW *walk)
{
	return remove(path);
}

static int finish(void **state)
{
	rp_durable_files_close(files);
	files = NULL;
	return nftw(directory, remove_entry, 8, FTW_DEPTH | FTW_PHYS);
}

static void write_queues(uint64_t count)
{
	for (uint64_t uid = 1; uid <= count; uid++)
		assert_int_equal(
			perform(RP_DURABLE_WRITE,
				(struct rp_durable_file){RP_DURABLE_DATA, 0, uid, 1}, "x", 1),
			0);
}

static void many_files_share_one_sync(void **state)
{
	write_queues(3);
	assert_int_equal(sync_all(), 0);
	assert_int_equal(file_syncs, 3);
	assert_int_equal(file_system_syncs, 0);
	write_queues(1100);
	assert_int_equal(sync_all(), 0);
	assert_int_equal(file_syncs, 0);
	assert_int_equal(file_system_syncs, 1);
	assert_int_equal(sync_all(), 0);
	assert_int_equal(file_syncs + file_system_syncs, 0);
	assert_true(reports > 0);
}

static void other_file_systems_sync_each_file(void **state)
{
	file_system_type = FUSE_SUPER_MAGIC;
	assert_true(reopen(1));
	file_syncs = file_system_syncs = 0;
	write_queues(100);
	assert_int_equal(perform(RP_DURABLE_SYNC, data_file, NULL, 0), 0);
	assert_int_equal(file_syncs, 100);
	assert_int_equal(file_system_syncs, 0);

	/* The error of a file that has been closed since fails the next sync. */
	sync_result = -1;
	write_queues(9);
	sync_result = 0;
	assert_int_equal(sync_all(), -EIO);
}

static void an_error_of_syncfs_makes_the_own_files_decide(void **state)
{
	syncfs_result = -1;
	write_queues(100);
	assert_int_equal(sync_all(), 0);
	assert_int_equal(file_syncs, 100);
}

static void a_failed_sync_stops_all_writes(void **state)
{
	for (uint64_t count = 1; count <= 100; count *= 100) {
		write_queues(count);
		sync_result = -1;
		assert_int_equal(sync_all(), -EIO);
		sync_result = 0;
		assert_int_equal(perform(RP_DURABLE_WRITE, data_file, "x", 1), -EIO);
		assert_true(reopen(1));
	}
}

static void zeros_are_written_only_ahead_of_the_log(void **state)
{
	static uint8_t log[200 * 1000], group[1000];
	struct rp_durable_io io = {
		RP_DURABLE_WRITE, {RP_DURABLE_LOG, .number = 1}, 0, group, sizeof(group)};

	memset(group, 1, sizeof(group));
	for (; io.offset < sizeof(log); io.offset += sizeof(group))
		assert_int_equal(rp_durable_files_perform(files, 0, &io, 1), 0);
	assert_int_equal(size_of("queues/1-of-1/0-000000000001.log"), sizeof(log));
	assert_int_equal(perform(RP_DURABLE_READ, io.file, log, sizeof(log)), 0);
	assert_null(memchr(log, 0, sizeof(log)));
}

static void a_file_that_is_set_aside_replaces_no_other(void **state)
{
	for (size_t bytes = 1; bytes <= 2; bytes++) {
		assert_int_equal(perform(RP_DURABLE_WRITE, data_file, "xy", bytes), 0);
		assert_int_equal(perform(RP_DURABLE_SET_ASIDE, data_file, NULL, 0), 0);
	}
	assert_true(reopen(2));
	assert_int_equal(size_of(DATA_NAME), -1);
	assert_int_equal(size_of(DATA_NAME ".damaged"), 1);
	assert_int_equal(size_of(DATA_NAME ".2.damaged"), 2);
}

static void a_rewrite_keeps_damaged_and_unknown_files(void **state)
{
	put_log(OWNER, true);
	put_file("queues/1-of-1/notes", "x", 1);
	assert_true(reopen(2));
	assert_int_equal(size_of("queues/1-of-1/0-000000000001.log"), -1);
	assert_true(size_of("queues/1-of-1/0-000000000001.log.damaged") > 0);
	assert_int_equal(size_of("queues/1-of-1/notes"), 1);
	assert_int_equal(size_of("queues/2-of-2/0.range"), sizeof(struct head_file));
}

static void a_rewrite_keeps_foreign_files(void **state)
{
	put_log(OWNER + 1, false);
	assert_true(reopen(2));
	assert_true(size_of("queues/1-of-1/0-000000000001.log.damaged") > 0);
}

static void a_rewrite_removes_an_intact_generation(void **state)
{
	put_log(OWNER, false);
	assert_true(reopen(2));
	assert_int_equal(size_of("queues/1-of-1"), -1);
	assert_int_equal(
		format_of("queues/2-of-2/1.head"), version_make(RP_CLUSTER_VERSION_FIRST).format);
}

static void the_first_write_records_the_format(void **state)
{
	const struct rp_durable_file head_id = {RP_DURABLE_HEAD};
	const struct head_file head = head_make(1, 2, 0);

	assert_true(reopen(1));
	assert_int_equal(perform(RP_DURABLE_WRITE, head_id, &head, sizeof(head)), 0);
	assert_int_equal(format_of("queues/1-of-1/0.head"), 0x34515052);
	assert_true(reopen(1));
}

static void a_later_format_is_refused(void **state)
{
	const uint32_t later = version_make(RP_CLUSTER_VERSION_MAX + 1).format;

	put_head("queues/1-of-1/0.head", later);
	for (uint32_t shards = 1; shards <= 2; shards++) {
		assert_false(reopen(shards));
		assert_int_equal(errno, EPROTO);
		assert_non_null(strstr(error, "format of another version"));
		assert_int_equal(format_of("queues/1-of-1/0.head"), later);
	}
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, prepare, finish)
	const struct CMUnitTest tests[] = {
		TEST(many_files_share_one_sync),
		TEST(other_file_systems_sync_each_file),
		TEST(an_error_of_syncfs_makes_the_own_files_decide),
		TEST(a_failed_sync_stops_all_writes),
		TEST(zeros_are_written_only_ahead_of_the_log),
		TEST(a_file_that_is_set_aside_replaces_no_other),
		TEST(a_rewrite_keeps_damaged_and_unknown_files),
		TEST(a_rewrite_keeps_foreign_files),
		TEST(a_rewrite_removes_an_intact_generation),
		TEST(the_first_write_records_the_format),
		TEST(a_later_format_is_refused),
	};

	rp_log_set_level(RP_LOG_CRIT);
	return cmocka_run_group_tests(tests, NULL, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Keeps the Raft log in LMDB. The key of an entry is its index, and the key 0 holds the state.
 *
 * LMDB has no checksums. If its newest header is damaged, LMDB silently uses the previous one, and
 * so forgets a write. The lock file therefore records the last transaction after each commit.
 */

#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include <base/util/alloc.h>

#include "storage_priv.h"

#define MAP_BYTES_MIN (256ull << 20)
/* LMDB reports a short write as EIO. Less free space than this explains such a write. */
#define NEARLY_FULL_BYTES (1u << 20)
/* A damaged tree can have a cycle. The limit is CPU time, so that a slow disk passes. */
#define VERIFY_CPU_S 120
/* LMDB's own table of free pages. */
#define FREE_DBI 0
/* The space for the tree pages that LMDB copies in each write, apart from the entries. */
#define TREE_BYTES (32 << 10)

uint64_t rp_storage_free_bytes(const struct rp_storage *s)
{
	struct statvfs v;

	return fstatvfs(s->directory_fd, &v) == 0 ? (uint64_t)v.f_bavail * v.f_frsize : UINT64_MAX;
}

static off_t file_bytes(const struct rp_storage *s)
{
	struct stat st;

	return fstatat(s->directory_fd, STORAGE_LOG, &st, 0) == 0 ? st.st_size : 0;
}

static int env_open(struct rp_storage *s, unsigned flags)
{
	char path[PATH_MAX];
	MDB_txn *txn;
	int status = mdb_env_create(&s->env);

	snprintf(path, sizeof(path), "%s/" STORAGE_LOG, s->path);
	if (status == 0)
		status = mdb_env_set_mapsize(s->env, MAP_BYTES_MIN);
	if (status == 0)
		status = mdb_env_open(s->env, path, flags | MDB_NOSUBDIR | MDB_NOLOCK, 0600);
	if (status == 0)
		status = mdb_txn_begin(s->env, NULL, MDB_RDONLY, &txn);
	if (status != 0)
		return status;
	status = mdb_dbi_open(txn, NULL, 0, &s->dbi);
	mdb_txn_abort(txn);
	s->log_bytes = file_bytes(s);
	return status;
}

int storage_log_open(struct rp_storage *s)
{
	int status = env_open(s, s->is_read_only ? MDB_RDONLY : 0);

	return status != 0 || s->has_identity ? status : mdb_env_sync(s->env, 1);
}

/* ---- reading ---- */

int storage_log_load(struct rp_storage *s, struct rp_raft_stored *out)
{
	struct rp_bytebuf list = {0};
	MDB_cursor *cursor;
	MDB_val key, value;
	uint64_t index, previous = 0;
	int status = mdb_txn_begin(s->env, NULL, MDB_RDONLY, &s->reading);

	*out = (struct rp_raft_stored){0};
	if (status != 0 || (status = mdb_cursor_open(s->reading, s->dbi, &cursor)) != 0)
		return status;
	while ((status = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == 0) {
		struct rp_span record = {value.mv_data, value.mv_size};
		struct rp_reader r = rp_reader_of(key.mv_data, key.mv_size);

		index = rp_read_be64(&r);
		if (key.mv_size != sizeof(index) || (index == 0) != (out->state.data == NULL) ||
			(previous != 0 && index != previous + 1))
			break;
		if (index == 0)
			out->state = record;
		else
			rp_bytebuf_append(&list, &record, sizeof(record));
		previous = index;
	}
	mdb_cursor_close(cursor);
	out->entries = s->entries = (struct rp_span *)list.data;
	out->count = list.length / sizeof(struct rp_span);
	return status == MDB_NOTFOUND ? 0 : status == 0 ? MDB_CORRUPTED : status;
}

void storage_unload(struct rp_storage *s)
{
	if (s->reading)
		mdb_txn_abort(s->reading);
	s->reading = NULL;
	free(s->entries);
	s->entries = NULL;
	rp_bytebuf_free(&s->snapshot);
}

/* ---- verifying ---- */

bool storage_log_is_damage(int status)
{
	/* A positive status is an errno value. Another version of LMDB may read the file well. */
	return status < 0 && status != MDB_VERSION_MISMATCH;
}

/* The pipe on which the child reports the status of examine(). */
static int verdict_fd;

/* Reads every page of a record, so that a truncated file faults here and not in the daemon. */
static void touch(struct rp_span record)
{
	const volatile uint8_t *bytes = record.data;

	for (size_t i = 0; i < record.length; i += 512)
		(void)bytes[i];
	if (record.length > 0)
		(void)bytes[record.length - 1];
}

/* Checks that the lists of free pages name only pages of the file, and none of them twice. */
static int free_pages_check(struct rp_storage *s, size_t last_page)
{
	uint8_t *seen = calloc(last_page + 1, 1);
	MDB_cursor *cursor;
	MDB_val key, value;
	int status = seen ? mdb_cursor_open(s->reading, FREE_DBI, &cursor) : ENOMEM;

	while (status == 0 && (status = mdb_cursor_get(cursor, &key, &value, MDB_NEXT)) == 0) {
		struct rp_reader r = rp_reader_of(value.mv_data, value.mv_size);

		for (uint64_t count = rp_read_le64(&r); count > 0 && status == 0; count--) {
			uint64_t page = rp_read_le64(&r);

			if (page < 2 || page > last_page || seen[page]++)
				status = MDB_CORRUPTED;
		}
	}
	free(seen);
	return status == MDB_NOTFOUND ? 0 : status;
}

/* Returns an LMDB status, or STORAGE_LOG_ROLLED_BACK. */
static int examine(struct rp_storage *s)
{
	struct rp_raft_stored stored;
	uint64_t recorded[2];
	MDB_envinfo info;
	int status = env_open(s, MDB_RDONLY);

	if (status == 0)
		status = mdb_env_info(s->env, &info);
	if (status == 0)
		status = storage_log_load(s, &stored);
	if (status != 0)
		return status;
	/*
	 * The file may end before the last page only by pages that were freed without being used.
	 */
	if (info.me_last_pgno > (uint64_t)s->log_bytes / 512 + 65536 ||
		(info.me_last_txnid > 0) != (stored.state.data != NULL))
		return MDB_CORRUPTED;
	status = free_pages_check(s, info.me_last_pgno);
	if (status != 0)
		return status;
	touch(stored.state);
	for (size_t i = 0; i < stored.count; i++)
		touch(stored.entries[i]);
	if (pread(s->lock_fd, recorded, sizeof(recorded), 0) == sizeof(recorded) &&
		recorded[0] == ~recorded[1] && recorded[0] > info.me_last_txnid)
		return STORAGE_LOG_ROLLED_BACK;
	return 0;
}

static void exit_with_verdict(int status)
{
	_exit(write(verdict_fd, &status, sizeof(status)) != sizeof(status));
}

static void on_fault(int signal)
{
	exit_with_verdict(signal == SIGVTALRM ? ETIME : MDB_CORRUPTED);
}

static void examine_in_child(struct rp_storage *s, int pipe_fd)
{
	static const int faults[] = {SIGBUS, SIGSEGV, SIGABRT, SIGFPE, SIGVTALRM};
	sigset_t none;

	verdict_fd = pipe_fd;
	for (size_t i = 0; i < RP_ARRAY_SIZE(faults); i++)
		signal(faults[i], on_fault);
	sigemptyset(&none);
	sigprocmask(SIG_SETMASK, &none, NULL);
	close(STDERR_FILENO);
	setitimer(ITIMER_VIRTUAL, &(struct itimerval){.it_value.tv_sec = VERIFY_CPU_S}, NULL);
	exit_with_verdict(examine(s));
}

int storage_log_verify(struct rp_storage *s)
{
	/* A child that reports nothing has been killed, as by the kernel for a lack of memory. */
	int status = ECANCELED;
	struct stat st;
	int ends[2];
	pid_t child;

	if (fstatat(s->directory_fd, STORAGE_LOG, &st, 0) != 0)
		return errno == ENOENT ? STORAGE_LOG_MISSING : errno;
	if (st.st_size == 0)
		return STORAGE_LOG_MISSING;
	if (pipe2(ends, O_CLOEXEC) != 0)
		return 0;
	child = fork();
	if (child == 0)
		examine_in_child(s, ends[1]);
	close(ends[1]);
	while (read(ends[0], &status, sizeof(status)) < 0 && errno == EINTR)
		;
	close(ends[0]);
	/* Without a child, only the checksums of the records protect the member. */
	if (child < 0)
		return 0;
	waitpid(child, NULL, 0);
	return status;
}

/* ---- the headroom ---- */

/*
 * Allocates the file's blocks up to `end`, without changing its size. Returns false only for a lack
 * of space, so the log does without a headroom if the file system cannot reserve one.
 */
static bool allocate_up_to(struct rp_storage *s, off_t end)
{
	int fd = -1;

	mdb_env_get_fd(s->env, &fd);
	if (fallocate(fd, FALLOC_FL_KEEP_SIZE, s->log_bytes, end - s->log_bytes) != 0 &&
		(errno == ENOSPC || errno == EDQUOT))
		return false;
	s->allocated_bytes = end;
	return true;
}

void storage_log_reserve(struct rp_storage *s, uint64_t headroom_bytes)
{
	struct stat st = {0};

	s->headroom_bytes = (off_t)headroom_bytes;
	if (!allocate_up_to(s, s->log_bytes + s->headroom_bytes)) {
		fstatat(s->directory_fd, STORAGE_LOG, &st, 0);
		s->allocated_bytes = RP_MAX(s->log_bytes, st.st_blocks * S_BLKSIZE);
	}
	s->usable_bytes = (s->log_bytes + s->allocated_bytes) / 2;
}

/* Returns false if a write could only grow the log into the space of the next start. */
static bool make_space(struct rp_storage *s, const struct rp_raft_write *w)
{
	off_t kept_bytes = s->allocated_bytes - s->usable_bytes;
	off_t end = s->log_bytes + TREE_BYTES;

	for (uint32_t i = 0; i < w->count; i++)
		end += w->entries[i]->length;
	if (end <= s->usable_bytes)
		return true;
	if (allocate_up_to(s, end + s->headroom_bytes)) {
		s->usable_bytes = end + s->headroom_bytes / 2;
		return true;
	}
	/* A disk that is almost full may still have the space for this one write. */
	if (!allocate_up_to(s, end + kept_bytes))
		return false;
	s->usable_bytes = end;
	return true;
}

/* ---- writing ---- */

/* Deletes the entries from `from` up to, but not including, `end`. */
static int entries_delete(MDB_cursor *cursor, uint64_t from, uint64_t end)
{
	for (;;) {
		uint64_t index = htobe64(from);
		MDB_val key = {sizeof(index), &index}, value;
		int status = mdb_cursor_get(cursor, &key, &value, MDB_SET_RANGE);

		if (status != 0)
			return status == MDB_NOTFOUND ? 0 : status;
		memcpy(&index, key.mv_data, sizeof(index));
		if (be64toh(index) >= end)
			return 0;
		if ((status = mdb_cursor_del(cursor, 0)) != 0)
			return status;
	}
}

static int record_put(MDB_cursor *cursor, uint64_t index, const void *data, size_t length)
{
	uint64_t key = htobe64(index);

	return mdb_cursor_put(cursor, &(MDB_val){sizeof(key), &key},
		&(MDB_val){length, (void *)data}, index == 0 ? 0 : MDB_APPEND);
}

static int commit(struct rp_storage *s, const struct rp_raft_write *w, uint64_t *id)
{
	MDB_cursor *cursor;
	MDB_txn *txn;
	int status = mdb_txn_begin(s->env, NULL, 0, &txn);

	if (status != 0)
		return status;
	*id = mdb_txn_id(txn);
	status = mdb_cursor_open(txn, s->dbi, &cursor);
	if (status == 0)
		status = record_put(cursor, 0, w->state.data, w->state.length);
	if (status == 0)
		status = entries_delete(cursor, 1, w->first);
	if (status == 0)
		status = entries_delete(cursor, w->from, UINT64_MAX);
	for (uint32_t i = 0; status == 0 && i < w->count; i++)
		status = record_put(
			cursor, w->from + i, w->entries[i]->record, w->entries[i]->length);
	if (status == 0)
		return mdb_txn_commit(txn);
	mdb_txn_abort(txn);
	return status;
}

int storage_log_write(struct rp_storage *s, const void *request, uint64_t *bytes)
{
	MDB_envinfo info;
	uint64_t id = 0;
	int status;

	/* LMDB would fault on a file that has been truncated, and not notice a deleted one. */
	if (file_bytes(s) < s->log_bytes)
		return -ESTALE;
	*bytes = (uint64_t)s->log_bytes;
	if (!make_space(s, request))
		return -ENOSPC;
	while ((status = commit(s, request, &id)) == MDB_MAP_FULL) {
		mdb_env_info(s->env, &info);
		if ((status = mdb_env_set_mapsize(s->env, 2 * info.me_mapsize)) != 0)
			break;
	}
	s->log_bytes = RP_MAX(s->log_bytes, file_bytes(s));
	*bytes = (uint64_t)s->log_bytes;
	if (status == EDQUOT || status == EFBIG ||
		(status == EIO && rp_storage_free_bytes(s) < NEARLY_FULL_BYTES))
		return -ENOSPC;
	if (status != 0)
		return status > 0 ? -status : -EUCLEAN;
	/* The record is only a lower bound, so this write may fail or be lost. */
	(void)!pwrite(s->lock_fd, (uint64_t[]){id, ~id}, 2 * sizeof(id), 0);
	return 0;
}

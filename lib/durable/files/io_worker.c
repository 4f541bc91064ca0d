/* SPDX-License-Identifier: Apache-2.0 */

/* Performs the batches of the start and of the I/O threads. See io_worker.h. */

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

#include <base/util/arena.h>
#include <base/util/log.h>
#include <durable/files/failure.h>
#include <durable/files/files_priv.h>
#include <durable/files/version.h>

#define RETRY_US 100000
#define LOG_INTERVAL_NS (60 * RP_NS_PER_S)
/* After so many groups in a row below this size, the log is filled with zeros in advance. */
#define SMALL_GROUPS 32
#define SMALL_GROUP_BYTES (32u << 10)
#define ZEROED_BYTES (256u << 10)
/* The most writes that share a system call. */
#define PARTS_MAX 256

static unsigned directory_of(const struct rp_durable_file *file)
{
	return file->kind == RP_DURABLE_HEAD || file->kind == RP_DURABLE_LOG ? LOGS : QUEUES;
}

static bool is_same_file(const struct rp_durable_file *a, const struct rp_durable_file *b)
{
	if (a->kind != b->kind || a->number != b->number)
		return false;
	return a->uid == b->uid && a->hash == b->hash;
}

/* ---- Operations ---- */

static int worker_open(struct worker *w, const struct rp_durable_file *file, int flags)
{
	char name[NAME_BYTES];

	return fs_open(&w->files->directories[directory_of(file)],
		name_of_file(name, w->shard, *file), flags);
}

/* Makes the kernel forget the pages of an uncached read. */
static void drop_cache(int fd, const struct rp_durable_io *io)
{
	uint64_t page_bytes = (uint64_t)getpagesize();
	uint64_t before = io->offset % page_bytes;

	/* The kernel drops only the pages that lie entirely in the range. */
	if (io->action == RP_DURABLE_READ_UNCACHED)
		posix_fadvise(fd, (off_t)(io->offset - before),
			(off_t)(before + io->bytes + page_bytes - 1), POSIX_FADV_DONTNEED);
}

/*
 * Performs a read, and sets `io->read_bytes`. A missing file counts as empty, and damage makes the
 * read short, so neither is an error.
 */
static int do_read(struct worker *w, struct rp_durable_io *io)
{
	struct open_file *reading = &w->reading;
	int64_t bytes;

	io->read_bytes = 0;
	/* The reads of a batch are mostly from one file, which stays open between them. */
	if (reading->fd < 0 || !is_same_file(&reading->file, &io->file)) {
		fs_close(&reading->fd);
		reading->file = io->file;
		reading->fd = worker_open(w, &io->file, O_RDONLY);
	}
	if (reading->fd < 0)
		return reading->fd == -ENOENT ? 0 : reading->fd;
	/* An uncached read neither uses the kernel's pages nor displaces others with its own. */
	drop_cache(reading->fd, io);
	bytes = fs_read(reading->fd, io->data, io->bytes, io->offset);
	drop_cache(reading->fd, io);
	if (bytes < 0)
		return (int)bytes;
	io->read_bytes = (uint32_t)bytes;
	return 0;
}

/* Returns the entry of a file that a worker has open for writing, or NULL. */
static struct open_file *find_written(struct worker *w, const struct rp_durable_file *file)
{
	for (uint32_t i = 0; i < w->written_count; i++) {
		if (is_same_file(&w->written[i].file, file))
			return &w->written[i];
	}
	return NULL;
}

/* Closes a written file, and gives its place in the array to the last file. */
static void close_written(struct worker *w, struct open_file *written)
{
	close(written->fd);
	w->written_count--;
	*written = w->written[w->written_count];
}

/* Closes a file if the worker has it open for writing, and gives up its unsynced data. */
static void forget_written(struct worker *w, const struct rp_durable_file *file)
{
	struct open_file *written = find_written(w, file);

	if (written)
		close_written(w, written);
}

/*
 * Keeps the first error of a sync. The next RP_DURABLE_SYNC then fails: a failed sync is never
 * repeated, because the kernel may have dropped the data.
 */
static void note_sync(struct worker *w, int result)
{
	if (result != 0 && w->sync_error == 0)
		w->sync_error = -errno;
}

/* Closes one written file to make a place for another. The file is synced now, or by syncfs(). */
static void evict_written(struct worker *w)
{
	struct open_file *written = &w->written[0];

	if (written->is_dirty && w->sync_fd < 0) {
		note_sync(w, fdatasync(written->fd));
	} else if (written->is_dirty) {
		w->closed = rp_array_grow(w->closed, &w->closed_capacity,
			(uint64_t)w->closed_count + 1, sizeof(w->closed[0]));
		w->closed[w->closed_count] = written->file;
		w->closed_count++;
	}
	close_written(w, written);
}

/*
 * Returns the descriptor for a write, or -errno, and creates the file if necessary. The worker
 * keeps the descriptor, and notes what its next sync must cover.
 */
static int open_for_write(struct worker *w, const struct rp_durable_file *file)
{
	struct open_file *written = find_written(w, file);
	int fd;

	if (written) {
		written->is_dirty = true;
		return written->fd;
	}
	if (w->written_count == OPEN_FILES_MAX)
		evict_written(w);
	/* Only a new name needs a sync of its directory. */
	fd = worker_open(w, file, O_WRONLY);
	if (fd == -ENOENT) {
		fd = worker_open(w, file, O_WRONLY | O_CREAT);
		w->has_new_name[directory_of(file)] = true;
	}
	if (fd < 0)
		return fd;
	w->written[w->written_count] =
		(struct open_file){.file = *file, .fd = fd, .is_dirty = true};
	w->written_count++;
	return fd;
}

/*
 * Writes zeros after a write to the log, if the latest groups have all been small. The first write
 * to a reserved block changes the file's metadata, which doubles the time of a small sync. Zeros
 * ahead of the groups let many syncs share that change. Errors are left to the sync.
 */
static void zero_ahead(struct worker *w, int fd, uint64_t begin, uint64_t end)
{
	/* A new file has no zeros yet. */
	if (begin == 0)
		w->zeroed_end = 0;
	/* A group may take several writes. do_sync() resets its size. */
	w->group_bytes += end - begin;
	w->small_groups = w->group_bytes < SMALL_GROUP_BYTES ? w->small_groups + 1 : 0;
	/* With large groups, the zeros would cost more than they save. */
	if (w->small_groups < SMALL_GROUPS)
		return;
	/* Earlier zeros still cover this write, or the file is full. */
	if (end <= w->zeroed_end || end >= w->files->file_bytes)
		return;
	w->zeroed_end = RP_MIN(end + ZEROED_BYTES, w->files->file_bytes);
	fs_write_zeros(fd, w->zeroed_end - end, end);
}

/* Creates a file of the write-ahead log with all its space, or takes a spare on a full disk. */
static int start_log_file(struct worker *w, const struct rp_durable_file *file)
{
	struct reserve *reserve = &w->files->reserve;
	char name[NAME_BYTES];
	int fd, rc;

	reserve_on_use(reserve);
	fd = open_for_write(w, file);
	rc = fd < 0 ? fd : fs_allocate(fd, reserve->log_file_bytes);
	if (fs_is_no_space(rc)) {
		forget_written(w, file);
		reserve_on_no_space(reserve);
		/* Without a spare, each write has to find its own space. */
		reserve_take_spare(reserve, w->shard, name_of_file(name, w->shard, *file));
		w->has_new_name[LOGS] = true;
	} else if (rc != 0) {
		return rc;
	}
	w->started_log = file->number;
	return 0;
}

/* Returns how many operations from `io` on can share a system call, which is at least one. */
static uint32_t count_adjacent(const struct rp_durable_io *io, const struct rp_durable_io *end)
{
	uint32_t count = 1;

	for (; io + 1 < end && count < PARTS_MAX; io++, count++) {
		if (io[0].action != RP_DURABLE_WRITE || io[1].action != RP_DURABLE_WRITE)
			break;
		if (!is_same_file(&io[0].file, &io[1].file) || io[0].version != io[1].version)
			break;
		if (io[0].offset + io[0].bytes != io[1].offset)
			break;
	}
	return count;
}

/* Writes adjacent parts. The kernel fills its pages far more cheaply from one large call. */
static int write_parts(int fd, const struct rp_durable_io *io, uint32_t count)
{
	const uint64_t bytes = io[count - 1].offset + io[count - 1].bytes - io->offset;
	struct iovec parts[PARTS_MAX];
	int rc = 0;

	for (uint32_t i = 0; i < count; i++)
		parts[i] = (struct iovec){io[i].data, io[i].bytes};
	if (count > 1) {
		ssize_t written = pwritev(fd, parts, (int)count, (off_t)io->offset);

		if (written == (ssize_t)bytes)
			return 0;
		if (written < 0 && errno != EINTR)
			return -errno;
	}
	/* After a short write, single writes complete the rest or find the error. */
	for (uint32_t i = 0; rc == 0 && i < count; i++)
		rc = fs_write(fd, (struct rp_span){io[i].data, io[i].bytes}, io[i].offset);
	return rc;
}

/*
 * Performs `count` adjacent writes, without a sync. The first write of each version to a shard's
 * log is preceded by the file that names the version, so that an older release refuses the log.
 */
static int do_write(struct worker *w, const struct rp_durable_io *io, uint32_t count)
{
	struct shard *shard = &w->files->shards[w->shard];
	uint8_t version = RP_MAX(io->version, (uint8_t)RP_CLUSTER_VERSION_FIRST);
	bool is_log = io->file.kind == RP_DURABLE_LOG;
	int fd, rc;

	if (directory_of(&io->file) == LOGS && shard->version < version) {
		rc = version_store(&w->files->directories[LOGS], w->shard, version);
		if (rc != 0)
			return rc;
		shard->version = version;
	}
	if (is_log && io->offset == 0 && w->started_log != io->file.number) {
		rc = start_log_file(w, &io->file);
		if (rc != 0)
			return rc;
	}
	fd = open_for_write(w, &io->file);
	if (fd < 0)
		return fd;
	rc = write_parts(fd, io, count);
	if (rc == 0 && is_log)
		zero_ahead(w, fd, io->offset, io[count - 1].offset + io[count - 1].bytes);
	return rc;
}

/* Syncs a file that has been closed. A new descriptor gets the errors that nobody has seen yet. */
static void sync_closed(struct worker *w, const struct rp_durable_file *file)
{
	int fd = worker_open(w, file, O_WRONLY);

	if (fd >= 0)
		note_sync(w, fdatasync(fd));
	else if (fd != -ENOENT)
		w->sync_error = fd;
	fs_close(&fd);
}

/* Syncs the files and the names that a worker has written, until worker.sync_error is set. */
static void sync_written(struct worker *w)
{
	/* An error of syncfs() may be that of another program's file, so our own files decide. */
	if (w->closed_count > 0 && syncfs(w->sync_fd) == 0)
		return;
	for (uint32_t i = 0; w->sync_error == 0 && i < w->closed_count; i++)
		sync_closed(w, &w->closed[i]);
	for (uint32_t i = 0; w->sync_error == 0 && i < w->written_count; i++) {
		if (w->written[i].is_dirty)
			note_sync(w, fdatasync(w->written[i].fd));
	}
	for (unsigned i = 0; w->sync_error == 0 && i < DIRECTORY_COUNT; i++) {
		if (w->has_new_name[i])
			note_sync(w, fsync(w->files->directories[i].fd));
	}
}

/* Returns the number of the log file that a worker goes on writing, or 0. */
static uint64_t present_log_file(const struct worker *w)
{
	uint64_t number = 0;

	if (w->role != RP_DURABLE_LOG_WRITER)
		return 0;
	for (uint32_t i = 0; i < w->written_count; i++) {
		if (w->written[i].file.kind == RP_DURABLE_LOG)
			number = RP_MAX(number, w->written[i].file.number);
	}
	return number;
}

/*
 * Makes the worker's writes since its last sync durable, and closes the files that are finished.
 * Any failure is -EIO, so that no caller takes it for a transient one.
 */
static int do_sync(struct worker *w)
{
	uint64_t present_log = present_log_file(w);

	sync_written(w);
	w->closed_count = 0;
	memset(w->has_new_name, 0, sizeof(w->has_new_name));
	w->group_bytes = 0;
	/*
	 * Only the present log file stays open, because a descriptor keeps a deleted file's space.
	 */
	for (uint32_t i = w->written_count; i > 0; i--) {
		struct open_file *written = &w->written[i - 1];

		if (written->file.kind == RP_DURABLE_LOG && written->file.number == present_log)
			written->is_dirty = false;
		else
			close_written(w, written);
	}
	return w->sync_error == 0 ? 0 : -EIO;
}

/* Deletes a file or sets it aside. A file that cannot be deleted only wastes space. */
static int do_remove(struct worker *w, const struct rp_durable_io *io)
{
	const struct directory *dir = &w->files->directories[directory_of(&io->file)];
	char name[NAME_BYTES];

	/* An open descriptor would keep the space of a deleted file. */
	forget_written(w, &io->file);
	fs_close(&w->reading.fd);
	name_of_file(name, w->shard, io->file);
	if (io->action == RP_DURABLE_SET_ASIDE) {
		w->has_new_name[directory_of(&io->file)] = true;
		return fs_set_aside(dir, name, /* keep_name= */ false);
	}
	if (io->file.kind == RP_DURABLE_LOG)
		reserve_recycle(&w->files->reserve, w->shard, name);
	if (unlinkat(dir->fd, name, 0) != 0 && errno != ENOENT)
		RP_LOG(RP_LOG_QUEUE, RP_LOG_ERROR,
			"cannot delete %s/%s: %s; check the disk and the permissions of data_dir",
			dir->path, name, strerror(errno));
	return 0;
}

static bool is_read(const struct rp_durable_io *io)
{
	return io->action == RP_DURABLE_READ || io->action == RP_DURABLE_READ_UNCACHED;
}

/* Performs an operation, or `count` adjacent writes. */
static int do_io(struct worker *w, struct rp_durable_io *io, uint32_t count)
{
	if (is_read(io))
		return do_read(w, io);
	if (io->action == RP_DURABLE_WRITE)
		return do_write(w, io, count);
	if (io->action == RP_DURABLE_SYNC)
		return do_sync(w);
	return do_remove(w, io);
}

int worker_read(void *ctx, struct rp_durable_io *batch, uint32_t count)
{
	for (struct rp_durable_io *io = batch; io < batch + count; io++) {
		int rc = is_read(io) ? do_read(ctx, io) : 0;

		if (rc != 0 && !fs_is_damage(rc))
			return rc;
	}
	return 0;
}

int rp_durable_files_perform(
	struct rp_durable_files *f, uint32_t shard, struct rp_durable_io *batch, uint32_t count)
{
	struct shard *s = &f->shards[shard];
	struct worker *w = &s->workers[RP_DURABLE_QUEUE_WRITER];

	/* A file that cannot be opened is not damaged, so even a read's error ends the start. */
	for (struct rp_durable_io *io = batch; io < batch + count; io++) {
		io->read_bytes = 0;
		/* A start that has filled the disk still deletes what it has written. */
		if (fs_is_no_space(s->start_error) && io->action == RP_DURABLE_REMOVE)
			do_remove(w, io);
		/*
		 * The first error is kept for rp_durable_files_recover(), and ends all other I/O.
		 */
		if (s->start_error != 0)
			continue;
		s->start_error = do_io(w, io, /* count= */ 1);
		if (fs_is_no_space(s->start_error)) {
			reserve_on_no_space(&f->reserve);
			s->start_error = do_io(w, io, /* count= */ 1);
		}
		report_progress(f, is_read(io) ? io->read_bytes : io->bytes);
	}
	fs_close(&w->reading.fd);
	return s->start_error;
}

/* ---- The batches of the I/O threads ---- */

/* Returns true for the errors of a write that can pass without a repair. */
static bool is_transient(int rc)
{
	if (fs_is_no_space(rc))
		return true;
	/* btrfs can return EAGAIN at a quota, even for a blocking descriptor. */
	return rc == -EMFILE || rc == -ENFILE || rc == -ENOMEM || rc == -EAGAIN;
}

/*
 * Performs an operation other than a read, and repeats it after a transient error until the
 * node stops.
 */
static int do_io_patiently(struct worker *w, struct rp_durable_io *io, uint32_t count)
{
	struct rp_durable_files *f = w->files;
	int rc = do_io(w, io, count);

	if (!is_transient(rc))
		return rc;
	f->reserve.waiting_writes++;
	while (is_transient(rc)) {
		if (fs_is_no_space(rc)) {
			reserve_on_no_space(&f->reserve);
			f->config.no_space(f->config.ctx, w->shard);
		}
		usleep(RETRY_US);
		if (atomic_load(&f->is_stopping))
			break;
		rc = do_io(w, io, count);
	}
	f->reserve.waiting_writes--;
	return rc;
}

/*
 * Performs a read on an I/O thread. A failure other than damage sets `io->is_unavailable`, and is
 * logged at most once a minute. The shard repeats such a read, so that the other files need not
 * wait.
 */
static void run_read(struct worker *w, struct rp_durable_io *io)
{
	char name[NAME_BYTES];
	int rc = do_read(w, io);

	io->is_unavailable = rc != 0 && !fs_is_damage(rc);
	if (!io->is_unavailable || fs_clock_ns() < w->log_ns)
		return;
	w->log_ns = fs_clock_ns() + LOG_INTERVAL_NS;
	RP_LOG(RP_LOG_QUEUE, RP_LOG_ERROR,
		"cannot read %s/%s: %s; the node keeps the file's messages and tries again; check "
		"the disk, the permissions of data_dir and the limit on open files",
		w->files->directories[directory_of(&io->file)].path,
		name_of_file(name, w->shard, io->file), strerror(-rc));
}

/*
 * Performs the operations of a batch in order. Returns false at the first operation other than a
 * read that fails for good, and skips the rest.
 */
static bool run_batch(struct worker *w, struct rp_durable_io *batch, uint32_t count)
{
	uint32_t adjacent;

	for (struct rp_durable_io *io = batch; io < batch + count; io += adjacent) {
		int rc;

		adjacent = count_adjacent(io, batch + count);
		if (is_read(io)) {
			run_read(w, io);
			continue;
		}
		rc = do_io_patiently(w, io, adjacent);
		if (rc == 0)
			continue;
		/* A stop interrupts the retries, so the error need not be a fault of the disk. */
		if (atomic_load(&w->files->is_stopping))
			return false;
		if (w->sync_error != 0)
			rc = w->sync_error;
		failure_note(w->files, rc);
		RP_LOG(RP_LOG_QUEUE, RP_LOG_ERROR,
			"cannot write the message log of shard %u in %s: %s; the shard serves no queue "
			"on disk until the node has restarted; check the disk",
			w->shard, w->files->root.path, strerror(-rc));
		return false;
	}
	return true;
}

/* Notes the duration of a write to the log for rp_durable_files_longest_write_ns(). */
static void end_timed_write(struct shard *s)
{
	uint64_t began_ns = atomic_exchange(&s->write_began_ns, 0);
	uint64_t took_ns = fs_clock_ns() - began_ns;

	if (took_ns > atomic_load(&s->write_longest_ns))
		atomic_store(&s->write_longest_ns, took_ns);
}

bool rp_durable_files_run(struct rp_durable_files *f, uint32_t shard, enum rp_durable_worker worker,
	struct rp_durable_io *batch, uint32_t count)
{
	struct shard *s = &f->shards[shard];
	struct worker *w = &s->workers[worker];
	bool is_timed = worker == RP_DURABLE_LOG_WRITER;
	bool ok;

	if (is_timed)
		atomic_store(&s->write_began_ns, fs_clock_ns());
	ok = run_batch(w, batch, count);
	fs_close(&w->reading.fd);
	if (is_timed)
		end_timed_write(s);
	return ok;
}

void rp_durable_files_interrupt(struct rp_durable_files *f)
{
	atomic_store(&f->is_stopping, true);
}

void worker_init(
	struct worker *w, struct rp_durable_files *f, uint32_t shard, enum rp_durable_worker role)
{
	*w = (struct worker){
		.files = f, .shard = shard, .role = role, .reading.fd = -1, .sync_fd = -1};
}

int worker_allow_syncfs(struct worker *w)
{
	const struct directory *dir = &w->files->directories[QUEUES];

	if (!fs_has_working_syncfs(dir->fd))
		return 0;
	w->sync_fd = fs_open(dir, ".", O_RDONLY);
	return RP_MIN(w->sync_fd, 0);
}

void worker_close(struct worker *w)
{
	while (w->written_count > 0)
		close_written(w, &w->written[0]);
	fs_close(&w->sync_fd);
	free(w->closed);
}

uint64_t rp_durable_files_longest_write_ns(struct rp_durable_files *f)
{
	uint64_t now_ns = fs_clock_ns(), longest_ns = 0;

	for (struct shard *s = f->shards; s < f->shards + f->config.shards; s++) {
		uint64_t began_ns = atomic_load(&s->write_began_ns);
		uint64_t took_ns = atomic_exchange(&s->write_longest_ns, 0);

		longest_ns = RP_MAX(longest_ns, took_ns);
		/* A write is still open, and may be stuck. */
		if (began_ns != 0 && began_ns < now_ns)
			longest_ns = RP_MAX(longest_ns, now_ns - began_ns);
	}
	return longest_ns;
}

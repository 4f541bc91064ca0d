/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The files of the message logs, in DATA_DIR/queues/GENERATION-of-SHARDS:
 *
 *   SHARD-NUMBER.log  the changes (durable/format.h)
 *   SHARD.head        the range of those files, and how much has been synced
 *   ballast           space that is released when another program has filled the disk
 *
 * A start with another number of shards rewrites the logs as the next generation.
 */

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/control/durable_priv.h>

#define NAME_BYTES 64
#define BALLAST "ballast"
#define UNFINISHED "unfinished"
#define RETRY_US 100000
#define FILE_BYTES_MAX (16u << 20)
#define FILE_BYTES_MIN (64u << 10)

/* File 0 is the head. */
static const char *file_name(char name[NAME_BYTES], uint32_t shard, uint64_t file)
{
	snprintf(name, NAME_BYTES, file ? "%u-%012" PRIu64 ".log" : "%u.head", shard, file);
	return name;
}

static int open_file(int directory_fd, uint32_t shard, uint64_t file, int flags)
{
	char name[NAME_BYTES];

	return openat(directory_fd, file_name(name, shard, file), flags | O_CLOEXEC, 0600);
}

static int write_all(int fd, struct rp_span bytes, uint64_t offset)
{
	for (size_t done = 0; done < bytes.length;) {
		ssize_t n =
			pwrite(fd, bytes.data + done, bytes.length - done, (off_t)(offset + done));

		if (n < 0 && errno != EINTR)
			return -errno;
		done += n > 0 ? (size_t)n : 0;
	}
	return 0;
}

/* Returns the number of bytes before the end of the file or the first error. */
static size_t read_all(int fd, uint8_t *out, size_t bytes, uint64_t offset)
{
	size_t done = 0;

	while (done < bytes) {
		ssize_t n = pread(fd, out + done, bytes - done, (off_t)(offset + done));

		if (n == 0 || (n < 0 && errno != EINTR))
			break;
		done += n > 0 ? (size_t)n : 0;
	}
	return done;
}

/* Reserves space, so that a write cannot fail halfway for lack of space. */
static int allocate(int fd, uint64_t bytes)
{
	int rc;

	while ((rc = fallocate(fd, 0, 0, (off_t)bytes)) != 0 && errno == EINTR)
		;
	return rc == 0 || errno == EOPNOTSUPP ? 0 : -errno;
}

static uint64_t free_bytes_of(const struct durable_host *h)
{
	struct statvfs fs;

	return fstatvfs(h->directory_fd, &fs) == 0 ? (uint64_t)fs.f_bavail * fs.f_frsize
						   : UINT64_MAX;
}

/* Gives the ballast up when the disk is almost full, and restores the ballast when there is room.
 * Returns true after either. */
static bool balance(struct durable_host *h, uint64_t free_bytes)
{
	uint64_t bytes = h->reserve_bytes / 2;
	bool changed;
	int fd;

	pthread_mutex_lock(&h->ballast_lock);
	changed = h->has_ballast;
	if (h->has_ballast && free_bytes < bytes / 2) {
		unlinkat(h->directory_fd, BALLAST, 0);
		h->has_ballast = false;
	} else if (!h->has_ballast && atomic_load(&h->is_used) &&
		   free_bytes > h->reserve_bytes + 2 * bytes &&
		   (fd = openat(h->directory_fd, BALLAST, O_WRONLY | O_CREAT | O_CLOEXEC, 0600)) >=
			   0) {
		allocate(fd, bytes);
		close(fd);
		h->has_ballast = true;
	}
	changed ^= h->has_ballast;
	pthread_mutex_unlock(&h->ballast_lock);
	return changed;
}

uint64_t durable_files_free_bytes(struct durable_host *h)
{
	uint64_t free_bytes = free_bytes_of(h);

	return balance(h, free_bytes) ? free_bytes_of(h) : free_bytes;
}

/* ---- The threads ---- */

static bool worker_wait(struct durable_host *h, struct durable_worker *w)
{
	while (sem_wait(&w->wake) != 0)
		;
	return !atomic_load(&h->stopping);
}

static int worker_open(struct durable_shard *s, struct durable_worker *w, uint64_t file, int flags)
{
	if (w->fd >= 0 && w->file == file)
		return 0;
	if (w->fd >= 0)
		close(w->fd);
	w->file = file;
	w->fd = open_file(s->host->directory_fd, s->index, file, flags);
	return w->fd < 0 ? -errno : 0;
}

/* A failed sync is never repeated, because the kernel may have dropped the data. */
static int write_data(struct durable_shard *s, const struct rp_durable_write *w)
{
	struct durable_host *h = s->host;
	uint64_t end = w->offset + w->data.length;
	int rc = worker_open(s, &s->writer, w->file, O_WRONLY | O_CREAT);

	atomic_store(&h->is_used, true);
	if (rc == 0 && (w->offset == 0 || end > h->file_bytes))
		rc = allocate(s->writer.fd, RP_MAX(end, h->file_bytes));
	if (rc == 0)
		rc = write_all(s->writer.fd, w->data, w->offset);
	if (rc == 0 &&
		(fdatasync(s->writer.fd) != 0 || (w->offset == 0 && fsync(h->directory_fd) != 0)))
		rc = -EIO;
	return rc;
}

static int write_small_file(int directory_fd, uint32_t shard, uint64_t file, struct rp_span bytes)
{
	int fd = open_file(directory_fd, shard, file, O_WRONLY | O_CREAT), rc;

	if (fd < 0)
		return -errno;
	rc = write_all(fd, bytes, 0);
	if (rc == 0 && fdatasync(fd) != 0)
		rc = -EIO;
	close(fd);
	return rc;
}

static void on_no_space(void *ctx, void *unused)
{
	struct durable_shard *s = ctx;

	if (s->durable)
		rp_durable_set_free_bytes(s->durable, 0);
}

static bool should_retry(struct durable_shard *s, int rc)
{
	bool no_space = rc == -ENOSPC || rc == -EDQUOT;

	if (!no_space && rc != -EMFILE && rc != -ENFILE && rc != -ENOMEM)
		return false;
	if (no_space) {
		balance(s->host, 0);
		rp_mailbox_post(rp_shard_mailbox(s->shard), on_no_space, s, NULL);
	}
	usleep(RETRY_US);
	return !atomic_load(&s->host->stopping);
}

static int perform_write(struct durable_shard *s, const struct rp_durable_write *w)
{
	int directory_fd = s->host->directory_fd, rc = 0;
	char name[NAME_BYTES];

	while (w->data.length > 0 && should_retry(s, rc = write_data(s, w)))
		;
	while (rc == 0 && w->head.length > 0 &&
		should_retry(s, rc = write_small_file(directory_fd, s->index, 0, w->head)))
		rc = 0;
	/* The first write after a start may have created the head. */
	if (rc == 0 && w->head.length > 0 && w->offset == 0 && fsync(directory_fd) != 0)
		rc = -EIO;
	for (uint64_t file = w->remove_first; rc == 0 && file < w->remove_end; file++)
		unlinkat(directory_fd, file_name(name, s->index, file), 0);
	return rc;
}

static void on_written(void *ctx, void *unused)
{
	struct durable_shard *s = ctx;

	if (!s->durable)
		return;
	rp_durable_written(s->durable, s->writer.ok, durable_now(s));
	rp_durable_set_free_bytes(s->durable, atomic_load(&s->free_bytes));
}

static void *writer_main(void *ctx)
{
	struct durable_shard *s = ctx;

	while (worker_wait(s->host, &s->writer)) {
		uint64_t began_ns = rp_loop_clock_ns(), took_ns;
		int rc;

		atomic_store(&s->write_began_ns, began_ns);
		rc = perform_write(s, s->write);
		took_ns = rp_loop_clock_ns() - began_ns;
		atomic_store(&s->write_began_ns, 0);
		if (took_ns > atomic_load(&s->write_longest_ns))
			atomic_store(&s->write_longest_ns, took_ns);
		if (rc != 0 && !atomic_load(&s->host->stopping))
			RP_LOG(RP_LOG_QUEUE, RP_LOG_ERROR,
				"cannot write the message log of shard %u in %s: %s; this node serves no queue "
				"on disk any more; repair the disk and restart the node",
				s->index, s->host->path, strerror(-rc));
		s->writer.ok = rc == 0;
		atomic_store(&s->free_bytes, durable_files_free_bytes(s->host));

		rp_mailbox_post(rp_shard_mailbox(s->shard), on_written, s, NULL);
	}
	return NULL;
}

static void on_read(void *ctx, void *unused)
{
	struct durable_shard *s = ctx;

	if (s->durable)
		rp_durable_read(s->durable, s->reader.ok, durable_now(s));
}

/* The reader keeps no file open, because an open file would keep its space after the deletion. */
static void *reader_main(void *ctx)
{
	struct durable_shard *s = ctx;

	while (worker_wait(s->host, &s->reader)) {
		const struct durable_read *r = &s->read;
		int fd;

		while ((fd = open_file(s->host->directory_fd, s->index, r->file, O_RDONLY)) < 0 &&
			should_retry(s, -errno))
			;
		s->reader.ok = fd >= 0 && read_all(fd, r->out, r->bytes, r->offset) == r->bytes;
		if (fd >= 0)
			close(fd);
		rp_mailbox_post(rp_shard_mailbox(s->shard), on_read, s, NULL);
	}
	return NULL;
}

void durable_files_write(void *ctx, const struct rp_durable_write *w)
{
	struct durable_shard *s = ctx;

	s->write = w;
	sem_post(&s->writer.wake);
}

void durable_files_read(void *ctx, uint64_t file, uint64_t offset, uint8_t *out, uint32_t bytes)
{
	struct durable_shard *s = ctx;

	s->read = (struct durable_read){file, offset, out, bytes};
	sem_post(&s->reader.wake);
}

static int worker_start(
	struct durable_shard *s, struct durable_worker *w, void *(*run)(void *), const char *name)
{
	int rc;

	w->fd = -1;
	sem_init(&w->wake, 0, 0);
	rc = pthread_create(&w->thread, NULL, run, s);
	w->started = rc == 0;
	if (w->started)
		pthread_setname_np(w->thread, name);
	return -rc;
}

static void worker_stop(struct durable_worker *w)
{
	if (!w->started)
		return;
	sem_post(&w->wake);
	pthread_join(w->thread, NULL);
	sem_destroy(&w->wake);
	if (w->fd >= 0)
		close(w->fd);
}

void durable_files_close(struct durable_host *h)
{
	atomic_store(&h->stopping, true);
	for (uint32_t i = 0; i < h->shard_count; i++) {
		worker_stop(&h->shards[i].writer);
		worker_stop(&h->shards[i].reader);
	}
	if (h->directory_fd >= 0)
		close(h->directory_fd);
}

/* ---- Reading whole logs ---- */

/*
 * Reads a file into a new buffer. The file is synced first, because a process that was killed may
 * have left data that is not on the disk yet. A missing file is empty.
 */
static int load_file(int directory_fd, uint32_t shard, uint64_t file, struct rp_span *out)
{
	int fd = open_file(directory_fd, shard, file, O_RDONLY);
	struct stat st;
	uint8_t *data = NULL;
	int rc = 0;

	*out = (struct rp_span){0};
	if (fd < 0)
		return errno == ENOENT ? 0 : -errno;
	if (fstat(fd, &st) != 0 || fdatasync(fd) != 0)
		rc = -errno;
	else if (st.st_size > UINT32_MAX || !(data = malloc((size_t)st.st_size + 1)))
		rc = -EFBIG;
	/* After a failed sync, the cache can have data that the disk lacks. */
	posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
	if (data)
		*out = (struct rp_span){data, read_all(fd, data, (size_t)st.st_size, 0)};
	close(fd);
	return rc;
}

static int by_name(const struct dirent **a, const struct dirent **b)
{
	return strcmp((*a)->d_name, (*b)->d_name);
}

/*
 * Loads the head of a shard's log, and passes the log's files to `fn` in order. Returns 0 or
 * -errno. The caller frees the head in either case.
 */
static int load_log(int directory_fd, uint32_t shard,
	void (*fn)(void *ctx, uint64_t file, struct rp_span bytes), void *ctx, struct rp_span *head)
{
	int rc = load_file(directory_fd, shard, 0, head), count;
	struct dirent **entries;

	if (rp_durable_first_file(*head) == 0)
		return -EPROTO;
	if ((count = scandirat(directory_fd, ".", &entries, NULL, by_name)) < 0)
		return -errno;
	for (int i = 0; i < count; i++) {
		char name[NAME_BYTES];
		struct rp_span bytes;
		uint64_t file;
		bool wanted = rc == 0 && sscanf(entries[i]->d_name, "%*u-%12" SCNu64, &file) == 1 &&
			      strcmp(entries[i]->d_name, file_name(name, shard, file)) == 0;

		if (wanted && file < rp_durable_first_file(*head)) {
			unlinkat(directory_fd, name, 0);
		} else if (wanted && (rc = load_file(directory_fd, shard, file, &bytes)) == 0) {
			fn(ctx, file, bytes);
			free((void *)bytes.data);
		}
		free(entries[i]);
	}
	free(entries);
	return rc;
}

static void recover_file(void *ctx, uint64_t file, struct rp_span bytes)
{
	rp_durable_recover_file(ctx, file, bytes);
}

static int fail(
	const struct durable_host *h, struct control_error *error, const char *action, int rc)
{
	if (rc == -EPROTO)
		snprintf(error->text, error->size,
			"the message log in %.256s/queues has the format of another version of ringpostd; "
			"start the version that wrote the log",
			h->ctl->conf->data_dir);
	else
		snprintf(error->text, error->size,
			"cannot %s the message log in %.256s: %s; check the disk, its "
			"free space and the permissions of data_dir",
			action, h->path, strerror(-rc));
	return rc;
}

int durable_files_start(struct durable_shard *s, struct control_error *error)
{
	struct durable_host *h = s->host;
	enum rp_durable_recovery found;
	struct rp_span head;
	int rc = load_log(h->directory_fd, s->index, recover_file, s->durable, &head);

	if (rc != 0) {
		free((void *)head.data);
		return fail(h, error, "read", rc);
	}
	found = rp_durable_recover_end(s->durable, head);
	free((void *)head.data);
	if (found != RP_DURABLE_INTACT)
		RP_LOG(RP_LOG_QUEUE, RP_LOG_ERROR,
			"the message log of shard %u in %s %s, so its copies count as incomplete; other nodes "
			"refill them, and a queue without another copy stays offline until `ringpostctl recover`",
			s->index, h->path,
			found == RP_DURABLE_DAMAGED ? "is damaged"
						    : "comes from another data directory");
	rc = worker_start(s, &s->writer, writer_main, "ringpost-write");
	return rc ?: worker_start(s, &s->reader, reader_main, "ringpost-read");
}

/* ---- Generations ---- */

static void remove_directory(int parent_fd, const char *name)
{
	int fd = openat(parent_fd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
	DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;

	for (struct dirent *e; dir && (e = readdir(dir));)
		unlinkat(fd, e->d_name, 0);
	if (dir)
		closedir(dir);
	unlinkat(parent_fd, name, AT_REMOVEDIR);
}

static int open_directory(int parent_fd, const char *name)
{
	int fd;

	if (mkdirat(parent_fd, name, 0700) == 0 ? fsync(parent_fd) != 0 : errno != EEXIST)
		return -errno;
	fd = openat(parent_fd, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	return fd < 0 ? -errno : fd;
}

struct generation {
	unsigned number, shards;
	char name[NAME_BYTES];
};

static struct generation generation_make(unsigned number, unsigned shards)
{
	struct generation g = {number, shards, ""};

	snprintf(g.name, sizeof(g.name), "%u-of-%u", number, shards);
	return g;
}

/* Finds the newest generation, and removes what an interrupted rewrite has left behind. */
static int find_generation(int root_fd, struct generation *newest)
{
	struct dirent **entries;
	int count = scandirat(root_fd, ".", &entries, NULL, versionsort);

	if (count < 0)
		return -errno;
	remove_directory(root_fd, UNFINISHED);
	while (count-- > 0) {
		unsigned number, shards;

		if (sscanf(entries[count]->d_name, "%9u-of-%9u", &number, &shards) == 2 &&
			number > 0 && shards <= RP_SHARDS_MAX &&
			strcmp(entries[count]->d_name, generation_make(number, shards).name) == 0) {
			if (newest->number == 0)
				*newest = generation_make(number, shards);
			else if (number < newest->number)
				remove_directory(root_fd, entries[count]->d_name);
		}
		free(entries[count]);
	}
	free(entries);
	return 0;
}

struct rewrite {
	int fd, rc;
};

static void rewrite_emit(void *ctx, uint32_t shard, uint64_t file, struct rp_span bytes)
{
	struct rewrite *r = ctx;

	r->rc = r->rc ?: write_small_file(r->fd, shard, file, bytes);
}

static void rewrite_file(void *ctx, uint64_t file, struct rp_span bytes)
{
	rp_durable_split_file(ctx, file, bytes);
}

static int rewrite(
	int root_fd, const struct generation *from, const struct generation *to, uint64_t owner)
{
	int from_fd = open_directory(root_fd, from->name);
	struct rewrite r = {open_directory(root_fd, UNFINISHED), 0};
	struct rp_durable_splitter *splitter =
		rp_durable_split_begin(to->shards, owner, rewrite_emit, &r);

	RP_LOG(RP_LOG_QUEUE, RP_LOG_INFO, "rewriting the message logs of %u shards for %u shards",
		from->shards, to->shards);
	r.rc = RP_MIN(0, RP_MIN(from_fd, r.fd));
	for (unsigned shard = 0; r.rc == 0 && shard < from->shards; shard++) {
		struct rp_span head = {0};
		int rc = load_log(from_fd, shard, rewrite_file, splitter, &head);

		r.rc = r.rc ?: rc;
		rp_durable_split_log_end(splitter, head);
		free((void *)head.data);
	}
	rp_durable_split_end(splitter);
	if (r.rc == 0 &&
		(fsync(r.fd) != 0 || renameat(root_fd, UNFINISHED, root_fd, to->name) != 0 ||
			fsync(root_fd) != 0))
		r.rc = -errno;
	remove_directory(root_fd, r.rc == 0 ? from->name : UNFINISHED);
	if (from_fd >= 0)
		close(from_fd);
	if (r.fd >= 0)
		close(r.fd);
	return r.rc;
}

int durable_files_open(struct durable_host *h, uint64_t owner, struct control_error *error)
{
	const struct rp_conf *conf = h->ctl->conf;
	int data_fd = open(conf->data_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	int root_fd = data_fd < 0 ? -errno : open_directory(data_fd, "queues");
	struct generation found = {0}, wanted;
	int rc = root_fd < 0 ? root_fd : find_generation(root_fd, &found);

	wanted = found.shards == h->shard_count ? found
						: generation_make(found.number + 1, h->shard_count);
	snprintf(h->path, sizeof(h->path), "%.2048s/queues/%s", conf->data_dir, wanted.name);
	if (rc == 0 && found.number > 0 && found.number != wanted.number)
		rc = rewrite(root_fd, &found, &wanted, owner);
	h->directory_fd = rc ?: open_directory(root_fd, wanted.name);
	if (root_fd >= 0)
		close(root_fd);
	if (data_fd >= 0)
		close(data_fd);
	if (h->directory_fd < 0 || fsync(h->directory_fd) != 0)
		return fail(h, error, "open", h->directory_fd < 0 ? h->directory_fd : -errno);
	/* The reserve has room for several files of each shard, which the compaction needs. */
	h->reserve_bytes = conf->queues.disk_reserve_bytes;
	h->file_bytes = (uint32_t)RP_MAX(
		RP_MIN(h->reserve_bytes / 8 / h->shard_count, FILE_BYTES_MAX), FILE_BYTES_MIN);
	h->has_ballast = faccessat(h->directory_fd, BALLAST, F_OK, 0) == 0;
	return 0;
}

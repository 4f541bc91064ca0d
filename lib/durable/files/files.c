/* SPDX-License-Identifier: Apache-2.0 */

/* Opens, recovers and closes the files of the durable queues. See files.h. */

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <durable/files/failure.h>
#include <durable/files/files_priv.h>
#include <durable/files/generation.h>
#include <durable/files/listing.h>

#define FILE_BYTES_MAX (16u << 20)
#define FILE_BYTES_MIN (64u << 10)
/* The reserve has space for this many files of each shard, unless they would be too small. */
#define RESERVE_FILES 8
/* A log file gets this fraction more space, because its last group exceeds the usual size. */
#define OVERRUN_DIVISOR 64

/* Explains the error `rc` of a start in `error`, and returns `rc`. */
static int explain_start_error(
	const struct rp_durable_files *f, int rc, char *error, size_t error_size)
{
	if (rc == -EPROTO)
		snprintf(error, error_size,
			"the message log in %.256s has the format of another version of ringpostd; "
			"start the version that wrote the log",
			f->root.path);
	else if (fs_is_no_space(rc))
		snprintf(error, error_size,
			"cannot recover the durable queues in %.256s: %s; the start needs space for a "
			"second copy of the messages in the write-ahead log; no message was lost, so "
			"free some space and start the node again",
			f->root.path, strerror(-rc));
	else
		snprintf(error, error_size,
			"cannot recover the durable queues in %.256s: %s; check the disk and the "
			"permissions of data_dir",
			f->root.path, strerror(-rc));
	return rc;
}

/* Opens or creates DATA_DIR/queues. */
static int open_root(struct rp_durable_files *f, const char *data_dir)
{
	struct directory data;
	int rc;

	/* An error names the data directory until the root has its own path. */
	snprintf(f->root.path, sizeof(f->root.path), "%s", data_dir);
	snprintf(data.path, sizeof(data.path), "%s", data_dir);
	data.fd = open(data_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (data.fd < 0)
		return -errno;
	rc = fs_open_directory(&f->root, &data, "queues");
	close(data.fd);
	return rc;
}

/* Opens all directories, and lists the files of each shard. */
static int open_directories(struct rp_durable_files *f, const char *data_dir)
{
	int rc = open_root(f, data_dir);

	if (rc == 0)
		rc = generation_open(f);
	if (rc == 0)
		rc = fs_open_directory(&f->directories[QUEUES], &f->root, COPIES);
	for (unsigned i = 0; rc == 0 && i < DIRECTORY_COUNT; i++) {
		/* A process that was killed may have left names that are not on the disk yet. */
		if (fsync(f->directories[i].fd) != 0)
			return -errno;
		rc = fs_visit(&f->directories[i], listing_add, f);
	}
	return rc;
}

struct rp_durable_files *rp_durable_files_open(
	const struct rp_durable_files_config *config, char *error, size_t error_size)
{
	struct rp_durable_files *f = calloc(1, sizeof(*f) + config->shards * sizeof(f->shards[0]));
	int rc;

	RP_ASSERT(f != NULL);
	f->config = *config;
	f->root.fd = -1;
	f->directories[LOGS].fd = -1;
	f->directories[QUEUES].fd = -1;
	/* The reserve has space for several files of each shard, which a checkpoint needs. */
	f->file_bytes = (uint32_t)RP_MAX(
		RP_MIN(config->reserve_bytes / RESERVE_FILES / config->shards, FILE_BYTES_MAX),
		FILE_BYTES_MIN);
	rc = open_directories(f, config->data_dir);
	f->reserve = (struct reserve){.dir = &f->directories[LOGS],
		.bytes = config->reserve_bytes,
		.log_file_bytes = f->file_bytes + f->file_bytes / OVERRUN_DIVISOR,
		.shards = config->shards};
	reserve_init(&f->reserve);
	for (uint32_t shard = 0; shard < config->shards; shard++) {
		for (unsigned role = 0; role < RP_DURABLE_WORKER_COUNT; role++) {
			struct worker *w = &f->shards[shard].workers[role];

			/* Even after an error, each worker must be fit for worker_close(). */
			worker_init(w, f, shard, role);
			if (rc == 0 && role == RP_DURABLE_QUEUE_WRITER)
				rc = worker_allow_syncfs(w);
		}
	}
	if (rc != 0) {
		explain_start_error(f, rc, error, error_size);
		rp_durable_files_close(f);
		errno = -rc;
		return NULL;
	}
	return f;
}

uint32_t rp_durable_files_file_bytes(const struct rp_durable_files *f)
{
	return f->file_bytes;
}

uint64_t rp_durable_files_first_use_bytes(const struct rp_durable_files *f)
{
	/* A log has a second file during a checkpoint. */
	uint64_t log_bytes = 2ull * f->file_bytes * f->config.shards;

	return f->reserve.is_used ? 0 : log_bytes + reserve_first_use_bytes(&f->reserve);
}

uint64_t rp_durable_files_free_bytes(struct rp_durable_files *f)
{
	return reserve_free_bytes(&f->reserve);
}

void rp_durable_files_set_copies(struct rp_durable_files *f, uint64_t count)
{
	f->reserve.copies = count;
}

bool rp_durable_files_need_maintenance(const struct rp_durable_files *f)
{
	return reserve_needs_maintenance(&f->reserve) || f->log_state != RP_DURABLE_LOG_SOUND;
}

void rp_durable_files_maintain(struct rp_durable_files *f)
{
	reserve_maintain(&f->reserve);
	failure_review(f);
}

int rp_durable_files_recover(struct rp_durable_files *f, uint32_t shard, struct rp_durable *d,
	uint64_t now_ns, char *error, size_t error_size)
{
	struct shard *s = &f->shards[shard];
	int found = rp_durable_recover(d, s->entries, s->entry_count, now_ns);
	/*
	 * `found` is an enum rp_durable_recovery or -errno. An error of the I/O takes precedence.
	 */
	int rc = s->start_error != 0 ? s->start_error : RP_MIN(found, 0);

	free(s->entries);
	s->entries = NULL;
	if (rc == 0 && found != RP_DURABLE_INTACT)
		RP_LOG(RP_LOG_QUEUE, RP_LOG_ERROR,
			"the message log of shard %u in %s %s, so its copies count as incomplete; other nodes "
			"refill them, and a queue without another copy stays offline until `ringpostctl recover`",
			shard, f->directories[LOGS].path,
			found == RP_DURABLE_DAMAGED ? "is damaged"
						    : "comes from another data directory");
	return rc == 0 ? 0 : explain_start_error(f, rc, error, error_size);
}

void rp_durable_files_close(struct rp_durable_files *f)
{
	if (!f)
		return;
	for (struct shard *s = f->shards; s < f->shards + f->config.shards; s++) {
		for (unsigned role = 0; role < RP_DURABLE_WORKER_COUNT; role++)
			worker_close(&s->workers[role]);
		free(s->entries);
	}
	for (unsigned i = 0; i < DIRECTORY_COUNT; i++)
		fs_close(&f->directories[i].fd);
	fs_close(&f->root.fd);
	pthread_mutex_destroy(&f->reserve.lock);
	free(f);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Lists the files of each shard, for a start (listing.h) or for a survey (files.h). */

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <durable/files/files_priv.h>
#include <durable/files/generation.h>
#include <durable/files/listing.h>

/* Adds a file to those with which a shard starts. */
static void add_entry(struct shard *shard, struct rp_durable_entry entry)
{
	/* The array doubles whenever the count is 0 or a power of two. */
	if ((shard->entry_count & (shard->entry_count - 1)) == 0)
		shard->entries =
			reallocarray(shard->entries, 2 * shard->entry_count + 1, sizeof(entry));
	RP_ASSERT(shard->entries != NULL);
	shard->entries[shard->entry_count] = entry;
	shard->entry_count++;
}

/*
 * Finds the identity and the shard of a file from its name. `is_log` says that the file is in the
 * directory of the logs. Returns false for an unknown name.
 */
static bool identify(const struct rp_durable_files *f, bool is_log, const char *name,
	uint32_t *shard, struct rp_durable_file *file)
{
	if (is_log)
		return name_parse_log(name, shard, file) && *shard < f->config.shards;
	if (!name_parse_queue(name, file))
		return false;
	*shard = rp_hash_pick(file->hash, f->config.shards);
	return true;
}

int listing_add(void *ctx, const struct directory *dir, const char *name)
{
	struct rp_durable_files *f = ctx;
	bool is_log = dir == &f->directories[LOGS];
	struct rp_durable_file file;
	struct stat st;
	uint32_t shard;

	if (name_is_auxiliary(name))
		return 0;
	if (!identify(f, is_log, name, &shard, &file))
		return fs_report_unknown(dir, name);
	if (fstatat(dir->fd, name, &st, 0) != 0)
		return -errno;
	if (!S_ISREG(st.st_mode))
		return fs_report_unknown(dir, name);
	/* The recovery must read only what the disk really has. */
	if (is_log && !f->is_surveyed) {
		int fd = fs_open_synced(dir, name);

		if (fd < 0)
			return fd;
		close(fd);
	}
	add_entry(&f->shards[shard], (struct rp_durable_entry){file, (uint64_t)st.st_size});
	report_progress(f, 0);
	return 0;
}

/* ---- The survey ---- */

/* Visits the directory `name` of `parent`, and leaves it open. A missing directory is empty. */
static int visit_existing(struct directory *dir, const struct directory *parent, const char *name,
	fs_visit_fn *fn, void *ctx)
{
	dir->fd = fs_open(parent, name, O_RDONLY | O_DIRECTORY);
	if (dir->fd < 0)
		return dir->fd == -ENOENT ? 0 : dir->fd;
	return fs_visit(dir, fn, ctx);
}

/* Counts a file that has been set aside. An fs_visit_fn whose `ctx` points to the count. */
static int count_set_aside(void *ctx, const struct directory *dir, const char *name)
{
	uint32_t *count = ctx;

	if (strstr(name, SET_ASIDE_SUFFIX))
		*count += 1;
	return 0;
}

/* Lists the files of each shard of the newest generation, without creating a directory. */
static int list_existing(struct rp_durable_files *f, const char *data_dir)
{
	struct directory data = {.fd = open(data_dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC)};
	struct generation newest = {0};
	int rc;

	if (data.fd < 0)
		return -errno;
	rc = visit_existing(&f->root, &data, "queues", generation_find_newest, &newest);
	close(data.fd);
	if (rc != 0 || f->root.fd < 0)
		return rc;
	/* The files of the queues are of use even if all logs are gone. */
	f->config.shards = RP_MAX(newest.shards, 1u);
	if (newest.number > 0)
		rc = visit_existing(&f->directories[LOGS], &f->root, newest.name, listing_add, f);
	if (rc == 0)
		rc = visit_existing(&f->directories[QUEUES], &f->root, COPIES, listing_add, f);
	return rc;
}

int rp_durable_files_survey(const char *data_dir, uint64_t owner, rp_durable_survey_fn *found,
	void *ctx, struct rp_durable_files_summary *summary)
{
	struct rp_durable_files *f = calloc(1, sizeof(*f) + RP_SHARDS_MAX * sizeof(f->shards[0]));
	int rc;

	RP_ASSERT(f != NULL);
	*summary = (struct rp_durable_files_summary){0};
	f->is_surveyed = true;
	f->root.fd = -1;
	f->directories[LOGS].fd = -1;
	f->directories[QUEUES].fd = -1;
	rc = list_existing(f, data_dir);
	if (f->directories[QUEUES].fd >= 0)
		fs_visit(&f->directories[QUEUES], count_set_aside, &summary->files_set_aside);
	for (uint32_t i = 0; i < f->config.shards; i++) {
		struct worker reader = {.files = f, .shard = i, .reading.fd = -1};
		const struct rp_durable_survey survey = {owner, worker_read, &reader, found, ctx};
		struct shard *s = &f->shards[i];
		int result = rp_durable_survey(&survey, s->entries, s->entry_count);

		if (result == RP_DURABLE_DAMAGED)
			summary->damaged_logs++;
		if (rc == 0)
			rc = RP_MIN(result, 0);
		fs_close(&reader.reading.fd);
		free(s->entries);
	}
	for (unsigned i = 0; i < DIRECTORY_COUNT; i++)
		fs_close(&f->directories[i].fd);
	fs_close(&f->root.fd);
	free(f);
	return rc;
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Chooses, rewrites and removes the generations of the logs. See generation.h. */

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <base/util/log.h>
#include <durable/files/files_priv.h>
#include <durable/files/generation.h>
#include <durable/files/version.h>
#include <durable/format/split.h>

#define UNFINISHED "unfinished"

static struct generation generation_make(unsigned number, unsigned shards)
{
	struct generation g = {number, shards, ""};

	snprintf(g.name, sizeof(g.name), "%u-of-%u", number, shards);
	return g;
}

/* Returns the generation with a name. The number is 0 if the name has another form. */
static struct generation generation_parse(const char *name)
{
	struct generation parsed;
	unsigned number, shards;
	int fields = sscanf(name, "%9u-of-%9u", &number, &shards);

	if (fields != 2 || shards > RP_SHARDS_MAX)
		return (struct generation){0};
	parsed = generation_make(number, shards);
	/* Only the exact spelling counts. */
	if (strcmp(name, parsed.name) != 0)
		return (struct generation){0};
	return parsed;
}

int generation_find_newest(void *ctx, const struct directory *root, const char *name)
{
	struct generation *newest = ctx, g = generation_parse(name);

	if (g.number > newest->number)
		*newest = g;
	return 0;
}

/*
 * Deletes a file of an obsolete generation, unless its name is unknown. An fs_visit_fn whose `ctx`
 * is NULL or points to this node's owner. In the latter case, a foreign log file is set aside
 * instead.
 */
static int remove_log_file(void *ctx, const struct directory *dir, const char *name)
{
	const uint64_t *owner = ctx;
	struct rp_durable_file file = {0};
	uint32_t shard;

	if (!name_is_auxiliary(name) && !name_parse_log(name, &shard, &file))
		return fs_report_unknown(dir, name);
	if (owner && file.kind == RP_DURABLE_LOG) {
		struct rp_span bytes;
		int rc = fs_load(dir, name, &bytes);
		uint64_t found_owner = log_file_owner(bytes);

		free((void *)bytes.data);
		if (rc != 0)
			return rc;
		/* The owner is 0 if the file does not begin with an intact group. */
		if (found_owner != 0 && found_owner != *owner)
			return fs_set_aside(dir, name, /* keep_name= */ false);
	}
	unlinkat(dir->fd, name, 0);
	return 0;
}

/* Deletes the logs in a directory, and the directory if nothing else is left. */
static int remove_generation(const struct directory *root, const char *name, uint64_t *owner)
{
	struct directory dir;
	int rc = fs_open_directory(&dir, root, name);

	if (rc == 0)
		rc = fs_visit(&dir, remove_log_file, owner);
	fs_close(&dir.fd);
	unlinkat(root->fd, name, AT_REMOVEDIR);
	return rc;
}

/* The state of the search for the present generation, and of a rewrite. */
struct rewrite {
	struct rp_durable_files *files;
	struct generation present;
	struct directory from, to;
	struct splitter *splitter;
	uint32_t shard;	 /* The old log that is being read. */
	uint8_t version; /* The newest version of the old logs. */
	int rc;
};

/* Removes an entry of the root directory if the entry is an earlier generation. */
static int remove_obsolete(void *ctx, const struct directory *root, const char *name)
{
	struct rewrite *r = ctx;
	struct generation g = generation_parse(name);

	if (g.number > 0 && g.number < r->present.number)
		return remove_generation(root, name, &r->files->config.owner);
	if (strcmp(name, r->present.name) == 0 || strcmp(name, COPIES) == 0)
		return 0;
	return fs_report_unknown(root, name);
}

/* Implements splitter_ops.emit. */
static void rewrite_emit(void *ctx, uint32_t shard, uint64_t file, struct rp_span bytes)
{
	struct rewrite *r = ctx;
	char name[NAME_BYTES];

	if (r->rc == 0)
		r->rc = fs_store(&r->to, name_of_file(name, shard, log_file(file)), bytes);
	report_progress(r->files, bytes.length);
}

/*
 * Implements splitter_ops.damaged. The old log must stay complete until the new generation exists.
 */
static void rewrite_damaged(void *ctx, uint64_t file)
{
	struct rewrite *r = ctx;
	char name[NAME_BYTES];

	if (r->rc == 0)
		r->rc = fs_set_aside(&r->from, name_of_file(name, r->shard, log_file(file)),
			/* keep_name= */ true);
}

/*
 * Passes a file of the old generation to the splitter, if the file belongs to the log of
 * rewrite.shard. An fs_visit_fn whose `ctx` is the struct rewrite.
 */
static int rewrite_file(void *ctx, const struct directory *dir, const char *name)
{
	struct rewrite *r = ctx;
	struct rp_durable_file file;
	struct rp_span bytes;
	uint32_t shard;

	if (r->rc != 0)
		return r->rc;
	if (!name_parse_log(name, &shard, &file))
		return 0;
	if (shard != r->shard || file.kind != RP_DURABLE_LOG)
		return 0;
	r->rc = fs_load(dir, name, &bytes);
	if (r->rc != 0)
		return r->rc;
	report_progress(r->files, bytes.length);
	split_file(r->splitter, file.number, bytes);
	free((void *)bytes.data);
	/* The splitter's callbacks may have set an error. */
	return r->rc;
}

/* Passes the old log of rewrite.shard to the splitter. An error is left in rewrite.rc. */
static void rewrite_log(struct rewrite *r)
{
	char name[NAME_BYTES];
	struct rp_span head;
	int rc;

	r->rc = version_load(&r->from, r->shard, &r->version);
	if (r->rc == 0)
		r->rc = fs_load(&r->from, name_of_file(name, r->shard, log_file(0)), &head);
	if (r->rc != 0)
		return;
	split_log_begin(r->splitter, head);
	rc = fs_visit(&r->from, rewrite_file, r);
	if (rc != 0)
		r->rc = rc;
	split_log_end(r->splitter);
	free((void *)head.data);
}

/* Gives the rewritten logs their final name, which makes them the newest generation. */
static int rewrite_commit(struct rewrite *r)
{
	const struct directory *root = &r->files->root;

	for (uint32_t shard = 0; shard < r->present.shards; shard++) {
		int rc = version_store(&r->to, shard, r->version);

		if (rc != 0)
			return rc;
	}
	/* The names of the files that were set aside must outlast the removal of the old logs. */
	if (fsync(r->from.fd) != 0)
		return -errno;
	if (renameat(root->fd, UNFINISHED, root->fd, r->present.name) != 0)
		return -errno;
	return fsync(root->fd) == 0 ? 0 : -errno;
}

/* Rewrites the logs of `old` for the present number of shards. A failure leaves `old` in force. */
static int rewrite(struct rewrite *r, const struct generation *old)
{
	static const struct splitter_ops ops = {rewrite_emit, rewrite_damaged};
	const struct directory *root = &r->files->root;

	RP_LOG(RP_LOG_QUEUE, RP_LOG_INFO, "rewriting the message logs of %u shards for %u shards",
		old->shards, r->present.shards);
	r->to.fd = -1;
	r->rc = fs_open_directory(&r->from, root, old->name);
	if (r->rc == 0)
		r->rc = fs_open_directory(&r->to, root, UNFINISHED);
	r->splitter = split_begin(r->present.shards, r->files->config.owner, &ops, r);
	for (r->shard = 0; r->rc == 0 && r->shard < old->shards; r->shard++)
		rewrite_log(r);
	split_end(r->splitter);
	if (r->rc == 0)
		r->rc = rewrite_commit(r);
	fs_close(&r->from.fd);
	fs_close(&r->to.fd);
	if (r->rc != 0)
		remove_generation(root, UNFINISHED, /* owner= */ NULL);
	return r->rc;
}

/* Refuses a generation with a log of another format. The check changes no file. */
static int check_generation(const struct directory *root, const struct generation *generation)
{
	struct directory dir;
	char name[NAME_BYTES];
	int rc = fs_open_directory(&dir, root, generation->name);

	for (uint32_t shard = 0; rc == 0 && shard < generation->shards; shard++)
		rc = version_check(&dir, name_of_version(name, shard));
	fs_close(&dir.fd);
	return rc;
}

/*
 * Chooses the generation to use, and stores it in rewrite.present. That is the newest one if it has
 * the configured number of shards. Otherwise it is the next one, into which the logs are rewritten.
 */
static int prepare_generation(struct rewrite *r)
{
	struct rp_durable_files *f = r->files;
	struct generation newest = {0};
	int rc = fs_visit(&f->root, generation_find_newest, &newest);

	if (rc == 0 && newest.number > 0)
		rc = check_generation(&f->root, &newest);
	/* An earlier start was interrupted in a rewrite. */
	if (rc == 0 && faccessat(f->root.fd, UNFINISHED, F_OK, 0) == 0)
		rc = remove_generation(&f->root, UNFINISHED, /* owner= */ NULL);
	if (rc != 0)
		return rc;
	if (newest.shards == f->config.shards) {
		r->present = newest;
		return 0;
	}
	r->present = generation_make(newest.number + 1, f->config.shards);
	/* A new data directory has nothing to rewrite. */
	if (newest.number == 0)
		return 0;
	return rewrite(r, &newest);
}

int generation_open(struct rp_durable_files *f)
{
	struct rewrite r = {.files = f, .version = RP_CLUSTER_VERSION_FIRST};
	int rc = prepare_generation(&r);

	if (rc == 0)
		rc = fs_open_directory(&f->directories[LOGS], &f->root, r.present.name);
	for (uint32_t i = 0; rc == 0 && i < f->config.shards; i++)
		rc = version_load(&f->directories[LOGS], i, &f->shards[i].version);
	if (rc == 0)
		rc = fs_visit(&f->root, remove_obsolete, &r);
	return rc;
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Finds out whether a restart would cure a message log that has failed. See failure.h. */

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <durable/files/failure.h>
#include <durable/files/files_priv.h>

/*
 * A fault that the probe misses causes at most one restart in this time. Kubernetes forgets a
 * container's earlier exits after as long, and so does not delay the start.
 */
#define RELAPSE_S 600

void failure_note(struct rp_durable_files *f, int rc)
{
	if (fs_is_no_space(rc))
		reserve_on_no_space(&f->reserve);
	f->log_state = fs_is_no_space(rc) ? RP_DURABLE_LOG_FULL : RP_DURABLE_LOG_BROKEN;
}

/* Writes, syncs and deletes a file in a directory. */
static int probe_directory(const struct directory *dir)
{
	int rc = fs_store(dir, PROBE, rp_span_of(PROBE));

	if (rc == 0 && fsync(dir->fd) != 0)
		rc = -errno;
	unlinkat(dir->fd, PROBE, 0);
	return rc;
}

/* Opens and syncs a file of a log, as a start does. An fs_visit_fn. */
static int probe_log_file(void *ctx, const struct directory *dir, const char *name)
{
	struct rp_durable_file file;
	uint32_t shard;
	int fd;

	if (!name_parse_log(name, &shard, &file))
		return 0;
	fd = fs_open_synced(dir, name);
	/* The other shards still delete their old files. */
	if (fd < 0)
		return fd == -ENOENT ? 0 : fd;
	close(fd);
	return 0;
}

static bool has_restarted_lately(const struct rp_durable_files *f)
{
	struct stat st;

	if (fstatat(f->directories[LOGS].fd, RESTARTED, &st, 0) != 0)
		return false;
	return llabs(time(NULL) - st.st_mtime) < RELAPSE_S;
}

static enum rp_durable_log_state examine(struct rp_durable_files *f)
{
	int rc = 0;

	if (f->log_state == RP_DURABLE_LOG_FULL && reserve_is_limited(&f->reserve))
		return RP_DURABLE_LOG_FULL;
	for (unsigned i = 0; rc == 0 && i < DIRECTORY_COUNT; i++)
		rc = probe_directory(&f->directories[i]);
	if (rc == 0)
		rc = fs_visit(&f->directories[LOGS], probe_log_file, NULL);
	if (rc != 0)
		return fs_is_no_space(rc) ? RP_DURABLE_LOG_FULL : RP_DURABLE_LOG_BROKEN;
	return has_restarted_lately(f) ? RP_DURABLE_LOG_RELAPSED : RP_DURABLE_LOG_CURABLE;
}

void failure_review(struct rp_durable_files *f)
{
	if (f->log_state != RP_DURABLE_LOG_SOUND)
		f->log_state = examine(f);
}

enum rp_durable_log_state rp_durable_files_log_state(const struct rp_durable_files *f)
{
	return f->log_state;
}

void rp_durable_files_note_restart(struct rp_durable_files *f)
{
	int fd = fs_open(&f->directories[LOGS], RESTARTED, O_WRONLY | O_CREAT | O_TRUNC);

	fs_close(&fd);
}

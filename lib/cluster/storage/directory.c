/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Opens, locks and reads the data directory. The identity is created after the log and before any
 * data, so a missing file always differs from a new directory.
 */

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <base/util/alloc.h>
#include <base/util/crc32c.h>

#include "storage_priv.h"

#define GITIGNORE ".gitignore"
#define GITIGNORE_NEW ".gitignore.new"
#define LOCK "lock"
#define QUEUES "queues"
#define TOKEN "cluster-token"
#define TOKEN_NEW "cluster-token.new"
#define IDENTITY "identity"
#define IDENTITY_NEW "identity.new"
#define IDENTITY_FORMAT 1
#define IDENTITY_BYTES (1 + 2 * RP_UUID_BYTES + 8 + 1 + 4)

void rp_storage_damage_text(
	const struct rp_storage *s, const char *what, char error[RP_STORAGE_ERROR_BYTES])
{
	snprintf(error, RP_STORAGE_ERROR_BYTES,
		"data_dir %s is damaged: %s. Move the directory away, start the node and run "
		"`ringpostctl member replace`, or restore a backup",
		s->path, what);
}

static bool damaged(const struct rp_storage *s, const char *what, char *error)
{
	rp_storage_damage_text(s, what, error);
	return false;
}

/* Reports an errno value or an LMDB status, and returns false. */
static bool failed(const struct rp_storage *s, const char *action, int status, char *error)
{
	snprintf(error, RP_STORAGE_ERROR_BYTES,
		"data_dir %s: cannot %s: %s. The directory must be writable for the daemon's user, "
		"on a local disk with free space; choose another one with --data-dir",
		s->path, action, mdb_strerror(status));
	return false;
}

static const char *log_damage_text(int status)
{
	if (status == STORAGE_LOG_MISSING)
		return STORAGE_LOG " is missing or empty";
	if (status == STORAGE_LOG_ROLLED_BACK)
		return STORAGE_LOG " has lost its latest writes";
	return STORAGE_LOG " is truncated or corrupt";
}

static const char *log_remedy(int status)
{
	switch (status) {
	case ENOMEM:
		return "Give the process more memory and address space (ulimit -v, LimitAS)";
	case ENODEV:
		return "The file system must support shared memory mappings; copy the directory to a local disk";
	case ECANCELED:
		return "The process that checks the file was killed; look for a lack of memory in the kernel's log";
	case ETIME:
		return "The check of the file has used up its CPU time; try a copy of the directory on another host";
	case MDB_VERSION_MISMATCH:
		return "Use the version of LMDB that has written the file";
	default:
		return "Check the disk, and that the daemon's user may read and write the file";
	}
}

/* Reports why an existing log cannot be read, and returns false. */
static bool log_failed(const struct rp_storage *s, int status, char *error)
{
	if (storage_log_is_damage(status))
		return damaged(s, log_damage_text(status), error);
	snprintf(error, RP_STORAGE_ERROR_BYTES,
		"data_dir %s: cannot read " STORAGE_LOG
		": %s. %s. Keep the directory, which may be intact",
		s->path, mdb_strerror(status), log_remedy(status));
	return false;
}

/* Appends the rest of a file to `b`. Returns 0 or an errno value. */
static int read_all(int fd, struct rp_bytebuf *b)
{
	struct stat st;

	if (fstat(fd, &st) != 0)
		return errno;
	rp_bytebuf_extend(b, (size_t)st.st_size);
	for (size_t done = 0; done < b->length;) {
		ssize_t n = read(fd, b->data + done, b->length - done);

		if (n <= 0)
			return n == 0 ? EIO : errno;
		done += (size_t)n;
	}
	return 0;
}

/* Creates a directory and its missing parents durably. Returns its descriptor, or -errno. */
static int directory_make(const char *path)
{
	char copy[PATH_MAX];
	int parent, fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

	if (fd >= 0 || errno != ENOENT)
		return fd >= 0 ? fd : -errno;
	snprintf(copy, sizeof(copy), "%s", path);
	if (strcmp(dirname(copy), path) == 0)
		return -ENOENT;
	snprintf(copy, sizeof(copy), "%s", path);
	if ((parent = directory_make(dirname(copy))) < 0)
		return parent;
	if ((mkdir(path, 0700) != 0 && errno != EEXIST) || fsync(parent) != 0 ||
		(fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)) < 0)
		fd = -errno;
	close(parent);
	return fd;
}

/* Takes the lock with flock()'s `operation`. Returns 0 or an errno value. */
static int lock_take(struct rp_storage *s, int operation, char *error)
{
	int status = flock(s->lock_fd, operation | LOCK_NB) == 0 ? 0 : errno;

	if (status == EWOULDBLOCK)
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"data_dir %s is in use by another process. Stop that process, or give each "
			"node its own directory with --data-dir",
			s->path);
	else if (status != 0)
		failed(s, "lock the directory", status, error);
	return status;
}

static bool lock(struct rp_storage *s, char *error)
{
	s->directory_fd = directory_make(s->path);
	if (s->directory_fd < 0)
		return failed(s, "create or open the directory", -s->directory_fd, error);
	s->lock_fd = openat(s->directory_fd, LOCK, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
	if (s->lock_fd < 0)
		return failed(s, "open the file " LOCK, errno, error);
	return lock_take(s, LOCK_EX, error) == 0;
}

static bool identity_read(struct rp_storage *s, char *error)
{
	int fd = openat(s->directory_fd, IDENTITY, O_RDONLY | O_CLOEXEC);
	uint8_t bytes[IDENTITY_BYTES + 1];
	struct rp_reader r = rp_reader_of(bytes, IDENTITY_BYTES);
	ssize_t length;
	int status;

	if (fd < 0)
		return errno == ENOENT || failed(s, "open the file " IDENTITY, errno, error);
	length = read(fd, bytes, sizeof(bytes));
	status = errno;
	close(fd);
	if (length < 0)
		return failed(s, "read the file " IDENTITY, status, error);
	if (length != IDENTITY_BYTES || !rp_crc32c_matches((struct rp_span){bytes, IDENTITY_BYTES}))
		return damaged(s, "the file " IDENTITY " is corrupt", error);
	if (rp_read_u8(&r) != IDENTITY_FORMAT) {
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"data_dir %s is from a newer version of Ringpost; run that version",
			s->path);
		return false;
	}
	memcpy(s->identity.node, rp_read_bytes(&r, RP_UUID_BYTES), RP_UUID_BYTES);
	memcpy(s->identity.cluster, rp_read_bytes(&r, RP_UUID_BYTES), RP_UUID_BYTES);
	s->identity.disk = rp_read_le64(&r);
	s->identity.origin = rp_read_u8(&r);
	s->has_identity = true;
	return true;
}

/* Returns true if a directory without an identity has been written to after its creation. */
static bool has_data(const struct rp_storage *s)
{
	struct stat st;

	return faccessat(s->directory_fd, STORAGE_SNAPSHOT, F_OK, 0) == 0 ||
	       (fstatat(s->directory_fd, STORAGE_LOG, &st, 0) == 0 &&
		       st.st_size > 2 * sysconf(_SC_PAGESIZE));
}

static bool contents_open(struct rp_storage *s, char *error)
{
	int status;

	if (!s->is_read_only)
		unlinkat(s->directory_fd, STORAGE_SNAPSHOT_NEW, 0);
	/* The file stays until rp_storage_init() replaces it, and marks the rest as disposable. */
	if (rp_storage_is_of_edge(s)) {
		s->has_identity = false;
		return true;
	}
	if (!s->has_identity)
		return !has_data(s) || damaged(s, "the file " IDENTITY " is missing", error);
	if (faccessat(s->directory_fd, STORAGE_LOG, R_OK | W_OK, AT_EACCESS) != 0 &&
		errno != ENOENT)
		return failed(s, "open " STORAGE_LOG, errno, error);
	status = storage_log_verify(s);
	if (status != 0)
		return log_failed(s, status, error);
	status = storage_log_open(s);
	return status == 0 || failed(s, "open " STORAGE_LOG, status, error);
}

static struct rp_storage *storage_new(const char *path)
{
	struct rp_storage *s = rp_zalloc(sizeof(*s));

	s->path = strcpy(rp_zalloc(strlen(path) + 1), path);
	s->directory_fd = s->lock_fd = s->event_fd = s->snapshot_fd = s->saved_fd = -1;
	return s;
}

struct rp_storage *rp_storage_open(const char *path, char error[RP_STORAGE_ERROR_BYTES])
{
	struct rp_storage *s = storage_new(path);

	if (lock(s, error) && identity_read(s, error) && contents_open(s, error))
		return s;
	rp_storage_close(s);
	return NULL;
}

/* Returns 0 if files can be created in a directory once directory_make() has run, or else errno. */
static int directory_access(const char *path)
{
	char parent[PATH_MAX];
	int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	int status = fd < 0 ? errno : 0;
	const char *above;
	struct stat st;

	if (fd >= 0) {
		close(fd);
		return faccessat(AT_FDCWD, path, W_OK | X_OK, AT_EACCESS) == 0 ? 0 : errno;
	}
	/* mkdir() does not follow a symbolic link whose target is missing. */
	if (lstat(path, &st) == 0)
		return status;
	snprintf(parent, sizeof(parent), "%s", path);
	above = dirname(parent);
	if (status != ENOENT || strcmp(above, path) == 0)
		return status;
	return directory_access(above);
}

/* Tests an existing directory. Returns 0, EBUSY or EINVAL. */
static int inspect(struct rp_storage *s, char *error)
{
	int status = 0;

	s->lock_fd = openat(s->directory_fd, LOCK, O_RDWR | O_CLOEXEC | O_NOFOLLOW);
	if (s->lock_fd < 0 && errno != ENOENT) {
		failed(s, "open the file " LOCK, errno, error);
		return EINVAL;
	}
	if (s->lock_fd >= 0)
		status = lock_take(s, LOCK_SH, error);
	if (status != 0)
		return status == EWOULDBLOCK ? EBUSY : EINVAL;
	if (faccessat(s->directory_fd, QUEUES, R_OK | W_OK | X_OK, AT_EACCESS) != 0 &&
		errno != ENOENT) {
		failed(s, "open the directory " QUEUES, errno, error);
		return EINVAL;
	}
	return identity_read(s, error) && contents_open(s, error) ? 0 : EINVAL;
}

struct rp_storage *rp_storage_inspect(const char *path, char error[RP_STORAGE_ERROR_BYTES])
{
	struct rp_storage *s = storage_new(path);
	int status = directory_access(path);

	s->is_read_only = true;
	s->directory_fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (status != 0)
		failed(s, "create or open the directory", status, error);
	else if (s->directory_fd >= 0)
		status = inspect(s, error);
	if (status == 0)
		return s;
	rp_storage_close(s);
	errno = status;
	return NULL;
}

/*
 * Loads a directory for rp_storage_survey(). Returns 0, or the errno value of an obstacle on this
 * host. A failing disk counts as damage, because the files of the queues may still be readable.
 */
static int survey_load(struct rp_storage *s, struct rp_raft_stored *out, const char **damage)
{
	char ignored[RP_STORAGE_ERROR_BYTES];
	int status;

	*damage = NULL;
	identity_read(s, ignored);
	if (!s->has_identity) {
		*damage = "the file " IDENTITY " is missing, unreadable or corrupt";
		return 0;
	}
	status = storage_log_verify(s);
	if (status == 0)
		status = storage_log_open(s);
	if (status > 0 && status != EIO)
		return status;
	if (storage_log_is_damage(status))
		*damage = log_damage_text(status);
	else if (status != 0)
		*damage = STORAGE_LOG " cannot be opened";
	else if (!rp_storage_load(s, out, ignored))
		*damage = STORAGE_LOG " or the file " STORAGE_SNAPSHOT " cannot be read";
	return 0;
}

struct rp_storage *rp_storage_survey(
	const char *path, struct rp_raft_stored *out, const char **damage)
{
	struct rp_storage *s = storage_new(path);
	char ignored[RP_STORAGE_ERROR_BYTES];
	int status;

	s->is_read_only = true;
	s->directory_fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	status = s->directory_fd < 0 ? errno : 0;
	if (status == 0) {
		s->lock_fd = openat(s->directory_fd, LOCK, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
		if (s->lock_fd >= 0)
			status = lock_take(s, LOCK_SH, ignored);
		else if (errno == EACCES)
			status = EACCES;
	}
	if (status == 0)
		status = survey_load(s, out, damage);
	if (status != 0) {
		rp_storage_close(s);
		errno = status == EWOULDBLOCK ? EBUSY : status;
		return NULL;
	}
	return s;
}

void rp_storage_close(struct rp_storage *s)
{
	if (!s)
		return;
	storage_worker_stop(&s->log_worker);
	storage_worker_stop(&s->snapshot_worker);
	storage_unload(s);
	if (s->env)
		mdb_env_close(s->env);

	const int fds[] = {s->snapshot_fd, s->saved_fd, s->event_fd, s->lock_fd, s->directory_fd};

	for (size_t i = 0; i < RP_ARRAY_SIZE(fds); i++)
		if (fds[i] >= 0)
			close(fds[i]);
	free(s->path);
	free(s);
}

const struct rp_storage_identity *rp_storage_identity(const struct rp_storage *s)
{
	return s->has_identity ? &s->identity : NULL;
}

bool rp_storage_is_of_edge(const struct rp_storage *s)
{
	return s->identity.origin == RP_STORAGE_EDGE;
}

/* Creates or replaces a small file atomically. Returns 0 or -errno. */
static int file_write(struct rp_storage *s, const char *temporary, const char *name,
	const void *data, size_t length)
{
	int status, fd = openat(s->directory_fd, temporary,
			    O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600);

	if (fd < 0)
		return -errno;
	status = storage_write_all(fd, data, length);
	if (status == 0)
		status = storage_publish(s, fd, temporary, name);
	close(fd);
	return status;
}

char *rp_storage_token_settle(struct rp_storage *s, const char *configured)
{
	int fd = openat(s->directory_fd, TOKEN, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
	struct rp_bytebuf b = {0};
	char *token;
	int status;

	if (fd < 0) {
		/* A node must start on a full disk, so the next start repeats a failed write. */
		if (errno == ENOENT && !s->is_read_only)
			file_write(s, TOKEN_NEW, TOKEN, configured, strlen(configured));
		return rp_format("%s", configured);
	}
	status = read_all(fd, &b);
	close(fd);
	rp_raft_put8(&b, 0);
	/* An unreadable token must not make the directory look like that of another cluster. */
	token = rp_format("%s", status == 0 ? (const char *)b.data : configured);
	rp_bytebuf_free(&b);
	return token;
}

void rp_storage_hide_from_git(struct rp_storage *s)
{
	if (faccessat(s->directory_fd, GITIGNORE, F_OK, AT_SYMLINK_NOFOLLOW) != 0)
		file_write(s, GITIGNORE_NEW, GITIGNORE, "*\n", 2);
}

bool rp_storage_has_queues(const struct rp_storage *s)
{
	return faccessat(s->directory_fd, QUEUES "/copies", F_OK, 0) == 0;
}

static int identity_write(struct rp_storage *s, const struct rp_storage_identity *identity)
{
	struct rp_bytebuf b = {0};
	int status;

	rp_raft_put8(&b, IDENTITY_FORMAT);
	rp_bytebuf_append(&b, identity->node, RP_UUID_BYTES);
	rp_bytebuf_append(&b, identity->cluster, RP_UUID_BYTES);
	rp_raft_put64(&b, identity->disk);
	rp_raft_put8(&b, identity->origin);
	rp_raft_put32(&b, rp_crc32c(0, b.data, b.length));
	status = file_write(s, IDENTITY_NEW, IDENTITY, b.data, b.length);
	rp_bytebuf_free(&b);
	return status;
}

bool rp_storage_init(struct rp_storage *s, const struct rp_storage_identity *identity,
	char error[RP_STORAGE_ERROR_BYTES])
{
	int status;

	unlinkat(s->directory_fd, TOKEN, 0);
	unlinkat(s->directory_fd, STORAGE_IMPORT_ENDED, 0);
	if (rp_storage_is_of_edge(s))
		unlinkat(s->directory_fd, STORAGE_SNAPSHOT, 0);
	/* An interrupted start may have left half of the file. */
	unlinkat(s->directory_fd, STORAGE_LOG, 0);
	if (ftruncate(s->lock_fd, 0) != 0)
		return failed(s, "write the file " LOCK, errno, error);
	if ((status = storage_log_open(s)) != 0 ||
		(fsync(s->directory_fd) != 0 && (status = errno)))
		return failed(s, "create " STORAGE_LOG, status, error);
	if ((status = identity_write(s, identity)) != 0)
		return failed(s, "create the file " IDENTITY, -status, error);
	s->identity = *identity;
	s->has_identity = true;
	return true;
}

/* Changes the owner of a file, or of a directory and of `depth` levels below that directory. */
static int chown_tree(int parent_fd, const char *name, uid_t user, gid_t group, unsigned depth)
{
	int fd = depth ? openat(parent_fd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
		       : -1;
	DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
	int status = 0;

	for (const struct dirent *e; dir && (e = readdir(dir));)
		if (e->d_name[0] != '.')
			status = chown_tree(fd, e->d_name, user, group, depth - 1) ?: status;
	if (dir)
		closedir(dir);
	if (fchownat(parent_fd, name, user, group, AT_SYMLINK_NOFOLLOW) != 0 && errno != ENOENT)
		status = -errno;
	return status;
}

int rp_storage_chown(const char *path, uid_t user, gid_t group)
{
	static const char *const names[] = {
		GITIGNORE, LOCK, IDENTITY, TOKEN, STORAGE_LOG, STORAGE_SNAPSHOT, QUEUES};
	int status = 0, fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	struct stat st;

	if (fd < 0)
		return -errno;
	/* A directory in which everybody may write needs no new owner, and may be shared. */
	if (fstat(fd, &st) != 0 || (!(st.st_mode & S_IWOTH) && fchown(fd, user, group) != 0))
		status = -errno;
	for (size_t i = 0; i < RP_ARRAY_SIZE(names); i++)
		status = chown_tree(fd, names[i], user, group, 2) ?: status;
	close(fd);
	return status;
}

bool rp_storage_load(
	struct rp_storage *s, struct rp_raft_stored *out, char error[RP_STORAGE_ERROR_BYTES])
{
	int status = storage_log_load(s, out);

	if (status != 0)
		return log_failed(s, status, error);
	s->snapshot_fd = openat(s->directory_fd, STORAGE_SNAPSHOT, O_RDONLY | O_CLOEXEC);
	if (s->snapshot_fd < 0)
		return errno == ENOENT ||
		       failed(s, "open the file " STORAGE_SNAPSHOT, errno, error);
	if ((status = read_all(s->snapshot_fd, &s->snapshot)) != 0)
		return failed(s, "read the file " STORAGE_SNAPSHOT, status, error);
	out->snapshot = rp_bytebuf_span(&s->snapshot);
	return out->snapshot.length > 0 ||
	       damaged(s, "the file " STORAGE_SNAPSHOT " is empty", error);
}

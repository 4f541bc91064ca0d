/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Capabilities and no_new_privs belong to a thread, and only the thread itself can change them. The
 * control thread therefore has every other thread make the system calls in a signal handler. libpsx
 * does the same, but before version 2.72 libpsx misses threads that a shared library such as EAL
 * started.
 */

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <libgen.h>
#include <limits.h>
#include <linux/capability.h>
#include <netinet/in.h>
#include <pwd.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/units.h>
#include <cluster/storage/storage.h>
#include <node/conf/conf.h>
#include <node/startup/privileges.h>
#include <net/port/privileges.h>

#define CAP(name) (1ull << CAP_##name)
/** A thread has THREAD_WAIT_STEPS times THREAD_WAIT_STEP_US to run the signal handler. */
#define THREAD_WAIT_STEPS 60000
#define THREAD_WAIT_STEP_US 500
/** Flags in /proc/PID/stat of the kernel's io_uring and vhost workers, which run no user code. */
#define PF_IO_WORKER 0x10u
#define PF_USER_WORKER 0x4000u

/* ---- one thread; these functions are async-signal-safe ---- */

static uint64_t permitted_capabilities(void)
{
	struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
	struct __user_cap_data_struct data[2] = {0};

	syscall(SYS_capget, &header, data);
	return (uint64_t)data[1].permitted << 32 | data[0].permitted;
}

/* An empty inheritable set also empties the ambient set. */
static int set_capabilities(uint64_t permitted, uint64_t effective)
{
	struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
	struct __user_cap_data_struct data[2] = {
		{.permitted = (uint32_t)permitted, .effective = (uint32_t)effective},
		{.permitted = (uint32_t)(permitted >> 32),
			.effective = (uint32_t)(effective >> 32)},
	};

	return syscall(SYS_capset, &header, data) == 0 ? 0 : -errno;
}

static int keep_capabilities_across_setuid(uint64_t unused)
{
	return prctl(PR_SET_KEEPCAPS, 1, 0, 0, 0) == 0 ? 0 : -errno;
}

static int restrict_thread(uint64_t keep)
{
	uint64_t permitted = permitted_capabilities();
	int rc = set_capabilities(permitted, permitted);

	if (rc < 0)
		return rc;
	/* Without CAP_SETPCAP the bounding set stays, and no_new_privs makes that set harmless. */
	for (unsigned cap = 0; (permitted & CAP(SETPCAP)) && cap < 64; cap++)
		if (!(keep >> cap & 1) && prctl(PR_CAPBSET_DROP, cap, 0, 0, 0) < 0 &&
			errno != EINVAL)
			return -errno;
	if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0)
		return -errno;
	return set_capabilities(permitted & keep, permitted & keep);
}

/* ---- all threads ---- */

static struct {
	int (*fn)(uint64_t argument);
	uint64_t argument;
	atomic_int result;
	atomic_int tid; /**< the thread that must call fn; that thread then sets 0 */
} request;

static void on_request(int signo)
{
	int saved_errno = errno;

	if (atomic_load(&request.tid) == gettid()) {
		atomic_store(&request.result, request.fn(request.argument));
		atomic_store(&request.tid, 0);
	}
	errno = saved_errno;
}

/* Returns false for a thread that has ended, and for a worker of the kernel. */
static bool runs_user_code(pid_t tid)
{
	char text[512];
	const char *after_name;
	unsigned flags;
	char state;
	FILE *f;

	snprintf(text, sizeof(text), "/proc/self/task/%d/stat", (int)tid);
	f = fopen(text, "re");
	if (!f)
		return errno != ENOENT && errno != ESRCH;
	text[fread(text, 1, sizeof(text) - 1, f)] = '\0';
	fclose(f);
	after_name = strrchr(text, ')');
	return after_name &&
	       sscanf(after_name, ") %c %*d %*d %*d %*d %*d %u", &state, &flags) == 2 &&
	       state != 'Z' && !(flags & (PF_IO_WORKER | PF_USER_WORKER));
}

static int call_in_thread(pid_t tid)
{
	if (tid == gettid())
		return request.fn(request.argument);
	atomic_store(&request.tid, tid);
	if (tgkill(getpid(), tid, SIGURG) < 0)
		return errno == ESRCH ? 0 : -errno;
	for (unsigned i = 0; i < THREAD_WAIT_STEPS; i++) {
		if (atomic_load(&request.tid) == 0)
			return atomic_load(&request.result);
		if (!runs_user_code(tid))
			return 0;
		usleep(THREAD_WAIT_STEP_US);
	}
	return -ETIMEDOUT;
}

static bool contains(const pid_t *tids, size_t count, pid_t tid)
{
	while (count > 0)
		if (tids[--count] == tid)
			return true;
	return false;
}

static bool links_to_qemu(const char *link)
{
	char path[PATH_MAX] = "";

	return readlink(link, path, sizeof(path) - 1) > 0 &&
	       strncmp(basename(path), "qemu-", 5) == 0;
}

/* qemu-user shows the emulated program as the process's executable, but not as a thread's. */
static bool is_emulated(void)
{
	return links_to_qemu("/proc/thread-self/exe") && !links_to_qemu("/proc/self/exe");
}

static int call_in_all_threads(
	int (*fn)(uint64_t argument), uint64_t argument, char *error, size_t error_size)
{
	struct sigaction action = {.sa_handler = on_request, .sa_flags = SA_RESTART}, previous;
	DIR *tasks = opendir("/proc/self/task");
	const struct dirent *entry;
	pid_t *done = NULL, tid = 0;
	size_t count = 0;
	int rc = 0;

	if (!tasks) {
		rc = -errno;
		snprintf(error, error_size,
			"cannot drop privileges: /proc/self/task: %s; mount /proc", strerror(-rc));
		return rc;
	}
	request.fn = fn;
	request.argument = argument;
	sigaction(SIGURG, &action, &previous);
	while (rc == 0 && (entry = readdir(tasks)) != NULL) {
		tid = atoi(entry->d_name);
		if (tid <= 0 || contains(done, count, tid))
			continue;
		/* The second thread is the emulator's own, and cannot run our signal handler. */
		if (count == 1 && is_emulated())
			RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
				"thread %d belongs to qemu-user and keeps its privileges; "
				"in production, use the build for this host's architecture",
				(int)tid);
		else
			rc = call_in_thread(tid);
		done = reallocarray(done, count + 1, sizeof(*done));
		RP_ASSERT(done != NULL);
		done[count++] = tid;
		/* The thread may have started another thread before the signal arrived. */
		rewinddir(tasks);
	}
	atomic_store(&request.tid, 0);
	sigaction(SIGURG, &previous, NULL);
	closedir(tasks);
	free(done);
	if (rc < 0)
		snprintf(error, error_size, "cannot drop the privileges of thread %d: %s", (int)tid,
			rc == -ETIMEDOUT ? "the thread does not handle SIGURG; unblock that signal"
					 : strerror(-rc));
	return rc;
}

/* ---- the files that a running node uses ---- */

struct files {
	const struct rp_conf *conf;
	struct rp_port *const *ports;
	uint32_t port_count;
	uid_t uid; /**< the new user, if there is one */
	gid_t gid;
	uint64_t capabilities; /**< that the files checked so far need */
};

/* Calls fn for each file that the node created and removes at exit. */
static void each_own_file(struct files *files, void (*fn)(struct files *files, const char *path))
{
	const struct rp_conf_list *urls = &files->conf->listen_client_urls;

	if (files->conf->admin_socket[0] != '\0')
		fn(files, files->conf->admin_socket);
	if (files->conf->shm.socket[0] != '\0')
		fn(files, files->conf->shm.socket);
	for (unsigned i = 0; i < urls->count; i++) {
		struct rp_conf_endpoint endpoint;

		if (rp_conf_endpoint_parse(urls->items[i], 2379, &endpoint) == 0 &&
			endpoint.is_unix)
			fn(files, endpoint.host);
	}
	for (uint32_t i = 0; i < files->port_count; i++) {
		char lock[PATH_MAX];
		bool bound;
		const char *path = rp_port_socket_path(files->ports[i], &bound);

		if (!path || !bound)
			continue;
		snprintf(lock, sizeof(lock), "%s.lock", path);
		fn(files, path);
		fn(files, lock);
	}
}

static void give_to_user(struct files *files, const char *path)
{
	if (lchown(path, files->uid, files->gid) < 0 && errno != ENOENT)
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING, "cannot give %s to user %s: %s", path,
			files->conf->user, strerror(errno));
}

/* DPDK opens a device's IOMMU group again when the node adds the device again. */
static void each_vfio_group(struct files *files, void (*fn)(struct files *files, const char *path))
{
	DIR *fds = opendir("/proc/self/fd");
	const struct dirent *entry;

	while (fds && (entry = readdir(fds)) != NULL) {
		char path[64] = "";

		if (readlinkat(dirfd(fds), entry->d_name, path, sizeof(path) - 1) > 0 &&
			strncmp(path, "/dev/vfio/", 10) == 0 && strcmp(path + 10, "vfio") != 0)
			fn(files, path);
	}
	if (fds)
		closedir(fds);
}

static bool is_denied(const char *path, int mode)
{
	return faccessat(AT_FDCWD, path, mode, AT_EACCESS) < 0 && errno == EACCES;
}

static void check_readable(struct files *files, const char *path)
{
	if (!path || !is_denied(path, R_OK))
		return;
	files->capabilities |= CAP(DAC_READ_SEARCH);
	RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
		"uid %d has no permission to read %s, so the node keeps CAP_DAC_READ_SEARCH for "
		"reloads; change the owner or mode of the file or its directories",
		(int)geteuid(), path);
}

static void check_option(struct files *files, const char *name, const char *value)
{
	size_t length = strlen(name);

	if (length > 5 && strcmp(name + length - 5, "_file") == 0)
		check_readable(files, value);
}

/* A reload reads the configuration file, and the file of each live option named *_file. */
static void check_reloaded_files(struct files *files)
{
#define STRING_OR_NULL(value) _Generic(value, const char * : value, default : NULL)
#define IF_LIVE(statement) statement
#define IF_FIXED(statement)
#define RP_CONF_OPTION(section, name, type, unit, initial, min, max, change, ...) \
	IF_##change(check_option(files, #name, STRING_OR_NULL(files->conf->section.name));)
#include <node/conf/options.def>
	check_readable(files, rp_conf_file(files->conf));
}

/*
 * CAP_DAC_OVERRIDE would undo a change of user, so only a node without `user` keeps that
 * capability.
 */
static void check_removable(struct files *files, const char *path)
{
	char copy[PATH_MAX];

	snprintf(copy, sizeof(copy), "%s", path);
	if (!is_denied(dirname(copy), W_OK | X_OK))
		return;
	if (files->conf->user[0] == '\0')
		files->capabilities |= CAP(DAC_OVERRIDE);
	else
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"user %s cannot remove %s at exit; put the file in a directory that the "
			"user owns",
			files->conf->user, path);
}

static void check_writable(struct files *files, const char *path)
{
	if (files->conf->user[0] == '\0' && is_denied(path, R_OK | W_OK))
		files->capabilities |= CAP(DAC_OVERRIDE);
}

/* A port's peer may create its socket later, and as any user. */
static bool connects_to_socket(const struct files *files)
{
	bool bound;

	for (uint32_t i = 0; i < files->port_count; i++)
		if (rp_port_socket_path(files->ports[i], &bound) && !bound)
			return true;
	return false;
}

/* ---- the rest of the start of a node that waits ---- */

static void check_creatable(struct files *files, const char *path)
{
	char copy[PATH_MAX];

	snprintf(copy, sizeof(copy), "%s", path);
	if (!is_denied(dirname(copy), W_OK | X_OK))
		return;
	files->capabilities |= CAP(DAC_OVERRIDE);
	RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
		"uid %d cannot create %s, so the node keeps CAP_DAC_OVERRIDE while it waits to join; "
		"put the file in a directory that the user owns",
		(int)geteuid(), path);
}

static bool is_reserved_port(unsigned port)
{
	return port > 0 && port < IPPORT_RESERVED;
}

static bool listens_on_reserved_port(const struct rp_conf *conf)
{
	bool found = is_reserved_port(conf->links.listen);
	struct rp_conf_endpoints nats = {0};
	struct rp_conf_endpoint e;

	for (unsigned i = 0; i < conf->listen_client_urls.count; i++)
		if (rp_conf_endpoint_parse(conf->listen_client_urls.items[i], 2379, &e) == 0)
			found |= is_reserved_port(e.port);
	for (unsigned i = 0; rp_conf_peer_listener(conf, i, &e); i++)
		found |= is_reserved_port(e.port);
	rp_conf_endpoints_parse(conf->nats.listen, &nats);
	for (unsigned i = 0; i < nats.count; i++)
		found |= is_reserved_port(nats.items[i].port);
	if (rp_conf_endpoint_parse(conf->metrics.listen, 0, &e) == 0)
		found |= is_reserved_port(e.port);
	return found;
}

/* Returns the capabilities for the listeners and files that a node opens only at its start. */
static uint64_t start_capabilities(const struct rp_conf *conf)
{
	struct files files = {.conf = conf};

	each_own_file(&files, check_creatable);
	if (is_denied(conf->auth.jwt_private_key, R_OK) ||
		is_denied(conf->auth.jwt_public_key, R_OK) || is_denied(conf->data_dir, X_OK))
		files.capabilities |= CAP(DAC_READ_SEARCH);
	if (listens_on_reserved_port(conf))
		files.capabilities |= CAP(NET_BIND_SERVICE);
	/* The next stage needs CAP_SETPCAP to remove these capabilities from the bounding set. */
	return files.capabilities ? files.capabilities | CAP(SETPCAP) : 0;
}

/* ---- the node ---- */

/* Finds the ids of the option `user`. Returns 0, or -ENOENT with a message in `error`. */
static int user_find(struct files *files, char *error, size_t error_size)
{
	struct passwd entry, *found = NULL;
	char strings[4096];

	getpwnam_r(files->conf->user, &entry, strings, sizeof(strings), &found);
	if (!found) {
		snprintf(error, error_size,
			"user: there is no user \"%s\"; create the user, or remove the option",
			files->conf->user);
		return -ENOENT;
	}
	files->uid = entry.pw_uid;
	files->gid = entry.pw_gid;
	return 0;
}

static bool is_current_user(uid_t uid)
{
	return uid == getuid() && uid == geteuid();
}

static int fail_to_change(const char *name, int rc, char *error, size_t error_size)
{
	snprintf(error, error_size,
		"user: cannot change to user \"%s\": %s; start the node as root or as that user",
		name, strerror(-rc));
	return rc;
}

int rp_privileges_check(const struct rp_conf *conf, char *error, size_t error_size)
{
	const uint64_t needed = CAP(SETUID) | CAP(SETGID);
	struct files files = {.conf = conf};
	int rc;

	if (conf->user[0] == '\0')
		return 0;
	rc = user_find(&files, error, error_size);
	if (rc < 0 || is_current_user(files.uid))
		return rc;
	if ((permitted_capabilities() & needed) != needed)
		return fail_to_change(conf->user, -EPERM, error, error_size);
	return 0;
}

static int change_user(struct files *files, char *error, size_t error_size)
{
	const char *name = files->conf->user;
	int rc = user_find(files, error, error_size);

	if (rc < 0 || is_current_user(files->uid))
		return rc;
	rc = call_in_all_threads(keep_capabilities_across_setuid, 0, error, error_size);
	if (rc < 0)
		return rc;
	/* The C library changes the IDs of all threads. */
	if (initgroups(name, files->gid) == 0 &&
		setresgid(files->gid, files->gid, files->gid) == 0) {
		each_own_file(files, give_to_user);
		each_vfio_group(files, give_to_user);
		if (files->conf->data_dir[0] != '\0' &&
			(rc = rp_storage_chown(files->conf->data_dir, files->uid, files->gid)) != 0)
			RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
				"cannot give data_dir %s to user %s: %s", files->conf->data_dir,
				name, strerror(-rc));
		if (setresuid(files->uid, files->uid, files->uid) == 0)
			return 0;
	}
	return fail_to_change(name, -errno, error, error_size);
}

static void log_result(void)
{
#define NAME(name) [CAP_##name] = " CAP_" #name
	static const char *const names[64] = {NAME(DAC_OVERRIDE), NAME(DAC_READ_SEARCH),
		NAME(NET_ADMIN), NAME(NET_RAW), NAME(IPC_LOCK), NAME(SYS_RAWIO), NAME(SYS_ADMIN),
		NAME(BPF), NAME(NET_BIND_SERVICE), NAME(SETPCAP)};
	uint64_t kept = permitted_capabilities();
	char text[256] = "";

	for (unsigned cap = 0; cap < RP_ARRAY_SIZE(names); cap++)
		if (kept >> cap & 1 && names[cap])
			strcat(text, names[cap]);
	RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "running as uid %d with capabilities:%s", (int)geteuid(),
		kept ? text : " none");
}

int rp_privileges_drop(const struct rp_conf *conf, struct rp_port *const *ports,
	uint32_t port_count, enum rp_privileges_stage stage, char *error, size_t error_size)
{
	struct files files = {.conf = conf, .ports = ports, .port_count = port_count};
	uint64_t keep = rp_port_capabilities();
	int rc = conf->user[0] != '\0' ? change_user(&files, error, error_size) : 0;

	if (rc < 0)
		return rc;
	/* Without effective capabilities, the checks show what the user's own permissions allow. */
	set_capabilities(permitted_capabilities(), 0);
	check_reloaded_files(&files);
	each_own_file(&files, check_removable);
	each_vfio_group(&files, check_writable);
	if (conf->data_dir[0] != '\0')
		check_writable(&files, conf->data_dir);
	if (conf->user[0] == '\0' && connects_to_socket(&files))
		keep |= CAP(DAC_OVERRIDE);
	if (stage == RP_PRIVILEGES_WAITING)
		keep |= start_capabilities(conf);
	rc = call_in_all_threads(restrict_thread, keep | files.capabilities, error, error_size);
	if (rc == 0)
		log_result();
	return rc;
}

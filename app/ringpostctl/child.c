/* SPDX-License-Identifier: Apache-2.0 */

/* Runs, reads and stops the command of a job; see child.h. */

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "child.h"

/** The time between SIGTERM and SIGKILL. */
#define GRACE_NS (2 * RP_NS_PER_S)
/** The default capacity of a pipe. */
#define PIPE_BYTES 65536

static struct rlimit original_files;

static bool is_program(const char *path)
{
	struct stat file;

	return stat(path, &file) == 0 && S_ISREG(file.st_mode) && access(path, X_OK) == 0;
}

bool child_is_runnable(const char *name)
{
	if (strchr(name, '/'))
		return is_program(name);
	for (const char *folder = getenv("PATH") ?: "/bin:/usr/bin";; folder++) {
		int length = (int)strcspn(folder, ":");
		char path[PATH_MAX];

		snprintf(path, sizeof(path), "%.*s%s%s", length, folder, length ? "/" : "", name);
		if (is_program(path))
			return true;
		folder += length;
		if (*folder == '\0')
			return false;
	}
}

static void pipe_close(int *fd, struct rp_loop_fd *watch)
{
	rp_loop_fd_remove(watch);
	if (*fd >= 0)
		close(*fd);
	*fd = -1;
}

static void on_output(void *ctx, uint32_t events)
{
	struct child *p = ctx;

	rp_loop_fd_remove(&p->output_watch);
}

static void on_errors(void *ctx, uint32_t events)
{
	struct child *p = ctx;
	char text[CHILD_TAIL_BYTES + PIPE_BYTES];
	size_t length = (size_t)(stpcpy(text, p->tail) - text), start;
	ssize_t added = read(p->errors_fd, text + length, PIPE_BYTES);

	if (added == 0)
		pipe_close(&p->errors_fd, &p->errors_watch);
	if (added <= 0)
		return;
	/* The stream stderr would mark the command's lines as warnings for the journal. */
	(void)!write(STDERR_FILENO, text + length, (size_t)added);
	length += (size_t)added;
	start = length > CHILD_TAIL_BYTES ? length - CHILD_TAIL_BYTES : 0;
	for (size_t i = start; i < length; i++)
		p->tail[i - start] = text[i] ?: ' ';
	p->tail[length - start] = '\0';
}

/*
 * Makes the kernel kill the caller's process group when ringpostctl dies. PR_SET_PDEATHSIG alone
 * would spare the processes that the command starts. Only ringpostctl keeps the pipe open, and
 * whichever end closes first sends the signal of the other end.
 */
static void lifeline_arm(const int ends[2])
{
	for (int i = 0; i < 2; i++) {
		fcntl(ends[i], F_SETOWN, -getpid());
		fcntl(ends[i], F_SETSIG, SIGKILL);
		fcntl(ends[i], F_SETFL, O_ASYNC);
	}
}

/* Closes the pipe without a signal. */
static void lifeline_close(const int ends[2])
{
	fcntl(ends[0], F_SETFL, 0);
	fcntl(ends[1], F_SETFL, 0);
	close(ends[0]);
	close(ends[1]);
}

/* Allows for the four descriptors of each child. The commands get the original limit. */
static void raise_file_limit(void)
{
	if (original_files.rlim_max != 0)
		return;
	getrlimit(RLIMIT_NOFILE, &original_files);
	setrlimit(
		RLIMIT_NOFILE, &(struct rlimit){original_files.rlim_max, original_files.rlim_max});
}

/* Runs in the new process, and does not return. `fds` become its standard streams. */
static void execute(
	char *const *argv, const char *const *variables, const int fds[3], const int lifeline[2])
{
	sigset_t none;

	setpgid(0, 0);
	prctl(PR_SET_PDEATHSIG, SIGKILL);
	lifeline_arm(lifeline);
	setrlimit(RLIMIT_NOFILE, &original_files);
	/* A background process group would be stopped when it touches the terminal. */
	signal(SIGTTOU, SIG_IGN);
	signal(SIGTTIN, SIG_IGN);
	sigemptyset(&none);
	sigprocmask(SIG_SETMASK, &none, NULL);
	for (int i = 0; i < 3; i++)
		if (fds[i] >= 0)
			dup2(fds[i], i);
	for (; *variables; variables += 2)
		setenv(variables[0], variables[1], 1);
	execvp(argv[0], argv);
	dprintf(STDERR_FILENO, "ringpostctl: cannot run %s: %s\n", argv[0], strerror(errno));
	_exit(CHILD_NOT_FOUND);
}

int child_start(struct child *p, struct rp_loop *loop, char *const *argv,
	const char *const *variables, struct rp_span input, bool capture)
{
	/* With a file in memory, the command can read its input at any pace, or not at all. */
	int file = memfd_create("job", MFD_CLOEXEC), output[2] = {-1, -1}, errors[2] = {-1, -1};
	int lifeline[2] = {-1, -1};
	pid_t pid = -1;
	int rc;

	raise_file_limit();
	if (file >= 0 && pwrite(file, input.data, input.length, 0) == (ssize_t)input.length &&
		(!capture || pipe2(output, O_CLOEXEC) == 0) && pipe2(errors, O_CLOEXEC) == 0 &&
		pipe2(lifeline, O_CLOEXEC) == 0)
		pid = fork();
	if (pid == 0)
		execute(argv, variables, (int[]){file, output[1], errors[1]}, lifeline);
	rc = pid < 0 ? -errno : 0;
	close(file);
	close(output[1]);
	close(errors[1]);
	if (pid < 0) {
		close(output[0]);
		close(errors[0]);
		lifeline_close(lifeline);
		return rc;
	}
	/* The group must exist before a signal is sent, whichever process runs first. */
	setpgid(pid, pid);
	*p = (struct child){.pid = pid,
		.loop = loop,
		.output_fd = output[0],
		.errors_fd = errors[0],
		.lifeline = {lifeline[0], lifeline[1]}};
	fcntl(p->output_fd, F_SETFL, O_NONBLOCK);
	fcntl(p->errors_fd, F_SETFL, O_NONBLOCK);
	rp_loop_fd_setup(&p->output_watch, on_output, p);
	rp_loop_fd_setup(&p->errors_watch, on_errors, p);
	rp_loop_fd_add(loop, &p->errors_watch, p->errors_fd, EPOLLIN);
	return 0;
}

size_t child_read(struct child *p, uint8_t *buffer, size_t size)
{
	ssize_t length = p->output_fd >= 0 ? read(p->output_fd, buffer, size) : 0;

	if (length == 0)
		pipe_close(&p->output_fd, &p->output_watch);
	else if (length < 0 && !p->output_watch.loop)
		rp_loop_fd_add(p->loop, &p->output_watch, p->output_fd, EPOLLIN);
	return length > 0 ? (size_t)length : 0;
}

/* Returns the length of the tail without its final line feeds. */
static size_t tail_length(const struct child *p)
{
	size_t length = strlen(p->tail);

	while (length > 0 && p->tail[length - 1] == '\n')
		length--;
	return length;
}

/* Appends as much of the end of the tail as fits to the terminated `text`. */
static void tail_append(struct child *p, char *text, size_t size)
{
	size_t used = strlen(text), end = tail_length(p), start;

	if (used + sizeof(": ") >= size)
		return;
	start = end - RP_MIN(end, size - used - sizeof(": "));
	/* Skip the rest of a UTF-8 character that has lost its first byte. */
	while (start < end && (p->tail[start] & 0xc0) == 0x80)
		start++;
	p->is_tail_cut = start > 0;
	if (start < end)
		snprintf(text + used, size - used, ": %.*s", (int)(end - start), p->tail + start);
}

bool child_has_ended(struct child *p, char *failure, size_t size)
{
	siginfo_t info = {0};

	if (p->output_fd >= 0 ||
		waitid(P_PID, (id_t)p->pid, &info, WEXITED | WNOHANG | WNOWAIT) != 0 ||
		!info.si_pid)
		return false;
	if (p->errors_fd >= 0)
		on_errors(p, EPOLLIN);
	p->status = info.si_code == CLD_EXITED ? info.si_status : CHILD_KILLED;
	failure[0] = '\0';
	if (p->status == 0)
		return true;
	snprintf(failure, size, "the command %s %d",
		info.si_code == CLD_EXITED ? "exited with status" : "was killed by signal",
		info.si_status);
	tail_append(p, failure, size);
	return true;
}

bool child_retry_delay(const struct child *p, uint32_t *delay_ms)
{
	static const char prefix[] = "retry_after=";
	size_t length = tail_length(p);
	const char *line_feed = memrchr(p->tail, '\n', length);
	const char *line = line_feed ? line_feed + 1 : p->tail;
	const char *number;
	double seconds;
	char *end;

	if (strncmp(line, prefix, strlen(prefix)) != 0)
		return false;
	number = line + strlen(prefix);
	seconds = strtod(number, &end);
	if (end == number || end != p->tail + length || !(seconds >= 0))
		return false;
	*delay_ms = (uint32_t)RP_MIN(seconds * 1000, (double)UINT32_MAX);
	return true;
}

bool child_stop(struct child *p)
{
	uint8_t discarded[PIPE_BYTES];
	char failure[1];

	if (p->pid == 0)
		return true;
	if (p->kill_ns == 0) {
		p->kill_ns = rp_loop_clock_ns() + GRACE_NS;
		kill(-p->pid, SIGTERM);
	}
	child_read(p, discarded, sizeof(discarded));
	if (!child_has_ended(p, failure, sizeof(failure)) && rp_loop_clock_ns() < p->kill_ns)
		return false;
	kill(-p->pid, SIGKILL);
	/* A process that has left the group could keep the pipe open. */
	pipe_close(&p->output_fd, &p->output_watch);
	return child_has_ended(p, failure, sizeof(failure));
}

void child_free(struct child *p)
{
	if (p->pid == 0)
		return;
	waitpid(p->pid, NULL, 0);
	lifeline_close(p->lifeline);
	pipe_close(&p->output_fd, &p->output_watch);
	pipe_close(&p->errors_fd, &p->errors_watch);
	p->pid = 0;
}

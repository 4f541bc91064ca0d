/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs a program whose syncs take longer: slow_disk MICROSECONDS PROGRAM [ARGUMENT]...
 *
 * A seccomp filter reports each fsync(), fdatasync() and syncfs() to a child process, which lets
 * the call continue after the delay. Unlike a preloaded library, the filter also reaches programs
 * in Go, which bypass libc. The program keeps this process's id, and the child ends with it.
 */

#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

/* So many syncs can wait at the same time. */
#define THREADS 16

static int listener;
static useconds_t delay_us;

/* Installs the filter, and returns the descriptor that reports the syncs. */
static int intercept_syncs(void)
{
	struct sock_filter filter[] = {
		BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 3, 0),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 2, 0),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_syncfs, 1, 0),
		BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
		BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
	};
	struct sock_fprog program = {.len = sizeof(filter) / sizeof(filter[0]), .filter = filter};
	/* A signal must not restart the delay, and the program keeps its speed of speculation. */
	unsigned flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV |
			 SECCOMP_FILTER_FLAG_SPEC_ALLOW;
	int fd;

	if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0)
		err(1, "cannot give up new privileges");
	fd = (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
	if (fd < 0)
		err(1, "cannot install the seccomp filter, which needs Linux 5.19");
	return fd;
}

static void *delay_syncs(void *unused)
{
	for (;;) {
		struct seccomp_notif call = {0};
		struct seccomp_notif_resp response = {.flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};

		if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) {
			/* A signal has interrupted either this thread or the caller. */
			if (errno == EINTR || errno == ENOENT)
				continue;
			err(1, "cannot receive a sync");
		}
		usleep(delay_us);
		response.id = call.id;
		/* The response fails only if the caller has been killed. */
		ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
	}
	return unused;
}

static void supervise(pid_t program)
{
	pthread_t thread;

	prctl(PR_SET_PDEATHSIG, SIGKILL);
	if (getppid() != program)
		exit(0);
	prctl(PR_SET_TIMERSLACK, 1);
	for (int i = 1; i < THREADS; i++) {
		if (pthread_create(&thread, NULL, delay_syncs, NULL) != 0)
			errx(1, "cannot create a thread");
	}
	delay_syncs(NULL);
}

int main(int argc, char **argv)
{
	pid_t program = getpid(), child;

	if (argc < 3)
		errx(2, "usage: slow_disk MICROSECONDS PROGRAM [ARGUMENT]...");
	delay_us = (useconds_t)strtoul(argv[1], NULL, 10);
	listener = intercept_syncs();
	child = fork();
	if (child < 0)
		err(1, "cannot fork");
	if (child == 0)
		supervise(program);
	execvp(argv[2], argv + 2);
	err(1, "cannot run %s", argv[2]);
}

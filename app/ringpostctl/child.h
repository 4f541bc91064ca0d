/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The command that `ringpostctl work` runs for one job, in a process group of its own. No function
 * blocks. Output wakes the event loop, and the caller must also let SIGCHLD wake the loop.
 */

#include <sys/types.h>

#include <base/loop/loop.h>

/** How much of the end of standard error a failure reports. */
#define CHILD_TAIL_BYTES 4096

/** The `status` of a child that a signal has killed. */
#define CHILD_KILLED (-1)
/** The exit statuses with which a shell, or child_start(), reports that a command cannot run. */
#define CHILD_NOT_EXECUTABLE 126
#define CHILD_NOT_FOUND 127

/** A child process. Zero the struct before use. */
struct child {
	pid_t pid; /**< 0 before the start. The process is not reaped before child_free(). */
	struct rp_loop *loop;
	/** The pipes for standard output and standard error, or -1. */
	int output_fd, errors_fd;
	int lifeline[2]; /**< A pipe whose closing kills the process group. */
	struct rp_loop_fd output_watch, errors_watch;
	uint64_t kill_ns; /**< The time for SIGKILL, or 0 unless the child is being stopped. */
	/** Set by child_has_ended(): the exit status, or CHILD_KILLED after a signal. */
	int status;
	bool is_tail_cut; /**< Set by child_has_ended(): `failure` lacks the start of `tail`. */
	char tail[CHILD_TAIL_BYTES + 1];
};

/** Returns true if `name` is an executable file, or can be found in PATH. */
bool child_is_runnable(const char *name);

/**
 * Starts a command. Its standard error is copied to that of ringpostctl. If ringpostctl dies
 * before child_free(), the command's process group gets SIGKILL.
 *
 * @param variables Names and values of further environment variables, in turn, and then NULL.
 * @param input The contents of standard input.
 * @param capture False if the command inherits the standard output of ringpostctl.
 * @return 0 or -errno.
 */
int child_start(struct child *p, struct rp_loop *loop, char *const *argv,
	const char *const *variables, struct rp_span input, bool capture);

/**
 * Reads standard output. The output wakes the loop only after this function has found none, so a
 * caller that stops reading applies backpressure.
 *
 * @return The number of bytes, or 0 if there are none for now or for good.
 */
size_t child_read(struct child *p, uint8_t *buffer, size_t size);

/**
 * Checks whether the command has exited and child_read() has reached the end of its output.
 *
 * @param failure Receives "" after a success, and otherwise the status and as much of the end of
 *   standard error as fits.
 */
bool child_has_ended(struct child *p, char *failure, size_t size);

/**
 * Looks for the line retry_after=SECONDS at the end of the standard error of a child that has
 * ended.
 *
 * @return True if `*delay_ms` has been set.
 */
bool child_retry_delay(const struct child *p, uint32_t *delay_ms);

/**
 * Stops the process group with SIGTERM, and with SIGKILL after a grace period. Call the function
 * repeatedly until it returns true.
 */
bool child_stop(struct child *p);

/** Reaps a child that has ended or has been stopped, and closes its pipes. */
void child_free(struct child *p);

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The queue of log lines and its writer thread; see log_queue.h.
 *
 * The queue has two buffers. The threads that log append to one, while the writer thread empties
 * the other without the lock. No thread holds the lock during a call that can block.
 */

#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include <base/util/crash.h>
#include <base/util/log.h>
#include <base/util/log_queue.h>
#include <base/util/units.h>

/* A buffer takes about 30,000 lines. Only the pages that have been used are resident. */
#define LOG_QUEUE_BYTES (4u << 20)
#define FLUSH_IDLE_MS 2000
#define FLUSH_TOTAL_MS 10000
/* The other threads of a crashed process keep running during this wait, so the wait is short. */
#define FLUSH_CRASH_MS 1000

static char log_buffers[2][LOG_QUEUE_BYTES];

static struct {
	/* These fields are set when the queue opens. */
	FILE *stream;
	pid_t pid; /* A child of fork() has no writer thread. */
	pthread_t writer;
	bool is_pipe_or_socket;
	_Atomic(rp_log_queue_reader_fn) reader;

	pthread_mutex_t lock;
	pthread_cond_t has_lines;
	/* The lock protects the buffer that takes new lines. */
	unsigned filling;
	size_t filled_bytes;

	/* All bytes that have entered the queue, and those that the writer has finished with. */
	_Atomic uint64_t queued_bytes, finished_bytes;
	_Atomic uint64_t dropped_lines;
} log_queue = {.lock = PTHREAD_MUTEX_INITIALIZER, .has_lines = PTHREAD_COND_INITIALIZER};

static void log_queue_drop(const char *text, size_t length)
{
	uint64_t lines = 0;

	for (size_t i = 0; i < length; i++)
		lines += text[i] == '\n';
	log_queue.dropped_lines += lines;
}

/* ---- The threads that log ---- */

/*
 * Writes as much as the output takes without blocking, and returns that number of bytes. A line
 * that leaves in this way survives even SIGKILL. A file can block despite RWF_NOWAIT, and an old
 * kernel refuses the flag. O_NONBLOCK would also affect the other processes that share the output.
 */
static size_t log_queue_write_now(const char *text, size_t length)
{
	const struct iovec part = {(void *)text, length};
	ssize_t written;

	if (!log_queue.is_pipe_or_socket || log_queue.reader)
		return 0;
	/* The line must not overtake the queue. */
	if (log_queue.finished_bytes != log_queue.queued_bytes)
		return 0;
	written = pwritev2(STDERR_FILENO, &part, 1, /* offset= */ -1, RWF_NOWAIT);
	return written > 0 ? (size_t)written : 0;
}

static void log_queue_append(const char *text, size_t length)
{
	if (length > LOG_QUEUE_BYTES - log_queue.filled_bytes) {
		log_queue_drop(text, length);
		return;
	}
	memcpy(log_buffers[log_queue.filling] + log_queue.filled_bytes, text, length);
	log_queue.filled_bytes += length;
	log_queue.queued_bytes += length;
	pthread_cond_signal(&log_queue.has_lines);
}

static ssize_t log_queue_on_write(void *cookie, const char *text, size_t length)
{
	int saved_errno = errno;
	size_t written;

	if (getpid() != log_queue.pid)
		return write(STDERR_FILENO, text, length);
	pthread_mutex_lock(&log_queue.lock);
	written = log_queue_write_now(text, length);
	if (written < length)
		log_queue_append(text + written, length - written);
	pthread_mutex_unlock(&log_queue.lock);
	errno = saved_errno;
	return (ssize_t)length;
}

/* ---- The writer thread ---- */

/* Writes to standard error, however long that takes. Returns false after dropping lines. */
static bool log_queue_write_all(const char *text, size_t length)
{
	while (length > 0) {
		ssize_t written = write(STDERR_FILENO, text, length);

		if (written > 0) {
			text += written;
			length -= (size_t)written;
		} else if (written < 0 && (errno == EAGAIN || errno == EINTR)) {
			/* Another process may have made the shared output non-blocking. */
			poll(&(struct pollfd){.fd = STDERR_FILENO, .events = POLLOUT}, 1, -1);
		} else {
			log_queue_drop(text, length);
			return false;
		}
	}
	return true;
}

/* Returns the size of the first lines that a pipe keeps apart from the lines of other processes. */
static size_t log_queue_atomic_bytes(const char *text, size_t length)
{
	size_t bytes = RP_MIN(length, (size_t)PIPE_BUF);
	const char *newline = memrchr(text, '\n', bytes);

	return newline ? (size_t)(newline + 1 - text) : bytes;
}

/* Passes the lines of a buffer on. Returns false if the last write has failed. */
static bool log_queue_empty_buffer(char *text, size_t length)
{
	bool has_succeeded = true;

	while (length > 0) {
		rp_log_queue_reader_fn reader = log_queue.reader;
		char *newline = reader ? memchr(text, '\n', length) : NULL;
		size_t bytes;

		if (newline) {
			bytes = (size_t)(newline + 1 - text);
			*newline = '\0';
			reader(text);
		} else {
			bytes = log_queue_atomic_bytes(text, length);
			has_succeeded = log_queue_write_all(text, bytes);
		}
		text += bytes;
		length -= bytes;
		log_queue.finished_bytes += bytes;
	}
	return has_succeeded;
}

/* Exchanges the buffers, and returns the one with the lines so far. */
static char *log_queue_take_buffer(size_t *length, bool waits_for_lines)
{
	char *text;

	pthread_mutex_lock(&log_queue.lock);
	while (waits_for_lines && log_queue.filled_bytes == 0)
		pthread_cond_wait(&log_queue.has_lines, &log_queue.lock);
	text = log_buffers[log_queue.filling];
	*length = log_queue.filled_bytes;
	log_queue.filling ^= 1;
	log_queue.filled_bytes = 0;
	pthread_mutex_unlock(&log_queue.lock);
	return text;
}

static void *log_queue_main(void *unused)
{
	uint64_t reported_lines = 0;
	bool output_works = true;

	for (;;) {
		/* An output that fails would only lose the report too. */
		bool must_report = output_works && log_queue.dropped_lines > reported_lines;
		size_t length;
		char *text = log_queue_take_buffer(&length, /* waits_for_lines= */ !must_report);
		uint64_t dropped_lines = log_queue.dropped_lines;

		/* The report enters the empty buffer, and so stands where the lines are missing. */
		if (must_report) {
			rp_log(RP_LOG_NODE, RP_LOG_WARNING,
				"%" PRIu64
				" log lines were dropped, because the log's reader was too "
				"slow or a write failed; check the program or the disk that takes the log",
				dropped_lines - reported_lines);
			reported_lines = dropped_lines;
		}
		output_works = log_queue_empty_buffer(text, length);
	}
	return NULL;
}

/* ---- The end of the process ---- */

/* Returns true if the lines so far have been written in time. A signal handler may call this. */
static bool log_queue_wait(unsigned total_ms)
{
	const uint64_t goal_bytes = log_queue.queued_bytes;
	unsigned idle_ms = 0;

	if (getpid() != log_queue.pid)
		return true;
	for (unsigned ms = 0; ms < total_ms && idle_ms < FLUSH_IDLE_MS; ms++) {
		uint64_t before_bytes = log_queue.finished_bytes;

		if (before_bytes >= goal_bytes)
			return true;
		poll(NULL, 0, 1);
		idle_ms = log_queue.finished_bytes == before_bytes ? idle_ms + 1 : 0;
	}
	return false;
}

void rp_log_queue_flush(void)
{
	/* The second wait is for the report of dropped lines, which the first wait can cause. */
	if (log_queue_wait(FLUSH_TOTAL_MS))
		log_queue_wait(FLUSH_CRASH_MS);
}

static bool log_queue_flush_briefly(void)
{
	return log_queue_wait(FLUSH_CRASH_MS);
}

/* ---- Opening ---- */

static int log_queue_start_writer(void)
{
	sigset_t blocked, before;
	int error;

	rp_crash_helper_mask(&blocked);
	pthread_sigmask(SIG_SETMASK, &blocked, &before);
	error = pthread_create(&log_queue.writer, NULL, log_queue_main, NULL);
	pthread_sigmask(SIG_SETMASK, &before, NULL);
	if (error == 0)
		pthread_setname_np(log_queue.writer, "rp-log");
	return -error;
}

FILE *rp_log_queue_open(rp_log_queue_reader_fn reader)
{
	struct stat st;
	FILE *stream;
	int error;

	log_queue.reader = reader;
	if (log_queue.stream)
		return log_queue.stream;
	stream = fopencookie(NULL, "w", (cookie_io_functions_t){.write = log_queue_on_write});
	if (!stream)
		return NULL;
	error = log_queue_start_writer();
	if (error < 0) {
		fclose(stream);
		errno = -error;
		return NULL;
	}
	setvbuf(stream, NULL, _IOLBF, 0);
	if (fstat(STDERR_FILENO, &st) == 0)
		log_queue.is_pipe_or_socket = S_ISFIFO(st.st_mode) || S_ISSOCK(st.st_mode);
	log_queue.pid = getpid();
	log_queue.stream = stream;
	atexit(rp_log_queue_flush);
	rp_log_flush_before_abort = log_queue_flush_briefly;
	return stream;
}

void rp_log_queue_share_cpus(void)
{
	cpu_set_t cpus;

	if (log_queue.stream && sched_getaffinity(0, sizeof(cpus), &cpus) == 0)
		pthread_setaffinity_np(log_queue.writer, sizeof(cpus), &cpus);
}

uint64_t rp_log_queue_dropped_lines(void)
{
	return log_queue.dropped_lines;
}

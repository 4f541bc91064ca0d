/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the queue of log lines. A process has one queue, so each case runs in a child. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <fcntl.h>
#include <semaphore.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/crash.h>
#include <base/util/log.h>
#include <base/util/log_queue.h>

/* Lines of about 1,000 bytes: more than a pipe holds, and more than the queue holds. */
#define BURST_LINES 300
#define FLOOD_LINES 12000
#define CHILD_TIMEOUT_S 60

/* The child writes a byte to this pipe when it has logged its lines. */
static int logged[2];

static void log_lines(unsigned count)
{
	for (unsigned i = 0; i < count; i++)
		rp_log(RP_LOG_NODE, RP_LOG_INFO, "line %u %950s", i, "");
	RP_ASSERT(write(logged[1], "", 1) == 1);
}

/* Runs `fn` in a child whose standard error is `output`, and waits until the child has logged. */
static pid_t start_child(int output, rp_log_queue_reader_fn reader, void (*fn)(void))
{
	pid_t child;
	char byte;

	assert_int_equal(pipe(logged), 0);
	fflush(NULL);
	child = fork();
	if (child == 0) {
		alarm(CHILD_TIMEOUT_S);
		setrlimit(RLIMIT_CORE, &(struct rlimit){0});
		signal(SIGSEGV, SIG_DFL);
		dup2(output, STDERR_FILENO);
		stderr = rp_log_queue_open(reader);
		rp_crash_report_install();
		fn();
		exit(0);
	}
	close(output);
	close(logged[1]);
	assert_int_equal(read(logged[0], &byte, 1), 1);
	close(logged[0]);
	return child;
}

static int status_of(pid_t child)
{
	int status;

	assert_int_equal(waitpid(child, &status, 0), child);
	return status;
}

struct outcome {
	unsigned lines, dropped_lines, assertions, crashes;
	int status;
};

/* Runs a child whose reader begins only after the child has logged. Checks the order of lines. */
static struct outcome read_late(void (*fn)(void))
{
	struct outcome o = {0};
	unsigned number, least = 0;
	char line[2048];
	int ends[2];
	pid_t child;
	FILE *in;

	assert_int_equal(pipe(ends), 0);
	child = start_child(ends[1], NULL, fn);
	in = fdopen(ends[0], "r");
	while (fgets(line, sizeof(line), in)) {
		if (sscanf(line, "[node] info: line %u", &number) == 1) {
			assert_true(number >= least);
			least = number + 1;
			o.lines++;
		} else if (sscanf(line, "[node] warning: %u log lines were dropped", &number) ==
			   1) {
			o.dropped_lines += number;
		} else {
			o.assertions += strstr(line, "assertion failed") != NULL;
			o.crashes += strstr(line, "has crashed with") != NULL;
		}
	}
	fclose(in);
	o.status = status_of(child);
	return o;
}

static void burst(void)
{
	log_lines(BURST_LINES);
}

static void flood(void)
{
	log_lines(FLOOD_LINES);
}

static void burst_and_crash(void)
{
	burst();
	raise(SIGSEGV);
}

static void burst_and_fail(void)
{
	burst();
	RP_ASSERT(logged[0] == logged[1]);
}

static void test_exit_waits_for_a_burst(void **state)
{
	struct outcome o = read_late(burst);

	assert_int_equal(o.status, 0);
	assert_int_equal(o.lines, BURST_LINES);
}

static void test_each_line_of_a_flood_is_written_or_counted(void **state)
{
	struct outcome o = read_late(flood);

	assert_true(o.dropped_lines > 0);
	assert_int_equal(o.lines + o.dropped_lines, FLOOD_LINES);
}

static void test_crash_waits_for_the_lines(void **state)
{
	struct outcome o = read_late(burst_and_crash);

	assert_int_equal(WTERMSIG(o.status), SIGSEGV);
	assert_int_equal(o.lines, BURST_LINES);
	o = read_late(burst_and_fail);
	assert_int_equal(WTERMSIG(o.status), SIGABRT);
	assert_int_equal(o.lines, BURST_LINES);
	assert_int_equal(o.assertions, 1);
	assert_int_equal(o.crashes, 1);
}

static void overflow_stack(void)
{
	log_lines(1);
	setrlimit(RLIMIT_STACK, &(struct rlimit){1 << 20, 1 << 20});
	for (unsigned i = 0; i < 1 << 16; i++)
		*(volatile char *)alloca(1024) = 0;
}

static void test_stack_overflow_is_reported(void **state)
{
	struct outcome o = read_late(overflow_stack);

	assert_int_equal(WTERMSIG(o.status), SIGSEGV);
	assert_int_equal(o.crashes, 1);
}

static sem_t writer_is_held, writer_may_continue;

static void write_when_allowed(char *line)
{
	sem_post(&writer_is_held);
	sem_wait(&writer_may_continue);
	dprintf(STDERR_FILENO, "%s\n", line);
}

/* Logs a line while the pipe has space, and the writer thread still has an earlier line. */
static void log_behind_a_held_writer(void)
{
	sem_init(&writer_is_held, 0, 0);
	sem_init(&writer_may_continue, 0, 0);
	rp_log_queue_open(write_when_allowed);
	log_lines(1);
	sem_wait(&writer_is_held);
	rp_log_queue_open(/* reader= */ NULL);
	rp_log(RP_LOG_NODE, RP_LOG_INFO, "line 1");
	sem_post(&writer_may_continue);
}

static void test_no_line_overtakes_the_queue(void **state)
{
	assert_int_equal(read_late(log_behind_a_held_writer).lines, 2);
}

static void hang(char *line)
{
	for (;;)
		pause();
}

static void test_function_that_hangs_stops_neither_logging_nor_the_exit(void **state)
{
	assert_int_equal(status_of(start_child(dup(STDERR_FILENO), hang, flood)), 0);
}

static void burst_and_count(void)
{
	burst();
	rp_log_queue_flush();
	_exit(rp_log_queue_dropped_lines() == BURST_LINES ? 0 : 1);
}

static void test_failed_writes_are_counted(void **state)
{
	int full = open("/dev/full", O_WRONLY);

	assert_int_equal(status_of(start_child(full, NULL, burst_and_count)), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_exit_waits_for_a_burst),
		cmocka_unit_test(test_each_line_of_a_flood_is_written_or_counted),
		cmocka_unit_test(test_crash_waits_for_the_lines),
		cmocka_unit_test(test_stack_overflow_is_reported),
		cmocka_unit_test(test_no_line_overtakes_the_queue),
		cmocka_unit_test(test_function_that_hangs_stops_neither_logging_nor_the_exit),
		cmocka_unit_test(test_failed_writes_are_counted),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

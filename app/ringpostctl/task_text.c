/* SPDX-License-Identifier: Apache-2.0 */

/* Prints the status of a task. See task_text.h. */

#include <stdio.h>
#include <string.h>
#include <time.h>

#include <queue/task.h>

#include "client.h"
#include "table.h"
#include "task_text.h"

/** The widths of the labels that begin the lines of the state, and those of the history. */
#define STATE_WIDTH 8
#define HISTORY_WIDTH 10

const char *member_text(const json_t *object, const char *name)
{
	return json_string_value(json_object_get(object, name)) ?: "";
}

static json_int_t member_number(const json_t *object, const char *name)
{
	return json_integer_value(json_object_get(object, name));
}

void task_error_print(const json_t *error)
{
	printf("%s: %s", ESCAPED(member_text(error, "code")),
		ESCAPED(member_text(error, "reason")));
	if (json_object_get(error, "frame"))
		printf(" (%s)", ESCAPED(member_text(error, "frame")));
}

static void text_line(int width, const char *label, const json_t *object, const char *name)
{
	if (json_object_get(object, name))
		printf("%-*s %s\n", width, label, ESCAPED(member_text(object, name)));
}

static void error_line(int width, const char *label, const json_t *object)
{
	const json_t *error = json_object_get(object, "error");

	if (!error)
		return;
	printf("%-*s ", width, label);
	task_error_print(error);
	putchar('\n');
}

/* Prints a time of the wall clock in the local time zone, unless the time is 0. */
static void time_line(const char *label, json_int_t at_ms)
{
	time_t seconds = (time_t)(at_ms / 1000);
	char text[32], zone[8];
	struct tm local;

	if (at_ms <= 0 || !localtime_r(&seconds, &local))
		return;
	strftime(text, sizeof(text), "%F %T", &local);
	strftime(zone, sizeof(zone), "%z", &local);
	printf("%-*s %s.%03d %s\n", HISTORY_WIDTH, label, text, (int)(at_ms % 1000), zone);
}

static void duration_line(const char *label, json_int_t duration_ms)
{
	char text[TABLE_CELL_SIZE];

	text_ns(text, (uint64_t)duration_ms * RP_NS_PER_MS);
	printf("%-*s %s\n", HISTORY_WIDTH, label, duration_ms > 0 ? text : "under 1 ms");
}

static void attempt_print(const json_t *attempt)
{
	json_int_t started_ms = member_number(attempt, "started_at_ms");
	json_int_t ended_ms = member_number(attempt, "ended_at_ms");

	printf("\nattempt %" JSON_INTEGER_FORMAT ":\n", member_number(attempt, "attempt"));
	text_line(HISTORY_WIDTH, "  worker", attempt, "worker");
	time_line("  started", started_ms);
	time_line("  ended", ended_ms);
	if (started_ms > 0 && ended_ms >= started_ms)
		duration_line("  ran", ended_ms - started_ms);
	text_line(HISTORY_WIDTH, "  cause", attempt, "cause");
	error_line(HISTORY_WIDTH, "  error", attempt);
}

static void history_print(const json_t *history)
{
	const json_int_t attempts_max = member_number(history, "attempts_max");
	const json_t *attempt;
	size_t i;

	if (!history)
		return;
	putchar('\n');
	time_line("submitted", member_number(history, "submitted_at_ms"));
	if (json_object_get(history, "waited_ms"))
		duration_line("waited", member_number(history, "waited_ms"));
	if (attempts_max > 0)
		printf("%-*s %" JSON_INTEGER_FORMAT " failed attempt%s\n", HISTORY_WIDTH, "limit",
			attempts_max, text_plural((uint64_t)attempts_max));
	time_line("next run", member_number(history, "next_attempt_at_ms"));
	if (json_is_true(json_object_get(history, "incomplete")))
		printf("%-*s %s\n", HISTORY_WIDTH, "history",
			"incomplete, as after a restart or a failover, or during an upgrade");
	json_array_foreach(json_object_get(history, "attempts"), i, attempt)
	{
		attempt_print(attempt);
	}
}

/* Indents each line, so that none can pass for a part of the status. */
static void traceback_print(const char *text)
{
	puts("\ntraceback:");
	while (*text != '\0') {
		size_t indent = strspn(text, " \t"), length = strcspn(text + indent, "\n");
		char line[RP_ESCAPE_BYTES(RP_TRACEBACK_BYTES_MAX)];

		printf("  %.*s%s\n", (int)indent, text,
			rp_escape(line, sizeof(line), text + indent, length));
		text += indent + length;
		text += *text == '\n';
	}
}

void task_status_print(const json_t *task)
{
	const char *traceback = member_text(json_object_get(task, "error"), "traceback");

	text_line(STATE_WIDTH, "state", task, "state");
	printf("%-*s %" JSON_INTEGER_FORMAT "\n", STATE_WIDTH, "attempt",
		member_number(task, "attempt"));
	text_line(STATE_WIDTH, "progress", task, "progress");
	error_line(STATE_WIDTH, "error", task);
	history_print(json_object_get(task, "history"));
	if (traceback[0] != '\0')
		traceback_print(traceback);
}

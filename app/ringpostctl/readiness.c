/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the readiness check of a worker; see readiness.h. */

#include <signal.h>
#include <stdio.h>
#include <string.h>

#include <base/util/journald.h>
#include <base/util/span.h>
#include <model/json.h>

#include "readiness.h"

/** The pause between the end of a check and the start of the next one. */
#define INTERVAL_NS RP_NS_PER_S
#define TIMEOUT_NS (5 * RP_NS_PER_S)
#define TEXT_TIMEOUT "the command has run for more than 5 s"
/** The output of a check may begin with this text and a number. */
#define SLOTS_PREFIX "slots="
#define READ_BYTES 4096

void readiness_init(
	struct readiness *r, struct rp_loop *loop, char *command, uint32_t default_slots)
{
	*r = (struct readiness){.command = command,
		.loop = loop,
		.default_slots = default_slots,
		.slots = command ? 0 : default_slots};
}

/* Takes the result of a check, and prints a change. `cause` explains a result of 0. */
static void set_slots(struct readiness *r, uint32_t slots, const char *cause)
{
	bool is_news = !r->has_result || slots != r->slots;

	r->slots = slots;
	r->has_result = true;
	if (is_news && slots == 0)
		fprintf(stderr, "ringpostctl: the worker is not ready: --ready: %s\n", cause);
	else if (is_news)
		fprintf(stderr, "%sringpostctl: the worker is ready; slots: %u\n",
			rp_journald_prefix(stderr, RP_LOG_INFO), slots);
}

static void on_success(struct readiness *r)
{
	const char *number = r->output + strlen(SLOTS_PREFIX);
	uint64_t slots;

	if (strncmp(r->output, SLOTS_PREFIX, strlen(SLOTS_PREFIX)) != 0) {
		set_slots(r, r->default_slots, "");
		return;
	}
	r->output[strcspn(r->output, "\n")] = '\0';
	if (!rp_json_unsigned(rp_span_of(number), &slots) || slots > UINT32_MAX)
		set_slots(r, 0, "the command has printed " SLOTS_PREFIX " without a valid number");
	else
		set_slots(r, (uint32_t)slots, "the command has printed " SLOTS_PREFIX "0");
}

static void check_start(struct readiness *r, uint64_t now_ns)
{
	char shell[] = "/bin/sh", option[] = "-c";
	char *const argv[] = {shell, option, r->command, NULL};
	const char *const variables[] = {NULL};
	int rc = child_start(&r->child, r->loop, argv, variables, rp_span_of(""), true);

	memset(r->output, 0, sizeof(r->output));
	r->due_ns = now_ns + (rc == 0 ? TIMEOUT_NS : INTERVAL_NS);
	if (rc != 0)
		set_slots(r, 0, strerror(-rc));
}

static void check_read(struct readiness *r)
{
	uint8_t bytes[READ_BYTES];
	size_t length = child_read(&r->child, bytes, sizeof(bytes));
	size_t kept = strlen(r->output);

	memcpy(r->output + kept, bytes, RP_MIN(length, sizeof(r->output) - 1 - kept));
	/* Nothing else would wake the loop for the next read. */
	if (length > 0)
		rp_loop_wake(r->loop);
}

/* Takes the result of the running check, if there is one. Returns true if the check has exited. */
static bool check_step(struct readiness *r, uint64_t now_ns)
{
	char failure[2 * CHILD_TAIL_BYTES];
	bool is_being_stopped = r->child.kill_ns != 0;

	if (is_being_stopped)
		return child_stop(&r->child);
	check_read(r);
	if (child_has_ended(&r->child, failure, sizeof(failure))) {
		if (failure[0] == '\0')
			on_success(r);
		else
			set_slots(r, 0, failure);
		return true;
	}
	if (now_ns < r->due_ns)
		return false;
	set_slots(r, 0, TEXT_TIMEOUT);
	return child_stop(&r->child);
}

void readiness_step(struct readiness *r)
{
	uint64_t now_ns = rp_loop_clock_ns();
	bool has_exited;

	if (!r->command)
		return;
	if (r->child.pid == 0 && now_ns >= r->due_ns)
		check_start(r, now_ns);
	if (r->child.pid == 0)
		return;
	has_exited = check_step(r, now_ns);
	if (!has_exited)
		return;
	child_free(&r->child);
	r->due_ns = now_ns + INTERVAL_NS;
}

void readiness_close(struct readiness *r)
{
	if (r->child.pid != 0)
		kill(-r->child.pid, SIGKILL);
	child_free(&r->child);
}

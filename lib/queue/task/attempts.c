/* SPDX-License-Identifier: Apache-2.0 */

/* Records the attempts of unfinished tasks. See attempts.h. */

#include <queue/state.h>
#include <queue/task/attempts.h>

static uint64_t wall_ms_at(const struct state *s, uint64_t at_ns)
{
	return (at_ns + (uint64_t)s->qs->wall_offset_ns) / RP_NS_PER_MS;
}

/* Returns the number of an attempt. A crash may have lost the count of the only delivery. */
static uint16_t attempt_number(uint32_t deliveries)
{
	return (uint16_t)RP_MIN(RP_MAX(deliveries, 1u), (uint32_t)UINT16_MAX);
}

static uint16_t latest_number(const struct rp_task_history *h)
{
	return h->count > 0 ? h->attempts[h->count - 1].number : 0;
}

/* Appends an attempt. Of two earlier ones the newer stays, unless only the older has an error. */
static struct rp_task_attempt *attempt_add(struct rp_task_history *h, uint16_t number)
{
	if (number > latest_number(h) + 1)
		h->is_incomplete = true;
	if (h->count == RP_HISTORY_ATTEMPTS_MAX) {
		if (h->attempts[1].error.code.length > 0 || h->attempts[0].error.code.length == 0)
			h->attempts[0] = h->attempts[1];
		h->count--;
	}
	h->attempts[h->count] = (struct rp_task_attempt){.number = number};
	return &h->attempts[h->count++];
}

/* Returns the attempt of the present delivery, and adds that attempt if its start is missing. */
static struct rp_task_attempt *attempt_open(struct rp_task_history *h, uint32_t number)
{
	if (latest_number(h) >= attempt_number(number))
		return &h->attempts[h->count - 1];
	h->is_incomplete = true;
	return attempt_add(h, attempt_number(number));
}

static void attempt_stop(
	const struct state *s, struct rp_task_attempt *attempt, enum rp_attempt_cause cause)
{
	attempt->cause = cause;
	attempt->ended_ms = wall_ms_at(s, s->qs->now_ns);
}

void attempt_begin(struct state *s, struct open_task *task, uint32_t number, struct rp_span worker,
	uint64_t born_ns)
{
	struct rp_task_attempt *attempt;
	struct rp_task_history h;

	task_get_history(task, &h);
	if (h.count == 0)
		h.waited_ms = (s->qs->now_ns - born_ns) / RP_NS_PER_MS;
	attempt = attempt_add(&h, attempt_number(number));
	attempt->started_ms = wall_ms_at(s, s->qs->now_ns);
	attempt->worker = worker;
	task_set_history(s, task, &h);
}

void attempt_claim(struct state *s, struct open_task *task, uint32_t number, struct rp_span worker)
{
	struct rp_task_history h;

	task_get_history(task, &h);
	attempt_open(&h, number)->worker = worker;
	task_set_history(s, task, &h);
}

void attempt_set_error(
	struct state *s, struct open_task *task, uint32_t number, struct rp_task_error error)
{
	struct rp_task_attempt *attempt;
	struct rp_task_history h;

	task_get_history(task, &h);
	attempt = attempt_open(&h, number);
	attempt->error = error;
	attempt_stop(s, attempt, RP_ATTEMPT_ERROR);
	task_set_history(s, task, &h);
	task_set_progress(s, task, (struct rp_span){0});
}

void attempt_end(struct state *s, struct open_task *task, uint32_t number,
	enum rp_attempt_cause cause, bool is_last)
{
	struct rp_task_attempt *attempt;
	struct rp_task_history h;

	task_get_history(task, &h);
	attempt = attempt_open(&h, number);
	if (cause == RP_ATTEMPT_NONE && attempt->error.code.length == 0)
		h.count--;
	else if (cause != RP_ATTEMPT_NONE)
		attempt_stop(s, attempt, cause);
	if (!is_last)
		attempt->error.traceback.length = 0;
	task_set_history(s, task, &h);
}

void attempts_describe(struct rp_task_history *out, const struct state *s, const struct log_ref *r,
	uint32_t number, enum rp_task_state state)
{
	uint64_t born_ns = log_desc(r)->born_ns;
	struct rp_task_attempt *latest;

	task_get_history(task_at(s, r), out);
	out->submitted_ms = wall_ms_at(s, born_ns);
	if (out->count == 0)
		out->waited_ms = (s->qs->now_ns - born_ns) / RP_NS_PER_MS;
	if (state == RP_TASK_SUCCEEDED) {
		/* The result may have arrived after the ack timeout. */
		latest = attempt_open(out, number);
		latest->error = (struct rp_task_error){0};
		attempt_stop(s, latest, RP_ATTEMPT_SUCCEEDED);
		return;
	}
	if (number > latest_number(out))
		out->is_incomplete = true;
	if (out->count == 0 || !rp_task_is_finished(state))
		return;
	latest = &out->attempts[out->count - 1];
	if (latest->cause == RP_ATTEMPT_NONE)
		attempt_stop(s, latest, RP_ATTEMPT_CANCELLED);
}

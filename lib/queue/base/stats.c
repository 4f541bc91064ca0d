/* SPDX-License-Identifier: Apache-2.0 */

/* Counts the ends of a queue's jobs by their codes. See stats.h. */

#include <queue/base/frame.h>
#include <queue/base/stats.h>

#define MINUTE_NS (60 * RP_NS_PER_S)

_Static_assert(sizeof(struct job_stats) <= 512, "larger statistics would take 1024 bytes");

enum rp_process_code outcome_code(enum rp_queue_outcome outcome)
{
	/* The table has each code plus one, so that 0 stands for an outcome without a code. */
	static const uint8_t codes[RP_QUEUE_OUTCOME_COUNT] = {
		[RP_QUEUE_EXPIRED] = 1 + RP_PROCESS_DEADLINE_EXCEEDED,
		[RP_QUEUE_DEADLINE] = 1 + RP_PROCESS_DEADLINE_EXCEEDED,
		[RP_QUEUE_OVERFLOWED] = 1 + RP_PROCESS_OVERLOADED,
		[RP_QUEUE_SHED] = 1 + RP_PROCESS_OVERLOADED,
		[RP_QUEUE_EXHAUSTED] = 1 + RP_PROCESS_WORKER_LOST,
		[RP_QUEUE_WORKER_LOST] = 1 + RP_PROCESS_WORKER_LOST,
		[RP_QUEUE_INTERRUPTED] = 1 + RP_PROCESS_WORKER_LOST,
		[RP_QUEUE_REJECTED] = 1 + RP_PROCESS_REJECTED,
		[RP_QUEUE_CANCELLED] = 1 + RP_PROCESS_CANCELLED,
		[RP_QUEUE_PURGED] = 1 + RP_PROCESS_CANCELLED,
		[RP_QUEUE_TOO_LARGE] = 1 + RP_PROCESS_TOO_LARGE,
	};

	return codes[outcome] ? codes[outcome] - 1 : RP_PROCESS_INTERNAL;
}

bool job_code_is_own(struct rp_span name)
{
	for (unsigned code = 0; code < RP_PROCESS_CODE_COUNT; code++)
		if (rp_span_is(name, rp_process_code_name(code)))
			return false;
	return name.length > 0 && !rp_span_is(name, RP_CODE_WORKER_ERROR);
}

struct job_stats *job_stats_new(struct memory *m)
{
	struct job_stats *stats = memory_alloc(m, sizeof(*stats));

	*stats = (struct job_stats){.last_failure = JOB_CODE_OK};
	return stats;
}

void job_stats_free(struct memory *m, struct job_stats *stats)
{
	if (!stats)
		return;
	vector_free(m, &stats->own_codes);
	vector_free(m, &stats->estimates);
	memory_free(m, stats, sizeof(*stats));
}

static unsigned code_count(const struct job_stats *stats)
{
	return JOB_CODE_FIRST_OWN +
	       (unsigned)(stats->own_codes.length / sizeof(struct rp_queue_tally));
}

static struct rp_queue_tally *own_code(const struct job_stats *stats, unsigned code)
{
	return (struct rp_queue_tally *)stats->own_codes.data + (code - JOB_CODE_FIRST_OWN);
}

static const char *code_name(const struct job_stats *stats, unsigned code)
{
	if (code < JOB_CODE_OK)
		return rp_process_code_name(code);
	if (code < JOB_CODE_FIRST_OWN)
		return code == JOB_CODE_OK ? "OK" : "WORKER_ERROR";
	return own_code(stats, code)->name;
}

/*
 * Returns the enum job_code under which a failure is counted that a worker has called `name`. A new
 * name gets a code of its own. JOB_CODE_WORKER_ERROR stands for the names that cannot have one,
 * because they are no short C strings or because the table is full.
 */
static unsigned code_open(struct job_stats *stats, struct memory *m, struct rp_span name)
{
	unsigned count = code_count(stats);
	struct rp_queue_tally *added;

	if (name.length > RP_QUEUE_TALLY_NAME_BYTES || memchr(name.data, 0, name.length))
		return JOB_CODE_WORKER_ERROR;
	for (unsigned code = 0; code < count; code++) {
		const char *known = code_name(stats, code);

		if (!rp_span_equal(name, (struct rp_span){(const uint8_t *)known, strlen(known)}))
			continue;
		/* A worker's failure stays a failure, whatever the worker calls it. */
		if (code == JOB_CODE_OK || code == RP_PROCESS_CANCELLED)
			return JOB_CODE_WORKER_ERROR;
		return code;
	}
	if (count == RP_QUEUE_CODES_MAX)
		return JOB_CODE_WORKER_ERROR;
	added = vector_append(m, &stats->own_codes, sizeof(*added));
	*added = (struct rp_queue_tally){0};
	rp_span_write((uint8_t *)added->name, name);
	return count;
}

/* Returns the counts of the present minute, after clearing the minutes that have begun since. */
static struct rp_queue_recent *present_minute(struct recent_results *recent, uint64_t now_ns)
{
	uint64_t minute = now_ns / MINUTE_NS;

	for (unsigned i = 0; recent->minute + i < minute && i < RP_QUEUE_RECENT_MINUTES; i++)
		recent->minutes[(minute - i) % RP_QUEUE_RECENT_MINUTES] =
			(struct rp_queue_recent){0};
	recent->minute = minute;
	return &recent->minutes[minute % RP_QUEUE_RECENT_MINUTES];
}

void recent_results_add(struct recent_results *recent, bool has_failed, uint64_t now_ns)
{
	struct rp_queue_recent *minute = present_minute(recent, now_ns);

	minute->ended++;
	minute->failed += has_failed;
}

void recent_results_decline(struct recent_results *recent, uint64_t now_ns)
{
	present_minute(recent, now_ns)->declined++;
}

struct rp_queue_recent recent_results_sum(const struct recent_results *recent, uint64_t now_ns)
{
	uint64_t idle_minutes = now_ns / MINUTE_NS - recent->minute;
	struct rp_queue_recent sum = {0};

	/* `minutes` is a ring. Go back from the last minute with a result, as far as is recent. */
	for (unsigned i = 0; i + idle_minutes < RP_QUEUE_RECENT_MINUTES; i++) {
		const struct rp_queue_recent *part =
			&recent->minutes[(recent->minute + RP_QUEUE_RECENT_MINUTES - i) %
					 RP_QUEUE_RECENT_MINUTES];

		sum.ended += part->ended;
		sum.failed += part->failed;
		sum.declined += part->declined;
		sum.cancelled += part->cancelled;
	}
	return sum;
}

void job_stats_count_success(struct job_stats *stats, uint64_t now_ns)
{
	stats->counts[JOB_CODE_OK]++;
	recent_results_add(&stats->recent, /* has_failed= */ false, now_ns);
}

bool job_stats_count(struct job_stats *stats, struct memory *m, enum rp_queue_outcome outcome,
	struct rp_span name, bool is_fault, uint64_t now_ns)
{
	bool has_failed;
	unsigned code;

	if (outcome == RP_QUEUE_COMPLETED && !is_fault) {
		job_stats_count_success(stats, now_ns);
		return false;
	}
	if (outcome == RP_QUEUE_COMPLETED)
		code = JOB_CODE_OK;
	else if (outcome == RP_QUEUE_FAILED && name.length > 0)
		code = code_open(stats, m, name);
	else
		code = outcome_code(outcome);
	if (code < JOB_CODE_FIRST_OWN)
		stats->counts[code]++;
	else
		own_code(stats, code)->count++;
	/* A cancellation is neither a success nor a failure, and stays out of the failure rate. */
	if (code == RP_PROCESS_CANCELLED) {
		present_minute(&stats->recent, now_ns)->cancelled++;
		return false;
	}
	has_failed = code != JOB_CODE_OK || is_fault;
	recent_results_add(&stats->recent, has_failed, now_ns);
	if (outcome == RP_QUEUE_FAILED && !is_fault && job_code_is_own(name)) {
		struct rp_queue_recent sum;

		recent_results_decline(&stats->recent, now_ns);
		/*
		 * The doctor's advice follows the last failure, so bad input must not hide another.
		 */
		sum = recent_results_sum(&stats->recent, now_ns);
		has_failed = sum.declined == sum.failed;
	}
	if (has_failed)
		stats->last_failure = (uint8_t)code;
	return code != JOB_CODE_OK;
}

void job_stats_describe(const struct job_stats *stats, struct rp_queue_details *details)
{
	details->first_chunk = stats->first_chunk;
	details->run = stats->run;
	details->code_count = code_count(stats);
	for (unsigned code = 0; code < details->code_count; code++) {
		strcpy(details->codes[code].name, code_name(stats, code));
		details->codes[code].count = code < JOB_CODE_FIRST_OWN
						     ? stats->counts[code]
						     : own_code(stats, code)->count;
	}
	if (stats->last_failure != JOB_CODE_OK)
		strcpy(details->last_failure, code_name(stats, stats->last_failure));
}

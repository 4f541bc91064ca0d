/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Reports the results of modes as text, JSON, CSV or HdrHistogram's .hgrm format. */

#include "host.h"
#include "line_rate_report.h"
#include "sweep.h"

/** The percentiles that a report shows if the run has enough samples. */
#define PERF_PERCENTS 9
extern const double perf_percents[PERF_PERCENTS];

/** One run of a rate search. */
struct perf_trial {
	double rate;
	bool good;
	uint64_t lost;
	struct perf_verdict verdict;
};

#define PERF_TRIALS_MAX 64

/** Everything that a mode measured. */
struct perf_result_set {
	struct perf_host *host;
	/** The run to report. After a search, this is the fastest run that passed, if any. */
	struct perf_run *run;
	struct perf_run *scratch; /**< Storage for the search's next run. */
	bool found;		  /**< At least one run of the search passed. */
	struct perf_trial trials[PERF_TRIALS_MAX];
	unsigned trial_count;
	struct perf_sweep sweep; /**< After a sweep, `run` is the run of the last point. */
	const struct perf_line_rate *line_rate; /**< NULL unless that mode has a result. */
};

/** Prints one line of a search's progress on stdout. */
void perf_trial_text(const struct perf_trial *t);

/** Returns true if the run met its rate without errors or losses. */
bool perf_result_good_set(const struct perf_result_set *s);

/**
 * Prints the result and writes the files that the options name. Returns true if the run passed and
 * all output was written.
 */
bool perf_result_report(const struct perf_result_set *s);

/** Writes the files that the options name. Returns true if all were written. */
bool perf_result_files(const struct perf_result_set *s);

/** Returns true if a run has a rate to report and to judge. */
bool perf_result_has_rate(const struct perf_run *r);

/** Prints the statistics of a run on stdout. The run may still be in progress. */
void perf_result_text(const struct perf_run *r);

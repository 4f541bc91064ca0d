/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The help texts and the man page of ringperf. All functions write to stdout. */

#include "mode.h"

/**
 * Prints the help of one mode with that mode's options, or the overview if `mode` is NULL.
 *
 * @param describes_all False to give only the names of the rare options.
 */
void perf_help(const struct perf_mode *mode, bool describes_all);

/** Prints the man page in the format of scdoc. */
void perf_help_man(void);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The help texts and the man page of ringperf. All functions write to stdout. */

#include "mode.h"

/** Prints the help of one mode with that mode's options, or the overview if `mode` is NULL. */
void perf_help(const struct perf_mode *mode);

/** Prints the man page in the format of scdoc. */
void perf_help_man(void);

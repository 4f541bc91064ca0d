/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lets a program tell callgrind where its start-up ends. Instrumenting EAL's initialization would
 * take far longer than the measurement.
 */

#if __has_include(<valgrind/callgrind.h>)
#include <valgrind/callgrind.h>
#else
#define CALLGRIND_START_INSTRUMENTATION
#endif

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The JSON form of the result of a mode. */

#include <stdio.h>

#include "result.h"

/**
 * Writes the result in the format of docs/reference/schema/ringperf.schema.json. Returns false on a
 * write error.
 */
bool perf_json_write(FILE *f, const struct perf_result_set *s);

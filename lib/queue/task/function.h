/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Finds the function that a task calls, by the rule of the SDKs' workers. */

#include <base/util/span.h>

/**
 * Returns the parameter `function` of the first Content-Type in a list of headers, or an empty
 * span. The function is pure.
 */
struct rp_span task_function_name(struct rp_span headers);

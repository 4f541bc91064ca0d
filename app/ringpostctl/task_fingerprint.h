/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The fingerprint by which a submission notices that its id belongs to a task with other data. */

#include <base/util/bytebuf.h>

#include "options.h"

/** Returns the fingerprint of a task's data, as docs/reference/tasks.md defines it. */
uint64_t task_fingerprint(const struct options *o, const struct rp_bytebuf *data);

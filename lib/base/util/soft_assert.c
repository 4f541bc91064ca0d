/* SPDX-License-Identifier: Apache-2.0 */

/* The failure handler of RP_SOFT_ASSERT(). See soft_assert.h. */

#include <inttypes.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/soft_assert.h>

static _Atomic bool is_relaxed;
static _Atomic uint64_t failures;

void rp_soft_assert_relax(void)
{
#ifndef __SANITIZE_ADDRESS__
	is_relaxed = getenv("RP_FATAL_SOFT_ASSERTS") == NULL;
#endif
}

void rp_soft_assert_failed(const char *cond, const char *file, int line)
{
	uint64_t count = ++failures;

	if (!is_relaxed)
		rp_assert_failed(cond, file, line);
	/* A client may repeat the fault, so only failures 1, 2, 4, 8 and so on are logged. */
	if (__builtin_popcountll(count) != 1)
		return;
	RP_LOG(RP_LOG_NODE, RP_LOG_ERROR,
		"%s:%d: soft assertion failed: %s (failure %" PRIu64
		"); the node has leaked or miscounted "
		"memory and keeps running; report this bug, and restart the node if its memory grows",
		file, line, cond, count);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* The failure handler of RP_AUDIT(). See audit.h. */

#include <inttypes.h>

#include <base/util/assert.h>
#include <base/util/audit.h>
#include <base/util/log.h>

static _Atomic bool is_relaxed;
static _Atomic uint64_t failures;

void rp_audit_relax(void)
{
#ifndef __SANITIZE_ADDRESS__
	is_relaxed = getenv("RP_FATAL_AUDITS") == NULL;
#endif
}

void rp_audit_failed(const char *cond, const char *file, int line)
{
	uint64_t count = ++failures;

	if (!is_relaxed)
		rp_assert_failed(cond, file, line);
	/* A client may be able to repeat the fault, so only failures 1, 2, 4, 8 and so on are
	 * logged. */
	if (__builtin_popcountll(count) != 1)
		return;
	RP_LOG(RP_LOG_NODE, RP_LOG_ERROR,
		"%s:%d: audit failed: %s (failure %" PRIu64 "); the node has leaked or miscounted "
		"memory and keeps running; report this bug, and restart the node if its memory grows",
		file, line, cond, count);
}

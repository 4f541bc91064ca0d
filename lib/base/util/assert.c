/* SPDX-License-Identifier: Apache-2.0 */

/* The failure handler of RP_ASSERT(), kept out of line so that assertions stay small. */

#include <base/util/assert.h>

void rp_assert_failed(const char *cond, const char *file, int line)
{
	fprintf(stderr, "%s:%d: assertion failed: %s\n", file, line, cond);
	abort();
}

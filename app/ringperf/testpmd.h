/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What to use in place of the flags and modes that only DPDK's testpmd has. */

/** Returns constant advice for a flag without its dashes, or NULL if testpmd lacks the flag too. */
const char *perf_testpmd_flag(const char *name);

/** Returns constant advice for a forwarding mode, or NULL if testpmd lacks the mode too. */
const char *perf_testpmd_mode(const char *name);

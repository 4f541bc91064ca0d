/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Soft assertions, which only detect a leak or a wrong statistic. Such a fault does less harm than
 * an abort, so a production node logs the fault and goes on. Use RP_ASSERT() wherever going on
 * could corrupt memory or data.
 */

/** Aborts if `cond` is false. After rp_soft_assert_relax(), logs an error instead. */
#define RP_SOFT_ASSERT(cond)                                              \
	do {                                                              \
		if (__builtin_expect(!(cond), 0))                         \
			rp_soft_assert_failed(#cond, __FILE__, __LINE__); \
	} while (0)

/**
 * Lets the process survive failed soft assertions. The call has no effect in a sanitizer build, or
 * if the environment has RP_FATAL_SOFT_ASSERTS, which the tests set. Any thread may call this
 * function.
 */
void rp_soft_assert_relax(void);

/** Reports the failed condition and its location. RP_SOFT_ASSERT() calls this. */
__attribute__((cold)) void rp_soft_assert_failed(const char *cond, const char *file, int line);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Assertions for the program's own invariants. Never assert on input from the network, a client or
 * a file; validate and count such input where it is parsed.
 */

#include <stdio.h>
#include <stdlib.h>

/**
 * Aborts the process with the source location if `cond` is false. Release builds keep the check.
 */
#define RP_ASSERT(cond)                                              \
	do {                                                         \
		if (__builtin_expect(!(cond), 0))                    \
			rp_assert_failed(#cond, __FILE__, __LINE__); \
	} while (0)

/** Prints the failed condition and its location to stderr, and aborts. RP_ASSERT() calls this. */
__attribute__((noreturn, cold)) void rp_assert_failed(const char *cond, const char *file, int line);

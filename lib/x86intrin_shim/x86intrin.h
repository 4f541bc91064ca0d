/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Replaces the compiler's <x86intrin.h>, which DPDK 22.11 includes from <rte_mbuf.h>. That header
 * declares every x86 intrinsic, and takes longer to compile than most of our files. Without AVX,
 * DPDK needs only the intrinsics up to SSE 4.2. Code that uses newer ones includes <immintrin.h>.
 */

#if defined(__AVX__)
#include_next <x86intrin.h>
#else
#include <nmmintrin.h>
#endif

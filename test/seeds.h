/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The number of seeds that a randomized test runs. The release build runs all seeds. The sanitizer
 * build is several times slower, and a part of the seeds already reaches the same code.
 */

#ifdef __SANITIZE_ADDRESS__
#define SEEDS_OF_BUILD(all) ((all) / 4)
#else
#define SEEDS_OF_BUILD(all) (all)
#endif

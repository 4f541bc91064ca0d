/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Finds the subjects of streams, and the filters of consumer groups, that overlap a pattern.
 *
 * A catalog keeps the patterns in order, so the patterns with the same first tokens are neighbours
 * and form a subtree. A search skips each subtree that cannot overlap. A pattern without `*`
 * therefore costs a few lookups. A `*` has to visit every token that other patterns have in its
 * place, so the caller limits the work.
 *
 * Any thread may call the function.
 */

#include <catalog/catalog.h>

/**
 * Searches for a pattern of another definition that matches some subject of `wanted.subject`.
 *
 * @param wanted A valid pattern of at most 255 bytes, and the path of the definition whose own
 *   patterns do not count. With a `queue`, the search covers the filters of that queue's consumer
 *   groups. Otherwise the search covers the subjects of all streams.
 * @param work The work that is left, in about the cost of comparing a byte. The function subtracts
 *   its cost, and gives up when the value is negative.
 * @param found Receives the path of the other definition, which is valid as long as the catalog.
 * @return 0 if no pattern overlaps, -EEXIST if a pattern does, or -E2BIG if the work has run out.
 */
int rp_catalog_find_overlap(const struct rp_catalog *c, struct rp_catalog_subject wanted,
	int64_t *work, struct rp_span *found);

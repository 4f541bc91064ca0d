/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Derives an index from the labels and the records of a data file, which format.h describes. */

#include <durable/store/copy.h>

/**
 * Appends a signed CHANGE_BLOCK for each run of intact records in a data file of a copy. The items
 * count as new and undelivered, because only the lost index had their times and delivery counts.
 *
 * @param number The number of the file.
 * @param bytes The untrusted content of the file.
 * @param index A vector in the I/O memory.
 * @return False if the file also has bytes that are damaged, or that no label describes.
 */
bool rebuild_index(struct copy *copy, uint64_t number, struct rp_span bytes, struct vector *index);

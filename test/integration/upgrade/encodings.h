/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Prints samples of the formats between nodes that no struct describes, as lines of `NAME = HEX`.
 * interfaces.py compares the lines with those of the last release, so a sample's input must never
 * change. A new field needs a new sample.
 */

#include <base/util/span.h>

#define TEXT(literal) ((struct rp_span){(const uint8_t *)(literal), sizeof(literal) - 1})
#define SECRET "secret"

/** Prints one line. */
void print_sample(const char *name, const void *data, size_t length);

/* These samples need private headers, so they are beside the unit tests of their folders. */
void print_link(void);
void print_broadcast(void);
void print_raft(void);

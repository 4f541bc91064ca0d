/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The list of the durable queues that had unfinished messages or tasks when an etcd snapshot was
 * saved. A snapshot lacks those items, so a restore refuses the snapshot unless an operator agrees.
 * In the list, each name is followed by a slash, which no name contains.
 */

#include <base/util/span.h>

/** The key of the list in the bucket "meta", whose unknown keys etcd and its tools leave alone. */
#define RP_OMITTED_QUEUES_KEY "ringpostOmittedQueues"
#define RP_OMITTED_QUEUES_SEPARATOR '/'
#define RP_OMITTED_QUEUES_TEXT_BYTES 480

/** Writes the first names of an untrusted list for an operator, and the number of the others. */
void rp_omitted_queues_describe(struct rp_span list, char text[RP_OMITTED_QUEUES_TEXT_BYTES]);

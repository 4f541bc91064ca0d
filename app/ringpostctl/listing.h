/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Fetches the queues, consumers or streams of the nodes that a command covers, and merges the rows
 * of all nodes into one list.
 *
 * Every node lists a queue, but only the dispatcher has its figures. Two nodes list a consumer: the
 * dispatcher has the figures, and the consumer's own node knows the client.
 */

#include "cluster.h"

enum listing_kind {
	LISTING_QUEUES,
	LISTING_CONSUMERS,
	LISTING_STREAMS,
};

/** One row. The listing's kind selects the union member, which points into a page. */
struct listing_row {
	union {
		ProtobufCMessage *message;
		Ringpost__V1__QueueView *queue;
		Ringpost__V1__ConsumerView *consumer;
		Ringpost__V1__StreamView *stream;
	};
	uint64_t at_ns; /**< The clock of the row's node when the row was read. */
	/** The command covers all nodes, but the dispatcher has not reported this row's figures. */
	bool unavailable;
};

/** The request and the result. The caller sets the first four fields, and zeroes the others. */
struct listing {
	enum listing_kind kind;
	const char *name; /**< A prefix of queue names, or a whole name if `exact` is set. */
	bool exact;
	unsigned pages_max; /**< The most pages to fetch from each node, or 0 for all. */

	struct listing_row *rows; /**< Queues and consumers are sorted by name. */
	size_t count;
	bool more; /**< A node has more pages than `pages_max`. */
	ProtobufCMessage **pages;
	size_t page_count;
};

/**
 * Fetches and merges the rows. A member that does not answer is marked in `cluster`.
 *
 * @param l Call listing_free() even after a failure.
 * @return 0, or 1 after printing that the first member has not answered.
 */
int listing_fetch(struct listing *l, struct cluster *cluster);

/** Frees the rows and their pages. */
void listing_free(struct listing *l);

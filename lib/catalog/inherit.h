/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The rule that makes a dead-letter queue as durable as the queues that feed it.
 *
 * The functions have no state, and any thread may call them.
 */

#include <catalog/catalog.h>

/** The number of dead-letter queues in a row that inheritance follows. */
#define RP_DEAD_LETTER_CHAIN_MAX 64

/** Returns false if no queue can inherit anything, because no source is durable. */
bool rp_settings_may_inherit(const struct rp_catalog *catalog);

/**
 * Returns the dead-letter queue of a queue.
 *
 * @return A name that is borrowed from the catalog, or an empty span.
 */
struct rp_span rp_settings_dead_letter(const struct rp_catalog *catalog, struct rp_span queue);

/**
 * Works as rp_catalog_resolve(), and then raises `durability`, `copies` and `min_copies` of a
 * dead-letter queue to those of every queue that can send dead letters to it. A queue whose own
 * definition sets `durability` inherits nothing. An automatic source makes a memory queue
 * automatic, where rp_catalog_may_be_automatic() allows that.
 *
 * The work is bounded. A dead-letter queue with too many sources to examine is kept on disk.
 */
void rp_settings_resolve(
	const struct rp_catalog *catalog, struct rp_span queue, struct rp_catalog_settings *out);

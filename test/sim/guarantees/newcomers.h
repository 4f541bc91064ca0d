/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The nodes that run with an empty data directory. Such a node asks its peers through
 * cluster/raft/join.h, as lib/node/control/raft/raft_wait.c does, over the faulty network of Raft.
 * The module checks that no decision creates a second cluster or takes the place of a member.
 */

#include "scenario.h"

/** How a node comes to have an empty data directory. */
enum newcomer_kind {
	NEWCOMER_NONE,
	NEWCOMER_FOUNDER,
	NEWCOMER_WITH_SECRET,	 /**< The node adds itself. */
	NEWCOMER_WITHOUT_SECRET, /**< The node waits until the operator has added the node. */
	NEWCOMER_UNMOUNTED,	 /**< The node is a member whose volume will return. */
};

/** The calls from the newcomers to the world. */
struct newcomer_hooks {
	/** Returns initial_cluster for a node that starts now, with one bit for each address. */
	unsigned (*listed)(void);
	/** A node has ended its wait, and must start as the member `id`. */
	void (*admitted)(unsigned node, uint64_t id);
};

/** Prepares a scenario without newcomers. `hooks` is borrowed. */
void newcomers_init(const struct newcomer_hooks *hooks);

/** Frees the open questions, after the Raft members have been destroyed. */
void newcomers_fini(void);

/** Starts the wait of a node that is down. `id` is the id that the node must receive. */
void newcomers_start(unsigned node, enum newcomer_kind kind, uint64_t id);

/** Ends the wait of a node, if the node waits. */
void newcomers_stop(unsigned node);

/** Returns the kind of a node that waits, or NEWCOMER_NONE. */
enum newcomer_kind newcomers_kind(unsigned node);

/** Returns the id that a waiting node must receive, or 0 if the node does not wait. */
uint64_t newcomers_id(unsigned node);

/** Returns the peer URL of an address. The string is valid until the next call of urls_of(). */
const char *newcomers_url(unsigned node);

/** Lets each waiting node decide, or ask again. Call this function every 100 ms. */
void newcomers_run(void);

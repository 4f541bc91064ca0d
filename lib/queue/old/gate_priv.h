/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What a requester is told only when a second node knows of it: a part of queue_priv.h. */

#include "queue_priv.h"

/** `count` of a HANDOVER with KEEPS; docs/reference/wire-protocol.md has the layouts. */
enum witness_word {
	WORD_SESSIONS,
	WORD_NOTED,   /**< the answer to any other that has a token */
	WORD_SHOWS,   /**< an event is about to be shown */
	WORD_UNSHOWN, /**< and was not */
	WORD_WATCHES, /**< a consumer has resumed its watch */
	WORD_SHOWN,   /**< what its client has, by that */
	WORD_HOLDS,   /**< what a consumer takes along: see carry.c */
};

/** Most bytes of a word's payload. */
#define WORD_BYTES 4096u

/* gate.c */

enum wait_kind {
	WAIT_OPEN,  /**< the answer to an OPEN */
	WAIT_EVENT, /**< a delivery */
	WAIT_WATCH, /**< what one node knows of the consumer's earlier watches */
};

struct gate_wait {
	struct rp_list link;	/**< qs->waits */
	struct rp_list of_host; /**< host->gated: first those of its watch, then events in order */
	struct host *host;
	struct hold *hold;
	struct peer *peer; /**< who is to answer */
	struct rp_queue_delivery delivery;
	uint64_t session, token; /**< OPEN: its id, and who has put it */
	uint64_t deadline_ns;	 /**< 0: it was not tried yet */
	uint8_t kind;
	bool sent, passed;
};

/** A session was opened by a put of this node. True: `token` is answered later. */
bool gate_open(struct rp_queues *qs, const struct message *open, uint64_t token, uint64_t now_ns);
/** A watch has begun with a start revision. */
void gate_watch(struct rp_queues *qs, struct host *h, uint64_t now_ns);
/** As ops.deliver(), now or later: of an output, or where h->gated has something. */
int gate_deliver(struct rp_queues *qs, struct hold *hold, const struct rp_queue_delivery *d,
	uint64_t now_ns);
/** It is not shown, if it waits still: true then. */
bool gate_drop(struct rp_queues *qs, struct hold *hold);
/** Nothing of its watch waits any more. */
void gate_close(struct rp_queues *qs, struct host *h);
/** Its watch goes on without it. */
void gate_unshown(struct rp_queues *qs, struct hold *hold, uint64_t now_ns);
/** An event has gone past those that wait: they need later revisions. */
void gate_overtaken(struct rp_queues *qs, struct host *h, uint64_t now_ns);
/** WORD_NOTED came; or (`lost`) the word that asks for it may not have arrived. */
void gate_noted(
	struct rp_queues *qs, uint64_t node, const struct rp_qmsg *m, bool lost, uint64_t now_ns);
void gate_poll(struct rp_queues *qs, uint64_t now_ns);

/* ledger.c */

/* The last events of one consumer of another node. */
struct ledger {
	struct rp_list link; /**< qs->ledgers, by ends_ns */
	struct rp_list entries;
	struct ledger *hash_next;
	uint8_t uuid[RP_UUID_BYTES];
	uint64_t ends_ns;
	uint32_t hash, count; /**< of the queue's name; of entries */
};

struct ledger_entry {
	struct rp_list link;
	uint64_t idx, alloc_node, revision;
	uint64_t request;     /**< of an end; else 0 */
	uint64_t floor, life; /**< of its watch */
	uint8_t *tail;	      /**< blob */
	uint8_t tail_length;
	bool shown; /**< its client has it */
};

/** A word about that consumer, ready for its own fields. */
struct rp_qmsg ledger_word(const struct host *h, enum witness_word word);
/** For a word's payload: as much as another node takes, and one entry in any case. */
struct rp_writer ledger_writer(const struct rp_queues *qs, uint8_t bytes[WORD_BYTES]);
/** WORD_SHOWS. False: not now. */
bool ledger_tell(struct rp_queues *qs, const struct hold *hold, uint64_t node, uint64_t token,
	uint64_t now_ns);
/** Any word but WORD_SESSIONS; WORD_WATCHES of this node too. borrow: its payload. */
void ledger_receive(struct rp_queues *qs, uint64_t from, const struct rp_qmsg *m, uint64_t now_ns);
/** WORD_NOTED, if `m` asks for it. */
void ledger_confirm(struct rp_queues *qs, uint64_t from, const struct rp_qmsg *m, uint64_t now_ns);
void ledgers_poll(struct rp_queues *qs, uint64_t now_ns);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Process requests at their reply queue: a part of queue_priv.h. */

#include "queue_priv.h"

/* An end, a cancel or a hand-over that did not do it is tried again after so long. */
#define SESSION_AGAIN_NS RP_NS_PER_S

/* session.c */

/* A request that outputs are expected of, at its reply queue. */
struct session {
	struct rp_list link; /**< more->sessions; a copy: more->copies */
	struct rp_list old;  /**< qs->ended or qs->copies, where it may make room for another */
	struct rp_list tell; /**< qs->tells: its witnesses are to hear of it */
	struct rp_list room; /**< qs->rooms: `waiter` is to be told that there is some */
	struct rp_wheel_node due;
	struct session *hash_next;
	struct queue *q;
	struct message *last; /**< its end, while that is indexed here */
	uint64_t witnesses[RP_PEERS_MAX /
			   64]; /**< who takes it for live: bit i is qs->peers[i + 1] */
	uint64_t request;
	uint64_t ends_ns; /**< its time, and some more for who has to tell of it */
	uint64_t bytes;	  /**< of outputs that nobody has read */
	uint64_t waiter;  /**< node of a worker that was refused one for want of room; 0 = none */
	uint32_t stream, number; /**< of the last output that was taken; 0: it had none */
	uint32_t messages;
	uint32_t round; /**< qs->witness_round, when another node was last known to have it; or 0 */
	uint8_t *tail, *name; /**< blobs; name: of the queue that it was put into */
	uint8_t tail_length, name_length;
	bool over : 1;	    /**< its requester has its end, or is to get none */
	bool copy : 1;	    /**< this node is a witness, and has nothing to do about it */
	bool hearsay : 1;   /**< known from a copy: the node that had it may know better */
	bool cancelled : 1; /**< nobody listens */
	bool native : 1;
};

static inline bool session_has_ended(const struct session *s)
{
	return s->over || s->last;
}

/** Whoever decides how it ends has to tell by then. */
uint64_t session_ends_ns(const struct rp_queues *qs, uint64_t left_us, uint64_t now_ns);
/** Whichever request has that tail; NULL. */
struct session *session_find(
	const struct rp_queues *qs, const struct queue *q, struct rp_span tail);
/** None has that tail. NULL: there is no room. */
struct session *session_new(struct rp_queues *qs, struct queue *q, struct rp_span tail,
	struct rp_span name, uint64_t request, uint64_t ends_ns, uint64_t now_ns);
/** No message of it is here. */
void session_free(struct rp_queues *qs, struct session *s);
/** After any change of it: on the lists that it belongs on, and due when it has to be. */
void session_file(struct rp_queues *qs, struct session *s, uint64_t now_ns);
/** A client of this node has the end of that request. */
void session_shown(struct rp_queues *qs, struct queue *q, struct rp_span tail, uint64_t request,
	uint64_t now_ns);
/** An output or an end would come behind the end of its request. `m`: its message, or NULL. */
bool session_is_past(const struct rp_queues *qs, const struct queue *q,
	const struct rte_mbuf *payload, uint16_t tail_length, uint64_t request,
	const struct message *m);
/**
 * Whether the reply queue takes what came with that process part; *consumed: OK, and there is
 * nothing to be indexed. What is handed over is not asked for.
 */
enum rp_qstatus session_admit(struct rp_queues *qs, struct queue *q, uint64_t from,
	const struct rp_qmsg_process *p, struct rte_mbuf *payload, uint16_t tail_length,
	bool *consumed, uint64_t now_ns);
/** An output, or the question for its room, was refused with BUSY: whose it was, `node`, is told.
 */
void session_waits(struct rp_queues *qs, struct queue *q, const struct rte_mbuf *payload,
	uint16_t tail_length, uint64_t node);
/** An output was indexed, or is there no more. */
void session_add(struct rp_queues *qs, struct message *m, uint64_t now_ns);
void session_remove(struct rp_queues *qs, struct message *m);
void sessions_look(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
bool sessions_poll(struct rp_queues *qs, uint64_t now_ns);
/** A queue ends. */
void sessions_free(struct rp_queues *qs, struct queue *q);

/* witness.c */
bool session_has_witness(const struct session *s);
/** `m`, with those bytes as its payload. False: not now. */
bool witness_send(struct rp_queues *qs, uint64_t to, struct rp_qmsg *m, const uint8_t *bytes,
	const uint8_t *end, uint64_t now_ns);
/** Slot of one that is a witness of `s` (or NULL); else the same for a queue. 0: nobody is near. */
unsigned witness_choose(const struct rp_queues *qs, const struct queue *q, const struct session *s,
	uint64_t now_ns);
/** With a token it answers. False: not now. */
bool witness_tell(
	struct rp_queues *qs, struct session *s, unsigned slot, uint64_t token, uint64_t now_ns);
/** Its requester has the end, by a ledger. */
void session_heard_over(struct rp_queues *qs, struct queue *q, struct rp_span tail,
	uint64_t request, uint64_t now_ns);
/** A new one, put at `from`. If that is another node it is the witness, and so before it is
 * answered. */
void witnesses_begin(struct rp_queues *qs, struct session *s, uint64_t from, uint64_t now_ns);
/** Its OPEN, put here, was taken at `open->target`, which counts on this node as its witness. */
void witness_opened(struct rp_queues *qs, const struct message *open, uint64_t now_ns);
/** Of a live one some other node is to know, and all of those of one that is over. */
void witnesses_tell(struct rp_queues *qs, struct session *s, uint64_t now_ns);
/** The same with the next poll. */
void witnesses_tell_soon(struct rp_queues *qs, struct session *s);
/** A node has gone or come: what it knew is not counted on. */
void witnesses_doubt(struct rp_queues *qs);
bool witnesses_poll(struct rp_queues *qs, uint64_t now_ns);
/** The queue has another dispatcher, or this node is that: copies are for that one. */
void sessions_follow(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
/** To the new dispatcher, a part at a time; true: all of it has. */
bool sessions_hand_over(struct rp_queues *qs, struct queue *q, uint64_t to, uint64_t now_ns);
/** HANDOVER of them from `node`; or (`lost`) one that may not have arrived there. */
void sessions_receive(struct rp_queues *qs, struct queue *q, uint64_t node, bool lost,
	const struct rte_mbuf *payload, uint64_t now_ns);

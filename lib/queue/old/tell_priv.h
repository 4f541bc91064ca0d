/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What is told to other nodes, and what is kept from them. The end of queue_priv.h. */

#include "queue_priv.h"

/* apart.c */
/** Another node, Online, that can be sent to, and that the keys of the queue go to. */
bool peer_is_near(const struct rp_queues *qs, const struct queue *q, const struct peer *p);
bool apart_look(const struct rp_queues *qs, struct rp_span name, uint64_t node);
/** May keys of the queue of that name not go to the node? Never so of this one. */
static inline bool name_is_apart(const struct rp_queues *qs, struct rp_span name, uint64_t node)
{
	return unlikely(qs->parted) && apart_look(qs, name, node);
}
static inline bool queue_is_apart(const struct rp_queues *qs, const struct queue *q, uint64_t node)
{
	return qs->parted && apart_look(qs, queue_name(q), node);
}
/** Likewise of a consumer, wherever it is. */
bool consumer_is_apart(const struct rp_queues *qs, const struct consumer *c);
/**
 * Sends as ops->send(). To a node that the queue's keys may not go to only what is about earlier
 * messages: -ENETUNREACH for the rest.
 */
int peer_send(struct rp_queues *qs, uint64_t node, const struct rp_qmsg *m, uint64_t now_ns);

/* notice.c */
/** Tells the host of the consumer, now or when there is a way, to forget a delivery. */
void notice_settled(struct rp_queues *qs, struct queue *q, uint64_t node,
	const struct rp_qmsg *about, uint64_t now_ns);
/** Likewise, with `about->status` as WITHDRAW has it. */
void notice_send_to(struct rp_queues *qs, struct queue *q, uint64_t node,
	const struct rp_qmsg *about, uint64_t now_ns);
/** Tells a dispatcher likewise that the consumer has left, in that life; flags as REJECTED has. */
void notice_left(struct rp_queues *qs, struct queue *q, uint64_t node,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t life, uint8_t flags, uint64_t now_ns);
/** Tells a former dispatcher likewise that the consumer has come back to a watch. */
void notice_resumed(struct rp_queues *qs, const struct host *h, uint64_t node, uint64_t now_ns);
/** Tells a taker likewise, with the next poll, whose those orders are: see confirm.c. */
void notice_confirm(struct rp_queues *qs, struct queue *q, uint64_t node, uint64_t first,
	uint64_t last, enum rp_qstatus status);
/** There is room for so many more. */
bool notices_fit(const struct rp_queues *qs, const struct queue *q, uint32_t count);
/** To all nodes, what is due. */
void notices_poll(struct rp_queues *qs, uint64_t now_ns);
void notices_send(struct rp_queues *qs, struct peer *p, uint64_t now_ns);
/** Nobody is there to be told any more. */
void notices_drop(struct rp_queues *qs, struct peer *p);

/* order.c */
/** A forward of this node's own was taken there. */
void left_took(struct rp_queues *qs, struct queue *q, uint64_t node);
/** One that took some has handed over to `node`, at that epoch; 0: to nobody. */
void left_follow(struct rp_queues *qs, struct queue *q, uint64_t node, uint32_t epoch);
/** Something newer may go to `target`: what was put before has arrived, or cannot be waited for. */
bool left_all(struct rp_queues *qs, struct queue *q, uint64_t target, uint64_t now_ns);
/** Who took the first part of what is handed over has yet to pass it on to `target`. */
bool left_ahead(struct rp_queues *qs, struct queue *q, uint64_t target, uint64_t now_ns);
void left_answered(struct rp_queues *qs, struct queue *q, uint64_t node, enum rp_qstatus status);
/** Nobody is asked about what was put before: it is another queue's. */
void left_forget_all(struct queue *q);
/** What another node wants to know: RP_Q_OK, STALL: not yet. */
enum rp_qstatus left_status(struct rp_queues *qs, const struct queue *q);
/** Of what is left: it is on its way to the newer dispatcher, and not to a consumer. */
bool left_is_moving(const struct queue *q);

/* put.c */
/** Its value, which is behind `head_bytes`, is over limits.message_bytes. */
bool put_is_too_large(const struct rp_queues *qs, const struct rte_mbuf *payload,
	uint32_t head_bytes, bool letter);

/* forward.c */
void forward_put(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** An indexed message (unindexed by this) goes on to the newer dispatcher, which indexes it anew.
 */
void forward_hand_over(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/**
 * Likewise, with its index and its holder if it has one (unbound by this). False: it stays, as
 * there is no room to note them.
 */
bool forward_hand_over_as_is(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** It is not on its way to a newer dispatcher any more; `back`: it is in the queue here again. */
void message_unhand(struct rp_queues *qs, struct message *m, bool back);
/** Puts that have not left, and wait here, go behind all that is to be handed over: they are newer.
 */
void forward_behind(struct queue *q);
bool forward_pump(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
enum rp_qstatus forward_receive(struct rp_queues *qs, uint64_t from, const struct rp_qmsg *m,
	uint32_t *epoch, uint64_t *dispatcher, uint64_t now_ns);
void forward_took(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** `elsewhere`: another dispatcher or epoch is known by now than when it was sent. */
void forward_refused(struct rp_queues *qs, struct message *m, struct rte_mbuf *payload,
	enum rp_qstatus status, bool elsewhere, uint64_t now_ns);
void forward_lost(struct rp_queues *qs, struct message *m, struct rte_mbuf *payload, bool repeat,
	uint64_t now_ns);
void put_answer(struct rp_queues *qs, struct message *m, enum rp_qstatus status);

/** The consumer was here, and is at `node` now: so says what is handed over of it. */
void forward_follow(struct rp_queues *qs, const struct consumer *c, uint64_t node);
struct binding binding_read(const struct rp_qmsg *forward);
/** What was pending, and is on no list, is this node's: indexed, or on to a newer dispatcher. */
void forward_adopt(struct rp_queues *qs, struct message *m, uint64_t now_ns);

/* confirm.c */
/** What names this life of the node in what it hands over. */
uint32_t confirm_boot(const struct rp_queues *qs);
/** As whose boot a taker remembers the tokens of that FORWARD or CONFIRM: see struct producer. */
uint64_t confirm_giver(const struct rp_qmsg *m);
/** What may have arrived at `node`, and is unsent, goes elsewhere. False: not now. */
bool confirm_take_back(struct rp_queues *qs, struct queue *q, uint64_t node);
/** CONFIRM came. `q` may be NULL. */
void confirm_receive(struct rp_queues *qs, struct queue *q, uint64_t from, const struct rp_qmsg *m,
	uint64_t now_ns);
/** A new message, on no list, that came by `forward` of a dispatcher that hands over. */
void pending_add(struct rp_queues *qs, struct message *m, uint64_t from,
	const struct rp_qmsg *forward, uint64_t now_ns);
/** Of a queue that has some: their givers are asked, when it is time. */
void pending_look(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
bool pending_has(const struct queue *q, uint64_t idx);

/* move.c */
/** This node dispatches the queue, or holds messages of it, and wants to be rid of them. */
void move_begin(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
/** Another node has claimed it: all that is here goes there as it is. */
void move_all(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
/**
 * Likewise, but only what its consumer may not have got: it stays his, and the newer dispatcher
 * asks his host.
 */
void move_untook(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
void move_end(struct rp_queues *qs, struct queue *q);
/** This node hosts consumers and would dispatch, if the dispatcher hosts none. */
void move_claim(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
/** CLAIM came. */
void move_claimed(struct rp_queues *qs, struct queue *q, uint64_t from, uint64_t now_ns);
/** It goes to that node, which hosts its only consumer. False: out of moves. */
bool move_follow(struct rp_queues *qs, struct queue *q, uint64_t node, uint64_t now_ns);
/** A consumer opens here: nobody else has a claim. */
void move_keep(struct rp_queues *qs, struct queue *q);
/** HANDOVER came. */
void move_receive(struct rp_queues *qs, struct queue *q, uint64_t from, const struct rp_qmsg *m,
	uint64_t now_ns);
/** Something of the queue came from the node that hands it over. */
void move_heard(struct rp_queues *qs, struct move *v, uint64_t now_ns);
/** Indexes a message (on no list) that its holder keeps, under its old index. */
void dispatch_index_bound(
	struct rp_queues *qs, struct message *m, const struct binding *b, uint64_t now_ns);
/** It is not here, but may be on its way here, or from here. */
bool move_is_between(
	const struct rp_queues *qs, const struct queue *q, uint64_t idx, uint64_t alloc_node);
bool move_poll(struct rp_queues *qs, uint64_t now_ns);

/* pin.c */
/** Whether the queue has one consumer elsewhere, since when, and goes there when it is time. */
void pin_look(struct rp_queues *qs, struct queue *q, uint64_t now_ns);
void pin_forget(struct queue *q);
bool pin_poll(struct rp_queues *qs, uint64_t now_ns);

/* leave.c */
/** Its watch is over, and it may be working on what it holds at a node that is not heard here. */
bool host_is_sought(struct rp_queues *qs, struct host *h, uint64_t now_ns);
/** Likewise at a dispatcher, of one that its host has sent away. */
bool consumer_is_sought(struct rp_queues *qs, const struct consumer *c, uint64_t now_ns);
/** That node has answered request_warn(). */
void host_warned(
	struct rp_queues *qs, struct queue *q, const uint8_t *uuid, uint64_t node, uint64_t now_ns);
/** A step of what a node that leaves has to do, bounded; and when the next is due. */
void leave_step(struct rp_queues *qs, uint64_t now_ns);
uint64_t leave_next_ns(const struct rp_queues *qs);
uint64_t move_next_ns(const struct rp_queues *qs);

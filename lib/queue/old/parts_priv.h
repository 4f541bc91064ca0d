/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The rest of queue_priv.h: functions of the consumer's host, of tails, of requests, and of
 * processes. */

#include "queue_priv.h"

/* host.c */
struct offer {
	uint64_t from, idx, alloc_node, life, mod_revision;
	uint32_t attempt;
	uint16_t tail_length;
	struct rp_qmsg_process process;
	bool begins; /**< offers begin again after a stall */
	bool stale;  /**< sent before its sender knew who dispatches now */
	struct rte_mbuf *payload;
};

/* admit.c */
void admit_init(struct rp_queues *qs);
/** Of the queues' own pool, for a message of so many bytes. */
uint32_t admit_buffers_of(const struct rp_queues *qs, uint32_t bytes);
/** Whether the queue may take a message more; a refusal is counted. */
enum rp_qstatus admit_message(
	struct rp_queues *qs, struct queue *q, uint32_t bytes, uint64_t now_ns);
/** Whether there are buffers for one that is handed over as `sequence` of `p`: OK or STALL. */
enum rp_qstatus admit_handed(struct rp_queues *qs, struct queue *q, struct producer *p,
	uint64_t sequence, uint32_t bytes, uint64_t now_ns);
/** True when a segment lies in buffers of another pool than the queues' own: a receive pool. */
bool foreign_lies(const struct rp_queues *qs, const struct message *msg);
/** A payload that does is copied when it stays: nothing keeps those buffers long. */
void foreign_check(struct rp_queues *qs, struct message *m, uint64_t now_ns);
void foreign_add(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** Nothing where it was not added. */
void foreign_remove(struct rp_queues *qs, struct message *m);

/* hold.c */
/** NULL: there is no room. */
struct hold *hold_new(struct rp_queues *qs, struct host *h, const struct offer *o,
	const uint8_t *tail, uint64_t revision);
struct rp_span hold_tail(const struct hold *h);
/** Its client has it, which is told; an output of a request ends with that. */
void hold_accepted(struct rp_queues *qs, struct hold *h, uint64_t now_ns);

/* host.c */
/** RP_Q_OK: taken, with the payload. DUPLICATE: it has it already; payload not taken, as for
 * others. */
struct host *host_find(const struct rp_queues *qs, uint64_t handle);
/** The client has it, or had it and it is settled. */
bool host_has(struct rp_queues *qs, struct host *h, const struct offer *o);
enum rp_qstatus host_take(
	struct rp_queues *qs, struct consumer *c, const struct offer *o, uint64_t now_ns);
struct hold *hold_find(const struct rp_queues *qs, const struct host *h, uint64_t idx);
/** The message is gone for good: `fenced` if its client may not acknowledge it any more. */
struct done *hold_done(struct rp_queues *qs, struct hold *h, bool fenced);
void hold_forget(struct rp_queues *qs, struct hold *h);
void hold_withdraw(struct rp_queues *qs, struct hold *h, uint64_t now_ns);
/** To the dispatcher that delivered it: the client has it, or it came back. */
void hold_report(struct rp_queues *qs, struct hold *h, uint64_t now_ns);
void host_recall(struct rp_queues *qs, struct queue *q, const struct rp_qmsg *m, uint64_t from,
	uint64_t now_ns);
/** Tells the dispatcher of the queue that the consumer is here. */
void host_resume(struct rp_queues *qs, struct host *h, uint64_t now_ns);
void host_reports(struct rp_queues *qs, struct peer *p, uint64_t now_ns);
/** The consumer has left for good: the dispatcher is told, the host part freed, the consumer
 * tidied. */
void host_leave(struct rp_queues *qs, struct host *h, uint64_t now_ns);
/** The host part is over; its consumer stays known to the dispatcher's role. */
void host_free(struct rp_queues *qs, struct host *h);
/** Its consumer goes on at `node`: those of whom it holds something may not hear that one. */
void host_tell_went(struct rp_queues *qs, const struct host *h, uint64_t node, uint64_t now_ns);
/** What the dispatcher still counts as held here belongs to a life that is over. */
void host_new_life(struct rp_queues *qs, struct host *h, uint64_t now_ns);
/** That node is about to be told that what it counts as held here is not. */
bool fence_is_untold(const struct host *h, uint64_t node);
/** That node, which names that life, will not let go what it hears of now. */
bool fence_lets_hold(const struct host *h, uint64_t node, uint64_t life, uint64_t now_ns);
/** Its dispatcher is lost: it is taken back from its client, and freed. */
void hold_fence(struct rp_queues *qs, struct hold *hold, uint64_t now_ns);
void host_fence(struct rp_queues *qs, struct peer *p, uint64_t now_ns);
void host_fence_lifted(struct rp_queues *qs, struct peer *p, uint64_t now_ns);
/** Its watch has ended: it has resume_ms from now to come back. */
void host_await(struct rp_queues *qs, struct host *h, uint64_t now_ns);
/**
 * Starts the wait for a consumer whose watch the server has ended. The consumer may be working at
 * another node, so it keeps its messages until that node would have reported it, and for
 * UNHEARD_NS at most. The wait is never shorter than resume_ms.
 */
void host_evict(struct rp_queues *qs, struct host *h, uint64_t now_ns);
/** Evicts a consumer from a draining node, or takes the next step towards that. */
void host_send_away(struct rp_queues *qs, struct host *h, uint64_t now_ns);
/** As host_leave(), and its record goes. `waited`: resume_ms is over. */
void host_end(struct rp_queues *qs, struct host *h, bool waited, uint64_t now_ns);

/* carry.c */
/** Its consumer goes on at `node`, which is told what it holds. */
void carry_tell(struct rp_queues *qs, const struct host *h, uint64_t node, uint64_t now_ns);
/** WORD_HOLDS came, with those bytes. */
void carry_receive(
	struct rp_queues *qs, const struct rp_qmsg *m, struct rp_reader *r, uint64_t now_ns);
/** Of the first of qs->carrying; true: there may be more. */
bool carry_poll(struct rp_queues *qs, uint64_t now_ns);

/* dedup.c */
/** Its tail was taken within dedup_s: it is counted, and not to be queued again. */
bool dedup_has(struct rp_queues *qs, struct queue *q, const struct rte_mbuf *payload,
	uint16_t tail_length);
void dedup_add(struct rp_queues *qs, struct message *m, uint64_t now_ns);
bool dedup_poll(struct rp_queues *qs, uint64_t now_ns);
/** What is remembered goes to the new dispatcher, a part at a time; true: all of it has. */
bool dedup_hand_over(struct rp_queues *qs, struct queue *q, uint64_t to, uint64_t now_ns);
/** HANDOVER with a payload. */
void dedup_receive(
	struct rp_queues *qs, struct queue *q, const struct rte_mbuf *payload, uint64_t now_ns);

/* poll.c */
/** ops.behind(); when they are, timers that would write a record wait until `behind_until_ns`. */
bool records_are_behind(struct rp_queues *qs, uint64_t now_ns);
/** The queue has nothing to do for now, and is looked at again after a while. */
void queue_later(struct rp_queues *qs, struct queue *q, uint64_t now_ns);

/* fetch.c, and the chains of the tables that it asks for */
struct message **idx_bucket(const struct rp_queues *qs, const struct queue *q, uint64_t idx);
struct hold **hold_bucket(const struct rp_queues *qs, const struct host *h, uint64_t idx);
struct host **handle_bucket(const struct rp_queues *qs, uint64_t handle);
/** Those that wait behind it are offered next. */
void waiting_fetch(const struct message *m);
/** Of a consumer here that holds more than so many, the oldest have left the caches. */
#define BOUND_NEAR_MAX 1024
/** Those behind it are accepted next, or (`ends`) acknowledged. */
void bound_fetch(
	const struct rp_queues *qs, const struct message *m, const struct hold *h, bool ends);

/* done.c */
/** alloc_node 0: any. NULL: nothing is remembered. */
struct done *done_find(
	const struct rp_queues *qs, const struct host *h, uint64_t idx, uint64_t alloc_node);
/** Instead of what was remembered of that index; the caller says how it ended. */
struct done *done_add(struct rp_queues *qs, struct host *h, uint64_t idx, uint64_t alloc_node);
/** Likewise, of an output that its client has from elsewhere. */
void done_read(struct rp_queues *qs, struct host *h, uint64_t idx, uint64_t alloc_node);
/** NULL is fine. */
void done_forget(struct rp_queues *qs, struct done *d);

/* asked.c */
/** Its PAUSE_DOUBT is over: it is gone, and may be freed, or is doubted anew. */
void doubt_ends(struct rp_queues *qs, struct consumer *c, uint64_t now_ns);
/** What is offered once more, and the client has or had. */
void host_had(struct rp_queues *qs, struct host *h, const struct offer *o, uint64_t now_ns);
/** A bound message of this node's own consumer, offered once more: it was an output, and read. */
bool host_read_it(struct rp_queues *qs, const struct message *m);
/** What a client got, told to a node that dispatches no more: true: it goes on from here. */
bool accept_goes_on(
	struct rp_queues *qs, const struct queue *q, const struct rp_qmsg *m, uint64_t now_ns);
/** Bound, and its consumer is not at `node` any more: was it shown there? */
void asked_begin(struct rp_queues *qs, struct message *m, uint64_t node, uint64_t now_ns);
/** Its record names `node`, whose word may have been overtaken by an older one: it says it again.
 */
void asked_where(struct rp_queues *qs, const struct consumer *c, uint64_t node, uint64_t now_ns);
/** Its offer is late. False: nobody was asked. */
bool asked_again(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** It is known, or need not be. */
void asked_end(struct rp_queues *qs, struct message *m);
/** The node is out of reach, and whoever was there waits. */
void asked_lost(struct rp_queues *qs, uint64_t node);

/* settle.c, of consumers and messages of this node */
/** Its client has it, and this node delivered it. */
void settle_accept_here(struct rp_queues *qs, const struct hold *h, uint64_t now_ns);
/** Likewise, of the message that is bound to its consumer. */
void settle_accept_held(
	struct rp_queues *qs, struct message *msg, const struct hold *h, uint64_t now_ns);
/** The plain message that its consumer here holds as `h` is acknowledged: both end. */
void settle_ack_here(struct rp_queues *qs, struct message *msg, struct hold *h, uint64_t now_ns);

/* request.c */
/** Asks the node whether all that it took has left it; ends in left_answered(). */
bool request_left(struct rp_queues *qs, struct queue *q, uint64_t node, uint64_t now_ns);
/** The node is out of reach, and its answer would hold up the question to the next. */
void requests_left_lost(struct rp_queues *qs, uint64_t node);
/** Tells the node that the consumer is about to be sent away; an answer ends in host_warned(). */
void request_warn(struct rp_queues *qs, const struct host *h, uint64_t node, uint64_t now_ns);
void request_reply(struct rp_queues *qs, uint64_t from, const struct rp_qmsg *m, uint64_t now_ns);
/** The queue's rival, when it can be asked; 0 = none. */
uint64_t request_rival(struct rp_queues *qs, const struct queue *q);
/** It cannot, and may live: what is not here may be there. */
bool request_rival_lost(struct rp_queues *qs, const struct queue *q);
void request_fail(struct rp_queues *qs, struct request *r, enum rp_qstatus status);
void request_lost(struct rp_queues *qs, uint64_t token, uint64_t now_ns);
bool requests_again(struct rp_queues *qs, uint64_t now_ns);
/** A new one, in none of the lists. */
void request_wait(struct rp_queues *qs, struct request *r, uint64_t now_ns);
/** It is looked at again in a moment. */
void request_park(struct rp_queues *qs, struct request *r, uint64_t now_ns);
/** Its client is told, and it is gone. */
void request_finish(struct rp_queues *qs, struct request *r, const struct settled *s);

/* cancel.c */
/** Asks the next node, or ends. */
void cancel_step(struct rp_queues *qs, struct request *r, uint64_t now_ns);
/** The node that was asked has answered; the payload is not taken. */
void cancel_answered(
	struct rp_queues *qs, struct request *r, const struct rp_qmsg *m, uint64_t now_ns);
/** What became of it is not known. */
void cancel_lost(struct rp_queues *qs, struct request *r, uint64_t now_ns);
/** CANCEL came: what is to be answered. `q` may be NULL; the payload is not taken. */
struct settled cancel_here(struct rp_queues *qs, struct queue *q, uint64_t from,
	const struct rp_qmsg *m, uint64_t now_ns);

/* producer.c */
/** NULL: nothing of it was taken, or that is forgotten. */
struct producer *producer_find(struct rp_queues *qs, struct queue *q, uint64_t node, uint64_t boot);
struct producer *producer_get(struct rp_queues *qs, struct queue *q, uint64_t node, uint64_t boot);
void producer_free(struct rp_queues *qs, struct producer *p);
/** `p` may be NULL. */
bool producer_has(const struct producer *p, uint64_t seq);
void producer_add(struct producer *p, uint64_t seq);
/** It leaves: should it come back, handed over from where it goes now, it is not a repetition. */
void producer_forget(struct rp_queues *qs, const struct message *m);
/** It was to leave, was forgotten, and stays: its producer may repeat it, or a copy come home. */
void producer_again(struct rp_queues *qs, const struct message *m);
/** As producer_has(), within the window, and it was not handed over since. */
bool producer_kept(const struct producer *p, uint64_t seq);
/** A former dispatcher had taken it, could not say so, and has handed it over to this node. */
bool producer_came_back(struct rp_queues *qs, const struct message *m);

/* lanes.c */

/* What a message counts as, for those that take it. */
enum lane_class {
	LANE_PLAIN,
	LANE_JOB,
	LANE_OUTPUT,
	LANE_CLASSES,
};
#define LANE_PRIORITIES 10
#define LANE_COUNT (LANE_CLASSES * LANE_PRIORITIES)

/*
 * What waits, by class and priority; exists while something waits that is not plain and of
 * priority 0. The first is the queue's own `waiting`, and stands empty here.
 */
struct lanes {
	uint32_t count; /**< messages */
	struct rp_list waiting[LANE_COUNT];
	struct rp_list *scan[LANE_COUNT];
};

static inline enum lane_class lane_class_of(const struct message *m)
{
	if (m->process.kind == RP_PROCESS_REQUEST)
		return LANE_JOB;
	return m->process.kind == RP_PROCESS_PLAIN ? LANE_PLAIN : LANE_OUTPUT;
}

/** NULL: nothing waits there. */
struct rp_list *lane_at(const struct queue *q, unsigned lane);
/** Something waits. */
bool lanes_any(const struct queue *q);
/** The oldest that waits; NULL. */
struct message *lanes_oldest(const struct queue *q);
/**
 * The next to be offered, of the classes that are not `closed`: by priority, which grows with each
 * second of waiting, then by age; NULL.
 */
struct message *lanes_next(const struct queue *q, const bool closed[LANE_CLASSES], uint64_t now_ns);
/** It was offered to all that are ready. */
void lanes_skip(struct message *m);
/** What waits is offered again from the first on. */
void lanes_rescan(struct queue *q);
/** The order within a lane. */
bool waits_before(const struct message *a, const struct message *b);
/** The message of that id was handed over, or has come home: if it waits, then in its turn. */
void waiting_mend(struct rp_queues *qs, uint64_t id);

/* job.c */
struct job {
	struct rp_list link; /**< more->jobs */
	struct job *hash_next;
	struct message *m;
	struct rte_mbuf *last; /**< the last output: it is answered */
};

void job_begin(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** Nothing where it is none. */
void job_free(struct rp_queues *qs, struct message *m);
/** When its time is over, by this node's clock. */
uint64_t job_ends_ns(const struct message *m);
bool job_is_over(const struct message *m, uint64_t now_ns);
/** The process part of a frame about the message. */
struct rp_qmsg_process process_for(const struct message *m, uint64_t now_ns);
/** And of a message that comes with one; false: malformed. */
bool process_look(
	const struct rp_qmsg_process *p, const struct rte_mbuf *payload, uint16_t tail_length);
static inline bool process_is_sound(
	const struct rp_qmsg_process *p, const struct rte_mbuf *payload, uint16_t tail_length)
{
	if (likely(p->kind == RP_PROCESS_PLAIN && p->meta_length == 0 && p->priority == 0 &&
		    p->left_us == 0))
		return tail_length <= payload->data_len;
	return process_look(p, payload, tail_length);
}
struct rp_meta message_meta(const struct message *m);
/** The queue that is told how it ends; empty: none, or it is no process request. */
struct rp_span job_reply_to(const struct message *m);
/** The consumer has what it needs. */
bool job_is_met(const struct message *m, const struct consumer *c);
/** An indexed request ends; whoever holds it is told to stop. */
void job_fail(struct rp_queues *qs, struct message *m, enum rp_queue_death death, uint64_t now_ns);
/** Its worker does not hold it any more; it may have begun, if that is not proven to be false. */
void job_release(struct rp_queues *qs, struct message *m, bool proven, uint64_t now_ns);
/* Which process requests of a queue are to end: all with that tail, or one of them. */
struct cancel_what {
	struct rp_span tail; /**< empty: only its digest is known */
	uint64_t digest;     /**< job_digest() of it */
	uint64_t request;    /**< only that one; 0: all */
};

/** What names a tail where the tail itself may not be said. Never 0. */
uint64_t job_digest(struct rp_span tail);
/** How many of those that are indexed here have ended by it. */
uint32_t job_cancel(
	struct rp_queues *qs, struct queue *q, const struct cancel_what *what, uint64_t now_ns);
/** While it is held its time ends all the same. */
void job_arm_bound(struct rp_queues *qs, struct message *m, uint64_t now_ns);
/** A put that wants to fail fast, and there is nobody who could have it. */
bool job_fails_fast(struct rp_queues *qs, struct queue *q, const struct rp_qmsg_process *p,
	const struct rte_mbuf *payload, uint16_t tail_length);
/** A consumer has left, or has other capabilities. */
void jobs_missed(struct rp_queues *qs, struct queue *q, bool waited, uint64_t now_ns);
bool jobs_poll(struct rp_queues *qs, uint64_t now_ns);

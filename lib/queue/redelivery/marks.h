/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Translates between the state of a durable queue's messages and their marks (log/mark.h).
 *
 * The end of a delivery is recorded at once, so the result of a retry waits for the commit. The
 * start of a delivery and a new ack deadline are recorded after RECORD_DELAY_NS, so a message that
 * is acked soon costs nothing. Only the last permitted delivery is recorded before it is sent.
 * The delivery of a task is also recorded before a status calls the task running.
 *
 * A descriptor has no space for both a wait and an owner. While a dispatcher has the log, the wait
 * is therefore computed from the message's entry, run or delay.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/consumer/consumer.h>

/** Leaves the other half of a second for the write. */
#define RECORD_DELAY_NS (500 * RP_NS_PER_MS)

/** Returns the mark of a live message in any log of a durable queue. */
struct mark message_mark(const struct log_ref *r);

/** Brings the mark of a message with an entry or a run up to date, and returns the mark. */
struct mark message_update_mark(const struct log_ref *r);

/** Gives an entry's message the mark that the message would have in a durable queue. */
void entry_mark(struct entry *e);

/** Records a new delivery of a durable queue, now or later. `r` is the run's first message. */
void marks_on_delivery(struct run *run, const struct log_ref *r);

/** Records the delivery of a message now, if that delivery still waits to be recorded. */
void marks_hasten(const struct log_ref *r);

/** Records the runs that have waited long enough, within the work budget, and plans the rest. */
void marks_step(struct state *s);

/** Records all runs that wait for that, regardless of the work budget. */
void marks_flush(struct state *s);

/**
 * Notes that a state with a journal begins to serve. The deliveries that the state has from a
 * handover or from a memory queue are recorded in the next steps.
 */
void marks_start(struct state *s);

/**
 * Gives the messages of a borrowed log the states that their marks call for.
 *
 * @param id The next message, which the call advances. Starts at 0.
 * @param has_handover A handover follows, which has the entries and the deliveries.
 * @return False if another call has to follow, for which the queue gets a step.
 */
bool marks_restore(struct state *s, uint64_t *id, bool has_handover);

/**
 * Stores the waits in the descriptors of a log that backlog_return_log() has given back. Until the
 * end of that walk, message_mark() reads the state's entries and runs, which must stay unchanged.
 *
 * @return False if the work budget has run out first.
 */
bool marks_detach(struct state *s);

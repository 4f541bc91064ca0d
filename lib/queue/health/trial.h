/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Trials, which find the message that crashes its consumers.
 *
 * A crash does not tell which of a consumer's messages has caused it. After a first crash, the
 * messages are redelivered as usual. A message that has been in a second crash is a *suspect*. Each
 * further delivery of a suspect is a *trial*: the consumer has no other message, so that a crash
 * can be blamed on the suspect. requeue.c counts the crashes, and this module finds the consumers.
 * redelivery/poison.h says what follows for a plain message without a limit on its deliveries.
 * A task is a suspect only for a last attempt that follows a crash.
 *
 * Suspects have ready lists of their own. When such a list has its turn, the list moves to
 * ready.suspects, where it holds up no other list. The first consumer without messages gets a
 * suspect. Meanwhile one busy consumer is *emptied*: that consumer gets no new messages.
 *
 * Short trials run one after another, and so hold up one consumer. A long trial must not make the
 * other suspects miss their deadlines, so the next one follows after a second, while at most half
 * of the workers are held up.
 *
 * Invariants:
 * - At most one consumer is being emptied.
 * - A consumer is on trials.consumers[role] for its role, unless the role is TRIAL_NONE.
 * - A consumer that has a suspect has the role TRIAL_RUNNING, and no credit.
 *
 * A transfer moves only the crash counts, from which the new dispatcher derives the rest.
 *
 * Only the shard's thread may call these functions.
 */

struct consumer;
struct ready_list;
struct state;

/** Sets a due list of suspects aside for a trial. `c` is the result of ready_choose(). */
void trials_enlist(struct ready_list *list, struct consumer *c);

/**
 * Looks for a consumer that can start a trial now, and otherwise makes sure that the right consumer
 * is being emptied. ready.suspects must have a list. The call may make lists due again.
 *
 * @param list Receives the list whose first message the consumer can take.
 * @return The consumer, or NULL.
 */
struct consumer *trials_advance(struct state *s, struct ready_list **list);

/** Releases the consumer that is being emptied, if there is one, because no trial can start. */
void trials_stop_emptying(struct state *s);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Tells a poison message from a bad deployment, for plain messages without a deliveries_max.
 *
 * A suspect (health/trial.h) that is alone on a consumer at a crash becomes a *culprit*. Workers
 * that crash on every message make culprits too, so that proves nothing yet. A culprit therefore
 * *yields*: it stays delayed while other messages can go first. An ack of another message shows
 * that the workers are sound, and the culprit's next crash alone parks it.
 *
 * A delayed retry holds back the messages that must follow it, so yielding breaks no promised
 * order. Parking would, so a message in a strict order is never parked. Neither is a message of a
 * JetStream consumer, whose client has chosen max_deliver.
 *
 * A transfer moves the blame. A failover forgets it, as it does the crashes.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/consumer/consumer.h>

/** How often a culprit that yields checks whether its turn has come. */
#define POISON_POLL_NS RP_NS_PER_S

/**
 * Returns true if a suspect must be parked, because its crash alone at `c` has proved it poison.
 */
bool poison_is_proven(const struct consumer *c, const struct entry *e);

/** Returns true if an entry whose delay has ended is a culprit that has to wait for others. */
bool poison_must_yield(const struct entry *e);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The settings of a consumer. Every protocol fills this struct, and the service, the rings and the
 * queue engine pass the struct on. model/record.h converts it from and to the text of a consumer's
 * record and of the frames between nodes.
 *
 * The functions have no state and do not allocate. Any thread may call them.
 */

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <base/util/units.h>

/** The longest `cap` list of a consumer. */
#define RP_CAP_BYTES_MAX 255
/** The longest `name` of a consumer. */
#define RP_CONSUMER_NAME_BYTES_MAX 63
/** The longest `filter`. */
#define RP_QUEUE_FILTER_BYTES_MAX 1024
/** The most timeouts in `backoff`. */
#define RP_BACKOFF_COUNT_MAX 64

/** A zeroed struct has the default of every setting. The struct borrows the bytes of its spans. */
struct rp_consumer_settings {
	uint64_t max_bytes;   /**< The largest message to deliver, or 0 for any. */
	struct rp_span cap;   /**< Comma-separated capabilities. May be empty. */
	struct rp_span match; /**< The consumer receives only message keys with this prefix. */
	uint32_t prefetch;    /**< The limit on unacked messages, or 0 for the queue's default. */
	bool stopped;	      /**< The consumer gets no further messages. `prefetch` is then 0. */
	/** A label for operators, of visible ASCII characters without ';'. May be empty. */
	struct rp_span name;
	/**
	 * The worker reports `busy` and `busy_event`. A revoked delivery keeps its slot until a
	 * report has taken the revocation into account.
	 */
	bool exact_slots;
	/** The handlers that still run for deliveries that the worker no longer has. */
	uint32_t busy;
	/** The highest event number that the worker had received when it counted `busy`. */
	uint64_t busy_event;
	/**
	 * The worker has turned at_most_once off. If the worker crashes or leaves, its jobs without
	 * a chunk go to other workers, as idempotent jobs always do.
	 */
	bool reruns_jobs;

	/* Only a subscription can have the settings below. A consumer's record cannot. */

	bool fixed; /**< The consumer's record does not replace these settings. */
	bool pull;  /**< The consumer receives only the messages that RP_QUEUE_PULL asks for. */
	/**
	 * The worker sends no chunks and is not told of cancellations. Its jobs therefore count as
	 * started on delivery, and keep their slots until its reply or their deadlines.
	 */
	bool basic;
	/**
	 * After a failover, the worker keeps only the deliveries that it names in a command. The
	 * ack timeout does not extend its time to return. See queue/redelivery/orphan.h.
	 */
	bool names_deliveries;
	/** The worker issues tickets, and understands rejoins and RP_NOTICE_LOSS. */
	bool recovers;
	/** The consumer's node has not heard from the client, which gets no new deliveries. */
	bool silent;
	uint32_t ack_timeout_ms; /**< If not 0, overrides the ack timeout of the queue's policy. */
	/**
	 * If not 0, limits the failed deliveries of this consumer's messages as the policy of the
	 * same name does. With 1, a crash also counts against messages that were not alone.
	 */
	uint32_t deliveries_max;
	uint32_t pending_max; /**< If not 0, limits the pending messages of the whole group. */
	/** Subject patterns that are separated by spaces. A message key must match one of them. */
	struct rp_span filter;
	/** The name of the consumer's group (queue/ready/group.h), or empty. */
	struct rp_span group;
	/**
	 * The group's ack timeouts in milliseconds for the first, second and later deliveries, or
	 * empty. The bytes are an array of uint32_t, which need not be aligned.
	 */
	struct rp_span backoff;
};

/** The last events whose jobs and tasks a worker may have begun when it leaves, or 0 for none. */
struct rp_begun {
	uint64_t job_event, task_event;
};

/** Returns what a worker may have begun if its record is deleted now. */
static inline struct rp_begun rp_consumer_begun(const struct rp_consumer_settings *settings)
{
	const struct rp_begun all = {UINT64_MAX, UINT64_MAX};

	/* Such a worker never deletes its own record, so an operator has interrupted the worker. */
	if (settings->fixed)
		return all;
	/* Such a consumer leaves in this way, and may only have prefetched its tasks. */
	if (!settings->exact_slots)
		return (struct rp_begun){.job_event = UINT64_MAX};
	/* The worker has reported its stop, and begins nothing that was still on its way. */
	if (settings->stopped && settings->busy_event > 0)
		return (struct rp_begun){settings->busy_event, settings->busy_event};
	return all;
}

/** Returns the number of timeouts in `backoff`. */
static inline uint32_t rp_consumer_backoff_count(const struct rp_consumer_settings *settings)
{
	return (uint32_t)(settings->backoff.length / sizeof(uint32_t));
}

/** Returns the timeout at `index`, which must be below rp_consumer_backoff_count(). */
static inline uint32_t rp_consumer_backoff_ms(
	const struct rp_consumer_settings *settings, uint32_t index)
{
	uint32_t timeout_ms;

	memcpy(&timeout_ms, settings->backoff.data + index * sizeof(timeout_ms),
		sizeof(timeout_ms));
	return timeout_ms;
}

/**
 * Validates settings. Valid settings reach another node unchanged.
 *
 * @return NULL if the settings are valid. Otherwise a static text that continues "setting NAME
 *   ...", for the first invalid setting.
 */
const char *rp_consumer_settings_fault(const struct rp_consumer_settings *settings);

/** Returns true if all settings of `a` and `b` have the same values. */
bool rp_consumer_settings_equal(
	const struct rp_consumer_settings *a, const struct rp_consumer_settings *b);

/** Returns true if every setting has its default. */
bool rp_consumer_settings_are_default(const struct rp_consumer_settings *settings);

/** Returns the total length of the spans, which is the space that a copy needs. */
size_t rp_consumer_settings_data_bytes(const struct rp_consumer_settings *settings);

/**
 * Copies settings together with the bytes of their spans.
 *
 * @param data Receives rp_consumer_settings_data_bytes() bytes. May be NULL if that size is 0.
 * @return The copy, whose spans point into `data`.
 */
struct rp_consumer_settings rp_consumer_settings_copy(
	const struct rp_consumer_settings *settings, uint8_t *data);

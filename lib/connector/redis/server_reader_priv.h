/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The reader of the server driver, which implements the reliable queue pattern of Redis.
 *
 * LMOVE or BLMOVE atomically moves an entry from the queue's list to the owner's unacked list. An
 * ack removes the entry from the unacked list. After every connect, the reader scans the unacked
 * list and first delivers the unknown entries. Those entries come from a lost reply or from an
 * earlier process.
 *
 * BLMOVE blocks a connection, so each reader has its own. Acks use the driver's main connection.
 *
 * All functions run on the thread of the event loop.
 */

#include <base/util/list.h>
#include <connector/redis/connection_priv.h>
#include <connector/redis/driver_priv.h>

/** The state of the server driver. */
struct redis {
	struct driver_config init;
	struct redis_address address;
	struct redis_connection main;
	struct rp_list requests, readers;
};

/** A reader of one list. */
struct server_reader {
	struct rp_list node; /**< in redis.readers */
	struct redis *r;
	struct redis_connection connection;
	char *list, *unacked_key;
	rp_redis_entry_fn entry;
	void *ctx;
	uint32_t credit;	 /**< entries that may still be requested from Redis */
	uint32_t moves;		 /**< non-blocking moves that wait for a reply */
	bool blocking;		 /**< a BLMOVE waits for a reply */
	bool empty;		 /**< the last move found the list empty */
	bool scanned;		 /**< the unacked list has been scanned since the last connect */
	bool scan_due;		 /**< a scan must start as soon as no ack is in flight */
	bool scanning;		 /**< the scan's LRANGE waits for a reply, and acks are postponed */
	uint32_t acks_in_flight; /**< acks and requeues that wait for a reply */
	/** The user has closed the reader, which lives on until all entries are requeued. */
	bool closed;
	struct rp_list entries;	  /**< delivered entries (struct unacked_entry) */
	struct rp_list recovered; /**< entries that a scan found and that wait for credit */
	uint64_t id_last, unacked_count, unacked_bytes;
	struct rp_loop_timer pause; /**< delays the next attempt after an error */
	struct rp_loop_task deliver;
};

/**
 * Implements redis_driver.reader_open. A closed reader of the same list that still exists is
 * reused.
 */
void *server_reader_open(
	void *b, const char *list, const char *unacked_key, rp_redis_entry_fn entry, void *ctx);

/** Adds credit and schedules the next moves. Implements redis_driver.grant. */
void server_reader_grant(void *reader, uint32_t more);

/** Removes an entry from the unacked list. Implements redis_driver.ack. */
void server_reader_ack(void *reader, uint64_t id);

/** Moves an entry back to the head of the list. Implements redis_driver.requeue. */
void server_reader_requeue(void *reader, uint64_t id);

/**
 * Requeues all entries, and frees the reader once Redis has confirmed that. Implements
 * redis_driver.reader_close.
 */
void server_reader_close(void *reader);

/**
 * Sends the acks and requeues that are still outstanding. The driver calls this function when the
 * main connection comes up.
 */
void server_reader_resend_acks(struct server_reader *t);

/** Sets how long the reader waits for a reply beyond the blocking time of BLMOVE. */
void server_reader_set_timeout(struct server_reader *t, uint32_t timeout_ms);

/** Frees the reader immediately. No ack may be in flight on the main connection. */
void server_reader_free(struct server_reader *t);

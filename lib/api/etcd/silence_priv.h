/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Notices a worker on etcd keys that is frozen, although its connection is open.
 *
 * Only a consumer that has the setting `exact_slots` when its watch opens is observed. Other etcd
 * clients may leave their connections unread while they run a job. The client gets an HTTP/2 PING
 * after 5 s without a byte, and is *silent* after 10 s. A silent consumer keeps its jobs and its
 * connection, and gets no new deliveries until a check finds that the client has spoken.
 *
 * The silence is counted in checks, so a stall of the control thread counts as one check.
 * All functions run on the control thread.
 */

#include <queue/service.h>

#include "etcd_priv.h"

/** The silence of one consumer's client. */
struct etcd_silence {
	struct rp_list link; /**< In rp_etcd_service.silences, or in no list. */
	struct rp_subscriber *subscriber;
	struct rp_http_conn *conn;
	uint64_t heard_ns;     /**< The time of the client's last byte, as of the last check. */
	uint32_t quiet_checks; /**< The checks in a row that have found no new byte. */
	bool is_silent;	       /**< The queue has been told that the client is silent. */
};

/**
 * Prepares `s`, and starts to observe the consumer if its record has the setting `exact_slots`.
 *
 * @param subscriber, conn Borrowed until etcd_silence_close().
 */
void etcd_silence_open(struct rp_etcd_service *e, struct etcd_silence *s,
	struct rp_subscriber *subscriber, struct rp_http_conn *conn);

/** Stops observing a consumer. */
void etcd_silence_close(struct etcd_silence *s);

/** Checks the observed consumers, if a check is due. */
void etcd_silences_run(struct rp_etcd_service *e);

/** Returns the time of the next check, or RP_NEVER. */
uint64_t etcd_silences_next_ns(const struct rp_etcd_service *e);

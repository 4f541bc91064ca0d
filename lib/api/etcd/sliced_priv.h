/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Responses that are produced in slices, so that no request holds the control thread for long.
 *
 * The service produces at most two such responses at a time, which bounds the working memory. The
 * two belong to different callers, so a huge response delays no other caller. The two responses get
 * slices alternately, and never wait for their clients. The other responses wait in a queue, in
 * which callers take turns, and so do the connections of each caller.
 *
 * All functions run on the control thread.
 */

#include "etcd_priv.h"

/** The work of a slice, in the units of base/util/cost.h. A slice takes about 0.2 ms. */
#define ETCD_SLICE_WORK (1 << 17)

struct etcd_sliced;

struct etcd_sliced_ops {
	/**
	 * Continues the response until `*work` is used up. In the end the function calls
	 * etcd_sliced_leave() or etcd_sliced_free().
	 */
	void (*step)(struct etcd_sliced *s, int64_t *work);
	/**
	 * Releases the owner's memory in slices, for etcd_sliced_free(). Returns true when the
	 * owner has been freed.
	 */
	bool (*release)(struct etcd_sliced *s, int64_t *work);
};

/** The scheduling state of a sliced response. The owner embeds this struct. */
struct etcd_sliced {
	/** In rp_etcd_service.sliced or rp_etcd_service.sliced_ended, or in no list. */
	struct rp_list link;
	const struct etcd_sliced_ops *ops;
	struct rp_etcd_service *e;
	struct rp_grpc_call *call;
	/** The caller and the connection of a response that is in the queue. */
	struct rp_grpc_hold hold;
	const struct rp_http_conn *conn;
	bool has_turn; /**< etcd_sliced_run() has given the response a slice. */
};

/** Initializes a response of `call` that is not in the queue. */
void etcd_sliced_init(struct etcd_sliced *s, const struct etcd_sliced_ops *ops,
	struct rp_etcd_service *e, struct rp_grpc_call *call);

/** Returns true if a response is in progress, so that a new one has to wait. */
static inline bool etcd_sliced_busy(const struct rp_etcd_service *e)
{
	return !rp_list_empty(&e->sliced);
}

/** Appends a response to the queue. No callback runs inside this function. */
void etcd_sliced_queue(struct etcd_sliced *s);

/**
 * Queues a response, and runs the first slice unless another response is in progress. `s` may be
 * freed on return.
 */
void etcd_sliced_start(struct etcd_sliced *s);

/** Takes a response out of the queue. The response need not be queued. */
void etcd_sliced_leave(struct etcd_sliced *s);

/** Takes a response out of the queue, and frees its owner now or in later slices. */
void etcd_sliced_free(struct etcd_sliced *s);

/** Runs one slice, which releases ended responses and continues the current response. */
void etcd_sliced_run(struct rp_etcd_service *e);

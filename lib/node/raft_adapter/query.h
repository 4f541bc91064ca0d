/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A request of the control thread to the durable queues of the shards; see
 * rp_raft_adapter_query_start().
 *
 * One thread at a time uses a query. DURABLE_QUERY lends the query to a shard, which adds its
 * results, and DURABLE_QUERY_DONE returns the query.
 */

#include <durable/durable.h>
#include <durable/placement/safety.h>

struct rp_raft_adapter_shard;

/** The largest number of queues in a listing. */
#define RP_RAFT_ADAPTER_ROWS_MAX 16384

enum rp_raft_adapter_query_type {
	RP_RAFT_ADAPTER_CHECK_STOP,  /**< Adds the queues of all shards to `check`. */
	RP_RAFT_ADAPTER_LIST,	     /**< Lists the queues of all shards that match `name`. */
	RP_RAFT_ADAPTER_ACCEPT_LOSS, /**< Calls rp_durable_accept_loss() for the queue `name`. */
};

/** A queue in a listing. */
struct rp_raft_adapter_row {
	char name[RP_NAME_BYTES_MAX + 1];
	struct rp_durable_info info; /**< `info.name` is not valid. */
};

/** The caller zeroes a query, and fills in the type, the arguments and `done`. */
struct rp_raft_adapter_query {
	enum rp_raft_adapter_query_type type;
	char name[RP_NAME_BYTES_MAX + 1];
	union {
		struct rp_stop_check check;
		struct rp_raft_adapter_listing {
			bool is_exact; /**< Otherwise, `name` is a prefix. */
			bool is_truncated;
			size_t count, capacity;
			struct rp_raft_adapter_row *rows; /**< The caller frees the array. */
		} listing;
		struct {
			bool is_dry_run; /**< Only rp_durable_plan_loss() is called. */
			int loss_status; /**< The result of rp_durable_accept_loss(). */
			struct rp_durable_loss loss;
		};
	};
	struct rp_durable_walk walk;	   /**< Private to the shard. */
	struct rp_raft_adapter_shard *end; /**< Likewise. */
	/** Receives the finished query. Only the control thread calls this function. */
	void (*done)(struct rp_raft_adapter_query *query);
};

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state of the module jobs. */

#include <api/nats/conn/types_priv.h>
#include <base/util/slab.h>

/** Consecutive chunks of one job that a worker has sent. */
struct nats_chunks {
	struct job_session *session; /**< NULL while no batch is open. */
	struct rp_response response;
	bool is_sync, is_final;
	struct rp_bytebuf batch;
};

struct nats_shard_jobs {
	struct nats_chunks chunks;	/**< Open only while the parser runs. */
	struct rp_bytebuf header_list;	/**< The headers of the message that is being parsed. */
	struct rp_bytebuf publish_head; /**< The start of the command for a plain message. */
	/** The headers of a job that is being delivered, without and with the time that is left. */
	struct rp_bytebuf delivery_block, delivery_headers;
	/** The last valid name of a queue that needed no escapes; see job_queue_read(). */
	uint8_t last_queue[RP_NAME_BYTES_MAX];
	uint8_t last_queue_bytes;
	struct rp_slab slab; /**< Holds the jobs of requesters and the commands of workers. */
};

/** The requesters and workers of a connection; see jobs/session_priv.h. */
struct nats_conn_jobs {
	struct rp_hmap by_key;
	struct rp_list all, blocked;
	uint64_t command_bytes; /**< The chunks of the workers' commands that have no result. */
	uint32_t worker_count;
	bool is_silent;	   /**< The workers get no new jobs; see nats_jobs_set_silent(). */
	bool is_resuming;  /**< The first command in the input is a partly executed `open`. */
	bool must_move;	   /**< A session has to resume at another node. */
	bool wants_leader; /**< The client has sent the command `leader`. */
	bool subscribed;   /**< The client has the subscription for events. */
	uint8_t sid_bytes; /**< The sid of that subscription, which the last events still need. */
	uint8_t sid[SID_BYTES_MAX];
};

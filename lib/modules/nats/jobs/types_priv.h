/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of the part jobs.
 *
 * Terms of this folder, besides those of lib/modules/nats/nats.h:
 * - attribute: a header "Ringpost-..." that configures the job or message, and is not passed on.
 * - basic requester: serves the plain NATS requests of a connection, each with one reply.
 * - basic session: a session that the listener keeps for a plain request or a queue group of a
 *   stock client.
 * - basic worker: a stock client's subscription in a queue group. The worker gets a job as a NATS
 *   request, and its one reply is the whole response.
 * - confirmation: tells a worker how many chunks of a job are stored, or that the job has ended.
 * - event: a message to the client on $RP.E.SESSION.VERB. A basic session has no events.
 * - full protocol: the client opens numbered sessions itself, sends commands to $RP.C.SESSION.VERB,
 *   and receives events on $RP.E.>.
 * - kept reply: a basic worker's reply to a task, which the listener repeats until the queue has
 *   decided. It is an open question that no delivery overtakes.
 * - leg, rejoin, ticket: see lib/queue/dispatch/README.md.
 * - mark: an event that the client echoes, to confirm that it has all chunks before the mark.
 * - open question: a retry or a progress report without a result. A redelivery of the message can
 *   overtake that result, which must then not seem to concern the new delivery.
 * - report: the slots of a worker and those that abandoned handlers still take. A report reaches
 *   the queue as a part of the subscription's settings.
 * - revision: the queue's number for an event of a subscription, from which a worker resumes.
 * - session: a requester or worker on a connection.
 * - tick: the run of a session's timer, outside the callbacks of the service.
 * - token: 32 secret hexadecimal digits from which, with the user, a session's UUID is derived.
 */

#include <modules/nats/conn/types_priv.h>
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
	uint32_t rejoin_count; /**< The rejoins that no worker has answered yet. */
	bool is_silent;	       /**< The workers get no new jobs; see nats_jobs_set_silent(). */
	bool is_resuming;      /**< The first command in the input is a partly executed `open`. */
	bool must_move;	       /**< A session has to resume at another node. */
	bool has_lost_jobs;    /**< The next requester follows one that has lost its inbox. */
	bool wants_leader;     /**< The client has sent the command `leader`. */
	bool subscribed;       /**< The client has the subscription for events. */
	uint8_t sid_bytes; /**< The sid of that subscription, which the last events still need. */
	uint8_t sid[SID_BYTES_MAX];
};

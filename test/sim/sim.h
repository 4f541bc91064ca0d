/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A deterministic simulator that runs a whole cluster in one thread.
 *
 * Each simulated node consists of the real queue proxy and the real datapaths, including TCP,
 * links, streams, queues and replication, and of the real NATS listeners (session.h). The simulator
 * replaces the clock, the rings, the network between the ports, and the gRPC calls between the
 * control threads. All randomness derives from one seed, so a failing seed can be replayed exactly.
 *
 * A scenario calls sim_eal_start() and sim_create(), acts as the clients through sim_put(),
 * sim_consumer_open() and struct sim_hooks, and advances time with sim_run_until(). Finally,
 * sim_destroy() checks for leaked buffers.
 *
 * Nodes are identified by their index, starting at 0. Times are simulated nanoseconds. No function
 * is thread-safe.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/impair.h>
#include <base/util/list.h>
#include <dataplane/shard/datapath.h>
#include <model/inbox.h>
#include <node/queue_proxy/catalog_feed.h>
#include <node/queue_proxy/queue_proxy.h>
#include <check/queue/pace.h>
#include <queue/service.h>
#include <queue/task.h>

#include "../modules/nats/job_texts.h"

#define SIM_NODES_MAX 9
#define SIM_SHARDS_MAX 4
#define SIM_PORTS_MAX 2

struct sim;
struct sim_node;

/** Selects which shards have a TCP stack, and how packets reach those shards. */
enum sim_stacks {
	SIM_STACKS_ONE, /**< One shard has the only stack. */
	SIM_STACKS_RSS, /**< Every shard has a stack, and the device spreads flows with RSS. */
	/** Every shard has a stack, but one shard polls the device and redirects the packets. */
	SIM_STACKS_REDIRECT,
};

/** The shape of the cluster and the behaviour of its network. */
struct sim_options {
	unsigned nodes, shards;
	bool start_down;   /**< The scenario starts the nodes, with sim_restart(). */
	unsigned vacant;   /**< The last of the nodes do not exist until sim_replace(). */
	bool mixed_shards; /**< Each node after the first has one shard more, modulo the maximum. */
	unsigned links;	   /**< Links in each bundle. 0 means 1. */
	/** Each node offers a link for each of its shards, in place of `links`. */
	bool links_auto;
	unsigned ports; /**< Ports of each node; 0 means 1. Port i is connected to switch i. */
	unsigned single_port; /**< Bit mask of the nodes that have only the first port. */
	bool one_subnet;      /**< The switches are connected, and all ports share a subnet. */
	enum sim_stacks stacks;
	uint64_t seed;
	struct rp_impair_spec network; /**< Loss, delay and reordering of Ethernet frames. */
	uint64_t call_delay_ns;	       /**< The one-way delay of a gRPC call between nodes. */
	bool grpc_fallback;
	unsigned shard_ring_slots; /**< The capacity of a ring between shards. 0 means no limit. */
	uint32_t message_bytes_max;
	uint64_t idle_ns;      /**< How long an unused queue exists. 0 means ten minutes. */
	uint64_t memory_bytes; /**< The message memory of each node. 0 means 512 MiB. */
	/** The nodes, as a bit for each index, that have `tight_memory_bytes` instead. */
	unsigned tight_nodes;
	uint64_t tight_memory_bytes;
	uint32_t work_max;			/**< See rp_queues_config.work_max. */
	const struct rp_queue_policy *policies; /**< Borrowed. */
	uint32_t policy_count;
	bool has_automatic_queues; /**< As in Raft mode. The scenario must supply the journal. */
	const char *quota_key, *quota_value; /**< A quota that each node starts with, or NULL. */
	/** A client connects to the shard that is this far behind the shard of its queue. */
	unsigned client_shard_offset;
	uint64_t client_delay_ns; /**< The longest time until a client's socket takes an event. */
	/**
	 * Message buffers of each node, which also gets twice as many frame buffers. 0 means 16383.
	 */
	unsigned buffers;
	bool count_cycles; /**< Makes sim_cycles() work, which slows the simulation down. */
	bool verbose;
};

/** The result of a client's request. */
struct sim_result {
	enum rp_qstatus status;
	uint32_t deleted; /**< The number of messages that an ack has removed. */
	/** For RP_Q_GAP, the number of chunks that the job has. For a known task's id, 1. */
	uint32_t count;
	uint64_t message_id; /**< The id of a message that a put has stored, or 0 if unknown. */
	uint64_t node;	     /**< The dispatcher that has answered a request, or 0. */
	struct rp_task_report report; /**< The answer about a task, valid during the hook. */
};

/** A message or a job for a consumer, or a chunk for a requester. */
struct sim_delivery {
	int64_t revision;
	uint64_t message_id;
	uint32_t attempt;    /**< The delivery count. */
	uint64_t arrived_ns; /**< When the message reached the consumer's node. */
	struct rp_span key, value;
	bool is_lost; /**< A node has lost the job of this final chunk. */

	uint64_t job_id, deadline_ns;
	bool is_idempotent, wants_ticket;
	struct rp_rejoin rejoin; /**< For a rejoin. Lacks the age and the worker. */

	bool is_chunk, is_final;
	uint32_t number;     /**< The chunk's number within its job. */
	struct rp_span code; /**< The code of a chunk that fails its job, and otherwise empty. */
};

/** A job. A job of an inbox belongs to the scenario, and outlives the inbox's connections. */
struct sim_job {
	const char *queue;
	char key[16]; /**< The key in the deliveries of the job and of its chunks. */
	struct rp_span value;
	uint64_t ttl_ns;
	struct rp_attributes attributes; /**< The spans must outlive the job. */
	bool is_idempotent, is_resubmitted;
	bool is_rejoin; /**< The next leg uses the ticket. */

	/* The simulator maintains the fields below. */
	struct rp_list link;
	uint64_t number; /**< The number of the present leg, or 0 if no node can have that leg. */
	uint64_t submitted_ns;
	uint32_t chunk_count, leg;
	bool cancelled;
	bool has_arrived;			/**< The present leg has had a ticket or a chunk. */
	char ticket[3 * JOB_TEXTS_TOKEN_BYTES]; /**< The payload of a rejoin, or empty. */
	uint64_t ticket_number;			/**< The leg that has got the ticket. */
};

/** Returns true if the requester can rejoin a job. */
static inline bool sim_job_has_ticket(const struct sim_job *job)
{
	return job->ticket[0] != '\0';
}

/** The client's end of a session; see session.h. A zeroed struct is closed. */
struct sim_session {
	struct sim_connection *connection; /**< NULL while the session is closed. */
	bool is_open;			   /**< The event `open` has arrived. */
	/** The client sets this field if the connection is breaking, and then misses its events. */
	bool is_deaf;
};

/** What a requester remembers, so that the requester can resume its jobs at any node. */
struct sim_inbox {
	/** The jobs that have not ended. The scenario initializes the list. */
	struct rp_list jobs;
	bool recovers; /**< The requester may rejoin its jobs from a new inbox. */
	struct sim_session session;

	/* The simulator maintains the fields below. */
	struct sim *sim;
	const char *user;
	char token[JOB_TEXTS_TOKEN_BYTES];
	char name[RP_INBOX_NAME_BYTES + 1]; /**< Empty until the token's first session is open. */
	uint64_t last_number;
	uint64_t resumed_number; /**< The value of `last_number` when the session began. */
};

/** The reasons for which a consumer loses its connection. */
enum sim_end {
	SIM_END_DRAINING, /**< The node drains or stops. */
	SIM_END_CRASHED,  /**< The node's process has ended. */
	SIM_END_QUOTA,	  /**< A quota has refused the consumer. */
	/** The consumer has resumed at response chunks that are no longer kept. */
	SIM_END_OUTPUTS_LOST,
	SIM_END_OTHER,
};

/** The callbacks through which a scenario acts as the clients. Unused callbacks may be NULL. */
struct sim_hooks {
	void *ctx;
	/** A request has its result. A crash of the node gives RP_Q_UNREACHABLE. */
	void (*answered)(void *ctx, unsigned node, uint64_t token, const struct sim_result *a);
	/** Takes the place of answered() for the requests of sim_ask_task(). */
	void (*task_answered)(void *ctx, uint64_t token, const struct sim_result *a);
	/** A message was written to `consumer`. The spans are valid during the call. */
	void (*delivered)(
		void *ctx, unsigned node, uint64_t consumer, const struct sim_delivery *d);
	/** A delivery was revoked. A `message_id` of 0 only advances the revision. */
	void (*withdrawn)(
		void *ctx, unsigned node, uint64_t consumer, uint64_t message_id, int64_t revision);
	void (*ended)(void *ctx, unsigned node, uint64_t consumer, enum sim_end reason);
	/** A chunk has reached the requester of an inbox. A final chunk ends the job. */
	void (*chunk)(void *ctx, struct sim_job *job, const struct sim_delivery *d);
	/** A ticket has reached the requester of an inbox. NULL withdraws the ticket. */
	void (*ticket)(void *ctx, struct sim_job *job, const struct rp_ticket *ticket);
	/** A job of an inbox has been refused, or its response is lost. */
	void (*job_lost)(void *ctx, struct sim_job *job, enum rp_qstatus status);
	/** The requester of an inbox has lost its connection, and may resume its jobs. */
	void (*inbox_ended)(void *ctx, struct sim_inbox *inbox, enum sim_end reason);
	/** A node has begun to serve. `alone` is true if the node has not reached its peers. */
	void (*ready)(void *ctx, unsigned node, bool alone);
	/** Returns true if a stopping node may close its links. Otherwise the call is repeated. */
	bool (*leave)(void *ctx, unsigned node);
	/** A node has finished sim_stop(). The scenario must now call sim_crash(). */
	void (*stopped)(void *ctx, unsigned node);
	/** A timer of sim_at() has expired. */
	void (*timer)(void *ctx, uint64_t id);

	/* The next four hooks let a scenario add a module to the shards. */

	/** A shard has a new datapath, which has not run yet. */
	void (*shard_started)(unsigned node, unsigned shard, unsigned shards, struct rp_queues *qs);
	/** Follows each poll of a shard, and returns the time by which the shard must run again. */
	uint64_t (*shard_polled)(unsigned node, unsigned shard);
	/** A shard's datapath is about to be destroyed. */
	void (*shard_crashing)(unsigned node, unsigned shard);
	/** Checks the module's invariants; see check_layer_fn. */
	void (*check_layer)(struct check *c);

	/**
	 * A shard has violated an invariant, and the checks end. Without this hook, the program
	 * aborts.
	 */
	void (*invariant_violated)(unsigned node, unsigned shard, const char *report);

	/** Sees each frame on the gRPC fallback, and may change the frame. */
	void (*tamper)(uint8_t *bytes, size_t length);
};

/**
 * Makes the simulator check a shard's invariants after every iteration, and not only after some.
 */
void sim_check_always(struct sim *s);

/** Starts DPDK's EAL without hugepages. Call this function once, before sim_create(). */
void sim_eal_start(void);

/**
 * Creates and starts all nodes. The nodes join each other as time advances.
 *
 * @param options Copied.
 * @param hooks Copied.
 * @return The simulator. A failure aborts the program.
 */
struct sim *sim_create(const struct sim_options *options, const struct sim_hooks *hooks);

/**
 * Frees the simulator and checks that every mbuf has returned to its pool.
 *
 * @return NULL, or a static string that describes the leak.
 */
const char *sim_destroy(struct sim *s);

/** Returns the current simulated time. */
uint64_t sim_now(const struct sim *s);

/**
 * Returns the simulator's random generator. Drawing from the generator changes the rest of the run.
 */
struct rp_rand *sim_rand(struct sim *s);

/**
 * Processes events in time order.
 *
 * @param until_ns The time at which to stop.
 * @param done Called with `ctx` after each event, and stops the run early by returning true. May be
 *   NULL.
 * @return False if `done` was given and never returned true.
 */
bool sim_run_until(struct sim *s, uint64_t until_ns, bool (*done)(void *ctx), void *ctx);

/** Schedules a call of hooks.timer with `id`. A time in the past means now. */
void sim_at(struct sim *s, uint64_t at_ns, uint64_t id);

/** Schedules the call fn(ctx). */
void sim_after(struct sim *s, uint64_t delay_ns, void (*fn)(void *ctx), void *ctx);

/** Makes a shard of a running node run by `at_ns`. */
void sim_wake(struct sim *s, unsigned node, unsigned shard, uint64_t at_ns);

/* ---- clients (client.c) ---- */

/*
 * Each request has a token of the scenario's choice, with which hooks.answered receives the result.
 * A function returns 0, or -ENOTCONN if the node is down or stopping. A node reads its requests in
 * order, and a frozen node reads them when it resumes.
 */

/** Puts a message through a node. */
int sim_put(struct sim *s, unsigned node, const char *queue, const char *key, const void *value,
	size_t length, uint64_t token);

/** Puts a message with attributes through a node. */
int sim_put_with(struct sim *s, unsigned node, const char *queue, const char *key,
	struct rp_span value, struct rp_attributes attributes, uint64_t token);

/** Acks the message `id` as the consumer `uuid`. */
int sim_ack(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t token);

/** Works as sim_ack() for a worker that does not wait for the result, as in the job protocol. */
int sim_ack_unawaited(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t token);

/** Retries the message `id` after `delay_ms`, or rejects the message if `delay_ms` is 0. */
int sim_requeue(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], uint32_t delay_ms, uint64_t token);

/** Returns the delivery `revision` of the message `id`, which no handler has begun. */
int sim_return(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], int64_t revision, uint64_t token);

/**
 * Settles the message `id` as a NATS client does, whichever consumer has the message now, if any.
 *
 * @param type RP_QUEUE_ACK, _RETRY, _EXTEND or _DISCARD.
 */
int sim_settle_late(struct sim *s, unsigned node, const char *queue, enum rp_queue_command type,
	uint64_t id, uint32_t delay_ms, uint64_t token);

/** Parks the message `id`, as a sink does with a row that it cannot write. */
int sim_park(struct sim *s, unsigned node, const char *queue, uint64_t id,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t token);

/** Requeues the parked message `id`, or the oldest parked messages if `id` is 0. */
int sim_unpark(struct sim *s, unsigned node, const char *queue, uint64_t id);

/** Removes a queue with all its messages. */
int sim_remove(struct sim *s, unsigned node, const char *queue, uint64_t token);

/** A request of a task's submitter or reader. Only the strings and the attributes are borrowed. */
struct sim_task_request {
	enum rp_queue_command type; /**< RP_QUEUE_TASK_SUBMIT, _GET, _CANCEL, _RETRY or _FORGET. */
	const char *queue, *user;
	char id[16];
	bool reads_all;
	uint32_t wait_ms;	 /**< For a get. */
	uint8_t wants;		 /**< For a get. */
	struct rp_fields fields; /**< For a submission. */
	struct rp_span value;	 /**< For a submission. */
};

/** Submits, reads or changes a task. hooks.task_answered receives the result. */
int sim_ask_task(struct sim *s, unsigned node, const struct sim_task_request *task, uint64_t token);

/** Frees the kept outcomes of a queue's tasks, as an operator does. */
int sim_purge_outcomes(struct sim *s, unsigned node, const char *queue);

/** Sends a worker's report. The function ignores verdict->queue, and borrows the code. */
int sim_report(struct sim *s, unsigned node, const char *queue, const struct rp_verdict *verdict,
	uint64_t token);

/** Submits a job whose chunks go to the queue `reply_to`. The job is copied. */
int sim_put_job(struct sim *s, unsigned node, const struct sim_job *job, const char *reply_to,
	uint64_t token);

/** Cancels the jobs of sim_put_job() with a key. */
int sim_cancel(struct sim *s, unsigned node, const char *queue, const char *key, uint64_t token);

/**
 * Begins a batch of up to four chunks for the job `id`. The result is valid until the next call.
 */
struct sim_response *sim_response_begin(uint64_t id, uint32_t first_number);

/** Adds a chunk. With a `code`, the chunk must be final and fails the job. */
void sim_response_add(struct sim_response *r, struct rp_span body, bool final, const char *code);

/** Adds a final chunk that fails the job with `code`, and is marked as the worker's fault. */
void sim_response_add_fault(struct sim_response *r, struct rp_span body, const char *code);

/** Sends a batch of chunks as the consumer `uuid`. */
int sim_respond(struct sim *s, unsigned node, const char *queue, const uint8_t uuid[RP_UUID_BYTES],
	const struct sim_response *response, uint64_t token);

/**
 * Attaches a consumer to a queue at a node, as a new generation.
 *
 * @param consumer A handle of the scenario's choice, which the hooks receive. Never reused.
 * @return 0, or a negative errno if the node is down, is draining or is stopping.
 */
int sim_consumer_open(struct sim *s, unsigned node, const char *queue,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t consumer);

/**
 * Attaches a consumer like sim_consumer_open(), but continues its previous generation.
 *
 * @param start_revision The last revision that the consumer received, plus one. 0 starts a new
 *   generation.
 * @param settings Fixed settings such as ";prefetch=3", or "" for those of the consumer's record.
 *   The string must outlive the consumer.
 */
int sim_consumer_resume(struct sim *s, unsigned node, const char *queue,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t consumer, int64_t start_revision,
	const char *settings);

/** Disconnects a consumer, which may still resume. The call ignores a consumer that has ended. */
void sim_consumer_close(struct sim *s, unsigned node, uint64_t consumer);

/** Keeps a consumer from reading until `until_ns`, so that its events stay unwritten. */
void sim_consumer_stall(struct sim *s, unsigned node, uint64_t consumer, uint64_t until_ns);

/** Replaces the fixed settings of a consumer. The string must outlive the consumer. */
void sim_consumer_configure(struct sim *s, unsigned node, uint64_t consumer, const char *settings);

/* ---- requesters with a session (inbox.c) ---- */

/** Connects a requester to a node that serves, and resumes the requester's jobs. */
void sim_inbox_connect(struct sim *s, unsigned node, struct sim_inbox *inbox);

/** Submits a job or its next leg once the requester is connected. The value is borrowed. */
void sim_inbox_submit(struct sim_inbox *inbox, struct sim_job *job);

/** Cancels a job as soon as the requester is connected, unless the job has ended. */
void sim_inbox_cancel(struct sim_inbox *inbox, struct sim_job *job);

/** Removes and returns the first job, as a crash of the requester does. Returns NULL if none. */
struct sim_job *sim_inbox_forget(struct sim_inbox *inbox);

/** Lets a resume without jobs reach a node, on a connection that ends after `for_ns`. */
void sim_inbox_resume_late(struct sim_inbox *inbox, unsigned node, uint64_t for_ns);

/* ---- faults ---- */

/** Makes a port flip bits in a fraction of the TCP payloads that it sends, unnoticed by TCP. */
void sim_port_damage(struct sim *s, unsigned node, unsigned port, double fraction);

/** Replaces the impairments of the network between all ports. */
void sim_network(struct sim *s, const struct rp_impair_spec *spec);

/**
 * Limits the rate at which a node sends its frames, and separately that of its gRPC requests. The
 * switch drops a frame that would wait for more than 100 ms. 0 removes the limit.
 */
void sim_set_rate(struct sim *s, unsigned node, uint64_t bytes_per_s);

/** Makes a port of a node lose a fraction of the frames that it sends and that it receives. */
void sim_port_loss(struct sim *s, unsigned node, unsigned port, double sent, double received);

/**
 * Crashes a running node. The node loses all its state, and the gRPC connections to the node are
 * reset.
 */
void sim_crash(struct sim *s, unsigned node);

/** Puts the NATS listeners of a running node into lame-duck mode, as SIGTERM does at once. */
void sim_dismiss_clients(struct sim *s, unsigned node);

/** Returns true while a client is logged in at the NATS listeners of a node. */
bool sim_has_sessions(const struct sim *s, unsigned node);

/** Stops a running node as SIGTERM does. The node ends its consumers and transfers its queues. */
void sim_stop(struct sim *s, unsigned node);

/** Suspends a node until `until_ns`, as SIGSTOP does. Frames for the node are lost meanwhile. */
void sim_freeze(struct sim *s, unsigned node, uint64_t until_ns);

/**
 * Returns true if a node runs and accepts consumers: it is not down, frozen, draining or stopping.
 */
bool sim_is_serving(const struct sim *s, unsigned node);

/** Returns true if a node is frozen. */
bool sim_is_frozen(const struct sim *s, unsigned node);

/** Returns true if a node is between sim_stop() and sim_crash(). */
bool sim_is_stopping(const struct sim *s, unsigned node);

/**
 * Gives the address of a node that is down to a new node, which is down too.
 *
 * @param id Ends with the digit `node`. 0 leaves the address vacant.
 */
void sim_replace(struct sim *s, unsigned node, uint64_t id);

/** Returns the present id of a node, or 0 if the node's address is vacant. */
uint64_t sim_present_id(const struct sim *s, unsigned node);

/** Restarts a crashed node as a new incarnation without any state. */
void sim_restart(struct sim *s, unsigned node);

/** Returns true if the node has crashed and has not been restarted. */
bool sim_is_down(const struct sim *s, unsigned node);

/**
 * Cuts or restores the path from one node to another, in that direction only.
 *
 * @param frames Drop the Ethernet frames on this path.
 * @param calls Drop the gRPC requests and responses on this path.
 */
void sim_cut(struct sim *s, unsigned from, unsigned to, bool frames, bool calls);

/** Closes the bundle between a running node and another node. The nodes then connect again. */
void sim_reset_links(struct sim *s, unsigned node, unsigned other);

/** Resets the streams on the links from a running node to another node, which stays reachable. */
void sim_reset_streams(struct sim *s, unsigned node, unsigned other);

/**
 * Gives a node's queue proxy a claim to a queue, as if the node's first shard had made the claim.
 */
void sim_claim(struct sim *s, unsigned node, struct rp_span queue, uint32_t epoch);

/** Sets the error of a node's wall clock, in microseconds. */
void sim_set_skew(struct sim *s, unsigned node, int64_t skew_us);

/** Adds a delay to every frame, gRPC call and loop iteration of a node. 0 removes the delay. */
void sim_set_slow(struct sim *s, unsigned node, uint64_t slow_ns);

/* ---- operator actions ---- */

/** Changes a node's limits, as a reload does. The field `draining` is ignored. */
void sim_set_limits(struct sim *s, unsigned node, const struct rp_queue_proxy_limits *limits);

/** Returns the limits with which every node starts. */
struct rp_queue_proxy_limits sim_limits(const struct sim *s);

/** Starts or cancels a drain. A draining node transfers its queues and refuses new consumers. */
void sim_drain(struct sim *s, unsigned node, bool on);

/** Sets whether the zone rules of `node` forbid sending queues and their records to `other`. */
void sim_set_zone_isolated(struct sim *s, unsigned node, unsigned other, bool apart);

/** Adds `other` to the configured peers of `node`, or removes that peer. */
void sim_set_peer(struct sim *s, unsigned node, unsigned other, bool is_peer);

/**
 * Compares the live keys and values of two nodes.
 *
 * @param why Receives a description of the first difference, of at most `size` bytes.
 * @return True if the stores are equal.
 */
bool sim_stores_equal(struct sim *s, unsigned a, unsigned b, char *why, size_t size);

/**
 * Returns the real TSC cycles that a shard's datapath has used, excluding the simulator's overhead.
 */
uint64_t sim_cycles(const struct sim *s, unsigned node, unsigned shard);

/** Returns the queue proxy of a running node. A crash invalidates the pointer. */
struct rp_queue_proxy *sim_queue_proxy(struct sim *s, unsigned node);

/** Writes to a node's broadcast store as a client does. Returns false before the first sync. */
bool sim_propose(struct sim *s, unsigned node, const struct rp_kv_txn *txn, struct rp_repl_now now);

/**
 * Schedules a run of a node's queue proxy, and returns the node's time for a call of the
 * queue proxy.
 */
struct rp_repl_now sim_queue_proxy_wake(struct sim *s, unsigned node);

/**
 * Returns the feed of a running node, whose catalog has the policies of sim_options.
 *
 * @param on_applied,ctx Replace the feed's callback until the node crashes.
 */
struct rp_catalog_feed *sim_catalog_feed(
	struct sim *s, unsigned node, void (*on_applied)(void *ctx), void *ctx);

/** Returns the number of shards of a node. */
unsigned sim_shards(const struct sim *s, unsigned node);

/** Returns the datapath of a shard of a running node. A crash invalidates the pointer. */
struct rp_datapath *sim_datapath(struct sim *s, unsigned node, unsigned shard);

/** Returns the static name of a status, such as "NOT_FOUND", or "?" for an unknown value. */
const char *sim_status_name(enum rp_qstatus status);

/** Converts a node's index to the id with which the node begins. */
uint64_t sim_node_id(unsigned node);

/** Returns true if a running node has a gRPC connection to the node with the id `peer`. */
bool sim_is_connected(const struct sim *s, unsigned node, uint64_t peer);

/** Returns true if `other` would answer a gRPC call of `node` now. */
bool sim_calls_succeed(const struct sim *s, unsigned node, unsigned other);

/** Returns the number of peers to which a running node has a bundle. */
unsigned sim_bundles(const struct sim *s, unsigned node);

/** Returns true if `node` considers all running nodes online, and has a bundle to each of them. */
bool sim_knows_peers(struct sim *s, unsigned node);

/** Returns true if all nodes consider each other online and all bundles are up. */
bool sim_is_joined(struct sim *s);

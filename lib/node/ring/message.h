/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The messages that the threads of a node exchange over the rings of ring.h.
 *
 * The control thread and the shards share no mutable state, so this file is the whole interface
 * between them. struct rp_ring_msg is a tagged union. RP_RING_MSG_TYPES lists each type with its
 * union member and with its response, if it has one.
 *
 * A ring copies the message. Data of variable length travels in the mbuf chain `mbuf`, and the
 * receiver of the message becomes the owner of that chain. "mbuf: name, key, value" below means
 * that the chain holds the queue name (`name_length` bytes), the message key (`key_length` bytes)
 * and then the value. Everything before the value is in the first segment.
 *
 * Several fields recur with the same meaning:
 *
 * - token: a number that the sender of a request chooses and that the response repeats.
 * - consumer: the control thread's handle for a consumer that is connected to this node.
 * - message_id: the id that the queue's dispatcher gave to a queued message.
 * - job_id: the id that the requester's node gave to a job.
 *
 * Any thread may call the functions of this file. docs/internals/life-of-a-message.md follows a
 * put through these messages.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>
#include <cluster/link/link.h>
#include <model/qmsg.h>
#include <model/record.h>
#include <net/ip/net.h>
#include <queue/old/queue.h>

struct engine_rules;
struct rp_engine_snapshot;
struct rp_impair_spec;
struct rp_tap_config;
struct rp_tls_config;
struct rte_mbuf;

/** Maximum number of message ids in one ACK_BATCH. */
#define RP_RING_ACK_BATCH_MAX 128
/** Maximum number of ACK_BATCH requests to one shard that may await their response. */
#define RP_RING_ACK_BATCHES_PENDING_MAX 64
/** Maximum number of packets in one PACKETS_IN or PACKETS_OUT. */
#define RP_RING_PACKETS_MAX 12
/** Maximum length of a link secret. */
#define RP_RING_SECRET_BYTES_MAX 256

/* ---- Control thread to shard: operations on messages and jobs ---- */

/** PUT enqueues a message. mbuf: name, key, job metadata (if any), value. */
struct rp_ring_put {
	uint64_t token;
	uint16_t key_length;
	/** The message comes from another queue: it is a dead letter or a replayed dead letter. */
	bool dead_letter;
	/** The job that the message belongs to. All zero for a plain message. */
	struct rp_qmsg_process job;
};

/**
 * An operation on one unacked message. mbuf: name.
 *
 * - ACK deletes the message. For a job, the final response chunk may follow the name.
 * - GET reads the message.
 * - REJECT returns the message to its queue, for another consumer.
 * - JOB_FAIL ends a job because one of its response chunks was too large.
 * - JOB_BEGUN reports that the worker has begun to respond, so the job must not be redelivered.
 */
struct rp_ring_message_op {
	uint64_t token; /**< Unused by JOB_BEGUN, which has no response. */
	uint64_t message_id;
	uint8_t consumer_uuid[RP_UUID_BYTES]; /**< The consumer that received the message. */
	uint8_t flags;			      /**< RP_QMSG_NO_HOLDER and RP_QMSG_WANT_MESSAGE. */
};

/** ACK_BATCH acks several plain messages of one consumer. mbuf: name, `count` 8-byte ids. */
struct rp_ring_ack_batch {
	uint64_t token;
	uint8_t consumer_uuid[RP_UUID_BYTES];
	uint32_t count; /**< 1 to RP_RING_ACK_BATCH_MAX. */
};

/** PURGE deletes or replays the ready messages of a queue, oldest first. mbuf: name. */
struct rp_ring_purge {
	uint64_t token;
	enum rp_queue_clearing action;
	uint32_t messages_max; /**< 0 means all messages. */
};

/** JOB_CANCEL cancels jobs by their message key. mbuf: name, key. */
struct rp_ring_job_cancel {
	uint64_t token;
	uint64_t job_id; /**< 0 cancels every job with that key. */
};

/** REPLY_READ returns credit to a reply stream after its requester has read. mbuf: name, key. */
struct rp_ring_reply_read {
	uint32_t bytes;
};

/** DEAD_LETTER_DONE reports the result of the put that a DEAD_LETTER or JOB_END asked for. */
struct rp_ring_dead_letter_done {
	uint64_t token;
	enum rp_qstatus status;
};

/* ---- Control thread to shard: consumers ---- */

/** CONSUMER_OPEN attaches a consumer. mbuf: name, the ";field=" text of the consumer's record. */
struct rp_ring_consumer_open {
	uint64_t consumer; /**< Also serves as the token of the response. */
	uint8_t consumer_uuid[RP_UUID_BYTES];
	uint64_t start_revision;   /**< The revision to resume from. 0 starts a new generation. */
	uint64_t created_revision; /**< The revision that the client was given for its watch. */
};

/** CONSUMER_CLOSE detaches a consumer. */
struct rp_ring_consumer_close {
	uint64_t consumer;
	enum rp_queue_close reason;
};

/** CONSUMER_ACK combines WRITTEN and ACK for a consumer that is known by its handle. */
struct rp_ring_consumer_ack {
	uint64_t token;
	uint64_t consumer;
	uint64_t message_id;
};

/** WRITTEN reports that deliveries with consecutive ids were written to the client's socket. */
struct rp_ring_written {
	uint64_t consumer;
	uint64_t first_id;
	uint32_t count; /**< At least 1. */
};

/**
 * Identifies one delivery.
 *
 * - RECALL asks the control thread to drop the delivery unless it has been written.
 * - RETURNED reports that the control thread dropped the delivery without writing it.
 */
struct rp_ring_delivery_ref {
	uint64_t consumer;
	uint64_t message_id;
};

/* ---- Control thread to shard: cluster state and configuration ---- */

/** SET_CONSUMER publishes a consumer's record. mbuf: name, record text (empty if deleted). */
struct rp_ring_set_consumer {
	uint8_t consumer_uuid[RP_UUID_BYTES];
};

/** SET_NODE publishes the membership state of a node, which may be this node. */
struct rp_ring_set_node {
	uint64_t node;
	enum rp_node_state state;
};

/** SET_PEER publishes where a peer accepts links, and how its NIC spreads flows over shards. */
struct rp_ring_set_peer {
	uint64_t node;
	/* The endpoints of the userspace stack (tcp) and the kernel (ktcp). Family 0 means none. */
	uint8_t tcp_family, ktcp_family;
	uint16_t tcp_port, ktcp_port;
	uint8_t tcp_addr[16], ktcp_addr[16];
	uint8_t shards;	     /**< The peer's number of shards. */
	uint16_t table_size; /**< Entries in the peer's RSS table (net/ip/place.h). 0 if unknown. */
	uint32_t owners;     /**< Bit mask of the peer's shards that own links. */
	uint8_t rss_key[40];
};

/** SET_FALLBACK reports whether the gRPC fallback to a peer is available. */
struct rp_ring_set_fallback {
	uint64_t node;
	bool up;
	/** If not `up`: the last time at which the peer may have been in contact over gRPC. */
	uint64_t last_contact_ns;
};

/**
 * SET_POLICIES replaces the queue policies and the zone rules. The shard borrows both until the
 * next SET_POLICIES.
 */
struct rp_ring_set_policies {
	const struct rp_queue_policy *policies;
	uint32_t count;
	const struct engine_rules *zone_rules; /**< NULL lets every queue reach every node. */
};

/** SET_LIMITS sets the options that a reload or a drain can change. */
struct rp_ring_set_limits {
	struct rp_queue_limits queue;
	uint64_t idle_spin_ns; /**< How long an idle shard polls before it sleeps. */
	bool fallback_enabled; /**< Frames may use the gRPC fallback. */
	bool draining;
};

/**
 * The contents of the mbuf of SET_SECRETS: the secrets that authenticate links. A length of 0 means
 * that the secret is not set. The receiver wipes the buffer.
 */
struct rp_ring_secrets {
	uint16_t length, previous_length;
	uint8_t secret[RP_RING_SECRET_BYTES_MAX], previous[RP_RING_SECRET_BYTES_MAX];
};

/** SET_TLS replaces the certificates of links. The shard takes over both references. */
struct rp_ring_set_tls {
	struct rp_tls_config *client, *server;
};

/* ---- Control thread to shard: administration ---- */

/** SNAPSHOT asks for the shard's statistics. The shard borrows `buffer` until COMMAND_DONE. */
struct rp_ring_snapshot {
	uint64_t token;
	struct rp_engine_snapshot *buffer;
};

/** IMPAIR injects faults on a port. The shard borrows `spec` until COMMAND_DONE. */
struct rp_ring_impair {
	uint64_t token;
	uint32_t port;
	const struct rp_impair_spec *spec;
};

/** TAP starts or stops a packet capture. The shard borrows `config` until the capture stops. */
struct rp_ring_tap {
	uint64_t token;
	const struct rp_tap_config *config; /**< NULL stops the capture. */
};

/** The steps in which a shard shuts down. */
enum rp_ring_stop_phase {
	RP_RING_STOP_NONE,
	RP_RING_STOP_QUEUES, /**< Refuse new puts and transfer the queues to other nodes. */
	RP_RING_STOP_LINKS,  /**< Close all links. */
};

/** STOP begins a phase of the shutdown. STOPPED reports that the phase has ended. */
struct rp_ring_stop {
	enum rp_ring_stop_phase phase;
};

/* ---- The gRPC fallback, in both directions ---- */

/**
 * A frame that travels in a DeliverOne call instead of a link. mbuf: the frame.
 *
 * - FALLBACK_OUT asks the control thread to send the frame to `node`.
 * - FALLBACK_IN passes the shard a frame that `node` sent.
 */
struct rp_ring_fallback_frame {
	uint64_t token;
	uint64_t node;
};

/** FALLBACK_OUT_DONE and FALLBACK_IN_DONE carry the result of a DeliverOne call. */
struct rp_ring_fallback_result {
	uint64_t token;
	/** The call failed or the frame was malformed. The remaining fields are then unused. */
	bool failed;
	enum rp_qstatus status;
	/* If the status is RP_Q_MOVED: the queue's current epoch and dispatcher. */
	uint32_t epoch;
	uint64_t dispatcher;
};

/* ---- Shard to control thread ---- */

/**
 * RESPONSE completes an operation on a queue. mbuf: key, job metadata and value if the request
 * asked for the message, and otherwise NULL.
 */
struct rp_ring_response {
	uint64_t token;
	uint64_t revision; /**< The mod_revision of the returned message. */
	enum rp_qstatus status;
	uint32_t deleted;	 /**< Messages that the operation removed. */
	uint32_t attempt;	 /**< The delivery attempt of the returned message. */
	uint32_t kept;		 /**< Replay: dead letters that remain in their queue. */
	enum rp_qstatus refusal; /**< Replay: why the last of those dead letters was refused. */
	uint16_t key_length, meta_length;
	/** The request was an ACK_BATCH. The status is RP_Q_OK only if no ack of the batch failed.
	 */
	bool ack_batch;
};

/** DELIVERY passes a message to a consumer of this node. mbuf: key, job metadata, value. */
struct rp_ring_delivery {
	uint64_t consumer;
	uint64_t message_id;
	uint64_t revision; /**< The mod_revision of the watch event. */
	uint32_t attempt;  /**< 1 for the first delivery of the message. */
	uint16_t key_length;
	/**
	 * The client received this job through another node before it reconnected. The control
	 * thread only records the job, and the mbuf has no value.
	 */
	bool already_written;
	/** The job that the message belongs to. All zero for a plain message. */
	struct rp_qmsg_process job;
};

/** WITHDRAW takes back a delivered message. The client sees a DELETE event. mbuf: key. */
struct rp_ring_withdraw {
	uint64_t consumer;
	uint64_t message_id;
	uint64_t revision; /**< The mod_revision of the DELETE event. */
	uint16_t key_length;
};

/** CONSUMER_ENDED reports that the shard has detached a consumer. The handle is now invalid. */
struct rp_ring_consumer_ended {
	uint64_t consumer;
	enum rp_queue_end reason;
};

/** CONSUMER_PRESENCE asks the control thread to update a consumer's record. mbuf: name. */
struct rp_ring_consumer_presence {
	uint8_t consumer_uuid[RP_UUID_BYTES];
	enum rp_queue_presence presence;
};

/** CLAIMED asks the control thread to record this node as a queue's dispatcher. mbuf: name. */
struct rp_ring_claimed {
	uint32_t epoch;
	bool pinned;
};

/** RELEASED asks the control thread to delete the record of a queue that has ended. mbuf: name. */
struct rp_ring_released {
	uint32_t epoch; /**< The record is deleted only if it still has this epoch. */
};

/**
 * DEAD_LETTER asks the control thread to put a discarded message into another queue, which may be
 * on another shard. mbuf: name, target queue name, key, job metadata, value. Only the two names are
 * in the first segment.
 */
struct rp_ring_dead_letter {
	uint64_t token;
	uint64_t age_us; /**< Time since the message was put. */
	enum rp_queue_death reason;
	uint32_t deliveries;	/**< Deliveries that reached a client. */
	uint16_t target_length; /**< 0 for a replay, where the dead letter names its target. */
	uint16_t key_length, meta_length;
};

/**
 * JOB_END asks the control thread to put the outcome of a job into the job's reply queue. mbuf:
 * name, reply queue name, key, final response chunk (if any).
 */
struct rp_ring_job_end {
	uint64_t token; /**< 0 if no queued message waits for the response. */
	uint64_t job_id;
	enum rp_queue_death outcome;
	uint16_t reply_to_length, key_length;
};

/** JOB_RELEASED reports that no consumer of this node works on a job any more. */
struct rp_ring_job_released {
	uint64_t job_id;
	uint64_t message_id;
};

/** JOB_ABANDONED asks the control thread to cancel a job that has no requester. mbuf: name, key. */
struct rp_ring_job_abandoned {
	uint64_t job_id;
	uint16_t key_length;
};

/** REPLY_CREDIT reports that a job's reply stream accepts response chunks again. */
struct rp_ring_reply_credit {
	uint64_t job_id;
};

/**
 * REPLY_CHUNK passes a response chunk to a requester that uses the job API. mbuf: key, job
 * metadata, value. The mbuf is NULL if the stream ends without a chunk.
 */
struct rp_ring_reply_chunk {
	uint64_t job_id;
	uint16_t key_length, meta_length;
	bool last;
};

/** POLICIES_APPLIED reports that the shard no longer uses any policies older than `policies`. */
struct rp_ring_policies_applied {
	const struct rp_queue_policy *policies;
};

/** LINK_STATE reports that the bundle to a peer came up or went down. */
struct rp_ring_link_state {
	uint64_t node;
	bool up;
};

/** COMMAND_DONE completes a SNAPSHOT, IMPAIR or TAP. */
struct rp_ring_command_done {
	uint64_t token;
};

/* ---- Shard to shard ---- */

/**
 * A frame whose queue and whose link are on different shards. mbuf: the frame.
 *
 * - FRAME_OUT goes from the queue's shard to the shard that owns the link.
 * - FRAME_IN goes from the shard that owns the link to the queue's shard.
 */
struct rp_ring_frame {
	uint64_t node;	 /**< The peer. */
	uint32_t bundle; /**< The receiver drops the frame if this bundle has closed meanwhile. */
};

/**
 * A batch of packets. The receiver becomes the owner of the packets.
 *
 * - PACKETS_IN redirects validated TCP segments to the shard that owns their connection.
 * - PACKETS_OUT passes Ethernet frames to a shard that has a transmit queue on the port.
 */
struct rp_ring_packets {
	uint32_t port;
	uint32_t count;
	struct rte_mbuf *mbufs[RP_RING_PACKETS_MAX];
};

/** ICMP_IN redirects an ICMP error to the shard that owns the connection that it refers to. */
struct rp_ring_icmp {
	uint32_t port;
	uint32_t local_address; /**< Index into the addresses of the port. */
	union rp_ip remote;
	uint16_t local_port, remote_port; /**< TCP ports, in host byte order. */
	uint32_t seq;			  /**< The TCP sequence number that the error quotes. */
	enum rp_net_icmp_error error;
	uint16_t mtu; /**< The next-hop MTU, if the error reports one. */
};

/** NEIGH shares a neighbour's MAC address with the other shards that have a stack on the port. */
struct rp_ring_neigh {
	uint32_t port;
	union rp_ip ip;
	uint8_t mac[6];
	bool confirmed; /**< The address comes from a reply, which proves reachability. */
};

/* ---- The message ---- */

/**
 * Which slots of a ring a message may use: one class, and optionally RP_RING_REQUEST. ring.h
 * explains the rules. Rings between shards ignore these flags.
 */
enum rp_ring_send_flags {
	RP_RING_NORMAL = 0,   /**< New work, which is subject to backpressure. */
	RP_RING_RESERVE = 1,  /**< Completes or cancels work, and may use the reserved slots. */
	RP_RING_RESPONSE = 2, /**< Responds to a request, and always fits. */
	RP_RING_CLASS_MASK = 3,
	RP_RING_REQUEST = 4, /**< The receiver must send exactly one response. */
};

/* clang-format off */
/* X(type, send flags). The comment gives the union member and the type of the response. */
#define RP_RING_MSG_TYPES(X)                                                                       \
	/* Control thread to shard. */                                                             \
	X(PUT,               RP_RING_NORMAL | RP_RING_REQUEST)  /* put -> RESPONSE */              \
	X(ACK,               RP_RING_RESERVE | RP_RING_REQUEST) /* ack -> RESPONSE */              \
	X(ACK_BATCH,         RP_RING_RESERVE | RP_RING_REQUEST) /* ack_batch -> RESPONSE */        \
	X(GET,               RP_RING_NORMAL | RP_RING_REQUEST)  /* get -> RESPONSE */              \
	X(REJECT,            RP_RING_RESERVE | RP_RING_REQUEST) /* reject -> RESPONSE */           \
	X(PURGE,             RP_RING_NORMAL | RP_RING_REQUEST)  /* purge -> RESPONSE */            \
	X(JOB_CANCEL,        RP_RING_RESERVE | RP_RING_REQUEST) /* job_cancel -> RESPONSE */       \
	X(JOB_FAIL,          RP_RING_RESERVE | RP_RING_REQUEST) /* job_fail -> RESPONSE */         \
	X(JOB_BEGUN,         RP_RING_RESERVE)                   /* job_begun */                    \
	X(REPLY_READ,        RP_RING_RESERVE)                   /* reply_read */                   \
	X(DEAD_LETTER_DONE,  RP_RING_RESPONSE)                  /* dead_letter_done */             \
	X(CONSUMER_OPEN,     RP_RING_NORMAL | RP_RING_REQUEST)  /* consumer_open -> RESPONSE */    \
	X(CONSUMER_CLOSE,    RP_RING_RESERVE)                   /* consumer_close */               \
	X(CONSUMER_ACK,      RP_RING_RESERVE | RP_RING_REQUEST) /* consumer_ack -> RESPONSE */     \
	X(WRITTEN,           RP_RING_RESERVE)                   /* written */                      \
	X(RETURNED,          RP_RING_RESERVE)                   /* returned */                     \
	/* Publishes a queue's dispatcher record. mbuf: name, record text (empty if deleted). */   \
	X(SET_DISPATCHER,    RP_RING_NORMAL)                                                       \
	X(SET_CONSUMER,      RP_RING_NORMAL)                    /* set_consumer */                 \
	/* Makes this node the pinned dispatcher of a queue. mbuf: name. */                        \
	X(PIN,               RP_RING_NORMAL)                                                       \
	X(SET_NODE,          RP_RING_NORMAL)                    /* set_node */                     \
	X(SET_PEER,          RP_RING_NORMAL)                    /* set_peer */                     \
	X(SET_FALLBACK,      RP_RING_NORMAL)                    /* set_fallback */                 \
	X(SET_POLICIES,      RP_RING_NORMAL | RP_RING_REQUEST)  /* set_policies ->                 \
	                                                           POLICIES_APPLIED */             \
	X(SET_LIMITS,        RP_RING_NORMAL)                    /* set_limits */                   \
	/* Replaces the link secrets. mbuf: struct rp_ring_secrets. */                             \
	X(SET_SECRETS,       RP_RING_NORMAL)                                                       \
	X(SET_TLS,           RP_RING_NORMAL)                    /* set_tls */                      \
	X(FALLBACK_IN,       RP_RING_NORMAL | RP_RING_REQUEST)  /* fallback_in ->                  \
	                                                           FALLBACK_IN_DONE */             \
	X(FALLBACK_OUT_DONE, RP_RING_RESPONSE)                  /* fallback_out_done */            \
	X(SNAPSHOT,          RP_RING_NORMAL | RP_RING_REQUEST)  /* snapshot -> COMMAND_DONE */     \
	X(IMPAIR,            RP_RING_NORMAL | RP_RING_REQUEST)  /* impair -> COMMAND_DONE */       \
	X(TAP,               RP_RING_RESERVE | RP_RING_REQUEST) /* tap -> COMMAND_DONE */          \
	X(STOP,              RP_RING_RESERVE | RP_RING_REQUEST) /* stop -> STOPPED */              \
	/* Shard to control thread. */                                                             \
	X(RESPONSE,          RP_RING_RESPONSE)                  /* response */                     \
	X(DELIVERY,          RP_RING_NORMAL)                    /* delivery */                     \
	X(RECALL,            RP_RING_RESERVE)                   /* recall */                       \
	X(WITHDRAW,          RP_RING_RESERVE)                   /* withdraw */                     \
	X(CONSUMER_ENDED,    RP_RING_RESERVE)                   /* consumer_ended */               \
	X(CONSUMER_PRESENCE, RP_RING_RESERVE)                   /* consumer_presence */            \
	X(CLAIMED,           RP_RING_RESERVE)                   /* claimed */                      \
	X(RELEASED,          RP_RING_RESERVE)                   /* released */                     \
	X(DEAD_LETTER,       RP_RING_NORMAL | RP_RING_REQUEST)  /* dead_letter ->                  \
	                                                           DEAD_LETTER_DONE */             \
	X(JOB_END,           RP_RING_NORMAL | RP_RING_REQUEST)  /* job_end -> DEAD_LETTER_DONE */  \
	X(JOB_RELEASED,      RP_RING_RESERVE)                   /* job_released */                 \
	X(JOB_ABANDONED,     RP_RING_RESERVE)                   /* job_abandoned */                \
	X(REPLY_CREDIT,      RP_RING_RESERVE)                   /* reply_credit */                 \
	X(REPLY_CHUNK,       RP_RING_NORMAL)                    /* reply_chunk */                  \
	X(POLICIES_APPLIED,  RP_RING_RESPONSE)                  /* policies_applied */             \
	X(FALLBACK_OUT,      RP_RING_NORMAL | RP_RING_REQUEST)  /* fallback_out ->                 \
	                                                           FALLBACK_OUT_DONE */            \
	X(FALLBACK_IN_DONE,  RP_RING_RESPONSE)                  /* fallback_in_done */             \
	X(LINK_STATE,        RP_RING_RESERVE)                   /* link_state */                   \
	X(COMMAND_DONE,      RP_RING_RESPONSE)                  /* command_done */                 \
	/* Captured packets. mbuf: a block in the format of net/port/tap.h. */                     \
	X(CAPTURE,           RP_RING_NORMAL)                                                       \
	X(STOPPED,           RP_RING_RESPONSE)                  /* stopped */                      \
	/* Shard to shard. */                                                                      \
	X(FRAME_OUT,         RP_RING_NORMAL)                    /* frame_out */                    \
	X(FRAME_IN,          RP_RING_NORMAL)                    /* frame_in */                     \
	X(LINK,              RP_RING_RESERVE)                   /* link */                         \
	X(PACKETS_IN,        RP_RING_NORMAL)                    /* packets */                      \
	X(PACKETS_OUT,       RP_RING_NORMAL)                    /* packets */                      \
	X(ICMP_IN,           RP_RING_NORMAL)                    /* icmp_in */                      \
	X(NEIGH,             RP_RING_NORMAL)                    /* neigh */
/* clang-format on */

enum rp_ring_msg_type {
#define X(name, flags) RP_RING_MSG_##name,
	RP_RING_MSG_TYPES(X)
#undef X
		RP_RING_MSG_TYPE_COUNT,
};

/** One slot of a ring. `type` selects the member of the union. */
struct rp_ring_msg {
	uint8_t type;	      /**< enum rp_ring_msg_type. */
	uint16_t name_length; /**< Length of the queue name at the start of `mbuf`, or 0. */
	/** rp_queue_hash() of the queue name. Shards read it from PUT, ACK and FRAME_OUT. */
	uint32_t hash;
	struct rte_mbuf *mbuf; /**< Variable-length data, or NULL. The receiver frees it. */
	union {
		uint8_t padding[112]; /**< Makes the message exactly two cache lines long. */

		struct rp_ring_put put;
		struct rp_ring_message_op ack, get, reject, job_fail, job_begun;
		struct rp_ring_ack_batch ack_batch;
		struct rp_ring_purge purge;
		struct rp_ring_job_cancel job_cancel;
		struct rp_ring_reply_read reply_read;
		struct rp_ring_dead_letter_done dead_letter_done;
		struct rp_ring_consumer_open consumer_open;
		struct rp_ring_consumer_close consumer_close;
		struct rp_ring_consumer_ack consumer_ack;
		struct rp_ring_written written;
		struct rp_ring_delivery_ref recall, returned;
		struct rp_ring_set_consumer set_consumer;
		struct rp_ring_set_node set_node;
		struct rp_ring_set_peer set_peer;
		struct rp_ring_set_fallback set_fallback;
		struct rp_ring_set_policies set_policies;
		struct rp_ring_set_limits set_limits;
		struct rp_ring_set_tls set_tls;
		struct rp_ring_snapshot snapshot;
		struct rp_ring_impair impair;
		struct rp_ring_tap tap;
		struct rp_ring_stop stop, stopped;

		struct rp_ring_fallback_frame fallback_in, fallback_out;
		struct rp_ring_fallback_result fallback_in_done, fallback_out_done;

		struct rp_ring_response response;
		struct rp_ring_delivery delivery;
		struct rp_ring_withdraw withdraw;
		struct rp_ring_consumer_ended consumer_ended;
		struct rp_ring_consumer_presence consumer_presence;
		struct rp_ring_claimed claimed;
		struct rp_ring_released released;
		struct rp_ring_dead_letter dead_letter;
		struct rp_ring_job_end job_end;
		struct rp_ring_job_released job_released;
		struct rp_ring_job_abandoned job_abandoned;
		struct rp_ring_reply_credit reply_credit;
		struct rp_ring_reply_chunk reply_chunk;
		struct rp_ring_policies_applied policies_applied;
		struct rp_ring_link_state link_state;
		struct rp_ring_command_done command_done;

		struct rp_ring_frame frame_out, frame_in;
		struct rp_link_msg link; /**< Coordinates a bundle whose links span shards. */
		struct rp_ring_packets packets;
		struct rp_ring_icmp icmp_in;
		struct rp_ring_neigh neigh;
	};
};
_Static_assert(sizeof(struct rp_ring_msg) == 128, "a ring slot is two cache lines");

/**
 * Computes the deadline of the job in a delivery.
 *
 * @param d A delivery whose job has the kind RP_PROCESS_REQUEST.
 * @return The deadline in nanoseconds, on the monotonic clock of this node.
 */
static inline uint64_t rp_ring_delivery_deadline_ns(const struct rp_ring_delivery *d)
{
	return d->job.left_ns + d->job.left_us * RP_NS_PER_US;
}

/**
 * Looks up the name of a message type, for use in log lines.
 *
 * @return A static string such as "PUT", or "?" for an invalid type.
 */
const char *rp_ring_msg_type_name(enum rp_ring_msg_type type);

/**
 * Looks up the flags with which a type is sent between the control thread and a shard.
 *
 * @param type A valid type. An invalid type fails an assertion.
 * @return A combination of enum rp_ring_send_flags.
 */
unsigned rp_ring_msg_send_flags(enum rp_ring_msg_type type);

/**
 * Checks whether a type is new work, which a ring refuses first when it fills up. Programs that
 * emulate the rings, such as the simulator, use this function to apply the same backpressure.
 *
 * @return True for the class RP_RING_NORMAL, and false for the other classes.
 */
static inline bool rp_ring_msg_is_new_work(enum rp_ring_msg_type type)
{
	return (rp_ring_msg_send_flags(type) & RP_RING_CLASS_MASK) == RP_RING_NORMAL;
}

/**
 * Frees the mbufs of a message that will not be processed.
 *
 * @param m The message. The struct itself is neither freed nor changed.
 */
void rp_ring_msg_free(const struct rp_ring_msg *m);

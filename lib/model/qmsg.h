/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The frames that the queue engines of different nodes exchange, the status codes of queue
 * operations, and the hash of a queue name.
 *
 * lib/queue decides which frames to send to which node. lib/cluster/stream carries the frames over
 * links, or over the gRPC fallback. docs/reference/wire-protocol.md gives the byte layout, and its
 * section "Variants" lists the second meanings that some frames and fields have.
 *
 * A payload is an mbuf chain with the message key ("tail"), then the metadata if the message is a
 * job (model/job_meta.h), and then the value. The key and the metadata are in the first segment. In
 * identifiers, "process" means a job.
 *
 * The functions have no state and run on any thread.
 */

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <base/util/units.h>
#include <model/name_hash.h>
#include <model/status.h>

struct rte_mbuf;

/** The frame types. FORWARD and DELIVER travel on streams, and the others are control messages. */
#define RP_QMSG_TYPES(X)                                                                       \
	/* Producer's node to dispatcher: enqueues a message. TOOK or REFUSED responds. */     \
	X(FORWARD)                                                                             \
	/* Dispatcher to consumer's node: delivers a message. TOOK confirms its arrival. */    \
	X(DELIVER)                                                                             \
	/* Consumer's node to dispatcher: the delivery was written to the client's socket. */  \
	X(ACCEPTED)                                                                            \
	/* Consumer's node to dispatcher: the consumer returns a message; see `status`. */     \
	X(REJECTED)                                                                            \
	/* Any node to dispatcher: acks message `idx` of consumer `uuid`. REPLY responds. */   \
	X(QACK)                                                                                \
	/* Any node to dispatcher: reads the unacked message `idx`. REPLY responds. */         \
	X(GET)                                                                                 \
	/* Dispatcher to requesting node: responds to the QACK, GET or CANCEL with `token`. */ \
	X(REPLY)                                                                               \
	/* Responds to a frame with an old epoch, and names the current dispatcher. */         \
	X(MOVED)                                                                               \
	/* Dispatcher to consumer's node: withdraws message `idx` from consumer `uuid`. */     \
	X(WITHDRAW)                                                                            \
	/* Consumer's node to dispatcher: consumer `uuid` has connected or resumed. */         \
	X(RESUME)                                                                              \
	/* Source to target: starts the transfer of a queue, or ends it (RP_QMSG_RESUMES). */  \
	X(HANDOVER)                                                                            \
	/* Consumer's node to dispatcher: asks for the queue if no consumer is local there. */ \
	X(CLAIM)                                                                               \
	/* Any node to dispatcher: cancels the jobs with a message key. REPLY responds. */     \
	X(CANCEL)                                                                              \
	/* Source to target: decides which node owns the transferred messages. */              \
	X(CONFIRM)

enum rp_qmsg_type {
#define X(name) RP_QMSG_##name,
	RP_QMSG_TYPES(X)
#undef X
		RP_QMSG_TYPE_COUNT,
};

/** Returns the static name of a frame type, such as "FORWARD", or "?" for an unknown value. */
const char *rp_qmsg_type_name(enum rp_qmsg_type type);

/**
 * GET and QACK: the REPLY must contain the message.
 *
 * This flag and the following flags are bits of rp_qmsg.flags. A bit's meaning depends on the frame
 * type.
 */
#define RP_QMSG_WANT_MESSAGE 0x01
/** FORWARD: the message is a dead letter from another queue. */
#define RP_QMSG_LETTER 0x01
/** ACCEPTED: the message is a job whose worker has sent its first response chunk. */
#define RP_QMSG_BEGUN 0x01
/** REJECTED without `idx`: the consumer has already been gone for queues.resume_ms. */
#define RP_QMSG_WAITED 0x01
/**
 * REJECTED without `idx`: the sender may not have reported every job for which the departed
 * consumer has sent a response chunk.
 */
#define RP_QMSG_DOUBT 0x02
/**
 * This flag has two meanings:
 * - RESUME: the consumer keeps its unacked messages. Only the generation has changed, on account of
 *   another dispatcher.
 * - HANDOVER: the frame carries the state of reply streams, or a notification about that state.
 */
#define RP_QMSG_KEEPS 0x01
/**
 * This flag has three meanings:
 * - RESUME: the client has resumed from a start revision.
 * - HANDOVER: the transfer is complete.
 * - DELIVER: this is the first delivery after backpressure, so the consumer's node may accept
 *   deliveries again.
 */
#define RP_QMSG_RESUMES 0x02
/** The frame may have arrived before, for example before a stream was lost. */
#define RP_QMSG_REPEAT 0x04
/** QACK and GET: the request names no consumer, so the dispatcher does not check the consumer. */
#define RP_QMSG_NO_HOLDER 0x08

/**
 * The largest size of the header line that precedes a dead letter's original value. A dead letter
 * may exceed limits.message_bytes by this many bytes.
 */
#define RP_LETTER_HEAD_BYTES_MAX 4096

/** The role of a message in a job. The kinds from OPEN on are sent to the job's reply queue. */
#define RP_PROCESS_KINDS(X)                                             \
	X(PLAIN)   /* An ordinary message. */                           \
	X(REQUEST) /* The job itself. */                                \
	X(OPEN)	   /* Opens the reply stream for the message key. */    \
	X(OUTPUT)  /* A response chunk. */                              \
	X(END)	   /* The final event: the last chunk, or a failure. */ \
	X(CLOSE)   /* Closes a reply stream that will get no chunks. */ \
	X(PROBE)   /* Asks whether the reply stream has space for chunks. */

enum rp_process_kind {
#define X(name) RP_PROCESS_##name,
	RP_PROCESS_KINDS(X)
#undef X
		RP_PROCESS_KIND_COUNT,
};

/** The largest size of a job's encoded metadata, in bytes. */
#define RP_QMSG_META_BYTES_MAX 640

/** The longest time that a job may have until its deadline, in microseconds (2^40 ms). */
#define RP_PROCESS_LEFT_US_MAX ((1ull << 40) * 1000)

/** The job is refused, instead of enqueued, if no consumer has the required capabilities. */
#define RP_PROCESS_FAIL_FAST 0x01
/** The job's worker has sent a response chunk, so the job is not delivered to another worker. */
#define RP_PROCESS_BEGUN 0x02
/** OPEN: the chunks go to the control thread of the reply queue's dispatcher. */
#define RP_PROCESS_NATIVE 0x04
/** A requester waits for the response, and the metadata names a reply queue. */
#define RP_PROCESS_REPLY 0x08
/** The job has its own `priority`, which overrides the queue's default. */
#define RP_PROCESS_PRIORITY 0x10

/** The job header of a FORWARD or DELIVER. All fields are zero for an ordinary message. */
struct rp_qmsg_process {
	uint64_t request; /**< The job id, which the requester's node assigns. */
	/**
	 * `left_us` is the time that remained until the deadline at the local time `left_ns`. Only
	 * the remaining time is sent, because the nodes' clocks differ.
	 */
	uint64_t left_us, left_ns;
	uint16_t meta_length; /**< The size of the metadata in the payload, in bytes. */
	uint8_t kind;	      /**< An enum rp_process_kind. */
	uint8_t priority;     /**< The priority level, from 0 to 9. */
	uint8_t flags;	      /**< RP_PROCESS_FAIL_FAST and the other job flags. */
};

/** A decoded frame. The fields that a frame type does not use are zero. */
struct rp_qmsg {
	enum rp_qmsg_type type;
	uint8_t flags;
	/** The result in a REPLY, or the reason in a REJECTED or WITHDRAW. */
	enum rp_qstatus status;
	uint16_t name_length;
	/** The size of the message key at the start of the payload, in bytes. */
	uint16_t tail_length;
	const uint8_t *name;	     /**< The queue's name, borrowed for the call. */
	uint32_t hash;		     /**< The rp_queue_hash() of the name. */
	uint32_t epoch;		     /**< The queue's epoch as the sender knows it, or 0. */
	uint64_t dispatcher;	     /**< The dispatcher's id as the sender knows it, or 0. */
	uint64_t idx;		     /**< The message id: epoch (24 bits), sequence (40 bits). */
	uint64_t alloc_node;	     /**< The node that assigned `idx`. */
	uint8_t uuid[RP_UUID_BYTES]; /**< The consumer's UUID. */
	/**
	 * The producer's node, incarnation and sequence number, which identify a repeated FORWARD.
	 */
	uint64_t producer_node, producer_boot, producer_seq;
	/** A number that the requesting node chooses and that the REPLY echoes. */
	uint64_t token;
	uint64_t mod_revision; /**< The delivery's revision. RESUME: the start revision. */
	uint64_t holder_node;  /**< FORWARD of an unacked message: the consumer's node. */
	uint64_t holder_life;  /**< FORWARD of an unacked message: the consumer's generation. */
	uint64_t age_us;       /**< FORWARD: the measured time since the message was put. */
	uint32_t attempt;      /**< The number of the delivery attempt, starting at 1. */
	uint32_t deliveries;   /**< FORWARD: the earlier deliveries that reached a client. */
	uint32_t count;	       /**< REPLY: the number of deleted messages or cancelled jobs. */
	struct rp_qmsg_process process;
	struct rte_mbuf *payload; /**< The key, metadata and value, or NULL. */
	/**
	 * A local value that callbacks such as on_hop_ack return to the sender. The cookie is not
	 * sent.
	 */
	uint64_t cookie;
};

/**
 * Returns the number of payload bytes before the value, which are the message key and the job
 * metadata. These bytes are all in the first segment.
 */
static inline uint32_t rp_qmsg_head_bytes(const struct rp_qmsg *m)
{
	return (uint32_t)m->tail_length + m->process.meta_length;
}

/**
 * Computes the time that remains until a job's deadline. Every call subtracts at least one
 * microsecond, even if the clock has not advanced.
 *
 * @param left_us The time that remained at `since_ns`.
 * @param now_ns The current time, on the same clock as `since_ns`.
 * @return The remaining time in microseconds, or 0 if the deadline has passed.
 */
static inline uint64_t rp_process_left_us(uint64_t left_us, uint64_t since_ns, uint64_t now_ns)
{
	uint64_t ns = (int64_t)(now_ns - since_ns) > 0 ? now_ns - since_ns : 0;
	uint64_t us = ns / RP_NS_PER_US + 1;

	return left_us > us ? left_us - us : 0;
}

/** Returns true if the UUID is all zeros, which in a frame means that no consumer is named. */
static inline bool rp_uuid_is_zero(const uint8_t uuid[RP_UUID_BYTES])
{
	uint64_t half[2];

	memcpy(half, uuid, sizeof(half));
	return (half[0] | half[1]) == 0;
}

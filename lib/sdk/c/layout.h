/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The protocol between libringpost and the node: the handshake on the unix socket, and the layout
 * of the shared memory. lib/modules/shm/shm.h describes the design. This header is not
 * installed. Both sides must have the same SHM_VERSION, and integers have the host's byte order.
 */

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

#define SHM_MAGIC 0x6d687372u
#define SHM_VERSION 3

/* ---- The handshake ---- */

/** The size limit of the hello, with its strings. */
#define SHM_HELLO_BYTES_MAX 8192
#define SHM_REASON_BYTES 240

/**
 * The only bytes that a client sends, in one write. Four terminated strings follow: the user, the
 * password, the token and the main queue.
 */
struct shm_hello {
	uint32_t magic, version;
};

/**
 * The node's response. A success carries two descriptors: the memory, and the eventfd that wakes
 * the shard. Each later byte from the node wakes the client.
 */
struct shm_welcome {
	uint32_t magic, version;
	uint32_t status;	  /**< An enum rp_client_status. */
	uint32_t request_bytes;	  /**< The size of the request ring, a power of two. */
	uint32_t value_bytes_max; /**< A record with such a value fits in the request ring. */
	char reason[SHM_REASON_BYTES];
};

/* ---- The memory ---- */

/**
 * The memory holds struct shm_shared, the event ring, the request ring and the slots for outsize
 * records, in that order. An *outsize* record is a request that does not fit in the ring. The slots
 * take no memory until the client writes to them, and the node never maps them.
 */
#define SHM_SHARED_BYTES 65536u
#define SHM_EVENT_RING_BYTES (2u << 20)
/** The room that a request needs besides its value. */
#define SHM_REQUEST_OVERHEAD_BYTES 65536u
/** The client fills one slot while the node reads the other. */
#define SHM_OUTSIZE_SLOTS 2u

/** A sleeper wants to be woken when the other side writes records, or frees space. */
#define SHM_WAKE_RECORDS 1u
#define SHM_WAKE_SPACE 2u

/**
 * A head counts the bytes that were written to a ring, and a tail counts the bytes that were read.
 *
 * A side that wants to sleep sets its `sleeping` word, executes a full barrier, and checks the
 * rings again. The other side stores a head or a tail, executes a full barrier, and reads the word.
 * At least one side sees the other's store, so no wakeup is lost.
 */
struct shm_shared {
	_Alignas(128) _Atomic uint64_t request_head; /**< Written by the client. */
	_Alignas(128) _Atomic uint64_t request_tail; /**< Written by the node. */
	_Alignas(128) _Atomic uint64_t event_head;   /**< Written by the node. */
	_Alignas(128) _Atomic uint64_t event_tail;   /**< Written by the client. */
	/** The events that the program has got, which may still use their space. By the client. */
	_Atomic uint64_t event_read;
	/** SHM_WAKE_ flags; the client clears them. */
	_Alignas(128) _Atomic uint32_t node_sleeping;
	_Alignas(128) _Atomic uint32_t client_sleeping;
	/** The node writes its reason here before shutting the socket down. */
	_Alignas(128) char goodbye[SHM_REASON_BYTES];
	/** The largest value in an outsize record, or 0 without slots. Set before the welcome. */
	uint32_t outsize_value_bytes_max;
	/** NULL unless the client is in the node's process. Set before the welcome. */
	struct shm_lender *lender;
};

/**
 * One side's mapping of the memory. Each ring is mapped twice in a row, so a record that wraps
 * around the end of its ring is contiguous.
 */
struct shm_map {
	struct shm_shared *shared; /**< The start of the mapping, or NULL. */
	uint8_t *events, *requests;
	uint32_t request_bytes;
};

/** Returns the size of the request ring on a node whose largest value has `value_bytes_max`. */
static inline uint32_t shm_request_ring_bytes(uint64_t value_bytes_max)
{
	uint32_t bytes = 1u << 20;

	while (bytes < value_bytes_max + SHM_REQUEST_OVERHEAD_BYTES)
		bytes *= 2;
	return bytes;
}

/** Returns the size of the memory up to the end of a request ring of `request_bytes` bytes. */
static inline size_t shm_file_bytes(uint32_t request_bytes)
{
	return (size_t)SHM_SHARED_BYTES + SHM_EVENT_RING_BYTES + request_bytes;
}

/** Returns the size of a slot for outsize records, for shm_shared.outsize_value_bytes_max. */
static inline size_t shm_slot_bytes(uint32_t value_bytes_max)
{
	return value_bytes_max > 0
		       ? (((size_t)value_bytes_max + 63) & ~63ull) + SHM_REQUEST_OVERHEAD_BYTES
		       : 0;
}

/**
 * Maps the rings of the memory `fd`, which the caller may close afterwards. Returns 0 or -errno.
 */
int shm_map_open(struct shm_map *map, int fd, uint32_t request_bytes);

/** Removes a mapping. A second call is harmless. */
void shm_map_close(struct shm_map *map);

/** Returns the space that a record of `bytes` bytes takes in a ring. */
static inline uint64_t shm_align(uint64_t bytes)
{
	return (bytes + 7) & ~7ull;
}

/**
 * Checks a sleeper's word after a head or a tail has moved, and clears the word if the sleeper must
 * be woken.
 *
 * @param moved The SHM_WAKE_ flags for what has changed.
 */
static inline bool shm_must_wake(_Atomic uint32_t *sleeping, uint32_t moved)
{
	atomic_thread_fence(memory_order_seq_cst);
	return (atomic_load_explicit(sleeping, memory_order_relaxed) & moved) &&
	       atomic_exchange(sleeping, 0);
}

/* ---- Requests ---- */

/** The sizes of a connection's tables of queue names and of consumers. */
#define SHM_QUEUES_MAX 16384u
#define SHM_CONSUMERS_MAX 256u
/** The most requests that may wait for a result, and the share of those that may be jobs. */
#define SHM_TAGS_MAX 4096u
#define SHM_JOBS_MAX 1024u
/** The limits of one record. */
#define SHM_BATCH_MESSAGES_MAX 256u
#define SHM_BATCH_BYTES_MAX 32768u /**< A record with a single message may be larger. */
#define SHM_ACK_RANGES_MAX 32u
#define SHM_ACK_MESSAGES_MAX 1024u
#define SHM_REJECT_REASON_BYTES_MAX 256u
#define SHM_SETTINGS_BYTES_MAX 700u
#define SHM_HEADERS_BYTES_MAX 60000u
#define SHM_FAILURE_REASON_BYTES_MAX 4096u

/** Returns true if a job's failure code consists of 1 to 255 visible ASCII characters. */
static inline bool shm_code_is_valid(struct rp_span code)
{
	for (size_t i = 0; i < code.length; i++) {
		if (code.data[i] <= ' ' || code.data[i] > '~')
			return false;
	}
	return code.length - 1 < UINT8_MAX;
}

/** Returns how many queue numbers a name of this length may use, which bounds the node's memory. */
static inline uint32_t shm_queue_numbers(size_t name_bytes)
{
	return name_bytes <= 48 ? SHM_QUEUES_MAX : SHM_QUEUES_MAX / 8;
}

/**
 * `target` is a queue's number or a consumer's id. A consumer's id modulo SHM_CONSUMERS_MAX is the
 * consumer's place in the table.
 */
enum shm_request_type {
	SHM_NAME_QUEUE = 1, /**< Gives the queue `target` the name in the body. */
	SHM_PUBLISH,	    /**< `arg` messages in the format of struct shm_message. */
	SHM_SUBSCRIBE,	    /**< A uuid, a queue name of `arg` bytes, and the settings as text. */
	SHM_UNSUBSCRIBE,    /**< The program has got the deliveries up to the event `id`. */
	SHM_ACK,	    /**< An array of struct shm_range. */
	SHM_RETRY,	    /**< Message `id`, after `arg` milliseconds. The body is the reason. */
	SHM_REJECT,	    /**< Message `id`. The body is the reason. */
	SHM_RESPOND, /**< `arg` chunks, as struct shm_message, for the job in message `id`. */
	SHM_SUBMIT,  /**< struct shm_job, the queue name, the needs, the headers and the data. */
	SHM_CANCEL,  /**< Cancels the job that was submitted with `tag`. */
	SHM_SLOTS,   /**< Sets the consumer's prefetch to `arg`, where 0 stops the deliveries. */
	SHM_BUSY,    /**< Reports `arg` busy handlers, as of the consumer's event `id`. */
	SHM_RETURN,  /**< Message `id`. The body is the event number of the delivery. */
	/**
	 * Stands for the SHM_PUBLISH, SHM_RESPOND or SHM_SUBMIT of `arg` bytes in slot `target`.
	 */
	SHM_OUTSIZE,
	/**
	 * Stands for such a request in the lender's place `target`. The body begins with that
	 * request's header, and is otherwise unwritten.
	 */
	SHM_LENT_REQUEST,
};

#define SHM_REQUEST_FAULT 0x01 /**< The worker marks an SHM_ACK or SHM_RETRY as its own fault. */
#define SHM_REQUEST_RERUNS_JOBS 0x02 /**< An SHM_SUBSCRIBE turns at_most_once off. */
/** At an SHM_UNSUBSCRIBE, the program has got a job and has not ended it. */
#define SHM_REQUEST_ABANDONS_JOB 0x04

struct shm_request {
	uint32_t bytes; /**< The size of this header and the body, without padding. */
	uint8_t type, flags;
	uint16_t tag; /**< Chosen by the client, and repeated in the result. */
	uint32_t target, arg;
	uint64_t id;
};

/* The flags of a message have the values of the queue engine's flags. */
#define SHM_MESSAGE_IDEMPOTENT 0x01 /**< Only in an event: the message is an idempotent job. */
#define SHM_MESSAGE_FINAL 0x02	    /**< The chunk ends its job. */
#define SHM_MESSAGE_FAILED 0x04	    /**< The final chunk's key is a code, and its value a reason. */
#define SHM_MESSAGE_RAW 0x08	    /**< Every chunk in a request has this flag. */
#define SHM_MESSAGE_ATTRIBUTES 0x20 /**< Only in a request: attributes precede the headers. */
#define SHM_MESSAGE_HEADERS 0x40    /**< The message has headers. */
#define SHM_MESSAGE_FAULT 0x80	    /**< The worker marks the final chunk as its own fault. */

#define SHM_PRIORITY_DEFAULT 0xff

/**
 * The same bytes as the queue engine's attributes. The group and the affinity key follow. All of
 * these bytes count in `headers_bytes`.
 */
struct __attribute__((packed)) shm_attributes {
	uint32_t delay_ms;
	uint8_t priority, group_bytes, affinity_bytes;
};

/** Returns the limit of `headers_bytes` in a message or a job with these flags. */
static inline size_t shm_fields_bytes_max(uint8_t flags)
{
	return SHM_HEADERS_BYTES_MAX +
	       (flags & SHM_MESSAGE_ATTRIBUTES ? sizeof(struct shm_attributes) + 2 * UINT8_MAX : 0);
}

/** The start of a header. The name and the value follow. */
struct __attribute__((packed)) shm_header {
	uint16_t name_bytes, value_bytes;
};

/** The same bytes as the queue engine's message header. The key, headers and value follow. */
struct __attribute__((packed)) shm_message {
	uint32_t value_bytes;
	uint16_t headers_bytes; /**< Without SHM_MESSAGE_HEADERS, the library skips these bytes. */
	uint8_t key_bytes, flags;
};

struct __attribute__((packed)) shm_range {
	uint64_t first_id;
	uint32_t count;
};

#define SHM_JOB_PRIORITY 0x01 /**< shm_job.priority is set. */
#define SHM_JOB_IDEMPOTENT 0x02

struct __attribute__((packed)) shm_job {
	uint64_t ttl_ms;
	uint32_t max_bytes;
	uint16_t need_bytes; /**< The needs are separated by commas. */
	uint16_t headers_bytes;
	uint8_t queue_bytes, fail_fast, wait;
	uint8_t flags; /**< SHM_JOB_ flags and SHM_MESSAGE_ATTRIBUTES. */
	uint8_t priority;
};

/* ---- Events ---- */

/** Where `status` is not RP_CLIENT_OK, the body is a terminated error text. */
enum shm_event_type {
	/**
	 * Completes the request `tag`. For a job, the body is the last chunk. With
	 * RP_CLIENT_FAILED, the terminated code follows the error text, at the offset `count`.
	 */
	SHM_RESULT = 1,
	/**
	 * `count` messages with consecutive ids from `id` on. For a consumer with exact slots,
	 * `tag` is the queue's prefetch or SHM_PREFETCH_UNSET. An older node sends 0.
	 */
	SHM_MESSAGES,
	/** Message `id`, with its key. The id 0 says that the consumer has no message any more. */
	SHM_REVOKED,
	SHM_ENDED,    /**< The node no longer has the consumer. */
	SHM_OUTPUT,   /**< `count` chunks of the job `tag`, none of which is final. */
	SHM_FRAGMENT, /**< The next part of a record of `id` bytes, which exceeds the ring. */
	/**
	 * Stands for a record with one value, which is at the address `id`. The body begins with
	 * the rest of that record, and is otherwise unwritten.
	 */
	SHM_LENT_EVENT,
};

/** Stands for a queue that sets no prefetch. */
#define SHM_PREFETCH_UNSET UINT16_MAX
/** The slots of a consumer if nobody sets a prefetch. Only one of them can have a job. */
#define SHM_PREFETCH_DEFAULT 256

/** The difference between the event numbers of consecutive messages in a record. */
#define SHM_EVENT_STRIDE 2

struct shm_event {
	uint32_t bytes; /**< The size of this header and the body, without padding. */
	uint8_t type, status;
	uint16_t tag;
	uint32_t consumer;
	uint32_t count, deliveries;
	uint64_t id;
	uint64_t left_us;	    /**< Not 0 if the one message is a job. */
	uint64_t job_id, waited_us; /**< Only for a job. */
	uint64_t event; /**< The consumer's event number for a revocation or the first message. */
};

/* ---- Loans ---- */

/** The most lent records in each ring. */
#define SHM_LOANS_MAX 64u

/**
 * A node lends its buffers to a client in the same process, for the records that exceed
 * SHM_BATCH_BYTES_MAX. Such a record still takes its space in the ring, so the rings limit the lent
 * memory as they limit the copies. The functions are the node's, because the client's library can
 * have another version. They also work after the node has been destroyed.
 */
struct shm_lender {
	/** Set by a client that uses the lender, before rp_client_adopt() returns. */
	_Atomic bool has_borrower;
	/** Returns the memory for a record of `bytes` bytes, in the free place `place`. */
	struct shm_request *(*lend_request)(
		struct shm_lender *lender, uint32_t place, size_t bytes);
	/** Takes the oldest `count` lent events back, before the client frees their space. */
	void (*return_events)(struct shm_lender *lender, uint32_t count);
	/** Ends all loans. This is the client's last use of the lender. */
	void (*leave)(struct shm_lender *lender);
};

/** Returns the space that a lent record of `bytes` bytes takes in a ring of `ring_bytes` bytes. */
static inline uint32_t shm_loan_space(size_t bytes, uint32_t ring_bytes)
{
	return (uint32_t)RP_MIN(RP_MAX(bytes, ring_bytes / SHM_LOANS_MAX), ring_bytes / 2);
}

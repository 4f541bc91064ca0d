/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The fields of a message: the properties of a job or a task, the attributes and the headers.
 *
 * The flags of a message (batch.h) say which parts are present, so a message without fields costs
 * nothing. The parts have this order, and their integers are little-endian:
 *
 *   RP_MESSAGE_JOB         struct rp_job_header, and the metadata of model/job_meta.h
 *   RP_MESSAGE_ATTRIBUTES  struct rp_attributes_header, the group and the affinity key
 *   RP_MESSAGE_TASK        struct rp_task_header, any 64-bit fingerprint, the code of an outcome's
 *                          error and, with RP_TASK_HAS_INPUT, the reason after its 16-bit length
 *   RP_MESSAGE_HEADERS     for each header: the lengths of the name and of the value as 16-bit
 *                          integers, the name and the value
 *
 * An outcome has its history (task_history.h) in place of a list of headers.
 *
 * The headers of an idempotent job begin with RP_IDEMPOTENT_HEADER, which the decoded list omits.
 *
 * The functions are pure and may be called from any thread.
 */

#include <model/attributes.h>
#include <model/job_meta.h>
#include <queue/batch.h>

/** The size limit of a message's encoded fields. */
#define RP_FIELDS_BYTES_MAX UINT16_MAX
/** The size limit of a job's encoded headers, which leaves room for the other fields. */
#define RP_JOB_HEADERS_BYTES_MAX 60000

/** The name of the header that marks an idempotent job. The value is "true". */
#define RP_IDEMPOTENT_HEADER "Ringpost-Idempotent"

/** The value of a priority byte that selects the queue's priority. */
#define RP_PRIORITY_DEFAULT 0xff

struct RP_PACKED rp_job_header {
	uint64_t job_id;
	uint64_t ttl_us;
	uint8_t priority; /**< A job keeps this attribute here, and needs no further part for it. */
	uint16_t meta_bytes;
};

struct RP_PACKED rp_attributes_header {
	uint32_t delay_ms;
	uint8_t priority;
	uint8_t group_bytes, affinity_bytes;
};

/** The states of a task: X(constant, word). Files contain the numbers. */
#define RP_TASK_STATES(X)         \
	X(WAITING, "waiting")     \
	X(DELAYED, "delayed")     \
	X(RUNNING, "running")     \
	X(SUCCEEDED, "succeeded") \
	X(FAILED, "failed")       \
	X(CANCELLED, "cancelled")

enum rp_task_state {
#define X(name, word) RP_TASK_##name,
	RP_TASK_STATES(X)
#undef X
		RP_TASK_STATE_COUNT
};

/** Returns true for the state of a task that has its outcome. */
static inline bool rp_task_is_finished(enum rp_task_state state)
{
	return state >= RP_TASK_SUCCEEDED;
}

#define RP_TASK_ATTEMPTS_MAX UINT16_MAX
/** The dispatcher keeps this much of the code of a task's error. */
#define RP_TASK_CODE_BYTES_MAX ((size_t)64)
/** The limits of the last frame of a failed handler, and of the end of its traceback. */
#define RP_FRAME_TEXT_BYTES_MAX ((size_t)160)
#define RP_TRACEBACK_BYTES_MAX ((size_t)4096)
/** The size limit of a reason that a zero byte and a frame follow. */
#define RP_TASK_BRIEF_BYTES_MAX (RP_QUEUE_REASON_BYTES_MAX + 1 + RP_FRAME_TEXT_BYTES_MAX)

/** A flag in rp_task_header.code_bytes; see rp_task_fields.has_input. */
#define RP_TASK_HAS_INPUT 0x80
/** A flag in rp_task_header.state; see rp_task_fields.fingerprint. */
#define RP_TASK_HAS_FINGERPRINT 0x80
/** A flag in rp_task_header.state, and the cluster version that allows it; see `yields`. */
#define RP_TASK_YIELDS 0x40
#define RP_TASK_YIELDS_VERSION 12
/** A flag in rp_task_header.state, and the cluster version that allows the flag. */
#define RP_TASK_HAS_DEFAULT_ATTEMPTS 0x20
#define RP_TASK_DEFAULT_ATTEMPTS_VERSION 12

struct RP_PACKED rp_task_header {
	uint64_t submitter, keep_ms;
	uint32_t max_bytes;
	uint16_t attempts, last_attempt;
	uint8_t state, code_bytes;
};

/** The task part of a message's fields. A zeroed struct stands for any other message. */
struct rp_task_fields {
	uint16_t attempts;	   /**< The limit on failed deliveries. At least 1 in a task. */
	bool has_default_attempts; /**< The submitter has named no limit. */
	uint32_t max_bytes;	   /**< The size limit of the result. */
	/** From RP_TASK_KEEP_MS_MIN to _MAX. In an unfinished task, 0 selects the defaults. */
	uint64_t keep_ms;
	uint64_t submitter;   /**< See rp_task_user(). */
	uint64_t fingerprint; /**< A number of the submitter that reports repeat, or 0. */

	/* Only an outcome has the fields below. Its value is the result, or the error's reason. */
	enum rp_task_state state; /**< A state for which rp_task_is_finished() is true. */
	uint16_t last_attempt;
	struct rp_span code;
	/** The value is the encoded task instead. Set in every failure. */
	bool has_input;
	/** The failure becomes old after its first day; see task.h. */
	bool yields;
	struct rp_span reason; /**< With `has_input`, a result of rp_task_error_brief(). */
};

/** The attributes that a dispatcher needs while a message waits. */
struct rp_schedule {
	uint32_t delay_ms;
	uint8_t priority;      /**< May be RP_PRIORITY_DEFAULT. */
	uint64_t group_digest; /**< 48 bits that identify the group, also in files, or 0. */
	struct rp_span group;  /**< Empty if only the digest is known. */
};

/** Decoded fields. The spans are borrowed. A zeroed struct stands for a message without fields. */
struct rp_fields {
	uint64_t job_id; /**< Differs from the id of every other live job. 0 for a plain message. */
	uint64_t ttl_us; /**< The age at which the job fails. */
	struct rp_attributes attributes;
	bool is_idempotent; /**< Only for a job: a second run is harmless. */
	struct rp_task_fields task;
	struct rp_span headers; /**< A list for rp_headers_next(). */
	struct rp_meta meta;	/**< The job's reply queue, needs and size limit for chunks. */
};

/** Returns true if the fields of a delivered message are those of a task. */
static inline bool rp_fields_have_task(const struct rp_fields *f)
{
	return f->task.attempts > 0;
}

/**
 * Decodes the fields of a message, which may come from an untrusted source.
 *
 * @param out Receives the fields, whose spans point into the message.
 * @return False if the fields are malformed. The list of headers is not checked.
 */
bool rp_fields_read(struct rp_fields *out, const struct rp_message *m);

/** Returns the reply queue of a job for which rp_fields_read() has succeeded. */
static inline struct rp_span rp_job_reply_to(const struct rp_message *m)
{
	return rp_meta_reply_to(m->fields.data + sizeof(struct rp_job_header));
}

/** Returns true if the encoded fields have the part RP_MESSAGE_ATTRIBUTES. */
bool rp_fields_need_attributes(const struct rp_fields *f);

/** Removes encoded attributes from the front of untrusted bytes. Returns false if malformed. */
bool rp_attributes_take(struct rp_attributes *a, struct rp_span *rest);

/** Returns the schedule of a message, which points into the message. */
struct rp_schedule rp_schedule_of(const struct rp_message *m);

/** Returns the number of bytes that rp_fields_write() writes. */
size_t rp_fields_size(const struct rp_fields *f);

/**
 * Encodes fields whose size is at most RP_FIELDS_BYTES_MAX.
 *
 * @param out Receives rp_fields_size() bytes.
 * @return The RP_MESSAGE_ flags that describe the fields.
 */
uint8_t rp_fields_write(uint8_t *out, const struct rp_fields *f);

/** One header. A name may occur several times in a list, and the order is kept. */
struct rp_header {
	struct rp_span name, value;
};

/** Returns the number of bytes that a header takes in a list. */
static inline size_t rp_header_size(const struct rp_header *h)
{
	return 2 * sizeof(uint16_t) + h->name.length + h->value.length;
}

/** Encodes a header at `out`, and returns the address after the header. */
static inline uint8_t *rp_header_write(uint8_t *out, const struct rp_header *h)
{
	const uint16_t lengths[] = {(uint16_t)h->name.length, (uint16_t)h->value.length};

	memcpy(out, lengths, sizeof(lengths));
	return rp_span_write(rp_span_write(out + sizeof(lengths), h->name), h->value);
}

/**
 * Removes the first header from a list.
 *
 * @param h Receives the header, which points into the list.
 * @return False, with the list unchanged, if the list is empty or truncated.
 */
static inline bool rp_headers_next(struct rp_span *list, struct rp_header *h)
{
	uint16_t lengths[2];
	size_t bytes;

	if (list->length < sizeof(lengths))
		return false;
	memcpy(lengths, list->data, sizeof(lengths));
	bytes = sizeof(lengths) + lengths[0] + lengths[1];
	if (list->length < bytes)
		return false;
	h->name = (struct rp_span){list->data + sizeof(lengths), lengths[0]};
	h->value = (struct rp_span){h->name.data + lengths[0], lengths[1]};
	*list = (struct rp_span){list->data + bytes, list->length - bytes};
	return true;
}

/**
 * Returns true if every protocol can carry a header. The name must consist of visible ASCII
 * characters other than the colon, and the value must contain no CR and no LF.
 */
bool rp_header_is_valid(const struct rp_header *h);

/** Returns true if a list from an untrusted source consists of complete and valid headers. */
bool rp_headers_check(struct rp_span list);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The byte format of messages.
 *
 * A batch is a sequence of messages without padding. A batch has the same bytes in a ring message,
 * on the wire and in a queue's log, so each hop handles a batch with one copy. A message consists
 * of struct rp_message_header, the key, the optional fields and the value. fields.h describes the
 * fields, which hold the headers and the attributes. Integers are little-endian. A message's id and
 * age travel beside the batch.
 *
 * The functions are pure and may be called from any thread.
 */

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <base/util/span.h>
#include <base/util/units.h>
#include <model/job_output.h>

/** The message is a job, and has the fields of a job. */
#define RP_MESSAGE_JOB 0x01
/** If the message is a response chunk, the chunk ends its job. */
#define RP_MESSAGE_FINAL 0x02
/**
 * The message is a final chunk that fails its job. The key is the code, and the body the reason.
 * Without RP_MESSAGE_ENCODED, a frame and a traceback may follow the body, each after a zero byte.
 */
#define RP_MESSAGE_FAILED 0x04
/**
 * The body of this job or chunk is the application's data, which the etcd API must wrap. Without
 * this flag, the value is the text that an etcd client has put.
 */
#define RP_MESSAGE_RAW 0x08
/**
 * The value of this job or chunk consists of the body, of bytes that only the etcd API reads, and
 * of the number of those bytes as a 32-bit integer. The etcd API keeps the rest of an envelope
 * there.
 */
#define RP_MESSAGE_ENCODED 0x10
/** The fields include attributes. */
#define RP_MESSAGE_ATTRIBUTES 0x20
/** The fields end with a list of headers. */
#define RP_MESSAGE_HEADERS 0x40
/**
 * The failure in this chunk is due to a node, so the job may still be running. Only a reply queue
 * sets this flag. A chunk has no headers, so the two flags can share a bit.
 */
#define RP_MESSAGE_LOST 0x40
/**
 * The worker marks this final chunk as its own fault. Only the dispatcher of the job's queue learns
 * of the mark, and the requester does not.
 */
#define RP_MESSAGE_FAULT 0x80
/**
 * The message is a task or an outcome (task.h), whose task part follows the attributes. Only a
 * chunk has RP_MESSAGE_FAULT, and a chunk has no attributes, so the two flags can share a bit.
 */
#define RP_MESSAGE_TASK 0x80

struct RP_PACKED rp_message_header {
	uint32_t value_bytes;
	uint16_t fields_bytes;
	uint8_t key_bytes; /**< At least 1, except in a response chunk. */
	uint8_t flags;	   /**< RP_MESSAGE_ flags. */
};

/** A decoded message. The spans point into the batch. */
struct rp_message {
	struct rp_span key, fields, value;
	uint8_t flags;
};

/** Returns the encoded size of the message at `bytes`, whose header must be readable. */
static inline uint64_t rp_message_bytes(const uint8_t *bytes)
{
	const struct rp_message_header *h = (const void *)bytes;

	return sizeof(*h) + h->key_bytes + h->fields_bytes + (uint64_t)h->value_bytes;
}

/** Decodes the message at `bytes`, which must belong to a batch that has been checked. */
static inline struct rp_message rp_message_read(const uint8_t *bytes)
{
	const struct rp_message_header *h = (const void *)bytes;
	const uint8_t *key = bytes + sizeof(*h), *fields = key + h->key_bytes;

	return (struct rp_message){
		.key = {key, h->key_bytes},
		.fields = {fields, h->fields_bytes},
		.value = {fields + h->fields_bytes, h->value_bytes},
		.flags = h->flags,
	};
}

/** Returns true if a message with these flags is a task or an outcome. */
static inline bool rp_flags_have_task(uint8_t flags)
{
	return (flags & RP_MESSAGE_TASK) && (flags & RP_MESSAGE_ATTRIBUTES);
}

/** Returns the number of bytes that rp_message_write() writes for `m`. */
static inline size_t rp_message_size(const struct rp_message *m)
{
	return sizeof(struct rp_message_header) + m->key.length + m->fields.length +
	       m->value.length;
}

/** Copies `span` to `out`, and returns the address after the copy. An empty span may be NULL. */
static inline uint8_t *rp_span_write(uint8_t *out, struct rp_span span)
{
	if (span.length > 0)
		memcpy(out, span.data, span.length);
	return out + span.length;
}

/** Encodes `m` at `out`, and returns the address after the message. */
static inline uint8_t *rp_message_write(uint8_t *out, const struct rp_message *m)
{
	*(struct rp_message_header *)out = (struct rp_message_header){
		.value_bytes = (uint32_t)m->value.length,
		.fields_bytes = (uint16_t)m->fields.length,
		.key_bytes = (uint8_t)m->key.length,
		.flags = m->flags,
	};
	out = rp_span_write(out + sizeof(struct rp_message_header), m->key);
	return rp_span_write(rp_span_write(out, m->fields), m->value);
}

/** Returns the part of a message's value that belongs to the application. Size limits count it. */
static inline struct rp_span rp_message_body(const struct rp_message *m)
{
	size_t length = m->value.length;
	uint32_t encoding_bytes;

	if (!(m->flags & (RP_MESSAGE_ENCODED | RP_MESSAGE_FAILED)))
		return m->value;
	if (!(m->flags & RP_MESSAGE_ENCODED))
		return (struct rp_span){
			m->value.data, length ? strnlen((const char *)m->value.data, length) : 0};
	if (length < sizeof(encoding_bytes))
		return m->value;
	length -= sizeof(encoding_bytes);
	memcpy(&encoding_bytes, m->value.data + length, sizeof(encoding_bytes));
	return (struct rp_span){m->value.data, length - RP_MIN(length, (size_t)encoding_bytes)};
}

/** Removes the first message from a batch that has been checked, and returns the message. */
static inline struct rp_message rp_batch_take(struct rp_span *batch)
{
	struct rp_message m = rp_message_read(batch->data);
	size_t bytes = rp_message_size(&m);

	*batch = (struct rp_span){batch->data + bytes, batch->length - bytes};
	return m;
}

/** The summary of a batch that rp_batch_check() computes. */
struct rp_batch_summary {
	uint32_t value_bytes_max; /**< The size of the largest value. */
	uint8_t flags;		  /**< The union of the messages' flags. */
};

/**
 * Checks the framing of a batch from an untrusted source.
 *
 * @param count The number of messages that the sender claims.
 * @param summary Receives the summary if the batch is valid.
 * @return True if `batch` consists of exactly `count` complete messages.
 */
static inline bool rp_batch_check(
	struct rp_span batch, uint32_t count, struct rp_batch_summary *summary)
{
	struct rp_batch_summary found = {0};
	uint64_t offset = 0;

	for (uint32_t i = 0; i < count; i++) {
		const struct rp_message_header *h;

		if (offset + sizeof(*h) > batch.length)
			return false;
		h = (const void *)(batch.data + offset);
		if (h->key_bytes == 0)
			return false;
		found.value_bytes_max = RP_MAX(found.value_bytes_max, h->value_bytes);
		found.flags |= h->flags;
		offset += rp_message_bytes(batch.data + offset);
	}
	*summary = found;
	return offset == batch.length;
}

/**
 * Removes the first response chunk from a batch from an untrusted source. A chunk has no fields,
 * and only a chunk with RP_MESSAGE_FAILED has a key.
 *
 * @return False if the batch does not begin with a valid chunk.
 */
static inline bool rp_chunk_take(struct rp_span *batch, struct rp_message *m)
{
	if (batch->length < sizeof(struct rp_message_header) ||
		batch->length < rp_message_bytes(batch->data))
		return false;
	*m = rp_batch_take(batch);
	if (m->fields.length > 0 || (m->flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES)))
		return false;
	if (m->flags & RP_MESSAGE_FAILED)
		return m->key.length > 0 && (m->flags & RP_MESSAGE_FINAL);
	return m->key.length == 0 && !(m->flags & RP_MESSAGE_LOST);
}

/** Returns true if a final chunk with these flags and this error code is its worker's fault. */
static inline bool rp_chunk_is_fault(uint8_t flags, struct rp_span code)
{
	if (flags & RP_MESSAGE_FAULT)
		return true;
	return (flags & RP_MESSAGE_FAILED) && rp_span_is(code, RP_CODE_WORKER_ERROR);
}

/**
 * Checks a batch of response chunks from an untrusted source. Only the last chunk may be final.
 *
 * @param count The number of chunks that the sender claims, which may be 0.
 * @param summary Receives the size of the largest body and the last chunk's flags.
 * @return True if `batch` consists of exactly `count` valid chunks.
 */
static inline bool rp_chunks_check(
	struct rp_span batch, uint32_t count, struct rp_batch_summary *summary)
{
	*summary = (struct rp_batch_summary){0};
	for (; count > 0; count--) {
		struct rp_message m;

		/* The flags are still those of the previous chunk. */
		if (summary->flags & RP_MESSAGE_FINAL)
			return false;
		if (!rp_chunk_take(&batch, &m))
			return false;
		summary->flags = m.flags;
		if (!(m.flags & RP_MESSAGE_FAILED))
			summary->value_bytes_max = RP_MAX(
				summary->value_bytes_max, (uint32_t)rp_message_body(&m).length);
	}
	return batch.length == 0;
}

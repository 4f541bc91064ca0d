/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The byte format of messages.
 *
 * A batch is a sequence of messages without padding. A batch has the same bytes in a ring message,
 * on the wire and in a queue's log, so each hop handles a batch with one copy. A message consists
 * of struct rp_message_header, the key, the optional headers and the value. Integers are
 * little-endian. A message's id and age travel beside the batch.
 *
 * The functions are pure and may be called from any thread.
 */

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <base/util/units.h>

#define RP_PACKED __attribute__((packed))

/** The message is a job. The message's headers start with struct rp_job_header. */
#define RP_MESSAGE_JOB 0x01
/** If the message's key belongs to a reply stream, the message is that job's last output. */
#define RP_MESSAGE_FINAL 0x02
/** The message is the output of a job and needs no ack. Only a dispatcher sets this flag. */
#define RP_MESSAGE_OUTPUT 0x04

struct RP_PACKED rp_message_header {
	uint32_t value_bytes;
	uint16_t headers_bytes;
	uint8_t key_bytes; /**< At least 1. */
	uint8_t flags;	   /**< RP_MESSAGE_ flags. */
};

/** The value of rp_job_header.priority that selects the queue's priority. */
#define RP_JOB_PRIORITY_DEFAULT 0xff

/** The properties of a job that a dispatcher needs, so that no shard has to parse the envelope. */
struct RP_PACKED rp_job_header {
	uint64_t job_id; /**< Differs from the id of every other live job in the cluster. */
	uint64_t ttl_us; /**< The age at which the job fails. */
	uint8_t priority;
	uint16_t meta_bytes; /**< The length of the encoded struct rp_meta that follows. */
};

/** A decoded message. The spans point into the batch. */
struct rp_message {
	struct rp_span key, headers, value;
	uint8_t flags;
};

/** Returns the encoded size of the message at `bytes`, whose header must be readable. */
static inline uint64_t rp_message_bytes(const uint8_t *bytes)
{
	const struct rp_message_header *h = (const void *)bytes;

	return sizeof(*h) + h->key_bytes + h->headers_bytes + (uint64_t)h->value_bytes;
}

/** Decodes the message at `bytes`, which must belong to a batch that has been checked. */
static inline struct rp_message rp_message_read(const uint8_t *bytes)
{
	const struct rp_message_header *h = (const void *)bytes;
	const uint8_t *key = bytes + sizeof(*h), *headers = key + h->key_bytes;

	return (struct rp_message){
		.key = {key, h->key_bytes},
		.headers = {headers, h->headers_bytes},
		.value = {headers + h->headers_bytes, h->value_bytes},
		.flags = h->flags,
	};
}

/** Returns the number of bytes that rp_message_write() writes for `m`. */
static inline size_t rp_message_size(const struct rp_message *m)
{
	return sizeof(struct rp_message_header) + m->key.length + m->headers.length +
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
		.headers_bytes = (uint16_t)m->headers.length,
		.key_bytes = (uint8_t)m->key.length,
		.flags = m->flags,
	};
	out = rp_span_write(out + sizeof(struct rp_message_header), m->key);
	return rp_span_write(rp_span_write(out, m->headers), m->value);
}

/**
 * Splits the headers of a message that has RP_MESSAGE_JOB.
 *
 * @param job Receives the job's properties.
 * @param meta Receives the encoded struct rp_meta.
 * @param rest Receives the headers that the producer has set.
 * @return False if the message is not a well-formed job. `rest` is then all of the headers.
 */
static inline bool rp_message_job(const struct rp_message *m, struct rp_job_header *job,
	struct rp_span *meta, struct rp_span *rest)
{
	*rest = m->headers;
	if (!(m->flags & RP_MESSAGE_JOB) || rest->length < sizeof(*job))
		return false;
	memcpy(job, rest->data, sizeof(*job));
	if (job->meta_bytes > rest->length - sizeof(*job))
		return false;
	*meta = (struct rp_span){rest->data + sizeof(*job), job->meta_bytes};
	*rest = (struct rp_span){
		meta->data + meta->length, rest->length - sizeof(*job) - meta->length};
	return true;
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

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The compact binary metadata of a job.
 *
 * The metadata travels in the message's fields (queue/fields.h), in this layout:
 *
 *   u32  max_bytes, little-endian, with a mark unless the mode is RP_JOB_PLAIN
 *   u8   length of reply_to, followed by the bytes
 *   u8   number of required capabilities
 *   u8   length of a capability, followed by the bytes (repeated)
 *   u32  wait_max_ms, little-endian; absent if it is 0 and nothing follows
 *        struct rp_rejoin, for RP_JOB_REJOIN
 *
 * The functions have no state. Any thread may call them.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

/** The most capabilities that a job may require, and the limit on their total length. */
#define RP_PROCESS_NEEDS_MAX 16
#define RP_PROCESS_NEED_BYTES_MAX 255
#define RP_PROCESS_PRIORITY_MAX 9

/** What the loss of a node means for a job. Frames contain the numbers. */
enum rp_job_mode {
	RP_JOB_PLAIN,	    /**< The job fails. */
	RP_JOB_RECOVERABLE, /**< The requester wants a ticket, and can rejoin the worker. */
	RP_JOB_REJOIN,	    /**< The job continues a running one, and is recoverable too. */
};

/** Names one run of a job's handler. */
struct RP_PACKED rp_ticket {
	uint8_t worker[RP_UUID_BYTES];
	uint8_t secret[RP_UUID_BYTES];
};

/** Asks a worker to continue a response. Files contain this struct, so it must not change. */
struct RP_PACKED rp_rejoin {
	struct rp_ticket ticket;
	uint64_t job_id;      /**< The id under which the worker first got the job. */
	uint64_t age_ms;      /**< The time from that job's submission to this one. */
	uint32_t leg;	      /**< Higher than in any earlier rejoin of the job. */
	uint32_t chunk_count; /**< The chunks that the requester has. */
};

/** The size of the largest encoded metadata. */
#define RP_META_BYTES_MAX                                                                       \
	(4 + 1 + RP_NAME_BYTES_MAX + 1 + RP_PROCESS_NEEDS_MAX + RP_PROCESS_NEED_BYTES_MAX + 4 + \
		1 + sizeof(struct rp_rejoin))

/** The longest time until a job's deadline. */
#define RP_PROCESS_LEFT_US_MAX ((1ull << 40) * 1000)

/** Decoded job metadata. The spans are borrowed. */
struct rp_meta {
	/** The size limit of a response chunk, or 0 if the job sets none. */
	uint32_t max_bytes;
	/** The age at which the job is shed unless a worker has taken it, or 0 for no limit. */
	uint32_t wait_max_ms;
	struct rp_span reply_to; /**< The queue for the responses. Empty if none is expected. */
	const struct rp_rejoin *rejoin; /**< NULL unless the mode is RP_JOB_REJOIN. */
	enum rp_job_mode mode;
	uint32_t need_count;
	struct rp_span need[RP_PROCESS_NEEDS_MAX]; /**< Required capabilities; none is empty. */
};

/**
 * Adds the capabilities of a list that is separated by commas. The metadata borrows from `list`.
 *
 * @return False if a name is empty or has a space or a semicolon, or if a limit is exceeded.
 */
bool rp_meta_add_needs(struct rp_meta *m, struct rp_span list);

/** Returns the number of bytes that rp_meta_write() writes. */
uint32_t rp_meta_size(const struct rp_meta *m);

/**
 * Encodes job metadata.
 *
 * @param m The metadata. The caller ensures that `reply_to` and the capabilities are within their
 *   limits; the function asserts that they fit.
 * @param out Receives rp_meta_size() bytes.
 * @return The number of bytes written to `out`.
 */
uint32_t rp_meta_write(const struct rp_meta *m, uint8_t *out);

/**
 * Decodes job metadata, which may come from another node.
 *
 * @param out Receives the fields, whose spans point into `bytes`.
 * @return False if the bytes are truncated, malformed or followed by extra bytes, or if the
 *   capabilities exceed their limits.
 */
bool rp_meta_read(struct rp_meta *out, struct rp_span bytes);

/** Returns the reply queue in encoded metadata that is known to be valid. */
static inline struct rp_span rp_meta_reply_to(const uint8_t *bytes)
{
	const uint8_t *length = bytes + sizeof(uint32_t);

	return (struct rp_span){length + 1, *length};
}

/**
 * Checks whether a consumer has every capability that a job requires.
 *
 * @param cap The comma-separated `cap` list of the consumer's record.
 * @return True if the consumer may receive the job.
 */
bool rp_meta_is_met(const struct rp_meta *m, struct rp_span cap);

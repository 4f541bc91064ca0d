/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The messages between the two processes of the mode transport. A message is a little-endian header
 * and a body. On TCP, messages follow each other. With the raw transport, each message is one
 * Ethernet frame. Each run is this exchange:
 *
 *   client                 server
 *   START            ->    STARTED
 *   DATA ...                          (tests rate and bulk)
 *   REQUEST          ->    REPLY      (test rr, repeated)
 *   DONE             ->    RESULT
 *
 * The client sends BYE after the last run. On a lossy channel, the server answers with BYE.
 */

#include <stdint.h>
#include <string.h>

#include <rte_byteorder.h>

#include <base/util/units.h>

#define PERF_MESSAGE_KINDS(X) \
	X(START)              \
	X(STARTED)            \
	X(DATA)               \
	X(REQUEST)            \
	X(REPLY)              \
	X(DONE)               \
	X(RESULT)             \
	X(BYE)

enum perf_message_kind {
#define X(name) PERF_MESSAGE_##name,
	PERF_MESSAGE_KINDS(X)
#undef X
		PERF_MESSAGE_KIND_COUNT,
};

struct perf_header {
	uint32_t bytes; /**< Length of the message, including the header. */
	uint16_t kind;
	uint16_t run; /**< The run's number, used to ignore late messages of earlier runs. */
	uint64_t seq; /**< Sequence number of DATA, REQUEST and REPLY, from 0 in each run. */
};

/** The body of the control messages. */
struct perf_body {
	uint32_t test, size; /**< START: the test and its message size. */
	uint64_t messages, bytes, sum;
	uint64_t faults; /**< RESULT: messages that were out of order or had the wrong size. */
};

#define PERF_HEADER_BYTES 16
#define PERF_BODY_BYTES 40
/** The smallest message is a header alone. */
#define PERF_MESSAGE_MIN PERF_HEADER_BYTES
#define PERF_MESSAGE_MAX (1u << 20)
#define PERF_CONTROL_BYTES (PERF_HEADER_BYTES + PERF_BODY_BYTES)
#define PERF_ETHER_BYTES 14
#define PERF_ETHER_TYPE 0x88b5 /* IEEE 802 local experimental 1 */

_Static_assert(sizeof(struct perf_header) == PERF_HEADER_BYTES, "must match the wire format");
_Static_assert(sizeof(struct perf_body) == PERF_BODY_BYTES, "must match the wire format");

/** Encodes a header into PERF_HEADER_BYTES bytes at any alignment. */
static inline void perf_header_write(void *to, const struct perf_header *h)
{
	struct perf_header w = {
		.bytes = rte_cpu_to_le_32(h->bytes),
		.kind = rte_cpu_to_le_16(h->kind),
		.run = rte_cpu_to_le_16(h->run),
		.seq = rte_cpu_to_le_64(h->seq),
	};

	memcpy(to, &w, sizeof(w));
}

/** Decodes a header from PERF_HEADER_BYTES bytes at any alignment. */
static inline struct perf_header perf_header_read(const void *from)
{
	struct perf_header w;

	memcpy(&w, from, sizeof(w));
	return (struct perf_header){
		.bytes = rte_le_to_cpu_32(w.bytes),
		.kind = rte_le_to_cpu_16(w.kind),
		.run = rte_le_to_cpu_16(w.run),
		.seq = rte_le_to_cpu_64(w.seq),
	};
}

/** Converts a body between host and wire byte order, in either direction. */
static inline struct perf_body perf_body_swap(struct perf_body b)
{
	return (struct perf_body){
		.test = rte_cpu_to_le_32(b.test),
		.size = rte_cpu_to_le_32(b.size),
		.messages = rte_cpu_to_le_64(b.messages),
		.bytes = rte_cpu_to_le_64(b.bytes),
		.sum = rte_cpu_to_le_64(b.sum),
		.faults = rte_cpu_to_le_64(b.faults),
	};
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The frames that travel on a link, which frames.def lists.
 * The header has 12 bytes and is little-endian:
 *
 *   0 u8 type   1 three zero bytes   4 u32 hash   8 u32 length   12 ... `length` bytes
 *
 * The body is the struct of the type, which can grow (base/util/growth.h). A payload follows only
 * struct rp_frame_data, which therefore states its own length.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/bytes.h>
#include <base/util/growth.h>
#include <base/util/mbuf.h>

#define RP_FRAME_HEADER_BYTES 12
/** The largest payload of a frame on a link. The limit lets streams and heartbeats interleave. */
#define RP_FRAME_CHUNK_BYTES 16384
/** The largest `length` on a link, which leaves space for the fields of the stream layer. */
#define RP_FRAME_LENGTH_MAX (RP_FRAME_CHUNK_BYTES + UINT8_MAX)
/** The largest number of frames that a link delivers in one callback. */
#define RP_LINK_BURST 32

enum rp_frame_type {
#define LINK_FRAME(name, number, ...) RP_FRAME_##name = number,
#include <cluster/link/frames.def>
#undef LINK_FRAME
};

struct RP_PACKED rp_frame_heartbeat {
	uint64_t time_ns; /**< The clock of the PING's sender. */
	RP_GROWN_FIELD;
};

/** Every version has this layout up to `window_bytes`, so that a mismatch can be reported. */
struct RP_PACKED rp_frame_open {
	uint32_t from, to; /**< The ids of the two ends. */
	uint8_t version_min, version_max;
	uint8_t shards, links;
	uint32_t last_hash;
	uint32_t window_bytes;
	RP_GROWN_FIELD;
};

struct RP_PACKED rp_frame_data {
	uint8_t fixed_bytes; /**< The size of the sender's struct. */
	uint32_t from, to;   /**< The ids of the two ends. */
	uint32_t sequence;
	uint32_t processed_frames, processed_bytes;
	RP_GROWN_FIELD;
};

struct RP_PACKED rp_frame_padding {
	RP_GROWN_FIELD;
};

#define RP_LINK_PATHS_MAX 16

/** The dialer's view of a path, in the layout that the acceptor receives. */
struct rp_link_path_report {
	uint8_t state, dialer_port, acceptor_port, loss_percent;
};

struct RP_PACKED rp_frame_test {
	uint64_t time_ns;     /**< The dialer's clock, or 0 if no response is wanted. */
	uint64_t drain_epoch; /**< The epoch of a bundle that is about to move, or 0. */
	uint8_t path_count;
	uint8_t bundle_path;
	struct rp_link_path_report paths[RP_LINK_PATHS_MAX];
	RP_GROWN_FIELD;
};

struct RP_PACKED rp_frame_tested {
	uint64_t time_ns; /**< That of the TEST. */
	uint32_t gaps;	  /**< The gaps that the acceptor has seen in the monitor's TCP sequence. */
	uint8_t has_black_hole; /**< The path drops the acceptor's full-sized packets. */
	uint8_t is_lossy; /**< The path loses too many of the acceptor's packets for a bundle. */
	RP_GROWN_FIELD;
};

struct rp_frame_header {
	uint8_t type;
	/** The stream's first queue hash, which selects link and shard. A heartbeat has 0. */
	uint32_t hash;
	uint32_t length; /**< The number of bytes after the header. */
};

/** Returns true if frames of this type belong to the stream layer. */
static inline bool rp_frame_is_stream(uint8_t type)
{
	return type >= RP_FRAME_OPEN && type <= RP_FRAME_LARGE;
}

/** Returns true if frames of this type test a path, and so travel only on monitors. */
static inline bool rp_frame_is_monitor(uint8_t type)
{
	return type >= RP_FRAME_PADDING && type <= RP_FRAME_TESTED;
}

/** Returns true for PING and PONG. */
static inline bool rp_frame_is_heartbeat(uint8_t type)
{
	return type == RP_FRAME_PING || type == RP_FRAME_PONG;
}

/** Returns true if frames of this type have a struct rp_frame_data and a payload. */
static inline bool rp_frame_has_payload(uint8_t type)
{
	return type == RP_FRAME_DATA || type == RP_FRAME_LARGE;
}

/** Decodes the RP_FRAME_HEADER_BYTES bytes at `bytes`. The caller validates the fields. */
static inline void rp_frame_header_read(struct rp_frame_header *h, const void *bytes)
{
	struct rp_reader r = rp_reader_of(bytes, RP_FRAME_HEADER_BYTES);

	h->type = (uint8_t)rp_read_le32(&r);
	h->hash = rp_read_le32(&r);
	h->length = rp_read_le32(&r);
}

/** Encodes a header into the RP_FRAME_HEADER_BYTES bytes at `bytes`. */
static inline void rp_frame_header_write(const struct rp_frame_header *h, void *bytes)
{
	struct rp_writer w = rp_writer_of(bytes, RP_FRAME_HEADER_BYTES);

	rp_write_le32(&w, h->type);
	rp_write_le32(&w, h->hash);
	rp_write_le32(&w, h->length);
}

/**
 * Reads the struct of the complete frame with the header `h` at the start of a chain.
 *
 * @param out Receives the struct of the frame's type, which has `size` bytes.
 * @return False if the frame is malformed, which only a frame with a payload can be.
 */
static inline bool rp_frame_read(
	const struct rte_mbuf *m, const struct rp_frame_header *h, void *out, size_t size)
{
	uint8_t fixed_bytes;

	if (likely(h->length >= size && m->data_len >= RP_FRAME_HEADER_BYTES + size)) {
		memcpy(out, rte_pktmbuf_mtod_offset(m, const void *, RP_FRAME_HEADER_BYTES), size);
	} else {
		memset(out, 0, size);
		rp_mbuf_copy_out(m, RP_FRAME_HEADER_BYTES, out, RP_MIN(size, (size_t)h->length));
	}
	if (!rp_frame_has_payload(h->type))
		return true;
	fixed_bytes = ((const uint8_t *)out)[offsetof(struct rp_frame_data, fixed_bytes)];
	/* The bytes after a shorter struct are payload. */
	if (unlikely(fixed_bytes < size))
		memset((uint8_t *)out + fixed_bytes, 0, size - fixed_bytes);
	return fixed_bytes > 0 && fixed_bytes <= h->length;
}

/** Writes a header, and the struct of its type, which has `size` bytes. */
static inline void rp_frame_write(
	uint8_t *out, const struct rp_frame_header *h, const void *fixed, size_t size)
{
	rp_frame_header_write(h, out);
	memcpy(out + RP_FRAME_HEADER_BYTES, fixed, size);
	rp_grown_fill(out + RP_FRAME_HEADER_BYTES, size);
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The packet capture tap. A polling lcore copies the frames that it receives or sends into blocks,
 * which the control thread writes out. The tap never delays or drops the frames themselves; a copy
 * that finds no space is counted as dropped. This is unrelated to Linux TAP devices.
 *
 * 1. The control thread fills in struct rp_tap_config and has the lcore call rp_tap_start().
 * 2. While rp_tap_is_on(), the lcore calls rp_tap_frames() for each burst and rp_tap_flush() in
 *    each loop iteration.
 * 3. The `post` callback passes blocks to the reader, which iterates with rp_tap_next() and frees
 *    each block.
 * 4. rp_tap_stop() posts the last block.
 *
 * The block pool bounds the memory: if a slow reader holds every block, copying stops. Frames are
 * captured as the stack sees them. Sent frames therefore lack offloaded checksums and are not yet
 * segmented.
 *
 * The polling lcore owns the tap. Any thread may call rp_tap_next() and rp_tap_fits().
 */

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include <base/util/transport.h>
#include <base/util/units.h>

struct rte_mbuf;
struct rte_mempool;

/** Data room of a block's mbuf. */
#define RP_TAP_BLOCK_ROOM 16384
/** Largest snap length, which covers a whole frame at the largest MTU. */
#define RP_TAP_SNAPLEN_MAX 9216
/** Longest time that a busy lcore keeps a partly filled block. */
#define RP_TAP_WAIT_NS (1 * RP_NS_PER_MS)

/**
 * Capture counters of a port. The port's lcores add to the fields, and any thread may read them.
 */
struct rp_tap_counters {
	_Atomic uint64_t seen;	  /**< frames that passed while the tap was on */
	_Atomic uint64_t taken;	  /**< frames that matched the filter and were copied */
	_Atomic uint64_t dropped; /**< frames that matched the filter but found no space */
};

struct rp_tap_config {
	uint32_t ports;		 /**< bit mask of the ports to capture */
	struct rp_endpoint peer; /**< filter; family 0 matches all frames, port 0 any port */
	uint32_t snaplen;	 /**< bytes kept of a frame, 1..RP_TAP_SNAPLEN_MAX */
	struct rte_mempool *pool;
	/** an array by port number; borrowed until rp_tap_stop() */
	struct rp_tap_counters *counters;
};

/** The header of a frame in a block. `captured` bytes follow, padded to a multiple of 8. */
struct rp_tap_record {
	uint64_t wall_ns; /**< nanoseconds since the Unix epoch */
	uint32_t length;  /**< original length of the frame */
	uint16_t captured;
	uint8_t port;
	bool sent;
};
_Static_assert(sizeof(struct rp_tap_record) == 16, "records lie at multiples of 8");

struct rp_tap {
	bool on;
	struct rp_tap_config config;
	struct rte_mbuf *block; /**< the block being filled, or NULL */
	uint64_t block_ns;	/**< time of the block's first record */
	/**
	 * Passes a block to the reader. Returns 0 after taking ownership; otherwise the tap retries
	 * later.
	 */
	int (*post)(void *ctx, struct rte_mbuf *block);
	void *ctx;
};

/**
 * Starts or restarts a capture. Before the first call, the caller zeroes the tap and sets `post`
 * and `ctx`.
 *
 * @param config Copied; the pool and the counters are borrowed.
 */
void rp_tap_start(struct rp_tap *tap, const struct rp_tap_config *config);

/**
 * Stops a capture and posts the last block. If the block is refused, its frames count as dropped.
 */
void rp_tap_stop(struct rp_tap *tap);

/** Returns true while a capture is running. */
static inline bool rp_tap_is_on(const struct rp_tap *tap)
{
	return __builtin_expect(tap->on, 0);
}

/**
 * Copies the frames of a burst that match the filter. The caller keeps the frames.
 *
 * @param port The port's number.
 * @param sent True for outgoing frames.
 * @param wall_ns The timestamp for the records, in nanoseconds since the Unix epoch.
 */
void rp_tap_frames(struct rp_tap *tap, uint32_t port, bool sent, struct rte_mbuf *const *frames,
	unsigned n, uint64_t wall_ns);

/** Posts the current block if the lcore is `idle` or the block is older than RP_TAP_WAIT_NS. */
void rp_tap_flush(struct rp_tap *tap, bool idle, uint64_t wall_ns);

/**
 * Returns the next record of a block, or NULL at the end.
 *
 * @param offset The iterator; set it to 0 before the first call.
 * @param bytes Receives a pointer to the captured bytes.
 */
const struct rp_tap_record *rp_tap_next(
	const struct rte_mbuf *block, uint32_t *offset, const uint8_t **bytes);

/**
 * Returns true if a frame was received from, or is `sent` to, the given peer.
 *
 * @param head The first `length` bytes of the frame.
 */
bool rp_tap_fits(const struct rp_endpoint *peer, const uint8_t *head, uint32_t length, bool sent);

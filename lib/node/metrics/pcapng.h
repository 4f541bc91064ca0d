/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Encodes the blocks of a pcapng file (draft-ietf-opsawg-pcapng) for `ringpostctl capture`. The
 * file is little-endian, and times are nanoseconds since the Unix epoch. A file has one section
 * block, then one block for each interface, and then packet and statistics blocks in any order.
 *
 * Each function writes one block into the `size` bytes at `out` and returns the block's length. If
 * the block does not fit, the function returns 0 and the contents of `out` are undefined. The
 * functions have no state, so any thread may call them.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** An Ethernet interface. `name`, `description` and the six-byte `mac` may each be NULL. */
struct rp_pcapng_interface {
	const char *name, *description;
	const uint8_t *mac;
	uint32_t snaplen;
};

/**
 * A packet. `captured` is the number of bytes in `data`, and `length` is the packet's original
 * size. `sent` is false for a received packet.
 */
struct rp_pcapng_packet {
	uint32_t interface;
	uint64_t wall_ns;
	const uint8_t *data;
	uint32_t captured, length;
	bool sent;
};

/**
 * The totals of an interface, with wall-clock times. `received` counts the packets in both
 * directions, `accepted` those that passed the filter, and `dropped` the accepted packets that are
 * missing from the file.
 */
struct rp_pcapng_statistics {
	uint32_t interface;
	uint64_t start_ns, now_ns;
	uint64_t received;
	uint64_t accepted;
	uint64_t dropped;
};

/** Writes the Section Header Block that starts a file. `application` names the writer. */
size_t rp_pcapng_section(uint8_t *out, size_t size, const char *application);
/** Writes an Interface Description Block. Interfaces are numbered from 0 in the order written. */
size_t rp_pcapng_interface(uint8_t *out, size_t size, const struct rp_pcapng_interface *i);
/** Writes an Enhanced Packet Block with the data and the direction of a packet. */
size_t rp_pcapng_packet(uint8_t *out, size_t size, const struct rp_pcapng_packet *p);
/** Writes an Interface Statistics Block. Readers use the last such block of each interface. */
size_t rp_pcapng_statistics(uint8_t *out, size_t size, const struct rp_pcapng_statistics *s);

/** The most bytes that a packet's block needs besides the captured data. */
#define RP_PCAPNG_PACKET_OVERHEAD 48
/** The size of an Interface Statistics Block. */
#define RP_PCAPNG_STATISTICS_BYTES 88

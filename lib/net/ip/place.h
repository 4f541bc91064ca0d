/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Flow placement: computes which shard receives a flow, and finds a local port that steers a new
 * flow to chosen shards at both ends.
 *
 * With receive-side scaling (RSS), a NIC computes the Toeplitz hash of a packet's addresses and
 * ports. The low bits of the hash index a redirection table that selects the receive queue. If a
 * device has no RSS, the receiving lcore computes the same function and redirects the packet. A
 * node can therefore publish its key and table, and peers can predict where a flow will arrive.
 *
 * 1. rp_place_init() stores the key and the table of a node.
 * 2. rp_place_shard_of() returns the shard that receives a packet at that node.
 * 3. To dial, rp_place_search_begin() takes the wanted shards at either end or both, and
 *    rp_place_search_next() returns suitable local ports.
 *
 * The Toeplitz hash is linear: flipping a bit of the port always flips the same bits of the hash.
 * The search walks the ports in Gray code order, so each candidate costs a single XOR.
 *
 * The functions use only their arguments, so any thread may call them.
 */

#include <stdbool.h>
#include <stdint.h>

#include <net/ip/net.h>

#define RP_PLACE_KEY_BYTES 40
#define RP_PLACE_TABLE_MAX 512
/** Size of the redirection table if the device reports no size. */
#define RP_PLACE_TABLE_DEFAULT 128
/** Maximum number of shards. A set of shards is a 64-bit mask. */
#define RP_PLACE_SHARDS_MAX 64

/** The addresses and ports of a packet. The ports are in host byte order. */
struct rp_place_flow {
	const union rp_ip *src, *dst;
	uint16_t src_port, dst_port;
};

/** The RSS function of a node. Only rp_place_init() writes the fields. */
struct rp_place {
	uint32_t table_size; /**< a power of two */
	uint8_t key[RP_PLACE_KEY_BYTES];
	/** the shard for each value of the hash's low bits */
	uint8_t table[RP_PLACE_TABLE_MAX];
	/**
	 * The hash contribution of each value of each nibble of the input, which has up to 36
	 * bytes.
	 */
	uint32_t flips[72][16];
};

/**
 * The RSS key that ports program. The key is random. A symmetric key that repeats 16 bits is
 * avoided because it gives similar hashes for neighbouring ports.
 */
extern const uint8_t rp_place_key_default[RP_PLACE_KEY_BYTES];

/**
 * Initializes an RSS function. The key and the table are copied.
 *
 * @param table The shard of each of the table_size entries.
 * @return 0, or -EINVAL if table_size is not a power of two up to RP_PLACE_TABLE_MAX or a shard is
 *   out of range.
 */
int rp_place_init(struct rp_place *p, const uint8_t key[RP_PLACE_KEY_BYTES], const uint8_t *table,
	uint32_t table_size);

/**
 * Initializes an RSS function whose table assigns shards round-robin, as a port with RP_PORT_RSS
 * does.
 *
 * @param shards Bit mask of the shards that have a receive queue.
 * @return 0, or -EINVAL if the mask is empty or table_size is invalid.
 */
int rp_place_init_spread(struct rp_place *p, const uint8_t key[RP_PLACE_KEY_BYTES],
	uint32_t table_size, uint64_t shards);

/**
 * Returns the Toeplitz hash of a flow.
 *
 * @param flow Both addresses must be of the same family.
 */
uint32_t rp_place_hash(const struct rp_place *p, const struct rp_place_flow *flow);

/** Returns the shard that the redirection table assigns to a hash. */
static inline unsigned rp_place_shard(const struct rp_place *p, uint32_t hash)
{
	return p->table[hash & (p->table_size - 1)];
}

/** Returns the shard that receives a packet with the given addresses and ports. */
static inline unsigned rp_place_shard_of(const struct rp_place *p, const struct rp_place_flow *flow)
{
	return rp_place_shard(p, rp_place_hash(p, flow));
}

/** Returns the bit mask of the shards that appear in the table. Other shards receive no flows. */
uint64_t rp_place_shards(const struct rp_place *p);

/* Searching for a local port. */

/** The placement that is wanted at an end of the connection. */
struct rp_place_end {
	const struct rp_place *place; /**< borrowed during the search; NULL accepts any shard */
	uint64_t shards;	      /**< bit mask of the acceptable shards */
};

struct rp_place_search_config {
	const union rp_ip *local, *remote;
	uint16_t remote_port;
	uint16_t port_first, port_last; /**< inclusive range of the local ports to search */
	/**
	 * Selects the first port and the order of the search. Use a keyed hash of the addresses and
	 * the remote port, so that attackers cannot predict the port (RFC 6056 section 3.3.3).
	 */
	uint32_t salt;
	/** Steps taken by earlier searches. This search continues from that position. */
	uint32_t step;
	struct rp_place_end near, far;
};

/** The state of a search. The search must not outlive the rp_place objects of its ends. */
struct rp_place_search {
	/**
	 * `state` packs the current port and the table indexes of both ends (see place.c). flip[i]
	 * is the change to `state` when bit i of the Gray code flips.
	 */
	uint64_t state, flip[17];
	const uint8_t *table[2];
	uint64_t shards[2];
	uint32_t step, left, mask, bits;
	uint32_t ends; /* 1 if only the near end is checked, 2 if both ends are */
	uint16_t first, last;
};

/**
 * Starts a search for a local port.
 *
 * @param s The state to initialize.
 * @param config The addresses, port range and wanted shards.
 */
void rp_place_search_begin(struct rp_place_search *s, const struct rp_place_search_config *config);

/**
 * Finds the next local port that steers the flow to the wanted shards at both ends.
 *
 * @return The port, or 0 when the range is exhausted.
 */
uint16_t rp_place_search_next(struct rp_place_search *s);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A test rig with a single TCP stack on a virtual clock. The rig exchanges bare IP packets with its
 * user, and handles Ethernet and the gateway itself.
 *
 * 1. Call rig_eal() once, then rig_new(). Zero fields of the configuration have defaults.
 * 2. rig_packet() injects a packet. After a transport call, call rig_poll().
 * 3. rig_step() and rig_run() advance the clock. Outgoing packets go to on_packet().
 * 4. rig_free() reports leaked mbufs.
 */

#include <stdbool.h>
#include <stdint.h>

#include <net/tcp/tcp.h>

#define RIG_PACKET_MAX 65535

struct rig_config {
	struct rp_tcp_config tcp;
	uint64_t start_ns;     /**< initial value of the clock */
	uint32_t header_mbufs; /**< pool sizes; 0 = 1023 */
	uint32_t payload_mbufs;
	uint32_t rx_mbufs;
	/**
	 * Receives an outgoing IP packet whose checksums are correct. The packet is valid only
	 * during the call.
	 */
	void (*on_packet)(void *ctx, const uint8_t *packet, uint32_t length);
	/** Receives the description of a malformed outgoing packet. */
	void (*on_fault)(void *ctx, const char *what);
	void *ctx;
};

struct rig {
	struct rig_config config;
	struct rp_tcp_stack *stack;
	struct rte_mempool *header_pool, *payload_pool, *rx_pool;
	uint32_t header_free, payload_free, rx_free;
	uint64_t now_ns;
};

/** Starts EAL with `megabytes` of private memory. Returns 0 or -1. */
int rig_eal(unsigned megabytes);

/** Creates a rig with its pools and its stack. Returns NULL and sets errno on failure. */
struct rig *rig_new(const struct rig_config *config);

/** Destroys a rig. Returns NULL, or a message if mbufs have leaked. */
const char *rig_free(struct rig *rig);

/**
 * Injects an IP packet and polls the stack. Returns false if the packet is too long or mbufs ran
 * out.
 */
bool rig_packet(struct rig *rig, const void *packet, uint32_t length);

/** Polls the stack until it has no more work at the current time. */
void rig_poll(struct rig *rig);

/**
 * Advances the clock to the next deadline and polls. Returns false if `until_ns` was reached first.
 */
bool rig_step(struct rig *rig, uint64_t until_ns);

/** Advances the clock to until_ns, and polls at every deadline on the way. */
void rig_run(struct rig *rig, uint64_t until_ns);

/**
 * Adds n bytes to `sum` and returns the folded Internet sum. The code is deliberately independent
 * of lib/net/ip.
 */
uint32_t rig_sum(const uint8_t *p, uint32_t n, uint32_t sum);

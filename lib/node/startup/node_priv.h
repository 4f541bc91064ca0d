/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The sizes of the node's buffer pools, which plan.c computes and node.c allocates. */

#include <stddef.h>
#include <stdint.h>

#include <model/nats_limits.h>
#include <node/conf/plan.h>
#include <node/startup/node_tcp.h>
#include <node/startup/port_config.h>
#include <net/tcp/tcp.h>

/** The data room of a message buffer. */
#define QUEUE_ROOM 2048
/** The data room of a frame buffer, which holds the largest header or refers to a message. */
#define FRAME_ROOM 640
/** The packets of one TCP stack that may wait for ARP or neighbour discovery. */
#define NEIGHBOUR_PACKETS_MAX 512

/** The sizes of the node's pools, in buffers. */
struct node_sizes {
	uint32_t queue_mbufs;	/**< for messages */
	uint32_t frame_mbufs;	/**< for headers and frames */
	uint32_t control_mbufs; /**< for frames without data, such as ACKs; 0 without ports */
	uint32_t tap_blocks;	/**< for packet captures; 0 without ports */
	/** each shard's memory for large messages that devices read; 0 if devices read none */
	uint32_t region_bytes;
	/** the part of that memory which is kept for what a port is sending to clients */
	uint32_t reserved_bytes;
	uint32_t record_mbufs; /**< for large TLS records, instead of the regions; 0 without TLS */
};

/**
 * Computes the memory that the node needs. This function is the rp_conf_need_fn of the host plan.
 */
void node_need(const struct rp_conf *conf, unsigned shards, struct rp_conf_need *need);
/** Divides the plan's memory among the pools. The message pool gets what the others leave. */
struct node_sizes node_sizes(const struct rp_conf *conf, const struct rp_conf_plan *plan);

/**
 * Converts an address from the parsers of node/conf: 16 bytes if `six` is true, otherwise 4 bytes.
 */
union rp_ip node_ip_of(const uint8_t *bytes, bool six);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Sends and receives frames on a kernel interface through a file descriptor. The tests need this
 * path for jumbo frames, because net_tap and net_af_packet are limited to an MTU of 1500.
 *
 * The device "raw:tap:NAME" creates a tap, and "raw:packet:NAME" binds a packet socket.
 */

#include <stdbool.h>
#include <stdint.h>

struct rte_mbuf;
struct rte_mempool;

#define RAW_FRAME_MAX 9728

/** Returns true if `device` has a "raw:tap:" or "raw:packet:" prefix. */
bool raw_is(const char *device);

/** Opens the device. Returns a non-blocking descriptor, or -1 with errno set. */
int raw_open(const char *device);

/** Reads up to `n` frames into mbufs of `pool`, which the caller owns. Returns their number. */
uint16_t raw_rx(int fd, struct rte_mempool *pool, struct rte_mbuf **frames, uint16_t n);

/** Sends and frees a frame. Returns false if the interface dropped the frame. */
bool raw_tx(int fd, struct rte_mbuf *frame);

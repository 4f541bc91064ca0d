/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Reports the node's state to systemd (sd_notify(3)) and feeds systemd's watchdog. Without
 * NOTIFY_SOCKET in the environment nothing is sent. All functions run on the control thread.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/loop/loop.h>
#include <node/startup/node.h>

/** The state of the notifications. Zero the struct before its first use. */
struct systemd {
	struct rp_node *node;
	enum { SYSTEMD_STARTING, SYSTEMD_SERVING, SYSTEMD_STOPPING } state;
	bool reload_failed;
	struct rp_loop_timer timer;
	uint64_t period_ns;
	/** each shard's count when the watchdog was last fed */
	uint32_t iterations[RP_SHARDS_MAX];
	uint64_t checks_failed; /**< failed checks since the watchdog was last fed */
};

/** Returns the event handlers that send READY, RELOADING, STOPPING and STATUS for `s`. */
struct rp_control_events systemd_events(struct systemd *s);

/** Starts to feed the watchdog, if systemd asks for that. `node` is borrowed. */
void systemd_start(struct systemd *s, struct rp_node *node);

/** Stops feeding the watchdog. Call this function before rp_node_destroy(). */
void systemd_stop(struct systemd *s);

/** Shows `error` in `systemctl status` as the reason why the node did not start. */
void systemd_failed(const char *error);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Health conditions: faults that last, and that an operator has to fix.
 *
 * Once a second the control thread checks the ports, the peers and the memory. A fault that has
 * lasted for health.grace_ms becomes an active condition. The log, `ringpostctl status`, /health,
 * /readyz, the gRPC health service and the metric ringpost_health_condition all report the active
 * conditions. To add a condition, add a row below, detect the fault in health.c, and add an alert
 * to tools/grafana/alerts.yml. All functions run on the control thread.
 */

#include <node/control/durable/safety.h>

struct rp_admin_condition;
struct rp_api_status;
struct rp_metrics;

/*
 * X(name, fails readiness, description). A condition that does not fail readiness makes the node
 * degraded. Anyone can read the description, so the description names no address.
 */
/* clang-format off */
#define CONTROL_CONDITIONS(X) \
	X(duplicate_node_id, true,  "another running node has the id of this node") \
	X(isolated,          true,  "this node is cut off from all of its peers") \
	X(no_leader,         true,  "this member knows no Raft leader") \
	X(behind,            true,  "this member cannot keep up with the Raft leader") \
	X(wrong_clock,       true,  "the clock of this member differs from those of a majority by more than a minute") \
	X(stuttering,        false, "this node keeps losing time, because its host does not let it run") \
	X(disk_full,         false, "the disk of data_dir is full") \
	X(slow_disk,         false, "writes to data_dir are slow") \
	X(disk_failed,       false, "the files of the durable queues cannot be written or read") \
	X(data_damaged,      false, "this node has found damage in the files of its durable queues") \
	X(few_copies,        false, "a durable queue has fewer copies than its policy asks for") \
	X(queue_offline,     false, "a durable queue has no copy that may take over") \
	X(peer_rejected,     false, "a peer has another secret or cluster UUID, or a duplicate node id") \
	X(peer_version,      false, "a peer runs a version with which this node cannot exchange messages") \
	X(peer_unreachable,  false, "a peer is unreachable") \
	X(dns_failing,       false, "the lookup of a peer's host name hangs or fails") \
	X(peer_without_link, false, "a peer is online but has no link, so messages use the gRPC fallback") \
	X(path_degraded,     false, "a path to a peer loses packets, or one of several paths is down") \
	X(link_flapping,     false, "the link to a peer fails repeatedly") \
	X(link_full,         false, "the link to a peer is too slow for its jobs and messages") \
	X(link_damage,       false, "damaged bytes have arrived from a peer") \
	X(mtu_black_hole,    false, "the path to a peer drops full-sized packets") \
	X(port_down,         false, "a port is down, or refuses frames") \
	X(duplicate_address, false, "another host uses an IP address of a port") \
	X(clock_skew,        false, "the clock of a peer differs by more than a minute") \
	X(memory_low,        false, "the message memory is nearly full")
/* clang-format on */

enum control_condition_kind {
#define X(name, fails, description) CONTROL_CONDITION_##name,
	CONTROL_CONDITIONS(X)
#undef X
		CONTROL_CONDITION_COUNT
};

struct control_health;

/** Creates the component, as component.h describes. */
struct control_health *control_health_create(struct control_env *env);

/**
 * Checks the ports, the peers and the memory, and logs what has changed. Call this function once
 * a second.
 */
void control_health_check(struct control_health *h);

/**
 * Updates the gRPC health service. Call this function when the node becomes ready, drains or stops.
 */
void control_health_publish(struct control_health *h);

/**
 * Iterates over the active conditions.
 *
 * @param cursor 0 before the first call.
 * @param out Receives a condition, whose strings are valid until the next check.
 * @return False after the last condition.
 */
bool control_health_next(
	const struct control_health *h, uint32_t *cursor, struct rp_admin_condition *out);
/** Returns "unhealthy" if a condition fails readiness, "degraded" if any is active, or "ready". */
const char *control_health_state(const struct control_health *h);
/** Adds the active kinds of conditions to `status`. The entries are valid until the next check. */
void control_health_status(const struct control_health *h, struct rp_api_status *status);
/** Adds the samples of ringpost_health_condition for each kind of condition. */
void control_health_metrics(const struct control_health *h, struct rp_metrics *m);

/** Allocates the state, and updates the gRPC health service when a drain starts or is cancelled. */
extern const struct control_component control_health_component;

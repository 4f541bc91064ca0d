/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Raft mode, which the option data_dir selects; see docs/internals/raft.md.
 *
 *   raft_data.c       opens the data directory and finds the node's identity, before EAL starts
 *   raft_restore.c    converts a snapshot that etcdctl has restored
 *   raft.c            runs the member (cluster/raft) on the event loop
 *   raft_transport.c  carries Raft's messages over the connections to the peers
 *   raft_backend.c    redirects the etcd services to the member
 *   raft_absent.c     replaces these files in a build without libraft
 *
 * Other components read struct control_raft and call nothing, so they work alike in both modes.
 * All functions run on the control thread.
 */

#include <base/loop/loop.h>
#include <cluster/raft/raft.h>
#include <node/control/core/component.h>

struct rp_metrics;

/** What the other components need to know about the member. All fields are 0 in broadcast mode. */
struct control_raft {
	struct control_raft_host *host;
	struct rp_kv *kv; /**< the replicated store */
	const struct rp_raft_status *status;
	bool ready;	      /**< the store has been current at some time since the start */
	bool serving;	      /**< the node is ready, or has restored its users without a leader */
	bool handing_over;    /**< the node is stopping, and waits for another member to lead */
	bool snapshot_failed; /**< the last snapshot could not be saved */
	uint64_t slow_ns; /**< the longest recent write to the log if that was slow, or else 0 */
	int exit_status;  /**< an enum rp_exit; set when the member can no longer take part */
	struct rp_loop_task task; /**< runs the member */
};

/** Creates the member. The component precedes the services, which use the member's store. */
extern const struct control_component control_raft_component;

/** Connects the member to the services and to the peers. */
extern const struct control_component control_raft_backend_component;

/** Describes server `i` in `out`; see rp_raft_server_get(). Returns false in broadcast mode. */
bool control_raft_server(struct rp_control *ctl, uint32_t i, struct rp_raft_server *out);

/** Adds the metrics of the member, if there is one. */
void control_raft_metrics(struct rp_control *ctl, struct rp_metrics *m);

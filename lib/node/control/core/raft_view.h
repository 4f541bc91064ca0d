/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The status that the Raft member (raft/raft.h) publishes. Components get a constant pointer to the
 * status, and therefore work alike in both modes and in a build without libraft.
 */

#include <cluster/raft/raft.h>

/** All fields are 0 in broadcast mode. */
struct control_raft_view {
	struct rp_kv *kv; /**< the replicated store */
	const struct rp_raft_status *status;
	bool ready;	      /**< the store has been current at some time since the start */
	bool serving;	      /**< the node is ready, or has restored its users without a leader */
	bool handing_over;    /**< the node is stopping, and waits for another member to lead */
	bool snapshot_failed; /**< the last snapshot could not be saved */
	uint64_t slow_ns; /**< the longest recent write to the log if that was slow, or else 0 */
	int exit_status;  /**< an enum rp_exit; set when the member can no longer take part */
};

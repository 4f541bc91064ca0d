/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The cluster version (base/util/cluster_version.h), as the control thread sees it. */

#include <node/control/core/queue_proxy_host.h>
#include <node/control/core/raft_view.h>

/**
 * Returns the cluster version, which is always one that this release supports. In Raft mode, the
 * version never drops. In broadcast mode, the result is the newest version that this node and all
 * its known peers support, and the function parses the record of each peer.
 */
uint8_t control_cluster_version(
	const struct control_raft_view *raft, const struct control_queue_proxy_host *host);

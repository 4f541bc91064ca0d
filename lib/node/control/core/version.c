/* SPDX-License-Identifier: Apache-2.0 */

/* Finds the cluster version; see version.h. */

#include <node/control/core/version.h>

uint8_t control_cluster_version(
	const struct control_raft_view *raft, const struct control_queue_proxy_host *host)
{
	struct rp_queue_proxy *proxy = control_queue_proxy(host);
	uint8_t version = RP_CLUSTER_VERSION_MAX;

	if (raft->status)
		return RP_MIN(raft->status->cluster_version, version);
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;
		struct rp_node_record record;

		if (!rp_repl_peer_get(rp_queue_proxy_repl(proxy), i, &info) || info.self)
			continue;
		if (info.node != 0 && rp_queue_proxy_node_get(proxy, info.node, &record))
			version = RP_MIN(version, record.newest_version);
	}
	return RP_MAX(version, (uint8_t)RP_CLUSTER_VERSION_MIN);
}

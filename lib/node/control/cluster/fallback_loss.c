/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Finds the peers whose gRPC connection loses many packets, as it does if it shares a bad cable
 * with the links. The gRPC fallback is then no refuge for a lossy link. The connection's pings
 * supply samples even while the fallback carries nothing.
 */

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <node/control/cluster/peers_priv.h>

/* The weight that the sums keep each second. */
#define SUM_DECAY 0.94f
/* The connection is lossy if it repeats this share of its packets, and more than a single one. */
#define LOSSY_SHARE 0.1f
#define LOSSY_REPEATS 1.5f

/* Adds the packets that the kernel has sent since the last call to the sums. */
static void sample_channel(
	struct control_fallback_loss *loss, const struct rp_grpc_channel *channel)
{
	struct tcp_info info = {0};
	socklen_t length = sizeof(info);

	if (getsockopt(rp_grpc_channel_socket(channel), IPPROTO_TCP, TCP_INFO, &info, &length) < 0)
		return;
	loss->packets =
		loss->packets * SUM_DECAY + (float)(info.tcpi_data_segs_out - loss->packet_total);
	loss->repeats =
		loss->repeats * SUM_DECAY + (float)(info.tcpi_total_retrans - loss->repeat_total);
	loss->packet_total = info.tcpi_data_segs_out;
	loss->repeat_total = info.tcpi_total_retrans;
}

void control_peers_review_loss(struct control_peers *peers)
{
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct control_peer *p = peers->by_id[i];
		bool was_lossy;

		if (!p || p->state != CONTROL_PEER_CONNECTED)
			continue;
		sample_channel(&p->loss, p->channel);
		was_lossy = p->loss.is_lossy;
		p->loss.is_lossy =
			p->loss.repeats > RP_MAX(LOSSY_SHARE * p->loss.packets, LOSSY_REPEATS);
		if (!p->loss.is_lossy && !was_lossy)
			continue;
		rp_queue_proxy_set_fallback_lossy(
			control_queue_proxy(peers->env->host), p->node, p->loss.is_lossy);
		control_kick(peers->env->host);
	}
}

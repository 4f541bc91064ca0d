/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The transmit offloads of a vhost port. The vhost driver passes a frame's offload requests to the
 * peer unchecked, so the port asks the vhost library which requests the present peer has accepted
 * (Virtio 1.2, section 5.1.3). The port does the remaining work in software.
 */
#include <linux/virtio_net.h>

#include <rte_eth_vhost.h>
#include <rte_vhost.h>

#include <net/port/quiesce.h>

#include "port_priv.h"

#define FEATURES_CHECKSUM (1ull << VIRTIO_NET_F_GUEST_CSUM)
#define FEATURES_TSO \
	(FEATURES_CHECKSUM | 1ull << VIRTIO_NET_F_GUEST_TSO4 | 1ull << VIRTIO_NET_F_GUEST_TSO6)

void port_vhost_follow_peer(struct rp_port *p, bool link_up)
{
	uint32_t flags = p->flags & ~(uint32_t)(RP_PORT_TX_SW_CKSUM | RP_PORT_TX_GSO);
	uint64_t features = 0;

	if (link_up)
		rte_vhost_get_negotiated_features(
			rte_eth_vhost_get_vid_from_port_id(p->nic.ethdev_id), &features);
	if (flags & RP_PORT_TX_TCP_CKSUM && !(features & FEATURES_CHECKSUM))
		flags |= RP_PORT_TX_SW_CKSUM;
	if (flags & RP_PORT_TX_TSO &&
		(!(flags & RP_PORT_TX_TCP_CKSUM) || (features & FEATURES_TSO) != FEATURES_TSO))
		flags |= RP_PORT_TX_GSO;
	if (flags == p->flags)
		return;
	p->flags = flags;
	rp_quiesce_all();
	for (uint16_t i = 0; i < p->queue_count; i++) {
		port_queue_set_offloads(&p->queues[i], flags);
		/* These frames were prepared for the previous peer. */
		port_drop_pending(&p->queues[i]);
	}
	rp_quiesce_release();
}

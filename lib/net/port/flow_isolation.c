/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Shares a NIC with the kernel. A bifurcated driver (mlx5) normally gives DPDK all of the NIC's
 * traffic. In rte_flow's isolated mode, the port receives only what its flow rules match, which is
 * one rule for each of its IP addresses.
 *
 * ARP and IPv6 multicast cannot be divided by rules, because the kernel and the port both need
 * them. Those frames stay with the kernel. The helper thread reads copies from a packet socket
 * and passes them to the first receive queue through a ring.
 */
#include <errno.h>
#include <glob.h>
#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <linux/filter.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>

#include <rte_errno.h>
#include <rte_flow.h>
#include <rte_ring.h>

#include "port_priv.h"

#define KERNEL_RING_FRAMES 1024

/* Returns true if a kernel bond, bridge or VLAN is stacked on the interface. */
static bool has_upper_interface(const char *name)
{
	char pattern[64];
	glob_t found;

	snprintf(pattern, sizeof(pattern), "/sys/class/net/%s/upper_*", name);
	if (glob(pattern, GLOB_NOSORT, NULL, &found) != 0)
		return false;
	globfree(&found);
	return true;
}

bool port_is_shared_with_kernel(const struct port_nic *nic)
{
	struct rte_eth_dev_info info;
	char name[IF_NAMESIZE];
	struct ifaddrs *list;
	bool shared = false;

	if (rte_eth_dev_info_get(nic->ethdev_id, &info) != 0 ||
		!if_indextoname(info.if_index, name) || getifaddrs(&list) != 0)
		return false;
	for (const struct ifaddrs *a = list; a; a = a->ifa_next) {
		/* The name may continue with a VLAN (eth0.7) or an alias (eth0:1). */
		if (!a->ifa_addr || strcspn(a->ifa_name, ".:") != strlen(name) ||
			strncmp(a->ifa_name, name, strlen(name)) != 0)
			continue;
		shared |= a->ifa_addr->sa_family == AF_INET ||
			  (a->ifa_addr->sa_family == AF_INET6 &&
				  !IN6_IS_ADDR_LINKLOCAL(
					  &((const struct sockaddr_in6 *)a->ifa_addr)->sin6_addr));
	}
	freeifaddrs(list);
	return shared || has_upper_interface(name);
}

int port_isolation_enable(struct rp_port *p, char *error, size_t error_size)
{
	struct rte_flow_error cause = {0};
	char name[RTE_RING_NAMESIZE];

	if (rte_flow_isolate(p->nic.ethdev_id, 1, &cause) != 0)
		return port_fail(error, error_size, -ENOTSUP,
			"port %s: the driver does not support flow isolation (%s); use a dedicated "
			"NIC and set flow_isolation: off",
			p->nic.device.name, cause.message ? cause.message : "no reason given");
	snprintf(name, sizeof(name), "port%u_kernel", p->serial);
	if (!p->kernel_frames)
		p->kernel_frames = rte_ring_create(
			name, KERNEL_RING_FRAMES, SOCKET_ID_ANY, RING_F_SP_ENQ | RING_F_SC_DEQ);
	if (!p->kernel_frames)
		return port_fail(error, error_size, -ENOMEM,
			"port %s: no memory for the ring of kernel frames; raise dpdk.memory_mib",
			p->nic.device.name);
	return 0;
}

static int create_rule(
	struct rp_port *p, const struct rp_port_address *address, struct rte_flow_error *cause)
{
	const struct rte_flow_attr ingress = {.ingress = 1};
	struct rte_flow_item_vlan vlan = {.hdr.vlan_tci = rte_cpu_to_be_16(p->config.vlan)};
	struct rte_flow_item_vlan vlan_mask = {.hdr.vlan_tci = RTE_BE16(0x0fff)};
	struct rte_flow_item_ipv4 ip4 = {0}, ip4_mask = {.hdr.dst_addr = UINT32_MAX};
	struct rte_flow_item_ipv6 ip6 = {0}, ip6_mask = {0};
	struct rte_flow_item pattern[] = {
		{.type = RTE_FLOW_ITEM_TYPE_ETH},
		{.type = RTE_FLOW_ITEM_TYPE_VOID},
		{.type = RTE_FLOW_ITEM_TYPE_IPV4, .spec = &ip4, .mask = &ip4_mask},
		{.type = RTE_FLOW_ITEM_TYPE_END},
	};
	uint16_t queues[RP_SHARDS_MAX];
	const struct rte_flow_action_queue first_queue = {.index = 0};
	const struct rte_flow_action_rss rss = {
		.types = address->six ? RTE_ETH_RSS_NONFRAG_IPV6_TCP : RTE_ETH_RSS_NONFRAG_IPV4_TCP,
		.key = p->rss_key,
		.key_len = sizeof(p->rss_key),
		.queue = queues,
		.queue_num = p->queue_count,
	};
	struct rte_flow_action actions[] = {
		{.type = RTE_FLOW_ACTION_TYPE_QUEUE, .conf = &first_queue},
		{.type = RTE_FLOW_ACTION_TYPE_END},
	};

	memcpy(&ip4.hdr.dst_addr, address->bytes, sizeof(ip4.hdr.dst_addr));
	memcpy(&ip6.hdr.dst_addr, address->bytes, sizeof(ip6.hdr.dst_addr));
	memset(&ip6_mask.hdr.dst_addr, 0xff, sizeof(ip6_mask.hdr.dst_addr));
	if (p->config.vlan != 0)
		pattern[1] = (struct rte_flow_item){
			.type = RTE_FLOW_ITEM_TYPE_VLAN, .spec = &vlan, .mask = &vlan_mask};
	if (address->six)
		pattern[2] = (struct rte_flow_item){
			.type = RTE_FLOW_ITEM_TYPE_IPV6, .spec = &ip6, .mask = &ip6_mask};
	for (uint16_t i = 0; i < p->queue_count; i++)
		queues[i] = i;
	if (p->rss_table_size > 0)
		actions[0] =
			(struct rte_flow_action){.type = RTE_FLOW_ACTION_TYPE_RSS, .conf = &rss};
	return rte_flow_create(p->nic.ethdev_id, &ingress, pattern, actions, cause) ? 0 : -ENOTSUP;
}

/*
 * Opens a socket for the ARP frames and IPv6 multicast that the kernel receives. Returns -errno
 * on failure.
 */
static int open_packet_socket(const struct rp_port *p)
{
	struct sock_filter code[] = {
		BPF_STMT(BPF_LD | BPF_W | BPF_ABS, (uint32_t)(SKF_AD_OFF + SKF_AD_PKTTYPE)),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, PACKET_OUTGOING, 5, 0),
		BPF_STMT(BPF_LD | BPF_H | BPF_ABS, offsetof(struct ethhdr, h_proto)),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, ETH_P_ARP, 2, 0),
		/* IPv6 multicast MAC addresses begin with 33:33 (RFC 2464, section 7). */
		BPF_STMT(BPF_LD | BPF_H | BPF_ABS, offsetof(struct ethhdr, h_dest)),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, 0x3333, 0, 1),
		BPF_STMT(BPF_RET | BPF_K, ETH_FRAME_LEN),
		BPF_STMT(BPF_RET | BPF_K, 0),
	};
	const struct sock_fprog filter = {.len = RP_ARRAY_SIZE(code), .filter = code};
	struct sockaddr_ll address = {.sll_family = AF_PACKET, .sll_protocol = htons(ETH_P_ALL)};
	struct packet_mreq multicast = {.mr_type = PACKET_MR_ALLMULTI};
	struct rte_eth_dev_info info;
	const int on = 1;
	int fd, rc;

	if (rte_eth_dev_info_get(p->nic.ethdev_id, &info) != 0 || info.if_index == 0)
		return -ENODEV;
	address.sll_ifindex = multicast.mr_ifindex = (int)info.if_index;
	fd = socket(AF_PACKET, SOCK_RAW | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return -errno;
	if (setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &filter, sizeof(filter)) == 0 &&
		setsockopt(fd, SOL_PACKET, PACKET_AUXDATA, &on, sizeof(on)) == 0 &&
		setsockopt(fd, SOL_PACKET, PACKET_ADD_MEMBERSHIP, &multicast, sizeof(multicast)) ==
			0 &&
		bind(fd, (const struct sockaddr *)&address, sizeof(address)) == 0)
		return fd;
	rc = -errno;
	close(fd);
	return rc;
}

int port_isolation_start(struct rp_port *p, char *error, size_t error_size)
{
	struct rp_port_address addresses[PORT_ADDRESSES_MAX];
	unsigned count = port_addresses(p, addresses);
	struct rte_flow_error cause = {0};
	int fd;

	for (unsigned i = 0; i < count; i++)
		if (create_rule(p, &addresses[i], &cause) < 0)
			return port_fail(error, error_size, -ENOTSUP,
				"port %s: the driver refused a flow rule for an IP address (%s); use "
				"a dedicated NIC and set flow_isolation: off",
				p->nic.device.name,
				cause.message ? cause.message : "no reason given");
	fd = open_packet_socket(p);
	if (fd < 0)
		return port_fail(error, error_size, fd,
			"port %s: cannot open a packet socket on the NIC's kernel interface: %s; flow "
			"isolation needs that interface and CAP_NET_RAW",
			p->nic.device.name, strerror(-fd));
	p->kernel_socket = fd;
	return 0;
}

void port_isolation_stop(struct rp_port *p)
{
	struct rte_flow_error cause;

	rte_flow_flush(p->nic.ethdev_id, &cause);
	if (p->kernel_socket >= 0)
		close(p->kernel_socket);
	p->kernel_socket = -1;
}

/* Receives one frame into `m`. The kernel reports a VLAN tag separately from the frame. */
static bool receive_frame(int fd, struct rte_mbuf *m)
{
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(struct tpacket_auxdata))];
	struct iovec data = {rte_pktmbuf_mtod(m, void *), rte_pktmbuf_tailroom(m)};
	struct msghdr message = {.msg_iov = &data,
		.msg_iovlen = 1,
		.msg_control = control,
		.msg_controllen = sizeof(control)};
	ssize_t length = recvmsg(fd, &message, 0);
	struct tpacket_auxdata aux = {0};

	if (length <= 0)
		return false;
	m->pkt_len = m->data_len = (uint16_t)length;
	if (CMSG_FIRSTHDR(&message))
		memcpy(&aux, CMSG_DATA(CMSG_FIRSTHDR(&message)), sizeof(aux));
	if (aux.tp_status & TP_STATUS_VLAN_VALID) {
		m->ol_flags |= RTE_MBUF_F_RX_VLAN | RTE_MBUF_F_RX_VLAN_STRIPPED;
		m->vlan_tci = aux.tp_vlan_tci;
	}
	return true;
}

void port_isolation_poll(struct rp_port *p)
{
	for (unsigned space = rte_ring_free_count(p->kernel_frames); space > 0; space--) {
		struct rte_mbuf *m = rte_pktmbuf_alloc(p->queues[0].pool);

		if (!m || !receive_frame(p->kernel_socket, m)) {
			rte_pktmbuf_free(m);
			return;
		}
		rte_ring_sp_enqueue(p->kernel_frames, m);
	}
}

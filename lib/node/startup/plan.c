/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Computes how much memory a node needs for the host plan (node/conf/plan.h), sizes the node's
 * pools from that plan, and prints the plan for --dry-run.
 */
#include <node/startup/node.h>
#include <net/port/eal.h>
#include <net/port/tap.h>
#include <node/conf/budget.h>
#include <dataplane/ring/ring.h>
#include <dataplane/shard/datapath.h>

#include "node_priv.h"

#define MIB (1ull << 20)
/** DPDK's own structures and the tables of TCP, links and streams. */
#define RESERVED_BYTES (46 * MIB)
#define FRAME_MBUFS 32768u
/** A node with less memory than this gets a quarter of the frame buffers. */
#define SMALL_NODE_MIB 192
/** The capture blocks that can wait for a slow reader. */
#define TAP_MBUFS 128
#define QUEUE_MBUFS_MIN 4096
/** The message pool leaves a tenth of its share to the allocator, whose heap is fragmented. */
#define QUEUE_TENTHS 9
/** The regions for large messages take an eighth of the messages' share, up to this size each. */
#define REGION_BYTES_MAX (64 * MIB)
/** If a port sends from the regions, they get this much more: in all, and at least for each. */
#define PORT_REGIONS_BYTES (64 * MIB)
#define PORT_REGION_BYTES_MIN (8 * MIB)

/*
 * Returns the size of a pool that the TCP stacks cannot empty with frames on their way out, even if
 * a shard or a device stalls. Each stack has a transmit queue and packets that wait for neighbours.
 * Its frames then either cross a ring to another shard, or enter a queue of the port together with
 * the frames of other shards. The lcores' caches take up to a quarter of the pool.
 */
static uint32_t outgoing_mbufs(const struct rp_conf *conf, unsigned shards)
{
	const uint32_t in_ring = (RP_RING_PACKETS_OUT_MAX + 1) * RP_RING_PACKETS_MAX;
	uint32_t frames = 0;

	for (unsigned i = 0; i < conf->ports_count; i++) {
		struct rp_port_config c = node_port_config(conf, &conf->ports[i], shards);
		uint32_t in_port =
			rp_port_tx_frames_max(&c) + (c.spread > 1 ? RP_DATAPATH_FORWARD_MAX : 0);

		frames += c.spread * (RP_NET_TX_QUEUE_DEFAULT + NEIGHBOUR_PACKETS_MAX +
					     RP_MAX(in_ring, in_port));
	}
	return frames + (frames + 2) / 3;
}

static uint32_t frame_mbufs(const struct rp_conf *conf, unsigned shards)
{
	bool small = conf->dpdk.memory_mib == RP_CONF_AUTO_U32
			     ? conf->ports_count == 0 && shards == 1
			     : conf->dpdk.memory_mib < SMALL_NODE_MIB;
	uint32_t outgoing = outgoing_mbufs(conf, shards);

	return RP_MAX(small ? FRAME_MBUFS / 4 : FRAME_MBUFS, outgoing);
}

/* Returns the bytes of the messages' share that one mbuf takes. */
static uint64_t mbuf_bytes(uint16_t room)
{
	uint64_t bytes = rp_pool_bytes(20000, room, 0) - rp_pool_bytes(10000, room, 0);

	return bytes / 10000 * 10 / QUEUE_TENTHS;
}

/* Returns the memory for the send buffers of NATS clients on a port. */
static uint64_t guest_pools_bytes(const struct rp_conf *conf, unsigned port, unsigned shards)
{
	uint32_t mbufs = node_guest_mbufs(conf, port, shards).all;
	uint64_t stacks = (uint64_t)__builtin_popcountll(node_stack_shards(conf, shards));

	return mbufs > 0 ? stacks * rp_pool_bytes(mbufs, RP_NATS_TCP_ROOM, 0) : 0;
}

/*
 * Returns the memory from which a port should send large messages, or ciphertext to NATS clients.
 */
static uint64_t port_regions_bytes(const struct rp_conf *conf, unsigned shards)
{
	bool links_lend = conf->links.transport == RP_CONF_TRANSPORT_TCP && !conf->links.tls;
	bool lends = false;

	for (unsigned i = 0; i < conf->ports_count; i++)
		lends |= links_lend || rp_conf_nats_addresses_on(conf, (int)i) > 0;
	if (!lends)
		return 0;
	return RP_MAX(RP_MIN(conf->nats.memory_bytes / 8, PORT_REGIONS_BYTES),
		shards * PORT_REGION_BYTES_MIN);
}

void node_need(const struct rp_conf *conf, unsigned shards, struct rp_conf_need *need)
{
	need->node_bytes = RESERVED_BYTES + rp_ring_memory_bytes(shards) +
			   rp_pool_bytes(frame_mbufs(conf, shards), FRAME_ROOM, 0) +
			   rp_pool_bytes(0, QUEUE_ROOM, 0);
	if (conf->ports_count > 0)
		need->node_bytes += rp_pool_bytes(outgoing_mbufs(conf, shards), FRAME_ROOM, 0) +
				    rp_pool_bytes(TAP_MBUFS, RP_TAP_BLOCK_ROOM, 0);
	need->send_buffer_bytes = 0;
	for (unsigned i = 0; i < conf->ports_count; i++)
		need->send_buffer_bytes += guest_pools_bytes(conf, i, shards);
	need->node_bytes += need->send_buffer_bytes;
	need->optional_bytes = port_regions_bytes(conf, shards);
	need->message_bytes_min = QUEUE_MBUFS_MIN * mbuf_bytes(QUEUE_ROOM);
	for (unsigned i = 0; i < conf->ports_count; i++)
		need->port_bytes[i] = node_port_bytes(conf, i, shards);
}

int rp_node_plan(struct rp_conf *conf, struct rp_conf_plan *plan, struct rp_conf_report *report)
{
	struct rp_conf_host host;

	rp_conf_host_read(&host, conf);
	return rp_conf_resolve(conf, &host, node_need, plan, report);
}

struct node_sizes node_sizes(const struct rp_conf *conf, const struct rp_conf_plan *plan)
{
	uint64_t total = MIB * (plan->home_node == RP_NUMA_ANY ? plan->memory_mib
							       : plan->numa_mib[plan->home_node]);
	struct rp_conf_need need;
	uint64_t used, share, lent_bytes, region_bytes = 0, record_mbufs = 0;

	node_need(conf, plan->shards_count, &need);
	used = need.node_bytes;
	for (unsigned i = 0; i < conf->ports_count; i++)
		if (plan->port_node[i] == plan->home_node)
			used += need.port_bytes[i];
	share = total - RP_MIN(used, total);
	lent_bytes = RP_MIN(need.optional_bytes, share / 2);
	lent_bytes = RP_MIN(lent_bytes, share - RP_MIN(share, need.message_bytes_min));
	lent_bytes = lent_bytes / plan->shards_count / MIB * MIB;
	share -= lent_bytes * plan->shards_count;
	if (plan->over_tcp && share * 7 / 8 >= need.message_bytes_min)
		region_bytes = RP_MIN(share / 8 / plan->shards_count, REGION_BYTES_MAX) / MIB * MIB;
	share -= region_bytes * plan->shards_count;
	/* With TLS, a device reads the ciphertext and never a message. */
	if (conf->links.tls) {
		record_mbufs = region_bytes * plan->shards_count / mbuf_bytes(RP_LINK_RECORD_ROOM);
		region_bytes = 0;
	}
	return (struct node_sizes){
		.queue_mbufs = (uint32_t)(share / mbuf_bytes(QUEUE_ROOM)),
		.region_bytes = (uint32_t)(region_bytes + lent_bytes),
		.reserved_bytes = (uint32_t)(lent_bytes / 4),
		.record_mbufs = (uint32_t)record_mbufs,
		.frame_mbufs = frame_mbufs(conf, plan->shards_count),
		.control_mbufs = outgoing_mbufs(conf, plan->shards_count),
		.tap_blocks = conf->ports_count > 0 ? TAP_MBUFS : 0,
	};
}

static void print_cpus(const struct rp_conf_plan *plan, FILE *out)
{
	char list[1024];

	fprintf(out, "shards          %u ", plan->shards_count);
	if (CPU_COUNT(&plan->floating_cpus) > 0) {
		rp_cpus_format(&plan->floating_cpus, list, sizeof(list));
		fprintf(out, "floating over CPU %s", list);
	} else {
		for (unsigned i = 0; i < plan->shards_count; i++)
			fprintf(out, "%s%u", i ? "," : "on CPU ", plan->shard_cpus[i]);
	}
	rp_cpus_format(&plan->control_cpus, list, sizeof(list));
	fprintf(out, ", %s\ncontrol thread  on CPU %s\n", plan->poll ? "poll" : "adaptive", list);
}

static void print_numa_node(
	const struct rp_conf *conf, const struct rp_conf_plan *plan, int node, FILE *out)
{
	const char *separator = plan->home_node == node ? ", " : " ";

	fprintf(out, "NUMA node %-5d %u MiB for%s", node, plan->numa_mib[node],
		plan->home_node == node ? " messages, rings" : "");
	for (unsigned i = 0; i < conf->ports_count; i++) {
		if (plan->port_node[i] == node) {
			fprintf(out, "%sports[%u]", separator, i);
			separator = ", ";
		}
	}
	fprintf(out, "%s\n", separator[0] == ' ' ? " a bond member" : "");
}

void rp_node_plan_print(const struct rp_conf *conf, const struct rp_conf_plan *plan, FILE *out)
{
	struct node_sizes sizes;
	uint64_t ports_bytes = 0;

	if (plan->shards_count == 0)
		return;
	sizes = node_sizes(conf, plan);
	print_cpus(plan, out);
	fprintf(out, "memory          %u MiB %s\n", plan->memory_mib,
		plan->hugepages ? "of hugepages" : "without hugepages");
	for (int node = 0; node < RP_NUMA_NODES_MAX; node++)
		if (plan->numa_mib[node] > 0)
			print_numa_node(conf, plan, node, out);
	for (unsigned i = 0; i < conf->ports_count; i++)
		ports_bytes += node_port_bytes(conf, i, plan->shards_count);
	fprintf(out, "ports           %u, %.1f MiB of receive buffers and devices\n",
		conf->ports_count, (double)ports_bytes / MIB);
	for (unsigned i = 0; i < plan->nics_count; i++) {
		const struct rp_conf_nic *nic = &plan->nics[i];

		fprintf(out, "NIC             %s of ports[%u], ", nic->name, nic->port);
		if (nic->numa_node == RP_NUMA_ANY)
			fprintf(out, "NUMA node not reported\n");
		else
			fprintf(out, "on NUMA node %d\n", nic->numa_node);
	}
	fprintf(out, "message buffers %u of %u bytes\n", sizes.queue_mbufs, QUEUE_ROOM);
	if (sizes.region_bytes > 0)
		fprintf(out, "large messages  %u MiB for each shard\n", sizes.region_bytes >> 20);
	if (sizes.record_mbufs > 0)
		fprintf(out, "TLS buffers     %u of %u bytes\n", sizes.record_mbufs,
			RP_LINK_RECORD_ROOM);
	fprintf(out, "frame buffers   %u of %u bytes\n", sizes.frame_mbufs, FRAME_ROOM);
	if (sizes.tap_blocks > 0)
		fprintf(out, "capture blocks  %u of 16384 bytes\n", sizes.tap_blocks);
	fprintf(out, "links           over %s, port %u\n", plan->over_tcp ? "tcp" : "ktcp",
		conf->links.listen);
	rp_conf_budgets_print(conf, out);
}

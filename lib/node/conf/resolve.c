/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Implements rp_conf_resolve() of plan.h: turns `auto` CPUs, ports, memory and hugepages into
 * concrete values, and checks that the host has enough of each.
 */
#include "conf_priv.h"

#include <errno.h>
#include <stdarg.h>
#include <string.h>

#include <base/util/assert.h>
#include <node/conf/budget.h>
#include <node/conf/plan.h>

#define MIB (UINT64_C(1) << 20)
/* The most shards that `cpus: auto` starts, unless links.per_peer asks for more. */
#define AUTO_SHARDS_MAX 4u
/*
 * `memory_mib: auto` gives message buffers this much for the control thread and for each
 * shard. The buffers hold only the bytes that are on their way between nodes.
 */
#define MESSAGES_MIB_PER_THREAD 32u
#define AUTO_STEP_MIB 16u
/*
 * The memory for the driver's structures and for fragmentation on each further NUMA node with a
 * NIC.
 */
#define REMOTE_NODE_MIB 16u

struct resolver {
	struct rp_conf *conf;
	const struct rp_conf_host *host;
	struct rp_conf_plan *plan;
	struct rp_conf_report *report;
	bool failed;
};

__attribute__((format(printf, 4, 5))) static void report(struct resolver *r,
	enum rp_conf_severity severity, const char *path, const char *format, ...)
{
	char text[512];
	va_list args;

	va_start(args, format);
	vsnprintf(text, sizeof(text), format, args);
	va_end(args);
	if (severity == RP_CONF_ERROR) {
		if (r->report->exit_code == RP_EXIT_OK)
			r->report->exit_code = RP_EXIT_HOST;
		r->failed = true;
	}
	conf_report_add(r->report, severity, (struct conf_place){"", 0, 0}, path, "%s", text);
}

static void mark_resolved(struct resolver *r, const char *section, const char *name)
{
	struct conf_at at = {.entry = conf_find(section, name)};

	RP_ASSERT(at.entry);
	conf_origin(r->conf, at)->resolved = true;
}

/* ---- CPUs ---- */

static const struct rp_conf_cpu *find_cpu(const struct rp_conf_host *host, unsigned id)
{
	for (unsigned i = 0; i < host->cpus_count; i++)
		if (host->cpus[i].id == id)
			return &host->cpus[i];
	return NULL;
}

/* Reports an error if the node may not use the CPU that the option `path` names. */
static const struct rp_conf_cpu *require_cpu(struct resolver *r, const char *path, unsigned id)
{
	const struct rp_conf_cpu *cpu = find_cpu(r->host, id);
	char text[256];
	cpu_set_t usable;

	if (cpu)
		return cpu;
	CPU_ZERO(&usable);
	for (unsigned i = 0; i < r->host->cpus_count; i++)
		CPU_SET(r->host->cpus[i].id, &usable);
	rp_cpus_format(&usable, text, sizeof(text));
	report(r, RP_CONF_ERROR, path,
		"CPU %u is not one that this process may use (%s); choose one of those, or widen "
		"the affinity or cpuset of the process",
		id, text);
	return NULL;
}

static bool is_remote(const struct resolver *r, const struct rp_conf_cpu *cpu)
{
	return r->plan->home_node != RP_NUMA_ANY && cpu->numa_node != r->plan->home_node;
}

static bool has_shard(const struct resolver *r, const struct rp_conf_cpu *cpu)
{
	for (unsigned i = 0; i < r->plan->shards_count; i++)
		if (r->plan->shard_cpus[i] == cpu->id)
			return true;
	return false;
}

/* Returns true if a shard runs on the CPU or on one of its SMT siblings. */
static bool core_has_shard(const struct resolver *r, const struct rp_conf_cpu *cpu)
{
	for (unsigned i = 0; i < r->plan->shards_count; i++) {
		const struct rp_conf_cpu *other = find_cpu(r->host, r->plan->shard_cpus[i]);

		if (other && other->core == cpu->core)
			return true;
	}
	return false;
}

/*
 * Chooses the CPU whose core `cpus: auto` leaves to the control thread and the kernel: the first
 * one that is not isolated, on the home node unless the shards would then have no core there.
 */
static const struct rp_conf_cpu *spare_cpu(const struct resolver *r)
{
	const struct rp_conf_cpu *first = NULL, *home = NULL, *remote = NULL;

	if (r->conf->shards.control_cpu != RP_CONF_AUTO_U32)
		return find_cpu(r->host, r->conf->shards.control_cpu);
	for (unsigned i = r->host->cpus_count; i-- > 0;) {
		first = &r->host->cpus[i];
		if (!first->isolated)
			*(is_remote(r, first) ? &remote : &home) = first;
	}
	for (unsigned i = 0; home && i < r->host->cpus_count; i++)
		if (!is_remote(r, &r->host->cpus[i]) && r->host->cpus[i].core != home->core)
			return home;
	return remote ? remote : home ? home : first;
}

/*
 * Rates a CPU for the next shard. A lower cost is better, and each term outweighs the later ones.
 */
static unsigned shard_cost(
	const struct resolver *r, const struct rp_conf_cpu *cpu, const struct rp_conf_cpu *spare)
{
	bool is_spare = spare && cpu == spare;
	bool shares_core = core_has_shard(r, cpu) || (spare && cpu->core == spare->core);

	/* Isolated CPUs suit polling shards only, because a sleeping shard is not pinned. */
	return is_spare * 8 + is_remote(r, cpu) * 4 + shares_core * 2 +
	       (cpu->isolated != r->plan->poll);
}

/*
 * Gives each link of a bundle a shard. A node with a NIC gets further shards up to AUTO_SHARDS_MAX,
 * as long as whole cores that are as good as the first one are left.
 */
static void auto_cpus(struct resolver *r)
{
	struct rp_conf_plan *plan = r->plan;
	bool has_nic = r->host->nics_count > 0;
	bool reserve = has_nic || plan->poll || r->conf->shards.control_cpu != RP_CONF_AUTO_U32;
	const struct rp_conf_cpu *spare = reserve ? spare_cpu(r) : NULL;
	unsigned needed = plan->per_peer_auto ? 1 : r->conf->links.per_peer, first_cost = 0;
	char text[RP_SHARDS_MAX * 6] = "";
	size_t length = 0;

	while (plan->shards_count < RP_MAX(needed, has_nic ? AUTO_SHARDS_MAX : 1)) {
		const struct rp_conf_cpu *best = NULL;
		unsigned best_cost = UINT32_MAX;

		for (unsigned i = 0; i < r->host->cpus_count; i++) {
			const struct rp_conf_cpu *cpu = &r->host->cpus[i];

			if (!has_shard(r, cpu) && shard_cost(r, cpu, spare) < best_cost) {
				best = cpu;
				best_cost = shard_cost(r, cpu, spare);
			}
		}
		if (plan->shards_count == 0)
			first_cost = best_cost;
		if (!best || (plan->shards_count >= needed &&
				     (best_cost > first_cost || core_has_shard(r, best))))
			break;
		plan->shard_cpus[plan->shards_count++] = best->id;
		length += (size_t)snprintf(
			text + length, sizeof(text) - length, "%s%u", length ? "," : "", best->id);
	}
	r->conf->shards.cpus = conf_text_copy(r->conf->memory, text, length);
	mark_resolved(r, "shards", "cpus");
}

/* Rates a CPU for a thread that is not pinned. A lower cost is better. */
static unsigned floating_cost(const struct resolver *r, const struct rp_conf_cpu *cpu)
{
	bool poll = r->plan->poll;

	return (poll && has_shard(r, cpu)) * 8 + (poll && core_has_shard(r, cpu)) * 4 +
	       cpu->isolated * 2 + is_remote(r, cpu);
}

/* Fills `set` with all CPUs of the lowest cost. */
static void floating_cpus(const struct resolver *r, cpu_set_t *set)
{
	unsigned best_cost = UINT32_MAX;

	for (unsigned i = 0; i < r->host->cpus_count; i++) {
		unsigned cost = floating_cost(r, &r->host->cpus[i]);

		if (cost < best_cost) {
			CPU_ZERO(set);
			best_cost = cost;
		}
		if (cost == best_cost)
			CPU_SET(r->host->cpus[i].id, set);
	}
}

static void check_shard_cpus(struct resolver *r)
{
	const struct rp_conf_plan *plan = r->plan;
	const struct rp_conf_cpu *remote = NULL;

	if (plan->shards_count == 0)
		report(r, RP_CONF_ERROR, "shards.cpus",
			"the affinity of this process has no CPU for a shard; widen it");
	for (unsigned i = 0; i < plan->shards_count; i++) {
		const struct rp_conf_cpu *cpu = require_cpu(r, "shards.cpus", plan->shard_cpus[i]);

		if (cpu && !remote && is_remote(r, cpu))
			remote = cpu;
		/* A polling shard never yields its CPU, so a second one there would starve. */
		for (unsigned j = 0; j < i && plan->poll; j++)
			if (plan->shard_cpus[i] == plan->shard_cpus[j])
				report(r, RP_CONF_ERROR, "shards.cpus",
					"CPU %u is given to two shards that poll; give each its own, "
					"or set shards.idle to adaptive",
					plan->shard_cpus[i]);
	}
	if (remote)
		report(r, RP_CONF_WARNING, "shards.cpus",
			"CPU %u is on NUMA node %u, but the node's memory is with its NIC on NUMA node "
			"%d, which costs throughput; use CPUs of NUMA node %d",
			remote->id, remote->numa_node, plan->home_node, plan->home_node);
	if (!plan->per_peer_auto && r->conf->links.per_peer > plan->shards_count)
		report(r, RP_CONF_ERROR, "links.per_peer",
			"%u links of a bundle on %u shards; each link needs a shard, so lower "
			"links.per_peer or give the node more CPUs",
			r->conf->links.per_peer, plan->shards_count);
}

/*
 * The home node is that of the first NIC whose NUMA node is known. If none is known, it is that of
 * the first configured shard, or else of the first usable CPU. Without a NIC, it is RP_NUMA_ANY.
 */
static int home_node(const struct resolver *r)
{
	const struct rp_conf_host *host = r->host;
	const struct rp_conf_cpu *cpu =
		r->plan->shards_count > 0 ? find_cpu(host, r->plan->shard_cpus[0]) : NULL;

	for (unsigned i = 0; i < host->nics_count; i++)
		if (host->nics[i].numa_node != RP_NUMA_ANY)
			return host->nics[i].numa_node;
	if (host->nics_count == 0)
		return RP_NUMA_ANY;
	return cpu ? cpu->numa_node : host->cpus[0].numa_node;
}

/* The threads that write to data_dir inherit the affinity of the control thread. */
static void check_disk_cpu(struct resolver *r)
{
	struct rp_conf_plan *plan = r->plan;
	cpu_set_t left = plan->control_cpus;

	if (!plan->poll || r->conf->data_dir[0] == '\0' || CPU_COUNT(&left) == 0)
		return;
	for (unsigned i = 0; i < plan->shards_count; i++)
		CPU_CLR(plan->shard_cpus[i], &left);
	plan->lacks_disk_cpu = CPU_COUNT(&left) == 0;
	if (plan->lacks_disk_cpu)
		report(r, RP_CONF_WARNING, "shards.cpus", RP_CONF_TEXT_DISK_CPU);
}

static void resolve_cpus(struct resolver *r)
{
	struct rp_conf_shards *s = &r->conf->shards;
	struct rp_conf_plan *plan = r->plan;
	bool automatic = strcmp(s->cpus, "auto") == 0;
	int count = automatic ? 0 : rp_conf_cpus_parse(s->cpus, plan->shard_cpus, RP_SHARDS_MAX);

	if (s->idle == RP_CONF_IDLE_AUTO) {
		s->idle = r->host->nics_count > 0 ? RP_CONF_IDLE_POLL : RP_CONF_IDLE_ADAPTIVE;
		mark_resolved(r, "shards", "idle");
	}
	plan->poll = s->idle == RP_CONF_IDLE_POLL;
	plan->shards_count = count > 0 ? (unsigned)count : 0;
	plan->home_node = home_node(r);
	if (automatic)
		auto_cpus(r);
	/* Sleeping shards that nobody pinned float, so that several nodes can share a host. */
	if (automatic && !plan->poll)
		floating_cpus(r, &plan->floating_cpus);
	if (s->control_cpu == RP_CONF_AUTO_U32)
		floating_cpus(r, &plan->control_cpus);
	else if (require_cpu(r, "shards.control_cpu", s->control_cpu))
		CPU_SET(s->control_cpu, &plan->control_cpus);
	check_shard_cpus(r);
	check_disk_cpu(r);
}

/* ---- memory ---- */

static uint32_t mib_rounded_up(uint64_t bytes)
{
	return (uint32_t)((bytes + AUTO_STEP_MIB * MIB - 1) / (AUTO_STEP_MIB * MIB)) *
	       AUTO_STEP_MIB;
}

static uint64_t auto_message_bytes(const struct resolver *r)
{
	return MESSAGES_MIB_PER_THREAD * MIB * (r->plan->shards_count + 1);
}

/*
 * Returns the home node's MiB for `memory_mib: auto`. A node that would send from regions makes do
 * with the free hugepages, if those hold the minimum.
 */
static uint32_t auto_home_mib(
	struct resolver *r, const struct rp_conf_need *need, uint64_t home_bytes)
{
	uint32_t wanted_mib =
		mib_rounded_up(home_bytes + need->optional_bytes + auto_message_bytes(r));
	uint32_t least_mib = mib_rounded_up(home_bytes + need->message_bytes_min);
	uint64_t free_mib = rp_hugepages_free_bytes(&r->host->hugepages, r->plan->home_node) / MIB;
	char shortage[320];

	if (need->optional_bytes == 0 || r->conf->dpdk.hugepages == RP_CONF_TRI_OFF)
		return wanted_mib;
	if (free_mib >= wanted_mib || free_mib < least_mib)
		return wanted_mib;
	rp_hugepages_shortage(&r->host->hugepages, r->plan->home_node, wanted_mib * MIB, shortage,
		sizeof(shortage));
	report(r, RP_CONF_WARNING, "dpdk.hugepages",
		"%s; until then the node has fewer buffers for messages", shortage);
	return (uint32_t)free_mib;
}

/*
 * Returns the MiB that the node takes if the operator has set memory_mib. A value that only lacks
 * the send buffers of NATS clients is raised, with a warning.
 */
static uint32_t given_mib(struct resolver *r, const struct rp_conf_need *need, uint64_t least_bytes)
{
	uint32_t mib = r->conf->dpdk.memory_mib;
	uint32_t least_mib = mib_rounded_up(least_bytes);

	if (mib * MIB >= least_bytes)
		return mib;
	if (mib * MIB + need->send_buffer_bytes < least_bytes) {
		report(r, RP_CONF_ERROR, "dpdk.memory_mib",
			"%u MiB leave too few buffers for messages; raise it to at least %u, or set it "
			"to auto",
			mib, least_mib);
		return mib;
	}
	report(r, RP_CONF_WARNING, "dpdk.memory_mib",
		"%u MiB cannot hold the send buffers of the NATS clients on a port, so the node "
		"takes %u MiB; raise the option or set it to auto, or lower nats.connections and "
		"nats.memory_bytes",
		mib, least_mib);
	return least_mib;
}

/* Puts each port's memory on the NUMA node of its first NIC, and the rest on the home node. */
static void resolve_memory(struct resolver *r, const struct rp_conf_need *need)
{
	struct rp_conf_dpdk *d = &r->conf->dpdk;
	struct rp_conf_plan *plan = r->plan;
	uint64_t home_bytes = need->node_bytes, remote_bytes[RP_NUMA_NODES_MAX] = {0};
	uint32_t remote_mib = 0;

	for (unsigned i = 0; i < r->conf->ports_count; i++)
		plan->port_node[i] = plan->home_node;
	for (unsigned i = r->host->nics_count; i-- > 0;) {
		const struct rp_conf_nic *nic = &r->host->nics[i];

		if (nic->numa_node == RP_NUMA_ANY)
			continue;
		plan->port_node[nic->port] = nic->numa_node;
		if (nic->numa_node != plan->home_node)
			remote_bytes[nic->numa_node] = REMOTE_NODE_MIB * MIB;
	}
	for (unsigned i = 0; i < r->conf->ports_count; i++) {
		if (plan->port_node[i] == plan->home_node)
			home_bytes += need->port_bytes[i];
		else
			remote_bytes[plan->port_node[i]] += need->port_bytes[i];
	}
	for (int node = 0; node < RP_NUMA_NODES_MAX; node++) {
		plan->numa_mib[node] = mib_rounded_up(remote_bytes[node]);
		remote_mib += plan->numa_mib[node];
	}
	if (d->memory_mib == RP_CONF_AUTO_U32) {
		d->memory_mib = remote_mib + auto_home_mib(r, need, home_bytes);
		mark_resolved(r, "dpdk", "memory_mib");
		plan->memory_mib = d->memory_mib;
	} else {
		/* The option keeps its value, so that a reload finds no change. */
		plan->memory_mib =
			given_mib(r, need, remote_mib * MIB + home_bytes + need->message_bytes_min);
	}
	if (plan->home_node != RP_NUMA_ANY)
		plan->numa_mib[plan->home_node] =
			plan->memory_mib - RP_MIN(remote_mib, plan->memory_mib);
}

/* Returns the MiB that the plan takes on `node`, which is RP_NUMA_ANY in a plan without a NIC. */
static uint32_t share_mib(const struct rp_conf_plan *plan, int node)
{
	if (node != RP_NUMA_ANY)
		return plan->numa_mib[node];
	return plan->home_node == RP_NUMA_ANY ? plan->memory_mib : 0;
}

static bool lacks_hugepages(const struct resolver *r, int node)
{
	return rp_hugepages_free_bytes(&r->host->hugepages, node) < share_mib(r->plan, node) * MIB;
}

static void report_shortages(struct resolver *r, enum rp_conf_severity severity, const char *ending)
{
	char text[320];

	for (int node = RP_NUMA_ANY; node < RP_NUMA_NODES_MAX; node++) {
		if (!lacks_hugepages(r, node))
			continue;
		rp_hugepages_shortage(&r->host->hugepages, node, share_mib(r->plan, node) * MIB,
			text, sizeof(text));
		report(r, severity, "dpdk.hugepages", "%s%s", text, ending);
	}
}

static void resolve_hugepages(struct resolver *r)
{
	struct rp_conf_dpdk *d = &r->conf->dpdk;
	const struct rp_conf_host *host = r->host;
	struct rp_conf_plan *plan = r->plan;
	const struct rp_conf_nic *physical = NULL;
	enum rp_conf_severity shortage = host->is_node_running ? RP_CONF_WARNING : RP_CONF_ERROR;
	bool enough = true;

	for (unsigned i = host->nics_count; i-- > 0;)
		if (host->nics[i].physical_addresses)
			physical = &host->nics[i];
	for (int node = RP_NUMA_ANY; node < RP_NUMA_NODES_MAX; node++)
		enough = enough && !lacks_hugepages(r, node);
	if (d->hugepages == RP_CONF_TRI_AUTO) {
		plan->hugepages_optional = !physical;
		d->hugepages = physical || (r->conf->ports_count > 0 && enough) ? RP_CONF_TRI_ON
										: RP_CONF_TRI_OFF;
		mark_resolved(r, "dpdk", "hugepages");
		if (d->hugepages == RP_CONF_TRI_OFF && host->nics_count > 0)
			report_shortages(r, RP_CONF_WARNING,
				"; until then the node uses ordinary pages, which is slower");
	}
	plan->hugepages = d->hugepages == RP_CONF_TRI_ON;
	if (plan->hugepages)
		report_shortages(r, shortage, ", or lower dpdk.memory_mib");
	else if (physical)
		report(r, RP_CONF_ERROR, "dpdk.hugepages",
			"device %s is used without an IOMMU, so it needs hugepages; set dpdk.hugepages "
			"to auto, or enable the IOMMU and bind the device to vfio-pci",
			physical->name);
	else if (host->memory_free_bytes / MIB < plan->memory_mib)
		report(r, shortage, "dpdk.memory_mib",
			"%u MiB wanted, %llu MiB available; lower dpdk.memory_mib",
			plan->memory_mib, (unsigned long long)(host->memory_free_bytes / MIB));
}

static void resolve_budgets(struct resolver *r)
{
	bool has_earlier_error = r->report->exit_code != RP_EXIT_OK;

	if (rp_conf_budgets_fit(r->conf, r->host, r->plan, r->report))
		return;
	r->failed = true;
	if (!has_earlier_error)
		r->report->exit_code = RP_EXIT_HOST;
}

/* ---- ports ---- */

static void resolve_ports(struct resolver *r)
{
	struct rp_conf *conf = r->conf;

	for (unsigned i = 0; i < conf->ports_count; i++) {
		struct conf_at at = {.list = conf_find("", "ports"), .index = i};

		at.entry = conf_item_find("port", "rings");
		if (conf->ports[i].rings != RP_CONF_AUTO_U32)
			continue;
		conf->ports[i].rings = r->plan->shards_count;
		conf_origin(conf, at)->resolved = true;
	}
	if (conf->links.transport == RP_CONF_TRANSPORT_AUTO) {
		conf->links.transport =
			conf->ports_count > 0 ? RP_CONF_TRANSPORT_TCP : RP_CONF_TRANSPORT_KTCP;
		mark_resolved(r, "links", "transport");
	}
	r->plan->over_tcp = conf->links.transport == RP_CONF_TRANSPORT_TCP;
}

/*
 * Returns true if a device shares its rings with one other process. Both ends of such a port need
 * the same number of rings, so that number must not depend on a node's shards by default.
 */
static bool shares_rings(const char *device)
{
	static const char *const drivers[] = {"net_memif", "net_vhost", "net_virtio_user"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(drivers); i++)
		if (strncmp(device, drivers[i], strlen(drivers[i])) == 0)
			return true;
	return false;
}

/* Selects a link for each shard. With several shards, each member of an LACP bond gets a link. */
static void resolve_per_peer(struct resolver *r)
{
	struct rp_conf *conf = r->conf;
	struct rp_conf_endpoint peers[RP_PEERS_MAX];
	unsigned shards = r->plan->over_tcp ? RP_MAX(r->plan->shards_count, 1u) : 1, links = shards;
	unsigned peer_count = RP_MAX(rp_conf_peers(conf, peers, RP_PEERS_MAX), 1u);
	bool single = false;

	for (const struct rp_conf_port *p = conf->ports; p < conf->ports + conf->ports_count; p++) {
		single |= shares_rings(p->device);
		while (shards > 1 && p->bond_mode == RP_CONF_BOND_LACP && links < p->members.count)
			links += shards;
	}
	conf->links.per_peer = single ? 1 : RP_MAX(RP_MIN(links, RP_PEERS_MAX / peer_count), 1u);
	mark_resolved(r, "links", "per_peer");
}

int rp_conf_resolve(struct rp_conf *conf, const struct rp_conf_host *host, rp_conf_need_fn *need_fn,
	struct rp_conf_plan *plan, struct rp_conf_report *report_out)
{
	struct resolver r = {conf, host, plan, report_out, false};
	struct rp_conf_need need = {0};

	_Static_assert(RP_ARRAY_SIZE(conf->ports) == RP_CONF_PORTS_MAX, "the limit of options.def");
	memset(plan, 0, sizeof(*plan));
	memcpy(plan->nics, host->nics, sizeof(plan->nics));
	plan->nics_count = host->nics_count;
	plan->per_peer_auto = conf->links.per_peer == RP_CONF_AUTO_U32;
	resolve_cpus(&r);
	resolve_ports(&r);
	if (plan->per_peer_auto)
		resolve_per_peer(&r);
	if (conf->limits.handshakes < conf->links.per_peer)
		report(&r, RP_CONF_WARNING, "limits.handshakes",
			"%u is too few for the %u links to each peer, so the node allows %u; raise the option",
			conf->limits.handshakes, conf->links.per_peer, conf->links.per_peer);
	if (plan->shards_count > 0)
		need_fn(conf, plan->shards_count, &need);
	resolve_memory(&r, &need);
	resolve_hugepages(&r);
	resolve_budgets(&r);
	return r.failed ? -EINVAL : 0;
}

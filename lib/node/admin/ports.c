/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Ports: describes each DPDK port with its settings, its traffic and its drops. A timer
 * samples the ports' counters, so that a single call can report rates.
 */

#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/alloc.h>
#include <node/admin/address_text.h>
#include <node/admin/admin_priv.h>

#define SAMPLE_INTERVAL_NS (2 * RP_NS_PER_S)

/* The counters of a port, with the sums over its queues. */
struct port_totals {
#define RP_PORT_QUEUE_COUNTER(name, text) uint64_t name;
#define RP_PORT_COUNTER(name, text) uint64_t name;
#include <net/port/port_counters.def>
};

struct port_sample {
	uint64_t at_ns;
	struct port_totals ports[RP_DATAPATH_PORTS_MAX];
};

struct admin_ports {
	struct rp_loop_timer timer;
	/* The rates count from the older sample, so they cover at least one interval. */
	struct port_sample older, newer;
};

static struct port_totals port_totals_read(struct rp_port *port)
{
	const struct rp_port_counters *counters = rp_port_counters(port);
	struct port_totals sum = {0};

	for (uint16_t i = 0; rp_port_queue(port, i); i++) {
		const struct rp_port_queue_counters *queue =
			rp_port_queue_counters(rp_port_queue(port, i));

#define RP_PORT_QUEUE_COUNTER(name, text) \
	sum.name += atomic_load_explicit(&queue->name, memory_order_relaxed);
#include <net/port/port_counters.def>
	}
#define RP_PORT_COUNTER(name, text) \
	sum.name = atomic_load_explicit(&counters->name, memory_order_relaxed);
#include <net/port/port_counters.def>
	return sum;
}

static void ports_sample(void *ctx)
{
	struct rp_admin *admin = ctx;
	struct admin_ports *p = admin->ports;

	p->older = p->newer;
	p->newer.at_ns = rp_loop_clock_ns();
	for (uint32_t i = 0; i < admin->config.port_count; i++)
		p->newer.ports[i] = port_totals_read(admin->config.ports[i]);
	rp_loop_timer_in(admin->loop, &p->timer, SAMPLE_INTERVAL_NS);
}

static char *port_state(const struct rp_port_info *info)
{
	if (!info->link_up)
		return "down";
	if (info->is_refusing)
		return "refusing frames";
	return info->members_up < info->members ? "degraded" : "up";
}

/* The entry of one port in the response, with everything that the entry points to. */
struct port_item {
	Ringpost__V1__PortView view;
	struct rp_port_info info;
	Ringpost__V1__PortTraffic rx, tx;
	char mac[ADMIN_MAC_TEXT_BYTES];
	char addresses[RP_NET_ADDRESSES_MAX + 1][ADMIN_ADDRESS_TEXT_BYTES];
	char *address_list[RP_NET_ADDRESSES_MAX + 1];
	char *offloads[32];
	Ringpost__V1__Tally drops[sizeof(struct port_totals) / sizeof(uint64_t)];
	Ringpost__V1__Tally *drop_list[sizeof(struct port_totals) / sizeof(uint64_t)];
};

/* Every shard that has a TCP stack lists the same addresses, so the first such shard suffices. */
static void port_addresses_fill(const struct rp_admin *admin, struct port_item *x)
{
	x->view.addresses = x->address_list;
	for (uint32_t s = 0; s < admin->config.self.shards && x->view.n_addresses == 0; s++) {
		const struct rp_datapath_snapshot *snap = &admin->snapshots->shards[s];

		for (uint32_t i = 0; i < snap->address_count; i++) {
			if (snap->addresses[i].port != x->view.port)
				continue;
			admin_address_format(
				&snap->addresses[i].info, x->addresses[x->view.n_addresses]);
			x->address_list[x->view.n_addresses] = x->addresses[x->view.n_addresses];
			x->view.n_addresses++;
		}
	}
}

static void port_offloads_fill(struct port_item *x)
{
	uint32_t flags = rp_port_device_flags(&x->info);

	x->view.offloads = x->offloads;
#define X(name, flag)       \
	if (flags & (flag)) \
		x->offloads[x->view.n_offloads++] = (name);
#include <net/port/offloads.def>
#undef X
}

static void port_drop_add(struct port_item *x, char *counter, uint64_t count)
{
	Ringpost__V1__Tally *tally = &x->drops[x->view.n_drops];

	if (count == 0)
		return;
	ringpost__v1__tally__init(tally);
	tally->name = counter;
	tally->count = count;
	x->drop_list[x->view.n_drops++] = tally;
}

static void port_drops_fill(struct port_item *x, const struct port_totals *now)
{
	x->view.drops = x->drop_list;
	port_drop_add(x, "nic_rx_missed", now->nic_rx_missed);
	port_drop_add(x, "nic_rx_no_buffer", now->nic_rx_no_buffer);
	port_drop_add(x, "nic_rx_errors", now->nic_rx_errors);
	port_drop_add(x, "nic_tx_errors", now->nic_tx_errors);
#define RP_PORT_QUEUE_COUNTER(name, text) \
	if (strstr(#name, "_drops"))      \
		port_drop_add(x, #name, now->name);
#include <net/port/port_counters.def>
}

static void port_traffic_fill(struct port_item *x, const struct port_totals *now,
	const struct port_totals *then, double seconds)
{
	ringpost__v1__port_traffic__init(&x->rx);
	x->rx.packets = now->rx_packets;
	x->rx.bytes = now->rx_bytes;
	x->rx.packets_per_s = (uint64_t)((double)(now->rx_packets - then->rx_packets) / seconds);
	x->rx.bits_per_s = (uint64_t)((double)(now->rx_bytes - then->rx_bytes) * 8 / seconds);
	ringpost__v1__port_traffic__init(&x->tx);
	x->tx.packets = now->tx_packets;
	x->tx.bytes = now->tx_bytes;
	x->tx.packets_per_s = (uint64_t)((double)(now->tx_packets - then->tx_packets) / seconds);
	x->tx.bits_per_s = (uint64_t)((double)(now->tx_bytes - then->tx_bytes) * 8 / seconds);
	x->view.rx = &x->rx;
	x->view.tx = &x->tx;
}

static void port_fill(const struct rp_admin *admin, struct port_item *x, uint32_t index)
{
	const struct rp_conf_port *conf = &admin->conf->ports[index];
	const struct port_sample *older = &admin->ports->older;
	const struct port_totals now = port_totals_read(admin->config.ports[index]);
	uint64_t elapsed_ns = RP_MAX(rp_loop_clock_ns() - older->at_ns, (uint64_t)1);

	rp_port_info(admin->config.ports[index], &x->info);
	admin_mac_format(x->info.mac, x->mac);
	ringpost__v1__port_view__init(&x->view);
	x->view.port = index;
	x->view.device = x->info.device;
	x->view.driver = x->info.driver;
	x->view.state = port_state(&x->info);
	x->view.speed_mbps = x->info.speed_mbps;
	x->view.mtu = x->info.mtu;
	x->view.mac = x->mac;
	x->view.gateways = (char **)conf->gateway.items;
	x->view.n_gateways = conf->gateway.count;
	x->view.queues = x->info.queues;
	x->view.rx_descriptors = x->info.rx_descriptors;
	x->view.tx_descriptors = x->info.tx_descriptors;
	port_addresses_fill(admin, x);
	port_offloads_fill(x);
	port_drops_fill(x, &now);
	port_traffic_fill(x, &now, &older->ports[index], (double)elapsed_ns / RP_NS_PER_S);
}

static void ports_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__PortsReply r = RINGPOST__V1__PORTS_REPLY__INIT;
	struct port_item *items = rp_zalloc((admin->config.port_count + 1) * sizeof(*items));
	Ringpost__V1__PortView *list[RP_DATAPATH_PORTS_MAX];

	for (uint32_t i = 0; i < admin->config.port_count; i++) {
		port_fill(admin, &items[i], i);
		list[i] = &items[i].view;
	}
	r.node = admin->config.self.node;
	r.ports = list;
	r.n_ports = admin->config.port_count;
	admin_reply(a->call, &r.base);
	free(items);
}

static void on_ports(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_defer(ctx, call, NULL, ports_reply);
}

int admin_ports_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Ports", {.on_message = on_ports, .on_cancel = admin_on_cancel}},
	};

	if (admin->config.port_count > 0) {
		admin->ports = rp_zalloc(sizeof(*admin->ports));
		rp_loop_timer_setup(&admin->ports->timer, ports_sample, admin);
		ports_sample(admin);
		admin->ports->older = admin->ports->newer;
	}
	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

void admin_ports_fini(struct rp_admin *admin)
{
	if (admin->ports)
		rp_loop_timer_cancel(&admin->ports->timer);
	free(admin->ports);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* The shell's `show` and `clear` commands. See shell_show.h. */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "generator.h"
#include "result.h"
#include "shell_show.h"

/** Each port's counters at the last `clear`, and at the last `show port stats`. */
static struct {
	struct perf_queue_counters cleared, shown;
	uint64_t shown_ns;
} history[PERF_PORTS_MAX];

/* Reads the counters of a port, relative to the last `clear`. */
static struct perf_queue_counters counters_of(const struct perf_host *host, unsigned port)
{
	struct perf_queue_counters c = perf_ports_counters(&host->ports, port);

#define RP_PORT_QUEUE_COUNTER(name, text) c.name -= history[port].cleared.name;
#include <net/port/port_counters.def>
	return c;
}

void shell_show_begin(void)
{
	for (unsigned i = 0; i < PERF_PORTS_MAX; i++)
		history[i].shown_ns = perf_now_ns();
}

void shell_show_info(const struct perf_host *host, unsigned port)
{
	char mac[PERF_MAC_TEXT_SIZE];
	struct rp_port_info p;

	rp_port_info(host->ports.port[port], &p);
	printf("\n********************* Infos for port %-2u *********************\n"
	       "MAC address: %s\nDevice name: %s\nDriver name: %s\nLink status: %s\n"
	       "Link speed: %u Mbps\nMTU: %u\n"
	       "Current number of RX queues: %u\nCurrent number of TX queues: %u\n"
	       "RX descriptors: %u, TX descriptors: %u\nSocket: %d\n"
	       "Driver configuration: %s\n",
		port, perf_mac_text(p.mac, mac), p.device,
		perf_ports_driver_name(&host->ports, port), p.link_up ? "up" : "down", p.speed_mbps,
		p.mtu, p.queues, p.queues, p.rx_descriptors, p.tx_descriptors, p.socket,
		p.driver_config);
}

void shell_show_summary_heading(const struct perf_host *host)
{
	printf("Number of available ports: %u\n%-4s %-17s %-16s %-16s %-6s %s\n", host->ports.count,
		"Port", "MAC Address", "Name", "Driver", "Status", "Link");
}

void shell_show_summary(const struct perf_host *host, unsigned port)
{
	char mac[PERF_MAC_TEXT_SIZE];
	struct rp_port_info p;

	rp_port_info(host->ports.port[port], &p);
	printf("%-4u %s %-16s %-16s %-6s %u Mbps\n", port, perf_mac_text(p.mac, mac), p.device,
		perf_ports_driver_name(&host->ports, port), p.link_up ? "up" : "down",
		p.speed_mbps);
}

void shell_show_stats(const struct perf_host *host, unsigned port)
{
	struct perf_queue_counters c = counters_of(host, port), *shown = &history[port].shown;
	uint64_t now_ns = perf_now_ns();
	double per_s = 1e9 / (double)(now_ns - history[port].shown_ns);
	const struct perf_device_stats device = perf_ports_device_stats(&host->ports, port);

	printf("\n  ######################## NIC statistics for port %-2u ########################\n",
		port);
	printf("  RX-packets: %-10" PRIu64 " RX-missed: %-10" PRIu64 " RX-bytes:  %" PRIu64 "\n",
		c.rx_packets, device.rx_missed, c.rx_bytes);
	printf("  RX-errors: %" PRIu64 "\n  RX-nombuf:  %" PRIu64 "\n", device.rx_errors,
		device.rx_no_mbuf);
	printf("  TX-packets: %-10" PRIu64 " TX-errors: %-10" PRIu64 " TX-bytes:  %" PRIu64 "\n",
		c.tx_packets,
		c.tx_full_drops + c.tx_down_drops + c.tx_nomem_drops + c.tx_size_drops +
			c.tx_refused_drops + c.tx_stuck_drops,
		c.tx_bytes);
	printf("\n  Throughput (since last show)\n");
	printf("  Rx-pps: %12.0f          Rx-bps: %12.0f\n",
		(double)(c.rx_packets - shown->rx_packets) * per_s,
		(double)(c.rx_bytes - shown->rx_bytes) * 8 * per_s);
	printf("  Tx-pps: %12.0f          Tx-bps: %12.0f\n",
		(double)(c.tx_packets - shown->tx_packets) * per_s,
		(double)(c.tx_bytes - shown->tx_bytes) * 8 * per_s);
	printf("  ############################################################################\n");
	*shown = c;
	history[port].shown_ns = now_ns;
}

void shell_show_xstats(const struct perf_host *host, unsigned port)
{
	struct perf_queue_counters c = counters_of(host, port);

	printf("###### NIC extended statistics for port %-2u\n", port);
	perf_ports_print_xstats(&host->ports, port);
#define RP_PORT_QUEUE_COUNTER(name, text) printf("ringpost_" #name ": %" PRIu64 "\n", c.name);
#include <net/port/port_counters.def>
}

void shell_clear_stats(const struct perf_host *host, unsigned port)
{
	memset(&history[port], 0, sizeof(history[port]));
	history[port].cleared = counters_of(host, port);
	history[port].shown_ns = perf_now_ns();
	perf_ports_reset_device_stats(&host->ports, port);
	printf("\n  NIC statistics for port %u cleared\n", port);
}

void shell_show_forward(const struct perf_run *run, const struct perf_forward *cleared)
{
	/* Work on a copy, because the lcore keeps counting. */
	static struct perf_run r;

	memcpy((void *)&r, (const void *)run, sizeof(r));
	if (r.mode->generates && !atomic_load(&r.ended))
		perf_generator_collect(&r);
	if (!atomic_load(&r.ended))
		perf_pace_end(&r.pace, perf_now_ns());
	for (unsigned i = 0; i < PERF_STREAMS_MAX; i++) {
		struct perf_forward *f = &r.streams[i].forward;

		f->rx_packets -= cleared[i].rx_packets;
		f->rx_bytes -= cleared[i].rx_bytes;
		f->tx_packets -= cleared[i].tx_packets;
		f->tx_bytes -= cleared[i].tx_bytes;
		f->tx_dropped -= cleared[i].tx_dropped;
		f->bursts -= cleared[i].bursts;
	}
	perf_result_text(&r);
}

static void show_lcore(const struct perf_host *host, const struct perf_worker *w)
{
	const struct perf_options *o = host->options;
	char mac[PERF_MAC_TEXT_SIZE];

	printf("Logical Core %u", w->index);
	if (o->lcore_cpus[w->index] != RP_EAL_CPU_ANY)
		printf(" on CPU %u", o->lcore_cpus[w->index]);
	putchar('\n');
	for (unsigned i = w->first_stream; o->mode->frames && i < w->end_stream; i++) {
		const struct perf_stream *s = &host->ports.streams[i];

		printf("  RX P=%u/Q=%u -> TX P=%u/Q=%u peer=%s\n", s->rx_port, s->queue, s->tx_port,
			s->queue, perf_mac_text(o->eth_peers[s->tx_port], mac));
	}
}

static unsigned forwarding_ports(const struct perf_host *host)
{
	return host->ports.stream_count / host->options->rx_queues;
}

void shell_show_config_fwd(const struct perf_host *host)
{
	const struct perf_options *o = host->options;

	printf("%s packet forwarding - ports=%u - cores=%u - streams=%u\n", o->mode->name,
		forwarding_ports(host), o->lcores, host->ports.stream_count);
	for (unsigned i = 0; i < o->lcores; i++)
		show_lcore(host, i == 0 ? &host->worker : &host->further[i - 1]);
	if (o->mode->generates)
		printf("  rate %.0f, flows %u, frame %u bytes\n", o->rate, o->flows,
			perf_frame_bytes(o));
	if (o->mode->needs == PERF_NEEDS_FRAMES)
		return;
	printf("  role %s, size %u, rate %.0f, window %u, connections %u, seconds %.2f\n",
		o->server ? "server" : "client", o->size, o->rate, o->window, o->connections,
		(double)o->run_ns / 1e9);
	if (o->has_peer)
		printf("  peer %u.%u.%u.%u port %u\n", o->peer[0], o->peer[1], o->peer[2],
			o->peer[3], o->tcp_port);
}

void shell_show_config_rxtx(const struct perf_host *host)
{
	const struct perf_options *o = host->options;

	printf("  %s packet forwarding packets/burst=%u\n  nb forwarding cores=%u - nb forwarding ports=%u\n",
		o->mode->name, o->burst, o->lcores, forwarding_ports(host));
	for (unsigned i = 0; i < host->ports.count; i++) {
		struct rp_port_info p;

		rp_port_info(host->ports.port[i], &p);
		printf("  port %u: RX queue number: %u Tx queue number: %u\n    RX desc=%u - TX desc=%u\n",
			i, p.queues, p.queues, p.rx_descriptors, p.tx_descriptors);
	}
}

void shell_show_config_txpkts(const struct perf_host *host)
{
	const struct perf_options *o = host->options;

	printf("Number of segments: %u\nSegment sizes: ", o->segment_count);
	for (unsigned i = 0; i < o->segment_count; i++)
		printf("%u%c", o->segment_bytes[i], i + 1 < o->segment_count ? ',' : '\n');
}

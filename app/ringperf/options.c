/* SPDX-License-Identifier: Apache-2.0 */

/* The table of ringperf's options, and the parsers of their values. See options.h. */

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_byteorder.h>

#include <base/util/assert.h>
#include <base/util/size.h>

#include "mode.h"

/** The default destination of a port's generated frames, as in testpmd. */
#define ETH_PEER(port)                 \
	{                              \
		0x02, 0, 0, 0, 0, port \
	}
#define IPV4(a, b, c, d) RTE_BE32(a##u << 24 | b << 16 | c << 8 | d)
#define UDP_DISCARD 9
#define FLEET_QUEUE_BYTES_MAX 200
#define LINE_RATE_QUEUE_BYTES_MAX 160

const struct perf_options perf_defaults = {
	.size = 64,
	.connections = 1,
	.requesters = 256,
	.warmup_ns = 200 * RP_NS_PER_MS,
	.run_ns = RP_NS_PER_S,
	.cool_ns = 100 * RP_NS_PER_MS,
	.connect_ns = 10 * RP_NS_PER_S,
	.search_steps = 8,
	.keys = 10000,
	.watchers = 100,
	.chunks = 1,
	.queue = "ringperf-messages",
	.queues = 1,
	.prefix_length = 24,
	.tcp_port = 7117,
	.spin_ns = 50 * RP_NS_PER_US,
	.cpu = RP_EAL_CPU_ANY,
	.lcores = 1,
	.mtu = 1500,
	.rx_queues = 1,
	.tx_queues = 1,
	.burst = 32,
	.segment_bytes = {64},
	.segment_count = 1,
	.eth_peers = {ETH_PEER(0), ETH_PEER(1), ETH_PEER(2), ETH_PEER(3), ETH_PEER(4), ETH_PEER(5),
		ETH_PEER(6), ETH_PEER(7)},
	/* RFC 2544, appendix C.2.2, reserves 198.18.0.0/15 for benchmarks. */
	.tx_ip = {IPV4(198, 18, 0, 1), IPV4(198, 19, 0, 1)},
	.tx_udp = {UDP_DISCARD, UDP_DISCARD},
	.flows = 256,
	.loss_timeout_ns = 2 * RP_NS_PER_S,
};

/* ---- Parsers ---- */

static void *field_of(const struct perf_option *option, struct perf_options *o)
{
	return (char *)o + option->offset;
}

/* Stores an integer, a boolean or an enum. */
static bool store(const struct perf_option *option, struct perf_options *o, uint64_t value)
{
	void *field = field_of(option, o);

	if (option->size == 1)
		*(bool *)field = value != 0;
	else if (option->size == 2)
		*(uint16_t *)field = (uint16_t)value;
	else if (option->size == 4)
		*(uint32_t *)field = (uint32_t)value;
	else
		*(uint64_t *)field = value;
	return true;
}

static bool read_number(const char *text, double min, double max, double *value)
{
	char *end;

	*value = strtod(text, &end);
	return *text >= '0' && *text <= '9' && *end == '\0' && *value >= min && *value <= max;
}

static bool parse_flag(const struct perf_option *option, const char *text, struct perf_options *o)
{
	return store(option, o, true);
}

static bool parse_text(const struct perf_option *option, const char *text, struct perf_options *o)
{
	*(const char **)field_of(option, o) = text;
	return true;
}

/* Parses an integer, or a duration, which may have a fraction. */
static bool parse_number(const struct perf_option *option, const char *text, struct perf_options *o)
{
	double value;

	if (!read_number(text, option->min, option->max, &value) ||
		(option->unit == 1 && value != (double)(uint64_t)value))
		return false;
	o->run_set |= field_of(option, o) == &o->run_ns;
	return store(option, o, (uint64_t)(value * (double)option->unit));
}

/* Parses a number of bytes, which may have a unit, as in 64k. */
static bool parse_size(const struct perf_option *option, const char *text, struct perf_options *o)
{
	uint64_t bytes;

	if (!rp_size_parse(text, &bytes) || (double)bytes < option->min ||
		(double)bytes > option->max)
		return false;
	return store(option, o, bytes);
}

static bool parse_real(const struct perf_option *option, const char *text, struct perf_options *o)
{
	double value;

	if (!read_number(text, option->min, option->max, &value))
		return false;
	*(double *)field_of(option, o) = value;
	return true;
}

/* Parses a number that may have a decimal prefix, as in 10k or 1.5M. */
static bool parse_rate(const struct perf_option *option, const char *text, struct perf_options *o)
{
	static const char prefixes[] = "kKmMgG";
	int digits = (int)strcspn(text, prefixes);
	char number[64];

	if (text[digits] == '\0')
		return parse_real(option, text, o);
	return snprintf(number, sizeof(number), "%.*se%d", digits, text,
		       3 + (int)(strchr(prefixes, text[digits]) - prefixes) / 2 * 3) <
		       (int)sizeof(number) &&
	       text[digits + 1] == '\0' && parse_real(option, number, o);
}

/* Stores the position of the word among the choices of option->argument. */
static bool parse_choice(const struct perf_option *option, const char *text, struct perf_options *o)
{
	const char *choice = option->argument;

	for (unsigned i = 0; *choice; i++) {
		size_t length = strcspn(choice, "|");

		if (strlen(text) == length && memcmp(text, choice, length) == 0)
			return store(option, o, i);
		choice += length + (choice[length] == '|');
	}
	return false;
}

static bool parse_device(const struct perf_option *option, const char *text, struct perf_options *o)
{
	if (o->device_count == PERF_PORTS_MAX)
		return false;
	o->devices[o->device_count++] = text;
	return true;
}

static bool parse_address(
	const struct perf_option *option, const char *text, struct perf_options *o)
{
	if (inet_pton(AF_INET, text, field_of(option, o)) != 1)
		return false;
	o->has_peer |= field_of(option, o) == o->peer;
	o->has_worker_peer |= field_of(option, o) == o->worker_peer;
	return true;
}

static bool parse_network(
	const struct perf_option *option, const char *text, struct perf_options *o)
{
	int length = (int)strcspn(text, "/");
	char address[INET_ADDRSTRLEN + 1];
	double bits = o->prefix_length;

	snprintf(address, sizeof(address), "%.*s", length, text);
	if ((text[length] && !read_number(text + length + 1, 1, 32, &bits)) ||
		!parse_address(option, address, o))
		return false;
	o->prefix_length = (uint8_t)bits;
	o->has_addr = true;
	return true;
}

static bool parse_segments(
	const struct perf_option *option, const char *text, struct perf_options *o)
{
	uint16_t lengths[PERF_SEGMENTS_MAX];
	char copy[256], *rest = copy, *word;
	unsigned count = 0;
	double bytes;

	snprintf(copy, sizeof(copy), "%s", text);
	while ((word = strsep(&rest, ",")) != NULL) {
		if (count == PERF_SEGMENTS_MAX ||
			!read_number(word, option->min, option->max, &bytes))
			return false;
		lengths[count++] = (uint16_t)bytes;
	}
	memcpy(o->segment_bytes, lengths, count * sizeof(lengths[0]));
	o->segment_count = count;
	return true;
}

/* The loads must rise, because a sweep ends at the first load that saturates the system. */
static bool parse_loads(const struct perf_option *option, const char *text, struct perf_options *o)
{
	double percents[PERF_LOADS_MAX];
	char copy[256], *rest = copy;
	unsigned count = 0;

	if (strlen(text) >= sizeof(copy))
		return false;
	strcpy(copy, text);
	for (; rest; count++) {
		const char *word = strsep(&rest, ",");

		if (count == PERF_LOADS_MAX)
			return false;
		if (!read_number(word, option->min, option->max, &percents[count]))
			return false;
		if (count > 0 && percents[count] <= percents[count - 1])
			return false;
	}
	memcpy(o->load_percents, percents, count * sizeof(percents[0]));
	o->load_count = count;
	return true;
}

static bool parse_port_mask(
	const struct perf_option *option, const char *text, struct perf_options *o)
{
	char *end;
	unsigned long mask = strtoul(text, &end, 16);

	if (*end != '\0' || mask == 0 || mask > UINT32_MAX)
		return false;
	o->port_mask = (uint32_t)mask;
	return true;
}

static bool parse_eth_peer(
	const struct perf_option *option, const char *text, struct perf_options *o)
{
	unsigned port = (unsigned)(text[0] - '0');
	uint8_t mac[6];

	if (port >= PERF_PORTS_MAX || text[1] != ',' || !perf_mac_parse(text + 2, mac))
		return false;
	memcpy(o->eth_peers[port], mac, sizeof(mac));
	o->eth_peer_mask |= 1u << port;
	return true;
}

static bool parse_tx_ip(const struct perf_option *option, const char *text, struct perf_options *o)
{
	char copy[256], *destination = copy;
	uint32_t addresses[2];

	snprintf(copy, sizeof(copy), "%s", text);
	if (inet_pton(AF_INET, strsep(&destination, ","), &addresses[0]) != 1 || !destination ||
		inet_pton(AF_INET, destination, &addresses[1]) != 1)
		return false;
	memcpy(o->tx_ip, addresses, sizeof(addresses));
	return true;
}

/* As in testpmd, a single number is both the source and the destination port. */
static bool parse_tx_udp(const struct perf_option *option, const char *text, struct perf_options *o)
{
	char copy[256], *rest = copy;
	double source, destination;

	snprintf(copy, sizeof(copy), "%s", text);
	if (!read_number(strsep(&rest, ","), option->min, option->max, &source) ||
		!read_number(rest ? rest : copy, option->min, option->max, &destination))
		return false;
	o->tx_udp[0] = (uint16_t)source;
	o->tx_udp[1] = (uint16_t)destination;
	return true;
}

static bool parse_impair(const struct perf_option *option, const char *text, struct perf_options *o)
{
	struct rp_impair_spec spec;
	char error[128];

	if (rp_impair_parse(text, &spec, error, sizeof(error)) != 0)
		return false;
	o->impair = spec;
	return true;
}

/* ---- The table ---- */

/* Groups of modes. */
#define SENDS " deliver publish rr job "
#define QUEUES SENDS " consume "
#define LIBRARY QUEUES " redeliver "
#define FORWARDS " io macswap txonly rxonly "
#define FRAMES FORWARDS " udp "
#define GENERATED FRAMES " " PERF_GENERATED " "
#define TCP " tcp-stream tcp-rr tcp-crr "
#define NATS " jetstream nats fleet "
#define CALLS " etcd-put etcd-range etcd-watch grpc "
#define SHELL " " PERF_SHELL " "
#define STACK TCP NATS
#define DPDK FRAMES STACK
#define LINE " line-rate "
#define PORT_ONLY " " PERF_PORT_ONLY " "
#define TIMED " tcp-rr tcp-crr " SENDS NATS CALLS
#define LATENCY TIMED LIBRARY " udp "
#define PACED TIMED " tcp-stream "
#define ALL LIBRARY FRAMES PACED LINE

#define FIELD(field) offsetof(struct perf_options, field), sizeof(perf_defaults.field)
#define FLAG(field) parse_flag, FIELD(field)
#define TEXT(field) parse_text, FIELD(field)
#define CHOICE(field) parse_choice, FIELD(field)
#define NUMBER(field, min, max) parse_number, FIELD(field), min, max, 1
#define SIZE(field) parse_size, FIELD(field), PERF_MESSAGE_MIN, PERF_MESSAGE_MAX
#define TIME(field, min, max, unit) parse_number, FIELD(field), min, max, unit

/* clang-format off */
/* The order of the options decides their groups in help.c. */
static const struct perf_option table[] = {
	{"serve", NULL, TCP LINE " rr job grpc ", "Be the mode's other end, until a signal arrives", FLAG(server)},
	{"peer", "ADDRESS", STACK CALLS, "IPv4 address of the other process or of the server", parse_address, FIELD(peer)},
	{"port", "NUMBER", STACK CALLS, "TCP port (default 7117)", NUMBER(tcp_port, 1, 65535)},
	{"socket", "PATH", LIBRARY LINE, "The node's shm.socket (default $RINGPOST_SOCKET)", TEXT(socket)},
	{"consumer-socket", "PATH", " deliver " LINE, "Consume through the node with this shm.socket", TEXT(consumer_socket)},
	{"endpoint", "unix:PATH|HOST:PORT", LIBRARY LINE, "Ask the node with this admin_socket or address for its shards' work", TEXT(endpoint)},
	{"user", "NAME", LIBRARY LINE NATS, "Log in, with the password in $RINGPOST_PASSWORD", TEXT(user)},
	{"cacert", "FILE", NATS, "Use TLS, and verify the server's certificate with this CA", TEXT(cacert)},
	{"server-name", "NAME", NATS, "Name that the certificate must have (default: the server's address)", TEXT(server_name)},
	{"protocol", "session|request|core", " fleet ", "Act as SDKs (default), as stock clients, or as a core NATS queue group", CHOICE(protocol)},
	{"node-config", "FILE", QUEUES, "Embed a node with this configuration, and run on its shard", TEXT(node_config)},
	{"queue", "NAME", LIBRARY LINE " fleet ", "Name of the queue (default ringperf-messages)", TEXT(queue)},
	{"queues", "NUMBER", " deliver publish consume job fleet " LINE, "Number of queues, with names that cover the shards (default 1)", NUMBER(queues, 1, PERF_QUEUES_MAX)},
	{"durability", "memory|replicated|disk", LINE, "Durability of the queues (default memory)", CHOICE(durability)},
	{"copies", "NUMBER", LINE, "Copies of each durable queue (default: the cluster's)", NUMBER(copies, 1, 5)},
	{"count", "NUMBER", " deliver publish rr redeliver job fleet udp ", "Stop after this many operations, and measure all of them", NUMBER(count, 1, 1e12)},
	{"connect-s", "NUMBER", ALL, "Timeout for connecting and for the last responses (default 10)", TIME(connect_ns, 1, 3600, RP_NS_PER_S)},
	{"size", "BYTES", PACED LINE, "Message size, such as 100, 64k or 1M (default 64)", SIZE(size)},
	{"response-size", "BYTES", " fleet ", "Size of a job's response (default: that of --size)", SIZE(response_size)},
	{"rate", "NUMBER", PACED " udp txonly ", "Operations or frames per second, such as 10k (default 0: unpaced)", parse_rate, FIELD(rate), 0, 1e9},
	{"window", "NUMBER", SENDS LINE " jetstream nats " CALLS, "Operations in flight on each connection (open loop: up to 16384)", NUMBER(window, 1, PERF_WINDOW_MAX)},
	{"connections", "NUMBER", TCP CALLS, "Number of connections (default 1)", NUMBER(connections, 1, PERF_CONNECTIONS_MAX)},
	{"fill", NULL, " tcp-stream ", "Write every byte before it is sent, as the queue modes do", FLAG(fill)},
	{"sum", NULL, TCP FRAMES, "Read every byte that is sent or received, and report the checksums", FLAG(sum)},
	{"no-read", NULL, " deliver consume rr " LINE, "Let the consumer leave the bytes of its messages unread", FLAG(no_read)},
	{"keys", "NUMBER", " etcd-put etcd-range ", "Number of keys (default 10000)", NUMBER(keys, 1, 10000000)},
	{"watchers", "NUMBER", " etcd-watch ", "Number of watchers (default 100)", NUMBER(watchers, 1, 100000)},
	{"chunks", "NUMBER", " job ", "Response chunks for each job, including the last (default 1)", NUMBER(chunks, 1, UINT16_MAX)},
	{"interleave", NULL, " job ", "Make the worker turn to its next job after each chunk", FLAG(interleave)},
	{"requesters", "NUMBER", " fleet ", "Requesters with one job each (default 256, and as many workers)", NUMBER(requesters, 1, PERF_WORKERS_MAX)},
	{"workers", "NUMBER", " job fleet ", "Simulated workers, each of which runs one job at a time", NUMBER(workload.workers, 1, PERF_WORKERS_MAX)},
	{"service-us", "NUMBER", " job fleet ", "Mean time for which a simulated worker runs a job", TIME(workload.service_ns, 1, PERF_SERVICE_US_MAX, RP_NS_PER_US)},
	{"distribution", "exponential|fixed|bimodal", " job fleet ", "Distribution of the service times (default exponential)", CHOICE(workload.distribution)},
	{"load", "PERCENT[,HIGHER]", " job fleet ", "Sweep over these loads of the simulated workers", parse_loads, 0, 0, 0.1, 99},
	{"near", "CPU", " cache-line ", "Measure the distance to this CPU", NUMBER(near_cpu, 0, CPU_SETSIZE - 1)},
	{"txpkts", "BYTES[,BYTES]", GENERATED, "Segment lengths of a generated frame, without the FCS (default 64)", parse_segments, 0, 0, 1, PERF_FRAME_BYTES_MAX},
	{"eth-peer", "PORT,MAC", GENERATED, "Destination of a port's generated frames (default 02:00:00:00:00:PORT)", parse_eth_peer},
	{"tx-ip", "SRC,DST", GENERATED, "IPv4 addresses of the first flow (default 198.18.0.1,198.19.0.1)", parse_tx_ip},
	{"tx-udp", "SRC[,DST]", GENERATED, "UDP ports of the flows (default 9)", parse_tx_udp, 0, 0, 0, 65535},
	{"flows", "NUMBER", GENERATED, "Flows on each port, with consecutive source addresses (default 256)", NUMBER(flows, 1, PERF_FLOWS_MAX)},
	{"loss-timeout-ms", "NUMBER", " udp ", "Time to wait for the last frames (default 2000)", TIME(loss_timeout_ns, 1, 600000, RP_NS_PER_MS)},
	{"tx-first", NULL, FORWARDS, "Start by sending one burst on each queue", FLAG(tx_first)},
	{"seconds", "NUMBER", ALL, "Measured time, such as 0.25 (default 1)", TIME(run_ns, 0.01, 3600, RP_NS_PER_S)},
	{"warmup-ms", "NUMBER", " udp " LIBRARY LINE PACED, "Unmeasured time before the measurement (default 200)", TIME(warmup_ns, 0, 60000, RP_NS_PER_MS)},
	{"cool-ms", "NUMBER", " udp " LIBRARY PACED, "Unmeasured time after the measurement (default 100)", TIME(cool_ns, 0, 60000, RP_NS_PER_MS)},
	{"search", "NUMBER", TIMED " udp ", "Find the highest rate without loss, up to NUMBER", parse_rate, FIELD(search), 1, 1e9},
	{"search-steps", "NUMBER", TIMED " udp ", "Maximum number of runs in a search (default 8)", NUMBER(search_steps, 1, 64)},
	{"loss-tolerance", "PERCENT", TIMED " udp ", "Loss with which --search or --rate still passes (default 0)", parse_real, FIELD(loss_percent), 0, 99},
	{"device", "TEXT", DPDK, "DPDK device, such as net_memif0,role=server,socket=/run/x", parse_device},
	{"ipv4", "ADDRESS[/LENGTH]", STACK " grpc ", "Local address and prefix length", parse_network, FIELD(addr)},
	{"gateway", "ADDRESS", STACK, "Default gateway of the DPDK port", parse_address, FIELD(gateway)},
	{"cpu", "NUMBER", DPDK " cache-line ", "CPU of the first lcore (default 1 to send, 0 to answer; adaptive: any)", NUMBER(cpu, 0, CPU_SETSIZE - 1)},
	{"idle", "poll|adaptive", QUEUES LINE DPDK, "Whether to poll or to sleep while idle (default poll)", CHOICE(adaptive)},
	{"vlan", "ID", DPDK PORT_ONLY, "VLAN that the ports accept, and the tag of new frames", NUMBER(vlan, 1, 4094)},
	{"mtu", "BYTES", DPDK, "MTU of the DPDK port (default 1500)", NUMBER(mtu, 576, 9000)},
	{"portmask", "HEX", FRAMES PORT_ONLY, "Bit mask of the ports that forward (default all)", parse_port_mask},
	{"rxq", "NUMBER", DPDK PORT_ONLY, "Receive queues of each port (default 1)", NUMBER(rx_queues, 1, PERF_PORT_QUEUES_MAX)},
	{"txq", "NUMBER", DPDK PORT_ONLY, "Transmit queues of each port; must equal --rxq (default 1)", NUMBER(tx_queues, 1, PERF_PORT_QUEUES_MAX)},
	{"rxd", "NUMBER", DPDK PORT_ONLY, "Descriptors of each receive queue (default: the driver file's)", NUMBER(rx_descriptors, 32, 16384)},
	{"txd", "NUMBER", DPDK PORT_ONLY, "Descriptors of each transmit queue (default: the driver file's)", NUMBER(tx_descriptors, 32, 16384)},
	{"nb-cores", "NUMBER", DPDK PORT_ONLY, "Lcores that share the queues (default 1)", NUMBER(lcores, 1, PERF_LCORES_MAX)},
	{"impair", "FAULT=NUMBER,...", DPDK PORT_ONLY, "Faults for received frames: drop, dup, reorder, reorder_us, delay_us, jitter_us", parse_impair},
	{"checksum", "auto|hw|sw", STACK, "Compute checksums in hardware or software (default auto)", CHOICE(checksum)},
	{"tso", "auto|on|off", STACK, "TCP segmentation offload; on emulates a missing offload", CHOICE(tso)},
	{"lro", "auto|on|off", STACK, "Whether the device may merge received TCP segments (default auto)", CHOICE(lro)},
	{"burst", "NUMBER", FRAMES TCP NATS, "Maximum frames in a burst (default 32)", NUMBER(burst, 1, RP_PORT_BURST_MAX)},
	{"driver-config", "FILE", DPDK, "Driver settings to use instead of the built-in ones", TEXT(driver_config)},
	{"hugepages", "auto|on|off", DPDK, "Whether to use hugepages (default auto)", CHOICE(hugepages)},
	{"idle-spin-us", "NUMBER", DPDK, "With --idle adaptive, time to poll first (default 50)", TIME(spin_ns, 0, 1000000, RP_NS_PER_US)},
	{"worker-peer", "ADDRESS", " fleet ", "IPv4 address of the workers' server (default: that of --peer)", parse_address, FIELD(worker_peer)},
	{"json", NULL, ALL, "Print the result as JSON", FLAG(json)},
	{"json-file", "FILE", ALL, "Write the result as JSON", TEXT(json_file)},
	{"hgrm", "FILE", LATENCY, "Write the percentiles in HdrHistogram's format", TEXT(hgrm)},
	{"csv", "FILE", LATENCY, "Write the percentiles and the time series as CSV", TEXT(csv)},
	{"verbose", NULL, ALL, "Print debug log messages", FLAG(verbose)},
	{"interactive", NULL, SHELL, "Start the shell, which is the default without a mode (also -i)", FLAG(interactive)},
	{"auto-start", NULL, SHELL, "Start the mode immediately (also -a)", FLAG(auto_start)},
	{"stats-period", "SECONDS", SHELL, "Show the statistics at this interval, and start the mode unless -i is given", NUMBER(stats_period_s, 1, 3600)},
	{"cmdline-file", "FILE", SHELL, "Run the commands in FILE first, and exit on an error", TEXT(cmdline_file)},
	{"keep-going", NULL, SHELL, "Continue after an error in a command file", FLAG(keep_going)},
};
/* clang-format on */

const struct perf_option *perf_option_at(unsigned n)
{
	return n < RP_ARRAY_SIZE(table) ? &table[n] : NULL;
}

bool perf_option_applies(const struct perf_option *option, const char *mode)
{
	char word[32];

	snprintf(word, sizeof(word), " %s ", mode);
	return strstr(option->modes, word) != NULL;
}

const char *perf_option_set(struct perf_options *o, const char *name, const char *text)
{
	static char expected[128];
	const struct perf_option *option = table;

	while (strcmp(option->name, name) != 0) {
		option++;
		RP_ASSERT(option < table + RP_ARRAY_SIZE(table));
	}
	if (option->parse(option, text, o))
		return NULL;
	if (option->max == 0)
		return option->argument;
	snprintf(expected, sizeof(expected), "%s from %.10g to %.10g", option->argument,
		option->min, option->max);
	return expected;
}

const char *perf_protocol_name(enum perf_protocol protocol)
{
	static const char *const names[] = {
		[PERF_PROTOCOL_SESSION] = "session",
		[PERF_PROTOCOL_REQUEST] = "request",
		[PERF_PROTOCOL_CORE] = "core",
	};

	return names[protocol];
}

uint32_t perf_connection_total(const struct perf_options *o)
{
	return o->mode == &perf_mode_fleet ? o->requesters + perf_fleet_workers(o) : o->connections;
}

unsigned perf_stream_total(const struct perf_options *o)
{
	return (o->port_mask ? (unsigned)__builtin_popcount(o->port_mask) : o->device_count) *
	       o->rx_queues;
}

uint32_t perf_frame_bytes(const struct perf_options *o)
{
	uint32_t bytes = 0;

	for (unsigned i = 0; i < o->segment_count; i++)
		bytes += o->segment_bytes[i];
	return bytes;
}

const char *perf_options_check_ports(const struct perf_options *o)
{
	if (o->device_count == 0)
		return NULL;
	if (o->rx_queues != o->tx_queues)
		return "--rxq and --txq must be equal, because ringperf uses queues in pairs";
	if (o->port_mask >> o->device_count != 0)
		return "--portmask names a port that does not exist; the devices are numbered from 0";
	if (o->eth_peer_mask >> o->device_count != 0)
		return "--eth-peer names a port that does not exist; the devices are numbered from 0";
	if (o->lcores > perf_stream_total(o))
		return "--nb-cores exceeds the number of receive queues; lower it, or raise --rxq and --txq";
	if (o->has_addr && (o->rx_queues > 1 || o->lcores > 1 || !perf_port_forwards(o, 0)))
		return "the modes with a transport use port 0 with one queue pair and one lcore, so --rxq, --txq and --nb-cores must be 1, and --portmask must include port 0";
	return NULL;
}

static const char *check_frames(const struct perf_options *o)
{
	uint32_t tag_bytes = o->vlan ? PERF_VLAN_TAG_BYTES : 0;

	if (o->device_count == 0)
		return "a port is required; give --device, or --vdev or -a before --";
	if (perf_frame_bytes(o) > o->mtu + PERF_ETHER_BYTES + tag_bytes)
		return "the segments of txpkts exceed the MTU; shorten them or raise --mtu";
	if (o->segment_bytes[0] < PERF_FRAME_BYTES_MIN + tag_bytes)
		return "the first segment of txpkts must hold the headers and the timestamp; give at least 60 bytes, or 64 with --vlan";
	if (o->flows < o->tx_queues)
		return "each transmit queue needs a flow of its own; raise --flows to --txq or more";
	return NULL;
}

static const char *check_workload(const struct perf_options *o)
{
	const struct perf_workload_config *w = &o->workload;
	bool describes_jobs = w->service_ns > 0 || w->distribution != PERF_EXPONENTIAL;

	if (o->server && (describes_jobs || perf_is_sweep(o)))
		return "--load, --service-us and --distribution cannot be used with --serve; give them to the requester";
	if (o->server && w->workers > 0 && o->window > 0)
		return "--window cannot be used with --workers, because a simulated worker runs one job at a time";
	if (o->server)
		return NULL;
	if (!perf_is_sweep(o) && (describes_jobs || w->workers > 0))
		return "--workers, --service-us and --distribution require --load";
	if (!perf_is_sweep(o))
		return NULL;
	if (w->workers == 0 || w->service_ns == 0)
		return "--load requires --workers and --service-us";
	if (o->rate > 0 || o->search > 0 || o->count > 0)
		return "--load sets the rate, and cannot be used with --rate, --search or --count";
	return NULL;
}

static const char *check_fleet(const struct perf_options *o)
{
	/* These characters need no escape in a subject or in JSON. */
	size_t plain_bytes = strspn(
		o->queue, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.");

	if (o->queue[plain_bytes] != '\0' || plain_bytes > FLEET_QUEUE_BYTES_MAX)
		return "--queue takes at most 200 letters, digits, hyphens, underscores and dots";
	if (o->queues > perf_fleet_workers(o) || o->queues > o->requesters)
		return "each of the --queues needs a requester and a worker; raise --requesters and --workers";
	if (o->queues > 1 && perf_is_sweep(o))
		return "--load compares the run with one ideal queue; omit --queues";
	if (o->workload.service_ns == 0 && o->workload.distribution != PERF_EXPONENTIAL)
		return "--distribution requires --service-us";
	return perf_is_sweep(o) ? check_workload(o) : NULL;
}

static const char *check_line_rate(const struct perf_options *o)
{
	if (strlen(o->queue) > LINE_RATE_QUEUE_BYTES_MAX || strpbrk(o->queue, "*?/ "))
		return "--queue takes at most 160 bytes, without spaces, slashes and wildcards";
	if (o->queues > PERF_PARTS_MAX)
		return "--queues must be at most 64";
	if (o->copies > 0 && o->durability == PERF_MEMORY)
		return "--copies requires --durability replicated or disk";
	return NULL;
}

const char *perf_options_check(const struct perf_options *o)
{
	if (o->mode->main)
		return NULL;
	if (o->node_config && (o->socket || o->consumer_socket || o->user || o->adaptive))
		return "--node-config cannot be used with a socket, --user or --idle adaptive";
	if (o->endpoint && (o->server || perf_is_sweep(o)))
		return "--endpoint cannot be used with --serve or --load; give it to a requester with --window or --rate";
	if (o->mode == &perf_mode_line_rate)
		return check_line_rate(o);
	if (o->loss_percent > 0 && o->rate == 0 && o->search == 0)
		return "--loss-tolerance requires --search or --rate";
	if (o->mode == &perf_mode_job && o->queues > PERF_PARTS_MAX)
		return "the mode job takes at most 64 --queues; start a further ringperf with another --queue";
	if (o->mode == &perf_mode_job && o->queues > 1 && (o->node_config || perf_is_sweep(o)))
		return "jobs with --node-config or --load use one queue; omit --queues";
	if (o->search > 0 && o->server)
		return "--search cannot be used with --serve";
	if (o->server && (o->chunks > 1 || o->interleave || o->count > 0))
		return "--chunks, --interleave and --count cannot be used with --serve; give them to the requester";
	if (o->mode->needs == PERF_NEEDS_FRAMES)
		return check_frames(o);
	if (o->mode->needs == PERF_NEEDS_TRANSPORT && o->device_count > 0 && !o->has_addr)
		return "--ipv4 is required";
	if (o->mode->needs == PERF_NEEDS_TRANSPORT && !o->server && !o->has_peer)
		return "--peer is required";
	if (o->server_name && !o->cacert)
		return "--server-name requires --cacert";
	if (o->mode == &perf_mode_job && o->workload.workers > PERF_JOB_WORKERS_MAX)
		return "the mode job takes at most 256 --workers; use the mode fleet for more";
	return o->mode == &perf_mode_fleet ? check_fleet(o) : check_workload(o);
}

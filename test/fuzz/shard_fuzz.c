/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes an assembled shard from the wire, with small tables, failing allocations, and a snapshot
 * after every frame. test/unit/dataplane/shard/lan.h describes the network and the checks.
 *
 * The first byte of the input selects the settings. A series of operations follows. Each has a
 * byte for its kind, the number of a host, an argument, and sometimes further bytes.
 */

#include <base/util/bytes.h>
#include <base/util/log.h>

#include "../unit/dataplane/shard/lan.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define OPS_MAX 100
#define CROWD_HOSTS 14

enum setting {
	SETTING_GATEWAY = 1,
	SETTING_FEW_NEIGHBOURS = 2,
	SETTING_COOKIES = 4,
	SETTING_NO_SECRET = 8,
	SETTING_DAD = 16,
};

enum op {
	OP_SYN,
	OP_SEGMENT,
	OP_CONNECT,
	OP_RESOLVE,
	OP_PING,
	OP_TIME,
	OP_CROWD,
	OP_FAIL,
	OP_DIAL,
	OP_CORRUPT,
	OP_CLAIM,
	OP_RAW,
	OP_CLOSE,
	OP_COUNT
};

/* Sends bytes of the input as a whole frame if `host` is the shard, or else as an IP packet. */
static void send_raw(struct rp_reader *r, uint8_t host, uint8_t length)
{
	uint8_t bytes[256] = {0};

	for (unsigned i = 0; i < length; i++)
		bytes[i] = rp_read_u8(r);
	if (host != LAN_SHARD)
		lan_packet(host, bytes[0], bytes + 1, length > 0 ? length - 1u : 0);
	else
		lan_deliver(lan.shard, bytes, length);
}

static void run(struct rp_reader *r)
{
	static const uint16_t ports[] = {LAN_LINK_PORT, LAN_ECHO_PORT, 1};
	const unsigned op = rp_read_u8(r) % OP_COUNT;
	const uint8_t host = rp_read_u8(r), arg = rp_read_u8(r);
	const uint16_t port = ports[arg % RP_ARRAY_SIZE(ports)];
	int32_t gap;

	switch (op) {
	case OP_SYN:
		lan_syn(host, port);
		break;
	case OP_SEGMENT:
		gap = (int8_t)rp_read_u8(r) * 20;
		lan_segment(host, arg, gap, rp_read_u8(r) * 5u);
		break;
	case OP_CONNECT:
		lan_connect(host, port);
		break;
	case OP_RESOLVE:
		lan_resolve(host);
		break;
	case OP_PING:
		lan_ping(host);
		break;
	case OP_TIME:
		lan_run(RP_NS_PER_MS << arg % 18);
		break;
	case OP_CROWD:
		for (unsigned i = 0; i < CROWD_HOSTS; i++)
			lan_connect((uint8_t)(host + i), port);
		break;
	case OP_FAIL:
		armed = true;
		fail_at = allocations + 1 + host % 16;
		fail_count = arg;
		break;
	case OP_DIAL:
		lan_dial(host);
		break;
	case OP_CORRUPT:
		lan.corrupt_at = host;
		lan.corrupt_bits = arg;
		break;
	case OP_CLAIM:
		lan_advertise(host, (host & LAN_IPV6) | arg % 4);
		break;
	case OP_RAW:
		send_raw(r, host, arg);
		break;
	case OP_CLOSE:
		lan_close(host);
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct rp_reader r = rp_reader_of(data, size);
	struct rp_tcp_config tcp = lan_small_tables();
	const uint8_t settings = rp_read_u8(&r);

	rp_log_set_level(RP_LOG_CRIT);
	if (settings & SETTING_GATEWAY) {
		tcp.net.iface.gateway4 = lan_ip(LAN_ROUTER);
		tcp.net.iface.gateway6 = lan_ip(LAN_ROUTER | LAN_IPV6);
	}
	if (settings & SETTING_FEW_NEIGHBOURS)
		tcp.net.neighbours_max = 4;
	if (settings & SETTING_COOKIES)
		tcp.syn_cookies = RP_SYN_COOKIES_ALWAYS;
	tcp.net.dad = tcp.net.mld = settings & SETTING_DAD;
	lan_start(tcp, !(settings & SETTING_NO_SECRET));
	for (unsigned i = 0; i < OPS_MAX && rp_reader_left(&r) >= 3; i++)
		run(&r);
	lan_run(RP_NS_PER_S);
	lan_stop();
	return 0;
}

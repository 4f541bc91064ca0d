/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Capture: streams the packets of the node's ports to the client as a pcapng file.
 *
 * Each shard that polls a port has a tap (net/port/tap.h). The tap copies matching packets into
 * blocks and sends the blocks to the control thread. This file switches the taps on and off, and
 * converts the blocks to pcapng. One capture runs at a time.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <rte_mbuf.h>
#include <rte_mempool.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <net/port/tap.h>
#include <node/admin/admin_priv.h>
#include <node/metrics/pcapng.h>

#define SNAPLEN_DEFAULT 256
/** The space for the file's section header and interface descriptions. */
#define HEAD_BYTES_MAX (512 + RP_DATAPATH_PORTS_MAX * 512)
/** The most bytes that a CaptureReply adds to the file's data. */
#define REPLY_OVERHEAD 64
/** The interval between statistics blocks, which is also the interval between access checks. */
#define STATISTICS_NS RP_NS_PER_S

/** The stages of a capture, in order. */
enum admin_capture_state {
	ADMIN_CAPTURE_NONE,
	ADMIN_CAPTURE_STARTING, /**< the shards have been asked to switch their taps on */
	ADMIN_CAPTURE_ON,
	ADMIN_CAPTURE_STOPPING, /**< the shards have been asked to switch their taps off */
	ADMIN_CAPTURE_DRAINING, /**< the taps are off, and the remaining blocks are being sent */
};

/**
 * The state of the capture. Blocks wait here while the client is slow. The taps' pool then runs
 * empty, so backpressure stops the shards from copying packets that nobody reads.
 */
struct admin_capture {
	enum admin_capture_state state;
	uint32_t open; /**< shards that have not yet confirmed the last switch of their tap */
	struct rp_grpc_call *call; /**< NULL once the call has ended */
	struct rp_api_login login; /**< the caller, who is checked again while the capture runs */
	struct rp_tap_config tap;  /**< the filter, which the shards read */
	struct rp_tap_counters *counters; /**< one for each port; written by the shards */
	/** a circular buffer with one slot for each block of the pool */
	struct rte_mbuf **blocks;
	uint32_t block_first, block_count;
	uint64_t packets, packets_max;
	/**
	 * The wall-clock time of the start, and the loop time of the end (RP_NEVER without a time
	 * limit).
	 */
	uint64_t start_wall_ns, end_ns;
	uint64_t reported_seen; /**< packets seen according to the last statistics block */
	struct rp_loop_timer timer;
};

static uint64_t wall_now(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	return (uint64_t)ts.tv_sec * RP_NS_PER_S + (uint64_t)ts.tv_nsec;
}

static uint64_t counter(const _Atomic uint64_t *c)
{
	return atomic_load_explicit(c, memory_order_relaxed);
}

static uint64_t dropped_sum(const struct rp_admin *admin)
{
	uint64_t n = 0;

	for (uint32_t p = 0; p < admin->config.port_count; p++)
		n += counter(&admin->capture->counters[p].dropped);
	return n;
}

/* ---- output to the client ---- */

static void send_bytes(struct rp_admin *admin, uint8_t *data, size_t length)
{
	struct admin_capture *c = admin->capture;
	Ringpost__V1__CaptureReply r = RINGPOST__V1__CAPTURE_REPLY__INIT;
	uint8_t *packed;

	r.data = (ProtobufCBinaryData){.data = data, .len = length};
	r.packets = c->packets;
	r.dropped = dropped_sum(admin);
	packed = rp_malloc(protobuf_c_message_get_packed_size(&r.base) + 1);
	length = protobuf_c_message_pack(&r.base, packed);
	/* The caller has checked for space, so the send can fail only if memory runs out. */
	rp_grpc_call_send_take(c->call, packed, length, 0);
}

static void send_head(struct rp_admin *admin)
{
	uint8_t out[HEAD_BYTES_MAX];
	size_t n = rp_pcapng_section(out, sizeof(out), "ringpostd " RP_VERSION);

	for (uint32_t p = 0; p < admin->config.port_count; p++) {
		struct rp_pcapng_interface i = {.snaplen = admin->capture->tap.snaplen};
		struct rp_port_info info;
		char text[160];

		rp_port_info(admin->config.ports[p], &info);
		snprintf(text, sizeof(text), "ports[%u], driver %s", p, info.driver);
		i.name = info.device;
		i.description = text;
		i.mac = info.mac;
		n += rp_pcapng_interface(out + n, sizeof(out) - n, &i);
	}
	send_bytes(admin, out, n);
}

static void send_statistics(struct rp_admin *admin)
{
	struct admin_capture *c = admin->capture;
	uint8_t out[RP_DATAPATH_PORTS_MAX * RP_PCAPNG_STATISTICS_BYTES];
	size_t n = 0;

	c->reported_seen = 0;
	for (uint32_t p = 0; p < admin->config.port_count; p++) {
		const struct rp_tap_counters *k = &c->counters[p];
		struct rp_pcapng_statistics s = {.interface = p,
			.start_ns = c->start_wall_ns,
			.now_ns = wall_now(),
			.received = counter(&k->seen),
			.dropped = counter(&k->dropped)};

		c->reported_seen += s.received;
		s.accepted = counter(&k->taken) + s.dropped;
		if (c->tap.ports >> p & 1)
			n += rp_pcapng_statistics(out + n, sizeof(out) - n, &s);
	}
	send_bytes(admin, out, n);
}

static bool statistics_fit(struct rp_admin *admin)
{
	return rp_grpc_call_fits(admin->capture->call,
		RP_DATAPATH_PORTS_MAX * RP_PCAPNG_STATISTICS_BYTES + REPLY_OVERHEAD);
}

static void blocks_free(struct admin_capture *c, const struct rp_admin *admin)
{
	for (; c->block_count > 0; c->block_count--) {
		rte_pktmbuf_free(c->blocks[c->block_first]);
		c->block_first = (c->block_first + 1) % admin->config.tap_pool->size;
	}
}

static void on_tap_started(void *ctx);
static void on_tap_stopped(void *ctx);

/* Switches the tap of every polling shard on with `config`, or off if `config` is NULL. */
static void taps_switch(struct rp_admin *admin, struct rp_tap_config *config)
{
	admin->capture->open = (uint32_t)__builtin_popcountll(admin->config.port_shards);
	for (uint64_t left = admin->config.port_shards; left; left &= left - 1)
		rp_queue_proxy_tap(admin->queue_proxy, (unsigned)__builtin_ctzll(left), config,
			config ? on_tap_started : on_tap_stopped, admin);
	admin_kick(admin);
}

static void capture_end(struct rp_admin *admin, const char *why)
{
	struct admin_capture *c = admin->capture;

	RP_LOG(RP_LOG_PORT, RP_LOG_INFO,
		"capture ended (%s): %lu packets captured, %lu dropped for lack of buffers", why,
		(unsigned long)c->packets, (unsigned long)dropped_sum(admin));
	rp_loop_timer_cancel(&c->timer);
	c->state = ADMIN_CAPTURE_NONE;
}

static void capture_stop(struct rp_admin *admin)
{
	struct admin_capture *c = admin->capture;

	if (c->state != ADMIN_CAPTURE_STARTING && c->state != ADMIN_CAPTURE_ON)
		return;
	c->state = ADMIN_CAPTURE_STOPPING;
	taps_switch(admin, NULL);
}

/* Returns an upper bound of the size of a block in the pcapng format. */
static size_t block_bytes(const struct rte_mbuf *block)
{
	const struct rp_tap_record *r;
	const uint8_t *bytes;
	uint32_t offset = 0;
	size_t n = 0;

	while ((r = rp_tap_next(block, &offset, &bytes)))
		n += r->captured + RP_PCAPNG_PACKET_OVERHEAD;
	return n;
}

static void send_block(struct rp_admin *admin, const struct rte_mbuf *block, size_t size)
{
	struct admin_capture *c = admin->capture;
	const struct rp_tap_record *r;
	const uint8_t *bytes;
	uint32_t offset = 0;
	uint8_t *out = malloc(size + 1);
	size_t n = 0;

	RP_ASSERT(out != NULL);
	while (c->packets < c->packets_max && (r = rp_tap_next(block, &offset, &bytes))) {
		struct rp_pcapng_packet p = {.interface = r->port,
			.wall_ns = r->wall_ns,
			.data = bytes,
			.captured = r->captured,
			.length = r->length,
			.sent = r->sent};

		n += rp_pcapng_packet(out + n, size - n, &p);
		c->packets++;
	}
	if (n > 0)
		send_bytes(admin, out, n);
	free(out);
}

/*
 * Sends as many blocks as the client has space for. Completes the call once the taps are off and
 * all blocks are sent.
 */
static void capture_pump(struct rp_admin *admin)
{
	struct admin_capture *c = admin->capture;

	while (c->call && c->block_count > 0 && c->packets < c->packets_max) {
		struct rte_mbuf *block = c->blocks[c->block_first];
		size_t size = block_bytes(block);

		if (!rp_grpc_call_fits(c->call, size + REPLY_OVERHEAD))
			return;
		send_block(admin, block, size);
		rte_pktmbuf_free(block);
		c->block_first = (c->block_first + 1) % admin->config.tap_pool->size;
		c->block_count--;
	}
	if (c->packets >= c->packets_max || !c->call) {
		blocks_free(c, admin);
		capture_stop(admin);
	}
	if (c->state != ADMIN_CAPTURE_DRAINING || (c->call && !statistics_fit(admin)))
		return;
	if (c->call) {
		struct rp_grpc_call *call = c->call;

		send_statistics(admin);
		c->call = NULL;
		rp_grpc_call_finish(call, RP_GRPC_OK, NULL);
		capture_end(admin, "complete");
	} else {
		capture_end(admin, "the client disconnected");
	}
}

/* ---- events from the shards ---- */

void rp_admin_on_captured(struct rp_admin *admin, struct rte_mbuf *block)
{
	struct admin_capture *c = admin->capture;

	/* The buffer cannot overflow, because it has a slot for every block of the pool. */
	RP_ASSERT(c->block_count < admin->config.tap_pool->size);
	c->blocks[(c->block_first + c->block_count++) % admin->config.tap_pool->size] = block;
	capture_pump(admin);
}

/* Ends the call, and returns true, if the caller is no longer an administrator. */
static bool caller_refused(struct rp_admin *admin)
{
	struct rp_grpc_call *call = admin->capture->call;
	const char *message = NULL;
	int code =
		call ? admin_check_access(admin, call, "Capture", &admin->capture->login, &message)
		     : RP_GRPC_OK;

	if (code == RP_GRPC_OK)
		return false;
	admin->capture->call = NULL;
	rp_grpc_call_finish(call, (enum rp_grpc_code)code, message);
	return true;
}

/* Checks the caller's access and the time limit, and sends statistics if new packets were seen. */
static void on_timer(void *ctx)
{
	struct rp_admin *admin = ctx;
	struct admin_capture *c = admin->capture;
	uint64_t now_ns = rp_loop_now_ns(admin->loop), seen = 0;

	if (caller_refused(admin)) {
		capture_pump(admin);
		return;
	}
	if (now_ns >= c->end_ns) {
		capture_stop(admin);
		return;
	}
	for (uint32_t p = 0; p < admin->config.port_count; p++)
		seen += counter(&c->counters[p].seen);
	if (c->call && seen != c->reported_seen && statistics_fit(admin))
		send_statistics(admin);
	rp_loop_timer_at(admin->loop, &c->timer, RP_MIN(now_ns + STATISTICS_NS, c->end_ns));
}

/* Records that a shard has switched its tap. The last shard advances the capture. */
static void tap_switched(struct rp_admin *admin, bool on)
{
	struct admin_capture *c = admin->capture;

	if (--c->open > 0)
		return;
	if (!on) {
		c->state = ADMIN_CAPTURE_DRAINING;
		rp_loop_timer_cancel(&c->timer);
	} else if (c->state == ADMIN_CAPTURE_STARTING) {
		c->state = ADMIN_CAPTURE_ON;
		on_timer(admin);
	}
	capture_pump(admin);
}

static void on_tap_started(void *ctx)
{
	tap_switched(ctx, true);
}

static void on_tap_stopped(void *ctx)
{
	tap_switched(ctx, false);
}

/* ---- the call ---- */

/* Builds the taps' filter from the request. Returns 0, or -1 after failing the call. */
static int read_request(
	struct rp_admin *admin, struct rp_grpc_call *call, const Ringpost__V1__CaptureRequest *q)
{
	struct admin_capture *c = admin->capture;
	const char *wrong = NULL;

	c->tap = (struct rp_tap_config){.pool = admin->config.tap_pool,
		.counters = c->counters,
		.ports = q->n_ports > 0 ? 0 : UINT32_MAX,
		.snaplen = q->snaplen_bytes ? q->snaplen_bytes : SNAPLEN_DEFAULT};
	for (size_t i = 0; i < q->n_ports; i++) {
		if (q->ports[i] >= admin->config.port_count) {
			rp_grpc_call_finish(call, RP_GRPC_NOT_FOUND,
				"ringpost: no such port; give an index into the option ports");
			return -1;
		}
		c->tap.ports |= 1u << q->ports[i];
	}
	if (c->tap.snaplen > RP_TAP_SNAPLEN_MAX)
		wrong = "ringpost: snaplen must be 9216 bytes at most";
	else if (rp_endpoint_filter_parse(&c->tap.peer, q->peer) != 0)
		wrong = "ringpost: not an endpoint: expected ADDRESS, ADDRESS:PORT or "
			"[ADDRESS]:PORT";
	if (!wrong)
		return 0;
	rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT, wrong);
	return -1;
}

static void capture_start(
	struct rp_admin *admin, struct rp_grpc_call *call, const Ringpost__V1__CaptureRequest *q)
{
	struct admin_capture *c = admin->capture;

	if (admin->config.port_count == 0) {
		rp_grpc_call_finish(call, RP_GRPC_FAILED_PRECONDITION,
			"ringpost: this node has no ports; use tcpdump to capture links over kernel sockets");
		return;
	}
	if (c->state != ADMIN_CAPTURE_NONE) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE,
			"ringpost: another capture is in progress; wait for it to end");
		return;
	}
	if (read_request(admin, call, q) != 0)
		return;
	memset(c->counters, 0, admin->config.port_count * sizeof(*c->counters));
	c->call = call;
	c->login = (struct rp_api_login){0};
	if (caller_refused(admin))
		return;
	c->packets = 0;
	c->packets_max = q->packets_max ? q->packets_max : UINT64_MAX;
	c->end_ns = RP_NEVER;
	if (q->duration_ns && q->duration_ns < RP_NEVER - rp_loop_now_ns(admin->loop))
		c->end_ns = rp_loop_now_ns(admin->loop) + q->duration_ns;
	c->start_wall_ns = wall_now();
	c->reported_seen = 0;
	c->state = ADMIN_CAPTURE_STARTING;
	RP_LOG(RP_LOG_PORT, RP_LOG_INFO, "capture started");
	/*
	 * Send the file's header before switching the taps on, so that the header precedes every
	 * packet.
	 */
	send_head(admin);
	taps_switch(admin, &c->tap);
}

static void on_capture(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__CaptureRequest *q = ringpost__v1__capture_request__unpack(NULL, length, data);

	if (admin_reject_malformed(call, q))
		return;
	capture_start(ctx, call, q);
	ringpost__v1__capture_request__free_unpacked(q, NULL);
}

static void on_capture_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct rp_admin *admin = ctx;

	if (admin->capture->call != call)
		return;
	admin->capture->call = NULL;
	capture_pump(admin);
}

static void on_capture_room(struct rp_grpc_call *call, void *ctx)
{
	capture_pump(ctx);
}

void admin_capture_fini(struct rp_admin *admin)
{
	struct admin_capture *c = admin->capture;

	if (!c)
		return;
	blocks_free(c, admin);
	rp_loop_timer_cancel(&c->timer);
	free(c->blocks);
	free(c->counters);
	free(c);
}

int admin_capture_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Capture",
			{.on_message = on_capture,
				.on_cancel = on_capture_cancel,
				.on_space = on_capture_room},
			RP_GRPC_SERVER_STREAM},
	};
	struct admin_capture *c = admin->capture = calloc(1, sizeof(*c));

	if (!c)
		return -ENOMEM;
	rp_loop_timer_setup(&c->timer, on_timer, admin);
	if (admin->config.port_count > 0) {
		c->counters = calloc(admin->config.port_count, sizeof(*c->counters));
		c->blocks = calloc(admin->config.tap_pool->size, sizeof(struct rte_mbuf *));
		if (!c->counters || !c->blocks)
			return -ENOMEM;
	}
	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Tests a port against the demands of physical NICs, without a guest. The device is net_null, and
 * this file interposes ethdev functions to give that device a NIC's limits and faults.
 */
#include <dlfcn.h>
#include <errno.h>
#include <net/if.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>
#include <rte_alarm.h>
#include <rte_ethdev.h>
#include <rte_timer.h>

#include <base/util/rand.h>
#include <net/port/port_priv.h>

#define REAL(function) ((__typeof__(function) *)dlsym(RTLD_NEXT, #function))
#define HEADER_BYTES 54
#define WIRE_BUFFERS_MAX 8

/* DPDK exports this function for its drivers. */
int rte_eth_dev_callback_process(void *dev, enum rte_eth_event_type event, void *ret_param);

static struct {
	unsigned reported_buffers_max; /* 0: the device does not report its limit */
	bool stuck, counts_nothing;
	unsigned starts, prepare_calls, burst_calls, frames, buffers_max;
	unsigned group_count;
	unsigned kernel_interface, configured_mtu, set_mtu;
	struct rte_ether_addr groups[8];
	atomic_bool answered;
	struct rte_timer *timer; /* which each start arms, as ena does */
	unsigned timer_calls;
} nic;
static struct rte_mempool *pool;

static uint16_t prepare(void *queue, struct rte_mbuf **frames, uint16_t n)
{
	nic.prepare_calls++;
	for (uint16_t i = 0; i < n; i++)
		if (!(frames[i]->ol_flags & RTE_MBUF_F_TX_TCP_SEG) &&
			frames[i]->nb_segs > WIRE_BUFFERS_MAX)
			return i;
	return n;
}

static uint16_t transmit(void *queue, struct rte_mbuf **frames, uint16_t n)
{
	if (nic.stuck)
		return 0;
	nic.burst_calls++;
	nic.frames += n;
	for (uint16_t i = 0; i < n; i++)
		nic.buffers_max = RP_MAX(nic.buffers_max, (unsigned)frames[i]->nb_segs);
	rte_pktmbuf_free_bulk(frames, n);
	return n;
}

int rte_eth_dev_info_get(uint16_t id, struct rte_eth_dev_info *info)
{
	int rc = REAL(rte_eth_dev_info_get)(id, info);

	info->tx_offload_capa |= RTE_ETH_TX_OFFLOAD_TCP_CKSUM | RTE_ETH_TX_OFFLOAD_MULTI_SEGS |
				 RTE_ETH_TX_OFFLOAD_TCP_TSO;
	info->if_index = nic.kernel_interface;
	info->max_mtu = 9000;
	info->tx_desc_lim.nb_seg_max = 255;
	info->tx_desc_lim.nb_mtu_seg_max = (uint16_t)nic.reported_buffers_max;
	return rc;
}

int rte_eth_dev_configure(uint16_t id, uint16_t rx, uint16_t tx, const struct rte_eth_conf *conf)
{
	struct rte_eth_conf plain = *conf;

	plain.txmode.offloads = 0;
	nic.configured_mtu = conf->rxmode.mtu;
	return REAL(rte_eth_dev_configure)(id, rx, tx, &plain);
}

/* Like ena and gve, the device learns its MTU only from this call. */
int rte_eth_dev_set_mtu(uint16_t id, uint16_t mtu)
{
	nic.set_mtu = mtu;
	return 0;
}

int rte_eth_tx_queue_setup(uint16_t id, uint16_t queue, uint16_t size, unsigned socket,
	const struct rte_eth_txconf *conf)
{
	return REAL(rte_eth_tx_queue_setup)(id, queue, size, socket, NULL);
}

static void answer(void *arg)
{
	nic.answered = true;
}

static void on_timer(struct rte_timer *timer, void *arg)
{
	nic.timer_calls++;
}

/* Like iavf and ena, the device starts only after an answer on EAL's interrupt thread. */
int rte_eth_dev_start(uint16_t id)
{
	int rc;

	if (nic.timer)
		rte_timer_reset(nic.timer, 1, PERIODICAL, rte_lcore_id(), on_timer, NULL);
	nic.answered = false;
	rte_eal_alarm_set(1, answer, NULL);
	for (unsigned i = 0; i < 20000 && !nic.answered; i++)
		usleep(1000);
	rc = nic.answered ? REAL(rte_eth_dev_start)(id) : -ETIMEDOUT;
	rte_eth_fp_ops[id].tx_pkt_prepare = prepare;
	rte_eth_fp_ops[id].tx_pkt_burst = transmit;
	nic.starts++;
	nic.stuck = nic.counts_nothing = false;
	return rc;
}

int rte_eth_stats_get(uint16_t id, struct rte_eth_stats *stats)
{
	static uint64_t sent;

	sent = nic.counts_nothing ? sent : nic.frames;
	*stats = (struct rte_eth_stats){.opackets = sent, .imissed = 7};
	return 0;
}

int rte_eth_dev_set_mc_addr_list(uint16_t id, struct rte_ether_addr *groups, uint32_t count)
{
	assert_in_range(count, 1, RP_ARRAY_SIZE(nic.groups));
	memcpy(nic.groups, groups, count * sizeof(*groups));
	nic.group_count = count;
	return 0;
}

/* Some drivers (igb) corrupt their transmit ring in this function, so a port must not call it. */
int rte_eth_tx_done_cleanup(uint16_t id, uint16_t queue, uint32_t count)
{
	fail_msg("the port called rte_eth_tx_done_cleanup()");
	return 0;
}

static struct rp_port *create(unsigned reported_buffers_max)
{
	char path[64];
	const struct rp_port_config config = {
		.device = "net_null0,no-rx=1",
		.driver_config = path,
		.queues = 1,
		.rx_mbufs_extra = 256,
		.addresses = {{.bytes = {10, 0, 0, 1}},
			{.six = true, .bytes = {0xfd, [13] = 1, 2, 3}}},
		.address_count = 2,
	};
	char error[RP_PORT_ERROR_SIZE] = "";
	FILE *file = tmpfile();
	struct rp_port *port;

	fputs("driver: test\nwire: {set_mtu: true}\n", file);
	fputs("offloads: {checksum: hw, chains: true, tso: true}\n", file);
	fflush(file);
	snprintf(path, sizeof(path), "/proc/self/fd/%d", fileno(file));
	memset(&nic, 0, sizeof(nic));
	nic.reported_buffers_max = reported_buffers_max;
	port = rp_port_create(&config, error, sizeof(error));
	fclose(file);
	if (!port)
		fail_msg("%s", error);
	nic.prepare_calls = 0;
	return port;
}

static void append(struct rte_mbuf *frame, uint16_t bytes)
{
	struct rte_mbuf *m = rte_pktmbuf_alloc(pool);

	memset(rte_pktmbuf_append(m, bytes), 0, bytes);
	assert_int_equal(rte_pktmbuf_chain(frame, m), 0);
}

/* Makes a frame with its headers in one buffer, followed by `count` buffers of `bytes` each. */
static struct rte_mbuf *make_frame(unsigned count, uint16_t bytes, uint16_t tso_size)
{
	struct rte_mbuf *m = rte_pktmbuf_alloc(pool);

	memset(rte_pktmbuf_append(m, HEADER_BYTES), 0, HEADER_BYTES);
	m->l2_len = 14;
	m->l3_len = m->l4_len = 20;
	m->tso_segsz = tso_size;
	m->ol_flags |= RTE_MBUF_F_TX_IPV4 | RTE_MBUF_F_TX_TCP_CKSUM;
	m->ol_flags |= tso_size > 0 ? RTE_MBUF_F_TX_TCP_SEG : 0;
	for (unsigned i = 0; i < count; i++)
		append(m, bytes);
	return m;
}

static void send_frame(struct rp_port *port, struct rte_mbuf *frame)
{
	rp_port_tx_burst(rp_port_queue(port, 0), &frame, 1, 0);
	rp_port_tx_flush(rp_port_queue(port, 0), 0);
}

static void check_iova(struct rte_mempool *mp, void *arg, void *object, unsigned index)
{
	const struct rte_mbuf *m = object;

	assert_int_equal(rte_mbuf_iova_get(m), (uintptr_t)m->buf_addr);
}

static void every_buffer_has_a_dma_address(void **state)
{
	assert_int_equal(rte_eal_iova_mode(), RTE_IOVA_VA);
	assert_false(pool->flags & RTE_MEMPOOL_F_NON_IO);
	assert_int_equal(rte_mempool_obj_iter(pool, check_iova, NULL), pool->size);
}

static void long_chains_are_linearized(void **state)
{
	/* The port honours a reported limit, and learns of another one from tx_prepare. */
	for (unsigned reported = 0; reported <= WIRE_BUFFERS_MAX; reported += WIRE_BUFFERS_MAX) {
		struct rp_port *port = create(reported);
		const struct rp_port_queue_counters *c =
			rp_port_queue_counters(rp_port_queue(port, 0));
		struct rte_mbuf *burst[] = {
			make_frame(7, 100, 0), make_frame(12, 100, 0), make_frame(1, 100, 0)};

		rp_port_tx_burst(rp_port_queue(port, 0), burst, 3, 0);
		rp_port_tx_flush(rp_port_queue(port, 0), 0);
		assert_int_equal(nic.frames, 3);
		assert_int_equal(nic.buffers_max, WIRE_BUFFERS_MAX);
		assert_int_equal(c->tx_linearised, 1);
		assert_int_equal(c->tx_refused_drops, 0);
		assert_int_equal(c->tx_bytes, 3 * HEADER_BYTES + 2000);
		rp_port_destroy(port);
	}
}

static void a_tso_frame_with_a_fragmented_segment_is_segmented_in_software(void **state)
{
	struct rp_port *port = create(WIRE_BUFFERS_MAX);
	const struct rp_port_queue_counters *c = rp_port_queue_counters(rp_port_queue(port, 0));

	send_frame(port, make_frame(30, 100, 1000));
	assert_int_equal(c->tx_gso, 1);
	assert_int_equal(nic.frames, 3);
	assert_in_range(nic.buffers_max, 1, WIRE_BUFFERS_MAX);
	send_frame(port, make_frame(30, 500, 1000));
	assert_int_equal(c->tx_tso, 1);
	assert_int_equal(nic.buffers_max, 31);
	rp_port_destroy(port);
}

/* Counts the buffers that hold the payload bytes [from, to), and one for the header. */
static unsigned buffers_of_segment(const struct rte_mbuf *frame, uint32_t from, uint32_t to)
{
	unsigned count = 1;
	uint32_t at = 0;

	for (const struct rte_mbuf *m = frame->next; m; at += m->data_len, m = m->next)
		count += at < to && at + m->data_len > from;
	return count;
}

static void the_tso_limit_applies_to_each_segment(void **state)
{
	const struct port_segment_limits limits = {.tso = 255, .tso_window = WIRE_BUFFERS_MAX};
	struct rp_rand rand = {.state = 1};
	unsigned outcomes[2] = {0};

	for (unsigned round = 0; round < 2000; round++) {
		struct rte_mbuf *frame = make_frame(0, 0, 1000);
		bool fits = true;

		for (unsigned n = 1 + (unsigned)rp_rand_below(&rand, 40); n > 0; n--)
			append(frame, (uint16_t)(50 * (1 + rp_rand_below(&rand, n % 9 ? 7 : 40))));
		for (uint32_t at = 0; at < frame->pkt_len - HEADER_BYTES; at += 1000)
			fits &= buffers_of_segment(frame, at, at + 1000) <= WIRE_BUFFERS_MAX;
		assert_int_equal(port_tso_fits(frame, &limits), fits);
		outcomes[fits]++;
		rte_pktmbuf_free(frame);
	}
	assert_true(outcomes[0] > 50 && outcomes[1] > 50);
}

static void checksum_offload_keeps_the_burst(void **state)
{
	struct rp_port *port = create(WIRE_BUFFERS_MAX);
	struct rte_mbuf *burst[32];

	for (unsigned i = 0; i < RP_ARRAY_SIZE(burst); i++)
		burst[i] = make_frame(2, 600, i % 4 == 0 ? 500 : 0);
	rp_port_tx_burst(rp_port_queue(port, 0), burst, RP_ARRAY_SIZE(burst), 0);
	assert_int_equal(nic.frames, RP_ARRAY_SIZE(burst));
	assert_int_equal(nic.prepare_calls, 1);
	assert_int_equal(nic.burst_calls, 1);
	rp_port_destroy(port);
}

static void the_multicast_filter_admits_neighbour_discovery(void **state)
{
	struct rp_port *port = create(0);
	const uint8_t *mac = port->mac;
	const uint8_t expected[3][6] = {{0x33, 0x33, 0, 0, 0, 1}, {0x33, 0x33, 0xff, 1, 2, 3},
		{0x33, 0x33, 0xff, mac[3], mac[4], mac[5]}};

	assert_int_equal(nic.group_count, 3);
	assert_memory_equal(nic.groups, expected, sizeof(expected));
	rp_port_destroy(port);
}

/* Lets `seconds` of simulated time pass, and offers one frame each second if `sending`. */
static void run(struct rp_port *port, unsigned seconds, bool sending)
{
	static uint64_t now_ns;

	for (unsigned i = 0; i < seconds; i++) {
		if (sending)
			send_frame(port, make_frame(0, 0, 0));
		now_ns += RP_NS_PER_S;
		port_supervise(port, now_ns);
	}
}

static void the_watchdog_resets_only_a_stopped_device(void **state)
{
	struct rp_port *port = create(0);
	const struct rp_port_counters *c = rp_port_counters(port);

	run(port, 30, true);
	run(port, 30, false);
	assert_int_equal(c->resets, 0);
	assert_int_equal(c->nic_rx_missed, 7);
	assert_int_equal(rp_port_link_event(rp_port_queue(port, 0)), RP_PORT_LINK_UNCHANGED);

	nic.stuck = true;
	run(port, 10, true);
	assert_int_equal(c->tx_timeouts, 1);
	assert_int_equal(nic.starts, 2);
	assert_true(rp_port_link_up(port));
	assert_int_equal(rp_port_link_event(rp_port_queue(port, 0)), RP_PORT_LINK_CAME_UP);

	/* Here the ring has space, so only the device's own counter shows the fault. */
	nic.counts_nothing = true;
	run(port, 10, true);
	assert_int_equal(c->tx_timeouts, 2);
	run(port, 30, true);
	assert_int_equal(c->resets, 2);
	rp_port_destroy(port);
}

static void a_device_returns_after_reset_and_removal_events(void **state)
{
	struct rp_port *port = create(0);
	const struct rp_port_counters *c = rp_port_counters(port);
	void *first_device = dlsym(RTLD_DEFAULT, "rte_eth_devices");
	uint8_t mac[6];

	memcpy(mac, port->mac, sizeof(mac));
	assert_int_equal(port->nic.ethdev_id, 0);
	rte_eth_dev_callback_process(first_device, RTE_ETH_EVENT_INTR_RESET, NULL);
	run(port, 1, true);
	assert_int_equal(c->resets, 1);
	assert_true(rp_port_link_up(port));

	rte_eth_dev_callback_process(first_device, RTE_ETH_EVENT_INTR_RMV, NULL);
	run(port, 1, true);
	assert_int_equal(c->removals, 1);
	assert_false(rp_port_link_up(port));
	run(port, 5, true);
	assert_true(rp_port_link_up(port));
	assert_int_equal(nic.starts, 3);
	assert_memory_equal(port->mac, mac, sizeof(mac));
	rp_port_destroy(port);
}

static void a_pci_address_is_normalized_and_checked(void **state)
{
	const struct rp_port_config absent = {.device = "fffe:ff:1f.7", .queues = 1};
	char error[RP_PORT_ERROR_SIZE] = "";
	struct port_device device;

	assert_int_equal(port_device_parse("3B:11.0,a=b", &device, error, sizeof(error)), 0);
	assert_string_equal(device.name, "0000:3b:11.0");
	assert_int_equal(rp_port_check_host(&absent, 0, error, sizeof(error)), -ENODEV);
	assert_non_null(strstr(error, "no PCI device fffe:ff:1f.7"));
}

static int set_up(void **state)
{
	char error[RP_PORT_ERROR_SIZE] = "", prefix[32];
	struct rp_eal_config c;

	rp_eal_config_init(&c);
	snprintf(prefix, sizeof(prefix), "nic-test-%d", (int)getpid());
	c.file_prefix = prefix;
	c.shards = 1;
	c.hugepages = RP_EAL_HUGEPAGES_OFF;
	if (rp_eal_start(&c, NULL, error, sizeof(error)) == 0)
		pool = rp_pool_create("frames", 2047, 2048, 0, -1, error, sizeof(error));
	if (!pool)
		fprintf(stderr, "%s\n", error);
	return pool ? 0 : -1;
}

/* Creates a port with three queues and an MTU of 1400, and a driver file with these lines. */
static struct rp_port *create_with_driver(const char *lines, unsigned kernel_interface)
{
	char path[32], error[RP_PORT_ERROR_SIZE] = "";
	const struct rp_port_config config = {.device = "net_null0,no-rx=1",
		.driver_config = path,
		.queues = 3,
		.mtu = 1400,
		.rx_mbufs_extra = 256};
	FILE *file = tmpfile();
	struct rp_port *port;

	fprintf(file, "driver: test\nrings: {rx: 64, tx: 64}\n%s", lines);
	fflush(file);
	snprintf(path, sizeof(path), "/proc/self/fd/%d", fileno(file));
	memset(&nic, 0, sizeof(nic));
	nic.kernel_interface = kernel_interface;
	port = rp_port_create(&config, error, sizeof(error));
	fclose(file);
	if (!port)
		fail_msg("%s", error);
	return port;
}

static void the_mtu_is_set_again_after_a_requested_reset(void **state)
{
	struct rp_port *port = create_with_driver("wire: {mtu_max: 9000, set_mtu: true}\n", 0);

	assert_int_equal(nic.set_mtu, 1400);
	nic.set_mtu = 0;
	rp_port_request_reset(port);
	port_supervise(port, 1);
	port_supervise(port, 2);
	assert_int_equal(nic.starts, 2);
	assert_int_equal(nic.set_mtu, 1400);
	rp_port_destroy(port);
}

static void a_timer_of_the_driver_runs_after_a_reset(void **state)
{
	struct rp_port *port = create(0);
	struct rte_timer timer;

	rte_timer_subsystem_init();
	rte_timer_init(&timer);
	nic.timer = &timer;
	rp_port_request_reset(port);
	for (unsigned i = 0; i < 20000 && nic.timer_calls < 2; i++) {
		rp_port_supervise(port, 1);
		usleep(1000);
	}
	rp_port_destroy(port);
	rte_timer_stop_sync(&timer);
	assert_true(nic.timer_calls >= 2);
}

static void the_queues_are_rounded_down_to_a_power_of_two(void **state)
{
	struct rp_port *port = create_with_driver("queues: {max: 8, power_of_two: true}\n", 0);

	assert_int_equal(port->queue_count, 2);
	rp_port_destroy(port);
}

/* The loopback interface, whose MTU is 65536, plays the kernel's side of the NIC. */
static void a_bifurcated_nic_keeps_the_larger_mtu_of_the_kernel(void **state)
{
	const struct rte_eth_dev_info info = {.if_index = if_nametoindex("lo"), .max_mtu = 9000};
	struct rp_port *port = create_with_driver("", info.if_index);

	assert_int_equal(nic.configured_mtu, 1400);
	port->driver.bifurcated = true;
	assert_int_equal(port_reset(port, NULL, 0), 0);
	assert_int_equal(nic.configured_mtu, 9000);
	assert_int_equal(port->mtu, 1400);
	rp_port_destroy(port);
}

static void software_segmentation_drops_nothing_at_a_full_ring(void **state)
{
	struct rp_port *port =
		create_with_driver("offloads: {checksum: hw, chains: true, tso: true}\n", 0);
	struct rp_port_queue *q = rp_port_queue(port, 0);
	struct rte_mbuf *burst[20];

	q->tso = 0;
	nic.stuck = true;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(burst); i++)
		burst[i] = make_frame(4, 1100, 100);
	rp_port_tx_burst(q, burst, RP_ARRAY_SIZE(burst), 0);
	assert_int_equal(rp_port_tx_space(q), 0);
	nic.stuck = false;
	while (rp_port_next_ns(q) == 0)
		rp_port_tx_flush(q, 0);
	assert_int_equal(nic.frames, RP_ARRAY_SIZE(burst) * 44);
	assert_int_equal(rp_port_tx_space(q), RP_PORT_TX_PENDING_MAX);
	rp_port_destroy(port);
}

static int tear_down(void **state)
{
	bool leaked = !rte_mempool_full(pool);

	rte_mempool_free(pool);
	rp_eal_stop();
	return leaked ? -1 : 0;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(every_buffer_has_a_dma_address),
		cmocka_unit_test(long_chains_are_linearized),
		cmocka_unit_test(a_tso_frame_with_a_fragmented_segment_is_segmented_in_software),
		cmocka_unit_test(the_tso_limit_applies_to_each_segment),
		cmocka_unit_test(checksum_offload_keeps_the_burst),
		cmocka_unit_test(the_multicast_filter_admits_neighbour_discovery),
		cmocka_unit_test(the_watchdog_resets_only_a_stopped_device),
		cmocka_unit_test(a_device_returns_after_reset_and_removal_events),
		cmocka_unit_test(the_mtu_is_set_again_after_a_requested_reset),
		cmocka_unit_test(a_timer_of_the_driver_runs_after_a_reset),
		cmocka_unit_test(the_queues_are_rounded_down_to_a_power_of_two),
		cmocka_unit_test(a_bifurcated_nic_keeps_the_larger_mtu_of_the_kernel),
		cmocka_unit_test(software_segmentation_drops_nothing_at_a_full_ring),
		cmocka_unit_test(a_pci_address_is_normalized_and_checked),
	};

	return cmocka_run_group_tests(tests, set_up, tear_down);
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A control thread for unit tests, with no shard behind its rings. The test runs the event loop
 * itself, and the fixture answers snapshot requests in place of the shards. Tests reach the
 * services through a real gRPC client on a unix socket.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>
#include <rte_mbuf.h>

#include <api/grpc/client.h>
#include <node/control/control_priv.h>

#include "../../../eal.h"

#define SHARDS 2
#define NODE_ID 0x1234
/** The first byte of the cluster UUID, whose other bytes are zero. */
#define CLUSTER_UUID_BYTE 7
#define SECRET "0123456789abcdef0123456789abcdef"
#define CLUSTER "cluster: 07000000-0000-0000-0000-000000000000\n"
#define DEADLINE_NS (60 * RP_NS_PER_S)

/** Runs the event loop until `condition` is true. */
#define run_until(condition)                                        \
	do {                                                        \
		uint64_t end_ns = rp_loop_clock_ns() + DEADLINE_NS; \
		while (!(condition)) {                              \
			assert_true(rp_loop_clock_ns() < end_ns);   \
			step();                                     \
		}                                                   \
	} while (0)

/** The outcome of a unary call. */
struct response {
	bool done;
	enum rp_grpc_code code;
	char message[256];
	uint8_t data[65536];
	size_t length;
};

static struct rp_control *ctl;
static struct response response;

static struct {
	char directory[64], conf_path[96];
	char *argv[3];
	struct rp_conf conf;
	struct rte_mempool *pool;
	struct rp_ring_set *rings;
	struct rp_clock clock;
	struct rp_grpc_channel *client, *admin; /**< to the client socket and to admin_socket */
	/** Plays a shard that fills a snapshot; may be NULL. */
	void (*fill_snapshot)(unsigned shard, struct rp_datapath_snapshot *buffer);
	unsigned snapshots_due;
	/** Runs real datapaths behind the rings; may be NULL. Set it before node_start(). */
	void (*run_shards)(void);
} fixture;

/** Writes a file in the test's directory, and returns its path until the next call. */
static inline const char *write_file(const char *name, const char *text)
{
	static char path[128];
	FILE *f;

	snprintf(path, sizeof(path), "%s/%s", fixture.directory, name);
	f = fopen(path, "w");
	assert_non_null(f);
	fputs(text, f);
	fclose(f);
	return path;
}

/** Writes the configuration file: the two listeners of a node in memory, and `options`. */
static inline void write_conf(const char *options)
{
	char text[2048];

	snprintf(text, sizeof(text),
		"listen_client_urls: ['unix://%s/client']\nadmin_socket: %s/admin\ndata_dir: ''\n%s",
		fixture.directory, fixture.directory, options);
	snprintf(fixture.conf_path, sizeof(fixture.conf_path), "%.95s",
		write_file("conf.yml", text));
}

/** Discards the messages that the control thread has sent to the shards. */
static inline void empty_shard_rings(void)
{
	struct rp_ring_msg m;

	for (unsigned s = 0; s < SHARDS; s++)
		while (rp_ring_recv_any(rp_ring_endpoint(fixture.rings, s), &m, NULL, 1) == 1)
			rp_ring_msg_free(&m);
}

/** Runs one iteration of the event loop. */
static inline void step(void)
{
	while (fixture.snapshots_due > 0) {
		fixture.snapshots_due--;
		rp_snapshots_shard_done(ctl->env.snapshots);
	}
	control_queue_proxy_host_receive(ctl->env.host);
	assert_true(rp_loop_run_once(ctl->env.loop, fixture.run_shards ? 0 : RP_NS_PER_MS) >= 0);
	control_queue_proxy_host_after_events(ctl->env.host);
	rp_ring_flush(ctl->env.end);
	if (fixture.run_shards)
		fixture.run_shards();
	else
		empty_shard_rings();
}

static inline int request_snapshot(void *ctx, unsigned shard, struct rp_datapath_snapshot *buffer)
{
	if (fixture.fill_snapshot)
		fixture.fill_snapshot(shard, buffer);
	fixture.snapshots_due++;
	return 0;
}

static inline struct rp_grpc_channel *connect_to(const char *name)
{
	struct rp_grpc_channel_config config = rp_grpc_channel_config_default();
	struct rp_grpc_channel *channel;
	char address[128];

	snprintf(address, sizeof(address), "unix:%s/%s", fixture.directory, name);
	channel = rp_grpc_channel_new(ctl->env.loop, address, &config);
	assert_non_null(channel);
	assert_int_equal(rp_grpc_channel_connect(channel), 0);
	run_until(rp_grpc_channel_state(channel) == RP_GRPC_CHANNEL_READY);
	return channel;
}

/** Starts a control thread with the given options. */
static inline void node_start(const char *options)
{
	struct rp_ring_config rings = {.shard_count = SHARDS, .control_backlog_slots = 1024};
	struct rp_control_config config = {
		.conf = &fixture.conf,
		.source = {.argc = 3, .argv = fixture.argv},
		.no_signals = true,
		.self = {.node = NODE_ID, .boot = 1, .shards = SHARDS, .per_peer = 1},
		.cluster_uuid = {CLUSTER_UUID_BYTE},
		.placement = "",
		.clock = &fixture.clock,
		.pool = fixture.pool,
		.frame_pool = fixture.pool,
		.peer_url = "",
	};
	char error[512];
	struct rp_conf_report report;

	write_conf(options);
	rp_conf_load(3, fixture.argv, &fixture.conf, &report);
	if (report.errors > 0)
		rp_conf_report_print(&report, stderr);
	assert_int_equal(report.errors, 0);
	rp_conf_report_free(&report);
	config.has_cluster = fixture.conf.cluster[0] != '\0';
	if (fixture.conf.links.secret_file[0] != '\0') {
		config.secret = SECRET;
		config.secret_length = strlen(SECRET);
	}
	config.rings = fixture.rings = rp_ring_set_create(&rings);
	assert_non_null(fixture.rings);
	ctl = rp_control_create(&config, error, sizeof(error));
	if (!ctl || rp_control_listen(ctl, error, sizeof(error)) != 0)
		fail_msg("%s", error);
	if (!fixture.run_shards)
		ctl->env.snapshots->request = request_snapshot;
	rp_queue_proxy_start(control_queue_proxy(ctl->env.host), control_now(&ctl->env));
	control_kick(ctl->env.host);
	fixture.client = connect_to("client");
	fixture.admin = connect_to("admin");
}

/** Destroys the control thread, and checks that every buffer has returned to the pool. */
static inline int node_stop(void **state)
{
	rp_grpc_channel_destroy(fixture.client);
	rp_grpc_channel_destroy(fixture.admin);
	if (ctl)
		rp_ring_flush(ctl->env.end);
	rp_control_destroy(ctl);
	if (fixture.rings)
		empty_shard_rings();
	rp_ring_set_destroy(fixture.rings);
	rp_conf_free(&fixture.conf);
	ctl = NULL;
	fixture.client = fixture.admin = NULL;
	fixture.rings = NULL;
	fixture.fill_snapshot = NULL;
	fixture.snapshots_due = 0;
	return rte_mempool_full(fixture.pool) ? 0 : -1;
}

static inline void on_response(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	assert_true(length <= sizeof(response.data));
	response.done = true;
	response.code = code;
	response.length = length;
	snprintf(response.message, sizeof(response.message), "%s", message ? message : "");
	if (length > 0)
		memcpy(response.data, data, length);
}

/** Makes a unary call and waits. Returns the status, and leaves the rest in `response`. */
static inline enum rp_grpc_code call(
	struct rp_grpc_channel *channel, const char *path, const void *data, size_t length)
{
	response.done = false;
	assert_non_null(rp_grpc_channel_unary(
		channel, path, NULL, 0, RP_NEVER, data, length, on_response, NULL));
	run_until(response.done);
	return response.code;
}

static inline int fixture_setup(void **state)
{
	umask(0077);
	snprintf(fixture.directory, sizeof(fixture.directory), "/tmp/control-test-XXXXXX");
	if (!mkdtemp(fixture.directory) || test_eal_init(128) < 0)
		return -1;
	fixture.argv[0] = (char *)"test";
	fixture.argv[1] = (char *)"--config";
	fixture.argv[2] = fixture.conf_path;
	rp_clock_publish(&fixture.clock);
	fixture.pool = rte_pktmbuf_pool_create_by_ops(
		"test", 1023, 0, 0, RTE_MBUF_DEFAULT_BUF_SIZE, SOCKET_ID_ANY, "ring_mp_mc");
	return fixture.pool ? 0 : -1;
}

/** Removes the test's directory. */
static inline void remove_files(void)
{
	static const char *const names[] = {"conf.yml", "secret", "password", "client", "admin"};
	char path[128];

	for (size_t i = 0; i < RP_ARRAY_SIZE(names); i++) {
		snprintf(path, sizeof(path), "%s/%s", fixture.directory, names[i]);
		unlink(path);
	}
	rmdir(fixture.directory);
}

static inline int fixture_teardown(void **state)
{
	remove_files();
	rte_mempool_free(fixture.pool);
	return 0;
}

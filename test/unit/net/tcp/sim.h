/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Simulates two TCP stacks, a virtual clock and an impaired network between the stacks.
 *
 * 1. Call sim_eal() once, then sim_new() with a configuration and a seed.
 * 2. Call app_listen() on one host and app_dial() on the other. Each application sends `to_send`
 *    bytes of a pattern, verifies the bytes that it receives, and closes according to `close`.
 * 3. Call sim_run(), which checks the invariants of both stacks after each step.
 * 4. Call sim_free(), which checks the pools for leaks.
 *
 * A failed check prints the seed and the time, and aborts the test.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/impair.h>
#include <base/util/units.h>
#include <net/tcp/tcp.h>

#include "tcp_support.h"

struct sim;

struct sim_frame_info {
	uint64_t now_ns;
	unsigned from;
	const uint8_t *data; /* the whole frame, starting at the Ethernet header */
	uint32_t length;
	uint32_t seq, ack, payload;
	uint8_t flags, ecn; /* `ecn` is the ECN field of the IP header */
	uint16_t window;
	unsigned l4; /* offset of the TCP header, or 0 without TCP */
};

struct sim_config {
	uint64_t seed;
	struct rp_impair_spec impair; /* applies to both directions */
	uint64_t rtt_ns;	      /* half in each direction */
	uint64_t byte_ps;	      /* picoseconds per byte, or 0 for an unlimited rate */
	/* the maximum number of frames in transit, or 0 for no limit */
	uint32_t queue_frames;
	/*
	 * At this queue length, the link marks ECN-capable frames and drops other data. 0 disables
	 * marking.
	 */
	uint32_t mark_frames;
	uint32_t buffer_frames; /* the queue length at which the link drops, or 0 for no limit */
	uint16_t mtu;		/* 0 means 1500 */
	uint32_t header_mbufs, payload_mbufs; /* pool sizes per host, or 0 for large pools */
	/* the size of the pool for frames in transit, or 0 for a large pool */
	uint32_t rx_mbufs;
	bool watch_rx;		     /* the stacks monitor that pool for memory pressure */
	bool share_mbufs;	     /* passes frames without copying, as net_ring does */
	bool lro;		     /* delivers a TSO frame as one frame */
	bool external;		     /* each send of an application is one external buffer */
	bool trust;		     /* skips the verification of checksums, for long runs */
	struct rp_tcp_config tcp[2]; /* zero fields get the simulation's defaults */
	/* Is called for each sent frame. Returning false drops the frame. */
	bool (*tap)(void *ctx, const struct sim_frame_info *f);
	void *tap_ctx;
	/*
	 * A host pauses for up to `pause_ns` after one in `pause_every` loop iterations. 0 disables
	 * pauses.
	 */
	uint32_t pause_every;
	uint64_t pause_ns;
	unsigned check_every; /* steps between invariant checks, or 0 for every step */
};

struct sim_host {
	struct rp_tcp_stack *stack;
	struct rte_mempool *header_pool, *payload_pool, *rx_pool;
	unsigned header_free, payload_free, rx_free;
};

struct sim {
	struct sim_config config;
	uint64_t now_ns, steps;
	struct sim_host host[2];
	struct rp_impair impair[2]; /* indexed by sender */
	uint64_t link_free_ns[2];
	uint64_t frames[2], dropped_queue[2], marked[2];
	uint64_t supers[2]; /* TSO frames, which the simulation segments like a NIC */
	uint32_t queue_most[2];
	struct sim_heap {
		struct sim_event *events;
		uint32_t count, size;
	} heap[2]; /* indexed by receiver */
	uint64_t event_seq;
	uint64_t paused_ns[2]; /* the end of each host's pause */
	struct rp_rand rand;
	uint32_t in_queue[2];
	/* The payload bytes that each host sent, and those that the network delivered. */
	uint64_t payload_sent[2], payload_through[2];
	bool cut;
};

struct sim_event {
	uint64_t at_ns, seq;
	struct rte_mbuf *m;
};

/** Starts EAL. Returns 0 on success. */
int sim_eal(void);

/**
 * Returns the address family: 6 if the environment has RP_FAMILY=6, and otherwise 4. With IPv6, the
 * MTU is 20 bytes larger so that segments keep their size.
 */
unsigned sim_family(void);

/** Returns an endpoint of `host`, whose address is 10.0.0.1 or 10.0.0.2 (fd00::1 or fd00::2). */
struct rp_endpoint sim_endpoint(unsigned host, uint16_t port);

/** Returns the MTU of the simulated link for the current address family. */
uint16_t sim_mtu(const struct sim_config *config);

/** Creates a simulation, which sim_free() destroys. */
struct sim *sim_new(const struct sim_config *config);

/**
 * Runs until `until_ns` or until the optional `done` returns true. Returns true in the latter case.
 */
bool sim_run(struct sim *s, uint64_t until_ns, bool (*done)(void *ctx), void *ctx);

/** Advances to the next event or deadline. Returns false if the clock reached `until_ns` first. */
bool sim_step(struct sim *s, uint64_t until_ns);

/** Runs one loop iteration of `host` at the current time. */
void sim_poll(struct sim *s, unsigned host);

/** Changes the impairment of both directions. */
void sim_set_impair(struct sim *s, const struct rp_impair_spec *spec);

/** Delivers a frame to host `to` as if the frame came from the network. */
void sim_inject(struct sim *s, unsigned to, const void *frame, uint32_t length);

/** Destroys the simulation and checks for leaks. All connections must be closed or in TIME-WAIT. */
void sim_free(struct sim *s);

__attribute__((noreturn, format(printf, 2, 3))) void sim_fail(
	const struct sim *s, const char *format, ...);
#define SIM_CHECK(s, cond)                                                   \
	do {                                                                 \
		if (!(cond))                                                 \
			sim_fail(s, "%s:%d: %s", __FILE__, __LINE__, #cond); \
	} while (0)

/* Selects when a test application closes its connection. */
enum app_close { APP_CLOSE_WHEN_SENT, APP_CLOSE_ON_FIN, APP_CLOSE_NEVER };

struct app {
	struct sim *sim;
	unsigned host;
	struct rp_conn *conn;
	uint64_t pattern; /* the seed of the bytes that the application sends */
	uint64_t peer_pattern;
	uint64_t to_send, sent, received;
	uint32_t chunk; /* bytes per send, or 0 for random sizes up to 16384 */
	bool pieces;	/* fills each mbuf to the transport's preferred size */
	bool hold;	/* does not consume received data */
	uint32_t held;
	enum app_close close;
	bool echo;
	bool opened, peer_fin, closed, close_called;
	unsigned closes, writables, datas;
	enum rp_close_reason reason;
	struct rp_rand rand;
	void (*on_open)(struct app *a);
	void (*on_data)(struct app *a);
};

/** Initializes an application that sends `pattern` from `host` and expects `peer_pattern`. */
void app_init(struct app *a, struct sim *s, unsigned host, uint64_t pattern, uint64_t peer_pattern);

/** Listens, so that the application gets the next connection to `port`. Returns 0 or -errno. */
int app_listen(struct app *a, uint16_t port, const struct rp_conn_options *options);

/** Dials `port` on the other host. Returns 0 or -errno. */
int app_dial(struct app *a, uint16_t port, const struct rp_conn_options *options);

/** Sends data until the transport refuses more or `to_send` is reached. */
void app_pump(struct app *a);

/** Consumes the received bytes that the application has held back. */
void app_consume(struct app *a);

/** Closes the connection, unless it is already closing. */
void app_close(struct app *a);

/** Returns the byte of `pattern` at `offset`. */
uint8_t app_byte(uint64_t pattern, uint64_t offset);

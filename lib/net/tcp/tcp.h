/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The TCP stack of one lcore, including the network layer (net/ip) below it. The stack is sans-I/O:
 * the caller supplies frames and the time, and receives frames and events. All memory is allocated
 * at creation. lib/net/tcp/README.md describes the design.
 *
 * 1. rp_tcp_create() takes the interface, the mbuf pools, the limits and a secret.
 * 2. rp_tcp_transport() returns the interface of base/util/transport.h: dial, listen, send and
 *    so on.
 * 3. In each loop iteration, pass received frames to rp_tcp_rx() and do the shard's other work.
 *    Then call rp_tcp_poll() to deliver events and build segments, and call rp_tcp_tx() until it
 *    returns fewer frames than requested.
 * 4. rp_tcp_next_deadline() says how long the loop may sleep.
 * 5. rp_tcp_destroy() frees everything.
 *
 * Events. Only rp_tcp_poll() delivers events. An event handler may call any transport function on
 * any connection; a connection that ends inside a handler is freed later. Sends, consumes and
 * closes made outside a handler take effect in the next rp_tcp_poll().
 *
 * Sending. send() accepts any mbuf chain, and is cheapest for chains that are not shared. Small
 * pieces are coalesced by copying. Large pieces are sent in place and freed when they are
 * acknowledged. Outgoing frames can therefore contain mbufs with a reference count above 1. The
 * driver must not modify those mbufs, and RTE_ETH_TX_OFFLOAD_MBUF_FAST_FREE must be off.
 *
 * Pools. Each frame that the port has not yet freed holds an mbuf of net.header_pool, or of
 * net.control_pool if the frame has no data. net.payload_pool supplies an indirect mbuf for each
 * segment boundary inside a sent mbuf, and for each received segment that overlaps another. Without
 * a payload pool, the header pool must be large enough for these too. Header mbufs need at least 94
 * bytes after the headroom; with more, small payloads (up to 256 bytes) are copied into the header
 * mbuf.
 *
 * Only the lcore that owns the stack may call these functions. Any thread may read the counters.
 * Every `now_ns` parameter is the caller's monotonic time in nanoseconds.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/transport.h>
#include <net/ip/net.h>
#include <net/ip/place.h>

struct rp_tcp_stack;

struct rp_tcp_counters {
#define X(name, text) uint64_t name;
#include <net/tcp/tcp_counters.def>
#undef X
};

/** Connection options for the peers in a prefix. The longest matching prefix applies. */
struct rp_tcp_route {
	union rp_ip prefix;
	uint8_t prefix_length;		/**< 0..128; add 96 for an IPv4 prefix */
	struct rp_conn_options options; /**< fields that are 0 use the stack's default */
};
#define RP_TCP_ROUTES_MAX 16

/** The lower bound on a peer's MSS, which limits the overhead of headers. */
#define RP_TCP_MSS_MIN 88
/** The default of rp_tcp_config.segments_max. */
#define RP_TCP_SEGMENTS_DEFAULT 65536

/** When a listener replies with SYN cookies (RFC 4987). */
enum rp_syn_cookies {
	RP_SYN_COOKIES_AUTO,   /**< while the listener's backlog is full */
	RP_SYN_COOKIES_OFF,    /**< never; a SYN that finds the backlog full is dropped */
	RP_SYN_COOKIES_ALWAYS, /**< for tests */
};

/** How the initial slow start ends. */
enum rp_slow_start {
	RP_SLOW_START_CSS,   /**< HyStart++ with conservative slow start (RFC 9406) */
	RP_SLOW_START_EXIT,  /**< as soon as the RTT rises */
	RP_SLOW_START_PLAIN, /**< only on a loss or an ECN mark */
};

/** Parameters of rp_tcp_create(). "0 = x" means that zero selects the default x. */
struct rp_tcp_config {
	/**
	 * Configuration of the network layer. The stack sets on_neigh_failed and the secret itself.
	 * By default the neighbour cache has an entry for each connection, and some to spare.
	 */
	struct rp_net_config net;
	/**
	 * The port's receive pool, or NULL to disable monitoring. With less than a quarter free,
	 * the stack accepts no connections and offers smaller windows. With less than a tenth free,
	 * the stack also discards out-of-order data.
	 */
	struct rte_mempool *rx_pool;

	uint32_t connections_max; /**< 0 = 1024 */
	uint32_t listeners_max;	  /**< 0 = 16 */
	/** TIME-WAIT records; 0 = 4 * connections_max. A full table drops the oldest. */
	uint32_t time_wait_max;
	uint32_t segments_max;	 /**< segments queued or in flight, all connections; 0 = 65536 */
	uint32_t reassembly_max; /**< out-of-order ranges of all connections; 0 = 4096 or more */
	/**
	 * Half-open connections per listener; 0 = 128. All listeners together may use at most half
	 * of connections_max.
	 */
	uint32_t backlog;
	enum rp_syn_cookies syn_cookies;
	uint32_t send_buffer_bytes; /**< per connection; 0 = 1 MiB */
	/**
	 * Limit on the part of the send buffer that has not been sent yet; 0 = 128 KiB. A low limit
	 * keeps the data in the CPU cache, and lets the application put urgent data ahead of bulk
	 * data.
	 */
	uint32_t unsent_bytes_max;
	/**
	 * Receive buffer of a connection; 0 = 1 MiB; at most 1 GiB. The stack reduces it to what
	 * the two mbuf limits below let one connection keep behind a hole.
	 */
	uint32_t receive_buffer_bytes;
	/** Out-of-order ranges of one connection; 0 = half of ooo_mbufs_max. */
	uint32_t ooo_ranges_max;
	/**
	 * Out-of-order mbufs of one connection; 0 = enough for the receive buffer; at most 32768.
	 */
	uint32_t ooo_mbufs_max;
	/**
	 * Out-of-order mbufs of all connections; 0 = twice ooo_mbufs_max. Keep it below the size of
	 * the receive pool. A connection may use seven eighths of what the others leave.
	 */
	uint32_t ooo_mbufs_total;
	/**
	 * Supplies the send buffers of guests (guest.h), or is NULL. Only their owner allocates.
	 */
	struct rte_mempool *guest_pool;
	uint32_t guest_shared_mbufs;	/**< what guests may queue besides one mbuf each */
	uint16_t port_first, port_last; /**< ephemeral port range; 0 = 32768..60999 */

	struct rp_tcp_route routes[RP_TCP_ROUTES_MAX];
	uint32_t route_count;

	uint64_t rto_min_ns;	   /**< default minimum RTO; 0 = 200 ms */
	uint64_t rto_max_ns;	   /**< 0 = 60 s */
	uint64_t ack_delay_max_ns; /**< default delayed-ACK timeout, below 500 ms; 0 = 40 ms */
	uint64_t user_timeout_ns;  /**< default user timeout; 0 = 180 s */
	/** Each flag disables a TCP option, which is then neither offered nor accepted. */
	bool no_timestamps, no_sack, no_window_scale;
	bool no_tail_probes; /**< disables tail loss probes (RFC 8985 section 7) */
	enum rp_slow_start slow_start;
	/** keeps cwnd after an idle period (RFC 5681 section 4.1) */
	bool no_idle_restart;
	uint8_t receive_shift_least; /**< minimum window scale to offer; at most 14 */

	uint64_t time_wait_ns; /**< 2 MSL; 0 = 60 s */
	uint64_t fin_wait_ns;  /**< idle timeout in FIN-WAIT-2 after close(); 0 = 60 s */
	/**
	 * Reduce the MSS after three consecutive timeouts of a large segment. This recovers from
	 * path MTU black holes, as a minimal form of RFC 4821.
	 */
	bool pmtu_blackhole;

	uint8_t secret[16]; /**< cryptographically random key for ISNs, ports and SYN cookies */
	uint64_t seed;	    /**< random seed for choices that need not be secret */
	struct rp_tcp_counters *counters; /**< borrowed; NULL selects internal counters */

	/**
	 * The node's RSS function (net/ip/place.h) and this stack's shard number. Dialed
	 * connections get a local port that hashes to this shard, so two shards never pick the same
	 * port. `place` must outlive the stack. NULL means that this stack owns all flows.
	 */
	const struct rp_place *place;
	uint32_t shard;
	/**
	 * Called for a packet whose flow belongs to another shard; required if `place` is set. For
	 * a segment, the callback takes ownership of packet->m and forwards it to
	 * rp_tcp_rx_packets() on `shard`. An ICMP error goes to rp_tcp_rx_error().
	 */
	void (*redirect)(void *ctx, uint32_t shard, const struct rp_net_packet *packet);
	void *place_ctx;
};

/**
 * Creates a TCP stack and its network layer.
 *
 * @param config Copied; the pools and other objects that it points to are borrowed.
 * @return The stack, or NULL with errno set to EINVAL or ENOMEM.
 */
struct rp_tcp_stack *rp_tcp_create(const struct rp_tcp_config *config, uint64_t now_ns);

/**
 * Destroys a stack and frees all its mbufs. Remaining connections get no event.
 *
 * @param stack May be NULL.
 */
void rp_tcp_destroy(struct rp_tcp_stack *stack);

/**
 * Returns the stack's transport interface, named "tcp". The pointer is valid until
 * rp_tcp_destroy().
 */
struct rp_transport *rp_tcp_transport(struct rp_tcp_stack *stack);

/** Returns the network layer below the stack. The pointer is valid until rp_tcp_destroy(). */
struct rp_net *rp_tcp_net(struct rp_tcp_stack *stack);

/**
 * Processes frames received from the port. Events and replies follow in the next rp_tcp_poll().
 *
 * @param frames n Ethernet frames of any protocol; the stack takes ownership.
 */
void rp_tcp_rx(struct rp_tcp_stack *stack, struct rte_mbuf **frames, unsigned n, uint64_t now_ns);

/**
 * Processes, in order, segments that another lcore's stack validated and redirected here.
 *
 * @param packets n mbufs from the redirect callback of a stack on the same interface; this stack
 *   takes ownership.
 */
void rp_tcp_rx_packets(
	struct rp_tcp_stack *stack, struct rte_mbuf **packets, unsigned n, uint64_t now_ns);

/**
 * Processes an ICMP error that another lcore's stack redirected here.
 *
 * @param error The packet given to the redirect callback; borrowed during the call.
 */
void rp_tcp_rx_error(
	struct rp_tcp_stack *stack, const struct rp_net_packet *error, uint64_t now_ns);

/**
 * Runs expired timers, then delivers the events and builds the output of each connection that has
 * work. The work per call is bounded. An idle call is cheap, and several calls per loop iteration
 * are allowed.
 *
 * @return The number of timers and connections served; 0 means that the stack is idle.
 */
unsigned rp_tcp_poll(struct rp_tcp_stack *stack, uint64_t now_ns);

/**
 * Removes frames that are ready for the port from the transmit queue.
 *
 * @param out Receives up to `max` frames, which the caller then owns.
 * @return The number of frames.
 */
unsigned rp_tcp_tx(struct rp_tcp_stack *stack, struct rte_mbuf **out, unsigned max);

/**
 * Returns the time at which rp_tcp_poll() and rp_tcp_tx() must be called if no frame arrives.
 *
 * @return The time in nanoseconds; a past time if work is pending, or RP_NEVER.
 */
uint64_t rp_tcp_next_deadline(const struct rp_tcp_stack *stack);

/**
 * Sets a lower bound on the minimum RTO of all current and future connections. The shard passes
 * twice the longest pause of its loop, because a pause delays ACKs by as much.
 *
 * @param rto_min_ns The bound in nanoseconds.
 */
void rp_tcp_set_rto_floor(struct rp_tcp_stack *stack, uint64_t rto_min_ns);

/**
 * Prefetches the cache lines that a send on this connection touches. A caller that sends on many
 * connections calls this function a few connections ahead.
 */
void rp_tcp_prefetch(const struct rp_conn *c);

/** Returns the stack's live counters. Any thread may read the fields with relaxed loads. */
const struct rp_tcp_counters *rp_tcp_counters(const struct rp_tcp_stack *stack);

/** The current numbers of connections and other records. */
struct rp_tcp_usage {
	uint32_t connections, half_open, time_wait, segments, ranges, timers;
};

/** Fills *usage with the numbers of connections, records and timers that the stack uses now. */
void rp_tcp_usage(const struct rp_tcp_stack *stack, struct rp_tcp_usage *usage);

/** A snapshot of a connection for `show tcp`. Sizes are in bytes. */
struct rp_tcp_info {
	struct rp_endpoint local, peer;
	const char *state;
	bool passive;
	uint16_t mss;
	bool sack, timestamps;
	bool ecn;		/**< ECN was negotiated and outgoing data is ECN-capable */
	const char *congestion; /**< "cubic", "dctcp" or "reno" */
	uint16_t path_mtu;	/**< learned from ICMP or black-hole detection; 0 if unknown */
	/** an idle time of 0 means that keepalive is off */
	uint64_t keepalive_idle_ns, keepalive_interval_ns;
	/** probe limit, and probes unanswered so far */
	uint32_t keepalive_probes, keepalive_sent;
	uint8_t send_shift, receive_shift;
	uint32_t cwnd, ssthresh, pipe;
	uint32_t send_window, receive_window;
	uint32_t unsent, unacked; /**< bytes not yet sent, and sent but unacknowledged */
	uint32_t unconsumed, ooo; /**< bytes delivered but not consumed, and bytes out of order */
	uint64_t srtt_ns, rttvar_ns, rtt_min_ns, rto_ns, rto_floor_ns;
	uint64_t reo_window_ns;
	uint32_t backoff;
	bool recovery, reordering;
	bool reduced; /**< cwnd was reduced with ECN on, and that window is not yet acknowledged */
	uint64_t rtx_segments, rtos, tlps, undos;
	uint64_t bytes_sent, bytes_received;
	uint64_t opened_ns, deadline_ns; /**< the deadline is RP_NEVER if no timer runs */
	/**
	 * The timer that expires at deadline_ns: "rto", "tlp", "reorder", "probe", "persist", "ack"
	 * (delayed ACK), "keepalive", "fin-wait" or "none".
	 */
	const char *timer;
};

/** Fills *info with the current state of a connection. The strings in *info are static. */
void rp_tcp_conn_info(const struct rp_conn *c, struct rp_tcp_info *info);

/**
 * Calls `cb` with a snapshot of each of the first `count_max` connections. The callback must not
 * call the transport.
 *
 * @return The number of calls.
 */
uint32_t rp_tcp_foreach(const struct rp_tcp_stack *stack, uint32_t count_max,
	void (*cb)(void *ctx, const struct rp_tcp_info *info), void *ctx);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* x */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>
#include <cluster/link/link.h>
#include <cluster/stream/deliver.h>
#include <net/tcp/tcp.h>
#include <queue/queue.h>
#include <queue/trace.h>

struct rp_engine;

#define RP_ENGINE_PORTS_MAX 16

#define RP_ENGINE_COUNTERS(X)                                                                       \
	X(frames_rerouted, "Link frames passed to another shard")                                   \
	X(frames_misrouted,                                                                         \
		"Link frames addressed to a shard that does not exist; their bundle was closed")    \
	X(frames_overrun,                                                                           \
		"Link frames lost because a ring between shards was full; their bundle was closed") \
	X(frames_broken,                                                                            \
		"Link frames dropped because their bundle was closed before they were processed")   \
	X(packets_redirected,                                                                       \
		"TCP segments and ICMP errors redirected to the shard that owns their connection")  \
	X(packets_dropped,                                                                          \
		"Redirected packets dropped because the ring to the other shard was full")          \
	X(packets_out, "Ethernet frames sent through the transmit queue of another shard")          \
	X(packets_out_dropped,                                                                      \
		"Ethernet frames from another shard dropped because the transmit queue was full")   \
	X(neighbour_updates_lost,                                                                   \
		"Neighbour table updates not passed to another shard because the ring was full")    \
	X(control_messages_lost,                                                                    \
		"Messages to the control thread lost because the ring and its backlog were full")   \
	X(grpc_responses, "Frames received over the gRPC fallback to which the shard responded")

struct rp_engine_counters {
#define X(name, help) uint64_t name;
	RP_ENGINE_COUNTERS(X)
#undef X
};

/** What SNAPSHOT fills: allocated by control, read by it after SNAPSHOT_DONE. */
struct rp_engine_queue_view {
	char name[RP_NAME_BYTES_MAX + 1];
	struct rp_queue_info info; /**< its name span is not valid */
};

struct rp_engine_connection_view {
	uint32_t port;
	struct rp_tcp_info info;
};

struct rp_engine_neighbour_view {
	uint32_t port;
	struct rp_neigh_info info;
};

struct rp_engine_address_view {
	uint32_t port;
	struct rp_net_address_info info;
};

/** A peer on one shard: what Deliver has for it found, and its links, as far as it knows them. */
struct rp_engine_peer_view {
	uint64_t node;
	bool linked; /**< this shard leads, and the peer may have links */
	struct rp_link_info info;
	bool unary; /**< the gRPC path is found */
	struct rp_deliver_info deliver;
	/** Streams of this shard's queues, by the link of the bundle that they go by. */
	uint32_t streams_out[RP_SHARDS_MAX], streams_in[RP_SHARDS_MAX];
};

#define RP_ENGINE_NO_PORT UINT32_MAX

/** A link that this shard has. */
struct rp_engine_line_view {
	uint32_t port; /**< RP_ENGINE_NO_PORT: a kernel socket */
	struct rp_link_line_info info;
};

enum rp_engine_view_kind {
	RP_ENGINE_VIEW_QUEUES,
	RP_ENGINE_VIEW_CONSUMERS,
	RP_ENGINE_VIEW_STREAMS,
	RP_ENGINE_VIEW_MESSAGES, /**< of an exact queue; cursor: how many to skip */
	RP_ENGINE_VIEW_TRACES,	 /**< of an exact queue, by what `trace` says */
};

#define RP_ENGINE_VIEW_ROWS 512
/** Positions of a table that one view looks at: it bounds what it costs the shard. */
#define RP_ENGINE_VIEW_SLOTS 8192

/** Texts and numbers of a row; which of the three infos, its kind says. */
struct rp_engine_view_row {
	char name[RP_NAME_BYTES_MAX + 1];
	char match[RP_TAIL_BYTES_MAX + 1];
	union {
		struct rp_queue_info queue; /**< spans in these are not valid */
		struct rp_queue_consumer_info consumer;
		struct rp_deliver_stream_info stream;
	};
};

/** Messages of one page, and bytes of each value. */
#define RP_ENGINE_VIEW_MESSAGES_MAX 64
#define RP_ENGINE_VIEW_VALUE_BYTES 4096

struct rp_engine_view_message {
	struct rp_queue_message_info info; /**< its payload is not valid */
	uint8_t tail[RP_TAIL_BYTES_MAX];
	uint32_t value_length; /**< of the whole */
	uint8_t value[RP_ENGINE_VIEW_VALUE_BYTES];
};

/** Which traces are meant. */
struct rp_engine_view_trace {
	uint64_t idx;	/**< that message; 0: those above */
	uint64_t above; /**< a serial */
	uint32_t next;	/**< first follow the next so many; above is set by it */
	uint64_t for_ns;
};

/** One page of a shard's queues, consumers or streams; the whole is too large for one snapshot. */
struct rp_engine_view {
	/* in */
	enum rp_engine_view_kind kind;
	char name[RP_NAME_BYTES_MAX + 1]; /**< only queues that begin with it, or are it */
	bool exact;
	uint32_t cursor; /**< 0, or `next` of the page before */
	struct rp_engine_view_trace trace;
	/* out */
	bool filled;
	uint64_t now_ns;
	uint32_t next; /**< 0: that was the last page */
	uint32_t row_count;
	bool has_times; /**< of an exact queue: as rp_queue_times_of() */
	struct rp_queue_times wait, accept;
	uint32_t place_count; /**< of an exact queue: where its consumers are */
	struct rp_queue_place places[RP_PEERS_MAX];
	struct rp_engine_view_row rows[RP_ENGINE_VIEW_ROWS]; /**< MESSAGES, TRACES: the queue */
	uint32_t message_count;
	struct rp_engine_view_message messages[RP_ENGINE_VIEW_MESSAGES_MAX];
	uint32_t trace_count;
	struct rp_queue_trace traces[RP_QUEUE_TRACES];
};

/** Of kernel sockets, which this layer knows nothing of. */
#define RP_ENGINE_KTCP_COUNTERS 16
#define RP_ENGINE_ADDRESSES_MAX (RP_ENGINE_PORTS_MAX * (RP_NET_ADDRESSES_MAX + 1))

/** Bucket i counts bursts of up to 2^i, the last one the rest. */
#define RP_ENGINE_BURST_BUCKETS 7
struct rp_engine_bursts {
	uint64_t counts[RP_ENGINE_BURST_BUCKETS + 1];
	uint64_t sum; /**< of what was in them */
};

/** How the loop of the shard's lcore goes; kept by lib/node/shard. */
struct rp_engine_loop {
	uint64_t loops, busy_loops, slow_loops, sleeps;
	uint64_t busy_ns, idle_ns; /**< iterations with work; those without, and sleep */
	uint64_t gap_ns_max;	   /**< longest iterate of the last seconds */
	uint64_t items;		   /**< frames and ring messages */
	/* Of the last second that had some. */
	uint64_t busy_ppm, item_cycles, message_cycles;
	struct rp_engine_bursts rx_bursts, ring_bursts;
};

struct rp_engine_snapshot {
	uint32_t queues_max; /**< in: space in queues[] */
	uint32_t queue_count;
	uint32_t connections_max;
	uint32_t connection_count;
	uint32_t neighbours_max;
	uint32_t neighbour_count;
	uint32_t address_count;
	/** What found was no space for. */
	uint32_t connections_omitted, neighbours_omitted;
	uint64_t now_ns; /**< when it was taken: what the times in it are measured from */
	struct rp_engine_counters engine;
	struct rp_queue_totals queue;
	struct rp_deliver_counters deliver;
	struct rp_deliver_info deliver_info;
	bool has_links, has_tcp;
	struct rp_link_counters links;
	uint32_t links_up;	    /**< bundles; on the leading shard */
	struct rp_tcp_counters tcp; /**< of all ports together */
	struct rp_net_counters net;
	struct rp_tcp_usage tcp_usage;
	struct rp_engine_queue_view *queues;	       /**< queues_max of them */
	struct rp_engine_connection_view *connections; /**< connections_max of them */
	struct rp_engine_neighbour_view *neighbours;   /**< neighbours_max of them */
	struct rp_engine_address_view *addresses; /**< RP_ENGINE_ADDRESSES_MAX of them, or NULL */
	struct rp_engine_peer_view *links_known;  /**< RP_PEERS_MAX of them, or NULL */
	uint32_t link_count;
	struct rp_engine_line_view *lines; /**< RP_PEERS_MAX of them, or NULL */
	uint32_t line_count;
	struct rp_engine_view *view; /**< to be filled as well; NULL = none is wanted */
	/* The shard's own, filled by lib/node/shard. */
	bool has_ktcp;
	uint64_t ktcp[RP_ENGINE_KTCP_COUNTERS]; /**< a struct rp_ktcp_counters */
	struct rp_engine_loop loop;
};

/** Fills *s but for the shard's own part. */
void rp_engine_snapshot(struct rp_engine *e, struct rp_engine_snapshot *s, uint64_t now_ns);

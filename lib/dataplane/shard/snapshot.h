/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A copy of a shard's statistics and tables, for metrics and the Admin service.
 *
 * The control thread may not read a shard's state. Instead, the control thread allocates a struct
 * rp_datapath_snapshot and lends it to the shard in a SNAPSHOT message. The shard fills the struct
 * between two loop iterations, and responds with COMMAND_DONE.
 *
 * Spans and pointers inside the copied structs refer to the shard's memory and must not be used.
 * The names are copied into separate arrays instead.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>
#include <cluster/deliver/deliver.h>
#include <cluster/link/link.h>
#include <model/attributes.h>
#include <model/client_usage.h>
#include <net/tcp/tcp.h>
#include <queue/fit.h>
#include <queue/inspect.h>

struct rp_datapath;
struct rp_ranking;

/** The maximum number of ports of a node. */
#define RP_DATAPATH_PORTS_MAX 16

#define RP_DATAPATH_COUNTERS(X)                                                                     \
	X(frames_rerouted, "Link frames passed to another shard")                                   \
	X(frames_overrun,                                                                           \
		"Link frames lost because a ring between shards was full; their bundle was closed") \
	X(packets_redirected,                                                                       \
		"TCP segments and ICMP errors redirected to the shard that owns their connection")  \
	X(packets_dropped,                                                                          \
		"Redirected packets dropped because the ring to the other shard was full")          \
	X(packets_out, "Ethernet frames sent through the transmit queue of another shard")          \
	X(packets_out_dropped,                                                                      \
		"Ethernet frames from another shard dropped because the transmit queue was full")   \
	X(neighbour_updates_lost,                                                                   \
		"Neighbour table updates not passed to another shard because the ring was full")

struct rp_datapath_counters {
#define X(name, help) uint64_t name;
	RP_DATAPATH_COUNTERS(X)
#undef X
};

/** A queue in a snapshot. */
struct rp_datapath_queue_view {
	char name[RP_NAME_BYTES_MAX + 1];
	struct rp_queue_info info; /**< info.name is not valid. */
	/** An element of rp_datapath_snapshot.details, or NULL if the queue was not chosen. */
	struct rp_queue_details *details;
};

/** A TCP connection and the index of its port. */
struct rp_datapath_connection_view {
	uint32_t port;
	struct rp_tcp_info info;
};

/** An ARP or NDP entry and the index of its port. */
struct rp_datapath_neighbour_view {
	uint32_t port;
	struct rp_neigh_info info;
};

/** A local IP address and the index of its port. */
struct rp_datapath_address_view {
	uint32_t port;
	struct rp_net_address_info info;
};

/** The state of a peer on one shard: the bundle and this shard's streams. */
struct rp_datapath_peer_view {
	uint64_t node;
	bool linked; /**< This shard is the lead and knows the peer, so `info` is authoritative. */
	struct rp_link_info info;
	bool unary; /**< The gRPC fallback is available. */
	struct rp_deliver_info streams;
};

#define RP_DATAPATH_NO_PORT UINT32_MAX

/** A link that this shard owns. */
struct rp_datapath_line_view {
	uint32_t port; /**< The port's index, or RP_DATAPATH_NO_PORT for a kernel socket. */
	struct rp_link_line_info info;
};

/** The table that a view lists. */
enum rp_datapath_view_kind {
	RP_DATAPATH_VIEW_QUEUES,
	RP_DATAPATH_VIEW_CONSUMERS,
	RP_DATAPATH_VIEW_STREAMS,
	/** The messages of one queue. */
	RP_DATAPATH_VIEW_MESSAGES,
	RP_DATAPATH_VIEW_JOBS,	 /**< The jobs among those messages. */
	RP_DATAPATH_VIEW_PARKED, /**< The parked messages among those messages. */
	/** The traces of one queue, selected by rp_datapath_view.trace. */
	RP_DATAPATH_VIEW_TRACES,
	RP_DATAPATH_VIEW_FORECAST, /**< No table, but a step of rp_datapath_view.forecast. */
};

/** The maximum number of rows in a page. */
#define RP_DATAPATH_VIEW_ROWS 512

/**
 * A row of a view. The view's kind selects the union member. `match` is a consumer's key filter.
 */
struct rp_datapath_view_row {
	char name[RP_NAME_BYTES_MAX + 1];
	char match[RP_MESSAGE_KEY_BYTES_MAX + 1];
	union {
		struct {
			struct rp_queue_info queue;
			struct rp_queue_details details;
		};
		struct rp_queue_consumer_info consumer;
		struct rp_deliver_stream_info stream;
	};
};

/** The maximum number of messages in a page, and the bytes that are copied from each value. */
#define RP_DATAPATH_VIEW_MESSAGES_MAX 64
#define RP_DATAPATH_VIEW_VALUE_BYTES ((size_t)4096)

/** A queued message with its key and the start of its value. */
struct rp_datapath_view_message {
	/**
	 * The message's value and fields are the shortened copies below. No other span is valid.
	 */
	struct rp_queue_message_info info;
	size_t omitted_bytes; /**< The part of the body that was not copied. */
	char key[RP_MESSAGE_KEY_BYTES_MAX + 1];
	char reason[RP_QUEUE_REASON_BYTES_MAX + 1];
	char group[RP_ATTRIBUTE_BYTES_MAX + 1];
	uint8_t fields[RP_DATAPATH_VIEW_VALUE_BYTES];
	uint8_t value[2 * RP_DATAPATH_VIEW_VALUE_BYTES]; /**< The body's start, and the encoding. */
};

/** Selects message traces, or starts recording traces. */
struct rp_datapath_view_trace {
	uint64_t message_id; /**< If not 0, return the trace of the message with this id. */
	uint64_t above; /**< Otherwise, return the traces with a serial number above this value. */
	/**
	 * If not 0, start tracing this many messages for at most `for_ns`, and set `above` for
	 * later requests.
	 */
	uint32_t next;
	uint64_t for_ns;
};

/** A node that has consumers of a queue. */
struct rp_datapath_place {
	uint64_t node;
	uint32_t consumers;
};

/** A request for one page of a table, and the resulting page. */
struct rp_datapath_view {
	/* Set by the control thread. */
	enum rp_datapath_view_kind kind;
	/** A prefix of the queue names to list, or the whole name if `exact` is set. */
	char name[RP_NAME_BYTES_MAX + 1];
	bool exact;
	uint64_t cursor; /**< 0 for the first page, then `next` of the previous page. */
	struct rp_datapath_view_trace trace;
	struct rp_queue_forecast *forecast; /**< Lent to the shard. */
	/* Set by the shard. */
	enum rp_queue_forecast_step forecast_step;
	bool filled;
	uint64_t now_ns;
	uint64_t next; /**< The cursor of the next page, or 0 after the last page. */
	uint32_t row_count;
	/** For a single queue that this node dispatches: the nodes that have consumers. */
	uint32_t place_count;
	struct rp_datapath_place places[RP_PEERS_MAX];
	/** In a view of messages or traces, the only row describes the queue. */
	struct rp_datapath_view_row rows[RP_DATAPATH_VIEW_ROWS];
	uint32_t message_count;
	struct rp_datapath_view_message messages[RP_DATAPATH_VIEW_MESSAGES_MAX];
	uint32_t trace_count;
	struct rp_queue_trace traces[RP_QUEUE_TRACES];
};

/** Capacity for a struct rp_ktcp_counters, whose header the sans-I/O datapath does not include. */
#define RP_DATAPATH_KTCP_COUNTERS 16
#define RP_DATAPATH_ADDRESSES_MAX (RP_DATAPATH_PORTS_MAX * (RP_NET_ADDRESSES_MAX + 1))

/** Bucket i counts bursts of up to 2^i items, and one extra bucket counts all larger bursts. */
#define RP_DATAPATH_BURST_BUCKETS 7
/** A histogram of burst sizes. */
struct rp_datapath_bursts {
	uint64_t counts[RP_DATAPATH_BURST_BUCKETS + 1];
	uint64_t sum; /**< The total number of items in all bursts. */
};

/** Statistics of the shard's loop. load.c maintains the values. */
struct rp_datapath_loop {
	/**
	 * Counts of all iterations, iterations with work, iterations longer than 1 ms, and sleeps.
	 */
	uint64_t loops, busy_loops, slow_loops, sleeps;
	uint64_t busy_ns, idle_ns; /**< Time in iterations with work, and all other time. */
	uint64_t gap_ns_max;	   /**< The longest iteration of the last 10 to 20 seconds. */
	uint64_t items;		   /**< Ethernet frames and ring messages received. */
	/*
	 * The busy share of the last second in parts per million, and the busy TSC cycles per item
	 * and per queued message in the last second that had any.
	 */
	uint64_t busy_ppm, item_cycles, message_cycles;
	struct rp_datapath_bursts rx_bursts, ring_bursts;
};

/** The largest `queues_max` of a snapshot. */
#define RP_DATAPATH_QUEUES_MAX 4096

/**
 * The statistics of a shard. The control thread provides the arrays and their capacities (the
 * `_max` fields), and the shard fills in everything else.
 */
struct rp_datapath_snapshot {
	uint32_t queues_max;
	uint32_t queue_count;
	/** The most queues that get details: first those with jobs, then the busiest. */
	uint32_t details_max;
	uint32_t details_omitted; /**< The other queues that the shard dispatches. */
	uint32_t connections_max;
	uint32_t connection_count;
	uint32_t neighbours_max;
	uint32_t neighbour_count;
	uint32_t address_count;
	/** Entries that did not fit into their array. A table is skipped if its capacity is 0. */
	uint32_t connections_omitted, neighbours_omitted;
	uint64_t now_ns; /**< When the snapshot was taken, on the shard's clock. */
	struct rp_datapath_counters datapath;
	struct rp_queues_totals queue;
	struct rp_queue_misfit misfit; /**< The result of rp_queues_misfit(). */
	struct rp_deliver_counters streams;
	struct rp_deliver_info streams_info;
	struct rp_buffer_stats buffers; /**< The shard's pool for large messages. */
	bool has_links, has_tcp;
	struct rp_link_counters links;
	/** The paths by state, and the bundles that are up. Only the lead shard reports these. */
	uint32_t link_paths[RP_LINK_PATH_STATE_COUNT], links_up;
	struct rp_tcp_counters tcp; /**< The sum over all ports, as in `net` and `tcp_usage`. */
	struct rp_net_counters net;
	struct rp_tcp_usage tcp_usage;
	struct rp_datapath_queue_view *queues;		 /**< queues_max entries. */
	struct rp_queue_details *details;		 /**< details_max entries. */
	struct rp_datapath_connection_view *connections; /**< connections_max entries. */
	struct rp_datapath_neighbour_view *neighbours;	 /**< neighbours_max entries. */
	/** RP_DATAPATH_ADDRESSES_MAX entries, or NULL. */
	struct rp_datapath_address_view *addresses;
	struct rp_datapath_peer_view *links_known; /**< RP_PEERS_MAX entries, or NULL. */
	uint32_t link_count;
	struct rp_datapath_line_view *lines; /**< RP_PEERS_MAX entries, or NULL. */
	uint32_t line_count;
	/** Receives the memory of the users' inboxes, or is NULL. */
	struct rp_queue_users *queue_users;
	struct rp_datapath_view *view; /**< A page to fill in addition, or NULL. */
	struct rp_ranking *ranking;    /**< A ranking to take one step further, or NULL. */
	/** Receives the usage of each user in the shard's NATS listener, or is NULL. */
	struct rp_client_usage_list *nats_users;
	/* The loop in shard.c fills the remaining fields. */
	bool has_ktcp;
	uint64_t ktcp[RP_DATAPATH_KTCP_COUNTERS]; /**< A struct rp_ktcp_counters. */
	struct rp_datapath_loop loop;
};

/**
 * Fills a snapshot, except for the list of queues and the fields that belong to the loop. Only the
 * datapath's thread may call this function.
 *
 * @param s A snapshot whose arrays, capacities and view have been set.
 * @param now_ns The monotonic time, from which ages are computed.
 */
void rp_datapath_snapshot(struct rp_datapath *dp, struct rp_datapath_snapshot *s, uint64_t now_ns);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of the datapath, and the functions that the datapath's files share. datapath.c
 * lists the files. Only the datapath's thread calls these functions.
 */

#include <base/util/hmap.h>
#include <base/util/list.h>
#include <dataplane/shard/datapath.h>

#include <model/zone_rules.h>

/** The peer hash table has 2^DATAPATH_PEER_BITS chains. */
#define DATAPATH_PEER_BITS 9

/** The paths from this shard to another node. */
struct datapath_peer {
	struct rp_hmap_node by_node;
	uint32_t bundle; /**< The id of the bundle that is up, or 0. */
	bool moving;	 /**< The bundle has ended, and the streams wait for one on another path. */
	bool unary;	 /**< A gRPC connection to the node is up. */
	bool is_unary_lossy; /**< That connection loses many packets. */
};

/** The number by which the datapath's tables know the control thread. Shards use their index. */
#define DATAPATH_THREAD_CONTROL RP_SHARDS_MAX

/**
 * The shard's state for one port. The TCP stack's callbacks receive this struct as their context.
 */
struct datapath_port {
	struct rp_datapath *datapath;
	const struct rp_net_front *front; /**< The transmit queue of the port's TCP stack. */
	uint32_t port;
	/** The shard whose device queue transmits this shard's frames. */
	unsigned queue_shard;
	/**
	 * A PACKETS_OUT that waits for space in the ring to `queue_shard`. Unused while its count
	 * is 0.
	 */
	struct rp_ring_msg out;
	/** A circular buffer of frames that other shards transmit through this shard, or NULL. */
	struct rte_mbuf **forward;
	uint32_t forward_head, forward_tail;
};

/** The number of classes by which a snapshot ranks the queues for details. */
#define DATAPATH_DETAIL_CLASSES 128

/** The progress of a SNAPSHOT, which describes only some queues in each loop iteration. */
struct datapath_listing {
	struct rp_ring_snapshot request; /**< `out` is NULL unless a snapshot is in progress. */
	uint32_t id_count, listed;	 /**< The selected queues, and those described so far. */
	uint32_t examined;		 /**< The views that have had their turn for details. */
	uint32_t detailed;		 /**< The views that have got details. */
	uint32_t reply_queues;		 /**< The shard's own queues that carry only responses. */
	/** The number of views of each class that are candidates for details. */
	uint32_t places[DATAPATH_DETAIL_CLASSES];
};

/**
 * The state of a shard. struct rp_datapath_config explains the fields that are copied from there.
 */
struct rp_datapath {
	uint32_t shard, shards, link_shard, link_shards, port_count, ports_foreign;
	const struct rp_datapath_ops *ops;
	void *ctx;
	struct rp_tcp_stack *tcp[RP_DATAPATH_PORTS_MAX];
	struct datapath_port port[RP_DATAPATH_PORTS_MAX];
	uint64_t stack_shards;
	/** The packets of the current burst that are redirected to each other shard. */
	struct rp_ring_msg packets_in[RP_SHARDS_MAX];
	struct rp_transport *ktcp;
	struct rp_links *links;		/**< NULL if the node has no links. */
	struct rp_buffer_pool *buffers; /**< The pool for large messages, or NULL. */
	uint64_t trim_ns;		/**< When that pool is trimmed next. */
	struct rp_deliver *streams;
	struct rp_queues *queues;
	struct rp_nats *nats; /**< The NATS listener, or NULL. */
	const struct rp_datapath_nats_ops *nats_ops;
	/** The zone rules, borrowed from the control thread. May be NULL. */
	const struct rp_zone_rules *rules;
	struct rp_hmap peers;
	struct rp_hmap_node *peer_chains[1u << DATAPATH_PEER_BITS];
	struct datapath_peer peer_entries[RP_PEERS_MAX];
	/**
	 * Each peer's RSS table, indexed like `peer_entries`. NULL if this shard has no TCP stacks.
	 */
	struct rp_place *peer_places;
	uint32_t peer_count;
	bool fallback_disabled;		    /**< The option deliver.grpc_fallback is off. */
	enum rp_ring_stop_phase stop_phase; /**< The phase of the STOP that awaits its response. */
	struct rp_datapath_counters counters;
	uint64_t stop_confirm_ns;  /**< The end of the wait for the peers' confirmation, or 0. */
	bool draining, stopping;   /**< The two causes of the queues' mode. */
	struct rp_channel channel; /**< The path from `service` to the queues. */
	struct rp_service *service;
	/** The messages that wait for space in the ring to each thread, oldest first. */
	struct rp_list outbox[DATAPATH_THREAD_CONTROL + 1];
	uint32_t outbox_count[DATAPATH_THREAD_CONTROL + 1];
	uint64_t outbox_threads;      /**< Bit mask of the threads whose outbox is not empty. */
	struct rp_ring_spares spares; /**< Received blocks, for the next commands and deliveries. */
	uint64_t now_ns; /**< The time of the current call, for callbacks that receive no time. */
	/** The bytes of the next REPORTS for each other shard, or NULL. */
	struct rp_ring_bytes *reports[RP_SHARDS_MAX];
	uint64_t reports_ns; /**< The time at which those reports are sent, or RP_NEVER. */
	/** The components that receive messages on this shard. */
	struct rp_ring_handlers handlers;
	struct datapath_listing listing;
	uint64_t listed_ids[RP_DATAPATH_QUEUES_MAX]; /**< The queues that `listing` has selected. */
	/** The warnings that queue_ops.c has logged about tasks in memory. */
};

/* ---- outbox.c ---- */

/**
 * Sends a message, unless the ring is full or the message would overtake the outbox.
 *
 * @param to A shard, or DATAPATH_THREAD_CONTROL.
 * @return 0 if the message and its data were taken, or a negative errno if the caller keeps both.
 */
int datapath_try_send(struct rp_datapath *dp, unsigned to, const struct rp_ring_msg *m);

/**
 * Sends a message, or keeps the message in the outbox until the ring has space. The function always
 * takes the message's data.
 *
 * @param to A shard, or DATAPATH_THREAD_CONTROL.
 */
void datapath_send(struct rp_datapath *dp, unsigned to, const struct rp_ring_msg *m);

/** Retries the messages in the outbox, preserving their order for each thread. */
void datapath_outbox_flush(struct rp_datapath *dp);

/** Frees the messages in the outbox. */
void datapath_outbox_free(struct rp_datapath *dp);

/* ---- paths.c ---- */

/** Handles SET_PEER: registers the peer and its paths with the links, and frees the message. */
void datapath_on_set_peer(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns);

/* ---- peers.c ---- */

/**
 * Finds the entry for a node, and creates the entry if necessary.
 *
 * @return The entry, or NULL if all RP_PEERS_MAX entries belong to peers that have a path.
 */
struct datapath_peer *datapath_peer_get(struct rp_datapath *dp, uint64_t node);

/**
 * Records that the bundle to a node came up or went down, and updates the path of the streams.
 *
 * @param bundle The id of the new bundle, or 0 if no bundle is up.
 */
void datapath_peer_set_bundle(
	struct rp_datapath *dp, uint64_t node, uint32_t bundle, uint64_t now_ns);

/** Records that the bundle to a node has ended, and that the streams wait for the next one. */
void datapath_peer_set_moving(struct rp_datapath *dp, uint64_t node);

/** Ends the wait for a peer's next bundle, because the peer itself has turned to the fallback. */
void datapath_peer_follow_fallback(struct rp_datapath *dp, uint64_t node, uint64_t now_ns);

/** Handles FALLBACK_LOSS. */
void datapath_on_fallback_loss(struct rp_datapath *dp, const struct rp_ring_msg *m);

/** Handles SET_FALLBACK, which reports whether a gRPC connection to a node is up. */
void datapath_on_set_fallback(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns);

/**
 * Applies the options of SET_LIMITS that concern the streams.
 *
 * @param value_bytes_max The size of the largest value, from which the buffer limit is derived.
 */
void datapath_streams_set_limits(
	struct rp_datapath *dp, bool fallback_enabled, uint32_t value_bytes_max, uint64_t now_ns);

/* ---- ports.c ---- */

/**
 * Creates the TCP stack of each port. datapath_ports_destroy() cleans up after a failure.
 *
 * @return 0, -EINVAL for an inconsistent assignment of ports to shards, or -ENOMEM.
 */
int datapath_ports_create(
	struct rp_datapath *dp, const struct rp_datapath_config *c, uint64_t now_ns);

/** Destroys the TCP stacks and frees the frames that wait for transmission. */
void datapath_ports_destroy(struct rp_datapath *dp);

/** Processes a PACKETS_IN, PACKETS_OUT, ICMP_IN or NEIGH message, and takes its mbufs. */
void datapath_ports_message(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns);

/**
 * Sends the output of the ports without a local device queue to the shards that transmit for this
 * shard.
 *
 * @return True if a TCP stack produced frames.
 */
bool datapath_ports_send(struct rp_datapath *dp);

/**
 * Returns true if frames wait for a ring or for rp_datapath_tx(), so that the loop must not sleep.
 */
bool datapath_ports_waiting(const struct rp_datapath *dp);

/* ---- links.c ---- */

/** The callbacks of cluster/link. The context is the datapath. */
extern const struct rp_links_ops datapath_links_ops;

/**
 * Passes a LINK message from shard `from` to this shard's links. A shard without links ignores the
 * message.
 */
void datapath_on_link(
	struct rp_datapath *dp, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns);

/**
 * Implements rp_deliver_ops.link_send. Sends a frame on the link that `hash` selects, through the
 * link's shard if necessary.
 *
 * @return 0 if the frame was taken, -EAGAIN or -ENOBUFS for backpressure, or -ENOTCONN if the
 *   bundle is down.
 */
int datapath_link_send(void *ctx, uint64_t node, uint32_t hash, struct rte_mbuf *frame);

/** Sends the frame of a FRAME_OUT on a link of this shard, and takes the mbuf. */
void datapath_on_frame_out(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns);

/** Passes the frame of a FRAME_IN to this shard's streams, and takes the mbuf. */
void datapath_on_frame_in(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns);

/* ---- clients.c ---- */

/** Sends all of rp_datapath.reports. */
void datapath_send_reports(struct rp_datapath *dp);

/** Creates dp->service. `queue` supplies the node's id and the randomness. */
void datapath_service_create(struct rp_datapath *dp, const struct rp_queues_config *queue);

/**
 * Handles a message between a client and the shard of a queue, in either direction, and frees the
 * message's bytes.
 *
 * @param from The sending shard, or DATAPATH_THREAD_CONTROL.
 */
void datapath_on_client_message(struct rp_datapath *dp, unsigned from, const struct rp_ring_msg *m);

/* These functions implement the rp_queue_ops of the same names. `ctx` is the datapath. */
void datapath_client_result(void *ctx, uint64_t token, const struct rp_queue_result *result);
int datapath_client_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *delivery);
int datapath_client_notify(void *ctx, uint64_t handle, const struct rp_queue_notice *notice);
void datapath_client_recall(void *ctx, uint64_t handle);
void datapath_client_ended(void *ctx, uint64_t handle, enum rp_queue_end reason);
void datapath_client_hold(void *ctx, uint64_t holder, const struct rp_queue_delivery *delivery);
uint64_t datapath_client_submission(void *ctx, uint64_t handle, const struct rp_message *job);
int datapath_client_call(void *ctx, const struct rp_queue_request *request, const uint8_t *body);

/* ---- stream_ops.c ---- */

/**
 * Returns the limit for the stream buffers of one peer. Large records wait at half of the limit,
 * and the other half is for the records that are sent unasked.
 */
static inline uint64_t datapath_peer_buffer_bytes(uint32_t value_bytes_max)
{
	return RP_MIN(
		RP_MAX(value_bytes_max * 30ull, 256ull << 20), 3ull * RP_QUEUE_FRAME_BYTES_MAX);
}

/** Creates dp->streams. Returns 0, -EINVAL or -ENOMEM. */
int datapath_streams_create(struct rp_datapath *dp, const struct rp_datapath_config *c);

/** Implements rp_queue_ops.send with rp_deliver_send(). `ctx` is the datapath. */
uint8_t *datapath_stream_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes);

/** Implements rp_queue_ops.version with rp_deliver_version(). `ctx` is the datapath. */
uint8_t datapath_stream_version(void *ctx, uint64_t node, uint32_t hash);

/** Implements rp_queue_ops.congested with rp_deliver_congested(). `ctx` is the datapath. */
bool datapath_stream_congested(void *ctx, uint64_t node, uint32_t hash);
uint8_t *datapath_stream_send_shared(void *ctx, uint64_t node, uint32_t hash, uint32_t head_bytes,
	struct rp_buffer *buffer, struct rp_span rest);
bool datapath_stream_congested_large(void *ctx, uint64_t node, uint32_t hash);
/** Implements rp_queue_ops.load. */
struct rp_link_load datapath_stream_load(void *ctx, uint64_t node, uint32_t hash, uint64_t now_ns);

/** Implements rp_queue_ops.bulk_ns. */
uint64_t datapath_stream_bulk_ns(void *ctx, uint64_t node, uint32_t hash);

/** Passes the frame of a FALLBACK_IN to the streams, takes the mbuf, and responds. */
void datapath_on_fallback_in(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns);

/** Passes the result of a gRPC call, from FALLBACK_OUT_DONE, to the streams. */
void datapath_on_fallback_out_done(
	struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns);

/* ---- nats_mesh.c ---- */

/** Passes the block of a NATS message to the listener. */
void datapath_nats_block(struct rp_datapath *dp, const struct rp_ring_msg *m);

/** Implements rp_queue_ops.nats_frame. `ctx` is the datapath. */
bool datapath_nats_frame(
	void *ctx, uint64_t node, struct rp_span contents, struct rp_buffer *buffer);

/** Implements rp_queue_ops.exhausted. `ctx` is the datapath. */
void datapath_nats_exhausted(
	void *ctx, struct rp_span name, struct rp_span group, uint64_t id, uint32_t deliveries);

/* ---- queue_ops.c ---- */

/** The callbacks of the queues. The context is the datapath. */
extern const struct rp_queue_ops datapath_queue_ops;

/* ---- listing.c ---- */

/** Begins to answer a SNAPSHOT. A shard with few queues responds before this function returns. */
void datapath_listing_start(struct rp_datapath *dp, const struct rp_ring_snapshot *request);

/** Continues the SNAPSHOT that is in progress, and sends the response at its end. */
void datapath_listing_step(struct rp_datapath *dp);

/* ---- view.c ---- */

/** Fills the output fields of a view with the page that its input fields select. */
void datapath_view_fill(struct rp_datapath *dp, struct rp_datapath_view *v, uint64_t now_ns);

/* ---- inbox.c ---- */

/** Handles SET_CATALOG, as an rp_ring_handler_fn whose context is the datapath. */
void datapath_on_set_catalog(
	void *datapath, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns);

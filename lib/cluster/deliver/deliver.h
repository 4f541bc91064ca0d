/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Deliver streams: reliable, ordered byte streams between the shards of two nodes. The queue engine
 * sends its frames on streams. proto/wire-protocol.md specifies the protocol.
 *
 * A queue's hash selects a shard on each node and a link of the bundle. Two nodes therefore divide
 * the hashes into intervals within which all of these choices are the same. Each interval has one
 * bidirectional stream, which connects one shard of each node.
 *
 * A stream cuts its bytes into frames, and sends the frames on a link or through the gRPC fallback.
 * Credit limits the frames in flight, so the queues and rings on the way stay bounded.
 *
 * A large record travels in a second lane of its stream, from a buffer to a buffer. The lanes take
 * turns frame by frame, so the bytes of other hashes overtake the record. The bytes of one hash
 * always stay in order. The hashes get equal shares of that lane.
 *
 * The layer never retransmits. If a frame may have been lost, the stream is reset: both ends
 * discard their buffers, notify their users and open the stream again. An end receives no byte that
 * was sent after a loss before that end has notified its user.
 *
 * The layer is sans-I/O, and one thread owns an object. Every `now_ns` is a monotonic time.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/buffer.h>
#include <base/util/cluster_version.h>
#include <cluster/link/frame.h>
#include <model/link_load.h>

struct rte_mbuf;
struct rte_mempool;
struct rp_deliver;

/** rp_deliver_send() treats a record of this size as large. No batch of small messages is. */
#define RP_DELIVER_LARGE_BYTES (80u << 10)
/** A larger head of a record in rp_deliver_send_shared() takes frames of its own. */
#define RP_DELIVER_HEAD_BYTES_MAX 400

/** The smallest window. A receiver returns credit long before a sender has used this much. */
#define RP_DELIVER_WINDOW_BYTES_MIN (64u << 10)
/** The largest number of frames with payload that a stream has in flight. */
#define RP_DELIVER_WINDOW_FRAMES 256
/** The largest frame on the gRPC fallback, including the header. */
#define RP_DELIVER_FALLBACK_BYTES_MAX (128u << 10)

/** The path on which a node sends its frames to a peer. */
enum rp_deliver_path {
	RP_DELIVER_PATH_NONE,
	RP_DELIVER_PATH_FALLBACK,
	RP_DELIVER_PATH_LINK,
};

/* clang-format off */
#define RP_DELIVER_COUNTERS(X)                                                                     \
	X(link_sent_bytes, "Bytes of queue traffic sent on links")                                 \
	X(link_received_bytes, "Bytes of queue traffic received on links")                         \
	X(fallback_sent_bytes, "Bytes of queue traffic sent over the gRPC fallback")               \
	X(fallback_received_bytes, "Bytes of queue traffic received over the gRPC fallback")       \
	X(shared_bytes, "Bytes of large messages passed to a link by reference, without a copy")   \
	X(frames_sent, "Stream frames sent on either path")                                        \
	X(frames_received, "Stream frames received on either path")                                \
	X(frames_stale, "Received stream frames dropped because their stream had been reset")      \
	X(opens, "Times a stream completed its handshake")                                         \
	X(resets, "Times a stream was reset because frames may have been lost")                    \
	X(fallbacks, "Times the Deliver streams to a peer switched from its links to the gRPC fallback")   \
	X(timeouts, "Times a peer did not answer a stream handshake within links.dead_after_ms")   \
	X(version_mismatches, "Stream handshakes refused because no protocol version is common")   \
	X(violations, "Received frames that violated the stream protocol or the queue protocol")   \
	X(overflows, "Streams reset because the buffers for their peer reached the limit")         \
	X(backpressure_events, "Times a stream's backlog made the queues stop sending")            \
	X(credit_waits, "Times a stream had data to send but no credit")                           \
	X(no_buffers, "Times a stream postponed a frame because packet buffers were scarce")
/* clang-format on */

struct rp_deliver_counters {
#define X(name, help) uint64_t name;
	RP_DELIVER_COUNTERS(X)
#undef X
};

/**
 * The callbacks of the stream layer. A callback may call the functions that send and that check
 * for congestion, but no other function of the layer.
 */
struct rp_deliver_ops {
	/**
	 * Sends a frame on the link that `hash` selects. Returns 0 and takes the frame, or returns
	 * a negative errno to be asked again. If a frame that was taken is lost, the path must
	 * change, or rp_deliver_on_bundle() must follow.
	 */
	int (*link_send)(void *ctx, uint64_t node, uint32_t hash, struct rte_mbuf *frame);
	/**
	 * Sends a frame in a gRPC call, and returns as link_send() does. After a success, the owner
	 * passes `node`, `hash` and `call` to rp_deliver_fallback_done().
	 */
	int (*fallback_send)(
		void *ctx, uint64_t node, uint32_t hash, uint32_t call, struct rte_mbuf *frame);

	/**
	 * Passes on received bytes, which are valid during the call. Returns the number of bytes
	 * consumed; the others are offered again when more have arrived. A negative result reports
	 * malformed data and resets the stream. If `buffer` is not NULL, the bytes are a large
	 * record in that buffer. The callback must consume the whole record, and may take a
	 * reference.
	 */
	int64_t (*receive)(void *ctx, uint64_t node, struct rp_span bytes, struct rp_buffer *buffer,
		uint64_t now_ns);
	/** Reports that bytes to or from `node` may be lost for an inclusive range of hashes. */
	void (*reset)(
		void *ctx, uint64_t node, uint32_t first_hash, uint32_t last_hash, uint64_t now_ns);
	/** Reports a change of a node's reachability. `false` implies a reset of all hashes. */
	void (*reachable)(void *ctx, uint64_t node, bool reachable, uint64_t now_ns);
	/** Reports that a stream for which rp_deliver_congested() returned true has space again. */
	void (*unblock)(void *ctx);
};

/** The configuration of one shard's streams. */
struct rp_deliver_config {
	uint64_t seed;		 /**< A random number that differs for each shard and each start. */
	uint32_t shard, shards;	 /**< This shard's index, and the number of shards on the node. */
	uint32_t links;		 /**< The number of links in a bundle. 0 means 1. */
	uint32_t window_bytes;	 /**< A stream's credit, at least RP_DELIVER_WINDOW_BYTES_MIN. */
	uint64_t peer_bytes_max; /**< The limit for the buffers of all streams to one peer. */
	uint64_t dead_after_ns;	 /**< A peer is unreachable if a handshake takes this long. */
	struct rte_mempool *pool;	/**< Supplies outgoing frames. */
	struct rp_buffer_pool *buffers; /**< Supplies the buffers of large records. May be NULL. */
	/** No device reads the frames, so a frame may refer to a buffer outside a pool's region. */
	bool without_devices;
};

/**
 * Creates the streams of a shard.
 *
 * @param config Copied. The pools must outlive the object and its frames.
 * @param ops Every callback must be set. `ops` and `ctx` must outlive the object.
 * @return The object, or NULL with errno set to EINVAL or ENOMEM.
 */
struct rp_deliver *rp_deliver_create(
	const struct rp_deliver_config *config, const struct rp_deliver_ops *ops, void *ctx);

/** Frees the object and its buffers without making callbacks. `deliver` may be NULL. */
void rp_deliver_destroy(struct rp_deliver *deliver);

/** Raises rp_deliver_config.peer_bytes_max. A lower value is ignored. */
void rp_deliver_raise_limit(struct rp_deliver *deliver, uint64_t peer_bytes_max);

/**
 * Sets the version of a cluster in Raft mode. No stream then uses a newer version, or opens to a
 * peer that lacks this one. Without the call, each stream uses the newest version of both ends.
 */
void rp_deliver_set_cluster_version(struct rp_deliver *deliver, uint8_t version);

/** Returns the version of the newest frames that may be sent for `hash` to `node`. */
uint8_t rp_deliver_version(struct rp_deliver *deliver, uint64_t node, uint32_t hash);

/**
 * Sets the path to a node. A first path makes the node reachable, and RP_DELIVER_PATH_NONE makes
 * the layer forget the node. Leaving the links resets the node's streams, and returning to the
 * links does not.
 */
void rp_deliver_set_path(
	struct rp_deliver *deliver, uint64_t node, enum rp_deliver_path path, uint64_t now_ns);

/**
 * Reports a new bundle to a node whose path is RP_DELIVER_PATH_LINK.
 *
 * @param links The number of links in the bundle.
 * @param replaces True if the bundle replaces another without a change of the path. Each open
 *   stream then sends its sequence number, and is reset only if the old bundle has lost one of
 *   its frames.
 */
void rp_deliver_on_bundle(struct rp_deliver *deliver, uint64_t node, uint32_t links, bool replaces);

/**
 * Appends a record to the stream that carries `hash` to `node`. rp_deliver_poll() sends the bytes.
 *
 * @return The address of `bytes` bytes, which the caller fills before its next call of the layer.
 *   NULL means that the node is unreachable, that a reset of the stream follows, or that the hash
 *   belongs to another shard.
 */
uint8_t *rp_deliver_send(struct rp_deliver *deliver, uint64_t node, uint32_t hash, uint32_t bytes);

/**
 * Works as rp_deliver_send() for a large record that consists of `head_bytes` bytes and `rest`.
 *
 * @param buffer Contains `rest`. The layer takes its own references.
 * @return The address of the head, or NULL.
 */
uint8_t *rp_deliver_send_shared(struct rp_deliver *deliver, uint64_t node, uint32_t hash,
	uint32_t head_bytes, struct rp_buffer *buffer, struct rp_span rest);

/** Returns true if a record for `hash` would join a backlog. The unblock() callback follows. */
bool rp_deliver_congested(struct rp_deliver *deliver, uint64_t node, uint32_t hash);

/**
 * Works as rp_deliver_congested() for a sender that adds hundreds of KiB at once. Such senders wait
 * earlier for the peer's memory, so that they leave space for the others.
 */
bool rp_deliver_congested_large(struct rp_deliver *deliver, uint64_t node, uint32_t hash);

/**
 * Returns the last time at which the stream that carries `hash` to `node` has received a KiB or
 * more in one frame, or the peer's confirmation of as much. Returns 0 if that has never happened.
 * A recent time tells a slow path, on which records wait behind others, from a silent peer.
 */
uint64_t rp_deliver_bulk_ns(struct rp_deliver *deliver, uint64_t node, uint32_t hash);

/** Returns the load of the stream that carries `hash` to `node`, or zeros without a stream. */
struct rp_link_load rp_deliver_load(
	struct rp_deliver *deliver, uint64_t node, uint32_t hash, uint64_t now_ns);

/**
 * Replaces rp_deliver_congested() for a *guest*: a sender that asks repeatedly, instead of waiting
 * for unblock(). Returns true if the guest may add a bounded amount of bytes.
 *
 * The guest and the other users take turns at a congested stream. After unblock(), the others can
 * send until the next rp_deliver_poll(). The guest is then admitted once, whatever they have sent.
 */
bool rp_deliver_admit_guest(struct rp_deliver *deliver, uint64_t node, uint32_t hash);

/**
 * Processes a frame from a node. A malformed frame is counted and logged.
 *
 * @param path The path on which the frame arrived.
 * @param frame Any bytes. The layer takes the mbuf.
 * @return False if the frame was malformed or belongs to a stream that has been reset. A gRPC call
 *   must then fail, because the sender may have no other way to learn of the reset.
 */
bool rp_deliver_on_frame(struct rp_deliver *deliver, uint64_t node, enum rp_deliver_path path,
	struct rte_mbuf *frame, uint64_t now_ns);

/**
 * Completes rp_deliver_ops.fallback_send().
 *
 * @param failed False if the peer's shard has processed the frame.
 */
void rp_deliver_fallback_done(struct rp_deliver *deliver, uint64_t node, uint32_t hash,
	uint32_t call, bool failed, uint64_t now_ns);

/** Runs the timers, and sends as much as the credit allows. Returns true if a frame was sent. */
bool rp_deliver_poll(struct rp_deliver *deliver, uint64_t now_ns);

/** Returns the time by which rp_deliver_poll() must be called again, or RP_NEVER. */
uint64_t rp_deliver_next_deadline(const struct rp_deliver *deliver);

/**
 * Checks whether the peers have processed all frames that the streams have sent. A peer that has
 * not reported so is asked for a report, which the next rp_deliver_poll() sends.
 *
 * @return True if no frame is unconfirmed, and no large record is arriving. Unsent bytes do not
 *   count; see rp_deliver_idle().
 */
bool rp_deliver_confirm(struct rp_deliver *deliver);

/** Returns true if no stream has unsent bytes, or an unfinished gRPC call with payload. */
bool rp_deliver_idle(const struct rp_deliver *deliver);

/* ---- Inspection ---- */

/** A summary of this shard's streams to one peer or to all peers. */
struct rp_deliver_info {
	uint32_t open;			/**< The streams that are open. */
	uint32_t fallback;		/**< The open streams that use the gRPC fallback. */
	uint64_t queued_bytes;		/**< The bytes that wait to be sent. */
	uint64_t buffer_bytes;		/**< The memory of the send and receive buffers. */
	uint8_t on_link[RP_SHARDS_MAX]; /**< For one peer, the open streams on each link. */
};

/** Fills `info` for one peer, or for all peers if `node` is 0. An unknown peer gives zeros. */
void rp_deliver_info(const struct rp_deliver *deliver, uint64_t node, struct rp_deliver_info *info);

/** The state of one stream. */
struct rp_deliver_stream_info {
	uint64_t node;
	uint32_t first_hash, last_hash;
	enum rp_deliver_path path;
	uint32_t link; /**< The link that carries the stream while the bundle is up. */
	bool open;
	uint8_t version;       /**< The negotiated version of the queue protocol, if open. */
	uint64_t queued_bytes; /**< The bytes that wait to be sent. */
	uint32_t credit_bytes; /**< The bytes that the stream may send now. */
	uint64_t sent_bytes, received_bytes; /**< Totals since the peer has had a path. */
	uint32_t resets;
};

/** Returns the limit of the indexes for iterating with rp_deliver_stream_at(). */
uint32_t rp_deliver_index_end(const struct rp_deliver *deliver);

/** Fills `info` from an index below rp_deliver_index_end(). Returns false if no stream is there. */
bool rp_deliver_stream_at(
	const struct rp_deliver *deliver, uint32_t index, struct rp_deliver_stream_info *info);

/** Returns the layer's counters. The pointer is valid until the object is destroyed. */
const struct rp_deliver_counters *rp_deliver_counters(const struct rp_deliver *deliver);

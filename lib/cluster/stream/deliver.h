/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The stream layer, which carries queue messages (model/qmsg.h) between one shard and other nodes.
 * The prefix rp_deliver matches the `deliver` section of the configuration.
 *
 * A message travels in one of three ways:
 *
 * - FORWARD and DELIVER messages use a stream. Each combination of queue, node and type has its own
 *   stream with its own credit, so a slow queue does not block the other queues on a link. The
 *   receiver responds to each message with a hop ack or a refusal.
 * - All other types are control messages. Control messages need no credit, and the receiver
 *   confirms them by sequence number.
 * - If the link is down or a stream stalls, messages take the gRPC fallback, with one call for each
 *   message. Some identifiers call this path "unary".
 *
 * The caller passes messages to rp_deliver_send() and received frames to rp_deliver_on_frames(),
 * reports the state of each peer, and calls rp_deliver_poll() in every loop iteration. The layer
 * acts through struct rp_deliver_ops.
 *
 * Guarantees:
 *
 * - Messages with the same queue, node and type arrive in the order in which they were sent, also
 *   when they switch between a stream and the fallback. The control messages of a queue count as
 *   one type. There is no order between types.
 * - Each FORWARD or DELIVER ends in exactly one call of on_hop_ack, on_refused or on_lost. For a
 *   control message, only on_lost is ever called.
 * - After a stream is lost, the messages that may have arrived are sent again first, with the flag
 *   RP_QMSG_REPEAT. The receiving queue removes the duplicates.
 * - An empty payload arrives as NULL.
 *
 * Only one thread may use an object. The layer reads no clock, and allocates memory only at
 * creation. Every `now_ns` is the monotonic time in nanoseconds. docs/reference/wire-protocol.md
 * specifies the frames.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <model/qmsg.h>
#include <base/util/units.h>
#include <cluster/link/frame.h>

struct rte_mbuf;
struct rte_mempool;
struct rp_deliver;

/**
 * A result of on_msg() that applies backpressure to a FORWARD or DELIVER. The message and all later
 * messages on its stream wait, and their credit is withheld, until rp_deliver_resume() offers the
 * message again. On the gRPC fallback the sender receives RP_Q_STALL and retries.
 */
#define RP_DELIVER_PAUSE RP_QSTATUS_COUNT

/** The reasons for which a queue's messages switch from a stream to the gRPC fallback. */
#define RP_DELIVER_FALLBACKS(X)                        \
	X(LINK_DOWN, "the link is down")               \
	X(STALL, "the stream stalled")                 \
	X(OPEN_REFUSED, "the peer refused the stream") \
	X(NO_STREAM, "this node has reached limits.streams")

enum rp_deliver_fallback {
#define X(name, text) RP_DELIVER_FALLBACK_##name,
	RP_DELIVER_FALLBACKS(X)
#undef X
		RP_DELIVER_FALLBACK_COUNT,
};

/**
 * Events on the path of a queue's FORWARD or DELIVER messages, reported for the queue's counters.
 */
enum rp_deliver_event {
	RP_DELIVER_EVENT_OPENED,	 /**< An OPEN frame was sent. */
	RP_DELIVER_EVENT_IDLE,		 /**< An idle stream is being closed. */
	RP_DELIVER_EVENT_FALL_BACK,	 /**< The messages switched to the gRPC fallback. */
	RP_DELIVER_EVENT_FALLBACK_ACKED, /**< The peer accepted a message over the gRPC fallback. */
};

/** The ways in which a peer can violate the protocol. A violation on a link closes the bundle. */
#define RP_DELIVER_VIOLATIONS(X)                                             \
	X(HEADER, "bad header")                                              \
	X(TYPE, "unknown or unexpected frame type")                          \
	X(FIELDS, "malformed fields")                                        \
	X(HANDLE, "unknown stream handle")                                   \
	X(ROUTE, "frame on the wrong shard")                                 \
	X(CREDIT, "credit exceeded")                                         \
	X(LENGTH, "payload length is wrong or exceeds limits.message_bytes") \
	X(SEQUENCE, "response to a message that was not sent")               \
	X(ORDER, "frames out of order")                                      \
	X(NO_BUFFERS, "out of buffers for a received message")

enum rp_deliver_violation {
#define X(name, text) RP_DELIVER_VIOLATION_##name,
	RP_DELIVER_VIOLATIONS(X)
#undef X
		RP_DELIVER_VIOLATION_COUNT,
};

/* clang-format off */
#define RP_DELIVER_COUNTERS(X)                                                                   \
	X(streams_opened, "Streams that this node opened")                                                 \
	X(streams_accepted, "Streams that peers opened to this node")                                           \
	X(streams_reset, "Inbound streams reset because a message that its queue could not take was blocking other messages") \
	X(idle_closes, "Streams closed because they were idle")                            \
	X(credit_returns, "Times a stream returned unused credit")                                  \
	X(forwards_streamed, "FORWARD messages sent on a stream, including retransmissions")                      \
	X(deliveries_streamed, "DELIVER messages sent on a stream, including retransmissions")                    \
	X(forwards_grpc, "FORWARD messages sent and answered over the gRPC fallback")                                          \
	X(deliveries_grpc, "DELIVER messages sent and answered over the gRPC fallback")                                        \
	X(controls_framed, "Control messages, such as acks, sent over a link")                                      \
	X(controls_grpc, "Control messages, such as acks, sent and answered over the gRPC fallback")                                    \
	X(grpc_failures, "Calls of the gRPC fallback that failed")                                             \
	X(retransmissions, "Messages sent again after a stream or link failed")                                           \
	X(unsendable, "Messages returned to their queue because the peer was unreachable")                           \
	X(hop_acks, "FORWARD and DELIVER messages that the peer confirmed with a hop ack")                                      \
	X(received, "FORWARD and DELIVER messages that this node accepted from peers")                                          \
	X(received_grpc, "Messages received over the gRPC fallback")                                         \
	X(received_control, "Control messages, such as acks, received from peers")                                          \
	X(backpressure_events, "Times a received message had to wait because its queue had no space")          \
	X(chunks_copied, "Parts of large messages copied out of receive buffers while the remainder was awaited")             \
	X(frames_out, "Stream frames passed to links")                                                   \
	X(frames_in, "Stream frames received from links")                                                \
	X(frames_stale, "Received frames dropped because the link to their sender is down")                   \
	X(frames_unsent, "Outgoing frames dropped because their bundle had gone down")                        \
	X(queue_full, "Messages deferred because the send queue for the peer was full")        \
	X(partial_dropped, "Partly received messages dropped because their stream closed")                  \
	X(no_buffers, "Times a stream could not allocate a buffer")
/* clang-format on */

struct rp_deliver_counters {
#define X(name, help) uint64_t name;
	RP_DELIVER_COUNTERS(X)
#undef X
	uint64_t fallbacks[RP_DELIVER_FALLBACK_COUNT];
	uint64_t violations[RP_DELIVER_VIOLATION_COUNT];
	uint64_t refused[RP_QSTATUS_COUNT]; /**< Messages that a peer refused, by status. */
	/** Messages that this shard refused, by status. */
	uint64_t refused_here[RP_QSTATUS_COUNT];
};

/**
 * The callbacks of the stream layer. The callbacks from on_msg to on_space may call
 * rp_deliver_send(), and rp_deliver_send() never calls them.
 */
struct rp_deliver_ops {
	/**
	 * Sends a frame on the link that the queue's `hash` selects. `bundle` is the id that was
	 * passed to rp_deliver_peer_up(). Returns 0 if the frame was taken, -EAGAIN if
	 * rp_deliver_on_link_space() will signal when to retry, or -ENOTCONN if the bundle is down.
	 */
	int (*frame_out)(
		void *ctx, uint64_t node, uint32_t bundle, uint32_t hash, struct rte_mbuf *frame);
	/**
	 * Reserves `bytes` in the link's output for a small frame, which saves an mbuf. The layer
	 * writes the whole frame before making any other call. A NULL result makes the layer use
	 * frame_out(). Optional.
	 */
	uint8_t *(*frame_append)(
		void *ctx, uint64_t node, uint32_t bundle, uint32_t hash, uint32_t bytes);
	/**
	 * Announces that callbacks for the queues with these hashes follow, so that the callee can
	 * prefetch their state. Optional.
	 */
	void (*on_prefetch)(void *ctx, const uint32_t *hashes, unsigned n);
	/**
	 * Sends a frame to `node` in a gRPC call. Returns 0 if the frame was taken, and the callee
	 * then passes `token` to rp_deliver_fallback_result(). After a negative errno, the layer
	 * keeps the frame and retries later.
	 */
	int (*fallback_send)(
		void *ctx, uint64_t node, uint32_t hash, struct rte_mbuf *frame, uint64_t token);
	/**
	 * Reports a protocol violation. The callee must close the bundle, which leads to
	 * rp_deliver_peer_down().
	 */
	void (*violation)(void *ctx, uint64_t node, enum rp_deliver_violation why);

	/**
	 * Passes on a message from `node`. Everything in `m` except the payload is borrowed.
	 *
	 * For FORWARD and DELIVER, the result RP_Q_OK takes the payload, RP_DELIVER_PAUSE postpones
	 * the message, and any other status refuses the message. With RP_Q_MOVED, the callee stores
	 * the queue's current epoch and dispatcher. For other types, the callee always takes the
	 * payload and the result is ignored.
	 */
	int (*on_msg)(void *ctx, uint64_t node, const struct rp_qmsg *m, uint32_t *epoch,
		uint64_t *dispatcher, uint64_t now_ns);
	/** Reports that the node has accepted a message. The layer then frees the payload. */
	void (*on_hop_ack)(void *ctx, uint64_t node, const struct rp_qmsg *m, uint64_t now_ns);
	/**
	 * Reports that the node has refused a message. The callee takes m->payload. With
	 * RP_Q_MOVED, `epoch` and `dispatcher` identify the queue's current dispatcher.
	 */
	void (*on_refused)(void *ctx, uint64_t node, const struct rp_qmsg *m,
		enum rp_qstatus status, uint32_t epoch, uint64_t dispatcher, uint64_t now_ns);
	/**
	 * Returns a message that cannot be sent, in the original order. The callee takes
	 * m->payload. The flag RP_QMSG_REPEAT is set if the message may have arrived.
	 */
	void (*on_lost)(void *ctx, uint64_t node, const struct rp_qmsg *m, uint64_t now_ns);
	/** Reports that rp_deliver_send() may succeed again after -ENOBUFS or -ENETUNREACH. */
	void (*on_space)(void *ctx, uint64_t node, uint64_t now_ns);
	/**
	 * Reports an event of the named queue. `why` is valid for RP_DELIVER_EVENT_FALL_BACK.
	 * Optional.
	 */
	void (*on_event)(void *ctx, const uint8_t *name, size_t length, enum rp_deliver_event event,
		enum rp_deliver_fallback why);
};

/** The configuration of one shard's stream layer. */
struct rp_deliver_config {
	uint64_t node;	/**< This node's id. */
	uint32_t shard; /**< This shard's index, below `shards`. */
	uint32_t shards;
	uint32_t links; /**< Links in each bundle. 0 means 1. */
	/** limits.message_bytes: the largest value, not counting the key. */
	uint32_t message_bytes_max;
	/** deliver.window_kib: the largest regular credit of a stream, in bytes. */
	uint32_t window_bytes;
	uint32_t window_messages;   /**< The largest credit in messages. 0 means 512. */
	uint32_t peer_budget_bytes; /**< The total credit for all streams from one peer. */
	/** The total credit for all peers, which payload_pool must cover. 0 means no limit. */
	uint32_t budget_bytes;
	uint32_t streams_max; /**< The limit on streams in each direction. */
	uint32_t peers_max;
	/** The limit on unconfirmed messages for one queue, node and type. 0 means 1024. */
	uint32_t stream_messages_max;
	/** links.peer_queue_frames: the limit on unconfirmed messages for one node. */
	uint32_t peer_messages_max;
	uint32_t messages_max; /**< The limit on unconfirmed messages for all nodes. */
	/**
	 * No new message is started while this many frames to a node are unconfirmed. 0 means no
	 * limit. A shard whose links are on another shard needs this limit, because the other shard
	 * cannot refuse a frame that has already crossed the ring.
	 */
	uint32_t peer_frames_max;
	uint64_t idle_ns; /**< deliver.idle_s: a stream is closed after this idle time. */
	/** Unused credit is returned after this idle time. 0 means 1 s. */
	uint64_t credit_idle_ns;
	/** A stream without progress for this long falls back to gRPC. 0 means 5 s. */
	uint64_t stall_ns;
	bool unary_fallback;
	/** The limit on concurrent gRPC calls to one node. 0 means 64. */
	uint32_t unary_window;
	struct rte_mempool *pool; /**< Supplies frames and indirect mbufs. */
	/** Stores partly received messages. NULL means `pool`. */
	struct rte_mempool *payload_pool;
};

/**
 * Creates a stream layer.
 *
 * @param config Copied. The pools must outlive the object.
 * @param ops Copied.
 * @param ctx Passed to every callback.
 * @return The object, or NULL with errno set to EINVAL or ENOMEM.
 */
struct rp_deliver *rp_deliver_create(
	const struct rp_deliver_config *config, const struct rp_deliver_ops *ops, void *ctx);

/**
 * Frees the object and all its payloads, without making any callback.
 *
 * @param d The object, or NULL.
 */
void rp_deliver_destroy(struct rp_deliver *d);

/**
 * Queues a message for a node. rp_deliver_poll() sends the message.
 *
 * @param m Copied. On success the layer takes m->payload. Callbacks receive m->cookie unchanged.
 * @return 0 on success. -ENOBUFS if too many messages wait for this queue or node, or -ENETUNREACH
 *   if neither a link nor the fallback is available; on_space() signals when to retry. -EMSGSIZE if
 *   the value exceeds message_bytes_max. -EINVAL for an invalid type, status, name or key length.
 */
int rp_deliver_send(struct rp_deliver *d, uint64_t node, const struct rp_qmsg *m, uint64_t now_ns);

/**
 * Prefetches the state for FORWARD messages that are about to be sent. The call is only a
 * performance hint.
 *
 * @param hashes The name hashes of `n` queues.
 * @param nodes The target node for each queue, or 0 to skip the queue.
 */
void rp_deliver_prefetch(
	struct rp_deliver *d, const uint32_t *hashes, const uint64_t *nodes, unsigned n);

/** Returns true if a link or the gRPC fallback to the node is available. */
bool rp_deliver_reachable(const struct rp_deliver *d, uint64_t node);

/**
 * Calls on_msg() again for the messages that were postponed with RP_DELIVER_PAUSE, on all streams.
 */
void rp_deliver_resume(struct rp_deliver *d, uint64_t now_ns);

/**
 * Reports that the bundle to a node is up. Queues on the gRPC fallback return to streams.
 *
 * @param bundle The bundle's id, which is not 0.
 * @return 0, or -ENOSPC if the layer already has peers_max peers.
 */
int rp_deliver_peer_up(struct rp_deliver *d, uint64_t node, uint32_t bundle, uint64_t now_ns);

/**
 * Reports that the bundle to a node is down. Incoming streams end and their pending messages are
 * dropped, because the peer repeats them. Outgoing messages switch to the gRPC fallback. Without
 * the fallback, on_lost returns the messages before this function returns.
 */
void rp_deliver_peer_down(struct rp_deliver *d, uint64_t node, uint64_t now_ns);

/**
 * Reports whether a gRPC connection to a node is available. If no path remains, on_lost returns the
 * waiting messages.
 *
 * @return 0, or -ENOSPC if the layer already has peers_max peers.
 */
int rp_deliver_peer_set_fallback(
	struct rp_deliver *d, uint64_t node, bool available, uint64_t now_ns);

/**
 * Applies new zone rules. Closes the streams of queues that may no longer send to their node, and
 * returns their unconfirmed messages through on_lost. Control messages are not affected.
 *
 * @param is_isolated Returns true if the named queue may not send to `node`.
 * @param ctx Passed to `is_isolated`.
 */
void rp_deliver_isolate(struct rp_deliver *d,
	bool (*is_isolated)(void *ctx, struct rp_span name, uint64_t node), void *ctx,
	uint64_t now_ns);

/**
 * Applies a change of the option deliver.unary_fallback, which allows or forbids the gRPC fallback.
 */
void rp_deliver_enable_fallback(struct rp_deliver *d, bool on, uint64_t now_ns);

/**
 * Raises the limit on the size of values. A lower value is ignored, because messages that were
 * accepted under the old limit must still reach their consumers.
 *
 * @param message_bytes_max The new limit in bytes.
 */
void rp_deliver_raise_message_bytes(struct rp_deliver *d, uint32_t message_bytes_max);

/**
 * Forgets a node that has failed or left the cluster. All its messages are returned through
 * on_lost.
 */
void rp_deliver_peer_remove(struct rp_deliver *d, uint64_t node, uint64_t now_ns);

/**
 * Processes frames that arrived on one link, in order.
 *
 * @param frames Up to RP_LINK_BURST frames that rp_frame_shard() assigns to this shard. The layer
 *   takes the mbufs.
 * @return False if a frame violated the protocol. The frames after that frame are dropped.
 */
bool rp_deliver_on_frames(
	struct rp_deliver *d, uint64_t node, struct rte_mbuf **frames, unsigned n, uint64_t now_ns);

/**
 * Processes a single frame from the peer `node` like rp_deliver_on_frames(), and takes the mbuf.
 * The caller does not learn whether the frame violated the protocol.
 */
void rp_deliver_on_frame(
	struct rp_deliver *d, uint64_t node, struct rte_mbuf *frame, uint64_t now_ns);

/** Reports that the link to a node accepts frames again after frame_out() returned -EAGAIN. */
void rp_deliver_on_link_space(struct rp_deliver *d, uint64_t node, uint64_t now_ns);

/** The response to a message that was sent over the gRPC fallback. */
struct rp_deliver_response {
	enum rp_qstatus status;
	uint32_t epoch; /**< With RP_Q_MOVED: the queue's current epoch and dispatcher. */
	uint64_t dispatcher;
};

/**
 * Processes a message that arrived from `node` over the gRPC fallback.
 *
 * @param frame The whole message as one frame. The layer takes the mbuf.
 * @param response Receives the response that the caller must send back.
 * @return 0, or -EINVAL if the frame is malformed. A malformed frame is counted as a violation, but
 *   does not close the bundle.
 */
int rp_deliver_on_fallback_frame(struct rp_deliver *d, uint64_t node, struct rte_mbuf *frame,
	struct rp_deliver_response *response, uint64_t now_ns);

/**
 * Finds the shard that must process a frame from the gRPC fallback. Any thread may call this
 * function.
 *
 * @param frame The frame's `length` bytes.
 * @param shards The number of shards of this node.
 * @return The shard's index, or -EINVAL if the frame does not contain a message.
 */
int rp_deliver_fallback_shard(const void *frame, size_t length, uint32_t shards);

/**
 * Completes a call that fallback_send() started.
 *
 * @param token The call's token. An unknown token is ignored.
 * @param error 0 if the node responded, or a negative errno if the call failed and must be retried.
 * @param response The node's response, if `error` is 0.
 */
void rp_deliver_fallback_result(struct rp_deliver *d, uint64_t token, int error,
	const struct rp_deliver_response *response, uint64_t now_ns);

/**
 * Runs the timers and sends a bounded number of frames to each peer.
 *
 * @return True if more work is pending.
 */
bool rp_deliver_poll(struct rp_deliver *d, uint64_t now_ns);

/**
 * Computes when rp_deliver_poll() must run next.
 *
 * @return A monotonic time in nanoseconds, 0 if work is pending, or RP_NEVER.
 */
uint64_t rp_deliver_next_deadline(const struct rp_deliver *d);

/** A summary of the streams and messages for one peer or for all peers. */
struct rp_deliver_info {
	uint32_t streams_out, streams_in; /**< Open streams in each direction. */
	uint32_t messages;		  /**< Messages that are unsent or unconfirmed. */
	uint32_t flows_unary;		  /**< Flows that currently use the gRPC fallback. */
	/** Bytes of credit that incoming streams have reserved. */
	uint64_t credit_given;
	bool up, unary;
};

/**
 * Summarizes the streams and messages of the layer.
 *
 * @param node A peer's id, or 0 for the sum over all peers.
 * @param info Receives the summary, which is all zero for an unknown peer.
 */
void rp_deliver_info(const struct rp_deliver *d, uint64_t node, struct rp_deliver_info *info);

/**
 * Counts this shard's streams on one link of the bundle to a node.
 *
 * @param link The link's index in the bundle.
 * @param out The number of outgoing streams is added to this value.
 * @param in The number of incoming streams is added to this value.
 */
void rp_deliver_link_streams(
	const struct rp_deliver *d, uint64_t node, uint32_t link, uint32_t *out, uint32_t *in);

/**
 * Describes a stream, or the messages of a queue that take the gRPC fallback instead of a stream.
 */
struct rp_deliver_stream_info {
	uint64_t node;
	struct rp_span name;	/**< The queue name. Valid until the next call of the layer. */
	bool out;		/**< This node is the sender. */
	enum rp_qmsg_type type; /**< FORWARD or DELIVER. */
	const char *state;	/**< A static string, such as "open". */
	uint32_t messages;	/**< Messages without a response so far. */
	uint64_t done;		/**< Messages that have had their response. */
	uint32_t credit_messages;
	uint64_t credit_bytes;
	uint64_t quiet_ns; /**< For outgoing streams: the time since the last progress. */
};

/** Returns the number of slots in the stream table, for iterating with rp_deliver_stream_at(). */
uint32_t rp_deliver_stream_slots(const struct rp_deliver *d);

/**
 * Describes the stream in a slot of the table.
 *
 * @param slot An index below rp_deliver_stream_slots().
 * @return True if `info` was filled, or false if the slot has no stream.
 */
bool rp_deliver_stream_at(const struct rp_deliver *d, uint32_t slot,
	struct rp_deliver_stream_info *info, uint64_t now_ns);

/** Returns the layer's counters. The pointer is valid until the object is destroyed. */
const struct rp_deliver_counters *rp_deliver_counters(const struct rp_deliver *d);

/** Returns a static description of a violation, or "?". Any thread may call this function. */
const char *rp_deliver_violation_text(enum rp_deliver_violation why);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The internal state of the stream layer. deliver.h describes the layer's behaviour.
 *
 *   deliver.c   creation, peers and the poll function
 *   flow.c      the queues of outgoing messages
 *   tx.c        the sender's side of a stream
 *   outbound.c  builds frames and passes them to the link
 *   fallback.c  the gRPC fallback
 *   inbound.c   dispatches received frames, and receives control messages
 *   rx.c        the receiver's side of a stream
 *   credit.c    divides the receive budget among incoming streams
 *   codec.c     the byte layout of frames
 *   view.c      describes streams for the Admin service
 *
 * A flow (struct dl_flow) is the ordered list of outgoing messages for one queue, node and kind. A
 * flow exists while it has messages or a stream. A FORWARD or DELIVER flow sends on a stream
 * (struct dl_tx), and a CONTROL flow sends through its peer's control queue. Any flow can use the
 * gRPC fallback instead.
 *
 * A stream that its flow abandons becomes an orphan. The orphan remains until the peer has
 * responded to its CLOSE, so that the stream's handle is not reused too early.
 *
 * Most functions here only change state and record which frames are wanted. rp_deliver_poll() sends
 * those frames. Only the thread that owns the object calls these functions.
 */

#include <base/util/list.h>
#include <cluster/stream/deliver.h>

#include "codec_priv.h"

/** Defaults of struct rp_deliver_config, and the range of the backoff after a failed gRPC call. */
#define DL_WINDOW_MESSAGES 512
#define DL_STREAM_MESSAGES 1024
#define DL_CREDIT_IDLE_NS (1 * RP_NS_PER_S)
#define DL_STALL_NS (5 * RP_NS_PER_S)
#define DL_FALLBACK_WINDOW 64
#define DL_FALLBACK_BACKOFF_NS_MIN (50 * RP_NS_PER_MS)
#define DL_FALLBACK_BACKOFF_NS_MAX (2 * RP_NS_PER_S)
/* The delay before a flow retries after RP_Q_STALL, a reset or a failure to get a stream. */
#define DL_WAIT_NS (200 * RP_NS_PER_MS)
/* Frames that are sent to one peer in one poll. */
#define DL_PUMP_FRAMES 256
/* Stream payload leaves 1/DL_POOL_LEFT_PART of the frame pool free for other uses. */
#define DL_POOL_LEFT_PART 4
/** The capacity for frames that were built but refused by the link, and a margin on top. */
#define DL_BACKLOG_FRAMES 64
#define DL_BACKLOG_SLACK 8
/* A payload up to this size is copied into the frame. A larger payload is attached by reference. */
#define DL_COPY_BYTES_MAX 512

/*
 * An allocator for objects of a fixed size. The memory of an object is first touched when the
 * object is used. `used` is the high-water mark, and `taken` counts the allocated objects.
 */
struct dl_slab {
	uint8_t *base;
	uint32_t size, count, used, taken;
	void *free;
};

/** The kind of messages in a flow. */
enum dl_kind {
	DL_FORWARD,
	DL_DELIVER,
	DL_CONTROL,
};

/** A read position in a payload, with the number of bytes that are left. */
struct dl_cursor {
	struct rte_mbuf *segment;
	uint32_t offset, left;
};

/** An outgoing message in a flow, or an incoming message that awaits its response. */
struct dl_msg {
	struct rp_list entry;	      /* In flow->messages or rx->backlog_messages. */
	struct rp_list control_queue; /* In peer->control_queue, for an unsent control message. */
	struct dl_flow *flow;
	struct rp_qmsg q; /* q.name points into the flow or the incoming stream. */
	uint32_t bytes;	  /* The payload's length. */
	uint32_t frames;  /* Frames that were sent and are not confirmed. */
	uint32_t seq;	  /* The sequence number of a control message. */
	bool sent;	  /* At least one frame of the message was sent. */
	/* For an incoming message: the result of on_msg(), or DL_NO_RESPONSE. */
	int response;
	uint32_t response_epoch;
	uint64_t response_dispatcher;
};

#define DL_NO_RESPONSE (-1)

enum dl_tx_state {
	DL_TX_OPENING,
	DL_TX_OPEN,
	DL_TX_CLOSING,
};

/** The frames that an outgoing stream has yet to send. */
enum dl_tx_want {
	DL_TX_WANT_OPEN = 1,
	DL_TX_WANT_RETURN = 2,
	DL_TX_WANT_CLOSE = 4,
};

/*
 * The sender's side of a stream. Messages are numbered from 1. seq_sent, seq_complete and seq_acked
 * count the messages that were started, fully sent and responded to. msgs_limit and bytes_limit are
 * the credit, as totals since the stream was opened. `remote` is the peer's handle.
 */
struct dl_tx {
	void *slab_next;
	bool live;
	uint8_t wants; /* A mask of enum dl_tx_want. */
	bool returning, reset, peer_closed;
	enum dl_tx_state state;
	enum dl_kind kind;
	struct dl_peer *peer;
	struct dl_flow *flow; /* NULL for an orphan. */
	uint32_t hash, remote;
	uint32_t seq_sent, seq_complete, seq_acked, msgs_limit;
	uint64_t bytes_sent, bytes_limit;
	struct rp_list in_peer, dirty;
};

/** The cache lines to prefetch. DL_FLOW_LINES and DL_RX_LINES are analogous. */
#define DL_TX_LINES 2

/** The outgoing messages for one queue, node and kind, oldest first. */
struct dl_flow {
	void *slab_next;
	bool live, space_wanted;
	bool started; /* A part of `next` has been sent. */
	/**
	 * `unary` means that the flow uses the gRPC fallback, and `reopen` that the flow should
	 * return to a stream.
	 */
	bool unary, call_pending, reopen;
	enum dl_kind kind;
	uint8_t name_length;
	/**
	 * `count` is the number of messages. `fallback_left` messages must take the fallback before
	 * the flow may return to a stream. `call_generation` identifies the current call.
	 */
	uint32_t hash, count, fallback_left, call_generation;
	struct dl_peer *peer;
	struct dl_flow *hash_next;
	/** Entries in the lists of the peer and of struct rp_deliver. */
	struct rp_list in_peer, ready, timer, wait_entry;
	struct rp_list messages;
	struct dl_msg *next; /* The first message that is not fully sent on the stream. */
	struct dl_cursor cursor;
	struct dl_tx *tx;
	uint64_t progress_ns; /* The time of the last progress. */
	uint64_t retry_ns;    /* When to retry, while the flow is in d->waiting. */
	uint64_t reopen_ns;   /* No stream is requested before this time. */
	uint32_t epoch;
	uint64_t dispatcher;
	uint8_t name[RP_NAME_BYTES_MAX];
};
#define DL_FLOW_LINES 5

/** The frames that an incoming stream has yet to send. PROCESS asks for dl_rx_process(). */
enum dl_rx_want {
	DL_RX_WANT_OPENED = 1,
	DL_RX_WANT_CREDIT = 2,
	DL_RX_WANT_RETURNED = 4,
	DL_RX_WANT_CLOSE = 8,
	DL_RX_WANT_PROCESS = 16,
};

/*
 * The receiver's side of a stream. The fields that a small message touches come first, to save
 * cache misses. seq_head and seq_done count the messages that have started and that have had their
 * response. A message is resolved once it has had its response. credit.c explains the byte counts.
 */
struct dl_rx {
	void *slab_next;
	bool live, paused;
	/* The sender has returned its credit and sent nothing since, so the stream has no share. */
	bool quiet;
	/* A message is incomplete, and is being discarded if too large. */
	bool partial, discard;
	/* This side has reset the stream, and whether the sender's CLOSE has arrived. */
	bool resetting, peer_closed;
	uint8_t wants;
	uint8_t kind; /* RP_FRAME_FORWARD or RP_FRAME_DELIVER. */
	uint8_t name_length;
	struct dl_peer *peer;
	struct rp_list dirty;
	struct rp_list backlog_messages; /* Complete messages that are not resolved yet. */
	uint32_t hash, remote;
	uint32_t seq_head, seq_done, acked, acked_sent, msgs_limit;
	uint32_t epoch;
	uint64_t dispatcher;
	uint64_t bytes_received, bytes_resolved, bytes_limit, reserved, base;
	/* The value of bytes_received at the end of the incomplete message. */
	uint64_t partial_end;
	uint64_t overdraft_end; /* The same for the message that has the overdraft. */
	struct rp_list credit_wait, paused_entry;
	uint8_t name[RP_NAME_BYTES_MAX];
	/* The remaining fields are rarely used, or only for messages of several frames. */
	struct rp_list in_peer;
	uint32_t partial_bytes;
	struct rp_qmsg q;
};
#define DL_RX_LINES 5

/* A control message of which only some frames have arrived. */
struct dl_partial {
	void *slab_next;
	struct rp_list entry;
	uint32_t hash, total;
	struct dl_extra extra;
	struct rp_qmsg q;
	uint8_t name[RP_NAME_BYTES_MAX];
};

/*
 * The number of links that can carry the queues of one shard. A node has no more links than shards,
 * so a shard's range of hashes overlaps at most two adjacent links: an even link and an odd link.
 */
#define DL_LINKS_OF_SHARD 2
/** The hop acks owed for the control messages of one link, for each shard of the sender. */
struct dl_acks {
	uint32_t pending; /* Bit mask of the sender's shards. */
	uint32_t seq[RP_SHARDS_MAX], hash[RP_SHARDS_MAX];
};

/** A frame that the link has refused, with the hash that selects the link. */
struct dl_backlog_frame {
	struct rte_mbuf *frame;
	uint32_t hash;
};

/** The state for one other node. */
struct dl_peer {
	struct rp_deliver *d;
	uint64_t node;
	uint32_t bundle;
	/**
	 * `up` and `unary` say whether the bundle and gRPC are available. `blocked` means that the
	 * link has refused a frame. `gone` means that the link has reported the bundle as closed,
	 * and rp_deliver_peer_down() is about to follow.
	 */
	bool up, unary, blocked, gone;
	bool space_wanted, space_due;
	struct rp_list work;  /* In d->work while the peer has something to send. */
	struct rp_list gated; /* Flows that peer_frames_max stops from starting a message. */
	/**
	 * `ready` lists the flows that can send now, and the `dirty` lists the streams with
	 * scheduled frames. `partials` lists incomplete control messages.
	 */
	struct rp_list flows, txs, rxs, ready, dirty_tx, dirty_rx, credit_wait, partials;
	uint32_t messages, tx_count, rx_count, rx_quiet, partial_count;
	/* Stream counts for each link. */
	uint32_t tx_links[RP_SHARDS_MAX], rx_links[RP_SHARDS_MAX];
	uint32_t frames_open; /* Frames of unconfirmed messages. */
	uint64_t credit_given;
	uint32_t share;		 /* A stream's share of peer_budget_bytes. */
	struct dl_rx *overdraft; /* The stream that may exceed the budget for one message. */

	struct rp_list control_queue; /* Control messages that are not fully sent. */
	bool control_started;
	struct dl_cursor control_cursor;
	struct dl_msg **ring; /* Unconfirmed control messages, indexed by sequence number. */
	uint32_t ring_head, ring_tail;

	struct dl_acks acks[DL_LINKS_OF_SHARD];

	struct rp_list fallback_ready;
	uint32_t calls_pending;
	uint64_t call_retry_at_ns, call_backoff_ns;

	struct dl_backlog_frame backlog[DL_BACKLOG_FRAMES + DL_BACKLOG_SLACK];
	uint32_t backlog_count;
};

/** The stream layer of one shard. */
struct rp_deliver {
	uint64_t now_ns;	  /* The time of the current call. */
	uint32_t frames_spare;	  /* Frames that streams may still allocate in this poll. */
	uint32_t violation_count; /* Violations of all kinds. */
	struct rp_deliver_config config;
	struct rp_deliver_ops ops;
	void *ctx;
	struct dl_slab messages, parked, flows, txs, rxs, partials;
	struct dl_flow **flow_heads;
	uint32_t flow_mask;
	struct dl_peer *peers;
	uint32_t peer_count;
	struct dl_msg **rings;
	uint32_t ring_mask;
	struct rp_list work, paused;
	/*
	 * The flows that have a stream, ordered by progress_ns. Busy flows have messages, quiet
	 * flows have none, and idle flows have had none for so long that their credit was returned.
	 */
	struct rp_list busy, quiet, idle;
	struct rp_list waiting;	 /* Flows that retry after DL_WAIT_NS. */
	uint64_t retry_at_ns;	 /* The earliest end of a peer's gRPC backoff. */
	uint64_t credit_given;	 /* Credit reserved by all incoming streams, in bytes. */
	uint32_t share;		 /* A stream's share of budget_bytes. */
	uint32_t share_messages; /* A stream's credit in messages. */
	uint32_t rx_quiet;	 /* Quiet incoming streams of all peers. */
	uint32_t overdrafts;	 /* Peers that have an overdraft. */
	bool budget_short;	 /* A stream waits for credit that other peers have reserved. */
	struct rp_deliver_counters counters;
};

/* ---- deliver.c ---- */

/**
 * Allocates an uninitialized object, which the caller returns with dl_slab_put(). Returns NULL if
 * the slab is full.
 */
void *dl_slab_get(struct dl_slab *s);

/** Frees an object. The free list overwrites the object's first pointer. */
void dl_slab_put(struct dl_slab *s, void *object);

/**
 * Returns the object at an index, which may be a free object, or NULL if the index was never used.
 */
void *dl_slab_at(const struct dl_slab *s, uint32_t index);

/** Returns the index of an object, from which handles and tokens are made. */
uint32_t dl_slab_index(const struct dl_slab *s, const void *object);

/** Returns the peer with this node id, or NULL. The search is linear, and `d` owns the peer. */
struct dl_peer *dl_peer_of(const struct rp_deliver *d, uint64_t node);

/** Makes the next rp_deliver_poll() visit the peer. */
void dl_peer_schedule(struct dl_peer *p);

/* Returns the index of the link that carries the queue with this hash. */
static inline uint32_t dl_link_of(const struct rp_deliver *d, uint32_t hash)
{
	return rp_hash_pick(hash, RP_MAX(d->config.links, 1u));
}
/** Returns true if the gRPC fallback to the peer is both available and enabled. */
bool dl_peer_can_fall_back(const struct dl_peer *p);

/*
 * Counts a violation and has the bundle closed. The caller must return at once, because all streams
 * of the peer may have been freed.
 */
void dl_violation(struct dl_peer *p, enum rp_deliver_violation why);

/* ---- outbound.c ---- */

/* Sends a frame for the queue with this hash, or adds the frame to the backlog. Takes the mbuf. */
void dl_emit(struct dl_peer *p, uint32_t hash, struct rte_mbuf *frame);

/** Retries the backlogged frames in order, and unblocks the peer if the link accepts all. */
void dl_backlog_flush(struct dl_peer *p);

/** Frees the backlogged frames after the bundle has gone down. */
void dl_backlog_drop(struct dl_peer *p);

/* Sends a frame that consists of a header and a short body. Returns false if no mbuf is free. */
bool dl_emit_small(struct dl_peer *p, uint32_t hash, struct rp_frame_header *h, const void *body,
	uint32_t length);

/*
 * Builds a frame from `head` and the next `n` payload bytes, and advances the cursor. Returns NULL,
 * with the cursor unchanged, if no mbuf is free.
 */
struct rte_mbuf *dl_frame_build(struct rp_deliver *d, const uint8_t *head, uint32_t head_length,
	struct dl_cursor *cursor, uint32_t n);

/*
 * Sends the next frame of a message, with `n` payload bytes. The first frame carries the message's
 * fields and sets *started. Returns false, without any effect, if no mbuf is free.
 */
bool dl_frame_send(struct dl_peer *p, const struct dl_msg *m, struct rp_frame_header *h,
	struct dl_cursor *cursor, bool *started, uint32_t n, const struct dl_extra *extra,
	bool with_name);

/*
 * Copies the bytes of `from` into payload_pool and appends the copy to *to, so that the caller can
 * free its receive buffers. Returns false, without any effect, if no mbuf is free.
 */
bool dl_payload_move(struct rp_deliver *d, struct rte_mbuf **to, struct rte_mbuf *from);

/* Makes the first `n` bytes of a payload contiguous. Returns false if no mbuf is free. */
bool dl_payload_gather(struct rp_deliver *d, struct rte_mbuf **payload, uint32_t n);

/* ---- flow.c ---- */

/** Returns the peer's flow of this kind for the queue of `m`, or NULL. */
struct dl_flow *dl_flow_find(
	struct rp_deliver *d, struct dl_peer *p, enum dl_kind kind, const struct rp_qmsg *m);

/** Frees the flow if it has no messages, no stream and no pending call. */
void dl_flow_release(struct dl_flow *f);

/** Records progress, which restarts the flow's stall timer or idle timer. */
void dl_flow_touch(struct dl_flow *f, uint64_t now_ns);

/** Adds the flow to its peer's ready list if the flow can send a frame. */
void dl_flow_update(struct dl_flow *f);

/* Removes and returns the flow's first message, or returns NULL. The caller frees the message. */
struct dl_msg *dl_flow_pop(struct dl_flow *f);

/** Frees an outgoing message and its payload. */
void dl_msg_free(struct rp_deliver *d, struct dl_msg *m);

/** Abandons the flow's stream and sends the unconfirmed messages over the gRPC fallback. */
void dl_flow_fall_back(struct dl_flow *f, enum rp_deliver_fallback why, uint64_t now_ns);

/** Reports an event through ops.on_event, unless the flow is a control flow. */
void dl_flow_event(
	const struct dl_flow *f, enum rp_deliver_event what, enum rp_deliver_fallback why);

/** Moves a flow with messages to the link, and opens a stream if the flow needs a stream. */
void dl_flow_to_stream(struct dl_flow *f, uint64_t now_ns);

/* Marks all messages as unsent. If `repeat` is set, messages that were sent get RP_QMSG_REPEAT. */
void dl_flow_rewind(struct dl_flow *f, bool repeat);

/**
 * Suspends the flow until DL_WAIT_NS after `now_ns`. dl_fallback_timers() then resumes the flow.
 */
void dl_flow_park(struct dl_flow *f, uint64_t now_ns);

/**
 * Fails the flow's messages through ops.on_refused, which takes their payloads. Messages that the
 * callback adds wait for the next attempt. If no message remains, the flow is passed to
 * dl_flow_release().
 */
void dl_flow_refuse(struct dl_flow *f, enum rp_qstatus status, uint64_t now_ns);

/*
 * Returns the peer's messages through ops.on_lost. Flows with a pending gRPC call are included only
 * if `with_busy` is set.
 */
void dl_peer_return_messages(struct dl_peer *p, bool with_busy, uint64_t now_ns);

/* Returns true if peer_frames_max allows another message to start. */
bool dl_head_allowed(const struct dl_peer *p);

/** Sends one frame of the flow's next message. Returns false if credit or mbufs are lacking. */
bool dl_flow_pump(struct dl_flow *f);

/** Sends one frame of the first message in the control queue. Returns false if nothing was sent. */
bool dl_control_pump(struct dl_peer *p);

/**
 * Frees the control messages that the hop ack `t` covers. A sequence number that has not been
 * assigned yet is reported as a protocol violation.
 */
void dl_control_confirm(struct dl_peer *p, const struct dl_control_took *t);

/**
 * Restarts the sequence numbers of control messages at 1 for a new bundle. The unconfirmed messages
 * lose their numbers but are not freed.
 */
void dl_control_reset(struct dl_peer *p);

/* ---- tx.c ---- */

/** Creates a stream for a flow and schedules its OPEN. Returns NULL if streams_max is reached. */
struct dl_tx *dl_tx_new(struct dl_flow *f);

/** Detaches the stream from its flow and frees the stream, without notifying the peer. */
void dl_tx_free(struct dl_tx *tx);

/** Detaches the stream from its flow, and resets the stream once the peer's handle is known. */
void dl_tx_orphan(struct dl_tx *tx);

/** Schedules the frames in `want`, a mask of enum dl_tx_want, for the next poll. */
void dl_tx_want(struct dl_tx *tx, uint8_t want);

/** Sends the stream's scheduled frames. The stream is freed if both sides have closed. */
void dl_tx_service(struct dl_tx *tx);

/** Processes an OPENED, TOOK, REFUSED, CREDIT or CLOSE frame. `r` reads the frame's body. */
void dl_tx_on_frame(
	struct dl_peer *p, const struct rp_frame_header *h, struct rp_reader *r, uint64_t now_ns);

/** Moves stalled flows to the fallback, returns unused credit, and closes idle streams. */
void dl_tx_timers(struct rp_deliver *d, uint64_t now_ns);

/* ---- credit.c ---- */

/* Gives a new stream its initial credit, if the budget allows. */
void dl_credit_begin(struct dl_rx *rx);

/* Returns all of the stream's reserved credit to the budget. */
void dl_credit_end(struct dl_rx *rx);

/* Handles the sender's return of its unused credit. The stream becomes quiet. */
void dl_credit_returned(struct dl_rx *rx);

/* Recomputes the shares after the number of active streams has changed. */
void dl_credit_shares(struct dl_peer *p);

/* Reserves the credit that the stream's incomplete message needs, or makes the stream wait. */
void dl_credit_announce(struct dl_rx *rx);

/* Releases the credit of resolved messages, and grants new credit when due. */
void dl_credit_release(struct dl_rx *rx);

/* Gives free credit to the streams that wait for credit, in order. */
void dl_credit_serve(struct dl_peer *p);

/* Schedules a reset check if a paused stream has the overdraft while other streams wait. */
void dl_credit_check_paused(struct dl_peer *p);

/* ---- rx.c ---- */

/** Accepts an OPEN frame, or refuses the stream with RP_Q_LIMIT if streams_max is reached. */
void dl_rx_open(struct dl_peer *p, const struct rp_frame_header *h, const struct dl_open *o);

/**
 * Processes the sender's CLOSE frame with the header `h`, and may free `rx`. A CLOSE without RESET
 * is a protocol violation while the stream has an incomplete or backlogged message.
 */
void dl_rx_close(struct dl_rx *rx, const struct rp_frame_header *h);

/** Processes a CREDIT frame in which the sender returns its unused credit. */
void dl_rx_return(struct dl_rx *rx);

/* Drops the stream's pending messages and closes the stream. The sender repeats the messages. */
void dl_rx_reset(struct dl_rx *rx);

/** Frees the stream with its messages and its credit, without notifying the peer. */
void dl_rx_free(struct dl_rx *rx);

/* Processes a FORWARD or DELIVER frame and takes the mbuf. `r` reads the bytes after the header. */
void dl_rx_payload(struct dl_rx *rx, const struct rp_frame_header *h, struct rp_reader *r,
	struct rte_mbuf *frame, uint64_t now_ns);

/*
 * Resets the stream of a message that was repeated over the gRPC fallback. The sender has abandoned
 * that stream, so messages that are still in the stream must not be accepted.
 */
void dl_rx_supersede(struct dl_peer *p, const struct rp_qmsg *m);

/*
 * Offers the stream's waiting messages to on_msg() in order, until a message is postponed or the
 * link is full.
 */
void dl_rx_process(struct dl_rx *rx, uint64_t now_ns);

/** Sends the stream's scheduled frames in protocol order. The stream may be freed. */
void dl_rx_service(struct dl_rx *rx, uint64_t now_ns);

/** Schedules the frames in `want`, a mask of enum dl_rx_want, and any pending hop ack. */
void dl_rx_want(struct dl_rx *rx, uint8_t want);

/* ---- inbound.c ---- */

/*
 * Returns the first *length bytes of a frame, which include the header and the fields. The bytes
 * are copied to `buffer` if they span segments.
 */
const uint8_t *dl_head_of(
	const struct rte_mbuf *frame, uint8_t buffer[DL_HEAD_BYTES_MAX], uint32_t *length);

/** Sends the hop acks that are owed for control messages. */
void dl_acks_pump(struct dl_peer *p);

/** Returns true if hop acks for control messages are owed to the peer. */
bool dl_acks_pending(const struct dl_peer *p);

/** Frees the peer's incomplete control messages. */
void dl_partials_drop(struct dl_peer *p);

/* ---- fallback.c ---- */

/*
 * Advances a flow that uses the fallback and has no pending call. The flow is freed, returns to a
 * stream, or is queued for its next call.
 */
void dl_fallback_next(struct dl_flow *f, uint64_t now_ns);

/** Starts calls for the peer's queued flows, as far as the window and the backoff allow. */
void dl_fallback_pump(struct dl_peer *p, uint64_t now_ns);

/** Resumes parked flows, and peers whose backoff has ended. */
void dl_fallback_timers(struct rp_deliver *d, uint64_t now_ns);

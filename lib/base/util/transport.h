/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface between links and the byte streams that carry them. Ringpost's own TCP stack
 * (lib/net/tcp) and kernel sockets (lib/net/ktcp) both implement this interface.
 *
 * 1. dial() starts an outgoing connection. listen() reports incoming connections, which are already
 *    established. Each connection is bound to a struct rp_conn_events and a context.
 * 2. on_data() passes received bytes as an mbuf chain. Those bytes occupy the receive window until
 *    consume() releases them.
 * 3. send() accepts a whole chain or returns -EAGAIN. After -EAGAIN, on_writable() reports space.
 * 4. on_close() is the last event, and the connection is invalid when that callback returns. Events
 *    continue after close() until on_close(). No event follows abort().
 *
 * All functions and events run on the lcore that owns the transport. `now_ns` is the current time.
 */

#include <stdbool.h>
#include <stdint.h>

struct rp_place;
struct rte_mbuf;
struct rp_conn;
struct rp_transport;

/**
 * An IPv4 or IPv6 endpoint. The address is in network byte order, and the port is in host byte
 * order.
 */
struct rp_endpoint {
	uint8_t family; /**< Either 4 or 6. */
	uint16_t port;
	uint8_t addr[16]; /**< IPv4 uses the first 4 bytes. */
};

/** An endpoint on one of a node's ports. */
struct rp_port_endpoint {
	struct rp_endpoint endpoint;
	uint8_t port; /**< The index in the option ports. */
};

/** Why a connection ended. */
enum rp_close_reason {
	RP_CLOSE_FIN,	      /**< Both sides closed in order. */
	RP_CLOSE_RESET,	      /**< The peer sent RST. */
	RP_CLOSE_TIMEOUT,     /**< The user timeout or the retransmission limit was reached. */
	RP_CLOSE_REFUSED,     /**< The peer does not listen on that port. */
	RP_CLOSE_UNREACHABLE, /**< There is no route, or address resolution failed. */
	RP_CLOSE_ABORTED,     /**< The local side aborted, or the transport was destroyed. */
	RP_CLOSE_NOMEM,	      /**< Buffers or connection slots ran out. */
};

/** The callbacks through which a transport reports the events of one connection. */
struct rp_conn_events {
	/** Reports that a dialed connection is established. */
	void (*on_open)(void *ctx, struct rp_conn *c, uint64_t now_ns);
	/** Passes received bytes. The callback takes ownership of `chain`. */
	void (*on_data)(void *ctx, struct rp_conn *c, struct rte_mbuf *chain, uint64_t now_ns);
	/** Reports that send() has space again after returning -EAGAIN. */
	void (*on_writable)(void *ctx, struct rp_conn *c, uint64_t now_ns);
	/**
	 * Reports the peer's FIN, so no more data follows. The owner calls close() after sending
	 * its remaining data.
	 */
	void (*on_peer_fin)(void *ctx, struct rp_conn *c, uint64_t now_ns);
	/** Reports the end of the connection. No event follows. */
	void (*on_close)(void *ctx, struct rp_conn *c, enum rp_close_reason why, uint64_t now_ns);
};

/**
 * Receives an incoming connection. The callback sets `*events` and `*ctx` and returns 0, or returns
 * -errno to reset the connection.
 */
typedef int (*rp_accept_fn)(void *listen_ctx, struct rp_conn *c, const struct rp_endpoint *peer,
	const struct rp_conn_events **events, void **ctx, uint64_t now_ns);

/** The congestion control algorithm. */
enum rp_congestion {
	RP_CONGESTION_DEFAULT, /**< The route's algorithm, or else CUBIC. */
	RP_CONGESTION_CUBIC,   /**< See RFC 9438. */
	RP_CONGESTION_DCTCP,   /**< See RFC 8257. Falls back to CUBIC unless both sides use ECN. */
	RP_CONGESTION_RENO,    /**< See RFC 5681. */
};

/** How a connection negotiates Explicit Congestion Notification (RFC 3168). */
enum rp_ecn {
	RP_ECN_DEFAULT, /**< The route's setting, or else RP_ECN_ACCEPT. */
	RP_ECN_OFF,
	RP_ECN_ACCEPT, /**< Use ECN if the peer requests it. */
	RP_ECN_ASK,    /**< Also request ECN when dialing. */
	/**
	 * Also request ECN in retransmitted SYNs. Use this setting for peers that are known to
	 * support ECN.
	 */
	RP_ECN_INSIST,
};

/**
 * When a connection sends ACKs. Every profile also sends an ACK when the delayed-ACK timer expires.
 */
enum rp_ack_profile {
	RP_ACK_DEFAULT, /**< The route's profile, or else RP_ACK_DELAYED. */
	RP_ACK_DELAYED, /**< Acknowledge every second full segment (RFC 5681, 4.2). */
	/** Acknowledge the first segments at once to speed up slow start, then delay. */
	RP_ACK_QUICK,
	RP_ACK_SECOND, /**< Acknowledge every second segment, whether or not it is full. */
};

/**
 * The options of one connection. A field that is 0 takes its value from the route (net/tcp/tcp.h),
 * or else from the transport's default. Kernel sockets apply only the user timeout and the
 * keepalive options.
 */
struct rp_conn_options {
	/** How long sent data may stay unacknowledged (R2 in RFC 9293, 3.8.3). */
	uint64_t user_timeout_ns;
	uint64_t rto_min_ns;	   /**< The lower bound of the retransmission timeout. */
	uint64_t ack_delay_max_ns; /**< The longest delay of an ACK. */
	/**
	 * The peer's longest ACK delay, for the loss probe timer (RFC 8985, 7.2). 0 assumes the
	 * local delay.
	 */
	uint64_t peer_ack_delay_ns;
	/**
	 * The idle time before the first keepalive probe (RFC 9293, 3.8.4). 0 disables keepalive.
	 */
	uint64_t keepalive_idle_ns;
	uint64_t keepalive_interval_ns; /**< The time between probes. The default is 75 s. */
	/** Unacknowledged probes that end the connection: 9 by default, at most 255. */
	uint32_t keepalive_probes;
	enum rp_congestion congestion;
	enum rp_ecn ecn;
	enum rp_ack_profile ack_profile;
	/** The largest IP packet in either direction. The default is the interface's MTU. */
	uint16_t mtu;
	/**
	 * For dial() only: how the peer's NIC assigns flows to shards (net/ip/place.h), or NULL if
	 * that is unknown or irrelevant. The transport chooses a source port that reaches one of
	 * the peer's shards in the bit mask `far_shards`. The pointer must be valid only during the
	 * call.
	 */
	const struct rp_place *far_place;
	uint64_t far_shards;
	/**
	 * For dial() only: the connection's number among parallel connections, from 1, or 0. The
	 * transport chooses source ports that a bond's hash assigns to different members.
	 */
	uint8_t parallel;
	/** The peer is a client, which shares buffers by the rules of net/tcp/guest.h. */
	bool is_guest;
};

/** The totals of a connection's way to the peer. The counts wrap around. */
struct rp_conn_sent {
	uint64_t bytes;	  /**< Without retransmissions. */
	uint32_t packets; /**< The packets with data, including retransmissions. */
	/**
	 * The retransmissions, of which adjacent large ones count once, because a full buffer drops
	 * the whole tail of a burst. The count falls again when the peer reports a duplicate.
	 */
	uint32_t losses;
	/**
	 * The *openers*, which are the small packets that end an idle time, and their
	 * retransmissions, except those that the peer reports as duplicates.
	 */
	uint32_t openers, opener_losses;
};

/** The operations that a transport implements. */
struct rp_transport_ops {
	/**
	 * Starts connecting to `peer`; on_open() or on_close() follows. Returns NULL and sets errno
	 * if the attempt cannot start.
	 */
	struct rp_conn *(*dial)(struct rp_transport *t, const struct rp_endpoint *peer,
		const struct rp_conn_options *options, const struct rp_conn_events *events,
		void *ctx, uint64_t now_ns);
	/**
	 * Listens on `port`. Accepted connections use `options`. Returns 0, -EADDRINUSE or another
	 * -errno.
	 */
	int (*listen)(struct rp_transport *t, uint16_t port, const struct rp_conn_options *options,
		rp_accept_fn accept, void *listen_ctx);
	/**
	 * Queues a whole chain. Returns 0 and takes ownership, -EAGAIN if there is no space, or
	 * -EPIPE if the connection is closed. The caller keeps the chain on failure.
	 */
	int (*send)(struct rp_conn *c, struct rte_mbuf *chain, uint64_t now_ns);
	/** Returns the number of bytes that send() would accept now. */
	uint32_t (*send_space)(const struct rp_conn *c);
	/**
	 * Returns the payload size of a full segment, or 0 if the size does not matter. Mbufs of
	 * exactly this size are sent as they are. Other mbufs must be split, which costs an
	 * additional mbuf for each cut.
	 */
	uint32_t (*segment_bytes)(const struct rp_conn *c);
	/**
	 * Returns the packet size that the connection has fallen back to because the path silently
	 * drops larger packets, or 0. NULL if the transport cannot tell.
	 */
	uint32_t (*black_hole_mtu)(const struct rp_conn *c);
	/** Tries full-sized packets again. Valid only while black_hole_mtu() is not 0. */
	void (*forget_black_hole)(struct rp_conn *c);
	/**
	 * Returns how often a segment has arrived behind a new gap in the sequence, which is a sign
	 * of loss on the way here. The count wraps around. NULL if the transport cannot tell.
	 */
	uint32_t (*receive_gaps)(const struct rp_conn *c);
	/** Returns what the connection has sent and lost. NULL if the transport cannot tell. */
	struct rp_conn_sent (*sent)(const struct rp_conn *c);
	/**
	 * Stores both endpoints, for display. An unknown endpoint, such as the local one before
	 * on_open(), has family 0.
	 */
	void (*endpoints)(
		const struct rp_conn *c, struct rp_endpoint *local, struct rp_endpoint *peer);
	/** Returns `bytes` of received data to the receive window. */
	void (*consume)(struct rp_conn *c, uint32_t bytes, uint64_t now_ns);
	/** Closes in order: the queued data is sent, followed by FIN. */
	void (*close)(struct rp_conn *c, uint64_t now_ns);
	/** Sends RST and frees the connection. No event follows. */
	void (*abort)(struct rp_conn *c, uint64_t now_ns);
};

struct rp_transport {
	const struct rp_transport_ops *ops;
	const char *name; /**< Either "tcp" or "ktcp". */
	/** Only one shard has this transport, so that shard owns all links that use it. */
	bool single_shard;
};

/**
 * The first member of every transport's connection struct. Links reach the operations through this
 * member.
 */
struct rp_conn {
	struct rp_transport *transport;
};

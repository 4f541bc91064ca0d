/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Links: the authenticated TCP connections that carry frames between two nodes.
 * proto/wire-protocol.md specifies the protocol.
 *
 * Two nodes are connected by a bundle of k links (links.per_peer), so that several shards can share
 * the traffic. The node with the lower id dials. A bundle is up when all k links have completed the
 * handshake and carried full-sized packets, and the whole bundle goes down when any link fails. A
 * bundle that fails repeatedly, or loses many packets, is held down for a while. A queue's hash
 * selects the link, so the frames of a queue stay in order.
 *
 * A peer can have several paths, each from a local port to a port of the peer. All links of a
 * bundle use one path. The dialer tests every path, and replaces the bundle with a bundle on
 * another path if that path is better.
 *
 * Each shard has its own struct rp_links, and there are two roles:
 * - The owner of a link is the shard that has the connection. The owner dials or accepts, runs the
 *   handshake, exchanges heartbeats, and sends and receives frames.
 * - The lead is the single shard that coordinates bundles. The lead assigns dialed links to owners,
 *   admits accepted links, and declares each bundle up or down.
 *
 * The shards exchange struct rp_link_msg. The caller must deliver these messages exactly once, and
 * in order between any two shards.
 *
 * Typical use on every shard:
 * 1. Call rp_links_create(), rp_links_listen() if the shard has a transport, and
 *    rp_links_add_peer() for each peer.
 * 2. In each loop iteration, run the transport and call rp_links_poll(). After all frames have been
 *    queued, call rp_links_flush(). An idle shard may sleep until rp_links_next_deadline().
 * 3. Between on_up() and on_down(), receive frames through on_frames(), and call rp_links_send() on
 *    the shard that rp_links_owner() returns.
 *
 * All functions and callbacks of an object run on that shard's thread. The caller supplies the
 * time, as monotonic nanoseconds, and the random bytes.
 */

#include <stddef.h>
#include <stdint.h>

#include <model/name_hash.h>
#include <base/util/hash.h>
#include <base/util/transport.h>
#include <base/util/units.h>
#include <cluster/link/frame.h>
#include <base/tls/tls.h>

struct rp_place;
struct rte_mbuf;
struct rte_mempool;
struct rp_links;

#define RP_LINK_SECRET_BYTES_MIN 32
#define RP_LINK_SECRET_BYTES_MAX 256
/** A value of rp_links_config.probe_bytes that fills a packet of the largest supported MTU. */
#define RP_LINK_PROBE_BYTES 9600
/** The most TLS sessions that a shard lends at a time. A peer waits for that many strangers. */
#define RP_LINK_LENT_MAX 2

/** The reasons why a bundle goes down, with the texts for logs and `ringpostctl links`. */
#define RP_LINK_DOWNS(X)                                                       \
	X(CLOSED, "the peer closed a link")                                    \
	X(RESET, "a connection was reset")                                     \
	X(TIMEOUT, "no TCP acknowledgement within links.dead_after_ms")        \
	X(DEAD, "no heartbeat within links.dead_after_ms")                     \
	X(VIOLATION, "protocol violation")                                     \
	X(DAMAGED, "damaged bytes arrived")                                    \
	X(SUPERSEDED, "the peer started a new bundle")                         \
	X(REMOVED, "the peer was removed")                                     \
	X(STOPPED, "this node is stopping")                                    \
	X(NOMEM, "out of buffers")                                             \
	X(NETWORK, "the network failed")                                       \
	X(REVOKED, "the peer's certificate has been revoked")                  \
	X(MOVED, "the links moved to another path")                            \
	X(INCOMPLETE, "not all links came up within links.handshake_grace_ms") \
	X(LOSSY, "too many packets were lost")

enum rp_link_down {
#define X(name, text) RP_LINK_DOWN_##name,
	RP_LINK_DOWNS(X)
#undef X
		RP_LINK_DOWN_COUNT,
};

/** The reasons why a handshake fails. The numbers are the codes in the verdict message. */
#define RP_LINK_REFUSALS(X)                                                                              \
	X(NONE, 0, "accepted")                                                                           \
	X(VERSION, 1, "unknown protocol version")                                                        \
	X(CLUSTER, 2, "the node belongs to another cluster")                                             \
	X(DIRECTION, 3, "the node with the higher id dialed")                                            \
	X(K, 4, "links.per_peer differs")                                                                \
	X(RANGE, 5, "link index out of range")                                                           \
	X(MAC, 6, "the secret is wrong")                                                                 \
	X(UNKNOWN_PEER, 7, "the node is not a configured peer")                                          \
	X(WRONG_NODE, 8, "the dialed address belongs to a different node")                               \
	X(OLD_EPOCH, 9, "the bundle's epoch is outdated")                                                \
	X(MODE, 10, "links.tls differs")                                                                 \
	X(MALFORMED, 11, "malformed handshake")                                                          \
	X(TIMEOUT, 12, "handshake not finished within links.handshake_grace_ms")                         \
	X(CAP, 13, "too many concurrent handshakes")                                                     \
	X(GONE, 14, "closed before the handshake was over")                                              \
	X(TLS, 15,                                                                                       \
		"TLS: the handshake failed, or the certificate is revoked or not from tls.peer_ca_file") \
	X(NAME, 16, "TLS: the certificate does not name the node's host or link address")                \
	X(PROBE, 17, "small packets arrive, but full-sized packets do not")                              \
	X(LOSSY, 18, "the accepting node has lost too many packets on this link")

enum rp_link_refusal {
#define X(name, number, text) RP_LINK_REFUSAL_##name = number,
	RP_LINK_REFUSALS(X)
#undef X
		RP_LINK_REFUSAL_COUNT,
};

/** The counters of a shard's links. struct rp_link_counters adds the counters by reason. */
#define RP_LINK_COUNTERS(X)                                                                        \
	X(dials, "Link connections that this node dialed")                                         \
	X(dials_failed, "Link dials that did not establish a connection")                          \
	X(redials, "Bundles dialed again after a bundle failed to come up or went down")           \
	X(accepts, "Connections accepted on links.listen")                                         \
	X(handshakes_done, "Link handshakes completed, inbound and outbound")                      \
	X(ups, "Times a bundle came up")                                                           \
	X(secret_previous,                                                                         \
		"Handshakes in which the peer authenticated with links.previous_secret_file")      \
	X(frames_sent, "Frames written to link connections")                                       \
	X(frames_received, "Complete frames read from link connections")                           \
	X(sent_bytes, "Bytes written to link connections")                                         \
	X(received_bytes, "Bytes read from link connections")                                      \
	X(sends_batched,                                                                           \
		"Writes to link connections; each write carries the frames of one loop iteration") \
	X(queue_full, "Frames deferred because the link's send queue was full")                    \
	X(stale_frames,                                                                            \
		"Frames refused because they belong to an earlier bundle or no bundle is up")      \
	X(frames_dropped, "Queued frames dropped because their bundle went down")                  \
	X(pings_sent, "Heartbeats sent on links")                                                  \
	X(pongs_received, "Responses to heartbeats received on links")                             \
	X(pings_received, "Heartbeats received on links")                                          \
	X(no_buffers, "Times a link could not allocate a buffer")                                  \
	X(checksum_errors,                                                                         \
		"Times a link was closed because damaged bytes had passed the TCP checksum")       \
	X(hold_downs, "Times a bundle was held down because it had failed repeatedly")             \
	X(path_faults, "Times a path that was up began to lose packets or went down")              \
	X(failovers, "Times this node moved a bundle away from a faulty path")                     \
	X(failbacks, "Times this node moved a bundle back to a preferred path that had recovered") \
	X(incomplete, "Bundles abandoned before all of their links were up")

struct rp_link_counters {
#define X(name, help) uint64_t name;
	RP_LINK_COUNTERS(X)
#undef X
	/** Total time from the first dial until the bundle was up, over all dialed bundles. */
	uint64_t time_to_up_ns;
	uint64_t downs[RP_LINK_DOWN_COUNT];
	uint64_t refused[RP_LINK_REFUSAL_COUNT];     /**< inbound handshakes, by reason */
	uint64_t refused_out[RP_LINK_REFUSAL_COUNT]; /**< outbound handshakes, by reason */
};

/** The states of a path, from good to bad. The numbers are part of the wire protocol. */
#define RP_LINK_PATH_STATES(X)                                                     \
	X(TESTING, "testing") /* no result yet */                                  \
	X(UP, "up")                                                                \
	X(RECOVERING, "recovering") /* works again, but not yet for long enough */ \
	X(BLACK_HOLE, "dropping large packets")                                    \
	X(LOSSY, "lossy")                                                          \
	X(DOWN, "down")

enum rp_link_path_state {
#define X(name, text) RP_LINK_PATH_##name,
	RP_LINK_PATH_STATES(X)
#undef X
		RP_LINK_PATH_STATE_COUNT,
};

/** A way to reach a peer. */
struct rp_link_path {
	struct rp_transport *transport; /**< borrowed */
	struct rp_endpoint endpoint;	/**< the peer's link address */
	uint8_t port, peer_port;	/**< the indexes of the ports at both ends, for display */
};

/** The ports between which damaged bytes have travelled. */
struct rp_link_damage {
	/**
	 * The indexes of the receiving and the sending port; -1 for a kernel socket, or if unknown.
	 */
	int8_t port, peer_port;
};

/**
 * A message between shards, which the caller copies unchanged. See enum link_msg in link_priv.h.
 */
struct rp_link_msg {
	uint8_t type, link, why, flags, path, per_peer;
	uint16_t mtu;
	uint32_t bundle, token;
	uint64_t node, epoch, boot;
	union {
		uint8_t owners[RP_SHARDS_MAX]; /**< the owner of each link */
		struct rp_link_path_report paths[RP_LINK_PATHS_MAX];
		struct rp_link_damage damage;
		uint8_t loss_percent;
	};
};

/** The callbacks to the shard. Each callback receives the `ctx` of rp_links_create(). */
struct rp_links_ops {
	/**
	 * Sends a copy of `m` to rp_links_on_msg() on another shard. May be NULL with a single
	 * shard.
	 */
	void (*post)(void *ctx, unsigned shard, const struct rp_link_msg *m);
	/** Fills `out` with cryptographically secure random bytes, for handshake nonces. */
	void (*random)(void *ctx, void *out, size_t length);
	/**
	 * Reports that a bundle is up; called on every shard. `bundle` is a nonzero number for
	 * rp_links_send(), and `boot` identifies the peer's incarnation.
	 */
	void (*on_up)(void *ctx, uint64_t node, uint32_t bundle, uint64_t boot, uint64_t now_ns);
	/** Reports that a bundle that was up has gone down; called on every shard. */
	void (*on_down)(void *ctx, uint64_t node, enum rp_link_down why, uint64_t now_ns);
	/**
	 * Reports that a bundle has ended, and that another path should replace the bundle at once.
	 * Frames may have been lost. on_up() or on_down() follows within dead_after_ns. Called on
	 * every shard. May be NULL if no peer has several paths.
	 */
	void (*on_moving)(void *ctx, uint64_t node, uint64_t now_ns);
	/**
	 * Delivers up to RP_LINK_BURST complete frames from a link, in order. The callee takes
	 * ownership of the mbufs. Each frame starts with a contiguous header whose type and length
	 * are valid.
	 */
	void (*on_frames)(
		void *ctx, uint64_t node, struct rte_mbuf **frames, unsigned n, uint64_t now_ns);
	/**
	 * Reports that a link's queue has drained to half its limit after a send returned -EAGAIN.
	 * May be NULL.
	 */
	void (*on_space)(void *ctx, uint64_t node, uint64_t now_ns);
	/**
	 * Returns true if messages can reach the peer without a bundle. Only such a peer's bundle
	 * is held down. Called on the lead. NULL means false.
	 */
	bool (*has_fallback)(void *ctx, uint64_t node);
	/**
	 * Returns true if that fallback loses many packets. Called on the lead. NULL means false.
	 */
	bool (*is_fallback_lossy)(void *ctx, uint64_t node);
};

/**
 * Computes the TLS handshakes of inbound links on another thread. Anybody can begin such a
 * handshake, and one step would occupy the shard for up to milliseconds.
 */
struct rp_links_handshaker {
	/**
	 * Lends a session to the callee, who calls rp_tls_handshake() on another thread, and later
	 * rp_links_step_done() with `conn` on the shard.
	 */
	void (*step)(void *ctx, void *conn, struct rp_tls_session *session);
	/** Makes the callee destroy a session that has been lent, and has returned. */
	void (*release)(void *ctx, struct rp_tls_session *session);
	void *ctx;
};

/** The data room for a full TLS record with its header and tag. */
#define RP_LINK_RECORD_ROOM (16384 + 64)

/** The parameters of rp_links_create(). Most fields come from the `links` options. */
struct rp_links_config {
	uint64_t node, boot; /**< this node's id and incarnation; both nonzero */
	uint8_t cluster_uuid[RP_UUID_BYTES];
	uint8_t per_peer;	     /**< links in a bundle (k), from 1 to RP_SHARDS_MAX */
	bool per_peer_auto;	     /**< k may differ from per_peer; see rp_links_size_bundle() */
	uint8_t shard, shards, lead; /**< this shard, the shard count (0 means 1) and the lead */
	/**
	 * A bitmap of the shards that have a transport and can own links. 0 means only the lead.
	 */
	uint32_t owner_shards;
	bool skip_shard_zero;	     /**< prefer other owners to shard 0 */
	bool skip_checksum;	     /**< use the checksum only if the peer wants it */
	const void *secret;	     /**< copied; NULL disables authentication */
	size_t secret_length;	     /**< RP_LINK_SECRET_BYTES_MIN or more */
	const void *secret_previous; /**< copied; also accepted from peers; may be NULL */
	size_t secret_previous_length;
	uint64_t heartbeat_ns;
	uint64_t dead_after_ns; /**< heartbeat timeout, and the TCP user timeout */
	/** The options of each connection. dead_after_ns replaces the user timeout. */
	struct rp_conn_options conn;
	uint64_t handshake_grace_ns;
	/** The bytes that a new link must deliver within dead_after_ns; 0 skips that probe. */
	uint32_t probe_bytes;
	uint64_t redial_ns_min, redial_ns_max; /**< exponential backoff; 0 selects 50 ms and 2 s */
	uint32_t peer_queue_frames;	       /**< most frames queued on a link; 0 selects 4096 */
	/** The higher limit for rp_links_send_posted(). 0 selects 4 * peer_queue_frames. */
	uint32_t posted_frames;
	uint32_t peers_max;
	uint32_t handshakes_max;  /**< most concurrent inbound handshakes */
	struct rte_mempool *pool; /**< borrowed; for headers, copies and indirect mbufs */
	/**
	 * The configurations for mutual TLS, or both NULL for plaintext links. The object takes its
	 * own references. Other shards must not share these configurations.
	 */
	struct rp_tls_config *tls_client, *tls_server;
	struct rp_links_handshaker handshaker; /**< required with TLS */
	struct rp_hash_key hash_key;	       /**< hashes the addresses of inbound connections */
	struct rte_mempool *data_pool;	       /**< borrowed; for TLS data; NULL selects `pool` */
	/**
	 * Borrowed, and may be NULL. These mbufs of RP_LINK_RECORD_ROOM bytes take large TLS
	 * records. While the pool is empty, `data_pool` serves instead.
	 */
	struct rte_mempool *record_pool;
};

/**
 * Computes how many connections the links of a shard can have, which their transport must allow.
 * The parameters are those of struct rp_links_config. Any thread may call this function.
 */
static inline uint32_t rp_links_connections_max(
	uint32_t peers_max, uint32_t per_peer, uint32_t handshakes_max)
{
	/* Each link has its active connection, plus some that are still closing. */
	const uint32_t per_link = 4;

	return handshakes_max + per_link * RP_MIN(peers_max * per_peer, (uint32_t)RP_PEERS_MAX);
}

/**
 * Creates the link state of a shard.
 *
 * @param config The parameters, which are copied. The mbuf pools must outlive the object.
 * @param ops The callbacks, which are copied.
 * @param ctx The first argument of every callback.
 * @return The object, or NULL with errno EINVAL or ENOMEM.
 */
struct rp_links *rp_links_create(
	const struct rp_links_config *config, const struct rp_links_ops *ops, void *ctx);

/**
 * Aborts all connections and frees the object, without calling any function of rp_links_ops. The
 * handshaker must have finished its steps, but need not have reported them. Accepts NULL.
 */
void rp_links_destroy(struct rp_links *l);

/** Completes rp_links_handshaker.step(). `rc` is the result of rp_tls_handshake(). */
void rp_links_step_done(void *conn, int rc, uint64_t now_ns);

/**
 * Replaces the secrets for future handshakes. Established links stay up, so the secret can be
 * rotated without an outage.
 *
 * @param secret The secret that this node proves and accepts; copied. Length 0 disables
 *   authentication.
 * @param previous A second secret that this node accepts; copied. Length 0 means none.
 */
void rp_links_set_secrets(struct rp_links *l, const void *secret, size_t length,
	const void *previous, size_t previous_length);

/**
 * Replaces the TLS configurations for future handshakes. Established links stay up, unless `server`
 * revokes the peer's certificate. The call has no effect if the object was created without TLS.
 *
 * @param client, server The new configurations. The function always consumes both references.
 */
void rp_links_set_tls(struct rp_links *l, struct rp_tls_config *client,
	struct rp_tls_config *server, uint64_t now_ns);

/**
 * Accepts links on a TCP port.
 *
 * @param t The transport, which must outlive the object.
 * @return 0, or the transport's negative errno.
 */
int rp_links_listen(struct rp_links *l, struct rp_transport *t, uint16_t port);

/**
 * Starts the handshake on an inbound connection. This is the accept callback that rp_links_listen()
 * registers. At handshakes_max, the new handshake displaces an older handshake.
 *
 * @param listen_ctx The struct rp_links.
 * @param events, ctx Receive the connection's callbacks and their argument.
 * @return 0, -ECONNREFUSED after rp_links_stop(), or -ENOMEM if the pool has no free connection.
 */
int rp_links_accept(void *listen_ctx, struct rp_conn *c, const struct rp_endpoint *peer,
	const struct rp_conn_events **events, void **ctx, uint64_t now_ns);

/**
 * Adds a peer, or updates a known peer's paths for the next dial. Call this function on every
 * shard. Links from nodes that were not added are refused.
 *
 * @param paths The paths in the order of preference, which are copied. The list must be the same on
 *   all shards that can own links. A path is needed to dial, and to check the peer's certificate.
 * @param count At most RP_LINK_PATHS_MAX; may be 0.
 * @return 0, -EINVAL for id 0 or this node's id, -ENOSPC at peers_max, or -ENOMEM.
 */
int rp_links_add_peer(struct rp_links *l, uint64_t node, const struct rp_link_path *paths,
	unsigned count, uint64_t now_ns);

/**
 * Records the host of a peer's URL, which the peer's certificate may name in place of a link
 * address. A certificate is usually older than the address of a pod or of a DPDK port. Ignores an
 * unknown peer.
 *
 * @param host The DNS name, which is copied, or "" if the peer has none.
 * @param address The IP address, or family 0 if the peer has none. The port is ignored.
 */
void rp_links_name_peer(
	struct rp_links *l, uint64_t node, const char *host, struct rp_endpoint address);

/**
 * Records a peer's links.per_peer for the next dial. A fixed value takes precedence over an
 * automatic value, and the lower of two automatic values applies. Ignores an unknown peer.
 *
 * @param per_peer The peer's value, or 0 if unknown.
 * @param is_auto True if the peer accepts other values.
 */
void rp_links_size_bundle(struct rp_links *l, uint64_t node, uint32_t per_peer, bool is_auto);

/**
 * Records a peer's RSS configuration, so that a dial can choose a source port that reaches the best
 * shard of the peer. Ignores an unknown peer.
 *
 * @param place The peer's mapping from flows to shards (net/ip/place.h); borrowed, or NULL if
 *   unknown.
 * @param shards The peer's number of shards.
 * @param owners A bitmap of the peer's shards that can own links.
 */
void rp_links_place_peer(struct rp_links *l, uint64_t node, const struct rp_place *place,
	uint32_t shards, uint32_t owners);

/**
 * Removes a peer. Call this function on every shard. The lead closes the bundle with
 * RP_LINK_DOWN_REMOVED.
 */
void rp_links_remove_peer(struct rp_links *l, uint64_t node, uint64_t now_ns);

/**
 * States whether a peer is an edge node, which may vanish at any time. The end of its bundle then
 * causes no warning, and counts only for that peer. Ignores the id of this node.
 */
void rp_links_set_edge(struct rp_links *l, uint64_t node, bool is_edge);

/**
 * Queues a frame for the next rp_links_flush().
 *
 * @param bundle The bundle that the frame was built for, from on_up().
 * @param hash The hash of the frame's queue, which selects the link.
 * @param frame A complete frame, with a contiguous header that the link may overwrite. The link
 *   takes ownership only on success.
 * @return 0; -EAGAIN if the link's queue is full, and on_space() follows; or -ENOTCONN if that
 *   bundle is not up or another shard owns the link.
 */
int rp_links_send(
	struct rp_links *l, uint64_t node, uint32_t bundle, uint32_t hash, struct rte_mbuf *frame);

/**
 * Returns the shard that owns the link for a queue's hash, or -ENOTCONN if the bundle is down or is
 * about to move.
 */
int rp_links_owner(const struct rp_links *l, uint64_t node, uint32_t hash);

/**
 * Chooses the owner of a dialed link. The shards are divided into `per_peer` consecutive ranges,
 * and link j prefers range j. With more links than shards, consecutive links share a shard. If that
 * range has no usable shard, the first usable shard is chosen.
 *
 * @param rank The peer's rank among the peers, which spreads the peers over the shards of a range.
 * @param usable A bitmap of the shards that have a transport.
 * @param skip_shard_zero True to avoid shard 0 if the range has another usable shard.
 * @return The shard, or -ENOENT if no shard is usable.
 */
int rp_link_place(uint32_t rank, uint32_t link, uint32_t per_peer, uint32_t shards, uint32_t usable,
	bool skip_shard_zero);

/**
 * Queues a frame that another shard has forwarded, with the parameters and results of
 * rp_links_send(). The originating shard cannot retry, so the higher limit posted_frames applies.
 * The credit of the streams bounds such frames.
 */
int rp_links_send_posted(
	struct rp_links *l, uint64_t node, uint32_t bundle, uint32_t hash, struct rte_mbuf *frame);

/**
 * Passes the queued frames and heartbeats to the transports, in batches. Call this function once in
 * each loop iteration, after all senders have run.
 */
void rp_links_flush(struct rp_links *l, uint64_t now_ns);

/** Processes a message that the shard `from` sent with ops->post(). The message is borrowed. */
void rp_links_on_msg(
	struct rp_links *l, unsigned from, const struct rp_link_msg *m, uint64_t now_ns);

/**
 * Closes a peer's bundle because the caller detected a protocol violation. Any shard may call this
 * function.
 */
void rp_links_violation(struct rp_links *l, uint64_t node, uint64_t now_ns);

/**
 * Runs the timers that are due: dials, handshake timeouts and heartbeats. Returns at once if none
 * is due.
 */
void rp_links_poll(struct rp_links *l, uint64_t now_ns);

/**
 * Returns the time at which rp_links_poll() next has work, RP_NEVER if no timer is set, or 0 if a
 * flush is pending.
 */
uint64_t rp_links_next_deadline(const struct rp_links *l);

/**
 * Starts a graceful shutdown; call this function on every shard. New links are refused, and each
 * bundle sends its queued frames and then closes with a FIN.
 */
void rp_links_stop(struct rp_links *l, uint64_t now_ns);

/** The status of a path. */
struct rp_link_path_info {
	struct rp_endpoint peer; /**< family 0 if unknown */
	uint8_t port, peer_port;
	uint8_t state;	      /**< enum rp_link_path_state */
	uint8_t loss_percent; /**< the recent loss in the worse direction */
	bool active;	      /**< the bundle is up on this path */
	bool kernel;	      /**< the path uses kernel sockets, and has no ports */
};

/** The status of a peer's bundle, as a single shard sees it. */
struct rp_link_info {
	uint64_t node;
	bool up, dialing;
	uint32_t bundle;
	uint64_t boot; /**< the peer's incarnation */
	uint64_t up_since_ns;
	uint64_t answered_ns;	/**< send time of the latest answered PING */
	uint64_t rtt_ns;	/**< the highest round-trip time of this shard's links */
	uint32_t queued_frames; /**< total over this shard's links */
	/* The fields from here to `black_hole_mtu`, and `dialing`, are valid only on the lead. */
	enum rp_link_refusal last_refusal;
	uint32_t downs;
	enum rp_link_down last_down;
	uint64_t down_ns;
	uint32_t flaps;		/**< recent failures if the bundle is flapping, and otherwise 0 */
	uint64_t flap_ns;	/**< the time of the last of those failures */
	uint64_t held_until_ns; /**< the end of the current hold-down, or 0 */
	uint8_t loss_percent;	/**< the loss on the way to the peer if it is notable, or 0 */
	uint32_t damages;	/**< how often damaged bytes have recently arrived */
	struct rp_link_damage last_damage;
	uint32_t black_hole_mtu; /**< a link's packet size if its path drops larger packets, or 0 */
	uint8_t per_peer;
	uint8_t path_count; /**< 0 except on the lead */
	struct rp_link_path_info paths[RP_LINK_PATHS_MAX];
	uint8_t owners[RP_SHARDS_MAX]; /**< the owner of each link; valid while up */
};

/**
 * Describes the bundle to a peer in `info`.
 *
 * @return 0, or -ENOENT if the peer is unknown or has been removed.
 */
int rp_links_info(const struct rp_links *l, uint64_t node, struct rp_link_info *info);

/** The stages of a link, as `ringpostctl links` shows them. */
#define RP_LINK_STAGES(X)                                           \
	X(DIALING, "dialing")	  /* TCP is connecting */           \
	X(HANDSHAKE, "handshake") /* dialed links only */           \
	X(PROBING, "probing")	  /* testing full-sized packets */  \
	X(PROVEN, "proven")	  /* waiting for the other links */ \
	X(UP, "up")

enum rp_link_stage {
#define X(name, text) RP_LINK_STAGE_##name,
	RP_LINK_STAGES(X)
#undef X
		RP_LINK_STAGE_COUNT,
};

/** The status of a link on its owner. The counters cover the current connection. */
struct rp_link_line_info {
	uint64_t node;
	uint8_t link;
	enum rp_link_stage stage;
	bool dialed;   /**< this node dialed, and so chose the source port */
	bool in_range; /**< the owner is in the link's preferred range */
	bool aimed;    /**< the source port also targets a shard of the peer */
	const struct rp_transport *transport;
	struct rp_endpoint local, peer; /**< family 0 if not yet known */
	uint32_t queued_frames;
	uint64_t rtt_ns, answered_ns; /**< round trip and send time of the latest answered PING */
	uint64_t frames_sent, frames_received, bytes_sent, bytes_received;
};

/**
 * Calls `fn` for each of a peer's links that has a connection on this shard. `info` is valid only
 * during the call.
 */
void rp_links_lines(const struct rp_links *l, uint64_t node,
	void (*fn)(void *ctx, const struct rp_link_line_info *info), void *ctx);

/** Returns the name of a stage as a static string, or "?" for an invalid value. */
const char *rp_link_stage_text(enum rp_link_stage stage);

/** Returns the name of a path's state as a static string, or "?" for an invalid value. */
const char *rp_link_path_state_text(enum rp_link_path_state state);

/** Counts the paths to all peers by their state. The counts are 0 except on the lead. */
void rp_links_count_paths(const struct rp_links *l, uint32_t counts[RP_LINK_PATH_STATE_COUNT]);

/** Returns this shard's live counters. The pointer is valid as long as the object is. */
const struct rp_link_counters *rp_links_counters(const struct rp_links *l);

/** Returns the number of peers whose bundle is up, as this shard sees it. */
uint32_t rp_links_up_count(const struct rp_links *l);

/** Returns the number of inbound handshakes that are in progress on this shard. */
uint32_t rp_links_handshakes(const struct rp_links *l);

/** Returns why a bundle went down as a static string, or "?" for an invalid value. */
const char *rp_link_down_text(enum rp_link_down why);

/** Returns why a handshake failed as a static string, or "?" for an invalid value. */
const char *rp_link_refusal_text(enum rp_link_refusal why);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state and the internal functions of the link layer (see link.h).
 *
 * - A link_conn is a single TCP connection, from the dial or accept until the close.
 * - A link_line is the send queue and heartbeat state of a link, on the link's owner. A line
 *   outlives its connections.
 * - A link_peer is another node and the state of the bundle to that node.
 *
 *   link.c       creation, configuration, and the poll and flush loops
 *   monitor.c    the links that test the paths to a peer
 *   lead.c       the lead's state machine for each bundle
 *   owner.c      a shard's reports to the lead, and its handling of the lead's commands
 *   handshake.c  the transport's callbacks and the handshake state machine
 *   line.c       frames and heartbeats on an established link
 *   loss.c       the packets that a link loses
 *   path.c       the states of the paths to a peer, and the choice among them
 *   peer.c       the table of peers and their lines
 *   conn.c       the pool of connections
 *   tls.c        TLS between a link and its transport
 *   checksum.c   the checksum of the frames on a link without TLS
 *   hello.c      the encoding of handshake messages
 *   chain.c      splitting and joining mbuf chains
 *   status.c     status reports and texts
 *
 * All functions run on the thread of the shard that owns the links.
 */

#include <base/tls/backlog.h>
#include <base/util/hmap.h>
#include <base/util/list.h>
#include <base/util/log_limit.h>
#include <cluster/link/chain.h>
#include <cluster/link/frame.h>
#include <cluster/link/link.h>

#include "hello_priv.h"

#define LINK_QUEUE_FRAMES 4096
#define LINK_BATCH_BYTES_MAX 65536
#define LINK_BATCH_SEGMENTS_MAX 256
#define LINK_REDIAL_NS_MIN (50 * RP_NS_PER_MS)
#define LINK_REDIAL_NS_MAX (2 * RP_NS_PER_S)
/* The longest redial delay for an unreachable peer, so that a restarted peer is found quickly. */
#define LINK_REDIAL_NS_UNREACHABLE (250 * RP_NS_PER_MS)
/*
 * The timeout of a dial, unless the heartbeat interval is longer. A new dial is faster than TCP's
 * SYN retransmissions after 1, 2 and 4 s. A dial that may fall back from ECN gets the additional
 * time that its second SYN needs.
 */
#define LINK_DIAL_NS (500 * RP_NS_PER_MS)
#define LINK_DIAL_NS_ECN (750 * RP_NS_PER_MS)
/*
 * A bundle is flapping after LINK_FLAPS_MIN failures, each within LINK_FLAP_WINDOW_NS of the
 * previous failure and its hold-down. The hold-down doubles with each further failure.
 */
#define LINK_FLAPS_MIN 3
#define LINK_FLAP_WINDOW_NS (60 * RP_NS_PER_S)
#define LINK_HOLD_NS_MIN (5 * RP_NS_PER_S)
#define LINK_HOLD_NS_MAX (60 * RP_NS_PER_S)
/* The interval at which the lead checks that a bundle that is held down still has a fallback. */
#define LINK_HOLD_CHECK_NS (100 * RP_NS_PER_MS)
/*
 * A link that may be losing packets sends this many times as many PINGs, to get samples. Their
 * interval is not a round number, so they do not keep step with the bursts of a user's timer.
 */
#define LINK_LOSS_PING_FACTOR 7
/* Damaged bytes are reported for this long, which is far longer than a hold-down. */
#define LINK_DAMAGE_REPORT_NS (600 * RP_NS_PER_S)
/* The monitor of path i is the link with the index LINK_MONITOR_FIRST + i. */
#define LINK_MONITOR_FIRST RP_SHARDS_MAX
/* The capacity of a monitor's send queue. */
#define LINK_MONITOR_FRAMES 128
/* The number of full-sized packets in a test of a path, and in the response. */
#define LINK_TEST_PACKETS 16
#define LINK_LINES_MAX (LINK_MONITOR_FIRST + RP_LINK_PATHS_MAX)
/* The time, besides some round trips, that the frames in flight get before a bundle moves. */
#define LINK_DRAIN_NS (50 * RP_NS_PER_MS)
/* The delay before a receive is retried after an mbuf shortage. */
#define LINK_RETRY_NS (1 * RP_NS_PER_MS)

/*
 * The types of struct rp_link_msg. Every message sets `node`, and the other fields are listed. The
 * lead numbers the bundles in increasing order.
 */
enum link_msg {
	/* Lead to owner: dial a link. Fields: link, path, per_peer, bundle, epoch, flags. */
	LINK_MSG_OPEN = 1,
	LINK_MSG_PROVEN, /* Owner to lead: the link works. Fields: link, bundle, boot. */
	/*
	 * Owner to lead: the dial or handshake failed. Fields: link, bundle, and why, which is a
	 * refusal, or NONE for a network failure.
	 */
	LINK_MSG_FAILED,
	/*
	 * Owner to lead: may this authenticated inbound link join? Fields: link, per_peer, epoch,
	 * boot, token.
	 */
	LINK_MSG_ADMIT,
	/*
	 * Lead to owner: the response to ADMIT. Fields: link, per_peer, bundle, token, why (a
	 * refusal).
	 */
	LINK_MSG_VERDICT,
	/*
	 * Lead to all, and repeated by owners: the bundle is up. Fields: bundle, per_peer, boot,
	 * owners, flags.
	 */
	LINK_MSG_UP,
	/* Any shard to lead: the bundle must close. Fields: bundle, why (enum rp_link_down). */
	LINK_MSG_LOST,
	/* Lead to all: the bundle is down. Fields: bundle, why, flags. */
	LINK_MSG_DOWN,
	/* Owner to lead: a black hole began, or ended if mtu is 0. Fields: link, bundle, mtu. */
	LINK_MSG_BLACK_HOLE,
	/*
	 * Owner of a monitor to the acceptor's lead: the dialer's view. Fields: paths, link (their
	 * number), path (the bundle's), boot, and epoch (of a bundle that is about to move, or 0).
	 */
	LINK_MSG_PATHS,
	/* Lead to all: accept no more frames, because the bundle will move. Fields: bundle. */
	LINK_MSG_DRAIN,
	/* Lead to all: no path has replaced the bundle that was moving. Fields: why. */
	LINK_MSG_STRANDED,
	/* Owner to lead: a link or a monitor has received damaged bytes. Fields: boot, damage. */
	LINK_MSG_DAMAGED,
	/* Owner to lead, repeatedly: a link loses packets. Fields: bundle, loss_percent, flags. */
	LINK_MSG_LOSSY,
};

/** A flag of LINK_MSG_OPEN: request ECN, but allow the connection without ECN. */
#define LINK_MSG_ECN_ASK 1
/** A flag of LINK_MSG_DOWN and LINK_MSG_UP: the bundle is moving, or has moved, to a new path. */
#define LINK_MSG_MOVING 2
/** A flag of LINK_MSG_LOSSY: the loss is so high that a sound fallback is better. */
#define LINK_MSG_SEVERE 4

/** The state of a connection. Acceptor and dialer take different paths to LINK_PROBING. */
enum link_state {
	LINK_FREE,
	LINK_PREAMBLE,	/* acceptor: waiting for the preamble */
	LINK_ACCEPTING, /* acceptor: in the TLS handshake, whose steps the handshaker computes */
	LINK_HELLO,	/* acceptor: waiting for the hello */
	LINK_FINISH,	/* acceptor: challenge sent, waiting for the finish */
	LINK_REJECTED,	/* acceptor: TLS has failed, waiting for the dialer to close */
	LINK_DECIDE,	/* acceptor: waiting for the lead to admit the link */
	LINK_DIALING,	/* dialer: waiting for TCP to connect */
	LINK_SECURING,	/* dialer: in the TLS handshake */
	LINK_CHALLENGE, /* dialer: hello sent, waiting for the challenge */
	LINK_VERDICT,	/* dialer: finish sent, waiting for the verdict */
	LINK_PROBING,	/* handshake complete, waiting for the answer to the probe */
	LINK_PROVEN,	/* waiting for the rest of the bundle */
	LINK_UP,
	LINK_CLOSING, /* closed locally, waiting for the transport's on_close */
};

/** An entry of the connection pool. */
struct link_conn {
	struct rp_links *links;
	struct rp_conn *conn;	/* the transport's connection; NULL after it has closed */
	struct link_line *line; /* NULL for an inbound link that is not yet admitted */
	struct rp_list entry;	/* entry in `handshakes`, `closing` or `conns_free` */
	enum link_state state;
	uint32_t depth;	     /* nesting depth of link_conn_enter() */
	uint32_t generation; /* counts reuses of the entry, to detect stale tokens */
	uint32_t bundle;
	uint64_t deadline_ns;
	uint64_t peer_boot;		 /* the peer's incarnation, from LINK_PROBING on */
	uint32_t black_hole_mtu;	 /* the value last reported to the lead */
	uint32_t black_hole_tests;	 /* a monitor's consecutive tests with a black hole */
	struct rp_endpoint source;	 /* the remote address of an inbound connection */
	struct rte_mbuf *rx;		 /* received plaintext that is not yet parsed */
	struct rp_tls_session *tls;	 /* NULL without TLS, or before TLS starts */
	struct rte_mbuf *cipher;	 /* received bytes that are not yet decrypted */
	struct rp_chain_batch sealed;	 /* ciphertext of the running call in tls.c */
	struct rp_tls_waiter waiter;	 /* the wait for the next step in LINK_ACCEPTING */
	bool is_lent;			 /* the handshaker has `tls`, and the entry is not reused */
	bool is_from_peer;		 /* `source` is a known address of a peer */
	uint32_t sent_crc, received_crc; /* the CRC of the latest frame in each direction */
	bool is_checked;		 /* the frames carry a checksum */
	bool aimed;			 /* the source port targets a shard of the peer */
	bool rx_starved;		 /* out of mbufs; the next poll retries the receive */
	enum rp_link_refusal refusal;	 /* a refusal to send after the dialer is authenticated */
	struct link_hello hello;
};

/** Returns true if the handshake is complete and the connection carries frames. */
static inline bool link_conn_established(const struct link_conn *c)
{
	return c->state >= LINK_PROBING && c->state <= LINK_UP;
}

/** What loss.c knows about the current connection of a line. */
struct link_loss {
	struct rp_conn_sent sent; /* the transport's totals at the last sample */
	uint64_t sampled_ns;
	float notice_score, severe_score;
	/* Decaying sums of the transport's counts, since notice_score was last 0. */
	float packets, lost, openers, openers_lost;
	bool is_noticed;
};

struct link_line {
	struct link_peer *peer;
	uint8_t link;
	struct rp_list dirty;	/* entry in links->dirty while a flush is needed */
	struct link_conn *conn; /* the current connection, or NULL */

	struct rte_mbuf **ring; /* the send queue, with at least posted_frames entries */
	uint32_t ring_mask, head, tail;
	uint32_t waiting;	  /* frames in the queue */
	struct rte_mbuf *pending; /* a batch that the transport has not yet accepted */
	/** The transport refused a batch; a sender received -EAGAIN and needs on_space(). */
	bool blocked, space_wanted;

	/**
	 * When the next PING is due, the send time of the latest answered PING, the round-trip time
	 * of that PING, and the send time of the latest PING.
	 */
	uint64_t ping_at_ns, answered_ns, rtt_ns, last_ping_ns;
	uint64_t heard_ns; /**< When the latest complete frame arrived. */
	bool ping_due, pong_due, pinged;
	uint64_t pong_value;
	struct link_loss loss;

	/* Counters of the current connection. */
	uint64_t frames_sent, frames_received, bytes_sent, bytes_received;
};

/** Returns true if a link index belongs to the monitor of a path, and not to a bundle. */
static inline bool link_is_monitor(uint8_t link)
{
	return link >= LINK_MONITOR_FIRST;
}

/** A path. Only the dialer's lead uses the fields after `route`. */
struct link_path {
	struct rp_link_path route;
	enum rp_link_path_state state;
	uint64_t since_ns; /* when the state began */
	uint32_t faults;   /* recent changes from UP to another state */
	/* The send times of the unanswered test, or 0, and of the latest answered test. */
	uint64_t asked_ns, answered_ns;
	uint64_t redial_at_ns; /* of the monitor */
	/* Decaying sums of the packets in the tests, and of the gaps outbound and inbound. */
	uint32_t packets, gaps[2];
	uint32_t gap_totals[2]; /* the transports' counts at the latest response */
	uint32_t clean_tests;	/* consecutive tests without a gap */
	bool is_lossy_inbound;	/* the acceptor's verdict in the latest response */
};

enum link_lead_state {
	LINK_LEAD_IDLE,	   /* no bundle */
	LINK_LEAD_FORMING, /* waiting for all links to complete the handshake */
	LINK_LEAD_UP,
};

/* The lead's state for the bundle to a peer. */
struct link_lead {
	enum link_lead_state state;
	uint32_t bundle, admitted, proven; /* the bundle's number, and two bitmaps of links */
	uint64_t epoch;			   /* the dialer's sequence number for the latest bundle */
	uint64_t boot;			   /* the peer's incarnation; 0 until a link reports it */
	uint64_t deadline_ns;
	uint8_t owners[RP_SHARDS_MAX];
	uint64_t redial_at_ns, redial_wait_ns;
	uint64_t dial_since_ns; /* time of the first dial since the bundle went down */
	uint32_t dials, downs;
	enum rp_link_refusal last_refusal;
	enum rp_link_down last_down;
	uint64_t down_ns;	 /* when the last bundle went down */
	uint32_t flaps;		 /* failures in close succession */
	uint64_t flap_ns;	 /* the time of the last of those failures */
	uint64_t flaps_until_ns; /* when `flaps` is forgotten; 0 if `flaps` is 0 */
	uint64_t
		/* no bundle is dialed or admitted before this time; 0 if not held down */
		held_until_ns;
	uint64_t hold_ns;	/* the length of that hold-down */
	uint8_t loss_percent;	/* the latest LINK_MSG_LOSSY, or 0 */
	uint64_t loss_until_ns; /* when that report is forgotten, unless the bundle is down */
	uint32_t black_holes, black_hole_mtu; /* a bitmap of links, and their packet size */
	uint8_t per_peer;		      /* the number of links in the latest bundle */
	uint8_t path;			      /* the path of the latest bundle */
	uint64_t move_at_ns;	  /* when the dialer ends a bundle that is draining, or 0 */
	uint64_t moving_until_ns; /* how long the shards wait for the next bundle, or 0 */
	uint64_t test_at_ns;	  /* when the dialer tests the paths next */
	uint64_t heard_ns;	  /* when a monitor last received a test or a response, or 0 */
	uint64_t monitor_boot;	  /* the peer's incarnation, as the monitors know it */
	/* On the acceptor, the dialer's latest view. The count is 0 if the monitors are silent. */
	struct rp_link_path_report report[RP_LINK_PATHS_MAX];
	uint8_t report_count, report_path;
	bool announce; /* the next poll sends the dialer's view on the monitors */
	/*
	 * Recent arrivals of damaged bytes, the sender's incarnation, and when they are forgotten.
	 */
	uint32_t damages;
	struct rp_link_damage last_damage;
	uint64_t damage_boot, damages_until_ns;
};

struct link_peer {
	struct rp_links *links;
	uint64_t node;
	struct rp_hmap_node by_node; /* The entry in rp_links.by_node. */
	bool added;   /* false if the peer was removed or is known only from messages */
	bool is_edge; /* see rp_links_set_edge() */
	uint8_t path_count;
	uint8_t dial_links; /* the number of links in a bundle that this node dials */
	/** The peer's RSS configuration; see rp_links_place_peer(). */
	const struct rp_place *far_place;
	uint32_t far_shards, far_owners;

	bool up;
	bool sending;	  /* up, and not draining */
	bool moving;	  /* not up, but on_down() has not been called */
	uint8_t per_peer; /* the number of links in the current or forming bundle */
	uint32_t bundle;  /* the current or latest bundle */
	uint32_t floor;	  /* UP messages for bundles up to this number are stale */
	uint64_t boot, up_since_ns;
	uint8_t owners[RP_SHARDS_MAX];
	/* by link index; NULL if never owned by this shard */
	struct link_line *lines[LINK_LINES_MAX];
	struct link_lead lead;
	struct link_path paths[RP_LINK_PATHS_MAX];
	char host[256]; /* see rp_links_name_peer() */
	struct rp_endpoint host_address;
	/* The source of the peer's latest authenticated link to this shard, as behind a NAT. */
	struct rp_endpoint last_source;
};

/** The link state of a shard. `deadline_ns` is no later than the earliest timer. */
struct rp_links {
	/* Takes the place of ops.on_frames() for the frames of a monitor. */
	void (*on_monitor_frames)(
		struct link_conn *c, struct rte_mbuf **frames, unsigned n, uint64_t now_ns);
	struct rp_links_config config;
	struct rp_links_ops ops;
	void *ctx;
	uint8_t secret[RP_LINK_SECRET_BYTES_MAX], secret_previous[RP_LINK_SECRET_BYTES_MAX];
	struct link_peer **peers; /* an unordered array of peer_count peers */
	uint32_t peer_count;
	struct rp_hmap by_node; /* The same peers, indexed by node id. */
	struct link_conn *conns;
	uint32_t conn_count;
	struct rp_list conns_free, handshakes, closing, dirty;
	uint32_t handshake_count, up_count, bundle_last;
	uint64_t deadline_ns;
	bool stopping;
	struct rp_link_counters counters;
	struct rp_log_limit refusal_log; /* Anyone who reaches the link port can cause a refusal. */
	/* The inbound TLS handshakes that wait for a step. Those of the peers go first. */
	struct rp_tls_backlog peer_steps, stranger_steps;
	uint32_t lent_count;
	/* When the recent failures of inbound handshakes are forgotten; see log_failure(). */
	uint64_t failures_until_ns;
	struct rp_log_limit failure_log;
};

/** Looks up a peer by node id. Returns NULL if the peer is unknown. */
struct link_peer *link_peer_of(const struct rp_links *l, uint64_t node);

/**
 * Looks up or creates a peer, and may evict an unused peer. Returns NULL if the table is full or
 * memory runs out.
 */
struct link_peer *link_peer_get(struct rp_links *l, uint64_t node);

/** Returns true if two endpoints have the same IP address. */
bool link_same_host(const struct rp_endpoint *a, const struct rp_endpoint *b);

/** Returns true if a connection from `source` is likely to come from a peer. */
bool link_is_peer_address(const struct rp_links *l, const struct rp_endpoint *source);

/** Returns the number of added peers with a lower id, for use with rp_link_place(). */
uint32_t link_peer_rank(const struct link_peer *p);

/** Returns true if `shard` is in the preferred range of a link; see rp_link_place(). */
static inline bool link_in_range(uint32_t shard, uint32_t shards, uint32_t link, uint32_t per_peer)
{
	return per_peer > shards ? link * shards / per_peer == shard
				 : shard * per_peer / shards == link;
}

/** Frees all lines of a peer, together with their queued frames. */
void link_peer_free_lines(struct link_peer *p);

/** Returns the line of a link, which is created on first use, or NULL if memory runs out. */
struct link_line *link_line_get(struct link_peer *p, uint8_t link);

/** Frees a line's queued frames and counts them as dropped. */
void link_line_drop(struct link_line *line);

/** Takes a cleared entry from the connection pool. Returns NULL if the pool is empty. */
struct link_conn *link_conn_new(struct rp_links *l);

/**
 * Frees a connection's buffers. The entry returns to the pool at once, or at the outermost
 * link_conn_leave().
 */
void link_conn_free(struct link_conn *c);

/** Keeps an entry from being reused while the caller runs code that may close the connection. */
void link_conn_enter(struct link_conn *c);

/**
 * Ends a link_conn_enter() section, and returns the entry to the pool if the connection was freed.
 */
void link_conn_leave(struct link_conn *c);

/** Ensures that rp_links_poll() scans the timers no later than `deadline_ns`. */
void link_arm_timer(struct rp_links *l, uint64_t deadline_ns);

/**
 * Detaches a connection from its line and closes it with a FIN. The entry is freed at on_close().
 */
void link_conn_close(struct link_conn *c, uint64_t now_ns);

/** Detaches a connection from its line, resets the connection and frees the entry. */
void link_conn_abort(struct link_conn *c, uint64_t now_ns);

/** Returns the transport options for a link, with dead_after_ns as the user timeout. */
struct rp_conn_options link_conn_options(const struct rp_links *l);

/** Returns true if a bundle went down because one of the nodes wanted to close it. */
static inline bool link_down_is_orderly(enum rp_link_down why)
{
	return why == RP_LINK_DOWN_CLOSED || why == RP_LINK_DOWN_STOPPED ||
	       why == RP_LINK_DOWN_REMOVED;
}

/** Returns true if this shard is the lead, which coordinates all bundles. */
static inline bool link_is_lead(const struct rp_links *l)
{
	return l->config.shard == l->config.lead;
}

/** Returns true if this node is responsible for dialing the peer and knows a path. */
static inline bool link_lead_dials(const struct link_peer *p)
{
	const struct rp_links *l = p->links;

	return !l->stopping && p->added && p->path_count > 0 && l->config.node < p->node;
}

/** Starts to move a bundle whose path is no longer the best. */
void link_lead_reconsider_path(struct link_peer *p, uint64_t now_ns);

/** Processes a message that the shard `from` has addressed to the lead. */
void link_lead_on_msg(
	struct rp_links *l, unsigned from, const struct rp_link_msg *m, uint64_t now_ns);

/** Runs the lead's timers for a peer: the deadline of a forming bundle, and the next dial. */
void link_lead_poll(struct link_peer *p, uint64_t now_ns);

/** Schedules the next dial if this node dials the peer, and doubles the backoff. */
void link_lead_schedule(struct link_peer *p, uint64_t now_ns);

/**
 * Ends a peer's bundle, whether up or still forming, and notifies all shards. Does nothing without
 * a bundle.
 */
void link_lead_down(struct link_peer *p, enum rp_link_down why, uint64_t now_ns);

/** Sends a message to a shard. A message to this shard is processed before the function returns. */
void link_post(struct rp_links *l, unsigned to, const struct rp_link_msg *m, uint64_t now_ns);

/** Sends a message to every other shard. The lead is included only with `lead_too`. */
void link_post_all(struct rp_links *l, const struct rp_link_msg *m, bool lead_too, uint64_t now_ns);

/** Processes an OPEN, VERDICT, UP, DOWN, DRAIN or STRANDED message on this shard. */
void link_owner_on_msg(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns);

/** Closes the connection of a proven or established link, and reports the loss to the lead. */
void link_owner_lost(struct link_conn *c, enum rp_link_down why, uint64_t now_ns);

/** Aborts a link that has received damaged bytes, and reports its ports to the lead. */
void link_owner_damaged(struct link_conn *c, uint64_t now_ns);

/** Aborts an outbound connection whose handshake failed, and reports the reason to the lead. */
void link_owner_failed(struct link_conn *c, enum rp_link_refusal why, uint64_t now_ns);

/** Aborts an outbound connection that TCP could not establish, and notifies the lead. */
void link_owner_dial_failed(struct link_conn *c, uint64_t now_ns);

/** Marks a link as proven, and notifies the lead. */
void link_owner_proven(struct link_conn *c, uint64_t now_ns);

/** Notifies the lead if the transport has found a black hole on a link, or no longer sees one. */
void link_owner_check_path(struct link_conn *c, uint64_t now_ns);

/** Notifies the lead if a link loses packets. The lead may close the link during the call. */
void link_owner_check_loss(struct link_conn *c, uint64_t now_ns);

/** Asks the lead whether an authenticated inbound link may join a bundle. */
void link_owner_request_admission(struct link_conn *c, uint64_t now_ns);

/** The transport callbacks of every link connection. Their argument is the struct link_conn. */
extern const struct rp_conn_events link_events;

/**
 * Counts a failed handshake and aborts the connection. For an outbound link, also notifies the
 * lead.
 */
void link_handshake_fail(struct link_conn *c, enum rp_link_refusal why, uint64_t now_ns);

/**
 * Sends the verdict to an authenticated dialer, and closes the connection after a refusal. Returns
 * false if sending failed and the connection was aborted.
 */
bool link_handshake_verdict(struct link_conn *c, enum rp_link_refusal refusal, uint64_t now_ns);

/* loss.c */
/**
 * Samples the loss of a link that is up. Returns the loss in percent, or 0 if the loss is not worth
 * a report or no sample is due.
 */
uint8_t link_loss_review(struct link_line *line, uint64_t now_ns);

/** Returns true if a link has lost so many packets for seconds that a sound fallback is better. */
bool link_loss_is_severe(const struct link_line *line);

/** Returns true if a monitor loses so few packets that a bundle could use its path. */
bool link_loss_is_low(const struct link_line *line);

/* path.c */
/** Returns true if the transport to a peer reports its losses, which kernel sockets do not. */
static inline bool link_paths_measured(const struct link_peer *p)
{
	return p->path_count > 0 && p->paths[0].route.transport->ops->sent;
}

/** Returns true if this shard keeps monitors on the paths to a peer. */
static inline bool link_paths_monitored(const struct link_peer *p)
{
	bool awaits_clean_path = p->lead.held_until_ns != 0 && link_paths_measured(p);

	return (p->path_count > 1 || awaits_clean_path) && link_is_lead(p->links) &&
	       link_lead_dials(p);
}

/** Returns true if the monitors know of a path, other than the bundle's, that loses little. */
bool link_paths_have_spare(const struct link_peer *p);

/** Returns true if a monitor of the dialer works, and loses little in both directions. */
bool link_paths_have_clean(const struct link_peer *p, uint64_t now_ns);

/** Returns the best path for a peer's bundle. Among equally faulty paths, the bundle stays. */
uint8_t link_paths_choose(const struct link_peer *p);

/** Returns true if a monitor has recently heard from the peer, so that some path works. */
bool link_paths_alive(const struct link_peer *p, uint64_t now_ns);

/**
 * Marks the bundle's path as down after the bundle has failed. Returns true if a fault of that path
 * explains the failure, and another path can take over.
 */
bool link_paths_blame(struct link_peer *p, uint64_t now_ns);

/** Writes the dialer's view of each path to `out`, and returns the number of paths. */
uint8_t link_paths_report(const struct link_peer *p, struct rp_link_path_report *out);

/** Makes the next poll send the dialer's view to the acceptor, on every monitor that is up. */
void link_paths_announce(struct link_peer *p, uint64_t now_ns);

/** Changes the state of a path, and counts and logs a fault or a recovery. */
void link_path_set_state(struct link_peer *p, struct link_path *path, enum rp_link_path_state state,
	uint64_t now_ns);

/** Records that a monitor has connected to the peer's incarnation `boot`. */
void link_path_on_monitor_up(struct link_peer *p, uint8_t link, uint64_t boot, uint64_t now_ns);

/**
 * Judges a path that has responded to its test.
 *
 * @param totals The gaps that the acceptor and the dialer have seen on the monitor's connection.
 * @param black_hole True if the full-sized packets of either end are dropped.
 */
void link_path_on_response(struct link_peer *p, struct link_path *path, const uint32_t totals[2],
	bool black_hole, uint64_t now_ns);

/** Records that a monitor's connection has ended. `why` is NONE for a failure of the network. */
void link_path_on_monitor_end(
	struct link_peer *p, uint8_t link, enum rp_link_refusal why, uint64_t now_ns);

/* monitor.c */
/** Dials the monitors and tests the paths if that is due. Returns true if it was due. */
bool link_monitors_poll(struct link_peer *p, uint64_t now_ns);

/** Processes and frees the frames that a monitor has received. */
void link_monitor_on_frames(
	struct link_conn *c, struct rte_mbuf **frames, unsigned n, uint64_t now_ns);

/** Aborts the monitors that this shard has for a peer. */
void link_monitors_close(struct link_peer *p, uint64_t now_ns);

/* checksum.c */
/** Decides after the handshake whether the link is checked. */
void link_checksum_begin(struct link_conn *c);

/** Gives a frame its checked header. Frames must be sent in the order of these calls. */
void link_checksum_seal(struct link_conn *c, struct rte_mbuf *frame);

/**
 * Decodes the checked header `head` of the first frame in c->rx, and verifies that frame.
 *
 * @param crc Receives the value for c->received_crc after the frame has been consumed.
 * @return 0, -EAGAIN if the frame is incomplete, or -EBADMSG if the frame is damaged.
 */
int link_checksum_verify(
	const struct link_conn *c, const uint8_t *head, struct rp_frame_header *h, uint32_t *crc);

/* tls.c */
/**
 * Starts a TLS session, as the server in LINK_PREAMBLE and otherwise as the client. Returns 0 or
 * -ENOMEM.
 */
int link_tls_begin(struct link_conn *c);
/**
 * Checks that the certificate names the host of `peer`, or the address of a path to that peer.
 * Without this check, any certificate of the CA could stand in for any node. `peer` may be NULL. A
 * plaintext link passes.
 */
enum rp_link_refusal link_tls_check_name(const struct link_conn *c, const struct link_peer *peer);

/**
 * Frees a connection's TLS session and its undecrypted input, if any. A session that is lent needs
 * another call after its return.
 */
void link_tls_end(struct link_conn *c);

/**
 * Moves c->cipher into the session, which must not be lent, and makes the session wait for a step.
 * Returns false if the dialer has sent more than any handshake needs.
 */
bool link_tls_queue_step(struct link_conn *c, uint64_t now_ns);

/** Lends the sessions whose turn it is, as far as RP_LINK_LENT_MAX allows. */
void link_tls_lend(struct rp_links *l, uint64_t now_ns);

/**
 * Sends the output of a step whose result is `rc`. After the last step, the session uses c->cipher
 * as a dialer's does, and c->rx has the plaintext so far.
 *
 * @return -EAGAIN if the handshake needs more input, or else as link_tls_pump().
 */
int link_tls_finish_step(struct link_conn *c, int rc, uint64_t now_ns);

/**
 * Decrypts the received bytes into c->rx, and sends pending TLS handshake data.
 *
 * @return 0, -ENOBUFS to retry later, -EPIPE if the peer closed the session, or another negative
 *   errno if TLS failed.
 *
 * The function may stop after `enough_bytes` of plaintext, but only while c->cipher is not NULL.
 */
int link_tls_pump(struct link_conn *c, size_t enough_bytes, uint64_t now_ns);

/**
 * Encrypts and frees `chain`. Returns the ciphertext, or NULL on failure, after which the caller
 * must close the connection.
 */
struct rte_mbuf *link_tls_seal(struct link_conn *c, struct rte_mbuf *chain);

/**
 * Gets the TLS channel binding for the handshake's MAC, or zeros without TLS. Returns false on
 * failure.
 */
bool link_tls_binding(const struct link_conn *c, uint8_t binding[LINK_BINDING_BYTES]);

/* line.c */
/**
 * Makes `c` the line's connection for a bundle. Aborts the previous connection and resets the line.
 */
void link_line_attach(
	struct link_line *line, struct link_conn *c, uint32_t bundle, uint64_t now_ns);

/** Starts the probe on a link whose handshake is complete. `boot` is the peer's incarnation. */
void link_line_probe(struct link_conn *c, uint64_t boot, uint64_t now_ns);

/** Processes the received bytes in LINK_PROBING, and proves the link when the probe is answered. */
void link_line_probe_receive(struct link_conn *c, uint64_t now_ns);

/** Ends a link in LINK_PROBING whose connection has failed or timed out. */
void link_line_probe_failed(struct link_conn *c, enum rp_link_down why, uint64_t now_ns);

/** Moves a proven link to LINK_UP, and starts the heartbeats and the sending of queued frames. */
void link_line_up(struct link_line *line, uint64_t now_ns);

/**
 * Splits the received bytes into frames, handles heartbeats, and passes the other frames to
 * on_frames().
 */
void link_line_receive(struct link_conn *c, uint64_t now_ns);

/** Queues a frame, and takes ownership. The caller has checked that the queue has space. */
void link_line_push(struct link_line *line, struct rte_mbuf *frame);

/** Passes heartbeats and queued frames to the transport until the transport refuses a batch. */
void link_line_flush(struct link_line *line, uint64_t now_ns);

/** Runs the timers of a line that has a connection: dial and handshake timeouts, or heartbeats. */
void link_line_poll(struct link_line *line, uint64_t now_ns);

/**
 * Adds a line to the list that the next rp_links_flush() processes, unless the line is already
 * listed.
 */
void link_line_mark(struct link_line *line);

/**
 * Returns advice to append to a log line about a refusal, starting with "; ", or an empty string.
 */
const char *link_refusal_remedy(enum rp_link_refusal why);

/* Returns the level at which a refusal is logged. */
enum rp_log_level link_refusal_level(enum rp_link_refusal why);

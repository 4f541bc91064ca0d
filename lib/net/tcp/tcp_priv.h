/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of the TCP stack and of its connections, and the functions that its files share.
 * Variable names follow RFC 9293 section 3.3.1, so snd_una is SND.UNA. Sizes are in bytes.
 *
 * Input and API calls change a connection's state and put the connection on the stack's dirty list.
 * rp_tcp_poll() then serves each dirty connection once: first its events, then its output.
 *
 * A "near" peer is known to acknowledge within 10 ms, as other Ringpost nodes do. Several timers
 * are tighter for near peers. Only the stack's lcore calls these functions.
 */

#include <stddef.h>
#include <string.h>

#include <rte_byteorder.h>
#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/prefetch.h>
#include <base/util/list.h>
#include <base/util/mbuf.h>
#include <base/util/seq32.h>
#include <base/util/units.h>
#include <net/ip/csum.h>
#include <net/tcp/cc_priv.h>
#include <net/tcp/flow.h>
#include <net/tcp/queue_priv.h>
#include <net/tcp/tcp.h>
#include <base/util/wheel.h>
#include <net/tcp/wire_priv.h>

/**
 * Prefetches a cache line for writing. Compilers emit a read prefetch for baseline x86-64, so
 * assembly is used; a CPU without PREFETCHW treats the instruction as a NOP.
 */
static inline void tcp_prefetch_write(const void *p)
{
#ifdef __x86_64__
	__asm__ volatile("prefetchw %0" : : "m"(*(const char *)p));
#else
	__builtin_prefetch(p, 1);
#endif
}

/* Connection state. */

enum tcp_state {
#define X(name, text, next) TCPS_##name,
#include <net/tcp/tcp_states.def>
#undef X
};

/** The congestion state: normal operation, fast recovery, or recovery after an RTO. */
enum tcp_ca { TCP_CA_OPEN, TCP_CA_RECOVERY, TCP_CA_LOSS };

/** The current purpose of a connection's single transmit timer. */
enum tcp_timer {
	TCP_TIMER_NONE,
	TCP_TIMER_RTO,
	TCP_TIMER_TLP,
	TCP_TIMER_REORDER,
	TCP_TIMER_PROBE, /* loss probe during a stalled recovery */
	TCP_TIMER_PERSIST,
};

enum {
	TCPF_PASSIVE = 1 << 0,
	TCPF_SACK = 1 << 1,
	TCPF_TS = 1 << 2,
	TCPF_SHIFT = 1 << 3, /* window scaling was negotiated */
	TCPF_IN_TABLE = 1 << 4,
	TCPF_ACK_NOW = 1 << 5,
	TCPF_ACK_DELAYED = 1 << 6, /* the delayed-ACK timer is running */
	TCPF_FIN_QUEUED = 1 << 7,  /* the application has closed the connection */
	TCPF_FIN_PENDING = 1 << 8, /* the FIN cannot be queued until the SYN is acknowledged */
	TCPF_FIN_ACKED = 1 << 9,
	TCPF_FIN_RCVD = 1 << 10,   /* the peer's FIN and all data before it have arrived */
	TCPF_FIN_SEEN = 1 << 11,   /* a FIN has arrived, possibly out of order; fin_seq is valid */
	TCPF_WANT_WRITE = 1 << 12, /* a send was refused, so on_writable is owed */
	TCPF_CWND_LIMITED = 1 << 13,
	TCPF_SYN_RTX = 1 << 14,
	TCPF_REORDERING = 1 << 15,
	/** Each TCPF_EV_* flag is an event that the next poll delivers. */
	TCPF_EV_OPEN = 1 << 16,
	TCPF_EV_ACCEPT = 1 << 17,
	TCPF_EV_FIN = 1 << 18,
	TCPF_EV_CLOSE = 1 << 19,
	/* the connection gets no more events and waits to be freed */
	TCPF_DEAD = 1 << 20,
	TCPF_TLP_OUT = 1 << 21, /* a tail loss probe is outstanding, up to tlp_end */
	TCPF_TLP_RTX = 1 << 22, /* that probe was a retransmission */
	/* the undo_* fields are valid and the last reduction can be undone */
	TCPF_UNDO = 1 << 23,
	TCPF_OPTION_TIMEOUT = 1 << 24, /* the application set the user timeout explicitly */
	TCPF_PMTU = 1 << 25,	       /* a path MTU limits the MSS, since pmtu_ns */
	TCPF_DSACK = 1 << 26,	       /* the next ACK reports `dsack` */
	TCPF_BLOCKED = 1 << 27,	       /* waiting for mbufs or for space in the transmit queue */
	/* ICMP or address resolution reported the peer unreachable */
	TCPF_SOFT_ERROR = 1 << 28,
	TCPF_NEIGH_FAILED = 1 << 29,
	TCPF_STALLED =
		/* A hole at the receiver exhausted the send window; refill_bytes limits bursts. */
	1 << 30,
	/* a black hole is neither confirmed nor rejected yet, so every ACK takes the slow path */
	TCPF_PMTU_TRIAL = 1u << 31,
};

/** The states of black-hole detection; see pmtu.c. */
enum tcp_black_hole {
	TCP_BLACK_HOLE_NONE,
	TCP_BLACK_HOLE_SUSPECTED,	/* a large segment timed out, and the MSS is lowered */
	TCP_BLACK_HOLE_RETRYING,	/* a small segment arrived, and the MSS is restored */
	TCP_BLACK_HOLE_SUSPECTED_AGAIN, /* the next large segment timed out too */
	TCP_BLACK_HOLE_CONFIRMED,	/* a small segment arrived again, and the MSS stays low */
};

/** Flags that require extra work before and after received data is delivered. */
#define TCPF_WORK_BEFORE_DATA (TCPF_NEIGH_FAILED | TCPF_EV_ACCEPT | TCPF_EV_OPEN)
#define TCPF_WORK_AFTER_DATA (TCPF_EV_FIN | TCPF_EV_CLOSE | TCPF_WANT_WRITE | TCPF_DEAD)

struct tcp_conn;

/* Bits of tcp_conn.ecn. ACCEPT, ASK and ASKED apply only during the handshake. */
enum {
	TCP_ECN_ACCEPT = 1,
	TCP_ECN_ASK = 2,   /* the next SYN offers ECN; normally cleared by a SYN timeout */
	TCP_ECN_ASKED = 4, /* an earlier or current SYN offered ECN */
	TCP_ECN_ON = 8,	   /* ECN was negotiated */
	TCP_ECN_ECT = 16,  /* outgoing data is marked ECN-capable */
	TCP_ECN_ECHO = 32, /* outgoing ACKs carry ECE */
	TCP_ECN_CWR = 64,  /* the next new data segment carries CWR */
	TCP_ECN_DCTCP = 128,
};

/**
 * A retransmitted segment that is tracked. A late D-SACK shows how long the original was delayed.
 */
struct tcp_watched {
	uint64_t sent_ns, again_ns; /* first and second transmission; again_ns 0 = unused slot */
	uint32_t end;
};
#define TCP_WATCHED 4

/** A token bucket for rate limits; see tcp_bucket_take(). */
struct tcp_bucket {
	uint64_t used_ns; /* tokens have been spent up to this time */
};

/** The compact record that replaces a connection in TIME-WAIT. */
struct tcp_tw {
	struct flow_key key;
	uint32_t hash;
	/* indexes in the expiry list or the free list; FLOW_NONE ends a list */
	uint32_t prev, next;
	uint32_t snd_nxt, snd_wnd_max, rcv_nxt, rcv_wnd;
	uint32_t ts_recent, ts_offset;
	uint8_t rcv_shift;
	bool ts;
	bool cookie_sent; /* a SYN for these ports was answered with a SYN cookie */
	uint64_t expires_ns;
	struct tcp_bucket challenge;
};

/** A listening port. */
struct tcp_listener {
	uint16_t port; /* 0 marks an unused slot */
	uint32_t half_open;
	rp_accept_fn accept;
	void *ctx;
	struct rp_conn_options options;
};

/** The buffers of a guest; see guest.h. */
struct tcp_guest {
	uint32_t send_mbufs; /* the sum of tcp_guest_charge() over the queued segments */
	uint32_t owed_mbufs; /* those among them that were queued at loan_ns */
	uint32_t user;	     /* an index in tcp_guests.user_mbufs */
	uint64_t loan_ns;
	uint64_t answers_until_ns; /* until this time, the guest counts as getting ACKs */
	struct rp_list borrower;   /* linked while send_mbufs exceeds 1 */
	struct rp_list hole;	   /* linked while the guest has out-of-order data */
};

/** The loans of users are counted by a hash of the user, in this many counters. */
#define TCP_GUEST_USERS 1024

/** The buffers of all guests of a stack. Both lists begin with the oldest entry. */
struct tcp_guests {
	struct rp_list borrowers, holes;
	uint32_t borrowed_mbufs, ooo_mbufs;
	/* the index in `conns` at which rp_tcp_guest_reset_all() continues */
	uint32_t reset_cursor;
	uint32_t user_mbufs[TCP_GUEST_USERS]; /* the parts of borrowed_mbufs */
};

/*
 * A connection. The fields that an in-order segment touches come first, so that tcp_conn_prefetch()
 * can load them together when many connections compete for the cache.
 */
struct tcp_conn {
	/* Identity. The key must be first, because the flow table reads it there. */
	struct flow_key key;
	struct rp_conn base;
	uint32_t hash, flags;
	uint8_t state, ca_state, snd_shift, rcv_shift;
	/* An ordinary ACK clears these four fields with one store. */
	uint8_t backoff;  /* doublings of the RTO since the last RTT sample (Karn's algorithm) */
	uint8_t timeouts; /* retransmission timeouts since snd_una last advanced */
	uint8_t probes;	  /* loss probes sent in recovery since data was last delivered */
	bool probes_held; /* loss probes wait for an RTT sample (RFC 8985 section 7.3) */
	uint16_t mss;	  /* payload bytes of a full segment without SACK blocks */
	uint16_t rcv_mss; /* estimate of the size of the peer's full segments */
	uint8_t ecn;
	uint8_t quick_acks; /* number of further segments to acknowledge immediately */
	bool ack_second;    /* acknowledge every second segment, even if the segments are small */
	/** The segment being built is the last of a burst and gets PSH. */
	bool burst_ends;

	/* Receiving. */
	uint32_t rcv_nxt, rcv_adv; /* rcv_adv is the advertised right edge, which never retreats */
	uint32_t last_ack_sent;
	uint32_t window_full;	/* the window to offer when the buffer is empty */
	uint32_t window_plenty; /* no window update is needed while this much window remains */
	uint32_t window_step;	/* minimum advance of the right edge (silly window avoidance) */
	uint32_t ts_recent, ts_offset;
	uint32_t unconsumed; /* bytes delivered to the application and not yet consumed */
	uint32_t ooo_count;
	uint8_t timer; /* enum tcp_timer */
	bool is_guest;
	uint64_t ts_recent_ns, ack_deadline_ns;
	struct tcp_chain rx; /* in-order data that waits for delivery */

	/* Scheduling. `dirty` links the connection into the stack's dirty or blocked list. */
	struct rp_list dirty;
	const struct rp_conn_events *events;
	void *events_ctx;
	struct rp_neigh *neigh;
	uint64_t received_ns; /* when the last acceptable segment arrived */
	uint64_t sent_ns;     /* when data was last sent */
	uint64_t progress_ns; /* start of the user timeout: the last progress of snd_una */

	/*
	 * Sending. `pipe` is the bytes in flight as in RFC 6675. Without SACK, dup_bytes estimates
	 * how many of those bytes duplicate ACKs have reported as delivered.
	 */
	uint32_t snd_una, snd_nxt, snd_wnd, snd_wl1, snd_wl2, snd_wnd_max;
	uint32_t cwnd, ssthresh, pipe, dup_bytes;
	uint32_t queue_end; /* sequence number after the last queued byte */
	uint32_t lost_bytes, sacked_bytes, sacked_count;
	/**
	 * All queued segments by sequence number, the segments in flight by send time, and the lost
	 * segments by sequence number.
	 */
	struct rp_list segs, xmit, lost;
	struct tseg *next_unsent; /* NULL if everything has been sent */
	struct rp_wheel_node wheel;
	uint64_t timer_ns, rto_ns, srtt_ns, rttvar_ns;
	/* The lowest RTT sample of the current period of the minimum filter, and its end. */
	uint64_t rtt_period_min_ns, rtt_period_end_ns;
	/*
	 * Start times of the RTO and the probe timeout, and RACK's reorder deadline (or RP_NEVER).
	 */
	uint64_t rto_start_ns, tlp_start_ns, reo_ns;
	uint64_t rto_min_ns, ack_delay_max_ns, peer_ack_delay_ns, user_timeout_ns;
	uint64_t life_ns; /* the FIN-WAIT-2 deadline, or else the next keepalive check */
	uint64_t stat_sent, stat_received;

	/* Loss recovery. The rack_* fields are the variables of RFC 8985 section 5. */
	uint64_t rack_xmit_ns, rack_rtt_ns;
	struct tseg *sack_hint;
	uint32_t rack_end, rack_fack;
	const struct tcp_cc_ops *cc;
	/* With TCPF_CWND_LIMITED: snd_nxt and pipe at the time when cwnd was the limit. */
	uint32_t limited_end, limited_flight;
	uint32_t refill_bytes; /* with TCPF_STALLED: bytes that may be sent before the next ACK */
	uint32_t stat_packets; /* the packets with new data */
	uint32_t stat_openers, opener_seq; /* see rp_conn_sent.openers; the start of the last one */
	union {
		struct tcp_reno reno;
		struct tcp_cubic cubic;
		struct tcp_dctcp dctcp;
	} cc_state;
	/* late segments and recoveries in this reordering period */
	uint16_t reo_seen_count, reo_seen_recoveries;
	/* recovery ends when snd_una reaches this number */
	uint32_t recover;
	uint32_t ecn_recover; /* ECN marks up to this number belong to the last reduction */
	/* bytes acknowledged by the ACK that causes a reduction, otherwise 0 */
	uint32_t cc_acked;
	uint64_t rtt_min_ns; /* minimum of the current and the previous period, or RP_NEVER */
	uint8_t dupacks;
	uint8_t persists; /* doublings of the persist timer */
	uint32_t prr_delivered, prr_out, prr_flight;
	uint32_t undo_una, undo_end, undo_cwnd, undo_ssthresh, undo_bytes;
	/*
	 * End and timestamp of the first retransmission. undo_rtx_end equals undo_una if there is
	 * no retransmission left to judge.
	 */
	uint32_t undo_rtx_end, undo_ts;
	uint64_t frto_ns; /* time of a possibly spurious RTO, or 0 */
	uint32_t tlp_end, reo_persist, reo_round_end;
	uint8_t reo_mult;
	bool undo_chained; /* the undo_* fields also cover an earlier reduction */
	uint64_t undo_ns;  /* time of the first reduction that the undo_* fields cover */
	/* latest result of tcp_rtx_stamp(), and its largest backdating */
	uint64_t rtx_stamp_ns, rtx_lag_ns;
	/*
	 * The largest reordering delay in the current and the previous period, and the start of the
	 * current period.
	 */
	uint64_t reo_seen_ns, reo_seen_before_ns, reo_period_ns;
	struct tcp_watched watched[TCP_WATCHED];
	struct tcp_hystart hystart;
	uint32_t sack_cache_count;
	struct tcp_range sack_cache[TCP_SACK_BLOCKS_MAX];
	/* the last D-SACK block received, and the ACK number of its segment */
	struct tcp_range dsack_seen;
	uint32_t dsack_seen_ack;

	struct tcp_guest guest;
	uint32_t receive_buffer_bytes;

	/* Rarely used fields. */
	uint32_t iss, irs, fin_seq;
	uint32_t want_bytes; /* size of the refused send */
	uint16_t mss_max;    /* MSS that the route and the interface allow, before options */
	uint16_t mss_full;   /* the value of mss without a path MTU limit */
	struct rp_list neigh_user;
	struct tcp_listener *listener; /* set while the connection is half-open */
	struct tcp_bucket challenge;
	struct rp_list ooo, ooo_recent;
	struct tcp_range dsack;
	uint32_t ooo_bytes, ooo_mbufs;
	uint32_t ooo_unpacked; /* out-of-order segments stored since the ranges were last packed */
	uint8_t keepalive_probes, keepalive_sent;
	uint8_t cc_wanted; /* enum rp_congestion */
	/* keep offering ECN after a SYN timeout */
	bool ecn_insist;
	/* minimum RTO without the stack-wide floor */
	uint64_t rto_min_own_ns;
	/* an idle time of 0 disables keepalive */
	uint64_t keepalive_idle_ns, keepalive_interval_ns;
	uint64_t pmtu_ns; /* when the path MTU was learned */
	/*
	 * Black-hole detection: the end and length of the segment that timed out, and the old MSS.
	 */
	enum tcp_black_hole black_hole;
	uint32_t black_hole_end;
	uint16_t black_hole_bytes, black_hole_mss;
	struct tcp_bucket pmtu_bucket;
	uint64_t opened_ns;
	uint64_t stat_rtx, stat_rto, stat_tlp, stat_undo;
	uint32_t stat_losses, stat_opener_losses; /* see struct rp_conn_sent */
	uint32_t lost_burst_end; /* the end of the last large segment that was retransmitted */
	uint32_t stat_gaps;	 /* see rp_transport_ops.receive_gaps */
	enum rp_close_reason close_reason;
	bool half_closed; /* set by tests that emulate shutdown(): FIN-WAIT-2 has no timeout */
	uint32_t next_free;
	struct tseg fin_seg; /* embedded segment for SYN or FIN, so that neither needs allocation */
	/*
	 * The TIME-WAIT record that this connection's SYN replaced; expires_ns is 0 if there was
	 * none.
	 */
	struct tcp_tw replaced;
} __attribute__((aligned(RP_CACHE_LINE)));

/* Up to this many connections are assumed to stay in the CPU cache without prefetching. */
#define TCP_CONNS_CACHED 64
/* Number of leading cache lines of a connection that an in-order segment touches. */
#define TCP_CONN_HOT_LINES 9
_Static_assert(offsetof(struct tcp_conn, cc_state) + sizeof(struct tcp_dctcp) <=
		       TCP_CONN_HOT_LINES * RP_CACHE_LINE,
	"what is hot lies in front");

/** Prefetches the hot fields of a connection. */
static inline void tcp_conn_prefetch(const struct tcp_conn *c)
{
	rp_prefetch(c, TCP_CONN_HOT_LINES * RP_CACHE_LINE);
}

/** A cached path MTU (RFC 1191, RFC 8201). */
struct tcp_pmtu {
	union rp_ip remote;
	uint64_t learned_ns; /* 0 marks an unused entry */
	uint16_t mtu;
	bool black_hole; /* the MTU comes from black-hole detection, not from ICMP */
};

/** The level of shortage in the receive pool. */
enum tcp_pressure {
	TCP_PRESSURE_NONE,
	TCP_PRESSURE_SHORT,    /* no new connections, and smaller windows */
	TCP_PRESSURE_CRITICAL, /* out-of-order data is discarded as well */
};

#define TCP_HEADERS_AHEAD 8

/**
 * The TCP stack of one lcore. Connections, segments, out-of-order ranges and TIME-WAIT records come
 * from fixed arrays with free lists.
 */
struct rp_tcp_stack {
	struct rp_transport transport;
	struct rp_net *net;
	struct rp_tcp_counters *counters;
	struct rp_tcp_config config;
	struct rp_net_config net_config;
	struct flow_table flows;
	struct rp_wheel wheel;
	uint64_t now_ns;
	/**
	 * Connections to serve in the next poll, and connections that wait for mbufs or queue
	 * space.
	 */
	struct rp_list dirty, blocked;
	uint64_t blocked_until_ns;
	uint64_t rto_floor_ns;	  /* set by rp_tcp_set_rto_floor() */
	struct tcp_pmtu *pmtu;	  /* a direct-mapped cache with connections_max entries */
	uint64_t pressure_due_ns; /* next check of rx_pool, or RP_NEVER without a pool */
	/* most mbufs ever seen free in rx_pool; the base for the thresholds */
	uint32_t rx_most;
	enum tcp_pressure pressure;
	uint64_t cookie_ns; /* when the last SYN cookie was sent, or 0 */
	/* A ring of preallocated and prefetched header mbufs. */
	struct rte_mbuf *headers[TCP_HEADERS_AHEAD];
	uint32_t header_first, header_count;
	bool starved; /* a send was refused because segment records ran out */

	/* connection of the last received segment, or NULL; saves a lookup */
	struct tcp_conn *recent;
	struct tcp_conn *conns;
	uint32_t conn_free, conn_count, conn_top, half_open;
	struct tcp_conn **dead;
	uint32_t dead_count;
	struct tseg *tsegs;
	struct rp_list tseg_free;
	uint32_t tseg_count;
	struct tcp_ooo *ooos;
	struct rp_list ooo_free;
	uint32_t ooo_count, ooo_mbufs;
	struct tcp_guests guests;
	uint32_t mbuf_payload_bytes; /* payload per receive mbuf when segments are full-sized */
	struct tcp_tw *tws;
	uint32_t tw_free, tw_count, tw_first, tw_last;
	struct tcp_listener *listeners;

	uint8_t rcv_shift;
	uint32_t port_counter;
	struct tcp_bucket rst, challenge;
	struct rp_rand rand;
	struct rp_tcp_counters own_counters;
};

#define TCP_RTO_INITIAL_NS (1 * RP_NS_PER_S)  /* RFC 6298 section 2.1 */
#define TCP_RTO_SYN_LOST_NS (3 * RP_NS_PER_S) /* RFC 6298 section 5.7 */
#define TCP_SSTHRESH_INITIAL (UINT32_MAX / 2)
#define TCP_NEAR_DELAY_NS (10 * RP_NS_PER_MS) /* longest ACK delay of a near peer */
#define TCP_PAWS_SLACK_MS 256		      /* less than a sequence wrap at up to 100 Gbit/s */
#define TCP_PTO_MIN_NS (200 * RP_NS_PER_US)   /* allows for a slow loop iteration at the peer */
#define TCP_REO_STEP_NS (8 * RP_NS_PER_US)    /* minimum growth step of the reordering window */
#define TCP_REO_CAP_NS (1 * RP_NS_PER_MS)     /* lowest cap on the reordering window */
#define TCP_REO_SEEN_RTTS 8		      /* cap on the measured reordering window, in RTTs */
#define TCP_VALID_NS (300 * RP_NS_PER_S)      /* non-validated period of RFC 7661 */
#define TCP_PAWS_IDLE_NS (24 * 86400 * RP_NS_PER_S) /* RFC 7323 section 5.5 */
/* most bytes that a connection sends each time it is served */
#define TCP_QUANTUM_BYTES 65536
/* see tcp_large_bytes_max(); several NICs read less than 16 KiB from one buffer */
#define TCP_LARGE_BYTES_DEFAULT 15360
#define TCP_RETRY_NS (100 * RP_NS_PER_US) /* retry delay after an mbuf allocation fails */
/* payloads up to this size are copied instead of referenced */
#define TCP_COPY_MAX 256
#define TCP_ISN_GAP 65537   /* distance of a new ISN beyond a TIME-WAIT connection's numbers */
#define TCP_CHAIN_MAX 12    /* most mbufs in a segment's payload */
#define TCP_COLLAPSE_MIN 16 /* received chains with fewer mbufs are never collapsed */

static inline struct tcp_conn *tcp_conn_of(const struct rp_conn *c)
{
	return RP_CONTAINER_OF(c, struct tcp_conn, base);
}

/** Returns true if the peer is known to acknowledge quickly, as another Ringpost node does. */
static inline bool tcp_is_near(const struct tcp_conn *c)
{
	return c->peer_ack_delay_ns <= TCP_NEAR_DELAY_NS;
}

static inline struct rp_tcp_stack *tcp_stack_of(const struct tcp_conn *c)
{
	return RP_CONTAINER_OF(c->base.transport, struct rp_tcp_stack, transport);
}

/** Returns true if a slot of the connection array is in use. */
static inline bool tcp_conn_live(const struct tcp_conn *c)
{
	return c->base.transport && !(c->flags & TCPF_DEAD);
}

/** Returns the oldest segment in the send queue, or NULL. */
static inline struct tseg *tcp_head(const struct tcp_conn *c)
{
	return rp_list_empty(&c->segs) ? NULL : tseg_of_link(c->segs.next);
}

/** Returns the timestamp clock, which ticks every millisecond. */
static inline uint32_t tcp_ts_now(uint64_t now_ns)
{
	return (uint32_t)(now_ns / RP_NS_PER_MS);
}

static inline bool tcp_synchronized(const struct tcp_conn *c)
{
	return c->state >= TCPS_ESTABLISHED;
}

/** Returns the MSS that the interface's MTU allows for this flow's address family. */
static inline uint16_t tcp_mss_of(const struct rp_tcp_stack *s, const struct flow_key *key)
{
	return (uint16_t)(s->net_config.iface.mtu - rp_net_overhead(&key->remote));
}

#define TCP_MSS_DEFAULT 536   /* RFC 9293 section 3.7.1, MUST-15 */
#define TCP_MSS_DEFAULT6 1220 /* the same for IPv6 */

/** Returns the MSS to assume if the peer's SYN has no MSS option. */
static inline uint32_t tcp_mss_default(const struct flow_key *key)
{
	return rp_ip_is4(&key->remote) ? TCP_MSS_DEFAULT : TCP_MSS_DEFAULT6;
}

/** Returns the smallest path MTU that the stack accepts for this flow's address family. */
static inline uint32_t tcp_mtu_min(const struct flow_key *key)
{
	return rp_ip_is4(&key->remote) ? RP_NET_MTU_MIN : RP_NET_MTU6_MIN;
}

/** Applies the sequence number check of RFC 9293 3.10.7.4 for a window of `window` bytes. */
static inline bool tcp_in_window(const struct tcp_segment_in *in, uint32_t rcv_nxt, uint32_t window)
{
	uint32_t length = tcp_seg_in_end(in) - in->seq, last = in->seq + length - 1;

	if (in->seq == rcv_nxt)
		return true; /* with a zero window, the caller trims the data */
	return in->seq - rcv_nxt < window || (length > 0 && last - rcv_nxt < window);
}

/**
 * Returns how many of `free_mbufs` one connection may use for out-of-order data. An eighth stays
 * free for the other connections.
 */
static inline uint32_t tcp_ooo_share(uint32_t free_mbufs)
{
	return free_mbufs - free_mbufs / 8;
}

/** Returns how many mbufs all guests together may hold out of order. */
static inline uint32_t tcp_guests_ooo_max(const struct rp_tcp_stack *s)
{
	return s->config.ooo_mbufs_total / 2;
}

/** Returns how many mbufs the connection may hold out of order, given what the others hold. */
static inline uint32_t tcp_ooo_limit(const struct tcp_conn *c)
{
	const struct rp_tcp_stack *s = tcp_stack_of(c);
	uint32_t total = s->config.ooo_mbufs_total, most = s->config.ooo_mbufs_max;
	/* Guests give way, so their mbufs do not count. */
	uint32_t others = s->ooo_mbufs - s->guests.ooo_mbufs;

	if (c->is_guest)
		most = RP_MIN(most, tcp_guests_ooo_max(s));
	else
		others -= c->ooo_mbufs;
	return RP_MIN(most, tcp_ooo_share(total - RP_MIN(others, total)));
}

/** Returns the bytes in the send queue, whether sent or not. */
static inline uint32_t tcp_queued(const struct tcp_conn *c)
{
	return c->queue_end - c->snd_una;
}

/** Returns the bytes that fit within both the send buffer and the limit on unsent data. */
static inline uint32_t tcp_send_space(const struct tcp_conn *c)
{
	const struct rp_tcp_config *config = &tcp_stack_of(c)->config;
	uint32_t used = tcp_queued(c), unsent = c->queue_end - c->snd_nxt;

	if (used >= config->send_buffer_bytes || unsent >= config->unsent_bytes_max)
		return 0;
	return RP_MIN(config->send_buffer_bytes - used, config->unsent_bytes_max - unsent);
}

/** Returns the mbufs that a guest has queued besides its own one. */
static inline uint32_t tcp_guest_borrowed(const struct tcp_conn *c)
{
	return c->guest.send_mbufs > 0 ? c->guest.send_mbufs - 1 : 0;
}

/**
 * Returns the mbufs for which a guest pays while a segment is queued. An mbuf that several segments
 * share counts for each, and a large segment counts as the segments that it stands for. Other
 * connections pay nothing.
 */
static inline uint32_t tcp_guest_charge(const struct tcp_conn *c, const struct tseg *t)
{
	if (!c->is_guest || !t->payload)
		return 0;
	if (likely(t->length <= c->mss_full))
		return t->payload->nb_segs;
	/* Unlike `mss`, this size is final once a guest has been accepted. */
	return t->payload->nb_segs + (t->length - 1) / c->mss_full;
}

/** Counts mbufs that have joined the send queue of a guest. */
void tcp_guest_queued(struct tcp_conn *c, uint32_t mbufs);

/** Counts mbufs that have left the send queue of a guest. */
void tcp_guest_released(struct tcp_conn *c, uint32_t mbufs);

/** Returns true if a guest may queue a full segment. */
bool tcp_guest_has_space(const struct tcp_conn *c);

/** Follows a change of a guest's ooo_mbufs by `mbufs`. */
void tcp_guest_count_ooo(struct tcp_conn *c, int32_t mbufs);

/** Returns the bytes that the segment takes to which the next queued byte goes. */
uint32_t tcp_sendq_segment_space(const struct tcp_conn *c);

/**
 * Takes a token from a bucket that holds `burst` tokens and gains a token every `gap_ns`.
 *
 * @return False if the bucket is empty.
 */
static inline bool tcp_bucket_take(
	struct tcp_bucket *b, uint64_t now_ns, uint64_t gap_ns, uint32_t burst)
{
	uint64_t earliest_ns = now_ns - RP_MIN(now_ns, burst * gap_ns);

	b->used_ns = RP_MAX(b->used_ns, earliest_ns);
	if (b->used_ns + gap_ns > now_ns)
		return false;
	b->used_ns += gap_ns;
	return true;
}

/* options.c */

/**
 * Parses the `length` bytes of TCP options at p into *out. Unknown options are skipped.
 *
 * @param syn True for a SYN segment, which alone may carry MSS, window scale and SACK-permitted.
 * @return False if an option length is illegal; the caller drops the segment (RFC 9293 MUST-7).
 */
bool tcp_options_parse(const uint8_t *p, unsigned length, bool syn, struct tcp_options *out);

/**
 * Writes the timestamp and SACK options of a segment at p.
 *
 * @param sack_space Bytes available for the SACK option.
 * @param sacks Receives the number of SACK blocks written.
 * @return The length of the options in bytes.
 */
unsigned tcp_options_build(const struct tcp_conn *c, uint8_t *p, unsigned sack_space,
	unsigned *sacks, uint64_t now_ns);

/**
 * Writes the options of the connection's SYN or SYN-ACK at p, and returns their length in bytes.
 */
unsigned tcp_options_build_syn(const struct tcp_conn *c, uint8_t *p, uint64_t now_ns);

/** The options of an outgoing SYN or SYN-ACK. */
struct tcp_syn_offer {
	uint16_t mss;
	bool ts, sack, shift;
	uint8_t receive_shift;
	uint32_t ts_value, ts_echo;
};

/**
 * Writes the given SYN options at p, and returns their length in bytes. SYN cookies use this
 * function directly.
 */
unsigned tcp_options_put_syn(const struct tcp_syn_offer *offer, uint8_t *p);

/* chain.c */

/** Appends the packet m to a chain and takes ownership of m. Empty mbufs are freed. */
void tcp_chain_append(struct tcp_chain *chain, struct rte_mbuf *m);

/** Moves all mbufs of `from` to the end of `to`, leaving `from` empty. */
void tcp_chain_join(struct tcp_chain *to, struct tcp_chain *from);

/**
 * Reduces the number of mbufs by copying each mbuf that fits into the tailroom of its predecessor.
 */
void tcp_chain_collapse(struct tcp_chain *chain);
/** Fills every unshared mbuf completely with the bytes that follow, and frees the emptied mbufs. */
void tcp_chain_pack(struct tcp_chain *chain);

/**
 * Returns true if a chain is worth collapsing, because it is long and its mbufs are less than half
 * full.
 *
 * @param full Payload bytes of a full mbuf.
 */
static inline bool tcp_chain_sparse(const struct tcp_chain *chain, uint32_t full)
{
	return unlikely(chain->mbufs >= TCP_COLLAPSE_MIN) &&
	       (uint64_t)chain->mbufs * full > 2 * chain->bytes;
}
/**
 * Empties a chain and returns its mbufs as a packet that the caller owns, or NULL if the chain was
 * empty.
 */
struct rte_mbuf *tcp_chain_take(struct tcp_chain *chain);

/** Frees all mbufs of a chain and leaves the chain empty. */
void tcp_chain_free(struct tcp_chain *chain);

/**
 * Trims an unshared packet to the bytes [from, from + length), and frees the mbufs outside that
 * range.
 *
 * @return The new head, or NULL if length is 0.
 */
struct rte_mbuf *tcp_mbuf_cut(struct rte_mbuf *m, uint32_t from, uint32_t length);

/**
 * Creates indirect mbufs that reference the bytes [from, from + length) of m. The caller keeps m.
 *
 * @return The new packet, or NULL if the pool is empty.
 */
struct rte_mbuf *tcp_mbuf_slice(
	struct rte_mempool *pool, struct rte_mbuf *m, uint32_t from, uint32_t length);

/**
 * Increments the reference count of every segment of a packet. The caller releases the new
 * references with rte_pktmbuf_free(). `m` may be NULL.
 */
void tcp_mbuf_ref(struct rte_mbuf *m);

/* api.c */

extern const struct rp_transport_ops *const rp_tcp_ops;

/**
 * Returns true if the send buffer can accept `bytes` now. A send that exceeds a limit by itself is
 * accepted when no data is ahead of it, because it could never be sent otherwise.
 */
bool tcp_send_fits(const struct tcp_conn *c, uint32_t bytes);

/* conn.c */

/**
 * Allocates a connection in state CLOSED, references its next hop and adds it to the flow table.
 *
 * @return The connection, or NULL with errno set to ENOBUFS (no free slot) or as by rp_neigh_ref().
 *   A failure leaves the stack unchanged.
 */
struct tcp_conn *tcp_conn_new(struct rp_tcp_stack *s, const struct flow_key *key, uint64_t now_ns);

/** Returns an unpredictable initial sequence number for a flow (RFC 6528). */
uint32_t tcp_isn(const struct rp_tcp_stack *s, const struct flow_key *key, uint64_t now_ns);

/** Returns the secret per-peer offset that is added to the timestamp clock. */
uint32_t tcp_ts_offset(const struct rp_tcp_stack *s, const struct flow_key *key);

/**
 * Removes a connection from its listener's backlog. Does nothing if the connection is not
 * half-open.
 */
void tcp_half_open_done(struct tcp_conn *c);

/**
 * Sets the initial send sequence number and everything derived from it. The send queue must be
 * empty.
 */
void tcp_conn_set_iss(struct tcp_conn *c, uint32_t iss);

/** Changes the connection's state, and asserts that tcp_states.def allows the transition. */
void tcp_set_state(struct tcp_conn *c, enum tcp_state state);

/**
 * Closes a connection and schedules its on_close event. The connection leaves the flow table now
 * and is freed after the event.
 */
void tcp_conn_close(struct tcp_conn *c, enum rp_close_reason why);

/** Closes a connection without an event. The slot is freed by the next tcp_conn_reap(). */
void tcp_conn_kill(struct tcp_conn *c);

/**
 * Returns the slots of dead connections to the free list. Must not be called from an event handler.
 */
void tcp_conn_reap(struct rp_tcp_stack *s);

/** Releases a connection's flow table entry, timers, send queue, out-of-order data and next hop. */
void tcp_conn_release(struct tcp_conn *c);

/** Moves a connection from the blocked list to the dirty list, so that its output is retried. */
void tcp_unblock(struct tcp_conn *c);

/** Schedules a connection to be served by the current or the next poll. */
static RP_INLINE void tcp_mark_dirty(struct tcp_conn *c)
{
	if (unlikely(!rp_list_empty(&c->dirty) || c->flags & TCPF_DEAD)) {
		if (unlikely(c->flags & TCPF_BLOCKED))
			tcp_unblock(c);
		return;
	}
	rp_list_push_back(&tcp_stack_of(c)->dirty, &c->dirty);
}
/** Returns the RFC 9293 name of an enum tcp_state, as a static string. */
const char *tcp_state_name(unsigned state);

/* route.c */

/** Clears the TCP options that the stack's configuration disables. Called before the handshake. */
void tcp_conn_offers(struct tcp_conn *c);

/**
 * Stores the keepalive settings. An idle time of 0 disables keepalive; other zeros select the
 * defaults.
 */
void tcp_keepalive_set(struct tcp_conn *c, uint64_t idle_ns, uint64_t interval_ns, uint32_t probes);

/**
 * Configures a connection before its handshake. Each value comes from `options` if set there, else
 * from the peer's route, else from the stack's defaults.
 *
 * @param options May be NULL.
 */
void tcp_conn_options(struct tcp_conn *c, const struct rp_conn_options *options);

/**
 * Returns the MSS to advertise for a flow, from the interface's MTU and any MTU in the options or
 * the route.
 */
uint16_t tcp_route_mss(const struct rp_tcp_stack *s, const struct flow_key *key,
	const struct rp_conn_options *options);

/* sendq.c */

/**
 * Appends data to the send queue, filling the last unsent segment first. Queued mbufs never come
 * from the header pool, which must stay available for transmission.
 *
 * @return 0 after taking ownership of the chain, -EAGAIN if segment records ran out, or -ENOBUFS if
 *   mbufs ran out.
 */
int tcp_sendq_push(struct tcp_conn *c, struct rte_mbuf *chain);

/**
 * Appends TSEG_SYN or TSEG_FIN to the send queue. This cannot fail, because the connection embeds a
 * segment for the purpose.
 */
void tcp_sendq_flag(struct tcp_conn *c, uint8_t flag);

/**
 * Splits a queued segment after `length` bytes of payload. Both parts share the mbufs.
 *
 * @return False if no segment record is free.
 */
bool tcp_sendq_split(struct tcp_conn *c, struct tseg *t, uint32_t length);

/**
 * Splits a large segment at the last multiple of the MSS that is not beyond `seq`.
 *
 * @param seq A sequence number that is not before t.
 * @return The second part, or t if there is no such place inside t or no record is free.
 */
struct tseg *tcp_sendq_split_at(struct tcp_conn *c, struct tseg *t, uint32_t seq);

/** Removes a segment from the send queue, updates the byte totals and frees the segment. */
void tcp_sendq_drop(struct tcp_conn *c, struct tseg *t);

/** Removes the first `bytes` of a segment that has been partly acknowledged. */
void tcp_sendq_trim(struct tcp_conn *c, struct tseg *t, uint32_t bytes);

/** Frees every segment in the connection's send queue, whether sent or not. */
void tcp_sendq_free(struct tcp_conn *c);

/* headers.c */

/** Refills the ring of header mbufs from the header pool, and prefetches their data for writing. */
void tcp_headers_more(struct rp_tcp_stack *s);

/** Returns the preallocated header mbufs to their pool when the stack is destroyed. */
void tcp_headers_free(struct rp_tcp_stack *s);

/* output.c */

/**
 * Sends retransmissions and new data as the windows allow, sends an ACK if due, and arms the
 * timers.
 */
void tcp_output(struct tcp_conn *c, uint64_t now_ns);

/** Puts a connection on the blocked list until mbufs or transmit queue space may be available. */
void tcp_block(struct tcp_conn *c);

/**
 * Transmits or retransmits a segment of the send queue, regardless of the windows.
 *
 * @return False if an mbuf, a segment record or transmit queue space is missing.
 */
bool tcp_xmit(struct tcp_conn *c, struct tseg *t, uint64_t now_ns);

/* window.c */

/**
 * Computes the window field of the next segment and advances rcv_adv accordingly.
 *
 * @param syn True for a SYN, whose window is not scaled.
 */
uint16_t tcp_window_select_any(struct tcp_conn *c, bool syn);

/**
 * Computes the connection's window thresholds, after the handshake has fixed the window scale and
 * the MSS.
 */
void tcp_window_init(struct tcp_conn *c);

/** Returns true if the receive window has opened enough to justify an immediate window update. */
bool tcp_window_update_due(const struct tcp_conn *c);

/* control.c */

/**
 * Sends a segment without data: an ACK, a reset, or a probe with an old sequence number.
 *
 * @param flags The TCP header flags.
 * @return False if no mbuf or no transmit queue space is available.
 */
bool tcp_send_control(struct tcp_conn *c, uint32_t seq, uint8_t flags, uint64_t now_ns);

/** The header fields of a segment that belongs to no connection. */
struct tcp_reply {
	const struct flow_key *key;
	uint32_t seq, ack;
	uint16_t window;
	uint8_t flags;
	bool ts;
	uint32_t ts_value, ts_echo;
	const uint8_t *options; /* raw options to send instead of the timestamps */
	unsigned options_length;
};

/**
 * Sends a reset, SYN cookie or TIME-WAIT ACK without a connection. The segment is dropped if
 * resources are short.
 */
void tcp_send_reply(struct rp_tcp_stack *s, const struct tcp_reply *r, uint64_t now_ns);

/** Sends a challenge ACK in response to a suspicious segment (RFC 5961), subject to rate limits. */
void tcp_challenge_ack(struct tcp_conn *c, uint64_t now_ns);

/**
 * Sends a reset in response to a segment that matches no connection (RFC 9293 section 3.10.7.1),
 * subject to a rate limit.
 */
void tcp_reset_unknown(struct rp_tcp_stack *s, const struct flow_key *key,
	const struct tcp_segment_in *in, uint64_t now_ns);

/* pmtu.c */

/**
 * Limits a new connection's MSS by the cached path MTU of its peer, if the cache has a fresh entry.
 */
void tcp_pmtu_apply(struct tcp_conn *c, uint64_t now_ns);

/**
 * Validates and applies an ICMP "too big" error (RFC 5927 section 7).
 *
 * @param seq The sequence number that the error quotes.
 */
void tcp_pmtu_too_big(struct tcp_conn *c, uint32_t seq, uint16_t mtu, uint64_t now_ns);

/** Restores the full MSS when the learned path MTU is ten minutes old (RFC 1191 section 6.3). */
void tcp_pmtu_age(struct tcp_conn *c, uint64_t now_ns);

/**
 * Checks for a path MTU black hole at each RTO, and lowers the MSS on the third timeout in a row.
 */
void tcp_pmtu_suspect(struct tcp_conn *c);

/**
 * Confirms or rejects a suspected black hole. Call this function while TCPF_PMTU_TRIAL is set, for
 * an ACK that advances snd_una, before the acknowledged segments are freed.
 */
void tcp_pmtu_on_ack(struct tcp_conn *c, uint32_t ack, uint64_t now_ns);

/** Returns the MTU to which a confirmed black hole limits the connection, or 0. */
uint32_t tcp_pmtu_black_hole(const struct tcp_conn *c);

/** Returns to the full MSS at once, and removes the peer's cached path MTU. */
void tcp_pmtu_forget(struct tcp_conn *c);

/* input.c */

static inline const struct tcp_header *tcp_header_of(const struct rp_net_packet *p)
{
	return rte_pktmbuf_mtod_offset(p->m, const struct tcp_header *, p->l4_offset);
}

static inline struct flow_key tcp_key_of(const struct rp_net_packet *p)
{
	const struct tcp_header *h = tcp_header_of(p);

	return (struct flow_key){
		.remote = p->remote,
		.local_port = rte_be_to_cpu_16(h->dst_port),
		.remote_port = rte_be_to_cpu_16(h->src_port),
		.local = p->local,
	};
}

/** Processes a received TCP segment and takes ownership of p->m. */
void tcp_input(struct rp_tcp_stack *s, struct rp_net_packet *p, uint64_t now_ns);

/** Validates an ICMP error and applies it to the connection that it quotes (RFC 5927). */
void tcp_icmp(struct rp_tcp_stack *s, const struct rp_net_packet *p, uint64_t now_ns);

/* ack.c */

/**
 * Processes the acknowledgement, window and SACK blocks of a segment. The caller has checked that
 * the ACK number is acceptable (RFC 5961 section 5.2).
 */
void tcp_ack(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns);

/* loss.c */

/** The information collected while an ACK is processed. */
struct tcp_ack_result {
	uint32_t acked;	    /* bytes newly acknowledged cumulatively */
	uint32_t delivered; /* bytes newly acknowledged, cumulatively or by SACK */
	uint32_t lost;	    /* bytes newly marked lost */
	/* RTT sample or 0; rtt_xmit_ns is the send time of the sampled segment */
	uint64_t rtt_ns;
	uint64_t rtt_xmit_ns;
	uint64_t echo_rtt_ns; /* lower bound of a retransmitted segment's RTT; 0: none */
	uint32_t ts_echo;
	bool dsack, dupack, has_ts, ece;
	bool at_una; /* the timestamp echo refers to the segment being processed */
	/* the first retransmission was acknowledged too soon, so the original arrived */
	bool original;
};

/**
 * Updates RACK's state, the RTT sample and the reordering estimate for a newly delivered segment
 * (RFC 8985 section 6.2).
 */
void tcp_rack_delivered(
	struct tcp_conn *c, const struct tseg *t, struct tcp_ack_result *r, uint64_t now_ns);

/**
 * Corrects the count of losses by the D-SACK of a pure ACK that later segments have overtaken. TCP
 * discards such an ACK, so reordering would otherwise look like loss.
 */
void tcp_count_late_dsack(struct tcp_conn *c, const struct tcp_segment_in *in);

/**
 * Applies the SACK blocks of a segment to the send queue, handles a D-SACK block, and adds the
 * results to *r.
 */
void tcp_sack_input(struct tcp_conn *c, const struct tcp_segment_in *in, struct tcp_ack_result *r,
	uint64_t now_ns);

/**
 * Detects losses, enters or leaves recovery, and updates cwnd after an ACK has been counted in *r.
 */
void tcp_loss_on_ack(struct tcp_conn *c, struct tcp_ack_result *r, uint64_t now_ns);

/**
 * Marks the segments that RACK considers lost, and sets reo_ns for the next candidate.
 *
 * @return The number of bytes marked lost.
 */
uint32_t tcp_rack_detect(struct tcp_conn *c, uint64_t now_ns);

/**
 * Moves a segment in flight to the lost list for retransmission. Segments in other states are
 * ignored.
 */
void tcp_mark_lost(struct tcp_conn *c, struct tseg *t);

/**
 * Starts tracking a segment at its first retransmission, while t->xmit_ns is still the original
 * send time.
 */
void tcp_watch(struct tcp_conn *c, const struct tseg *t, uint64_t now_ns);

/**
 * Handles a retransmission timeout: marks segments lost, collapses cwnd and backs off the timer.
 */
void tcp_on_rto(struct tcp_conn *c, uint64_t now_ns);

/**
 * Sends a tail loss probe: new data if possible, otherwise the last segment again (RFC 8985 section
 * 7.3).
 */
void tcp_on_tlp(struct tcp_conn *c, uint64_t now_ns);

/** Retransmits a segment as a probe, because recovery has delivered nothing for a probe timeout. */
void tcp_on_probe(struct tcp_conn *c, uint64_t now_ns);

/** Handles the expiry of RACK's reordering window: detects losses and starts recovery if needed. */
void tcp_on_reorder_timer(struct tcp_conn *c, uint64_t now_ns);

/**
 * Returns RACK's reordering window: the extra time that a segment may take before it counts as
 * lost.
 */
uint64_t tcp_reo_window_ns(const struct tcp_conn *c);

/**
 * Returns the bytes in flight, less the bytes that duplicate ACKs reported on a connection without
 * SACK.
 */
static inline uint32_t tcp_flight(const struct tcp_conn *c)
{
	return c->pipe > c->dup_bytes ? c->pipe - c->dup_bytes : 0;
}
/** Reduces cwnd before sending after an idle period of at least an RTO (RFC 5681 section 4.1). */
void tcp_cwnd_restart(struct tcp_conn *c, uint64_t idle_ns);

/* cc.c */

/** Returns the initial congestion window in bytes, normally ten segments (RFC 6928). */
uint32_t tcp_initial_window(const struct tcp_conn *c);

/** Returns the upper bound on cwnd, which is more than the send buffer can ever put in flight. */
uint32_t tcp_cc_window_max(const struct tcp_conn *c);

/** Returns the FlightSize from which a reduction is computed (RFC 5681), limited to cwnd. */
uint32_t tcp_cc_flight(const struct tcp_conn *c);

/**
 * Grows cwnd by `acked` bytes in slow start, up to ssthresh.
 *
 * @return The bytes that remain for congestion avoidance.
 */
uint32_t tcp_cc_slow_start(struct tcp_conn *c, uint32_t acked);

/**
 * Runs HyStart++ for an ACK in slow start, and ends slow start if the RTT shows a growing queue.
 *
 * @param rtt_ns The ACK's RTT sample, or 0.
 */
void tcp_hystart_on_ack(struct tcp_conn *c, uint64_t rtt_ns);

/** Selects and initializes the congestion control algorithm, after ECN negotiation has finished. */
void tcp_cc_select(struct tcp_conn *c);

/**
 * Grows cwnd as Reno does. DCTCP shares this function.
 *
 * @param acked_sum The algorithm's count of bytes acknowledged since cwnd last grew.
 */
void tcp_cc_reno_grow(struct tcp_conn *c, uint32_t acked, uint32_t *acked_sum);

/** Returns Reno's ssthresh after a loss: half the flight size, but at least two segments. */
uint32_t tcp_cc_reno_reduce(const struct tcp_conn *c);

/** Returns the integer cube root of x, rounded down. x must be below 2^63. */
uint32_t tcp_cubic_root(uint64_t x);

/* ecn.c */

/** Negotiates ECN from the flags of the peer's SYN or SYN-ACK (RFC 3168 section 6.1.1). */
void tcp_ecn_on_syn(struct tcp_conn *c, const struct tcp_segment_in *in);

/** Clears the handshake bits of the ECN state when the connection is established. */
void tcp_ecn_established(struct tcp_conn *c);

/**
 * Updates the ECN echo from the CE and CWR marks of an acceptable segment. Called before the data
 * is queued.
 */
void tcp_ecn_data(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns);

/**
 * Handles the ECE flag of an ACK that has been counted in *r, and reduces cwnd at most once per
 * window.
 */
void tcp_ecn_ack(struct tcp_conn *c, const struct tcp_segment_in *in, struct tcp_ack_result *r);

/**
 * Records a cwnd reduction of any cause, so that CWR is sent and marks on older data are ignored.
 */
void tcp_ecn_reduced(struct tcp_conn *c);

/**
 * Adds ECE and CWR to the *flags of an outgoing segment. Called only if c->ecn is not 0.
 *
 * @return The RP_NET_ECN_* value for the IP header.
 */
uint8_t tcp_ecn_output(struct tcp_conn *c, const struct tseg *t, uint8_t *flags);

/**
 * Returns true if the ACK echoes a timestamp older than `ts`. An echo of 0 is treated as missing.
 */
static inline bool tcp_echo_before(
	const struct tcp_conn *c, const struct tcp_ack_result *r, uint32_t ts)
{
	return c->flags & TCPF_TS && r->has_ts && r->ts_echo != 0 && rp_seq_lt(r->ts_echo, ts);
}

/* undo.c */

/** Saves cwnd and ssthresh before a reduction, so that a spurious reduction can be undone. */
void tcp_undo_begin(struct tcp_conn *c, uint64_t now_ns);

/**
 * Returns the time to put in the timestamp of a retransmission. The time can be backdated; see
 * loss.c.
 */
uint64_t tcp_rtx_stamp(struct tcp_conn *c, const struct tseg *t, uint64_t now_ns);

/** Counts a retransmission that must prove unnecessary before the reduction can be undone. */
void tcp_undo_retransmitted(struct tcp_conn *c, const struct tseg *t);

/**
 * Undoes a spurious reduction: restores cwnd and ssthresh, clears the loss marks and leaves
 * recovery.
 */
void tcp_undo(struct tcp_conn *c);

/**
 * Checks whether an ACK proves the last reduction spurious, and if so undoes it. Requires
 * TCPF_UNDO.
 */
void tcp_undo_on_ack(struct tcp_conn *c, const struct tcp_ack_result *r);

/* timer.c */

/**
 * Chooses the transmit timer from the state of the send queue, and schedules the connection's
 * earliest deadline on the timer wheel.
 */
void tcp_arm(struct tcp_conn *c, uint64_t now_ns);

/**
 * Handles a connection that the timer wheel returned. A deadline that has moved is only
 * rescheduled.
 */
void tcp_timer_fired(struct tcp_conn *c, uint64_t now_ns);

/**
 * Returns the earliest of the connection's transmit, delayed-ACK and keepalive deadlines, or
 * RP_NEVER.
 */
uint64_t tcp_deadline(const struct tcp_conn *c);

/**
 * Starts or stops the keepalive timer according to the stored settings. The function does nothing
 * before the connection is synchronized, or in FIN-WAIT-2 after close().
 */
void tcp_keepalive_start(struct tcp_conn *c, uint64_t now_ns);

/**
 * Returns the current retransmission timeout in nanoseconds, including the floor and the backoff.
 */
uint64_t tcp_rto_now(const struct tcp_conn *c);

/** Returns the name of an enum tcp_timer for `show tcp`, as a static string. */
const char *tcp_timer_name(unsigned timer);

/* reass.c */

/**
 * Queues the payload of an acceptable segment, in order or out of order, and schedules the ACK.
 * Takes ownership of in->m.
 */
void tcp_data(struct tcp_conn *c, struct tcp_segment_in *in, uint64_t now_ns);

/**
 * Records that the bytes [start, end) arrived twice, for a D-SACK block in the next ACK (RFC 2883).
 */
void tcp_note_duplicate(struct tcp_conn *c, uint32_t start, uint32_t end, uint64_t now_ns);

/**
 * Writes the SACK blocks to report: a pending D-SACK first, then the most recently changed ranges
 * (RFC 2018).
 *
 * @param max Capacity of out, at least 1.
 * @return The number of blocks.
 */
unsigned tcp_sack_blocks(const struct tcp_conn *c, struct tcp_range *out, unsigned max);

/** Discards all out-of-order data of a connection, including data that was already SACKed. */
void tcp_ooo_free(struct tcp_conn *c);

/**
 * Returns the sequence number after the last out-of-order byte. The connection must have
 * out-of-order data.
 */
uint32_t tcp_ooo_end(const struct tcp_conn *c);

/* pressure.c */

/** Checks how full the receive pool is, updates s->pressure and acts on the new level. */
void tcp_pressure_poll(struct rp_tcp_stack *s, uint64_t now_ns);

/* listen.c */

/** Returns the listener on a local port (host byte order), or NULL if there is none. */
struct tcp_listener *tcp_listener_find(struct rp_tcp_stack *s, uint16_t port);

/**
 * Handles a segment that belongs to no connection. `tw` is the TIME-WAIT record of its ports, or
 * NULL; the record is removed only if a connection takes its place. Returns a connection that the
 * segment is to be given to, or NULL.
 */
struct tcp_conn *tcp_listen_input(struct rp_tcp_stack *s, const struct flow_key *key,
	const struct tcp_segment_in *in, struct tcp_tw *tw, uint64_t now_ns);

/**
 * Creates a half-open connection for a listener.
 *
 * @return The connection, or NULL if slots or receive mbufs are short; the drop is counted.
 */
struct tcp_conn *tcp_listen_conn(struct rp_tcp_stack *s, struct tcp_listener *l,
	const struct flow_key *key, uint64_t now_ns);

/**
 * Initializes a connection from the peer's SYN or SYN-ACK: options, MSS, windows and receive
 * sequence numbers.
 */
void tcp_syn_options(struct tcp_conn *c, const struct tcp_segment_in *in, uint64_t now_ns);

/* ephemeral.c */

/**
 * Chooses an ephemeral port and stores it in key->local_port. The port steers the flow to this
 * shard and, if possible, to a shard that the options request at the peer. If no port is free, a
 * port in TIME-WAIT is reused.
 *
 * @param reused Set to true if a TIME-WAIT record was removed.
 * @param isn_min Receives that record's last sequence number.
 * @return The port, or 0 if none is available.
 */
uint16_t tcp_pick_port(struct rp_tcp_stack *s, const struct rp_conn_options *options,
	struct flow_key *key, bool *reused, uint32_t *isn_min, uint64_t now_ns);

/* cookie.c */

/** Replies to a SYN with a SYN-ACK that carries a cookie, without creating any state. */
void tcp_cookie_send(struct rp_tcp_stack *s, const struct tcp_listener *l,
	const struct flow_key *key, const struct tcp_segment_in *in, uint64_t now_ns);

/**
 * Creates a connection in SYN-RECEIVED from an ACK that returns a valid SYN cookie.
 *
 * @param ours Set to true if the cookie is valid.
 * @return The connection, or NULL if the cookie is invalid or resources are short.
 */
struct tcp_conn *tcp_cookie_input(struct rp_tcp_stack *s, struct tcp_listener *l,
	const struct flow_key *key, const struct tcp_segment_in *in, bool *ours, uint64_t now_ns);

/* timewait.c */

/**
 * Allocates the array of TIME-WAIT records and links them into the free list.
 *
 * @return 0 or -ENOMEM.
 */
int tcp_tw_init(struct rp_tcp_stack *s);

/** Replaces a connection by a TIME-WAIT record in the flow table, and closes the connection. */
void tcp_tw_enter(struct tcp_conn *c, uint64_t now_ns);
/** Returns true if the segment is a SYN that may reopen the connection (RFC 6191). */
bool tcp_tw_reopens(
	const struct rp_tcp_stack *s, const struct tcp_tw *t, const struct tcp_segment_in *in);
/**
 * Applies the checks of RFC 9293 3.10.7.4 to any other segment, and sends the ACK if one is due.
 */
void tcp_tw_input(
	struct rp_tcp_stack *s, struct tcp_tw *t, const struct tcp_segment_in *in, uint64_t now_ns);
/** Removes the record in favour of the half-open connection `c`, which keeps a copy. */
void tcp_tw_replace(struct tcp_conn *c, const struct tcp_tw *t);
/** Returns to TIME-WAIT if `c` replaced a record and failed to open (RFC 9293 3.6.1, MAY-2). */
void tcp_tw_restore(const struct tcp_conn *c);

/**
 * Returns true if an outgoing connection may reuse the ports of TIME-WAIT record `index` (RFC
 * 6191).
 */
bool tcp_tw_reusable(const struct rp_tcp_stack *s, uint32_t index, uint64_t now_ns);

/** Removes expired TIME-WAIT records, a bounded number in each call. */
void tcp_tw_expire(struct rp_tcp_stack *s, uint64_t now_ns);

/** Removes TIME-WAIT record `index` from the flow table and frees the record. */
void tcp_tw_drop(struct rp_tcp_stack *s, uint32_t index);

/** Returns the expiry time of the oldest TIME-WAIT record, or RP_NEVER. */
uint64_t tcp_tw_next(const struct rp_tcp_stack *s);

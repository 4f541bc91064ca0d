/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface between a connection and its congestion control algorithm, and the state of each
 * algorithm. cc.c selects the algorithm; cc_reno.c, cc_cubic.c and cc_dctcp.c implement the
 * interface.
 */

#include <stdbool.h>
#include <stdint.h>

struct tcp_conn;

/** The signal that caused a window reduction. */
enum tcp_congestion { TCP_CONGESTION_LOSS, TCP_CONGESTION_RTO, TCP_CONGESTION_ECN };

/**
 * A congestion control algorithm. Sizes are in bytes, and the callbacks update c->cwnd directly.
 */
struct tcp_cc_ops {
	const char *name;
	/** Initializes cc_state, which has been zeroed. */
	void (*init)(struct tcp_conn *c);
	/**
	 * Grows cwnd for `acked` new bytes. Called outside fast recovery, and only if cwnd limited
	 * the sender.
	 */
	void (*on_ack)(struct tcp_conn *c, uint32_t acked, uint64_t now_ns);
	/** Returns the new ssthresh after a congestion signal. */
	uint32_t (*reduce)(struct tcp_conn *c, enum tcp_congestion why);
	/** Reverts the algorithm's state after a spurious reduction. */
	void (*on_undo)(struct tcp_conn *c);
	/** Counts `acked` new bytes, with or without an ECN echo. May be NULL. */
	void (*on_marks)(struct tcp_conn *c, uint32_t acked, bool marked);
};
extern const struct tcp_cc_ops tcp_cc_reno, tcp_cc_cubic, tcp_cc_dctcp;

struct tcp_reno {
	uint32_t acked; /* bytes acknowledged since cwnd last grew */
};

/**
 * CUBIC's state. The names follow RFC 9438, and the undo_* fields save the state before a
 * reduction.
 */
struct tcp_cubic {
	uint64_t epoch_ns, last_ns; /* start of the epoch (0 if none), and its latest ACK */
	uint64_t grow;		    /* fractional growth in bytes, multiplied by cwnd */
	uint32_t w_max, k;	    /* k is in units of 2^20 ns */
	uint32_t w_est, est_acked, cwnd_prior;
	bool after_timeout;
	uint32_t undo_w_max, undo_k;
	uint64_t undo_epoch_ns;
};

struct tcp_dctcp {
	uint32_t reno_acked;
	uint32_t alpha; /* estimated fraction of marked bytes, scaled by 2^16 */
	uint32_t acked, marked, window_end;
};

/** The state of HyStart++ (RFC 9406), which ends slow start when the RTT rises. */
struct tcp_hystart {
	/*
	 * minimum RTT of the last round, of this round, and at the start of conservative slow
	 * start; 0 = no sample
	 */
	uint64_t last_ns, current_ns, base_ns;
	uint32_t round_end;
	uint8_t samples; /* RTT samples in this round, capped at the number needed */
	uint8_t css;	 /* round of conservative slow start, or 0 in ordinary slow start */
};

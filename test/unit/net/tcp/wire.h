/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lets a test act as the peer of one stack (host 0 of a simulation), with hand-made segments. The
 * wire captures every TCP segment that the stack sends.
 *
 * 1. Call wire_new(), then make `app` listen or dial.
 * 2. Call wire_send() or wire_put() to deliver a segment from 10.0.0.2 and poll the stack.
 * 3. Call wire_take() or wire_expect() to get the stack's segments in order.
 * 4. Call wire_wait() to advance the clock, and wire_free() at the end.
 */

#include "sim.h"

#define FIN 0x01
#define SYN 0x02
#define RST 0x04
#define PSH 0x08
#define ACK 0x10
#define ECE 0x40
#define CWR 0x80

#define WIRE_OUT_MAX 512

struct wire_out {
	uint64_t now_ns;
	uint32_t seq, ack, length;
	uint8_t flags, ecn;
	uint16_t window;
	/* The parsed TCP options. */
	bool has_mss, has_shift, has_sack, has_ts;
	uint16_t mss;
	uint8_t shift;
	uint32_t ts_value, ts_echo;
	unsigned blocks;
	uint32_t block[4][2];
	uint8_t data[9000];
};

struct wire {
	struct sim *sim;
	struct app app;
	uint16_t local_port, remote_port; /* the stack's port and the test's port */
	uint32_t iss, irs;		  /* the ISNs of the test and of the stack */
	uint32_t ts;			  /* the test's next timestamp, or 0 to send none */
	struct wire_out *out;
	unsigned out_count, out_next;
	bool burst; /* delivers segments without polling the stack */
};

struct wire_segment {
	uint8_t flags;
	uint32_t seq, ack;
	uint16_t window;
	const void *data;
	uint32_t length;
	const uint8_t *options;
	unsigned options_length; /* multiple of 4 */
	bool bad_checksum;
	uint8_t ecn; /* the ECN field of the IP header */
};

/** Creates a simulation whose host 0 already knows the peer's MAC address. */
struct wire *wire_new(const struct sim_config *config);

/** Aborts the application's connection and destroys the simulation. */
void wire_free(struct wire *w);

/** Delivers a segment with absolute sequence numbers. */
void wire_send(struct wire *w, const struct wire_segment *s);

/** Delivers a segment whose `seq` is relative to `iss` and whose `ack` is relative to `irs`. */
void wire_put(struct wire *w, uint8_t flags, uint32_t seq, uint32_t ack, const void *data,
	uint32_t length);

/** Delivers a raw IPv4 or IPv6 packet. */
void wire_ip(struct wire *w, const void *packet, uint32_t length);

/**
 * Delivers an ICMP error that quotes the stack's segment `seq`. `type` and `code` are ICMPv4
 * values, which are translated for IPv6. `mtu` is the next-hop MTU of a "fragmentation needed"
 * error.
 */
void wire_icmp(struct wire *w, uint8_t type, uint8_t code, uint16_t mtu, uint32_t seq);

/** Returns the next segment that the stack sent, or NULL. */
struct wire_out *wire_take(struct wire *w);

/** Fails if the stack has sent another segment. */
void wire_none(struct wire *w);

/** Takes the next segment and checks it. `seq` is relative to `irs`, and `ack` to `iss`. */
struct wire_out *wire_expect(
	struct wire *w, uint8_t flags, uint32_t seq, uint32_t ack, uint32_t length);

/** Runs the simulation for `ns`. */
void wire_wait(struct wire *w, uint64_t ns);

/**
 * Makes the application listen on port 80 and completes a handshake. The SYN has an MSS option and,
 * if `rich`, timestamps, SACK and a window scale of 7.
 */
void wire_accept(struct wire *w, bool rich);

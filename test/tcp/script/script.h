/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The runner of TCP scripts; test/tcp/README.md describes the language. A script plays both the
 * remote peer and the local application of a stack that runs on a virtual clock.
 *
 *   text.c      lines, tokens, numbers and failure reports
 *   packet.c    injected packets: options, headers and ICMP
 *   outgoing.c  parsing and checking the stack's packets
 *   app.c       the application's calls and events
 *   script.c    statements, time, configuration and assertions
 */

#include <setjmp.h>
#include <stdbool.h>
#include <stdint.h>

#include "rig.h"

#define FLOWS_MAX 16
#define TOKENS_MAX 64
#define VARS_MAX 32
#define PACKETS_MAX 4096
#define STREAM_MAX (1 << 20)
#define LINES_MAX 2000

#define FIN 0x01
#define SYN 0x02
#define RST 0x04
#define PSH 0x08
#define ACK 0x10
#define URG 0x20
#define ECE 0x40
#define CWR 0x80

struct script;

/** The TCP options of a packet or a statement. */
struct options {
	bool given, any; /* `any` matches every set of options */
	bool mss_set, shift_set, sack_permitted, ts_set, ts_any_value, ts_any_echo;
	uint16_t mss;
	uint8_t shift, blocks;
	uint32_t ts_value, ts_echo;
	uint32_t block[4][2];
};

/** A packet that the stack sent, with absolute sequence numbers and timestamps. */
struct packet {
	uint64_t at_ns;
	struct flow *flow;
	uint8_t flags, ecn, ttl, dscp;
	uint32_t seq, ack, length;
	uint16_t window, urgent;
	struct options opt;
};

/** A connection, which a script names as `#N`. */
struct flow {
	struct script *script;
	unsigned number;
	uint16_t local_port, remote_port; /* the stack's port and the script's port */
	/* initial sequence numbers of the script and of the stack */
	uint32_t iss, irs;
	bool irs_known;
	uint32_t sent_end, stack_end; /* relative end of the data that each side has sent */
	uint16_t window;	      /* the window field that the script last sent */
	bool ts;		      /* both sides offered timestamps */
	bool ts_syn, shift_syn, stack_ts, stack_ws;
	bool ts_base_known, edge_known;
	uint32_t ts_base, ts_last; /* the stack's first and latest timestamps */
	uint8_t stack_shift, shift_offered;
	uint32_t edge; /* right edge of the stack's advertised window */
	/* The application's state. */
	struct rp_conn *conn;
	bool opened, fin, closed, hold, accepted;
	enum rp_close_reason reason;
	unsigned writables;
	uint32_t held, received, sent;
	uint8_t *stream; /* all received data */
};

struct var {
	char name[16];
	int64_t value;
};

struct script {
	const char *path;
	char *text;
	char *lines[LINES_MAX];
	unsigned line_count, line; /* `line` is the index of the current line */
	char *token[TOKENS_MAX];
	unsigned token_count, next; /* `next` is the index of the next token */
	char tokens_text[2048];
	struct var vars[VARS_MAX];
	unsigned var_count;
	struct rig_config config;
	struct rig *rig;
	uint64_t start_ns, tolerance_ns;
	uint8_t family; /* 4 or 6 */
	uint32_t peer_isn;
	struct rp_conn_options options; /* defaults for `listen` and `dial` */
	bool refuse, listening;
	bool any_bytes; /* skip the check of the payload pattern */
	struct flow flows[FLOWS_MAX];
	struct packet *packets; /* ring of PACKETS_MAX */
	unsigned packet_first, packet_last;
	char trace[24][200];
	unsigned trace_count;
	unsigned checks; /* number of assertions and packet comparisons */
	jmp_buf failed;
	char message[512];
};

/* text.c */

/** Fails the script with a message. The function does not return. */
__attribute__((noreturn, format(printf, 2, 3))) void script_fail(
	struct script *s, const char *format, ...);

/**
 * Records a failure inside a callback of the stack, for script_settle(). Only the first failure is
 * kept.
 */
__attribute__((format(printf, 2, 3))) void script_defer(struct script *s, const char *format, ...);

/** Fails the script if script_defer() has recorded a failure. */
void script_settle(struct script *s);

/** Adds a line to the packet trace that a failure report shows. */
__attribute__((format(printf, 2, 3))) void script_trace(struct script *s, const char *format, ...);

/** Reads a script file and splits it into lines. Returns false on failure. */
bool script_load(struct script *s, const char *path);

/** Splits a line into tokens. An option list such as `<a, b>` is a single token. */
void script_tokens(struct script *s, const char *line);

/** Returns the next token without consuming it, or NULL. */
const char *script_peek(const struct script *s);

/** Consumes and returns the next token. Fails the script if there is none. */
const char *script_take(struct script *s);

/** Consumes the next token and returns true if the token equals `word`. */
bool script_word(struct script *s, const char *word);

/** Evaluates an expression with + - * /, parentheses, units (ns us ms s k) and variables. */
int64_t script_number(struct script *s, const char *text);

/** Consumes the next token and evaluates it as an expression. */
int64_t script_take_number(struct script *s);

/** Defines or changes a variable. */
void script_let(struct script *s, const char *name, int64_t value);

/* packet.c */

/** Updates the flow's negotiated options from both SYNs. */
void packet_agree(struct flow *f);

/** Parses flag letters. The letter `p` sets *no_push, and is an error if no_push is NULL. */
uint8_t packet_read_flags(struct script *s, const char *word, bool *no_push);

/** Parses an optional sequence number or range. Returns false if the statement has none. */
bool packet_read_seq(struct script *s, uint32_t *seq, uint32_t *length);

/** Parses an option list such as `<mss 1460, sack>`. */
struct options packet_options(
	struct script *s, const struct flow *f, const char *text, bool inbound);

/** Executes `< FLAGS ...`: builds a segment and injects it. */
void packet_in(struct script *s);

/** Executes `> FLAGS ...`: compares the statement with packet p. */
void packet_expect(struct script *s, const struct packet *p);

/** Executes `icmp ...`: builds an ICMP error and injects it. */
void packet_icmp(struct script *s);

/** Parses, checks and queues a packet from the stack. This is the rig's on_packet callback. */
void packet_out(void *ctx, const uint8_t *ip, uint32_t length);

/** Formats a packet in the script's syntax, for reports. */
void packet_describe(const struct packet *p, char *out, unsigned size);

/** Returns the byte of the payload pattern at a relative sequence number. */
static inline uint8_t packet_byte(bool inbound, uint32_t seq)
{
	return (uint8_t)(seq * 7 + (seq >> 8) * 13 + (inbound ? 100 : 3));
}

/** Writes the outbound payload pattern for `length` bytes from a relative sequence number on. */
void packet_fill(uint8_t *out, uint32_t seq, uint32_t length);

/**
 * Returns true if the bytes are the outbound payload pattern from a relative sequence number on.
 */
bool packet_matches(const uint8_t *data, uint32_t seq, uint32_t length);

/** Consumes an optional `#N` and returns that flow, or the first flow. */
struct flow *script_flow(struct script *s);

/** The header fields of an injected segment. */
struct segment {
	uint8_t flags;
	uint32_t seq, ack; /* relative to the initial sequence numbers */
	uint32_t length;
	uint16_t window;
};

/** Injects a well-formed segment. `options` is an option list or NULL. */
void packet_send(struct script *s, struct flow *f, const struct segment *g, const char *options);

/* app.c */

/** Assigns the ports and initial sequence numbers of the flows. */
void app_init(struct script *s);

/** Aborts the remaining connections and frees the received data. */
void app_free(struct script *s);

/** Executes an application call or an `app` assertion. Returns false if `word` is neither. */
bool app_statement(struct script *s, const char *word);

/** Executes `options ...`, which sets the defaults for later connections. */
void app_options(struct script *s);

/** Starts listening on a port. Returns 0 or -errno. */
int app_listen(struct script *s, uint16_t port, const struct rp_conn_options *options);

/** Starts an active open for a flow. Returns 0 or -errno. */
int app_dial(struct script *s, struct flow *f, const struct rp_conn_options *options);

/* script.c */

/** Runs a loaded script. Returns NULL on success, or a failure report in a static buffer. */
const char *script_run(struct script *s);

/** Asserts that `got` satisfies the comparison in the next tokens: `= 5`, `>= 5` or `1..5`. */
void script_compare(struct script *s, const char *name, int64_t got);

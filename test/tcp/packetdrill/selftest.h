/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Helpers for the adapter's self-test, which plays the role of packetdrill.
 *
 * Each test runs between begin() and finish(), with a new stack. in() injects a segment, and out()
 * checks the next segment that the stack sends.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <stdbool.h>
#include <cmocka.h>

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/tcp.h>
#include <netinet/in.h>

#include "interface.h"

#define FIN 0x01
#define SYN 0x02
#define RST 0x04
#define PSH 0x08
#define ACK 0x10
#define ECE 0x40
#define CWR 0x80

extern void (*interface_init)(const char *flags, struct packetdrill_interface *interface);
extern int (*exported_getsockopt)(int fd, int level, int name, void *value, socklen_t *length);
extern struct packetdrill_interface t;
#define U t.userdata

extern const uint8_t addr_stack[4], addr_peer[4], addr6_stack[16], addr6_peer[16];
extern const uint8_t opt_mss[4];

/* The ports and initial sequence numbers of the test's connection. */
extern uint16_t port_stack, port_peer;
extern uint32_t iss, irs;
extern bool irs_known, v6;

struct segment {
	uint8_t flags;
	uint32_t seq, ack; /* relative to the initial sequence numbers */
	uint16_t window;
	const uint8_t *options;
	size_t options_length;
	const char *data;
	size_t length;
	uint8_t ttl, tos; /* ttl 0 means 64 */
};

/** Builds a segment and injects it into the stack. */
void in_segment(struct segment g);
#define in(...) in_segment((struct segment){.window = 65535, __VA_ARGS__})
/**
 * Asserts that the stack's next packet equals g; a window of 0 matches any. Returns the send time
 * in microseconds.
 */
long long out_segment(struct segment g);
#define out(...) out_segment((struct segment){__VA_ARGS__})

/** Returns the virtual time in microseconds. */
long long now_us(void);

/** Initializes the adapter with the given flags. */
int begin_with(const char *flags);

/** Sets up a test with the default flags. */
int begin(void **state);

/** Frees the adapter after a test. */
int finish(void **state);

/** Builds an IPv4 socket address. */
struct sockaddr_in address(const uint8_t a[4], uint16_t port);

/** Returns a socket that listens on port 8080. */
int listening(void);

/**
 * Completes a passive open with only the MSS option and a 100 ms RTT. Returns the accepted socket.
 */
int accepted(int *listener);

/** Reads TCP_INFO by both routes, asserts that the results agree, and returns the result. */
struct tcp_info info_of(int fd);

#define assert_errno(call, error)                 \
	do {                                      \
		errno = 0;                        \
		assert_int_equal((call), -1);     \
		assert_int_equal(errno, (error)); \
	} while (0)

/* Test cases in selftest_calls.c. */

void blocked_on_a_thread(void **state);
void blocked_on_the_main_thread(void **state);
void epolls(void **state);
void nagle_and_cork(void **state);
void msg_more_and_cork_timeouts(void **state);
void tcp_inq(void **state);
void bad_addresses(void **state);
void busy_time(void **state);
void rwnd_limited_time(void **state);
void ecn_reduction_state(void **state);
void ttl_and_tos(void **state);
void records_end_segments(void **state);
void options_set_after_listen(void **state);
void options(void **state);
void pipes(void **state);

/* Test cases in selftest_errqueue.c. */

void zerocopy_completions(void **state);
void transmit_timestamps(void **state);

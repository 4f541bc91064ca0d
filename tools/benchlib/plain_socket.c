/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Measures the kernel's TCP without any code of Ringpost. Both ends poll one socket without epoll,
 * or block in its system calls.
 *
 * usage: plain_socket poll|block echo|discard ADDRESS PORT BYTES
 *        plain_socket poll|block round-trip|stream ADDRESS PORT BYTES SECONDS
 *
 * A server prints a line when it listens, and serves one connection. A client prints its result as
 * JSON. Both ends of a stream read every byte, as those of `ringperf tcp-stream --sum` do.
 */

#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>

#define BUFFER_BYTES (128u << 10)
#define WARMUP_S 0.2
/* The histogram of round trips, whose last bucket takes all longer ones. */
#define BUCKET_S 1e-8
#define BUCKETS 100000

static uint64_t buffer[BUFFER_BYTES / sizeof(uint64_t)];
static volatile uint64_t checksum;
static int io_flags;

static double now_s(void)
{
	struct timespec t;

	clock_gettime(CLOCK_MONOTONIC, &t);
	return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static void read_every_byte(size_t bytes)
{
	uint64_t sum = 0;

	for (size_t i = 0; i < (bytes + sizeof(*buffer) - 1) / sizeof(*buffer); i++)
		sum += buffer[i];
	checksum = sum;
}

static void send_all(int fd, size_t bytes)
{
	while (bytes > 0) {
		ssize_t n = send(fd, buffer, bytes, io_flags);

		if (n < 0 && errno != EAGAIN)
			err(1, "cannot send");
		if (n > 0)
			bytes -= (size_t)n;
	}
}

/* Waits for 1 to `bytes` bytes, and returns their number. The end of the input ends the process. */
static size_t receive(int fd, size_t bytes)
{
	ssize_t n;

	do
		n = recv(fd, buffer, bytes, io_flags);
	while (n < 0 && errno == EAGAIN);
	if (n <= 0)
		exit(n < 0);
	return (size_t)n;
}

static void receive_all(int fd, size_t bytes)
{
	while (bytes > 0)
		bytes -= receive(fd, bytes);
}

static void measure_round_trips(int fd, size_t bytes, double from_s, double until_s)
{
	static uint64_t buckets[BUCKETS];
	uint64_t count = 0, median = 0;

	for (double began_s = now_s(); began_s < until_s || count == 0; began_s = now_s()) {
		double bucket;

		send_all(fd, bytes);
		receive_all(fd, bytes);
		if (began_s < from_s)
			continue;
		bucket = (now_s() - began_s) / BUCKET_S;
		buckets[bucket < BUCKETS ? (size_t)bucket : BUCKETS - 1]++;
		count++;
	}
	for (uint64_t seen = buckets[0]; 2 * seen < count; seen += buckets[median])
		median++;
	printf("{\"p50\": %.2f}\n", (double)median * BUCKET_S * 1e6);
}

static void measure_stream(int fd, size_t bytes, double from_s, double until_s)
{
	uint64_t sent_bytes = 0;

	for (double began_s = now_s(); began_s < until_s; began_s = now_s()) {
		read_every_byte(bytes);
		send_all(fd, bytes);
		if (began_s >= from_s)
			sent_bytes += bytes;
	}
	printf("{\"gbit\": %.3f}\n", (double)sent_bytes * 8 / 1e9 / (until_s - from_s));
}

static int open_connection(const struct sockaddr_in *address, bool is_server)
{
	const int on = 1;
	int fd = socket(AF_INET, SOCK_STREAM, 0);

	setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
	setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
	if (!is_server) {
		if (connect(fd, (const struct sockaddr *)address, sizeof(*address)) != 0)
			err(1, "cannot connect");
		return fd;
	}
	if (bind(fd, (const struct sockaddr *)address, sizeof(*address)) != 0 || listen(fd, 1) != 0)
		err(1, "cannot listen");
	puts("ready");
	fflush(stdout);
	return accept(fd, NULL, NULL);
}

int main(int argc, char **argv)
{
	struct sockaddr_in address = {.sin_family = AF_INET};
	size_t bytes;
	double from_s;
	int fd;

	if (argc < 6 || strtoul(argv[5], NULL, 10) > BUFFER_BYTES)
		errx(2, "expected poll|block MODE ADDRESS PORT BYTES [SECONDS], with at most 128 KiB");
	io_flags = strcmp(argv[1], "poll") == 0 ? MSG_DONTWAIT : 0;
	address.sin_addr.s_addr = inet_addr(argv[3]);
	address.sin_port = htons((uint16_t)atoi(argv[4]));
	bytes = strtoul(argv[5], NULL, 10);
	fd = open_connection(&address, /* is_server= */ argc == 6);
	from_s = now_s() + WARMUP_S;
	if (strcmp(argv[2], "echo") == 0) {
		for (;;)
			send_all(fd, receive(fd, bytes));
	} else if (strcmp(argv[2], "discard") == 0) {
		for (;;)
			read_every_byte(receive(fd, BUFFER_BYTES));
	} else if (strcmp(argv[2], "round-trip") == 0) {
		measure_round_trips(fd, bytes, from_s, from_s + atof(argv[6]));
	} else {
		measure_stream(fd, bytes, from_s, from_s + atof(argv[6]));
	}
	return 0;
}

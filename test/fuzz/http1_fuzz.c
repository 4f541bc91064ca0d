/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Feeds bytes to the HTTP/1.1 server and checks two properties of its framing:
 *
 * - The server serves the same requests however the bytes are split into reads.
 * - Every request that it serves has the body that a separate, minimal reading of RFC 9112 gives.
 */

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/fnv.h>
#include <api/http/request.h>
#include <api/grpc/server.h>

#define INPUT_BYTES_MAX 4096
#define TURNS_MAX 100000

/* The part of the input that the reference parser has not read yet. */
struct reference {
	const uint8_t *at, *end;
	unsigned served;
};

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Copies the next line without its CR LF. The line must be complete and have no other CR or LF. */
static const char *reference_line(struct reference *r, char line[INPUT_BYTES_MAX])
{
	const uint8_t *stop = memmem(r->at, (size_t)(r->end - r->at), "\r\n", 2);
	size_t length;

	RP_ASSERT(stop != NULL);
	length = (size_t)(stop - r->at);
	memcpy(line, r->at, length);
	line[length] = '\0';
	RP_ASSERT(strcspn(line, "\r\n") == length);
	r->at = stop + 2;
	return line;
}

static uint64_t reference_bytes(struct reference *r, uint64_t hash, size_t length)
{
	RP_ASSERT(length <= (size_t)(r->end - r->at));
	r->at += length;
	return rp_fnv1a(hash, r->at - length, length);
}

/* Reads the next request, which must be valid. Returns the hash of its body, and its first line. */
static uint64_t reference_request(struct reference *r, char first[INPUT_BYTES_MAX])
{
	uint64_t hash = RP_FNV1A_BASIS;
	unsigned lengths = 0, codings = 0;
	char line[INPUT_BYTES_MAX];
	size_t length = 0;

	while (!*reference_line(r, first))
		;
	while (*reference_line(r, line)) {
		RP_ASSERT(line[strcspn(line, ": \t")] == ':');
		if (strncasecmp(line, "content-length:", 15) == 0) {
			RP_ASSERT(line[15 + strspn(line + 15, "0123456789 \t")] == '\0');
			length = strtoul(line + 15, NULL, 10);
			lengths++;
		}
		codings += strncasecmp(line, "transfer-encoding:", 18) == 0;
	}
	RP_ASSERT(lengths + codings <= 1);
	if (codings == 0)
		return reference_bytes(r, hash, length);
	while ((length = strtoul(reference_line(r, line), NULL, 16)) > 0) {
		RP_ASSERT(
			isxdigit((unsigned char)line[0]) && tolower((unsigned char)line[1]) != 'x');
		hash = reference_bytes(r, hash, length);
		RP_ASSERT(!*reference_line(r, line));
	}
	while (*reference_line(r, line))
		RP_ASSERT(line[strcspn(line, ": \t")] == ':');
	return hash;
}

static void on_request(struct rp_http_request *request, void *ctx)
{
	struct reference *r = ctx;
	char first[INPUT_BYTES_MAX];
	size_t length;
	const uint8_t *body = rp_http_body(request, &length);
	uint64_t hash;

	/* The server answers OPTIONS and the target "*" itself. */
	do
		hash = reference_request(r, first);
	while (strncmp(first, "OPTIONS ", 8) == 0 || strncmp(strchr(first, ' '), " * ", 3) == 0);
	RP_ASSERT(hash == rp_fnv1a(RP_FNV1A_BASIS, body, length));
	r->served++;
	rp_http_reply(request, 200, "text/plain", body, length);
}

static void turn(struct rp_loop *loop, int fd)
{
	uint8_t waste[65536];

	(void)rp_loop_run_once(loop, 0);
	while (recv(fd, waste, sizeof(waste), MSG_DONTWAIT) > 0)
		;
}

/* Sends the input in pieces of `piece` bytes, and returns the number of requests served. */
static unsigned serve(const uint8_t *data, size_t size, size_t piece)
{
	static const char *const all[] = {"*"};
	struct rp_grpc_server_config config = rp_grpc_server_config_default();
	struct reference reference = {.at = data, .end = data + size};
	const struct rp_http_handler handler = {
		.path = "/", .on_request = on_request, .ctx = &reference};
	struct rp_loop *loop = rp_loop_new();
	struct rp_grpc_server *server;
	int fds[2];

	config.http.limits.header_bytes = 1024;
	config.http.limits.http_body_bytes = 1024;
	server = rp_grpc_server_new(loop, &config);
	RP_ASSERT(server && rp_grpc_server_add_http(server, &handler, 1) == 0);
	RP_ASSERT(rp_grpc_server_allow_browsers(server, all, 1, all, 1) == 0);
	RP_ASSERT(socketpair(AF_UNIX, SOCK_STREAM, 0, fds) == 0);
	RP_ASSERT(rp_grpc_server_attach(server, fds[0], NULL) == 0);
	for (size_t at = 0; at < size; at += piece) {
		(void)send(fds[1], data + at, RP_MIN(size - at, piece), MSG_NOSIGNAL);
		turn(loop, fds[1]);
	}
	shutdown(fds[1], SHUT_WR);
	for (int i = 0; i < TURNS_MAX && rp_grpc_server_stats(server).conns_open > 0; i++)
		turn(loop, fds[1]);
	RP_ASSERT(rp_grpc_server_stats(server).conns_open == 0);
	RP_ASSERT(rp_grpc_server_stats(server).client_memory_bytes == 0);
	close(fds[1]);
	rp_grpc_server_destroy(server);
	rp_loop_destroy(loop);
	return reference.served;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	/* The server waits for more of an input that could still become the HTTP/2 preface. */
	if (size == 0 || size >= INPUT_BYTES_MAX || (size >= 3 && memcmp(data, "PRI", 3) == 0))
		return 0;
	RP_ASSERT(serve(data, size, size) == serve(data, size, 1 + size % 7));
	return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * gRPC status codes, and the text encodings of the grpc-status, grpc-message and grpc-timeout
 * fields (gRPC's PROTOCOL-HTTP2 document). The functions have no state and run on any thread.
 */

#include <stddef.h>
#include <stdint.h>

/** Lists each code as X(name, value, HTTP status that the JSON gateway uses). */
#define RP_GRPC_CODES(X)               \
	X(OK, 0, 200)                  \
	X(CANCELLED, 1, 499)           \
	X(UNKNOWN, 2, 500)             \
	X(INVALID_ARGUMENT, 3, 400)    \
	X(DEADLINE_EXCEEDED, 4, 504)   \
	X(NOT_FOUND, 5, 404)           \
	X(ALREADY_EXISTS, 6, 409)      \
	X(PERMISSION_DENIED, 7, 403)   \
	X(RESOURCE_EXHAUSTED, 8, 429)  \
	X(FAILED_PRECONDITION, 9, 400) \
	X(ABORTED, 10, 409)            \
	X(OUT_OF_RANGE, 11, 400)       \
	X(UNIMPLEMENTED, 12, 501)      \
	X(INTERNAL, 13, 500)           \
	X(UNAVAILABLE, 14, 503)        \
	X(DATA_LOSS, 15, 500)          \
	X(UNAUTHENTICATED, 16, 401)

enum rp_grpc_code {
#define X(name, value, http) RP_GRPC_##name = value,
	RP_GRPC_CODES(X)
#undef X
};
#define RP_GRPC_CODE_COUNT 17

/** Returns the static name of a code, such as "NOT_FOUND". An invalid code yields "UNKNOWN". */
const char *rp_grpc_code_name(enum rp_grpc_code code);

/**
 * Returns the HTTP status with which the JSON gateway reports `code`, or 500 for an unknown code.
 */
int rp_grpc_code_to_http(enum rp_grpc_code code);

/**
 * Returns the code for an HTTP response without grpc-status (gRPC's http-grpc-status-mapping
 * document).
 */
enum rp_grpc_code rp_grpc_code_from_http(int status);

/** Parses the `length` bytes of a grpc-status value. Invalid text yields RP_GRPC_UNKNOWN. */
enum rp_grpc_code rp_grpc_code_parse(const char *text, size_t length);

/**
 * Percent-encodes a status message: '%' and all bytes outside 0x20 to 0x7e become %XX. A message
 * that exceeds `size` bytes is truncated, but never inside an escape.
 * @return The number of bytes written to `out`, which is not terminated.
 */
size_t rp_grpc_message_encode(char *out, size_t size, const char *text, size_t length);

/**
 * Decodes a grpc-message value. An invalid escape is copied unchanged. `out` may equal `text`.
 * @return The number of bytes written to `out`, at most `size`. `out` is not terminated.
 */
size_t rp_grpc_message_decode(char *out, size_t size, const char *text, size_t length);

/**
 * Parses a grpc-timeout value, which is one to eight digits followed by H, M, S, m, u or n.
 * @param ns Receives the timeout in nanoseconds, or RP_NEVER on overflow.
 * @return 0 or -EINVAL.
 */
int rp_grpc_timeout_parse(const char *text, size_t length, uint64_t *ns);

/**
 * Formats a terminated grpc-timeout value in the finest unit that fits eight digits. Returns the
 * length.
 */
size_t rp_grpc_timeout_format(char out[16], uint64_t ns);

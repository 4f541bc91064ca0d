/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A minimal HTTP/2 client that sends hand-built frames, including invalid frames that no library
 * would send. The client records the server's frames for the test to check.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <nghttp2/nghttp2.h>

#include <base/loop/loop.h>

#define RAW_BYTES_MAX (1u << 20)
#define RAW_TEXT_BYTES 256

/* Bytes that a test has assembled for sending. */
struct raw_buf {
	uint8_t data[RAW_BYTES_MAX];
	size_t length;
};

struct raw_client {
	int fd;
	struct rp_loop *loop;
	nghttp2_hd_inflater *inflater;
	uint8_t in[RAW_BYTES_MAX];
	size_t in_length;
	bool ended;
	/* The following fields record what the server has sent. */
	unsigned frames[256]; /* Counts by frame type, without SETTINGS and PING acks. */
	unsigned acks;
	uint32_t goaway_error, reset_error; /* UINT32_MAX until such a frame arrives. */
	int32_t reset_stream;
	size_t data_bytes;
	unsigned stream_ends;
	int grpc_status; /* The most recent grpc-status, or -1. */
	char http_status[8], message[RAW_TEXT_BYTES], content_type[RAW_TEXT_BYTES];
};

/** Appends bytes to the buffer. */
void raw_put(struct raw_buf *b, const void *data, size_t length);

/** Appends one frame with the given header fields and payload, without any validation. */
void raw_frame(struct raw_buf *b, uint8_t type, uint8_t flags, uint32_t stream, const void *data,
	size_t length);

/** Appends the client preface and an empty SETTINGS frame. */
void raw_preface(struct raw_buf *b);

/** Appends a literal, unindexed field to a header block. */
void raw_header(struct raw_buf *block, const char *name, const char *value);

/** Appends the HEADERS frame of a gRPC request. `end` sets END_STREAM. */
void raw_request(struct raw_buf *b, uint32_t stream, const char *path, bool end);

/** Appends a DATA frame with one gRPC message. `end` sets END_STREAM. */
void raw_message(struct raw_buf *b, uint32_t stream, const void *data, uint32_t length, bool end);

/** Initializes a client that owns the connected socket `fd`. The server must run on `loop`. */
void raw_open(struct raw_client *c, struct rp_loop *loop, int fd);

/** Closes the client's socket and frees its header decoder. */
void raw_close(struct raw_client *c);

/**
 * Sends the whole buffer, running the loop as needed. Returns false if the server has closed the
 * connection.
 */
bool raw_send(struct raw_client *c, const struct raw_buf *b);

/** Runs the loop and processes the server's frames until several iterations bring no input. */
void raw_settle(struct raw_client *c);

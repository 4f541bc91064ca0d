/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A non-blocking HTTP client for the ClickHouse sink, built on libcurl and the event loop. All
 * functions and callbacks run on the loop's thread.
 */

#include <base/loop/loop.h>
#include <modules/sinks/sink.h>

/**
 * A request fails if its response is longer. The limit is enough for the description of any table.
 */
#define CH_HTTP_BODY_MAX (16u << 20)

struct ch_http;
struct ch_http_request;

/** The result of a request. The strings are valid only during the callback. */
struct ch_http_response {
	long status;	   /**< HTTP status, or 0 if no complete response arrived. */
	const char *error; /**< libcurl's error if the status is 0, otherwise "". */
	const char *body;  /**< NUL-terminated. */
	bool has_timed_out;
	bool has_own_header; /**< The response has one of ClickHouse's own headers. */
};
typedef void (*ch_http_response_fn)(void *ctx, const struct ch_http_response *a);

/**
 * Creates a client whose libcurl sockets and timer run on `loop`. The loop must outlive the client.
 * Never returns NULL.
 */
struct ch_http *ch_http_new(struct rp_loop *loop);

/** Frees a client and cancels its requests without calling their callbacks. `h` may be NULL. */
void ch_http_free(struct ch_http *h);

/**
 * Starts a POST request. The URL and the credentials are copied. The request fails before its
 * timeout if the server is dead or frozen.
 *
 * @param user The user for Basic authentication, or NULL or "" for none.
 * @param body Must stay valid until the request completes or is cancelled.
 * @param done Called once on completion. The request is freed afterwards.
 * @return The request, or NULL if libcurl refused to start it.
 */
struct ch_http_request *ch_http_post(struct ch_http *h, const char *url, const char *user,
	const char *password, struct rp_span body, uint64_t timeout_ms, ch_http_response_fn done,
	void *ctx);

/** Cancels and frees a request without calling its callback. `r` may be NULL. */
void ch_http_cancel(struct ch_http_request *r);

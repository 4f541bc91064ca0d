/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Unpacks large requests on other threads. Inflating a gzip message or parsing a JSON body is a
 * single step, which can take tens of milliseconds, and so must not run on the loop's thread.
 *
 * The callers take turns at those threads. A call has at most one job. The job's input and output
 * count as memory of the call. All functions run on the loop's thread.
 */

#include <api/grpc/server.h>
#include <base/util/bytebuf.h>

/** Input up to this size is quicker to unpack than to hand over. */
#define RP_GRPC_UNPACK_INLINE_BYTES 8192

struct grpc_unpacker;
struct grpc_unpack_job;

/** The result of unpacking. */
struct rp_grpc_unpacked {
	struct rp_bytebuf bytes;
	int error;	 /**< 0 or -errno. */
	const char *why; /**< A static text, or NULL. */
};

/** The description of a job. */
struct rp_grpc_unpack_request {
	/** Fills `out`, which is zeroed. May run on any thread, and reads only the request. */
	void (*run)(const struct rp_grpc_unpack_request *request, struct rp_grpc_unpacked *out);
	/**
	 * Takes over the result in the caller's turn. Does not run once the call has been freed.
	 */
	void (*done)(void *ctx, struct rp_grpc_unpacked *out);
	void *ctx;
	struct rp_span input;
	const void *format; /**< For run(): static data, such as the type of the message. */
	size_t limit;	    /**< For run(): the most bytes or messages of output. */
};

/**
 * Starts a job for a call that has none. No callback runs before the function returns.
 * @param request Is copied, together with the input.
 * @return 0, or -errno if memory or descriptors run out.
 */
int rp_grpc_unpack(struct rp_grpc_call *call, const struct rp_grpc_unpack_request *request);

/** Withdraws the job of a call that is about to be freed. The call need not have a job. */
void grpc_unpack_cancel(struct rp_grpc_call *call);

/** Ends the threads, after all calls have been freed. `unpacker` may be NULL. */
void grpc_unpacker_destroy(struct grpc_unpacker *unpacker);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A response message, and its conversion to the form that the client needs. That form is gzip for
 * a client that asks for compression, and JSON for a client of the gateway. The conversion of a
 * large message takes long, so a service can run it in slices with rp_grpc_call_convert().
 */

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>

struct rp_grpc_call;

/** A service sets `data` and `length` to an encoded message, and zeroes the other fields. */
struct rp_grpc_response {
	uint8_t *data; /**< From malloc(3), unless `borrowed` is set. */
	size_t length;
	bool borrowed;
	enum rp_grpc_form {
		RP_GRPC_UNCONVERTED, /**< A protobuf message whose conversion is not complete. */
		RP_GRPC_PLAIN,	     /**< A protobuf message that needs no conversion. */
		RP_GRPC_GZIP,
		RP_GRPC_JSON,
	} form;
	/** The state of an unfinished conversion and the function that frees it, or NULL. */
	void *converter;
	void (*converter_free)(void *converter);
};

/** Frees the message and the state of its conversion, and zeroes the struct. */
static inline void rp_grpc_response_clear(struct rp_grpc_response *r)
{
	if (r->converter)
		r->converter_free(r->converter);
	if (!r->borrowed)
		free(r->data);
	*r = (struct rp_grpc_response){0};
}

/**
 * Completes a conversion. Takes `data`, which comes from malloc(3), and releases the part of that
 * buffer beyond `length` bytes. `length` must not be 0.
 */
static inline void rp_grpc_response_replace(
	struct rp_grpc_response *r, enum rp_grpc_form form, uint8_t *data, size_t length)
{
	uint8_t *exact = realloc(data, length);

	rp_grpc_response_clear(r);
	*r = (struct rp_grpc_response){
		.data = exact ? exact : data, .length = length, .form = form};
}

/**
 * Converts a response message for the call's client, in slices. The functions that send a message
 * do the remaining conversion at once.
 * @param work The effort that this slice may take, in units of copying one byte. The function
 *   subtracts what it has done.
 * @return 0 if the conversion is complete, -EAGAIN if work remains, or -E2BIG or -ENOMEM as
 *   rp_grpc_call_send() does.
 */
int rp_grpc_call_convert(
	struct rp_grpc_call *call, struct rp_grpc_response *response, int64_t *work);

/**
 * Works as rp_grpc_call_send() without a copy. The caller may try again after -ENOBUFS, and calls
 * rp_grpc_response_clear() in the end.
 */
int rp_grpc_call_send_response(
	struct rp_grpc_call *call, struct rp_grpc_response *response, uint64_t cookie);

/** Works as rp_grpc_call_reply() without a copy, and clears `response`. */
void rp_grpc_call_reply_response(struct rp_grpc_call *call, struct rp_grpc_response *response);

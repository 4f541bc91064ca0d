/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Proto3 JSON from and to the bytes of a protobuf message, by its descriptor: no message structs
 * in between. As etcd's gateway does it: names of the .proto file in answers, those and lowerCamel
 * ones in requests, bytes in base64, 64-bit integers as strings, default values left out.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <jansson.h>
#include <protobuf-c/protobuf-c.h>

/** Objects and lists in each other. */
#define RP_GATEWAY_DEPTH_MAX 512

/** A growing piece of memory; bad: it could not grow. */
struct rp_gateway_bytes {
	uint8_t *data;
	size_t length, size;
	bool bad;
};
void rp_gateway_bytes_add(struct rp_gateway_bytes *b, const void *data, size_t length);
void rp_gateway_bytes_varint(struct rp_gateway_bytes *b, uint64_t value);
void rp_gateway_bytes_free(struct rp_gateway_bytes *b);

/** Base64, standard alphabet, with padding; to be freed. NULL without memory. */
char *rp_gateway_base64(const uint8_t *data, size_t length);
/** Standard or URL alphabet, padding optional: adds the bytes. False: not base64. */
bool rp_gateway_unbase64(struct rp_gateway_bytes *out, const char *text, size_t length);

/**
 * The message that a JSON object describes. Unknown members are left out, null is absent. False:
 * *why is what is wrong (not freed), `out` is to be freed all the same.
 */
bool rp_gateway_json_in(struct rp_gateway_bytes *out, const ProtobufCMessageDescriptor *d,
	const json_t *json, const char **why);

/** Deviations from the proto3 JSON mapping. A zeroed struct selects the mapping that etcd uses. */
struct rp_gateway_json_style {
	/** Also write absent scalar fields with their default values, and empty lists. */
	bool defaults;
	/** Write uint64 fields as JSON numbers. Other 64-bit types, such as ids, remain strings. */
	bool uint64_as_number;
	/** Write invalid UTF-8 as rp_escape() does, instead of replacing non-ASCII bytes by '?'. */
	bool escape_invalid;
	/** Omit the fields with this name, at any depth. May be NULL. */
	const char *omit;
};

/**
 * Appends the JSON text of a protobuf message to `out`. The items of a repeated field must be
 * adjacent in `data`, as every encoder writes them.
 * @param style NULL selects the mapping that etcd uses.
 * @param bytes_max The most bytes that `out` may hold.
 * @return 0, -EINVAL if `data` is not such a message, -E2BIG above `bytes_max`, or -ENOMEM. The
 *         caller frees `out` in every case.
 */
int rp_gateway_json_out(struct rp_gateway_bytes *out, const ProtobufCMessageDescriptor *d,
	const uint8_t *data, size_t length, const struct rp_gateway_json_style *style,
	size_t bytes_max);

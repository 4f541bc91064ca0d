/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Converts between encoded protobuf messages and proto3 JSON, using the message descriptors. The
 * JSON gateway and ringpostctl use these functions, which run on any thread.
 *
 * The default mapping is that of etcd's gateway. Output uses the field names of the .proto file,
 * and input also accepts lowerCamelCase. Bytes are base64, 64-bit integers are strings, and fields
 * with default values are omitted.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <jansson.h>
#include <protobuf-c/protobuf-c.h>

#include <base/util/bytebuf.h>

/** The deepest nesting of messages that is converted. */
#define RP_GATEWAY_DEPTH_MAX 512

/** Appends a copy of `length` bytes to a buffer. A failed allocation sets `b->bad`. */
static inline void rp_gateway_append(struct rp_bytebuf *b, const void *data, size_t length)
{
	(void)rp_bytebuf_try_append(b, data, length, SIZE_MAX);
}

/**
 * Encodes bytes as standard, padded base64. Returns a string that the caller frees, or NULL if
 * memory runs out.
 */
char *rp_gateway_base64(const uint8_t *data, size_t length);

/**
 * Decodes base64 and appends the bytes to `out`. The standard and URL alphabets are accepted,
 * padding is optional, and line breaks are ignored.
 * @return False if the text is not base64. A failed allocation sets `out->bad`.
 */
bool rp_gateway_unbase64(struct rp_bytebuf *out, const char *text, size_t length);

/**
 * Encodes a JSON object as a protobuf message of type `d`, and appends the bytes to `out`. Unknown
 * members and null values are ignored.
 * @param why Receives a static error message on failure.
 * @return True on success. The caller frees `out` in either case.
 */
bool rp_gateway_json_in(struct rp_bytebuf *out, const ProtobufCMessageDescriptor *d,
	const json_t *json, const char **why);

/** Works as rp_gateway_json_in(), but reads each \xNN in a string field as one byte. */
bool rp_gateway_json_in_escaped(struct rp_bytebuf *out, const ProtobufCMessageDescriptor *d,
	const json_t *json, const char **why);

/** Deviations from the proto3 JSON mapping. A zeroed struct selects the mapping that etcd uses. */
struct rp_gateway_json_style {
	/** Also write absent scalar fields with their default values, and empty lists. */
	bool defaults;
	/** Write uint64 fields as JSON numbers. Other 64-bit types, such as ids, remain strings. */
	bool uint64_as_number;
	/** Write invalid UTF-8 as rp_escape() does, instead of replacing non-ASCII bytes by '?'. */
	bool escape_invalid;
	/**
	 * With `escape_invalid`, also write a backslash before an x as \x5c, so that
	 * rp_gateway_json_in_escaped() restores every string.
	 */
	bool escape_reversibly;
	/** Omit the fields with these names, separated by spaces, at any depth. May be NULL. */
	const char *omit;
	/** Write the fixed64 fields with these names in hexadecimal. May be NULL. */
	const char *hexadecimal;
};

/** Returns true if a list of names as in struct rp_gateway_json_style, or NULL, has `name`. */
bool rp_gateway_names_have(const char *names, const char *name);

/**
 * Appends the JSON text of a protobuf message to `out`. The items of a repeated field must be
 * adjacent in `data`, as every encoder writes them.
 * @param style NULL selects the mapping that etcd uses.
 * @param bytes_max Checked after each field, so `out` may exceed this size by one field.
 * @return 0, -EINVAL if `data` is not such a message, -E2BIG above `bytes_max`, or -ENOMEM. The
 *         caller frees `out` in every case.
 */
int rp_gateway_json_out(struct rp_bytebuf *out, const ProtobufCMessageDescriptor *d,
	const uint8_t *data, size_t length, const struct rp_gateway_json_style *style,
	size_t bytes_max);

/** A conversion to JSON that runs in slices. */
struct rp_gateway_json_writer;

/**
 * Starts a conversion with the arguments of rp_gateway_json_out(). `out` and `data` must outlive
 * the writer.
 * @return The writer, or NULL if memory runs out.
 */
struct rp_gateway_json_writer *rp_gateway_json_writer_new(struct rp_bytebuf *out,
	const ProtobufCMessageDescriptor *d, const uint8_t *data, size_t length,
	const struct rp_gateway_json_style *style, size_t bytes_max);

/**
 * Continues a conversion for one slice.
 * @param work The effort that the slice may take, in units of copying one byte. The function
 *             subtracts what it has done.
 * @return -EAGAIN if work remains, and otherwise the result of rp_gateway_json_out().
 */
int rp_gateway_json_writer_step(struct rp_gateway_json_writer *writer, int64_t *work);

/** Frees a writer, but not its output. Accepts NULL. */
void rp_gateway_json_writer_free(struct rp_gateway_json_writer *writer);

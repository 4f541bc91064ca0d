/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A reader for the protobuf wire format (https://protobuf.dev/programming-guides/encoding/).
 *
 * The reader returns the fields of an encoded message one by one, without a descriptor and without
 * allocating or copying. Use it to read a few fields cheaply, or to check the size and nesting of
 * an untrusted message before protobuf-c unpacks that message recursively.
 *
 * The readers work on a struct rp_reader and may be called from any thread. Malformed input sets
 * the reader's `bad` flag, which the caller must check after the last field.
 */

#include <base/util/bytes.h>

/** The encodings of a field's value. The deprecated group encodings are not supported. */
enum rp_pb_type {
	RP_PB_VARINT = 0,
	RP_PB_FIXED64 = 1,
	RP_PB_BYTES = 2, /**< Length-delimited: a string, bytes, a message or a packed list. */
	RP_PB_FIXED32 = 5,
};

/** One decoded field. */
struct rp_pb_field {
	uint32_t number;      /**< The field number from the .proto file. */
	uint32_t type;	      /**< An enum rp_pb_type. */
	uint64_t value;	      /**< The raw value of a varint or fixed-size field; otherwise 0. */
	struct rp_span bytes; /**< The contents of an RP_PB_BYTES field; points into the input. */
};

/** Creates a reader for the encoded `message`, which must stay valid while the reader is used. */
static inline struct rp_reader rp_pb_reader(struct rp_span message)
{
	return message.length > 0 ? rp_reader_of(message.data, message.length)
				  : (struct rp_reader){0};
}

/**
 * Reads a base-128 varint of at most ten bytes.
 * @return The value. A truncated or overlong varint sets `r->bad`.
 */
static inline uint64_t rp_pb_read_varint(struct rp_reader *r)
{
	uint64_t value = 0;

	for (unsigned shift = 0; shift < 64; shift += 7) {
		uint8_t byte = rp_read_u8(r);

		value |= (uint64_t)(byte & 0x7f) << shift;
		if (byte < 0x80)
			return value;
	}
	r->bad = true;
	return 0;
}

/**
 * Reads a value that has no tag before it, such as an item of a packed list.
 * @param field The caller sets `type`; this function sets `value` or `bytes`.
 * @return True on success. A truncated value or an unknown type sets `r->bad`.
 */
static inline bool rp_pb_read_value(struct rp_reader *r, struct rp_pb_field *field)
{
	switch (field->type) {
	case RP_PB_VARINT:
		field->value = rp_pb_read_varint(r);
		break;
	case RP_PB_FIXED64:
		field->value = rp_read_le64(r);
		break;
	case RP_PB_BYTES:
		field->bytes.length = rp_pb_read_varint(r);
		field->bytes.data = rp_read_bytes(r, field->bytes.length);
		break;
	case RP_PB_FIXED32:
		field->value = rp_read_le32(r);
		break;
	default:
		r->bad = true;
	}
	return !r->bad;
}

/**
 * Reads the next field of a message into `field`.
 * @return True if a field was read. False at the end of the message, or if the input is malformed,
 *         in which case `r->bad` is set.
 */
static inline bool rp_pb_next(struct rp_reader *r, struct rp_pb_field *field)
{
	uint64_t tag;

	if (r->bad || r->pos == r->end)
		return false;
	tag = rp_pb_read_varint(r);
	*field = (struct rp_pb_field){.number = (uint32_t)(tag >> 3), .type = (uint32_t)(tag & 7)};
	/* Valid field numbers range from 1 to 2^29 - 1. */
	if (tag >> 3 == 0 || tag >> 32 != 0)
		r->bad = true;
	return rp_pb_read_value(r, field);
}

/** The longest encoding of a varint. */
#define RP_PB_VARINT_BYTES_MAX 10

/** Encodes a varint at `out`, and returns its size, which is at most RP_PB_VARINT_BYTES_MAX. */
static inline size_t rp_pb_write_varint(uint8_t *out, uint64_t value)
{
	size_t n = 0;

	for (; value >= 0x80; value >>= 7)
		out[n++] = (uint8_t)(value | 0x80);
	out[n++] = (uint8_t)value;
	return n;
}

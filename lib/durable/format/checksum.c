/* SPDX-License-Identifier: Apache-2.0 */

/* Joins CRCs, and computes the checksum of a large message in slices. See checksum.h. */

#include <durable/format/checksum.h>

#define UNIT_BYTES 4096u
/* The prepared part begins after any headers, so that the part lies within the message. */
#define HEADER_BYTES_MAX 256u
/* CRC32C keeps a polynomial in reversed order: the highest bit is the coefficient of x^0. */
#define POLYNOMIAL_ONE (1u << 31)
#define POLYNOMIAL_X_TO_THE_8 (POLYNOMIAL_ONE >> 8)

/* Multiplies two polynomials modulo RP_CRC32C_POLYNOMIAL, by shifting and adding. */
static uint32_t multiply(uint32_t left, uint32_t right)
{
	uint32_t product = 0;

	for (; left != 0; left <<= 1) {
		/* Masks take the place of branches, which the CPU could not predict. */
		uint32_t term_mask = (left & POLYNOMIAL_ONE) ? UINT32_MAX : 0;
		uint32_t overflow_mask = (right & 1) ? UINT32_MAX : 0;

		product ^= right & term_mask;
		/* The next term is `right` times x. */
		right = (right >> 1) ^ (RP_CRC32C_POLYNOMIAL & overflow_mask);
	}
	return product;
}

/*
 * Each byte of the second part multiplies the CRC of the first part by x^8. The loop raises x^8 to
 * the number of bytes by repeated squaring.
 */
uint32_t checksum_join(uint32_t first, uint32_t second, size_t second_bytes)
{
	uint32_t power = POLYNOMIAL_X_TO_THE_8;

	/* Zero times any power is zero. */
	if (first == 0)
		return second;
	for (size_t exponent = second_bytes; exponent > 0; exponent >>= 1) {
		if (exponent & 1)
			first = multiply(power, first);
		power = multiply(power, power);
	}
	return first ^ second;
}

/* The content of rp_buffer.checksum: the CRC of `count` units of the data from unit `first` on. */
union prepared {
	uint64_t word;
	struct {
		uint32_t crc;
		uint16_t first, count;
	};
};

/* Returns the prepared part of a buffer if that part lies within `bytes`, or an empty part. */
static union prepared prepared_within(const struct rp_buffer *buffer, struct rp_span bytes)
{
	union prepared part = {atomic_load_explicit(&buffer->checksum, memory_order_relaxed)};
	size_t offset = (size_t)(bytes.data - buffer->data);
	size_t part_start = (size_t)part.first * UNIT_BYTES;
	size_t part_end = part_start + (size_t)part.count * UNIT_BYTES;

	if (part_start < offset || part_end > offset + bytes.length)
		return (union prepared){0};
	return part;
}

/* Returns the number of units that cover `bytes` bytes. */
static size_t units_for(size_t bytes)
{
	return (bytes + UNIT_BYTES - 1) / UNIT_BYTES;
}

bool checksum_prepare(struct rp_buffer *buffer, struct rp_span bytes, size_t slice_bytes)
{
	size_t offset, next_unit, end_unit, slice_units;
	struct rp_span slice;
	union prepared part;

	/* A small message, or one outside the buffer, is read whole by each checksum. */
	if (bytes.length < RP_BUFFER_BYTES_MIN || !rp_buffer_contains(buffer, bytes))
		return true;
	offset = (size_t)(bytes.data - buffer->data);
	/* Only whole units are prepared, and their numbers must fit into union prepared. */
	end_unit = RP_MIN((offset + bytes.length) / UNIT_BYTES, (size_t)UINT16_MAX);

	/* The slice continues the part that earlier calls have prepared, or starts a new part. */
	part = prepared_within(buffer, bytes);
	if (part.count > 0)
		next_unit = (size_t)part.first + part.count;
	else
		next_unit = units_for(offset + HEADER_BYTES_MAX);
	if (next_unit >= end_unit)
		return true;

	slice_units = RP_MIN(end_unit - next_unit, units_for(slice_bytes));
	slice = (struct rp_span){buffer->data + next_unit * UNIT_BYTES, slice_units * UNIT_BYTES};
	part.crc = checksum_add(part.crc, slice);
	part.first = (uint16_t)(next_unit - part.count);
	part.count += (uint16_t)slice_units;
	atomic_store_explicit(&buffer->checksum, part.word, memory_order_relaxed);
	return next_unit + slice_units == end_unit;
}

uint32_t checksum_add_shared(uint32_t crc, const struct rp_buffer *buffer, struct rp_span bytes)
{
	union prepared part = {0};
	const uint8_t *start, *end;

	if (rp_buffer_contains(buffer, bytes))
		part = prepared_within(buffer, bytes);
	if (part.count == 0)
		return checksum_add(crc, bytes);

	/* Only the bytes before and after the prepared part are read. */
	start = buffer->data + (size_t)part.first * UNIT_BYTES;
	end = start + (size_t)part.count * UNIT_BYTES;
	crc = checksum_add(crc, (struct rp_span){bytes.data, (size_t)(start - bytes.data)});
	crc = checksum_join(crc, part.crc, (size_t)(end - start));
	return checksum_add(crc, (struct rp_span){end, (size_t)(bytes.data + bytes.length - end)});
}

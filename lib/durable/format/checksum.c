/* SPDX-License-Identifier: Apache-2.0 */

/* Computes the checksum of a large message in slices. See checksum.h. */

#include <durable/format/checksum.h>

#define UNIT_BYTES 4096u
/* The prepared part begins after any headers, so that the part lies within the message. */
#define HEADER_BYTES_MAX 256u

/* The content of rp_buffer.checksum: the CRC of `count` units of the data from unit `first` on. */
union prepared {
	uint64_t word;
	struct {
		uint32_t crc;
		uint16_t first, count;
	};
};

/* Returns the prepared part of a buffer if that part lies within `bytes`, or an empty part. */
static union prepared prepared_within(const struct rp_buffer *b, struct rp_span bytes)
{
	union prepared p = {atomic_load_explicit(&b->checksum, memory_order_relaxed)};
	size_t offset = (size_t)(bytes.data - b->data), start = (size_t)p.first * UNIT_BYTES;

	return start >= offset && start + (size_t)p.count * UNIT_BYTES <= offset + bytes.length
		       ? p
		       : (union prepared){0};
}

bool checksum_prepare(struct rp_buffer *buffer, struct rp_span bytes, size_t slice_bytes)
{
	size_t offset, next, end, count;
	union prepared p;

	if (bytes.length < RP_BUFFER_BYTES_MIN || !rp_buffer_contains(buffer, bytes))
		return true;
	offset = (size_t)(bytes.data - buffer->data);
	end = RP_MIN((offset + bytes.length) / UNIT_BYTES, (size_t)UINT16_MAX);
	p = prepared_within(buffer, bytes);
	next = p.count > 0 ? (size_t)p.first + p.count
			   : (offset + HEADER_BYTES_MAX + UNIT_BYTES - 1) / UNIT_BYTES;
	if (next >= end)
		return true;
	count = RP_MIN(end - next, (slice_bytes + UNIT_BYTES - 1) / UNIT_BYTES);
	p.crc = checksum_add(
		p.crc, (struct rp_span){buffer->data + next * UNIT_BYTES, count * UNIT_BYTES});
	p.first = (uint16_t)(next - p.count);
	p.count += (uint16_t)count;
	atomic_store_explicit(&buffer->checksum, p.word, memory_order_relaxed);
	return next + count == end;
}

uint32_t checksum_add_shared(uint32_t crc, const struct rp_buffer *buffer, struct rp_span bytes)
{
	union prepared p = rp_buffer_contains(buffer, bytes) ? prepared_within(buffer, bytes)
							     : (union prepared){0};
	const uint8_t *start, *end;

	if (p.count == 0)
		return checksum_add(crc, bytes);
	start = buffer->data + (size_t)p.first * UNIT_BYTES;
	end = start + (size_t)p.count * UNIT_BYTES;
	crc = checksum_add(crc, (struct rp_span){bytes.data, (size_t)(start - bytes.data)});
	return checksum_add(checksum_join(crc, p.crc, (size_t)(end - start)),
		(struct rp_span){end, (size_t)(bytes.data + bytes.length - end)});
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Allocates, reuses and frees the blocks of ring messages. See bytes.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <dataplane/ring/bytes.h>
#include <queue/batch.h>

struct rp_ring_bytes *rp_ring_bytes_new(size_t length)
{
	struct rp_ring_bytes *bytes = malloc(sizeof(*bytes) + length);

	RP_ASSERT(bytes != NULL);
	bytes->length = length;
	bytes->is_reusable = false;
	bytes->buffer = NULL;
	return bytes;
}

struct rp_ring_bytes *rp_ring_spares_take(struct rp_ring_spares *spares, size_t length)
{
	struct rp_ring_bytes *bytes;

	if (!spares || length > RP_RING_SPARE_BYTES)
		return rp_ring_bytes_new(length);
	if (spares->count > 0) {
		spares->count--;
		bytes = spares->blocks[spares->count];
	} else {
		bytes = rp_ring_bytes_new(RP_RING_SPARE_BYTES);
		bytes->is_reusable = true;
	}
	bytes->length = length;
	return bytes;
}

struct rp_ring_bytes *rp_ring_spares_take_surplus(struct rp_ring_spares *spares)
{
	if (spares->count <= RP_RING_SPARES_MAX / 2)
		return NULL;
	return rp_ring_spares_take(spares, 0);
}

struct rp_ring_bytes *rp_ring_bytes_join(const struct rp_span *parts, unsigned count)
{
	struct rp_ring_bytes *bytes;
	size_t length = 0;
	uint8_t *at;

	for (unsigned i = 0; i < count; i++)
		length += parts[i].length;
	bytes = rp_ring_bytes_new(length);
	at = bytes->data;
	for (unsigned i = 0; i < count; i++)
		at = rp_span_write(at, parts[i]);
	return bytes;
}

struct rp_ring_bytes *rp_ring_bytes_share(
	struct rp_span name, struct rp_buffer *buffer, struct rp_span body)
{
	struct rp_ring_bytes *bytes = rp_ring_bytes_join(&name, 1);

	bytes->buffer = rp_buffer_get(buffer);
	bytes->shared = body;
	return bytes;
}

void rp_ring_bytes_free(struct rp_ring_bytes *bytes)
{
	if (!bytes)
		return;
	if (bytes->buffer)
		rp_buffer_put(bytes->buffer);
	free(bytes);
}

void rp_ring_spares_put(struct rp_ring_spares *spares, struct rp_ring_bytes *bytes)
{
	if (!bytes || !bytes->is_reusable || spares->count == RP_RING_SPARES_MAX) {
		rp_ring_bytes_free(bytes);
		return;
	}
	RP_ASSERT(bytes->buffer == NULL);
	spares->blocks[spares->count] = bytes;
	spares->count++;
}

void rp_ring_spares_free(struct rp_ring_spares *spares)
{
	for (uint32_t i = 0; i < spares->count; i++)
		rp_ring_bytes_free(spares->blocks[i]);
	spares->count = 0;
}

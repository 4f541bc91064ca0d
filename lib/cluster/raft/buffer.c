/* SPDX-License-Identifier: Apache-2.0 */

/* The growing byte buffer; see buffer.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <cluster/raft/buffer.h>

uint8_t *rp_raft_buffer_extend(struct rp_raft_buffer *b, size_t length)
{
	if (!b->data || b->size - b->length < length) {
		b->size = RP_MAX(b->length + length + 256, b->size + b->size / 2);
		b->data = realloc(b->data, b->size);
		RP_ASSERT(b->data != NULL);
	}
	b->length += length;
	return b->data + b->length - length;
}

void rp_raft_put(void *buffer, const void *data, size_t length)
{
	if (length > 0)
		memcpy(rp_raft_buffer_extend(buffer, length), data, length);
}

void rp_raft_put8(struct rp_raft_buffer *b, uint8_t value)
{
	rp_raft_put(b, &value, sizeof(value));
}

void rp_raft_put32(struct rp_raft_buffer *b, uint32_t value)
{
	rp_raft_put(b, &value, sizeof(value));
}

void rp_raft_put64(struct rp_raft_buffer *b, uint64_t value)
{
	rp_raft_put(b, &value, sizeof(value));
}

void rp_raft_put_span(struct rp_raft_buffer *b, struct rp_span s)
{
	rp_raft_put32(b, (uint32_t)s.length);
	rp_raft_put(b, s.data, s.length);
}

void rp_raft_put_text(struct rp_raft_buffer *b, const char *text)
{
	text = text ? text : "";
	rp_raft_put_span(b, (struct rp_span){(const uint8_t *)text, strlen(text) + 1});
}

struct rp_span rp_raft_read_span(struct rp_reader *r)
{
	size_t length = rp_read_le32(r);
	const uint8_t *data = rp_read_bytes(r, length);

	return (struct rp_span){data, data ? length : 0};
}

const char *rp_raft_read_text(struct rp_reader *r, size_t size)
{
	struct rp_span s = rp_raft_read_span(r);

	if (s.length > 0 && s.length <= size && s.data[s.length - 1] == '\0')
		return (const char *)s.data;
	r->bad = true;
	return "";
}

void rp_raft_buffer_free(struct rp_raft_buffer *b)
{
	free(b->data);
	*b = (struct rp_raft_buffer){0};
}

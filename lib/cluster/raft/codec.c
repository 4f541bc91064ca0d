/* SPDX-License-Identifier: Apache-2.0 */

/* Encodes and decodes numbers and strings; see codec.h. */

#include <cluster/raft/codec.h>

void rp_raft_put(void *buffer, const void *data, size_t length)
{
	rp_bytebuf_append(buffer, data, length);
}

void rp_raft_put8(struct rp_bytebuf *b, uint8_t value)
{
	rp_bytebuf_append(b, &value, sizeof(value));
}

void rp_raft_put32(struct rp_bytebuf *b, uint32_t value)
{
	rp_bytebuf_append(b, &value, sizeof(value));
}

void rp_raft_put64(struct rp_bytebuf *b, uint64_t value)
{
	rp_bytebuf_append(b, &value, sizeof(value));
}

void rp_raft_put_span(struct rp_bytebuf *b, struct rp_span s)
{
	rp_raft_put32(b, (uint32_t)s.length);
	rp_bytebuf_append(b, s.data, s.length);
}

void rp_raft_put_text(struct rp_bytebuf *b, const char *text)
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

/* SPDX-License-Identifier: Apache-2.0 */

/* Encodes and decodes the binary metadata of a job. job_meta.h gives the layout. */

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <model/job_meta.h>
#include <model/subject.h>
#include <model/record.h>

/* Returns the total length of the capabilities. */
static size_t need_bytes(const struct rp_meta *m)
{
	size_t bytes = 0;

	for (uint32_t i = 0; i < m->need_count; i++)
		bytes += m->need[i].length;
	return bytes;
}

bool rp_meta_add_needs(struct rp_meta *m, struct rp_span list)
{
	for (size_t i = 0; i < list.length; i++) {
		if (list.data[i] <= ' ' || list.data[i] == ';')
			return false;
	}
	while (list.length > 0 && m->need_count < RP_PROCESS_NEEDS_MAX) {
		const struct rp_span need = rp_subject_cut(&list, ',');

		if (need.length == 0)
			return false;
		m->need[m->need_count++] = need;
	}
	return list.length == 0 && need_bytes(m) <= RP_PROCESS_NEED_BYTES_MAX;
}

/* The two highest bits of max_bytes mark a recoverable job. */
#define MARK_MASK 0xc0000000u
#define MARK_RECOVERABLE 0x80000000u

static uint32_t marked_max_bytes(const struct rp_meta *m)
{
	if (m->mode != RP_JOB_PLAIN)
		return MARK_RECOVERABLE | RP_MIN(m->max_bytes, ~MARK_MASK);
	return (m->max_bytes & MARK_MASK) == MARK_RECOVERABLE ? UINT32_MAX : m->max_bytes;
}

uint32_t rp_meta_size(const struct rp_meta *m)
{
	size_t bytes = sizeof(m->max_bytes) + 1 + m->reply_to.length + 1 + m->need_count;

	bytes += need_bytes(m);
	if (m->wait_max_ms || m->mode == RP_JOB_REJOIN)
		bytes += sizeof(m->wait_max_ms);
	if (m->mode == RP_JOB_REJOIN)
		bytes += sizeof(*m->rejoin);
	return (uint32_t)bytes;
}

uint32_t rp_meta_write(const struct rp_meta *m, uint8_t *out)
{
	struct rp_writer w = rp_writer_of(out, RP_META_BYTES_MAX);

	RP_ASSERT(m->reply_to.length <= RP_NAME_BYTES_MAX && m->need_count <= RP_PROCESS_NEEDS_MAX);
	rp_write_le32(&w, marked_max_bytes(m));
	rp_write_u8(&w, (uint8_t)m->reply_to.length);
	rp_write_bytes(&w, m->reply_to.data, m->reply_to.length);
	rp_write_u8(&w, (uint8_t)m->need_count);
	for (uint32_t i = 0; i < m->need_count; i++) {
		rp_write_u8(&w, (uint8_t)m->need[i].length);
		rp_write_bytes(&w, m->need[i].data, m->need[i].length);
	}
	if (m->wait_max_ms || m->mode == RP_JOB_REJOIN)
		rp_write_le32(&w, m->wait_max_ms);
	if (m->mode == RP_JOB_REJOIN)
		rp_write_bytes(&w, m->rejoin, sizeof(*m->rejoin));
	RP_ASSERT(!w.bad);
	return (uint32_t)(w.pos - out);
}

bool rp_meta_read(struct rp_meta *out, struct rp_span bytes)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);

	out->max_bytes = rp_read_le32(&r);
	out->reply_to.length = rp_read_u8(&r);
	out->reply_to.data = rp_read_bytes(&r, out->reply_to.length);
	out->need_count = rp_read_u8(&r);
	if (r.bad || out->need_count > RP_PROCESS_NEEDS_MAX)
		return false;
	for (uint32_t i = 0; i < out->need_count; i++) {
		out->need[i].length = rp_read_u8(&r);
		out->need[i].data = rp_read_bytes(&r, out->need[i].length);
		if (r.bad || out->need[i].length == 0)
			return false;
	}
	if (need_bytes(out) > RP_PROCESS_NEED_BYTES_MAX)
		return false;
	out->wait_max_ms = 0;
	out->mode = RP_JOB_PLAIN;
	out->rejoin = NULL;
	if ((out->max_bytes & MARK_MASK) == MARK_RECOVERABLE && out->reply_to.length > 0) {
		out->mode = RP_JOB_RECOVERABLE;
		out->max_bytes &= ~MARK_MASK;
	}
	if (r.pos == r.end)
		return true;
	out->wait_max_ms = rp_read_le32(&r);
	if (r.pos == r.end)
		return !r.bad && out->wait_max_ms > 0;
	if (out->mode != RP_JOB_RECOVERABLE)
		return false;
	out->mode = RP_JOB_REJOIN;
	out->rejoin = (const void *)rp_read_bytes(&r, sizeof(*out->rejoin));
	return !r.bad && r.pos == r.end;
}

bool rp_meta_is_met(const struct rp_meta *m, struct rp_span cap)
{
	for (uint32_t i = 0; i < m->need_count; i++) {
		if (!rp_route_cap_has(cap, m->need[i]))
			return false;
	}
	return true;
}

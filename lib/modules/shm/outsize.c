/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Copies outsize records from a client's slots; see sdk/c/layout.h.
 *
 * These records add nothing to the node's memory for each connection. A shard copies only one of
 * them at a time, and uses pread(), because reading a hole through a mapping would allocate pages
 * in the node's name.
 */

#include <errno.h>
#include <unistd.h>

#include <modules/shm/session.h>

void shm_large_drop(struct shm_session *s)
{
	rp_buffer_put(s->large);
	s->large = NULL;
	if (s->poller->copier == s)
		s->poller->copier = NULL;
}

/*
 * Makes a session the shard's copier, unless another one is. The sessions get their turns in a
 * circle, so the one after the last copier is the first to ask.
 */
static bool begin_copy(struct shm_session *s, const struct shm_request *r)
{
	struct shm_poller *p = s->poller;

	/* A client can take its request back, and would then never finish. */
	if (p->copier && !shm_requests_wait(p->copier))
		shm_large_drop(p->copier);
	if (p->copier)
		return false;
	p->copier = s;
	s->large = rp_buffer_new(rp_service_buffers(p->service), SHM_RECORD_OFFSET + r->arg);
	s->large_request = *r;
	s->large_copied_bytes = 0;
	return true;
}

int shm_outsize_copy(struct shm_session *s, const struct shm_request *r, struct shm_request *record,
	uint64_t *work)
{
	size_t slot_offset = shm_file_bytes(s->map.request_bytes) + r->target * s->slot_bytes;
	uint32_t part;

	if (r->bytes != sizeof(*r) || r->target >= SHM_OUTSIZE_SLOTS ||
		r->arg <= SHM_BATCH_BYTES_MAX || r->arg > s->slot_bytes)
		return -EPROTO;
	if (!s->large && !begin_copy(s, r))
		return -EINPROGRESS;
	part = RP_MIN(r->arg - s->large_copied_bytes, RP_BUFFER_COPY_BYTES_MAX);
	if (pread(s->memory, s->large->data + SHM_RECORD_OFFSET + s->large_copied_bytes, part,
		    (off_t)(slot_offset + s->large_copied_bytes)) != (ssize_t)part)
		return -EPROTO;
	s->large_copied_bytes += part;
	*work += part;
	if (s->large_copied_bytes < r->arg)
		return -EINPROGRESS;
	memcpy(record, s->large->data + SHM_RECORD_OFFSET, sizeof(*record));
	return record->bytes == r->arg ? 0 : -EPROTO;
}

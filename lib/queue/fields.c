/* SPDX-License-Identifier: Apache-2.0 */

/* The encoding of a message's fields. See fields.h. */

#include <base/util/hash.h>
#include <queue/fields.h>
#include <queue/base/frame.h>

static bool priority_read(struct rp_attributes *a, uint8_t priority)
{
	a->has_priority = priority != RP_PRIORITY_DEFAULT;
	a->priority = a->has_priority ? priority : 0;
	return a->priority <= RP_PROCESS_PRIORITY_MAX;
}

static bool job_part_read(struct rp_fields *out, struct rp_span *rest)
{
	const struct rp_job_header *job = span_take(rest, sizeof(*job));
	const uint8_t *meta = job ? span_take(rest, job->meta_bytes) : NULL;

	if (!meta)
		return false;
	out->job_id = job->job_id;
	out->ttl_us = job->ttl_us;
	return job->job_id != 0 && job->ttl_us <= RP_PROCESS_LEFT_US_MAX &&
	       priority_read(&out->attributes, job->priority) &&
	       rp_meta_read(&out->meta, (struct rp_span){meta, job->meta_bytes});
}

bool rp_attributes_take(struct rp_attributes *a, struct rp_span *rest)
{
	const struct rp_attributes_header *h = span_take(rest, sizeof(*h));

	if (!h)
		return false;
	a->delay_ms = h->delay_ms;
	a->group = (struct rp_span){span_take(rest, h->group_bytes), h->group_bytes};
	a->affinity = (struct rp_span){span_take(rest, h->affinity_bytes), h->affinity_bytes};
	return a->group.data && a->affinity.data && priority_read(a, h->priority);
}

bool rp_fields_read(struct rp_fields *out, const struct rp_message *m)
{
	struct rp_span rest = m->fields;

	/* The array of needs is large, and only its first `need_count` items matter. */
	memset(out, 0, offsetof(struct rp_fields, meta.need));
	if (((m->flags & RP_MESSAGE_JOB) && !job_part_read(out, &rest)) ||
		((m->flags & RP_MESSAGE_ATTRIBUTES) &&
			!rp_attributes_take(&out->attributes, &rest)))
		return false;
	*(m->flags & RP_MESSAGE_HEADERS ? &out->headers : &out->legacy_headers) = rest;
	return true;
}

struct rp_schedule rp_schedule_of(const struct rp_message *m)
{
	/* A producer that finds a collision gains nothing, since it could name the other group. */
	static const struct rp_hash_key key;
	struct rp_schedule out = {.priority = RP_PRIORITY_DEFAULT};
	struct rp_fields f;

	if (!(m->flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES)) || !rp_fields_read(&f, m))
		return out;
	out.delay_ms = f.attributes.delay_ms;
	if (f.attributes.has_priority)
		out.priority = f.attributes.priority;
	out.group = f.attributes.group;
	if (out.group.length > 0)
		out.group_digest = rp_hash(&key, out.group.data, out.group.length) >> 16 ?: 1;
	return out;
}

static bool needs_attributes(const struct rp_fields *f)
{
	const struct rp_attributes *a = &f->attributes;

	return (a->has_priority && !f->job_id) || a->delay_ms || a->group.length ||
	       a->affinity.length;
}

size_t rp_fields_size(const struct rp_fields *f)
{
	size_t bytes = f->headers.length + f->legacy_headers.length;

	if (f->job_id)
		bytes += sizeof(struct rp_job_header) + rp_meta_size(&f->meta);
	if (needs_attributes(f))
		bytes += sizeof(struct rp_attributes_header) + f->attributes.group.length +
			 f->attributes.affinity.length;
	return bytes;
}

uint8_t rp_fields_write(uint8_t *out, const struct rp_fields *f)
{
	const struct rp_attributes *a = &f->attributes;
	uint8_t priority = a->has_priority ? a->priority : RP_PRIORITY_DEFAULT;
	uint8_t flags = f->headers.length > 0 ? RP_MESSAGE_HEADERS : 0;

	if (f->job_id) {
		struct rp_job_header *job = (void *)out;

		out += sizeof(*job);
		*job = (struct rp_job_header){
			f->job_id, f->ttl_us, priority, (uint16_t)rp_meta_write(&f->meta, out)};
		out += job->meta_bytes;
		flags |= RP_MESSAGE_JOB;
	}
	if (needs_attributes(f)) {
		*(struct rp_attributes_header *)out = (struct rp_attributes_header){a->delay_ms,
			priority, (uint8_t)a->group.length, (uint8_t)a->affinity.length};
		out = rp_span_write(out + sizeof(struct rp_attributes_header), a->group);
		out = rp_span_write(out, a->affinity);
		flags |= RP_MESSAGE_ATTRIBUTES;
	}
	rp_span_write(rp_span_write(out, f->headers), f->legacy_headers);
	return flags;
}

bool rp_header_is_valid(const struct rp_header *h)
{
	for (size_t i = 0; i < h->name.length; i++) {
		if (h->name.data[i] <= ' ' || h->name.data[i] > '~' || h->name.data[i] == ':')
			return false;
	}
	return h->name.length > 0 &&
	       (h->value.length == 0 || (!memchr(h->value.data, '\r', h->value.length) &&
						!memchr(h->value.data, '\n', h->value.length)));
}

bool rp_headers_check(struct rp_span list)
{
	struct rp_header h;

	while (rp_headers_next(&list, &h)) {
		if (!rp_header_is_valid(&h))
			return false;
	}
	return list.length == 0;
}

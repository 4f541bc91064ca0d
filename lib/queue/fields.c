/* SPDX-License-Identifier: Apache-2.0 */

/* The encoding of a message's fields. See fields.h. */

#include <base/util/hash.h>
#include <queue/fields.h>
#include <queue/base/frame.h>

/* The encoded header that marks an idempotent job. */
static const struct RP_PACKED {
	uint16_t name_bytes, value_bytes;
	char text[sizeof(RP_IDEMPOTENT_HEADER "true") - 1];
} idempotent_mark = {
	sizeof(RP_IDEMPOTENT_HEADER) - 1, sizeof("true") - 1, RP_IDEMPOTENT_HEADER "true"};

/* Removes the mark of an idempotent job from a list of headers. Returns false if there is none. */
static bool idempotent_mark_take(struct rp_span *list)
{
	if (list->length < sizeof(idempotent_mark))
		return false;
	if (memcmp(list->data, &idempotent_mark, sizeof(idempotent_mark)) != 0)
		return false;
	span_take(list, sizeof(idempotent_mark));
	return true;
}

/* Decodes a priority byte. Returns false if the byte is invalid. */
static bool priority_read(struct rp_attributes *a, uint8_t priority)
{
	a->has_priority = priority != RP_PRIORITY_DEFAULT;
	a->priority = a->has_priority ? priority : 0;
	return a->priority <= RP_PROCESS_PRIORITY_MAX;
}

/* Removes the header and the metadata of a job from `rest`. Returns false if they are malformed. */
static bool job_part_read(struct rp_fields *out, struct rp_span *rest)
{
	const struct rp_job_header *job = span_take(rest, sizeof(*job));
	const uint8_t *meta;

	if (!job)
		return false;
	meta = span_take(rest, job->meta_bytes);
	if (!meta)
		return false;
	out->job_id = job->job_id;
	out->ttl_us = job->ttl_us;
	if (job->job_id == 0 || job->ttl_us > RP_PROCESS_LEFT_US_MAX)
		return false;
	if (!priority_read(&out->attributes, job->priority))
		return false;
	return rp_meta_read(&out->meta, (struct rp_span){meta, job->meta_bytes});
}

bool rp_attributes_take(struct rp_attributes *a, struct rp_span *rest)
{
	const struct rp_attributes_header *h = span_take(rest, sizeof(*h));

	if (!h)
		return false;
	a->delay_ms = h->delay_ms;
	a->group = (struct rp_span){span_take(rest, h->group_bytes), h->group_bytes};
	a->affinity = (struct rp_span){span_take(rest, h->affinity_bytes), h->affinity_bytes};
	if (!a->group.data || !a->affinity.data)
		return false;
	return priority_read(a, h->priority);
}

static enum rp_task_state task_state_of(const struct rp_task_header *h)
{
	return h->state &
	       ~(RP_TASK_HAS_FINGERPRINT | RP_TASK_YIELDS | RP_TASK_HAS_DEFAULT_ATTEMPTS);
}

static bool task_keep_is_valid(const struct rp_task_header *h)
{
	if (h->keep_ms == 0)
		return task_state_of(h) == RP_TASK_WAITING;
	return h->keep_ms >= RP_TASK_KEEP_MS_MIN && h->keep_ms <= RP_TASK_KEEP_MS_MAX;
}

static bool task_header_is_valid(const struct rp_task_header *h)
{
	if (h->attempts == 0 ||
		(size_t)(h->code_bytes & ~RP_TASK_HAS_INPUT) > RP_TASK_CODE_BYTES_MAX)
		return false;
	if (!task_keep_is_valid(h))
		return false;
	if ((h->state & RP_TASK_YIELDS) && task_state_of(h) != RP_TASK_FAILED)
		return false;
	if (task_state_of(h) == RP_TASK_WAITING)
		return h->last_attempt == 0 && h->code_bytes == 0;
	return rp_task_is_finished(task_state_of(h)) && task_state_of(h) < RP_TASK_STATE_COUNT;
}

/* Removes the reason of a failure with an input from `rest`. Returns false if it is malformed. */
static bool task_reason_read(struct rp_task_fields *task, struct rp_span *rest)
{
	uint16_t bytes;
	const void *length = span_take(rest, sizeof(bytes));

	if (!length || task->state != RP_TASK_FAILED)
		return false;
	memcpy(&bytes, length, sizeof(bytes));
	task->reason = (struct rp_span){span_take(rest, bytes), bytes};
	return task->reason.data && bytes <= RP_TASK_BRIEF_BYTES_MAX;
}

/* Removes the fingerprint of a task from `rest`. Returns false if it is malformed. */
static bool task_fingerprint_read(struct rp_task_fields *task, struct rp_span *rest)
{
	const void *bytes = span_take(rest, sizeof(task->fingerprint));

	if (bytes)
		memcpy(&task->fingerprint, bytes, sizeof(task->fingerprint));
	return task->fingerprint != 0;
}

/* Removes the task part from `rest`. Returns false if that part is malformed. */
static bool task_part_read(struct rp_fields *out, struct rp_span *rest)
{
	const struct rp_task_header *h = span_take(rest, sizeof(*h));

	if (!h || out->job_id || !task_header_is_valid(h))
		return false;
	out->task = (struct rp_task_fields){
		.attempts = h->attempts,
		.max_bytes = h->max_bytes,
		.keep_ms = h->keep_ms,
		.submitter = h->submitter,
		.state = task_state_of(h),
		.last_attempt = h->last_attempt,
		.code.length = h->code_bytes & ~RP_TASK_HAS_INPUT,
		.has_input = h->code_bytes & RP_TASK_HAS_INPUT,
		.yields = h->state & RP_TASK_YIELDS,
		.has_default_attempts = h->state & RP_TASK_HAS_DEFAULT_ATTEMPTS,
	};
	if ((h->state & RP_TASK_HAS_FINGERPRINT) && !task_fingerprint_read(&out->task, rest))
		return false;
	out->task.code.data = span_take(rest, out->task.code.length);
	if (!out->task.code.data)
		return false;
	return out->task.has_input ? task_reason_read(&out->task, rest) : true;
}

bool rp_fields_read(struct rp_fields *out, const struct rp_message *m)
{
	struct rp_span rest = m->fields;

	/* The array of needs is large, and only its first `need_count` items matter. */
	memset(out, 0, offsetof(struct rp_fields, meta.need));
	if ((m->flags & RP_MESSAGE_JOB) && !job_part_read(out, &rest))
		return false;
	if ((m->flags & RP_MESSAGE_ATTRIBUTES) && !rp_attributes_take(&out->attributes, &rest))
		return false;
	if (rp_flags_have_task(m->flags) && !task_part_read(out, &rest))
		return false;
	if (!(m->flags & RP_MESSAGE_HEADERS))
		return rest.length == 0;
	if (m->flags & RP_MESSAGE_JOB)
		out->is_idempotent = idempotent_mark_take(&rest);
	out->headers = rest;
	return true;
}

/* Returns the 48 bits that identify a message group. The digest is never 0. */
static uint64_t group_digest(struct rp_span name)
{
	/* A producer that finds a collision gains nothing, since it could name the other group. */
	static const struct rp_hash_key key;
	uint64_t digest = rp_hash(&key, name.data, name.length) >> 16;

	return digest ? digest : 1;
}

/* Returns the priority byte in the header of a job, or RP_PRIORITY_DEFAULT without a valid one. */
static uint8_t job_priority(const struct rp_message *m)
{
	const struct rp_job_header *job = (const void *)m->fields.data;

	if (!(m->flags & RP_MESSAGE_JOB) || m->fields.length < sizeof(*job))
		return RP_PRIORITY_DEFAULT;
	return job->priority <= RP_PROCESS_PRIORITY_MAX ? job->priority : RP_PRIORITY_DEFAULT;
}

struct rp_schedule rp_schedule_of(const struct rp_message *m)
{
	struct rp_schedule out = {.priority = RP_PRIORITY_DEFAULT};
	struct rp_fields f;

	/* Such a message has at most the priority of a job, which needs no decoding. */
	if (!(m->flags & RP_MESSAGE_ATTRIBUTES)) {
		out.priority = job_priority(m);
		return out;
	}
	if (!rp_fields_read(&f, m))
		return out;
	out.delay_ms = f.attributes.delay_ms;
	if (f.attributes.has_priority)
		out.priority = f.attributes.priority;
	out.group = f.attributes.group;
	if (out.group.length > 0)
		out.group_digest = group_digest(out.group);
	return out;
}

bool rp_fields_need_attributes(const struct rp_fields *f)
{
	const struct rp_attributes *a = &f->attributes;

	/* The attributes make the dispatcher look at each task. */
	if (rp_fields_have_task(f))
		return true;
	/* A job has its priority in its own header. */
	if (a->has_priority && !f->job_id)
		return true;
	return a->delay_ms > 0 || a->group.length > 0 || a->affinity.length > 0;
}

size_t rp_fields_size(const struct rp_fields *f)
{
	size_t bytes = f->headers.length;

	if (f->job_id)
		bytes += sizeof(struct rp_job_header) + rp_meta_size(&f->meta);
	if (rp_fields_need_attributes(f))
		bytes += sizeof(struct rp_attributes_header) + f->attributes.group.length +
			 f->attributes.affinity.length;
	if (rp_fields_have_task(f))
		bytes += sizeof(struct rp_task_header) + f->task.code.length;
	if (f->task.fingerprint)
		bytes += sizeof(f->task.fingerprint);
	if (f->task.has_input)
		bytes += sizeof(uint16_t) + f->task.reason.length;
	if (f->is_idempotent)
		bytes += sizeof(idempotent_mark);
	return bytes;
}

/* Encodes a task part at `out`, and returns the address after that part. */
static uint8_t *task_part_write(uint8_t *out, const struct rp_task_fields *task)
{
	const uint16_t reason_bytes = (uint16_t)task->reason.length;

	*(struct rp_task_header *)out = (struct rp_task_header){
		.submitter = task->submitter,
		.keep_ms = task->keep_ms,
		.max_bytes = task->max_bytes,
		.attempts = task->attempts,
		.last_attempt = task->last_attempt,
		.state = (uint8_t)task->state | (task->fingerprint ? RP_TASK_HAS_FINGERPRINT : 0) |
			 (task->yields ? RP_TASK_YIELDS : 0) |
			 (task->has_default_attempts ? RP_TASK_HAS_DEFAULT_ATTEMPTS : 0),
		.code_bytes =
			(uint8_t)task->code.length | (task->has_input ? RP_TASK_HAS_INPUT : 0),
	};
	out += sizeof(struct rp_task_header);
	if (task->fingerprint)
		out = mempcpy(out, &task->fingerprint, sizeof(task->fingerprint));
	out = rp_span_write(out, task->code);
	if (!task->has_input)
		return out;
	memcpy(out, &reason_bytes, sizeof(reason_bytes));
	return rp_span_write(out + sizeof(reason_bytes), task->reason);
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
	if (rp_fields_need_attributes(f)) {
		*(struct rp_attributes_header *)out = (struct rp_attributes_header){a->delay_ms,
			priority, (uint8_t)a->group.length, (uint8_t)a->affinity.length};
		out = rp_span_write(out + sizeof(struct rp_attributes_header), a->group);
		out = rp_span_write(out, a->affinity);
		flags |= RP_MESSAGE_ATTRIBUTES;
	}
	if (rp_fields_have_task(f)) {
		out = task_part_write(out, &f->task);
		flags |= RP_MESSAGE_TASK;
	}
	if (f->is_idempotent) {
		out = mempcpy(out, &idempotent_mark, sizeof(idempotent_mark));
		flags |= RP_MESSAGE_HEADERS;
	}
	rp_span_write(out, f->headers);
	return flags;
}

static bool is_name_byte(uint8_t byte)
{
	return byte > ' ' && byte <= '~' && byte != ':';
}

static bool has_line_break(struct rp_span text)
{
	if (text.length == 0)
		return false;
	return memchr(text.data, '\r', text.length) || memchr(text.data, '\n', text.length);
}

bool rp_header_is_valid(const struct rp_header *h)
{
	for (size_t i = 0; i < h->name.length; i++) {
		if (!is_name_byte(h->name.data[i]))
			return false;
	}
	return h->name.length > 0 && !has_line_break(h->value);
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

/* SPDX-License-Identifier: Apache-2.0 */

/* The permission check of all protocols. See rights.h. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <catalog/definition.h>
#include <model/dead_letter.h>
#include <model/inbox.h>
#include <model/key.h>
#include <model/policy.h>
#include <model/record.h>
#include <model/reply_to.h>
#include <model/subject.h>
#include <service/rights.h>

/* Bounds the work of checking one value. The node itself writes one head, and a sink one more. */
#define LETTER_HEADS_MAX 8
#define SUBJECT_PREFIX_BYTES (sizeof(RP_SUBJECT_KEY_PREFIX) - 1)
#define SUBJECT_KEY_BYTES (SUBJECT_PREFIX_BYTES + RP_MESSAGE_KEY_BYTES_MAX)

static const char text_nested[] = "message: the value has too many nested dead-letter headers";
static const char text_unclear[] =
	"message: workers could take the value for a job envelope, but its reply_to is ambiguous or "
	"invalid; use standard JSON in UTF-8, with at most 4096 members and one valid reply_to";

/* Copies bytes into an arena, with space for a NUL after them. */
static struct rp_span span_copy(struct rp_arena *a, struct rp_span s)
{
	uint8_t *copy = rp_arena_alloc(a, s.length + 1);

	if (s.length > 0)
		memcpy(copy, s.data, s.length);
	return (struct rp_span){copy, s.length};
}

static const char *text_copy(struct rp_arena *a, const char *text)
{
	struct rp_span s = {(const uint8_t *)text, strlen(text)};

	return (const char *)span_copy(a, s).data;
}

static struct rp_key_set intervals_copy(struct rp_arena *a, const struct rp_key_set *from)
{
	struct rp_key_set to = {.count = from->count};

	to.at = rp_arena_alloc(a, from->count * sizeof(to.at[0]));
	for (uint32_t i = 0; i < from->count; i++) {
		to.at[i].start = span_copy(a, from->at[i].start);
		to.at[i].end = span_copy(a, from->at[i].end);
	}
	return to;
}

void rp_rights_set_policy(struct rp_rights *r, const struct rp_policy *policy)
{
	r->policy = policy && rp_policy_limits_calls(policy) ? (struct rp_policy *)policy : NULL;
	r->placement =
		policy && rp_policy_limits_leaving(policy) ? (struct rp_policy *)policy : NULL;
}

struct rp_rights *rp_rights_copy(struct rp_rights from, const char *user)
{
	struct rp_rights *r = calloc(1, sizeof(*r));

	RP_ASSERT(r != NULL);
	r->root = from.root;
	r->loopback = from.loopback;
	if (!r->root) {
		r->readable = intervals_copy(&r->arena, &from.readable);
		r->writable = intervals_copy(&r->arena, &from.writable);
	}
	if (from.policy)
		r->policy = rp_policy_ref(from.policy);
	if (from.placement)
		r->placement = rp_policy_ref(from.placement);
	r->user = text_copy(&r->arena, user);
	r->references = 1;
	return r;
}

struct rp_rights *rp_rights_ref(struct rp_rights *r)
{
	__atomic_fetch_add(&r->references, 1, __ATOMIC_RELAXED);
	return r;
}

void rp_rights_unref(struct rp_rights *r)
{
	unsigned remaining;

	if (!r)
		return;
	remaining = __atomic_sub_fetch(&r->references, 1, __ATOMIC_ACQ_REL);
	if (remaining > 0)
		return;
	rp_policy_destroy(r->policy);
	rp_policy_destroy(r->placement);
	rp_arena_free(&r->arena);
	free(r);
}

const char *rp_rights_user(const struct rp_rights *r)
{
	return r->user;
}

bool rp_rights_is_unrestricted(const struct rp_rights *r)
{
	return r->root && !r->policy;
}

/* Returns true if the client's roles permit access to a key or a range. */
static bool roles_cover(
	const struct rp_rights *r, bool write, struct rp_span key, struct rp_span end)
{
	return r->root || rp_key_set_covers(write ? &r->writable : &r->readable, key, end);
}

bool rp_rights_is_read_only(const struct rp_rights *r)
{
	return !r->root && r->writable.count == 0;
}

bool rp_rights_writes_less(const struct rp_rights *r, const struct rp_rights *earlier)
{
	const struct rp_span unbounded = {(const uint8_t *)"", 1};

	if (earlier->root)
		return !r->root;
	for (uint32_t i = 0; i < earlier->writable.count; i++) {
		const struct rp_key_interval *keys = &earlier->writable.at[i];
		struct rp_span end = keys->end.length > 0 ? keys->end : unbounded;

		if (!roles_cover(r, /* write= */ true, keys->start, end))
			return true;
	}
	return false;
}

/* Checks a key or a range against the prefix policy, which also binds the role root. */
static const char *check_prefixes(
	const struct rp_rights *r, bool write, struct rp_span key, struct rp_span end)
{
	enum rp_policy_verdict verdict =
		r->policy ? rp_policy_check(r->policy, write, key, end, r->loopback)
			  : RP_POLICY_ALLOWED;

	return verdict == RP_POLICY_ALLOWED ? NULL : rp_policy_text(verdict);
}

/*
 * Checks access to the key of a definition, a pattern or a consumer group. The record /q/NAME of
 * the affected queue matters in two ways. A role that covers the record also covers the definition,
 * and a prefix policy that refuses the record also refuses the definition.
 *
 * @param is_covered The client's roles cover `key` itself.
 */
static const char *check_definition_key(const struct rp_rights *r, bool write, struct rp_span key,
	const struct rp_definition_key *parsed, bool is_covered)
{
	uint8_t first[RP_REGISTRY_KEY_BYTES_MAX], last[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_dispatcher(parsed->name, first, sizeof(first));
	struct rp_span record = {first, (size_t)length};
	const struct rp_span none = {0};
	struct rp_span end = none;
	const char *why;

	if (parsed->kind == RP_DEFINITION_PATTERN) {
		/* A pattern stands for all records that start with the text before its wildcard. */
		record.length = 0;
		while (first[record.length] != '*' && first[record.length] != '?')
			record.length++;
		memcpy(last, first, record.length);
		last[record.length] = UINT8_MAX;
		end = (struct rp_span){last, record.length + 1};
	} else if (!is_covered) {
		is_covered = roles_cover(r, write, record, none);
	}
	if (!is_covered)
		return RP_RIGHTS_TEXT_DENIED;
	why = check_prefixes(r, write, key, none);
	if (why)
		return why;
	return check_prefixes(r, write, record, end);
}

const char *rp_rights_check(
	const struct rp_rights *r, bool write, struct rp_span key, struct rp_span end)
{
	bool is_covered = roles_cover(r, write, key, end);

	if (is_covered && !r->policy)
		return NULL;
	if (end.length == 0) {
		struct rp_definition_key parsed = rp_definition_key_parse(key);

		if (parsed.kind != RP_DEFINITION_NONE && parsed.kind != RP_DEFINITION_QUOTA)
			return check_definition_key(r, write, key, &parsed, is_covered);
	}
	if (!is_covered)
		return RP_RIGHTS_TEXT_DENIED;
	return check_prefixes(r, write, key, end);
}

const char *rp_rights_check_queue(const struct rp_rights *r, struct rp_span queue)
{
	if (!rp_queue_name_is_valid(queue))
		return "queue: the name must have 1 to 255 bytes, without a slash or a zero byte";
	return NULL;
}

/* Returns the first key from `key` on that the client's roles let it read or write. */
static struct rp_span next_covered_key(const struct rp_rights *r, struct rp_span key)
{
	struct rp_span readable = rp_key_set_next(&r->readable, key);
	struct rp_span writable = rp_key_set_next(&r->writable, key);

	if (!readable.data || !writable.data)
		return readable.data ? readable : writable;
	return rp_key_compare(readable, writable) < 0 ? readable : writable;
}

struct rp_span rp_rights_next_queue(const struct rp_rights *r, struct rp_span queue)
{
	uint8_t text[RP_REGISTRY_KEY_BYTES_MAX];
	/* All keys of a queue start with the key of the queue's record, /q/QUEUE. */
	struct rp_span record = {text, (size_t)rp_route_key_dispatcher(queue, text, sizeof(text))};
	size_t name_at = record.length - queue.length, common = 0;
	struct rp_span next;

	if (r->root)
		return queue;
	next = next_covered_key(r, record);
	while (common < RP_MIN(record.length, next.length) && next.data[common] == text[common])
		common++;
	if (common == record.length)
		return queue;
	if (common < name_at)
		return (struct rp_span){0};
	/* The name of the queue that has the key may end after any of its further bytes. */
	return (struct rp_span){next.data + name_at, common + 1 - name_at};
}

const char *rp_rights_check_durable(const struct rp_rights *r, struct rp_span queue)
{
	if (r->placement && !rp_policy_queue_may_leave(r->placement, queue, true))
		return "ringpost: a queue under local_prefix cannot be durable; use memory storage and one replica";
	return NULL;
}

const char *rp_rights_check_publish(
	const struct rp_rights *r, struct rp_span queue, struct rp_span key)
{
	uint8_t first[RP_CANONICAL_BYTES_MAX], last[RP_CANONICAL_BYTES_MAX];
	struct rp_span end = {last, 0};
	int length;

	if (rp_rights_is_unrestricted(r))
		return NULL;
	length = rp_route_key_produce(queue, key, first, sizeof(first));
	if (length < 0)
		return rp_key_reason_text(RP_KEY_REASON_MESSAGE_KEY_LONG);
	/* All message keys form the range from /q/QUEUE/p/ up to /q/QUEUE/p0. */
	if (key.length == 0) {
		end.length = (size_t)length;
		memcpy(last, first, end.length);
		last[length - 1]++;
	}
	return rp_rights_check(r, true, (struct rp_span){first, (size_t)length}, end);
}

/* Writes /q/QUEUE/`role`/ID for a valid name and a valid id. */
static struct rp_span task_key(
	uint8_t out[RP_CANONICAL_BYTES_MAX], struct rp_span queue, uint8_t role, struct rp_span id)
{
	int length = rp_route_key_produce(queue, id, out, RP_CANONICAL_BYTES_MAX);

	RP_ASSERT(length > 0);
	out[strlen("/q/") + queue.length + 1] = role;
	return (struct rp_span){out, (size_t)length};
}

const char *rp_rights_check_task(const struct rp_rights *r, enum rp_task_access access,
	struct rp_span queue, struct rp_span id, bool *reads_all)
{
	uint8_t text[RP_CANONICAL_BYTES_MAX];
	const struct rp_span none = {0};

	*reads_all = true;
	if (rp_rights_is_unrestricted(r))
		return NULL;
	*reads_all = !rp_rights_check(r, /* write= */ false, task_key(text, queue, 't', id), none);
	/* A cancellation both changes a task and reports its state. */
	if (access == RP_TASK_ACCESS_CANCEL && *reads_all)
		*reads_all =
			roles_cover(r, /* write= */ true, task_key(text, queue, 't', id), none);
	if (access == RP_TASK_ACCESS_SUBMIT || !*reads_all)
		return rp_rights_check_publish(r, queue, id);
	/* The prefix policy may forbid any change of the queue's messages. */
	if (access == RP_TASK_ACCESS_CANCEL)
		return check_prefixes(r, /* write= */ true, task_key(text, queue, 'p', id), none);
	return NULL;
}

const char *rp_rights_check_all_tasks(
	const struct rp_rights *r, enum rp_task_access access, struct rp_span queue)
{
	uint8_t first_text[RP_CANONICAL_BYTES_MAX], end_text[RP_CANONICAL_BYTES_MAX];
	const struct rp_span no_id = {0};
	const struct rp_span first = task_key(first_text, queue, 't', no_id);
	const struct rp_span end = task_key(end_text, queue, 't', no_id);
	const char *why;

	/* All ids form the range from /q/QUEUE/t/ up to /q/QUEUE/t0. */
	end_text[end.length - 1]++;
	why = rp_rights_check(r, /* write= */ false, first, end);
	if (why || access == RP_TASK_ACCESS_READ)
		return why;
	if (!roles_cover(r, /* write= */ true, first, end))
		return RP_RIGHTS_TEXT_DENIED;
	/* The prefix policy may forbid any change of the queue's messages. */
	return check_prefixes(
		r, /* write= */ true, task_key(first_text, queue, 'p', no_id), (struct rp_span){0});
}

/* Checks the access to all subjects that a valid pattern matches. */
static const char *check_subjects(const struct rp_rights *r, bool write, struct rp_span pattern)
{
	uint8_t first[SUBJECT_KEY_BYTES], last[SUBJECT_KEY_BYTES];
	struct rp_span literal = {pattern.data, rp_subject_literal_bytes(pattern)};
	struct rp_span key = {first, SUBJECT_PREFIX_BYTES + literal.length};
	struct rp_span end = {0};

	if (pattern.length > RP_MESSAGE_KEY_BYTES_MAX)
		return r->root ? NULL : RP_RIGHTS_TEXT_DENIED;
	memcpy(first, RP_SUBJECT_KEY_PREFIX, SUBJECT_PREFIX_BYTES);
	memcpy(first + SUBJECT_PREFIX_BYTES, literal.data, literal.length);
	/* A wildcard needs all keys that start with the text before the wildcard. */
	if (literal.length < pattern.length) {
		memcpy(last, first, key.length);
		last[key.length - 1]++;
		end = (struct rp_span){last, key.length};
	}
	return rp_rights_check(r, write, key, end);
}

const char *rp_rights_check_subject(const struct rp_rights *r, bool write, struct rp_span pattern)
{
	if (pattern.data[0] == '_' || rp_rights_is_unrestricted(r))
		return NULL;
	return check_subjects(r, write, pattern);
}

/* Returns true if the client may write all queues whose names start with `team` and a hyphen. */
static bool owns_team(const struct rp_rights *r, struct rp_span team)
{
	char first[sizeof("/q/-") + RP_NAME_BYTES_MAX], end[sizeof(first)];

	snprintf(first, sizeof(first), "/q/%.*s-", (int)team.length, (const char *)team.data);
	snprintf(end, sizeof(end), "/q/%.*s%c", (int)team.length, (const char *)team.data, '-' + 1);
	return !rp_rights_check(r, /* write= */ true, rp_span_of(first), rp_span_of(end));
}

/* Returns true if the first token of a pattern names the client's team, or a queue of that team. */
static bool owns_first_token(const struct rp_rights *r, struct rp_span pattern)
{
	struct rp_span name = rp_subject_cut(&pattern, '.');
	char text[RP_DEFINITION_KEY_BYTES];
	struct rp_span key;

	if (!rp_queue_name_is_valid(name))
		return false;
	key = rp_definition_key_format(text, name);
	if (rp_definition_key_parse(key).kind != RP_DEFINITION_QUEUE)
		return false;
	return !rp_rights_check(r, /* write= */ true, key, (struct rp_span){0}) ||
	       owns_team(r, name);
}

const char *rp_rights_check_capture(const struct rp_rights *r, struct rp_span pattern)
{
	const char *why;

	if (rp_rights_is_unrestricted(r) || owns_first_token(r, pattern))
		return NULL;
	why = check_subjects(r, false, pattern);
	if (why)
		return why;
	return check_subjects(r, true, pattern);
}

/* The present value of a definition, which is parsed only if the client lacks a permission. */
struct old_definition {
	struct rp_span key, value;
	struct rp_definition *parsed;
};

/* Returns the present definition, which is empty if the key is missing or invalid. */
static const struct rp_definition *old_get(struct old_definition *old)
{
	static const struct rp_definition none;
	char error[RP_DEFINITION_ERROR_BYTES];

	if (!old->parsed)
		old->parsed = rp_definition_parse_stored(old->key, old->value, error);
	return old->parsed ? old->parsed : &none;
}

/*
 * Checks that the client may publish to each queue that `d` newly names, such as its dead_letter.
 */
static const char *check_named_queues(
	const struct rp_rights *r, struct old_definition *old, const struct rp_definition *d)
{
	for (const struct rp_queue_field *f = rp_queue_fields; f < rp_queue_fields + RP_FIELD_COUNT;
		f++) {
		const char *name, *old_name, *why;

		if (f->kind != RP_FIELD_QUEUE)
			continue;
		name = rp_definition_queue(d, f);
		if (!name[0])
			continue;
		why = rp_rights_check_publish(r, rp_span_of(name), (struct rp_span){0});
		if (!why)
			continue;
		old_name = rp_definition_queue(old_get(old), f);
		if (strcmp(name, old_name) != 0)
			return why;
	}
	return NULL;
}

/* Checks the subjects that a stream newly captures, and a new deliver_subject of a consumer. */
static const char *check_named_subjects(
	const struct rp_rights *r, struct old_definition *old, const struct rp_definition *d)
{
	const char *why, *old_subject;

	for (const char *list = d->subjects; list;) {
		struct rp_span subject = rp_definition_take_subject(&list);

		why = rp_rights_check_capture(r, subject);
		if (why && !rp_definition_lists_subject(old_get(old)->subjects, subject))
			return why;
	}
	if (!d->deliver_subject)
		return NULL;
	why = rp_rights_check_subject(r, true, rp_span_of(d->deliver_subject));
	if (!why)
		return NULL;
	old_subject = old_get(old)->deliver_subject;
	if (old_subject && strcmp(d->deliver_subject, old_subject) == 0)
		return NULL;
	return why;
}

const char *rp_rights_check_definition(
	const struct rp_rights *r, struct rp_span key, struct rp_span old, struct rp_span value)
{
	struct old_definition before = {key, old};
	char error[RP_DEFINITION_ERROR_BYTES];
	struct rp_definition *d;
	const char *why;

	if (rp_rights_is_unrestricted(r))
		return NULL;
	/* A put may repeat ignored settings, which must not hide the others from this check. */
	d = rp_definition_parse_stored(key, value, error);
	if (!d)
		return NULL;
	why = check_named_queues(r, &before, d);
	if (!why)
		why = check_named_subjects(r, &before, d);
	rp_definition_unref(before.parsed);
	rp_definition_unref(d);
	return why;
}

/*
 * Checks that the client may publish to the queue to which a worker would respond, if the worker
 * takes the value for a job envelope. A shard passes NULL for `reply_to`, because no envelope
 * becomes a job there.
 */
static const char *check_reply_queue(const struct rp_rights *r, rp_rights_reply_fn *reply_to,
	void *ctx, struct rp_span queue, struct rp_span key, struct rp_span value)
{
	char name[RP_NAME_BYTES_MAX + 1];
	struct rp_span reply_queue;

	switch (rp_reply_to_read(value, name)) {
	case RP_REPLY_TO_NONE:
		break;
	case RP_REPLY_TO_DEFAULT:
		if (!reply_to)
			return "message: the value is a job envelope without reply_to; submit it as a job";
		reply_queue = reply_to(ctx, queue);
		if (reply_queue.length > 0)
			return rp_rights_check_publish(r, reply_queue, key);
		break;
	case RP_REPLY_TO_NAMED:
		return rp_rights_check_publish(r, rp_span_of(name), key);
	case RP_REPLY_TO_UNCLEAR:
		return text_unclear;
	}
	return NULL;
}

const char *rp_rights_check_put(const struct rp_rights *r, rp_rights_reply_fn *reply_to, void *ctx,
	struct rp_span queue, struct rp_span key, struct rp_span value)
{
	char origin[RP_NAME_BYTES_MAX + 1];

	if (rp_rights_is_unrestricted(r))
		return NULL;
	/*
	 * A replay removes the head of a dead letter, and publishes the rest to the queue that the
	 * head names. That uncovers the next head for a later replay, so each layer is checked.
	 */
	for (unsigned count = 0; count <= LETTER_HEADS_MAX; count++) {
		const char *why = check_reply_queue(r, reply_to, ctx, queue, key, value);
		size_t head_bytes;

		if (why)
			return why;
		head_bytes = rp_letter_head_read(value, origin);
		if (head_bytes == 0)
			return NULL;
		queue = rp_span_of(origin);
		why = rp_rights_check_publish(r, queue, key);
		if (why)
			return why;
		value = (struct rp_span){value.data + head_bytes, value.length - head_bytes};
	}
	return text_nested;
}

const char *rp_rights_check_value(
	const struct rp_rights *r, struct rp_span key, struct rp_span value)
{
	return rp_rights_check_put(r, NULL, NULL, (struct rp_span){0}, key, value);
}

bool rp_rights_blames_value(const char *text)
{
	return text == text_nested || text == text_unclear;
}

const char *rp_rights_check_consume(
	const struct rp_rights *r, struct rp_span queue, const uint8_t uuid[RP_UUID_BYTES])
{
	uint8_t text[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_consumer(queue, uuid, text, sizeof(text));
	const struct rp_span key = {text, (size_t)length}, none = {0};
	struct rp_route_key parsed;
	const char *why;

	if (length < 0)
		return rp_key_reason_text(RP_KEY_REASON_NAME_LONG);
	if (rp_inbox_home(queue) != 0)
		return "queue: the name is that of a requester's private inbox; consume from another queue";
	rp_route_key_parse(&parsed, key.data, key.length);
	/* A key that is valid, but not that of a consumer, belongs to a queue of the sink. */
	if (parsed.kind != RP_KEY_CONSUMER)
		return rp_key_reason_text(
			parsed.reason ? parsed.reason : RP_KEY_REASON_CLICKHOUSE_CONSUMER);
	why = rp_rights_check(r, false, key, none);
	if (why)
		return why;
	return rp_rights_check(r, true, key, none);
}

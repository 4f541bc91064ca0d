/* SPDX-License-Identifier: Apache-2.0 */

/* Copies a user's permissions for another thread, and checks queue operations. See rights.h. */

#include <stdatomic.h>
#include <stdlib.h>

#include <api/auth/rights.h>
#include <base/util/assert.h>
#include <base/util/glob.h>
#include <model/dead_letter.h>
#include <model/envelope.h>
#include <model/key.h>
#include <model/policy.h>

#include "auth_priv.h"

/* Bounds on the JSON that a shard parses for one message. */
#define LETTER_HEADS_MAX 8
#define ENVELOPE_BYTES_MAX 16384

struct rp_rights {
	atomic_uint references;
	bool root, loopback;
	const char *user;
	struct rp_policy *policy;    /* NULL if the prefix policy refuses nothing. */
	struct rp_policy *placement; /* The same policy, or NULL if it confines no key. */
	struct auth_intervals intervals[2];
	struct rp_auth_backend *backends;
	uint32_t backend_count;
	struct rp_arena arena; /* Holds everything that the fields above point to. */
};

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

static struct auth_intervals intervals_copy(struct rp_arena *a, const struct auth_intervals *from)
{
	struct auth_intervals to = {.count = from->count};

	to.at = rp_arena_alloc(a, from->count * sizeof(to.at[0]));
	for (uint32_t i = 0; i < from->count; i++)
		to.at[i] = (struct auth_interval){
			span_copy(a, from->at[i].start), span_copy(a, from->at[i].end)};
	return to;
}

struct rp_rights *auth_rights_new(
	struct rp_auth *auth, struct auth_user *u, const char *name, bool loopback)
{
	struct rp_rights *r = calloc(1, sizeof(*r));

	RP_ASSERT(r != NULL);
	if (u)
		auth_user_build_intervals(auth, u);
	r->references = 1;
	r->root = !u || u->root;
	r->loopback = loopback;
	r->user = text_copy(&r->arena, u ? name : "");
	if (auth->policy && rp_policy_limits_calls(auth->policy))
		r->policy = rp_policy_ref((struct rp_policy *)auth->policy);
	if (auth->policy && rp_policy_limits_leaving(auth->policy))
		r->placement = rp_policy_ref((struct rp_policy *)auth->policy);
	for (unsigned i = 0; !r->root && i < RP_ARRAY_SIZE(r->intervals); i++)
		r->intervals[i] = intervals_copy(&r->arena, &u->intervals[i]);
	r->backends = rp_arena_alloc(&r->arena, auth->backend_count * sizeof(r->backends[0]));
	r->backend_count = auth->backend_count;
	for (uint32_t i = 0; i < auth->backend_count; i++)
		r->backends[i] = (struct rp_auth_backend){
			text_copy(&r->arena, auth->backends[i].match), auth->backends[i].external};
	return r;
}

struct rp_rights *rp_rights_of_policy(const struct rp_policy *policy)
{
	return auth_rights_new(&(struct rp_auth){.policy = policy}, NULL, NULL, true);
}

struct rp_rights *rp_rights_ref(struct rp_rights *r)
{
	atomic_fetch_add(&r->references, 1);
	return r;
}

void rp_rights_unref(struct rp_rights *r)
{
	if (!r || atomic_fetch_sub(&r->references, 1) > 1)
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

const char *rp_rights_check(
	const struct rp_rights *r, bool write, struct rp_span key, struct rp_span end)
{
	enum rp_policy_verdict verdict = RP_POLICY_ALLOWED;

	if (!r->root &&
		!auth_intervals_cover(&r->intervals[write ? RP_API_WRITE : RP_API_READ], key, end))
		return AUTH_TEXT_DENIED;
	if (r->policy)
		verdict = rp_policy_check(r->policy, write, key, end, r->loopback);
	return verdict == RP_POLICY_ALLOWED ? NULL : rp_policy_text(verdict);
}

const char *rp_rights_check_queue(const struct rp_rights *r, struct rp_span queue)
{
	if (!rp_queue_name_is_valid(queue))
		return "queue: the name must have 1 to 255 bytes, without a slash or a zero byte";
	for (uint32_t i = 0; i < r->backend_count; i++) {
		if (!rp_glob_match(r->backends[i].match, queue.data, queue.length))
			continue;
		if (!r->backends[i].external)
			break;
		return "queue: a policy keeps this queue in the Redis backend; use the etcd API";
	}
	return NULL;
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
	if (key.length == 0) {
		end.length = (size_t)length;
		memcpy(last, first, end.length);
		last[length - 1]++;
	}
	return rp_rights_check(r, true, (struct rp_span){first, (size_t)length}, end);
}

static const char *check_envelope(
	const struct rp_rights *r, struct rp_span key, struct rp_span value)
{
	struct rp_envelope envelope;
	const char *why;

	if (value.length > ENVELOPE_BYTES_MAX)
		return "message: a JSON object above 16 KiB must not contain \"ttl_ms\", because "
		       "workers could take the message for a job";
	if (rp_envelope_parse(&envelope, value, &why) != RP_ENVELOPE_OK)
		return NULL;
	/* A shard does not know the default reply queue that the queue's record may name. */
	why = envelope.reply_to.length > 0
		      ? rp_rights_check_publish(r, envelope.reply_to, key)
		      : "message: the value is a job envelope without reply_to; submit it as a job";
	rp_envelope_clear(&envelope);
	return why;
}

const char *rp_rights_check_value(
	const struct rp_rights *r, struct rp_span key, struct rp_span value)
{
	char origin[RP_NAME_BYTES_MAX + 1];
	size_t head;

	if (value.length == 0 || (value.data[0] != '{' && value.data[0] > ' ') ||
		rp_rights_is_unrestricted(r))
		return NULL;
	/* A replay removes one head, which uncovers the next one for a later replay. */
	for (unsigned count = 0; (head = rp_letter_head_read(value, origin)) > 0; count++) {
		const char *why = rp_rights_check_publish(
			r, (struct rp_span){(const uint8_t *)origin, strlen(origin)}, key);

		if (count == LETTER_HEADS_MAX)
			return "message: the value has too many nested dead-letter headers";
		if (why)
			return why;
		value = (struct rp_span){value.data + head, value.length - head};
	}
	return rp_envelope_is_possible(value) ? check_envelope(r, key, value) : NULL;
}

const char *rp_rights_check_consume(
	const struct rp_rights *r, struct rp_span queue, const uint8_t uuid[RP_UUID_BYTES])
{
	uint8_t text[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_consumer(queue, uuid, text, sizeof(text));
	struct rp_span key = {text, (size_t)length}, none = {0};
	struct rp_route_key parsed;
	const char *why;

	if (length < 0)
		return rp_key_reason_text(RP_KEY_REASON_NAME_LONG);
	rp_route_key_parse(&parsed, key.data, key.length);
	if (parsed.kind != RP_KEY_CONSUMER)
		return rp_key_reason_text(
			parsed.reason ? parsed.reason : RP_KEY_REASON_CLICKHOUSE_CONSUMER);
	why = rp_rights_check(r, false, key, none);
	return why ? why : rp_rights_check(r, true, key, none);
}

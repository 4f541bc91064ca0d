/* SPDX-License-Identifier: Apache-2.0 */

/* The fake backend of the services; see fake_node.h. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fake_node.h"

static bool name_is(const char *name, struct rp_span s)
{
	return strlen(name) == s.length && memcmp(name, s.data, s.length) == 0;
}

static void name_copy(char *to, struct rp_span s)
{
	if (s.length > 0)
		memcpy(to, s.data, s.length);
	to[s.length] = 0;
}

/* ---- writes ---- */

static void lease_query(
	void *ctx, uint64_t node, int64_t lease, bool renew, rp_api_lease_fn done, void *done_ctx)
{
	struct fake_node *n = ctx;

	n->asked++;
	n->asked_renew += renew;
	n->asked_node = node;
	n->asked_lease = lease;
	if (!n->hold_question) {
		done(done_ctx, &n->told);
		return;
	}
	n->question_done = done;
	n->question_ctx = done_ctx;
}

void fake_node_tell(struct fake_node *n)
{
	n->question_done(n->question_ctx, &n->told);
}

static void propose(void *ctx, const struct rp_kv_txn *txn, rp_api_done_fn done, void *done_ctx)
{
	struct fake_node *n = ctx;
	struct rp_kv_writer w = {.wall_us = ++n->wall_us, .now_ns = n->now_ns};
	struct rp_kv_result r;

	if (n->hold_writes) {
		n->held_txn = txn;
		n->held_done = done;
		n->held_ctx = done_ctx;
		return;
	}
	rp_kv_apply(n->kv, txn, &w, &r);
	done(done_ctx, 0, NULL, &r);
	rp_kv_result_clear(&r);
}

void fake_node_write_held(struct fake_node *n)
{
	n->hold_writes = false;
	propose(n, n->held_txn, n->held_done, n->held_ctx);
}

static void record_write(void *ctx, const struct rp_route_key *key, struct rp_span value,
	int64_t lease, bool prev_kv, const struct rp_api_caller *caller, rp_api_done_fn done,
	void *done_ctx)
{
	struct fake_node *n = ctx;
	uint8_t canonical[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_canonical(key, canonical, sizeof(canonical));
	struct rp_span stored = {.data = canonical, .length = (size_t)length};
	struct rp_kv_op op = {.type = RP_KV_OP_PUT,
		.put = {.key = stored, .value = value, .lease = lease, .prev_kv = prev_kv}};
	struct rp_kv_txn t = {.success = &op, .success_count = 1};

	n->records++;
	if (!value.data)
		op = (struct rp_kv_op){
			.type = RP_KV_OP_DELETE, .del = {.key = stored, .prev_kv = prev_kv}};
	propose(n, &t, done, done_ctx);
}

/* Refuses remote callers access to the keys that begin with `denied`. */
static int check(void *ctx, enum rp_api_access access, struct rp_span key, struct rp_span end,
	const struct rp_api_caller *caller, const char **message)
{
	struct fake_node *n = ctx;

	n->last_caller = *caller;
	if (!n->denied || caller->loopback || key.length < strlen(n->denied) ||
		memcmp(key.data, n->denied, strlen(n->denied)) != 0)
		return 0;
	*message = "policy: local_only_prefix";
	return 7;
}

/* ---- queues ---- */

static struct fake_message *message_find(struct fake_node *n, struct rp_span name, uint64_t idx)
{
	struct rp_list *l;

	rp_list_foreach (l, &n->messages) {
		struct fake_message *m = rp_list_entry(l, struct fake_message, link);

		if (m->idx == idx && name_is(m->name, name))
			return m;
	}
	return NULL;
}

static struct fake_consumer *consumer_find(
	struct fake_node *n, const char *name, const uint8_t *uuid)
{
	struct rp_list *l;

	rp_list_foreach (l, &n->consumers) {
		struct fake_consumer *c = rp_list_entry(l, struct fake_consumer, link);

		if (strcmp(c->name, name) == 0 && (!uuid || memcmp(c->uuid, uuid, 16) == 0))
			return c;
	}
	return NULL;
}

static struct fake_consumer *consumer_choose(struct fake_node *n, const char *name)
{
	struct fake_consumer *best = NULL;
	struct rp_list *l;

	rp_list_foreach (l, &n->consumers) {
		struct fake_consumer *c = rp_list_entry(l, struct fake_consumer, link);

		if (strcmp(c->name, name) == 0 && (!best || c->held < best->held))
			best = c;
	}
	return best;
}

static void message_send(struct fake_node *n, struct fake_message *m, struct fake_consumer *c)
{
	m->sent = true;
	rp_service_callbacks.deliver(n->backend.service, c->handle,
		&(struct rp_queue_delivery){.first_event = (uint64_t)m->mod_revision,
			.first_id = m->idx,
			.count = 1,
			.deliveries = m->attempt,
			.batch = {m->bytes, rp_message_bytes(m->bytes)}});
}

void fake_node_dispatch(struct fake_node *n)
{
	struct rp_list *l;

	rp_list_foreach (l, &n->messages) {
		struct fake_message *m = rp_list_entry(l, struct fake_message, link);
		struct fake_consumer *c;

		if (!m->bound) {
			c = consumer_choose(n, m->name);
			if (!c)
				continue;
			m->bound = true;
			m->attempt++;
			m->mod_revision = n->clock_us += 2;
			memcpy(m->uuid, c->uuid, sizeof(m->uuid));
			c->held++;
		}
		c = consumer_find(n, m->name, m->uuid);
		if (!m->sent && c)
			message_send(n, m, c);
		rp_service_flush(n->backend.service);
	}
	rp_service_flush(n->backend.service);
}

static void message_remove(struct fake_node *n, struct fake_message *m)
{
	struct fake_consumer *c = m->bound ? consumer_find(n, m->name, m->uuid) : NULL;

	if (c)
		c->held--;
	rp_list_unlink(&m->link);
	free(m->bytes);
	free(m);
}

static enum rp_qstatus queue_put(
	struct fake_node *n, struct rp_span name, const struct rp_queue_publish *body)
{
	const uint8_t *at = (const uint8_t *)(body + 1);
	uint32_t depth = body->count;
	struct rp_list *l;

	rp_list_foreach (l, &n->messages)
		depth += name_is(rp_list_entry(l, struct fake_message, link)->name, name);
	if (depth > FAKE_DEPTH_MAX)
		return RP_Q_QUEUE_DEPTH;
	for (uint32_t i = 0; i < body->count; i++, at += rp_message_bytes(at)) {
		struct fake_message *m = calloc(1, sizeof(*m));

		m->idx = ++n->idx_last;
		name_copy(m->name, name);
		m->bytes = memcpy(malloc(rp_message_bytes(at)), at, rp_message_bytes(at));
		rp_list_push_back(&n->messages, &m->link);
	}
	return RP_Q_OK;
}

/* Checks that a command may act on a message, and appends the message to the result's data. */
static enum rp_qstatus queue_find(
	const struct fake_message *m, const uint8_t *uuid, uint8_t flags, struct rp_span *data)
{
	struct rp_queue_found found;
	uint8_t *bytes;

	if (!m)
		return RP_Q_NOT_FOUND;
	if (!(flags & RP_QUEUE_ANY_CONSUMER) &&
		(!m->bound || memcmp(m->uuid, uuid, sizeof(m->uuid)) != 0))
		return RP_Q_NOT_HOLDER;
	found = (struct rp_queue_found){m->idx, (uint64_t)m->mod_revision, m->attempt,
		(uint32_t)rp_message_bytes(m->bytes)};
	bytes = realloc((void *)data->data, data->length + sizeof(found) + found.bytes);
	memcpy(mempcpy(bytes + data->length, &found, sizeof(found)), m->bytes, found.bytes);
	*data = (struct rp_span){bytes, data->length + sizeof(found) + found.bytes};
	return RP_Q_OK;
}

static void queue_ack(struct fake_node *n, const struct rp_queue_request *r,
	const struct rp_queue_ack *ack, struct rp_queue_result *a)
{
	const struct rp_queue_range *range = (const void *)(ack + 1);
	const struct rp_queue_found *found;
	struct rp_message message;
	struct rp_span data;

	for (; (const uint8_t *)range < (const uint8_t *)ack + r->body_bytes; range++) {
		for (uint32_t i = 0; i < range->count; i++) {
			enum rp_qstatus status =
				queue_find(message_find(n, r->name, range->first_id + i),
					ack->consumer, ack->flags, &a->data);

			a->count += status == RP_Q_NOT_FOUND;
			if (status == RP_Q_NOT_HOLDER)
				a->status = status;
		}
	}
	for (data = a->data; a->status == RP_Q_OK && (found = rp_result_next(&data, &message));)
		if (message_find(n, r->name, found->id))
			message_remove(n, message_find(n, r->name, found->id));
}

/* Performs a get, a reject, a retry or an extension. */
static void queue_take(struct fake_node *n, const struct rp_queue_request *r,
	const struct rp_queue_message_ref *ref, struct rp_queue_result *a)
{
	struct fake_message *m = message_find(n, r->name, ref->id);

	a->status = queue_find(m, ref->consumer, ref->flags, &a->data);
	if (a->status == RP_Q_OK && (r->type == RP_QUEUE_REJECT || r->type == RP_QUEUE_RETRY ||
					    r->type == RP_QUEUE_UNDELIVER)) {
		struct fake_consumer *c = consumer_find(n, m->name, m->uuid);

		if (c)
			c->held--;
		m->bound = m->sent = false;
	}
}

static uint32_t queue_cancel(
	struct fake_node *n, struct rp_span name, const struct rp_queue_cancel *ref)
{
	struct rp_list *l, *t;
	uint32_t count = 0;

	rp_list_foreach_safe (l, t, &n->messages) {
		struct fake_message *m = rp_list_entry(l, struct fake_message, link);
		struct rp_span key = rp_message_read(m->bytes).key;
		struct fake_consumer *c;

		if (!name_is(m->name, name) || key.length != ref->job.key_bytes ||
			memcmp(key.data, ref + 1, key.length) != 0)
			continue;
		c = m->sent ? consumer_find(n, m->name, m->uuid) : NULL;
		if (c)
			rp_service_callbacks.notify(n->backend.service, c->handle,
				&(struct rp_queue_notice){RP_NOTICE_REVOCATION,
					(uint64_t)(n->clock_us += 2), m->idx, key});
		message_remove(n, m);
		count++;
	}
	return count;
}

static struct fake_node *node_of(struct rp_channel *channel)
{
	return RP_CONTAINER_OF(channel, struct fake_node, channel);
}

static bool has_space(struct rp_channel *channel, const struct rp_queue_request *request)
{
	return !node_of(channel)->no_tokens;
}

/* Returns true for the commands about tasks, which the fake node does not implement. */
static bool concerns_task(enum rp_queue_command type)
{
	return type == RP_QUEUE_TASK_SUBMIT || type == RP_QUEUE_TASK_GET ||
	       type == RP_QUEUE_TASK_CANCEL || type == RP_QUEUE_TASK_RETRY ||
	       type == RP_QUEUE_TASK_FORGET;
}

static int submit(struct rp_channel *channel, const struct rp_queue_request *r, struct rp_span head,
	struct rp_span rest)
{
	struct fake_node *n = node_of(channel);
	struct rp_queue_result a = {.status = n->refuse, .node = n->refuse_message ? 0 : 1};
	void *body;

	n->ops++;
	n->last_op = *r;
	memcpy(n->last_body, head.data, RP_MIN(head.length, sizeof(n->last_body)));
	if (n->hold) {
		n->held[n->held_count++ % FAKE_LOG] = r->token;
		return 0;
	}
	body = malloc(r->body_bytes);
	rp_span_write(rp_span_write(body, head), rest);
	if (n->refuse_message)
		a.data = (struct rp_span){
			(const uint8_t *)strdup(n->refuse_message), strlen(n->refuse_message)};
	else if (a.status == RP_Q_OK && r->type == RP_QUEUE_PUBLISH)
		a.status = queue_put(n, r->name, body);
	else if (a.status == RP_Q_OK && r->type == RP_QUEUE_CANCEL)
		a.count = queue_cancel(n, r->name, body);
	else if (a.status == RP_Q_OK && r->type == RP_QUEUE_ACK)
		queue_ack(n, r, body, &a);
	else if (a.status == RP_Q_OK && concerns_task(r->type))
		a.status = RP_Q_NOT_FOUND;
	else if (a.status == RP_Q_OK)
		queue_take(n, r, body, &a);
	rp_service_callbacks.result(n->backend.service, r->token, &a);
	free((void *)a.data.data);
	free(body);
	fake_node_dispatch(n);
	return 0;
}

static void follow_up(struct rp_channel *channel, const struct rp_queue_request *r,
	struct rp_span head, struct rp_span rest)
{
	submit(channel, r, head, rest);
}

/* Opens a consumer. The name "closed" is reserved. */
static int subscribe(struct rp_channel *channel, const struct rp_queue_subscription *open)
{
	struct fake_node *n = node_of(channel);
	struct fake_consumer *c;
	struct rp_list *l;

	c = calloc(1, sizeof(*c));
	c->handle = open->handle;
	name_copy(c->name, open->name);
	memcpy(c->uuid, open->uuid, sizeof(c->uuid));
	rp_list_push_back(&n->consumers, &c->link);
	rp_list_foreach (l, &n->messages) {
		struct fake_message *m = rp_list_entry(l, struct fake_message, link);

		if (!m->bound || strcmp(m->name, c->name) != 0 || memcmp(m->uuid, c->uuid, 16) != 0)
			continue;
		if (open->start_revision == 0) {
			m->bound = m->sent = false; /* A new generation: requeue the message. */
		} else if (m->mod_revision >= (int64_t)open->start_revision) {
			m->sent = false;
			c->held++;
		}
	}
	return 0;
}

static void unsubscribe(struct rp_channel *channel, uint32_t hash, uint64_t handle,
	enum rp_queue_close why, uint64_t begun_task_event)
{
	struct fake_node *n = node_of(channel);
	struct rp_list *l, *t;

	n->closes++;
	n->last_close = why;
	rp_list_foreach_safe (l, t, &n->consumers) {
		struct fake_consumer *c = rp_list_entry(l, struct fake_consumer, link);

		if (c->handle == handle) {
			rp_list_unlink(&c->link);
			free(c);
		}
	}
}

static void written(struct rp_channel *channel, uint32_t hash, uint64_t handle, uint64_t event)
{
	node_of(channel)->last_written = (int64_t)event;
}

/* Ignores the report, which only a closing consumer sends to the fake node. */
static void recalled(
	struct rp_channel *channel, uint32_t hash, uint64_t handle, uint64_t first_dropped)
{
}

static uint32_t message_bytes(void *ctx)
{
	return FAKE_MESSAGE_BYTES_MAX;
}

static bool is_job(void *ctx, struct rp_span queue, bool has_reply_queue)
{
	return false;
}

static struct rp_span reply_to(void *ctx, struct rp_span queue)
{
	const struct fake_node *n = ctx;

	return rp_span_of(n->reply_to ?: "");
}

/* ---- members ---- */

static uint32_t members(void *ctx, const struct rp_api_member **out)
{
	struct fake_node *n = ctx;

	*out = n->members;
	return n->member_count;
}

static int member_add(void *ctx, const char *const *urls, uint32_t count, bool is_learner,
	const struct rp_api_caller *caller, struct rp_api_member *member, const char **message)
{
	struct fake_node *n = ctx;
	uint32_t i = n->member_count;

	if (i == RP_ARRAY_SIZE(n->members)) {
		*message = "etcdserver: too many members";
		return 8;
	}
	snprintf(n->member_url[i], sizeof(n->member_url[i]), "%s", urls[0]);
	n->member_urls[i][0] = n->member_url[i];
	n->members[i] = (struct rp_api_member){.id = 100 - i,
		.name = "",
		.peer_urls = n->member_urls[i],
		.peer_url_count = 1,
		.is_learner = is_learner};
	n->member_count++;
	*member = n->members[i];
	return 0;
}

static int member_remove(
	void *ctx, uint64_t id, const struct rp_api_caller *caller, const char **message)
{
	struct fake_node *n = ctx;

	for (uint32_t i = 0; i < n->member_count; i++)
		if (n->members[i].id == id) {
			n->members[i] = n->members[--n->member_count];
			return 0;
		}
	*message = "etcdserver: member not found";
	return 5;
}

static int member_update(void *ctx, uint64_t id, const char *const *urls, uint32_t count,
	const struct rp_api_caller *caller, const char **message)
{
	struct fake_node *n = ctx;

	for (uint32_t i = 0; i < n->member_count; i++)
		if (n->members[i].id == id)
			snprintf(n->member_url[i], sizeof(n->member_url[i]), "%s", urls[0]);
	return 0;
}

static void status(void *ctx, struct rp_api_status *out)
{
	struct fake_node *n = ctx;

	out->leader = n->leader;
}

/* ---- peers ---- */

/* Accepts a caller whose frame is "secret". */
static void prove(void *ctx, uint64_t token, uint64_t connection, const struct rp_peer_prove *p)
{
	struct fake_node *n = ctx;
	struct rp_peer_prove_reply reply = {.node = 1};

	reply.proved = p->frame.length == 6 && memcmp(p->frame.data, "secret", 6) == 0;
	reply.frame = p->frame;
	rp_peer_reply_prove(rp_api_peer(n->api), token, p->node, &reply);
}

/* Returns the request as the response, and fails an empty request. */
static void peer_echo(void *ctx, uint64_t token, uint64_t node, struct rp_span message)
{
	struct fake_node *n = ctx;

	if (message.length == 0)
		rp_peer_fail(rp_api_peer(n->api), token, 3, "peer: empty");
	else
		rp_peer_reply(rp_api_peer(n->api), token, message);
}

static uint64_t now_ns(void *ctx)
{
	struct fake_node *n = ctx;

	return n->now_ns;
}

void fake_node_clock(struct fake_node *n, uint64_t ns)
{
	struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_REVOKE};
	struct rp_kv_txn t = {.system = &op, .system_count = 1};
	struct rp_kv_writer w = {.now_ns = ns};
	struct rp_kv_result r;

	n->now_ns = ns;
	rp_kv_set_now(n->kv, ns);
	while (!n->hold_expiry && rp_kv_lease_expired(n->kv, ns, &op.lease)) {
		w.wall_us = ++n->wall_us;
		rp_kv_apply(n->kv, &t, &w, &r);
		rp_kv_result_clear(&r);
	}
}

void fake_node_init(struct fake_node *n, int64_t initial_revision)
{
	struct rp_kv_config config = {.initial_revision = initial_revision, .node = 1};

	memset(n, 0, sizeof(*n));
	n->kv = rp_kv_create(&config);
	rp_list_init(&n->messages);
	rp_list_init(&n->consumers);
	n->clock_us = 1000000;
	n->leader = 200;
	n->self_url[0] = "http://127.0.0.1:2379";
	n->members[0] = (struct rp_api_member){.id = 200,
		.name = "fake",
		.peer_urls = n->self_url,
		.peer_url_count = 1,
		.client_urls = n->self_url,
		.client_url_count = 1};
	n->member_count = 1;
	n->peer = (struct rp_peer_backend){.ctx = n,
		.prove = prove,
		.apply = peer_echo,
		.sync = peer_echo,
		.deliver_one = peer_echo};
	n->channel = (struct rp_channel){.submit = submit,
		.follow_up = follow_up,
		.has_space = has_space,
		.subscribe = subscribe,
		.unsubscribe = unsubscribe,
		.written = written,
		.recalled = recalled};
	n->backend = (struct rp_api_backend){
		.ctx = n,
		.propose = propose,
		.lease_query = lease_query,
		.check = check,
		.service = rp_service_create(
			&(struct rp_service_config){.channel = &n->channel, .now_ns = &n->now_ns}),
		.message_bytes = message_bytes,
		.is_job = is_job,
		.reply_to = reply_to,
		.record_write = record_write,
		.members = members,
		.member_add = member_add,
		.member_remove = member_remove,
		.member_update = member_update,
		.status = status,
		.now_ns = now_ns,
		.peer = &n->peer,
	};
}

void fake_node_free(struct fake_node *n)
{
	struct rp_list *l;

	while (!rp_list_empty(&n->messages))
		message_remove(n, rp_list_entry(n->messages.next, struct fake_message, link));
	while ((l = rp_list_pop_front(&n->consumers)))
		free(rp_list_entry(l, struct fake_consumer, link));
	rp_service_destroy(n->backend.service);
	rp_kv_destroy(n->kv);
}

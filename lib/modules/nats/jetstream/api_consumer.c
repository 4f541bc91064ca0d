/* SPDX-License-Identifier: Apache-2.0 */

/* The JetStream API requests for one consumer. See api_consumer_priv.h. */

#include <stdio.h>

#include <modules/nats/core/access_priv.h>
#include <modules/nats/definitions/catalog_priv.h>
#include <modules/nats/definitions/presence_priv.h>
#include <modules/nats/definitions/stream_priv.h>
#include <modules/nats/jetstream/api_call_priv.h>
#include <modules/nats/jetstream/api_consumer_priv.h>
#include <modules/nats/jetstream/api_describe_priv.h>
#include <modules/nats/jetstream/api_stream_priv.h>

/*
 * Checks a new or changed consumer against the others: the limits on their number, and the rule of
 * work queues that no two consumers can get the same message. `old` is NULL for a new consumer.
 */
static bool check_siblings(struct nats_call *call, const struct nats_definition *stream,
	const struct nats_definition *old, const json_t *config)
{
	const struct rp_nats *nats = call->nats;
	struct nats_conflicts conflicts = {nats->definitions.catalog, .work = NATS_CONFLICTS_WORK};
	uint64_t max = nats_positive(stream->config, "max_consumers");
	char key[NATS_KEY_BYTES];
	char *filter, *path;
	uint32_t count;
	bool is_unique;

	nats_catalog_consumers(nats, stream->stream, &count);
	if (!old && max && count >= max)
		return nats_fail(&call->error, 400, ERR_CODE_CONSUMER_LIMIT,
			"maximum consumers limit reached");
	snprintf(key, sizeof(key), "%s.%s", call->stream, call->consumer);
	path = nats_path_of(nats_span(key));
	filter = nats_consumer_filter(config);
	conflicts.old = rp_catalog_find(nats->definitions.catalog, nats_span(path));
	is_unique = nats_check_filters(&conflicts, nats_span(path), filter, &call->error);
	call->nats->budget -= NATS_CONFLICTS_WORK - conflicts.work;
	free(filter);
	free(path);
	if (!is_unique)
		return false;
	if (old)
		return true;
	return api_check_room(call, ERR_CODE_CONSUMER_LIMIT);
}

/* Checks the deliver subject of a push consumer against the permissions and the streams. */
static bool check_deliver_subject(struct nats_call *call, const struct nats_definition *stream,
	const struct nats_definition *old, struct rp_span subject)
{
	const struct nats_pattern *route = nats_catalog_route(call->nats, subject);
	bool is_unchanged = old && rp_span_equal(old->presence.deliver_subject, subject);
	const char *why = NULL;

	/* A push consumer sends its messages, or refusals, to whoever subscribes to the subject. */
	if (!is_unchanged)
		why = nats_check_publish(call->conn, subject);
	if (why) {
		call->nats->counters.denials++;
		return nats_fail(&call->error, ERROR_DENIED, "deliver_subject %.*s: %s",
			SPAN_ARGS(subject), why);
	}
	/* No stream may capture the deliver subject. */
	if (!route)
		return true;
	if (rp_span_equal(route->owner->stream, stream->stream))
		return nats_fail(
			&call->error, 400, 10081, "consumer deliver subject forms a cycle");
	return nats_fail(&call->error, ERROR_CONSUMER,
		"ringpost: a consumer cannot deliver into the stream %s; choose another deliver_subject",
		route->owner->key);
}

/* Checks that an update does not change how a consumer reaches its clients. */
static bool check_consumer_update(
	struct nats_call *call, const struct nats_definition *old, const json_t *config)
{
	static const char *const fixed[] = {"idle_heartbeat", "flow_control"};
	struct rp_span subject = nats_span(nats_string(config, "deliver_subject"));
	bool is_push = subject.length > 0;

	for (size_t i = 0; i < RP_ARRAY_SIZE(fixed); i++) {
		json_t *before = json_object_get(old->config, fixed[i]);
		json_t *after = json_object_get(config, fixed[i]);

		/* json_equal() is false for two absent values. */
		if ((before || after) && !json_equal(before, after))
			return nats_fail(
				&call->error, ERROR_CONSUMER, "%s can not be updated", fixed[i]);
	}
	if (nats_is_push(old) != is_push)
		return nats_fail(&call->error, ERROR_CONSUMER, "can not update %s based",
			is_push ? "pull consumer to push" : "push consumer to pull");
	/* The deliver subject may change only while the old subject has no subscriber. */
	if (!rp_span_equal(old->presence.deliver_subject, subject) &&
		nats_is_present(call->nats, old))
		return nats_fail(&call->error, 400, 10013, "consumer name already in use");
	return true;
}

/* Checks a consumer that is new, or whose configuration differs from that of `old`. */
static bool check_consumer_change(struct nats_call *call, const struct nats_definition *stream,
	const struct nats_definition *old, const json_t *config)
{
	struct rp_span subject = nats_span(nats_string(config, "deliver_subject"));

	if (nats_positive(config, "num_replicas") > nats_positive(stream->config, "num_replicas"))
		return nats_fail(&call->error, ERROR_CONSUMER_REPLICAS);
	if (old && nats_string_is(call->request, "action", "create"))
		return nats_fail(&call->error, 400, 10148, "consumer already exists");
	if (!old && nats_string_is(call->request, "action", "update"))
		return nats_fail(&call->error, 400, 10149, "consumer does not exist");
	if (subject.length > 0 && !check_deliver_subject(call, stream, old, subject))
		return false;
	if (old && !check_consumer_update(call, old, config))
		return false;
	return check_siblings(call, stream, old, config);
}

/* Removes the differences that must not make the repeated creation of a consumer a conflict. */
static void align_with_old(
	const struct nats_call *call, const struct nats_definition *old, json_t *config)
{
	const json_t *requested = json_object_get(call->request, "config");

	/* The consumer is older than the node's default for ack_wait. */
	if (!nats_positive(old->config, "ack_wait") && !nats_positive(requested, "ack_wait"))
		json_object_del(config, "ack_wait");
	/* A request for one replica also matches a consumer that has named no number. */
	if (!nats_positive(old->config, "num_replicas") &&
		nats_positive(config, "num_replicas") == 1)
		nats_set_number(config, "num_replicas", 0);
}

/* Plans the write of a consumer with a converted configuration, and the response. */
static bool consumer_store(
	struct nats_call *call, const struct nats_definition *stream, json_t *config)
{
	const struct nats_definition *old;
	char key[NATS_KEY_BYTES];
	json_t *record;
	bool is_same;

	if (call->consumer[0] && !nats_string_is(config, "name", call->consumer))
		return nats_fail(&call->error, 400, 10017,
			"consumer name in subject does not match durable name in request");
	snprintf(call->consumer, sizeof(call->consumer), "%s", nats_string(config, "name"));
	/* For a new consumer, this sets an error that nobody reads. */
	old = api_find_consumer(call, key);
	if (old && nats_string_is(call->request, "action", "create"))
		align_with_old(call, old, config);
	/* Repeating a creation with the same configuration succeeds, and writes nothing. */
	is_same = old && json_equal(old->config, config);
	if (!is_same && !check_consumer_change(call, stream, old, config))
		return false;
	record = api_define(call, key, old, config);
	call->response = api_describe_consumer(call, record, old);
	json_decref(record);
	return true;
}

/*
 * Settles the name in a consumer's `requested` configuration. A consumer without a name gets the
 * one in the subject, or a random one.
 */
static void name_consumer(struct nats_call *call, json_t *requested)
{
	const char *durable_name = nats_string(requested, "durable_name");
	json_t *name;

	/* nats.go may send both names, and expects the name in the subject to win. */
	if (durable_name[0] && strcmp(durable_name, call->consumer) == 0)
		json_object_del(requested, "name");
	if (durable_name[0] || nats_has_string(requested, "name"))
		return;
	if (call->consumer[0])
		name = json_string(call->consumer);
	else
		name = json_sprintf("%016" PRIx64, rp_rand_u64(&call->nats->rand));
	json_object_set_new(requested, "name", name);
}

/* Returns true for the codes with which nats-server enforces its rules for work queues. */
static bool is_workqueue_rule(int err_code)
{
	return err_code == ERR_CODE_PULL_NEEDS_ACK ||
	       (err_code >= ERR_CODE_WORKQUEUE_NEEDS_ACK &&
		       err_code <= ERR_CODE_WORKQUEUE_DELIVER_ALL);
}

/* Tells a client that did not ask for a work queue why the stream has a work queue's rules. */
static void explain_conversion(struct nats_call *call)
{
	const struct nats_error plain = call->error;

	if (is_workqueue_rule(plain.err_code) && api_is_listed_as_workqueue(call))
		nats_fail(&call->error, plain.code, plain.err_code,
			"%s; ringpost: nats.as_workqueue makes this stream a work queue, which gives a "
			"message to one consumer and cannot replay; let all workers share one consumer "
			"with explicit acks",
			plain.text);
}

bool api_consumer_create(struct nats_call *call)
{
	json_t *requested = json_object_get(call->request, "config");
	const struct nats_definition *stream = api_find_stream(call);
	bool stored = false;
	json_t *config;

	if (!nats_string_is(call->request, "stream_name", call->stream))
		return nats_fail(
			&call->error, 400, 10056, "stream name in subject does not match request");
	if (!json_is_object(requested))
		return nats_fail(&call->error, 400, 10078, "consumer config required");
	if (!stream)
		return false;
	name_consumer(call, requested);
	config = nats_consumer_config(requested, call->nats->settings.ack_wait_ms, &call->error);
	if (config)
		stored = consumer_store(call, stream, config);
	json_decref(config);
	if (!stored)
		explain_conversion(call);
	return stored;
}

bool api_consumer_info(struct nats_call *call)
{
	const struct nats_definition *d;
	char key[NATS_KEY_BYTES];

	if (!api_find_stream(call))
		return false;
	d = api_find_consumer(call, key);
	if (!d)
		return false;
	call->response = api_describe_consumer(call, d->record, d);
	return true;
}

bool api_consumer_delete(struct nats_call *call)
{
	char key[NATS_KEY_BYTES];

	if (!api_find_stream(call))
		return false;
	if (!api_find_consumer(call, key))
		return false;
	api_change_add(call, key, /* record= */ NULL);
	call->response = json_pack("{s:b}", "success", true);
	return true;
}

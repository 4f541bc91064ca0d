/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A JetStream API request in progress: its permissions, its stream, and the changes that it will
 * write. See api_call_priv.h.
 */

#include <stdio.h>

#include <model/key.h>
#include <modules/nats/definitions/catalog_priv.h>
#include <modules/nats/definitions/stream_priv.h>
#include <modules/nats/jetstream/api_call_priv.h>

#define ERROR_NO_CONSUMER 404, 10014, "consumer not found"

/* Returns NULL if the client may read or write the record of a queue, or the reason. */
static const char *check_record(struct rp_nats_conn *conn, struct rp_span queue, bool writes)
{
	uint8_t text[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_span key = {text, (size_t)rp_route_key_dispatcher(queue, text, sizeof(text))};

	return rp_rights_check(conn->client.rights, writes, key, (struct rp_span){0});
}

const char *api_check_access(struct rp_nats_conn *conn, struct rp_span queue, enum access access)
{
	const char *why;

	if (access == ACCESS_NONE)
		return NULL;
	if (access == ACCESS_SEE) {
		if (check_record(conn, queue, /* writes= */ false) == NULL)
			return NULL;
		if (rp_rights_check_publish(conn->client.rights, queue, (struct rp_span){0}) ==
			NULL)
			return NULL;
		return nats_check_consume(conn, queue);
	}
	why = rp_rights_check_queue(conn->client.rights, queue);
	if (why)
		return why;
	if (access == ACCESS_CONSUME)
		return rp_rights_check_consume(conn->client.rights, queue, conn->client.uuid);
	why = check_record(conn, queue, /* writes= */ true);
	if (why || access == ACCESS_DEFINE)
		return why;
	return nats_check_consume(conn, queue);
}

const struct rp_definition *api_stored_stream(const struct nats_call *call)
{
	return rp_catalog_find(call->nats->definitions.catalog, nats_span(call->stream));
}

struct nats_definition *api_find_stream(struct nats_call *call)
{
	nats_definition_free(call->nats, call->found);
	call->found = nats_catalog_stream(call->nats, nats_span(call->stream));
	if (!call->found)
		nats_fail(&call->error, ERROR_NO_STREAM);
	return call->found;
}

struct nats_definition *api_find_consumer(struct nats_call *call, char key[NATS_KEY_BYTES])
{
	struct nats_definition *d;

	snprintf(key, NATS_KEY_BYTES, "%s.%s", call->stream, call->consumer);
	d = nats_catalog_find(call->nats, nats_span(key));
	if (!d)
		nats_fail(&call->error, ERROR_NO_CONSUMER);
	return d;
}

void api_change_add(struct nats_call *call, const char *key, const json_t *record)
{
	struct rp_nats_write *w = &call->write;

	/* A write has at most two changes. */
	w->changes = reallocarray(w->changes, w->count + 1, sizeof(w->changes[0]));
	RP_ASSERT(w->changes != NULL);
	w->changes[w->count] = (struct rp_nats_change){
		.path = nats_path_of(nats_span(key)),
		.value = record ? json_dumps(record, JSON_COMPACT) : NULL,
	};
	w->count++;
}

void api_changes_free(struct nats_call *call)
{
	for (uint32_t i = 0; i < call->write.count; i++) {
		free(call->write.changes[i].path);
		free(call->write.changes[i].value);
	}
	free(call->write.changes);
	call->write = (struct rp_nats_write){0};
}

void api_delete_consumers(struct nats_call *call)
{
	char all[NATS_KEY_BYTES];

	snprintf(all, sizeof(all), "%s.", call->stream);
	api_change_add(call, all, /* record= */ NULL);
}

json_t *api_define(
	struct nats_call *call, const char *key, const struct nats_definition *old, json_t *config)
{
	json_t *created = old ? json_string(nats_string(old->record, "created"))
			      : nats_time_json(call->nats, 0);
	json_t *record = json_pack("{s:o,s:O}", "created", created, "config", config);

	if (!old || !json_equal(old->config, config))
		api_change_add(call, key, record);
	return record;
}

bool api_check_room(struct nats_call *call, int err_code)
{
	const struct rp_nats *nats = call->nats;

	if (nats->definitions.count < nats->settings.definitions_max)
		return true;
	if (rp_catalog_is_within_part(nats->definitions.catalog, RP_CATALOG_STREAMS,
		    nats_span(call->stream), /* added= */ 1, nats->settings.definitions_max))
		return true;
	return nats_fail(&call->error, 400, err_code,
		"ringpost: the maximum of %u streams and consumers is reached; delete some or "
		"raise nats.definitions",
		nats->settings.definitions_max);
}

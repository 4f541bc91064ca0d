/* SPDX-License-Identifier: Apache-2.0 */

/* Publishes JetStream's advisory about a message that has used up its deliveries. */

#include <stdio.h>

#include <modules/nats/core/route_priv.h>
#include <modules/nats/definitions/stream_priv.h>
#include <modules/nats/jetstream/api_call_priv.h>

/* The space for an advisory's subject without the stream and the consumer. */
#define ADVISORY_PREFIX_BYTES 64

/* Returns the prefix of a stream's quota, or else the stream's name. */
static struct rp_span tenant_of(const struct rp_nats *nats, struct rp_span stream)
{
	const struct rp_quota *quota = rp_catalog_quota(nats->definitions.catalog, stream);

	return quota ? nats_span(quota->prefix) : stream;
}

void rp_nats_on_exhausted(struct rp_nats *nats, struct rp_span stream, struct rp_span consumer,
	uint64_t id, uint32_t deliveries)
{
	uint8_t name[RP_NAME_BYTES_MAX];
	char subject[NATS_KEY_BYTES + ADVISORY_PREFIX_BYTES];
	json_t *event;
	char *text;

	/* This undoes nats_group_name(). */
	for (size_t i = 0; i < consumer.length; i++)
		name[i] = consumer.data[i] == '/' ? ';' : consumer.data[i];
	consumer.data = name;
	/* A queue or a group of another protocol may have a name that no subject can carry. */
	if (!nats_name_is_valid(stream) || !nats_name_is_valid(consumer))
		return;
	snprintf(subject, sizeof(subject), "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.%.*s.%.*s",
		SPAN_ARGS(stream), SPAN_ARGS(consumer));
	/* The JSON is built only if somebody may have subscribed to the advisory. */
	if (!nats_tree_may_match(&nats->mesh.interests.tree, nats_span(subject)))
		return;
	event = json_pack("{s:s}", "type", "io.nats.jetstream.advisory.v1.max_deliver");
	json_object_set_new(event, "id", json_sprintf("%022" PRIX64, rp_rand_u64(&nats->rand)));
	json_object_set_new(event, "timestamp", nats_time_json(nats, 0));
	json_object_set_new(
		event, "stream", json_stringn((const char *)stream.data, stream.length));
	json_object_set_new(
		event, "consumer", json_stringn((const char *)consumer.data, consumer.length));
	nats_set_number(event, "stream_seq", rp_route_idx_sequence(id));
	nats_set_number(event, "deliveries", deliveries);
	text = json_dumps(event, JSON_COMPACT);
	nats_route_post(nats, tenant_of(nats, stream), nats_span(subject), nats_span(text));
	free(text);
	json_decref(event);
}

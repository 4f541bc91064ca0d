/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Describes streams and consumers for the responses of the JetStream API, and fills in their
 * counts. See api_describe_priv.h.
 */

#include <stdio.h>

#include <modules/nats/definitions/binding_priv.h>
#include <modules/nats/definitions/catalog_priv.h>
#include <modules/nats/definitions/presence_priv.h>
#include <modules/nats/jetstream/api_call_priv.h>
#include <modules/nats/jetstream/api_describe_priv.h>

bool api_is_replicated(const json_t *stream_config)
{
	return nats_positive(stream_config, "num_replicas") > 1;
}

/*
 * Notes that the description `info` needs counts that only the queue's dispatcher has. advance()
 * asks for them, for the messages that match `filter` and the consumer `group`, which may be empty.
 */
static void count_later(struct nats_call *call, const char *queue, const char *filter,
	const char *group, const json_t *stream_config, json_t *info)
{
	bool replicated = api_is_replicated(stream_config);
	json_t *selection = json_sprintf("%s%s", filter, group);

	json_array_append_new(
		call->uncounted, json_pack("[s,o,i,b,O,b]", queue, selection, (int)strlen(filter),
					 replicated, info, replicated));
}

json_t *api_describe_stream(struct nats_call *call, const json_t *record, const char *name)
{
	json_t *info = json_copy((json_t *)record);
	json_t *state = json_object();
	uint32_t consumers = 0;

	if (rp_catalog_find(call->nats->definitions.catalog, nats_span(name)))
		nats_catalog_consumers(call->nats, nats_span(name), &consumers);
	nats_set_number(state, "consumer_count", consumers);
	json_object_set_new(info, "state", state);
	json_object_set_new(info, "ts", nats_time_json(call->nats, 0));
	count_later(call, name, "", "", json_object_get(record, "config"), info);
	return info;
}

json_t *api_describe_consumer(
	struct nats_call *call, const json_t *record, const struct nats_definition *d)
{
	const json_t *config = json_object_get(record, "config");
	json_t *info = json_copy((json_t *)record);
	char *filter = nats_consumer_filter(config);
	char group[RP_NAME_BYTES_MAX + 1];
	uint64_t waiting = 0;

	if (d && nats_is_push(d)) {
		if (nats_is_present(call->nats, d))
			json_object_set_new(info, "push_bound", json_true());
	} else if (d) {
		waiting = nats_pull_count(d);
	}
	json_object_set_new(info, "stream_name", json_string(call->stream));
	json_object_set(info, "name", json_object_get(config, "name"));
	json_object_set_new(info, "ts", nats_time_json(call->nats, 0));
	nats_set_number(info, "num_waiting", waiting);
	nats_group_name(group, nats_span(nats_string(config, "name")));
	count_later(call, call->stream, filter, group, call->found->config, info);
	free(filter);
	return info;
}

/* Returns the sequence number of the newest message that a queue has ever had, or 0. */
static uint64_t last_sequence(const struct rp_queue_counts *stat)
{
	uint64_t next = rp_route_idx_sequence(stat->next_id);

	return next > 0 ? next - 1 : 0;
}

/* Returns the sequence number of the oldest message. An empty queue reports the next one, or 0. */
static uint64_t first_sequence(const struct rp_queue_counts *stat)
{
	uint64_t last = last_sequence(stat);

	if (stat->first_id)
		return rp_route_idx_sequence(stat->first_id);
	return last > 0 ? last + 1 : 0;
}

/* Writes a queue's statistics into the member `state` of a stream's info. */
static void fill_stream_state(
	const struct rp_nats *nats, json_t *state, const struct rp_queue_counts *stat)
{
	json_t *first_time = stat->first_id ? nats_time_json(nats, stat->first_age_ns)
					    : json_string(TIME_UNKNOWN);

	nats_set_number(state, "messages", stat->depth);
	nats_set_number(state, "bytes", stat->bytes);
	nats_set_number(state, "first_seq", first_sequence(stat));
	nats_set_number(state, "last_seq", last_sequence(stat));
	json_object_set_new(state, "first_ts", first_time);
	json_object_set_new(state, "last_ts", json_string(TIME_UNKNOWN));
}

/* Returns a new object for a place in a stream. The queue does not know the consumer sequence. */
static json_t *place_json(uint64_t sequence)
{
	return json_pack("{s:i,s:I}", "consumer_seq", 0, "stream_seq", (json_int_t)sequence);
}

static void fill_consumer_counts(json_t *info, const struct rp_queue_counts *stat)
{
	uint64_t first = first_sequence(stat);
	uint64_t last = last_sequence(stat);

	nats_set_number(info, "num_pending", stat->undelivered);
	nats_set_number(info, "num_ack_pending", stat->delivered);
	nats_set_number(info, "num_redelivered", stat->redelivered);
	json_object_set_new(info, "delivered", place_json(last - RP_MIN(last, stat->undelivered)));
	json_object_set_new(info, "ack_floor", place_json(first > 0 ? first - 1 : 0));
}

void api_fill_counts(const struct rp_nats *nats, json_t *info, const struct rp_queue_counts *stat)
{
	json_t *state = json_object_get(info, "state");

	if (state)
		fill_stream_state(nats, state, stat);
	else
		fill_consumer_counts(info, stat);
}

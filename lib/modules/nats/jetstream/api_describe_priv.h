/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Describes streams and consumers for the responses of the JetStream API, and fills in their
 * counts.
 */

#include <modules/nats/jetstream/api_call_priv.h>

/* The items of an entry in nats_call.uncounted. */
enum uncounted_item {
	UNCOUNTED_QUEUE,
	UNCOUNTED_SELECTION, /* The filter, and then the name of the consumer group. */
	UNCOUNTED_FILTER_BYTES,
	UNCOUNTED_IS_REPLICATED,
	UNCOUNTED_INFO,
	UNCOUNTED_MAY_START, /* True for a replicated stream, until start_queue() has been tried. */
};

bool api_is_replicated(const json_t *stream_config);

/** Returns a new object with a stream's info, whose counts are filled in later. */
json_t *api_describe_stream(struct nats_call *call, const json_t *record, const char *name);

/**
 * Returns a new object with the info of the consumer that `record` defines. The counts are filled
 * in later. `d` is the consumer's present definition, or NULL for a new one. api_find_stream() has
 * succeeded.
 */
json_t *api_describe_consumer(
	struct nats_call *call, const json_t *record, const struct nats_definition *d);

/** Completes the description of a stream, which has the member `state`, or of a consumer. */
void api_fill_counts(const struct rp_nats *nats, json_t *info, const struct rp_queue_counts *stat);

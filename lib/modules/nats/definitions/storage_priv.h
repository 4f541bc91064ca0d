/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Translates between the options `storage` and `num_replicas` of a stream and the storage of its
 * queue, which can be safer than the stream has asked for.
 *
 * For example, clients ask for one replica unless their user names a number. The definition is then
 * {"durability":"disk","stream":{"num_replicas":1}}: the queue has the default copies, and the API
 * reports the 1, because programs compare the stream's info with their request. Likewise, a queue
 * that is on disk stays there under a new memory stream, whose field `stream` keeps that request.
 */

#include <jansson.h>

#include <catalog/definition.h>

/** A client's request to create or to update a stream. */
struct nats_stream_change {
	json_t *config;			 /**< A result of nats_stream_config(). */
	const struct rp_definition *old; /**< The queue's definition, or NULL. */
	struct rp_queue_policy in_force;
	unsigned replicas_max;
	/** The queue is not a stream yet, so an option that is unset leaves its field alone. */
	bool is_new;
	bool is_update;
	bool has_gone_to_disk; /**< The queue is automatic, and has a record in Raft. */
};

/** Returns the fields that the queue's own definition has set so far. */
static inline struct rp_queue_policy nats_old_policy(const struct nats_stream_change *c)
{
	return c->old ? rp_definition_policy(c->old) : (struct rp_queue_policy){0};
}

/** Sets a field of a definition to a number, or to the choice with that index. */
static inline void nats_set_field(json_t *value, enum rp_queue_field_index index, uint64_t number)
{
	const struct rp_queue_field *f = &rp_queue_fields[index];

	json_object_set_new(value, f->name,
		f->choices ? json_string(f->choices[number]) : json_integer((json_int_t)number));
}

/** Returns true if a member of the field `stream` is a request that the queue exceeds. */
bool nats_storage_is_request(const char *name, const json_t *member);

/** Returns a new object with those members of a definition's field `stream`. */
json_t *nats_storage_requests(const json_t *value);

/** Returns true if a change makes the queue less safe unless `has_gone_to_disk` is correct. */
bool nats_storage_depends_on_record(const struct nats_stream_change *c);

/**
 * Sets the fields of a definition that concern the storage.
 *
 * @param requests A result of nats_storage_requests(), which the function brings up to date.
 */
void nats_storage_define(json_t *value, json_t *requests, const struct nats_stream_change *c);

/**
 * Sets `storage` and `num_replicas` in a configuration that the API reports.
 *
 * @param requests A result of nats_storage_requests().
 * @param replicas_max See rp_nats_settings.
 */
void nats_storage_report(json_t *config, const json_t *requests,
	const struct rp_queue_policy *in_force, unsigned replicas_max);

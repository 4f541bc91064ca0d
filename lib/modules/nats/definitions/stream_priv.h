/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Translates between the definition of a queue and the configuration of a stream.
 *
 * An option that catalog/fields.def names is stored as that field. The subjects are the field
 * `subjects`. The other options, and the time of creation, are members of the field `stream`. The
 * value of a consumer group is {"created": TIME, "config": CONFIGURATION}.
 */

#include <modules/nats/definitions/schema_priv.h>
#include <modules/nats/definitions/storage_priv.h>

/** The size of "STREAM.CONSUMER" with its NUL. */
#define NATS_KEY_BYTES (2 * RP_NAME_BYTES_MAX + 2)

/** Writes "STREAM" or "STREAM.CONSUMER". Returns false if NATS clients cannot use the names. */
bool nats_key_of(char key[NATS_KEY_BYTES], const struct rp_definition_key *from);

/** Returns the rp_nats_change.path of such a key, or of "STREAM.". The caller frees the path. */
char *nats_path_of(struct rp_span key);

/**
 * Returns the record {"created": TIME, "config": CONFIGURATION} of a queue's definition, or NULL
 * with an error.
 *
 * @param in_force The queue's settings, which the configuration reports.
 * @param replicas_max See rp_nats_settings.
 */
json_t *nats_stream_record(const struct rp_definition *d, const struct rp_queue_policy *in_force,
	unsigned replicas_max, struct nats_error *error);

/** Returns the record of a consumer group in the same form, or NULL with an error. */
json_t *nats_consumer_record(const struct rp_definition *d, struct nats_error *error);

enum nats_stream_difference {
	NATS_STREAM_SAME,
	NATS_STREAM_EQUIVALENT, /**< Only an option without an effect differs. */
	NATS_STREAM_DIFFERS,
};

/**
 * Returns the new value of a queue's definition. An option that only repeats the value in force
 * changes nothing, so that a client can send back what the API has reported.
 *
 * @param now The time of creation of a new stream. The function takes over the reference.
 */
json_t *nats_stream_definition(const struct nats_stream_change *change, json_t *now,
	enum nats_stream_difference *difference);

/** The most work that the search for one definition's conflicts may take: a few milliseconds. */
#define NATS_CONFLICTS_WORK (2 << 20)

/** A search for the conflicts of one new or changed definition. */
struct nats_conflicts {
	const struct rp_catalog *catalog; /**< May have the old or the new definition. */
	const struct rp_definition *old;  /**< NULL for a new definition. */
	int64_t work;			  /**< See rp_catalog_find_overlap(). */
	struct rp_span found;		  /**< Receives the path of an overlapping definition. */
};

/**
 * Checks that no other stream has a subject that overlaps a new subject of the stream `name`, and
 * that all streams together do not get too many subjects.
 *
 * @param subjects Valid subjects in the form of rp_definition.subjects, or NULL.
 */
bool nats_check_routes(struct nats_conflicts *c, struct rp_span name, const char *subjects,
	struct nats_error *error);

/**
 * Checks that no other consumer of the same stream can get a message of the consumer at `path`.
 *
 * @param filter A result of nats_consumer_filter().
 */
bool nats_check_filters(struct nats_conflicts *c, struct rp_span path, const char *filter,
	struct nats_error *error);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A JetStream API request in progress: its permissions, its stream, and the changes that it will
 * write.
 */

#include <api/auth/audit.h>
#include <modules/nats/definitions/stream_priv.h>

/* What a client must be permitted to do with the queue. */
enum access {
	ACCESS_NONE,
	ACCESS_SEE,	/* Publish, consume, or read the queue's record. */
	ACCESS_CONSUME, /* Consume. */
	ACCESS_DEFINE,	/* Write the queue's record. */
	ACCESS_EMPTY,	/* Write the queue's record, and consume. */
};

struct method {
	const char *subject;
	const char *response;
	unsigned names; /* The number of names that must follow the subject. */
	enum access access;
	/* Prepares the call's response and remaining work, or returns false with an error. */
	bool (*run)(struct nats_call *call);
};

/*
 * A request in progress. plan() fills in the response and the remaining work, and advance() does
 * that work in the order of the fields. A call waits for at most one write or one command.
 */
struct nats_call {
	struct rp_nats *nats;
	struct rp_nats_conn *conn; /* NULL for the deletion of an inactive consumer. */
	const struct method *method;
	struct nats_reply reply;
	char stream[RP_NAME_BYTES_MAX + 1], consumer[RP_NAME_BYTES_MAX + 1];
	struct nats_definition *found; /* The last result of api_find_stream(). */
	json_t *request, *response;
	struct nats_error error;
	unsigned attempts;
	size_t charged_bytes;

	/* The work that remains before the response is complete. */
	struct rp_nats_write write;
	char actor[RP_AUDIT_ACTOR_BYTES];     /* Names the client in the log. */
	bool (*then)(struct nats_call *call); /* Runs after the write, like method.run(). */
	bool has_gone_to_disk; /* A write has found that the stream's automatic queue is on disk. */
	/* For api_stream_delete(). */
	bool removes;	  /* The queue has to be removed. */
	bool has_removed; /* The first removal is done, so the definition can be deleted. */
	bool lacks_mark;  /* The store has refused the mark that stops the publishes. */
	bool purges;
	struct rp_queue_purge range; /* The ids that have yet to be purged. */
	uint64_t purged;
	/* The parts of the response that need a count of messages; see count_later(). */
	json_t *uncounted;
	json_t *undescribed; /* The names of the streams that a list has yet to describe. */
	bool starts_queues;  /* See start_queue(). */
	/* For a list. */
	json_t *unencoded;	     /* The items that have yet to be added to `page_text`. */
	struct rp_bytebuf page_text; /* The start of the response, up to the last encoded item. */
	struct nats_timer step;
};

/**
 * Returns NULL if the client has the permissions that enum access lists for `access`, or the
 * reason.
 */
const char *api_check_access(struct rp_nats_conn *conn, struct rp_span queue, enum access access);

/** Returns the catalog's definition of the call's stream, or NULL. */
const struct rp_definition *api_stored_stream(const struct nats_call *call);

/** Returns the call's stream, which is valid until the next call, or NULL with an error. */
struct nats_definition *api_find_stream(struct nats_call *call);

/** Writes the key of the call's consumer. Returns the consumer, or NULL with an error. */
struct nats_definition *api_find_consumer(struct nats_call *call, char key[NATS_KEY_BYTES]);

/** Adds a change to the call's write. A NULL `record` deletes the definition. */
void api_change_add(struct nats_call *call, const char *key, const json_t *record);

void api_changes_free(struct nats_call *call);

void api_delete_consumers(struct nats_call *call);

/**
 * Returns a new record with `config`, and writes the record unless `old` has that configuration.
 */
json_t *api_define(
	struct nats_call *call, const char *key, const struct nats_definition *old, json_t *config);

/** Returns false, with the error `err_code`, if the limit forbids a further definition. */
bool api_check_room(struct nats_call *call, int err_code);

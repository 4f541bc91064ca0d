/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The keys below /ringpost/, and their parsed values. docs/reference/definitions.md describes both.
 *
 *   /ringpost/queues/NAME                the definition of a queue, or of a pattern with * or ?
 *   /ringpost/queues/NAME/groups/GROUP   a consumer group of a queue
 *   /ringpost/quotas/PREFIX              a quota (quota.h)
 *
 * A struct rp_definition is immutable once it is in a catalog, so that any thread may read it. Only
 * the thread that has created a definition may change the number of its references.
 */

#include <catalog/policy.h>

/** The node validates every key with this prefix. */
#define RP_CATALOG_PREFIX "/ringpost/"
#define RP_CATALOG_END "/ringpost0"
#define RP_DEFINITION_PREFIX RP_CATALOG_PREFIX "queues/"
#define RP_QUOTA_PREFIX RP_CATALOG_PREFIX "quotas/"
/** Separates the name of a queue from the name of a consumer group. */
#define RP_DEFINITION_GROUPS "/groups/"
#define RP_DEFINITION_KEY_BYTES \
	(sizeof(RP_DEFINITION_PREFIX RP_DEFINITION_GROUPS) + 2 * RP_NAME_BYTES_MAX)
/**
 * The member that marks a definition during the removal of its queue. A marked stream takes no
 * message, and cannot be created anew. The removal therefore gets every old message and no new one.
 */
#define RP_DEFINITION_REMOVING "removing"
#define RP_DEFINITION_VALUE_BYTES_MAX 16384
#define RP_DEFINITION_ERROR_BYTES 512

enum rp_definition_kind {
	RP_DEFINITION_NONE, /**< The key is not that of a definition. */
	RP_DEFINITION_QUEUE,
	RP_DEFINITION_PATTERN,
	RP_DEFINITION_GROUP,
	RP_DEFINITION_QUOTA,
};

/** The parts of a key. The spans point into the key. */
struct rp_definition_key {
	enum rp_definition_kind kind;
	/** The key without RP_DEFINITION_PREFIX. For a quota, a slash and the prefix. */
	struct rp_span path;
	struct rp_span name; /**< The queue, the pattern or the prefix. */
};

struct rp_definition {
	uint32_t references;
	uint32_t set; /**< Has bit i if the definition sets field i of rp_queue_fields. */
	struct rp_definition_key key; /**< A NUL follows `key.path`. */
	const char *value;	      /**< The JSON text. */
	const char *subjects;	      /**< The NATS subjects, separated by spaces, or NULL. */
	/** The filters of a consumer group in the same form, or NULL for the other kinds. */
	const char *filters;
	const char *deliver_subject; /**< That of a push consumer, or NULL. */
	const char *dead_letter;     /**< That field, by which the catalog has an index, or NULL. */
	const struct rp_quota *quota; /**< NULL unless the definition is a quota. */
	/** An object with the settings of `value` that have no effect in this version, or NULL. */
	struct json_t *ignored;
	uint32_t subject_count; /**< The number of `filters`, or else of `subjects`. */
	/** The value has `stream`, which the JetStream API always writes. */
	bool has_stream_options;
	bool is_being_removed; /**< The value has RP_DEFINITION_REMOVING. */
	/**
	 * The values of the fields in `set`, in their order, and then the strings. Most definitions
	 * set few fields, and a whole struct rp_queue_policy would double their size.
	 */
	char text[];
};

/** Returns the fields that a definition sets, with strings that `d` owns. The others are 0. */
struct rp_queue_policy rp_definition_policy(const struct rp_definition *d);

/** Returns the queue that a definition names in a field of the kind RP_FIELD_QUEUE, or "". */
const char *rp_definition_queue(const struct rp_definition *d, const struct rp_queue_field *f);

/** Returns true if a key starts with RP_CATALOG_PREFIX. */
bool rp_catalog_has_key(struct rp_span key);

/** Splits a whole etcd key into its parts. */
struct rp_definition_key rp_definition_key_parse(struct rp_span key);

/** Writes the whole key with a valid rp_definition_key.path to `text`, and returns that key. */
struct rp_span rp_definition_key_format(char text[RP_DEFINITION_KEY_BYTES], struct rp_span path);

/**
 * Validates and parses a key and its value. The fields `subjects` and `stream`, and the value of a
 * consumer group, are only checked for their JSON types; rp_nats_check_definition() does the rest.
 *
 * @param key A whole etcd key. The result has copies of the key and the value.
 * @param error Receives the cause and the remedy after a failure.
 * @return A definition with one reference, or NULL.
 */
struct rp_definition *rp_definition_parse(
	struct rp_span key, struct rp_span value, char error[RP_DEFINITION_ERROR_BYTES]);

/**
 * Works as rp_definition_parse() for a value that is stored already, which another version may have
 * written. An unknown or invalid setting goes to rp_definition.ignored, and the others take effect.
 * An unknown durability counts as "disk".
 */
struct rp_definition *rp_definition_parse_stored(
	struct rp_span key, struct rp_span value, char error[RP_DEFINITION_ERROR_BYTES]);

/**
 * Works as rp_definition_parse() for a value that replaces `old`, which may be NULL. The value may
 * repeat the ignored settings of `old`, so that a client can still change the other settings.
 */
struct rp_definition *rp_definition_parse_change(struct rp_span key, struct rp_span value,
	const struct rp_definition *old, char error[RP_DEFINITION_ERROR_BYTES]);

/** Adds a setting to rp_definition.ignored, with a new reference. No catalog may have `d` yet. */
void rp_definition_ignore(struct rp_definition *d, const char *name, struct json_t *value);

/** Writes a printable sentence that names the key and the ignored settings, and returns `text`. */
const char *rp_definition_describe_ignored(
	const struct rp_definition *d, char text[RP_DEFINITION_ERROR_BYTES]);

/**
 * Removes the first item from a list such as rp_definition.subjects, and returns that item.
 *
 * @param list Must not point to NULL. Points to NULL after the last item.
 */
struct rp_span rp_definition_take_subject(const char **list);

/** Returns true if a list such as rp_definition.subjects, which may be NULL, has this item. */
bool rp_definition_lists_subject(const char *list, struct rp_span subject);

/** Releases a reference, and frees the definition with the last one. `d` may be NULL. */
void rp_definition_unref(struct rp_definition *d);

/** Writes a message into `error` as printf() would, and returns false. */
__attribute__((format(printf, 2, 3))) bool rp_definition_fail(
	char error[RP_DEFINITION_ERROR_BYTES], const char *format, ...);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The settings of a queue, and the description of each setting. fields.def lists the settings.
 *
 * struct rp_queue_policy describes either one source of settings, or the result of all sources. For
 * example, the definition {"ttl_ms": 5000} is a source that names no durability. In Raft mode,
 * rp_catalog_resolve() turns it into a policy with RP_QUEUE_DISK and `is_automatic`. Code that does
 * not know of automatic queues therefore treats them as queues on disk.
 *
 * The functions have no state, and any thread may call them.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/span.h>
#include <catalog/quota.h>

/** The values of the enumerated fields, as X(enumerator, spelling), in the order of the numbers. */
#define RP_OVERFLOW_NAMES(X) X(OVERFLOW_REJECT, "reject") X(OVERFLOW_DROP_OLDEST, "drop-oldest")
#define RP_ENVELOPE_NAMES(X) \
	X(ENVELOPE_AUTO, "auto") X(ENVELOPE_ALWAYS, "always") X(ENVELOPE_NEVER, "never")
#define RP_DURABILITY_NAMES(X)         \
	X(DURABILITY_MEMORY, "memory") \
	X(DURABILITY_REPLICATED, "replicated") X(DURABILITY_DISK, "disk")

/** Which values with a job envelope are jobs. The protocols apply this rule, not the engine. */
enum rp_queue_envelope {
	RP_QUEUE_ENVELOPE_AUTO, /**< Those with a reply queue, their own or the queue's. */
	RP_QUEUE_ENVELOPE_ALWAYS,
	RP_QUEUE_ENVELOPE_NEVER,
};

/** Where a message is stored before its put is confirmed. Records of queues store the numbers. */
enum rp_queue_durability {
	RP_QUEUE_MEMORY,     /**< In the dispatcher's memory. */
	RP_QUEUE_REPLICATED, /**< In the memory of several nodes. */
	RP_QUEUE_DISK,	     /**< On the disks of one or several nodes. */
};

/** The settings of a queue. A zeroed struct has the defaults, and a string may be NULL or empty. */
struct rp_queue_policy {
#define RP_FIELD(name, member, ctype, ...) ctype member;
#include <catalog/fields.def>
	/**
	 * A source of the settings asks for the default number of copies, which `copies`
	 * may exceed.
	 */
	bool default_copies;
	bool sets_durability; /**< A source of the settings names the durability, even as memory. */
	/**
	 * Only in resolved settings: the durability is RP_QUEUE_DISK because no source names one.
	 * The queue stays in memory until its first message or task, and its jobs always do.
	 */
	bool is_automatic;
	bool is_stream;	       /**< The queue's own definition has NATS subjects. */
	bool is_being_removed; /**< The queue's own definition has RP_DEFINITION_REMOVING. */
	/**
	 * In a policy of the configuration, a glob pattern. The first policy that matches applies.
	 */
	const char *match;
	const struct rp_quota *quota; /**< The quota that covers the queue, or NULL. */
};

/** The index of each field in rp_queue_fields. */
enum rp_queue_field_index {
#define RP_FIELD(name, ...) RP_FIELD_##name,
#include <catalog/fields.def>
	RP_FIELD_COUNT
};

enum rp_queue_field_kind {
	RP_FIELD_NUMBER,
	RP_FIELD_BYTES, /**< A number, which a person may write with a unit. */
	RP_FIELD_BOOL,
	RP_FIELD_CHOICE,
	RP_FIELD_QUEUE,
};

/** A row of fields.def. */
struct rp_queue_field {
	const char *name, *nats_name, *unit, *help;
	enum rp_queue_field_kind kind;
	const char *const *choices; /**< The spellings of a choice, which end with NULL. */
	uint64_t scale, max;
	uint16_t offset, bytes; /**< The place of the member in struct rp_queue_policy. */
	uint8_t version;
};

extern const struct rp_queue_field rp_queue_fields[RP_FIELD_COUNT];

/** Returns the field with this name, or NULL. */
const struct rp_queue_field *rp_queue_field_find(const char *name);

/** Returns the value of a field that is no queue, in the field's unit. A choice has its index. */
uint64_t rp_queue_field_number(const struct rp_queue_field *f, const struct rp_queue_policy *p);

/** Stores a value of the form that rp_queue_field_number() returns, which must be in range. */
void rp_queue_field_set_number(
	const struct rp_queue_field *f, struct rp_queue_policy *p, uint64_t value);

/** Returns the queue that a field of the kind RP_FIELD_QUEUE names, or "". */
const char *rp_queue_field_queue(const struct rp_queue_field *f, const struct rp_queue_policy *p);

/** Stores a queue's name, which `p` borrows, in a field of the kind RP_FIELD_QUEUE. */
void rp_queue_field_set_queue(
	const struct rp_queue_field *f, struct rp_queue_policy *p, const char *name);

/** Returns true if a field has a value other than its default. */
bool rp_queue_field_is_set(const struct rp_queue_field *f, const struct rp_queue_policy *p);

/** The size of the text of rp_queue_field_check(). */
#define RP_FIELD_ERROR_BYTES 256

/**
 * Validates one field of a definition or of a policy of the configuration, also against the other
 * fields. The parser has already checked the field's type and range.
 *
 * @param error Receives the cause and the remedy after a failure, without the field's name.
 * @return True if the field is valid.
 */
bool rp_queue_field_check(const struct rp_queue_field *f, const struct rp_queue_policy *p,
	char error[RP_FIELD_ERROR_BYTES]);

/** Returns true if one source of settings, such as a definition, names a durability. */
static inline bool rp_queue_policy_names_durability(const struct rp_queue_policy *source)
{
	return source->durability != RP_QUEUE_MEMORY || source->sets_durability;
}

/** The resolved settings of an automatic queue to which no source applies. */
extern const struct rp_queue_policy rp_queue_policy_automatic;

/**
 * Returns the number of copies that a policy asks for, which is 1 for a memory queue.
 *
 * @param nodes The number of voting nodes, on which the default number depends.
 */
unsigned rp_queue_policy_copies(const struct rp_queue_policy *p, unsigned nodes);

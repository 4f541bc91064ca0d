/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The message format of msgbus, the Redis-based message bus with which the Redis backend is
 * compatible. A message is one JSON object in a Redis list; see docs/reference/redis-backend.md.
 *
 * The parser keeps unknown fields, and the formatter writes those fields again. The functions share
 * no state, so any thread may call the functions. An allocation aborts when memory runs out.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>

struct json_t;

/** The keys of the three system lists (see msgbus.h), and the prefix of all msgbus keys. */
#define RP_MSGBUS_LOCAL "msgbus.system.local"
#define RP_MSGBUS_FORWARD "msgbus.system.forward"
#define RP_MSGBUS_REPLY "msgbus.system.reply"
#define RP_MSGBUS_PREFIX "msgbus."

/** The size of a message id: a UUID in text form plus the terminating NUL. */
#define RP_MSGBUS_ID_SIZE 37

/**
 * A parsed message. Each field's comment starts with the JSON name. The message owns its strings,
 * which are never NULL.
 */
struct rp_msgbus_message {
	int64_t version;    /**< ver: the format version */
	char *id;	    /**< uid: the message id */
	char *command;	    /**< cmd: the command, which Ringpost uses as the queue name */
	int64_t expiration; /**< exp: lifetime in seconds from `now`; 0 or less means unlimited */
	int64_t retry;	    /**< try: a retry count that Ringpost only passes on */
	char *data;	    /**< dat: the payload in base64 */
	char *tag;	    /**< tag: Ringpost stores the message key here */
	uint32_t source;    /**< src: the id of the sending host */
	uint32_t *destinations; /**< dst: the ids of the receiving hosts */
	uint32_t destination_count;
	char *reply;	     /**< ret: the key of the list for replies */
	char *schema;	     /**< shm: the payload's schema */
	int64_t now;	     /**< now: creation time in Unix seconds; 0 if unknown */
	char *error;	     /**< err: an error text */
	struct json_t *rest; /**< the unknown fields, or NULL */
};

/**
 * Allocates a message of version 1 with empty strings and no destination.
 *
 * @return The message, which the caller frees with rp_msgbus_message_free(); never NULL.
 */
struct rp_msgbus_message *rp_msgbus_message_new(void);

/** Frees a message with its strings, destinations and unknown fields. `m` may be NULL. */
void rp_msgbus_message_free(struct rp_msgbus_message *m);

/**
 * Makes a deep copy of a message, including the unknown fields.
 *
 * @return The copy, which the caller frees with rp_msgbus_message_free(); never NULL.
 */
struct rp_msgbus_message *rp_msgbus_message_copy(const struct rp_msgbus_message *m);

/**
 * Parses a message. Missing and null fields stay empty.
 *
 * @return A message that the caller frees, or NULL if `json` is not an object or a field has the
 *   wrong type.
 */
struct rp_msgbus_message *rp_msgbus_message_parse(struct rp_span json);

/**
 * Formats a message as compact JSON.
 *
 * @param length Receives the length without the NUL; may be NULL.
 * @return A string that the caller frees, or NULL if a field is not valid UTF-8.
 */
char *rp_msgbus_message_format(const struct rp_msgbus_message *m, size_t *length);

/** Replaces a string field of a message with a copy of `text`, and frees the old string. */
void rp_msgbus_text_set(char **field, const char *text);

/** Replaces the destinations of a message with the single host `destination`. */
void rp_msgbus_message_set_destination(struct rp_msgbus_message *m, uint32_t destination);

/** Sets the payload of a message to the base64 encoding of `bytes`. */
void rp_msgbus_message_set_data(struct rp_msgbus_message *m, struct rp_span bytes);

/**
 * Decodes the payload of a message and stores the size in `length`.
 *
 * @return A buffer that the caller frees, or NULL if the payload is not valid base64.
 */
uint8_t *rp_msgbus_message_data(const struct rp_msgbus_message *m, size_t *length);

/**
 * Computes the remaining lifetime of a message. The result never exceeds `expiration`, even if the
 * sender's clock is ahead.
 *
 * @param wall_ms The current time in milliseconds since the Unix epoch.
 * @param ttl_ms Receives the remaining milliseconds, or 0 if the message has expired.
 * @return false if the message never expires.
 */
bool rp_msgbus_message_ttl(const struct rp_msgbus_message *m, uint64_t wall_ms, uint64_t *ttl_ms);

/**
 * Formats 16 random bytes as a version 4 UUID (RFC 9562, section 5.4).
 *
 * @param id Receives 36 characters in lower case and a terminating NUL.
 */
void rp_msgbus_id_format(const uint8_t random[RP_UUID_BYTES], char id[RP_MSGBUS_ID_SIZE]);

/**
 * Generates a new message id from the kernel's random number generator.
 *
 * @param id Receives a version 4 UUID as a NUL-terminated string.
 */
void rp_msgbus_id_new(char id[RP_MSGBUS_ID_SIZE]);

/**
 * Checks whether msgbus.<command> may be used as a queue.
 *
 * @return false if `command` is empty, contains a NUL, or starts with one of the reserved prefixes
 *   "system.", "backlog.", "sender." and "held.".
 */
bool rp_msgbus_command_valid(struct rp_span command);

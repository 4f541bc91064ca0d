/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Helpers for the commands that use queues through etcd keys (docs/reference/keys.md and jobs.md).
 */

#include <jansson.h>

#include <api/gateway/json.h>
#include <model/attributes.h>
#include <model/job_output.h>
#include <model/key.h>

#include "client.h"

#define KV_RANGE "/etcdserverpb.KV/Range"
#define KV_PUT "/etcdserverpb.KV/Put"
#define KV_DELETE "/etcdserverpb.KV/DeleteRange"

/** The size of a buffer for any queue key. The key of a response chunk is the longest. */
#define KEY_BYTES (RP_NAME_BYTES_MAX + RP_MESSAGE_KEY_BYTES_MAX + RP_UUID_TEXT_BYTES + 64)

static inline ProtobufCBinaryData bytes_of(const char *text)
{
	return (ProtobufCBinaryData){.data = (uint8_t *)text, .len = strlen(text)};
}

static inline struct rp_span span_of(ProtobufCBinaryData bytes)
{
	return (struct rp_span){bytes.data, bytes.len};
}

/** Checks the name of a queue. Returns 0, or 2 after printing a usage error. */
int queue_name_check(const char *queue);

/** Returns true if a queue is not in use. The client must have connected. */
bool queue_is_unused(struct client *c, const char *queue);

/**
 * Returns true if a queue is neither in use nor defined. Its name may be mistyped, but the queue
 * may also have been idle. The client must have connected.
 */
bool queue_is_unknown(struct client *c, const char *queue);

/** Adds the values of --header to a JSON object, once. Returns 0, or 2 after a usage error. */
int headers_fill(json_t *headers, const struct options *o);

/** The space for the headers in a settings segment. */
#define HEADERS_SETTING_BYTES 65536
/** The size of a buffer for a settings segment with all attributes and all settings of a task. */
#define SETTINGS_BYTES (2 * RP_ATTRIBUTE_BYTES_MAX + 128 + HEADERS_SETTING_BYTES)

/**
 * Writes the end of a key for the attributes, the headers and the settings of a task among the
 * options.
 *
 * @return 0, or 2 after printing a usage error.
 */
int settings_format(char text[SETTINGS_BYTES], const struct options *o);

/** Writes a random UUID as a terminated string. */
void uuid_make(char text[RP_UUID_TEXT_BYTES + 1]);

/** Puts a key. Returns 0, or 1 after printing the failure. */
int key_put(struct client *c, const char *key, ProtobufCBinaryData value);

/** Deletes a key. Returns the number of deleted keys, or -1 after printing the failure. */
int64_t key_delete(struct client *c, ProtobufCBinaryData key);

/**
 * Appends the command's second argument to `value`, or else all of standard input.
 *
 * @return 0, or 1 after printing the failure.
 */
int value_read(const struct options *o, struct rp_bytebuf *value);

/**
 * Encodes the data of an envelope or a chunk as the member "data" or "data_base64".
 *
 * @return The member's JSON text with its name, which the caller frees.
 */
char *data_encode(struct rp_span data);

/**
 * Decodes the data of an envelope or a chunk.
 *
 * @param member The data member, which may be absent.
 * @param otherwise The data if the member is absent or malformed.
 * @return The data, whose buffer the caller frees.
 */
ProtobufCBinaryData data_decode(struct rp_data_member member, struct rp_span otherwise);

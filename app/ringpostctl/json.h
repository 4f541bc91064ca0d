/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* JSON output for --json. The schemas in docs/reference/schema/ describe each document. */

#include <stdint.h>

#include <jansson.h>
#include <protobuf-c/protobuf-c.h>

#include <api/gateway/admin_reply.h>

/**
 * The member `version` of every document. The version changes when a member is removed or changes
 * its meaning, but not when a member is added.
 */
#define JSON_VERSION 3

/**
 * Creates the root object of a document, with the members kind, version and node.
 *
 * @return A new reference.
 */
json_t *json_head(const char *kind, uint64_t node);

/** Formats a node id as a hexadecimal string, and returns a new reference. */
static inline json_t *json_node_id(uint64_t id)
{
	return rp_admin_reply_node_id(id);
}

/** Converts a message as rp_admin_reply_json() does, and returns a new reference. */
json_t *json_message(const ProtobufCMessage *message);

/** Converts a row of a list as rp_admin_reply_row_json() does, and returns a new reference. */
json_t *json_row(const ProtobufCMessage *row, uint64_t node);

/**
 * Prints a response as a document of the given kind. The response must have a field `node`.
 *
 * @return 0, or 1 after printing an error.
 */
int json_print_response(const char *kind, const ProtobufCMessage *message);

/**
 * Creates a JSON string, escaping the text if it is not valid UTF-8, as a queue name may not be.
 *
 * @return A new reference.
 */
static inline json_t *json_text(const char *text)
{
	return rp_admin_reply_text(text);
}

/**
 * Prints a document on standard output and releases the reference `root`.
 *
 * @return 0, or 1 after printing an error.
 */
int json_print(json_t *root);

/** Rewrites the node ids among an object's members from decimal to hexadecimal. Accepts NULL. */
void json_format_node_ids(json_t *object);

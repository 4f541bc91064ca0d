/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* JSON output for --json. The schemas in docs/reference/schema/ describe each document. */

#include <stdint.h>

#include <jansson.h>
#include <protobuf-c/protobuf-c.h>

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
json_t *json_node_id(uint64_t id);

/**
 * Converts a protobuf message to an object with one member for each field. Node ids become
 * hexadecimal strings. Other fixed64 fields become decimal strings, because many JSON parsers
 * cannot hold 64-bit integers.
 *
 * @return A new reference.
 */
json_t *json_message(const ProtobufCMessage *message);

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
json_t *json_text(const char *text);

/**
 * Prints a document on standard output and releases the reference `root`.
 *
 * @return 0, or 1 after printing an error.
 */
int json_print(json_t *root);

/**
 * Rewrites the node ids anywhere in `value` from decimal to hexadecimal strings. `value` may be
 * NULL.
 */
void json_format_node_ids(json_t *value);

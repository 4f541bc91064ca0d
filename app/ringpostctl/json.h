/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdint.h>

#include <jansson.h>
#include <protobuf-c/protobuf-c.h>

#define JSON_VERSION 2

json_t *json_head(const char *kind, uint64_t node);
json_t *json_message(const ProtobufCMessage *message);
int json_print_response(const char *kind, const ProtobufCMessage *message);
json_t *json_text(const char *text);
int json_print(json_t *root);
void json_format_node_ids(json_t *value);

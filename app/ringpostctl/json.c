/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Converts responses to JSON documents; see json.h. The gateway's converter does the work on
 * protobuf messages.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/node_name.h>
#include <api/gateway/json.h>

#include "client.h"
#include "json.h"

int json_print(json_t *root)
{
	int rc = root ? json_dumpf(root, stdout,
				JSON_INDENT(2) | JSON_ENSURE_ASCII | JSON_REAL_PRECISION(17))
		      : -1;

	json_decref(root);
	putchar('\n');
	if (rc != 0 || fflush(stdout) != 0) {
		fprintf(stderr, "ringpostctl: cannot write the response as JSON\n");
		return 1;
	}
	return 0;
}

json_t *json_node_id(uint64_t id)
{
	char text[24];

	snprintf(text, sizeof(text), "%" RP_PRI_NODE, id);
	return json_string(text);
}

void json_format_node_ids(json_t *value)
{
	static const char *const members[] = {
		"node", "dispatcher", "reply_dispatcher", "consumer_node", "from", "to", "leader"};
	const char *key;
	json_t *child;
	size_t index;

	for (size_t i = 0; i < RP_ARRAY_SIZE(members); i++) {
		const char *decimal = json_string_value(json_object_get(value, members[i]));

		if (decimal)
			json_object_set_new(
				value, members[i], json_node_id(strtoull(decimal, NULL, 10)));
	}
	json_object_foreach(value, key, child) json_format_node_ids(child);
	json_array_foreach(value, index, child) json_format_node_ids(child);
}

json_t *json_head(const char *kind, uint64_t node)
{
	return json_pack("{s:s, s:i, s:o}", "kind", kind, "version", JSON_VERSION, "node",
		json_node_id(node));
}

json_t *json_text(const char *text)
{
	json_t *value = json_string(text);

	return value ? value : json_string(ESCAPED(text));
}

json_t *json_message(const ProtobufCMessage *message)
{
	/* The field "page" is a cursor that only ringpostctl and the node use. */
	static const struct rp_gateway_json_style style = {
		.defaults = true, .uint64_as_number = true, .escape_invalid = true, .omit = "page"};
	uint8_t *packed = malloc(protobuf_c_message_get_packed_size(message) + 1);
	struct rp_bytebuf text = {0};
	json_t *value = NULL;
	size_t length;

	RP_ASSERT(packed != NULL);
	length = protobuf_c_message_pack(message, packed);
	if (rp_gateway_json_out(&text, message->descriptor, packed, length, &style, SIZE_MAX) == 0)
		value = json_loadb((const char *)text.data, text.length, 0, NULL);
	RP_ASSERT(value != NULL);
	json_format_node_ids(value);
	rp_bytebuf_free(&text);
	free(packed);
	return value;
}

int json_print_response(const char *kind, const ProtobufCMessage *message)
{
	json_t *root = json_head(kind, 0), *fields = json_message(message);

	json_object_update(root, fields);
	json_decref(fields);
	return json_print(root);
}

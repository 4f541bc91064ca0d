/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Converts responses to JSON documents; see json.h. The gateway's converter does the work on
 * protobuf messages.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>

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

void json_format_node_ids(json_t *object)
{
	const char *key;
	json_t *member;

	json_object_foreach(object, key, member)
	{
		if (json_is_string(member) && rp_gateway_names_have(RP_ADMIN_REPLY_NODE_IDS, key))
			json_object_set_new(object, key,
				json_node_id(strtoull(json_string_value(member), NULL, 10)));
	}
}

json_t *json_head(const char *kind, uint64_t node)
{
	return json_pack("{s:s, s:i, s:o}", "kind", kind, "version", JSON_VERSION, "node",
		json_node_id(node));
}

/* Parses and frees the text that a function of admin_reply.h has written. */
static json_t *json_take(struct rp_bytebuf *text)
{
	json_t *value = json_loadb((const char *)text->data, text->length, 0, NULL);

	RP_ASSERT(value != NULL);
	rp_bytebuf_free(text);
	return value;
}

json_t *json_message(const ProtobufCMessage *message)
{
	struct rp_bytebuf text = {0};

	rp_admin_reply_json(&text, message);
	return json_take(&text);
}

json_t *json_row(const ProtobufCMessage *row, uint64_t node)
{
	struct rp_bytebuf text = {0};

	rp_admin_reply_row_json(&text, row, node);
	return json_take(&text);
}

int json_print_response(const char *kind, const ProtobufCMessage *message)
{
	json_t *root = json_head(kind, 0), *fields = json_message(message);

	json_object_update(root, fields);
	json_decref(fields);
	return json_print(root);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the conversions and lookups that admin_reply.h describes. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <api/gateway/admin_reply.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/escape.h>
#include <base/util/node_name.h>

static void reply_append(struct rp_bytebuf *out, const ProtobufCMessage *message, const char *omit)
{
	const struct rp_gateway_json_style style = {.defaults = true,
		.uint64_as_number = true,
		.escape_invalid = true,
		.omit = omit,
		.hexadecimal = RP_ADMIN_REPLY_NODE_IDS};
	uint8_t *packed = rp_malloc(protobuf_c_message_get_packed_size(message) + 1);
	size_t length = protobuf_c_message_pack(message, packed);
	int rc = rp_gateway_json_out(out, message->descriptor, packed, length, &style, SIZE_MAX);

	RP_ASSERT(rc == 0);
	free(packed);
}

void rp_admin_reply_json(struct rp_bytebuf *out, const ProtobufCMessage *message)
{
	/* The field "page" is a cursor that only ringpostctl and the node use. */
	reply_append(out, message, "page");
}

void rp_admin_reply_row_json(struct rp_bytebuf *out, const ProtobufCMessage *row, uint64_t node)
{
	if (row->descriptor == &ringpost__v1__queue_view__descriptor) {
		Ringpost__V1__QueueView queue = *(const Ringpost__V1__QueueView *)row;

		queue.here = queue.here && queue.dispatcher == node;
		reply_append(out, &queue.base, "counters wait_times first_chunk_times run_times");
	} else if (row->descriptor == &ringpost__v1__consumer_view__descriptor) {
		Ringpost__V1__ConsumerView consumer = *(const Ringpost__V1__ConsumerView *)row;

		consumer.here = consumer.node == node;
		rp_admin_reply_json(out, &consumer.base);
	} else {
		rp_admin_reply_json(out, row);
	}
}

json_t *rp_admin_reply_unreachable_queue(const char *name, uint64_t dispatcher)
{
	return json_pack("{s:o, s:o, s:b}", "name", rp_admin_reply_text(name), "dispatcher",
		rp_admin_reply_node_id(dispatcher), "unreachable", true);
}

json_t *rp_admin_reply_text(const char *text)
{
	size_t size = RP_ESCAPE_BYTES(strlen(text));
	json_t *value = json_string(text);
	char *escaped;

	if (value)
		return value;
	escaped = rp_malloc(size);
	value = json_string(rp_escape(escaped, size, text, strlen(text)));
	free(escaped);
	return value;
}

json_t *rp_admin_reply_node_id(uint64_t id)
{
	return json_sprintf("%" RP_PRI_NODE, id);
}

const Ringpost__V1__NodeView *rp_admin_reply_find_node(
	const Ringpost__V1__NodesReply *nodes, const char *name, const char **why)
{
	const Ringpost__V1__NodeView *found = NULL;

	for (size_t i = 0; i < nodes->n_nodes; i++) {
		const Ringpost__V1__NodeView *n = nodes->nodes[i];
		char id[24];

		snprintf(id, sizeof(id), "%" RP_PRI_NODE, n->node);
		if (n->node == 0 || (strcmp(name, n->name) != 0 && strcmp(name, id) != 0))
			continue;
		if (found) {
			*why = "give an id, because several nodes have the name";
			return NULL;
		}
		found = n;
	}
	*why = "no node has the name or id";
	return found;
}

bool rp_admin_reply_has_unique_name(
	const Ringpost__V1__NodesReply *nodes, const Ringpost__V1__NodeView *node)
{
	for (size_t i = 0; i < nodes->n_nodes; i++) {
		const Ringpost__V1__NodeView *other = nodes->nodes[i];

		if (other->node != node->node && strcmp(other->name, node->name) == 0)
			return false;
	}
	return true;
}

bool rp_admin_reply_is_drain_state(const char *state)
{
	return strcmp(state, "draining") == 0 || strcmp(state, "drained") == 0;
}

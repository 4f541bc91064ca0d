/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Interprets the replies of the Admin service. ringpostctl and the keys under /_ringpost/ both use
 * these functions, so that a key says what its command says. Any thread may call them.
 */

#include <ringpost/v1/admin.pb-c.h>

#include <api/gateway/json.h>

/** The members of the JSON documents that hold node ids, for rp_gateway_names_have(). */
#define RP_ADMIN_REPLY_NODE_IDS \
	"node dispatcher reply_dispatcher consumer_node from to leader lost_peers"

/** The failure of `consumer remove`, as a format for the queue's name and the consumer's UUID. */
#define RP_ADMIN_REPLY_NO_CONSUMER \
	"queue \"%s\" has no consumer %s with a consumer key; see ringpostctl consumers, and stop a NATS client instead of removing it"

/**
 * Appends a message as a JSON object with one member for each field. Node ids become hexadecimal
 * strings. Other fixed64 fields become decimal strings, because many JSON parsers cannot hold
 * 64-bit integers.
 */
void rp_admin_reply_json(struct rp_bytebuf *out, const ProtobufCMessage *message);

/**
 * Appends a row of a list as JSON, without the details that only `queue show` prints.
 *
 * @param node The node to which the member `here` of a queue or a consumer refers.
 */
void rp_admin_reply_row_json(struct rp_bytebuf *out, const ProtobufCMessage *row, uint64_t node);

/** Describes a queue whose dispatcher has not reported its figures. Returns a new reference. */
json_t *rp_admin_reply_unreachable_queue(const char *name, uint64_t dispatcher);

/** Creates a JSON string, with escapes if `text` is not valid UTF-8. Returns a new reference. */
json_t *rp_admin_reply_text(const char *text);

/** Formats a node id as a hexadecimal JSON string. Returns a new reference. */
json_t *rp_admin_reply_node_id(uint64_t id);

/**
 * Finds a node by its name or its hexadecimal id.
 *
 * @param why Receives a static text that the name completes, if no node or several nodes match.
 * @return The node, which points into `nodes`, or NULL.
 */
const Ringpost__V1__NodeView *rp_admin_reply_find_node(
	const Ringpost__V1__NodesReply *nodes, const char *name, const char **why);

/** Returns true if no other node of the list has the name of `node`. */
bool rp_admin_reply_has_unique_name(
	const Ringpost__V1__NodesReply *nodes, const Ringpost__V1__NodeView *node);

/** Returns true if a command for the whole cluster asks a node. An edge node may just vanish. */
static inline bool rp_admin_reply_covers(const Ringpost__V1__NodeView *node)
{
	return !node->edge || node->self || node->connected;
}

/** Returns true for the state of a node whose drain has started. */
bool rp_admin_reply_is_drain_state(const char *state);

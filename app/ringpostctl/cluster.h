/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lets a command reach the whole cluster through the one node that the client is connected to. That
 * node forwards each call to the node that client.node selects.
 *
 * By default a command covers all nodes, or goes to the dispatcher of its queue. The options --node
 * and --local restrict a command to one node.
 */

#include <jansson.h>

#include <ringpost/v1/admin.pb-c.h>

#include "client.h"

/** A node that a command covers. */
struct member {
	const Ringpost__V1__NodeView *view; /**< The node as the connected node sees it. */
	/** Why the node did not answer; empty until a call has failed. The text is escaped. */
	char error[512];
};

/** The nodes that a command covers. */
struct cluster {
	struct client *client;
	Ringpost__V1__NodesReply *nodes;
	/** The connected node comes first if the command covers that node. */
	struct member *members;
	size_t count;
	/** --node or --local was given, so the command shows the view of its only member. */
	bool restricted;
};

/**
 * Directs all further calls to the node of --node.
 *
 * @param name The name or the hexadecimal id of a node.
 * @return 0, or 1 after printing that no node or more than one node matches.
 */
int cluster_select_node(struct client *c, const char *name);

/**
 * Directs all further calls to the dispatcher of a queue, and loads the names of the nodes. With
 * --node or --local, the function keeps the current node.
 *
 * @return 0, or 1 after printing that the queue does not exist or that its dispatcher did
 *   not answer.
 */
int cluster_select_dispatcher(struct client *c, const struct options *o, const char *queue);

/**
 * Lists the nodes that a command covers, and loads their names.
 *
 * @param cluster Receives the nodes. Call cluster_close() even after a failure.
 * @return 0, or 1 after printing the failure.
 */
int cluster_open(struct cluster *cluster, struct client *c, const struct options *o);

/** Returns 0 if some member knows a queue, or 1 after printing that the queue does not exist. */
int cluster_check_queue(struct cluster *cluster, const char *queue);

/** Frees the list of nodes. */
void cluster_close(struct cluster *cluster);

/**
 * Calls an Admin method on one member, unless an earlier call to that member has failed.
 *
 * @param method The method's name, such as "Status".
 * @return The response, which the caller frees with protobuf_c_message_free_unpacked(), or NULL
 *   after recording the failure in `m->error`. The function prints nothing.
 */
void *cluster_call(struct cluster *cluster, struct member *m, const char *method,
	const ProtobufCMessage *request);

/** Returns a member's name or id, or the address of a node that has never answered. */
const char *member_name(const struct member *m, char text[RP_NODE_TEXT_BYTES]);

/** Calls member_name() with a buffer that lives until the enclosing block ends. */
#define MEMBER_NAME(m) member_name(m, (char[RP_NODE_TEXT_BYTES]){0})

/** Returns true, after printing the failure, if the first member has not answered. */
bool cluster_failed(const struct cluster *cluster);

/** Prints a warning on standard error for each member that has not answered. */
void cluster_warn(const struct cluster *cluster);

/** Adds the members that have not answered to a JSON document, as the array `unanswered`. */
void cluster_add_unanswered(const struct cluster *cluster, json_t *root);

/**
 * Asks the Raft leader for the moves that spread the durable queues, and leaves the leader
 * selected.
 *
 * @param dry_run False to also start the moves.
 * @return The plan, which the caller frees, or NULL after printing an error.
 */
Ringpost__V1__RebalanceReply *rebalance_call(struct client *c, bool dry_run);

/** Returns true if a permanent member has not answered. An edge node may vanish at any time. */
bool member_is_missed(const struct member *m);

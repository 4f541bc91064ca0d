/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A blocking client of a node's admin and etcd services, with which a report finds out what a run
 * has measured. One thread at a time may use a client, and never an lcore.
 */

#include <protobuf-c/protobuf-c.h>

#include "options.h"

#define PERF_ADMIN_PATH(method) "/ringpost.v1.Admin/" method

struct perf_admin {
	struct rp_loop *loop;
	struct rp_grpc_channel *channel;
	uint64_t timeout_ns;
	/* The call in progress. */
	const ProtobufCMessageDescriptor *descriptor;
	ProtobufCMessage *reply;
	bool is_waiting;
	char error[256]; /**< The cause of the last failure. */
};

/** Where a queue keeps its messages. */
struct perf_storage {
	char durability[16];
	unsigned copies; /**< 0 if the storage is unknown. */
};

/**
 * Connects to --endpoint, or else to the embedded node, or else to the file admin.sock beside
 * --socket if the same process serves both. Call perf_admin_close() even after a failure.
 *
 * @return False after a failure, whose cause is in admin->error.
 */
bool perf_admin_open(struct perf_admin *admin, const struct perf_options *o);

/** Closes the connection of a client, which may also be zeroed. */
void perf_admin_close(struct perf_admin *admin);

/**
 * Makes a call, and blocks for up to --connect-s.
 *
 * @param node The node that is to answer an admin call, or 0 for the connected node.
 * @return The reply of type `descriptor`, which the caller passes to perf_admin_free(), or NULL
 *   with the cause in admin->error.
 */
void *perf_admin_call(struct perf_admin *admin, uint64_t node, const char *path,
	const ProtobufCMessage *request, const ProtobufCMessageDescriptor *descriptor);

/** Frees a reply, which may be NULL. Returns true unless the reply is NULL. */
bool perf_admin_free(void *reply);

/** Returns the storage that is in force for a queue, which is unknown if the call fails. */
struct perf_storage perf_admin_storage(struct perf_admin *admin, const char *queue);

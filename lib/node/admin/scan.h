/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Runs the rankings (dataplane/shard/ranking.h) behind Admin.Rank and Admin.Diagnose.
 *
 * A scan visits every queue of the node, so its cost grows with their number. Three rules bound
 * that cost. A shard works in short steps. One scan runs at a time. The response to a scan of many
 * steps is kept for a time in proportion to the steps, and answers identical requests during that
 * time.
 *
 * All functions run on the control thread.
 */

#include <protobuf-c/protobuf-c.h>

#include <dataplane/shard/ranking.h>
#include <node/admin/admin.h>

/** The most rankings in one scan. */
#define ADMIN_SCAN_RANKINGS_MAX 2

struct admin_scan;

/**
 * Builds the response of a finished scan, and passes the response to admin_scan_reply().
 *
 * @param rankings One ranking for each query of the request.
 */
typedef void (*admin_scan_fn)(
	struct rp_admin *admin, struct admin_scan *scan, struct rp_ranking *rankings);

/** A request for a scan. Requests are compared with memcmp(), so zero the struct with memset(). */
struct admin_scan_request {
	struct rp_ranking_query queries[ADMIN_SCAN_RANKINGS_MAX];
	uint32_t query_count;
	bool lists_users;  /**< the scan also collects the result of admin_scan_users() */
	bool names_groups; /**< the caller may see the names of message groups */
	admin_scan_fn respond;
};

/** Allocates `admin->scans`, which admin_scan_fini() frees. Returns 0 or -ENOMEM. */
int admin_scan_init(struct rp_admin *admin);

/** Frees the scans and the kept responses. The shards must have stopped. */
void admin_scan_fini(struct rp_admin *admin);

/**
 * Answers a call with a scan, or fails the call if too many scans are waiting. The method must use
 * admin_scan_on_cancel().
 *
 * @param request Copied.
 */
void admin_scan_begin(struct rp_admin *admin, struct rp_grpc_call *call,
	const struct admin_scan_request *request);

/** Returns the request of a scan. */
const struct admin_scan_request *admin_scan_request_of(const struct admin_scan *scan);

/** Returns the largest users of each shard, for a finished scan with `lists_users`. */
const struct rp_queue_users *admin_scan_users(const struct admin_scan *scan);

/** Sends the response of a scan. The caller keeps ownership of `message`. */
void admin_scan_reply(
	struct rp_admin *admin, struct admin_scan *scan, const ProtobufCMessage *message);

/** Abandons the scan of a cancelled call. Use this function as a method's on_cancel. */
void admin_scan_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx);

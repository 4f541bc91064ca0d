/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Paging for the methods that list a shard's table.
 *
 * A response contains one page from one shard, and a cursor. The client repeats the call with that
 * cursor until no shard has a further page. All functions run on the control thread.
 */

#include <ringpost/v1/admin.pb-c.h>

#include <node/admin/method.h>

/**
 * Parses a ListRequest and asks the shard for the page that the request selects. Fails the call if
 * the request is invalid.
 *
 * @param data The serialized request, of `length` bytes.
 * @param kind The table to list.
 * @param reply Responds when the shard has filled admin->snapshots->view; see admin_defer().
 */
void admin_list_begin(struct rp_admin *admin, struct rp_grpc_call *call, const uint8_t *data,
	size_t length, enum rp_datapath_view_kind kind, admin_reply_fn reply);

/** Fills `page` with the position that follows the page that `query` fetched. */
void admin_page_fill(
	struct rp_admin *admin, Ringpost__V1__Page *page, const struct rp_snapshot_query *query);

/** Copies a queue name into `query`. Fails the call and returns false if the name is too long. */
bool admin_query_set_queue(
	struct rp_grpc_call *call, struct rp_snapshot_query *query, const char *queue);

/** Fails the call and returns true if the page is missing because the shard's ring was full. */
bool admin_reject_missing_page(struct rp_admin *admin, struct rp_grpc_call *call);

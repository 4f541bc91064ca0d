/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the paging that page.h describes. */

#include <stdio.h>
#include <string.h>

#include <model/key.h>
#include <node/admin/admin_priv.h>
#include <node/admin/page.h>

bool admin_reject_missing_page(struct rp_admin *admin, struct rp_grpc_call *call)
{
	if (admin->snapshots->view->filled)
		return false;
	rp_grpc_call_finish(
		call, RP_GRPC_UNAVAILABLE, "ringpost: the ring to the shard is full; try again");
	return true;
}

bool admin_query_set_queue(
	struct rp_grpc_call *call, struct rp_snapshot_query *query, const char *queue)
{
	if (strlen(queue) > RP_NAME_BYTES_MAX) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"queue key: the queue's name is longer than 255 bytes");
		return false;
	}
	snprintf(query->name, sizeof(query->name), "%s", queue);
	return true;
}

/* The next page continues in this shard's table, or starts with the table of the next shard. */
void admin_page_fill(
	struct rp_admin *admin, Ringpost__V1__Page *p, const struct rp_snapshot_query *query)
{
	ringpost__v1__page__init(p);
	p->shard = query->shard;
	p->cursor = admin->snapshots->view->next;
	if (p->cursor == 0)
		p->shard++;
	/*
	 * A queue lives on one shard, so a request for an exact name never moves on to the next
	 * shard.
	 */
	p->more = p->cursor != 0 || (!query->exact && p->shard < admin->config.self.shards);
}

void admin_list_begin(struct rp_admin *admin, struct rp_grpc_call *call, const uint8_t *data,
	size_t length, enum rp_datapath_view_kind kind, admin_reply_fn fn)
{
	Ringpost__V1__ListRequest *q = ringpost__v1__list_request__unpack(NULL, length, data);
	struct rp_snapshot_query query = {.wanted = true, .kind = kind};

	if (admin_reject_malformed(call, q))
		return;
	if (!admin_query_set_queue(call, &query, q->queue))
		goto out;
	query.exact = q->exact;
	if ((q->jobs || q->parked) && kind == RP_DATAPATH_VIEW_MESSAGES)
		query.kind = q->jobs ? RP_DATAPATH_VIEW_JOBS : RP_DATAPATH_VIEW_PARKED;
	if (q->page) {
		query.shard = q->page->shard;
		query.cursor = q->page->cursor;
	} else if (q->exact) {
		query.shard = rp_hash_pick(
			rp_queue_hash(q->queue, strlen(q->queue)), admin->config.self.shards);
	}
	if (query.shard >= admin->config.self.shards)
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT, "ringpost: no such shard");
	else
		admin_defer(admin, call, &(struct admin_args){.query = query}, fn);
out:
	ringpost__v1__list_request__free_unpacked(q, NULL);
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Rank: returns the first queues or consumers in some order, for tables that are too large to
 * list. The shards select the rows; see scan.h.
 */

#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <node/admin/admin_priv.h>
#include <node/admin/findings.h>
#include <node/admin/lists.h>
#include <node/admin/scan.h>

static const struct {
	const char *name;
	enum rp_ranking_order order;
	bool for_consumers;
} orders[] = {
	{"name", RP_RANKING_NAME, true},
	{"unacked", RP_RANKING_UNACKED, true},
	{"oldest", RP_RANKING_OLDEST, true},
	{"silent", RP_RANKING_SILENT, true},
	{"failures", RP_RANKING_FAILURES, false},
	{"failed_tasks", RP_RANKING_FAILED_TASKS, false},
	{"messages", RP_RANKING_MESSAGES, false},
	{"bytes", RP_RANKING_BYTES, false},
	{"consumers", RP_RANKING_CONSUMERS, false},
	{"enqueued", RP_RANKING_ENQUEUED, false},
};

static void rank_reply(struct rp_admin *admin, struct admin_scan *scan, struct rp_ranking *ranking)
{
	Ringpost__V1__RankReply r = RINGPOST__V1__RANK_REPLY__INIT;
	Ringpost__V1__ConsumerView *consumers[RP_RANKING_ROWS_MAX];
	Ringpost__V1__QueueView *queues[RP_RANKING_ROWS_MAX];
	union {
		struct admin_queue_item queue;
		struct admin_consumer_item consumer;
	} *items = calloc(ranking->count + 1, sizeof(*items));

	RP_ASSERT(items != NULL);
	for (uint32_t i = 0; i < ranking->count; i++) {
		struct rp_ranking_row *row = ranking->sorted[i];

		if (ranking->query.consumers) {
			admin_consumer_fill(admin, &items[i].consumer, &row->row, row->shard);
			consumers[r.n_consumers++] = &items[i].consumer.c;
		} else {
			admin_queue_fill(&items[i].queue, &row->row, row->shard,
				admin_scan_request_of(scan)->names_groups);
			queues[r.n_queues++] = &items[i].queue.q;
		}
	}
	r.node = admin->config.self.node;
	r.queues = queues;
	r.consumers = consumers;
	r.matched = ranking->matched;
	r.at_ns = rp_loop_now_ns(admin->loop);
	admin_scan_reply(admin, scan, &r.base);
	free(items);
}

/* Fills a zeroed query from a request. Returns NULL, or the reason why the request is invalid. */
static const char *query_fill(struct rp_ranking_query *query, const Ringpost__V1__RankRequest *q)
{
	size_t i = 0;

	while (i < RP_ARRAY_SIZE(orders) && strcmp(orders[i].name, q->order) != 0)
		i++;
	if (i == RP_ARRAY_SIZE(orders) || (q->consumers && !orders[i].for_consumers))
		return "ringpost: order: expected name, unacked, oldest or silent, or for queues also messages, bytes, consumers, enqueued, failures or failed_tasks";
	if (q->limit == 0 || q->limit > RP_RANKING_ROWS_MAX)
		return "ringpost: limit: expected a number from 1 to 500";
	query->problems = admin_problems_of_check(q->problem);
	if (q->problem[0] != '\0' && query->problems == 0)
		return "ringpost: problem: expected the kind of a finding about queues, such as no_consumer, or consumer_problems";
	query->stuck_ns = ADMIN_STUCK_DEFAULT_NS;
	query->consumers = q->consumers;
	query->order = orders[i].order;
	query->limit = q->limit;
	query->dead_letters = q->dead_letters;
	return rp_name_filter_set(&query->names, q->contains, q->other_case, q->after);
}

static void on_rank(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__RankRequest *q = ringpost__v1__rank_request__unpack(NULL, length, data);
	struct admin_scan_request request;
	const char *error;

	if (admin_reject_malformed(call, q))
		return;
	memset(&request, 0, sizeof(request));
	request.query_count = 1;
	request.names_groups = admin_call_reads_messages(ctx, call);
	request.respond = rank_reply;
	error = query_fill(&request.queries[0], q);
	if (error)
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT, error);
	else
		admin_scan_begin(ctx, call, &request);
	ringpost__v1__rank_request__free_unpacked(q, NULL);
}

int admin_rank_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Rank", {.on_message = on_rank, .on_cancel = admin_scan_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

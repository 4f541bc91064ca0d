/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the scans that scan.h describes. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <node/admin/admin_priv.h>
#include <node/admin/scan.h>

#define WAITING_MAX 64
#define KEPT_MAX 8
/** The time for which a response is kept, for each step after a shard's first. */
#define KEEP_STEP_NS (RP_RANKING_STEP_ROWS * 50 * RP_NS_PER_US)

/** A call that waits for its scan. */
struct admin_scan {
	struct rp_list link;
	struct rp_grpc_call *call; /**< NULL if the caller has gone while the scan runs */
	struct admin_scan_request request;
	struct rp_ranking *rankings;  /**< NULL until the scan starts */
	struct rp_queue_users *users; /**< one for each shard, or NULL */
	uint32_t query, shard;	      /**< the position of the next step */
	uint64_t keep_ns;
};

/** The response to a recent scan. */
struct kept {
	struct admin_scan_request request;
	uint8_t *data;
	size_t length;
	uint64_t until_ns;
};

struct admin_scans {
	struct rp_list waiting; /**< the first scan is the one that runs */
	uint32_t waiting_count;
	struct rp_loop_task task;
	bool lent; /**< a shard has `snapshot` and the current ranking */
	struct rp_datapath_snapshot snapshot;
	struct kept kept[KEPT_MAX];
};

static struct admin_scan *first_scan(struct admin_scans *s)
{
	return rp_list_entry(s->waiting.next, struct admin_scan, link);
}

static void scan_free(struct admin_scans *s, struct admin_scan *scan)
{
	rp_list_unlink(&scan->link);
	s->waiting_count--;
	free(scan->rankings);
	free(scan->users);
	free(scan);
}

/* Answers a call from a kept response. Returns false if there is none. */
static bool reply_kept(
	struct rp_admin *admin, struct rp_grpc_call *call, const struct admin_scan_request *request)
{
	for (const struct kept *k = admin->scans->kept; k < admin->scans->kept + KEPT_MAX; k++) {
		if (k->until_ns > rp_loop_now_ns(admin->loop) &&
			memcmp(&k->request, request, sizeof(*request)) == 0) {
			rp_grpc_call_reply(call, k->data, k->length);
			return true;
		}
	}
	return false;
}

const struct admin_scan_request *admin_scan_request_of(const struct admin_scan *scan)
{
	return &scan->request;
}

const struct rp_queue_users *admin_scan_users(const struct admin_scan *scan)
{
	return scan->users;
}

void admin_scan_reply(
	struct rp_admin *admin, struct admin_scan *scan, const ProtobufCMessage *message)
{
	struct kept *k = admin->scans->kept;

	for (uint32_t i = 1; i < KEPT_MAX; i++)
		if (admin->scans->kept[i].until_ns < k->until_ns)
			k = &admin->scans->kept[i];
	free(k->data);
	k->data = rp_malloc(protobuf_c_message_get_packed_size(message) + 1);
	k->length = protobuf_c_message_pack(message, k->data);
	k->until_ns = rp_loop_now_ns(admin->loop) + scan->keep_ns;
	memcpy(&k->request, &scan->request, sizeof(k->request));
	rp_grpc_call_reply(scan->call, k->data, k->length);
}

static void on_step_done(void *ctx)
{
	struct rp_admin *admin = ctx;
	struct admin_scan *scan = first_scan(admin->scans);

	admin->scans->lent = false;
	if (scan->rankings[scan->query].cursor != 0) {
		scan->keep_ns += KEEP_STEP_NS;
	} else if (++scan->shard == admin->config.self.shards) {
		scan->shard = 0;
		scan->query++;
	}
	rp_loop_task_post(admin->loop, &admin->scans->task);
}

/* Takes a scan one step further. Returns false if the scan has ended. */
static bool scan_advance(struct rp_admin *admin, struct admin_scan *scan)
{
	struct admin_scans *s = admin->scans;

	if (!scan->call || (!scan->rankings && reply_kept(admin, scan->call, &scan->request)))
		return false;
	if (!scan->rankings) {
		scan->rankings = calloc(scan->request.query_count, sizeof(*scan->rankings));
		RP_ASSERT(scan->rankings != NULL);
		for (uint32_t i = 0; i < scan->request.query_count; i++)
			scan->rankings[i].query = scan->request.queries[i];
		if (scan->request.lists_users)
			scan->users = rp_zalloc(admin->config.self.shards * sizeof(*scan->users));
	}
	if (scan->query == scan->request.query_count) {
		scan->request.respond(admin, scan, scan->rankings);
		return false;
	}
	s->snapshot.ranking = &scan->rankings[scan->query];
	s->snapshot.queue_users = NULL;
	if (scan->users && scan->query == 0 && s->snapshot.ranking->cursor == 0)
		s->snapshot.queue_users = &scan->users[scan->shard];
	s->lent = rp_queue_proxy_snapshot(
			  admin->queue_proxy, scan->shard, &s->snapshot, on_step_done, admin) == 0;
	admin_kick(admin);
	if (!s->lent)
		rp_grpc_call_finish(scan->call, RP_GRPC_UNAVAILABLE,
			"ringpost: the ring to the shard is full; try again");
	return s->lent;
}

static void on_task(void *ctx)
{
	struct rp_admin *admin = ctx;
	struct admin_scans *s = admin->scans;

	while (!s->lent && s->waiting_count > 0) {
		struct admin_scan *scan = first_scan(s);

		if (!scan_advance(admin, scan))
			scan_free(s, scan);
	}
}

void admin_scan_begin(
	struct rp_admin *admin, struct rp_grpc_call *call, const struct admin_scan_request *request)
{
	struct admin_scans *s = admin->scans;
	struct admin_scan *scan;

	if (reply_kept(admin, call, request))
		return;
	if (s->waiting_count == WAITING_MAX) {
		rp_grpc_call_finish(call, RP_GRPC_RESOURCE_EXHAUSTED,
			"ringpost: too many scans of the queues are waiting; try again");
		return;
	}
	scan = rp_zalloc(sizeof(*scan));
	scan->call = call;
	memcpy(&scan->request, request, sizeof(*request));
	rp_list_push_back(&s->waiting, &scan->link);
	s->waiting_count++;
	rp_grpc_call_set_user(call, scan);
	rp_loop_task_post(admin->loop, &s->task);
}

void admin_scan_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct admin_scan *scan = rp_grpc_call_user(call);
	struct rp_admin *admin = ctx;

	/* A shard may have a ranking of a running scan, so on_task() frees that scan. */
	if (scan && scan->rankings)
		scan->call = NULL;
	else if (scan)
		scan_free(admin->scans, scan);
}

int admin_scan_init(struct rp_admin *admin)
{
	admin->scans = calloc(1, sizeof(*admin->scans));
	if (!admin->scans)
		return -ENOMEM;
	rp_list_init(&admin->scans->waiting);
	rp_loop_task_setup(&admin->scans->task, on_task, admin);
	return 0;
}

void admin_scan_fini(struct rp_admin *admin)
{
	struct admin_scans *s = admin->scans;

	if (!s)
		return;
	rp_loop_task_cancel(&s->task);
	while (s->waiting_count > 0)
		scan_free(s, first_scan(s));
	for (uint32_t i = 0; i < KEPT_MAX; i++)
		free(s->kept[i].data);
	free(s);
}

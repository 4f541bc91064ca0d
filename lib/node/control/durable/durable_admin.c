/* SPDX-License-Identifier: Apache-2.0 */

/* Admin.Copies, Admin.Recover and Admin.Rebalance. The first two are queries to the shards. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/alloc.h>
#include <node/admin/method.h>
#include <node/control/durable/durable_priv.h>

#define MOVES_MAX 1000u
/* The calls that may wait for the shards, including those that have been cancelled. */
#define REQUESTS_MAX 1024
#define COPY_VIEWS_MAX (2 * RP_DURABLE_COPIES_MAX + 1)

/* A call that waits for the shards. */
struct request {
	struct control_durable *component;
	struct rp_grpc_call *call; /* NULL after a cancellation. */
	struct rp_raft_adapter_query query;
};

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct request *r = rp_grpc_call_user(call);

	if (r)
		r->call = NULL;
}

/* Fails a call if too many others wait. Returns true in that case. */
static bool reject_if_busy(const struct control_durable *d, struct rp_grpc_call *call)
{
	if (d->request_count < REQUESTS_MAX)
		return false;
	rp_grpc_call_finish(call, RP_GRPC_RESOURCE_EXHAUSTED,
		"ringpost: too many calls about the copies are waiting for a shard; try again");
	return true;
}

static struct request *request_new(struct control_durable *d, struct rp_grpc_call *call,
	enum rp_raft_adapter_query_type type, const char *name)
{
	struct request *r = rp_zalloc(sizeof(*r));

	r->component = d;
	r->call = call;
	r->query.type = type;
	snprintf(r->query.name, sizeof(r->query.name), "%s", name);
	rp_grpc_call_set_user(call, r);
	d->request_count++;
	return r;
}

static void request_free(struct request *r)
{
	r->component->request_count--;
	free(r);
}

/* Runs the query. A node without durable queues has no results to add to the query. */
static void request_start(struct request *r, void (*done)(struct rp_raft_adapter_query *query))
{
	r->query.done = done;
	if (r->component->is_running)
		rp_raft_adapter_query_start(&r->component->raft_adapter, &r->query);
	else
		done(&r->query);
}

/* ---- Admin.Copies ---- */

/* The memory of one queue in a reply. */
struct queue_view {
	Ringpost__V1__DurableQueueView view;
	Ringpost__V1__CopyView copies[COPY_VIEWS_MAX], *copy_list[COPY_VIEWS_MAX];
};

static const char *durability_word(enum rp_queue_durability durability)
{
	if (durability == RP_QUEUE_DISK)
		return "disk";
	return durability == RP_QUEUE_MEMORY ? "memory" : "replicated";
}

static void fill_view(struct queue_view *out, struct rp_raft_adapter_row *row)
{
	static const char *const states[] = {
#define X(name, word) word,
		RP_DURABLE_STATES(X)
#undef X
	};
	const struct rp_durable_info *info = &row->info;
	Ringpost__V1__DurableQueueView *v = &out->view;

	ringpost__v1__durable_queue_view__init(v);
	v->name = row->name;
	v->durability = (char *)durability_word(info->storage.durability);
	v->state = (char *)states[info->state];
	v->dispatcher = info->dispatcher;
	v->epoch = info->epoch;
	v->copies_wanted = info->storage.copies;
	v->min_copies = info->storage.min_copies;
	v->messages = info->messages;
	v->bytes = info->bytes;
	v->copies = out->copy_list;
	v->n_copies = info->copy_count;
	for (uint32_t i = 0; i < info->copy_count; i++) {
		Ringpost__V1__CopyView *copy = &out->copies[i];

		ringpost__v1__copy_view__init(copy);
		copy->node = info->copies[i].node;
		copy->state = (char *)info->copies[i].state;
		copy->lag_bytes = info->copies[i].lag_bytes;
		copy->lag_ns = info->copies[i].lag_ns;
		v->copies[i] = copy;
	}
}

static void reply_with_copies(struct request *r)
{
	Ringpost__V1__CopiesReply reply = RINGPOST__V1__COPIES_REPLY__INIT;
	const struct rp_raft_adapter_listing *listing = &r->query.listing;
	/* The extra element avoids an allocation of 0 bytes. */
	struct queue_view *views = rp_zalloc((listing->count + 1) * sizeof(*views));

	reply.node = r->component->env->config.self.node;
	reply.more = listing->is_truncated;
	reply.queues = rp_zalloc((listing->count + 1) * sizeof(reply.queues[0]));
	reply.n_queues = listing->count;
	for (size_t i = 0; i < listing->count; i++) {
		fill_view(&views[i], &listing->rows[i]);
		reply.queues[i] = &views[i].view;
	}
	rp_grpc_call_set_user(r->call, NULL);
	admin_reply(r->call, &reply.base);
	free(reply.queues);
	free(views);
}

static void on_listed(struct rp_raft_adapter_query *query)
{
	struct request *r = RP_CONTAINER_OF(query, struct request, query);

	if (r->call)
		reply_with_copies(r);
	free(query->listing.rows);
	request_free(r);
}

static void on_copies(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__ListRequest *q;
	struct request *r;

	if (reject_if_busy(ctx, call))
		return;
	q = ringpost__v1__list_request__unpack(NULL, length, data);
	if (admin_reject_malformed(call, q))
		return;
	r = request_new(ctx, call, RP_RAFT_ADAPTER_LIST, q->queue);
	r->query.listing.is_exact = q->exact;
	ringpost__v1__list_request__free_unpacked(q, NULL);
	request_start(r, on_listed);
}

/* ---- Admin.Recover ---- */

static void refuse_recovery(struct request *r, enum rp_grpc_code code, const char *reason)
{
	char text[RP_NAME_BYTES_MAX + 128];

	snprintf(text, sizeof(text), "ringpost: queue \"%s\" %s", r->query.name, reason);
	rp_grpc_call_finish(r->call, code, text);
}

static Ringpost__V1__FoundCopy *fill_found(
	Ringpost__V1__FoundCopy *view, const struct rp_durable_found *found)
{
	ringpost__v1__found_copy__init(view);
	view->node = found->node;
	view->messages = found->messages;
	view->condition = (char *)rp_durable_condition_word(found->condition);
	return view;
}

static void reply_with_loss(struct rp_grpc_call *call, const struct rp_durable_loss *loss)
{
	Ringpost__V1__RecoverReply reply = RINGPOST__V1__RECOVER_REPLY__INIT;
	Ringpost__V1__FoundCopy used, unused[RP_ARRAY_SIZE(loss->unused)];
	Ringpost__V1__FoundCopy *unused_list[RP_ARRAY_SIZE(loss->unused)];
	Ringpost__V1__SilentNode silent[RP_ARRAY_SIZE(loss->silent)];
	Ringpost__V1__SilentNode *silent_list[RP_ARRAY_SIZE(loss->silent)];

	if (loss->used.node != 0)
		reply.used = fill_found(&used, &loss->used);
	for (uint32_t i = 0; i < loss->unused_count; i++)
		unused_list[i] = fill_found(&unused[i], &loss->unused[i]);
	for (uint32_t i = 0; i < loss->silent_count; i++) {
		ringpost__v1__silent_node__init(&silent[i]);
		silent[i].node = loss->silent[i].node;
		silent[i].had_copy = loss->silent[i].had_copy;
		silent_list[i] = &silent[i];
	}
	reply.unused = unused_list;
	reply.n_unused = loss->unused_count;
	reply.silent = silent_list;
	reply.n_silent = loss->silent_count;
	reply.counted = loss->is_counted;
	reply.lost_messages = loss->lost_messages;
	admin_reply(call, &reply.base);
}

static void reply_to_recovery(struct request *r)
{
	int status = r->query.loss_status;

	rp_grpc_call_set_user(r->call, NULL);
	if (status == 0)
		reply_with_loss(r->call, &r->query.loss);
	else if (status == -ENOENT)
		refuse_recovery(r, RP_GRPC_NOT_FOUND, "is not a durable queue");
	else if (status == -EBUSY)
		refuse_recovery(r, RP_GRPC_FAILED_PRECONDITION,
			"is not offline, so there is no loss to accept");
	else
		refuse_recovery(r, RP_GRPC_UNAVAILABLE,
			"is still being looked for on the other nodes; check that the cluster has a Raft leader, and try again");
}

static void on_loss_answered(struct rp_raft_adapter_query *query)
{
	struct request *r = RP_CONTAINER_OF(query, struct request, query);

	if (r->call)
		reply_to_recovery(r);
	request_free(r);
}

static void on_recover(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__RecoverRequest *q;

	if (reject_if_busy(ctx, call))
		return;
	q = ringpost__v1__recover_request__unpack(NULL, length, data);
	if (admin_reject_malformed(call, q))
		return;
	if (q->accept_loss || q->dry_run) {
		struct request *r = request_new(ctx, call, RP_RAFT_ADAPTER_ACCEPT_LOSS, q->queue);

		r->query.is_dry_run = q->dry_run;
		r->query.loss_status = -ENOENT;
		request_start(r, on_loss_answered);
	} else {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: a recovery can lose confirmed messages and repeat acked ones; confirm with accept_loss");
	}
	ringpost__v1__recover_request__free_unpacked(q, NULL);
}

/* ---- Admin.Rebalance ---- */

struct plan_reply {
	Ringpost__V1__RebalanceReply reply;
	Ringpost__V1__MoveView moves[MOVES_MAX], *list[MOVES_MAX];
	char names[MOVES_MAX][RP_NAME_BYTES_MAX + 1];
};

static void add_move(void *ctx, const struct rp_placement_move *m)
{
	static const char *const reasons[] = {[RP_PLAN_RACKS] = "racks",
		[RP_PLAN_SIZES] = "sizes",
		[RP_PLAN_COPIES] = "copies",
		[RP_PLAN_DISPATCHERS] = "dispatchers"};
	struct plan_reply *p = ctx;
	uint32_t i = p->reply.total++;
	Ringpost__V1__MoveView *v;

	if (i >= MOVES_MAX)
		return;
	v = p->list[p->reply.n_moves++] = &p->moves[i];
	ringpost__v1__move_view__init(v);
	v->queue = memcpy(p->names[i], m->queue.data, m->queue.length);
	v->what = !m->moves_copy ? "dispatcher" : m->moves_dispatcher ? "both" : "copy";
	v->source = m->move.from;
	v->target = m->move.to;
	v->reason = (char *)reasons[m->reason];
}

static void rebalance(struct control_durable *d, struct rp_grpc_call *call, bool dry_run)
{
	struct rp_placement *placement = &d->raft_adapter.placement;
	struct plan_reply *p = calloc(1, sizeof(*p));

	RP_ASSERT(p != NULL);
	ringpost__v1__rebalance_reply__init(&p->reply);
	p->reply.moves = p->list;
	if (d->env->raft->status->leader != d->env->config.self.node) {
		p->reply.leader = d->env->raft->status->leader;
	} else {
		rp_placement_plan(placement, add_move, p);
		if (!dry_run)
			rp_placement_rebalance(placement);
		control_raft_kick(d->env->member);
	}
	admin_reply(call, &p->reply.base);
	free(p);
}

static void on_rebalance(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__RebalanceRequest *q =
		ringpost__v1__rebalance_request__unpack(NULL, length, data);
	struct control_durable *d = ctx;

	if (admin_reject_malformed(call, q))
		return;
	if (!d->is_running)
		rp_grpc_call_finish(call, RP_GRPC_FAILED_PRECONDITION,
			"ringpost: only durable queues are rebalanced, and this node has none because it has no data_dir");
	else if (!d->env->raft->ready || !d->env->raft->status->leader)
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE,
			"ringpost: queues cannot move while Raft has no leader; start a majority of the members");
	else
		rebalance(d, call, q->dry_run);
	ringpost__v1__rebalance_request__free_unpacked(q, NULL);
}

int control_durable_admin_register(struct control_durable *d, struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Copies", {.on_message = on_copies, .on_cancel = on_cancel}},
		{"Recover", {.on_message = on_recover, .on_cancel = on_cancel}},
		{"Rebalance", {.on_message = on_rebalance}},
	};
	int rc = admin_add_methods_for(admin, methods, RP_ARRAY_SIZE(methods), d);

	return rc != 0 ? rc : control_durable_restore_register(d, admin);
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Copies, Admin.Recover and Admin.Rebalance. A request that needs the shards visits them in
 * turn, through their mailboxes.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <node/admin/method.h>
#include <node/control/raft/durable_priv.h>

#define ROWS_MAX 16384
#define MOVES_MAX 1000u

struct row {
	char name[RP_NAME_BYTES_MAX + 1];
	struct rp_durable_info info;
	Ringpost__V1__DurableQueueView view;
	Ringpost__V1__CopyView copies[2 * RP_DURABLE_COPIES_MAX + 1],
		*copy_list[2 * RP_DURABLE_COPIES_MAX + 1];
};

struct request {
	struct control_durable *host;
	struct rp_grpc_call
		*call; /* NULL after a cancellation. Only the control thread uses this. */
	char name[RP_NAME_BYTES_MAX + 1];
	bool exact, more;
	int rc;
	size_t count;
	struct row *rows;
};

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct request *r = rp_grpc_call_user(call);

	if (r)
		r->call = NULL;
}

static struct request *request_new(
	struct control_durable *d, struct rp_grpc_call *call, const char *name)
{
	struct request *r = calloc(1, sizeof(*r));

	RP_ASSERT(r != NULL);
	r->host = d;
	r->call = call;
	snprintf(r->name, sizeof(r->name), "%s", name);
	rp_grpc_call_set_user(call, r);
	return r;
}

/* ---- Admin.Copies ---- */

static void add_row(void *ctx, const struct rp_durable_info *info)
{
	struct request *r = ctx;
	size_t length = strlen(r->name);

	if (info->name.length < length || (r->exact && info->name.length > length) ||
		memcmp(info->name.data, r->name, length) != 0)
		return;
	r->more |= r->count == ROWS_MAX;
	if (r->more)
		return;
	if ((r->count & (r->count - 1)) == 0)
		r->rows = realloc(r->rows, RP_MAX(2 * r->count, 1u) * sizeof(r->rows[0]));
	RP_ASSERT(r->rows != NULL);
	r->rows[r->count] = (struct row){.info = *info};
	memcpy(r->rows[r->count++].name, info->name.data, info->name.length);
}

static Ringpost__V1__DurableQueueView *view_of(struct row *row)
{
	static const char *const states[] = {
#define X(name, word) word,
		RP_DURABLE_STATES(X)
#undef X
	};
	const struct rp_durable_info *info = &row->info;
	Ringpost__V1__DurableQueueView *v = &row->view;

	ringpost__v1__durable_queue_view__init(v);
	v->name = row->name;
	v->durability = info->storage.durability == RP_QUEUE_DISK ? "disk"
			: info->storage.durability		  ? "replicated"
								  : "memory";
	v->state = (char *)states[info->state];
	v->dispatcher = info->dispatcher;
	v->epoch = info->epoch;
	v->copies_wanted = info->storage.copies;
	v->min_copies = info->storage.min_copies;
	v->messages = info->messages;
	v->bytes = info->bytes;
	v->copies = row->copy_list;
	for (; v->n_copies < info->copy_count; v->n_copies++) {
		Ringpost__V1__CopyView *c = v->copies[v->n_copies] = &row->copies[v->n_copies];

		ringpost__v1__copy_view__init(c);
		c->node = info->copies[v->n_copies].node;
		c->state = (char *)info->copies[v->n_copies].state;
		c->lag_bytes = info->copies[v->n_copies].lag_bytes;
		c->lag_ns = info->copies[v->n_copies].lag_ns;
	}
	return v;
}

static void list_reply(void *ctx, void *request)
{
	Ringpost__V1__CopiesReply reply = RINGPOST__V1__COPIES_REPLY__INIT;
	struct control_durable *d = ctx;
	struct request *r = request;

	reply.node = d->env->config.self.node;
	reply.more = r->more;
	reply.queues = calloc(r->count + 1, sizeof(reply.queues[0]));
	RP_ASSERT(reply.queues != NULL);
	for (; reply.n_queues < r->count; reply.n_queues++)
		reply.queues[reply.n_queues] = view_of(&r->rows[reply.n_queues]);
	if (r->call) {
		rp_grpc_call_set_user(r->call, NULL);
		admin_reply(r->call, &reply.base);
	}
	free(reply.queues);
	free(r->rows);
	free(r);
}

static void shard_list(void *ctx, void *request)
{
	struct durable_shard *s = ctx;
	struct control_durable *d = s->host;

	rp_durable_list(s->durable, durable_now(s), add_row, request);
	if (s->index + 1 < d->shard_count)
		rp_mailbox_post(rp_shard_mailbox(s[1].shard), shard_list, s + 1, request);
	else
		rp_mailbox_post(&d->env->mailbox, list_reply, d, request);
}

static void on_copies(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__ListRequest *q = ringpost__v1__list_request__unpack(NULL, length, data);
	struct control_durable *d = ctx;
	struct request *r;

	if (admin_reject_malformed(call, q))
		return;
	r = request_new(d, call, q->queue);
	r->exact = q->exact;
	ringpost__v1__list_request__free_unpacked(q, NULL);
	if (d->is_running)
		rp_mailbox_post(
			rp_shard_mailbox(r->host->shards[0].shard), shard_list, r->host->shards, r);
	else
		list_reply(d, r);
}

/* ---- Admin.Recover ---- */

static void recover_reply(void *ctx, void *request)
{
	Ringpost__V1__RecoverReply reply = RINGPOST__V1__RECOVER_REPLY__INIT;
	struct request *r = request;
	char text[RP_NAME_BYTES_MAX + 128];

	snprintf(text, sizeof(text), "ringpost: queue \"%s\" %s", r->name,
		r->rc == -ENOENT ? "is not a durable queue"
		: r->rc == -EBUSY
			? "is not offline, so there is no loss to accept"
			: "is still being looked for on the other nodes; try again in a few seconds");
	if (r->call)
		rp_grpc_call_set_user(r->call, NULL);
	if (r->call && r->rc == 0)
		admin_reply(r->call, &reply.base);
	else if (r->call)
		rp_grpc_call_finish(r->call,
			r->rc == -ENOENT  ? RP_GRPC_NOT_FOUND
			: r->rc == -EBUSY ? RP_GRPC_FAILED_PRECONDITION
					  : RP_GRPC_UNAVAILABLE,
			text);
	free(r);
}

static void shard_recover(void *ctx, void *request)
{
	struct durable_shard *s = ctx;
	struct request *r = request;

	r->rc = rp_durable_accept_loss(s->durable,
		(struct rp_span){(const uint8_t *)r->name, strlen(r->name)}, durable_now(s));
	rp_mailbox_post(&s->host->env->mailbox, recover_reply, NULL, r);
}

static void on_recover(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__RecoverRequest *q = ringpost__v1__recover_request__unpack(NULL, length, data);
	struct control_durable *d = ctx;
	struct durable_shard *s;
	struct request *r;

	if (admin_reject_malformed(call, q))
		return;
	if (!q->accept_loss) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: a recovery can lose confirmed messages and repeat acked ones; confirm with accept_loss");
	} else if (!(r = request_new(d, call, q->queue))->host->is_running) {
		r->rc = -ENOENT;
		recover_reply(NULL, r);
	} else {
		s = &r->host->shards[rp_hash_pick(
			rp_queue_hash(r->name, strlen(r->name)), r->host->shard_count)];
		rp_mailbox_post(rp_shard_mailbox(s->shard), shard_recover, s, r);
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
	struct rp_placement *placement = &d->placement;
	struct plan_reply *p = calloc(1, sizeof(*p));

	RP_ASSERT(p != NULL);
	ringpost__v1__rebalance_reply__init(&p->reply);
	p->reply.moves = p->list;
	if (d->raft->status->leader != d->env->config.self.node) {
		p->reply.leader = d->raft->status->leader;
	} else {
		rp_placement_plan(placement, add_move, p);
		if (!dry_run)
			rp_placement_rebalance(placement);
		control_raft_kick(d->member);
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
	else if (!d->raft->ready || !d->raft->status->leader)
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

	return admin_add_methods_for(admin, methods, RP_ARRAY_SIZE(methods), d);
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Trace: returns the timeline of a message, step by step. The queue's dispatcher records the
 * steps (queue/inspect.h), and this file copies the steps into the response.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <node/admin/admin_priv.h>
#include <node/admin/page.h>
#include <model/key.h>

struct step_item {
	Ringpost__V1__TraceStep s;
	char uuid[RP_UUID_TEXT_BYTES + 1];
};

struct trace_item {
	Ringpost__V1__Trace t;
	struct step_item steps[RP_QUEUE_TRACE_STEPS];
	Ringpost__V1__TraceStep *list[RP_QUEUE_TRACE_STEPS];
};

static void step_fill(struct step_item *x, const struct rp_queue_trace_step *s)
{
	ringpost__v1__trace_step__init(&x->s);
	x->uuid[0] = '\0';
	if (memcmp(s->consumer, (const uint8_t[RP_UUID_BYTES]){0}, RP_UUID_BYTES) != 0) {
		rp_uuid_format(s->consumer, x->uuid);
		x->uuid[RP_UUID_TEXT_BYTES] = '\0';
	}
	x->s.step = (char *)s->step;
	x->s.at_ns = s->at_ns;
	x->s.node = s->node;
	x->s.consumer = x->uuid;
	x->s.attempt = s->deliveries;
	x->s.why = (char *)s->why;
}

static void trace_fill(struct trace_item *x, const struct rp_queue_trace *t)
{
	ringpost__v1__trace__init(&x->t);
	x->t.serial = t->serial;
	x->t.id = t->id;
	x->t.key = (char *)t->key;
	x->t.size = t->value_bytes;
	x->t.age_ns = t->age_ns;
	x->t.ended = t->ended;
	x->t.waits_for = (char *)(t->waits_for ?: "");
	x->t.omitted = t->omitted;
	for (uint32_t i = 0; i < t->step_count; i++) {
		step_fill(&x->steps[i], &t->steps[i]);
		x->list[i] = &x->steps[i].s;
	}
	x->t.steps = x->list;
	x->t.n_steps = t->step_count;
}

/*
 * Fails the call with the reason, and returns true, if there is no trace and none can be started.
 */
static bool trace_refused(struct rp_admin *admin, const struct admin_request *a)
{
	const struct rp_datapath_view *v = admin->snapshots->view;
	const struct rp_queue_info *q = &v->rows[0].queue;

	if (v->trace_count > 0)
		return false;
	if (v->row_count > 0 && !q->local && q->dispatcher)
		admin_reject_not_dispatcher(admin, a->call, a->args.query.name, q->dispatcher);
	else if (a->args.query.trace.message_id)
		rp_grpc_call_finish(a->call, RP_GRPC_NOT_FOUND,
			"the queue has no such message on this node, and no trace of it was recorded");
	else if (v->row_count == 0)
		rp_grpc_call_finish(a->call, RP_GRPC_NOT_FOUND, "no such queue on this node");
	else
		return false;
	return true;
}

static void trace_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__TraceReply r = RINGPOST__V1__TRACE_REPLY__INIT;
	const struct rp_datapath_view *v = admin->snapshots->view;
	struct trace_item *items;

	if (admin_reject_missing_page(admin, a->call) || trace_refused(admin, a)) {
		return;
	}
	items = calloc(v->trace_count + 1, sizeof(*items));
	r.traces = calloc(v->trace_count + 1, sizeof(*r.traces));
	RP_ASSERT(items && r.traces);
	for (uint32_t i = 0; i < v->trace_count; i++) {
		trace_fill(&items[i], &v->traces[i]);
		r.traces[i] = &items[i].t;
	}
	r.n_traces = v->trace_count;
	r.node = admin->config.self.node;
	r.queue = a->args.query.name;
	r.above = v->trace.above;
	admin_reply(a->call, &r.base);
	free(r.traces);
	free(items);
}

static void on_trace(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_admin *admin = ctx;
	Ringpost__V1__TraceRequest *q = ringpost__v1__trace_request__unpack(NULL, length, data);
	struct rp_snapshot_query query = {
		.wanted = true, .kind = RP_DATAPATH_VIEW_TRACES, .exact = true};

	if (admin_reject_malformed(call, q))
		return;
	if (!admin_query_set_queue(call, &query, q->queue))
		goto out;
	query.shard = rp_hash_pick(
		rp_queue_hash(query.name, strlen(query.name)), admin->config.self.shards);
	query.trace = (struct rp_datapath_view_trace){
		.message_id = q->id, .above = q->above, .next = q->next, .for_ns = q->for_ns};
	admin_defer(admin, call, &(struct admin_args){.query = query}, trace_reply);
out:
	ringpost__v1__trace_request__free_unpacked(q, NULL);
}

int admin_trace_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Trace", {.on_message = on_trace, .on_cancel = admin_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The etcd Election service. An election is a mutex (mutex_priv.h) whose owner is the leader, and
 * the value of the leader's key is the leader's proclamation. Campaign waits for leadership,
 * Proclaim changes the value, Resign deletes the key, and Leader and Observe report the current
 * leader.
 */
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>

#include <mvccpb/kv.pb-c.h>
#include <v3electionpb/v3election.pb-c.h>

#include "convert_priv.h"
#include "mutex_priv.h"

#define TEXT_NO_LEADER_KEY "\"leader\" field must be provided"

/* ---- Campaign ---- */

static void campaign_elected(struct etcd_mutex *c)
{
	V3electionpb__CampaignResponse m = V3ELECTIONPB__CAMPAIGN_RESPONSE__INIT;
	V3electionpb__LeaderKey leader = V3ELECTIONPB__LEADER_KEY__INIT;

	leader.name = rp_rpc_bytes(c->name);
	leader.key = rp_rpc_bytes(c->key);
	leader.rev = c->revision;
	leader.lease = c->lease;
	m.header = rp_rpc_header_new(&c->arena, c->e->rpc, c->header_revision);
	m.leader = &leader;
	etcd_mutex_reply(c, &m.base);
}

static const struct etcd_mutex_ops campaign_ops = {.acquired = campaign_elected, .proclaims = true};

static void on_campaign(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	V3electionpb__CampaignRequest *m = rp_rpc_unpack(
		e->rpc, call, &v3electionpb__campaign_request__descriptor, data, length);

	if (!m)
		return;
	etcd_mutex_begin(
		e, call, &campaign_ops, rp_rpc_span(m->name), rp_rpc_span(m->value), m->lease);
	rp_rpc_message_free(&m->base);
}

const struct rp_grpc_call_ops etcd_campaign_ops = {
	.on_message = on_campaign, .on_cancel = etcd_mutex_on_cancel};

/* ---- Proclaim, Resign ---- */

/*
 * Applies `op` to the leader's key, on the condition that the key still has the leader's create
 * revision.
 */
static void leader_write(struct rp_etcd_service *e, struct rp_call *c,
	const V3electionpb__LeaderKey *leader, struct rp_kv_op op, rp_api_done_fn done)
{
	struct rp_kv_compare *compare = rp_arena_alloc(&c->arena, sizeof(*compare));
	struct rp_kv_op *ops = rp_arena_alloc(&c->arena, sizeof(*ops));
	struct rp_kv_txn *t = rp_arena_alloc(&c->arena, sizeof(*t));

	*compare = (struct rp_kv_compare){.result = RP_KV_EQUAL,
		.target = RP_KV_TARGET_CREATE,
		.key = rp_rpc_span(leader->key),
		.number = leader->rev};
	*ops = op;
	t->compares = compare;
	t->compare_count = 1;
	t->success = ops;
	t->success_count = 1;
	t->client_call = c->call;
	if (etcd_mutex_write_refused(e, c->call, t))
		rp_call_free(c);
	else
		e->backend->propose(e->backend->ctx, t, done, c);
}

/* Fails the call with UNKNOWN if its write has failed. Returns true in that case. */
static bool write_failed(
	struct rp_call *c, int status, const char *message, const struct rp_kv_result *r)
{
	if (status == RP_GRPC_OK && !r->error)
		return false;
	rp_call_fail(
		c, RP_GRPC_UNKNOWN, status != RP_GRPC_OK ? message : rp_kv_error_text(r->error));
	return true;
}

/*
 * Creates the pending call for Proclaim or Resign, and takes ownership of `request`. Returns NULL
 * if the call was refused.
 */
static struct rp_call *leader_call(struct rp_etcd_service *e, struct rp_grpc_call *call,
	const V3electionpb__LeaderKey *leader, ProtobufCMessage *request)
{
	if (!leader)
		rp_rpc_refuse(call, RP_GRPC_UNKNOWN, TEXT_NO_LEADER_KEY);
	else if (!rp_rpc_refuse_if_stopped(e->rpc, call))
		return rp_call_new(e->rpc, call, &rp_call_plain, request);
	rp_rpc_message_free(request);
	return NULL;
}

static void proclaim_done(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct rp_call *c = done_ctx;
	V3electionpb__ProclaimResponse m = V3ELECTIONPB__PROCLAIM_RESPONSE__INIT;

	if (write_failed(c, status, message, r))
		return;
	if (!r->txn.succeeded) {
		rp_call_fail(c, RP_GRPC_UNKNOWN, "election: not leader");
		return;
	}
	m.header = rp_rpc_header_new(&c->arena, c->rpc, r->revision);
	rp_call_reply(c, &m.base);
}

static void on_proclaim(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	V3electionpb__ProclaimRequest *m = rp_rpc_unpack(
		e->rpc, call, &v3electionpb__proclaim_request__descriptor, data, length);
	struct rp_call *c = m ? leader_call(e, call, m->leader, &m->base) : NULL;

	if (c)
		leader_write(e, c, m->leader,
			(struct rp_kv_op){.type = RP_KV_OP_PUT,
				.put = {.key = rp_rpc_span(m->leader->key),
					.value = rp_rpc_span(m->value),
					.lease = m->leader->lease}},
			proclaim_done);
}

const struct rp_grpc_call_ops etcd_proclaim_ops = {
	.on_message = on_proclaim, .on_cancel = rp_call_on_cancel};

static void resign_done(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct rp_call *c = done_ctx;
	V3electionpb__ResignResponse m = V3ELECTIONPB__RESIGN_RESPONSE__INIT;

	if (write_failed(c, status, message, r))
		return;
	m.header = rp_rpc_header_new(&c->arena, c->rpc, r->revision);
	rp_call_reply(c, &m.base);
}

static void on_resign(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	V3electionpb__ResignRequest *m = rp_rpc_unpack(
		e->rpc, call, &v3electionpb__resign_request__descriptor, data, length);
	struct rp_call *c = m ? leader_call(e, call, m->leader, &m->base) : NULL;

	if (c)
		leader_write(e, c, m->leader,
			(struct rp_kv_op){.type = RP_KV_OP_DELETE,
				.del = {.key = rp_rpc_span(m->leader->key)}},
			resign_done);
}

const struct rp_grpc_call_ops etcd_resign_ops = {
	.on_message = on_resign, .on_cancel = rp_call_on_cancel};

/* ---- Leader ---- */

static void leader_fill(V3electionpb__LeaderResponse *m, Etcdserverpb__ResponseHeader *h,
	Mvccpb__KeyValue *kv, const struct rp_kv_version *v)
{
	v3electionpb__leader_response__init(m);
	m->header = h;
	etcd_kv_fill(kv, v, false);
	m->kv = kv;
}

static void on_leader(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	V3electionpb__LeaderRequest *request = rp_rpc_unpack(
		e->rpc, call, &v3electionpb__leader_request__descriptor, data, length);
	Etcdserverpb__ResponseHeader h = rp_rpc_header(e->rpc, rp_kv_revision(e->kv));
	V3electionpb__LeaderResponse m;
	struct rp_kv_version *v;
	struct rp_arena a = {0};
	struct rp_span prefix;
	Mvccpb__KeyValue kv;

	if (!request)
		return;
	prefix = etcd_mutex_prefix(&a, rp_rpc_span(request->name));
	if (!etcd_mutex_read_refused(e, call, prefix, NULL)) {
		v = etcd_mutex_owner(e, prefix, &e->observer_work);
		if (v) {
			leader_fill(&m, &h, &kv, v);
			rp_rpc_reply(call, &m.base);
			rp_kv_version_unref(v);
		} else {
			rp_rpc_refuse(call, RP_GRPC_UNKNOWN, "election: no leader");
		}
	}
	rp_arena_free(&a);
	rp_rpc_message_free(&request->base);
}

const struct rp_grpc_call_ops etcd_leader_ops = {
	.on_message = on_leader, .on_cancel = rp_call_on_cancel};

/* ---- Observe ---- */

/*
 * One Observe stream, which watches the whole prefix of an election. While a leader exists, only
 * the events on the leader's key matter. When that key is deleted, the observer reads the next
 * leader from the current store and skips all older events.
 *
 * That lookup scans the prefix, and one delete can wake thousands of observers. Observers of the
 * same election therefore share a lookup, and the scans of one loop iteration have a budget.
 */
struct etcd_observer {
	struct rp_list link; /**< In rp_etcd_service.observers. */
	/** In rp_etcd_service.observers_stale while the lookup of the leader is postponed. */
	struct rp_list stale_link;
	struct rp_etcd_service *e;
	struct rp_grpc_call *call;
	struct rp_arena arena;
	struct rp_span prefix, end;
	struct rp_api_login login;
	struct rp_kv_watcher *watcher;
	/** A reference to the leader's key as last sent; NULL if no leader exists. */
	struct rp_kv_version *leader;
	/** Events up to this revision are already reflected in `leader`. */
	int64_t seen;
	/* The watcher is suspended until the stream has space. */
	bool blocked;
	/* The connection has refused the latest response, so the leader must be sent again. */
	bool unsent;
};

static void observer_free(struct etcd_observer *o)
{
	rp_kv_watcher_cancel(o->watcher);
	if (o->leader)
		rp_kv_version_unref(o->leader);
	if (o->e->lookup.by == o)
		o->e->lookup.by = NULL;
	rp_list_unlink(&o->stale_link);
	rp_list_unlink(&o->link);
	rp_arena_free(&o->arena);
	free(o);
}

static void observer_set(struct etcd_observer *o, struct rp_kv_version *v)
{
	if (o->leader)
		rp_kv_version_unref(o->leader);
	o->leader = v;
}

/* Returns an upper bound for the size of the response that reports this key. */
static size_t leader_bytes(const struct rp_kv_version *v)
{
	return 128 + rp_kv_version_key(v).length + v->value_length;
}

static void observer_send(struct etcd_observer *o, int64_t revision)
{
	Etcdserverpb__ResponseHeader h = rp_rpc_header(o->e->rpc, revision);
	V3electionpb__LeaderResponse m;
	Mvccpb__KeyValue kv;
	uint8_t *data;
	size_t length;

	leader_fill(&m, &h, &kv, o->leader);
	length = v3electionpb__leader_response__get_packed_size(&m);
	data = rp_malloc(length);
	v3electionpb__leader_response__pack(&m, data);
	o->unsent = rp_grpc_call_send_take(o->call, data, length, 0) != 0;
	if (!o->unsent)
		return;
	/*
	 * Other calls on the connection have used up the space, so a later lookup replaces the
	 * response. If the window is open, no space notification will come.
	 */
	o->e->rpc->stats.results_dropped++;
	if (rp_grpc_call_fits(o->call, length) && rp_list_empty(&o->stale_link))
		rp_list_push_back(&o->e->observers_stale, &o->stale_link);
}

/* Returns true if the latest lookup was for this observer's election and is still current. */
static bool lookup_serves(const struct etcd_observer *o)
{
	const struct etcd_observer *by = o->e->lookup.by;

	return by && by != o && o->e->lookup.revision == rp_kv_revision(o->e->kv) &&
	       by->prefix.length == o->prefix.length &&
	       memcmp(by->prefix.data, o->prefix.data, o->prefix.length) == 0;
}

/* Finds the current leader, and sends the leader to the client if one exists. */
static void observer_refresh(struct etcd_observer *o)
{
	struct rp_etcd_service *e = o->e;
	struct rp_kv_version *leader;

	if (!lookup_serves(o))
		leader = etcd_mutex_owner(e, o->prefix, &e->observer_work);
	else
		leader = e->lookup.by->leader ? rp_kv_version_ref(e->lookup.by->leader) : NULL;
	rp_list_unlink(&o->stale_link);
	observer_set(o, leader);
	o->unsent = false;
	o->seen = rp_kv_revision(e->kv);
	e->lookup.by = o;
	e->lookup.revision = o->seen;
	if (o->leader)
		observer_send(o, o->seen);
}

static bool observer_may_refresh(const struct etcd_observer *o)
{
	return o->e->observer_work < ETCD_MUTEX_SCAN_BUDGET || lookup_serves(o);
}

/* Refreshes the observer now if the budget allows, and otherwise in etcd_observers_run(). */
static void observer_refresh_soon(struct etcd_observer *o)
{
	if (observer_may_refresh(o))
		observer_refresh(o);
	else if (rp_list_empty(&o->stale_link))
		rp_list_push_back(&o->e->observers_stale, &o->stale_link);
}

void etcd_observers_run(struct rp_etcd_service *e)
{
	/* An observer whose response is refused rejoins the list, and waits for the next call. */
	const struct rp_list *last = e->observers_stale.prev;

	e->observer_work = 0;
	for (bool more = last != &e->observers_stale; more;) {
		struct etcd_observer *o =
			rp_list_entry(e->observers_stale.next, struct etcd_observer, stale_link);

		if (!observer_may_refresh(o))
			return;
		more = &o->stale_link != last;
		observer_refresh(o);
	}
}

static bool is_leader(const struct etcd_observer *o, const struct rp_kv_version *v)
{
	struct rp_span a = rp_kv_version_key(o->leader), b = rp_kv_version_key(v);

	return a.length == b.length && memcmp(a.data, b.data, a.length) == 0;
}

static bool observer_on_events(void *ctx, struct rp_kv_watcher *w, int64_t revision,
	const struct rp_kv_event *events, uint32_t count)
{
	struct etcd_observer *o = ctx;
	size_t bytes = 256;

	for (uint32_t i = 0; i < count; i++)
		bytes += leader_bytes(events[i].kv);
	if (!rp_grpc_call_fits(o->call, bytes)) {
		o->blocked = true;
		return false;
	}
	/* A postponed lookup will reflect all remaining events. */
	for (uint32_t i = 0; i < count && rp_list_empty(&o->stale_link); i++) {
		const struct rp_kv_version *v = events[i].kv;

		if (v->mod_revision <= o->seen)
			continue;
		if (!o->leader || (is_leader(o, v) && v->deleted)) {
			observer_refresh_soon(o);
		} else if (is_leader(o, v)) {
			observer_set(o, rp_kv_version_ref((struct rp_kv_version *)v));
			observer_send(o, v->mod_revision);
		}
	}
	return true;
}

static void observer_watch(struct etcd_observer *o);

static void observer_on_compacted(void *ctx, struct rp_kv_watcher *w, int64_t compacted)
{
	struct etcd_observer *o = ctx;

	/*
	 * The observer was blocked until its position was compacted, so restart from the current
	 * revision.
	 */
	observer_watch(o);
	observer_refresh_soon(o);
}

static const struct rp_kv_watch_ops observer_watch_ops = {
	.on_events = observer_on_events, .on_compacted = observer_on_compacted};

static void observer_watch(struct etcd_observer *o)
{
	struct rp_kv_watch_options options = {
		.key = o->prefix, .end = o->end, .ops = &observer_watch_ops, .ctx = o};

	o->blocked = false;
	o->watcher = rp_kv_watch(o->e->kv, &options);
}

static void on_observe(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	V3electionpb__LeaderRequest *m;
	struct etcd_observer *o;

	if (rp_rpc_refuse_if_stopped(e->rpc, call))
		return;
	if (rp_rpc_leader_missing(e->rpc, call)) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, "etcdserver: no leader");
		return;
	}
	m = rp_rpc_unpack(e->rpc, call, &v3electionpb__leader_request__descriptor, data, length);
	if (!m)
		return;
	o = rp_zalloc(sizeof(*o));
	rp_list_init(&o->stale_link);
	o->e = e;
	o->call = call;
	o->prefix = etcd_mutex_prefix(&o->arena, rp_rpc_span(m->name));
	o->end = etcd_mutex_range_end(&o->arena, o->prefix);
	/* The arena and the watcher each hold the prefix and the end of its range. */
	rp_grpc_call_charge(call, (ssize_t)(RP_ARENA_BLOCK_BYTES + 4 * o->prefix.length));
	rp_rpc_message_free(&m->base);
	rp_list_push_back(&e->observers, &o->link);
	if (etcd_mutex_read_refused(e, call, o->prefix, &o->login)) {
		observer_free(o);
		return;
	}
	rp_grpc_call_set_user(call, o);
	observer_watch(o);
	observer_refresh(o);
}

static void observe_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct etcd_observer *o = rp_grpc_call_user(call);

	if (o)
		observer_free(o);
}

static void observe_on_space(struct rp_grpc_call *call, void *ctx)
{
	struct etcd_observer *o = rp_grpc_call_user(call);

	if (o && o->unsent)
		observer_refresh_soon(o);
	if (!o || !o->blocked)
		return;
	o->blocked = false;
	rp_kv_watcher_resume(o->watcher);
}

const struct rp_grpc_call_ops etcd_observe_ops = {
	.on_message = on_observe, .on_cancel = observe_on_cancel, .on_space = observe_on_space};

void etcd_observers_recheck(struct rp_etcd_service *e)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &e->observers) {
		struct etcd_observer *o = rp_list_entry(n, struct etcd_observer, link);
		struct rp_api_caller caller = rp_auth_login_caller(e->auth, o->call, &o->login);
		struct rp_grpc_call *call = o->call;
		const char *message = NULL;

		if (rp_auth_check(e->auth, RP_API_READ, o->prefix, o->end, &caller, &message) ==
			RP_GRPC_OK)
			continue;
		rp_grpc_call_set_user(call, NULL);
		observer_free(o);
		rp_rpc_refuse(call, RP_GRPC_UNKNOWN, message);
	}
}

void etcd_observers_leader_lost(struct rp_etcd_service *e)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &e->observers) {
		struct etcd_observer *o = rp_list_entry(n, struct etcd_observer, link);
		struct rp_grpc_call *call = o->call;

		if (!rp_rpc_leader_missing(e->rpc, call))
			continue;
		rp_grpc_call_set_user(call, NULL);
		observer_free(o);
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, RP_API_TEXT_NO_LEADER);
	}
}

void etcd_observers_stop(struct rp_etcd_service *e, const char *message)
{
	while (!rp_list_empty(&e->observers)) {
		struct etcd_observer *o =
			rp_list_entry(e->observers.next, struct etcd_observer, link);
		struct rp_grpc_call *call = o->call;

		observer_free(o);
		rp_grpc_call_set_user(call, NULL);
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, message);
	}
}

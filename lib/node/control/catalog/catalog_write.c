/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Validates and confirms the writes of definitions, whichever protocol makes them. The node also
 * writes definitions itself, for a put of reply_to on a queue's record. See catalog_write.h.
 *
 * The writes of one node take turns, so each write is checked against the results of all earlier
 * ones. In broadcast mode the store applies a write together with its check. In Raft mode a write
 * of another node can come in between. The guards of the check (catalog_check.h) then fail on every
 * member, and the write is checked again.
 *
 * The turns go round the quotas. After each write, a quota rests for a time that grows with the
 * write. Every node has to apply the write, so the rest leaves time for others on all nodes.
 */

#include <jansson.h>
#include <stdio.h>

#include <api/auth/audit.h>
#include <api/auth/auth.h>
#include <api/rpc/consensus.h>
#include <base/util/arena.h>
#include <base/util/log.h>
#include <base/util/turns.h>
#include <node/control/catalog/catalog_check.h>
#include <node/control/catalog/catalog_write.h>
#include <node/control/catalog/change_log.h>
#include <node/control/catalog/store_share.h>

#define AUTH_PREFIX RP_KV_HIDDEN_PREFIX "auth/"
/* How often a write is proposed, if its guards keep failing. */
#define GUARD_ATTEMPTS_MAX 64
/* How long a committed write keeps the turn, if a peer is slow to confirm the write. */
#define CONFIRMATION_TURN_NS RP_NS_PER_S
/* How often a change of reply_to starts again because somebody else has changed the definition. */
#define ATTEMPTS_MAX 16
/* The rest of a quota for each byte of control_check.cost_bytes, and the longest rest. */
#define REST_NS_PER_BYTE 1000u
#define REST_NS_MAX (100 * RP_NS_PER_MS)

/*
 * The parties that take turns, apart from the quotas. A quota's number is the address of the
 * quota's usage.
 */
enum { PARTY_WITHOUT_QUOTA, PARTY_SHARDS };

struct control_writer {
	struct control_env *env;
	void (*on_ready)(void *ctx);
	void *ctx;

	/** The writes of clients that wait for their turn, oldest first. */
	struct rp_list waiting;
	struct rp_list writes;	/**< All other writes. */
	struct rp_turns turns;	/**< The order of the waiting writes, except for `repeated`. */
	struct write *repeated; /**< The waiting write whose guards have failed, or NULL. */
	struct write *turn;	/**< The write that the waiting ones wait for, or NULL. */
	uint64_t proposed_ns;	/**< The time at which the last turn began. */
	struct rp_loop_task turn_task;
	struct rp_loop_timer turn_timer, rest_timer;
	uint64_t resting_party, rest_end_ns;
	struct control_record_shares record_shares;
	struct rp_kv_hook hook;
	uint64_t auth_changes;

	struct rp_loop_task start_task; /**< Runs when a store has become ready. */
	bool starting;			/**< A wait is under way that will set `ready`. */
};

/* A write that is under way. */
struct write {
	struct rp_list link;
	struct rp_turn place; /* In control_writer.turns. */
	uint64_t party;
	struct control_writer *owner;
	rp_api_done_fn done; /* May be NULL for a change of reply_to. */
	void *done_ctx;
	struct rp_kv_result result;
	struct rp_arena arena;
	char author[RP_AUDIT_ACTOR_BYTES];
	struct control_changes changes; /* What the store has changed during the write's turn. */

	unsigned attempts;
	struct rp_kv_txn txn;
	struct rp_kv_op op;

	/* For a txn of control_writer_propose(). `seen` and `auth_changes` are from its arrival. */
	const struct rp_kv_txn *request;
	struct control_check check;
	struct rp_catalog seen;
	uint64_t auth_changes, arrived_ns;

	/* For the node's own writes. */
	struct rp_kv_compare compare;

	/* For a change of reply_to. `record` is the put on the queue's record that follows. */
	struct rp_span queue, reply_to;
	struct rp_kv_put record;
};

static struct write *write_new(struct control_writer *writer, rp_api_done_fn done, void *done_ctx)
{
	struct write *w = calloc(1, sizeof(*w));

	RP_ASSERT(w != NULL);
	*w = (struct write){
		.owner = writer, .done = done, .done_ctx = done_ctx, .author = "the node itself"};
	rp_list_push_back(&writer->writes, &w->link);
	return w;
}

static void write_stop_waiting(struct write *w)
{
	if (rp_turn_is_queued(&w->place))
		rp_turns_remove(&w->owner->turns, &w->place);
	if (w->owner->repeated == w)
		w->owner->repeated = NULL;
}

static void write_free(struct write *w)
{
	write_stop_waiting(w);
	rp_list_unlink(&w->link);
	rp_kv_result_clear(&w->result);
	control_check_clear(&w->check);
	rp_catalog_fini(&w->seen);
	control_changes_clear(&w->changes);
	rp_arena_free(&w->arena);
	free(w);
}

static struct rp_span write_copy(struct write *w, struct rp_span bytes)
{
	uint8_t *copy = rp_arena_alloc(&w->arena, bytes.length + 1);

	rp_span_write(copy, bytes);
	return (struct rp_span){copy, bytes.length};
}

/* ---- The writes of clients ---- */

/* Lets the next write start, if `w` has the turn. */
static void turn_end(struct write *w)
{
	struct control_writer *writer = w->owner;

	if (writer->turn != w)
		return;
	writer->turn = NULL;
	control_catalog_delay_peers(writer->env->catalog, false);
	rp_loop_timer_cancel(&writer->turn_timer);
	rp_loop_task_post(writer->env->loop, &writer->turn_task);
}

static void write_finish(
	struct write *w, int status, const char *message, const struct rp_kv_result *r)
{
	turn_end(w);
	w->done(w->done_ctx, status, message, r);
	write_free(w);
}

static void on_confirmed(void *ctx, uint64_t node)
{
	struct write *w = ctx;

	/* A peer that has not confirmed will apply the write when that peer catches up. */
	write_finish(w, RP_GRPC_OK, "", &w->result);
}

/*
 * Fails the writes that have waited for a whole proposal in vain, so that timeouts do not add up.
 */
static void fail_waiting(struct control_writer *writer, const char *message)
{
	while (!rp_list_empty(&writer->waiting)) {
		struct write *w = rp_list_entry(writer->waiting.next, struct write, link);

		if (w->arrived_ns > writer->proposed_ns)
			return;
		write_finish(w, RP_GRPC_UNAVAILABLE, message, NULL);
	}
}

static void on_written(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct write *w = ctx;
	struct control_writer *writer = w->owner;

	if (status == RP_GRPC_UNAVAILABLE) {
		rp_audit(w->author, "change definitions, and the change may still take effect: %s",
			message);
		fail_waiting(writer, message);
	}
	if (status != RP_GRPC_OK || r->error || !r->wrote) {
		write_finish(w, status, message, r);
		return;
	}
	control_changes_log(&w->changes, r->revision, w->author);
	w->result = rp_kv_result_take(r);
	control_catalog_delay_peers(writer->env->catalog, false);
	control_catalog_confirm(writer->env->catalog, on_confirmed, w);
	/*
	 * In Raft mode the turn lasts until the peers have confirmed, so that they get their turns.
	 */
	if (writer->env->raft->kv)
		rp_loop_timer_in(writer->env->loop, &writer->turn_timer, CONFIRMATION_TURN_NS);
	else
		turn_end(w);
}

static void on_turn_timer(void *ctx)
{
	turn_end(((struct control_writer *)ctx)->turn);
}

/* Takes the result of the client's txn out of that of the guarded txn, or starts again. */
static void on_guarded(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct write *w = ctx;
	struct control_writer *writer = w->owner;
	struct rp_kv_result own;

	if (status != RP_GRPC_OK || r->error) {
		on_written(w, status, message, r);
	} else if (r->txn.succeeded) {
		own = *r;
		own.txn = *r->txn.ops[0].txn;
		on_written(w, status, message, &own);
	} else if (w->attempts == GUARD_ATTEMPTS_MAX) {
		write_finish(w, RP_GRPC_UNAVAILABLE,
			"ringpost: other clients keep changing the keys on which the definitions depend; retry",
			NULL);
	} else {
		/* The write comes first again, and the node that has won has to wait for it. */
		rp_list_unlink(&w->link);
		rp_list_push_front(&writer->waiting, &w->link);
		writer->repeated = w;
		turn_end(w);
		control_catalog_delay_peers(writer->env->catalog, true);
	}
}

/* Returns the limit that a confined txn would exceed. The members of Raft do not apply those. */
static enum rp_kv_error exceeded_limit(
	const struct control_writer *writer, const struct rp_kv_txn *txn)
{
	if (!txn->is_confined || !writer->env->raft->kv)
		return RP_KV_OK;
	return rp_kv_txn_check_work(writer->env->raft->kv, txn);
}

/* Proposes the client's txn inside a txn whose compares are the guards of the check. */
static void propose_guarded(struct write *w)
{
	enum rp_kv_error error = exceeded_limit(w->owner, w->request);

	if (error) {
		write_finish(w, RP_GRPC_OK, "", &(struct rp_kv_result){.error = error});
		return;
	}
	/* System operations would run even if a guard failed. */
	RP_ASSERT(w->request->system_count == 0);
	w->op = (struct rp_kv_op){.type = RP_KV_OP_TXN, .txn = w->request};
	w->txn = (struct rp_kv_txn){.compares = w->check.guards,
		.compare_count = w->check.guard_count,
		.success = &w->op,
		.success_count = 1,
		.single = w->request->single,
		.result_bytes_max = w->request->result_bytes_max,
		.unchecked = w->request->unchecked};
	control_stores_propose(w->owner->env->stores, &w->txn, on_guarded, w);
}

static enum control_check_verdict write_check(struct write *w)
{
	struct control_writer *writer = w->owner;

	if (!w->request->unchecked && w->auth_changes != writer->auth_changes)
		return CONTROL_CHECK_OUTDATED;
	control_check_clear(&w->check);
	return control_check_txn(writer->env, w->request, &w->seen, &w->check);
}

static struct write *take_from_turns(struct control_writer *writer)
{
	return RP_CONTAINER_OF(rp_turns_take(&writer->turns), struct write, place);
}

/* Chooses among the waiting writes. Returns NULL if only a quota that rests has any. */
static struct write *choose_write(struct control_writer *writer)
{
	bool is_rest_over = rp_loop_now_ns(writer->env->loop) >= writer->rest_end_ns;
	struct write *w;

	if (writer->repeated)
		return writer->repeated;
	w = take_from_turns(writer);
	if (is_rest_over || w->party != writer->resting_party)
		return w;
	w = take_from_turns(writer);
	return w->party != writer->resting_party ? w : NULL;
}

static void begin_rest(struct control_writer *writer, const struct write *w)
{
	if (w->party == PARTY_WITHOUT_QUOTA || w->party == PARTY_SHARDS)
		return;
	writer->resting_party = w->party;
	writer->rest_end_ns = rp_loop_now_ns(writer->env->loop) +
			      RP_MIN(w->check.cost_bytes * REST_NS_PER_BYTE, REST_NS_MAX);
}

/* Gives the turn to the next waiting write, and checks and proposes that write. */
static void turn_start(void *ctx)
{
	struct control_writer *writer = ctx;
	enum control_check_verdict verdict;
	struct write *w;

	if (writer->turn || rp_list_empty(&writer->waiting))
		return;
	w = choose_write(writer);
	if (!w) {
		rp_loop_timer_at(writer->env->loop, &writer->rest_timer, writer->rest_end_ns);
		return;
	}
	write_stop_waiting(w);
	rp_list_unlink(&w->link);
	rp_list_push_back(&writer->writes, &w->link);
	writer->turn = w;
	writer->proposed_ns = rp_loop_now_ns(writer->env->loop);
	w->attempts++;
	verdict = write_check(w);
	begin_rest(writer, w);
	if (verdict == CONTROL_CHECK_REFUSED)
		write_finish(w, RP_GRPC_INVALID_ARGUMENT, w->check.refusal, NULL);
	else if (verdict == CONTROL_CHECK_EXHAUSTED)
		write_finish(w, RP_GRPC_RESOURCE_EXHAUSTED, w->check.refusal, NULL);
	else if (verdict == CONTROL_CHECK_OUTDATED)
		write_finish(w, RP_GRPC_ABORTED, RP_API_TEXT_AUTH_CHANGED, NULL);
	else if (writer->env->raft->kv)
		propose_guarded(w);
	else
		control_stores_propose(writer->env->stores, w->request, on_written, w);
}

/* Queues a write of definitions. `author` is NULL for a write of the node itself. */
static void wait_for_turn(struct control_writer *writer, uint64_t party,
	const struct rp_kv_txn *txn, const char *author, rp_api_done_fn done, void *done_ctx)
{
	struct write *w = write_new(writer, done, done_ctx);

	if (author)
		snprintf(w->author, sizeof(w->author), "%s", author);
	w->party = party;
	w->request = txn;
	w->seen = control_catalog_copy(writer->env->catalog);
	w->auth_changes = writer->auth_changes;
	w->arrived_ns = rp_loop_now_ns(writer->env->loop);
	rp_list_unlink(&w->link);
	rp_list_push_back(&writer->waiting, &w->link);
	rp_turns_add(&writer->turns, &w->place, party, /* line= */ 0);
	rp_loop_task_post(writer->env->loop, &writer->turn_task);
}

/* Returns the party of the quota whose definitions a txn writes. */
static uint64_t party_of(const struct control_writer *writer, const struct rp_kv_txn *txn)
{
	const struct rp_quota *quota = control_check_quota_of(writer->env, txn);

	return quota ? (uintptr_t)quota->usage : PARTY_WITHOUT_QUOTA;
}

/* Describes the etcd client that asks for a txn. Returns NULL for a txn of the node itself. */
static const char *author_of(const struct control_writer *writer, const struct rp_kv_txn *txn,
	char text[RP_AUDIT_ACTOR_BYTES])
{
	struct rp_api_caller caller;

	if (!txn->client_call)
		return NULL;
	caller =
		rp_auth_identify(rp_api_auth(control_api(writer->env->services)), txn->client_call);
	return rp_audit_actor(text, caller.user, caller.address);
}

void control_writer_propose(struct control_writer *writer, const struct rp_kv_txn *txn,
	rp_api_done_fn done, void *done_ctx)
{
	char author[RP_AUDIT_ACTOR_BYTES];

	if (!control_check_applies(writer->env, txn)) {
		enum rp_kv_error error = exceeded_limit(writer, txn);

		if (error)
			done(done_ctx, RP_GRPC_OK, "", &(struct rp_kv_result){.error = error});
		else
			control_stores_propose(writer->env->stores, txn, done, done_ctx);
		return;
	}
	wait_for_turn(
		writer, party_of(writer, txn), txn, author_of(writer, txn, author), done, done_ctx);
}

void control_writer_propose_for_shard(struct control_writer *writer, const struct rp_kv_txn *txn,
	const char *author, rp_api_done_fn done, void *done_ctx)
{
	wait_for_turn(writer, PARTY_SHARDS, txn, author, done, done_ctx);
}

/*
 * Counts the changes of users and roles, after which a waiting write needs a new access check. Also
 * notes the changes of definitions, because the write that has the turn may have made them.
 */
static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	const struct rp_span prefix = {(const uint8_t *)AUTH_PREFIX, sizeof(AUTH_PREFIX) - 1};
	struct control_writer *writer = ctx;

	for (uint32_t i = 0; i < count; i++) {
		if (rp_span_has_prefix(rp_kv_version_key(events[i].kv), prefix))
			writer->auth_changes++;
		if (writer->turn)
			control_changes_note(&writer->turn->changes, revision, &events[i]);
	}
}

static void on_load(void *ctx)
{
	((struct control_writer *)ctx)->auth_changes++;
}

/* ---- The node's own writes ---- */

/* Prepares a txn that puts a definition, unless its key changes first. */
static void prepare_put(struct write *w, struct rp_span path, const char *value)
{
	char text[RP_DEFINITION_KEY_BYTES];
	struct rp_span key = write_copy(w, rp_definition_key_format(text, path));

	w->compare = control_catalog_unchanged(w->owner->env->catalog, key);
	w->op = (struct rp_kv_op){
		.type = RP_KV_OP_PUT, .put = {key, write_copy(w, rp_span_of(value))}};
	w->txn = (struct rp_kv_txn){.compares = &w->compare,
		.compare_count = 1,
		.success = &w->op,
		.success_count = 1,
		.unchecked = true};
}

static void reply_to_attempt(struct write *w);

static void on_reply_to(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct write *w = ctx;
	struct rp_route_key key;

	if (status == RP_GRPC_OK && !r->error && !r->txn.succeeded) {
		if (++w->attempts < ATTEMPTS_MAX) {
			reply_to_attempt(w);
			return;
		}
		status = RP_GRPC_UNAVAILABLE;
		message = "ringpost: other clients keep changing the queue's definition; retry";
	}
	if (status == RP_GRPC_OK && !r->error && w->done) {
		rp_route_key_parse(&key, w->record.key.data, w->record.key.length);
		control_stores_write_record(w->owner->env->stores, &key, w->record.value, 0,
			w->record.prev_kv, w->done, w->done_ctx);
	} else if (w->done) {
		w->done(w->done_ctx, status, message, r);
	} else if (status != RP_GRPC_OK || r->error) {
		RP_LOG(RP_LOG_NODE, RP_LOG_ERROR, "cannot set the reply_to of a queue: %s",
			status != RP_GRPC_OK ? message : rp_kv_error_text(r->error));
	}
	write_free(w);
}

static void reply_to_attempt(struct write *w)
{
	const struct rp_definition *d =
		rp_catalog_find(control_catalog_current(w->owner->env->catalog), w->queue);
	json_t *object = json_loads(d ? d->value : "{}", 0, NULL);
	json_t *name = json_stringn((const char *)w->reply_to.data, w->reply_to.length);
	char *value;

	if (!name || memchr(w->queue.data, '*', w->queue.length) ||
		memchr(w->queue.data, '?', w->queue.length)) {
		json_decref(name);
		json_decref(object);
		on_reply_to(w, RP_GRPC_INVALID_ARGUMENT,
			"dispatcher record: reply_to must be UTF-8, and a queue with * or ? in its name "
			"has no definition of its own; use other names",
			NULL);
		return;
	}
	json_object_set_new(object, "reply_to", name);
	if (w->reply_to.length == 0)
		json_object_del(object, "reply_to");
	value = json_dumps(object, JSON_COMPACT);
	prepare_put(w, w->queue, value);
	if (json_object_size(object) == 0)
		w->op = (struct rp_kv_op){.type = RP_KV_OP_DELETE, .del.key = w->compare.key};
	json_decref(object);
	free(value);
	wait_for_turn(w->owner, party_of(w->owner, &w->txn), &w->txn, w->author, on_reply_to, w);
}

static void reply_to_start(struct write *w, struct rp_span queue, struct rp_span reply_to)
{
	w->queue = write_copy(w, queue);
	w->reply_to = write_copy(w, reply_to);
	reply_to_attempt(w);
}

void control_writer_set_reply_to(
	struct control_writer *writer, struct rp_span queue, struct rp_span reply_to)
{
	if (!rp_span_equal(control_catalog_own_reply_to(writer->env->catalog, queue), reply_to))
		reply_to_start(write_new(writer, NULL, NULL), queue, reply_to);
}

/* Fails a put of a record if its quota has no share left. Returns true in that case. */
static bool refuse_record(
	struct control_writer *writer, struct rp_span queue, rp_api_done_fn done, void *done_ctx)
{
	const struct rp_quota *quota = control_catalog_quota(writer->env->catalog, queue);
	char text[RP_DEFINITION_ERROR_BYTES];

	if (!quota || control_share_allows_records(&writer->record_shares, quota))
		return false;
	rp_definition_fail(text,
		"ringpost: " RP_QUOTA_PREFIX "%.64s: the records " CONTROL_SHARE_TEXT,
		quota->prefix);
	done(done_ctx, RP_GRPC_RESOURCE_EXHAUSTED, text, NULL);
	return true;
}

/* Changes the definition first if a put on a queue's record changes reply_to. */
void control_writer_record_write(struct control_writer *writer, const struct rp_route_key *key,
	struct rp_span value, int64_t lease, bool prev_kv, const struct rp_api_caller *caller,
	rp_api_done_fn done, void *done_ctx)
{
	uint8_t text[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_dispatcher_record current, merged;
	struct rp_record_fault fault;
	struct rp_kv_record old = {0};
	struct rp_span at = {text};
	struct write *w;

	if (value.data && refuse_record(writer, key->name, done, done_ctx))
		return;
	if (key->kind == RP_KEY_DISPATCHER && value.data && !lease) {
		rp_route_dispatcher_parse(&merged, value.data, value.length);
		if (merged.pinned && control_queue_is_durable(writer->env->catalog, key->name)) {
			done(done_ctx, RP_GRPC_INVALID_ARGUMENT,
				"dispatcher record: a durable queue cannot be pinned, because the cluster places it; "
				"set durability=memory, or omit pinned and set queues.rebalance_s to 0 to keep dispatchers where they are",
				NULL);
			return;
		}
		at.length = (size_t)rp_route_key_dispatcher(key->name, text, sizeof(text));
		rp_kv_record_get(
			rp_queue_proxy_kv(control_queue_proxy(writer->env->host)), at, &old);
		rp_route_dispatcher_parse(&current, old.value.data, old.value.length);
		current.reply_to = control_catalog_own_reply_to(writer->env->catalog, key->name);
		if (rp_route_dispatcher_merge(
			    &merged, &current, value.data, value.length, &fault) == 0 &&
			!rp_span_equal(merged.reply_to, current.reply_to)) {
			w = write_new(writer, done, done_ctx);
			if (caller)
				rp_audit_actor(w->author, caller->user, caller->address);
			w->record = (struct rp_kv_put){
				write_copy(w, at), write_copy(w, value), .prev_kv = prev_kv};
			reply_to_start(w, key->name, merged.reply_to);
			return;
		}
	}
	control_stores_write_record(
		writer->env->stores, key, value, lease, prev_kv, done, done_ctx);
}

/* ---- The component ---- */

static void on_started(void *ctx, uint64_t node)
{
	struct control_writer *writer = ctx;

	control_phase_set_ready(writer->env->phase);
	writer->on_ready(writer->ctx);
}

/* Makes the node ready once the stores are ready and the shards have the stores' definitions. */
static void start(void *ctx)
{
	struct control_writer *writer = ctx;

	if (writer->starting || !control_stores_are_ready(writer->env->phase))
		return;
	writer->starting = true;
	control_catalog_await(writer->env->catalog, on_started, writer);
}

void control_writer_on_store_ready(struct control_writer *writer)
{
	rp_loop_task_post(writer->env->loop, &writer->start_task);
}

static int write_init(void *ctx, struct control_error *error)
{
	struct control_writer *writer = ctx;

	writer->hook =
		(struct rp_kv_hook){.on_commit = on_commit, .on_load = on_load, .ctx = writer};
	rp_kv_hook_add(control_keys(writer->env->stores), &writer->hook);
	control_record_shares_open(&writer->record_shares, writer->env->loop,
		rp_queue_proxy_kv(control_queue_proxy(writer->env->host)),
		control_catalog_current(writer->env->catalog));
	return 0;
}

static void write_fini(void *ctx)
{
	struct control_writer *writer = ctx;

	if (writer->hook.on_commit) {
		rp_kv_hook_remove(control_keys(writer->env->stores), &writer->hook);
		control_record_shares_close(&writer->record_shares);
	}
	rp_loop_timer_cancel(&writer->rest_timer);
	rp_loop_task_cancel(&writer->turn_task);
	rp_loop_timer_cancel(&writer->turn_timer);
	rp_list_splice_back(&writer->writes, &writer->waiting);
	rp_loop_task_cancel(&writer->start_task);
	while (!rp_list_empty(&writer->writes))
		write_free(rp_list_entry(writer->writes.next, struct write, link));
	rp_turns_free(&writer->turns);
}

struct control_writer *control_writer_create(
	struct control_env *env, void (*on_ready)(void *ctx), void *ctx)
{
	struct control_writer *writer = CONTROL_NEW(struct control_writer, env, on_ready, ctx);

	rp_list_init(&writer->waiting);
	rp_list_init(&writer->writes);
	rp_turns_init(&writer->turns);
	rp_loop_timer_setup(&writer->rest_timer, turn_start, writer);
	rp_loop_task_setup(&writer->turn_task, turn_start, writer);
	rp_loop_timer_setup(&writer->turn_timer, on_turn_timer, writer);
	rp_loop_task_setup(&writer->start_task, start, writer);
	return writer;
}

const struct control_component control_writer_component = {
	.name = "catalog writes",
	.init = write_init,
	.fini = write_fini,
};

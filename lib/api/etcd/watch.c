/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The etcd Watch service. One gRPC stream carries many watches. This file handles the requests on a
 * stream and the events of key watches. consumer.c handles watches on consumer keys, and
 * watch_stream.c sends the responses.
 *
 * A slow client causes backpressure instead of buffering. Events are sent only while they fit the
 * client's HTTP/2 window. A key watch that finds no space is blocked, keeps its position in the
 * store's history, and catches up later. A delivery to a consumer that finds no space waits in
 * the service (queue/service.h).
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>

#include <etcdserverpb/rpc.pb-c.h>

#include "broadcast.h"
#include "queue_user_priv.h"
#include "watch_priv.h"

static struct etcd_watch *watch_of_link(struct rp_list *n)
{
	return rp_list_entry(n, struct etcd_watch, link);
}

static struct etcd_watch *watch_of_node(struct rp_hmap_node *n)
{
	return RP_CONTAINER_OF(n, struct etcd_watch, node);
}

/* ---- backpressure ---- */

/*
 * Resumes the oldest blocked watch. A watch that sends successfully resumes the next one, so
 * blocked watches catch up in turn. The starved consumers follow the last watch.
 */
static void stream_resume_one(struct etcd_stream *s)
{
	struct rp_list *n = rp_list_pop_front(&s->blocked);

	if (n)
		rp_kv_watcher_resume(watch_of_link(n)->watcher);
	else if (s->keys_went_first)
		etcd_stream_retry_soon(s);
}

/*
 * Resumes the starved consumers. A consumer that gets space moves to the end of the list.
 * Returns false if consumers still wait and none of them has sent anything.
 */
static bool stream_resume_consumers(struct etcd_stream *s)
{
	struct rp_list starved, served, *n;
	bool sent = false;

	/* A consumer that finds no space rejoins the list, so iterate over a detached list. */
	rp_list_init(&starved);
	rp_list_init(&served);
	rp_list_splice_back(&starved, &s->starved);
	while ((n = rp_list_pop_front(&starved))) {
		struct etcd_watch *w = watch_of_link(n);
		int64_t revision = w->last_revision;

		etcd_consumer_notify_space(w);
		sent |= w->last_revision != revision;
		if (w->last_revision != revision && !rp_list_empty(n)) {
			rp_list_remove(n);
			rp_list_push_back(&served, n);
		}
	}
	rp_list_splice_back(&s->starved, &served);
	return sent || rp_list_empty(&s->starved);
}

/*
 * Flushes the backlog, and then resumes the blocked watches and the starved consumers. A consumer
 * sends at once, but a key watch only in the store's next step. Busy consumers would leave the key
 * watches no space, so the consumers wait every second time. A retry that finds no space does
 * not end the consumers' turn.
 */
static void stream_on_space(struct etcd_stream *s)
{
	bool keys_first;

	rp_list_unlink(&s->retry_link);
	etcd_stream_flush(s);
	if (!rp_list_empty(&s->backlog))
		return;
	keys_first =
		!s->keys_went_first && !rp_list_empty(&s->blocked) && !rp_list_empty(&s->starved);
	s->keys_went_first |= keys_first;
	for (int i = 0; i < ETCD_RESUME_BURST && !rp_list_empty(&s->blocked); i++)
		stream_resume_one(s);
	if (!keys_first && stream_resume_consumers(s))
		s->keys_went_first = false;
}

static void on_space(struct rp_grpc_call *call, void *ctx)
{
	struct etcd_stream *s = rp_grpc_call_user(call);

	if (s)
		stream_on_space(s);
}

void etcd_streams_retry(struct rp_etcd_service *e)
{
	struct rp_list retry_streams, *n;

	rp_list_init(&retry_streams);
	rp_list_splice_back(&retry_streams, &e->retry_streams);
	while ((n = rp_list_pop_front(&retry_streams)))
		stream_on_space(rp_list_entry(n, struct etcd_stream, retry_link));
}

/* ---- progress ---- */

static void watch_progress(struct etcd_watch *w)
{
	Etcdserverpb__WatchResponse m = ETCDSERVERPB__WATCH_RESPONSE__INIT;

	etcd_stream_respond(w->stream, &m, etcd_watch_id(w), etcd_watch_revision(w));
}

/* ---- watches ---- */

/* Detaches a watch from the store or from its queue. The watch id stays in use. */
static void watch_stop(struct etcd_watch *w, enum rp_queue_close why)
{
	bool blocked = !rp_list_empty(&w->link);

	rp_list_unlink(&w->link);
	switch (w->kind) {
	case ETCD_WATCH_KEYS:
		rp_kv_watcher_cancel(w->watcher);
		w->watcher = NULL;
		/*
		 * This watch may have been the resumed one, in which case the next blocked watch
		 * depends on it.
		 */
		if (!blocked)
			stream_resume_one(w->stream);
		break;
	case ETCD_WATCH_CONSUMER:
		etcd_consumer_close(w, why);
		break;
	case ETCD_WATCH_ENDED:
		return;
	}
	w->kind = ETCD_WATCH_ENDED;
	w->stream->e->rpc->stats.watches--;
}

/* ---- events of key watches ---- */

/*
 * Converts events of the store into the service's reusable buffers. `client_key` replaces the
 * stored key unless empty.
 */
static void events_fill(struct rp_etcd_service *e, const struct rp_kv_event *events, uint32_t count,
	struct rp_span client_key)
{
	e->kvs = rp_array_grow(e->kvs, &e->kvs_size, 2 * (uint64_t)count, sizeof(e->kvs[0]));
	e->events = rp_array_grow(e->events, &e->events_size, count, sizeof(e->events[0]));
	e->event_pointers = rp_array_grow(
		e->event_pointers, &e->event_pointers_size, count, sizeof(e->event_pointers[0]));
	for (uint32_t i = 0; i < count; i++) {
		etcd_event_fill(&e->events[i], &e->kvs[2 * i], &events[i], client_key);
		e->event_pointers[i] = &e->events[i];
	}
}

/*
 * Splits a large response into fragments of whole events, as etcd does. Returns -EAGAIN if the
 * first fragment finds no space. The later fragments join the backlog if necessary.
 */
static int send_fragments(struct etcd_watch *w, Etcdserverpb__WatchResponse *m, size_t limit)
{
	size_t total = m->n_events, from = 0;

	while (from < total) {
		size_t count = 1, size = mvccpb__event__get_packed_size(m->events[from]);
		Etcdserverpb__WatchResponse part = *m;

		while (from + count < total) {
			size += mvccpb__event__get_packed_size(m->events[from + count]) + 8;
			if (size >= limit)
				break;
			count++;
		}
		part.events = m->events + from;
		part.n_events = count;
		part.fragment = from + count < total;
		if (from == 0 && etcd_stream_try_send(w->stream, &part, 0) != 0)
			return -EAGAIN;
		if (from > 0)
			etcd_stream_send(w->stream, &part);
		from += count;
	}
	return 0;
}

/* Translates the keys of the converted events from /q/ to /queue/. */
static void events_alias(struct rp_etcd_service *e, struct rp_arena *a, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++) {
		e->events[i].kv->key =
			rp_rpc_bytes(rp_alias_key(a, rp_rpc_span(e->events[i].kv->key)));
		if (e->events[i].prev_kv)
			e->events[i].prev_kv->key = e->events[i].kv->key;
	}
}

static uint64_t events_bytes(const struct rp_kv_event *events, uint32_t count)
{
	uint64_t bytes = 0;

	for (uint32_t i = 0; i < count; i++)
		bytes += rp_kv_result_bytes(events[i].kv, false) +
			 (events[i].prev ? rp_kv_result_bytes(events[i].prev, false) : 0);
	return bytes;
}

/* Encodes and sends events at once. Returns 0, or -EAGAIN if the stream has no space. */
static int events_send(struct etcd_watch *w, int64_t revision, const struct rp_kv_event *events,
	uint32_t count, size_t fragment_bytes)
{
	struct rp_etcd_service *e = w->stream->e;
	Etcdserverpb__ResponseHeader h = rp_rpc_header(e->rpc, revision);
	Etcdserverpb__WatchResponse m = ETCDSERVERPB__WATCH_RESPONSE__INIT;
	struct rp_arena a = {0};
	int status;

	events_fill(e, events, count, etcd_watch_client_key(w));
	if (w->alias)
		events_alias(e, &a, count);
	m.header = &h;
	m.watch_id = etcd_watch_id(w);
	m.events = e->event_pointers;
	m.n_events = count;
	if (w->fragment && count > 1 &&
		etcdserverpb__watch_response__get_packed_size(&m) >= fragment_bytes)
		status = send_fragments(w, &m, fragment_bytes);
	else
		status = etcd_stream_try_send(w->stream, &m, 0);
	rp_arena_free(&a);
	return status;
}

/*
 * Sends events of the store to the client. Returns false if the stream has no space, which makes
 * the store suspend the watcher.
 */
static bool on_events(void *ctx, struct rp_kv_watcher *watcher, int64_t revision,
	const struct rp_kv_event *events, uint32_t count)
{
	struct etcd_watch *w = ctx;
	struct etcd_stream *s = w->stream;
	size_t limit = (size_t)s->e->rpc->config.request_bytes_max + RP_RPC_REQUEST_OVERHEAD_BYTES;
	uint64_t bytes;
	int status;

	if (!etcd_stream_is_writable(s)) {
		rp_list_push_back(&s->blocked, &w->link);
		return false;
	}
	bytes = events_bytes(events, count);
	if (bytes > rp_grpc_call_response_bytes_max(s->call)) {
		watch_stop(w, RP_QUEUE_CLOSE_EVICTED);
		etcd_watch_end(w, RP_GRPC_TEXT_RESPONSE_TOO_LARGE, 0);
		return true;
	}
	/* A watch on one record has one event in a revision, so its batches stay small. */
	if (bytes > ETCD_WATCH_SLICED_BYTES && count > 1 && w->client_key_length == 0)
		status = etcd_watch_send_sliced(
			w, revision, events, count, bytes, w->fragment ? limit : SIZE_MAX);
	else
		status = events_send(w, revision, events, count, limit);
	if (status != 0) {
		rp_list_push_back(&s->blocked, &w->link);
		return false;
	}
	w->sent = true;
	w->last_revision = events[count - 1].kv->mod_revision;
	w->resume_revision = w->last_revision + 1;
	stream_resume_one(s);
	return true;
}

/* Cancels a watch whose position has been compacted. The watcher no longer exists. */
static void on_compacted(void *ctx, struct rp_kv_watcher *watcher, int64_t compacted_revision)
{
	struct etcd_watch *w = ctx;

	w->watcher = NULL;
	w->kind = ETCD_WATCH_ENDED;
	w->stream->e->rpc->stats.watches--;
	etcd_watch_end(w, NULL, compacted_revision);
	stream_resume_one(w->stream);
}

static const struct rp_kv_watch_ops watch_ops = {
	.on_events = on_events, .on_compacted = on_compacted};

/* ---- requests ---- */

/*
 * Chooses the id of a new watch; `asked` is 0 for an automatic id. Returns 0, or -EEXIST if the id
 * is in use.
 */
static int id_choose(struct etcd_stream *s, int64_t asked, int64_t *id)
{
	if (asked != 0) {
		*id = asked;
		return rp_hmap_find(&s->watches, (uint64_t)asked) ? -EEXIST : 0;
	}
	while (rp_hmap_find(&s->watches, (uint64_t)s->id_next))
		s->id_next++;
	*id = s->id_next++;
	return 0;
}

static uint32_t filters_of(const Etcdserverpb__WatchCreateRequest *r)
{
	uint32_t filters = 0;

	for (size_t i = 0; i < r->n_filters; i++) {
		if ((int)r->filters[i] == ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE__NOPUT)
			filters |= RP_KV_WATCH_NO_PUT;
		if ((int)r->filters[i] == ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE__NODELETE)
			filters |= RP_KV_WATCH_NO_DELETE;
	}
	return filters;
}

/* Creates a watch on stored keys, and sends the confirmation. */
static void create_keys(struct etcd_stream *s, const Etcdserverpb__WatchCreateRequest *r,
	int64_t id, const struct rp_route_key *key)
{
	struct rp_kv *kv = rp_rpc_store(s->e->rpc, rp_rpc_span(r->key), rp_rpc_span(r->range_end));
	struct rp_span client_key = {0};
	struct rp_arena a = {0};
	struct rp_kv_watch_options o = {
		.key = rp_rpc_span(r->key),
		.end = rp_rpc_span(r->range_end),
		.start_revision = r->start_revision,
		.filters = filters_of(r),
		.prev_kv = r->prev_kv,
		.owner = s->queue_user,
		.ops = &watch_ops,
	};
	struct etcd_watch *w;

	if (rp_route_key_is_registry(key)) {
		client_key = o.key;
		o.key = etcd_canonical(&a, key);
	}
	w = etcd_watch_new(s, id, (struct rp_span){0}, client_key);
	o.ctx = w;
	etcd_watch_count(w);
	w->kv = kv;
	w->progress_notify = r->progress_notify;
	w->last_revision = r->start_revision > 0 ? r->start_revision - 1 : rp_kv_revision(kv);
	/* Without a start revision, etcd's Go client resumes at that of the confirmation. */
	w->resume_revision = r->start_revision > 0 ? r->start_revision : w->last_revision;
	w->fragment = r->fragment;
	w->alias = rp_alias_range(&a, &o.key, &o.end);
	w->watcher = rp_kv_watch(kv, &o);
	etcd_watch_charge(w, o.key.length + RP_MAX(o.key.length, o.end.length));
	rp_arena_free(&a);
	/* create_refusal() has rejected an empty range. */
	RP_ASSERT(w->watcher != NULL);
	etcd_watch_created(w, rp_kv_revision(kv));
	/*
	 * Report a revision from another node as compacted. Clients then read the keys again, which
	 * is the correct recovery.
	 */
	if (etcd_broadcast_revision_is_foreign(s->e->backend, kv, r->start_revision)) {
		rp_kv_watcher_cancel(w->watcher);
		on_compacted(w, NULL, rp_kv_revision(kv));
	}
}

static bool range_empty(const Etcdserverpb__WatchCreateRequest *r)
{
	static const uint8_t zero;
	const uint8_t *key = r->key.len > 0 ? r->key.data : &zero;
	size_t length = RP_MAX(r->key.len, (size_t)1);

	return rp_route_range_classify(key, length, r->range_end.data, r->range_end.len) ==
	       RP_RANGE_EMPTY;
}

/* Formats a gRPC error as etcd does inside a cancel_reason. */
static void refusal_text(char *text, size_t size, int code, const char *message)
{
	snprintf(text, size, "rpc error: code = %s desc = %s",
		code == RP_GRPC_PERMISSION_DENIED ? "PermissionDenied"
		: code == RP_GRPC_UNAUTHENTICATED ? "Unauthenticated"
						  : "InvalidArgument",
		message);
}

/*
 * Checks a create request. Returns NULL if the watch may be created, or else the cancel_reason,
 * which may be in `text`.
 */
static const char *create_refusal(struct etcd_stream *s, const Etcdserverpb__WatchCreateRequest *r,
	const struct rp_route_key *key, char *text, size_t size)
{
	struct rp_api_caller caller = rp_auth_identify(s->e->auth, s->call);
	const char *message = NULL;
	int code = key->kind == RP_KEY_CONSUMER
			   ? rp_auth_check_consumer(s->e->auth, key->consumer, &caller, &message)
			   : rp_auth_check(s->e->auth, RP_API_READ, rp_rpc_span(r->key),
				     rp_rpc_span(r->range_end), &caller, &message);

	if (code != RP_GRPC_OK) {
		refusal_text(text, size, code, message);
		return text;
	}
	rp_auth_login_save(s->e->auth, &caller, &s->login);
	s->queue_user = rp_auth_queue_user(s->e->auth, &caller);
	if (rp_tally_count(&s->e->queue_user_watches, s->queue_user) >= ETCD_QUEUE_USER_WATCHES_MAX)
		return "ringpost: too many watches for a user who has permissions only for queues; cancel some, or watch a range";
	if (r->start_revision < 0)
		return rp_kv_error_text(RP_KV_COMPACTED);
	if (range_empty(r))
		return "mvcc: watcher range is empty";
	if (s->watches.count >= s->e->rpc->config.watches_per_stream_max)
		return "etcdserver: too many requests";
	if (rp_route_key_has_task_prefix(rp_rpc_span(r->key)))
		return ETCD_TEXT_SINGLE_TASK;
	if (key->kind == RP_KEY_INVALID || key->kind == RP_KEY_SINK) {
		etcd_key_error_text(key, text, size);
		return text;
	}
	if (rp_route_key_is_traffic(key))
		return "queue key: a message cannot be watched; watch the consumer's key";
	return NULL;
}

/*
 * Ends a stream whose client requires a leader, if the Raft cluster has none. Only watches of the
 * Raft store call this function, because consumers must work without a quorum.
 */
static bool ends_without_leader(struct etcd_stream *s)
{
	const struct rp_api_backend *b = s->e->backend;
	struct rp_api_status status = {0};

	if (!b->consensus || !rp_rpc_leader_missing(s->e->rpc, s->call))
		return false;
	b->status(b->ctx, &status);
	if (status.starting)
		etcd_stream_end_in(s, ETCD_RETRY_DELAY_NS, RP_API_TEXT_NOT_READY);
	else
		etcd_stream_end_in(s, 0, RP_API_TEXT_NO_LEADER);
	return true;
}

static void on_create(struct etcd_stream *s, const Etcdserverpb__WatchCreateRequest *r)
{
	struct rp_route_key key;
	const char *refusal;
	char text[512];
	int64_t id;

	if (!rp_api_is_second(s->e->backend, rp_rpc_span(r->key), rp_rpc_span(r->range_end)) &&
		ends_without_leader(s))
		return;
	rp_route_key_parse_watch(&key, rp_rpc_span(r->key), rp_rpc_span(r->range_end));
	refusal = create_refusal(s, r, &key, text, sizeof(text));
	if (!refusal && id_choose(s, r->watch_id, &id) != 0)
		refusal = "mvcc: duplicate watch ID provided on the WatchStream";
	if (refusal)
		etcd_stream_refuse(s, refusal);
	else if (key.kind == RP_KEY_CONSUMER)
		etcd_consumer_create(s, r, id, &key);
	else
		create_keys(s, r, id, &key);
}

static void on_cancel_request(struct etcd_stream *s, int64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->watches, (uint64_t)id);
	struct etcd_watch *w;
	int64_t revision;

	if (!n)
		return;
	w = watch_of_node(n);
	revision = etcd_watch_revision(w);
	watch_stop(w, RP_QUEUE_CLOSE_LOST);
	{
		Etcdserverpb__WatchResponse m = ETCDSERVERPB__WATCH_RESPONSE__INIT;

		m.canceled = 1;
		etcd_stream_respond(s, &m, id, revision);
	}
	etcd_watch_free(w);
}

static void progress_check(struct rp_hmap_node *n, void *ctx)
{
	struct etcd_watch *w = watch_of_node(n);
	bool *synced = ctx;

	if (w->kind == ETCD_WATCH_KEYS && rp_kv_watcher_progress(w->watcher) == 0)
		*synced = false;
}

static void store_check(struct rp_hmap_node *n, void *ctx)
{
	struct etcd_watch *w = watch_of_node(n);

	*(bool *)ctx |= w->kv != w->stream->e->kv;
}

static void progress_each(struct rp_hmap_node *n, void *ctx)
{
	struct etcd_watch *w = watch_of_node(n);

	if (w->kind == ETCD_WATCH_CONSUMER ||
		(w->kind == ETCD_WATCH_KEYS && rp_kv_watcher_progress(w->watcher) > 0))
		watch_progress(w);
}

/*
 * Responds to a progress request. As in etcd, the request gets no response while a key watch is
 * still catching up.
 */
static void on_progress_request(struct etcd_stream *s)
{
	Etcdserverpb__WatchResponse m = ETCDSERVERPB__WATCH_RESPONSE__INIT;
	bool synced = s->watches.count > 0, separate = s->consumer_count > 0;

	/*
	 * Each consumer has its own revisions, so a stream with consumers gets one response for
	 * each watch. The same holds for the second store of Raft mode.
	 */
	rp_hmap_each(&s->watches, store_check, &separate);
	if (separate) {
		rp_hmap_each(&s->watches, progress_each, NULL);
		return;
	}
	rp_hmap_each(&s->watches, progress_check, &synced);
	if (synced)
		etcd_stream_respond(s, &m, -1, rp_kv_revision(s->e->kv));
}

/* ---- the stream ---- */

static void on_start(struct rp_grpc_call *call, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	bool leader_missing = !e->backend->consensus && rp_rpc_leader_missing(e->rpc, call);
	struct rp_api_status status = {0};
	struct etcd_stream *s;

	if (e->rpc->stopped) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, RP_RPC_TEXT_STOPPED);
		return;
	}
	if (leader_missing)
		e->backend->status(e->backend->ctx, &status);
	if (leader_missing && !status.starting) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, "etcdserver: no leader");
		return;
	}
	s = rp_zalloc(sizeof(*s));
	s->e = e;
	s->watches.secret = &e->hash_key;
	s->call = call;
	rp_list_init(&s->retry_link);
	rp_list_init(&s->blocked);
	rp_list_init(&s->starved);
	rp_list_init(&s->backlog);
	rp_list_init(&s->unwritten);
	rp_list_push_back(&e->streams, &s->link);
	e->rpc->stats.watch_streams++;
	rp_grpc_call_set_user(call, s);
	/*
	 * clientv3 treats "no leader" as final, which would end its watches whenever a node
	 * restarts.
	 */
	if (leader_missing)
		etcd_stream_end_in(s, ETCD_RETRY_DELAY_NS,
			"etcdserver: not ready: the first sync with the peers is not done");
}

struct stop_context {
	enum rp_queue_close why;
};

static void stop_each(struct rp_hmap_node *n, void *ctx)
{
	struct etcd_watch *w = watch_of_node(n);
	struct stop_context *stop = ctx;

	watch_stop(w, stop->why);
	etcd_watch_free(w);
}

/* Closes all watches of a stream and frees the stream. Does not finish the gRPC call. */
static void stream_destroy(struct etcd_stream *s, enum rp_queue_close why)
{
	struct stop_context stop = {.why = why};
	struct rp_list *n;

	/* Empty the list first, so that stopping one watch does not resume another. */
	while (rp_list_pop_front(&s->blocked))
		;
	rp_hmap_each(&s->watches, stop_each, &stop);
	rp_hmap_free(&s->watches);
	while ((n = rp_list_pop_front(&s->backlog)))
		etcd_stream_drop(s, rp_list_entry(n, struct etcd_backlog_entry, link));
	while ((n = rp_list_pop_front(&s->unwritten)))
		free(rp_list_entry(n, struct etcd_unwritten, link));
	rp_list_unlink(&s->link);
	rp_list_unlink(&s->retry_link);
	s->e->rpc->stats.watch_streams--;
	free(s);
}

static void on_message(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	struct etcd_stream *s = rp_grpc_call_user(call);
	Etcdserverpb__WatchRequest *m;

	/*
	 * The stream is about to end, and the client will repeat this request on its next stream.
	 */
	if (s->end_reason)
		return;
	m = rp_rpc_decode(e->rpc, &etcdserverpb__watch_request__descriptor, data, length, NULL);
	if (!m) {
		stream_destroy(s, RP_QUEUE_CLOSE_LOST);
		rp_rpc_refuse_malformed(e->rpc, call, "WatchRequest");
		return;
	}
	switch (m->request_union_case) {
	case ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST:
		on_create(s, m->create_request);
		break;
	case ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CANCEL_REQUEST:
		on_cancel_request(s, m->cancel_request->watch_id);
		break;
	case ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_PROGRESS_REQUEST:
		on_progress_request(s);
		break;
	case ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION__NOT_SET:
	case _ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION__CASE_IS_INT_SIZE:
		break;
	}
	etcdserverpb__watch_request__free_unpacked(m, NULL);
}

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct etcd_stream *s = rp_grpc_call_user(call);
	/* The node has ended the stream, so a worker may still be running its jobs. */
	bool is_evicted = why == RP_GRPC_CANCEL_STOPPED || why == RP_GRPC_CANCEL_DROPPED ||
			  why == RP_GRPC_CANCEL_REFUSED;

	if (s)
		stream_destroy(s, is_evicted ? RP_QUEUE_CLOSE_EVICTED : RP_QUEUE_CLOSE_LOST);
}

static void on_written(struct rp_grpc_call *call, uint64_t cookie, void *ctx)
{
	struct etcd_stream *s = rp_grpc_call_user(call);

	if (s)
		etcd_consumer_written(s, cookie);
}

const struct rp_grpc_call_ops etcd_watch_stream_ops = {
	.on_start = on_start,
	.on_message = on_message,
	.on_cancel = on_cancel,
	.on_space = on_space,
	.on_written = on_written,
};

/* ---- all streams ---- */

static void progress_tick(struct rp_hmap_node *n, void *ctx)
{
	struct etcd_watch *w = watch_of_node(n);
	bool synced = w->kind == ETCD_WATCH_CONSUMER ||
		      (w->kind == ETCD_WATCH_KEYS && rp_kv_watcher_progress(w->watcher) > 0);

	if (w->progress_notify && synced && !w->sent)
		watch_progress(w);
	w->sent = false;
}

void etcd_streams_progress(struct rp_etcd_service *e)
{
	struct rp_list *n;

	rp_list_foreach (n, &e->streams) {
		struct etcd_stream *s = rp_list_entry(n, struct etcd_stream, link);

		/* Do not add notifications to the backlog of a client that is not reading. */
		if (rp_list_empty(&s->backlog))
			rp_hmap_each(&s->watches, progress_tick, NULL);
	}
}

static void watch_recheck(struct rp_hmap_node *n, void *ctx)
{
	const struct rp_api_caller *caller = ctx;
	struct etcd_watch *w = watch_of_node(n);
	struct rp_span key = etcd_watch_client_key(w), end = {0};
	const char *message = NULL;
	char text[256];
	int code;

	if (w->kind == ETCD_WATCH_ENDED)
		return;
	if (w->kind == ETCD_WATCH_KEYS) {
		rp_kv_watcher_range(w->watcher, &key, &end);
		code = rp_auth_check(w->stream->e->auth, RP_API_READ, key, end, caller, &message);
		if (code == RP_GRPC_OK && w->kv != rp_rpc_store(w->stream->e->rpc, key, end)) {
			code = RP_GRPC_INVALID_ARGUMENT;
			message =
				"ringpost: a change of local_prefix or zone_prefix has assigned the watched keys to another store; read the keys and watch them again";
		}
	} else {
		code = rp_auth_check_consumer(w->stream->e->auth, key, caller, &message);
	}
	if (code == RP_GRPC_OK)
		return;
	refusal_text(text, sizeof(text), code, message);
	/*
	 * Close the consumer as lost, because an evicted consumer would keep its unacked messages.
	 */
	watch_stop(w, RP_QUEUE_CLOSE_LOST);
	etcd_watch_end(w, text, 0);
}

void etcd_streams_recheck(struct rp_etcd_service *e)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &e->streams) {
		struct etcd_stream *s = rp_list_entry(n, struct etcd_stream, link);
		struct rp_api_caller caller = rp_auth_login_caller(e->auth, s->call, &s->login);

		rp_hmap_each(&s->watches, watch_recheck, &caller);
	}
}

/* Lets a key watch that has had all its events resume at the present revision. */
static void progress_before_end(struct rp_hmap_node *n, void *ctx)
{
	struct etcd_watch *w = watch_of_node(n);

	if (w->kind != ETCD_WATCH_KEYS)
		return;
	/* Older Go clients resume at a notification's revision, and would see its events twice. */
	if (rp_kv_watcher_progress(w->watcher) <= w->last_revision)
		return;
	/*
	 * A program that has not asked for progress may take the first event of a response
	 * unchecked. That risk is justified only if the watch would otherwise fail as compacted.
	 */
	if (w->progress_notify || w->resume_revision < rp_kv_watcher_compacted(w->watcher))
		watch_progress(w);
}

static void stream_end_unavailable(struct etcd_stream *s, const char *reason)
{
	struct rp_grpc_call *call = s->call;

	/* The events in the backlog are lost with the stream. */
	if (rp_list_empty(&s->backlog))
		rp_hmap_each(&s->watches, progress_before_end, NULL);
	stream_destroy(s, RP_QUEUE_CLOSE_EVICTED);
	rp_grpc_call_set_user(call, NULL);
	rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, reason);
}

void etcd_streams_end_due(struct rp_etcd_service *e)
{
	struct rp_list *n, *t;

	if (e->streams_end_ns != 0 && e->streams_end_ns <= e->rpc->now_ns) {
		e->streams_end_ns = 0;
		rp_list_foreach_safe (n, t, &e->streams) {
			struct etcd_stream *s = rp_list_entry(n, struct etcd_stream, link);

			if (s->end_reason && s->end_ns <= e->rpc->now_ns)
				stream_end_unavailable(s, s->end_reason);
			else if (s->end_reason)
				etcd_streams_schedule_end(e, s->end_ns);
		}
	}
}

static void raft_store_check(struct rp_hmap_node *n, void *ctx)
{
	struct etcd_watch *w = watch_of_node(n);

	*(bool *)ctx |= w->kind == ETCD_WATCH_KEYS && w->kv == w->stream->e->kv;
}

void etcd_streams_leader_lost(struct rp_etcd_service *e)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &e->streams) {
		struct etcd_stream *s = rp_list_entry(n, struct etcd_stream, link);
		bool needs_leader = false;

		rp_hmap_each(&s->watches, raft_store_check, &needs_leader);
		if (needs_leader && rp_rpc_leader_missing(e->rpc, s->call))
			stream_end_unavailable(s, RP_API_TEXT_NO_LEADER);
	}
}

void etcd_streams_stop(struct rp_etcd_service *e, const char *message)
{
	while (!rp_list_empty(&e->streams))
		stream_end_unavailable(
			rp_list_entry(e->streams.next, struct etcd_stream, link), message);
}

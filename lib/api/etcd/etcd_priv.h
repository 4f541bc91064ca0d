/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Inside of the services.
 *
 *   etcd.c      creation, timers, stop
 *   call.c      unary calls that wait for an answer: tokens, -EAGAIN, physical compaction
 *   convert.c   protobuf <-> operations of the store
 *   policy.c    checks of access, part by part
 *   kv_*.c      the KV service: plain keys, txns, queue traffic
 *   watch.c     streams and their watches; consumer.c those that are consumers of a queue
 *   process*.c requests and workers without keys
 *   cluster.c, maintenance.c, http.c, peer.c, peer_codec.c
 *
 * Ownership: a unary call that cannot be answered at once becomes a struct etcd_call, which lives
 * until its answer came even when the client is gone (then `call` is NULL).
 */

#include <api/etcd/service.h>
#include <api/http/request.h>
#include <api/rpc/alias.h>
#include <api/rpc/call.h>
#include <api/rpc/queue_status.h>
#include <kv/mvcc/lease.h>
#include <kv/mvcc/watch.h>
#include "txn_shape_priv.h"

/* The generated headers are included where they are used. */
typedef struct Etcdserverpb__DeleteRangeRequest Etcdserverpb__DeleteRangeRequest;
typedef struct Etcdserverpb__DeleteRangeResponse Etcdserverpb__DeleteRangeResponse;
typedef struct Etcdserverpb__PutRequest Etcdserverpb__PutRequest;
typedef struct Etcdserverpb__PutResponse Etcdserverpb__PutResponse;
typedef struct Etcdserverpb__RangeRequest Etcdserverpb__RangeRequest;
typedef struct Etcdserverpb__RangeResponse Etcdserverpb__RangeResponse;
typedef struct Etcdserverpb__TxnRequest Etcdserverpb__TxnRequest;
typedef struct Etcdserverpb__TxnResponse Etcdserverpb__TxnResponse;
typedef struct Etcdserverpb__WatchCreateRequest Etcdserverpb__WatchCreateRequest;
typedef struct Etcdserverpb__WatchResponse Etcdserverpb__WatchResponse;
typedef struct Mvccpb__Event Mvccpb__Event;
typedef struct Mvccpb__KeyValue Mvccpb__KeyValue;

/** Above this a stream's requests are not read until its client has read the answers. */
#define ETCD_STREAM_OUT_BYTES 65536u
/** Blocked watches of a stream that are tried again at once when there is room. */
#define ETCD_RESUME_BURST 16
/** Txns in each other that are unpacked; etcd's limit of operations allows no more. */
#define ETCD_TXN_DEPTH_MAX 128u
#define ETCD_VERSION RP_ETCD_VERSION
#define ETCD_VERSION_CLUSTER RP_ETCD_VERSION

/** "3.5.0" */
#define ETCD_DOWNGRADE_BYTES 16

struct etcd_call;
struct etcd_stream;

#define ETCD_ALARMS 2
#define ETCD_ALARM_MEMBERS_MAX 64

/** Which members have an alarm, beside this node. */
struct etcd_alarm {
	uint64_t members[ETCD_ALARM_MEMBERS_MAX];
	uint32_t count;
	bool own; /**< this node has it, too; of meaning while count > 0 */
};

struct rp_etcd_service {
	struct rp_rpc *rpc;
	struct rp_auth *auth;
	const struct rp_etcd_backend *backend;
	struct rp_kv *kv;
	struct rp_http_handler http[4]; /**< borrowed by the server */

	struct rp_list waiting;	    /**< struct etcd_call: the ring had no room */
	struct rp_list compactions; /**< struct etcd_call: wait for memory to be freed */
	uint32_t waiting_count;

	uint64_t streams_end_ns; /**< when etcd_streams_end_due() has work; 0: never */
	struct rp_list keepalives, keepalives_unsent,
		keepalives_waiting;	       /**< struct etcd_keepalive */
	struct rp_list mutexes, mutexes_ready; /**< struct etcd_mutex */
	struct rp_list observers;	       /**< struct etcd_observer */

	struct rp_list streams;
	struct rp_hmap consumers;  /**< struct etcd_watch by handle */
	struct rp_hmap identities; /**< the same, by a hash of queue and uuid */
	struct rp_list
		retry_streams; /**< struct etcd_stream: to be told of room by rp_etcd_run() */
	uint64_t consumer_last;
	uint64_t progress_next_ns;

	uint64_t retried_ns;		       /**< when clients without room were tried last */
	uint32_t snapshots;		       /**< streams under way */
	struct etcd_alarm alarms[ETCD_ALARMS]; /**< NOSPACE, CORRUPT */
	char downgrade_target[ETCD_DOWNGRADE_BYTES]; /**< "" = no downgrade is under way */

	/* Scratch of one watch response: two key-values an event. */
	Mvccpb__KeyValue *kvs;
	Mvccpb__Event *events, **event_pointers;
	uint32_t kvs_size, events_size, event_pointers_size;
};

/* ---- calls ---- */

enum etcd_call_kind {
	ETCD_CALL_PUT,
	ETCD_CALL_DELETE,
	ETCD_CALL_TXN,
	ETCD_CALL_QUEUE_PUT,
	ETCD_CALL_QUEUE_ACK,
	ETCD_CALL_QUEUE_GET,
	ETCD_CALL_QUEUE_TXN,
	ETCD_CALL_COMPACT,
};

struct etcd_call {
	struct rp_call base;
	struct rp_list link;
	struct rp_etcd_service *e;
	enum etcd_call_kind kind;
	struct rp_span key;	      /**< as the client client_key it: for the answer */
	const struct rp_kv_txn *txn;  /**< TXN, QUEUE_TXN: as the client sent it */
	struct rp_kv_result guard;    /**< QUEUE_TXN: of its compares and reads */
	struct rp_etcd_queue_op *ops; /**< QUEUE_*: in the arena */
	uint32_t op_count;
	void (*on_answer)(struct etcd_call *c, const struct rp_etcd_queue_answer *answer);
	bool waits; /**< counted in waiting_count */
};

/** A call that waits; NULL: there are too many, and it has been refused. take: request. */
struct etcd_call *etcd_call_new(struct rp_etcd_service *e, struct rp_grpc_call *call,
	enum etcd_call_kind kind, ProtobufCMessage *request);
struct etcd_call *etcd_call_find(struct rp_etcd_service *e, uint64_t token);
/** Gives its queue operation to the backend, or lets it wait. */
void etcd_call_queue(struct etcd_call *c);
void etcd_calls_run(struct rp_etcd_service *e);
void etcd_write_done(void *done_ctx, int status, const char *message, const struct rp_kv_result *r);
void etcd_compactions_run(struct rp_etcd_service *e);

/* ---- conversion ---- */

struct rp_kv_range etcd_range_of(const Etcdserverpb__RangeRequest *r);
struct rp_kv_put etcd_put_of(const Etcdserverpb__PutRequest *p);
struct rp_kv_delete etcd_delete_of(const Etcdserverpb__DeleteRangeRequest *d);
/** The txn, and all it refers to, in the arena; bytes stay the request's. */
struct rp_kv_txn *etcd_txn_of(struct rp_arena *a, const Etcdserverpb__TxnRequest *t);
void etcd_kv_fill(Mvccpb__KeyValue *kv, const struct rp_kv_version *v, bool keys_only);
/** Answers in the arena. `client_key`: the key to show instead of the stored one, unless empty. */
Etcdserverpb__RangeResponse *etcd_range_response(
	struct rp_arena *a, const struct rp_kv_range_result *r, struct rp_span client_key);
Etcdserverpb__PutResponse *etcd_put_response(
	struct rp_arena *a, const struct rp_kv_version *prev, struct rp_span client_key);
/** Also of a delete that became a txn of several (etcd_txn_split_deletes()). */
Etcdserverpb__DeleteRangeResponse *etcd_delete_response(
	struct rp_arena *a, const struct rp_kv_op_result *r, struct rp_span client_key);
/** `asked` is the txn before etcd_txn_split_deletes(). */
Etcdserverpb__TxnResponse *etcd_txn_response(
	struct rp_arena *a, const struct rp_kv_txn_result *r, const struct rp_kv_txn *asked);
Etcdserverpb__ResponseHeader *etcd_nested_header(struct rp_arena *a, int64_t revision);

/* ---- KV service ---- */

extern const struct rp_grpc_call_ops etcd_range_ops, etcd_put_ops, etcd_delete_ops, etcd_txn_ops,
	etcd_compact_ops;

/** Text for a key that is RP_KEY_INVALID, or a SINK where no client may: why, and what was
 * expected. */
void etcd_key_error_text(const struct rp_route_key *k, char *out, size_t size);
/** Gives the txn to backend->propose(); the call is answered by its kind. */
void etcd_propose(struct etcd_call *c, const struct rp_kv_txn *txn);
/**
 * The txn with each ranged delete that meets keys below /q/ or /queue/ turned into a nested txn of
 * up to three deletes around them; the same txn when there is none.
 */
const struct rp_kv_txn *etcd_txn_split_deletes(struct rp_arena *a, const struct rp_kv_txn *t);
/** The canonical spelling of a registry key, in the arena. */
struct rp_span etcd_canonical(struct rp_arena *a, const struct rp_route_key *k);

/* kv_queue.c; the request is taken, the call answered now or later. */
void etcd_queue_put(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__PutRequest *request, const struct rp_route_key *key);
void etcd_queue_delete(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__DeleteRangeRequest *request, const struct rp_route_key *key);
void etcd_queue_get(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__RangeRequest *request, const struct rp_route_key *key);
/** Makes a queue operation of an operation of the store: 0, or a status and *message. */
int etcd_queue_op_of(struct rp_etcd_queue_op *out, const struct rp_kv_op *op,
	const struct rp_route_key *key, const struct rp_etcd_caller *caller, const char **message);
/**
 * Checks that the caller may write to every queue that the node can later write to because of this
 * put: the reply queue of a job, and the replay destination in the head of a dead letter.
 * Returns 0, or a gRPC status with a text in *message.
 */
int etcd_queue_check_destinations(struct rp_etcd_service *e, const struct rp_etcd_queue_op *op,
	const struct rp_etcd_caller *caller, const char **message);
/** Checks that the caller may write to the reply queue that a put on a queue's record names. */
int etcd_queue_check_record(struct rp_etcd_service *e, struct rp_span value,
	const struct rp_etcd_caller *caller, const char **message);
/** The message of an answer as a KeyValue under the key that the client named. */
Mvccpb__KeyValue *etcd_queue_kv(
	struct rp_arena *a, const struct rp_etcd_queue_answer *answer, struct rp_span key);

/* ---- watch service ---- */

enum etcd_watch_kind {
	ETCD_WATCH_KEYS,     /**< has a watcher in the store */
	ETCD_WATCH_CONSUMER, /**< of a queue */
	ETCD_WATCH_ENDED,    /**< by the server; known until its client cancels it */
};

/** A message that could not be queued. */
struct etcd_backlog_entry {
	struct rp_list link;
	size_t length;
	uint8_t data[];
};

/** A delivery on its way to the socket. */
struct etcd_unwritten {
	struct rp_list link;
	uint64_t consumer, idx;
	int64_t mod_revision;
};

struct etcd_stream {
	struct rp_list link;	   /**< on e->streams */
	struct rp_list retry_link; /**< on e->retry_streams */
	struct rp_etcd_service *e;
	struct rp_grpc_call *call;
	struct rp_hmap watches;	  /**< struct etcd_watch by id */
	struct rp_list blocked;	  /**< struct etcd_watch: key watches without room */
	struct rp_list starved;	  /**< struct etcd_watch: consumers refused a delivery */
	struct rp_list backlog;	  /**< struct etcd_backlog_entry */
	struct rp_list unwritten; /**< struct etcd_unwritten, in order of sending */
	struct rp_etcd_login login;
	int64_t id_next;
	const char *end_reason; /**< not NULL: the stream ends with UNAVAILABLE at end_ns */
	uint64_t end_ns;
	uint32_t consumer_count;
	bool paused;
};

struct etcd_watch {
	struct rp_hmap_node node;     /**< in stream->watches by id */
	struct rp_hmap_node handle;   /**< in e->consumers */
	struct rp_hmap_node identity; /**< in e->identities */
	struct rp_list link;	      /**< on blocked or starved */
	struct etcd_stream *stream;
	enum etcd_watch_kind kind;
	struct rp_kv_watcher *watcher; /**< KEYS */
	bool progress_notify, fragment;
	bool alias;	       /**< its range was inside /queue/ */
	bool sent;	       /**< something since the last progress tick */
	int64_t last_revision; /**< CONSUMER: of the last header it was sent */
	uint8_t uuid[RP_UUID_BYTES];
	uint32_t name_length, client_key_length;
	size_t charged_bytes; /**< what the stream's call is charged for the watch */
	/** Queue name (CONSUMER), then the key as the client client_key it (CONSUMER, registry
	 * keys).
	 */
	uint8_t bytes[];
};

extern const struct rp_grpc_call_ops etcd_watch_stream_ops;

static inline int64_t etcd_watch_id(const struct etcd_watch *w)
{
	return (int64_t)w->node.key;
}
static inline struct rp_span etcd_watch_client_key(const struct etcd_watch *w)
{
	return (struct rp_span){.data = w->bytes + w->name_length, .length = w->client_key_length};
}
/** Sends now, or parks until there is room; for what must not be lost. */
void etcd_stream_send(struct etcd_stream *s, const Etcdserverpb__WatchResponse *m);
/** Sends only with room to spare: 0 or -EAGAIN, and `room` comes by etcd_stream_room(). */
int etcd_stream_try_send(
	struct etcd_stream *s, const Etcdserverpb__WatchResponse *m, uint64_t cookie);
void etcd_stream_refuse(struct etcd_stream *s, const char *reason);
/** Takes the watch out of its stream and frees it. */
void etcd_watch_free(struct etcd_watch *w);
/** Ends it by the server with a reason (NULL: compaction, with its revision). */
void etcd_watch_end(struct etcd_watch *w, const char *reason, int64_t compact_revision);
/** Allocated with an id, in the stream. */
struct etcd_watch *etcd_watch_new(
	struct etcd_stream *s, int64_t id, struct rp_span name, struct rp_span client_key);
void etcd_watch_created(struct etcd_watch *w, int64_t revision);
void etcd_stream_flush(struct etcd_stream *s);
void etcd_stream_respond(
	struct etcd_stream *s, Etcdserverpb__WatchResponse *m, int64_t id, int64_t revision);
void etcd_streams_schedule_end(struct rp_etcd_service *e, uint64_t at_ns);
void etcd_watch_charge(struct etcd_watch *w, size_t bytes);
int64_t etcd_watch_revision(const struct etcd_watch *w);
void etcd_streams_progress(struct rp_etcd_service *e);
void etcd_streams_retry(struct rp_etcd_service *e);
/** Ends the watches that would be refused now. */
void etcd_streams_recheck(struct rp_etcd_service *e);
void etcd_streams_stop(struct rp_etcd_service *e);
/** etcd clients open a new stream without any backoff, so the server delays a temporary refusal. */
#define ETCD_RETRY_DELAY_NS (250 * RP_NS_PER_MS)
/**
 * Makes the stream ignore further requests and end with UNAVAILABLE after `delay_ns`. Of several
 * calls the earliest deadline counts. `reason` must outlive the stream.
 */
void etcd_stream_end_in(struct etcd_stream *s, uint64_t delay_ns, const char *reason);
/** Ends the streams that are due. Returns when to call it again, or RP_NEVER. */
void etcd_streams_end_due(struct rp_etcd_service *e);

/* consumer.c */
/** A create request for a consumer key: created or refused. */
void etcd_consumer_create(struct etcd_stream *s, const Etcdserverpb__WatchCreateRequest *r,
	int64_t id, const struct rp_route_key *key);
/** The consumer is over; tells the backend and unhooks. The watch stays its stream's. */
void etcd_consumer_close(struct etcd_watch *w, enum rp_etcd_consumer_end why);
void etcd_consumer_notify_space(struct etcd_watch *w);
void etcd_consumer_written(struct etcd_stream *s, uint64_t cookie);

/* ---- lease.c, keepalive.c ---- */

extern const struct rp_grpc_call_ops etcd_lease_grant_ops, etcd_lease_revoke_ops,
	etcd_lease_keepalive_ops, etcd_lease_time_to_live_ops, etcd_lease_leases_ops;
/** Asks the node that counts it; `done` exactly once. */
void etcd_lease_query_owner(struct rp_etcd_service *e, const struct rp_kv_lease *lease, bool renew,
	rp_etcd_lease_fn done, void *done_ctx);
/** Answers that found no room are tried again, and nodes that gave none are asked again. */
void etcd_keepalives_run(struct rp_etcd_service *e);
/** When one of those that wait is to be asked again; RP_NEVER. */
uint64_t etcd_keepalives_next_ns(const struct rp_etcd_service *e);
void etcd_keepalives_stop(struct rp_etcd_service *e);
void etcd_keepalives_free(struct rp_etcd_service *e);

/* ---- mutex.c, lock.c, election.c ---- */

extern const struct rp_grpc_call_ops etcd_lock_ops, etcd_unlock_ops, etcd_campaign_ops,
	etcd_proclaim_ops, etcd_leader_ops, etcd_observe_ops, etcd_resign_ops;
/** Those whose predecessor has gone. */
void etcd_mutexes_run(struct rp_etcd_service *e);
void etcd_mutexes_stop(struct rp_etcd_service *e);
void etcd_mutexes_free(struct rp_etcd_service *e);
/** End the waiting Lock and Campaign calls, and the Observe streams, that would be refused now. */
void etcd_mutexes_recheck(struct rp_etcd_service *e);
void etcd_observers_recheck(struct rp_etcd_service *e);
void etcd_observers_stop(struct rp_etcd_service *e);

/* ---- the rest ---- */

extern const struct rp_grpc_call_ops etcd_member_add_ops, etcd_member_list_ops, etcd_alarm_ops,
	etcd_status_ops, etcd_hash_ops, etcd_hash_kv_ops, etcd_member_remove_ops,
	etcd_member_update_ops, etcd_member_promote_ops, etcd_defragment_ops, etcd_move_leader_ops,
	etcd_downgrade_ops, etcd_snapshot_ops;

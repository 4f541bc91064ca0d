/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Declarations that the files of the Watch service share; watch.c has an overview. All functions
 * run on the control thread.
 */

#include <api/etcd/value.h>
#include <api/grpc/response.h>
#include <queue/service.h>

#include "convert_priv.h"
#include "etcd_priv.h"

typedef struct Etcdserverpb__WatchCreateRequest Etcdserverpb__WatchCreateRequest;
typedef struct Etcdserverpb__WatchResponse Etcdserverpb__WatchResponse;

/** The number of blocked watches that a stream resumes at once when space returns. */
#define ETCD_RESUME_BURST 16

/** A batch of several events above this size is encoded in slices. */
#define ETCD_WATCH_SLICED_BYTES (2u << 20)

enum etcd_watch_kind {
	ETCD_WATCH_KEYS,     /**< A watch on stored keys, with a watcher in the store. */
	ETCD_WATCH_CONSUMER, /**< A consumer of a queue. */
	/** Cancelled by the server. The id stays in use until the client cancels the watch too. */
	ETCD_WATCH_ENDED,
};

/** An encoded response that the connection has not taken yet. */
struct etcd_backlog_entry {
	struct rp_list link;
	struct rp_grpc_response response;
	size_t charged_bytes;
	uint64_t cookie; /**< See etcd_stream_try_send(). */
	/** If not NULL, the entry only keeps the place of events that are still being encoded. */
	struct etcd_sliced *producer;
	size_t expected_bytes; /**< The approximate size of the producer's events. */
};

/** A response with deliveries that the connection has taken but not yet written to the socket. */
struct etcd_unwritten {
	struct rp_list link;
	int64_t watch_id;
	uint64_t handle;      /**< Tells the consumer from a later one with the same watch id. */
	int64_t mod_revision; /**< The revision of the last delivery in the response. */
};

/** One Watch stream, which carries any number of watches. */
struct etcd_stream {
	struct rp_list link;	   /**< In rp_etcd_service.streams. */
	struct rp_list retry_link; /**< In rp_etcd_service.retry_streams, or in no list. */
	struct rp_etcd_service *e;
	struct rp_grpc_call *call;
	struct rp_hmap watches; /**< The watches (struct etcd_watch), by id. */
	struct rp_list blocked; /**< The key watches whose events found no space. */
	struct rp_list starved; /**< The consumers whose delivery found no space. */
	/** The responses that wait for space (struct etcd_backlog_entry). */
	struct rp_list backlog;
	/** The deliveries in the connection (struct etcd_unwritten), oldest first. */
	struct rp_list unwritten;
	struct rp_api_login login;
	uint64_t queue_user; /**< rp_auth_queue_user() at the latest create request. */
	/** The next candidate for an automatically assigned watch id. */
	int64_t id_next;
	/** If not NULL, the stream ends with UNAVAILABLE and this text at `end_ns`. */
	const char *end_reason;
	uint64_t end_ns;
	uint32_t consumer_count;
	/** The service has stopped reading requests from the stream. */
	bool paused;
	/** The key watches have had their turn, and no consumer has sent anything since. */
	bool keys_went_first;
};

/** One watch on a stream. */
struct etcd_watch {
	struct rp_hmap_node node; /**< In etcd_stream.watches; the key is the watch id. */
	/** In etcd_stream.blocked or etcd_stream.starved, or in no list. */
	struct rp_list link;
	struct etcd_stream *stream;
	enum etcd_watch_kind kind;
	struct rp_kv_watcher *watcher;	/**< Key watches only. */
	struct etcd_consumer *consumer; /**< Consumers only. */
	struct rp_kv *kv;		/**< The store whose revisions the watch reports. */
	/** Options from the WatchCreateRequest. */
	bool progress_notify, fragment;
	/** The client watches a range inside /queue/, so the keys of events are translated. */
	bool alias;
	/** An event has been sent since the last periodic progress notification. */
	bool sent;
	/** The client knows that it has all events up to this revision. */
	int64_t last_revision;
	/** The client of a key watch would resume at this revision, or at a later one. */
	int64_t resume_revision;
	uint64_t queue_user; /**< The user against whose limit this watch counts, or 0. */
	uint32_t name_length, client_key_length;
	size_t charged_bytes; /**< The memory that the stream's call is charged for this watch. */
	/**
	 * The queue name (consumers only), followed by the key as the client spelled it (consumers
	 * and watches on one record).
	 */
	uint8_t bytes[];
};

/** The gRPC handler of the Watch service. */
extern const struct rp_grpc_call_ops etcd_watch_stream_ops;

/** Returns the id by which the client knows the watch. */
static inline int64_t etcd_watch_id(const struct etcd_watch *w)
{
	return (int64_t)w->node.key;
}
/** Returns the key as the client spelled it, or an empty span if the stored keys are shown. */
static inline struct rp_span etcd_watch_client_key(const struct etcd_watch *w)
{
	return (struct rp_span){.data = w->bytes + w->name_length, .length = w->client_key_length};
}
/**
 * Sends a response that must not be lost. The response joins the backlog if the connection has no
 * space.
 */
void etcd_stream_send(struct etcd_stream *s, const Etcdserverpb__WatchResponse *m);

/**
 * Sends a response only if the backlog is empty and the response fits the client's HTTP/2 window.
 *
 * @param cookie If not 0, passed to etcd_consumer_written() when the response is in the socket.
 * @return 0, or -EAGAIN if nothing was sent. The stream's blocked and starved watches are then
 *   retried later.
 */
int etcd_stream_try_send(
	struct etcd_stream *s, const Etcdserverpb__WatchResponse *m, uint64_t cookie);

/**
 * Returns false if the stream takes no response at present, which spares the work of encoding one.
 * The stream's blocked and starved watches are then retried later.
 */
bool etcd_stream_is_writable(struct etcd_stream *s);

/** Refuses a create request as etcd does, with a response that is both created and canceled. */
void etcd_stream_refuse(struct etcd_stream *s, const char *reason);

/**
 * Removes a watch from its stream and frees the watch. The watcher or the consumer must have been
 * closed.
 */
void etcd_watch_free(struct etcd_watch *w);

/**
 * Tells the client that the server has cancelled a watch. The state of the watch is not changed.
 *
 * @param reason The cancel_reason, or NULL if the watch ends because of a compaction.
 * @param compact_revision The compacted revision in that case, and 0 otherwise.
 */
void etcd_watch_end(struct etcd_watch *w, const char *reason, int64_t compact_revision);

/**
 * Creates a watch of the kind ETCD_WATCH_KEYS and adds the watch to a stream. Never returns NULL.
 *
 * @param id A watch id that is unused on this stream.
 * @param name,client_key The queue name and the client's spelling of the key. Both are copied and
 *   may be empty.
 */
struct etcd_watch *etcd_watch_new(
	struct etcd_stream *s, int64_t id, struct rp_span name, struct rp_span client_key);

/** Counts a watch that is no open consumer against the limit of a queue user, until it is freed. */
void etcd_watch_count(struct etcd_watch *w);

/** Sends the response that confirms a new watch, with `revision` in the header. */
void etcd_watch_created(struct etcd_watch *w, int64_t revision);

/** Makes etcd_streams_retry() resume the stream, for which no space notification may be due. */
void etcd_stream_retry_soon(struct etcd_stream *s);

/**
 * Adds a response to the backlog, and charges the stream's call for the memory.
 *
 * @param response The response, which the backlog takes over.
 * @param before The entry that the response precedes, or NULL for the end of the backlog.
 */
struct etcd_backlog_entry *etcd_stream_defer(
	struct etcd_stream *s, struct rp_grpc_response response, struct etcd_backlog_entry *before);

/** Removes an entry from the backlog and frees it, together with its producer. */
void etcd_stream_drop(struct etcd_stream *s, struct etcd_backlog_entry *entry);

/**
 * Fills a protobuf event, which then points into `event` and into the two entries of `kvs`.
 *
 * @param client_key Replaces the stored key unless empty.
 */
void etcd_event_fill(Mvccpb__Event *out, Mvccpb__KeyValue *kvs, const struct rp_kv_event *event,
	struct rp_span client_key);

/**
 * Sends a large batch of events, which is encoded in slices. Everything else that the stream sends
 * waits behind the batch. The function takes references to the events.
 *
 * @param events_bytes The approximate size of the encoded events.
 * @param fragment_bytes The size below which a response with several events must stay.
 * @return 0, or -EAGAIN as etcd_stream_try_send() does.
 */
int etcd_watch_send_sliced(struct etcd_watch *w, int64_t revision, const struct rp_kv_event *events,
	uint32_t count, size_t events_bytes, size_t fragment_bytes);

/**
 * Sends a delivery whose value is produced in slices. Everything else that the stream sends waits
 * behind the delivery. The backlog must be empty.
 *
 * @param m A response with one PUT event that lacks its value. The response is copied.
 * @param value The event's value, which borrows from `buffer`. Ownership passes to this function,
 *   and so does one reference to the buffer.
 * @param expected_bytes The memory that the delivery is charged for until its size is known.
 * @param cookie See etcd_stream_try_send().
 */
void etcd_stream_send_value(struct etcd_stream *s, const Etcdserverpb__WatchResponse *m,
	struct rp_value value, struct rp_buffer *buffer, size_t expected_bytes, uint64_t cookie);

/** Sends as much of the backlog as possible, and resumes reading if the stream has drained. */
void etcd_stream_flush(struct etcd_stream *s);

/** Sets the header and the watch id of `m`, and sends `m` with etcd_stream_send(). */
void etcd_stream_respond(
	struct etcd_stream *s, Etcdserverpb__WatchResponse *m, int64_t id, int64_t revision);

/**
 * Schedules a scan for streams that are due to end at `at_ns`, but no sooner than 20 ms from now.
 */
void etcd_streams_schedule_end(struct rp_etcd_service *e, uint64_t at_ns);

/** Charges `bytes` of memory to the stream's caller until the watch is freed. */
void etcd_watch_charge(struct etcd_watch *w, size_t bytes);

/**
 * Returns the revision for a response without events: the consumer's own revision, or else the
 * store's.
 */
int64_t etcd_watch_revision(const struct etcd_watch *w);

/** Sends a progress notification to every idle watch that has asked for notifications. */
void etcd_streams_progress(struct rp_etcd_service *e);

/**
 * Resumes sending on each stream in rp_etcd_service.retry_streams. A stream that joins the list
 * during this call waits for the next call.
 */
void etcd_streams_retry(struct rp_etcd_service *e);

/** Cancels the watches whose caller has lost the required permission. */
void etcd_streams_recheck(struct rp_etcd_service *e);

/**
 * Ends the Watch streams whose client requires a leader, because the member has lost its leader.
 */
void etcd_streams_leader_lost(struct rp_etcd_service *e);

/** Ends every Watch stream with UNAVAILABLE and a static `message`. */
void etcd_streams_stop(struct rp_etcd_service *e, const char *message);
/** etcd clients open a new stream without any backoff, so the server delays a temporary refusal. */
#define ETCD_RETRY_DELAY_NS (250 * RP_NS_PER_MS)
/**
 * Makes the stream ignore further requests and end with UNAVAILABLE after `delay_ns`. Of several
 * calls the earliest deadline counts. `reason` must outlive the stream.
 */
void etcd_stream_end_in(struct etcd_stream *s, uint64_t delay_ns, const char *reason);

/** Ends the streams whose deadline from etcd_stream_end_in() has passed. */
void etcd_streams_end_due(struct rp_etcd_service *e);

/* ---- consumer.c ---- */
/**
 * Handles a create request for a consumer key, and sends the confirmation or the refusal.
 *
 * @param id The id for the new watch.
 * @param key The parsed consumer key.
 */
void etcd_consumer_create(struct etcd_stream *s, const Etcdserverpb__WatchCreateRequest *r,
	int64_t id, const struct rp_route_key *key);

/** Closes the consumer of a watch. The watch stays in its stream. */
void etcd_consumer_close(struct etcd_watch *w, enum rp_queue_close how);

/** Ends the consumer that `key` names for good and cancels its watch, if this node has that. */
void etcd_consumer_remove(struct rp_etcd_service *e, const struct rp_route_key *key);

/** Resumes the deliveries to a consumer whose stream had no space. */
void etcd_consumer_notify_space(struct etcd_watch *w);

/** Reports that the deliveries up to the one that `cookie` names are in the socket. */
void etcd_consumer_written(struct etcd_stream *s, uint64_t cookie);

/**
 * Returns rp_auth_user_hash() of the user who watches the consumer that `key` names, or 0 if this
 * node has no such watch.
 */
uint64_t etcd_consumer_user(struct rp_etcd_service *e, const struct rp_route_key *key);

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Byte streams between shards. See deliver.h.
 *
 * Each end of a stream has a random id, which changes with every reset. Every frame carries the ids
 * of both ends, so a frame from before a reset is recognized on either path. An end repeats OPEN
 * until it receives a handshake frame that names its id. An open end answers OPEN with OPENED, and
 * resets itself if the peer's id has changed.
 *
 * A shard first assumes that a peer has this node's numbers of shards and links. The handshake
 * frames carry the true numbers, and the shard then divides its hashes again if necessary.
 *
 * DATA frames carry the bytes in stream.out, and LARGE frames carry the records in stream.large.
 * Two rules keep the bytes of one hash in order. A large record starts only when the bytes that
 * were in stream.out at its turn have left. Bytes that are sent while their hash has a large record
 * wait with that record, and move to stream.out when the record has left.
 *
 * The hashes share the large lane fairly, and each is congested by its own bytes there. Some
 * senders cannot wait, such as the replication of a durable queue. Their small records must not
 * keep stream.out congested for everybody, so the excess waits in the lane too, behind *empty*
 * records.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/bytebuf.h>
#include <base/util/hmap.h>
#include <base/util/list.h>
#include <base/util/log_limit.h>
#include <base/util/mbuf.h>
#include <base/util/node_name.h>
#include <base/util/rand.h>
#include <cluster/deliver/deliver.h>
#include <cluster/deliver/fair_queue.h>
#include <cluster/deliver/load_meter.h>
#include <model/name_hash.h>
#include <net/tcp/anchor.h>

/* The bytes before the payload in the frames that this version sends. */
#define HEAD_BYTES ((uint32_t)(RP_FRAME_HEADER_BYTES + sizeof(struct rp_frame_data)))
/* A receiver without data of its own returns credit after this many bytes or frames. */
#define CREDIT_BYTES (RP_DELIVER_WINDOW_BYTES_MIN / 2)
#define CREDIT_FRAMES (RP_DELIVER_WINDOW_FRAMES / 4)
/* Large records leave this fraction of the window, and this many frames, to small records. */
#define RESERVE_DIVISOR 8
#define RESERVE_FRAMES 16
/* A stream with this many unsent bytes is congested, until half of the bytes have been sent. */
#define BACKLOG_BYTES (256u << 10)
/* Only senders that ignore congestion take stream.out to this size. */
#define OUT_BYTES_MAX (2 * BACKLOG_BYTES)
/* Once a record has this many bytes of followers, further bytes wait for the hash's next turn. */
#define FOLLOWERS_BYTES (64u << 10)
/* An empty bytebuf above this size is freed, at most once in each interval. */
#define BYTEBUF_KEEP_BYTES (64u << 10)
#define TRIM_NS RP_NS_PER_S
#define OPEN_RETRY_NS (200 * RP_NS_PER_MS)
/* The delay after a path has refused a frame, or after a shortage of mbufs. */
#define SEND_RETRY_NS (100 * RP_NS_PER_US)
/* A large record starts with its size. The whole head fits in the record's first frame. */
#define SIZE_BYTES 4
/* Fewer bytes are cheaper to copy than to refer to. */
#define SHARED_BYTES_MIN 1024
/* A copy of this size gets a buffer. A smaller copy would leave most of a buffer unused. */
#define BUFFERED_BYTES_MIN 4096
/* A frame that carries or confirms fewer bytes is no sign of a backlog that moves. */
#define BULK_BYTES_MIN 1024
/* A smaller backlog may only be waiting for a credit that is not due yet. */
#define FULL_BYTES_MIN (2 * CREDIT_BYTES)
/* A stream without credit for this part of dead_after_ns pauses, and is not merely slow. */
#define PAUSE_DIVISOR 4
/* The peer's shards and the links of both nodes each add at most RP_SHARDS_MAX - 1 boundaries. */
#define PEER_STREAMS_MAX (3 * RP_SHARDS_MAX)

/* A record of the large lane. The lane carries `head`, which starts with the size, and `rest`. */
struct large_record {
	struct fair_item turn;
	uint32_t head_bytes;	  /* The number of bytes of `head` that have not been sent. */
	uint32_t head_offset;	  /* The position of those bytes. */
	uint32_t memory_bytes;	  /* The record's part of stream_peer.memory_bytes. */
	struct rp_buffer *buffer; /* Contains `rest`, or is NULL in an empty record. */
	struct rp_span rest;	  /* The bytes that have not been sent. */
	struct rp_bytebuf followers;
	uint8_t head[];
};

/* The large records that a stream sends, and the record that the stream is receiving. */
struct large_lane {
	struct fair_queue records;
	size_t bytes;	    /* The unsent bytes of the records and of their followers. */
	size_t ahead_bytes; /* The bytes of stream.out that must precede the first record. */
	bool blocked;	    /* The user waits for unblock() because of this lane. */
	bool has_turn;	    /* The last frame with payload came from stream.out. */
	/* The stream's sent.bytes and the time when the lane waited; see large_time_path(). */
	uint32_t mark_bytes;
	uint64_t mark_ns;
	uint64_t confirmed_ns; /* The `mark_ns` of the last mark that the peer has passed. */
	struct rp_buffer *in;
	uint32_t in_bytes, in_received_bytes;
};

/* Counts of frames with payload and of their payload bytes. Both counts wrap around. */
struct position {
	uint32_t frames, bytes;
};

enum stream_state {
	STREAM_OPENING, /* The handshake is in progress, and outgoing bytes wait. */
	STREAM_OPEN,
	STREAM_BROKEN, /* Bytes were dropped inside a callback. The next poll resets the stream. */
};

struct stream {
	struct stream_peer *peer;
	uint32_t first_hash, last_hash;
	enum stream_state state;
	struct rp_bytebuf out, in;
	struct large_lane large;
	struct rp_list due; /* The entry in rp_deliver.due. */
	uint32_t id, remote_id;
	uint32_t window_bytes;
	struct position sent, acked;	    /* `acked` is what the peer has processed. */
	struct position received, reported; /* `reported` is what the peer was told. */
	uint32_t call;			    /* The id that sent the unfinished gRPC call, or 0. */
	bool handshake_due;		    /* OPEN or OPENED must be sent. */
	bool blocked;			    /* The user waits for unblock(). */
	bool has_guest_turn;		    /* unblock() has been called since the guest's turn. */
	uint8_t version;
	uint32_t guest_turn_poll; /* The rp_deliver.polls at which `has_guest_turn` was set. */
	uint64_t opening_ns;	  /* When the handshake began. */
	uint64_t retry_ns;
	uint64_t bulk_ns; /* See rp_deliver_bulk_ns(). */
	struct load_meter meter;
	uint64_t sent_bytes, received_bytes;
	uint32_t resets;
	uint32_t asked_frames; /* sent.frames when rp_deliver_confirm() last asked for a report. */
};

/* A node to which a path exists. No stream of an unreachable peer is open or has bytes. */
struct stream_peer {
	struct rp_hmap_node by_node;
	struct rp_deliver *deliver;
	enum rp_deliver_path path;
	bool reachable;
	bool warned; /* The log already has the reason why the peer is unreachable. */
	uint8_t shards, links;
	uint8_t bundle_links; /* The number of links in the latest bundle, for inspection. */
	uint32_t stream_count;
	struct stream *streams; /* Sorted by hash. */
	uint64_t memory_bytes;
};

struct rp_deliver {
	struct rp_deliver_config config;
	const struct rp_deliver_ops *ops;
	void *ctx;
	struct rp_hmap by_node;
	struct stream_peer *peers[RP_PEERS_MAX];
	uint32_t peer_count;
	uint32_t polls;	       /* Counts the calls of rp_deliver_poll(). */
	struct stream *recent; /* The last result of stream_lookup(), or NULL. */
	struct rp_list due;    /* The streams that may have something to send. */
	uint64_t now_ns;
	uint64_t timer_ns; /* No timer is due before this time. */
	uint64_t trim_ns;
	struct rp_rand rand;
	struct rp_log_limit violation_log;
	uint8_t version_min, version_max; /* The versions that the streams may use. */
	struct rp_deliver_counters counters;
};

/* ---- The memory of a peer ---- */

static void peer_bytebuf_free(struct stream_peer *p, struct rp_bytebuf *b)
{
	p->memory_bytes -= b->capacity;
	rp_bytebuf_free(b);
}

/* Makes space for `bytes` more bytes. Returns false at the limit of the peer's memory. */
static bool peer_bytebuf_grow(struct stream_peer *p, struct rp_bytebuf *b, size_t bytes)
{
	struct rp_deliver *deliver = p->deliver;
	size_t wanted = rp_bytebuf_used(b) + bytes, capacity = wanted + wanted / 4 + 4096;
	size_t others_bytes = p->memory_bytes - b->capacity;

	/* The spare eighth keeps a nearly full bytebuf from being moved for every append. */
	if (wanted + wanted / 8 <= b->capacity)
		return rp_bytebuf_resize(b, b->capacity);
	if (others_bytes + capacity > deliver->config.peer_bytes_max)
		return false;
	if (!rp_bytebuf_resize(b, capacity))
		return false;
	p->memory_bytes = others_bytes + capacity;
	if (capacity > BYTEBUF_KEEP_BYTES && deliver->trim_ns == RP_NEVER) {
		deliver->trim_ns = deliver->now_ns + TRIM_NS;
		deliver->timer_ns = RP_MIN(deliver->timer_ns, deliver->trim_ns);
	}
	return true;
}

static inline uint8_t *peer_bytebuf_push(struct stream_peer *p, struct rp_bytebuf *b, size_t bytes)
{
	if (unlikely(rp_bytebuf_spare(b) < bytes) && !peer_bytebuf_grow(p, b, bytes))
		return NULL;
	b->length += bytes;
	return b->data + b->length - bytes;
}

static bool has_large(const struct stream *s)
{
	return !rp_list_empty(&s->large.records.items);
}

static struct large_record *large_of(struct fair_item *turn)
{
	return RP_CONTAINER_OF(turn, struct large_record, turn);
}

static size_t unsent_bytes(const struct stream *s)
{
	return rp_bytebuf_used(&s->out) + s->large.bytes;
}

/* Returns true if a large record stays within the limit of the peer's memory. */
static bool peer_has_memory(const struct stream_peer *p, uint64_t bytes)
{
	return p->memory_bytes + bytes <= p->deliver->config.peer_bytes_max;
}

static void large_free_first(struct stream *s)
{
	struct large_record *r = large_of(fair_queue_first(&s->large.records));

	s->large.bytes -= r->head_bytes + r->rest.length + rp_bytebuf_used(&r->followers);
	s->peer->memory_bytes -= r->memory_bytes;
	peer_bytebuf_free(s->peer, &r->followers);
	rp_buffer_put(r->buffer);
	fair_queue_pop(&s->large.records);
	free(r);
}

static void large_drop_received(struct stream *s)
{
	s->peer->memory_bytes -= s->large.in_bytes;
	rp_buffer_put(s->large.in);
	s->large.in = NULL;
	s->large.in_bytes = s->large.in_received_bytes = 0;
}

/* Frees the bytes that a stream has not sent or not passed on. */
static void stream_free_bytes(struct stream *s)
{
	peer_bytebuf_free(s->peer, &s->out);
	peer_bytebuf_free(s->peer, &s->in);
	while (has_large(s))
		large_free_first(s);
	fair_queue_trim(&s->large.records);
	large_drop_received(s);
}

/* ---- Streams and peers ---- */

static uint64_t node_of(const struct stream *s)
{
	return s->peer->by_node.key;
}

static inline struct stream_peer *peer_find(const struct rp_deliver *deliver, uint64_t node)
{
	struct rp_hmap_node *n = rp_hmap_find(&deliver->by_node, node);

	return n ? RP_CONTAINER_OF(n, struct stream_peer, by_node) : NULL;
}

/* Returns the stream that carries a hash, or NULL if `p` is NULL or another shard has the hash. */
static inline struct stream *stream_find(const struct stream_peer *p, uint32_t hash)
{
	for (uint32_t i = 0; p && i < p->stream_count; i++) {
		if (hash <= p->streams[i].last_hash)
			return hash >= p->streams[i].first_hash ? &p->streams[i] : NULL;
	}
	return NULL;
}

/* Like stream_find(), for a node. Consecutive frames mostly take the same stream. */
static inline struct stream *stream_lookup(struct rp_deliver *deliver, uint64_t node, uint32_t hash)
{
	struct stream *s = deliver->recent;

	if (likely(s && node_of(s) == node && hash >= s->first_hash && hash <= s->last_hash))
		return s;
	deliver->recent = stream_find(peer_find(deliver, node), hash);
	return deliver->recent;
}

static inline void stream_wake(struct stream *s)
{
	if (rp_list_empty(&s->due))
		rp_list_push_back(&s->peer->deliver->due, &s->due);
}

static void stream_retry_in(struct stream *s, uint64_t delay_ns)
{
	struct rp_deliver *deliver = s->peer->deliver;

	s->retry_ns = deliver->now_ns + delay_ns;
	deliver->timer_ns = RP_MIN(deliver->timer_ns, s->retry_ns);
}

static void stream_unblock(struct stream *s)
{
	if (likely(!s->blocked && !s->large.blocked))
		return;
	if (rp_bytebuf_used(&s->out) > BACKLOG_BYTES / 2)
		return;
	/* A user that waits only for the large lane also needs space in that lane. */
	if (!s->blocked && s->large.bytes > BACKLOG_BYTES / 2)
		return;
	s->blocked = s->large.blocked = false;
	if (!s->has_guest_turn) {
		s->has_guest_turn = true;
		s->guest_turn_poll = s->peer->deliver->polls;
	}
	s->peer->deliver->ops->unblock(s->peer->deliver->ctx);
}

/* Discards a stream's bytes, and returns the stream to the state in which a handshake begins. */
static void stream_clear(struct stream *s)
{
	stream_free_bytes(s);
	s->state = STREAM_OPENING;
	s->opening_ns = s->peer->deliver->now_ns;
	s->sent = s->acked = s->received = s->reported = (struct position){0};
	s->asked_frames = 0;
	load_meter_clear(&s->meter);
	stream_unblock(s);
}

/*
 * Begins a handshake under a new id. A stream that was already opening has lost nothing, and keeps
 * its bytes. After a failure, `at_once` is false, so that a permanent fault cannot cause a busy
 * loop.
 */
static void stream_reset(struct stream *s, bool at_once)
{
	struct rp_deliver *deliver = s->peer->deliver;
	bool lost = s->state != STREAM_OPENING;

	if (lost)
		stream_clear(s);
	s->id = (uint32_t)rp_rand_u64(&deliver->rand) | 1;
	s->remote_id = 0;
	if (s->peer->path == RP_DELIVER_PATH_LINK)
		s->call = 0;
	s->handshake_due = at_once;
	stream_retry_in(s, OPEN_RETRY_NS);
	stream_wake(s);
	if (!lost)
		return;
	s->resets++;
	deliver->counters.resets++;
	deliver->ops->reset(deliver->ctx, node_of(s), s->first_hash, s->last_hash, deliver->now_ns);
}

static void stream_overflow(struct stream *s)
{
	struct rp_deliver *deliver = s->peer->deliver;

	deliver->counters.overflows++;
	s->state = STREAM_BROKEN;
	stream_wake(s);
	if (rp_log_limit_allow(
		    &deliver->violation_log, RP_LOG_LINK, "stream errors", deliver->now_ns))
		RP_LOG(RP_LOG_LINK, RP_LOG_ERROR,
			"reset a stream to node %s: the stream buffers for that node would exceed %" PRIu64
			" MiB; check that both nodes have the same limits.message_bytes",
			RP_NODE_TEXT(node_of(s)), deliver->config.peer_bytes_max >> 20);
}

/* Counts and logs a violation of the protocol, and resets the stream `s` unless `s` is NULL. */
static void violation(struct rp_deliver *deliver, uint64_t node, struct stream *s, const char *what)
{
	deliver->counters.violations++;
	if (rp_log_limit_allow(
		    &deliver->violation_log, RP_LOG_LINK, "stream errors", deliver->now_ns))
		RP_LOG(RP_LOG_LINK, RP_LOG_ERROR, "node %s violated the peer protocol: %s",
			RP_NODE_TEXT(node), what);
	if (s)
		stream_reset(s, false);
}

/* Returns the lowest hash that rp_hash_pick() maps to `index`, or 2^32 if `index` equals `n`. */
static uint64_t boundary(uint32_t index, uint32_t n)
{
	return (((uint64_t)index << 32) + n - 1) / n;
}

/* Returns the last hash of the interval that starts at `first`. */
static uint32_t interval_last(
	const struct rp_deliver *deliver, uint32_t first, uint32_t shards, uint32_t links)
{
	const uint32_t parts[] = {deliver->config.shards, deliver->config.links, shards, links};
	uint64_t end = UINT64_MAX;

	for (unsigned i = 0; i < RP_ARRAY_SIZE(parts); i++)
		end = RP_MIN(end, boundary(rp_hash_pick(first, parts[i]) + 1, parts[i]));
	return (uint32_t)(end - 1);
}

/* Frees a peer's streams. Returns true if a stream was open or had bytes. */
static bool peer_free_streams(struct stream_peer *p)
{
	bool lost = false;

	for (struct stream *s = p->streams; s < p->streams + p->stream_count; s++) {
		lost |= s->state != STREAM_OPENING || unsent_bytes(s) > 0;
		rp_list_unlink(&s->due);
		stream_free_bytes(s);
	}
	p->deliver->recent = NULL;
	free(p->streams);
	p->streams = NULL;
	p->stream_count = 0;
	return lost;
}

/* Replaces a peer's streams to match its numbers of shards and links. Fails without memory. */
static bool peer_divide(struct stream_peer *p, uint32_t shards, uint32_t links)
{
	struct rp_deliver *deliver = p->deliver;
	uint64_t begin = boundary(deliver->config.shard, deliver->config.shards);
	uint64_t end = boundary(deliver->config.shard + 1, deliver->config.shards);
	struct stream *streams;
	uint32_t count = 0;
	bool lost;

	for (uint64_t at = begin; at < end; count++)
		at = interval_last(deliver, (uint32_t)at, shards, links) + 1ull;
	streams = calloc(count, sizeof(*streams));
	if (!streams)
		return false;
	lost = peer_free_streams(p);
	p->streams = streams;
	p->shards = (uint8_t)shards;
	p->links = (uint8_t)links;
	for (uint64_t at = begin; at < end; p->stream_count++) {
		struct stream *s = &streams[p->stream_count];

		*s = (struct stream){
			.peer = p, .first_hash = (uint32_t)at, .opening_ns = deliver->now_ns};
		s->last_hash = interval_last(deliver, s->first_hash, shards, links);
		at = s->last_hash + 1ull;
		rp_list_init(&s->due);
		fair_queue_init(&s->large.records);
		stream_reset(s, true);
	}
	if (lost) {
		deliver->counters.resets++;
		deliver->ops->unblock(deliver->ctx);
		deliver->ops->reset(deliver->ctx, p->by_node.key, (uint32_t)begin,
			(uint32_t)(end - 1), deliver->now_ns);
	}
	return true;
}

/* Declares a peer unreachable although a path exists. The handshakes continue. */
static void peer_give_up(struct stream_peer *p)
{
	if (!p->reachable)
		return;
	p->reachable = false;
	for (struct stream *s = p->streams; s < p->streams + p->stream_count; s++) {
		stream_clear(s);
		stream_reset(s, true);
	}
	p->deliver->ops->reachable(p->deliver->ctx, p->by_node.key, false, p->deliver->now_ns);
}

static void peer_add(struct rp_deliver *deliver, uint64_t node, enum rp_deliver_path path)
{
	struct stream_peer *p = deliver->peer_count < RP_PEERS_MAX ? calloc(1, sizeof(*p)) : NULL;

	if (p)
		*p = (struct stream_peer){.deliver = deliver,
			.path = path,
			.reachable = true,
			.bundle_links = (uint8_t)deliver->config.links};
	if (!p || !peer_divide(p, deliver->config.shards, deliver->config.links)) {
		RP_LOG(RP_LOG_LINK, RP_LOG_ERROR,
			"cannot open streams to node %s: too many peers, or out of memory",
			RP_NODE_TEXT(node));
		free(p);
		return;
	}
	deliver->peers[deliver->peer_count++] = p;
	rp_hmap_add(&deliver->by_node, &p->by_node, node);
	deliver->ops->reachable(deliver->ctx, node, true, deliver->now_ns);
}

static void peer_free(struct stream_peer *p)
{
	struct rp_deliver *deliver = p->deliver;
	uint32_t i = 0;

	while (deliver->peers[i] != p)
		i++;
	deliver->peers[i] = deliver->peers[--deliver->peer_count];
	rp_hmap_remove(&deliver->by_node, &p->by_node);
	peer_free_streams(p);
	free(p);
}

static bool config_is_valid(const struct rp_deliver_config *config)
{
	const uint32_t first_mbuf_bytes =
		RTE_PKTMBUF_HEADROOM + HEAD_BYTES + SIZE_BYTES + RP_DELIVER_HEAD_BYTES_MAX;

	if (config->shard >= config->shards)
		return false;
	if (config->shards > RP_SHARDS_MAX || config->links > RP_SHARDS_MAX)
		return false;
	if (config->window_bytes < RP_DELIVER_WINDOW_BYTES_MIN)
		return false;
	if (config->peer_bytes_max == 0 || config->dead_after_ns == 0)
		return false;
	return config->pool && rte_pktmbuf_data_room_size(config->pool) >= first_mbuf_bytes;
}

struct rp_deliver *rp_deliver_create(
	const struct rp_deliver_config *config, const struct rp_deliver_ops *ops, void *ctx)
{
	struct rp_deliver *deliver;

	if (!config_is_valid(config)) {
		errno = EINVAL;
		return NULL;
	}
	deliver = calloc(1, sizeof(*deliver));
	if (!deliver)
		return NULL;
	deliver->config = *config;
	deliver->config.links = RP_MAX(config->links, 1u);
	deliver->ops = ops;
	deliver->ctx = ctx;
	deliver->timer_ns = deliver->trim_ns = RP_NEVER;
	deliver->rand.state = config->seed;
	deliver->version_min = RP_CLUSTER_VERSION_MIN;
	deliver->version_max = RP_CLUSTER_VERSION_MAX;
	rp_list_init(&deliver->due);
	return deliver;
}

void rp_deliver_destroy(struct rp_deliver *deliver)
{
	if (!deliver)
		return;
	while (deliver->peer_count > 0)
		peer_free(deliver->peers[0]);
	rp_hmap_free(&deliver->by_node);
	free(deliver);
}

void rp_deliver_raise_limit(struct rp_deliver *deliver, uint64_t peer_bytes_max)
{
	deliver->config.peer_bytes_max = RP_MAX(deliver->config.peer_bytes_max, peer_bytes_max);
}

void rp_deliver_set_path(
	struct rp_deliver *deliver, uint64_t node, enum rp_deliver_path path, uint64_t now_ns)
{
	struct stream_peer *p = peer_find(deliver, node);

	deliver->now_ns = now_ns;
	if (path == (p ? p->path : RP_DELIVER_PATH_NONE))
		return;
	if (!p) {
		peer_add(deliver, node, path);
	} else if (path == RP_DELIVER_PATH_NONE) {
		peer_free(p);
		deliver->ops->unblock(deliver->ctx);
		deliver->ops->reachable(deliver->ctx, node, false, now_ns);
	} else {
		p->path = path;
		deliver->counters.fallbacks += path == RP_DELIVER_PATH_FALLBACK;
		/* An open stream that leaves the fallback only has to wait for its last call. */
		for (struct stream *s = p->streams; s < p->streams + p->stream_count; s++) {
			if (path == RP_DELIVER_PATH_FALLBACK || s->state != STREAM_OPEN)
				stream_reset(s, true);
		}
	}
}

void rp_deliver_on_bundle(struct rp_deliver *deliver, uint64_t node, uint32_t links, bool replaces)
{
	struct stream_peer *p = peer_find(deliver, node);

	if (!p)
		return;
	p->bundle_links = (uint8_t)links;
	for (struct stream *s = p->streams; replaces && s < p->streams + p->stream_count; s++) {
		/* Credit that is due forces a DATA frame, and replaces any credit that was lost. */
		if (s->state == STREAM_OPEN)
			s->reported.frames = s->received.frames - CREDIT_FRAMES;
		else
			s->handshake_due = true;
		stream_wake(s);
	}
}

void rp_deliver_set_cluster_version(struct rp_deliver *deliver, uint8_t version)
{
	deliver->version_min = deliver->version_max = version;
}

uint8_t rp_deliver_version(struct rp_deliver *deliver, uint64_t node, uint32_t hash)
{
	const struct stream *s = stream_lookup(deliver, node, hash);

	/* A frame that waits for the handshake must suit every peer that can complete it. */
	if (!s || s->state != STREAM_OPEN)
		return deliver->version_min;
	return RP_MIN(s->version, deliver->version_max);
}

/* ---- Sending ---- */

/* Adds an empty record to the lane. Returns NULL after breaking the stream if memory is short. */
static struct large_record *large_push(
	struct stream *s, uint32_t hash, uint32_t head_bytes, uint32_t memory_bytes)
{
	struct large_record *r = calloc(1, sizeof(*r) + head_bytes);

	if (!has_large(s))
		s->large.ahead_bytes = rp_bytebuf_used(&s->out);
	if (!r || !peer_has_memory(s->peer, memory_bytes) ||
		!fair_queue_push(&s->large.records, &r->turn, hash, memory_bytes)) {
		free(r);
		stream_overflow(s);
		return NULL;
	}
	r->memory_bytes = memory_bytes;
	s->peer->memory_bytes += memory_bytes;
	return r;
}

/* Adds a record to the large lane, and returns the address of its head, or NULL at the limit. */
static uint8_t *large_add(struct stream *s, uint32_t hash, uint32_t head_bytes,
	struct rp_buffer *buffer, struct rp_span rest)
{
	uint32_t bytes = head_bytes + (uint32_t)rest.length;
	struct large_record *r = large_push(s, hash, SIZE_BYTES + head_bytes, bytes);
	struct rp_writer w;

	if (!r)
		return NULL;
	r->head_bytes = SIZE_BYTES + head_bytes;
	r->buffer = rp_buffer_get(buffer);
	r->rest = rest;
	w = rp_writer_of(r->head, SIZE_BYTES);
	rp_write_le32(&w, bytes);
	s->large.bytes += SIZE_BYTES + bytes;
	return r->head + SIZE_BYTES;
}

/* Appends a small record to the lane, behind the hash's `flow` unless that is NULL. */
static uint8_t *large_follow(
	struct stream *s, struct fair_flow *flow, uint32_t hash, uint32_t bytes)
{
	struct large_record *r = flow ? large_of(flow->last) : NULL;
	uint8_t *at;

	if (!r || rp_bytebuf_used(&r->followers) >= FOLLOWERS_BYTES)
		r = large_push(s, hash, 0, 0);
	if (!r)
		return NULL;
	at = peer_bytebuf_push(s->peer, &r->followers, bytes);
	if (!at) {
		stream_overflow(s);
		return NULL;
	}
	fair_flow_grow(r->turn.flow, bytes);
	s->large.bytes += bytes;
	return at;
}

/* Handles the cases of rp_deliver_send() in which the record does not simply fit in stream.out. */
static uint8_t *send_slowly(struct stream *s, uint32_t hash, uint32_t bytes)
{
	struct fair_flow *flow;
	uint8_t *at;

	if (bytes >= RP_DELIVER_LARGE_BYTES) {
		struct rp_buffer *b = rp_buffer_new(s->peer->deliver->config.buffers, bytes);

		at = large_add(s, hash, 0, b, (struct rp_span){b->data, bytes}) ? b->data : NULL;
		rp_buffer_put(b);
		return at;
	}
	flow = fair_queue_find(&s->large.records, hash);
	if (flow || rp_bytebuf_used(&s->out) >= OUT_BYTES_MAX)
		return large_follow(s, flow, hash, bytes);
	at = peer_bytebuf_push(s->peer, &s->out, bytes);
	if (!at)
		stream_overflow(s);
	return at;
}

/* Returns the stream on which a record can be sent, or NULL. */
static inline struct stream *stream_for_send(
	struct rp_deliver *deliver, uint64_t node, uint32_t hash)
{
	struct stream *s = stream_lookup(deliver, node, hash);

	if (unlikely(!s || !s->peer->reachable || s->state == STREAM_BROKEN))
		return NULL;
	stream_wake(s);
	return s;
}

uint8_t *rp_deliver_send(struct rp_deliver *deliver, uint64_t node, uint32_t hash, uint32_t bytes)
{
	struct stream *s = stream_for_send(deliver, node, hash);

	if (unlikely(!s))
		return NULL;
	if (unlikely(rp_bytebuf_spare(&s->out) < bytes || s->large.bytes > 0 ||
		     bytes >= RP_DELIVER_LARGE_BYTES))
		return send_slowly(s, hash, bytes);
	return peer_bytebuf_push(s->peer, &s->out, bytes);
}

uint8_t *rp_deliver_send_shared(struct rp_deliver *deliver, uint64_t node, uint32_t hash,
	uint32_t head_bytes, struct rp_buffer *buffer, struct rp_span rest)
{
	struct stream *s = stream_for_send(deliver, node, hash);

	return s ? large_add(s, hash, head_bytes, buffer, rest) : NULL;
}

/* Notes that the user waits for unblock(). `blocked` is the flag of the lane that is full. */
static void block(struct stream *s, bool *blocked)
{
	if (!*blocked)
		s->peer->deliver->counters.backpressure_events++;
	*blocked = true;
}

/* Returns true if the records of a hash must wait for the large lane. */
static bool is_behind_large(const struct stream *s, uint32_t hash)
{
	const struct stream_peer *p = s->peer;
	const struct fair_flow *flow;

	if (s->large.bytes < BACKLOG_BYTES)
		return false;
	/* Each hash may add a large record unasked, so all hashes wait long before an overflow. */
	if (p->memory_bytes > p->deliver->config.peer_bytes_max / 2)
		return true;
	flow = fair_queue_find(&s->large.records, hash);
	return flow && flow->bytes >= BACKLOG_BYTES;
}

bool rp_deliver_congested(struct rp_deliver *deliver, uint64_t node, uint32_t hash)
{
	struct stream *s = stream_lookup(deliver, node, hash);

	if (likely(!s || unsent_bytes(s) < BACKLOG_BYTES))
		return false;
	if (rp_bytebuf_used(&s->out) >= BACKLOG_BYTES) {
		block(s, &s->blocked);
		return true;
	}
	if (!is_behind_large(s, hash))
		return false;
	block(s, &s->large.blocked);
	return true;
}

bool rp_deliver_congested_large(struct rp_deliver *deliver, uint64_t node, uint32_t hash)
{
	struct stream *s = stream_lookup(deliver, node, hash);

	if (!s || s->large.bytes < BACKLOG_BYTES)
		return rp_deliver_congested(deliver, node, hash);
	/* Many such senders stop at a quarter of the memory, so the others never meet the half. */
	if (s->peer->memory_bytes <= deliver->config.peer_bytes_max / 4)
		return rp_deliver_congested(deliver, node, hash);
	block(s, &s->large.blocked);
	return true;
}

uint64_t rp_deliver_bulk_ns(struct rp_deliver *deliver, uint64_t node, uint32_t hash)
{
	const struct stream *s = stream_lookup(deliver, node, hash);

	return s ? s->bulk_ns : 0;
}

/* Returns the bytes that are unsent, or that the peer has not confirmed. */
static uint64_t backlog_bytes(const struct stream *s)
{
	return unsent_bytes(s) + (s->sent.bytes - s->acked.bytes);
}

static uint64_t pause_ns(const struct rp_deliver *deliver)
{
	return deliver->config.dead_after_ns / PAUSE_DIVISOR;
}

struct rp_link_load rp_deliver_load(
	struct rp_deliver *deliver, uint64_t node, uint32_t hash, uint64_t now_ns)
{
	const struct stream *s = stream_lookup(deliver, node, hash);

	if (!s)
		return (struct rp_link_load){0};
	return load_meter_read(&s->meter, backlog_bytes(s), now_ns, pause_ns(deliver));
}

bool rp_deliver_admit_guest(struct rp_deliver *deliver, uint64_t node, uint32_t hash)
{
	struct stream *s = stream_lookup(deliver, node, hash);

	if (!s)
		return true;
	if (unlikely(s->has_guest_turn)) {
		/* The users of unblock() come first, and have until the next poll. */
		if (s->guest_turn_poll == deliver->polls) {
			stream_wake(s);
			return false;
		}
		s->has_guest_turn = false;
		return true;
	}
	/* A guest that took each freed byte would keep the backlog from ever reaching unblock(). */
	if (s->blocked)
		return false;
	return likely(unsent_bytes(s) < BACKLOG_BYTES) ||
	       !rp_deliver_congested(deliver, node, hash);
}

/* ---- Frames ---- */

/* A frame's payload: `copied`, and then `shared`, which lies in `buffer` unless that is NULL. */
struct payload {
	struct rp_span copied, shared;
	struct rp_buffer *buffer;
};

/* Returns an mbuf that refers to `bytes` in a buffer, or NULL without mbufs. */
static struct rte_mbuf *mbuf_sharing(
	struct rte_mempool *pool, struct rp_buffer *buffer, struct rp_span bytes, rte_iova_t iova)
{
	struct rte_mbuf *pair[2];

	if (rte_pktmbuf_alloc_bulk(pool, pair, 2) != 0)
		return NULL;
	rp_anchor_attach(rp_anchor_new(pair[1], buffer), pair[0], bytes, iova);
	return pair[0];
}

/* Appends a copy of `bytes` to a frame of one mbuf. Returns false without mbufs. */
static inline bool frame_copy(
	struct rte_mempool *pool, struct rte_mbuf *frame, struct rp_span bytes)
{
	size_t first = RP_MIN(bytes.length, (size_t)rte_pktmbuf_tailroom(frame));
	struct rte_mbuf *rest;

	if (first > 0)
		memcpy(rte_pktmbuf_mtod_offset(frame, uint8_t *, frame->data_len), bytes.data,
			first);
	frame->data_len = (uint16_t)(frame->data_len + first);
	frame->pkt_len = frame->data_len;
	if (likely(first == bytes.length))
		return true;
	rest = rp_mbuf_from(pool, bytes.data + first, bytes.length - first);
	if (rest)
		rp_mbuf_append(&frame, rest);
	return rest != NULL;
}

/* Appends references to `bytes`, which a device can read in `buffer`. Fails without mbufs. */
static bool frame_refer(const struct rp_deliver_config *config, struct rte_mbuf *frame,
	struct rp_buffer *buffer, struct rp_span bytes)
{
	while (bytes.length > 0) {
		uint64_t iova = RTE_BAD_IOVA;
		struct rp_span part = bytes;
		struct rte_mbuf *m;

		if (!config->without_devices)
			rp_buffer_device_address(buffer, &part, &iova);
		m = mbuf_sharing(config->pool, buffer, part, iova);
		if (!m)
			return false;
		rp_mbuf_append(&frame, m);
		bytes = (struct rp_span){bytes.data + part.length, bytes.length - part.length};
	}
	return true;
}

/*
 * Appends a copy of `bytes` in one buffer, which TCP can pass to the device whole. TCP would have
 * to cut and clone each mbuf of a chain. The buffer has the size of the bytes, so the window bounds
 * the memory. Returns false without mbufs.
 */
static bool frame_copy_whole(
	const struct rp_deliver_config *config, struct rte_mbuf *frame, struct rp_span bytes)
{
	struct rp_buffer *copy = config->without_devices
					 ? rp_buffer_new(config->buffers, bytes.length)
					 : rp_buffer_new_in_region(config->buffers, bytes.length);
	bool is_built;

	if (!copy)
		return frame_copy(config->pool, frame, bytes);
	memcpy(copy->data, bytes.data, bytes.length);
	is_built = frame_refer(config, frame, copy, (struct rp_span){copy->data, bytes.length});
	rp_buffer_put(copy);
	return is_built;
}

/* Returns true if a frame can refer to the shared part of a payload. */
static bool can_share(const struct stream *s, struct payload p)
{
	if (!p.buffer || s->peer->path != RP_DELIVER_PATH_LINK ||
		p.shared.length < SHARED_BYTES_MIN)
		return false;
	return p.buffer->in_region || s->peer->deliver->config.without_devices;
}

/* Appends the shared part of a payload to a frame of one mbuf. Returns false without mbufs. */
static bool frame_share(struct stream *s, struct rte_mbuf *frame, struct payload p)
{
	const struct rp_deliver_config *config = &s->peer->deliver->config;

	if (can_share(s, p))
		return frame_refer(config, frame, p.buffer, p.shared);
	if (s->peer->path == RP_DELIVER_PATH_LINK && p.shared.length >= BUFFERED_BYTES_MIN)
		return frame_copy_whole(config, frame, p.shared);
	return frame_copy(config->pool, frame, p.shared);
}

/* Builds a frame from a header, a struct and a payload. Returns NULL without mbufs. */
static inline struct rte_mbuf *frame_build(
	struct stream *s, const struct rp_frame_header *h, struct rp_span fixed, struct payload p)
{
	struct rte_mempool *pool = s->peer->deliver->config.pool;
	struct rte_mbuf *frame = rte_pktmbuf_alloc(pool);
	bool is_built;

	if (unlikely(!frame))
		return NULL;
	rp_frame_write(rte_pktmbuf_mtod(frame, uint8_t *), h, fixed.data, fixed.length);
	frame->data_len = (uint16_t)(RP_FRAME_HEADER_BYTES + fixed.length);
	is_built = frame_copy(pool, frame, p.copied);
	if (likely(is_built) && p.shared.length > 0)
		is_built = frame_share(s, frame, p);
	if (likely(is_built))
		return frame;
	rte_pktmbuf_free(frame);
	return NULL;
}

/* Passes a frame to the peer's path. A failure schedules a retry. */
static inline bool frame_send(
	struct stream *s, enum rp_frame_type type, struct rp_span fixed, struct payload p)
{
	uint32_t bytes = (uint32_t)(p.copied.length + p.shared.length);
	const struct rp_frame_header h = {
		(uint8_t)type, s->first_hash, (uint32_t)fixed.length + bytes};
	struct rp_deliver *deliver = s->peer->deliver;
	bool link = s->peer->path == RP_DELIVER_PATH_LINK;
	struct rte_mbuf *frame;
	int rc = -ENOBUFS;

	frame = frame_build(s, &h, fixed, p);
	if (!frame)
		deliver->counters.no_buffers++;
	else if (link)
		rc = deliver->ops->link_send(deliver->ctx, node_of(s), h.hash, frame);
	else
		rc = deliver->ops->fallback_send(deliver->ctx, node_of(s), h.hash, s->id, frame);
	if (rc != 0) {
		rte_pktmbuf_free(frame);
		stream_retry_in(s, SEND_RETRY_NS);
		return false;
	}
	deliver->counters.frames_sent++;
	if (can_share(s, p))
		deliver->counters.shared_bytes += p.shared.length;
	if (link) {
		deliver->counters.link_sent_bytes += bytes;
		s->call = 0;
	} else {
		deliver->counters.fallback_sent_bytes += bytes;
		s->call = s->id;
	}
	return true;
}

static bool send_handshake(struct stream *s)
{
	const struct rp_deliver_config *config = &s->peer->deliver->config;
	enum rp_frame_type type = s->state == STREAM_OPEN ? RP_FRAME_OPENED : RP_FRAME_OPEN;
	const struct rp_frame_open open = {
		.from = s->id,
		.to = s->remote_id,
		.version_min = s->peer->deliver->version_min,
		/* An open stream then follows a raise of the cluster version. */
		.version_max = RP_CLUSTER_VERSION_MAX,
		.shards = (uint8_t)config->shards,
		.links = (uint8_t)config->links,
		.last_hash = s->last_hash,
		.window_bytes = config->window_bytes,
	};
	const struct rp_span fixed = {(const uint8_t *)&open, sizeof(open)};

	if (!frame_send(s, type, fixed, (struct payload){0}))
		return false;
	s->handshake_due = false;
	return true;
}

static uint32_t credit_bytes(const struct stream *s)
{
	if (s->state != STREAM_OPEN || s->sent.frames - s->acked.frames >= RP_DELIVER_WINDOW_FRAMES)
		return 0;
	return s->window_bytes - (s->sent.bytes - s->acked.bytes);
}

static bool credit_is_due(const struct stream *s)
{
	return s->received.bytes - s->reported.bytes >= CREDIT_BYTES ||
	       s->received.frames - s->reported.frames >= CREDIT_FRAMES;
}

/* Returns true if the stream has sent enough for the receiver to return credit. */
static bool expects_credit(const struct stream *s)
{
	return s->sent.bytes - s->acked.bytes >= CREDIT_BYTES ||
	       s->sent.frames - s->acked.frames >= CREDIT_FRAMES;
}

/* Returns true if less than a quarter of a pool is free. */
static bool pool_is_short(const struct rte_mempool *pool)
{
	uint32_t least = pool->size / 4;

	/* The full count visits the cache of every possible lcore, so it comes second. */
	if (rte_mempool_get_ops(pool->ops_index)->get_count(pool) >= least)
		return false;
	return rte_mempool_avail_count(pool) < least;
}

/* Returns how many of `wanted` bytes the next frame may carry. */
static uint32_t payload_bytes(struct stream *s, size_t wanted)
{
	struct rp_deliver *deliver = s->peer->deliver;
	uint32_t credit = credit_bytes(s);
	uint32_t chunk = s->peer->path == RP_DELIVER_PATH_LINK
				 ? RP_FRAME_CHUNK_BYTES
				 : RP_DELIVER_FALLBACK_BYTES_MAX - HEAD_BYTES;

	if (wanted == 0)
		return 0;
	if (credit == 0) {
		deliver->counters.credit_waits++;
		return 0;
	}
	/*
	 * Frames for a silent peer keep their mbufs, so streams leave a quarter of the pool to
	 * others. A stream waits only if returning credit will end the wait.
	 */
	if (expects_credit(s) && pool_is_short(deliver->config.pool)) {
		deliver->counters.no_buffers++;
		return 0;
	}
	return (uint32_t)RP_MIN(wanted, (size_t)RP_MIN(credit, chunk));
}

/* Sends a DATA or LARGE frame, which also returns credit. Returns false if nothing was sent. */
static inline bool send_payload(struct stream *s, enum rp_frame_type type, struct payload p)
{
	uint32_t bytes = (uint32_t)(p.copied.length + p.shared.length);
	const struct rp_frame_data data = {
		.fixed_bytes = sizeof(data),
		.from = s->id,
		.to = s->remote_id,
		.sequence = s->sent.frames,
		.processed_frames = s->received.frames,
		.processed_bytes = s->received.bytes,
	};
	const struct rp_span fixed = {(const uint8_t *)&data, sizeof(data)};

	if (!frame_send(s, type, fixed, p))
		return false;
	s->reported = s->received;
	s->sent.frames += bytes > 0;
	s->sent.bytes += bytes;
	s->sent_bytes += bytes;
	return true;
}

/* Sends bytes of stream.out, credit or both. Returns the number of bytes that have left. */
static uint32_t send_data(struct stream *s)
{
	uint32_t bytes = payload_bytes(s, rp_bytebuf_used(&s->out));
	struct payload payload = {0};

	if (bytes == 0 && !credit_is_due(s))
		return 0;
	if (bytes >= BUFFERED_BYTES_MIN)
		payload.shared = (struct rp_span){s->out.data + s->out.consumed, bytes};
	else if (bytes > 0)
		payload.copied = (struct rp_span){s->out.data + s->out.consumed, bytes};
	if (!send_payload(s, RP_FRAME_DATA, payload))
		return 0;
	rp_bytebuf_consume(&s->out, bytes);
	return bytes;
}

/* Frees the first large record, which has been sent, and releases the bytes that follow it. */
static void large_finish(struct stream *s, struct large_record *r)
{
	size_t bytes = rp_bytebuf_used(&r->followers);
	uint8_t *at = bytes > 0 ? peer_bytebuf_push(s->peer, &s->out, bytes) : NULL;

	if (at)
		memcpy(at, r->followers.data + r->followers.consumed, bytes);
	else if (bytes > 0)
		stream_overflow(s);
	large_free_first(s);
	s->large.ahead_bytes = rp_bytebuf_used(&s->out);
	/* The record's hash may have been waiting only for this record. */
	s->blocked |= s->large.blocked;
}

/* Sends the next frame of the first large record. Returns false if nothing was sent. */
static bool send_large(struct stream *s)
{
	struct large_record *r = large_of(fair_queue_first(&s->large.records));
	bool is_head_alone = r->head_bytes > SIZE_BYTES + RP_DELIVER_HEAD_BYTES_MAX;
	size_t wanted = r->head_bytes + (is_head_alone ? 0 : r->rest.length);
	uint32_t bytes = payload_bytes(s, wanted);
	uint32_t head_bytes = RP_MIN(bytes, r->head_bytes), rest_bytes = bytes - head_bytes;
	const struct payload payload = {
		.copied = {r->head + r->head_offset, head_bytes},
		.shared = {r->rest.data, rest_bytes},
		.buffer = is_head_alone ? NULL : r->buffer,
	};

	if (!r->buffer) {
		large_finish(s, r);
		return true;
	}
	/* The record waits for the credit for a full frame. */
	if (bytes < RP_MIN(wanted, (size_t)RP_FRAME_CHUNK_BYTES))
		return false;
	if (!send_payload(s, RP_FRAME_LARGE, payload))
		return false;
	s->large.bytes -= bytes;
	r->head_bytes -= head_bytes;
	r->head_offset += head_bytes;
	r->rest = (struct rp_span){r->rest.data + rest_bytes, r->rest.length - rest_bytes};
	if (r->head_bytes + r->rest.length == 0)
		large_finish(s, r);
	return true;
}

/* A single gRPC call at a time keeps the fallback in order. */
static bool can_send(const struct stream *s)
{
	return s->state == STREAM_OPEN && !s->call;
}

/* Returns true if the next frame carries bytes of stream.out, although a large record waits. */
static bool is_turn_of_data(const struct stream *s)
{
	if (rp_bytebuf_used(&s->out) == 0)
		return false;
	return s->large.ahead_bytes > 0 || !s->large.has_turn;
}

/* Notes that the large lane waits for credit, and sets a new mark if the last one is confirmed. */
static void large_time_path(struct stream *s)
{
	struct large_lane *lane = &s->large;

	if (s->sent.bytes - s->acked.bytes > s->sent.bytes - lane->mark_bytes)
		return;
	lane->confirmed_ns = lane->mark_ns;
	lane->mark_bytes = s->sent.bytes;
	lane->mark_ns = s->peer->deliver->now_ns;
}

/*
 * Alone, the large lane leaves a reserve, so that new bytes of other hashes find credit. The
 * lane's last frame may reach into the reserve, which therefore has at least the size of two
 * frames.
 */
static bool large_may_send(const struct stream *s)
{
	const struct rp_deliver *deliver = s->peer->deliver;
	uint32_t reserve_bytes =
		RP_MAX(s->window_bytes / RESERVE_DIVISOR, 2u * RP_FRAME_CHUNK_BYTES);

	if (rp_bytebuf_used(&s->out) > 0)
		return true;
	if (s->sent.frames - s->acked.frames >= RP_DELIVER_WINDOW_FRAMES - RESERVE_FRAMES)
		return false;
	/* The path may be so slow that commands would time out behind a whole window. */
	if (deliver->now_ns > s->large.confirmed_ns + deliver->config.dead_after_ns / 2)
		reserve_bytes = s->window_bytes / 2;
	return credit_bytes(s) > reserve_bytes;
}

/* Sends the next frame of the lane that has the turn. Returns false if the stream must wait. */
static bool send_turn(struct stream *s)
{
	struct large_lane *lane = &s->large;

	if (is_turn_of_data(s)) {
		uint32_t bytes = send_data(s);

		if (bytes == 0)
			return false;
		lane->ahead_bytes -= RP_MIN(lane->ahead_bytes, (size_t)bytes);
		lane->has_turn = true;
		return true;
	}
	if (large_may_send(s)) {
		bool is_sent = send_large(s);

		if (is_sent) {
			lane->has_turn = false;
			return true;
		}
	} else {
		large_time_path(s);
	}
	/* Bytes that arrive while the large lane waits alone need not wait for that lane. */
	if (rp_bytebuf_used(&s->out) == 0)
		lane->has_turn = false;
	if (credit_is_due(s))
		send_payload(s, RP_FRAME_DATA, (struct payload){0});
	return false;
}

/* Sends frames while the stream has large records. The lanes take turns while both have bytes. */
static void send_both_lanes(struct stream *s)
{
	while (can_send(s) && has_large(s)) {
		if (!send_turn(s))
			return;
	}
}

/* Sends what a stream can send. */
static void stream_flush(struct stream *s)
{
	if (unlikely(s->state == STREAM_BROKEN))
		stream_reset(s, false);
	if (unlikely(s->handshake_due)) {
		if (s->call)
			return;
		if (!send_handshake(s))
			return;
	}
	if (unlikely(has_large(s)))
		send_both_lanes(s);
	while (can_send(s) && !has_large(s)) {
		uint32_t bytes = send_data(s);

		if (bytes == 0 || rp_bytebuf_used(&s->out) == 0)
			break;
	}
	stream_unblock(s);
}

void rp_deliver_fallback_done(struct rp_deliver *deliver, uint64_t node, uint32_t hash,
	uint32_t call, bool failed, uint64_t now_ns)
{
	struct stream *s = stream_find(peer_find(deliver, node), hash);

	deliver->now_ns = now_ns;
	if (!s || s->call != call)
		return;
	s->call = 0;
	stream_wake(s);
	if (failed && s->id == call)
		stream_reset(s, false);
}

/* ---- Receiving ---- */

/* Checks the versions in a handshake, and gives up on a peer that has no version in common. */
static bool versions_agree(struct stream_peer *p, const struct rp_frame_open *k)
{
	if (k->version_min <= RP_CLUSTER_VERSION_MAX && k->version_max >= p->deliver->version_min)
		return true;
	p->deliver->counters.version_mismatches++;
	if (!p->warned)
		RP_LOG(RP_LOG_LINK, RP_LOG_ERROR,
			"cannot exchange messages with node %s: that node supports versions %u to %u of the peer protocol, and this node supports %u to %u; upgrade the older node",
			RP_NODE_TEXT(p->by_node.key), k->version_min, k->version_max,
			p->deliver->version_min, RP_CLUSTER_VERSION_MAX);
	p->warned = true;
	peer_give_up(p);
	return false;
}

static bool handshake_is_valid(const struct rp_frame_open *k)
{
	if (k->shards == 0 || k->shards > RP_SHARDS_MAX)
		return false;
	if (k->links == 0 || k->links > RP_SHARDS_MAX)
		return false;
	return k->from != 0 && k->window_bytes >= RP_DELIVER_WINDOW_BYTES_MIN;
}

static void stream_open(struct stream *s, const struct rp_frame_open *k)
{
	struct stream_peer *p = s->peer;
	struct rp_deliver *deliver = p->deliver;

	s->state = STREAM_OPEN;
	s->version = RP_MIN(k->version_max, (uint8_t)RP_CLUSTER_VERSION_MAX);
	s->window_bytes = RP_MIN(k->window_bytes, deliver->config.window_bytes);
	s->large.mark_bytes = 0;
	s->large.mark_ns = s->large.confirmed_ns = deliver->now_ns;
	deliver->counters.opens++;
	if (p->reachable)
		return;
	p->reachable = true;
	p->warned = false;
	for (uint32_t i = 0; i < p->stream_count; i++)
		p->streams[i].opening_ns = deliver->now_ns;
	deliver->ops->reachable(deliver->ctx, p->by_node.key, true, deliver->now_ns);
}

static void on_handshake(
	struct stream *s, const struct rp_frame_header *h, const struct rte_mbuf *frame)
{
	struct stream_peer *p = s->peer;
	struct rp_frame_open k;

	rp_frame_read(frame, h, &k, sizeof(k));
	if (!versions_agree(p, &k))
		return;
	if (!handshake_is_valid(&k)) {
		violation(p->deliver, p->by_node.key, NULL,
			"a stream handshake has an invalid field");
		return;
	}
	if (h->type == RP_FRAME_OPENED && k.to != s->id) {
		p->deliver->counters.frames_stale++;
		return;
	}
	if (k.shards != p->shards || k.links != p->links) {
		if (!peer_divide(p, k.shards, k.links))
			return;
	}
	s = stream_find(p, h->hash);
	if (s->state == STREAM_OPEN && k.from != s->remote_id)
		stream_reset(s, true);
	s->handshake_due |= h->type == RP_FRAME_OPEN;
	stream_wake(s);
	/* The peer has assumed other intervals, and learns the right ones from the answer. */
	if (h->hash != s->first_hash || k.last_hash != s->last_hash)
		return;
	s->remote_id = k.from;
	/* The peer may be waiting in rp_deliver_confirm(), so credit becomes due at once. */
	if (s->reported.frames != s->received.frames)
		s->reported.frames = s->received.frames - CREDIT_FRAMES;
	if (s->state == STREAM_OPENING && k.to == s->id)
		stream_open(s, &k);
}

/* Passes a frame's payload to the user. Only bytes that cannot be used in place are buffered. */
static void deliver_data(struct stream *s, const struct rte_mbuf *frame, uint32_t bytes)
{
	struct rp_deliver *deliver = s->peer->deliver;
	bool in_place = rp_bytebuf_used(&s->in) == 0 && !frame->next;
	uint32_t offset = frame->pkt_len - bytes;
	int64_t taken = 0;
	uint8_t *at;

	if (in_place) {
		taken = deliver->ops->receive(deliver->ctx, node_of(s),
			(struct rp_span){rte_pktmbuf_mtod_offset(frame, uint8_t *, offset), bytes},
			NULL, deliver->now_ns);
		offset += (uint32_t)RP_MAX(taken, (int64_t)0);
	}
	if (taken >= 0 && offset < frame->pkt_len) {
		at = peer_bytebuf_push(s->peer, &s->in, frame->pkt_len - offset);
		if (!at) {
			stream_overflow(s);
			return;
		}
		rp_mbuf_copy_out(frame, offset, at, frame->pkt_len - offset);
	}
	if (!in_place) {
		taken = deliver->ops->receive(deliver->ctx, node_of(s),
			(struct rp_span){s->in.data + s->in.consumed, rp_bytebuf_used(&s->in)},
			NULL, deliver->now_ns);
		rp_bytebuf_consume(&s->in, (size_t)RP_MAX(taken, (int64_t)0));
	}
	if (taken < 0)
		violation(
			deliver, node_of(s), s, "a queue frame is malformed; resetting the stream");
}

/* Starts to receive the large record whose size is at `offset`. Returns false after a failure. */
static bool large_begin(struct stream *s, const struct rte_mbuf *frame, uint32_t offset)
{
	struct rp_deliver *deliver = s->peer->deliver;
	uint8_t size[SIZE_BYTES];
	struct rp_reader r = rp_reader_of(size, rp_mbuf_copy_out(frame, offset, size, SIZE_BYTES));
	uint32_t bytes = rp_read_le32(&r);

	if (frame->pkt_len < offset + SIZE_BYTES || bytes == 0 || bytes > INT32_MAX) {
		violation(deliver, node_of(s), s,
			"a large record has no valid size; resetting the stream");
		return false;
	}
	if (!peer_has_memory(s->peer, bytes)) {
		stream_overflow(s);
		return false;
	}
	s->peer->memory_bytes += bytes;
	s->large.in = rp_buffer_new(deliver->config.buffers, bytes);
	s->large.in_bytes = bytes;
	return true;
}

static void large_refuse(struct stream *s)
{
	large_drop_received(s);
	violation(s->peer->deliver, node_of(s), s,
		"a large record is malformed; resetting the stream");
}

/* Copies the payload of a LARGE frame to its buffer, and passes a complete record to the user. */
static void deliver_large(struct stream *s, const struct rte_mbuf *frame, uint32_t bytes)
{
	struct rp_deliver *deliver = s->peer->deliver;
	struct large_lane *lane = &s->large;
	uint32_t offset = frame->pkt_len - bytes;
	struct rp_span record;
	int64_t taken;

	if (!lane->in) {
		if (!large_begin(s, frame, offset))
			return;
		offset += SIZE_BYTES;
		bytes -= SIZE_BYTES;
	}
	if (bytes > lane->in_bytes - lane->in_received_bytes) {
		large_refuse(s);
		return;
	}
	rp_mbuf_copy_out(frame, offset, lane->in->data + lane->in_received_bytes, bytes);
	lane->in_received_bytes += bytes;
	if (lane->in_received_bytes < lane->in_bytes)
		return;
	record = (struct rp_span){lane->in->data, lane->in_bytes};
	taken = deliver->ops->receive(deliver->ctx, node_of(s), record, lane->in, deliver->now_ns);
	if (taken == (int64_t)record.length)
		large_drop_received(s);
	else
		large_refuse(s);
}

/* Takes the credit for the bytes up to `acked`, and lets the meter follow the backlog. */
static inline void take_credit(struct stream *s, struct position acked)
{
	const struct rp_deliver *deliver = s->peer->deliver;
	bool has_moved = acked.bytes != s->acked.bytes;

	s->acked = acked;
	if (likely(backlog_bytes(s) < FULL_BYTES_MIN)) {
		load_meter_clear(&s->meter);
	} else if (has_moved) {
		const struct load_mark now = {
			deliver->now_ns, s->sent_bytes - (s->sent.bytes - acked.bytes)};

		load_meter_note(&s->meter, now, pause_ns(deliver));
	}
}

static inline void on_data(struct stream *s, enum rp_deliver_path path,
	const struct rp_frame_header *h, const struct rte_mbuf *frame)
{
	struct rp_deliver *deliver = s->peer->deliver;
	struct rp_frame_data data;
	struct position acked;
	uint32_t bytes;

	if (unlikely(!rp_frame_read(frame, h, &data, sizeof(data)))) {
		violation(deliver, node_of(s), NULL, "a stream frame is malformed");
		return;
	}
	bytes = h->length - data.fixed_bytes;
	acked = (struct position){data.processed_frames, data.processed_bytes};
	if (unlikely(s->state != STREAM_OPEN || data.to != s->id)) {
		deliver->counters.frames_stale++;
		return;
	}
	/* A frame was lost, or a delayed handshake frame has given this end an old id. */
	if (unlikely(data.from != s->remote_id || data.sequence != s->received.frames)) {
		stream_reset(s, true);
		return;
	}
	if (unlikely(acked.frames - s->acked.frames > s->sent.frames - s->acked.frames ||
		     acked.bytes - s->acked.bytes > s->sent.bytes - s->acked.bytes)) {
		violation(deliver, node_of(s), s, "credit for unsent data; resetting the stream");
		return;
	}
	if (bytes + (acked.bytes - s->acked.bytes) >= BULK_BYTES_MIN)
		s->bulk_ns = deliver->now_ns;
	take_credit(s, acked);
	s->received.frames += bytes > 0;
	s->received.bytes += bytes;
	s->received_bytes += bytes;
	if (path == RP_DELIVER_PATH_LINK)
		deliver->counters.link_received_bytes += bytes;
	else
		deliver->counters.fallback_received_bytes += bytes;
	if (unsent_bytes(s) > 0 || credit_is_due(s))
		stream_wake(s);
	if (unlikely(h->type == RP_FRAME_LARGE))
		deliver_large(s, frame, bytes);
	else if (bytes > 0)
		deliver_data(s, frame, bytes);
}

bool rp_deliver_on_frame(struct rp_deliver *deliver, uint64_t node, enum rp_deliver_path path,
	struct rte_mbuf *frame, uint64_t now_ns)
{
	struct rp_frame_header h = {0};
	uint8_t copy[RP_FRAME_HEADER_BYTES];
	const uint8_t *head = rte_pktmbuf_mtod(frame, const uint8_t *);
	struct stream *s;
	uint64_t refused = deliver->counters.frames_stale + deliver->counters.violations;

	deliver->now_ns = now_ns;
	deliver->counters.frames_received++;
	if (unlikely(frame->data_len < RP_FRAME_HEADER_BYTES)) {
		rp_mbuf_copy_out(frame, 0, copy, RP_FRAME_HEADER_BYTES);
		head = copy;
	}
	if (likely(frame->pkt_len >= RP_FRAME_HEADER_BYTES))
		rp_frame_header_read(&h, head);
	s = stream_lookup(deliver, node, h.hash);
	if (unlikely(s && s->state == STREAM_BROKEN))
		stream_reset(s, false);
	/* An early OPEN does no harm, because this end sends its own when it has a path. */
	if (unlikely(!s && !peer_find(deliver, node)))
		deliver->counters.frames_stale += h.type != RP_FRAME_OPEN;
	else if (unlikely(!s || !rp_frame_is_stream(h.type) ||
			  h.length != frame->pkt_len - RP_FRAME_HEADER_BYTES))
		violation(deliver, node, NULL, "a stream frame is malformed");
	else if (likely(rp_frame_has_payload(h.type)))
		on_data(s, path, &h, frame);
	else
		on_handshake(s, &h, frame);
	rp_mbuf_free(frame);
	return refused == deliver->counters.frames_stale + deliver->counters.violations;
}

/* ---- Timers ---- */

static void handshake_timed_out(struct stream_peer *p)
{
	p->deliver->counters.timeouts++;
	if (!p->warned)
		RP_LOG(RP_LOG_LINK, RP_LOG_WARNING,
			"node %s does not answer the stream handshake %s; check that the node is running, can reach this node, and has a compatible release",
			RP_NODE_TEXT(p->by_node.key),
			p->path == RP_DELIVER_PATH_LINK ? "on its link" : "over the gRPC fallback");
	p->warned = true;
	peer_give_up(p);
}

static void stream_timer(struct stream *s)
{
	struct rp_deliver *deliver = s->peer->deliver;

	s->retry_ns = RP_NEVER;
	stream_wake(s);
	if (s->state == STREAM_OPEN && s->peer->path == RP_DELIVER_PATH_FALLBACK) {
		/* A repeated OPENED fails if the peer has reset and cannot call this node. */
		s->handshake_due = true;
		stream_retry_in(s, deliver->config.dead_after_ns / 3);
	}
	if (s->state != STREAM_OPENING)
		return;
	s->handshake_due = true;
	stream_retry_in(s, OPEN_RETRY_NS);
	if (s->peer->reachable && deliver->now_ns - s->opening_ns >= deliver->config.dead_after_ns)
		handshake_timed_out(s->peer);
}

/* Frees a large bytebuf that is empty, or schedules another attempt. */
static void trim(struct stream_peer *p, struct rp_bytebuf *b)
{
	if (b->capacity > BYTEBUF_KEEP_BYTES && rp_bytebuf_used(b) == 0)
		peer_bytebuf_free(p, b);
	else if (b->capacity > BYTEBUF_KEEP_BYTES)
		p->deliver->trim_ns = p->deliver->now_ns + TRIM_NS;
}

static void run_timers(struct rp_deliver *deliver)
{
	bool trimming = deliver->now_ns >= deliver->trim_ns;

	deliver->timer_ns = RP_NEVER;
	if (trimming)
		deliver->trim_ns = RP_NEVER;
	for (uint32_t i = 0; i < deliver->peer_count; i++) {
		struct stream_peer *p = deliver->peers[i];

		for (struct stream *s = p->streams; s < p->streams + p->stream_count; s++) {
			if (s->retry_ns <= deliver->now_ns)
				stream_timer(s);
			deliver->timer_ns = RP_MIN(deliver->timer_ns, s->retry_ns);
			if (trimming) {
				trim(p, &s->out);
				trim(p, &s->in);
			}
		}
	}
	deliver->timer_ns = RP_MIN(deliver->timer_ns, deliver->trim_ns);
}

bool rp_deliver_poll(struct rp_deliver *deliver, uint64_t now_ns)
{
	uint64_t frames = deliver->counters.frames_sent;
	struct rp_list due, *n;

	deliver->now_ns = now_ns;
	deliver->polls++;
	if (unlikely(now_ns >= deliver->timer_ns))
		run_timers(deliver);
	if (rp_list_empty(&deliver->due))
		return false;
	rp_list_init(&due);
	rp_list_splice_back(&due, &deliver->due);
	while ((n = rp_list_pop_front(&due)))
		stream_flush(rp_list_entry(n, struct stream, due));
	return deliver->counters.frames_sent != frames;
}

uint64_t rp_deliver_next_deadline(const struct rp_deliver *deliver)
{
	return rp_list_empty(&deliver->due) ? deliver->timer_ns : 0;
}

bool rp_deliver_confirm(struct rp_deliver *deliver)
{
	bool confirmed = true;

	for (uint32_t i = 0; i < deliver->peer_count; i++) {
		const struct stream_peer *p = deliver->peers[i];

		for (struct stream *s = p->streams; s < p->streams + p->stream_count; s++) {
			/* An arriving large record may be a command that needs an answer. */
			if (s->large.in)
				confirmed = false;
			if (s->acked.frames == s->sent.frames)
				continue;
			confirmed = false;
			if (s->asked_frames == s->sent.frames)
				continue;
			s->asked_frames = s->sent.frames;
			s->handshake_due = true;
			stream_wake(s);
		}
	}
	return confirmed;
}

/* ---- Inspection ---- */

bool rp_deliver_idle(const struct rp_deliver *deliver)
{
	for (uint32_t i = 0; i < deliver->peer_count; i++) {
		const struct stream_peer *p = deliver->peers[i];

		for (const struct stream *s = p->streams; s < p->streams + p->stream_count; s++) {
			if (unsent_bytes(s) > 0 || (s->call && s->state == STREAM_OPEN))
				return false;
		}
	}
	return true;
}

static void add_peer_info(const struct stream_peer *p, struct rp_deliver_info *info)
{
	info->buffer_bytes += p->memory_bytes;
	for (const struct stream *s = p->streams; s < p->streams + p->stream_count; s++) {
		info->queued_bytes += unsent_bytes(s);
		if (s->state != STREAM_OPEN)
			continue;
		info->open++;
		if (p->path == RP_DELIVER_PATH_LINK)
			info->on_link[rp_hash_pick(s->first_hash, p->bundle_links)]++;
		else
			info->fallback++;
	}
}

void rp_deliver_info(const struct rp_deliver *deliver, uint64_t node, struct rp_deliver_info *info)
{
	const struct stream_peer *p = peer_find(deliver, node);

	*info = (struct rp_deliver_info){0};
	if (p)
		add_peer_info(p, info);
	for (uint32_t i = 0; node == 0 && i < deliver->peer_count; i++)
		add_peer_info(deliver->peers[i], info);
}

uint32_t rp_deliver_index_end(const struct rp_deliver *deliver)
{
	return deliver->peer_count * PEER_STREAMS_MAX;
}

bool rp_deliver_stream_at(
	const struct rp_deliver *deliver, uint32_t index, struct rp_deliver_stream_info *info)
{
	const struct stream_peer *p = deliver->peers[index / PEER_STREAMS_MAX];
	const struct stream *s;

	if (index % PEER_STREAMS_MAX >= p->stream_count)
		return false;
	s = &p->streams[index % PEER_STREAMS_MAX];
	*info = (struct rp_deliver_stream_info){
		.node = node_of(s),
		.first_hash = s->first_hash,
		.last_hash = s->last_hash,
		.path = p->path,
		.link = rp_hash_pick(s->first_hash, p->bundle_links),
		.open = s->state == STREAM_OPEN,
		.version = s->state == STREAM_OPEN ? s->version : 0,
		.queued_bytes = unsent_bytes(s),
		.credit_bytes = credit_bytes(s),
		.sent_bytes = s->sent_bytes,
		.received_bytes = s->received_bytes,
		.resets = s->resets,
	};
	return true;
}

const struct rp_deliver_counters *rp_deliver_counters(const struct rp_deliver *deliver)
{
	return &deliver->counters;
}

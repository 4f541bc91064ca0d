/* SPDX-License-Identifier: Apache-2.0 */

/* Carries records between the listeners of different shards. See relay_priv.h. */

#include <base/util/alloc.h>
#include <api/nats/mesh/keyring_priv.h>
#include <api/nats/mesh/relay_priv.h>

#define BLOCK_BYTES_MIN 4096
#define BLOCK_BYTES_MAX 65536
/* A publisher waits while its destination has this backlog. */
#define CONGESTED_BYTES (2u << 20)
/* At this backlog, which few publishers cannot cause, announcements and large messages wait. */
#define JAMMED_BYTES (16u << 20)

static uint32_t first_hash(uint32_t shard, uint32_t shards)
{
	return (uint32_t)((((uint64_t)shard << 32) + shards - 1) / shards);
}

/* ---- The shards of this node ---- */

static _Atomic uint64_t *backlog_of(const struct rp_nats *nats, unsigned shard)
{
	return &nats->config.node->backlog_bytes[shard];
}

static void block_free(struct rp_nats *nats, unsigned shard, struct rp_nats_block *b)
{
	*backlog_of(nats, shard) -= b->capacity;
	rp_nats_block_free(b);
}

void rp_nats_on_block(struct rp_nats *nats, struct rp_nats_block *block)
{
	rp_list_push_back(&nats->relay.arrived, &block->link);
}

static void block_post(struct rp_nats *nats, unsigned shard)
{
	struct rp_nats_block *b = nats->relay.open[shard];

	nats->relay.open[shard] = NULL;
	nats->relay.open_shards &= ~(1u << shard);
	if (shard == nats->config.shard)
		rp_nats_on_block(nats, b);
	else if (nats->config.mesh)
		nats->config.mesh->post(nats->config.mesh_ctx, shard, b);
	else
		block_free(nats, shard, b);
}

/* Returns space for a record to a shard. A busy sender gets larger and larger blocks. */
static uint8_t *block_append(struct rp_nats *nats, unsigned shard, size_t bytes)
{
	struct rp_nats_block *b = nats->relay.open[shard];

	if (!b || b->capacity - b->tail < bytes) {
		size_t capacity = b ? RP_MIN(4 * b->tail, BLOCK_BYTES_MAX) : 0;

		capacity = RP_MAX(capacity, RP_MAX(bytes, BLOCK_BYTES_MIN));
		if (b)
			block_post(nats, shard);
		b = nats->relay.open[shard] = rp_malloc(sizeof(*b) + capacity);
		*b = (struct rp_nats_block){.capacity = capacity};
		nats->relay.open_shards |= 1u << shard;
		*backlog_of(nats, shard) += capacity;
	}
	b->tail += bytes;
	return b->data + b->tail - bytes;
}

/* Opens a block for one record whose payload stays in its buffer. Returns space for the rest. */
static uint8_t *block_share(
	struct rp_nats *nats, unsigned shard, size_t bytes, const struct nats_message *m)
{
	struct rp_nats_block *b = rp_malloc(sizeof(*b) + bytes - m->payload.length);

	if (nats->relay.open[shard])
		block_post(nats, shard);
	*b = (struct rp_nats_block){.tail = bytes,
		.capacity = bytes,
		.buffer = rp_buffer_get(m->buffer),
		.payload = m->payload.data};
	nats->relay.open[shard] = b;
	nats->relay.open_shards |= 1u << shard;
	*backlog_of(nats, shard) += bytes;
	return b->data;
}

bool nats_relay_flush(struct rp_nats *nats)
{
	bool any = nats->relay.open_shards != 0;

	while (nats->relay.open_shards)
		block_post(nats, (unsigned)__builtin_ctz(nats->relay.open_shards));
	return any;
}

/* ---- Encoding ---- */

/* Fills in the sizes and the sender. `m` may be NULL. */
static void record_prepare(
	struct rp_nats *nats, struct nats_record *r, const struct nats_message *m)
{
	r->node = nats->relay.self.node;
	r->from = nats->relay.self.hash;
	r->bytes = sizeof(*r);
	if (m) {
		r->subject_bytes = (uint8_t)m->subject.length;
		r->reply_bytes = (uint8_t)m->reply.length;
		r->queue_bytes = (uint8_t)m->queue.length;
		r->bytes += (uint32_t)(m->subject.length + m->reply.length + m->queue.length +
				       m->headers.length + m->payload.length);
	}
	nats->budget -= 32 + r->bytes / 4;
}

static bool is_shared(const struct nats_message *m)
{
	return m && nats_shares(m->buffer, m->payload);
}

static void record_write(
	uint8_t *p, const struct nats_record *r, const struct nats_message *m, bool with_payload)
{
	memcpy(p, r, sizeof(*r));
	if (!m)
		return;
	p = rp_span_write(rp_span_write(p + sizeof(*r), m->subject), m->reply);
	p = rp_span_write(rp_span_write(p, m->queue), m->headers);
	if (with_payload)
		rp_span_write(p, m->payload);
}

static size_t header_bytes_of(const struct nats_record *r)
{
	return r->type == RECORD_MESSAGE ? r->message.header_bytes : 0;
}

static struct nats_message parts_of(const struct nats_record *r)
{
	struct nats_message m = {.subject = {(const uint8_t *)(r + 1), r->subject_bytes}};

	m.reply = (struct rp_span){m.subject.data + m.subject.length, r->reply_bytes};
	m.queue = (struct rp_span){m.reply.data + m.reply.length, r->queue_bytes};
	m.headers = (struct rp_span){m.queue.data + m.queue.length, header_bytes_of(r)};
	m.payload.data = m.headers.data + m.headers.length;
	m.payload.length = r->bytes - (size_t)(m.payload.data - (const uint8_t *)r);
	return m;
}

/* ---- Sending ---- */

static void to_shard(struct rp_nats *nats, unsigned shard, const struct nats_record *r,
	const struct nats_message *m)
{
	if (r->type == RECORD_MESSAGE && *backlog_of(nats, shard) > nats_backlog_bytes_max(nats))
		nats->counters.core_dropped++;
	else if (is_shared(m))
		record_write(block_share(nats, shard, r->bytes, m), r, m, false);
	else
		record_write(block_append(nats, shard, r->bytes), r, m, true);
}

static void to_all_shards(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m)
{
	for (unsigned shard = 0; shard < nats->config.shards; shard++)
		to_shard(nats, shard, r, m);
}

/* Returns the bytes that this shard has added to a peer's stream since the stream is congested. */
static uint64_t peer_backlog(struct rp_nats *nats, struct nats_peer *peer)
{
	if (!nats->config.mesh->congested(
		    nats->config.mesh_ctx, peer->node.key, nats->relay.self.hash))
		peer->backlog_bytes = 0;
	return peer->backlog_bytes;
}

static void stream_append(struct rp_nats *nats, struct nats_peer *peer, struct nats_record *r,
	const struct nats_message *m)
{
	const struct rp_nats_mesh *mesh = nats->config.mesh;
	bool shares = is_shared(m) && mesh->send_shared;
	uint8_t *p = NULL;

	record_prepare(nats, r, m);
	if (peer_backlog(nats, peer) <= nats_backlog_bytes_max(nats) || r->type != RECORD_MESSAGE)
		p = shares ? mesh->send_shared(nats->config.mesh_ctx, peer->node.key, r->from,
				     r->bytes - (uint32_t)m->payload.length, m->buffer, m->payload)
			   : mesh->send(nats->config.mesh_ctx, peer->node.key, r->from, r->bytes);
	if (!p) {
		nats->counters.core_dropped += r->type == RECORD_MESSAGE;
		return;
	}
	record_write(p, r, m, !shares);
	peer->backlog_bytes += r->bytes;
}

static struct nats_record hello(const struct rp_nats *nats)
{
	const struct rp_hash_key *key = &nats->relay.key;

	return (struct nats_record){.type = RECORD_HELLO, .key = {key->words[0], key->words[1]}};
}

static RP_NOINLINE void greet(struct rp_nats *nats, struct nats_peer *peer)
{
	struct record_key keys[FORMER_KEYS_MAX];
	struct nats_message m = {.payload = nats_keyring_export(nats, peer->node.key, keys)};
	struct nats_record r = hello(nats);

	peer->greeted = true;
	stream_append(nats, peer, &r, &m);
}

void nats_relay_to_peer(struct rp_nats *nats, struct nats_peer *peer, struct nats_record *r,
	const struct nats_message *m)
{
	if (!peer->greeted)
		greet(nats, peer);
	stream_append(nats, peer, r, m);
}

struct nats_peer *nats_relay_peer(const struct rp_nats *nats, uint64_t node)
{
	struct rp_hmap_node *n = rp_hmap_find(&nats->relay.peers_by_node, node);

	return n ? RP_CONTAINER_OF(n, struct nats_peer, node) : NULL;
}

void nats_relay_send(struct rp_nats *nats, struct nats_address to, struct nats_record *r,
	const struct nats_message *m)
{
	unsigned shard = rp_hash_pick(to.hash, nats->config.shards);
	struct nats_peer *peer;
	uint64_t backlog = 0;

	r->to = to.hash;
	if (to.node == nats->relay.self.node) {
		record_prepare(nats, r, m);
		to_shard(nats, shard, r, m);
		nats->relay.serial += r->type == RECORD_MESSAGE;
		backlog = *backlog_of(nats, shard);
	} else if ((peer = nats_relay_peer(nats, to.node))) {
		nats_relay_to_peer(nats, peer, r, m);
		backlog = peer->backlog_bytes;
	} else {
		nats->counters.core_dropped += r->type == RECORD_MESSAGE;
	}
	if (backlog > CONGESTED_BYTES)
		nats->relay.congested = (struct nats_congestion){true, to};
	if (backlog > JAMMED_BYTES)
		nats->relay.jammed = nats->relay.congested;
}

void nats_relay_announce(struct rp_nats *nats, struct nats_record *r, const struct nats_message *m)
{
	struct nats_relay *relay = &nats->relay;
	struct rp_list *n;

	for (unsigned shard = 0; shard < nats->config.shards; shard++) {
		if (shard == nats->config.shard)
			continue;
		record_prepare(nats, r, m);
		to_shard(nats, shard, r, m);
		relay->serial++;
		if (*backlog_of(nats, shard) > JAMMED_BYTES)
			relay->congested = (struct nats_congestion){
				true, {r->node, first_hash(shard, nats->config.shards)}};
	}
	rp_list_foreach (n, &relay->peers) {
		struct nats_peer *peer = rp_list_entry(n, struct nats_peer, link);

		nats_relay_to_peer(nats, peer, r, m);
		if (peer->backlog_bytes > JAMMED_BYTES)
			relay->congested = (struct nats_congestion){true, {peer->node.key}};
	}
}

bool nats_relay_is_congested(struct rp_nats *nats, struct nats_address to)
{
	struct nats_peer *peer = nats_relay_peer(nats, to.node);

	if (to.node != nats->relay.self.node)
		return peer && peer_backlog(nats, peer) > 0;
	return *backlog_of(nats, rp_hash_pick(to.hash, nats->config.shards)) > CONGESTED_BYTES;
}

bool nats_relay_is_isolated(const struct rp_nats *nats, struct rp_span subject, uint64_t node)
{
	uint8_t text[SUBJECT_KEY_BYTES_MAX];

	return node != nats->relay.self.node && nats->config.mesh->isolated(nats->config.mesh_ctx,
							nats_subject_key(text, subject), node);
}

void nats_relay_sync(struct rp_nats *nats)
{
	struct nats_record r = {.type = RECORD_SYNC, .id = nats->relay.serial};

	if (nats->relay.unsynced_shards > 0)
		return;
	record_prepare(nats, &r, NULL);
	nats->relay.unsynced_shards = nats->config.shards;
	to_all_shards(nats, &r, NULL);
}

/* ---- Receiving ---- */

const struct nats_record *nats_relay_next(struct rp_nats *nats, struct nats_message *m)
{
	while (!rp_list_empty(&nats->relay.arrived)) {
		struct rp_nats_block *b =
			rp_list_entry(nats->relay.arrived.next, struct rp_nats_block, link);
		const struct nats_record *r = (const void *)(b->data + b->head);

		if (b->head < b->tail) {
			b->head += r->bytes;
			*m = parts_of(r);
			m->buffer = b->buffer;
			m->payload.data = b->buffer ? b->payload : m->payload.data;
			return r;
		}
		rp_list_remove(&b->link);
		block_free(nats, nats->config.shard, b);
	}
	return NULL;
}

/* Returns true if a text cannot break a line of the protocol. */
static bool is_word(struct rp_span text)
{
	for (size_t i = 0; i < text.length; i++) {
		if (text.data[i] <= ' ')
			return false;
	}
	return true;
}

static bool record_is_valid(const struct nats_record *r, size_t bytes)
{
	struct nats_message m;

	if (bytes < sizeof(*r) || r->bytes != bytes || r->type < RECORD_HELLO ||
		r->type >= RECORD_FORGET ||
		bytes - sizeof(*r) <
			header_bytes_of(r) + r->subject_bytes + r->reply_bytes + r->queue_bytes)
		return false;
	m = parts_of(r);
	return (r->type != RECORD_ADD && r->type != RECORD_MESSAGE) ||
	       (rp_subject_is_valid(m.subject, true) && is_word(m.reply));
}

/* Passes a peer's message on. A stream cannot be paused, so a backlog pauses the publisher. */
static void relay_message(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m)
{
	unsigned shard = rp_hash_pick(r->to, nats->config.shards);
	uint64_t backlog = *backlog_of(nats, shard);

	if (nats_relay_is_isolated(nats, m->subject, r->node)) {
		nats->counters.core_dropped++;
		return;
	}
	to_shard(nats, shard, r, m);
	/* The backlog grows in whole blocks, which limits the rate of these records. */
	if (backlog > 2 * CONGESTED_BYTES && *backlog_of(nats, shard) > backlog)
		nats_relay_send(nats, (struct nats_address){r->node, r->from},
			&(struct nats_record){.type = RECORD_SLOW, .id = r->message.conn}, NULL);
}

bool rp_nats_on_frame(
	struct rp_nats *nats, uint64_t node, struct rp_span frame, struct rp_buffer *buffer)
{
	const struct nats_record *received = (const void *)frame.data;
	struct nats_message m;
	struct nats_record r;

	if (!record_is_valid(received, frame.length) || node == nats->relay.self.node)
		return false;
	r = *received;
	r.node = node;
	m = parts_of(received);
	m.buffer = buffer;
	if (r.type == RECORD_MESSAGE) {
		relay_message(nats, &r, &m);
		return true;
	}
	/* Only messages can be dropped. After the reset, the peer announces its interest again. */
	for (unsigned shard = 0; shard < nats->config.shards; shard++) {
		if (*backlog_of(nats, shard) >
			2 * (nats_backlog_bytes_max(nats) + nats->settings.payload_bytes_max))
			return false;
	}
	if (r.type == RECORD_SLOW)
		to_shard(nats, rp_hash_pick(r.to, nats->config.shards), &r, &m);
	else
		to_all_shards(nats, &r, &m);
	return true;
}

/* ---- Peers ---- */

void rp_nats_on_reset(struct rp_nats *nats, uint64_t node, uint32_t first, uint32_t last)
{
	struct nats_record r = {
		.bytes = sizeof(r), .type = RECORD_FORGET, .node = node, .hashes = {first, last}};
	struct nats_peer *peer = nats_relay_peer(nats, node);

	to_all_shards(nats, &r, NULL);
	/* The other end of the stream forgets this shard in the same way. */
	if (peer && first <= nats->relay.self.hash && nats->relay.self.hash <= last) {
		peer->greeted = false;
		peer->unannounced = nats->interests.own->interests.next;
		nats->relay.announcing = true;
	}
}

static void peer_free(struct rp_nats *nats, struct nats_peer *peer)
{
	rp_list_remove(&peer->link);
	rp_hmap_remove(&nats->relay.peers_by_node, &peer->node);
	free(peer);
}

void rp_nats_on_reachable(struct rp_nats *nats, uint64_t node, bool reachable)
{
	struct nats_peer *peer = nats_relay_peer(nats, node);
	uint32_t shard = nats->config.shard, shards = nats->config.shards;

	if (reachable && !peer) {
		nats->relay.changed_ns = nats->now_ns;
		nats->relay.had_peers = true;
		peer = rp_malloc(sizeof(*peer));
		*peer = (struct nats_peer){.unannounced = nats->interests.own->interests.next};
		rp_list_push_back(&nats->relay.peers, &peer->link);
		rp_hmap_add(&nats->relay.peers_by_node, &peer->node, node);
		nats->relay.announcing = true;
	} else if (!reachable && peer) {
		peer_free(nats, peer);
		/* The last shard's end wraps around to the highest hash. */
		rp_nats_on_reset(
			nats, node, first_hash(shard, shards), first_hash(shard + 1, shards) - 1);
	}
}

void nats_relay_init(struct rp_nats *nats)
{
	const struct rp_nats_config *c = &nats->config;
	struct nats_relay *relay = &nats->relay;
	struct nats_record r;

	relay->changed_ns = nats->now_ns;
	rp_list_init(&relay->arrived);
	rp_list_init(&relay->peers);
	relay->self = (struct nats_address){c->node_id, first_hash(c->shard, c->shards)};
	for (uint32_t i = 0; i < RP_ARRAY_SIZE(relay->key.words); i++)
		relay->key.words[i] = rp_hash_more(&c->node->hash_key, ~c->shard, &i, sizeof(i));
	r = hello(nats);
	record_prepare(nats, &r, NULL);
	to_all_shards(nats, &r, NULL);
}

void nats_relay_stop(struct rp_nats *nats)
{
	while (!rp_list_empty(&nats->relay.peers))
		peer_free(nats, rp_list_entry(nats->relay.peers.next, struct nats_peer, link));
	rp_hmap_free(&nats->relay.peers_by_node);
	nats->config.mesh = NULL;
}

void nats_relay_free(struct rp_nats *nats)
{
	struct rp_list *n;

	for (unsigned shard = 0; shard < nats->config.shards; shard++) {
		if (nats->relay.open[shard])
			block_free(nats, shard, nats->relay.open[shard]);
	}
	while ((n = rp_list_pop_front(&nats->relay.arrived)))
		block_free(nats, nats->config.shard, rp_list_entry(n, struct rp_nats_block, link));
}

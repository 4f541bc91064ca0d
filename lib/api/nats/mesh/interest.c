/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps and announces the interests of the shards. See interest_priv.h. */

#include <api/nats/mesh/interest_priv.h>
#include <api/nats/mesh/keyring_priv.h>
#include <base/util/alloc.h>
#include <base/util/node_name.h>

/* The interests of peers may take this multiple of the limit for the node's own subscriptions. */
#define PEER_MEMORY_FACTOR 4
#define SHARDS_MAX (RP_PEERS_MAX * RP_SHARDS_MAX)

static const struct rp_hash_key *key_of(const struct rp_nats *nats)
{
	return &nats->config.node->hash_key;
}

/* ---- Shards ---- */

struct nats_origin *nats_origin_find(const struct rp_nats *nats, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&nats->interests.shards_by_id, id);

	return n ? RP_CONTAINER_OF(n, struct nats_origin, by_id) : NULL;
}

static struct nats_origin *shard_open(struct rp_nats *nats, struct nats_address address)
{
	struct nats_interests *t = &nats->interests;
	struct nats_origin *s = nats_origin_find(nats, nats_address_id(address));

	if (s || t->shards_by_id.count == SHARDS_MAX)
		return s;
	s = rp_malloc(sizeof(*s));
	*s = (struct nats_origin){
		.address = address,
		.salt = rp_hash_u64(key_of(nats), ++t->serial),
		.first_load = (uint32_t)rp_hash_u64(key_of(nats), nats_address_id(address)),
	};
	rp_list_init(&s->interests);
	rp_list_push_back(&t->shards, &s->link);
	rp_hmap_add(&t->shards_by_id, &s->by_id, nats_address_id(address));
	return s;
}

/* Retires all interests of a shard at once. The last of them frees the struct. */
static void shard_forget(struct rp_nats *nats, struct nats_origin *s)
{
	rp_list_remove(&s->link);
	rp_hmap_remove(&nats->interests.shards_by_id, &s->by_id);
	rp_list_splice_back(&nats->interests.retired, &s->interests);
	s->forgotten = true;
	if (s->interest_count == 0)
		free(s);
}

/* ---- Interests ---- */

size_t nats_interest_bytes(struct rp_span pattern, struct rp_span queue)
{
	size_t bytes = sizeof(struct nats_interest) + sizeof(struct nats_set) + pattern.length +
		       queue.length;

	for (; pattern.data; rp_subject_cut(&pattern, '.'))
		bytes += sizeof(struct nats_branch);
	return bytes;
}

uint64_t nats_set_key(
	const struct rp_nats *nats, struct rp_span pattern, struct rp_span queue, bool is_marker)
{
	uint64_t key = rp_hash(key_of(nats), pattern.data, pattern.length) + is_marker;

	return queue.length > 0 ? rp_hash_more(key_of(nats), key, queue.data, queue.length) : key;
}

static struct nats_set *set_open(struct rp_nats *nats, struct nats_branch *branch,
	struct rp_span pattern, struct rp_span queue, uint64_t user)
{
	uint64_t name = queue.length ? rp_hash(key_of(nats), queue.data, queue.length) : 0;
	uint64_t key = branch->node.key + 3 * name;
	struct rp_hmap_node *n = rp_hmap_find(&nats->interests.sets, key);
	struct nats_set *set;

	if (n)
		return RP_CONTAINER_OF(n, struct nats_set, by_key);
	set = rp_malloc(sizeof(*set) + pattern.length + queue.length);
	*set = (struct nats_set){
		.branch = branch,
		.by_name.key = name,
		.pattern = {set->text, pattern.length},
		.queue = {set->text + pattern.length, queue.length},
	};
	rp_span_write(rp_span_write(set->text, pattern), queue);
	rp_list_init(&set->interests);
	rp_list_push_back(&branch->entries, &set->link);
	rp_hmap_add(&nats->interests.sets, &set->by_key, key);
	rp_hmap_add(&nats->interests.sets_by_subject, &set->by_subject,
		nats_set_key(nats, pattern, queue, user == 0));
	return set;
}

struct nats_interest *nats_interest_find(
	const struct rp_nats *nats, const struct nats_origin *shard, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&nats->interests.by_id, shard->salt + id);

	return n ? RP_CONTAINER_OF(n, struct nats_interest, by_id) : NULL;
}

static struct nats_interest *interest_new(struct rp_nats *nats, struct nats_origin *shard,
	struct record_interest ids, struct nats_branch *branch, struct rp_span pattern,
	struct rp_span queue)
{
	struct nats_interest *i = rp_malloc(sizeof(*i));

	*i = (struct nats_interest){
		.set = set_open(nats, branch, pattern, queue, ids.user),
		.shard = shard,
		.id = ids.id,
		.user = ids.user,
		.conn = ids.conn,
		.age_serial = ++nats->interests.age_serial,
		.bytes = (uint32_t)nats_interest_bytes(pattern, queue),
	};
	rp_list_init(&i->inboxes);
	/* A set lists the members of a queue group by the time at which each was last chosen. */
	rp_list_push_front(&i->set->interests, &i->by_set);
	rp_list_push_back(&shard->interests, &i->link);
	rp_hmap_add(&nats->interests.by_id, &i->by_id, shard->salt + i->id);
	shard->interest_count++;
	if (shard->address.node != nats->relay.self.node)
		nats->interests.peer_bytes += i->bytes;
	nats->budget -= 3 * i->bytes;
	return i;
}

static void interest_free(struct rp_nats *nats, struct nats_interest *i)
{
	struct nats_set *set = i->set;
	struct rp_hmap_node *n;

	nats->budget -= i->bytes;
	if (i->shard->address.node != nats->relay.self.node)
		nats->interests.peer_bytes -= i->bytes;
	if (--i->shard->interest_count == 0 && i->shard->forgotten)
		free(i->shard);
	rp_list_remove(&i->link);
	rp_list_remove(&i->by_set);
	rp_hmap_remove(&nats->interests.by_id, &i->by_id);
	free(i);
	if (!rp_list_empty(&set->interests))
		return;
	nats_foreach_key (n, &nats->consumers_by_subject, set->by_subject.key)
		RP_CONTAINER_OF(n, struct nats_presence, by_subject)->absent_ns = nats->now_ns;
	rp_hmap_remove(&nats->interests.sets_by_subject, &set->by_subject);
	rp_list_remove(&set->link);
	rp_hmap_remove(&nats->interests.sets, &set->by_key);
	nats_tree_prune(&nats->interests.tree, set->branch);
	free(set);
}

/* ---- The interests of this shard ---- */

void nats_interest_announce(
	struct rp_nats *nats, struct nats_peer *peer, const struct nats_interest *i)
{
	struct nats_record r = {.type = RECORD_ADD, .interest = {i->id, i->user, i->conn}};
	struct nats_message m = {.subject = i->set->pattern, .queue = i->set->queue};

	if (peer)
		nats_relay_to_peer(nats, peer, &r, &m);
	else
		nats_relay_announce(nats, &r, &m);
}

/* Returns the id for the subscriptions of a user at a branch that are in no queue group. */
static uint64_t shared_id(
	const struct rp_nats *nats, const struct nats_branch *branch, uint64_t user)
{
	return rp_hash_more(key_of(nats), branch->node.key, &user, sizeof(user));
}

struct nats_interest *nats_interest_at(
	const struct rp_nats *nats, const struct nats_branch *branch, uint64_t user)
{
	return nats_interest_find(nats, nats->interests.own, shared_id(nats, branch, user));
}

static struct nats_interest *interest_open(struct rp_nats *nats, uint64_t user, uint64_t conn_id,
	struct rp_span pattern, struct rp_span queue)
{
	struct nats_origin *own = nats->interests.own;
	struct nats_branch *branch = nats_tree_open(&nats->interests.tree, pattern, user);
	struct record_interest ids = {.user = user};
	struct nats_interest *i;

	if (queue.length > 0) {
		ids.id = ++nats->interests.members;
		ids.conn = conn_id;
	} else {
		ids.id = shared_id(nats, branch, user);
	}
	i = nats_interest_find(nats, own, ids.id);
	if (!i) {
		i = interest_new(nats, own, ids, branch, pattern, queue);
	} else if (rp_list_empty(&i->inboxes)) {
		rp_list_remove(&i->link);
		rp_list_push_back(&own->interests, &i->link);
	} else {
		return i;
	}
	nats_interest_announce(nats, NULL, i);
	return i;
}

struct nats_interest *nats_interest_open(
	struct rp_nats_conn *conn, struct rp_span pattern, struct rp_span queue)
{
	return interest_open(conn->nats, conn->user, nats_conn_id(conn), pattern, queue);
}

struct nats_interest *nats_interest_mark(struct rp_nats *nats, struct rp_span subject)
{
	return interest_open(nats, 0, 0, subject, SPAN(""));
}

void nats_interest_retire(struct rp_nats *nats, struct nats_interest *i)
{
	struct rp_list *n;

	rp_list_foreach (n, &nats->relay.peers) {
		struct nats_peer *peer = rp_list_entry(n, struct nats_peer, link);

		if (peer->unannounced == &i->link)
			peer->unannounced = i->link.next;
	}
	rp_list_remove(&i->link);
	rp_list_push_back(&nats->interests.retired, &i->link);
	nats_relay_announce(nats, &(struct nats_record){.type = RECORD_REMOVE, .id = i->id}, NULL);
}

static void announce_again(struct rp_nats *nats)
{
	struct rp_list *n;

	rp_list_foreach (n, &nats->relay.peers) {
		struct nats_peer *peer = rp_list_entry(n, struct nats_peer, link);

		for (; nats_peer_lacks_interests(nats, peer);
			peer->unannounced = peer->unannounced->next) {
			if (nats->budget <= 0)
				return;
			/* The peer must be able to keep pace. */
			nats->budget -= 1024;
			nats_interest_announce(nats, peer,
				rp_list_entry(peer->unannounced, struct nats_interest, link));
		}
	}
	nats->relay.announcing = false;
}

void nats_interests_step(struct rp_nats *nats)
{
	struct rp_list *retired = &nats->interests.retired;

	while (nats->budget > 0 && !rp_list_empty(retired))
		interest_free(nats, rp_list_entry(retired->next, struct nats_interest, link));
	if (nats->relay.announcing)
		announce_again(nats);
}

/* ---- The interests of other shards ---- */

static void on_forget(struct rp_nats *nats, const struct nats_record *r)
{
	struct rp_list *n, *next;

	nats->relay.changed_ns = nats->now_ns;
	rp_list_foreach_safe (n, next, &nats->interests.shards) {
		struct nats_origin *s = rp_list_entry(n, struct nats_origin, link);

		nats->budget -= 8;
		if (s->address.node == r->node && s->address.hash >= r->hashes.first &&
			s->address.hash <= r->hashes.last) {
			nats_keyring_keep(nats, s);
			shard_forget(nats, s);
		}
	}
}

static void on_hello(struct rp_nats *nats, struct nats_origin *shard, const struct nats_record *r,
	const struct nats_message *m)
{
	shard->key = (struct rp_hash_key){{r->key[0], r->key[1]}};
	nats_keyring_import(nats, m->payload);
}

static void on_add(struct rp_nats *nats, struct nats_origin *shard, const struct nats_record *r,
	const struct nats_message *m)
{
	if (r->node == nats->relay.self.node ||
		nats->interests.peer_bytes <
			PEER_MEMORY_FACTOR * nats_subscription_bytes_max(nats)) {
		interest_new(nats, shard, r->interest,
			nats_tree_open(&nats->interests.tree, m->subject, r->interest.user),
			m->subject, m->queue);
		return;
	}
	nats->counters.core_interest_dropped++;
	NATS_WARN(nats,
		"ignoring a subscription on node %s, because the subscriptions of the peers "
		"need too much memory; raise nats.memory_bytes",
		RP_NODE_TEXT(r->node));
}

void nats_interests_apply(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m)
{
	struct nats_address from = {r->node, r->from};
	struct nats_origin *shard = r->type == RECORD_HELLO
					    ? shard_open(nats, from)
					    : nats_origin_find(nats, nats_address_id(from));
	struct nats_interest *i = shard ? nats_interest_find(nats, shard, r->id) : NULL;

	if (r->type == RECORD_FORGET)
		on_forget(nats, r);
	else if (!shard || shard->address.node != r->node)
		return;
	else if (r->type == RECORD_HELLO)
		on_hello(nats, shard, r, m);
	else if (r->type == RECORD_ADD && !i)
		on_add(nats, shard, r, m);
	else if (r->type == RECORD_REMOVE && i)
		interest_free(nats, i);
}

void nats_interests_init(struct rp_nats *nats)
{
	struct nats_interests *t = &nats->interests;

	nats_tree_init(&t->tree, key_of(nats));
	rp_list_init(&t->shards);
	rp_list_init(&t->retired);
	t->own = shard_open(nats, nats->relay.self);
	t->own->key = nats->relay.key;
}

void nats_interests_free(struct rp_nats *nats)
{
	struct nats_interests *t = &nats->interests;

	while (!rp_list_empty(&t->shards))
		shard_forget(nats, rp_list_entry(t->shards.next, struct nats_origin, link));
	while (!rp_list_empty(&t->retired))
		interest_free(nats, rp_list_entry(t->retired.next, struct nats_interest, link));
	rp_hmap_free(&t->tree.literals);
	rp_hmap_free(&t->sets);
	rp_hmap_free(&t->sets_by_subject);
	rp_hmap_free(&t->by_id);
	rp_hmap_free(&t->shards_by_id);
}

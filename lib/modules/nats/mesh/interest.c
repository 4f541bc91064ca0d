/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps and announces the interests of the shards. See interest_priv.h. */

#include <modules/nats/conn/limit_priv.h>
#include <modules/nats/mesh/interest_priv.h>
#include <modules/nats/mesh/keyring_priv.h>
#include <modules/nats/mesh/reply_filter_priv.h>
#include <base/util/alloc.h>
#include <base/util/node_name.h>

/* The interests of peers may take this multiple of the limit for the node's own subscriptions. */
#define PEER_MEMORY_FACTOR 4
#define SHARDS_MAX (RP_PEERS_MAX * RP_SHARDS_MAX)
/* The owner of the markers. No client has this user. */
#define MARKER_USER 0

static const struct rp_hash_key *key_of(const struct rp_nats *nats)
{
	return &nats->config.node->hash_key;
}

/* ---- Shards ---- */

struct nats_origin *nats_origin_find(const struct rp_nats *nats, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&nats->mesh.interests.shards_by_id, id);

	return n ? RP_CONTAINER_OF(n, struct nats_origin, by_id) : NULL;
}

/* Returns the entry of a shard, and creates the entry if necessary. Returns NULL at the limit. */
static struct nats_origin *shard_open(struct rp_nats *nats, struct nats_address address)
{
	struct nats_interests *table = &nats->mesh.interests;
	uint64_t id = nats_address_id(address);
	struct nats_origin *shard = nats_origin_find(nats, id);

	if (shard)
		return shard;
	if (table->shards_by_id.count == SHARDS_MAX)
		return NULL;
	/*
	 * A shard that returns gets a new salt, so new ids cannot collide with the shard's retired
	 * interests.
	 */
	table->serial++;
	shard = rp_malloc(sizeof(*shard));
	*shard = (struct nats_origin){
		.address = address,
		.epoch = table->serial,
		.salt = rp_hash_u64(key_of(nats), table->serial),
		.first_load = (uint32_t)rp_hash_u64(key_of(nats), id),
	};
	rp_list_init(&shard->interests);
	rp_list_push_back(&table->shards, &shard->link);
	rp_hmap_add(&table->shards_by_id, &shard->by_id, id);
	return shard;
}

/* Retires all interests of a shard at once. Freeing the last interest frees the struct. */
static void shard_forget(struct rp_nats *nats, struct nats_origin *shard)
{
	rp_list_remove(&shard->link);
	rp_hmap_remove(&nats->mesh.interests.shards_by_id, &shard->by_id);
	rp_list_splice_back(&nats->mesh.interests.retired, &shard->interests);
	shard->forgotten = true;
	free(shard->reply_filter);
	shard->reply_filter = NULL;
	if (shard->interest_count == 0)
		free(shard);
}

/* ---- Watches ---- */

void nats_watch_start(
	struct rp_nats *nats, struct nats_watch *watch, uint64_t key, uint64_t absent_ns)
{
	watch->absent_ns = absent_ns;
	rp_hmap_add(&nats->mesh.interests.watches, &watch->by_subject, key);
}

void nats_watch_restart(const struct rp_nats *nats, struct nats_watch *watch)
{
	watch->absent_ns = nats->now_ns;
}

void nats_watch_stop(struct rp_nats *nats, struct nats_watch *watch)
{
	rp_hmap_remove(&nats->mesh.interests.watches, &watch->by_subject);
}

/* ---- Visits ---- */

static void cursor_skip(struct nats_cursor *c, const struct rp_list *item)
{
	/* The list of a finished cursor may have been freed, and `item` may have its address. */
	if (c->next == c->end)
		return;
	if (c->next == item)
		c->next = item->next;
}

/* Keeps the paused visits from an item that is about to leave its place in a list. */
static void visits_skip(struct rp_nats *nats, const struct rp_list *item)
{
	struct rp_list *n;

	rp_list_foreach (n, &nats->mesh.interests.visits) {
		struct nats_visit *visit = rp_list_entry(n, struct nats_visit, link);

		nats->budget -= RP_COST_STEP;
		cursor_skip(&visit->sets, item);
		cursor_skip(&visit->interests, item);
		cursor_skip(&visit->inboxes, item);
		cursor_skip(&visit->members, item);
	}
}

/* ---- Interests ---- */

void nats_interest_choose(struct rp_nats *nats, struct nats_interest *member, uint64_t serial)
{
	struct rp_list *members = &member->set->interests;

	member->chosen_serial = serial;
	if (members->prev == &member->by_set)
		return;
	/* A visit that skips the member here meets the member at the end. */
	visits_skip(nats, &member->by_set);
	rp_list_remove(&member->by_set);
	rp_list_push_back(members, &member->by_set);
}

size_t nats_interest_bytes(struct rp_span pattern, struct rp_span queue)
{
	size_t bytes = sizeof(struct nats_interest) + sizeof(struct nats_set) + pattern.length +
		       queue.length;

	/* At worst, each token needs a new branch. */
	for (; pattern.data; rp_subject_cut(&pattern, '.'))
		bytes += sizeof(struct nats_branch);
	return bytes;
}

uint64_t nats_set_key(
	const struct rp_nats *nats, struct rp_span pattern, struct rp_span queue, bool is_marker)
{
	uint64_t key = rp_hash(key_of(nats), pattern.data, pattern.length);

	/* A client that subscribes to the subject of a marker must not count as that marker. */
	if (is_marker)
		key++;
	if (queue.length > 0)
		key = rp_hash_more(key_of(nats), key, queue.data, queue.length);
	return key;
}

/* Works as nats_tree_open(), and charges the budget for the new branches. */
static struct nats_branch *branch_open(struct rp_nats *nats, struct rp_span pattern, uint64_t user)
{
	struct nats_tree *tree = &nats->mesh.interests.tree;
	int64_t earlier_count = tree->literals.count;
	struct nats_branch *branch = nats_tree_open(tree, pattern, user);

	nats->budget -= RP_COST_ITEM * (tree->literals.count - earlier_count);
	return branch;
}

/* Works as nats_tree_prune(), and charges the budget for the freed branches. */
static void branch_prune(struct rp_nats *nats, struct nats_branch *branch)
{
	struct nats_tree *tree = &nats->mesh.interests.tree;
	int64_t earlier_count = tree->literals.count;

	nats_tree_prune(tree, branch);
	nats->budget -= RP_COST_ITEM * (earlier_count - tree->literals.count);
}

/*
 * Returns the set for a queue group at the branch of `pattern`, and creates the set if necessary.
 */
static struct nats_set *set_open(struct rp_nats *nats, struct nats_branch *branch,
	struct rp_span pattern, struct rp_span queue, uint64_t user)
{
	uint64_t name_hash = queue.length ? rp_hash(key_of(nats), queue.data, queue.length) : 0;
	/* The factor keeps the key from being symmetric in the two hashes. */
	uint64_t key = branch->node.key + 3 * name_hash;
	struct nats_set *set = nats_set_by_key(nats, key);

	if (set)
		return set;
	set = rp_malloc(sizeof(*set) + pattern.length + queue.length);
	*set = (struct nats_set){
		.branch = branch,
		.pattern = {set->text, pattern.length},
		.queue = {set->text + pattern.length, queue.length},
		.queue_hash = name_hash,
	};
	rp_span_write(set->text, pattern);
	rp_span_write(set->text + pattern.length, queue);
	rp_list_init(&set->interests);
	rp_list_push_back(&branch->entries, &set->link);
	rp_hmap_add(&nats->mesh.interests.sets, &set->by_key, key);
	rp_hmap_add(&nats->mesh.interests.sets_by_subject, &set->by_subject,
		nats_set_key(nats, pattern, queue, user == MARKER_USER));
	return set;
}

/* Frees a set whose last interest has gone. */
static void set_free(struct rp_nats *nats, struct nats_set *set)
{
	struct nats_interests *table = &nats->mesh.interests;
	struct rp_hmap_node *n;

	/* A consumer that watches this set counts as inactive from now on. */
	nats_foreach_key (n, &table->watches, set->by_subject.key)
		nats_watch_restart(nats, RP_CONTAINER_OF(n, struct nats_watch, by_subject));
	rp_hmap_remove(&table->sets_by_subject, &set->by_subject);
	visits_skip(nats, &set->link);
	rp_list_remove(&set->link);
	rp_hmap_remove(&table->sets, &set->by_key);
	branch_prune(nats, set->branch);
	free(set);
}

struct nats_interest *nats_interest_find(
	const struct rp_nats *nats, const struct nats_origin *shard, uint64_t id)
{
	return nats_interest_by_key(nats, shard->salt + id);
}

/* Adds an interest of any shard to the table. `branch` is that of `pattern`. */
static struct nats_interest *interest_new(struct rp_nats *nats, struct nats_origin *shard,
	struct record_add ids, struct nats_branch *branch, struct rp_span pattern,
	struct rp_span queue)
{
	struct nats_interests *table = &nats->mesh.interests;
	struct nats_set *set = set_open(nats, branch, pattern, queue, ids.user);
	struct nats_interest *interest = rp_malloc(sizeof(*interest));

	table->age_serial++;
	*interest = (struct nats_interest){
		.set = set,
		.shard = shard,
		.id = ids.id,
		.user = ids.user,
		.conn = ids.conn,
		.age_serial = table->age_serial,
		.bytes = (uint32_t)nats_interest_bytes(pattern, queue),
	};
	rp_list_init(&interest->inboxes);
	/* A set lists the members of a queue group by the time at which each was last chosen. */
	rp_list_push_front(&set->interests, &interest->by_set);
	set->interest_count++;
	rp_list_push_back(&shard->interests, &interest->link);
	rp_hmap_add(&table->by_id, &interest->by_id, shard->salt + interest->id);
	shard->interest_count++;
	if (!nats_is_this_node(nats, shard->address.node))
		rp_share_table_add(
			&table->peer_users, ids.user, &interest->by_user, interest->bytes);
	nats->budget -= RP_COST_ITEM + interest->bytes;
	return interest;
}

/* Frees an interest. A set or a forgotten shard that has no other interest is freed too. */
static void interest_free(struct rp_nats *nats, struct nats_interest *interest)
{
	struct nats_origin *shard = interest->shard;
	struct nats_set *set = interest->set;

	RP_ASSERT(shard->interest_count > 0);
	nats->budget -= interest->bytes;
	if (!nats_is_this_node(nats, shard->address.node))
		rp_share_table_remove(&nats->mesh.interests.peer_users, interest->user,
			&interest->by_user, interest->bytes);
	rp_list_remove(&interest->link);
	visits_skip(nats, &interest->by_set);
	rp_list_remove(&interest->by_set);
	interest->set->interest_count--;
	rp_hmap_remove(&nats->mesh.interests.by_id, &interest->by_id);
	free(interest);
	shard->interest_count--;
	if (shard->forgotten && shard->interest_count == 0)
		free(shard);
	if (rp_list_empty(&set->interests))
		set_free(nats, set);
	nats->budget -= RP_COST_ITEM;
}

/* ---- The interests of this shard ---- */

static struct nats_reply_bits reply_bits_of(const struct nats_interest *interest)
{
	return nats_reply_bits_of_pattern(interest->set->pattern, interest->user);
}

/* Adds an interest to the peers' reply filter if `change` is 1, or else removes the interest. */
static void change_filter(struct rp_nats *nats, const struct nats_interest *interest, int change)
{
	struct nats_reply_bits bits = reply_bits_of(interest);
	struct nats_record word;

	nats_reply_filter_count(nats, bits, change);
	word = nats_reply_filter_record(nats, bits.index);
	nats_relay_announce_to_peers(nats, &word, NULL);
}

/* Tells all other shards that an interest has begun, with a `change` of 1, or ended, with -1. */
static void announce_change(struct rp_nats *nats, const struct nats_interest *interest, int change,
	struct nats_record *r, const struct nats_message *m)
{
	if (!interest->is_filtered) {
		nats_relay_announce(nats, r, m);
		return;
	}
	nats_relay_announce_here(nats, r, m);
	change_filter(nats, interest, change);
	if (interest->is_revealed)
		nats_relay_announce_to_peers(nats, r, m);
}

static struct nats_record add_record_of(const struct nats_interest *interest)
{
	return (struct nats_record){
		.type = RECORD_ADD, .add = {interest->id, interest->user, interest->conn}};
}

static struct nats_message names_of(const struct nats_interest *interest)
{
	return (struct nats_message){
		.subject = interest->set->pattern, .queue = interest->set->queue};
}

void nats_interest_announce(
	struct rp_nats *nats, struct nats_peer *peer, const struct nats_interest *interest)
{
	struct nats_record r = add_record_of(interest);
	struct nats_message m = names_of(interest);

	if (!peer) {
		announce_change(nats, interest, /* change= */ 1, &r, &m);
	} else if (interest->is_filtered && !interest->is_revealed) {
		r = nats_reply_filter_record(nats, reply_bits_of(interest).index);
		nats_relay_to_peer(nats, peer, &r, NULL);
	} else {
		nats_relay_to_peer(nats, peer, &r, &m);
	}
}

void nats_interest_reveal(struct rp_nats *nats, struct nats_interest *interest)
{
	struct nats_record r = add_record_of(interest);
	struct nats_message m = names_of(interest);

	if (!interest->is_filtered || interest->is_revealed)
		return;
	/* The interest stays in the filter, whose change could overtake the announcement. */
	interest->is_revealed = true;
	nats_relay_announce_to_peers(nats, &r, &m);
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
	return nats_interest_find(nats, nats->mesh.interests.own, shared_id(nats, branch, user));
}

/* Returns this shard's interest for a new subscription, and announces the interest if necessary. */
static struct nats_interest *interest_open(struct rp_nats *nats, uint64_t user, uint64_t conn_id,
	struct rp_span pattern, struct rp_span queue)
{
	struct nats_interests *table = &nats->mesh.interests;
	struct nats_branch *branch = branch_open(nats, pattern, user);
	struct record_add ids = {.user = user};
	struct nats_interest *interest;

	/* Subscriptions share an interest, except for the members of a queue group. */
	if (queue.length > 0) {
		table->members++;
		ids.id = table->members;
		ids.conn = conn_id;
	} else {
		ids.id = shared_id(nats, branch, user);
	}
	interest = nats_interest_find(nats, table->own, ids.id);
	/* Another subscription of the user has announced the interest already. */
	if (interest && !rp_list_empty(&interest->inboxes))
		return interest;
	if (interest) {
		/* The interest is retired, but has not been freed yet. */
		rp_list_remove(&interest->link);
		rp_list_push_back(&table->own->interests, &interest->link);
	} else {
		interest = interest_new(nats, table->own, ids, branch, pattern, queue);
	}
	interest->is_filtered = nats_is_reply_pattern(pattern, queue);
	interest->is_revealed = false;
	nats_interest_announce(nats, /* peer= */ NULL, interest);
	return interest;
}

/* Frees at least `bytes` bytes of retired interests, or all of them. No visit may be running. */
static void free_retired(struct rp_nats *nats, size_t bytes)
{
	struct rp_list *retired = &nats->mesh.interests.retired;
	size_t freed_bytes = 0;

	while (freed_bytes < bytes && !rp_list_empty(retired)) {
		struct nats_interest *oldest =
			rp_list_entry(retired->next, struct nats_interest, link);

		freed_bytes += oldest->bytes;
		interest_free(nats, oldest);
	}
}

struct nats_interest *nats_interest_join(struct rp_nats_conn *conn, struct rp_span pattern,
	struct rp_span queue, struct rp_list *link)
{
	struct nats_interest *interest;

	/*
	 * No limit counts the retired interests, and clients can end subscriptions faster than
	 * nats_interests_step() frees them. A new subscription therefore takes their place.
	 */
	free_retired(conn->nats, nats_interest_bytes(pattern, queue));
	interest = interest_open(conn->nats, conn->client.user, nats_conn_id(conn), pattern, queue);
	/* A fan-out that is under way has passed the front, and so skips the new subscription. */
	rp_list_push_front(&interest->inboxes, link);
	return interest;
}

struct nats_interest *nats_interest_mark(
	struct rp_nats *nats, struct rp_span subject, struct rp_list *link)
{
	struct nats_interest *marker = interest_open(nats, MARKER_USER, 0, subject, SPAN(""));

	rp_list_push_back(&marker->inboxes, link);
	return marker;
}

/* Withdraws an interest of this shard. The struct stays until no visit is running. */
static void interest_retire(struct rp_nats *nats, struct nats_interest *interest)
{
	struct nats_interests *table = &nats->mesh.interests;
	bool is_member = interest->set->queue.length > 0;
	struct nats_record r = {
		.type = RECORD_REMOVE, .remove = {interest->id, interest->user, is_member}};
	struct rp_list *n;

	/* A peer's place in the list of unannounced interests must not point to this one. */
	rp_list_foreach (n, &nats->mesh.relay.peers) {
		struct nats_peer *peer = rp_list_entry(n, struct nats_peer, link);

		if (peer->unannounced == &interest->link)
			peer->unannounced = interest->link.next;
	}
	rp_list_walk_skip(&table->walked_interests, &interest->link);
	if (table->walked_inboxes.head == &interest->inboxes)
		table->walked_inboxes = (struct rp_list_walk){0};
	rp_list_remove(&interest->link);
	rp_list_push_back(&table->retired, &interest->link);
	/* Paying what interest_free() costs the peers lets those keep pace. */
	nats->budget -= RP_COST_ITEM + interest->bytes;
	announce_change(nats, interest, /* change= */ -1, &r, NULL);
}

bool nats_interest_leave(struct rp_nats *nats, struct nats_interest *interest, struct rp_list *link)
{
	RP_ASSERT(nats_is_own(nats, interest->shard));
	rp_list_walk_skip(&nats->mesh.interests.walked_inboxes, link);
	visits_skip(nats, link);
	rp_list_remove(link);
	if (!rp_list_empty(&interest->inboxes))
		return false;
	interest_retire(nats, interest);
	return true;
}

void nats_subscriptions_walk(struct rp_nats *nats)
{
	struct nats_interests *table = &nats->mesh.interests;

	rp_list_walk_start(&table->walked_interests, &table->own->interests);
	table->walked_inboxes = (struct rp_list_walk){0};
}

struct rp_list *nats_subscriptions_next(struct rp_nats *nats)
{
	struct nats_interests *table = &nats->mesh.interests;

	while (!rp_list_walk_has_next(&table->walked_inboxes)) {
		struct nats_interest *interest;

		if (!rp_list_walk_has_next(&table->walked_interests))
			return NULL;
		interest = rp_list_entry(
			rp_list_walk_next(&table->walked_interests), struct nats_interest, link);
		if (interest->user != MARKER_USER)
			rp_list_walk_start(&table->walked_inboxes, &interest->inboxes);
	}
	return rp_list_walk_next(&table->walked_inboxes);
}

/*
 * Sends this shard's interests to the peers that are new or have forgotten the shard. `unannounced`
 * is each peer's place in the list of interests, so a later call continues when the work budget of
 * this loop iteration has run out.
 */
static void announce_again(struct rp_nats *nats)
{
	struct rp_list *n;

	nats->mesh.relay.announcing = false;
	rp_list_foreach (n, &nats->mesh.relay.peers) {
		struct nats_peer *peer = rp_list_entry(n, struct nats_peer, link);

		while (nats_peer_lacks_interests(nats, peer)) {
			const struct nats_interest *interest =
				rp_list_entry(peer->unannounced, struct nats_interest, link);

			if (nats->budget <= 0 || !nats_relay_check_peer(nats, peer)) {
				nats->mesh.relay.announcing = true;
				break;
			}
			/* The cost limits the rate, so that the peer can keep pace. */
			nats->budget -= RP_COST_ITEM + interest->bytes;
			nats_interest_announce(nats, peer, interest);
			peer->unannounced = peer->unannounced->next;
		}
	}
}

void nats_interests_step(struct rp_nats *nats)
{
	struct rp_list *retired = &nats->mesh.interests.retired;

	while (nats->budget > 0 && !rp_list_empty(retired))
		interest_free(nats, rp_list_entry(retired->next, struct nats_interest, link));
	if (nats->mesh.relay.announcing)
		announce_again(nats);
}

/* ---- The interests of other shards ---- */

/* Forgets the shards of a peer whose records may have been lost. */
static void on_forget(struct rp_nats *nats, const struct nats_record *r)
{
	struct rp_list *n, *next;

	nats->mesh.relay.changed_ns = nats->now_ns;
	rp_list_foreach_safe (n, next, &nats->mesh.interests.shards) {
		struct nats_origin *shard = rp_list_entry(n, struct nats_origin, link);
		uint32_t hash = shard->address.hash;
		bool is_in_range = r->hashes.first <= hash && hash <= r->hashes.last;

		nats->budget -= RP_COST_STEP;
		if (shard->address.node == r->node && is_in_range) {
			/*
			 * The reply subjects that were signed with the shard's key must stay valid.
			 */
			nats_keyring_keep(nats, shard);
			shard_forget(nats, shard);
		}
	}
}

static void on_hello(struct rp_nats *nats, struct nats_origin *shard, const struct nats_record *r,
	const struct nats_message *m)
{
	shard->key = (struct rp_hash_key){{r->hello.key[0], r->hello.key[1]}};
	nats_keyring_import(nats, m->payload);
}

static void count_ignored(struct rp_nats *nats, uint64_t node)
{
	nats->counters.core_interest_dropped++;
	NATS_WARN(nats,
		"ignoring a subscription on node %s, because the subscriptions of the peers need too "
		"much memory and its user has the most; raise nats.memory_bytes",
		RP_NODE_TEXT(node));
}

/*
 * Makes room for a peer's interest of `bytes` bytes, at the expense of a larger user's newest
 * interests. Returns false if the memory for peers is used up, and no user is larger than `user`.
 */
static bool make_room_for_peer(struct rp_nats *nats, uint64_t user, size_t bytes)
{
	struct rp_share_table *users = &nats->mesh.interests.peer_users;
	uint64_t bytes_max = PEER_MEMORY_FACTOR * nats_subscription_bytes_max(nats);
	size_t freed_bytes = 0;

	while (freed_bytes < bytes && users->shares.total + bytes > bytes_max) {
		uint64_t wanted = rp_share_table_amount(users, user) + bytes;
		struct rp_holder *larger =
			rp_holder_of(rp_shares_find_yielder(&users->shares, wanted));
		struct nats_interest *newest;

		if (!larger)
			return false;
		newest = rp_list_entry(larger->items.prev, struct nats_interest, by_user);
		freed_bytes += newest->bytes;
		if (!newest->shard->forgotten)
			count_ignored(nats, newest->shard->address.node);
		interest_free(nats, newest);
	}
	return true;
}

/* Adds an interest that another shard has announced, unless its user has too many at the peers. */
static void on_add(struct rp_nats *nats, struct nats_origin *shard, const struct nats_record *r,
	const struct nats_message *m)
{
	struct nats_branch *branch;

	/* The subscriptions of this node were counted against the limit at the time of the SUB. */
	if (!nats_is_this_node(nats, r->node)) {
		size_t bytes = nats_interest_bytes(m->subject, m->queue);
		bool has_room = make_room_for_peer(nats, r->add.user, bytes);

		if (!has_room) {
			count_ignored(nats, r->node);
			return;
		}
	}
	branch = branch_open(nats, m->subject, r->add.user);
	interest_new(nats, shard, r->add, branch, m->subject, m->queue);
}

/* Returns the known shard that has sent a record, or NULL. */
static struct nats_origin *origin_of(const struct rp_nats *nats, const struct nats_record *r)
{
	return nats_origin_find(nats, nats_address_id((struct nats_address){r->node, r->from}));
}

void nats_interests_foresee_removal(struct rp_nats *nats, const struct nats_record *r)
{
	const struct nats_origin *shard = origin_of(nats, r);
	struct nats_interest *interest;

	if (!shard || shard->address.node != r->node)
		return;
	interest = nats_interest_find(nats, shard, r->remove.id);
	/* Unlike the id of a member, that of another interest can be announced again. */
	if (interest && interest->set->queue.length > 0)
		interest->is_withdrawn = true;
}

bool nats_record_is_void(const struct rp_nats *nats, const struct nats_record *r, uint64_t epoch)
{
	const struct nats_origin *shard;

	if (r->type != RECORD_ADD && r->type != RECORD_REMOVE)
		return false;
	shard = origin_of(nats, r);
	return !shard || shard->epoch > epoch;
}

void nats_interests_apply(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m)
{
	struct nats_address from = {r->node, r->from};
	struct nats_interest *interest;
	struct nats_origin *shard;

	if (r->type == RECORD_FORGET) {
		on_forget(nats, r);
		return;
	}
	if (r->type == RECORD_HELLO)
		shard = shard_open(nats, from);
	else
		shard = origin_of(nats, r);
	/* A peer could choose a hash that gives the id of another node's shard. */
	if (!shard || shard->address.node != r->node)
		return;
	if (r->type == RECORD_HELLO) {
		on_hello(nats, shard, r, m);
		return;
	}
	if (r->type == RECORD_REPLY_FILTER) {
		nats_reply_filter_apply(shard, r);
		return;
	}
	/* An announcement may be repeated, and a withdrawal may concern an ignored interest. */
	interest =
		nats_interest_find(nats, shard, r->type == RECORD_ADD ? r->add.id : r->remove.id);
	if (r->type == RECORD_ADD && !interest)
		on_add(nats, shard, r, m);
	else if (r->type == RECORD_REMOVE && interest)
		interest_free(nats, interest);
}

void nats_interests_init(struct rp_nats *nats)
{
	struct nats_interests *table = &nats->mesh.interests;

	nats_tree_init(&table->tree, key_of(nats));
	rp_list_init(&table->shards);
	rp_list_init(&table->retired);
	table->peer_users.holders.secret = key_of(nats);
	rp_list_init(&table->visits);
	table->own = shard_open(nats, nats->mesh.relay.self);
	table->own->key = nats->mesh.relay.key;
}

void nats_interests_free(struct rp_nats *nats)
{
	struct nats_interests *table = &nats->mesh.interests;

	while (!rp_list_empty(&table->shards))
		shard_forget(nats, rp_list_entry(table->shards.next, struct nats_origin, link));
	while (!rp_list_empty(&table->retired))
		interest_free(nats, rp_list_entry(table->retired.next, struct nats_interest, link));
	free(table->reply_counts);
	rp_share_table_clear(&table->peer_users);
	rp_hmap_free(&table->tree.literals);
	rp_hmap_free(&table->sets);
	rp_hmap_free(&table->sets_by_subject);
	rp_hmap_free(&table->watches);
	rp_hmap_free(&table->by_id);
	rp_hmap_free(&table->shards_by_id);
}

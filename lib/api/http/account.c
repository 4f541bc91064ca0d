/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Divides connections and memory among callers. account.h explains callers and classes. Both
 * resources are reclaimed by evicting a connection of the largest caller (base/util/share.h).
 */

#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/hash.h>
#include <base/util/hmap.h>
#include <base/util/log.h>
#include <base/util/share.h>
#include "handshake_priv.h"
#include "http_priv.h"

#define ACCOUNT_HASH_BITS 10
/* Keeps the hash of a user name apart from that of an address with the same bytes. */
#define USER_KEYS 1
/* The most that a session holds during its handshake, when another thread may be using it. */
#define ACCOUNT_HANDSHAKE_BYTES (RP_TLS_IN_BYTES + 2 * RP_TLS_RECORD_BYTES + (16u << 10))
/* Eviction treats all connections below this size as equal, and chooses among them by age. */
#define ACCOUNT_SMALL_CONN_BYTES (256u << 10)
/* A stream message up to this size never waits for memory. */
#define ACCOUNT_SMALL_MESSAGE_BYTES (16u << 10)
#define ACCOUNT_MEMORY_RETRY_NS (10 * RP_NS_PER_MS)
/* Connections are evicted when no waiting message could be queued for this long. */
#define ACCOUNT_MEMORY_WAIT_NS RP_NS_PER_S
#define ACCOUNT_LOG_INTERVAL_NS (10 * RP_NS_PER_S)

/* One source address or one user, with the resources charged to that caller. */
struct rp_http_caller {
	struct rp_hmap_node by_key;
	struct rp_list class_node;
	struct http_accounts *accounts;
	enum rp_http_class class;
	struct rp_list conns;
	struct rp_share connections, bytes;
	uint32_t hold_count;
	char name[RP_CLIENT_USAGE_NAME_BYTES]; /* The user, or the address without a port. */
};

/* The callers of one enum rp_http_class, with their totals. */
struct caller_class {
	struct rp_hmap by_key;
	struct rp_hmap_node *chains[1u << ACCOUNT_HASH_BITS];
	struct rp_list callers; /* All callers of the class, oldest first. */
	struct rp_shares connections, bytes;
};

/* The shared limits and all callers. Several servers on one loop may share this object. */
struct http_accounts {
	unsigned references; /* Each server and each caller has one reference. */
	struct rp_loop *loop;
	void (*evict)(struct rp_http_conn *conn);
	uint32_t conns_max;
	uint64_t bytes_max;
	struct rp_hash_key hash_key;
	struct caller_class classes[RP_HTTP_TRUSTED + 1];
	struct http_turns *turns;
	struct rp_loop_timer memory_timer;
	struct rp_list memory_waiters;
	size_t memory_wanted;	  /* The size of the last message that had to wait. */
	uint64_t memory_short_ns; /* When messages began to wait without progress, or 0. */
	uint64_t next_log_ns;
};

static struct rp_http_conn *conn_in_caller(struct rp_list *n)
{
	return rp_list_entry(n, struct rp_http_conn, account.caller_node);
}

/* ---- callers ---- */

/* Names a caller after a user, or else after a client whose address is `peer`. */
static void caller_set_name(struct rp_http_caller *c, const char *user, const char *peer)
{
	const char *port = strrchr(peer, ':');
	size_t host_bytes = port ? (size_t)(port - peer) : strlen(peer);

	if (user)
		snprintf(c->name, sizeof(c->name), "%s", user);
	else if (peer[0] == '[')
		snprintf(c->name, sizeof(c->name), "%.*s", (int)host_bytes - 2, peer + 1);
	else
		snprintf(c->name, sizeof(c->name), "%.*s", (int)host_bytes, peer);
}

/* Finds or creates a caller. Returns NULL when memory runs out. */
static struct rp_http_caller *caller_get(
	struct http_accounts *a, enum rp_http_class class, uint64_t key)
{
	struct rp_hmap_node *n = rp_hmap_find(&a->classes[class].by_key, key);
	struct rp_http_caller *c;

	if (n)
		return RP_CONTAINER_OF(n, struct rp_http_caller, by_key);
	c = calloc(1, sizeof(*c));
	if (!c)
		return NULL;
	c->accounts = http_accounts_ref(a);
	c->class = class;
	rp_list_init(&c->conns);
	rp_hmap_insert(&a->classes[class].by_key, &c->by_key, key);
	rp_list_push_back(&a->classes[class].callers, &c->class_node);
	return c;
}

static struct caller_class *class_of(const struct rp_http_caller *c)
{
	return &c->accounts->classes[c->class];
}

static void caller_free_if_unused(struct rp_http_caller *c)
{
	struct http_accounts *a = c->accounts;

	if (c->connections.amount > 0 || c->hold_count > 0)
		return;
	rp_hmap_remove(&class_of(c)->by_key, &c->by_key);
	rp_list_unlink(&c->class_node);
	free(c);
	http_accounts_unref(a);
}

/* Replaces a charge of `before` bytes with one of `after` bytes. */
static void caller_charge(struct rp_http_caller *c, uint64_t before, uint64_t after)
{
	rp_shares_add(&class_of(c)->bytes, &c->bytes, (int64_t)(after - before));
}

static void caller_add(struct rp_http_caller *c, struct http_account *account)
{
	account->caller = c;
	rp_list_push_back(&c->conns, &account->caller_node);
	rp_shares_add(&class_of(c)->connections, &c->connections, 1);
	caller_charge(c, 0, account->bytes);
}

static void caller_remove(struct http_account *account)
{
	struct rp_http_caller *c = account->caller;

	account->caller = NULL;
	rp_list_unlink(&account->caller_node);
	rp_shares_add(&class_of(c)->connections, &c->connections, -1);
	caller_charge(c, account->bytes, 0);
	caller_free_if_unused(c);
}

static struct rp_http_caller *caller_of_connections(struct rp_share *share)
{
	return RP_CONTAINER_OF(share, struct rp_http_caller, connections);
}

/*
 * Returns the caller that has the most memory, or the oldest connected caller if all are small.
 * Returns NULL if no caller is connected.
 */
static struct rp_http_caller *class_largest(struct caller_class *class)
{
	struct rp_share *large = rp_shares_find_yielder(&class->bytes, ACCOUNT_SMALL_CONN_BYTES);
	struct rp_list *n;

	if (large)
		return RP_CONTAINER_OF(large, struct rp_http_caller, bytes);
	rp_list_foreach (n, &class->callers) {
		struct rp_http_caller *c = rp_list_entry(n, struct rp_http_caller, class_node);

		if (c->connections.amount > 0)
			return c;
	}
	return NULL;
}

/* ---- eviction ---- */

static void account_evict(struct rp_http_conn *conn, uint64_t *counter, const char *option)
{
	struct http_accounts *a = conn->server->accounts;
	uint64_t now = rp_loop_now_ns(a->loop);

	if (!conn->io.dead) {
		++*counter;
		if (now >= a->next_log_ns) {
			a->next_log_ns = now + ACCOUNT_LOG_INTERVAL_NS;
			RP_LOG(RP_LOG_GRPC, RP_LOG_WARNING,
				"closing the connection of client %s because clients have reached "
				"%s; raise the option if this load is legitimate",
				conn->peer, option);
		}
	}
	http_account_close(conn);
	a->evict(conn);
}

/*
 * Returns the connection that a caller loses when its size does not decide. A client loses its
 * newest connection. An anonymous caller loses its oldest, which has had the most time to log in,
 * but keeps a quiet connection with unread input if another old connection can go.
 */
static struct rp_http_conn *caller_least_needed(struct rp_http_caller *c)
{
	struct rp_list *n = c->conns.next;

	if (c->class != RP_HTTP_ANONYMOUS)
		return conn_in_caller(c->conns.prev);
	for (uint32_t i = 0; i < c->connections.amount / 2; i++, n = n->next) {
		if (!http_turn_is_quiet_and_waiting(conn_in_caller(n)))
			return conn_in_caller(n);
	}
	return conn_in_caller(c->conns.next);
}

/* Returns the caller's connection that uses the most memory. */
static struct rp_http_conn *caller_largest(struct rp_http_caller *c)
{
	struct rp_http_conn *largest = caller_least_needed(c);
	uint64_t most = ACCOUNT_SMALL_CONN_BYTES;
	struct rp_list *n;

	rp_list_foreach (n, &c->conns) {
		if (conn_in_caller(n)->account.bytes > most) {
			largest = conn_in_caller(n);
			most = largest->account.bytes;
		}
	}
	return largest;
}

uint64_t http_accounts_bytes(const struct http_accounts *a)
{
	return a->classes[RP_HTTP_ANONYMOUS].bytes.total + a->classes[RP_HTTP_CLIENT].bytes.total;
}

/*
 * Returns whether callers use more than `bytes_max`, or anonymous callers more than a third of the
 * limit.
 */
static bool accounts_exceed(const struct http_accounts *a, uint64_t bytes_max)
{
	return http_accounts_bytes(a) > bytes_max ||
	       a->classes[RP_HTTP_ANONYMOUS].bytes.total > a->bytes_max / 3;
}

/* Evicts connections until all callers together hold at most `bytes_max`. */
static void accounts_reclaim(struct http_accounts *a, uint64_t bytes_max)
{
	while (accounts_exceed(a, bytes_max)) {
		/* Anonymous callers keep a sixteenth, so that clients cannot prevent logins. */
		bool anonymous = a->classes[RP_HTTP_ANONYMOUS].bytes.total > a->bytes_max / 16;
		struct caller_class *class =
			&a->classes[anonymous ? RP_HTTP_ANONYMOUS : RP_HTTP_CLIENT];
		struct rp_http_caller *c = class_largest(class);
		struct rp_http_conn *conn;

		/* A caller without connections holds only requests that are about to finish. */
		if (!c || c->connections.amount == 0)
			return;
		conn = caller_largest(c);
		account_evict(conn, &conn->server->stats.conns_evicted_memory,
			"limits.client_memory_bytes");
		/* The memory is freed at the end of this iteration. The class waits until then. */
		http_turns_pause(a->turns, anonymous ? RP_HTTP_ANONYMOUS : RP_HTTP_CLIENT);
	}
}

/* Evicts anonymous connections above the limit. A few always fit, so that clients can log in. */
static void accounts_limit_anonymous(struct http_accounts *a)
{
	struct caller_class *class = &a->classes[RP_HTTP_ANONYMOUS];
	uint64_t clients =
		RP_MIN(a->classes[RP_HTTP_CLIENT].connections.total, (uint64_t)a->conns_max);
	uint64_t allowed = RP_MAX(a->conns_max - clients, (uint64_t)a->conns_max / 64 + 2);
	struct rp_http_conn *conn;

	if (class->connections.total <= allowed)
		return;
	conn = caller_least_needed(caller_of_connections(rp_shares_largest(&class->connections)));
	account_evict(conn, &conn->server->stats.conns_evicted_limit, "limits.connections");
}

/* Applies the connection limit after `conn` has joined the client class. */
static void accounts_limit_clients(struct http_accounts *a, struct rp_http_conn *conn)
{
	struct caller_class *class = &a->classes[RP_HTTP_CLIENT];
	struct rp_share *larger;

	if (class->connections.total <= a->conns_max)
		return;
	larger = rp_shares_find_yielder(
		&class->connections, conn->account.caller->connections.amount);
	if (larger) {
		conn = caller_least_needed(caller_of_connections(larger));
		account_evict(conn, &conn->server->stats.conns_evicted_limit, "limits.connections");
	} else {
		account_evict(conn, &conn->server->stats.conns_refused_limit, "limits.connections");
	}
}

/* ---- connections ---- */

static uint64_t address_key(const struct http_accounts *a, const struct http_addr *peer)
{
	const struct sockaddr_in *v4 = (const struct sockaddr_in *)&peer->sa;
	const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)&peer->sa;

	if (peer->sa.ss_family == AF_INET)
		return rp_hash(&a->hash_key, &v4->sin_addr, sizeof(v4->sin_addr));
	if (peer->sa.ss_family == AF_INET6)
		return rp_hash(&a->hash_key, &v6->sin6_addr, sizeof(v6->sin6_addr));
	return 0;
}

int http_account_open(struct rp_http_conn *conn, const struct http_addr *peer, bool trusted)
{
	struct http_accounts *a = conn->server->accounts;
	struct http_account *account = &conn->account;
	enum rp_http_class class = trusted ? RP_HTTP_TRUSTED : RP_HTTP_ANONYMOUS;
	struct rp_http_caller *c;

	rp_list_init(&account->memory_node);
	account->address_key = address_key(a, peer);
	if (http_turn_join(a->turns, conn, class, account->address_key) < 0)
		return -ENOMEM;
	c = caller_get(a, class, account->address_key);
	if (!c) {
		http_turn_leave(conn);
		return -ENOMEM;
	}
	caller_set_name(c, /* user= */ NULL, conn->peer);
	caller_add(c, account);
	accounts_limit_anonymous(a);
	http_account_update(conn);
	return 0;
}

void http_account_close(struct rp_http_conn *conn)
{
	if (!conn->account.caller)
		return;
	rp_list_unlink(&conn->account.memory_node);
	caller_remove(&conn->account);
}

void rp_http_conn_identify(struct rp_http_conn *conn, enum rp_http_class class, const char *user)
{
	struct http_accounts *a = conn->server->accounts;
	struct http_account *account = &conn->account;
	struct rp_http_caller *c = account->caller;
	uint64_t key;

	if (!c || class < c->class || (class == c->class && (!user || account->is_user)))
		return;
	key = user ? rp_hash_more(&a->hash_key, USER_KEYS, user, strlen(user))
		   : account->address_key;
	c = caller_get(a, class, key);
	if (!c || c == account->caller)
		return;
	/* Without memory, the connection keeps the turns of the former caller. */
	(void)http_turn_join(a->turns, conn, class, key);
	caller_set_name(c, user, conn->peer);
	caller_remove(account);
	caller_add(c, account);
	account->is_user = user != NULL;
	if (class == RP_HTTP_CLIENT)
		accounts_limit_clients(a, conn);
}

bool rp_http_conn_has_user(const struct rp_http_conn *conn)
{
	return conn->account.is_user;
}

/* ---- memory ---- */

void http_account_update(struct rp_http_conn *conn)
{
	struct http_account *account = &conn->account;
	struct http_accounts *a = conn->server->accounts;
	const struct http_socket *socket = &conn->io.socket;
	uint64_t bytes = sizeof(*conn) + conn->io.heap_bytes;

	if (!account->caller)
		return;
	bytes += socket->tls ? rp_tls_memory_bytes(socket->tls) : socket->unsent_tail;
	if (http_handshake_has_session(conn))
		bytes += ACCOUNT_HANDSHAKE_BYTES;
	caller_charge(account->caller, account->bytes, bytes);
	account->bytes = bytes;
	if (accounts_exceed(a, a->bytes_max))
		accounts_reclaim(a, a->bytes_max);
}

/* Returns the most that callers may hold when a stream queues a message of `length` bytes. */
static uint64_t accounts_stream_limit(const struct http_accounts *a, size_t length)
{
	return a->bytes_max / 4 * 3 - RP_MIN(length, a->bytes_max / 2);
}

bool http_account_has_memory(struct rp_http_conn *conn, size_t length)
{
	struct http_accounts *a = conn->server->accounts;
	struct http_account *account = &conn->account;

	if (length <= ACCOUNT_SMALL_MESSAGE_BYTES || !account->caller ||
		account->caller->class == RP_HTTP_TRUSTED)
		return true;
	if (http_accounts_bytes(a) <= accounts_stream_limit(a, length)) {
		a->memory_short_ns = 0;
		return true;
	}
	a->memory_wanted = length;
	if (a->memory_short_ns == 0)
		a->memory_short_ns = rp_loop_now_ns(a->loop);
	if (rp_list_empty(&account->memory_node))
		rp_list_push_back(&a->memory_waiters, &account->memory_node);
	if (!rp_loop_timer_armed(&a->memory_timer))
		rp_loop_timer_in(a->loop, &a->memory_timer, ACCOUNT_MEMORY_RETRY_NS);
	return false;
}

/*
 * Lets waiting streams retry, and evicts connections if no stream has made progress for too long.
 */
static void accounts_on_memory_timer(void *ctx)
{
	struct http_accounts *a = ctx;
	struct rp_list *n;

	if (rp_list_empty(&a->memory_waiters)) {
		a->memory_short_ns = 0;
		return;
	}
	if (a->memory_short_ns != 0 &&
		rp_loop_now_ns(a->loop) - a->memory_short_ns >= ACCOUNT_MEMORY_WAIT_NS) {
		a->memory_short_ns = 0;
		accounts_reclaim(a, accounts_stream_limit(a, a->memory_wanted));
	}
	while ((n = rp_list_pop_front(&a->memory_waiters)))
		http_io_post_flush(&rp_list_entry(n, struct rp_http_conn, account.memory_node)->io);
	rp_loop_timer_in(a->loop, &a->memory_timer, ACCOUNT_MEMORY_RETRY_NS);
}

/* ---- holds ---- */

struct rp_http_caller *http_caller_hold(struct rp_http_conn *conn)
{
	struct rp_http_caller *c = conn->account.caller;

	if (c)
		c->hold_count++;
	return c;
}

void http_caller_charge(struct rp_http_caller *c, size_t bytes)
{
	caller_charge(c, 0, bytes);
}

void http_caller_release(struct rp_http_caller *c, size_t bytes)
{
	caller_charge(c, bytes, 0);
	c->hold_count--;
	caller_free_if_unused(c);
}

uint32_t http_account_holds(const struct rp_http_conn *conn)
{
	const struct rp_http_caller *c = conn->account.caller;

	return c ? c->hold_count : UINT32_MAX;
}

/* ---- the list for the operator ---- */

static void list_add(struct rp_client_usage_list *list, const struct rp_http_caller *c)
{
	struct rp_client_usage *row = &list->rows[list->count];

	for (uint32_t i = 0; i < list->count; i++) {
		if (strcmp(list->rows[i].name, c->name) == 0)
			return;
	}
	*row = (struct rp_client_usage){
		.connections = (uint32_t)c->connections.amount, .buffer_bytes = c->bytes.amount};
	memcpy(row->name, c->name, sizeof(row->name));
	list->count++;
}

void http_accounts_list(const struct http_accounts *a, struct rp_client_usage_list *list)
{
	const struct caller_class *class = &a->classes[RP_HTTP_CLIENT];
	struct rp_share *share = rp_shares_next(&class->connections, NULL);

	list->count = 0;
	for (unsigned i = 0; share && i < RP_CLIENT_USAGE_ROWS / 2; i++) {
		list_add(list, caller_of_connections(share));
		share = rp_shares_next(&class->connections, share);
	}
	share = rp_shares_next(&class->bytes, NULL);
	for (unsigned i = 0;
		share && i < RP_CLIENT_USAGE_ROWS && list->count < RP_CLIENT_USAGE_ROWS; i++) {
		list_add(list, RP_CONTAINER_OF(share, struct rp_http_caller, bytes));
		share = rp_shares_next(&class->bytes, share);
	}
	list->omitted = class->by_key.count - list->count;
}

/* ---- life cycle ---- */

struct http_accounts *http_accounts_new(
	struct rp_loop *loop, void (*evict)(struct rp_http_conn *conn))
{
	struct http_accounts *a = calloc(1, sizeof(*a));

	if (!a)
		return NULL;
	a->turns = http_turns_new(loop);
	if (!a->turns) {
		free(a);
		return NULL;
	}
	a->references = 1;
	a->loop = loop;
	a->evict = evict;
	a->hash_key = rp_hash_key_random();
	for (size_t i = 0; i < RP_ARRAY_SIZE(a->classes); i++) {
		struct caller_class *class = &a->classes[i];

		class->by_key =
			(struct rp_hmap){.chains = class->chains, .bits = ACCOUNT_HASH_BITS};
		rp_list_init(&class->callers);
	}
	rp_list_init(&a->memory_waiters);
	rp_loop_timer_setup(&a->memory_timer, accounts_on_memory_timer, a);
	return a;
}

struct http_accounts *http_accounts_ref(struct http_accounts *a)
{
	a->references++;
	return a;
}

void http_accounts_unref(struct http_accounts *a)
{
	if (--a->references > 0)
		return;
	http_turns_free(a->turns);
	rp_loop_timer_cancel(&a->memory_timer);
	free(a);
}

void http_accounts_set_limits(struct http_accounts *a, uint32_t connections, uint64_t bytes)
{
	a->conns_max = connections;
	a->bytes_max = bytes;
}

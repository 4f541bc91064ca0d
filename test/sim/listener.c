/* SPDX-License-Identifier: Apache-2.0 */

/* Does for the NATS listeners what the module's control half and the kernel do. See listener.h. */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <modules/nats/nats.h>

#include "listener.h"

#include "../modules/nats/logins.h"

/* The daemon's interval for new settings. */
#define UPDATE_NS (250 * RP_NS_PER_MS)
#define USERS_MAX 8
/*
 * A listener repeats a command under backpressure in every iteration, which is too slow to
 * simulate. After so many iterations without a byte, the pauses double, up to about a millisecond.
 */
#define SPINS_FREE 8u
#define PAUSE_DOUBLINGS_MAX 10u

struct sim_listener {
	struct sim_node *node;
	unsigned shard;
	struct rp_nats *nats;
	struct rp_auth auth;
	struct rp_list sockets;
	uint64_t scan_ns; /* A socket may have a change to report from this time on. */
	uint64_t update_ns;
	unsigned spins; /* The iterations in a row that have left work, and moved no byte. */
};

static uint64_t now_of(const struct sim_listener *l)
{
	return l->node->sim->now_ns;
}

static struct rp_datapath *datapath_of(const struct sim_listener *l)
{
	return l->node->shards[l->shard].datapath;
}

static struct sim_socket *socket_of(const struct rp_list *link)
{
	return rp_list_entry(link, struct sim_socket, link);
}

struct rp_rights *sim_rights_of(const char *user)
{
	static struct rp_rights *known[USERS_MAX];
	unsigned i = 0;

	while (known[i] && strcmp(rp_rights_user(known[i]), user) != 0) {
		i++;
		RP_ASSERT(i < USERS_MAX);
	}
	if (!known[i])
		known[i] = rp_rights_copy((struct rp_rights){.root = true}, user);
	return known[i];
}

/* ---- The listener's end of a socket ---- */

static ssize_t socket_read(void *io, uint8_t *out, size_t size)
{
	struct sim_socket *s = io;
	const struct rp_span input = rp_bytebuf_span(&s->input);

	if (input.length == 0) {
		s->awaits_input = now_of(s->listener) < s->hang_up_ns;
		return s->awaits_input ? -EAGAIN : 0;
	}
	size = RP_MIN(size, input.length);
	memcpy(out, input.data, size);
	rp_bytebuf_consume(&s->input, size);
	s->listener->spins = 0;
	return (ssize_t)size;
}

static bool socket_is_drained(void *io)
{
	struct sim_socket *s = io;

	s->awaits_input = rp_bytebuf_used(&s->input) == 0 && now_of(s->listener) < s->hang_up_ns;
	return s->awaits_input;
}

static ssize_t socket_write(void *io, const uint8_t *data, size_t length)
{
	struct sim_socket *s = io;

	if (now_of(s->listener) < s->stalled_until_ns) {
		s->awaits_space = true;
		return -EAGAIN;
	}
	s->listener->spins = 0;
	rp_bytebuf_append(&s->output, data, length);
	s->on_output(s);
	return (ssize_t)length;
}

static void socket_shutdown(void *io)
{
	struct sim_socket *s = io;

	s->has_ended = true;
	s->on_output(s);
}

static void socket_close(void *io)
{
	struct sim_socket *s = io;

	rp_list_remove(&s->link);
	rp_bytebuf_free(&s->input);
	s->is_released = true;
	socket_shutdown(s);
}

static void socket_accept(struct sim_socket *s)
{
	static const struct rp_nats_io io = {socket_read, socket_write, socket_shutdown,
		socket_close, .is_drained = socket_is_drained};
	const struct rp_endpoint address = {.family = 4, .addr = {127, 0, 0, 1}};

	s->conn = rp_nats_accept(s->listener->nats, &address, &io, s);
	if (s->conn)
		rp_nats_conn_ready(s->conn, /* readable= */ true, /* writable= */ false);
	else
		socket_close(s);
}

/* Reports only changes, as epoll does, so that a wake-up that the listener loses stays lost. */
static void socket_report(struct sim_socket *s)
{
	uint64_t now_ns = now_of(s->listener);
	bool has_input = rp_bytebuf_used(&s->input) > 0 || now_ns >= s->hang_up_ns;
	bool became_readable = s->awaits_input && has_input;
	bool became_writable = s->awaits_space && now_ns >= s->stalled_until_ns;

	s->awaits_input &= !became_readable;
	s->awaits_space &= !became_writable;
	rp_nats_conn_ready(s->conn, became_readable, became_writable);
}

static void scan_by(struct sim_listener *l, uint64_t at_ns)
{
	l->scan_ns = RP_MIN(l->scan_ns, at_ns);
}

static void scan_sockets(struct sim_listener *l)
{
	struct rp_list *link, *next;

	l->scan_ns = RP_NEVER;
	rp_list_foreach_safe (link, next, &l->sockets) {
		struct sim_socket *s = socket_of(link);

		if (s->hang_up_ns > now_of(l))
			scan_by(l, s->hang_up_ns);
		if (s->stalled_until_ns > now_of(l))
			scan_by(l, s->stalled_until_ns);
		if (s->conn)
			socket_report(s);
		else
			socket_accept(s);
	}
}

/* ---- Settings ---- */

static bool has_successor(const struct sim_node *n)
{
	for (const struct sim_node *p = n->sim->nodes; p < n->sim->nodes + SIM_NODES_MAX; p++) {
		struct rp_node_record record;

		if (p == n || p->id == 0)
			continue;
		if (rp_repl_state_of(rp_queue_proxy_repl(n->control), p->id) != RP_REPL_ONLINE)
			continue;
		if (rp_queue_proxy_node_get(n->control, p->id, &record) && !record.draining)
			return true;
	}
	return false;
}

/* The size of a payload does not follow a reload, because no client checks that size. */
static void configure(struct sim_listener *l)
{
	static struct rp_nats_settings settings = {.memory_bytes = 256 << 20,
		.ping_interval_ns = 120 * RP_NS_PER_S,
		.connections_max = 1024,
		.connections_per_address_max = 1024};
	const struct sim_node *n = l->node;
	struct rp_list *link;

	settings.node = n->id;
	settings.payload_bytes_max = n->options.message_bytes_max + SIM_HEADERS_BYTES;
	settings.alone = !has_successor(n);
	settings.lame_duck = n->dismisses_clients || (n->limits.draining && !settings.alone);
	rp_nats_configure(l->nats, &settings);
	l->update_ns = now_of(l) + UPDATE_NS;
	if (!settings.lame_duck)
		return;
	rp_list_foreach (link, &l->sockets) {
		socket_of(link)->is_dismissed = true;
		/* A client that learned of its eviction too late would count as a failure. */
		sim_socket_stall(socket_of(link), 0);
	}
}

void sim_listeners_update(struct sim_node *n)
{
	for (unsigned shard = 0; shard < n->options.shards; shard++) {
		if (!n->shards[shard].listener)
			continue;
		n->shards[shard].listener->update_ns = 0;
		sim_wake_shard(n, shard, n->sim->now_ns);
	}
}

void sim_dismiss_clients(struct sim *s, unsigned node)
{
	s->nodes[node].dismisses_clients = true;
	sim_listeners_update(&s->nodes[node]);
}

bool sim_has_sessions(const struct sim *s, unsigned node)
{
	const struct rp_nats_node *shared = s->nodes[node].nats;

	return shared && shared->limits[RP_NATS_LIMIT_CONNECTIONS].used > 0;
}

/* ---- The life of a listener ---- */

static struct rp_queue_policy policy_of(void *listener, struct rp_span queue)
{
	return rp_queues_policy(rp_datapath_queues(datapath_of(listener)), queue);
}

static struct sim_listener *listener_new(struct sim_node *n, unsigned shard)
{
	struct sim_listener *l = rp_malloc(sizeof(*l));
	struct rp_rand *rand = &n->sim->rand;
	struct rp_nats_config config = {.node_id = n->id,
		.service = n->clients.services[shard],
		.auth = &l->auth,
		.uuid_seed = rp_rand_u64(rand),
		.policy = policy_of,
		.ctx = l};

	if (!n->nats) {
		n->nats = rp_zalloc(sizeof(*n->nats));
		sim_random_bytes(n->sim, &n->nats->hash_key, sizeof(n->nats->hash_key));
	}
	config.node = n->nats;
	*l = (struct sim_listener){.node = n, .shard = shard, .auth.rights_of = sim_rights_of};
	rp_list_init(&l->auth.waiting);
	rp_list_init(&l->sockets);
	l->nats = rp_nats_create(&config, n->sim->now_ns);
	return l;
}

void sim_listeners_set_time(struct sim_node *n)
{
	for (unsigned shard = 0; n->nats && shard < n->options.shards; shard++) {
		if (n->shards[shard].listener)
			rp_nats_set_time(n->shards[shard].listener->nats, n->sim->now_ns);
	}
}

/* The order is that of iterate() in lib/dataplane/shard/shard.c. */
bool sim_listener_poll(struct sim_listener *l)
{
	uint64_t now_ns = now_of(l);
	bool busy = rp_datapath_poll_tcp(datapath_of(l), now_ns);

	if (now_ns >= l->update_ns)
		configure(l);
	if (now_ns >= l->scan_ns)
		scan_sockets(l);
	logins_answer(&l->auth);
	rp_nats_receive(l->nats, now_ns);
	busy |= rp_datapath_poll_engine(datapath_of(l), now_ns);
	rp_nats_flush(l->nats, now_ns);
	busy |= rp_datapath_poll_out(datapath_of(l), now_ns);
	l->spins = rp_nats_next_deadline(l->nats) <= now_ns ? l->spins + 1 : 0;
	return busy || !rp_list_empty(&l->auth.waiting);
}

uint64_t sim_listener_deadline(const struct sim_listener *l)
{
	uint64_t due_ns = rp_nats_next_deadline(l->nats);

	if (l->spins > SPINS_FREE)
		due_ns = now_of(l) +
			 (RP_NS_PER_US << RP_MIN(l->spins - SPINS_FREE, PAUSE_DOUBLINGS_MAX));
	/* A draining node may find a successor later. */
	if (l->node->limits.draining)
		due_ns = RP_MIN(due_ns, l->update_ns);
	return RP_MIN(due_ns, l->scan_ns);
}

void sim_listeners_free(struct sim_node *n)
{
	for (unsigned shard = 0; shard < n->options.shards; shard++) {
		struct sim_listener *l = n->shards[shard].listener;

		if (!l)
			continue;
		rp_nats_destroy(l->nats);
		/* The listener has not accepted these sockets. */
		while (!rp_list_empty(&l->sockets))
			socket_close(socket_of(l->sockets.next));
		free(l);
		n->shards[shard].listener = NULL;
	}
	free(n->nats);
	n->nats = NULL;
	n->dismisses_clients = false;
}

/* ---- The client's end of a socket ---- */

static void socket_wake(struct sim_socket *s)
{
	struct sim_listener *l = s->listener;

	if (s->is_released)
		return;
	l->scan_ns = 0;
	sim_wake_shard(l->node, l->shard, now_of(l) + RP_NS_PER_US);
}

void sim_socket_connect(struct sim_socket *s, struct sim_node *n, unsigned shard)
{
	RP_ASSERT(!n->down);
	if (!n->shards[shard].listener)
		n->shards[shard].listener = listener_new(n, shard);
	s->node = n;
	s->listener = n->shards[shard].listener;
	s->hang_up_ns = RP_NEVER;
	rp_list_push_back(&s->listener->sockets, &s->link);
	socket_wake(s);
}

void sim_socket_send(struct sim_socket *s, struct rp_span bytes)
{
	if (!s->is_released && bytes.length > 0)
		rp_bytebuf_append(&s->input, bytes.data, bytes.length);
	socket_wake(s);
}

void sim_socket_hang_up(struct sim_socket *s, uint64_t at_ns)
{
	s->hang_up_ns = at_ns;
	sim_socket_stall(s, 0);
}

void sim_socket_stall(struct sim_socket *s, uint64_t until_ns)
{
	s->stalled_until_ns = until_ns;
	socket_wake(s);
}

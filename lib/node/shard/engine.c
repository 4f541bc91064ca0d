/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creation of the shard engine, and the poll functions that run its layers in order.
 *
 * The other files of the engine are:
 *
 *   inbox.c       handles the messages from the rings
 *   outbox.c      sends messages to the control thread and to other shards
 *   clients.c     connects the queues to their clients on any thread
 *   queue_ops.c   turns the callbacks of the queues into ring messages
 *   stream_ops.c  passes the callbacks of the streams to the queues
 *   nats_mesh.c   connects the NATS listener to the other shards and nodes
 *   links.c       moves frames between links and streams, across shards if necessary
 *   ports.c       owns the TCP stacks, and moves packets between shards
 *   paths.c       pairs this node's ports with the ports of each peer
 *   peers.c       chooses between the links and the gRPC fallback for each node
 *   snapshot.c    copies statistics for metrics and the Admin service
 *   view.c        lists queues, consumers, streams and messages in pages
 */

#include <errno.h>
#include <stdlib.h>

#include <net/tcp/guest.h>
#include <node/shard/engine_priv.h>

/* ---- creation ---- */

/* Listens for links on the TCP stack of every port, and on kernel TCP if configured. */
static int listen_links(struct rp_engine *e, const struct rp_engine_config *c)
{
	e->ktcp = c->ktcp;
	for (uint32_t i = 0; i < c->port_count; i++) {
		int rc = rp_links_listen(e->links, rp_tcp_transport(e->tcp[i]), c->listen_port);

		if (rc)
			return rc;
	}
	return c->ktcp ? rp_links_listen(e->links, c->ktcp, c->listen_port) : 0;
}

/*
 * Creates the links object. Every shard needs the object to learn the state of bundles, but only
 * the shards in `link_shards` listen and own connections.
 */
static int create_links(struct rp_engine *e, const struct rp_engine_config *c)
{
	struct rp_links_config links = c->links;

	if (c->link_shards == 0)
		return 0;
	links.shard = (uint8_t)e->shard;
	links.shards = (uint8_t)e->shards;
	links.lead = (uint8_t)e->link_shard;
	links.owner_shards = c->link_shards;
	links.probe_bytes = RP_LINK_PROBE_BYTES;
	e->link_shards = c->link_shards;
	e->links = rp_links_create(&links, &engine_links_ops, e);
	if (!e->links)
		return -errno;
	if (c->port_count > 0) {
		e->peer_places = calloc(RP_PEERS_MAX, sizeof(*e->peer_places));
		if (!e->peer_places)
			return -ENOMEM;
	}
	return c->link_shards >> e->shard & 1 ? listen_links(e, c) : 0;
}

struct rp_engine *rp_engine_create(const struct rp_engine_config *config,
	const struct rp_engine_ops *ops, void *ctx, uint64_t now_ns)
{
	struct rp_queues_config queue = config->queue;
	struct rp_engine *e;
	int rc = 0;

	if (config->shards == 0 || config->shards > RP_SHARDS_MAX ||
		config->shard >= config->shards || config->link_shard >= config->shards ||
		config->port_count > RP_ENGINE_PORTS_MAX ||
		(config->link_shards != 0 && !(config->link_shards >> config->link_shard & 1))) {
		errno = EINVAL;
		return NULL;
	}
	e = calloc(1, sizeof(*e));
	if (!e)
		return NULL;
	e->shard = config->shard;
	e->shards = config->shards;
	e->link_shard = config->link_shard;
	e->ops = ops;
	e->ctx = ctx;
	e->buffers = queue.buffers;
	e->trim_ns = e->buffers ? now_ns : RP_NEVER;
	e->now_ns = now_ns;
	e->peers = (struct rp_hmap){.chains = e->peer_chains, .bits = ENGINE_PEER_BITS};
	queue.shard = e->shard;
	queue.shards = e->shards;
	rp_engine_set_handler(e, RP_RING_MSG_SET_CATALOG, engine_on_set_catalog, e);
	engine_service_create(e, &queue);
	e->queues = rp_queues_create(&queue, &engine_queue_ops, e, now_ns);
	if (!e->queues)
		rc = -errno;
	if (rc == 0)
		rc = engine_streams_create(e, config);
	if (rc == 0)
		rc = engine_ports_create(e, config, now_ns);
	if (rc == 0)
		rc = create_links(e, config);
	if (rc == 0)
		return e;
	rp_engine_destroy(e);
	errno = -rc;
	return NULL;
}

void rp_engine_destroy(struct rp_engine *e)
{
	if (!e)
		return;
	rp_links_destroy(e->links);
	rp_streams_destroy(e->streams);
	rp_queues_destroy(e->queues);
	rp_service_destroy(e->service);
	engine_outbox_free(e);
	rp_ring_spares_free(&e->spares);
	engine_ports_destroy(e);
	free(e->peer_places);
	free(e);
}

void rp_engine_set_wall_offset(struct rp_engine *e, int64_t wall_minus_now_ns)
{
	rp_queues_set_wall_offset(e->queues, wall_minus_now_ns);
}

void rp_engine_set_rto_floor(struct rp_engine *e, uint64_t rto_min_ns)
{
	for (uint32_t i = 0; i < e->port_count; i++)
		rp_tcp_set_rto_floor(e->tcp[i], rto_min_ns);
}

/* ---- polling ---- */

#define STOP_CONFIRM_NS RP_NS_PER_S

/*
 * Returns true if no queue remains to be transferred, and the peers have processed all frames.
 * Closing a link discards the frames in flight, and the last frames name the new dispatchers. A
 * silent peer, or the constant traffic of a durable queue, delays the stop only for a limited time.
 */
static bool has_handed_over(struct rp_engine *e)
{
	if (rp_queues_is_handing_over(e->queues)) {
		e->stop_confirm_ns = 0;
		return false;
	}
	if (!e->stop_confirm_ns)
		e->stop_confirm_ns = e->now_ns + STOP_CONFIRM_NS;
	return rp_streams_confirm(e->streams) || e->now_ns >= e->stop_confirm_ns;
}

/*
 * Resets the next clients of the ports in the last stop phase. No kernel does that at the exit, and
 * an idle client would miss the stop until its next keep-alive. Returns true while work remains.
 */
static bool reset_clients(struct rp_engine *e)
{
	bool is_done = true;

	if (e->stop_phase != RP_RING_STOP_LINKS)
		return false;
	/* A burst of resets would overflow the port, and a lost reset is not repeated. */
	if (engine_ports_waiting(e))
		return true;
	for (uint32_t i = 0; i < e->port_count; i++)
		is_done &= rp_tcp_guest_reset_all(e->tcp[i], e->now_ns);
	return !is_done || engine_ports_waiting(e);
}

/*
 * Sends STOPPED when the current stop phase has finished. The first phase ends when the queues have
 * been handed over. The second phase ends when no bundle is up.
 */
static void stop_check(struct rp_engine *e)
{
	if (e->stop_phase == RP_RING_STOP_NONE)
		return;
	if (e->stop_phase == RP_RING_STOP_QUEUES &&
		(!rp_streams_idle(e->streams) || !has_handed_over(e)))
		return;
	if (e->stop_phase == RP_RING_STOP_LINKS && e->links && rp_links_up_count(e->links) > 0)
		return;
	engine_send(e, ENGINE_THREAD_CONTROL,
		&(struct rp_ring_msg){.type = RP_RING_MSG_STOPPED, .stopped.phase = e->stop_phase});
	e->stop_phase = RP_RING_STOP_NONE;
}

bool rp_engine_poll_tcp(struct rp_engine *e, uint64_t now_ns)
{
	bool busy = false;

	e->now_ns = now_ns;
	for (uint32_t i = 0; i < e->port_count; i++)
		busy |= rp_tcp_poll(e->tcp[i], now_ns) > 0;
	return busy;
}

bool rp_engine_poll_in(struct rp_engine *e, uint64_t now_ns)
{
	bool busy = rp_engine_poll_tcp(e, now_ns);

	if (e->links)
		rp_links_poll(e->links, now_ns);
	if (now_ns >= e->trim_ns)
		e->trim_ns = rp_buffer_pool_trim(e->buffers, now_ns);
	if (e->outbox_threads != 0)
		engine_outbox_flush(e);
	return busy | rp_queues_poll(e->queues, now_ns);
}

bool rp_engine_poll_out(struct rp_engine *e, uint64_t now_ns)
{
	bool busy;

	e->now_ns = now_ns;
	/* The caller may have submitted commands since rp_engine_poll_in(). */
	busy = rp_service_flush(e->service);
	busy |= rp_queues_has_work(e->queues) && rp_queues_poll(e->queues, now_ns);
	busy |= rp_service_has_work(e->service);
	busy |= rp_streams_poll(e->streams, now_ns);
	if (e->links)
		rp_links_flush(e->links, now_ns);
	busy |= rp_engine_poll_tcp(e, now_ns);
	busy |= engine_ports_send(e);
	if (reset_clients(e))
		return true;
	stop_check(e);
	return busy;
}

bool rp_engine_poll(struct rp_engine *e, uint64_t now_ns)
{
	bool busy = rp_engine_poll_in(e, now_ns);

	return busy | rp_engine_poll_out(e, now_ns);
}

uint64_t rp_engine_next_deadline(const struct rp_engine *e)
{
	uint64_t at =
		RP_MIN(rp_queues_next_deadline(e->queues), rp_streams_next_deadline(e->streams));

	if (engine_ports_waiting(e))
		return 0;
	if (e->outbox_threads != 0 || rp_service_has_work(e->service))
		return 0;
	if (e->buffers && !rp_buffer_pool_is_idle(e->buffers))
		at = RP_MIN(at, e->trim_ns);
	if (e->links)
		at = RP_MIN(at, rp_links_next_deadline(e->links));
	for (uint32_t i = 0; i < e->port_count; i++)
		at = RP_MIN(at, rp_tcp_next_deadline(e->tcp[i]));
	return at;
}

struct rp_queues *rp_engine_queues(struct rp_engine *e)
{
	return e->queues;
}

struct rp_links *rp_engine_links(struct rp_engine *e)
{
	return e->links;
}

struct rp_streams *rp_engine_streams(struct rp_engine *e)
{
	return e->streams;
}

struct rp_tcp_stack *rp_engine_tcp(struct rp_engine *e, uint32_t port)
{
	return e->tcp[port];
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creation of the datapath, and the poll functions that run its layers in order.
 *
 * The other files of the datapath are:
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

#include <dataplane/shard/datapath_priv.h>
#include <net/tcp/guest.h>

/* ---- creation ---- */

/* Listens for links on the TCP stack of every port, and on kernel TCP if configured. */
static int listen_links(struct rp_datapath *dp, const struct rp_datapath_config *c)
{
	dp->ktcp = c->ktcp;
	for (uint32_t i = 0; i < c->port_count; i++) {
		int rc = rp_links_listen(dp->links, rp_tcp_transport(dp->tcp[i]), c->listen_port);

		if (rc)
			return rc;
	}
	return c->ktcp ? rp_links_listen(dp->links, c->ktcp, c->listen_port) : 0;
}

/*
 * Creates the links object. Every shard needs the object to learn the state of bundles, but only
 * the shards in `link_shards` listen and own connections.
 */
static int create_links(struct rp_datapath *dp, const struct rp_datapath_config *c)
{
	struct rp_links_config links = c->links;

	if (c->link_shards == 0)
		return 0;
	links.shard = (uint8_t)dp->shard;
	links.shards = (uint8_t)dp->shards;
	links.lead = (uint8_t)dp->link_shard;
	links.owner_shards = c->link_shards;
	links.probe_bytes = RP_LINK_PROBE_BYTES;
	dp->link_shards = c->link_shards;
	dp->links = rp_links_create(&links, &datapath_links_ops, dp);
	if (!dp->links)
		return -errno;
	if (c->port_count > 0) {
		dp->peer_places = calloc(RP_PEERS_MAX, sizeof(*dp->peer_places));
		if (!dp->peer_places)
			return -ENOMEM;
	}
	return c->link_shards >> dp->shard & 1 ? listen_links(dp, c) : 0;
}

struct rp_datapath *rp_datapath_create(const struct rp_datapath_config *config,
	const struct rp_datapath_ops *ops, void *ctx, uint64_t now_ns)
{
	struct rp_queues_config queue = config->queue;
	struct rp_datapath *dp;
	int rc = 0;

	if (config->shards == 0 || config->shards > RP_SHARDS_MAX ||
		config->shard >= config->shards || config->link_shard >= config->shards ||
		config->port_count > RP_DATAPATH_PORTS_MAX ||
		(config->link_shards != 0 && !(config->link_shards >> config->link_shard & 1))) {
		errno = EINVAL;
		return NULL;
	}
	dp = calloc(1, sizeof(*dp));
	if (!dp)
		return NULL;
	dp->shard = config->shard;
	dp->shards = config->shards;
	dp->link_shard = config->link_shard;
	dp->ops = ops;
	dp->ctx = ctx;
	dp->buffers = queue.buffers;
	dp->reports_ns = RP_NEVER;
	dp->trim_ns = dp->buffers ? now_ns : RP_NEVER;
	dp->now_ns = now_ns;
	dp->peers = (struct rp_hmap){.chains = dp->peer_chains, .bits = DATAPATH_PEER_BITS};
	queue.shard = dp->shard;
	queue.shards = dp->shards;
	rp_datapath_set_handler(dp, RP_RING_MSG_SET_CATALOG, datapath_on_set_catalog, dp);
	datapath_service_create(dp, &queue);
	dp->queues = rp_queues_create(&queue, &datapath_queue_ops, dp, now_ns);
	if (!dp->queues)
		rc = -errno;
	if (rc == 0)
		rc = datapath_streams_create(dp, config);
	if (rc == 0)
		rc = datapath_ports_create(dp, config, now_ns);
	if (rc == 0)
		rc = create_links(dp, config);
	if (rc == 0)
		return dp;
	rp_datapath_destroy(dp);
	errno = -rc;
	return NULL;
}

void rp_datapath_destroy(struct rp_datapath *dp)
{
	if (!dp)
		return;
	rp_links_destroy(dp->links);
	rp_deliver_destroy(dp->streams);
	rp_queues_destroy(dp->queues);
	rp_service_destroy(dp->service);
	datapath_outbox_free(dp);
	for (unsigned i = 0; i < dp->shards; i++)
		rp_ring_bytes_free(dp->reports[i]);
	rp_ring_spares_free(&dp->spares);
	datapath_ports_destroy(dp);
	free(dp->peer_places);
	free(dp);
}

void rp_datapath_set_wall_offset(struct rp_datapath *dp, int64_t wall_minus_now_ns)
{
	rp_queues_set_wall_offset(dp->queues, wall_minus_now_ns);
}

void rp_datapath_set_rto_floor(struct rp_datapath *dp, uint64_t rto_min_ns)
{
	for (uint32_t i = 0; i < dp->port_count; i++)
		rp_tcp_set_rto_floor(dp->tcp[i], rto_min_ns);
}

/* ---- polling ---- */

#define STOP_CONFIRM_NS RP_NS_PER_S

/*
 * Returns true if no queue remains to be transferred, and the peers have processed all frames.
 * Closing a link discards the frames in flight, and the last frames name the new dispatchers. A
 * silent peer, or the constant traffic of a durable queue, delays the stop only for a limited time.
 */
static bool has_handed_over(struct rp_datapath *dp)
{
	if (rp_queues_is_handing_over(dp->queues)) {
		dp->stop_confirm_ns = 0;
		return false;
	}
	if (!dp->stop_confirm_ns)
		dp->stop_confirm_ns = dp->now_ns + STOP_CONFIRM_NS;
	return rp_deliver_confirm(dp->streams) || dp->now_ns >= dp->stop_confirm_ns;
}

/*
 * Resets the next clients of the ports in the last stop phase. No kernel does that at the exit, and
 * an idle client would miss the stop until its next keep-alive. Returns true while work remains.
 */
static bool reset_clients(struct rp_datapath *dp)
{
	bool is_done = true;

	if (dp->stop_phase != RP_RING_STOP_LINKS)
		return false;
	/* A burst of resets would overflow the port, and a lost reset is not repeated. */
	if (datapath_ports_waiting(dp))
		return true;
	for (uint32_t i = 0; i < dp->port_count; i++)
		is_done &= rp_tcp_guest_reset_all(dp->tcp[i], dp->now_ns);
	return !is_done || datapath_ports_waiting(dp);
}

/*
 * Sends STOPPED when the current stop phase has finished. The first phase ends when the queues have
 * been handed over. The second phase ends when no bundle is up.
 */
static void stop_check(struct rp_datapath *dp)
{
	if (dp->stop_phase == RP_RING_STOP_QUEUES &&
		(!rp_deliver_idle(dp->streams) || !has_handed_over(dp)))
		return;
	if (dp->stop_phase == RP_RING_STOP_LINKS && dp->links && rp_links_up_count(dp->links) > 0)
		return;
	datapath_send(dp, DATAPATH_THREAD_CONTROL,
		&(struct rp_ring_msg){
			.type = RP_RING_MSG_STOPPED, .stopped.phase = dp->stop_phase});
	dp->stop_phase = RP_RING_STOP_NONE;
}

bool rp_datapath_poll_tcp(struct rp_datapath *dp, uint64_t now_ns)
{
	bool busy = false;

	dp->now_ns = now_ns;
	for (uint32_t i = 0; i < dp->port_count; i++)
		busy |= rp_tcp_poll(dp->tcp[i], now_ns) > 0;
	return busy;
}

bool rp_datapath_poll_engine(struct rp_datapath *dp, uint64_t now_ns)
{
	bool busy;

	dp->now_ns = now_ns;
	if (dp->links)
		rp_links_poll(dp->links, now_ns);
	if (now_ns >= dp->trim_ns)
		dp->trim_ns = rp_buffer_pool_trim(dp->buffers, now_ns);
	if (now_ns >= dp->reports_ns)
		datapath_send_reports(dp);
	if (dp->outbox_threads != 0)
		datapath_outbox_flush(dp);
	busy = rp_queues_poll(dp->queues, now_ns);
	if (rp_service_has_work(dp->service))
		busy |= rp_service_flush(dp->service);
	/* The service may have submitted what it had deferred during the engine's callbacks. */
	if (busy && rp_queues_has_work(dp->queues))
		rp_queues_poll(dp->queues, now_ns);
	if (!dp->listing.request.out)
		return busy;
	datapath_listing_step(dp);
	return true;
}

bool rp_datapath_poll_out(struct rp_datapath *dp, uint64_t now_ns)
{
	bool busy = rp_deliver_poll(dp->streams, now_ns);

	if (dp->links)
		rp_links_flush(dp->links, now_ns);
	busy |= rp_datapath_poll_tcp(dp, now_ns);
	if (dp->ports_foreign != 0)
		busy |= datapath_ports_send(dp);
	if (dp->stop_phase == RP_RING_STOP_NONE)
		return busy;
	if (reset_clients(dp))
		return true;
	stop_check(dp);
	return busy;
}

bool rp_datapath_poll(struct rp_datapath *dp, uint64_t now_ns)
{
	bool busy = rp_datapath_poll_tcp(dp, now_ns);

	busy |= rp_datapath_poll_engine(dp, now_ns);
	return busy | rp_datapath_poll_out(dp, now_ns);
}

uint64_t rp_datapath_next_deadline(const struct rp_datapath *dp)
{
	uint64_t at =
		RP_MIN(rp_queues_next_deadline(dp->queues), rp_deliver_next_deadline(dp->streams));

	if (datapath_ports_waiting(dp) || dp->listing.request.out)
		return 0;
	if (dp->outbox_threads != 0 || rp_service_has_work(dp->service))
		return 0;
	if (dp->buffers && !rp_buffer_pool_is_idle(dp->buffers))
		at = RP_MIN(at, dp->trim_ns);
	if (dp->links)
		at = RP_MIN(at, rp_links_next_deadline(dp->links));
	for (uint32_t i = 0; i < dp->port_count; i++)
		at = RP_MIN(at, rp_tcp_next_deadline(dp->tcp[i]));
	return RP_MIN(at, dp->reports_ns);
}

struct rp_queues *rp_datapath_queues(struct rp_datapath *dp)
{
	return dp->queues;
}

struct rp_links *rp_datapath_links(struct rp_datapath *dp)
{
	return dp->links;
}

struct rp_deliver *rp_datapath_streams(struct rp_datapath *dp)
{
	return dp->streams;
}

struct rp_tcp_stack *rp_datapath_tcp(struct rp_datapath *dp, uint32_t port)
{
	return dp->tcp[port];
}

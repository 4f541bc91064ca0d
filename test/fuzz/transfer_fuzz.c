/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the frames of transfers that are under way. Two nodes drain in turn, so that each state
 * that a node has accepted is served and then sent again. faulty_peer.h describes the input.
 */

#include "faulty_peer.h"

static const uint8_t types[] = {FRAME_RUN, FRAME_ENTRY, FRAME_CONSUMER, FRAME_APPEND, FRAME_SETTLE,
	FRAME_GRANT, FRAME_REPLY_STREAM, FRAME_GROUP, FRAME_DEDUP, FRAME_SESSION, FRAME_OUTCOME,
	FRAME_OFFER, FRAME_RUN_TIMES, FRAME_SPACE, FRAME_REFUSE, FRAME_TASK_ERROR};

static unsigned kind_of(const struct frame_header *h, const uint8_t *body)
{
	uint8_t type = h->type == FRAME_CHUNK_RUN ? FRAME_RUN : h->type;
	unsigned kind = 0;

	while (kind < RP_ARRAY_SIZE(types) && types[kind] != type)
		kind++;
	return kind;
}

static void drain(struct cluster *c, unsigned node)
{
	faulty_peer_ack_soon(node);
	cluster_set_mode(c, node, RP_QUEUES_DRAINING);
	cluster_run(c, SEC);
	cluster_set_mode(c, node, RP_QUEUES_SERVING);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct faulty_peer_ops ops = {RP_ARRAY_SIZE(types), kind_of};
	static struct rp_queue_policy policy;
	static struct cluster cluster, *const c = &cluster;
	unsigned options;

	cluster_init(c, 1, 2);
	options = faulty_peer_init(c, &ops, (struct rp_span){data, size}, &policy);
	cluster_start(c, 0);
	cluster_start(c, 1);
	cluster_run(c, SEC);
	faulty_peer_publish(0);
	faulty_peer_consume(0);
	drain(c, 0);
	faulty_peer_consume(1);
	if (options & 1)
		faulty_peer_publish(1);
	if (options & 2)
		drain(c, 1);
	if (options & 4)
		cluster_crash(c, 0);
	faulty_peer_empty_queues(1);
	cluster_fini(c);
	return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the frames of durable queues during replication, a refill, a repair and a handover. The
 * damaged changes get correct checksums, and the copies that have accepted them take over later.
 * faulty_peer.h describes the input.
 */

#include "faulty_peer.h"
#include "frames.h"
#include "world.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct faulty_peer_ops ops = {FRAMES_KIND_COUNT, frames_kind_of, frames_sign};
	static struct rp_queue_policy policy;
	struct cluster *const c = &world;
	unsigned options;

	world_init(1, 3);
	options = faulty_peer_init(c, &ops, (struct rp_span){data, size}, &policy);
	policy.durability = options & 1 ? RP_QUEUE_DISK : RP_QUEUE_REPLICATED;
	/* Small files make checkpoints frequent. */
	persist.file_bytes = 512;
	persist.scrub_ns = 2 * SEC;
	for (unsigned node = 0; node < 3; node++)
		cluster_start(c, node);
	cluster_run(c, 4 * SEC);
	faulty_peer_publish(0);

	/* The returning copy has surplus messages, lacks others, and has outdated marks. */
	cluster_crash(c, 2);
	cluster_run(c, SEC);
	faulty_peer_consume(0);
	faulty_peer_publish(0);
	cluster_start(c, 2);
	cluster_run(c, 2 * SEC);

	faulty_peer_ack_soon(0);
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, 2 * SEC);
	/* The scrub finds the damage, and the new dispatcher and a follower ask for repairs. */
	for (unsigned node = 1; node < 3 && (options & 2); node++)
		persist_damage_message(node, "q", faulty_peer_kept_id());
	cluster_run(c, 3 * SEC);
	if (options & 4)
		cluster_set_mode(c, 0, RP_QUEUES_SERVING);
	if (options & 8)
		cluster_crash(c, 1);
	faulty_peer_empty_queues(2);
	world_fini();
	return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Converts the rows of a shard's tables to protobuf messages. A message points into its row, which
 * must outlive the message. All functions run on the control thread.
 */

#include <ringpost/v1/admin.pb-c.h>

#include <model/key.h>
#include <node/admin/admin.h>

/** The message for a consumer, with the string that the message points to. */
struct admin_consumer_item {
	Ringpost__V1__ConsumerView c;
	char uuid[RP_UUID_TEXT_BYTES + 1];
};

#define ADMIN_TALLIES_MAX (RP_QUEUE_CODES_MAX + RP_QUEUE_GROUPS_MAX + RP_QUEUE_NEEDS_MAX)

/** The message for a queue, with the lists that the message points to. */
struct admin_queue_item {
	Ringpost__V1__QueueView q;
	Ringpost__V1__TaskCounts tasks;
	Ringpost__V1__Tally tallies[ADMIN_TALLIES_MAX], *tally_list[ADMIN_TALLIES_MAX];
	uint32_t tally_count;
};

/**
 * Fills `item` from the row of a queue on the given shard, without counters and histograms.
 *
 * @param names_groups The result of admin_call_reads_messages().
 */
void admin_queue_fill(struct admin_queue_item *item, struct rp_datapath_view_row *row,
	uint32_t shard, bool names_groups);

/** Fills `x` from the row of a consumer on the given shard. */
void admin_consumer_fill(struct rp_admin *admin, struct admin_consumer_item *x,
	struct rp_datapath_view_row *row, uint32_t shard);

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the recovery of a message log. The input is read twice: as a damaged file, and as changes
 * whose checksums and commit the harness supplies, so that the changes reach the index of a copy.
 */

#include <stdlib.h>

#include <base/util/log.h>
#include <durable/durable.h>
#include <durable/format.h>

#define OWNER 7

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void ignore_file(void *ctx, uint32_t shard, uint64_t file, struct rp_span bytes)
{
}

static void make_group(struct memory *m, struct buffer *group, struct rp_span input)
{
	const struct change *header;

	while ((header = span_take(&input, sizeof(*header)))) {
		size_t bytes = RP_MIN(input.length, (uint16_t)(header->bytes - sizeof(*header))),
		       offset = group->length;

		rp_span_write(change_append(m, group, *header, bytes)->body,
			(struct rp_span){span_take(&input, bytes), bytes});
		changes_sign(group, offset);
		if (header->type == CHANGE_COMMIT ||
			!change_check(
				(struct rp_span){group->data + offset, group->length - offset}))
			group->length = offset;
	}
	group_commit(m, group, OWNER, 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct rp_queue_ops queue_ops;
	static const struct rp_durable_ops ops;
	struct rp_queue_budget budget = {.limit_bytes = 1u << 24};
	const struct rp_queues_config config = {
		.node = 1, .shards = 1, .queues_max = 16, .dead_after_ns = 1, .budget = &budget};
	struct rp_queues *qs = rp_queues_create(&config, &queue_ops, NULL, 1);
	struct rp_durable *d =
		rp_durable_create(qs, &(struct rp_durable_config){OWNER, 4096}, &ops, NULL);
	struct rp_durable_splitter *splitter = rp_durable_split_begin(2, OWNER, ignore_file, NULL);
	const struct log_head head = head_make(1, 2, 0);
	const struct rp_span input = {data, size},
			     head_bytes = {(const uint8_t *)&head, sizeof(head)};
	struct memory memory = {.budget = &budget};
	struct buffer group = {0};

	rp_log_set_level(RP_LOG_CRIT);
	make_group(&memory, &group, input);
	rp_durable_recover_file(d, 1, input);
	rp_durable_recover_file(d, 2, buffer_span(&group));
	rp_durable_recover_end(d, size & 1 ? input : head_bytes);
	rp_durable_split_file(splitter, 1, input);
	rp_durable_split_file(splitter, 2, buffer_span(&group));
	rp_durable_split_log_end(splitter, head_bytes);
	rp_durable_split_end(splitter);
	rp_durable_destroy(d);
	rp_queues_destroy(qs);
	buffer_free(&memory, &group);
	memory_fini(&memory);
	return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Tests how the cluster version rises, and what a member does when it meets a newer version. */

#include <base/util/crc32c.h>
#include <cluster/raft/raft_priv.h>

#include "harness.h"

#define SETTLE_NS (1000 * MS)

static const uint8_t present = RP_CLUSTER_VERSION_MAX, next = RP_CLUSTER_VERSION_MAX + 1;
static struct member *const node = &harness.nodes[0];

/* ---- the machine ---- */

static enum rp_raft_error apply(struct rp_raft_command command)
{
	struct rp_raft_result result;
	struct rp_bytebuf b = {0};

	raft_command_encode(&b, &command, 0, 0);
	raft_machine_apply(&node->raft->machine, rp_bytebuf_span(&b),
		&(struct raft_apply_context){0}, &result);
	rp_bytebuf_free(&b);
	return result.error;
}

static enum rp_raft_error add(uint64_t id, enum rp_raft_add kind, uint8_t version)
{
	return apply((struct rp_raft_command){RP_RAFT_MEMBER_ADD, .member = id, .number = kind,
		.urls = urls_of(id), .bytes = {&version, 1}});
}

static void publish(uint64_t id, uint8_t version)
{
	apply((struct rp_raft_command){
		RP_RAFT_MEMBER_PUBLISH, .member = id, .number = id, .bytes = {&version, 1}});
}

static bool raises_to(uint8_t version)
{
	return apply((struct rp_raft_command){RP_RAFT_VERSION_RAISE, .number = version}) ==
	       RP_RAFT_OK;
}

static void found(uint8_t first_version, uint8_t second_version)
{
	add(1, RP_RAFT_ADD_VOTER, 0);
	add(2, RP_RAFT_ADD_VOTER, 0);
	publish(1, first_version);
	CHECK(node->raft->machine.version < next, "the cluster does not await its last founder");
	publish(2, second_version);
}

static void test_new_founders(void)
{
	found(next, next);
	CHECK(node->raft->machine.version == next, "the cluster lacks its founders' version");
	CHECK(add(3, RP_RAFT_ADD_JOINING, present) == RP_RAFT_MEMBER_TOO_OLD, "an old node joins");
}

static void test_raise(void)
{
	found(next, present);
	publish(2, next);
	CHECK(node->raft->machine.version == present, "the version rises without the command");
	publish(1, present);
	CHECK(!raises_to(next), "a member that has gone back does not block");
	publish(1, next);
	add(3, RP_RAFT_ADD_EDGE, present);
	CHECK(!raises_to(next), "a running edge node does not block");
	apply((struct rp_raft_command){
		RP_RAFT_EDGE_REPORT, .member = 3, .number = RP_RAFT_EDGE_DOWN});
	CHECK(raises_to(next), "an absent edge node blocks");
	CHECK(raises_to(present) && node->raft->machine.version == next, "the version drops");
}

static void test_reset_keeps_the_version(void)
{
	found(next, present);
	apply((struct rp_raft_command){RP_RAFT_MEMBERS_RESET, .member = 1, .urls = urls_of(1)});
	publish(1, next);
	CHECK(node->raft->machine.version == present, "a forced cluster counts as a new one");
}

/* ---- the member ---- */

static void on_done(void *ctx, const struct rp_raft_result *result)
{
	*(enum rp_raft_error *)ctx = result->error;
}

static void test_newer_command(void)
{
	enum rp_raft_error error = RP_RAFT_OK;
	uint64_t last_index;

	harness_run(SETTLE_NS);
	last_index = node->raft->log.last;
	node->raft->status.cluster_version = RP_CLUSTER_VERSION_FIRST - 1;
	rp_raft_propose(
		node->raft, &(struct rp_raft_command){RP_RAFT_COMPACT_STEP}, on_done, &error);
	harness_run(SETTLE_NS);
	CHECK(error == RP_RAFT_COMMAND_TOO_NEW && node->raft->log.last == last_index,
		"a command that is too new enters the log");
}

/* The log has what a member finds that has gone back while the version was raised. */
static void test_raise_in_the_log(void)
{
	uint32_t write;

	harness_run(SETTLE_NS);
	node->lost = true;
	clients_propose(node, (struct rp_raft_command){RP_RAFT_MEMBER_PUBLISH, .member = node->id,
				      .number = node->disk.id, .bytes = {&next, 1}});
	clients_propose(node, (struct rp_raft_command){RP_RAFT_VERSION_RAISE, .number = next});
	write = clients_put(node, 0);
	harness_run(SETTLE_NS);
	CHECK(!node->raft, "the member continues");
	CHECK(member_start(node), "the disk is not intact");
	harness_run(SETTLE_NS);
	CHECK(!node->raft && harness.writes[write].revision == 0, "the member passes the raise");
}

static void test_newer_snapshot(void)
{
	const uint64_t index_size_offset[] = {1000, sizeof(next) + sizeof(uint32_t), 0};
	struct rp_bytebuf chunk = {0};
	struct rp_reader body;

	harness_run(SETTLE_NS);
	rp_raft_put(&chunk, index_size_offset, sizeof(index_size_offset));
	rp_raft_put8(&chunk, next);
	rp_raft_put32(&chunk, rp_crc32c(0, &next, sizeof(next)));
	body = rp_reader_of(chunk.data, chunk.length);
	raft_snapshot_on_chunk(node->raft, 2, &body);
	rp_bytebuf_free(&chunk);
	rp_raft_run(node->raft, harness.now_ns, 0);
	CHECK(node->raft->status.end == RP_RAFT_END_TOO_OLD && !node->save, "the member continues");
}

int main(void)
{
	static void (*const tests[])(void) = {test_new_founders, test_raise,
		test_reset_keeps_the_version, test_newer_command, test_raise_in_the_log,
		test_newer_snapshot};

	for (size_t i = 0; i < RP_ARRAY_SIZE(tests); i++) {
		harness_init(1, 100);
		harness.snapshot_entries = harness.delay_ms = harness.disk_ms = 1;
		harness_found(1, 1);
		member_start(node);
		tests[i]();
		harness_free();
	}
	return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Prints the samples of Raft; see encodings.h. */

#include <stdio.h>

#include <cluster/raft/join.h>
#include <cluster/raft/raft_priv.h>
#include <kv/mvcc/image.h>

#include "encodings.h"

static void print_and_free(const char *name, struct rp_bytebuf *b)
{
	print_sample(name, b->data, b->length);
	rp_bytebuf_free(b);
}

static void print_join(void)
{
	const struct rp_join_request request = {.self = {.cluster = {1},
							.founder = 2,
							.token = 3,
							.is_edge = true,
							.name = "a",
							.urls = "b"},
		.target = {4},
		.member = 5,
		.oldest_version = 6,
		.newest_version = 7};
	const struct rp_join_answer answer = {.kind = RP_JOIN_REFUSED,
		.cluster = {1},
		.member = 2,
		.is_current = true,
		.is_learner = true,
		.reason = "a"};
	struct rp_bytebuf b = {0};

	rp_join_request_encode(&request, &b);
	print_and_free("join request", &b);
	rp_join_answer_encode(&answer, &b);
	print_and_free("join answer", &b);
}

static void print_command(struct rp_raft *r, const char *name, struct rp_raft_command command)
{
	struct rp_bytebuf b = {0};

	raft_put_command(r, &b, /* tag= */ 21, /* sequence= */ 22, &command);
	print_and_free(name, &b);
}

static void print_raft_commands(struct rp_raft *r)
{
	const struct rp_kv_compare compare = {.result = 1,
		.target = 2,
		.key = TEXT("a"),
		.end = TEXT("b"),
		.number = 3,
		.value = TEXT("c")};
	const struct rp_kv_range range = {.key = TEXT("d"),
		.end = TEXT("e"),
		.limit = 4,
		.revision = 5,
		.sort_order = 1,
		.sort_target = 2,
		.count_only = true,
		.min_mod_revision = 6,
		.max_mod_revision = 7,
		.min_create_revision = 8,
		.max_create_revision = 9};
	const struct rp_kv_op ops[] = {
		{.type = RP_KV_OP_RANGE, .range = range},
		{.type = RP_KV_OP_PUT,
			.put = {.key = TEXT("f"), .lease = 10, .ignore_value = true}},
		{.type = RP_KV_OP_PUT,
			.put = {.key = TEXT("g"), .value = TEXT("h"), .prev_kv = true}},
		{.type = RP_KV_OP_DELETE,
			.del = {.key = TEXT("i"), .end = TEXT("j"), .prev_kv = true}},
	};
	const struct rp_kv_op nested = {.type = RP_KV_OP_TXN, .txn = &(struct rp_kv_txn){0}};
	const struct rp_kv_system_op system = {.type = RP_KV_SYSTEM_GRANT,
		.key = TEXT("k"),
		.value = TEXT("l"),
		.lease = 11,
		.ttl_s = 12,
		.user = 13};
	const struct rp_kv_txn txn = {.compares = &compare,
		.compare_count = 1,
		.success = ops,
		.success_count = RP_ARRAY_SIZE(ops),
		.failure = &nested,
		.failure_count = 1,
		.system = &system,
		.system_count = 1,
		.result_bytes_max = 14};

	print_command(
		r, "Raft txn", (struct rp_raft_command){RP_RAFT_TXN, .checked = true, .txn = &txn});
	print_command(r, "Raft command",
		(struct rp_raft_command){RP_RAFT_MEMBER_ADD, .member = 1, .number = 2, .name = "a",
			.urls = "b", .bytes = TEXT("c")});
}

static bool print_raft_message(void *ctx, uint64_t node, struct rp_span message)
{
	char name[32];

	snprintf(name, sizeof(name), "Raft message %u", message.data[0]);
	print_sample(name, message.data, message.length);
	return true;
}

static void print_raft_messages(struct rp_raft *r)
{
	struct raft_message messages[] = {
		{RAFT_APPEND_ENTRIES, .append_entries = {.term = 4,
					      .prev_log_index = 1,
					      .prev_log_term = 2,
					      .leader_commit = 3,
					      .n_entries = 1}},
		{RAFT_APPEND_ENTRIES_RESULT,
			.append_entries_result = {.term = 4, .rejected = 2, .last_log_index = 1}},
		{RAFT_REQUEST_VOTE, .request_vote = {.term = 4,
					    .last_log_index = 2,
					    .last_log_term = 3,
					    .pre_vote = true}},
		{RAFT_REQUEST_VOTE_RESULT,
			.request_vote_result = {.term = 4, .vote_granted = true}},
		{RAFT_TIMEOUT_NOW,
			.timeout_now = {.term = 4, .last_log_index = 1, .last_log_term = 2}},
	};

	raft_log_reset(&r->log, /* first= */ 2);
	raft_log_append(&r->log, /* term= */ 4, RAFT_COMMAND, TEXT("entry"));
	for (size_t i = 0; i < RP_ARRAY_SIZE(messages); i++) {
		messages[i].server_id = r->id + 1;
		raft_send_library(r, &messages[i]);
	}
}

static void print_raft_snapshot(void)
{
	static struct rp_raft_machine machine = {.version = 5,
		.founding_version = 5,
		.auth_version = 1,
		.member_count = 1,
		.members = {{.id = 2,
			.disk = 3,
			.is_edge = true,
			.down_rank = 4,
			.newest_version = 6,
			.name = "a",
			.peer_urls = "b",
			.client_urls = "c"}},
		.alarm_count = 1,
		.alarms = {{.member = 7, .type = 1}},
		.removed_count = 1,
		.removed = {8}};
	const struct rp_kv_op put = {
		.type = RP_KV_OP_PUT, .put = {.key = TEXT("d"), .value = TEXT("e")}};
	const struct rp_kv_system_op grant = {
		.type = RP_KV_SYSTEM_GRANT, .lease = 9, .ttl_s = 10, .user = 11};
	const struct rp_kv_txn txn = {
		.success = &put, .success_count = 1, .system = &grant, .system_count = 1};
	struct rp_bytebuf b = {0};
	struct rp_raft_result result;
	struct rp_kv_image *image;

	machine.kv = rp_kv_create(
		&(struct rp_kv_config){.initial_revision = 1, .node = 2, .replica = true});
	raft_command_encode(&b, &(struct rp_raft_command){RP_RAFT_TXN, .txn = &txn},
		/* origin= */ 2, /* auth_version= */ 0);
	raft_machine_apply(&machine, rp_bytebuf_span(&b),
		&(struct raft_apply_context){.wall_us = 12}, &result);
	b.length = 0;
	raft_machine_save(&machine, &b);
	print_and_free("Raft snapshot", &b);
	image = rp_kv_image_take(machine.kv);
	rp_kv_image_write(image, rp_raft_put, &b);
	rp_kv_image_free(image);
	print_and_free("image of the keys", &b);
}

void print_raft(void)
{
	static const struct rp_raft_ops ops = {.send = print_raft_message};
	static struct rp_raft raft = {
		.ops = &ops, .id = 31, .disk = 32, .machine.auth_version = 33};

	print_join();
	print_raft_commands(&raft);
	print_raft_messages(&raft);
	print_raft_snapshot();
}

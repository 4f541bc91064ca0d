/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes Raft.Join on both sides: the requests that reach a simulated member, and the answers that
 * reach a new node. The input is a series of records, each with a byte of flags, a 16-bit length
 * and the message.
 *
 * The member serves each request as if its signature were right. Whatever the member has then
 * written to its log, the member must restart and commit a write.
 */

#include <base/util/assert.h>
#include <cluster/raft/join.h>
#include <node/control/raft/join_wire.h>

#include "harness.h"

#define RECORDS_MAX 8
#define ELECTION_MS 100
/* In the flags: the message is an answer. The lowest bit selects the peer that has answered. */
#define IS_ANSWER 2
/* In the flags: the member does not run before the next record, so requests overlap. */
#define OVERLAPS 4

static const uint8_t cluster[RP_UUID_BYTES] = {7};
static struct member *const member = &harness.nodes[0];
static struct rp_join new_node;

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void run_member(uint64_t duration_ms)
{
	member->run_ns = 0;
	harness_run(duration_ms * MS);
}

static void hear_answer(uint32_t peer, struct rp_span message)
{
	char text[RP_JOIN_TEXT_BYTES];
	struct rp_join_answer answer;

	if (!rp_join_answer_decode(message, &answer))
		return;
	rp_join_hear(&new_node, peer, &answer, harness.now_ns);
	rp_join_ask(&new_node, 1, harness.now_ns);
	if (rp_join_decide(&new_node, harness.now_ns).action == RP_JOIN_WAIT)
		rp_join_explain(&new_node, harness.now_ns, text);
}

static void on_answered(struct rp_join_call *call, const struct rp_join_answer *answer)
{
	struct rp_bytebuf message = {0};
	struct rp_join_answer decoded;

	rp_join_answer_encode(answer, &message);
	RP_ASSERT(rp_join_answer_decode(rp_bytebuf_span(&message), &decoded));
	RP_ASSERT(decoded.kind == answer->kind);
	hear_answer(0, rp_bytebuf_span(&message));
	rp_bytebuf_free(&message);
}

static void serve_request(struct rp_join_call *call, struct rp_span message)
{
	const struct rp_span secret = {cluster, sizeof(cluster)};
	struct raft_join_signature signature;
	struct rp_conf_endpoint endpoint;

	*call = (struct rp_join_call){.raft = member->raft, .done = on_answered};
	if (!raft_join_parse(message, &call->request, &signature))
		return;
	RP_ASSERT(!raft_join_is_signed(&signature, secret));
	if (rp_conf_member_endpoint(call->request.self.urls, &endpoint) != 0)
		call->refusal = "the peer URL is invalid";
	memcpy(call->cluster, cluster, RP_UUID_BYTES);
	rp_join_serve(call);
}

static void check_restart(void)
{
	uint32_t write;

	member_crash(member);
	member_start(member);
	run_member(3 * ELECTION_MS);
	write = clients_put(member, 0);
	run_member(ELECTION_MS);
	CHECK(harness.writes[write].revision != 0, "the member commits no write");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct rp_reader input = rp_reader_of(data, size);
	struct rp_join_call calls[RECORDS_MAX];

	harness_init(1, ELECTION_MS);
	harness.snapshot_entries = 4;
	harness.delay_ms = harness.disk_ms = 1;
	harness_found(1, 1);
	member_start(member);
	run_member(3 * ELECTION_MS);
	new_node = (struct rp_join){.self = {.cluster = {7}, .founder = 2, .name = "new"},
		.may_found = true,
		.peer_count = 2,
		.peers = {{.name = "a"}, {.name = "b"}}};

	for (unsigned i = 0; i < RECORDS_MAX && rp_reader_left(&input) > 0; i++) {
		uint8_t flags = rp_read_u8(&input);
		struct rp_span message = {.length = rp_read_le16(&input)};

		message.length = RP_MIN(message.length, rp_reader_left(&input));
		message.data = rp_read_bytes(&input, message.length);
		if (input.bad)
			break;
		if (flags & IS_ANSWER)
			hear_answer(flags & 1, message);
		else
			serve_request(&calls[i], message);
		if (!(flags & OVERLAPS))
			run_member(ELECTION_MS / 5);
	}
	check_restart();
	harness_free();
	return 0;
}

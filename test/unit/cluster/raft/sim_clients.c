/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The clients of the simulation, and the checks of safety:
 * - A term has at most one leader.
 * - All members have the same state at the same index, also after restarts and snapshots.
 * - A write takes effect at most once, at the same revision everywhere, and never if refused.
 * - A write or a barrier sees every revision that any client had seen when the request began.
 */

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <kv/mvcc/lease.h>

#include <base/util/alloc.h>

#include "harness.h"

#define KEYS 12
#define LEASES 4

struct request {
	struct rp_list link;
	struct member *node;
	int64_t floor;
	uint32_t write;
};

void harness_fail(int line, const char *format, ...)
{
	va_list args;

	fprintf(stderr, "seed %" PRIu64 ", %" PRIu64 " ms, line %d: ", harness.seed,
		(uint64_t)(harness.now_ns / MS), line);
	va_start(args, format);
	vfprintf(stderr, format, args);
	va_end(args);
	for (struct member *n = harness.nodes; n < harness.nodes + HARNESS_NODES; n++) {
		const struct rp_raft_status *s = n->raft ? rp_raft_status(n->raft) : NULL;
		struct rp_raft_server server;

		if (n->id != 0)
			fprintf(stderr, "\nnode %" PRIu64 "%s", n->id, n->lost ? " (lost)" : "");
		if (!s)
			continue;
		fprintf(stderr,
			": term %" PRIu64 ", leader %" PRIu64 ", last %" PRIu64 ", commit %" PRIu64
			", applied %" PRIu64 ", ready %d, members %u, servers",
			s->term, s->leader, s->last_index, s->commit_index, s->applied_index,
			s->ready, rp_raft_machine(n->raft)->member_count);
		for (uint32_t i = 0; rp_raft_server_get(n->raft, i, &server); i++)
			fprintf(stderr, " %" PRIu64 "%s", server.id, server.voter ? "" : "s");
	}
	fprintf(stderr, "\n");
	if (harness.hooks.failing)
		harness.hooks.failing();
	exit(1);
}

static struct rp_kv *kv_of(const struct member *n)
{
	return rp_raft_machine(n->raft)->kv;
}

static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	(void)ctx;
	(void)origin;
	for (const struct rp_kv_event *e = events; e < events + count; e++) {
		uint32_t number;

		if (e->kv->deleted || rp_kv_is_hidden(rp_kv_version_key(e->kv)))
			continue;
		memcpy(&number, e->kv->value, sizeof(number));
		CHECK(!harness.writes[number].refused, "the refused write %u has taken effect",
			number);
		CHECK(harness.writes[number].revision == 0 ||
				harness.writes[number].revision == revision,
			"write %u has two revisions", number);
		harness.writes[number].revision = revision;
	}
}

void clients_attach(struct member *n)
{
	n->hook = (struct rp_kv_hook){.on_commit = on_commit};
	n->applied = 0;
	rp_kv_hook_add(kv_of(n), &n->hook);
}

void clients_detach(struct member *n)
{
	struct rp_list *at, *next;

	rp_kv_hook_remove(kv_of(n), &n->hook);
	rp_list_foreach_safe (at, next, &harness.requests) {
		if (rp_list_entry(at, struct request, link)->node != n)
			continue;
		rp_list_unlink(at);
		free(rp_list_entry(at, struct request, link));
	}
}

void clients_forget_writes_after(int64_t revision)
{
	struct rp_list *at;

	harness.acknowledged = revision;
	for (uint32_t i = 0; i < harness.write_count; i++)
		if (harness.writes[i].revision > revision)
			harness.writes[i].revision = 0;
	rp_list_foreach (at, &harness.requests) {
		struct request *q = rp_list_entry(at, struct request, link);

		q->floor = RP_MIN(q->floor, revision);
	}
}

static uint64_t state_hash(const struct member *n)
{
	const struct rp_raft_machine *m = rp_raft_machine(n->raft);
	struct rp_kv_stats stats;
	uint64_t hash;
	uint32_t keys;

	rp_kv_hash(m->kv, 0, &keys);
	rp_kv_stats_get(m->kv, &stats);
	hash = keys;

	const uint64_t parts[] = {(uint64_t)rp_kv_revision(m->kv),
		(uint64_t)rp_kv_compacted_revision(m->kv), stats.bytes, stats.leases,
		m->alarm_count, m->auth_version};

	for (size_t i = 0; i < RP_ARRAY_SIZE(parts); i++)
		hash = hash * 1000003 + parts[i];
	for (uint32_t i = 0; i < m->member_count; i++)
		hash = hash * 1000003 + m->members[i].id + m->members[i].disk +
		       m->members[i].learner + m->members[i].down_rank;
	return hash | 1;
}

/* Records the leader of a term, which must not have had another one. */
static void check_leader(uint64_t term, uint64_t leader)
{
	for (uint32_t i = harness.election_count; i > 0; i--) {
		const struct harness_election *known = &harness.elections[i - 1];

		if (known->term == term) {
			CHECK(known->leader == leader, "term %" PRIu64 " has two leaders", term);
			return;
		}
	}
	CHECK(harness.election_count < HARNESS_ELECTIONS_MAX,
		"too many elections for the simulation");
	harness.elections[harness.election_count++] = (struct harness_election){term, leader};
	if (harness.last_leader != 0 && harness.last_leader != leader)
		totals.leader_changes++;
	harness.last_leader = leader;
}

void clients_check(struct member *n)
{
	const struct rp_raft_status *s = rp_raft_status(n->raft);
	uint64_t hash;

	CHECK(s->last_index < HARNESS_LOG_MAX, "the run is too long");
	if (s->leader != 0)
		check_leader(s->term, s->leader);
	CHECK(s->applied_index >= n->applied, "the applied index has decreased");
	if (s->applied_index == n->applied)
		return;
	n->applied = s->applied_index;
	hash = state_hash(n);
	CHECK(harness.states[n->applied] == 0 || harness.states[n->applied] == hash,
		"node %" PRIu64 " has a different state at index %" PRIu64, n->id, n->applied);
	harness.states[n->applied] = hash;
}

static struct request *request_new(struct member *n)
{
	struct request *q = rp_zalloc(sizeof(*q));

	*q = (struct request){.node = n, .floor = harness.acknowledged};
	rp_list_push_back(&harness.requests, &q->link);
	n->run_ns = RP_MIN(n->run_ns, harness.now_ns + pick(MS));
	return q;
}

static void on_done(void *ctx, const struct rp_raft_result *result)
{
	struct request *q = ctx;

	(void)result;
	rp_list_unlink(&q->link);
	free(q);
}

static void on_written(void *ctx, const struct rp_raft_result *result)
{
	struct request *q = ctx;
	struct harness_write *w = &harness.writes[q->write];

	totals.no_space += result->kv.error == RP_KV_NO_SPACE;
	totals.disk_full += result->error == RP_RAFT_DISK_FULL;
	if (result->error == RP_RAFT_OK && result->kv.error == RP_KV_OK) {
		CHECK(result->kv.revision == w->revision && w->revision > q->floor,
			"write %u is ordered before an earlier request", q->write);
		harness.acknowledged = RP_MAX(harness.acknowledged, w->revision);
		totals.writes++;
	} else if (result->error != RP_RAFT_TIMED_OUT && result->error != RP_RAFT_DISK_FILLED) {
		CHECK(w->revision == 0, "write %u is refused, but has taken effect", q->write);
		w->refused = true;
	}
	on_done(q, result);
}

static void on_current(void *ctx, const struct rp_raft_result *result)
{
	struct request *q = ctx;
	int64_t revision = rp_kv_revision(kv_of(q->node));

	if (result->error == RP_RAFT_OK) {
		CHECK(revision >= q->floor, "node %" PRIu64 " serves a stale read", q->node->id);
		harness.acknowledged = RP_MAX(harness.acknowledged, revision);
		totals.reads++;
	}
	on_done(q, result);
}

void clients_propose(struct member *n, struct rp_raft_command command)
{
	rp_raft_propose(n->raft, &command, on_done, request_new(n));
}

uint32_t clients_put(struct member *n, int64_t lease)
{
	struct request *q = request_new(n);
	uint32_t value[32] = {q->write = harness.write_count++};
	uint8_t key = (uint8_t)('a' + pick(KEYS));
	const struct rp_kv_op op = {.type = RP_KV_OP_PUT,
		.put = {{&key, 1}, {(uint8_t *)value, 4 + pick(sizeof(value) - 4)}, lease}};

	CHECK(harness.write_count <= HARNESS_WRITES_MAX, "too many writes for the simulation");
	rp_raft_propose(n->raft,
		&(struct rp_raft_command){.type = RP_RAFT_TXN,
			.txn = &(struct rp_kv_txn){.success = &op, .success_count = 1}},
		on_written, q);
	return value[0];
}

static void request_other(struct member *n)
{
	const struct rp_raft_machine *m = rp_raft_machine(n->raft);
	uint8_t keys[2] = {(uint8_t)('a' + pick(KEYS)), (uint8_t)('a' + pick(KEYS))};
	const struct rp_kv_op op = {.type = RP_KV_OP_DELETE, .del = {{keys, 1}, {keys + 1, 1}}};
	const struct rp_kv_system_op lease = {
		.type = pick(4) ? RP_KV_SYSTEM_GRANT : RP_KV_SYSTEM_REVOKE,
		.lease = 1 + (int64_t)pick(LEASES),
		.ttl_s = RP_KV_LEASE_TTL_MIN_S};
	struct rp_kv_txn txn = {.system = &lease, .system_count = 1};

	if (m->alarm_count > 0) {
		clients_propose(n, (struct rp_raft_command){.type = RP_RAFT_ALARM_OFF,
					   .member = m->alarms[0].member,
					   .number = m->alarms[0].type});
	}
	if (pick(4) == 0) {
		clients_propose(n, (struct rp_raft_command){.type = RP_RAFT_COMPACT,
					   .number = (uint64_t)rp_kv_revision(m->kv) - pick(2)});
	} else if (pick(8) == 0) {
		rp_raft_move_leader(
			n->raft, harness.nodes[pick(HARNESS_NODES)].id, on_done, request_new(n));
	} else {
		if (pick(2))
			txn = (struct rp_kv_txn){.success = &op, .success_count = 1};
		clients_propose(n, (struct rp_raft_command){.type = RP_RAFT_TXN, .txn = &txn});
	}
}

void clients_request(struct member *n)
{
	uint64_t kind = pick(10);
	struct request *q;

	if (kind < 4) {
		clients_put(n, pick(5) ? 0 : 1 + (int64_t)pick(LEASES));
	} else if (kind == 4) {
		request_other(n);
	} else if (rp_raft_barrier(n->raft, on_current, q = request_new(n))) {
		on_current(q, &(struct rp_raft_result){0});
	}
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the nodes that have an empty data directory. See newcomers.h. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <cluster/raft/join.h>

#include "checker.h"
#include "newcomers.h"

/* The daemon abandons a question to a peer after this time. */
#define CALL_NS (8 * SEC)

/* A question that a member is answering. A member that crashes never answers. */
struct question {
	struct rp_list link;
	struct rp_join_call call;
	unsigned node, peer;
	uint64_t incarnation;
};

struct newcomer {
	enum newcomer_kind kind;
	uint64_t id, incarnation;
	struct rp_join join;
	unsigned addresses[NODES_MAX];	   /* The address of each peer. */
	uint64_t open_until_ns[NODES_MAX]; /* The deadline of the open question to each peer. */
};

static struct {
	const struct newcomer_hooks *hooks;
	struct newcomer nodes[NODES_MAX];
	struct rp_list questions;
	uint64_t incarnations;
	/* The cluster of the first founder. Every other node must end in the same cluster. */
	uint8_t cluster[RP_UUID_BYTES];
} newcomers;

const char *newcomers_url(unsigned node)
{
	return urls_of(sim_node_id(node));
}

/* Starts the process of a node, which reads the current initial_cluster. */
static void boot(unsigned node)
{
	struct newcomer *n = &newcomers.nodes[node];
	unsigned listed = newcomers.hooks->listed();

	*n = (struct newcomer){n->kind, n->id, ++newcomers.incarnations, .join.may_found = true};
	/* The list determines the cluster that the node would found, as in the daemon. */
	n->join.self.cluster[0] = (uint8_t)listed;
	n->join.self.founder = sim_node_id(node);
	snprintf(n->join.self.name, sizeof(n->join.self.name), HARNESS_NAME, node);
	strcpy(n->join.self.urls, newcomers_url(node));
	for (unsigned other = 0; other < NODES_MAX; other++) {
		if (other != node && listed >> other & 1)
			n->addresses[n->join.peer_count++] = other;
	}
}

static bool is_lost(unsigned from, unsigned to)
{
	return harness.cut[from][to] || random_below(100) < harness.loss_percent;
}

static void hear(unsigned node, unsigned peer, const struct rp_join_answer *answer)
{
	struct newcomer *n = &newcomers.nodes[node];

	n->open_until_ns[peer] = 0;
	if (is_lost(n->addresses[peer], node))
		return;
	counts.names_taken += answer->kind == RP_JOIN_TAKEN;
	counts.late_founders += answer->kind == RP_JOIN_FOUNDING;
	rp_join_hear(&n->join, peer, answer, now_ns());
}

static void on_answered(struct rp_join_call *call, const struct rp_join_answer *answer)
{
	struct question *q = RP_CONTAINER_OF(call, struct question, call);

	if (newcomers.nodes[q->node].incarnation == q->incarnation)
		hear(q->node, q->peer, answer);
	rp_list_unlink(&q->link);
	free(q);
}

static void ask_member(unsigned node, unsigned peer)
{
	struct newcomer *n = &newcomers.nodes[node];
	struct question *q = rp_zalloc(sizeof(*q));

	*q = (struct question){.node = node, .peer = peer, .incarnation = n->incarnation};
	q->call.raft = harness.nodes[n->addresses[peer]].raft;
	q->call.request = rp_join_ask(&n->join, n->id, now_ns());
	q->call.refusal = n->kind == NEWCOMER_WITH_SECRET ? NULL : "no secret";
	q->call.done = on_answered;
	memcpy(q->call.cluster, newcomers.cluster, RP_UUID_BYTES);
	rp_list_push_back(&newcomers.questions, &q->link);
	n->open_until_ns[peer] = now_ns() + CALL_NS;
	harness.now_ns = RP_MAX(harness.now_ns, now_ns());
	persist_wake_member(n->addresses[peer]);
	rp_join_serve(&q->call);
}

static void ask(unsigned node, unsigned peer)
{
	const struct newcomer *n = &newcomers.nodes[node];
	unsigned other = n->addresses[peer];
	const struct member *m = &harness.nodes[other];

	if (now_ns() < n->open_until_ns[peer] || is_lost(node, other))
		return;
	if (newcomers.nodes[other].kind != NEWCOMER_NONE) {
		struct rp_join_answer answer = rp_join_answer_empty(&newcomers.nodes[other].join);

		hear(node, peer, &answer);
	} else if (m->raft && m->paused_ns <= now_ns()) {
		ask_member(node, peer);
	}
}

/* Returns true if a decision is allowed. Otherwise the seed fails. */
static bool check_decision(unsigned node, const struct rp_join_decision *d)
{
	const struct newcomer *n = &newcomers.nodes[node];
	bool founds = d->action == RP_JOIN_FOUND;

	if (newcomers.cluster[0] == 0)
		memcpy(newcomers.cluster, d->cluster, RP_UUID_BYTES);
	if (memcmp(newcomers.cluster, d->cluster, RP_UUID_BYTES) != 0)
		checker_fail("one cluster: node %u starts a second cluster", node);
	else if (founds && n->kind != NEWCOMER_FOUNDER)
		checker_fail("one cluster: node %u founds the cluster again", node);
	else if (d->member != n->id)
		checker_fail(
			"one cluster: node %u takes the place of member %" PRIu64, node, d->member);
	else
		return true;
	return false;
}

static void step(unsigned node)
{
	struct newcomer *n = &newcomers.nodes[node];
	struct rp_join_decision d = rp_join_decide(&n->join, now_ns());

	/* The process may crash at any time, even between its decision and its first write. */
	if (one_in(d.action == RP_JOIN_WAIT ? 40 : 8)) {
		boot(node);
		return;
	}
	if (d.action == RP_JOIN_WAIT) {
		for (unsigned peer = 0; peer < n->join.peer_count; peer++)
			ask(node, peer);
		return;
	}
	if (check_decision(node, &d)) {
		counts.self_joins += n->kind == NEWCOMER_WITH_SECRET;
		newcomers_stop(node);
		newcomers.hooks->admitted(node, d.member);
	}
}

void newcomers_run(void)
{
	for (unsigned node = 0; node < NODES_MAX; node++) {
		if (newcomers.nodes[node].kind != NEWCOMER_NONE)
			step(node);
	}
}

void newcomers_start(unsigned node, enum newcomer_kind kind, uint64_t id)
{
	NOTE("node %u starts with an empty data directory, as kind %d", node, kind);
	newcomers.nodes[node].kind = kind;
	newcomers.nodes[node].id = id;
	boot(node);
}

void newcomers_stop(unsigned node)
{
	struct newcomer *n = &newcomers.nodes[node];

	n->kind = NEWCOMER_NONE;
	n->id = n->incarnation = 0;
}

enum newcomer_kind newcomers_kind(unsigned node)
{
	return newcomers.nodes[node].kind;
}

uint64_t newcomers_id(unsigned node)
{
	return newcomers.nodes[node].id;
}

void newcomers_init(const struct newcomer_hooks *hooks)
{
	memset(&newcomers, 0, sizeof(newcomers));
	newcomers.hooks = hooks;
	rp_list_init(&newcomers.questions);
}

void newcomers_fini(void)
{
	while (!rp_list_empty(&newcomers.questions))
		free(rp_list_entry(rp_list_pop_front(&newcomers.questions), struct question, link));
}

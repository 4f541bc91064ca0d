/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The hello, which is the first field of every replication request and response. A hello identifies
 * the sender and its cluster, and reports the sender's readiness and wall clock. A Sync call with
 * only a hello serves as the heartbeat on an idle connection.
 */

#include <errno.h>

#include <cluster/broadcast/broadcast_priv.h>

void repl_hello_make(const struct rp_repl *r, struct repl_hello *hello)
{
	*hello = (struct repl_hello){
		.node = r->config.node,
		.cluster_high = r->config.cluster_high,
		.cluster_low = r->config.cluster_low,
		.wall_us = r->now.wall_us,
		.ready = r->ready,
		.isolated = r->isolated,
		.is_edge = r->config.is_edge,
	};
}

void rp_repl_set_isolated(struct rp_repl *r, bool is_isolated)
{
	r->isolated = is_isolated;
}

bool repl_same_cluster(const struct rp_repl *r, uint64_t high, uint64_t low)
{
	return (high | low) != 0 && high == r->config.cluster_high && low == r->config.cluster_low;
}

int repl_hello_receive(struct rp_repl *r, struct repl_peer *p, const struct repl_hello *hello)
{
	if (!repl_same_cluster(r, hello->cluster_high, hello->cluster_low)) {
		REPL_COUNT(r, wrong_cluster, 1);
		return -EPERM;
	}
	if (p && p->connected) {
		p->ready = hello->ready;
		p->isolated = hello->isolated;
		p->is_edge = hello->is_edge;
		repl_clock_observe(r, p, hello->wall_us);
		repl_state_update(r, p);
	}
	return 0;
}

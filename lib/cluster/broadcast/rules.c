/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The rules that all nodes must apply identically in order to converge: which version of a key
 * wins, which records two nodes share, and how a record is hashed for anti-entropy. broadcast.h
 * summarizes the conflict rules.
 */

#include <base/util/fnv.h>
#include <cluster/broadcast/broadcast_priv.h>
#include <model/key.h>
#include <model/record.h>

int repl_span_compare(struct rp_span a, struct rp_span b)
{
	size_t n = RP_MIN(a.length, b.length);
	int c = n > 0 ? memcmp(a.data, b.data, n) : 0;

	return c ? c : (a.length < b.length ? -1 : a.length > b.length);
}

bool repl_key_is_dispatcher(struct rp_span key)
{
	struct rp_route_key parsed;

	if (key.length < 4 || memcmp(key.data, "/q/", 3) != 0)
		return false;
	rp_route_key_parse(&parsed, key.data, key.length);
	return parsed.kind == RP_KEY_DISPATCHER;
}

void repl_rank_of(struct rp_repl *r, const struct rp_kv_record *record, struct repl_rank *rank)
{
	struct rp_dispatcher_record d = {0};

	*rank = (struct repl_rank){.stamp = record->stamp, .node = record->node};
	if (!repl_key_is_dispatcher(record->key))
		return;
	if (record->deleted) {
		rank->epoch = record->epoch;
		rank->closes = true;
		return;
	}
	rp_route_dispatcher_parse(&d, record->value.data, record->value.length);
	rank->epoch = d.epoch;
	rank->dispatcher = d.node;
}

static int repl_order(uint64_t a, uint64_t b)
{
	return a < b ? -1 : a > b;
}

int repl_rank_compare(const struct repl_rank *a, const struct repl_rank *b)
{
	int c = repl_order(a->epoch, b->epoch);

	c = c ? c : repl_order(a->closes, b->closes);
	c = c ? c : repl_order(a->dispatcher, b->dispatcher);
	c = c ? c : repl_order(a->stamp, b->stamp);
	return c ? c : repl_order(a->node, b->node);
}

bool repl_eligible(const struct rp_repl *r, uint64_t node, struct rp_span key)
{
	return !r->config.ops->eligible || r->config.ops->eligible(r->config.ctx, node, key);
}

bool repl_expired(const struct rp_repl *r, bool deleted, uint64_t stamp)
{
	return deleted && stamp + r->config.tombstone_s * 1000000ull < r->now.wall_us;
}

bool repl_shared(const struct rp_repl *r, uint64_t node, const struct rp_kv_record *kv)
{
	return !repl_expired(r, kv->deleted, kv->stamp) && repl_eligible(r, node, kv->key);
}

uint64_t repl_digest(const struct rp_kv_record *kv)
{
	uint64_t v[3] = {kv->stamp, kv->node, kv->deleted};
	uint64_t h = rp_fnv1a(RP_FNV1A_BASIS, kv->key.data, kv->key.length);

	for (size_t i = 0; i < RP_ARRAY_SIZE(v); i++) {
		h = (h ^ v[i]) * 0x9e3779b97f4a7c15ull;
		h ^= h >> 32;
	}
	return h;
}

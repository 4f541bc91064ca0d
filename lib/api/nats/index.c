/* SPDX-License-Identifier: Apache-2.0 */

/* Finds the pattern that matches a subject. See index_priv.h. */

#include <string.h>

#include <api/nats/index_priv.h>
#include <base/util/hash.h>

/*
 * Extends the hash of the first `*at` bytes of `text` by a token and its dot, and advances `*at`.
 */
static uint64_t hash_token(
	const struct rp_nats *nats, uint64_t hash, struct rp_span text, size_t *at)
{
	const uint8_t *token = text.data + *at, *dot = memchr(token, '.', text.length - *at);
	size_t length = dot ? (size_t)(dot + 1 - token) : text.length - *at;

	*at += length;
	return rp_hash_more(&nats->config.node->hash_key, hash, token, length);
}

void nats_index_add(const struct rp_nats *nats, struct rp_hmap *index, struct nats_pattern *p)
{
	const struct rp_span literal = {p->text.data, rp_subject_literal_bytes(p->text)};
	uint64_t hash = 0;

	for (size_t at = 0; at < literal.length;)
		hash = hash_token(nats, hash, literal, &at);
	rp_hmap_add(index, &p->node, hash);
}

struct nats_pattern *nats_index_find(
	struct rp_nats *nats, const struct rp_hmap *index, struct rp_span subject)
{
	uint64_t hash = 0;

	for (size_t at = 0;; hash = hash_token(nats, hash, subject, &at)) {
		for (struct rp_hmap_node *n = rp_hmap_find(index, hash); n; n = n->next) {
			struct nats_pattern *p = RP_CONTAINER_OF(n, struct nats_pattern, node);

			nats->budget -= (int64_t)p->text.length;
			if (n->key == hash && rp_subject_matches(p->text, subject))
				return p;
		}
		if (at == subject.length)
			return NULL;
	}
}

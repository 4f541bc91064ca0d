/* SPDX-License-Identifier: Apache-2.0 */

/* Finds the pattern that matches a subject. See index_priv.h. */

#include <api/nats/index_priv.h>
#include <base/util/fnv.h>

void nats_index_add(const struct rp_nats *nats, struct rp_hmap *index, struct nats_pattern *p)
{
	rp_hmap_add(index, &p->node,
		rp_fnv1a(nats->config.seed, p->text.data, rp_subject_literal_bytes(p->text)));
}

struct nats_pattern *nats_index_find(
	struct rp_nats *nats, const struct rp_hmap *index, struct rp_span subject)
{
	uint64_t hash = nats->config.seed;

	for (size_t i = 0;; hash = rp_fnv1a(hash, subject.data + i++, 1)) {
		if (i > 0 && i < subject.length && subject.data[i - 1] != '.')
			continue;
		for (struct rp_hmap_node *n = rp_hmap_find(index, hash); n; n = n->next) {
			struct nats_pattern *p = RP_CONTAINER_OF(n, struct nats_pattern, node);

			nats->budget -= (int64_t)p->text.length;
			if (n->key == hash && rp_subject_matches(p->text, subject))
				return p;
		}
		if (i == subject.length)
			return NULL;
	}
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * An index of subject patterns. The index is a hash table whose keys are the patterns' text before
 * the first wildcard. A lookup tries each prefix of the subject that ends with a dot.
 */

#include <api/nats/state_priv.h>

/** Adds a pattern whose `text` is valid. rp_hmap_remove() removes the pattern. */
void nats_index_add(const struct rp_nats *nats, struct rp_hmap *index, struct nats_pattern *p);

/** Returns a pattern that matches `subject`, or NULL. Charges the work to rp_nats.budget. */
struct nats_pattern *nats_index_find(
	struct rp_nats *nats, const struct rp_hmap *index, struct rp_span subject);

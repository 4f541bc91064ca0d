/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The attempts of a consumer's open deliveries.
 *
 * A program's retry or reject names only a message. The node repeats that command in a failover,
 * and adds the attempt so that the repetition cannot end the next one. Only redeliveries have an
 * entry, so a first delivery costs nothing.
 */

#include <stdlib.h>

#include <base/util/alloc.h>

#include <modules/shm/session.h>

/* A program that never ends its deliveries cannot make a session hold more entries. */
#define ENTRIES_MAX 65536

struct attempt {
	struct rp_hmap_node by_id;
	uint32_t number;
};

static void attempt_free(struct rp_hmap_node *n, void *consumer)
{
	struct shm_consumer *c = consumer;

	c->session->attempt_count--;
	rp_hmap_remove(&c->attempts, n);
	free(RP_CONTAINER_OF(n, struct attempt, by_id));
}

uint32_t shm_attempt_take(struct shm_consumer *c, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&c->attempts, id);
	uint32_t number;

	if (!n)
		return c->lacks_attempts ? 0 : 1;
	number = RP_CONTAINER_OF(n, struct attempt, by_id)->number;
	attempt_free(n, c);
	return number;
}

void shm_attempt_put(struct shm_consumer *c, uint64_t id, uint32_t number)
{
	struct attempt *attempt;

	shm_attempt_take(c, id);
	if (number <= 1)
		return;
	if (c->session->attempt_count == ENTRIES_MAX) {
		c->lacks_attempts = true;
		return;
	}
	c->session->attempt_count++;
	attempt = rp_malloc(sizeof(*attempt));
	attempt->number = number;
	rp_hmap_add(&c->attempts, &attempt->by_id, id);
}

void shm_attempts_free(struct shm_consumer *c)
{
	rp_hmap_each(&c->attempts, attempt_free, c);
	rp_hmap_free(&c->attempts);
}

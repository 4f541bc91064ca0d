/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The deliveries that a program has not ended yet.
 *
 * A consumer with exact slots has an entry for each such delivery. Any other consumer has entries
 * only for the deliveries that are marked as faults.
 *
 * A delivery is *held* while the node counts the delivery against the consumer's prefetch. A
 * revocation or a disconnect makes the delivery *lost*. The handler of a lost delivery may still
 * run, so the library reports the number of lost entries as `busy`. A message id has at most one
 * held entry, but can also have lost entries, because a message can return to the same consumer.
 *
 * A new dispatcher fills all slots before it has that report, and may take the late result of a
 * lost delivery for that of its own. The library returns the deliveries that find no free slot, so
 * that the program never has more deliveries than slots.
 */

#include <stdlib.h>

#include "client_priv.h"

static struct client_delivery *delivery_of(struct rp_hmap_node *n)
{
	return RP_CONTAINER_OF(n, struct client_delivery, by_id);
}

static struct client_delivery *find(const struct rp_client_consumer *k, uint64_t id, bool is_lost)
{
	for (struct rp_hmap_node *n = rp_hmap_find(&k->deliveries, id); n; n = n->next) {
		if (n->key == id && delivery_of(n)->is_lost == is_lost)
			return delivery_of(n);
	}
	return NULL;
}

struct client_delivery *client_delivery_held(const struct rp_client_consumer *k, uint64_t id)
{
	return find(k, id, /* is_lost= */ false);
}

/* Makes the next flush report `busy`. A subscription that is unsent brings the number along. */
static void report_busy(struct rp_client_consumer *k)
{
	if (!k->exact_slots || k->state != CONSUMER_ACTIVE)
		return;
	k->busy_is_unsent = true;
	client_consumer_has_news(k);
}

static void delivery_free(struct rp_hmap_node *n, void *consumer)
{
	struct rp_client_consumer *k = consumer;

	if (delivery_of(n)->is_lost) {
		k->busy--;
		report_busy(k);
	}
	k->job_deliveries -= delivery_of(n)->is_job;
	rp_hmap_remove(&k->deliveries, n);
	free(delivery_of(n));
}

static void delivery_lose(struct rp_hmap_node *n, void *consumer)
{
	struct rp_client_consumer *k = consumer;
	struct client_delivery *d = delivery_of(n);

	if (!k->exact_slots) {
		delivery_free(n, k);
		return;
	}
	if (d->is_lost)
		return;
	d->is_lost = true;
	k->busy++;
	report_busy(k);
}

struct client_delivery *client_delivery_add(
	struct rp_client_consumer *k, uint64_t id, uint64_t event, bool is_job)
{
	struct client_delivery *d = malloc(sizeof(*d));

	if (!d)
		return NULL;
	*d = (struct client_delivery){.event = event, .is_job = is_job};
	k->job_deliveries += is_job;
	rp_hmap_add(&k->deliveries, &d->by_id, id);
	return d;
}

void client_delivery_lose(struct rp_client_consumer *k, uint64_t id)
{
	struct client_delivery *d = client_delivery_held(k, id);

	if (d)
		delivery_lose(&d->by_id, k);
}

bool client_has_slot(const struct rp_client_consumer *k, const struct shm_event *head)
{
	/*
	 * A consumer that has stopped, or is not ready, gets the deliveries that were on their way.
	 */
	if (k->has_slots)
		return k->slots == 0 || k->deliveries.count < k->slots;
	if (head->tag != SHM_PREFETCH_UNSET)
		return head->tag == 0 || k->deliveries.count < head->tag;
	if (head->left_us && k->job_deliveries > 0)
		return false;
	return k->deliveries.count < SHM_PREFETCH_DEFAULT;
}

bool client_surplus_add(struct rp_client_consumer *k, uint64_t id, uint64_t event)
{
	struct client_surplus *surplus = malloc(sizeof(*surplus));

	if (!surplus)
		return false;
	*surplus = (struct client_surplus){.id = id, .event = event};
	rp_list_push_back(&k->surplus, &surplus->link);
	client_consumer_has_news(k);
	return true;
}

void client_delivery_revoke(struct rp_client_consumer *k, uint64_t id, uint64_t event)
{
	client_delivery_lose(k, id);
	/* The dispatcher waits for a report even if the program has already ended the delivery. */
	k->busy_event = event;
	report_busy(k);
}

void client_deliveries_lose(struct rp_client_consumer *k, uint64_t event)
{
	rp_hmap_each(&k->deliveries, delivery_lose, k);
	k->busy_event = event;
	report_busy(k);
}

void client_delivery_end(struct rp_client_consumer *k, uint64_t id)
{
	/* The node applies a result to the delivery that the consumer holds. */
	struct client_delivery *d = client_delivery_held(k, id);

	if (!d)
		d = find(k, id, /* is_lost= */ true);
	if (d)
		delivery_free(&d->by_id, k);
}

void rp_client_release(struct rp_client_consumer *k, uint64_t id)
{
	/* A held delivery with the same id is newer, and has a handler of its own. */
	struct client_delivery *d = find(k, id, /* is_lost= */ true);

	if (!d)
		d = client_delivery_held(k, id);
	if (d)
		delivery_free(&d->by_id, k);
}

void client_deliveries_free(struct rp_client_consumer *k)
{
	rp_hmap_each(&k->deliveries, delivery_free, k);
	rp_hmap_free(&k->deliveries);
}

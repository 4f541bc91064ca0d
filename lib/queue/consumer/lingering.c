/* SPDX-License-Identifier: Apache-2.0 */

/* The charge for handlers of revoked jobs. See lingering.h. */

#include <queue/consumer/lingering.h>
#include <queue/order/share.h>
#include <queue/state.h>

/* A handler that heeds its revocation is reported within this time. */
#define PROMPT_NS (100 * RP_NS_PER_MS)
#define CHARGE_MAX_NS (60 * RP_NS_PER_S)

static size_t lingering_count(const struct consumer *c)
{
	return c->lingering.length / sizeof(struct lingering_handler);
}

void lingering_add(struct consumer *c, const struct share_account *account)
{
	struct rp_queues *qs = c->owner->qs;
	struct lingering_handler *handler;

	if (!c->settings.exact_slots || lingering_count(c) == LINGERING_MAX)
		return;
	handler = vector_append(c->owner->client_memory, &c->lingering, sizeof(*handler));
	*handler = (struct lingering_handler){account->by_list.key, qs->now_ns};
}

/* Removes and returns the handler that has most likely ended. The worker must have one. */
static struct lingering_handler take_ended(struct consumer *c)
{
	struct lingering_handler *handlers = (struct lingering_handler *)c->lingering.data;
	struct lingering_handler newest = handlers[lingering_count(c) - 1];
	struct lingering_handler oldest = handlers[0];

	c->lingering.length -= sizeof(*handlers);
	if (c->owner->qs->now_ns - newest.since_ns < PROMPT_NS)
		return newest;
	memmove(handlers, handlers + 1, c->lingering.length);
	return oldest;
}

void lingering_settle(struct consumer *c)
{
	struct state *s = c->owner;

	while (lingering_count(c) > c->kept.count) {
		struct lingering_handler ended = take_ended(c);
		uint64_t used_ns = RP_MIN(s->qs->now_ns - ended.since_ns, CHARGE_MAX_NS);

		share_charge(s, ended.account_key, used_ns);
		work_spend(s->qs, RP_COST_STEP);
	}
	if (lingering_count(c) == 0)
		vector_free(s->client_memory, &c->lingering);
}

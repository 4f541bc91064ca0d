/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of transfers and followers. A state has exactly one owner at any time. */

#include <check/queue/check_priv.h>
#include <queue/transfer/transfer_priv.h>

/*
 * Checks an outgoing transfer or merge. Until it stops, the transfer shares the served state, which
 * check_dispatch() covers. Afterwards the transfer owns the state, which is checked here.
 */
static void check_transfer(struct check *c, const struct roles *r, const struct transfer *t)
{
	CHECK(c, t->queue == r->queue, "a transfer belongs to its queue");
	CHECK(c, check_is_in_map(&c->qs->transfers, &t->by_id),
		"a transfer is in the table of ids");
	c->found.transfers++;
	check_add_block(c, t, sizeof(*t));
	check_add_vector(c, &t->merging);
	if (t->stage < TRANSFER_STOPPED) {
		CHECK(c, t->state == r->state, "a transfer copies the served state until it stops");
		return;
	}
	CHECK(c, t->state != r->state && !state_is_served(t->state),
		"a granted state is never served again: the transfer's stage is %d", t->stage);
	/* The state of a completed transfer is freed in parts, and is no longer consistent. */
	if (t->stage == TRANSFER_ENDED)
		check_dismantled_state(c, t->state);
	else
		check_state(c, t->state, UINT64_MAX);
}

static void check_follower(struct check *c, const struct follower *follower)
{
	CHECK(c, check_is_in_map(&c->qs->followers, &follower->by_id),
		"a follower is in the table of ids");
	CHECK(c, follower->state->phase == PHASE_FROZEN, "the state of a follower is frozen");
	c->found.followers++;
	check_add_block(c, follower, sizeof(*follower));
	c->memory_bytes += follower->reserved_bytes;
	check_state(c, follower->state, UINT64_MAX);
}

void check_transfers(struct check *c, const struct roles *r)
{
	foreach_checked (t, c, &r->transfers, struct transfer, link)
		check_transfer(c, r, t);
	if (r->incoming)
		check_follower(c, r->incoming);
}

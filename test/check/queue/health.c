/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of a state's teams and trials. */

#include <check/queue/check_priv.h>

/* What the pools of a team add up to. */
struct team_counts {
	uint32_t members[ROLE_COUNT];
	struct mean_sum means;
};

/* Checks that a pool counts its members by their health, and adds them to `team`. */
static void check_pool_health(struct check *c, const struct pool *p, struct team_counts *team)
{
	const char *invariant = "a pool counts its members by their health";
	struct pool_health counted = {0};

	foreach_checked (member, c, &p->members, struct consumer, in_pool) {
		const struct health *h = &member->health;

		CHECK_EQUAL(c, invariant, h->role, pool_role_of(member));
		team->members[h->role]++;
		if (h->role == ROLE_SOUND)
			counted.sound_count++;
		counted.means.sum_ns += h->times.mean_ns;
		if (h->times.count > 0)
			counted.means.count++;
	}
	CHECK_EQUAL(c, invariant, p->health.sound_count, counted.sound_count);
	CHECK_EQUAL(c, invariant, p->health.means.count, counted.means.count);
	CHECK_EQUAL(c, invariant, p->health.means.sum_ns, counted.means.sum_ns);
	team->means.count += counted.means.count;
	team->means.sum_ns += counted.means.sum_ns;
}

void check_team(struct check *c, const struct pool_set *set)
{
	const char *invariant = "a team counts its members by their health";
	const struct team *team = &set->team;
	struct team_counts counted = {0};

	foreach_checked (p, c, &set->all, struct pool, sibling)
		check_pool_health(c, p, &counted);
	for (unsigned role = 0; role < ROLE_COUNT; role++)
		CHECK_EQUAL(c, invariant, team->members[role], counted.members[role]);
	CHECK_EQUAL(c, invariant, counted.members[ROLE_EXCLUDED],
		check_list(c, &team->held, "held") + check_list(c, &team->ejected, "ejected"));
	CHECK_EQUAL(c, invariant, team->means.count, counted.means.count);
	CHECK_EQUAL(c, invariant, team->means.sum_ns, counted.means.sum_ns);
}

void check_trials(struct check *c, const struct state *s, uint64_t count)
{
	const char *invariant = "a consumer is on the list for its role in the trials";
	uint64_t emptying = check_list(c, &s->trials.consumers[TRIAL_EMPTYING], "emptying");
	uint64_t listed = 0;

	for (unsigned role = 0; role < TRIAL_ROLE_COUNT; role++) {
		foreach_checked (
			member, c, &s->trials.consumers[role], struct consumer, in_trials) {
			CHECK_EQUAL(c, invariant, member->trial_role, role);
			if (role == TRIAL_RUNNING)
				CHECK(c, member->unacked > 0, "a trial ends with its suspect");
			listed++;
		}
	}
	CHECK_EQUAL(c, invariant, count, listed);
	CHECK(c, emptying <= 1, "at most one consumer is emptied for a trial");
	CHECK(c, emptying == 0 || s->trials.patience_ns > 0, "an emptying is reviewed");
}

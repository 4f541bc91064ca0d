/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The kinds of findings, and the limit on each kind. A reply has only a few findings of one kind,
 * and counts the rest, so that a common problem hides no rare one. All functions run on the control
 * thread.
 */

#include <ringpost/v1/admin.pb-c.h>

#include <dataplane/shard/ranking.h>

/**
 * A message that shows no progress for this long is a problem, unless the caller chooses a time.
 */
#define ADMIN_STUCK_DEFAULT_NS (30 * RP_NS_PER_S)
/** Stands for all kinds of findings about consumers. */
#define ADMIN_CHECK_CONSUMERS "consumer_problems"
#define ADMIN_KINDS_MAX 128

/** The numbers of the findings of each kind. Zero the struct, and set `shown_max`. */
struct admin_kinds {
	uint32_t shown_max; /**< the most findings of one kind in the reply */
	uint32_t count;
	struct admin_kind {
		uint32_t shown;
		Ringpost__V1__Tally omitted; /**< has the name of the kind */
	} at[ADMIN_KINDS_MAX];
	Ringpost__V1__Tally *list[ADMIN_KINDS_MAX];
};

/** Returns the kind of the findings about a problem of queues, as a static string. */
const char *admin_check_of_problem(enum rp_queue_problem problem);

/** Returns the mask for rp_ranking_query.problems that selects a kind, or 0 for an unknown kind. */
uint32_t admin_problems_of_check(const char *check);

/** Counts a finding as shown or as omitted. Returns true if shown. `check` is borrowed. */
bool admin_kinds_admit(struct admin_kinds *kinds, const char *check);

/** Counts findings that the reply omits. `check` is borrowed. */
void admin_kinds_omit(struct admin_kinds *kinds, const char *check, uint32_t count);

/** Adds the omitted findings to a reply, which then points into `kinds`. */
void admin_kinds_fill(struct admin_kinds *kinds, Ringpost__V1__DiagnoseReply *reply);

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Decides whether this member is behind its leader, and must therefore leave its clients to the
 * other members.
 *
 * The rules never apply to all members at once. A disk counts only while a majority has sound
 * disks, a leader never lags behind itself, and aside.c chooses at most one member that stutters.
 */

#include "raft_priv.h"

/* A member steps aside when a cause has lasted this long, and returns this long after its end. */
#define PATIENCE_NS (3 * RP_NS_PER_S)
/* A busy member lags as soon as its disk stalls, but gets as much time as an idle member. */
#define LAG_PATIENCE_NS (5 * RP_NS_PER_S)
/* A pause between two reviews counts for at most this long, or for one heartbeat interval. */
#define PAUSE_MAX_NS (500 * RP_NS_PER_MS)

/* Advances the clock of this file, which leaves out the stalls of the process. */
static void advance_clock(struct rp_raft *r)
{
	uint64_t pause_ns = r->now_ns - r->behind.reviewed_ns;

	r->behind.clock_ns += RP_MIN(pause_ns, RP_MAX(PAUSE_MAX_NS, r->heartbeat_ns));
	r->behind.reviewed_ns = r->now_ns;
}

/* Returns the cause if the disk has long been full or hung in a cluster that can commit. */
static enum rp_raft_behind review_disk(struct rp_raft *r)
{
	uint8_t flags = raft_disk_flags(r);

	if (flags == 0 || !raft_cluster_can_commit(r))
		r->behind.sound_disk_ns = r->behind.clock_ns;
	if (r->behind.clock_ns - r->behind.sound_disk_ns < PATIENCE_NS)
		return RP_RAFT_BEHIND_NONE;
	return flags & WIRE_FLAG_DISK_FULL ? RP_RAFT_BEHIND_DISK_FULL : RP_RAFT_BEHIND_DISK_HUNG;
}

/*
 * Returns the cause if the member has long known of a committed entry without applying the entry.
 * A member that always trails the leader by a moment reaches each awaited index in time.
 */
static enum rp_raft_behind review_lag(struct rp_raft *r)
{
	bool is_following = !raft_leads(r) && raft_known_leader(r) != 0;

	if (!is_following || r->applied >= r->behind.awaited) {
		r->behind.awaited = is_following ? r->behind.leader_commit : 0;
		r->behind.awaited_ns = r->behind.clock_ns;
	}
	if (r->behind.clock_ns - r->behind.awaited_ns < LAG_PATIENCE_NS)
		return RP_RAFT_BEHIND_NONE;
	return RP_RAFT_BEHIND_LAG;
}

/* Returns the cause if the leader has chosen this member. The choice has its own patience. */
static enum rp_raft_behind review_stutter(const struct rp_raft *r)
{
	if (r->aside.member != r->id || r->aside.level == RP_STUTTER_NONE)
		return RP_RAFT_BEHIND_NONE;
	return RP_RAFT_BEHIND_STUTTER;
}

/* Returns true if a member that has stepped aside has not recovered, although no cause is due. */
static bool is_still_sick(const struct rp_raft *r)
{
	if (raft_leads(r))
		return false;
	/* The loss of the leader ends the causes, but the member still lacks committed entries. */
	return raft_disk_flags(r) != 0 && r->applied < r->behind.leader_commit;
}

void raft_behind_review(struct rp_raft *r)
{
	enum rp_raft_behind disk, lag, stutter, cause;

	advance_clock(r);
	disk = review_disk(r);
	lag = review_lag(r);
	stutter = review_stutter(r);
	cause = disk != RP_RAFT_BEHIND_NONE ? disk : lag;
	/* A member that is starting serves nobody yet. */
	if (!r->status.ready && !r->status.restored)
		return;
	if (cause != RP_RAFT_BEHIND_NONE)
		r->status.behind = cause;
	if (cause != RP_RAFT_BEHIND_NONE || is_still_sick(r))
		r->behind.cause_ns = r->behind.clock_ns;
	if (r->behind.clock_ns - r->behind.cause_ns >= PATIENCE_NS)
		r->status.behind = stutter;
}

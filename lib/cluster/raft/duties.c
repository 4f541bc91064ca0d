/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The work that a member starts by itself. Every member publishes its name, its client URLs and
 * its newest version. The leader also expires leases, compacts the history and raises the version
 * of old data. Each duty has at most one open proposal.
 */

#include <kv/mvcc/lease.h>

#include "raft_priv.h"

#define EXPIRE_BATCH 512
/* A member that starts looks for a leader during this many election timeouts. */
#define SEARCH_ELECTIONS 3

static bool duty_begin(struct rp_raft *r, struct raft_duty *d)
{
	if (d->open || r->now_ns < d->retry_ns)
		return false;
	d->open = true;
	return true;
}

static void duty_end(struct rp_raft *r, struct raft_duty *d, const struct rp_raft_result *result)
{
	d->open = false;
	if (result->error != RP_RAFT_OK || result->kv.error == RP_KV_CORRUPT)
		d->retry_ns = r->now_ns + r->election_ns;
}

static void on_published(void *ctx, const struct rp_raft_result *result)
{
	struct rp_raft *r = ctx;

	duty_end(r, &r->publish, result);
}

static void on_raised(void *ctx, const struct rp_raft_result *result)
{
	struct rp_raft *r = ctx;

	duty_end(r, &r->raise, result);
}

static void on_expired(void *ctx, const struct rp_raft_result *result)
{
	struct rp_raft *r = ctx;

	duty_end(r, &r->expire, result);
}

static void on_compacted(void *ctx, const struct rp_raft_result *result)
{
	struct rp_raft *r = ctx;

	duty_end(r, &r->compact, result);
}

static void on_checked(void *ctx, const struct rp_raft_result *result)
{
	struct rp_raft *r = ctx;

	r->checking = false;
	r->current = result->error == RP_RAFT_OK;
}

/* Makes the member ready once its store is current and the cluster knows its data directory. */
static void publish(struct rp_raft *r)
{
	static const uint8_t newest_version = RP_CLUSTER_VERSION_MAX;
	const struct rp_raft_member *self = rp_raft_member_find(&r->machine, r->id);

	if (!r->current && !r->checking) {
		r->current = rp_raft_barrier(r, on_checked, r);
		r->checking = !r->current;
	}
	if (self && self->disk != 0 && self->disk != r->disk)
		rp_raft_end(r, RP_RAFT_END_DISK_LOST);
	if (!r->current || !self)
		return;
	r->status.ready |= self->disk != 0;
	if (self->disk != 0 && strcmp(self->name, r->settings.name) == 0 &&
		strcmp(self->client_urls, r->client_urls) == 0 &&
		self->newest_version == newest_version)
		return;
	if (duty_begin(r, &r->publish))
		rp_raft_propose(r,
			&(struct rp_raft_command){.type = RP_RAFT_MEMBER_PUBLISH,
				.member = r->id,
				.number = r->disk,
				.name = r->settings.name,
				.urls = r->client_urls,
				.bytes = {&newest_version, sizeof(newest_version)}},
			on_published, r);
}

/* The members of a cluster with old data already act at this version, and later ones learn it. */
static void raise_old_version(struct rp_raft *r)
{
	const struct rp_raft_machine *m = &r->machine;

	if (m->version >= RP_CLUSTER_VERSION_MIN || !raft_leads_fully(r))
		return;
	for (uint32_t i = 0; i < m->member_count; i++)
		if (rp_raft_member_blocks(&m->members[i], RP_CLUSTER_VERSION_MIN))
			return;
	if (duty_begin(r, &r->raise))
		rp_raft_propose(r,
			&(struct rp_raft_command){
				RP_RAFT_VERSION_RAISE, .number = RP_CLUSTER_VERSION_MIN},
			on_raised, r);
}

/* Returns true if a member that has found no leader can rely on the state from its disk. */
static bool is_restored(const struct rp_raft *r)
{
	const struct rp_raft_member *self = rp_raft_member_find(&r->machine, r->id);

	return r->now_ns - RP_MAX(r->started_ns, r->followed_ns) >=
		       SEARCH_ELECTIONS * r->election_ns &&
	       self && self->disk == r->disk && !raft_is_installing(r) && !raft_auth_is_changing(r);
}

/* Contacts the other members while there is no leader, so that a removed member is refused. */
static void greet(struct rp_raft *r)
{
	if (raft_known_leader(r) != 0 || r->now_ns < r->hello_ns)
		return;
	r->hello_ns = r->now_ns + r->election_ns / 2;
	if (!r->status.ready && !r->status.restored)
		r->status.restored = is_restored(r);
	for (unsigned i = 0; i < r->lib.configuration.n; i++) {
		uint64_t node = r->lib.configuration.servers[i].id;

		if (node == r->id)
			continue;
		raft_send_greeting(r, node);
		raft_force_announce(r, node);
	}
}

void raft_duties_follow_leader(struct rp_raft *r)
{
	/* A new leader counts only after it has applied the expiries of its predecessors. */
	uint64_t owner = raft_leads(r) && !raft_leads_fully(r) ? 0 : raft_known_leader(r);

	if (owner == r->lease_owner && r->lease_term == r->lib.current_term)
		return;
	r->lease_owner = owner;
	r->lease_term = r->lib.current_term;
	rp_kv_lease_set_owner(r->machine.kv, owner, r->now_ns);
}

static uint64_t expire(struct rp_raft *r)
{
	uint64_t next_ns = rp_kv_lease_next_ns(r->machine.kv);
	int64_t ids[EXPIRE_BATCH];
	uint32_t count;

	if (next_ns > r->now_ns)
		return next_ns;
	if (!duty_begin(r, &r->expire))
		return RP_NEVER;
	count = rp_kv_lease_expired_list(r->machine.kv, r->now_ns, ids, EXPIRE_BATCH);
	r->status.leases_expired += count;
	raft_propose_as_leader(r,
		&(struct rp_raft_command){.type = RP_RAFT_EXPIRE,
			.bytes = {(const uint8_t *)ids, count * sizeof(ids[0])}},
		on_expired);
	return RP_NEVER;
}

/* A compaction can end the idle watches of a member that crashes, so it needs a reason. */
static bool compaction_is_needed(const struct rp_raft *r, struct rp_kv_mark mark)
{
	const struct rp_kv *kv = r->machine.kv;
	uint64_t quota_bytes = rp_kv_quota_bytes(kv);
	struct rp_kv_stats stats;

	if (rp_kv_mark_freeable_bytes(kv, mark) >= r->settings.compaction_min_bytes)
		return true;
	rp_kv_stats_get(kv, &stats);
	if (quota_bytes != 0 && stats.bytes >= quota_bytes / 2)
		return true;
	return r->ops->is_share_half_used && r->ops->is_share_half_used(r->ctx);
}

/* Every member samples the revision, so that a new leader can continue the compactions. */
static void history_sample(struct rp_raft *r)
{
	if (r->settings.history_ns == 0 || !r->status.ready || r->now_ns < r->sample_ns)
		return;
	r->sample_ns = r->now_ns + r->settings.history_ns / RAFT_HISTORY_SAMPLES;
	memmove(r->samples + 1, r->samples, sizeof(r->samples) - sizeof(r->samples[0]));
	r->samples[0] = rp_kv_mark_take(r->machine.kv);
	r->compaction_review_ns = r->now_ns;
}

/*
 * Takes the revision at which to compact now, or returns 0. A postponed compaction is reviewed
 * between the samples too, because a burst of writes can need the space within seconds.
 */
static int64_t compaction_take(struct rp_raft *r)
{
	struct rp_kv_mark oldest = r->samples[RAFT_HISTORY_SAMPLES];

	if (r->now_ns < r->compaction_review_ns || !rp_kv_compact_done(r->machine.kv))
		return 0;
	r->compaction_review_ns = r->now_ns + r->election_ns;
	if (oldest.revision <= RP_MAX(rp_kv_compacted_revision(r->machine.kv), 1))
		return 0;
	if (!compaction_is_needed(r, oldest))
		return 0;
	r->samples[RAFT_HISTORY_SAMPLES] = (struct rp_kv_mark){0};
	return oldest.revision;
}

static void compact(struct rp_raft *r)
{
	struct rp_kv *kv = r->machine.kv;
	struct rp_raft_command command = {.type = RP_RAFT_COMPACT_STEP};
	int64_t old = compaction_take(r);

	if (old != 0)
		command =
			(struct rp_raft_command){.type = RP_RAFT_COMPACT, .number = (uint64_t)old};
	else if (rp_kv_compact_done(kv))
		return;
	if (raft_leads_fully(r) && duty_begin(r, &r->compact))
		rp_raft_propose(r, &command, on_compacted, r);
}

uint64_t raft_duties_run(struct rp_raft *r)
{
	publish(r);
	raise_old_version(r);
	greet(r);
	history_sample(r);
	compact(r);
	return r->lease_owner == r->id ? expire(r) : RP_NEVER;
}

/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the Lock and Election services. */
#include "rig.h"

#include <etcdserverpb/lease.pb-c.h>
#include <v3electionpb/v3election.pb-c.h>
#include <v3lockpb/v3lock.pb-c.h>

#define ELECTION(name) "/v3electionpb.Election/" name

static void grant(struct rig *r, int64_t id, int64_t ttl)
{
	Etcdserverpb__LeaseGrantRequest m = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;

	m.id = id;
	m.ttl = ttl;
	rig_call_on(r, NULL, "/etcdserverpb.Lease/LeaseGrant", &m,
		&etcdserverpb__lease_grant_response__descriptor);
	assert_int_equal(r->code, 0);
}

static void lease_revoke(struct rig *r, int64_t id)
{
	Etcdserverpb__LeaseRevokeRequest m = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;

	m.id = id;
	rig_call_on(r, NULL, "/etcdserverpb.Lease/LeaseRevoke", &m,
		&etcdserverpb__lease_revoke_response__descriptor);
	assert_int_equal(r->code, 0);
	rig_run(r);
}

static struct rp_grpc_call *lock_begin(struct rig *r, const char *name, int64_t lease)
{
	struct rp_grpc_call *c = fake_call_new(r->server, "/v3lockpb.Lock/Lock", NULL);
	V3lockpb__LockRequest m = V3LOCKPB__LOCK_REQUEST__INIT;

	m.name = B(name);
	m.lease = lease;
	rig_send(c, &m);
	return c;
}

static V3lockpb__LockResponse *lock_end(struct rig *r, struct rp_grpc_call *c)
{
	return rig_take(r, c, &v3lockpb__lock_response__descriptor);
}

static V3lockpb__UnlockResponse *unlock(struct rig *r, const char *key)
{
	V3lockpb__UnlockRequest m = V3LOCKPB__UNLOCK_REQUEST__INIT;

	m.key = B(key);
	return rig_call_on(
		r, NULL, "/v3lockpb.Lock/Unlock", &m, &v3lockpb__unlock_response__descriptor);
}

static uint64_t count_under(struct rig *r, const char *prefix, const char *end)
{
	return (uint64_t)rig_get(r, prefix, end)->count;
}

static void test_lock(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *first, *second, *third, *again;
	V3lockpb__LockResponse *m;

	grant(r, 0x1a, 60);
	grant(r, 0x2b, 60);
	grant(r, -0x3c, 60);
	first = lock_begin(r, "m", 0x1a);
	m = lock_end(r, first);
	assert_true(b_is(m->key, "m/1a"));
	assert_int_equal(m->header->revision, 2);
	assert_int_equal(m->header->member_id, RIG_MEMBER);
	/* Locking again with the same lease returns the same key without a write. */
	again = lock_begin(r, "m", 0x1a);
	assert_true(b_is(lock_end(r, again)->key, "m/1a"));
	assert_int_equal(rp_kv_revision(r->kv), 2);
	second = lock_begin(r, "m", 0x2b);
	third = lock_begin(r, "m", -0x3c);
	rig_run(r);
	assert_false(second->over);
	assert_false(third->over);
	assert_int_equal(count_under(r, "m/-3c", ""), 1);
	/* A put on the owner's key does not release the lock. */
	rig_put(r, "m/1a", "x");
	rig_run(r);
	assert_false(second->over);
	unlock(r, "m/1a");
	assert_int_equal(r->code, 0);
	rig_run(r);
	assert_true(second->over);
	assert_false(third->over);
	assert_true(b_is(lock_end(r, second)->key, "m/2b"));
	/* Revoking the owner's lease releases the lock. */
	lease_revoke(r, 0x2b);
	assert_true(b_is(lock_end(r, third)->key, "m/-3c"));
}

/*
 * When a waiter in the middle cancels, its key is deleted and the next waiter waits for the owner.
 */
static void test_lock_cancelled(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *second, *third;
	struct rp_api_stats s;

	for (int64_t id = 1; id <= 3; id++)
		grant(r, id, 60);
	lock_end(r, lock_begin(r, "m", 1));
	second = lock_begin(r, "m", 2);
	third = lock_begin(r, "m", 3);
	assert_int_equal(count_under(r, "m/", "m0"), 3);
	fake_call_cancel(second, RP_GRPC_CANCEL_DEADLINE);
	fake_call_free(second);
	rig_run(r);
	assert_int_equal(count_under(r, "m/", "m0"), 2);
	assert_false(third->over);
	unlock(r, "m/1");
	rig_run(r);
	assert_true(b_is(lock_end(r, third)->key, "m/3"));
	rp_api_stats_get(r->e, &s);
	assert_int_equal(s.mutexes, 0);
}

/* The client cancels while its key is being written. */
static void test_lock_cancelled_early(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c;
	struct rp_api_stats s;

	grant(r, 1, 60);
	r->node.hold_writes = true;
	c = lock_begin(r, "m", 1);
	fake_call_free(c);
	fake_node_write_held(&r->node);
	assert_int_equal(count_under(r, "m/", "m0"), 0);
	rp_api_stats_get(r->e, &s);
	assert_int_equal(s.mutexes, 0);
}

static void test_lock_errors(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c;
	V3lockpb__LockResponse *m;

	lock_end(r, lock_begin(r, "m", 99));
	assert_refused(r, RP_GRPC_UNKNOWN, "etcdserver: requested lease not found");
	unlock(r, "");
	assert_refused(r, RP_GRPC_UNKNOWN, "etcdserver: key is not provided");
	unlock(r, "absent");
	assert_int_equal(r->code, 0);
	/* If the client supplies no lease, the server grants a lease of 60 s. */
	m = lock_end(r, lock_begin(r, "m", 0));
	assert_int_equal(m->key.len > 2, 1);
	r->now_ns += 61 * RP_NS_PER_S;
	rig_run(r);
	assert_int_equal(count_under(r, "m/", "m0"), 0);
	/* The waiter's own lease is revoked during the wait. */
	grant(r, 1, 60);
	grant(r, 2, 60);
	lock_end(r, lock_begin(r, "m", 1));
	c = lock_begin(r, "m", 2);
	lease_revoke(r, 2);
	assert_false(c->over);
	unlock(r, "m/1");
	rig_run(r);
	lock_end(r, c);
	assert_refused(r, RP_GRPC_UNKNOWN, "mutex: session is expired");
	lock_end(r, lock_begin(r, "/q/jobs/p", 1));
	assert_int_equal(r->code, RP_GRPC_UNKNOWN);
}

static void test_stop(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c;

	grant(r, 1, 60);
	grant(r, 2, 60);
	lock_end(r, lock_begin(r, "m", 1));
	c = lock_begin(r, "m", 2);
	rp_api_stop(r->e);
	lock_end(r, c);
	assert_refused(r, RP_GRPC_UNAVAILABLE, "etcdserver: server stopped");
	lock_end(r, lock_begin(r, "m", 2));
	assert_refused(r, RP_GRPC_UNAVAILABLE, "etcdserver: server stopped");
}

/* ---- elections ---- */

static struct rp_grpc_call *campaign_begin(
	struct rig *r, const char *name, int64_t lease, const char *value)
{
	struct rp_grpc_call *c = fake_call_new(r->server, ELECTION("Campaign"), NULL);
	V3electionpb__CampaignRequest m = V3ELECTIONPB__CAMPAIGN_REQUEST__INIT;

	m.name = B(name);
	m.lease = lease;
	m.value = B(value);
	rig_send(c, &m);
	return c;
}

static V3electionpb__CampaignResponse *campaign_end(struct rig *r, struct rp_grpc_call *c)
{
	return rig_take(r, c, &v3electionpb__campaign_response__descriptor);
}

static V3electionpb__LeaderResponse *leader(struct rig *r, const char *name)
{
	V3electionpb__LeaderRequest m = V3ELECTIONPB__LEADER_REQUEST__INIT;

	m.name = B(name);
	return rig_call_on(
		r, NULL, ELECTION("Leader"), &m, &v3electionpb__leader_response__descriptor);
}

static V3electionpb__LeaderKey leader_key(
	const char *name, const char *key, int64_t rev, int64_t id)
{
	V3electionpb__LeaderKey k = V3ELECTIONPB__LEADER_KEY__INIT;

	k.name = B(name);
	k.key = B(key);
	k.rev = rev;
	k.lease = id;
	return k;
}

static void proclaim(struct rig *r, V3electionpb__LeaderKey *k, const char *value)
{
	V3electionpb__ProclaimRequest m = V3ELECTIONPB__PROCLAIM_REQUEST__INIT;

	m.leader = k;
	m.value = B(value);
	rig_call_on(
		r, NULL, ELECTION("Proclaim"), &m, &v3electionpb__proclaim_response__descriptor);
}

static void resign(struct rig *r, V3electionpb__LeaderKey *k)
{
	V3electionpb__ResignRequest m = V3ELECTIONPB__RESIGN_REQUEST__INIT;

	m.leader = k;
	rig_call_on(r, NULL, ELECTION("Resign"), &m, &v3electionpb__resign_response__descriptor);
	rig_run(r);
}

static void test_election(void **state)
{
	struct rig *r = *state;
	V3electionpb__CampaignResponse *m;
	V3electionpb__LeaderKey k, wrong;
	struct rp_grpc_call *second;

	leader(r, "e");
	assert_refused(r, RP_GRPC_UNKNOWN, "election: no leader");
	grant(r, 1, 60);
	grant(r, 2, 60);
	m = campaign_end(r, campaign_begin(r, "e", 1, "one"));
	assert_true(b_is(m->leader->name, "e"));
	assert_true(b_is(m->leader->key, "e/1"));
	assert_int_equal(m->leader->rev, 2);
	assert_int_equal(m->leader->lease, 1);
	assert_int_equal(m->header->revision, 2);
	assert_true(b_is(leader(r, "e")->kv->value, "one"));
	second = campaign_begin(r, "e", 2, "two");
	assert_false(second->over);
	/* A second campaign by the leader changes the value and keeps the leadership. */
	m = campaign_end(r, campaign_begin(r, "e", 1, "uno"));
	assert_int_equal(m->leader->rev, 2);
	assert_true(b_is(leader(r, "e")->kv->value, "uno"));
	k = leader_key("e", "e/1", 2, 1);
	wrong = leader_key("e", "e/1", 3, 1);
	proclaim(r, &k, "eins");
	assert_int_equal(r->code, 0);
	assert_true(b_is(leader(r, "e")->kv->value, "eins"));
	assert_int_equal(leader(r, "e")->kv->lease, 1);
	proclaim(r, &wrong, "no");
	assert_refused(r, RP_GRPC_UNKNOWN, "election: not leader");
	proclaim(r, NULL, "no");
	assert_refused(r, RP_GRPC_UNKNOWN, "\"leader\" field must be provided");
	resign(r, NULL);
	assert_refused(r, RP_GRPC_UNKNOWN, "\"leader\" field must be provided");
	resign(r, &wrong);
	assert_int_equal(r->code, 0);
	assert_false(second->over);
	resign(r, &k);
	assert_int_equal(r->code, 0);
	m = campaign_end(r, second);
	assert_true(b_is(m->leader->key, "e/2"));
	assert_int_equal(m->leader->rev, 3);
}

/* Returns the next Observe response as "KEY VALUE", or "" if no response has been sent. */
static const char *observed(struct rp_grpc_call *c)
{
	static char text[128];
	const struct fake_answer *a = fake_call_next(c);
	V3electionpb__LeaderResponse *m;

	if (!a)
		return "";
	m = v3electionpb__leader_response__unpack(NULL, a->length, a->data);
	assert_non_null(m);
	assert_int_equal(m->header->cluster_id, RIG_CLUSTER);
	snprintf(text, sizeof(text), "%.*s %.*s", (int)m->kv->key.len, (char *)m->kv->key.data,
		(int)m->kv->value.len, (char *)m->kv->value.data);
	v3electionpb__leader_response__free_unpacked(m, NULL);
	return text;
}

static struct rp_grpc_call *observe(struct rig *r, const char *name)
{
	struct rp_grpc_call *c = fake_call_new(r->server, ELECTION("Observe"), NULL);
	V3electionpb__LeaderRequest m = V3ELECTIONPB__LEADER_REQUEST__INIT;

	m.name = B(name);
	rig_send(c, &m);
	return c;
}

static void test_observe(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = observe(r, "e"), *second;
	V3electionpb__LeaderKey k;

	assert_string_equal(observed(c), "");
	grant(r, 1, 60);
	grant(r, 2, 60);
	campaign_end(r, campaign_begin(r, "e", 1, "one"));
	assert_string_equal(observed(c), "e/1 one");
	second = campaign_begin(r, "e", 2, "two");
	assert_string_equal(observed(c), "");
	k = leader_key("e", "e/1", 2, 1);
	proclaim(r, &k, "uno");
	assert_string_equal(observed(c), "e/1 uno");
	resign(r, &k);
	assert_string_equal(observed(c), "e/2 two");
	assert_string_equal(observed(c), "");
	campaign_end(r, second);
	lease_revoke(r, 2);
	assert_string_equal(observed(c), "");
	rig_put(r, "e/other", "x");
	assert_string_equal(observed(c), "e/other x");
	fake_call_free(c);
	/* A new observer receives the current leader at once. */
	c = observe(r, "e");
	assert_string_equal(observed(c), "e/other x");
	rp_api_stop(r->e);
	assert_int_equal(c->code, RP_GRPC_UNAVAILABLE);
	fake_call_free(c);
}

/* A slow observer catches up to the current leader when the observer reads again. */
static void test_observe_slow(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c;

	rig_put(r, "e/1", "one");
	c = observe(r, "e");
	assert_string_equal(observed(c), "e/1 one");
	fake_call_window(c, 0);
	rig_put(r, "e/1", "two");
	rig_put(r, "e/2", "next");
	rig_delete(r, "e/1", "");
	rig_put(r, "e/2", "newer");
	rig_run(r);
	assert_string_equal(observed(c), "");
	fake_call_window(c, SIZE_MAX);
	rig_run(r);
	assert_string_equal(observed(c), "e/1 two");
	assert_string_equal(observed(c), "e/2 newer");
	assert_string_equal(observed(c), "");
	fake_call_free(c);
}

static uint64_t scans(struct rig *r)
{
	struct rp_kv_stats s;

	rp_kv_stats_get(r->kv, &s);
	return s.ranges;
}

/*
 * Puts 4,000 keys below `prefix`. The budget of a loop iteration covers five scans of these keys.
 */
static void crowd(struct rig *r, const char *prefix)
{
	for (int i = 0; i < 4000; i++) {
		char key[128];

		snprintf(key, sizeof(key), "%sk%04d", prefix, i);
		rig_put(r, key, "v");
	}
}

/* All observers of an election share one scan for the next leader. */
static void test_observers_share_a_scan(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c[50];
	uint64_t before;

	rig_put(r, "e/2", "first");
	rig_put(r, "e/1", "second");
	for (int i = 0; i < 50; i++) {
		c[i] = observe(r, "e");
		assert_string_equal(observed(c[i]), "e/2 first");
	}
	before = scans(r);
	rig_delete(r, "e/2", "");
	rig_run(r);
	assert_int_equal(scans(r) - before, 1);
	for (int i = 0; i < 50; i++) {
		assert_string_equal(observed(c[i]), "e/1 second");
		fake_call_free(c[i]);
	}
}

/* Nested elections cannot share a scan, so their scans are spread over loop iterations. */
static void test_observer_scans_are_bounded(void **state)
{
	static const char prefix[] = "e/e/e/e/e/e/e/e/e/e/e/e/e/e/e/e/e/e/e/e/";
	struct rig *r = *state;
	struct rp_grpc_call *c[20];
	char text[64];
	uint64_t before;

	crowd(r, prefix);
	for (int i = 0; i < 20; i++) {
		snprintf(text, sizeof(text), "%.*s", 2 * i + 1, prefix);
		c[i] = observe(r, text);
		assert_string_not_equal(observed(c[i]), "");
	}
	rig_run(r);
	before = scans(r);
	snprintf(text, sizeof(text), "%sk0000", prefix);
	rig_delete(r, text, "");
	assert_in_range(scans(r) - before, 1, 10);
	/* An observer may leave while its lookup is postponed. */
	fake_call_free(c[19]);
	for (int i = 0; i < 4; i++) {
		before = scans(r);
		rig_run(r);
		assert_in_range(scans(r) - before, 0, 5);
	}
	snprintf(text, sizeof(text), "%sk0001 v", prefix);
	for (int i = 0; i < 19; i++) {
		assert_string_equal(observed(c[i]), text);
		fake_call_free(c[i]);
	}
}

/* Waiters that wake together are spread over loop iterations. */
static void test_waiter_scans_are_bounded(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c[16];
	uint64_t before;

	crowd(r, "m/");
	grant(r, 1, 60);
	for (int i = 0; i < 16; i++)
		c[i] = lock_begin(r, "m", 1);
	before = scans(r);
	rig_delete(r, "m/k3999", "");
	rig_run(r);
	assert_in_range(scans(r) - before, 1, 10);
	rig_delete(r, "m/k", "m/l");
	rig_run(r);
	for (int i = 0; i < 16; i++)
		assert_true(b_is(lock_end(r, c[i])->key, "m/1"));
}

#define T(f) cmocka_unit_test_setup_teardown(f, rig_setup, rig_teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(test_lock),
		T(test_lock_cancelled),
		T(test_lock_cancelled_early),
		T(test_lock_errors),
		T(test_stop),
		T(test_election),
		T(test_observe),
		T(test_observe_slow),
		T(test_observers_share_a_scan),
		T(test_observer_scans_are_bounded),
		T(test_waiter_scans_are_bounded),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

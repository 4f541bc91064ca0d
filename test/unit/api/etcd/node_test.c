/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Tests the calls that report on a node: the member list, status, alarms, HashKV and the HTTP
 * health endpoints.
 */

#include "rig.h"

static void test_members(void **state)
{
	struct rig *r = *state;
	Etcdserverpb__MemberListRequest list = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
	Etcdserverpb__MemberAddRequest add = ETCDSERVERPB__MEMBER_ADD_REQUEST__INIT;
	Etcdserverpb__MemberListResponse *members;
	Etcdserverpb__MemberAddResponse *added;
	char *url[] = {(char *)"http://10.0.0.1:2380"};

	members = rig_call_on(r, NULL, "/etcdserverpb.Cluster/MemberList", &list,
		&etcdserverpb__member_list_response__descriptor);
	assert_int_equal(members->header->revision, 0);
	assert_int_equal(members->header->member_id, RIG_MEMBER);
	assert_int_equal(members->n_members, 1);
	assert_string_equal(members->members[0]->clienturls[0], "http://127.0.0.1:2379");
	add.peerurls = url;
	add.n_peerurls = 1;
	added = rig_call_on(r, NULL, "/etcdserverpb.Cluster/MemberAdd", &add,
		&etcdserverpb__member_add_response__descriptor);
	assert_int_equal(added->member->id, 99);
	assert_int_equal(added->n_members, 2);
	assert_int_equal(added->members[0]->id, 99); /* The list is sorted by id. */
	assert_int_equal(added->members[1]->id, 200);
	rig_call_on(r, NULL, "/etcdserverpb.Cluster/MemberAdd", &add,
		&etcdserverpb__member_add_response__descriptor);
	assert_refused(r, RP_GRPC_FAILED_PRECONDITION, "etcdserver: Peer URLs already exists");
}

static void test_member_urls(void **state)
{
	static const char *const bad[] = {"", "10.0.0.1:2380", "http://", "http://h", "http://:1",
		"http://h:", "http://h:99999", "http://h:1/path", "ftp://h:1", "http://a:b:1"};
	static const char *const good[] = {"http://h:1", "https://[::1]:2380"};
	struct rig *r = *state;
	Etcdserverpb__MemberAddRequest add = ETCDSERVERPB__MEMBER_ADD_REQUEST__INIT;
	char *url[1];

	rig_call_on(r, NULL, "/etcdserverpb.Cluster/MemberAdd", &add,
		&etcdserverpb__member_add_response__descriptor);
	assert_refused(r, RP_GRPC_INVALID_ARGUMENT, "etcdserver: given member URLs are invalid");
	add.peerurls = url;
	add.n_peerurls = 1;
	for (size_t i = 0; i < RP_ARRAY_SIZE(bad); i++) {
		url[0] = (char *)bad[i];
		rig_call_on(r, NULL, "/etcdserverpb.Cluster/MemberAdd", &add,
			&etcdserverpb__member_add_response__descriptor);
		assert_refused(
			r, RP_GRPC_INVALID_ARGUMENT, "etcdserver: given member URLs are invalid");
	}
	for (size_t i = 0; i < RP_ARRAY_SIZE(good); i++) {
		url[0] = (char *)good[i];
		rig_call_on(r, NULL, "/etcdserverpb.Cluster/MemberAdd", &add,
			&etcdserverpb__member_add_response__descriptor);
		assert_int_equal(r->code, RP_GRPC_OK);
	}
}

static void test_status(void **state)
{
	struct rig *r = *state;
	Etcdserverpb__StatusRequest m = ETCDSERVERPB__STATUS_REQUEST__INIT;
	Etcdserverpb__StatusResponse *s;
	uint64_t index;

	s = rig_call_on(r, NULL, "/etcdserverpb.Maintenance/Status", &m,
		&etcdserverpb__status_response__descriptor);
	assert_true(s->dbsize > 0);
	assert_int_equal(s->leader, 200);
	assert_true(s->raftindex >= s->raftappliedindex);
	index = s->raftindex;
	assert_int_equal(s->raftterm, 2);
	assert_int_equal(s->n_errors, 0);
	assert_true(strlen(s->version) > 0);
	rig_put(r, "k", "v");
	rp_kv_alarm_set(r->kv, RP_KV_ALARM_NOSPACE, true);
	r->node.leader = 0;
	s = rig_call_on(r, NULL, "/etcdserverpb.Maintenance/Status", &m,
		&etcdserverpb__status_response__descriptor);
	assert_true(s->raftindex > index);
	assert_int_equal(s->n_errors, 2);
	assert_string_equal(s->errors[0], "etcdserver: no leader");
	assert_string_equal(s->errors[1], "memberID:200 alarm:NOSPACE ");
}

/*
 * Calls Alarm. `action` is 0 (get), 1 (activate) or 2 (deactivate). `type` is 0 (none), 1 (NOSPACE)
 * or 2 (CORRUPT).
 */
static Etcdserverpb__AlarmResponse *alarm_of(struct rig *r, int action, int type, uint64_t member)
{
	Etcdserverpb__AlarmRequest m = ETCDSERVERPB__ALARM_REQUEST__INIT;

	m.memberid = member;
	m.action = (Etcdserverpb__AlarmRequest__AlarmAction)action;
	m.alarm = (Etcdserverpb__AlarmType)type;
	return rig_call_on(r, NULL, "/etcdserverpb.Maintenance/Alarm", &m,
		&etcdserverpb__alarm_response__descriptor);
}

static Etcdserverpb__AlarmResponse *alarm_call(struct rig *r, int action, int type)
{
	return alarm_of(r, action, type, RIG_MEMBER);
}

static void test_alarm(void **state)
{
	struct rig *r = *state;

	assert_int_equal(alarm_call(r, 0, 0)->n_alarms, 0);
	assert_int_equal(alarm_call(r, 1, 0)->n_alarms, 0);
	assert_int_equal(alarm_call(r, 1, 1)->n_alarms, 1);
	assert_int_equal(alarm_call(r, 0, 0)->alarms[0]->memberid, RIG_MEMBER);
	assert_int_equal(alarm_call(r, 0, 2)->n_alarms, 0);
	assert_int_equal(alarm_call(r, 0, 77)->n_alarms, 0);
	assert_int_equal(alarm_call(r, 2, 1)->n_alarms, 1);
	assert_int_equal(alarm_call(r, 2, 1)->n_alarms, 0);
}

/*
 * A client can activate an alarm for any member id. Writes are refused while any member has an
 * alarm.
 */
static void test_alarm_members(void **state)
{
	struct rig *r = *state;
	Etcdserverpb__StatusRequest m = ETCDSERVERPB__STATUS_REQUEST__INIT;
	Etcdserverpb__StatusResponse *s;
	Etcdserverpb__AlarmResponse *a;

	assert_int_equal(alarm_of(r, 1, 1, 5)->alarms[0]->memberid, 5);
	assert_int_equal(alarm_of(r, 1, 1, 5)->n_alarms, 1);
	assert_int_equal(alarm_of(r, 1, 1, 0)->alarms[0]->memberid, 0);
	assert_int_equal(alarm_of(r, 9, 1, 5)->n_alarms, 0);
	a = alarm_of(r, 0, 0, 0);
	assert_int_equal(a->n_alarms, 2);
	assert_int_equal(a->alarms[0]->memberid, 5);
	s = rig_call_on(r, NULL, "/etcdserverpb.Maintenance/Status", &m,
		&etcdserverpb__status_response__descriptor);
	assert_int_equal(s->n_errors, 2);
	assert_string_equal(s->errors[0], "memberID:5 alarm:NOSPACE ");
	assert_string_equal(s->errors[1], "alarm:NOSPACE ");
	rig_put(r, "k", "v");
	assert_refused(r, RP_GRPC_RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded");
	/*
	 * This node's own alarm is tracked separately, and outlasts the alarms of the other
	 * members.
	 */
	assert_int_equal(alarm_of(r, 2, 1, RIG_MEMBER)->n_alarms, 0);
	assert_int_equal(alarm_of(r, 1, 1, RIG_MEMBER)->n_alarms, 1);
	assert_int_equal(alarm_of(r, 0, 1, 0)->n_alarms, 3);
	assert_int_equal(alarm_of(r, 2, 1, 5)->n_alarms, 1);
	assert_int_equal(alarm_of(r, 2, 1, 5)->n_alarms, 0);
	assert_int_equal(alarm_of(r, 2, 1, 0)->n_alarms, 1);
	rig_put(r, "k", "v");
	assert_int_equal(r->code, RP_GRPC_RESOURCE_EXHAUSTED);
	assert_int_equal(alarm_of(r, 2, 1, RIG_MEMBER)->n_alarms, 1);
	rig_put(r, "k", "v");
	assert_int_equal(r->code, RP_GRPC_OK);
	/* Here this node's alarm comes first. At most 64 other members can have an alarm. */
	alarm_of(r, 1, 2, RIG_MEMBER);
	for (uint64_t member = 1; member <= 64; member++)
		alarm_of(r, 1, 2, 1000 + member);
	assert_int_equal(r->code, RP_GRPC_OK);
	alarm_of(r, 1, 2, 2000);
	assert_int_equal(r->code, RP_GRPC_RESOURCE_EXHAUSTED);
	assert_int_equal(alarm_of(r, 0, 2, 0)->n_alarms, 65);
	assert_int_equal(alarm_of(r, 2, 2, RIG_MEMBER)->n_alarms, 1);
	for (uint64_t member = 1; member <= 64; member++)
		assert_int_equal(alarm_of(r, 2, 2, 1000 + member)->n_alarms, 1);
	rig_put(r, "k", "v");
	assert_int_equal(r->code, RP_GRPC_OK);
}

static void test_hash(void **state)
{
	struct rig *r = *state;
	Etcdserverpb__HashKVRequest m = ETCDSERVERPB__HASH_KVREQUEST__INIT;
	Etcdserverpb__HashKVResponse *h;
	uint32_t old;

	rig_put(r, "k", "1");
	h = rig_call_on(r, NULL, "/etcdserverpb.Maintenance/HashKV", &m,
		&etcdserverpb__hash_kvresponse__descriptor);
	old = h->hash;
	assert_int_equal(h->compact_revision, -1);
	assert_int_equal(h->hash_revision, 2);
	rig_put(r, "k", "2");
	m.revision = 2;
	h = rig_call_on(r, NULL, "/etcdserverpb.Maintenance/HashKV", &m,
		&etcdserverpb__hash_kvresponse__descriptor);
	assert_int_equal(h->hash, old);
	m.revision = 9;
	rig_call_on(r, NULL, "/etcdserverpb.Maintenance/HashKV", &m,
		&etcdserverpb__hash_kvresponse__descriptor);
	assert_refused(r, RP_GRPC_OUT_OF_RANGE,
		"etcdserver: mvcc: required revision is a future revision");
}

static void test_http(void **state)
{
	struct rig *r = *state;
	struct rp_http_request q;

	fake_http(r->server, &q, "GET", "/health", "");
	assert_int_equal(q.status, 200);
	assert_string_equal(q.body, "{\"health\":\"true\",\"reason\":\"\"}");
	fake_http(r->server, &q, "POST", "/health", "");
	assert_int_equal(q.status, 405);
	rp_kv_alarm_set(r->kv, RP_KV_ALARM_NOSPACE, true);
	fake_http(r->server, &q, "GET", "/health", "");
	assert_int_equal(q.status, 503);
	assert_string_equal(q.body, "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}");
	fake_http(r->server, &q, "GET", "/health", "exclude=NOSPACE");
	assert_int_equal(q.status, 200);
	r->node.leader = 0;
	fake_http(r->server, &q, "GET", "/health", "exclude=NOSPACE");
	assert_string_equal(q.body, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}");
	fake_http(r->server, &q, "GET", "/livez", "");
	assert_int_equal(q.status, 200);
	assert_string_equal(q.body, "ok\n");
	fake_http(r->server, &q, "GET", "/readyz", "");
	assert_int_equal(q.status, 503);
	assert_string_equal(q.body, "[+]data_corruption ok\n[+]serializable_read ok\n"
				    "[-]linearizable_read failed: etcdserver: no leader\n");
	r->node.leader = 200;
	fake_http(r->server, &q, "GET", "/readyz", "");
	assert_string_equal(q.body, "ok\n");
	fake_http(r->server, &q, "GET", "/readyz", "verbose");
	assert_int_equal(q.status, 200);
	assert_string_equal(q.body, "[+]data_corruption ok\n[+]serializable_read ok\n"
				    "[+]linearizable_read ok\nok\n");
	fake_http(r->server, &q, "POST", "/readyz", "");
	assert_int_equal(q.status, 405);
	rp_kv_alarm_set(r->kv, RP_KV_ALARM_CORRUPT, true);
	fake_http(r->server, &q, "GET", "/readyz", "");
	assert_int_equal(q.status, 503);
	fake_http(r->server, &q, "GET", "/version", "");
	assert_non_null(strstr(q.body, "\"etcdserver\":\"3."));
}

int main(void)
{
#define T(f) cmocka_unit_test_setup_teardown(f, rig_setup, rig_teardown)
	const struct CMUnitTest tests[] = {
		T(test_members),
		T(test_member_urls),
		T(test_status),
		T(test_alarm),
		T(test_alarm_members),
		T(test_hash),
		T(test_http),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}

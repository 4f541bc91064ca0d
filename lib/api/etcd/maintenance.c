/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The etcd Maintenance service, except for Snapshot, which is in snapshot.c.
 *
 * Status, Alarm, Hash and HashKV report on this node's store. Defragment, MoveLeader and Downgrade
 * exist so that etcd's tools work. In Raft mode, alarms are replicated and MoveLeader takes effect.
 */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include <etcdserverpb/rpc.pb-c.h>

#include "sliced_priv.h"

/* The smallest database size that Status reports, because some clients divide by the size. */
#define DB_BYTES_MIN 4096

static const struct {
	enum rp_kv_alarm alarm;
	const char *name;
} alarms[ETCD_ALARMS] = {{RP_KV_ALARM_NOSPACE, "NOSPACE"}, {RP_KV_ALARM_CORRUPT, "CORRUPT"}};

/*
 * Returns true if this node itself has alarm `i`.
 *
 * In etcd an alarm belongs to a member, but the store has only one flag for each type of alarm. The
 * flag is set while any member has the alarm. While other members have the alarm, `own` records
 * whether this node has the alarm too.
 */
static bool alarm_is_own(const struct rp_etcd_service *e, size_t i)
{
	return e->alarms[i].count > 0 ? e->alarms[i].own
				      : rp_kv_alarm_active(e->kv, alarms[i].alarm);
}

static uint32_t alarm_find(const struct etcd_alarm *a, uint64_t member)
{
	uint32_t i = 0;

	while (i < a->count && a->members[i] != member)
		i++;
	return i;
}

/* Activates alarm `i` for a member. Returns false if too many members have the alarm. */
static bool alarm_activate(struct rp_etcd_service *e, size_t i, uint64_t member)
{
	struct etcd_alarm *a = &e->alarms[i];
	uint32_t at = alarm_find(a, member);

	if (member == e->rpc->config.member_id) {
		a->own = true;
	} else if (at == a->count) {
		if (a->count == ETCD_ALARM_MEMBERS_MAX)
			return false;
		if (a->count == 0)
			a->own = rp_kv_alarm_active(e->kv, alarms[i].alarm);
		a->members[a->count++] = member;
	}
	rp_kv_alarm_set(e->kv, alarms[i].alarm, true);
	return true;
}

/* Deactivates alarm `i` for a member. Returns false if the member did not have the alarm. */
static bool alarm_deactivate(struct rp_etcd_service *e, size_t i, uint64_t member)
{
	struct etcd_alarm *a = &e->alarms[i];
	uint32_t at = alarm_find(a, member);
	bool was = member == e->rpc->config.member_id ? alarm_is_own(e, i) : at < a->count;

	if (!was)
		return false;
	if (member == e->rpc->config.member_id)
		a->own = false;
	else
		memmove(&a->members[at], &a->members[at + 1],
			(--a->count - at) * sizeof(a->members[0]));
	if (a->count == 0)
		rp_kv_alarm_set(e->kv, alarms[i].alarm, a->own);
	return true;
}

static void alarm_add(
	struct rp_arena *a, Etcdserverpb__AlarmResponse *m, uint64_t id, enum rp_kv_alarm alarm)
{
	Etcdserverpb__AlarmMember *member = rp_arena_alloc(a, sizeof(*member));

	etcdserverpb__alarm_member__init(member);
	member->memberid = id;
	member->alarm = (Etcdserverpb__AlarmType)alarm;
	m->alarms[m->n_alarms++] = member;
}

/* Lists the active alarms of one type, or of all types for RP_KV_ALARM_NONE. */
static void alarms_list(const struct rp_etcd_service *e, struct rp_arena *a,
	Etcdserverpb__AlarmResponse *m, enum rp_kv_alarm kind)
{
	m->alarms = rp_arena_alloc(
		a, ETCD_ALARMS * (ETCD_ALARM_MEMBERS_MAX + 1) * sizeof(m->alarms[0]));
	if (e->backend->consensus) {
		enum rp_kv_alarm type;
		uint64_t member;

		for (uint32_t i = 0; e->backend->consensus->alarm_get(
			     e->backend->consensus->ctx, i, &member, &type);
			i++)
			if (kind == RP_KV_ALARM_NONE || kind == type)
				alarm_add(a, m, member, type);
		return;
	}
	for (size_t i = 0; i < ETCD_ALARMS; i++) {
		if (kind != RP_KV_ALARM_NONE && kind != alarms[i].alarm)
			continue;
		if (alarm_is_own(e, i))
			alarm_add(a, m, e->rpc->config.member_id, alarms[i].alarm);
		for (uint32_t n = 0; n < e->alarms[i].count; n++)
			alarm_add(a, m, e->alarms[i].members[n], alarms[i].alarm);
	}
}

/* Fills StatusResponse.errors with the backend's errors and the active alarms. */
static void status_errors(struct rp_etcd_service *e, struct rp_arena *a,
	const struct rp_api_status *status, Etcdserverpb__StatusResponse *m)
{
	Etcdserverpb__AlarmResponse active = ETCDSERVERPB__ALARM_RESPONSE__INIT;

	alarms_list(e, a, &active, RP_KV_ALARM_NONE);
	m->errors = rp_arena_alloc(
		a, (status->error_count + active.n_alarms + 1) * sizeof(m->errors[0]));
	if (status->leader == 0)
		m->errors[m->n_errors++] = (char *)"etcdserver: no leader";
	for (uint32_t i = 0; i < status->error_count; i++)
		m->errors[m->n_errors++] = (char *)status->errors[i];
	/* Use the text that Go's protobuf library prints for an AlarmMember, as etcd does. */
	for (size_t i = 0; i < active.n_alarms; i++) {
		const Etcdserverpb__AlarmMember *member = active.alarms[i];
		char *text = rp_arena_alloc(a, 64);
		size_t n = 0;

		if (member->memberid != 0)
			n = (size_t)snprintf(text, 64, "memberID:%" PRIu64 " ", member->memberid);
		snprintf(text + n, 64 - n, "alarm:%s ",
			member->alarm == ETCDSERVERPB__ALARM_TYPE__NOSPACE ? "NOSPACE" : "CORRUPT");
		m->errors[m->n_errors++] = text;
	}
}

static void on_status(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__StatusRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__status_request__descriptor, data, length);
	Etcdserverpb__StatusResponse m = ETCDSERVERPB__STATUS_RESPONSE__INIT;
	Etcdserverpb__DowngradeInfo downgrade = ETCDSERVERPB__DOWNGRADE_INFO__INIT;
	int64_t revision = rp_kv_revision(e->kv);
	struct rp_api_status status = {0};
	struct rp_kv_stats stats;
	struct rp_arena a = {0};

	if (!request)
		return;
	e->backend->status(e->backend->ctx, &status);
	rp_kv_stats_get(e->kv, &stats);
	m.header = rp_rpc_header_new(&a, e->rpc, revision);
	m.version = (char *)ETCD_VERSION;
	m.storageversion = (char *)ETCD_VERSION_CLUSTER;
	m.dbsize = (int64_t)RP_MAX(stats.bytes, (uint64_t)DB_BYTES_MIN);
	m.dbsizeinuse = (int64_t)RP_MAX(stats.bytes_in_use, (uint64_t)DB_BYTES_MIN);
	m.leader = status.leader;
	m.islearner = status.is_learner;
	/*
	 * Without a Raft log, the store's revision serves as an index that grows with every write.
	 */
	m.raftindex = status.raft_index > 0 ? status.raft_index : (uint64_t)revision;
	m.raftappliedindex =
		status.raft_applied_index > 0 ? status.raft_applied_index : m.raftindex;
	m.raftterm = e->rpc->config.raft_term;
	m.dbsizequota = (int64_t)RP_MIN(rp_kv_quota_bytes(e->kv), (uint64_t)INT64_MAX);
	downgrade.enabled = e->downgrade_target[0] != '\0';
	downgrade.targetversion = e->downgrade_target;
	m.downgradeinfo = &downgrade;
	status_errors(e, &a, &status, &m);
	rp_rpc_reply(call, &m.base);
	rp_arena_free(&a);
	rp_rpc_message_free(&request->base);
}

/*
 * Performs an Alarm request and fills the response. Returns false if too many members have the
 * alarm.
 */
static bool alarm_run(struct rp_etcd_service *e, struct rp_arena *a,
	const Etcdserverpb__AlarmRequest *r, Etcdserverpb__AlarmResponse *m)
{
	enum rp_kv_alarm alarm = (enum rp_kv_alarm)r->alarm;
	bool activate = r->action == ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__ACTIVATE;
	bool deactivate = r->action == ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__DEACTIVATE;

	if (r->action == ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__GET) {
		alarms_list(e, a, m, alarm);
		return true;
	}
	m->alarms = rp_arena_alloc(a, sizeof(m->alarms[0]));
	for (size_t i = 0; i < ETCD_ALARMS; i++) {
		if (alarms[i].alarm != alarm)
			continue;
		if (activate && !alarm_activate(e, i, r->memberid))
			return false;
		if (activate || (deactivate && alarm_deactivate(e, i, r->memberid)))
			alarm_add(a, m, r->memberid, alarm);
	}
	return true;
}

/* Completes an Alarm or a MoveLeader that the Raft cluster has carried out. */
static void command_done(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct rp_call *c = ctx;
	const Etcdserverpb__AlarmRequest *request = (const void *)c->request;
	/* The response to MoveLeader is the header alone. */
	Etcdserverpb__AlarmResponse m = ETCDSERVERPB__ALARM_RESPONSE__INIT;

	if (status != RP_GRPC_OK) {
		rp_call_fail(c, status, message);
		return;
	}
	m.header = rp_rpc_header_new(&c->arena, c->rpc, rp_kv_revision(c->rpc->kv));
	m.alarms = rp_arena_alloc(&c->arena, sizeof(m.alarms[0]));
	if (c->request->descriptor == &etcdserverpb__alarm_request__descriptor &&
		(r->wrote ||
			request->action == ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__ACTIVATE))
		alarm_add(&c->arena, &m, request->memberid, (enum rp_kv_alarm)request->alarm);
	rp_call_reply(c, &m.base);
}

/* Passes a command to the Raft cluster. Takes ownership of `request`. */
static void command_propose(struct rp_etcd_service *e, struct rp_grpc_call *call,
	ProtobufCMessage *request, struct rp_api_command command)
{
	struct rp_call *c = rp_call_new(e->rpc, call, &rp_call_plain, request);

	if (c)
		e->backend->consensus->command(
			e->backend->consensus->ctx, &command, command_done, c);
}

static void on_alarm(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__AlarmRequest *request =
		rp_rpc_unpack(e->rpc, call, &etcdserverpb__alarm_request__descriptor, data, length);
	Etcdserverpb__AlarmResponse m = ETCDSERVERPB__ALARM_RESPONSE__INIT;
	struct rp_arena a = {0};

	if (!request)
		return;
	if (e->backend->consensus &&
		(request->alarm == ETCDSERVERPB__ALARM_TYPE__NOSPACE ||
			request->alarm == ETCDSERVERPB__ALARM_TYPE__CORRUPT) &&
		(request->action == ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__ACTIVATE ||
			request->action == ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__DEACTIVATE)) {
		bool on = request->action == ETCDSERVERPB__ALARM_REQUEST__ALARM_ACTION__ACTIVATE;

		command_propose(e, call, &request->base,
			(struct rp_api_command){on ? RP_API_ALARM_ON : RP_API_ALARM_OFF,
				.member = request->memberid, .number = request->alarm});
		return;
	}
	m.header = rp_rpc_header_new(&a, e->rpc, rp_kv_revision(e->kv));
	if (alarm_run(e, &a, request, &m))
		rp_rpc_reply(call, &m.base);
	else
		rp_rpc_refuse(call, RP_GRPC_RESOURCE_EXHAUSTED,
			"ringpost: 64 other members already have this alarm; deactivate some alarms first");
	rp_arena_free(&a);
	rp_rpc_message_free(&request->base);
}

/* A Hash or HashKV call. The checksum is of the revision at which the call gets its turn. */
struct hash_call {
	struct rp_call base;
	struct etcd_sliced sliced;
	bool with_revisions; /* The method is HashKV. */
	int64_t asked, revision, compacted;
	struct rp_kv_hash *hash;
};

static void hash_reply(struct hash_call *c, uint32_t sum)
{
	Etcdserverpb__ResponseHeader h = rp_rpc_header(c->base.rpc, c->revision);
	Etcdserverpb__HashResponse plain = ETCDSERVERPB__HASH_RESPONSE__INIT;
	Etcdserverpb__HashKVResponse m = ETCDSERVERPB__HASH_KVRESPONSE__INIT;

	plain.header = m.header = &h;
	plain.hash = m.hash = sum;
	m.compact_revision = c->compacted;
	m.hash_revision = c->asked > 0 ? c->asked : c->revision;
	rp_call_reply(&c->base, c->with_revisions ? &m.base : &plain.base);
}

static void hash_step(struct etcd_sliced *s, int64_t *work)
{
	struct hash_call *c = RP_CONTAINER_OF(s, struct hash_call, sliced);
	enum rp_kv_error error = RP_KV_OK;
	uint32_t sum;

	if (!c->hash) {
		c->revision = rp_kv_revision(s->e->kv);
		c->compacted = rp_kv_compacted_revision(s->e->kv);
		error = rp_kv_hash_begin(s->e->kv, c->asked, &c->hash);
	}
	if (error)
		rp_call_fail(&c->base, rp_rpc_kv_code(error), rp_kv_error_text(error));
	else if (rp_kv_hash_step(c->hash, work, &sum))
		hash_reply(c, sum);
}

static bool hash_withdraw(struct rp_call *base)
{
	return true;
}

static void hash_release(struct rp_call *base)
{
	struct hash_call *c = RP_CONTAINER_OF(base, struct hash_call, base);

	etcd_sliced_leave(&c->sliced);
	rp_kv_hash_free(c->hash);
}

static void hash_start(struct rp_etcd_service *e, struct rp_grpc_call *call,
	ProtobufCMessage *request, bool with_revisions, int64_t revision)
{
	static const struct rp_call_type type = {.bytes = sizeof(struct hash_call),
		.withdraw = hash_withdraw,
		.release = hash_release};
	static const struct etcd_sliced_ops ops = {.step = hash_step};
	struct hash_call *c = rp_call_new(e->rpc, call, &type, request);

	if (!c)
		return;
	c->with_revisions = with_revisions;
	c->asked = revision;
	etcd_sliced_init(&c->sliced, &ops, e, call);
	etcd_sliced_start(&c->sliced);
}

static void on_hash(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__HashRequest *request =
		rp_rpc_unpack(e->rpc, call, &etcdserverpb__hash_request__descriptor, data, length);

	if (request)
		hash_start(e, call, &request->base, false, 0);
}

static void on_hash_kv(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__HashKVRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__hash_kvrequest__descriptor, data, length);

	if (request)
		hash_start(e, call, &request->base, true, request->revision);
}

/* Has nothing to do, because freed memory returns to the kernel by itself. */
static void on_defragment(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__DefragmentRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__defragment_request__descriptor, data, length);
	Etcdserverpb__DefragmentResponse m = ETCDSERVERPB__DEFRAGMENT_RESPONSE__INIT;

	if (!request)
		return;
	rp_rpc_reply(call, &m.base);
	rp_rpc_message_free(&request->base);
}

/*
 * In broadcast mode, accepts only this node as the target. Every node accepts writes there, so no
 * leadership can be transferred.
 */
static void on_move_leader(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__MoveLeaderRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__move_leader_request__descriptor, data, length);
	Etcdserverpb__MoveLeaderResponse m = ETCDSERVERPB__MOVE_LEADER_RESPONSE__INIT;

	if (!request)
		return;
	if (e->backend->consensus) {
		command_propose(e, call, &request->base,
			(struct rp_api_command){RP_API_MOVE_LEADER, .member = request->targetid});
		return;
	}
	if (request->targetid == e->rpc->config.member_id)
		rp_rpc_reply(call, &m.base);
	else
		rp_rpc_refuse(
			call, RP_GRPC_FAILED_PRECONDITION, "etcdserver: bad leader transferee");
	rp_rpc_message_free(&request->base);
}

/* Parses "3.5" or "3.5.0" into three numbers. Returns false if the text is not a version. */
static bool version_read(const char *text, unsigned out[3])
{
	int end = 0;

	out[2] = 0;
	if (strspn(text, "0123456789.") != strlen(text) || strlen(text) >= ETCD_DOWNGRADE_BYTES)
		return false;
	if (sscanf(text, "%3u.%3u.%3u%n", &out[0], &out[1], &out[2], &end) == 3)
		return text[end] == '\0';
	return sscanf(text, "%3u.%3u%n", &out[0], &out[1], &end) == 2 && text[end] == '\0';
}

/*
 * Checks that a downgrade to `text` can start. Returns 0, or a gRPC status with a text in
 * `*message`.
 */
static int downgrade_check(const struct rp_etcd_service *e, const char *text, unsigned version[3],
	const char **message)
{
	unsigned own[3];

	if (!version_read(text, version)) {
		*message = "etcdserver: wrong downgrade target version format";
		return RP_GRPC_INVALID_ARGUMENT;
	}
	if (e->downgrade_target[0] != '\0') {
		*message = "etcdserver: cluster has a downgrade job in progress";
		return RP_GRPC_FAILED_PRECONDITION;
	}
	version_read(ETCD_VERSION_CLUSTER, own);
	if (version[0] != own[0] || version[1] + 1 != own[1]) {
		*message = "etcdserver: invalid downgrade target version";
		return RP_GRPC_INVALID_ARGUMENT;
	}
	return 0;
}

static int downgrade_run(
	struct rp_etcd_service *e, const Etcdserverpb__DowngradeRequest *r, const char **message)
{
	unsigned version[3];
	int code;

	switch ((int)r->action) {
	case ETCDSERVERPB__DOWNGRADE_REQUEST__DOWNGRADE_ACTION__VALIDATE:
		return downgrade_check(e, r->version, version, message);
	case ETCDSERVERPB__DOWNGRADE_REQUEST__DOWNGRADE_ACTION__ENABLE:
		code = downgrade_check(e, r->version, version, message);
		if (code == 0)
			snprintf(e->downgrade_target, sizeof(e->downgrade_target), "%u.%u.0",
				version[0] % 1000, version[1] % 1000);
		return code;
	case ETCDSERVERPB__DOWNGRADE_REQUEST__DOWNGRADE_ACTION__CANCEL:
		*message = "etcdserver: no inflight downgrade job";
		if (e->downgrade_target[0] == '\0')
			return RP_GRPC_FAILED_PRECONDITION;
		e->downgrade_target[0] = '\0';
		return 0;
	default:
		*message = "etcdserver: unknown downgrade action";
		return RP_GRPC_UNKNOWN;
	}
}

/*
 * Records or clears a downgrade target, which Status then reports. The storage format never
 * changes, so a downgrade has no other effect.
 */
static void on_downgrade(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__DowngradeRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__downgrade_request__descriptor, data, length);
	Etcdserverpb__DowngradeResponse m = ETCDSERVERPB__DOWNGRADE_RESPONSE__INIT;
	Etcdserverpb__ResponseHeader h = rp_rpc_header(e->rpc, rp_kv_revision(e->kv));
	const char *message = "";
	int code;

	if (!request)
		return;
	code = downgrade_run(e, request, &message);
	m.header = &h;
	m.version = (char *)ETCD_VERSION_CLUSTER;
	if (code != 0)
		rp_rpc_refuse(call, code, message);
	else
		rp_rpc_reply(call, &m.base);
	rp_rpc_message_free(&request->base);
}

const struct rp_grpc_call_ops etcd_defragment_ops = {
	.on_message = on_defragment, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_move_leader_ops = {
	.on_message = on_move_leader, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_downgrade_ops = {
	.on_message = on_downgrade, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_status_ops = {
	.on_message = on_status, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_alarm_ops = {
	.on_message = on_alarm, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_hash_ops = {
	.on_message = on_hash, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_hash_kv_ops = {
	.on_message = on_hash_kv, .on_cancel = rp_call_on_cancel};

/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The stream Maintenance.Snapshot, which sends the store as a bbolt file in etcd's layout, so that
 * etcd's tools can inspect and restore the snapshot.
 *
 * When its turn comes (sliced_priv.h), the request takes references to all versions that exist at
 * that moment, and plans the file. The file is then generated in chunks, as fast as the client
 * reads, and is never held in memory as a whole. The last message is the SHA-256 digest of the
 * file.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <mbedtls/md.h>

#include <api/auth/audit.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/cluster_version.h>
#include <base/util/cost.h>
#include <kv/snapshot/bolt.h>
#include <etcdserverpb/rpc.pb-c.h>
#include <kv/mvcc/lease.h>
#include <leasepb/lease.pb-c.h>
#include <model/omitted_queues.h>

#include "convert_priv.h"
#include "sliced_priv.h"

#define SNAPSHOT_CHUNK_BYTES 32768u
#define SNAPSHOT_HASH_BYTES 32u
/*
 * The most snapshots in progress. Each snapshot keeps alive the versions that later writes replace.
 */
#define SNAPSHOTS_MAX 16u
/* The size of a key in the bucket "key", without the tombstone mark. */
#define REVISION_BYTES 17u

enum {
	BUCKET_ALARM,
	BUCKET_AUTH,
	BUCKET_AUTH_ROLES,
	BUCKET_AUTH_USERS,
	BUCKET_CLUSTER,
	BUCKET_KEY,
	BUCKET_LEASE,
	BUCKET_MEMBERS,
	BUCKET_MEMBERS_REMOVED,
	BUCKET_META,
	BUCKET_COUNT,
};

/* The contents of a small bucket, which are copied when the request arrives. */
struct snapshot_pairs {
	struct snapshot_pair {
		struct rp_span key, value;
	} * at;
	uint32_t count, size;
};

/* One snapshot in progress. */
struct etcd_snapshot {
	struct etcd_sliced sliced;
	struct rp_list link; /* In rp_etcd_service.snapshots. */
	struct rp_api_login login;
	struct rp_api_survey *survey; /* NULL unless the request waits for the queues. */
	/* References to the versions for the bucket "key". */
	struct rp_kv_dump dump;
	struct rp_arena arena; /* Holds the bytes of `pairs`. */
	struct snapshot_pairs pairs[BUCKET_COUNT];
	struct rp_bolt_bucket buckets[BUCKET_COUNT];
	struct rp_bolt_writer *writer;
	/* The bytes of the file that have not been sent yet. */
	uint64_t left;
	mbedtls_md_context_t sha;
};

/* ---- the buckets ---- */

/*
 * Writes etcd's key for a version: the revision, '_', the position within the revision, and 't' for
 * a tombstone.
 */
static void put_revision(uint8_t *out, int64_t revision, uint64_t sub, bool tombstone)
{
	struct rp_writer w = rp_writer_of(out, REVISION_BYTES + tombstone);

	rp_write_be64(&w, (uint64_t)revision);
	rp_write_u8(&w, '_');
	rp_write_be64(&w, sub);
	if (tombstone)
		rp_write_u8(&w, 't');
}

/* Fills the KeyValue that etcd stores for a version. A stored tombstone has only a key. */
static void version_message(Mvccpb__KeyValue *kv, const struct rp_kv_version *v)
{
	etcd_kv_fill(kv, v, false);
	if (v->deleted)
		kv->mod_revision = 0;
}

/* key_size(), key_key() and key_fill() are the bbolt writer's callbacks for the bucket "key". */
static void key_size(void *ctx, uint64_t i, uint32_t *key, uint32_t *value)
{
	const struct etcd_snapshot *s = ctx;
	const struct rp_kv_version *v = s->dump.versions[i];
	Mvccpb__KeyValue kv;

	version_message(&kv, v);
	*key = REVISION_BYTES + v->deleted;
	*value = (uint32_t)protobuf_c_message_get_packed_size(&kv.base);
}

static void key_key(void *ctx, uint64_t i, uint8_t *key)
{
	const struct etcd_snapshot *s = ctx;
	const struct rp_kv_version *v = s->dump.versions[i];

	put_revision(key, v->mod_revision, s->dump.subs[i], v->deleted);
}

static void key_fill(void *ctx, uint64_t i, uint8_t *key, uint8_t *value)
{
	const struct etcd_snapshot *s = ctx;
	Mvccpb__KeyValue kv;

	key_key(ctx, i, key);
	version_message(&kv, s->dump.versions[i]);
	protobuf_c_message_pack(&kv.base, value);
}

/*
 * pair_size(), pair_key() and pair_fill() are the bbolt writer's callbacks for the small buckets.
 */
static void pair_size(void *ctx, uint64_t i, uint32_t *key, uint32_t *value)
{
	const struct snapshot_pairs *p = ctx;

	*key = (uint32_t)p->at[i].key.length;
	*value = (uint32_t)p->at[i].value.length;
}

static void pair_key(void *ctx, uint64_t i, uint8_t *key)
{
	const struct snapshot_pairs *p = ctx;

	memcpy(key, p->at[i].key.data, p->at[i].key.length);
}

static void pair_fill(void *ctx, uint64_t i, uint8_t *key, uint8_t *value)
{
	const struct snapshot_pairs *p = ctx;

	pair_key(ctx, i, key);
	if (p->at[i].value.length > 0)
		memcpy(value, p->at[i].value.data, p->at[i].value.length);
}

static int pair_order(const void *a, const void *b)
{
	const struct rp_span *x = &((const struct snapshot_pair *)a)->key;
	const struct rp_span *y = &((const struct snapshot_pair *)b)->key;
	int c = memcmp(x->data, y->data, RP_MIN(x->length, y->length));

	return c != 0 ? c : (x->length > y->length) - (x->length < y->length);
}

/*
 * Adds a pair to a small bucket and copies the key. Returns the buffer for the value, which the
 * caller fills.
 */
static uint8_t *pair_add(struct etcd_snapshot *s, unsigned bucket, const void *key,
	size_t key_length, size_t value_length)
{
	struct snapshot_pairs *p = &s->pairs[bucket];
	uint8_t *data = rp_arena_alloc(&s->arena, key_length + value_length);

	p->at = rp_array_grow(p->at, &p->size, (uint64_t)p->count + 1, sizeof(p->at[0]));
	memcpy(data, key, key_length);
	p->at[p->count++] = (struct snapshot_pair){.key = {.data = data, .length = key_length},
		.value = {.data = data + key_length, .length = value_length}};
	return data + key_length;
}

static void message_add(struct etcd_snapshot *s, unsigned bucket, const void *key,
	size_t key_length, const ProtobufCMessage *m)
{
	protobuf_c_message_pack(
		m, pair_add(s, bucket, key, key_length, protobuf_c_message_get_packed_size(m)));
}

static void number_add(struct etcd_snapshot *s, unsigned bucket, const char *key, uint64_t number)
{
	struct rp_writer w = rp_writer_of(pair_add(s, bucket, key, strlen(key), 8), 8);

	rp_write_be64(&w, number);
}

static void leases_add(struct etcd_snapshot *s)
{
	uint32_t count;
	int64_t *ids = rp_kv_lease_list(s->sliced.e->kv, &count);

	for (uint32_t i = 0; i < count; i++) {
		Leasepb__Lease m = LEASEPB__LEASE__INIT;
		struct rp_kv_lease l;
		uint8_t key[8];
		struct rp_writer w = rp_writer_of(key, sizeof(key));

		if (!rp_kv_lease_get(s->sliced.e->kv, ids[i], s->sliced.e->rpc->now_ns, &l))
			continue;
		m.id = l.id;
		m.ttl = l.ttl_s;
		rp_write_be64(&w, (uint64_t)l.id);
		message_add(s, BUCKET_LEASE, key, sizeof(key), &m.base);
	}
	free(ids);
}

static void auth_record_add(void *ctx, bool is_role, struct rp_span name, const ProtobufCMessage *m)
{
	message_add(
		ctx, is_role ? BUCKET_AUTH_ROLES : BUCKET_AUTH_USERS, name.data, name.length, m);
}

/*
 * Adds the auth settings, the users and the roles. As in etcd, the snapshot contains the password
 * hashes.
 */
static void auth_add(struct etcd_snapshot *s)
{
	const struct rp_auth *auth = s->sliced.e->auth;

	*pair_add(s, BUCKET_AUTH, "authEnabled", 11, 1) = rp_auth_is_enabled(auth);
	number_add(s, BUCKET_AUTH, "authRevision", rp_auth_revision(auth));
	rp_auth_export(auth, auth_record_add, s);
}

/* Adds the cluster version, the compacted revision, and the revision in place of a Raft index. */
static void meta_add(struct etcd_snapshot *s)
{
	const struct rp_api_backend *backend = s->sliced.e->backend;
	int64_t compacted = s->dump.compacted;

	if (backend->cluster_version)
		number_add(s, BUCKET_META, RP_CLUSTER_VERSION_SNAPSHOT_KEY,
			backend->cluster_version(backend->ctx));
	number_add(s, BUCKET_META, "consistent_index", (uint64_t)s->dump.revision);
	if (compacted <= 0)
		return;
	put_revision(pair_add(s, BUCKET_META, "finishedCompactRev", 18, REVISION_BYTES), compacted,
		0, false);
	put_revision(pair_add(s, BUCKET_META, "scheduledCompactRev", 19, REVISION_BYTES), compacted,
		0, false);
}

static void buckets_fill(struct etcd_snapshot *s)
{
	static const char *const names[BUCKET_COUNT] = {"alarm", "auth", "authRoles", "authUsers",
		"cluster", "key", "lease", "members", "members_removed", "meta"};

	leases_add(s);
	auth_add(s);
	meta_add(s);
	for (unsigned i = 0; i < BUCKET_COUNT; i++) {
		struct snapshot_pairs *p = &s->pairs[i];

		if (p->count > 0)
			qsort(p->at, p->count, sizeof(p->at[0]), pair_order);
		s->buckets[i] = (struct rp_bolt_bucket){.name = names[i],
			.count = p->count,
			.size = pair_size,
			.fill = pair_fill,
			.key = pair_key,
			.ctx = p};
	}
	s->buckets[BUCKET_KEY] = (struct rp_bolt_bucket){.name = names[BUCKET_KEY],
		.size = key_size,
		.fill = key_fill,
		.key = key_key,
		.ctx = s};
}

/* ---- the stream ---- */

static bool snapshot_release(struct etcd_sliced *sliced, int64_t *work)
{
	struct etcd_snapshot *s = RP_CONTAINER_OF(sliced, struct etcd_snapshot, sliced);

	if (!rp_kv_dump_release(&s->dump, work))
		return false;
	mbedtls_md_free(&s->sha);
	rp_bolt_writer_free(s->writer);
	for (unsigned i = 0; i < BUCKET_COUNT; i++)
		free(s->pairs[i].at);
	rp_arena_free(&s->arena);
	free(s);
	return true;
}

static void snapshot_free(struct etcd_snapshot *s)
{
	if (s->survey)
		s->sliced.e->backend->cancel_survey(s->survey);
	s->sliced.e->snapshot_count--;
	rp_list_remove(&s->link);
	etcd_sliced_free(&s->sliced);
}

static int snapshot_send(struct etcd_snapshot *s, uint8_t *blob, size_t length)
{
	Etcdserverpb__SnapshotResponse m = ETCDSERVERPB__SNAPSHOT_RESPONSE__INIT;
	size_t size;
	uint8_t *data;

	m.remaining_bytes = s->left;
	m.blob = (ProtobufCBinaryData){.data = blob, .len = length};
	m.version = (char *)ETCD_VERSION_CLUSTER;
	size = protobuf_c_message_get_packed_size(&m.base);
	data = rp_malloc(size);
	protobuf_c_message_pack(&m.base, data);
	return rp_grpc_call_send_take(s->sliced.call, data, size, 0);
}

static void snapshot_end(struct etcd_snapshot *s, int code, const char *text)
{
	struct rp_grpc_call *call = s->sliced.call;

	snapshot_free(s);
	rp_grpc_call_finish(call, (enum rp_grpc_code)code, text);
}

/* Sends chunks while the client has space, and ends the stream after the digest. May free `s`. */
static void snapshot_pump(struct etcd_snapshot *s)
{
	uint8_t chunk[SNAPSHOT_CHUNK_BYTES], hash[SNAPSHOT_HASH_BYTES];

	while (rp_grpc_call_fits(s->sliced.call, SNAPSHOT_CHUNK_BYTES)) {
		ssize_t n = rp_bolt_write(s->writer, chunk, sizeof(chunk));

		if (n == 0) {
			mbedtls_md_finish(&s->sha, hash);
			n = snapshot_send(s, hash, sizeof(hash));
			snapshot_end(s, n == 0 ? RP_GRPC_OK : RP_GRPC_RESOURCE_EXHAUSTED,
				n == 0 ? "" : "etcdserver: too many requests");
			return;
		}
		if (n > 0) {
			mbedtls_md_update(&s->sha, chunk, (size_t)n);
			s->left -= (uint64_t)n;
			n = snapshot_send(s, chunk, (size_t)n);
		}
		if (n < 0) {
			snapshot_end(
				s, RP_GRPC_RESOURCE_EXHAUSTED, "etcdserver: too many requests");
			return;
		}
	}
}

/* Lists the versions and plans the file, and then starts to send. */
static void snapshot_step(struct etcd_sliced *sliced, int64_t *work)
{
	struct etcd_snapshot *s = RP_CONTAINER_OF(sliced, struct etcd_snapshot, sliced);
	int error;

	if (!s->writer) {
		rp_kv_dump_begin(sliced->e->kv, &s->dump);
		buckets_fill(s);
		s->writer = rp_bolt_writer_new(s->buckets, BUCKET_COUNT);
		RP_ASSERT(s->writer != NULL);
	}
	if (!rp_kv_dump_step(&s->dump, work))
		return;
	s->buckets[BUCKET_KEY].count = s->dump.count;
	error = rp_bolt_writer_plan(s->writer, ETCD_SLICE_WORK / RP_COST_ITEM);
	if (error == -EAGAIN)
		return;
	RP_ASSERT(error == 0);
	etcd_sliced_leave(sliced);
	s->left = rp_bolt_writer_bytes(s->writer);
	snapshot_pump(s);
}

static const struct etcd_sliced_ops snapshot_ops = {
	.step = snapshot_step, .release = snapshot_release};

/* A snapshot reveals every key, so the prefix policy must allow a read of the whole key space. */
static int check_policy(
	struct rp_etcd_service *e, const struct rp_api_caller *caller, const char **message)
{
	const struct rp_span zero = {.data = (const uint8_t *)"", .length = 1};

	return rp_auth_check_policy(e->auth, RP_API_READ, zero, zero, caller, message);
}

void etcd_snapshots_recheck(struct rp_etcd_service *e)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &e->snapshots) {
		struct etcd_snapshot *s = rp_list_entry(n, struct etcd_snapshot, link);
		struct rp_api_caller caller =
			rp_auth_login_caller(e->auth, s->sliced.call, &s->login);
		const char *message = NULL;
		int code = rp_auth_check_user(e->auth, &caller, /* root= */ true, &message);

		if (code == RP_GRPC_OK)
			code = check_policy(e, &caller, &message);
		if (code != RP_GRPC_OK)
			snapshot_end(s, code, message);
	}
}

static void on_surveyed(void *ctx, struct rp_span omitted_queues)
{
	struct etcd_snapshot *s = ctx;

	s->survey = NULL;
	if (omitted_queues.length > 0)
		memcpy(pair_add(s, BUCKET_META, RP_OMITTED_QUEUES_KEY,
			       strlen(RP_OMITTED_QUEUES_KEY), omitted_queues.length),
			omitted_queues.data, omitted_queues.length);
	etcd_sliced_start(&s->sliced);
}

/* Starts a snapshot, which must first name the queues whose items it omits. */
static void snapshot_start(struct etcd_snapshot *s)
{
	const struct rp_api_backend *backend = s->sliced.e->backend;

	if (!backend->survey_queues) {
		etcd_sliced_start(&s->sliced);
	} else if (rp_grpc_call_metadata(s->sliced.call, "ringpost-backup", NULL)) {
		backend->on_backup(backend->ctx);
		etcd_sliced_start(&s->sliced);
	} else {
		s->survey = backend->survey_queues(backend->ctx, on_surveyed, s);
	}
}

static void on_snapshot(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__SnapshotRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__snapshot_request__descriptor, data, length);
	struct rp_api_caller caller;
	char actor[RP_AUDIT_ACTOR_BYTES];
	const char *message = NULL;
	struct etcd_snapshot *s;

	if (!request)
		return;
	rp_rpc_message_free(&request->base);
	caller = rp_auth_identify(e->auth, call);
	if (check_policy(e, &caller, &message) != RP_GRPC_OK) {
		rp_rpc_refuse(call, RP_GRPC_PERMISSION_DENIED, message);
		return;
	}
	if (e->snapshot_count >= SNAPSHOTS_MAX) {
		rp_rpc_refuse(call, RP_GRPC_RESOURCE_EXHAUSTED, "etcdserver: too many requests");
		return;
	}
	rp_audit(rp_audit_actor(actor, caller.user, rp_http_conn_peer(rp_grpc_call_conn(call))),
		"save a snapshot of all keys, users and roles");
	s = rp_zalloc(sizeof(*s));
	e->snapshot_count++;
	rp_list_push_back(&e->snapshots, &s->link);
	rp_auth_login_save(e->auth, &caller, &s->login);
	etcd_sliced_init(&s->sliced, &snapshot_ops, e, call);
	mbedtls_md_init(&s->sha);
	RP_ASSERT(mbedtls_md_setup(&s->sha, mbedtls_md_info_from_type(MBEDTLS_MD_SHA256), 0) == 0);
	mbedtls_md_starts(&s->sha);
	rp_grpc_call_set_user(call, s);
	snapshot_start(s);
}

static void on_snapshot_space(struct rp_grpc_call *call, void *ctx)
{
	struct etcd_snapshot *s = rp_grpc_call_user(call);

	if (s)
		snapshot_pump(s);
}

static void on_snapshot_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct etcd_snapshot *s = rp_grpc_call_user(call);

	if (s)
		snapshot_free(s);
}

const struct rp_grpc_call_ops etcd_snapshot_ops = {
	.on_message = on_snapshot, .on_space = on_snapshot_space, .on_cancel = on_snapshot_cancel};

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `restore`. The command reads an etcd snapshot, which is a bbolt file, and writes the
 * latest version of each key to an empty running node through the etcd API. History and revisions
 * are not restored. restore_auth.c handles users and roles. A backup contains such a snapshot, and
 * restore_queues.c handles the rest of that file.
 *
 * The restore of a whole backup keeps its *stage* in a key, the *marker*, from its first write to
 * its last. The marker lets a repeated command continue in a cluster that is no longer empty. A
 * restore of selected queues needs no marker, because it only adds what the cluster lacks.
 *
 * The users and the state of authentication come first, so that no stranger sees restored data.
 */

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <mbedtls/md.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/cluster_version.h>
#include <base/util/glob.h>
#include <base/util/units.h>
#include <catalog/definition.h>
#include <cluster/storage/etcd_folder.h>
#include <kv/snapshot/bolt.h>
#include <etcdserverpb/lease.pb-c.h>
#include <etcdserverpb/rpc.pb-c.h>
#include <leasepb/lease.pb-c.h>
#include <model/omitted_queues.h>
#include <model/record.h>
#include <model/restore_key.h>
#include <mvccpb/kv.pb-c.h>

#include "backup.h"
#include "cluster.h"
#include "commands.h"
#include "keys.h"
#include "progress.h"
#include "restore.h"
#include "table.h"

/* The size of the SHA-256 checksum at the end of a snapshot. */
#define HASH_BYTES 32u
/* The size of a key in the bucket "key", which is a revision. A tombstone has an extra 't'. */
#define REVISION_BYTES 17u
/* The limits of one transaction, well below a node's default limits. */
#define BATCH_OPS_MAX 64u
#define BATCH_BYTES_MAX (256u << 10)
/* How often the leases of one transaction are granted again. */
#define GRANTS_MAX 8
/* The value of the marker has the backup's checksum in hexadecimal, and the name of a stage. */
#define MARKER_BYTES (2 * BACKUP_HASH_BYTES + 16)

/* What the restore of a whole backup does next. */
enum stage {
	STAGE_NONE, /* The cluster has no marker. */
	STAGE_KEYS, /* Also the users, the roles and the state of authentication. */
	STAGE_MESSAGES,
	STAGE_END, /* The quotas, and the definitions with too many copies. */
	STAGE_COUNT
};

/* A version of a key. `order` is the version's position in the file, which is in revision order. */
struct item {
	Mvccpb__KeyValue *kv;
	uint64_t order;
	bool deleted;
};

struct lease {
	int64_t id, ttl_s;
	bool granted;
};

/* Everything that was read from the snapshot. The leases are sorted by id. */
struct keys {
	struct lease *leases;
	size_t lease_count, lease_size;
	struct item *items;
	size_t count, size;
	/* The keys that are left out: the records of queues, and the keys of applications. */
	size_t record_count, lost_count;
	char first_lost[64];
	bool broken;
	/* A node has saved the keys, so all keys under the internal prefixes are records. */
	bool is_backup;
	unsigned cluster_version;			   /* 0 in a file of etcd. */
	char omitted_queues[RP_OMITTED_QUEUES_TEXT_BYTES]; /* Empty if the snapshot lacks none. */
	struct restore_auth auth;
};

/*
 * The prefixes under which a node accepts no ordinary keys. Restored records would describe nodes
 * and queues that no longer exist.
 */
static const char *const internal_prefixes[] = {"/_ringpost/", "/q/", "/queue/"};

static int file_error(const char *path, const char *why)
{
	fprintf(stderr, "ringpostctl: %s: %s\n", path, why);
	return 1;
}

/* ---- the file ---- */

static bool on_pair(void *ctx, struct rp_span key, struct rp_span value)
{
	struct keys *k = ctx;
	Mvccpb__KeyValue *kv = mvccpb__key_value__unpack(NULL, value.length, value.data);

	if (!kv || key.length < REVISION_BYTES || kv->key.len == 0) {
		if (kv)
			mvccpb__key_value__free_unpacked(kv, NULL);
		k->broken = true;
		return false;
	}
	if (k->count == k->size) {
		k->size = k->size ? 2 * k->size : 1024;
		k->items = realloc(k->items, k->size * sizeof(*k->items));
		if (!k->items)
			abort();
	}
	k->items[k->count] = (struct item){.kv = kv,
		.order = k->count,
		.deleted = key.length > REVISION_BYTES && key.data[REVISION_BYTES] == 't'};
	k->count++;
	return true;
}

static bool on_lease(void *ctx, struct rp_span key, struct rp_span value)
{
	struct keys *k = ctx;
	Leasepb__Lease *l = leasepb__lease__unpack(NULL, value.length, value.data);

	if (!l)
		return true;
	if (k->lease_count == k->lease_size) {
		k->lease_size = k->lease_size ? 2 * k->lease_size : 64;
		k->leases = realloc(k->leases, k->lease_size * sizeof(*k->leases));
		if (!k->leases)
			abort();
	}
	k->leases[k->lease_count++] = (struct lease){.id = l->id, .ttl_s = l->ttl};
	leasepb__lease__free_unpacked(l, NULL);
	return true;
}

static bool on_meta(void *ctx, struct rp_span key, struct rp_span value)
{
	struct rp_reader r = rp_reader_of(value.data, value.length);
	struct keys *k = ctx;

	if (rp_span_equal(key, rp_span_of(RP_CLUSTER_VERSION_SNAPSHOT_KEY)))
		k->cluster_version = (unsigned)rp_read_be64(&r);
	else if (rp_span_is(key, RP_OMITTED_QUEUES_KEY) && !k->is_backup)
		rp_omitted_queues_describe(value, k->omitted_queues);
	return true;
}

static int by_id(const void *a, const void *b)
{
	const struct lease *x = a, *y = b;

	return (x->id > y->id) - (x->id < y->id);
}

static int by_key(const void *a, const void *b)
{
	const struct item *x = a, *y = b;
	size_t n = RP_MIN(x->kv->key.len, y->kv->key.len);
	int c = memcmp(x->kv->key.data, y->kv->key.data, n);

	if (c == 0 && x->kv->key.len != y->kv->key.len)
		return x->kv->key.len < y->kv->key.len ? -1 : 1;
	return c != 0 ? c : (x->order > y->order) - (x->order < y->order);
}

static bool is_internal(const Mvccpb__KeyValue *kv)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(internal_prefixes); i++) {
		size_t n = strlen(internal_prefixes[i]);

		if (kv->key.len >= n && memcmp(kv->key.data, internal_prefixes[i], n) == 0)
			return true;
	}
	return false;
}

/* Counts a key under an internal prefix. */
static void leave_out(struct keys *k, const Mvccpb__KeyValue *kv)
{
	struct rp_span key = {kv->key.data, kv->key.len};

	if (k->is_backup ||
		rp_route_is_record(key, (struct rp_span){kv->value.data, kv->value.len}))
		k->record_count++;
	else if (k->lost_count++ == 0)
		rp_escape(k->first_lost, sizeof(k->first_lost), key.data, key.length);
}

/* Keeps only the latest version of each key, and drops deleted and internal keys. */
static void keep_last(struct keys *k)
{
	size_t kept = 0;

	if (k->count > 0)
		qsort(k->items, k->count, sizeof(k->items[0]), by_key);
	for (size_t i = 0; i < k->count; i++) {
		Mvccpb__KeyValue *kv = k->items[i].kv;
		bool last = i + 1 == k->count || kv->key.len != k->items[i + 1].kv->key.len ||
			    memcmp(kv->key.data, k->items[i + 1].kv->key.data, kv->key.len) != 0;

		/* The file may have been saved during another restore. */
		if (rp_span_is(span_of(kv->key), RP_RESTORE_KEY))
			k->items[i].deleted = true;
		if (last && !k->items[i].deleted && !is_internal(kv)) {
			k->items[kept++] = k->items[i];
			continue;
		}
		if (last && !k->items[i].deleted)
			leave_out(k, kv);
		mvccpb__key_value__free_unpacked(kv, NULL);
	}
	k->count = kept;
}

static void keys_free(struct keys *k)
{
	for (size_t i = 0; i < k->count; i++)
		mvccpb__key_value__free_unpacked(k->items[i].kv, NULL);
	free(k->items);
	free(k->leases);
	restore_auth_free(&k->auth);
}

/*
 * Verifies and removes the checksum, if the file has one. A bbolt file is a multiple of 512 bytes
 * long, so the remainder reveals the checksum.
 */
static int strip_sum(const char *path, struct rp_span *file)
{
	uint8_t hash[HASH_BYTES];

	if (file->length % 512 != HASH_BYTES)
		return 0;
	file->length -= HASH_BYTES;
	mbedtls_md(mbedtls_md_info_from_type(MBEDTLS_MD_SHA256), file->data, file->length, hash);
	if (memcmp(hash, file->data + file->length, HASH_BYTES) == 0)
		return 0;
	return file_error(path, "the SHA-256 checksum is wrong; the file is damaged or incomplete");
}

static int read_keys(const char *path, struct rp_span file, struct keys *k)
{
	struct rp_bolt_file f;
	const char *why = NULL;
	int error;

	if (strip_sum(path, &file) != 0)
		return 1;
	if (rp_bolt_open(&f, file, &why) < 0)
		return file_error(path, why);
	error = rp_bolt_each(&f, "key", on_pair, k, &why);
	if (error == -ENOENT)
		return file_error(path, "not an etcd 3 snapshot: the file has no bucket \"key\"");
	if (k->broken)
		return file_error(
			path, "not an etcd 3 snapshot: an entry of the bucket \"key\" is invalid");
	if (error == 0)
		error = rp_bolt_each(&f, "lease", on_lease, k, &why);
	if (error == 0 || error == -ENOENT)
		error = rp_bolt_each(&f, "meta", on_meta, k, &why);
	if (error == 0 || error == -ENOENT)
		error = restore_auth_read(&k->auth, &f, &why);
	if (error < 0 && error != -ENOENT)
		return file_error(path, why ? why : strerror(-error));
	if (k->lease_count > 0)
		qsort(k->leases, k->lease_count, sizeof(k->leases[0]), by_id);
	return 0;
}

/* ---- the node ---- */

/* Returns the number of keys in [from, end) on the node, or -1 after a failure. */
static int64_t count_keys(
	struct client *c, const char *from, size_t from_length, const char *end, size_t end_length)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	Etcdserverpb__RangeResponse *r;
	struct response a;
	int64_t n;

	q.key = (ProtobufCBinaryData){.data = (uint8_t *)from, .len = from_length};
	q.range_end = (ProtobufCBinaryData){.data = (uint8_t *)end, .len = end_length};
	q.count_only = true;
	if (call(c, "/etcdserverpb.KV/Range", &q.base, &a) != 0)
		return -1;
	r = etcdserverpb__range_response__unpack(NULL, a.length, a.data);
	free(a.data);
	if (!r)
		return -1;
	n = r->count;
	etcdserverpb__range_response__free_unpacked(r, NULL);
	return n;
}

static bool is_empty(struct client *c)
{
	int64_t count = count_keys(c, "\0", 1, "\0", 1);

	if (count > 0)
		fprintf(stderr,
			"ringpostctl: the node has %" PRId64
			" keys; restore needs an empty node, or the names of the queues to restore from a backup\n",
			count);
	return count == 0;
}

static struct lease *lease_of(const struct keys *k, const Mvccpb__KeyValue *kv)
{
	struct lease wanted = {.id = kv->lease};

	if (kv->lease == 0 || k->lease_count == 0)
		return NULL;
	return bsearch(&wanted, k->leases, k->lease_count, sizeof(wanted), by_id);
}

/* Grants a lease with its full TTL, as etcd does after a restart. The result is in `a`. */
static void grant(struct client *c, const struct lease *l, struct response *a)
{
	Etcdserverpb__LeaseGrantRequest q = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;

	q.id = l->id;
	q.ttl = l->ttl_s;
	call_silently(c, "/etcdserverpb.Lease/LeaseGrant", &q.base, a);
	free(a->data);
}

/*
 * Grants the leases that keys refer to. `*lost` counts the keys whose lease could not be granted.
 */
static void grant_all(struct client *c, struct keys *k, size_t *lost)
{
	for (size_t i = 0; i < k->count; i++) {
		Mvccpb__KeyValue *kv = k->items[i].kv;
		struct lease *l = lease_of(k, kv);
		struct response a;

		if (l && !l->granted) {
			grant(c, l, &a);
			/* An interrupted restore may have granted the lease. */
			l->granted = !a.failed || strstr(a.text, "lease already exists");
			if (!l->granted)
				fprintf(stderr, "ringpostctl: lease %" PRIx64 ": %s\n", l->id,
					a.text);
		}
		if (kv->lease == 0 || (l && l->granted))
			continue;
		kv->lease = 0;
		(*lost)++;
	}
}

/* Returns true if a txn has been applied. Otherwise grants its leases again if one has expired. */
static bool try_batch(struct client *c, const struct keys *k, const Etcdserverpb__TxnRequest *q,
	const struct item *items, bool *has_expired)
{
	struct response a;

	call_silently(c, "/etcdserverpb.KV/Txn", &q->base, &a);
	free(a.data);
	if (!a.failed)
		return true;
	*has_expired = a.code == RP_GRPC_NOT_FOUND;
	for (size_t i = 0; *has_expired && i < q->n_success; i++) {
		const struct lease *l = lease_of(k, items[i].kv);

		/* The grant of a lease that is still alive fails, and changes nothing. */
		if (l)
			grant(c, l, &a);
	}
	return false;
}

/* Puts the items in one transaction. */
static int put_batch(struct client *c, const struct keys *k, const struct item *items, size_t count)
{
	Etcdserverpb__TxnRequest q = ETCDSERVERPB__TXN_REQUEST__INIT;
	Etcdserverpb__RequestOp ops[BATCH_OPS_MAX], *list[BATCH_OPS_MAX];
	Etcdserverpb__PutRequest puts[BATCH_OPS_MAX];
	bool has_expired = true;
	ProtobufCMessage *r;

	for (size_t i = 0; i < count; i++) {
		etcdserverpb__put_request__init(&puts[i]);
		puts[i].key = items[i].kv->key;
		puts[i].value = items[i].kv->value;
		puts[i].lease = items[i].kv->lease;
		etcdserverpb__request_op__init(&ops[i]);
		ops[i].request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
		ops[i].request_put = &puts[i];
		list[i] = &ops[i];
	}
	q.success = list;
	q.n_success = count;
	/* A restore can take longer than the TTL of a lease. */
	for (unsigned i = 0; has_expired && i < GRANTS_MAX; i++) {
		if (try_batch(c, k, &q, items, &has_expired))
			return 0;
	}
	r = backup_call(c, "/etcdserverpb.KV/Txn", &q.base, &etcdserverpb__txn_response__descriptor,
		(struct rp_span){0});
	if (!r)
		return 1;
	protobuf_c_message_free_unpacked(r, NULL);
	return 0;
}

/* Puts the items from `first` up to `end`. */
static int put_range(struct client *c, const struct keys *k, size_t first, size_t end)
{
	uint64_t done_bytes = 0, total_bytes = 0;

	for (size_t i = first; i < end; i++)
		total_bytes += k->items[i].kv->key.len + k->items[i].kv->value.len;
	for (size_t i = first; i < end;) {
		size_t n = 0, bytes = 0;

		while (n < BATCH_OPS_MAX && i + n < end) {
			const Mvccpb__KeyValue *kv = k->items[i + n].kv;

			bytes += kv->key.len + kv->value.len;
			if (n > 0 && bytes > BATCH_BYTES_MAX)
				break;
			done_bytes += kv->key.len + kv->value.len;
			n++;
		}
		if (put_batch(c, k, &k->items[i], n) != 0) {
			fprintf(stderr, "ringpostctl: only %zu of %zu keys were restored\n", i,
				k->count);
			return 1;
		}
		i += n;
		progress_show("restoring keys", done_bytes, total_bytes);
	}
	progress_clear();
	return 0;
}

/* Returns true for a definition whose queues cannot have all their copies on so many nodes. */
static bool needs_more_nodes(const Mvccpb__KeyValue *kv, size_t nodes)
{
	const struct rp_span key = {kv->key.data, kv->key.len};
	char error[RP_DEFINITION_ERROR_BYTES];
	struct rp_definition *d;
	unsigned copies;

	if (!rp_span_has_prefix(key, rp_span_of(RP_DEFINITION_PREFIX)))
		return false;
	d = rp_definition_parse_stored(key, (struct rp_span){kv->value.data, kv->value.len}, error);
	if (!d)
		return false;
	copies = RP_MAX(rp_definition_policy(d).copies, rp_definition_policy(d).min_copies);
	if (rp_definition_policy(d).durability == RP_QUEUE_REPLICATED)
		copies = RP_MAX(copies, 2u);
	rp_definition_unref(d);
	return copies > nodes;
}

static bool is_quota(const Mvccpb__KeyValue *kv)
{
	const struct rp_span key = {kv->key.data, kv->key.len};

	return rp_span_has_prefix(key, rp_span_of(RP_QUOTA_PREFIX));
}

/*
 * Moves the keys that could refuse the messages behind the other keys, which keep their order. A
 * cluster can exceed a quota, and a queue can ask for more copies after it has got its messages.
 *
 * @return The number of the other keys.
 */
static size_t move_obstacles_last(struct keys *k, size_t nodes)
{
	size_t others = 0;

	for (size_t i = 0; i < k->count; i++) {
		const struct item item = k->items[i];

		if (is_quota(item.kv) || needs_more_nodes(item.kv, nodes))
			continue;
		k->items[i] = k->items[others];
		k->items[others++] = item;
	}
	return others;
}

/*
 * Returns a form of a valid definition with which the present nodes can take the queue's messages.
 * The caller frees the text.
 */
static char *with_fewer_copies(const Mvccpb__KeyValue *saved, size_t nodes)
{
	json_t *object = json_loadb((const char *)saved->value.data, saved->value.len, 0, NULL);
	const char *durability = json_string_value(json_object_get(object, "durability"));
	char *value;

	json_object_del(object, "copies");
	json_object_del(object, "min_copies");
	if (nodes == 1 && durability && strcmp(durability, "replicated") == 0)
		json_object_set_new(object, "durability", json_string("disk"));
	value = json_dumps(object, JSON_COMPACT);
	json_decref(object);
	return value;
}

static void warn_of_copies(const Mvccpb__KeyValue *kv)
{
	char name[RP_ESCAPE_BYTES(RP_DEFINITION_KEY_BYTES)];

	fprintf(stderr,
		"ringpostctl: warning: %s asks for more copies than the cluster has nodes, which can stop its queues; add nodes, or lower copies and min_copies\n",
		rp_escape(name, sizeof(name), kv->key.data, kv->key.len));
}

static int put_with_fewer_copies(
	struct client *c, const struct keys *k, const Mvccpb__KeyValue *saved, size_t nodes)
{
	char *value = with_fewer_copies(saved, nodes);
	Mvccpb__KeyValue kv = *saved;
	int rc;

	warn_of_copies(saved);
	kv.value = bytes_of(value);
	rc = put_batch(c, k, &(struct item){.kv = &kv}, 1);
	free(value);
	return rc;
}

/* Returns the number of permanent members, or 0 after printing a failure. */
static size_t count_nodes(struct client *c)
{
	struct cluster cluster;
	int rc = cluster_open(&cluster, c, c->options);
	size_t count = 0;

	for (size_t i = 0; rc == 0 && i < cluster.nodes->n_nodes; i++)
		count += !cluster.nodes->nodes[i]->edge;
	cluster_close(&cluster);
	return count;
}

/*
 * Makes a call whose response has nothing of interest. Returns 0, or 1 after printing the failure.
 */
static int write_call(struct client *c, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *response, struct rp_span queue)
{
	ProtobufCMessage *r = backup_call(c, path, request, response, queue);

	if (!r)
		return 1;
	protobuf_c_message_free_unpacked(r, NULL);
	return 0;
}

/*
 * Checks that the cluster can take the messages with the definitions of `k`, and plans
 * their places.
 */
static int prepare_queues(struct client *c, const struct keys *k, struct restore_queues *r)
{
	/* Only a cluster in Raft mode takes the messages of a backup. */
	struct rp_catalog definitions = {.has_raft = true};
	int rc;

	for (size_t i = 0; i < k->count; i++) {
		const Mvccpb__KeyValue *kv = k->items[i].kv;
		char error[RP_DEFINITION_ERROR_BYTES];
		struct rp_definition *d;

		if (!rp_span_starts_with(span_of(kv->key), RP_DEFINITION_PREFIX))
			continue;
		d = rp_definition_parse_stored(span_of(kv->key), span_of(kv->value), error);
		if (d)
			rp_catalog_put(&definitions, d);
	}
	rc = restore_queues_prepare(c, r, &definitions);
	rp_catalog_fini(&definitions);
	return rc;
}

static void print_key_summary(const struct keys *k, size_t without_lease)
{
	printf("restored %zu key%s\n", k->count, text_plural(k->count));
	if (k->record_count > 0)
		printf("skipped %zu records of queues and consumers\n", k->record_count);
	if (k->lost_count > 0)
		printf("%zu keys were not restored, such as %s\n", k->lost_count, k->first_lost);
	if (without_lease > 0)
		printf("%zu keys were restored without a lease, because their lease could not be restored\n",
			without_lease);
}

static int interrupted(void)
{
	progress_clear();
	fputs("ringpostctl: the restore is incomplete; remove the cause, and run the same command again\n",
		stderr);
	return 1;
}

/* ---- a snapshot ---- */

static int restore_snapshot(struct client *c, struct keys *k)
{
	size_t without_lease = 0;

	if (!is_empty(c) || restore_auth_prepare(c, &k->auth) != 0)
		return 1;
	if (restore_auth(c, &k->auth, /* resumes= */ false) != 0) {
		fputs("ringpostctl: no key was restored\n", stderr);
		return 1;
	}
	c->restores = true;
	grant_all(c, k, &without_lease);
	if (put_range(c, k, 0, k->count) != 0) {
		fputs("ringpostctl: the restore is incomplete; remove the cause, and restore into a new cluster\n",
			stderr);
		return 1;
	}
	print_key_summary(k, without_lease);
	return 0;
}

/* ---- a whole backup ---- */

static char *marker_format(
	char text[MARKER_BYTES], const struct restore_queues *r, enum stage stage)
{
	static const char *const names[STAGE_COUNT] = {
		[STAGE_KEYS] = "keys", [STAGE_MESSAGES] = "messages", [STAGE_END] = "end"};
	char *end = text;

	for (size_t i = 0; i < BACKUP_HASH_BYTES; i++)
		end += sprintf(end, "%02x", r->hash[i]);
	sprintf(end, " %s", names[stage]);
	return text;
}

/*
 * Makes a linearizable read of the marker. `stage` receives STAGE_COUNT for the marker of another
 * backup. Returns 0, or 1 after printing the failure.
 */
static int marker_read(struct client *c, const struct restore_queues *r, enum stage *stage)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	Etcdserverpb__RangeResponse *reply;
	char text[MARKER_BYTES];

	q.key = bytes_of(RP_RESTORE_KEY);
	reply = backup_call(c, "/etcdserverpb.KV/Range", &q.base,
		&etcdserverpb__range_response__descriptor, (struct rp_span){0});
	if (!reply)
		return 1;
	*stage = reply->n_kvs > 0 ? STAGE_COUNT : STAGE_NONE;
	for (enum stage s = STAGE_KEYS; reply->n_kvs > 0 && s < STAGE_COUNT; s++) {
		if (rp_span_is(span_of(reply->kvs[0]->value), marker_format(text, r, s)))
			*stage = s;
	}
	etcdserverpb__range_response__free_unpacked(reply, NULL);
	return 0;
}

static int marker_write(struct client *c, const struct restore_queues *r, enum stage stage)
{
	Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
	char text[MARKER_BYTES];

	q.key = bytes_of(RP_RESTORE_KEY);
	q.value = bytes_of(marker_format(text, r, stage));
	return write_call(
		c, KV_PUT, &q.base, &etcdserverpb__put_response__descriptor, (struct rp_span){0});
}

static int marker_delete(struct client *c)
{
	Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;

	q.key = bytes_of(RP_RESTORE_KEY);
	return write_call(c, KV_DELETE, &q.base, &etcdserverpb__delete_range_response__descriptor,
		(struct rp_span){0});
}

/* Checks that the cluster is empty, or has an interrupted restore of this backup. */
static int check_cluster(struct client *c, const struct restore_queues *r, enum stage stage)
{
	if (stage == STAGE_COUNT) {
		fputs("ringpostctl: the cluster has an interrupted restore of another backup; continue with that file, or restore into a new cluster\n",
			stderr);
		return 1;
	}
	if (stage != STAGE_NONE)
		return 0;
	if (!is_empty(c))
		return 1;
	if (r->cluster_queue_count == 0)
		return restore_auth_check(c);
	fprintf(stderr,
		"ringpostctl: the cluster has %zu durable queue%s; restore needs an empty cluster, or the names of the queues to restore\n",
		r->cluster_queue_count, text_plural(r->cluster_queue_count));
	return 1;
}

/*
 * Puts the keys, with definitions that accept the messages in place of those from
 * `first_obstacle` on.
 */
static int put_first_keys(
	struct client *c, const struct keys *k, size_t first_obstacle, size_t nodes)
{
	if (put_range(c, k, 0, first_obstacle) != 0)
		return 1;
	for (size_t i = first_obstacle; i < k->count; i++) {
		if (is_quota(k->items[i].kv))
			continue;
		if (put_with_fewer_copies(c, k, k->items[i].kv, nodes) != 0)
			return 1;
	}
	return 0;
}

/* Runs the stages from `stage` on. Returns 0, or 1 after printing the failure. */
static int run_stages(struct client *c, struct keys *k, struct restore_queues *r, enum stage stage)
{
	const size_t nodes = count_nodes(c);
	size_t first_obstacle, without_lease = 0;

	if (nodes == 0)
		return 1;
	first_obstacle = move_obstacles_last(k, nodes);
	if (stage == STAGE_NONE && marker_write(c, r, STAGE_KEYS) != 0)
		return 1;
	if (restore_auth(c, &k->auth, /* resumes= */ stage != STAGE_NONE) != 0)
		return 1;
	c->restores = true;
	if (stage <= STAGE_KEYS) {
		grant_all(c, k, &without_lease);
		if (put_first_keys(c, k, first_obstacle, nodes) != 0)
			return 1;
	}
	if (stage <= STAGE_MESSAGES) {
		if (marker_write(c, r, STAGE_MESSAGES) != 0 || restore_queues_fill(c, r) != 0)
			return 1;
		if (marker_write(c, r, STAGE_END) != 0)
			return 1;
	}
	restore_queues_finish(c, r);
	if (put_range(c, k, first_obstacle, k->count) != 0)
		return 1;
	print_key_summary(k, without_lease);
	return marker_delete(c);
}

static int restore_whole(struct client *c, struct keys *k, struct restore_queues *r)
{
	enum stage stage;

	if (marker_read(c, r, &stage) != 0 || restore_queues_list(c, r) != 0)
		return 1;
	if (check_cluster(c, r, stage) != 0 || restore_auth_prepare(c, &k->auth) != 0)
		return 1;
	if (stage != STAGE_END && prepare_queues(c, k, r) != 0)
		return 1;
	if (stage != STAGE_NONE)
		puts("continuing an interrupted restore");
	return run_stages(c, k, r, stage) == 0 ? 0 : interrupted();
}

/* ---- selected queues ---- */

/* Returns the queue whose definition or JetStream consumer a key is, or an empty span. */
static struct rp_span queue_of_key(const Mvccpb__KeyValue *kv)
{
	const struct rp_definition_key key = rp_definition_key_parse(span_of(kv->key));

	if (key.kind != RP_DEFINITION_QUEUE && key.kind != RP_DEFINITION_GROUP)
		return (struct rp_span){0};
	return key.name;
}

/* Keeps only the keys of the selected queues. */
static void keep_selected(struct keys *k, const struct restore_queues *r)
{
	size_t kept = 0;

	for (size_t i = 0; i < k->count; i++) {
		const struct rp_span queue = queue_of_key(k->items[i].kv);

		if (queue.length > 0 && restore_queues_selects(r, queue))
			k->items[kept++] = k->items[i];
		else
			mvccpb__key_value__free_unpacked(k->items[i].kv, NULL);
	}
	k->count = kept;
}

/* Returns true if the backup has a key or a message of a queue that matches a pattern. */
static bool has_match(const struct keys *k, const struct restore_queues *r, const char *pattern)
{
	for (size_t i = 0; i < r->count; i++) {
		if (rp_glob_match(pattern, r->queues[i].name.data, r->queues[i].name.length))
			return true;
	}
	for (size_t i = 0; i < k->count; i++) {
		const struct rp_span queue = queue_of_key(k->items[i].kv);

		if (rp_glob_match(pattern, queue.data, queue.length))
			return true;
	}
	return false;
}

/* Gives the key of `kv` a value, if the key has the value `old`. NULL stands for a missing key. */
static int put_if(
	struct client *c, const Mvccpb__KeyValue *kv, const char *old, ProtobufCBinaryData value)
{
	Etcdserverpb__TxnRequest q = ETCDSERVERPB__TXN_REQUEST__INIT;
	Etcdserverpb__Compare compare = ETCDSERVERPB__COMPARE__INIT, *compares = &compare;
	Etcdserverpb__RequestOp op = ETCDSERVERPB__REQUEST_OP__INIT, *ops = &op;
	Etcdserverpb__PutRequest put = ETCDSERVERPB__PUT_REQUEST__INIT;

	/* By default, a compare tests that the version of its key is 0. */
	compare.key = kv->key;
	if (old) {
		compare.target = ETCDSERVERPB__COMPARE__COMPARE_TARGET__VALUE;
		compare.target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_VALUE;
		compare.value = bytes_of(old);
	}
	put.key = kv->key;
	put.value = value;
	op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
	op.request_put = &put;
	q.compare = &compares;
	q.n_compare = 1;
	q.success = &ops;
	q.n_success = 1;
	return write_call(c, "/etcdserverpb.KV/Txn", &q.base,
		&etcdserverpb__txn_response__descriptor, queue_of_key(kv));
}

/* Adds a key that the cluster lacks, in a form that accepts the messages. */
static int add_key(struct client *c, const Mvccpb__KeyValue *kv, size_t nodes)
{
	char *value = needs_more_nodes(kv, nodes) ? with_fewer_copies(kv, nodes) : NULL;
	int rc = put_if(c, kv, /* old= */ NULL, value ? bytes_of(value) : kv->value);

	free(value);
	return rc;
}

/* Gives a key its saved value, if add_key() has put another form. */
static int complete_key(struct client *c, const Mvccpb__KeyValue *kv, size_t nodes)
{
	char *value;
	int rc;

	if (!needs_more_nodes(kv, nodes))
		return 0;
	warn_of_copies(kv);
	value = with_fewer_copies(kv, nodes);
	rc = put_if(c, kv, value, kv->value);
	free(value);
	return rc;
}

/* The cluster may be in use, so the nodes check the definitions as they would for any client. */
static int restore_selected(
	struct client *c, const char *path, struct keys *k, struct restore_queues *r)
{
	enum stage stage;
	size_t nodes;

	keep_selected(k, r);
	for (size_t i = 0; i < r->selection_count; i++) {
		if (has_match(k, r, r->selection[i]))
			continue;
		fprintf(stderr,
			"ringpostctl: %s: the backup has no message and no definition of a queue \"%s\"\n",
			path, ESCAPED(r->selection[i]));
		return 1;
	}
	/* The read of the marker brings the node's list of the queues up to date. */
	if (marker_read(c, r, &stage) != 0 || restore_queues_list(c, r) != 0)
		return 1;
	if (stage != STAGE_NONE && stage != STAGE_COUNT) {
		fputs("ringpostctl: the cluster has an interrupted restore of the whole backup; continue that restore, without the names of queues\n",
			stderr);
		return 1;
	}
	nodes = count_nodes(c);
	if (nodes == 0 || prepare_queues(c, k, r) != 0)
		return 1;
	for (size_t i = 0; i < k->count; i++) {
		if (add_key(c, k->items[i].kv, nodes) != 0)
			return interrupted();
	}
	if (restore_queues_fill(c, r) != 0)
		return interrupted();
	for (size_t i = 0; i < k->count; i++) {
		if (complete_key(c, k->items[i].kv, nodes) != 0)
			return interrupted();
	}
	restore_queues_finish(c, r);
	return 0;
}

/* ---- the input ---- */

/* Makes a linearizable read. Returns 0, or 1 after printing an error, such as a missing login. */
static int read_barrier(struct client *c)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	struct response a;
	int status;

	q.key = bytes_of("/ringpost/");
	status = call(c, "/etcdserverpb.KV/Range", &q.base, &a);
	free(a.data);
	return status;
}

/* Returns 0, or 1 after printing why the cluster's version is unknown or too old for a file. */
static int check_version(struct client *c, const char *path, unsigned version)
{
	if (version <= RP_CLUSTER_VERSION_FIRST || version <= backup_cluster_version(c))
		return 0;
	/*
	 * A new cluster gets its version when its last member has started, and this node may not
	 * have applied that Raft entry yet.
	 */
	if (read_barrier(c) != 0)
		return 1;
	if (version <= backup_cluster_version(c))
		return 0;
	fprintf(stderr,
		"ringpostctl: %s: the file needs the cluster version " RP_CLUSTER_VERSION_FORMAT
		", which the cluster does not report; upgrade all nodes to that release, and run `ringpostctl upgrade finish`, or start all members if the cluster is new\n",
		path, version);
	return 1;
}

static int restore_contents(
	struct client *c, const char *path, struct keys *k, struct restore_queues *r)
{
	if (k->lost_count > 0 && !c->options->accept_loss) {
		fprintf(stderr,
			"ringpostctl: %s: the snapshot has %zu keys under /q/, /queue/ or /_ringpost/, such as %s, which a node cannot store; move the keys and take a new snapshot, or add --accept-loss to restore without them\n",
			path, k->lost_count, k->first_lost);
		return 1;
	}
	if (!k->is_backup && r->selection_count > 0)
		return file_error(path,
			"a snapshot has no queues to select; omit the names, or give a backup");
	if (k->omitted_queues[0] != '\0' && !c->options->without_messages) {
		fprintf(stderr,
			"ringpostctl: %s: the snapshot lacks the unfinished messages and tasks of the queues %s; restore a file of `ringpostctl backup` instead, or add --without-messages to restore empty queues\n",
			path, k->omitted_queues);
		return 1;
	}
	c->acts_as_root = true;
	if (client_connect(c) != 0 || check_version(c, path, k->cluster_version) != 0)
		return 1;
	if (!k->is_backup)
		return restore_snapshot(c, k);
	return r->selection_count > 0 ? restore_selected(c, path, k, r) : restore_whole(c, k, r);
}

static int restore_from(struct client *c, const char *path, struct rp_span file)
{
	struct restore_queues r = {
		.selection = c->options->argv + 1, .selection_count = (size_t)c->options->argc - 1};
	const char *why = restore_queues_read(&r, &file);
	struct keys k = {.is_backup = r.parts.data != NULL};
	int rc = why ? file_error(path, why) : read_keys(path, file, &k);

	if (rc == 0) {
		keep_last(&k);
		rc = restore_contents(c, path, &k, &r);
	}
	keys_free(&k);
	free(r.queues);
	return rc;
}

/* Copies the rest of `from` to `to`. Returns 0 or an errno value. */
static int stream_copy(int from, FILE *to)
{
	uint8_t chunk[64 << 10];

	for (;;) {
		ssize_t length = read(from, chunk, sizeof(chunk));

		if (length < 0)
			return errno;
		if (length == 0)
			return fflush(to) == 0 ? 0 : errno;
		if (fwrite(chunk, (size_t)length, 1, to) != 1)
			return errno;
	}
}

/*
 * Copies a stream to a file without a name, because the checksum at the stream's end is verified
 * before anything is restored. Returns the file's descriptor, or -1 after printing the failure.
 */
static int spool(const char *name, int stream)
{
	const char *folder = getenv("TMPDIR") ?: "/var/tmp";
	char *path = rp_format("%s/ringpost-restore.XXXXXX", folder);
	int fd = mkostemp(path, O_CLOEXEC);
	int error = errno;

	if (fd >= 0) {
		FILE *file = fdopen(dup(fd), "w");

		RP_ASSERT(file != NULL);
		unlink(path);
		error = stream_copy(stream, file);
		fclose(file);
	}
	free(path);
	if (fd >= 0 && error == 0)
		return fd;
	fprintf(stderr,
		"ringpostctl: cannot copy %s to %s: %s; set TMPDIR to a writable directory with space for the backup\n",
		name, folder, strerror(error));
	if (fd >= 0)
		close(fd);
	return -1;
}

static int restore_file(struct client *c, const char *name, int fd)
{
	struct stat st;
	void *data;
	int rc;

	if (fstat(fd, &st) < 0)
		return file_error(name, strerror(errno));
	if (st.st_size == 0)
		return file_error(name, "the file is empty");
	data = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_PRIVATE, fd, 0);
	if (data == MAP_FAILED)
		return file_error(name, strerror(errno));
	rc = restore_from(c, name, (struct rp_span){data, (size_t)st.st_size});
	munmap(data, (size_t)st.st_size);
	return rc;
}

/* Restores from a file, or from a stream such as a pipe. */
static int restore_input(struct client *c, const char *name, int fd)
{
	bool is_whole_file = lseek(fd, 0, SEEK_CUR) == 0;
	int copy, rc;

	if (isatty(fd))
		return bad_usage("%s is a terminal; redirect it, or give the name of a file", name);
	if (is_whole_file)
		return restore_file(c, name, fd);
	copy = spool(name, fd);
	if (copy < 0)
		return 1;
	rc = restore_file(c, name, copy);
	close(copy);
	return rc;
}

/* Returns true if a file is member/snap/db of a directory in which etcd has run. */
static bool is_database_of_etcd(const char *path)
{
	char real[PATH_MAX];

	if (!realpath(path, real) || strcmp(strrchr(real, '/'), "/db") != 0)
		return false;
	return rp_etcd_folder_origin(dirname(dirname(real))) == RP_ETCD_FOLDER_USED;
}

int restore(struct client *c, const struct options *o)
{
	const char *path = o->argv[0];
	int fd, rc;

	if (strcmp(path, BACKUP_STANDARD_STREAM) == 0)
		return restore_input(c, "standard input", STDIN_FILENO);
	if (is_database_of_etcd(path))
		return file_error(path,
			"this is the database of a server of etcd, which can lack the last writes; start etcd, run `etcdctl snapshot save FILE`, and restore that file");
	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return file_error(path, strerror(errno));
	rc = restore_input(c, path, fd);
	close(fd);
	return rc;
}

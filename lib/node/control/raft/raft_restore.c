/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reads the bbolt database of an etcd snapshot, and writes its keys, leases, users and roles as an
 * image of the store. lib/api/etcd/snapshot.c writes the same buckets.
 */

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include <base/util/arena.h>
#include <base/util/escape.h>
#include <base/util/protobuf.h>
#include <kv/snapshot/bolt.h>
#include <model/record.h>
#include <node/conf/prefixes.h>
#include <node/control/core/key_space.h>

#include "raft_priv.h"

/* A revision is 8 bytes, '_' and 8 bytes. A tombstone has one more byte. */
#define REVISION_BYTES 17
/* A bbolt file is a multiple of this size, and a saved snapshot ends with a checksum. */
#define SECTOR_BYTES 512

/* A version of a key that the node cannot serve. */
struct unserved {
	struct rp_span key;
	int64_t revision;
	bool deleted;
};

struct restore {
	struct rp_policy *policy;
	struct unserved *unserved;
	uint32_t unserved_count, unserved_size;
	struct rp_bytebuf items;
	int64_t revision, compacted, applied_index;
	struct rp_span omitted_queues;
	uint32_t members;
	uint8_t version;
	const char *kind; /* the part of a hidden key that precedes the name of a user or a role */
};

static int64_t number_of(struct rp_span s)
{
	struct rp_reader r = rp_reader_of(s.data, s.length);

	return (int64_t)rp_read_be64(&r);
}

static bool span_is(struct rp_span s, const char *text)
{
	return s.length == strlen(text) && memcmp(s.data, text, s.length) == 0;
}

/* Reads an mvccpb.KeyValue. */
static bool on_key(void *ctx, struct rp_span key, struct rp_span value)
{
	struct rp_kv_image_item item = {
		.mod_revision = number_of(key), .deleted = key.length > REVISION_BYTES};
	struct rp_reader r = rp_pb_reader(value);
	struct restore *x = ctx;
	struct rp_span none = {0};
	struct rp_pb_field f;
	bool reserved;

	while (rp_pb_next(&r, &f)) {
		if (f.number == 1)
			item.key = f.bytes;
		else if (f.number == 2)
			item.create_revision = (int64_t)f.value;
		else if (f.number == 4)
			item.version = (int64_t)f.value;
		else if (f.number == 5)
			item.value = f.bytes;
		else if (f.number == 6)
			item.lease = (int64_t)f.value;
	}
	x->revision = RP_MAX(x->revision, item.mod_revision);
	reserved = rp_kv_is_hidden(item.key) || control_key_is_for_queues(item.key, none);
	if (item.key.length > 0 && !reserved)
		rp_kv_image_write_item(&item, rp_raft_put, &x->items);
	/*
	 * A snapshot of broadcast mode has the records of its queues, which the nodes write again.
	 */
	if (reserved ? !rp_route_is_record(item.key, item.value)
		     : rp_policy_is_confined(x->policy, item.key, none)) {
		x->unserved = rp_array_grow(x->unserved, &x->unserved_size,
			(uint64_t)x->unserved_count + 1, sizeof(x->unserved[0]));
		x->unserved[x->unserved_count++] =
			(struct unserved){item.key, item.mod_revision, item.deleted};
	}
	return !r.bad && key.length >= REVISION_BYTES;
}

/* Reads a leasepb.Lease. */
static bool on_lease(void *ctx, struct rp_span key, struct rp_span value)
{
	struct rp_reader r = rp_pb_reader(value);
	struct restore *x = ctx;
	struct rp_pb_field f;

	while (rp_pb_next(&r, &f))
		if (f.number == 2 && number_of(key) != 0)
			rp_kv_image_write_lease(
				number_of(key), (int64_t)f.value, rp_raft_put, &x->items);
	return !r.bad;
}

static bool on_auth_record(void *ctx, struct rp_span name, struct rp_span value)
{
	static const char prefix[] = RP_KV_HIDDEN_PREFIX "auth/";
	struct rp_bytebuf key = {0};
	struct restore *x = ctx;

	rp_bytebuf_append(&key, prefix, sizeof(prefix) - 1);
	rp_bytebuf_append(&key, x->kind, strlen(x->kind));
	rp_bytebuf_append(&key, name.data, name.length);
	rp_kv_image_write_item(
		&(struct rp_kv_image_item){
			.key = rp_bytebuf_span(&key), .value = value, .version = 1},
		rp_raft_put, &x->items);
	rp_bytebuf_free(&key);
	return true;
}

static bool on_auth(void *ctx, struct rp_span key, struct rp_span value)
{
	struct restore *x = ctx;
	char text[24] = "";

	if (span_is(key, "authRevision")) {
		x->kind = "revision";
		snprintf(text, sizeof(text), "%" PRId64, number_of(value));
	} else if (span_is(key, "authEnabled") && value.length == 1 && value.data[0] != 0) {
		x->kind = "enabled";
	} else {
		return true;
	}
	return on_auth_record(
		x, (struct rp_span){0}, (struct rp_span){(uint8_t *)text, strlen(text)});
}

static bool on_meta(void *ctx, struct rp_span key, struct rp_span value)
{
	struct restore *x = ctx;

	if (span_is(key, "finishedCompactRev") || span_is(key, "scheduledCompactRev"))
		x->compacted = RP_MAX(x->compacted, number_of(value));
	else if (span_is(key, RP_CLUSTER_VERSION_SNAPSHOT_KEY))
		x->version = (uint8_t)number_of(value);
	else if (span_is(key, RP_OMITTED_QUEUES_KEY))
		x->omitted_queues = value;
	else if (span_is(key, "consistent_index"))
		x->applied_index = number_of(value);
	return true;
}

static bool on_member(void *ctx, struct rp_span key, struct rp_span value)
{
	((struct restore *)ctx)->members++;
	return true;
}

static const char *convert(struct rp_span bytes, struct restore *x)
{
	static const struct {
		const char *name, *kind;
		bool (*visit)(void *ctx, struct rp_span key, struct rp_span value);
	} buckets[] = {{"key", NULL, on_key}, {"meta", NULL, on_meta}, {"lease", NULL, on_lease},
		{"auth", NULL, on_auth}, {"authUsers", "user/", on_auth_record},
		{"authRoles", "role/", on_auth_record}, {"members", NULL, on_member}};
	const char *why = "a record is malformed";
	struct rp_bolt_file file;

	if (rp_bolt_open(&file, bytes, &why) != 0)
		return why;
	for (size_t i = 0; i < RP_ARRAY_SIZE(buckets); i++) {
		int status;

		x->kind = buckets[i].kind;
		status = rp_bolt_each(&file, buckets[i].name, buckets[i].visit, x, &why);
		if (status != 0 && (status != -ENOENT || i == 0))
			return status == -EINVAL ? why : "a record is malformed or missing";
	}
	return NULL;
}

static int key_order(struct rp_span a, struct rp_span b)
{
	int c = memcmp(a.data, b.data, RP_MIN(a.length, b.length));

	return c != 0 ? c : (a.length > b.length) - (a.length < b.length);
}

/* Sorts by key, and the latest version of a key first. */
static int unserved_order(const void *a, const void *b)
{
	const struct unserved *x = a, *y = b;
	int c = key_order(x->key, y->key);

	return c != 0 ? c : (x->revision < y->revision) - (x->revision > y->revision);
}

/* Counts the unserved keys that exist at the snapshot's revision, and copies the first of them. */
static void losses_count(struct restore *x, struct raft_restored *out)
{
	if (x->unserved_count > 0)
		qsort(x->unserved, x->unserved_count, sizeof(x->unserved[0]), unserved_order);
	for (uint32_t i = 0; i < x->unserved_count; i++) {
		const struct unserved *u = &x->unserved[i];

		if (u->deleted || (i > 0 && key_order(u->key, u[-1].key) == 0))
			continue;
		if (out->lost_keys++ == 0)
			rp_escape(out->first_lost_key, sizeof(out->first_lost_key), u->key.data,
				u->key.length);
	}
}

/* Returns true if etcd has run with the database, which has `bytes` bytes. */
static bool is_etcd_directory(const struct rp_conf *conf, const struct restore *x, off_t bytes)
{
	enum rp_etcd_folder_origin origin;
	char folder[PATH_MAX];

	snprintf(folder, sizeof(folder), "%s/" RP_ETCD_FOLDER, conf->data_dir);
	origin = rp_etcd_folder_origin(folder);
	if (origin != RP_ETCD_FOLDER_UNKNOWN)
		return origin == RP_ETCD_FOLDER_USED;
	if (bytes % SECTOR_BYTES != 0)
		return false;
	/* etcd's log is in another directory. A restore applies one entry for each member. */
	return x->applied_index > RP_MAX(RP_MAX(x->members, 1u), conf->initial_cluster.count);
}

const char *raft_restore_read(
	const struct rp_conf *conf, struct rp_bytebuf *image, struct raft_restored *out)
{
	struct restore x = {.revision = 1, .compacted = -1};
	const char *why = "the file cannot be read";
	void *bytes = MAP_FAILED;
	char path[PATH_MAX];
	struct stat st;
	int fd;

	snprintf(path, sizeof(path), "%s/member/snap/db", conf->data_dir);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return errno == ENOENT ? NULL : why;
	if (fstat(fd, &st) == 0)
		bytes = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_PRIVATE, fd, 0);
	close(fd);
	if (bytes == MAP_FAILED)
		return why;
	x.policy = rp_conf_prefix_policy(conf);
	why = convert((struct rp_span){bytes, (size_t)st.st_size}, &x);
	losses_count(&x, out);
	rp_omitted_queues_describe(x.omitted_queues, out->omitted_queues);
	out->is_etcd_directory = is_etcd_directory(conf, &x, st.st_size);
	free(x.unserved);
	rp_policy_destroy(x.policy);
	munmap(bytes, (size_t)st.st_size);
	rp_kv_image_write_head(RP_MAX(x.revision, x.compacted), x.compacted, rp_raft_put, image);
	rp_bytebuf_append(image, x.items.data, x.items.length);
	rp_bytebuf_free(&x.items);
	out->members = x.members;
	out->version = x.version;
	if (!why && image->length > UINT32_MAX / 2)
		return "the keys are larger than 2 GiB";
	return why || rp_kv_image_is_valid(rp_bytebuf_span(image))
		       ? why
		       : "the revisions are out of order";
}

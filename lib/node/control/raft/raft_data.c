/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Opens the data directory, and gives a new directory its identity. Founders derive their ids from
 * the configuration as etcd does. The peers decide whether a new node is a founder, and give any
 * other node its id; see raft_wait.c.
 */

#include <endian.h>
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

#include <mbedtls/md.h>

#include <base/util/alloc.h>
#include <base/util/log.h>
#include <node/control/raft/join_wire.h>

#include "raft_priv.h"

/* Returns the first 8 bytes of the SHA-1 hash of a buffer, and frees the buffer. */
static uint64_t id_of(struct rp_bytebuf *b)
{
	uint8_t hash[20] = {0};
	struct rp_reader r = rp_reader_of(hash, sizeof(hash));

	RP_ASSERT(mbedtls_md(mbedtls_md_info_from_type(MBEDTLS_MD_SHA1), b->data, b->length,
			  hash) == 0);
	rp_bytebuf_free(b);
	return rp_read_be64(&r);
}

/* Makes a UUID whose first half is `half`, and for which rp_conf_uuid_id() returns `id`. */
static void uuid_make(uint8_t uuid[RP_UUID_BYTES], uint64_t half, uint64_t id)
{
	struct rp_writer w = rp_writer_of(uuid, RP_UUID_BYTES);

	rp_write_be64(&w, half);
	rp_write_be64(&w, half ^ id);
}

static uint64_t random_number(void)
{
	uint64_t number;

	RP_ASSERT(getrandom(&number, sizeof(number), 0) == sizeof(number));
	return number;
}

static int text_order(const void *a, const void *b)
{
	return strcmp(*(char *const *)a, *(char *const *)b);
}

static uint64_t founder_id(const struct rp_conf *conf, const char *urls)
{
	char copy[RP_CONF_MEMBER_URLS_BYTES], *rest = strcpy(copy, urls), *sorted[sizeof(copy) / 8];
	struct rp_bytebuf b = {0};
	uint8_t uuid[RP_UUID_BYTES];
	size_t count = 0;

	if (rp_conf_uuid_parse(conf->node, uuid) == 0)
		return rp_conf_uuid_id(uuid);
	while (rest)
		sorted[count++] = strsep(&rest, ",");
	qsort(sorted, count, sizeof(sorted[0]), text_order);
	for (size_t i = 0; i < count; i++)
		rp_bytebuf_append(&b, sorted[i], strlen(sorted[i]));
	rp_bytebuf_append(&b, conf->initial_cluster_token, strlen(conf->initial_cluster_token));
	return id_of(&b);
}

static int founder_order(const void *a, const void *b)
{
	uint64_t x = ((const struct rp_raft_member *)a)->id,
		 y = ((const struct rp_raft_member *)b)->id;

	return (x > y) - (x < y);
}

/* Refuses a cluster that has ever had a node older than RP_FOUNDING_VERSION_MIN. Returns false. */
static bool refuse_early_cluster(struct rp_control_data *d, const struct rp_conf *conf, char *error)
{
	snprintf(error, RP_STORAGE_ERROR_BYTES,
		"data_dir %s: a release before " RP_CLUSTER_VERSION_FORMAT
		" has created this cluster, and release " RP_VERSION
		" cannot read such data; the directory is unchanged, so keep the old release, or move data_dir away to start without the data",
		conf->data_dir, RP_FOUNDING_VERSION_MIN);
	d->has_wrong_version = true;
	return false;
}

/* Refuses data that this release cannot read. The version 0 is unknown. */
static bool version_check(
	struct rp_control_data *d, const struct rp_conf *conf, uint8_t version, char *error)
{
	if (version != 0 && version < RP_CLUSTER_VERSION_FIRST)
		return refuse_early_cluster(d, conf, error);
	if (version <= RP_CLUSTER_VERSION_MAX)
		return true;
	snprintf(error, RP_STORAGE_ERROR_BYTES,
		"data_dir %s: release " RP_VERSION
		" is too old for the cluster version " RP_CLUSTER_VERSION_FORMAT
		"; install release " RP_CLUSTER_VERSION_FORMAT
		" on this node, and keep the directory, which is intact",
		conf->data_dir, version, version);
	d->has_wrong_version = true;
	return false;
}

/* Lists the founders and reads a restored snapshot. Both determine the identity. */
static bool found(struct rp_control_data *d, const struct rp_conf *conf,
	struct rp_storage_identity *identity, char *error)
{
	const struct rp_conf_members *m = &d->members;
	struct rp_bytebuf b = {0};
	struct raft_restored restored = {0};
	const char *damage = raft_restore_read(conf, &d->import, &restored);
	uint64_t cluster;

	/* A snapshot cannot be too old. */
	if (restored.version > RP_CLUSTER_VERSION_MAX)
		return version_check(d, conf, restored.version, error);
	d->import_version = restored.version;
	memcpy(d->omitted_queues, restored.omitted_queues, sizeof(d->omitted_queues));
	if (restored.is_etcd_directory) {
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"data_dir %s: the folder member is that of a server of etcd, and its database can lack the last writes; start etcd with that directory, run `etcdctl snapshot save FILE` and `etcdutl snapshot restore FILE --data-dir NEW` (etcdctl with etcd 3.4), and give this node the directory NEW",
			conf->data_dir);
		return false;
	}
	if (!damage && d->import.length == 0 && rp_etcd_folder_exists(d->storage))
		damage = "the folder member lacks that file";
	if (damage || (restored.members > 1 && conf->initial_cluster.count == 0)) {
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"data_dir %s: cannot import member/snap/db: %s; %s", conf->data_dir,
			damage ? damage : "the snapshot was restored for several members",
			damage ? "restore the snapshot again" : "set initial_cluster");
		return false;
	}
	if (restored.lost_keys > 0 && !conf->restore_accept_loss) {
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"data_dir %s: the restored snapshot has %u keys under /q/, /queue/, /_ringpost/, local_prefix or zone_prefix, such as %s, which this node cannot serve; move the keys and take a new snapshot, or set restore_accept_loss to start without them",
			conf->data_dir, restored.lost_keys, restored.first_lost_key);
		return false;
	}
	if (restored.lost_keys > 0)
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
			"raft: restore_accept_loss: %u keys of the snapshot are not restored, such as %s",
			restored.lost_keys, restored.first_lost_key);
	for (unsigned i = 0; i < m->count; i++) {
		d->founders[i].id = founder_id(conf, m->at[i].urls);
		strcpy(d->founders[i].peer_urls, m->at[i].urls);
	}
	if (rp_conf_uuid_parse(conf->node, identity->node) != 0)
		uuid_make(identity->node, random_number(), d->founders[m->own].id);
	identity->origin = conf->initial_cluster.count > 0 ? RP_STORAGE_LISTED : RP_STORAGE_FOUNDED;
	d->founder_count = m->count;
	qsort(d->founders, m->count, sizeof(d->founders[0]), founder_order);
	for (unsigned i = 0; i < m->count; i++)
		rp_raft_put64(&b, htobe64(d->founders[i].id));
	/* Founders with different snapshots must derive different cluster ids. */
	rp_bytebuf_append(&b, d->import.data, d->import.length);
	if (d->import_version != 0)
		rp_raft_put8(&b, d->import_version);
	cluster = id_of(&b);
	uuid_make(identity->cluster, cluster * 0x9e3779b97f4a7c15, cluster);
	return true;
}

/* ---- a new directory ---- */

/* A restored snapshot overrides initial_cluster_state, as in etcd. */
static bool may_found(const struct rp_control_data *d, const struct rp_conf *conf)
{
	return strcasecmp(conf->initial_cluster_state, "existing") != 0 || d->import.length > 0;
}

/*
 * Returns true if the operator knows that a snapshot has no messages, or has brought their files.
 */
static bool accepts_omission(const struct rp_control_data *d, const struct rp_conf *conf)
{
	return conf->restore_without_messages || rp_storage_has_queues(d->storage);
}

/*
 * Refuses a snapshot that lacks the items of its queues, unless this node or another founder
 * accepts that.
 */
static bool omission_check(const struct rp_control_data *d, const struct rp_conf *conf,
	bool has_peer_accepted, char *error)
{
	if (d->omitted_queues[0] == '\0' || has_peer_accepted || accepts_omission(d, conf))
		return true;
	snprintf(error, RP_STORAGE_ERROR_BYTES,
		"data_dir %.200s: the restored snapshot lacks the unfinished messages and tasks of the queues %s; restore a file of `ringpostctl backup` instead, or set restore_without_messages to start with empty queues",
		conf->data_dir, d->omitted_queues);
	return false;
}

/* Makes the checks of a new member that need no contact with the peers, and fills `as_founder`. */
static bool new_directory_prepare(
	struct rp_control_data *d, const struct rp_conf *conf, char *error)
{
	const char *why = NULL;

	if (!found(d, conf, &d->as_founder, error))
		return false;
	if (d->members.count == 1 &&
		!omission_check(d, conf, /* has_peer_accepted= */ false, error))
		return false;
	if (!conf->edge && rp_storage_is_of_edge(d->storage))
		why = "data_dir belongs to an edge node; set the option edge, or empty data_dir to start a permanent member";
	else if (conf->edge && d->import.length > 0)
		why = "edge: data_dir has a restored snapshot, but an edge node cannot found a cluster; remove the option, or empty data_dir";
	else if (d->members.count == 1 && !may_found(d, conf))
		why = "initial_cluster_state: cannot join the existing cluster: initial_cluster names no other member; list the members there";
	else if (d->members.count > 1 && conf->force_new_cluster)
		why = "--force-new-cluster is given, although data_dir is empty; remove that flag";
	else if (d->members.count == 1 && d->import.length == 0 && rp_conf_needs_stored_auth(conf))
		why = RP_CONF_TEXT_OPEN;
	if (why)
		snprintf(error, RP_STORAGE_ERROR_BYTES, "%s", why);
	return why == NULL;
}

static bool new_directory_init(
	struct rp_control_data *d, struct rp_storage_identity identity, char *error)
{
	identity.disk = random_number() | 1;
	return rp_storage_init(d->storage, &identity, error) &&
	       rp_storage_load(d->storage, &d->stored, error);
}

static void join_prepare(struct rp_join *j, const struct rp_storage_identity *identity,
	const struct rp_conf_members *m, const struct rp_conf *conf)
{
	memcpy(j->self.cluster, identity->cluster, RP_UUID_BYTES);
	j->self.is_edge = conf->edge;
	j->self.founder = conf->edge ? random_number() | 1 : rp_conf_uuid_id(identity->node);
	j->self.token = raft_join_token(conf);
	strcpy(j->self.name, m->at[m->own].name);
	strcpy(j->self.urls, m->at[m->own].urls);
	for (unsigned i = 0; i < m->count; i++)
		if (i != m->own)
			j->peers[j->peer_count++].name =
				m->at[i].name[0] ? m->at[i].name : m->at[i].urls;
}

/* Gives a new directory the identity that follows from the answers of the peers. */
static bool new_directory_settle(struct rp_control_data *d, const struct rp_conf *conf,
	const struct rp_join_decision *decision, char *error)
{
	struct rp_storage_identity joined = {
		.origin = conf->edge ? RP_STORAGE_EDGE : RP_STORAGE_JOINED};

	if (decision->action == RP_JOIN_FOUND) {
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: founding a cluster of %u members",
			d->members.count);
		return new_directory_init(d, d->as_founder, error);
	}
	RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: joining the cluster of the peers");
	uuid_make(joined.node, random_number(), decision->member);
	memcpy(joined.cluster, decision->cluster, RP_UUID_BYTES);
	/* The leader sends the whole log. */
	d->founder_count = 0;
	rp_bytebuf_free(&d->import);
	return new_directory_init(d, joined, error);
}

/* ---- the directory ---- */

/* Ends the import. Returns true if a folder has been renamed, and then `name` has its new name. */
static bool end_import(
	struct rp_control_data *d, const struct rp_conf *conf, char name[RP_ETCD_FOLDER_NAME_BYTES])
{
	int rc = rp_etcd_folder_end_import(d->storage, name);

	d->has_import_ended = true;
	if (rc != 0)
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
			"raft: the node ignores %s/member from now on, but cannot rename that folder: %s; move the folder away",
			conf->data_dir, strerror(-rc));
	return rc == 0 && name[0] != '\0';
}

void raft_data_end_import(struct rp_control_data *d, const struct rp_conf *conf)
{
	char name[RP_ETCD_FOLDER_NAME_BYTES];

	if (d->has_import_ended)
		return;
	if (end_import(d, conf, name))
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO,
			"raft: the import has ended, and %s/member has become %s, which you may delete",
			conf->data_dir, name);
}

/* Refuses a restored snapshot beside the data of a node, which would serve that data instead. */
static bool late_snapshot_check(struct rp_control_data *d, const struct rp_conf *conf, char *error)
{
	char name[RP_ETCD_FOLDER_NAME_BYTES];

	d->has_import_ended = rp_etcd_folder_has_import_ended(d->storage);
	if (d->has_import_ended && rp_etcd_folder_exists(d->storage)) {
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"data_dir %s has a restored folder member beside this node's own data; to restore that snapshot, move everything else out of data_dir on all members, and to keep the data, move the folder member away",
			conf->data_dir);
		return false;
	}
	if (d->has_import_ended)
		return true;
	/* Releases up to 0.10 have left the folder in place after its import. */
	if (end_import(d, conf, name))
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
			"raft: %s/member counts as imported earlier, and has become %s; if you have just restored that snapshot, stop all members, move everything else out of data_dir, and rename the folder back",
			conf->data_dir, name);
	return true;
}

/* Loads a directory that has an identity, and tests that the directory belongs to this node. */
static bool directory_load(struct rp_control_data *d, const struct rp_conf *conf, char *error)
{
	const struct rp_storage_identity *known = rp_storage_identity(d->storage);
	struct rp_storage_identity fresh = {0};
	uint8_t uuid[RP_UUID_BYTES];

	if (conf->edge) {
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"edge: data_dir %s belongs to a permanent member; remove the option, or give the edge node an empty directory",
			conf->data_dir);
		return false;
	}
	if (!rp_storage_load(d->storage, &d->stored, error))
		return false;
	if (!version_check(d, conf, rp_raft_stored_version(&d->stored), error))
		return false;
	if (rp_conf_uuid_parse(conf->node, uuid) == 0 &&
		rp_conf_uuid_id(uuid) != rp_conf_uuid_id(known->node)) {
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"node: data_dir %s belongs to another node; remove the option node, or use that node's UUID",
			conf->data_dir);
		return false;
	}
	if (known->origin == RP_STORAGE_JOINED || d->stored.state.length > 0)
		return late_snapshot_check(d, conf, error);
	/* A founder has stopped before its first write, and starts over. */
	if (!found(d, conf, &fresh, error))
		return false;
	rp_storage_damage_text(
		d->storage, "the log is empty, and initial_cluster has changed", error);
	return memcmp(fresh.cluster, known->cluster, RP_UUID_BYTES) == 0 &&
	       rp_conf_uuid_id(fresh.node) == rp_conf_uuid_id(known->node);
}

/* A node that starts in the wrong folder or without its volume finds no data, and must say so. */
static void log_directory(const struct rp_control_data *d, const struct rp_conf *conf)
{
	char path[PATH_MAX];

	RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "keeping data in the %s directory %s",
		rp_control_data_is_new(d) ? "new" : "existing",
		realpath(conf->data_dir, path) ?: conf->data_dir);
}

/* Warns if the data will not outlast the host or the container. An edge node keeps nothing. */
static void warn_of_volume(struct rp_control_data *d, const struct rp_conf *conf)
{
	const char *volatility = rp_storage_volatility(d->storage);

	if (!volatility || conf->edge)
		return;
	snprintf(d->warning, sizeof(d->warning),
		"data_dir %.400s is on %s, with all keys and confirmed messages; put data_dir on a volume or a disk",
		conf->data_dir, volatility);
	RP_LOG(RP_LOG_NODE, RP_LOG_WARNING, "%s", d->warning);
}

static bool directory_open(struct rp_control_data *d, const struct rp_conf *conf, char *error)
{
	d->storage = rp_storage_open(conf->data_dir, error);
	if (!d->storage)
		return false;
	log_directory(d, conf);
	warn_of_volume(d, conf);
	/* The default directory lies in the working directory, which is often a project's. */
	if (rp_conf_data_dir_is_default(conf) && conf->data_dir[0] != '/')
		rp_storage_hide_from_git(d->storage);
	if (rp_storage_identity(d->storage))
		return directory_load(d, conf, error);
	if (!new_directory_prepare(d, conf, error))
		return false;
	/* A node without peers has nobody to wait for. */
	return d->members.count > 1 || new_directory_init(d, d->as_founder, error);
}

/* Ties the directory to the configured cluster, or refuses the data of another or an early one. */
static bool cluster_claim(struct rp_control_data *d, const struct rp_conf *conf,
	const struct rp_raft *raft, char *error)
{
	bool was_founded_alone = rp_storage_identity(d->storage)->origin == RP_STORAGE_FOUNDED;
	bool is_foreign;
	char *token;

	/* The cluster version cannot tell, because an upgrade rewrites no record of a queue. */
	if (rp_raft_machine(raft)->founding_version < RP_FOUNDING_VERSION_MIN)
		return refuse_early_cluster(d, conf, error);
	if (d->members.count > 1 && was_founded_alone && rp_raft_was_always_alone(raft)) {
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"initial_cluster: the option names other nodes, but data_dir %s belongs to a cluster of only this node. "
			"To found or join the listed cluster, move data_dir away, which leaves its keys and queues behind. "
			"To keep the data, remove initial_cluster, and add the other nodes with `etcdctl member add`",
			conf->data_dir);
		return false;
	}
	token = rp_storage_token_settle(d->storage, conf->initial_cluster_token);
	/* As in etcd, a member may drop all its initial options after the first start. */
	is_foreign =
		conf->initial_cluster.count > 0 && strcmp(token, conf->initial_cluster_token) != 0;
	if (is_foreign)
		snprintf(error, RP_STORAGE_ERROR_BYTES,
			"initial_cluster_token: data_dir %s belongs to another cluster. "
			"To found or join the listed cluster, move data_dir away, which leaves its keys and queues behind. "
			"To keep the data and its members, set initial_cluster_token to \"%s\"",
			conf->data_dir, token);
	free(token);
	return !is_foreign;
}

struct rp_raft *raft_data_member_create(struct rp_control_data *d, const struct rp_conf *conf,
	struct rp_raft_config *config, uint64_t now_ns, char error[RP_STORAGE_ERROR_BYTES])
{
	const struct rp_storage_identity *identity = rp_storage_identity(d->storage);
	struct rp_raft *raft;
	const char *why;

	config->disk = identity->disk;
	config->election_ms = conf->election_timeout;
	config->heartbeat_ms = conf->heartbeat_interval;
	config->snapshot_entries = conf->snapshot_count;
	config->peer_urls = d->members.at[d->members.own].urls;
	config->founders = d->founders;
	config->founder_count = d->founder_count;
	config->import = rp_bytebuf_span(&d->import);
	config->import_version = d->import_version;
	config->force_new_cluster = conf->force_new_cluster;
	config->is_edge = conf->edge;
	config->hash_key = rp_hash_key_random();
	config->seed = random_number();
	raft = rp_raft_create(config, &d->stored, now_ns, &why);
	if (!raft) {
		rp_storage_damage_text(d->storage, why, error);
		return NULL;
	}
	if (!cluster_claim(d, conf, raft, error)) {
		rp_raft_destroy(raft);
		return NULL;
	}
	return raft;
}

/* Creates a member that never runs, and so changes nothing. Returns NULL with an error. */
static struct rp_raft *member_inspect(
	struct rp_control_data *d, const struct rp_conf *conf, char *error)
{
	static const struct rp_raft_ops no_ops;
	struct rp_raft_config config = {.client_urls = "",
		.ops = &no_ops,
		.node = rp_conf_uuid_id(rp_storage_identity(d->storage)->node)};

	return raft_data_member_create(d, conf, &config, rp_loop_clock_ns(), error);
}

/* Runs the steps of a start that neither write a file nor contact another member. */
static bool directory_check(struct rp_control_data *d, const struct rp_conf *conf, char *error)
{
	struct rp_raft *raft;

	if (rp_control_data_is_new(d))
		return new_directory_prepare(d, conf, error);
	if (!directory_load(d, conf, error))
		return false;
	raft = member_inspect(d, conf, error);
	if (!raft)
		return false;
	rp_raft_destroy(raft);
	return true;
}

int rp_control_data_check(const struct rp_conf *conf, char *error, size_t error_size)
{
	struct rp_control_data *d = rp_zalloc(sizeof(*d));
	char text[RP_STORAGE_ERROR_BYTES];
	int rc;

	RP_ASSERT(rp_conf_members(conf, &d->members) == NULL);
	d->storage = rp_storage_inspect(conf->data_dir, text);
	if (d->storage)
		rc = directory_check(d, conf, text) ? 0 : -EINVAL;
	else
		rc = errno == EBUSY ? -EBUSY : -EINVAL;
	if (d->has_wrong_version)
		rc = -EPROTO;
	if (rc != 0)
		snprintf(error, error_size, "%s", text);
	rp_control_data_close(d);
	return rc;
}

static void identity_copy(const struct rp_control_data *d, uint8_t node[RP_UUID_BYTES],
	uint8_t cluster[RP_UUID_BYTES])
{
	memcpy(node, rp_storage_identity(d->storage)->node, RP_UUID_BYTES);
	memcpy(cluster, rp_storage_identity(d->storage)->cluster, RP_UUID_BYTES);
}

bool rp_control_data_is_new(const struct rp_control_data *d)
{
	return rp_storage_identity(d->storage) == NULL;
}

bool rp_control_data_must_wait(const struct rp_control_data *d, const struct rp_conf *conf)
{
	uint8_t version = rp_raft_stored_version(&d->stored);

	if (rp_control_data_is_new(d))
		return true;
	return version != 0 && version < RP_CLUSTER_VERSION_MIN && !conf->force_new_cluster;
}

/* Lists the node and the other voters as the data has them, since initial_cluster may be stale. */
static void voters_list(const struct rp_raft_machine *m, uint64_t self, struct rp_conf_members *out)
{
	for (const struct rp_raft_member *x = m->members; x < m->members + m->member_count; x++) {
		if (x->id == self || x->learner || out->count == RP_ARRAY_SIZE(out->at))
			continue;
		snprintf(out->at[out->count].name, sizeof(out->at[0].name), "%s", x->name);
		snprintf(out->at[out->count].urls, sizeof(out->at[0].urls), "%s", x->peer_urls);
		out->count++;
	}
}

/*
 * Waits until the peers show that the whole cluster is being upgraded, before old data takes the
 * version RP_CLUSTER_VERSION_MIN. The result is that of rp_control_data_wait().
 */
static int old_directory_wait(struct rp_control_data *d, const struct rp_conf *conf,
	const struct rp_control_wait *options, char *error)
{
	const struct rp_storage_identity *identity = rp_storage_identity(d->storage);
	struct rp_conf_members voters = {.count = 1, .at = {d->members.at[d->members.own]}};
	struct rp_raft *raft = member_inspect(d, conf, error);
	struct rp_join join = {.has_old_data = true};
	struct rp_join_decision decision;
	int rc;

	if (!raft)
		return d->has_wrong_version ? -EPROTO : -EINVAL;
	voters_list(rp_raft_machine(raft), rp_conf_uuid_id(identity->node), &voters);
	rp_raft_destroy(raft);
	if (voters.count == 1)
		return 0;
	join_prepare(&join, identity, &voters, conf);
	rc = raft_wait(conf, &voters, options, &join, &decision, error);
	if (rc != 0 || decision.action == RP_JOIN_RESUME)
		return rc;
	snprintf(error, RP_STORAGE_ERROR_BYTES,
		"data_dir %s: release " RP_VERSION
		" cannot join the running member %.64s at the cluster version " RP_CLUSTER_VERSION_FORMAT
		", and the directory is unchanged; stop all nodes and upgrade them at once, or first bring the cluster to version " RP_CLUSTER_VERSION_FORMAT
		", one release at a time, each with `ringpostctl upgrade finish`",
		conf->data_dir, decision.refuser, rp_raft_stored_version(&d->stored),
		RP_CLUSTER_VERSION_MIN);
	return -EPROTO;
}

static int new_directory_wait(struct rp_control_data *d, const struct rp_conf *conf,
	const struct rp_control_wait *options, char *error)
{
	struct rp_join join = {.may_found = may_found(d, conf),
		.has_snapshot = d->import.length > 0,
		.accepts_omission = accepts_omission(d, conf)};
	struct rp_join_decision decision;
	int rc;

	if (!omission_check(d, conf, /* has_peer_accepted= */ false, error))
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
			"raft: the node will exit unless another founder has the option or the queues' files: %s",
			error);
	join_prepare(&join, &d->as_founder, &d->members, conf);
	rc = raft_wait(conf, &d->members, options, &join, &decision, error);
	if (rc != 0)
		return rc;
	if (!omission_check(d, conf, rp_join_has_peer_accepted_omission(&join), error))
		return -EINVAL;
	return new_directory_settle(d, conf, &decision, error) ? 0 : -EINVAL;
}

int rp_control_data_wait(struct rp_control_data *d, const struct rp_conf *conf,
	const struct rp_control_wait *options, uint8_t node[RP_UUID_BYTES],
	uint8_t cluster[RP_UUID_BYTES], char *error, size_t error_size)
{
	char text[RP_STORAGE_ERROR_BYTES];
	int rc = rp_control_data_is_new(d) ? new_directory_wait(d, conf, options, text)
					   : old_directory_wait(d, conf, options, text);

	if (rc == 0)
		identity_copy(d, node, cluster);
	else
		snprintf(error, error_size, "%s", text);
	return rc;
}

struct rp_control_data *rp_control_data_open(const struct rp_conf *conf,
	uint8_t node[RP_UUID_BYTES], uint8_t cluster[RP_UUID_BYTES], char *error, size_t error_size)
{
	struct rp_control_data *d = rp_zalloc(sizeof(*d));
	char text[RP_STORAGE_ERROR_BYTES];

	RP_ASSERT(rp_conf_members(conf, &d->members) == NULL);
	if (!directory_open(d, conf, text)) {
		int cause = d->has_wrong_version ? EPROTO : EINVAL;

		snprintf(error, error_size, "%s", text);
		rp_control_data_close(d);
		errno = cause;
		return NULL;
	}
	if (!rp_control_data_is_new(d))
		identity_copy(d, node, cluster);
	return d;
}

void rp_control_data_close(struct rp_control_data *data)
{
	if (!data)
		return;
	rp_storage_close(data->storage);
	rp_bytebuf_free(&data->import);
	free(data);
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The data directory, which raft_data.c and raft_restore.c prepare for raft.c; raft.h has an
 * overview.
 */

#include <cluster/raft/join.h>
#include <cluster/storage/etcd_folder.h>
#include <model/omitted_queues.h>
#include <node/control/core/config.h>
#include <node/metrics/metrics.h>

/** An open data directory, and what a member with an empty log starts from. */
struct rp_control_data {
	struct rp_storage *storage;
	struct rp_raft_stored stored;
	struct rp_conf_members members;
	struct rp_raft_member founders[RP_RAFT_MEMBERS_MAX];
	uint32_t founder_count;
	struct rp_bytebuf import;
	uint8_t import_version;
	/** the queues whose items the import lacks, or "" */
	char omitted_queues[RP_OMITTED_QUEUES_TEXT_BYTES];
	bool has_import_ended;		      /**< raft_data_end_import() has nothing left to do */
	char warning[RP_STORAGE_ERROR_BYTES]; /**< see control_raft_directory_warning() */
	bool has_wrong_version; /**< the directory is refused for its cluster version */
	/** the identity with which a new node would found */
	struct rp_storage_identity as_founder;
};

/** What raft_restore_read() has found besides the image. */
struct raft_restored {
	uint8_t version;  /**< the cluster version that the snapshot records, or 0 */
	uint32_t members; /**< the number of members that the database names */
	/** The keys under a prefix that the Raft store does not serve, and the first of them. */
	uint32_t lost_keys;
	char first_lost_key[64];
	char omitted_queues[RP_OMITTED_QUEUES_TEXT_BYTES];
	bool is_etcd_directory; /**< the database is that of an etcd member, and no snapshot */
};

/**
 * Converts the database that `etcdctl snapshot restore` leaves in data_dir to an image.
 *
 * @param image Stays empty if the directory has no such database.
 * @param out Must be zeroed.
 * @return NULL, or a static description of the damage.
 */
const char *raft_restore_read(
	const struct rp_conf *conf, struct rp_bytebuf *image, struct raft_restored *out);

/** Renames the imported folder, if any. Call this function once the log has had its first write. */
void raft_data_end_import(struct rp_control_data *d, const struct rp_conf *conf);

/**
 * Asks the peers and serves the lobby until a new node may found or join a cluster.
 *
 * @param join Has a peer for each of the other `members`, in the same order.
 * @param out Receives the decision.
 * @return As rp_control_data_wait().
 */
int raft_wait(const struct rp_conf *conf, const struct rp_conf_members *members,
	const struct rp_control_wait *options, struct rp_join *join, struct rp_join_decision *out,
	char error[RP_STORAGE_ERROR_BYTES]);

/**
 * Creates the member from the loaded contents of a directory. The member calls none of its
 * callbacks before its first run.
 *
 * @param config The caller fills `node`, `client_urls`, `settings`, `ops` and `ctx`.
 * @return The member, or NULL with a message in `error` if the contents are damaged or do not suit
 *   the configuration.
 */
struct rp_raft *raft_data_member_create(struct rp_control_data *d, const struct rp_conf *conf,
	struct rp_raft_config *config, uint64_t now_ns, char error[RP_STORAGE_ERROR_BYTES]);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state that the files of Raft mode share; raft.h has an overview. */

#include <cluster/storage/storage.h>
#include <node/control/control_priv.h>
#include <node/metrics/metrics.h>

#define RAFT_PATH_STREAM "/ringpost.v1.Raft/Stream"
#define RAFT_PATH_JOIN "/ringpost.v1.Raft/Join"

/** The number of buckets for the duration of log writes. The bounds double from 1 ms. */
#define RAFT_WRITE_BUCKETS 14

/** An open data directory, and what a member with an empty log starts from. */
struct rp_control_data {
	struct rp_storage *storage;
	struct rp_raft_stored stored;
	struct rp_conf_members members;
	struct rp_raft_member founders[RP_RAFT_MEMBERS_MAX];
	uint32_t founder_count;
	struct rp_raft_buffer import;
};

/** The state of a running member. */
struct control_raft_host {
	struct rp_control *ctl;
	struct rp_control_data *data;
	struct rp_raft *raft;

	/* raft.c */
	struct rp_loop_fd disk_watch;
	struct rp_loop_timer timer;
	uint64_t leader, term;	     /**< as last logged */
	uint64_t leader_ns;	     /**< when a leader was last known */
	bool leader_lost, loss_seen; /**< the loss is yet to be, or has been, reported to clients */
	bool disk_full, stop_seen, ended;
	uint64_t write_ns; /**< when the open write began; 0 if none is open */
	uint64_t slow_until_ns;
	uint64_t log_bytes, write_sum_ns, writes[RAFT_WRITE_BUCKETS + 1];

	/* raft_transport.c */
	struct rp_list streams, joins;
	uint32_t join_count;
	struct rp_grpc_method methods[2];
	struct rp_loop_timer peers_timer;

	/* raft_backend.c */
	struct rp_api_backend broadcast; /**< the callbacks that serve the second store */
	struct rp_api_consensus consensus;
	struct rp_list requests;
	struct rp_kv_hook lease_hook;
	struct rp_loop_timer lease_timer;
	char refusal[208]; /**< the text of the last refused range */
	struct rp_api_member members[RP_RAFT_MEMBERS_MAX];
	struct rp_arena member_strings;
};

/** Schedules a run of the member. Call this function after giving the member work. */
static inline void raft_kick(struct control_raft_host *h)
{
	rp_loop_task_post(h->ctl->loop, &h->ctl->raft.task);
}

/** What raft_restore_read() has found besides the image. */
struct raft_restored {
	uint32_t members; /**< the number of members that the database names */
	/** The keys under a prefix that the Raft store does not serve, and the first of them. */
	uint32_t lost_keys;
	char first_lost_key[64];
};

/**
 * Converts the database that `etcdctl snapshot restore` leaves in data_dir to an image.
 *
 * @param image Stays empty if the directory has no such database.
 * @param out Must be zeroed.
 * @return NULL, or a static description of the damage.
 */
const char *raft_restore_read(
	const struct rp_conf *conf, struct rp_raft_buffer *image, struct raft_restored *out);

/** Sends a message to another member; see rp_raft_ops.send. */
bool raft_transport_send(void *ctx, uint64_t node, struct rp_span message);

/** Offers the Raft service, and starts to keep the peers in line with the members. */
int raft_transport_start(struct control_raft_host *h);

/** Frees the transport. The server and the channels must have been destroyed. */
void raft_transport_free(struct control_raft_host *h);

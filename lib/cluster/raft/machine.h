/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The replicated state machine: the key-value store, the member list, the alarms and the cluster
 * version.
 *
 * Only commands change the machine. The outcome of a command depends on nothing but the earlier
 * commands and the log entry, so all members reach the same state. In particular, the quota comes
 * from the entry, and the work of a compaction advances only with commands.
 */

#include <base/util/cluster_version.h>
#include <kv/mvcc/kv.h>

#define RP_RAFT_MEMBERS_MAX 32
#define RP_RAFT_ALARMS_MAX 128
/** The number of removed permanent members that the machine remembers, in order to refuse them. */
#define RP_RAFT_REMOVED_MAX 256
/** The sizes of a member's strings, including the terminator. */
#define RP_RAFT_NAME_BYTES 128
#define RP_RAFT_URLS_BYTES 512

/** The reasons why a request fails. Texts that start with "etcdserver:" are etcd's. */
#define RP_RAFT_ERRORS(X)                                                                                                                                   \
	X(OK, "")                                                                                                                                           \
	X(TIMED_OUT, "etcdserver: request timed out")                                                                                                       \
	X(DISK_FULL,                                                                                                                                        \
		"ringpost: the write is refused because the disk of data_dir is full on this node, on the leader or on a majority; free space there")       \
	X(DISK_FILLED,                                                                                                                                      \
		"ringpost: the disk of data_dir became full, so the write may or may not take effect; free space there")                                    \
	X(AUTH_CHANGED, "etcdserver: revision of auth store is old")                                                                                        \
	X(MEMBER_NOT_FOUND, "etcdserver: member not found")                                                                                                 \
	X(MEMBER_EXISTS, "ringpost: the random id of the new member is taken; try again")                                                                   \
	X(URLS_EXIST, "etcdserver: Peer URLs already exists")                                                                                               \
	X(NOT_LEARNER, "etcdserver: can only promote a learner member")                                                                                     \
	X(LEARNER_NOT_READY,                                                                                                                                \
		"etcdserver: can only promote a learner member which is in sync with leader")                                                               \
	X(IS_EDGE,                                                                                                                                          \
		"ringpost: an edge node cannot be promoted or updated; start the node with an empty data_dir and without the option edge")                  \
	X(LAST_VOTER, "etcdserver: re-configuration failed due to not enough started members")                                                              \
	X(TOO_MANY_MEMBERS,                                                                                                                                 \
		"ringpost: the cluster already has 32 members, and no edge node is down; remove a member first, or let further workers connect as clients") \
	X(TOO_MANY_ALARMS,                                                                                                                                  \
		"ringpost: 128 alarms are already active; deactivate some alarms first")                                                                    \
	X(NOT_LEADER, "etcdserver: not leader")                                                                                                             \
	X(BAD_TRANSFEREE, "etcdserver: bad leader transferee")                                                                                              \
	X(MEMBER_TOO_OLD,                                                                                                                                   \
		"ringpost: a member does not support the cluster version; upgrade that member")                                                             \
	X(COMMAND_TOO_NEW,                                                                                                                                  \
		"ringpost: the request needs a newer cluster version; upgrade all nodes, and run `ringpostctl upgrade finish`")                             \
	X(MALFORMED,                                                                                                                                        \
		"ringpost: the command in the Raft log is malformed; run the same version on all members")

enum rp_raft_error {
#define X(name, text) RP_RAFT_##name,
	RP_RAFT_ERRORS(X)
#undef X
};

/** Returns the message that a client receives for an error, as a static string. */
const char *rp_raft_error_text(enum rp_raft_error error);

/** The commands; see commands.def. */
enum rp_raft_command_type {
	RP_RAFT_NO_COMMAND,
#define RP_RAFT_COMMAND(name, version, is_forwarded) RP_RAFT_##name,
#include <cluster/raft/commands.def>
#undef RP_RAFT_COMMAND
};

/** What the leader has found out about an edge node. The log stores these numbers. */
enum rp_raft_edge_state {
	RP_RAFT_EDGE_UP,
	RP_RAFT_EDGE_DOWN, /**< A new member may take the node's name, URL or place. */
	RP_RAFT_EDGE_GONE, /**< The node is removed. */
};

/** The ways to add a member. The log stores these numbers. */
enum rp_raft_add {
	RP_RAFT_ADD_VOTER,
	RP_RAFT_ADD_LEARNER, /**< The member is a learner until an operator promotes the member. */
	RP_RAFT_ADD_JOINING, /**< The member is a learner until the member has caught up. */
	RP_RAFT_ADD_EDGE,    /**< The member is an edge node. */
};

/** A command. All pointers are borrowed, and a string may be NULL. */
struct rp_raft_command {
	enum rp_raft_command_type type;
	/** The command fails with AUTH_CHANGED if users or roles change before it is applied. */
	bool checked;
	const struct rp_kv_txn *txn;
	uint64_t member, number;
	const char *name, *urls;
	struct rp_span bytes;
};

/** The outcome of a request. */
struct rp_raft_result {
	enum rp_raft_error error;
	/**
	 * The store's result, if `error` is OK. For ALARM_OFF, `wrote` says that the alarm was on.
	 */
	struct rp_kv_result kv;
};

/** A member of the cluster. Lists of URLs are separated by commas. */
struct rp_raft_member {
	uint64_t id;
	uint64_t disk; /**< the id of the member's data directory; 0 until the member has started */
	bool learner;
	bool is_joining; /**< the member is a learner of the kind RP_RAFT_ADD_JOINING */
	bool is_edge;	 /**< the member is an edge node: a learner that cannot be promoted */
	/** The newest cluster version that the member supports; 0 while that is unknown. */
	uint8_t newest_version;
	/** Not 0 for an edge node that is down. The lowest rank has been down longest. */
	uint64_t down_rank;
	char name[RP_RAFT_NAME_BYTES];
	char peer_urls[RP_RAFT_URLS_BYTES], client_urls[RP_RAFT_URLS_BYTES];
};

/** The state. Other modules only read the fields. */
struct rp_raft_machine {
	struct rp_kv *kv;
	/** 1 plus the number of changes to users, roles and auth settings */
	uint64_t auth_version;
	uint8_t version; /**< the cluster version, which never drops */
	/**
	 * The lowest `newest_version` that any member has ever published, or UINT8_MAX. No node
	 * has an older release to go back to, so the cluster takes this version by itself.
	 */
	uint8_t founding_version;
	uint32_t member_count, alarm_count, removed_count;
	struct rp_raft_member members[RP_RAFT_MEMBERS_MAX];
	struct rp_raft_alarm {
		uint64_t member;
		enum rp_kv_alarm type;
	} alarms[RP_RAFT_ALARMS_MAX];
	uint64_t removed[RP_RAFT_REMOVED_MAX]; /**< the ids of removed members, oldest first */
};

/** Returns the member with this id, or NULL. The pointer is valid until the next command. */
const struct rp_raft_member *rp_raft_member_find(const struct rp_raft_machine *m, uint64_t id);

/** Returns true if a member keeps the cluster from taking the version `version`. */
bool rp_raft_member_blocks(const struct rp_raft_member *member, uint64_t version);

/**
 * Returns a number other than 0 that changes with each removal of a permanent member. A removal
 * with an outdated mark as its `number` fails with AUTH_CHANGED, so that its checks are repeated.
 */
uint64_t rp_raft_removal_mark(const struct rp_raft_machine *m);

/** Returns true if the comma-separated lists `a` and `b` have a URL in common. */
bool rp_raft_urls_overlap(const char *a, const char *b);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides whether a node with an empty data directory founds a cluster, joins a cluster or waits.
 * See "New nodes" in docs/internals/raft.md.
 *
 * The module reads no clock and performs no I/O. The new node repeats these steps:
 * 1. Send rp_join_ask() to each listed peer.
 * 2. Pass each answer to rp_join_hear().
 * 3. Call rp_join_decide(), and stop if the result is not RP_JOIN_WAIT.
 *
 * A member whose data is older than RP_CLUSTER_VERSION_MIN asks in the same way before it starts.
 * It resumes if its cluster is upgraded as a whole, and gives up if a peer runs the old version.
 *
 * A peer that waits too answers with rp_join_answer_empty(), and a member answers with
 * rp_join_serve(). All functions run on one thread.
 */

#include <cluster/raft/raft.h>

#define RP_JOIN_REASON_BYTES 256
#define RP_JOIN_OWN_FAULT_BYTES 768
/** The size of the text of rp_join_explain(). */
#define RP_JOIN_TEXT_BYTES 2048

/** What a new node knows about itself from its configuration. */
struct rp_join_self {
	uint8_t cluster[RP_UUID_BYTES]; /**< the cluster that the node would found */
	uint64_t founder;		/**< the id that the node would have in that cluster */
	uint64_t token;			/**< a hash of initial_cluster_token */
	/** An edge node never founds. Its `founder` is the random id with which the node joins. */
	bool is_edge;
	char name[RP_RAFT_NAME_BYTES], urls[RP_RAFT_URLS_BYTES];
};

/** The question of a new node. */
struct rp_join_request {
	struct rp_join_self self;
	/** The node asks this cluster to add the node. All bytes are 0 in a mere question. */
	uint8_t target[RP_UUID_BYTES];
	/** The id for the new member. A cluster accepts a permanent member's id only once. */
	uint64_t member;
	bool stays_learner; /**< the node replaces a learner, and must not become a voter */
	/** The cluster versions that the node supports. */
	uint8_t oldest_version, newest_version;
};

/** The kinds of answers. The wire format has these numbers. */
enum rp_join_kind {
	RP_JOIN_SILENT,	   /**< the peer has not answered */
	RP_JOIN_EMPTY,	   /**< the peer is new too, and would found `cluster` */
	RP_JOIN_FOUNDING,  /**< the peer has founded the node's cluster, which has had no leader */
	RP_JOIN_NO_LEADER, /**< the peer is any other member without a leader */
	RP_JOIN_RESERVED,  /**< `member` has the node's peer URL, and has never started */
	RP_JOIN_TAKEN,	   /**< `member` has the node's name or URL, and another data directory */
	RP_JOIN_VACANT,	   /**< the peer would add the node on request */
	RP_JOIN_REFUSED,   /**< the peer would not add the node, because of `reason` */
};

/** The answer of a peer. */
struct rp_join_answer {
	enum rp_join_kind kind;
	uint8_t cluster[RP_UUID_BYTES];
	uint64_t member;
	bool is_current; /**< a leader has confirmed that the peer's member list is current */
	bool has_name;	 /**< `member` has the name of the node that asks */
	bool is_learner; /**< `member` waits for an operator's promotion */
	bool is_edge;	 /**< `member`, or else the peer that is new too, is an edge node */
	char reason[RP_JOIN_REASON_BYTES];
	/** the value of rp_join.accepts_omission at a peer that is new too */
	bool accepts_omission;
};

/* ---- the new node ---- */

/** The state of a new node. The caller zeroes the struct and fills the fields up to `peers`. */
struct rp_join {
	struct rp_join_self self;
	bool may_found; /**< false if the configuration only allows the node to join */
	/** the node has a restored snapshot, which another cluster would lack */
	bool has_snapshot;
	/** the node's operator accepts that the snapshot lacks the messages of its queues */
	bool accepts_omission;
	/** the node is a member with old data, and its peers are the other voters */
	bool has_old_data;
	uint32_t peer_count;
	struct rp_join_peer {
		const char *name; /**< borrowed; set by the caller */
		struct rp_join_answer answer;
		uint64_t heard_ns;
		uint64_t agreed_ns; /**< the start of the peer's unbroken agreement to found */
		char failure[128];  /**< why the last question has failed */
	} peers[RP_RAFT_MEMBERS_MAX];
	bool replaces_learner;
	/** Why the peers would refuse this node's connections, with the remedy; usually empty. */
	char own_fault[RP_JOIN_OWN_FAULT_BYTES];
};

/** The result of rp_join_decide(). */
struct rp_join_decision {
	enum rp_join_action {
		RP_JOIN_WAIT,
		RP_JOIN_FOUND,	 /**< start with the founders' first log entries */
		RP_JOIN_ENTER,	 /**< start with an empty log */
		RP_JOIN_RESUME,	 /**< start with the old data */
		RP_JOIN_GIVE_UP, /**< leave the old data to the release that `refuser` runs */
	} action;
	/** The id and the cluster of a node that founds or enters. */
	uint64_t member;
	uint8_t cluster[RP_UUID_BYTES];
	const char *refuser; /**< the name of a peer */
};

/**
 * Returns the next question for any peer.
 *
 * @param random A random number that differs in each call.
 * @param now_ns The monotonic time, as in the following functions.
 */
struct rp_join_request rp_join_ask(const struct rp_join *j, uint64_t random, uint64_t now_ns);

/** Records a copy of the answer of peer number `peer`. An answer counts for a few seconds. */
void rp_join_hear(
	struct rp_join *j, uint32_t peer, const struct rp_join_answer *answer, uint64_t now_ns);

/** Records a copy of the reason why a peer has not answered, for rp_join_explain(). */
void rp_join_miss(struct rp_join *j, uint32_t peer, const char *failure);

/** Returns what the node must do, given the recent answers. */
struct rp_join_decision rp_join_decide(const struct rp_join *j, uint64_t now_ns);

/** Returns true if a peer has recently answered as a member of a cluster with a leader. */
bool rp_join_sees_leader(const struct rp_join *j, uint64_t now_ns);

/** Returns true if a peer has `accepts_omission`, or has started as a member. */
bool rp_join_has_peer_accepted_omission(const struct rp_join *j);

/** Writes why the node waits. The remedy follows the last semicolon. */
void rp_join_explain(const struct rp_join *j, uint64_t now_ns, char text[RP_JOIN_TEXT_BYTES]);

/** Returns the answer that the waiting node gives to another one. */
struct rp_join_answer rp_join_answer_empty(const struct rp_join *j);

/**
 * Turns `answer` into a refusal with the remedy, unless the node that asks supports one of the
 * cluster versions from `oldest` to `newest`.
 */
void rp_join_check_version(const struct rp_join_request *request, uint8_t oldest, uint8_t newest,
	struct rp_join_answer *answer);

/* ---- the member ---- */

/** A question that a member is answering. The caller fills all fields. */
struct rp_join_call {
	struct rp_raft *raft;
	struct rp_join_request request;
	uint8_t cluster[RP_UUID_BYTES]; /**< the member's cluster */
	uint64_t token;			/**< the member's hash of initial_cluster_token */
	/** NULL, or a static text that says why the node may not add itself, with the remedy. */
	const char *refusal;
	bool is_proposed; /**< false at first; true once the member has proposed to add the node */
	/** Receives the answer, which is valid during the call. The callback may free `call`. */
	void (*done)(struct rp_join_call *call, const struct rp_join_answer *answer);
};

/**
 * Answers a new node, and first adds the node to the members if the node asks for that and may
 * join. Call rp_raft_run() afterwards.
 *
 * @param call Borrowed until `done` runs, which may be at once, or until the member is destroyed.
 */
void rp_join_serve(struct rp_join_call *call);

/* ---- the wire format, to which later releases may append fields ---- */

/** Appends a request to `b`. */
void rp_join_request_encode(const struct rp_join_request *request, struct rp_bytebuf *b);

/** Decodes a request into `out`. Returns false if the bytes are malformed. */
bool rp_join_request_decode(struct rp_span bytes, struct rp_join_request *out);

/** Appends an answer to `b`. */
void rp_join_answer_encode(const struct rp_join_answer *answer, struct rp_bytebuf *b);

/** Decodes an answer into `out`. Returns false if the bytes are malformed. */
bool rp_join_answer_decode(struct rp_span bytes, struct rp_join_answer *out);

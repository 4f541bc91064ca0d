/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of a Raft member. Each file below calls only the files before it.
 *
 *   send.c      the table of peers, and outgoing messages
 *   step.c      calls of raft_step(), and writes to the log
 *   aside.c     which member steps aside because it stutters
 *   behind.c    whether this member keeps up with its leader
 *   config.c    the Raft configuration, and the transfer of leadership
 *   propose.c   proposals
 *   read.c      barriers
 *   apply.c     applying committed entries
 *   snapshot.c  taking, sending and installing snapshots
 *   force.c     forcing a new cluster from the survivors of a lost majority
 *   edge.c      the silence and the departure of edge nodes
 *   receive.c   incoming messages, with the guards against faults of libraft
 *   duties.c    the commands that a member proposes by itself
 *   start.c     creating a member from its disk
 *   raft.c      the run function
 */

#include <raft.h>

#include <base/util/hmap.h>
#include <base/util/list.h>
#include <cluster/raft/raft.h>

#include "log_priv.h"
#include "machine_priv.h"

#define RAFT_PEERS_MAX (4 * RP_RAFT_MEMBERS_MAX)
/** The number of revisions that automatic compaction samples during one period of history. */
#define RAFT_HISTORY_SAMPLES 10

/** Forcing a new cluster skips at least this many terms, which elections never do. */
#define RAFT_FORCED_TERMS (1u << 16)

/** The default of rp_raft_config.lost_ms. */
#define RAFT_LOST_MS 15000

/** A member takes no further entries while this many wait for its disk. */
#define RAFT_UNWRITTEN_MAX 256

/**
 * The types of messages; see "Raft messages" in docs/internals/raft.md. A member ignores unknown
 * types and flags, and the bytes that follow a body of fixed size. Each comment gives the body,
 * whose numbers are little-endian and have 8 bytes.
 */
enum raft_wire_type {
	/**
	 * No body. A member without a leader sends this message, and so learns of its removal, even
	 * if its disk is full or hangs.
	 */
	WIRE_HELLO = 1,
	/** The previous index and term, the commit index, and entries with 4-byte lengths. */
	WIRE_APPEND,
	/** The rejected index or 0, and the last stored index. */
	WIRE_APPENDED,
	/** An index and its term. */
	WIRE_COMMIT,
	/** The last index and term, and the flags for a pre-vote and a transfer. */
	WIRE_VOTE,
	/** The result and the pre-vote flag. */
	WIRE_VOTED,
	/** The last index and term. */
	WIRE_TIMEOUT_NOW,
	/** Commands, each with the origin's tag and a sequence number. */
	WIRE_PROPOSE,
	/** A tag and a sequence number. */
	WIRE_READ,
	/** The tag and the sequence number of a WIRE_READ, and the commit index. */
	WIRE_READ_INDEX,
	/** The number of a round. */
	WIRE_PING,
	/** The round of a WIRE_PING. */
	WIRE_PONG,
	/** The snapshot's index and size, an offset and bytes. */
	WIRE_CHUNK,
	/** The snapshot's index and the next offset. */
	WIRE_CHUNK_ACK,
	/** The last index that the follower has acknowledged. */
	WIRE_MATCH,
	/** The index and term of the forced entry, and its configuration with a 4-byte length. */
	WIRE_FORCED,
	/** The id of the member that steps aside because it stutters, or 0. */
	WIRE_ASIDE,
};

/* The flags with which each message describes its sender. */
#define WIRE_FLAG_DISK_FULL 0x1
#define WIRE_FLAG_DISK_HUNG 0x2	 /**< the open or the last write has taken raft_hung_ns() */
#define WIRE_FLAG_CAN_COMMIT 0x4 /**< the sender leads, and a majority can store entries */
#define WIRE_FLAG_EDGE 0x8	 /**< the sender is an edge node */
#define WIRE_FLAG_UNSOUND 0x10	 /**< the sender loses time in stalls, or lags behind the log */
#define WIRE_FLAG_STUTTERS 0x20	 /**< the sender asks to step aside because of its stalls */

/** The offset in a WIRE_CHUNK_ACK that reports a damaged snapshot. */
#define RAFT_OFFSET_DAMAGED UINT64_MAX

/** A member's request for the commit index, which waits at the leader for a heartbeat round. */
struct raft_read_request {
	uint64_t tag, sequence; /**< `sequence` is 0 if no request waits */
	uint64_t round;		/**< the first round that starts after the request arrived */
};

/** What a leader knows about a follower. The fields are zeroed for each term of leadership. */
struct raft_follower {
	uint64_t heard_ns;	/**< the last response in this term; 0 for none */
	uint64_t sent, noticed; /**< the last entry sent, and the last commit index sent */
	uint64_t round;		/**< the last heartbeat round that the follower has confirmed */
	struct raft_read_request read;
	uint64_t snapshot_index; /**< the snapshot that is being sent; 0 for none */
	uint64_t snapshot_offset, chunk_ns;
	/** The leader's running time since an edge node's last message. */
	uint64_t edge_silence_ns;
	bool can_store;	     /**< the last result of raft_can_store() */
	uint64_t changed_ns; /**< when `can_store` got its value; 0 before the first result */
};

/** Another member. */
struct raft_peer {
	uint64_t id;
	uint64_t disk; /**< the only data directory with which the peer is accepted; 0 for any */
	uint8_t flags; /**< the WIRE_FLAG_ values of the peer's last message */
	struct raft_follower follower;
	/**
	 * The peer's pending forced entry, if that matches this member's. `index` is 0 for none.
	 */
	struct {
		uint64_t index, term;
	} forced;
};

/** A proposal of this member, or a transfer of leadership. */
struct raft_proposal {
	struct rp_list link;	  /**< in the list unsent, sent, settling or too_new */
	struct rp_hmap_node node; /**< in rp_raft.by_sequence while sent; the key is `sequence` */
	uint64_t sequence, deadline_ns;
	uint64_t term; /**< the only term in which a leader may append the command; 0 for any */
	enum rp_raft_command_type type; /**< 0 for a transfer */
	uint64_t member;
	rp_raft_done_fn done;
	void *ctx;
	size_t length;
	uint8_t bytes[]; /**< the origin's tag, the sequence number and the encoded command */
};

/** The position of a snapshot in the log, and the configuration at that position. */
struct raft_snapshot_head {
	uint8_t format;
	uint64_t index, term, config_index;
	struct rp_span config, machine;
};

enum raft_save_state {
	SAVE_IDLE,
	SAVE_OWN,	    /**< this member's snapshot is being written */
	SAVE_RECEIVED,	    /**< the leader's snapshot is being written */
	SAVE_RECEIVED_WAIT, /**< that write has failed and will be repeated */
};

struct rp_raft {
	struct raft lib;
	struct rp_raft_machine machine;
	struct rp_raft_status status;
	struct rp_raft_settings settings;
	const struct rp_raft_ops *ops;
	void *ctx;
	uint64_t id, disk;
	uint64_t tag; /**< a random number that marks the requests of this incarnation */
	uint64_t election_ns, heartbeat_ns;
	uint32_t snapshot_entries, chunk_bytes;
	char client_urls[RP_RAFT_URLS_BYTES];
	uint64_t now_ns, wall_us, tick_ns;

	/* send.c */
	struct raft_peer peers[RAFT_PEERS_MAX];
	uint32_t peer_count;
	struct rp_bytebuf message; /**< the message that is being built */
	struct rp_bytebuf held;	   /**< messages that wait until the term and vote are durable */

	/* step.c */
	struct raft_entries log;
	uint64_t led_term;		  /**< the last term in which this member was the leader */
	uint64_t led_ns;		  /**< the start of that leadership */
	uint64_t followed, followed_term; /**< the leader that last sent entries, and its term */
	uint64_t followed_ns;
	uint64_t written;		     /**< the disk matches the log up to this index */
	uint64_t durable_term, durable_vote; /**< as on the disk */
	bool state_changed;		     /**< the state record must be written again */
	struct {
		bool open;
		struct rp_raft_write request;
		struct rp_bytebuf state;
		uint64_t term, vote, last; /**< `last` drops when the log is truncated */
		uint64_t began_ns, retry_ns;
		bool has_hung; /**< the last completed write has taken raft_hung_ns() */
	} write;

	/* aside.c */
	struct {
		enum rp_stutter_level level; /**< this member's */
		uint8_t flags;	  /**< what `level` and the lag add to the flags of each message */
		uint64_t stay_ns; /**< this member does not ask to step aside before this time */
		uint64_t member;  /**< the leader's choice, or 0 */
		uint64_t renewed_ns; /**< when the leader last named `member`, by behind.clock_ns */
		uint64_t preferred, preferred_ns; /**< the leader's next choice, and since when */
	} aside;

	/* behind.c */
	struct {
		uint64_t reviewed_ns;	      /**< the time of the last review */
		uint64_t clock_ns;	      /**< the running time, which the times below use */
		uint64_t leader_commit;	      /**< the last commit index that a leader has sent */
		uint64_t awaited, awaited_ns; /**< an earlier `leader_commit`, and its time */
		uint64_t sound_disk_ns;	      /**< when the disk last was no reason to step aside */
		uint64_t cause_ns;	      /**< when the member last had a cause to be behind */
	} behind;

	/* config.c */
	struct {
		uint64_t target; /**< 0 if no transfer is open */
		uint64_t deadline_ns;
	} transfer;
	struct {
		uint64_t lost_ns; /**< see rp_raft_config.lost_ms */
		struct rp_raft_place places[RP_RAFT_MEMBERS_MAX];
		uint32_t place_count;
		/** The entry that tests a stand-by before a swap, and the end of that test. */
		uint64_t probe_index, probe_end_ns;
	} votes;

	/* propose.c */
	struct rp_list unsent, sent, settling, too_new;
	struct rp_hmap by_sequence;
	uint64_t sequence_last;
	size_t sent_bytes;
	struct rp_bytebuf batch; /**< the commands that this leader has yet to append */
	uint64_t batch_term;

	/* read.c */
	struct rp_list reads, reads_indexed;
	uint64_t read_sequence;		   /**< the last request sent to a leader */
	uint64_t read_asked_ns, read_term; /**< `read_asked_ns` is 0 once it is answered */
	struct raft_read_request own_read;
	uint64_t round, round_ns;

	/* apply.c */
	uint64_t applied, applied_term, applied_config_index;
	uint64_t stored_term; /**< the term of the last entry that was applied before the start */
	struct rp_bytebuf applied_config;
	struct raft_configuration applied_servers; /**< `applied_config`, decoded */
	uint64_t applied_bytes;			   /**< since the last snapshot was taken */

	/* snapshot.c */
	struct {
		uint64_t index, term, bytes;
		bool damaged;	  /**< the stored copy is unusable, so another one is needed */
		uint64_t sent_ns; /**< when a follower last acknowledged a chunk */
	} snapshot;
	struct {
		enum raft_save_state state;
		struct rp_raft_snapshot request;
		uint64_t retry_ns;
	} save;
	struct {
		struct rp_bytebuf bytes;
		uint64_t from, term, index, total, heard_ns;
	} incoming;

	/* edge.c */
	struct {
		bool is_self;	   /**< this member is an edge node */
		bool is_reporting; /**< an RP_RAFT_EDGE_REPORT is open */
		uint64_t reviewed_ns;
	} edge;

	/* duties.c */
	struct raft_duty {
		bool open;
		uint64_t retry_ns;
	} publish, raise, expire, compact;
	bool checking, current; /**< the first barrier is open; that barrier has succeeded */
	uint64_t lease_owner, lease_term, hello_ns, started_ns;
	/** The newest comes first. The last is old enough to compact, or zero if that is done. */
	struct rp_kv_mark samples[RAFT_HISTORY_SAMPLES + 1];
	uint64_t sample_ns;
	uint64_t compaction_review_ns; /**< when a postponed compaction is considered again */
};

static inline bool raft_leads(const struct rp_raft *r)
{
	return r->lib.state == RAFT_LEADER;
}

/** Returns true if this member is the leader and has applied an entry of its own term. */
static inline bool raft_leads_fully(const struct rp_raft *r)
{
	return raft_leads(r) && r->applied_term == r->lib.current_term;
}

static inline bool raft_is_installing(const struct rp_raft *r)
{
	return r->save.state == SAVE_RECEIVED || r->save.state == SAVE_RECEIVED_WAIT;
}

/** Returns true if so many entries wait for the disk that the log must not grow. */
static inline bool raft_disk_lags(const struct rp_raft *r)
{
	return r->log.last - r->written > RAFT_UNWRITTEN_MAX;
}

/** Returns true if rp_raft_force() has made an entry, whose predecessor has `previous_term`. */
static inline bool raft_entry_is_forced(const struct raft_record *e, uint64_t previous_term)
{
	return e->type == RAFT_CHANGE && e->term >= previous_term + RAFT_FORCED_TERMS;
}

/** Returns the duration of a write from which the disk counts as hung. */
static inline uint64_t raft_hung_ns(const struct rp_raft *r)
{
	return RP_MAX(r->election_ns, 2 * RP_NS_PER_S);
}

/** Returns true if the open write has taken raft_hung_ns() so far. */
static inline bool raft_write_hangs(const struct rp_raft *r)
{
	return r->write.open && r->now_ns - r->write.began_ns >= raft_hung_ns(r);
}

/** Returns the time at which a request that starts now fails. etcd uses the same formula. */
static inline uint64_t raft_deadline_ns(const struct rp_raft *r)
{
	return r->now_ns + 5 * RP_NS_PER_S + 2 * r->election_ns;
}

/* ---- send.c ---- */

/** Returns the server `id` of a configuration, or NULL. */
struct raft_server *raft_server_find(const struct raft_configuration *c, uint64_t id);

/** Returns the number of voters in a configuration. */
uint32_t raft_voter_count(const struct raft_configuration *c);

/** Returns the entry of a peer, and creates it if necessary by replacing that of a non-member. */
struct raft_peer *raft_peer_get(struct rp_raft *r, uint64_t id);

/** Returns the term of the entry `index`, or 0 if neither the log nor the snapshot ends there. */
uint64_t raft_term_of(const struct rp_raft *r, uint64_t index);

/** Returns the leader that this member has heard from within an election timeout, or 0. */
uint64_t raft_known_leader(const struct rp_raft *r);

/** Returns WIRE_FLAG_DISK_FULL and WIRE_FLAG_DISK_HUNG as they apply to this member. */
uint8_t raft_disk_flags(const struct rp_raft *r);

/** Returns true if a server responds to this leader, and has neither a full nor a hung disk. */
bool raft_can_store(struct rp_raft *r, uint64_t id);

/** Returns true if a leader is known, and finds that a majority of the voters can store entries. */
bool raft_cluster_can_commit(struct rp_raft *r);

/** Starts a message, and returns the buffer to which the caller appends the body. */
struct rp_bytebuf *raft_message_begin(struct rp_raft *r, enum raft_wire_type type, uint64_t term);

/** Sends the message that has been built. Returns false if it has certainly not been sent. */
bool raft_message_send(struct rp_raft *r, uint64_t node);

/** Sends a message of the current term whose body consists of `count` numbers. */
bool raft_send_numbers(struct rp_raft *r, uint64_t node, enum raft_wire_type type,
	const uint64_t *numbers, unsigned count);

/**
 * Sends a WIRE_HELLO to another member. A greeting promises nothing, so it also leaves a member
 * that cannot store its term, and such a member learns of its removal too.
 */
void raft_send_greeting(struct rp_raft *r, uint64_t node);

/** Sends a message that libraft has produced. */
void raft_send_library(struct rp_raft *r, const struct raft_message *m);

/** Sends the held messages if the term and the vote have become durable. */
void raft_send_held(struct rp_raft *r);

/** Informs the followers of a new commit index, which libraft would send only with a heartbeat. */
void raft_send_commit(struct rp_raft *r);

/* ---- step.c ---- */

/** Records that the cluster has reached a version, and ends a member that is too old for it. */
void raft_version_learn(struct rp_raft *r, uint8_t version);

/** Passes an event to libraft and carries out the update. Returns libraft's status. */
int raft_step_event(struct rp_raft *r, struct raft_event *event);

/** Passes a received message to libraft. `m->server_id` names the sender. */
void raft_step_message(struct rp_raft *r, struct raft_message *m);

/** Appends an entry as the leader. Returns false if libraft refuses. */
bool raft_submit(struct rp_raft *r, enum raft_entry_type type, struct rp_span payload);

/** Informs libraft that its newest configuration is committed, if that one is at `index`. */
void raft_commit_config(struct rp_raft *r, uint64_t index);

/** Runs libraft's timers if they are due. */
void raft_step_timeout(struct rp_raft *r);

/** Starts the next write, if the disk is idle and behind. */
void raft_write_start(struct rp_raft *r);

/** Frees what an unfinished write holds. */
void raft_write_free(struct rp_raft *r);

/* ---- aside.c ---- */

/** Returns the WIRE_FLAG_ values that describe the health of a server, which may be this member. */
uint8_t raft_flags_of(struct rp_raft *r, uint64_t id);

/** Records the leader's choice of the member that steps aside, which is 0 for none. */
void raft_aside_set(struct rp_raft *r, uint64_t member);

/** Updates this member's flags, and the leader's choice. Call this function for each heartbeat. */
void raft_aside_review(struct rp_raft *r);

/* ---- behind.c ---- */

/** Updates rp_raft_status.behind, after the committed entries have been applied. */
void raft_behind_review(struct rp_raft *r);

/* ---- config.c ---- */

/** Returns true if `bytes` is a configuration that libraft can decode safely. */
bool raft_config_is_valid(struct rp_span bytes);

/** Decodes a valid configuration. The caller or libraft closes the result. */
struct raft_configuration raft_config_decode(struct rp_span bytes);

/** Adds a server with the given peer URLs to a configuration. */
void raft_config_add(struct raft_configuration *c, uint64_t id, const char *urls, int role);

/** Appends the encoding of `c` to `b`, and closes `c`. */
void raft_config_encode(struct raft_configuration *c, struct rp_bytebuf *b);

/** Starts a transfer of the leadership to `target`, or to the best voter for 0. */
bool raft_transfer_begin(struct rp_raft *r, uint64_t target);

/** Returns the peer URLs of a server, which live as long as its configuration. */
const char *raft_server_urls(const struct raft_server *s);

/** Continues an open transfer, or takes one step towards the member list, as the leader. */
void raft_config_run(struct rp_raft *r);

/* ---- propose.c ---- */

/** Returns true if a full disk keeps proposals from being committed. */
bool raft_disks_are_full(struct rp_raft *r);

/** Proposes a command that only this member, as the leader of the current term, may append. */
void raft_propose_as_leader(
	struct rp_raft *r, const struct rp_raft_command *command, rp_raft_done_fn done);

/** Appends a command in the form that an entry holds it. The tag 0 belongs to no member. */
void raft_put_command(struct rp_raft *r, struct rp_bytebuf *b, uint64_t tag, uint64_t sequence,
	const struct rp_raft_command *command);

/** Reads what raft_put_command() wrote, and returns the encoded command alone. */
struct rp_span raft_command_next(struct rp_reader *commands);

/** Takes the commands that a follower has forwarded. Returns false if they are malformed. */
bool raft_propose_receive(struct rp_raft *r, struct rp_span commands);

/** Completes the proposal `sequence` of this member, if it still waits. */
void raft_proposal_applied(
	struct rp_raft *r, uint64_t sequence, const struct rp_raft_result *result);

/** Queues again the proposals that were sent in terms before `term`, and have not been applied. */
void raft_proposals_repeat(struct rp_raft *r, uint64_t term);

/** Fails all sent proposals with `error`, because their outcome is unknown. */
void raft_proposals_abandon(struct rp_raft *r, enum rp_raft_error error);

/** Fails the proposals whose deadline is not after `until_ns`. */
void raft_proposals_expire(struct rp_raft *r, uint64_t until_ns);

/** Completes settled membership changes, forwards proposals, and appends them as the leader. */
void raft_proposals_run(struct rp_raft *r);

/** Frees all proposals without completing them. */
void raft_proposals_free(struct rp_raft *r);

/* ---- read.c ---- */

/** Handles the leader's response to the request `sequence`. */
void raft_reads_indexed(struct rp_raft *r, uint64_t sequence, uint64_t index);

/** Asks the leader for the commit index, and answers such requests as the leader. */
void raft_reads_ask(struct rp_raft *r);

/** Completes the barriers whose index has been applied, and fails those due at `until_ns`. */
void raft_reads_complete(struct rp_raft *r, uint64_t until_ns);

/** Frees all barriers without completing them. */
void raft_reads_free(struct rp_raft *r);

/* ---- apply.c ---- */

/** Records the configuration at `index` as the applied one. */
void raft_config_applied(struct rp_raft *r, uint64_t index, struct rp_span config);

/** Applies committed entries. Returns true if the budget ran out first. */
bool raft_apply_run(struct rp_raft *r, uint64_t budget_bytes);

/** Returns true if an entry that is yet to be applied changes users, roles or auth settings. */
bool raft_auth_is_changing(const struct rp_raft *r);

/** Returns true if the store or the log shows that `force_new_cluster` has acted on this member. */
bool raft_has_reset_members(const struct rp_raft *r);

/* ---- snapshot.c ---- */

/**
 * Returns the cluster version of a state record or a snapshot, or 0 if the bytes are damaged. In
 * every release, both start with that version and end with a CRC-32C.
 */
uint8_t raft_version_of(struct rp_span bytes);

/** Verifies and decodes a complete snapshot. Returns false if the snapshot is damaged. */
bool raft_snapshot_parse(struct rp_span bytes, struct raft_snapshot_head *out);

/** Returns a snapshot's description for libraft, which takes over the configuration. */
struct raft_snapshot_metadata raft_snapshot_metadata(const struct raft_snapshot_head *head);

/** Replaces the replicated state by a verified snapshot of `bytes` bytes. */
void raft_snapshot_load(struct rp_raft *r, const struct raft_snapshot_head *head, uint64_t bytes);

/** Handles a WIRE_CHUNK from the current leader. */
void raft_snapshot_on_chunk(struct rp_raft *r, uint64_t from, struct rp_reader *body);

/** Handles a WIRE_CHUNK_ACK as the leader. */
void raft_snapshot_on_ack(struct rp_raft *r, struct raft_peer *p, struct rp_reader *body);

/** Takes, sends and installs snapshots as necessary. */
void raft_snapshot_run(struct rp_raft *r);

/* ---- force.c ---- */

/** Sends this member's pending forced entry to another survivor, if there is such an entry. */
void raft_force_announce(struct rp_raft *r, uint64_t node);

/** Handles a WIRE_FORCED from a peer whose current term is `term`. */
void raft_force_on_announced(
	struct rp_raft *r, struct raft_peer *p, uint64_t term, struct rp_reader *body);

/** Returns true while another survivor of a forced cluster may have a more recent log. */
bool raft_force_forbids_campaign(struct rp_raft *r);

/** Returns true if a forced entry that is yet to be applied removes the sender of a message. */
bool raft_force_excludes(const struct rp_raft *r, uint64_t node, uint64_t term);

/* ---- edge.c ---- */

/** Returns true if an edge node that has sent a message in `term` has certainly been removed. */
bool raft_edge_is_removed(const struct rp_raft *r, uint64_t node, uint64_t term);

/** Reports silent edge nodes as the leader, and ends an edge node that is no longer a member. */
void raft_edge_run(struct rp_raft *r);

/* ---- duties.c ---- */

/** Makes the store's leases follow the current leader. */
void raft_duties_follow_leader(struct rp_raft *r);

/** Proposes the commands that are due. Returns the time of the next lease expiry, or RP_NEVER. */
uint64_t raft_duties_run(struct rp_raft *r);

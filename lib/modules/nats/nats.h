/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The NATS listener of one shard: core NATS, and the part of the JetStream API that work queues
 * need. docs/reference/nats.md describes what clients see.
 *
 * A stream is a queue with the same name, and a message's subject is its message key. Each pair of
 * a connection and a pull consumer is one consumer of that queue. Streams and consumers are
 * definitions (catalog/catalog.h). The listener reads snapshots of the catalog, and asks its owner
 * to write changes.
 *
 * The listener is sans-I/O. socket.h and tcp.h connect the listener to kernel sockets and to the
 * userspace TCP stack. Only the shard's thread may call these functions while the shard runs.
 *
 * Terms of the whole listener. The types_priv.h of each subfolder adds its own.
 * - budget: the work that a phase of the loop iteration may still do. The remaining work waits for
 *   the next iteration.
 * - error numbers: the two numbers of nats_fail() are an HTTP status and nats-server's code for the
 *   same error, on which clients act.
 * - fan-out: the passing of a message to all receivers. An *open* fan-out waits for more budget.
 * - former shard: a peer's shard that this shard has forgotten, as after a restart of the peer.
 * - grant: a signed reply subject that lets one user answer a request of another user, without the
 *   permission to publish to that subject.
 * - inbox: a client's subscription. Only in jobs/ can the word also mean a requester's reply queue.
 * - interest: a shard's announcement that it wants the messages of a subject pattern.
 * - lane: lets one slow operation of a user pass at a time, such as an API request.
 * - marker: an interest that matches no message, and only says that a shard serves a pull consumer.
 * - open batch: publishes, acks or chunks that are parsed and not submitted yet. They are flushed
 *   before an operation that must not overtake them.
 * - puller: the JetStream pull requests of a connection for a consumer.
 * - route: a subject pattern by which a stream captures messages.
 * - service: the shard's interface to the queues.
 * - set: the interests with the same pattern and queue group.
 * - sid: the client's id for a subscription.
 * - watch: notes when a set last existed, for the expiry of inactive consumers.
 * - woken connection: a connection that is in the user's line for input or for output.
 */

#include <sys/types.h>

#include <model/nats_limits.h>
#include <modules/nats/counters.h>
#include <base/util/hash.h>
#include <base/util/transport.h>
#include <model/client_usage.h>
#include <model/nats_mesh.h>
#include <queue/service.h>

struct rp_auth;
struct rp_login_home;
struct rp_nats;
struct rp_nats_conn;
struct rp_tls_config;
struct rp_tls_session;

/** Connections are counted by a hash of their address, in this many counters. */
#define RP_NATS_SOURCES 16384
/** The usage of each user is counted by a hash of the user, in two rows of this many counters. */
#define RP_NATS_USER_COUNTERS 16384
/** The size of a list of the addresses at which clients can reconnect. */
#define RP_NATS_URLS_BYTES 2048
/** The size of the list of patterns in the settings. */
#define RP_NATS_PATTERNS_BYTES 4096
/** The unanswered requests of the members of queue groups are counted in this many counters. */
#define RP_NATS_LOADS (1u << 18)
/** The records that wait are counted by a hash of their user, in this many counters. */
#define RP_NATS_SENDERS 1024
/** The recent replacements of job sessions are counted in this many places. */
#define RP_NATS_REPLACEMENTS 1024
/** The most parts in one call of rp_nats_io.write_parts(). */
#define RP_NATS_PARTS_MAX 16

/** The limits that the users on all shards of a node share; see conn/limit_priv.h. */
enum rp_nats_limit {
	RP_NATS_LIMIT_CONNECTIONS, /**< The connections that have logged in. */
	RP_NATS_LIMIT_SESSIONS,	   /**< The requesters and workers of jobs. */
	RP_NATS_LIMIT_PULLERS,	   /**< The pairs of a connection and a JetStream consumer. */
	RP_NATS_LIMIT_WAITS,	   /**< The requests that wait for the result of a task. */
	RP_NATS_LIMIT_SUBSCRIPTION_BYTES,
	RP_NATS_LIMITS,
};

struct rp_nats_limit_state {
	_Atomic uint64_t used;
	_Atomic int64_t claimed; /**< The amount that the largest user still has to give back. */
};

/** The counts that all shards of a node share. The owner zeroes the struct and sets `hash_key`. */
struct rp_nats_node {
	struct rp_hash_key hash_key; /**< Random; for all tables that clients fill. */
	_Atomic uint32_t sockets;    /**< All open connections. */
	_Atomic uint32_t consumers;  /**< The subscriptions that the connections have on queues. */
	/** The connections on DPDK ports that have logged in. */
	_Atomic uint32_t port_connections;
	/** The connections that have logged in, by a hash of their address and their user. */
	_Atomic uint32_t by_source[RP_NATS_SOURCES];
	/** The subscriptions that the connections have to subjects. */
	_Atomic uint32_t subscriptions;
	struct rp_nats_limit_state limits[RP_NATS_LIMITS];
	_Atomic uint64_t held[2][RP_NATS_USER_COUNTERS][RP_NATS_LIMITS];
	/** The id of each shard's largest user, or 0. */
	_Atomic uint64_t largest[RP_SHARDS_MAX][RP_NATS_LIMITS];
	_Atomic uint32_t loads[RP_NATS_LOADS];
	/** With the index of `loads`: the good answers that a member owes after an error. */
	_Atomic uint8_t probations[RP_NATS_LOADS];
	_Atomic uint64_t backlog_bytes[RP_SHARDS_MAX]; /**< The blocks that wait for each shard. */
	/**
	 * The messages that have joined a congested backlog, by a hash of the shard and the user.
	 */
	_Atomic uint64_t user_backlog_bytes[RP_NATS_USER_COUNTERS];
	/** The part of `backlog_bytes` that each shard has set aside for the turns of its users. */
	struct rp_nats_parked {
		_Atomic uint64_t bytes, by_user[RP_NATS_SENDERS];
	} parked[RP_SHARDS_MAX];
	/** How often the sessions with one token have been replaced in close succession. */
	struct rp_nats_replacements {
		_Atomic uint64_t identity, count;
		_Atomic uint64_t until_ns; /**< The place is free from this time on. */
	} replacements[RP_NATS_REPLACEMENTS];
	_Atomic uint64_t api_requests, api_errors;
	/** The owner updates the sizes of the node's message memory and message logs. */
	_Atomic uint64_t memory_bytes, storage_bytes;
};

/** The counters of one shard's listener. */
struct rp_nats_counters {
#define X(name, help) uint64_t name;
	RP_NATS_COUNTERS(X)
#undef X
};

/** What a node tells its clients about the Raft leader. */
enum rp_nats_leader {
	RP_NATS_LEADER_UNUSED, /**< The node is not in Raft mode. */
	RP_NATS_LEADER_KNOWN,
	RP_NATS_LEADER_MISSING,
};

/** The settings that can change while the node runs. */
struct rp_nats_settings {
	uint64_t node;
	char name[128];
	uint64_t cluster; /**< The id of the cluster, or 0 for a standalone node. */
	char host[256];	  /**< The address at which the node listens. */
	uint16_t port;
	/** The addresses of the serving nodes for a client on this host, separated by commas. */
	char local_urls[RP_NATS_URLS_BYTES];
	/** The same list for other clients, without loopback addresses. */
	char remote_urls[RP_NATS_URLS_BYTES];
	/** The list for the clients on a DPDK port. */
	char port_urls[RP_NATS_URLS_BYTES];
	int64_t wall_offset_ns; /**< The wall clock minus the shard's clock. */
	uint64_t memory_bytes;	/**< The memory for all connections of this shard. */
	/** The silence after which a client gets a PING. 0 means never. */
	uint64_t ping_interval_ns;
	uint32_t payload_bytes_max;
	uint32_t connections_max, connections_per_address_max; /**< Both apply to the node. */
	enum rp_nats_bound connections_bound; /**< The cause of `connections_max`. */
	uint32_t definitions_max;
	uint32_t replicas_max; /**< The most copies of a stream, or 0 without durable queues. */
	uint32_t ack_wait_ms;  /**< The ack_wait of a new consumer that sets none, or 0. */
	/**
	 * The patterns of nats.as_workqueue. Each has a terminator, and an empty one ends the list.
	 */
	char as_workqueue[RP_NATS_PATTERNS_BYTES];
	enum rp_nats_leader leader;
	/** The leader has been missing for longer than an election. */
	bool has_long_lacked_leader;
	bool auth_required;
	bool verifies_certificates; /**< With TLS, a client must present a certificate. */
	/** The listener refuses new connections, and closes the others when they are quiet. */
	bool lame_duck;
	bool alone; /**< No other node serves, so a client cannot resume its jobs elsewhere. */
};

/** A change to one definition. */
struct rp_nats_change {
	char *path; /**< See rp_definition_key. A final slash selects all paths with that prefix. */
	char *value; /**< NULL deletes the definition. */
};

/** Changes of one stream that the owner writes in one transaction. The listener owns the struct. */
struct rp_nats_write {
	uint64_t version; /**< The version of the catalog against which the shard has checked. */
	uint32_t count;
	struct rp_nats_change *changes;
	bool expects_no_record; /**< The changes are wrong for a queue that has gone to disk. */
	const char *author;	/**< From rp_audit_actor(), or NULL if the node itself writes. */
};

struct rp_nats_config {
	uint64_t node_id;
	uint32_t shard, shards; /**< The listener's shard, and the number of shards. 0 means 1. */
	uint32_t stacks;	/**< The number of shards that serve DPDK ports, or 0. */
	const struct rp_nats_mesh *mesh; /**< May be NULL with one shard and no peers. */
	void *mesh_ctx;
	struct rp_nats_node *node;  /**< Must outlive the listener, as must the pointers below. */
	struct rp_service *service; /**< The service of the listener's shard. */
	struct rp_auth *auth;
	const struct rp_login_home *login_home; /**< The shard's path to the control thread. */
	uint64_t uuid_seed; /**< A random number that differs for each shard and start. */
	/** Starts a write. The owner calls rp_nats_write_done() later. */
	void (*write)(void *ctx, struct rp_nats_write *write);
	/**
	 * Lends a session to the owner, who calls rp_tls_handshake() on another thread, and then
	 * rp_nats_handshake_done() with `conn`. May be NULL without TLS.
	 */
	void (*handshake)(void *ctx, struct rp_nats_conn *conn, struct rp_tls_session *session);
	uint32_t lent_max; /**< The most sessions that the listener lends at a time. */
	/**
	 * Makes the owner destroy a session that is not lent. The threads of handshake() have
	 * allocated the session's memory, and freeing can take a millisecond.
	 */
	void (*release)(void *ctx, struct rp_tls_session *session);
	/** Returns the settings in force for a queue; see rp_queues_policy(). */
	struct rp_queue_policy (*policy)(void *ctx, struct rp_span queue);
	void *ctx;
};

/** A piece of a connection's output. */
struct rp_nats_part {
	struct rp_span bytes;
	/** Contains `bytes`, or is NULL. A socket may take a reference. */
	struct rp_buffer *buffer;
	bool is_cut; /**< The output has further bytes of the same piece. */
};

/** The socket of a connection. These functions must not call the listener. */
struct rp_nats_io {
	/**
	 * Returns the number of bytes read, 0 at the end of the input, -EAGAIN or another error.
	 * The end, -ECONNRESET and -EPIPE mean that the client's host has closed the connection.
	 */
	ssize_t (*read)(void *io, uint8_t *out, size_t size);
	/**
	 * Returns the number of bytes accepted, or -errno. rp_nats_conn_ready() must follow
	 * -EAGAIN. After -ENOBUFS, the listener tries again by itself.
	 */
	ssize_t (*write)(void *io, const uint8_t *data, size_t length);
	/** Ends the output after the accepted bytes. Reading continues. */
	void (*shutdown)(void *io);
	/** Releases the socket. The struct rp_nats_conn must not be used afterwards. */
	void (*close)(void *io);
	/**
	 * Returns true while close() would discard accepted bytes. NULL means that it never does.
	 */
	bool (*is_sending)(void *io);
	/**
	 * Returns true if read() would return -EAGAIN, and rp_nats_conn_ready() will report further
	 * input. May be NULL.
	 */
	bool (*is_drained)(void *io);
	/** Returns true if the end of the input follows the unread bytes. May be NULL. */
	bool (*has_ended)(void *io);
	/**
	 * Works as write() for 1 to RP_NATS_PARTS_MAX consecutive parts, none of which is empty. If
	 * this function is NULL, each part goes to write().
	 */
	ssize_t (*write_parts)(void *io, const struct rp_nats_part *parts, unsigned count);
	/** Returns about how many bytes write() would take now. May be NULL. */
	size_t (*write_space)(void *io);
	/** Reports a login, so that shared send buffers can be divided by user. May be NULL. */
	void (*set_user)(void *io, uint64_t user);
	/** The socket is on a DPDK port, so even a peer with a loopback address is remote. */
	bool is_on_port;
};

/**
 * Creates a listener. Call rp_nats_configure() before the first poll.
 *
 * @param config Copied.
 * @return The listener. The process aborts if memory runs out.
 */
struct rp_nats *rp_nats_create(const struct rp_nats_config *config, uint64_t now_ns);

/**
 * Closes all connections, abandons their commands and frees the listener. No rp_nats_write_done()
 * may follow, and no rp_nats_handshake_done() may be outstanding. `nats` may be NULL.
 */
void rp_nats_destroy(struct rp_nats *nats);

/** Copies new settings, and announces a change of the addresses or of the mode to the clients. */
void rp_nats_configure(struct rp_nats *nats, const struct rp_nats_settings *settings);

/**
 * Makes new connections use TLS, and closes the connections whose certificate `tls` revokes. The
 * listener takes over the reference to `tls`.
 */
void rp_nats_set_tls(struct rp_nats *nats, struct rp_tls_config *tls);

/** Completes rp_nats_config.handshake(). `rc` is the result of rp_tls_handshake(). */
void rp_nats_handshake_done(struct rp_nats_conn *conn, int rc);

/**
 * Replaces the definitions. A stream or a consumer with invalid options counts as deleted.
 *
 * @param catalog The next snapshot, which must live until the next call. rp_nats_config.policy()
 *   must already follow the snapshot.
 */
void rp_nats_set_catalog(struct rp_nats *nats, const struct rp_catalog *catalog);

/**
 * Applies the checks of the JetStream API to the NATS options of a definition that `catalog` has.
 * Any thread may call this function.
 *
 * @param old The definition that `d` has replaced, or NULL.
 * @param work Reduced by the cost of the check, which is bounded; see rp_catalog_find_overlap().
 * @return False after writing the field, the cause and the remedy to `error`.
 */
bool rp_nats_check_definition(const struct rp_catalog *catalog, const struct rp_definition *old,
	const struct rp_definition *d, int64_t *work, char error[RP_DEFINITION_ERROR_BYTES]);

/**
 * Adds the options of a stored stream or consumer that this version does not support to
 * rp_definition.ignored, below the name of their member. The listener then omits those options.
 * The thread that has parsed `d` calls this function, before a catalog has `d`.
 */
void rp_nats_find_ignored(struct rp_definition *d);

/**
 * Completes rp_nats_config.write(). After a success, the changes must already have been passed to
 * rp_nats_set_catalog().
 *
 * @param rc 0; -ESTALE if the version was out of date, so that nothing was written; likewise
 *   -EEXIST if the queue has a record that the write does not expect; -EPERM if the changes are
 *   invalid or the store is full; or -EIO.
 * @param reason For -EPERM and -EIO, the error text for the client.
 */
void rp_nats_write_done(struct rp_nats_write *write, int rc, const char *reason);

/**
 * Adds a connection.
 *
 * @param ops,io The connection's socket, which must be writable.
 * @return The connection, or NULL in lame-duck mode. The caller then closes the socket.
 */
struct rp_nats_conn *rp_nats_accept(struct rp_nats *nats, const struct rp_endpoint *peer,
	const struct rp_nats_io *ops, void *io);

/** Reports that a connection's socket has become readable or writable, or has failed. */
void rp_nats_conn_ready(struct rp_nats_conn *conn, bool readable, bool writable);

/** Takes over a block that another shard has posted. */
void rp_nats_on_block(struct rp_nats *nats, struct rp_nats_block *block);

/**
 * Takes a frame from a peer. Returns false if the stream must be reset.
 *
 * @param buffer NULL, or the buffer that contains the frame. A large payload is then not copied.
 */
bool rp_nats_on_frame(
	struct rp_nats *nats, uint64_t node, struct rp_span frame, struct rp_buffer *buffer);

/**
 * Sends the advisory MAX_DELIVERIES about the message `id`. The engine's callbacks may call.
 *
 * @param consumer The name of the consumer's group, which has '/' in place of ';'.
 */
void rp_nats_on_exhausted(struct rp_nats *nats, struct rp_span stream, struct rp_span consumer,
	uint64_t id, uint32_t deliveries);

/** Reports that frames to or from a peer may be lost, for an inclusive range of hashes. */
void rp_nats_on_reset(struct rp_nats *nats, uint64_t node, uint32_t first, uint32_t last);

/** Reports that this shard's streams to a peer have become usable or have ended. */
void rp_nats_on_reachable(struct rp_nats *nats, uint64_t node, bool reachable);

/** Sets the time after a sleep, for the calls that come before the next rp_nats_receive(). */
void rp_nats_set_time(struct rp_nats *nats, uint64_t now_ns);

/** Runs the timers and processes a bounded amount of input. Returns true if there was work. */
bool rp_nats_receive(struct rp_nats *nats, uint64_t now_ns);

/** Writes the pending output. Returns true if there was work. */
bool rp_nats_flush(struct rp_nats *nats, uint64_t now_ns);

/** Returns the time by which rp_nats_receive() must be called again, or RP_NEVER. */
uint64_t rp_nats_next_deadline(const struct rp_nats *nats);

/** Lists what the largest users hold on this shard. The work does not grow with their number. */
void rp_nats_list_users(const struct rp_nats *nats, struct rp_client_usage_list *list);

/** Returns the live counters. Any thread may read the fields with relaxed loads. */
const struct rp_nats_counters *rp_nats_counters(const struct rp_nats *nats);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The messages that the threads of a node exchange over the rings of ring.h.
 *
 * The control thread and the shards share no mutable state, so this file is the whole interface
 * between them. struct rp_ring_msg is a tagged union. RP_RING_MSG_TYPES lists each type with its
 * union member and with its response, if it has one.
 *
 * A ring copies the message. Packets and frames travel in the mbuf chain `mbuf`, and other data of
 * variable length travels in the heap block `bytes`. The receiver of the message becomes the owner
 * of both. "bytes: name, body" below means that the block holds the queue name (`name_length`
 * bytes) and then the body.
 *
 * The control thread and the shards are all clients of the shard that has a queue. Two fields recur
 * in their messages, and both are below RP_QUEUE_CLIENT_ID_LIMIT unless a shard sends them:
 *
 * - token: a number that the sender of a request chooses and that the response repeats.
 * - handle: the number by which the client knows one of its subscriptions.
 *
 * The shard's datapath and the queue proxy handle most types themselves. The types in
 * RP_RING_COMPONENT_MSG_TYPES belong to other components, which register a handler for each type.
 *
 * Any thread may call the functions of this file. docs/internals/life-of-a-message.md follows a
 * put through these messages.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>
#include <cluster/link/link.h>
#include <dataplane/ring/bytes.h>
#include <durable/durable.h>
#include <model/login_msg.h>
#include <model/record.h>
#include <model/shm_msg.h>
#include <net/ip/net.h>
#include <queue/service.h>
#include <service/channel.h>

struct rp_zone_rules;
struct rp_raft_adapter_query;
struct rp_catalog;
struct rp_datapath_snapshot;
struct rp_impair_spec;
struct rp_nats_block;
struct rp_nats_write;
struct rp_tap_config;
struct rp_tls_config;
struct rte_mbuf;

/** Maximum number of packets in one PACKETS_IN or PACKETS_OUT. */
#define RP_RING_PACKETS_MAX 12
/** Maximum length of a link secret. */
#define RP_RING_SECRET_BYTES_MAX 256

/* ---- A client to the shard of a queue ---- */

/**
 * PUBLISH and COMMAND submit a command (queue/command.h), and RESULT responds. A COMMAND does not
 * add messages, so it may use the ring's reserve. bytes: name, body.
 */
struct rp_ring_command {
	uint64_t token;
	uint64_t age_ns;
	enum rp_queue_command type;
	/**
	 * The size of the body's second part (see rp_queue_submit()), which may be 0. The queues
	 * take their shortcut for chunks only if the parts arrive as the client has divided them.
	 */
	uint32_t rest_bytes;
	bool is_unawaited;
};

/** CLEAR purges or replays the messages of a queue, and RESULT responds. bytes: name. */
struct rp_ring_clear {
	uint64_t token;
	enum rp_queue_outcome outcome;
	uint32_t messages_max; /**< 0 means all messages. */
};

/** DEAD_LETTER_DONE reports the result of the publish that a DEAD_LETTER asked for. */
struct rp_ring_dead_letter_done {
	uint64_t token;
	enum rp_qstatus status;
};

/**
 * SUBSCRIBE opens a subscription; see struct rp_queue_subscription. bytes: name, settings, client.
 */
struct rp_ring_subscribe {
	uint64_t handle;
	uint64_t start_revision;
	uint8_t uuid[RP_UUID_BYTES];
	bool unrecorded, cannot_fail_over, reconfigure;
};

/** UNSUBSCRIBE closes a subscription. */
struct rp_ring_unsubscribe {
	uint64_t handle;
	enum rp_queue_close how;
	uint64_t begun_task_event;
};

/** WRITTEN and RECALLED carry the arguments of rp_queue_written() and rp_queue_recalled(). */
struct rp_ring_progress {
	uint64_t handle;
	uint64_t event;
};

/* ---- The shard of a queue to a client ---- */

/** RESULT completes a request. bytes: the result's data, an empty spare, or NULL. */
struct rp_ring_result {
	uint64_t token;
	struct rp_queue_result result; /**< The receiver points `data` to the bytes. */
};

/** DELIVERY passes messages to a subscription. bytes: a job's key as the name, the batch. */
struct rp_ring_delivery {
	uint64_t handle;
	struct rp_queue_delivery delivery; /**< The receiver points the spans to the bytes. */
};

/** NOTICE carries a struct rp_queue_notice. bytes: the message key. */
struct rp_ring_notice {
	uint64_t handle;
	uint64_t event, id;
	enum rp_notice_kind kind;
};

/** RECALL asks the client to drop a subscription's unwritten events. RECALLED responds. */
struct rp_ring_recall {
	uint64_t handle;
};

/** ENDED reports that the shard has closed a subscription. The handle is now invalid. */
struct rp_ring_ended {
	uint64_t handle;
	enum rp_queue_end reason;
};

/* ---- Control thread to shard: cluster state and configuration ---- */

/** SET_CONSUMER publishes a consumer's record. bytes: name, settings. */
struct rp_ring_set_consumer {
	uint8_t consumer_uuid[RP_UUID_BYTES];
	uint64_t node; /**< The node that the record names, or 0. */
	bool deleted;
};

/** SET_NODE publishes the membership state of a node, which may be this node. */
struct rp_ring_set_node {
	uint64_t node;
	enum rp_node_state state;
	bool is_edge;
};

/**
 * SET_PEER publishes where a peer accepts links, and how its NIC spreads flows over shards. The
 * message's bytes are an array of struct rp_port_endpoint with the addresses of the peer's ports,
 * followed by the peer's DNS name and a NUL.
 */
struct rp_ring_set_peer {
	uint64_t node;
	struct rp_endpoint ktcp; /**< The endpoint on kernel sockets. Family 0 means none. */
	uint8_t per_peer;	 /**< The peer's links.per_peer, or 0 if unknown. */
	bool per_peer_auto;	 /**< The peer accepts bundles of other sizes too. */
	uint8_t shards;		 /**< The peer's number of shards. */
	uint16_t table_size; /**< Entries in the peer's RSS table (net/ip/place.h). 0 if unknown. */
	uint32_t owners;     /**< Bit mask of the peer's shards that own links. */
	uint8_t rss_key[40];
	uint8_t address_count; /**< Set by rp_ring_msg_set_peer(). */
	/** The IP address in the peer's URL. Family 0 means none. */
	struct rp_endpoint host_address;
};

/** SET_FALLBACK reports whether the gRPC fallback to a peer is available. */
struct rp_ring_set_fallback {
	uint64_t node;
	bool up;
};

/** FALLBACK_LOSS reports whether the gRPC fallback to a peer loses many packets. */
struct rp_ring_fallback_loss {
	uint64_t node;
	bool is_lossy;
};

/** SET_LOCATION names the dispatcher of any shard's queue, while a path is broken. bytes: name. */
struct rp_ring_set_location {
	uint64_t node; /**< 0 if the queue's record has been deleted. */
};

/** SET_LIMITS sets the options that a reload or a drain can change. */
struct rp_ring_set_limits {
	struct rp_queue_limits queue;
	uint64_t idle_spin_ns; /**< How long an idle shard polls before it sleeps. */
	bool fallback_enabled; /**< Frames may use the gRPC fallback. */
	bool draining;
};

/**
 * The contents of the mbuf of SET_SECRETS: the secrets that authenticate links. A length of 0 means
 * that the secret is not set. The receiver wipes the mbuf.
 */
struct rp_ring_secrets {
	uint16_t length, previous_length;
	uint8_t secret[RP_RING_SECRET_BYTES_MAX], previous[RP_RING_SECRET_BYTES_MAX];
};

/** SET_TLS replaces the certificates of links. The shard takes over both references. */
struct rp_ring_set_tls {
	struct rp_tls_config *client, *server;
};

/* ---- Control thread to shard: administration ---- */

/** SNAPSHOT asks for the shard's statistics. The shard borrows `out` until COMMAND_DONE. */
struct rp_ring_snapshot {
	uint64_t token;
	struct rp_datapath_snapshot *out;
};

/** IMPAIR injects faults on a port. The shard borrows `spec` until COMMAND_DONE. */
struct rp_ring_impair {
	uint64_t token;
	uint32_t port;
	const struct rp_impair_spec *spec;
};

/** TAP starts or stops a packet capture. The shard borrows `config` until the capture stops. */
struct rp_ring_tap {
	uint64_t token;
	const struct rp_tap_config *config; /**< NULL stops the capture. */
};

/** The steps in which a shard shuts down. */
enum rp_ring_stop_phase {
	RP_RING_STOP_NONE,
	RP_RING_STOP_QUEUES, /**< Refuse new puts and transfer the queues to other nodes. */
	RP_RING_STOP_LINKS,  /**< Close all links. */
};

/** STOP begins a phase of the shutdown. STOPPED reports that the phase has ended. */
struct rp_ring_stop {
	enum rp_ring_stop_phase phase;
};

/* ---- The gRPC fallback, in both directions ---- */

/**
 * FALLBACK_OUT asks the control thread to send a stream frame in a DeliverOne call. mbuf: the
 * frame. FALLBACK_OUT_DONE repeats the fields when the call has ended.
 */
struct rp_ring_fallback_out {
	uint64_t node;
	uint32_t hash, call; /**< See rp_deliver_ops.fallback_send(). */
	bool failed;	     /**< In the response: the frame may be lost. */
};

/**
 * FALLBACK_IN passes a shard the stream frame of a DeliverOne call from `node`. mbuf: the frame.
 * FALLBACK_IN_DONE repeats the fields when the shard has processed the frame.
 */
struct rp_ring_fallback_in {
	uint64_t token;
	uint64_t node;
	bool failed; /**< In the response: the shard refused the frame. */
};

/* ---- Shard to control thread ---- */

/**
 * CONSUMER_PRESENCE asks the control thread to update a consumer's record. bytes: name, settings.
 */
struct rp_ring_consumer_presence {
	uint8_t consumer_uuid[RP_UUID_BYTES];
	enum rp_queue_presence presence;
};

/** CLAIMED asks the control thread to record this node as a queue's dispatcher. bytes: name. */
struct rp_ring_claimed {
	uint32_t epoch;
	bool pinned;
};

/** RELEASED asks the control thread to delete the record of a queue that has ended. bytes: name. */
struct rp_ring_released {
	uint32_t epoch; /**< The record is deleted only if it has at least this epoch. */
};

/**
 * DEAD_LETTER asks the control thread to publish a discarded message to another queue. bytes: name,
 * the target queue's name, the reason, and the encoded message unless that message is shared.
 */
struct rp_ring_dead_letter {
	uint64_t token;
	uint64_t age_ns; /**< The time since the message was put. */
	enum rp_queue_outcome outcome;
	uint32_t deliveries;
	uint16_t target_length; /**< 0 for a replay, where the dead letter names its target. */
	uint16_t reason_length;
};

/** COMMAND_DONE completes a SNAPSHOT, IMPAIR or TAP. */
struct rp_ring_command_done {
	uint64_t token;
};

/* ---- Shard to shard ---- */

/** An item of REPORTS, which stands for a WRITTEN or for the RESULT of a success. */
struct rp_ring_report {
	uint64_t id;		/**< The handle or the token, with its thread. */
	uint64_t written_event; /**< 0 for a success. */
};

/**
 * A frame whose queue and whose link are on different shards. mbuf: the frame.
 *
 * - FRAME_OUT goes from the queue's shard to the shard that owns the link.
 * - FRAME_IN goes from the shard that owns the link to the queue's shard.
 */
struct rp_ring_frame {
	uint64_t node;	 /**< The peer. */
	uint32_t bundle; /**< FRAME_OUT is dropped if this bundle has closed meanwhile. */
};

/**
 * A batch of packets. The receiver becomes the owner of the packets.
 *
 * - PACKETS_IN redirects validated TCP segments to the shard that owns their connection.
 * - PACKETS_OUT passes Ethernet frames to a shard that has a transmit queue on the port.
 */
struct rp_ring_packets {
	uint32_t port;
	uint32_t count;
	struct rte_mbuf *mbufs[RP_RING_PACKETS_MAX];
};

/** ICMP_IN redirects an ICMP error to the shard that owns the connection that it refers to. */
struct rp_ring_icmp {
	uint32_t port;
	uint32_t local_address; /**< Index into the addresses of the port. */
	union rp_ip remote;
	uint16_t local_port, remote_port; /**< TCP ports, in host byte order. */
	uint32_t seq;			  /**< The TCP sequence number that the error quotes. */
	enum rp_net_icmp_error error;
	uint16_t mtu; /**< The next-hop MTU, if the error reports one. */
};

/** NEIGH shares a neighbour's MAC address with the other shards that have a stack on the port. */
struct rp_ring_neigh {
	uint32_t port;
	union rp_ip ip;
	uint8_t mac[6];
	uint8_t flags; /**< A set of enum rp_neigh_flag. */
};

/* ---- Messages of the components: durable queues and definitions ---- */

/**
 * SET_CATALOG passes a shard the next snapshot of the definitions, and CATALOG_APPLIED responds.
 * The shard borrows the snapshot until the response to the next SET_CATALOG.
 */
struct rp_ring_catalog {
	const struct rp_catalog *snapshot;
};

/*
 * DURABLE_RECORD passes a shard the record of a durable queue. bytes: name, record (empty if
 * deleted). node/raft_adapter/raft_adapter.h explains the messages of durable queues.
 */

/** DURABLE_SWAP proposes a change of a record. bytes: name, record (empty to delete the record). */
struct rp_ring_durable_swap {
	uint64_t expected_version;
};

/** DURABLE_SYNC asks for all agreed records, and DURABLE_SYNCED follows those. bytes: name. */
struct rp_ring_durable_synced {
	bool is_current; /**< False if Raft has no leader that confirms the records. */
};

/** The most DURABLE_TICK messages that a shard has not answered. */
#define RP_RING_DURABLE_TICKS_MAX 16

/**
 * DURABLE_TICK updates a shard's durable queues. bytes: struct rp_durable_settings.
 * DURABLE_REPORT responds with the state of the disk. bytes: struct rp_durable_stats.
 */
struct rp_ring_durable_tick {
	uint64_t free_bytes;
	bool is_ready; /**< The records so far include all that were agreed before the start. */
};

/** DISK_BATCH asks an I/O thread to perform operations, which it borrows until DISK_DONE. */
struct rp_ring_disk_batch {
	enum rp_durable_worker worker;
	uint32_t count;
	struct rp_durable_io *operations;
};

/** DISK_DONE completes a batch. Until then, DISK_FULL reports that the batch waits for space. */
struct rp_ring_disk_done {
	enum rp_durable_worker worker;
	bool ok;	     /**< See rp_durable_complete(). */
	uint64_t free_bytes; /**< The disk's free space after a batch of a writer. */
};

/* ---- Messages of the components: client protocols ---- */

/** NATS_SOCKET passes an accepted connection to a shard, which becomes the descriptor's owner. */
struct rp_ring_nats_socket {
	int fd;
};

/**
 * NATS_WRITE asks the control thread to write changes of definitions, and borrows `write` until
 * NATS_WRITTEN. That response carries the arguments of rp_nats_write_done(); bytes: the reason,
 * with a NUL.
 */
struct rp_ring_nats_write {
	struct rp_nats_write *write;
	int rc;
};

/** TLS_STEP_DONE and LINK_STEP_DONE return a lent TLS session to its shard; see handshaker.h. */
struct rp_ring_tls_step_done {
	void *conn;
	int rc; /**< The result of rp_tls_handshake(). */
};

/* ---- The message ---- */

/**
 * Which slots of a ring a message may use: one class, and optionally RP_RING_REQUEST. ring.h
 * explains the rules. Rings between shards ignore these flags.
 */
enum rp_ring_send_flags {
	RP_RING_NORMAL = 0,   /**< New work, which is subject to backpressure. */
	RP_RING_RESERVE = 1,  /**< Completes or cancels work, and may use the reserved slots. */
	RP_RING_RESPONSE = 2, /**< Responds to a request, and always fits. */
	RP_RING_CLASS_MASK = 3,
	RP_RING_REQUEST = 4, /**< The receiver must send exactly one response. */
};

/* clang-format off */
/* X(type, send flags). The comment gives the union member and the type of the response. */
#define RP_RING_MSG_TYPES(X)                                                                       \
	/* A client to the shard of a queue. */                                                    \
	X(PUBLISH,           RP_RING_NORMAL)            /* command -> RESULT */                    \
	X(COMMAND,           RP_RING_RESERVE)           /* command -> RESULT */                    \
	X(SUBSCRIBE,         RP_RING_NORMAL)            /* subscribe */                            \
	X(UNSUBSCRIBE,       RP_RING_RESERVE)           /* unsubscribe */                          \
	X(WRITTEN,           RP_RING_RESERVE)           /* progress */                             \
	X(RECALLED,          RP_RING_RESERVE)           /* progress */                             \
	/* The shard of a queue to a client. */                                                    \
	X(RESULT,            RP_RING_RESERVE)           /* result */                               \
	X(DELIVERY,          RP_RING_NORMAL)            /* delivery */                             \
	X(NOTICE,            RP_RING_NORMAL)            /* notice */                               \
	X(RECALL,            RP_RING_RESERVE)           /* recall -> RECALLED */                   \
	X(ENDED,             RP_RING_RESERVE)           /* ended */                                \
	/* Control thread to shard. */                                                             \
	X(CLEAR,             RP_RING_NORMAL)            /* clear -> RESULT */                      \
	X(DEAD_LETTER_DONE,  RP_RING_RESERVE)           /* dead_letter_done */                     \
	/* Publishes a queue's dispatcher record. bytes: name, record text (empty if deleted). */   \
	X(SET_DISPATCHER,    RP_RING_NORMAL)                                                       \
	X(SET_CONSUMER,      RP_RING_NORMAL)                    /* set_consumer */                 \
	X(SET_NODE,          RP_RING_NORMAL)                    /* set_node */                     \
	X(SET_PEER,          RP_RING_NORMAL)                    /* set_peer, bytes */              \
	X(SET_FALLBACK,      RP_RING_NORMAL)                    /* set_fallback */                 \
	X(FALLBACK_LOSS,     RP_RING_NORMAL)                    /* fallback_loss */                \
	/* Replaces the table of model/broken_path.h. bytes: struct rp_broken_path. */             \
	X(SET_BROKEN_PATHS,  RP_RING_NORMAL)                                                       \
	X(SET_LOCATION,      RP_RING_NORMAL)                    /* set_location */                 \
	/* zone_rules -> ZONE_RULES_APPLIED */                                                     \
	X(SET_ZONE_RULES,    RP_RING_NORMAL | RP_RING_REQUEST)                                     \
	X(SET_LIMITS,        RP_RING_NORMAL)                    /* set_limits */                   \
	/* Replaces the link secrets. mbuf: struct rp_ring_secrets. */                             \
	X(SET_SECRETS,       RP_RING_NORMAL)                                                       \
	X(SET_TLS,           RP_RING_NORMAL)                    /* set_tls */                      \
	/* fallback_in -> FALLBACK_IN_DONE */                                                      \
	X(FALLBACK_IN,       RP_RING_NORMAL | RP_RING_REQUEST)                                     \
	X(FALLBACK_OUT_DONE, RP_RING_RESPONSE)                  /* fallback_out_done */            \
	X(SNAPSHOT,          RP_RING_NORMAL | RP_RING_REQUEST)  /* snapshot -> COMMAND_DONE */     \
	X(IMPAIR,            RP_RING_NORMAL | RP_RING_REQUEST)  /* impair -> COMMAND_DONE */       \
	X(TAP,               RP_RING_RESERVE | RP_RING_REQUEST) /* tap -> COMMAND_DONE */          \
	X(STOP,              RP_RING_RESERVE | RP_RING_REQUEST) /* stop -> STOPPED */              \
	/* Shard to control thread. */                                                             \
	X(CONSUMER_PRESENCE, RP_RING_RESERVE)                   /* consumer_presence */            \
	X(CLAIMED,           RP_RING_RESERVE)                   /* claimed */                      \
	X(RELEASED,          RP_RING_RESERVE)                   /* released */                     \
	X(DEAD_LETTER,       RP_RING_NORMAL)            /* dead_letter -> DEAD_LETTER_DONE */      \
	X(ZONE_RULES_APPLIED, RP_RING_RESPONSE)                 /* zone_rules */                   \
	/* fallback_out -> FALLBACK_OUT_DONE */                                                    \
	X(FALLBACK_OUT,      RP_RING_NORMAL | RP_RING_REQUEST)                                     \
	X(FALLBACK_IN_DONE,  RP_RING_RESPONSE)                  /* fallback_in_done */             \
	X(COMMAND_DONE,      RP_RING_RESPONSE)                  /* command_done */                 \
	/* Captured packets. mbuf: a block in the format of net/port/tap.h. */                     \
	X(CAPTURE,           RP_RING_NORMAL)                                                       \
	X(STOPPED,           RP_RING_RESPONSE)                  /* stopped */                      \
	/* Shard to shard. */                                                                      \
	X(REPORTS,           RP_RING_NORMAL)            /* bytes: struct rp_ring_report */         \
	X(FRAME_OUT,         RP_RING_NORMAL)                    /* frame_out */                    \
	X(FRAME_IN,          RP_RING_NORMAL)                    /* frame_in */                     \
	X(LINK,              RP_RING_RESERVE)                   /* link */                         \
	X(PACKETS_IN,        RP_RING_NORMAL)                    /* packets */                      \
	X(PACKETS_OUT,       RP_RING_NORMAL)                    /* packets */                      \
	X(ICMP_IN,           RP_RING_NORMAL)                    /* icmp_in */                      \
	X(NEIGH,             RP_RING_NORMAL)                    /* neigh */                        \
	X(NATS,              RP_RING_NORMAL)                    /* nats */

/*
 * X(type) for the messages of the components. The comment gives the union member, and the bound on
 * the messages of this type that can be in flight.
 *
 * A component sends these messages with rp_datapath_send() on a shard and with
 * rp_queue_proxy_send() on the control thread. Neither function blocks or fails, and the messages
 * from one thread to another stay in order. A message that finds the ring full waits in the
 * sender's outbox, so every type needs a bound. All types are sent as RP_RING_RESERVE.
 *
 * Each message reaches its handler exactly once. When the shards have stopped, the control thread
 * calls the handlers for the remaining messages, including the handlers of the shards.
 */
#define RP_RING_COMPONENT_MSG_TYPES(X)                                                             \
	/* Durable queues and definitions. */                                                      \
	X(SET_CATALOG)       /* catalog; one for each change, whose writer awaits the response */  \
	X(CATALOG_APPLIED)   /* catalog; one for each SET_CATALOG */                               \
	X(DURABLE_RECORD)    /* one for each record at the start, and for each later change */     \
	X(DURABLE_SWAP)      /* durable_swap; one for each queue and for each retry interval */    \
	X(DURABLE_SYNC)      /* one for each queue, until its DURABLE_SYNCED */                    \
	X(DURABLE_SYNCED)    /* durable_synced; one for each DURABLE_SYNC */                       \
	X(DURABLE_TICK)      /* durable_tick; RP_RING_DURABLE_TICKS_MAX for each shard */          \
	X(DURABLE_REPORT)    /* durable_report; one for each DURABLE_TICK */                       \
	X(DURABLE_QUERY)     /* durable_query; one for each Admin call, and one for a stop */      \
	X(DURABLE_QUERY_DONE) /* durable_query; one for each DURABLE_QUERY */                      \
	X(DURABLE_VOUCH)     /* bytes: stop positions; one for each shard */                       \
	X(DURABLE_STOP)      /* no payload; one for each shard */                                  \
	X(DURABLE_STOPPED)   /* bytes: stop positions; one for each DURABLE_STOP */                \
	/* Between a shard and its I/O threads; see node/control/durable/io_threads.h. */             \
	X(DISK_BATCH)        /* disk_batch; one for each I/O thread */                             \
	X(DISK_DONE)         /* disk_done; one for each DISK_BATCH */                              \
	X(DISK_FULL)         /* one for each shard */                                              \
	                                                                                           \
	/* Client protocols. */                                                                    \
	X(LOGIN)             /* login; one of each event for each login */                         \
	X(SHM)               /* shm; one of each event for each session */                         \
	X(NATS_SOCKET)       /* nats_socket; CONTROL_NATS_DEALT_MAX for the node */                \
	X(NATS_SETTINGS)     /* announces a value in a struct rp_latest; one for each shard */     \
	X(NATS_TLS)          /* announces a value in a struct rp_latest; one for each shard */     \
	X(NATS_WRITE)        /* nats_write; one for each shard */                                  \
	X(NATS_WRITTEN)      /* nats_written; one for each shard */                                \
	X(TLS_STEP_DONE)     /* tls_step_done; RP_HANDSHAKER_LENT_MAX, on the helper ring */       \
	                                                                                           \
	/* Links. */                                                                               \
	X(LINK_STEP_DONE)    /* tls_step_done; RP_LINK_LENT_MAX, on the helper ring */
/* clang-format on */

enum rp_ring_msg_type {
#define X(name, ...) RP_RING_MSG_##name,
	RP_RING_MSG_TYPES(X) RP_RING_COMPONENT_MSG_TYPES(X)
#undef X
		RP_RING_MSG_TYPE_COUNT,
};

/** Expands to the `case` labels of all component types. */
#define RP_RING_COMPONENT_CASES RP_RING_COMPONENT_MSG_TYPES(RP_RING_CASE)
#define RP_RING_CASE(name) case RP_RING_MSG_##name:

/** One slot of a ring. `type` selects the member of the union. */
struct rp_ring_msg {
	uint8_t type;	       /**< enum rp_ring_msg_type. */
	uint16_t name_length;  /**< Length of the queue name at the start of `bytes`, or 0. */
	uint32_t hash;	       /**< rp_queue_hash() of the queue name, for PUBLISH and COMMAND. */
	struct rte_mbuf *mbuf; /**< Packet or frame data, or NULL. The receiver frees the chain. */
	struct rp_ring_bytes *bytes; /**< Other data, or NULL. The receiver frees the block. */
	union {
		uint8_t padding[104]; /**< Makes the message exactly two cache lines long. */

		struct rp_ring_command command;
		struct rp_ring_subscribe subscribe;
		struct rp_ring_unsubscribe unsubscribe;
		struct rp_ring_progress progress;
		struct rp_ring_result result;
		struct rp_ring_delivery delivery;
		struct rp_ring_notice notice;
		struct rp_ring_recall recall;
		struct rp_ring_ended ended;

		struct rp_ring_clear clear;
		struct rp_ring_dead_letter_done dead_letter_done;
		struct rp_ring_set_consumer set_consumer;
		struct rp_ring_set_node set_node;
		struct rp_ring_set_peer set_peer;
		struct rp_ring_set_fallback set_fallback;
		struct rp_ring_fallback_loss fallback_loss;
		struct rp_ring_set_location set_location;
		/** The shard borrows the rules until its response to the next SET_ZONE_RULES. */
		const struct rp_zone_rules *zone_rules;
		struct rp_ring_set_limits set_limits;
		struct rp_ring_set_tls set_tls;
		struct rp_ring_snapshot snapshot;
		struct rp_ring_impair impair;
		struct rp_ring_tap tap;
		struct rp_ring_stop stop, stopped;

		struct rp_ring_fallback_in fallback_in, fallback_in_done;
		struct rp_ring_fallback_out fallback_out, fallback_out_done;

		struct rp_ring_consumer_presence consumer_presence;
		struct rp_ring_claimed claimed;
		struct rp_ring_released released;
		struct rp_ring_dead_letter dead_letter;
		struct rp_ring_command_done command_done;

		struct rp_ring_frame frame_out, frame_in;
		struct rp_link_msg link; /**< Coordinates a bundle whose links span shards. */
		struct rp_ring_packets packets;
		struct rp_ring_icmp icmp_in;
		struct rp_ring_neigh neigh;
		struct rp_nats_block *nats; /**< Core NATS records. The receiver frees the block. */

		/* Durable queues and definitions. */
		struct rp_ring_catalog catalog;
		struct rp_ring_durable_swap durable_swap;
		struct rp_ring_durable_synced durable_synced;
		struct rp_ring_durable_tick durable_tick;
		struct rp_durable_vitals durable_report;
		/** Lent to the shard, and returned. */
		struct rp_raft_adapter_query *durable_query;
		struct rp_ring_disk_batch disk_batch;
		struct rp_ring_disk_done disk_done;

		/* Client protocols. */
		struct rp_login_msg login;
		struct rp_shm_msg shm;
		struct rp_ring_nats_socket nats_socket;
		struct rp_ring_nats_write nats_write, nats_written;
		struct rp_ring_tls_step_done tls_step_done;
	};
};
_Static_assert(sizeof(struct rp_ring_msg) == 128, "a ring slot is two cache lines");

/**
 * Handles a message of a component, and becomes the owner of the message's data.
 *
 * @param from The index of the sending shard. Any other thread has a value of at least
 *   RP_SHARDS_MAX.
 * @param now_ns The monotonic time of the receiving thread.
 */
typedef void (*rp_ring_handler_fn)(
	void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns);

/** The handlers of one thread, by message type. A zeroed struct has no handlers. */
struct rp_ring_handlers {
	struct {
		rp_ring_handler_fn fn;
		void *ctx;
	} of[RP_RING_MSG_TYPE_COUNT];
};

/** Returns true if the type is listed in RP_RING_COMPONENT_MSG_TYPES. */
bool rp_ring_msg_is_for_component(enum rp_ring_msg_type type);

/** Sets the handler of a component's type, before the table's thread receives messages. */
void rp_ring_handlers_set(struct rp_ring_handlers *handlers, enum rp_ring_msg_type type,
	rp_ring_handler_fn fn, void *ctx);

/** Passes a message to the handler of its type. A missing handler fails an assertion. */
void rp_ring_handlers_call(const struct rp_ring_handlers *handlers, unsigned from,
	const struct rp_ring_msg *m, uint64_t now_ns);

/** Allocates a block with copies of `name`, of a consumer's settings and of `tail`. */
struct rp_ring_bytes *rp_ring_bytes_with_settings(
	struct rp_span name, const struct rp_consumer_settings *settings, struct rp_span tail);

/** Returns the queue name at the start of a message's bytes. */
static inline struct rp_span rp_ring_msg_name(const struct rp_ring_msg *m)
{
	return (struct rp_span){m->bytes->data, m->name_length};
}

/** Returns a message's bytes after the queue name. The span is empty if there are no bytes. */
static inline struct rp_span rp_ring_msg_body(const struct rp_ring_msg *m)
{
	if (!m->bytes)
		return (struct rp_span){0};
	if (m->bytes->buffer)
		return m->bytes->shared;
	return (struct rp_span){m->bytes->data + m->name_length, m->bytes->length - m->name_length};
}

/** Returns the settings in the bytes of rp_ring_bytes_with_settings(). They borrow from `m`. */
struct rp_consumer_settings rp_ring_msg_settings(const struct rp_ring_msg *m);

/**
 * Builds the PUBLISH or COMMAND for a request.
 *
 * @param m Receives the message, which owns new bytes.
 * @param spares The calling thread's spare blocks, or NULL.
 * @param head, rest The two parts of the body; see rp_queue_submit().
 */
void rp_ring_msg_command(struct rp_ring_msg *m, struct rp_ring_spares *spares,
	const struct rp_queue_request *request, struct rp_span head, struct rp_span rest);

/** Builds the SUBSCRIBE for a subscription in `m`, which then owns new bytes. */
void rp_ring_msg_subscribe(struct rp_ring_msg *m, const struct rp_queue_subscription *request);

/**
 * Builds a SET_PEER with copies of `peer`, of `count` addresses and of the DNS name `host`, which
 * may be "". The message owns new bytes.
 */
struct rp_ring_msg rp_ring_msg_set_peer(const struct rp_ring_set_peer *peer,
	const struct rp_port_endpoint *addresses, unsigned count, const char *host);

/**
 * Looks up the flags with which a type is sent between the control thread and a shard.
 *
 * @param type A valid type. An invalid type fails an assertion.
 * @return A combination of enum rp_ring_send_flags.
 */
unsigned rp_ring_msg_send_flags(enum rp_ring_msg_type type);

/**
 * Frees the mbufs and the bytes of a message.
 *
 * @param m The message. The struct itself is neither freed nor changed.
 */
void rp_ring_msg_free(const struct rp_ring_msg *m);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state of the module nats on the control thread, and of its listener on each shard. */

#include <api/http/addr.h>
#include <base/util/accept_log.h>
#include <base/util/latest.h>
#include <modules/nats/socket.h>
#include <modules/nats/tcp.h>
#include <node/control/clients/logins.h>
#include <node/control/core/server_limits.h>

/*
 * The listener of one shard. After the start, only the shard uses `datapath` and the later fields.
 */
struct nats_shard {
	const struct rp_queues *queues;
	struct nats_module *owner;
	uint32_t index;
	struct rp_latest next_settings, next_tls; /* From the control thread to the shard. */
	_Atomic uint32_t dealt;			  /* This shard's part of nats_module.dealt. */
	struct rp_datapath *datapath;
	struct rp_nats *nats;
	struct rp_nats_tcp *tcp; /* One for each DPDK port. */
	struct rp_nats_sockets sockets;
	/* The sockets that wait for their greeting. The two counters only grow. */
	int arrivals[CONTROL_NATS_DEALT_MAX];
	uint32_t arrived, greeted;
};

struct nats_acceptor {
	struct nats_module *owner;
	struct rp_loop_fd watch;
};

struct nats_module {
	struct control_env *env;

	bool is_enabled; /* The other fields are unused without a listener. */
	/*
	 * While this flag is false, the shards do not run, and the control thread configures their
	 * listeners directly. A client of a DPDK port could arrive before a message.
	 */
	bool has_started;
	struct rp_conf_endpoints addresses; /* Those of nats.listen. */
	struct rp_nats_node node;
	uint64_t leader_lost_ns; /* The time since which the leader is missing, or 0. */
	struct nats_shard shards[RP_SHARDS_MAX];
	uint32_t shard_count;
	/* The indexes of the shards that serve clients, which divide nats.memory_bytes. */
	uint32_t serving[RP_SHARDS_MAX];
	uint32_t serving_count, next_serving;
	struct nats_acceptor acceptors[RP_CONF_ENDPOINTS_MAX * HTTP_ADDR_MAX];
	uint32_t acceptor_count;
	struct rp_loop_timer accept_timer;
	struct rp_log_limit accept_log;
	_Atomic uint32_t dealt;
	struct rp_handshaker *handshaker; /* NULL without TLS. */

	struct rp_kv_hook hook, raft_hook;
	struct rp_list writes;	   /* The proposals without a result. */
	uint64_t proposed_version; /* The catalog's version when the last proposal was made. */
	struct rp_list deferred; /* The proposals that wait until that proposal has been applied. */

	struct rp_nats_settings settings; /* The value that was last sent. */
	uint64_t tls_stamp;		  /* The certificates that the shards have. */
	/* The addresses for which those certificates are not valid, separated by commas. */
	char uncertified[RP_NATS_URLS_BYTES];
	struct rp_loop_timer update_timer;
};

/* A shard's write of definitions, from its arrival until its result. */
struct nats_proposal {
	struct rp_list link;
	struct nats_shard *shard;
	struct rp_nats_write *write;
	struct rp_kv_txn txn;
	struct rp_kv_compare compares[2];
	struct rp_arena arena;
	int rc;
	char reason[RP_DEFINITION_ERROR_BYTES];
};

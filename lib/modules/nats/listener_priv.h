/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Joins the parts of the NATS listener; see lib/modules/nats/README.md.
 *
 * The listener and each connection consist of a few fields that all parts share, and of the structs
 * that the parts declare in their types_priv.h. A part changes only its own structs. It may read
 * the structs of the parts before it, and calls only those parts. To reach a later part, a part
 * puts the connection on a work list, or calls a function that the later part has left.
 */

#include <api/auth/login.h>
#include <modules/nats/conn/types_priv.h>
#include <modules/nats/core/types_priv.h>
#include <modules/nats/definitions/types_priv.h>
#include <modules/nats/jetstream/types_priv.h>
#include <modules/nats/jobs/types_priv.h>
#include <modules/nats/mesh/types_priv.h>
#include <modules/nats/protocol/types_priv.h>
#include <base/util/assert.h>
#include <base/util/cost.h>
#include <base/util/log_limit.h>
#include <base/util/rand.h>

/** The listener of one shard. */
struct rp_nats {
	struct rp_nats_config config;
	struct rp_nats_settings settings;
	uint64_t now_ns;
	uint64_t first_conn_id; /**< Random; see nats_conn_id(). */
	struct rp_rand rand;
	/** The work left in the present turn. See base/util/cost.h. */
	int64_t budget;
	uint64_t memory_bytes; /**< The memory of all connections; see conn/memory_priv.h. */
	struct rp_log_limit log_limit;
	struct rp_nats_counters counters;

	/* The fields of the part conn. */
	struct nats_shard_users users;
	struct nats_shard_work work;
	struct nats_shard_commands commands;

	struct nats_shard_mesh mesh;
	struct nats_shard_definitions definitions;
	struct nats_shard_core core;
	struct nats_shard_jetstream jetstream;
	struct nats_shard_jobs jobs;
	struct nats_shard_protocol protocol;
};

/** The connection of a client. */
struct rp_nats_conn {
	struct rp_nats *nats;
	uint64_t id;
	uint64_t memory_bytes; /**< See nats_charge(). */

	/* The part protocol writes these two fields, and all parts read them. */
	enum conn_state state;
	struct nats_client client;

	/* The fields of the part conn. */
	struct nats_user *user; /**< Never NULL. Changes once, at the login. */
	struct rp_list by_user; /**< A place on nats_user.conns. */
	struct nats_holding holdings[RP_NATS_LIMITS];
	struct nats_conn_work work;
	struct nats_conn_output output;
	struct nats_conn_commands commands;

	struct nats_conn_core core;
	struct nats_conn_jetstream jetstream;
	struct nats_conn_jobs jobs;
	struct nats_conn_protocol protocol;
};

/** Logs a warning that a client can cause, at a limited rate. */
#define NATS_WARN(nats, ...)                                                                    \
	do {                                                                                    \
		if (rp_log_limit_allow(                                                         \
			    &(nats)->log_limit, RP_LOG_QUEUE, "NATS warnings", (nats)->now_ns)) \
			RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING, "nats: " __VA_ARGS__);             \
	} while (0)

/** Adds `bytes`, which may be negative, to the memory of a connection and of its user. */
static inline void nats_charge(struct rp_nats_conn *conn, int64_t bytes)
{
	conn->memory_bytes += (uint64_t)bytes;
	conn->nats->memory_bytes += (uint64_t)bytes;
	rp_shares_add(&conn->nats->users.memory, &conn->user->memory, bytes);
}

/** Returns the number by which all nodes know a connection. */
static inline uint64_t nats_conn_id(const struct rp_nats_conn *conn)
{
	return conn->nats->first_conn_id + conn->id;
}

/** Returns NULL if the client may consume from a queue and settle its messages, or the reason. */
static inline const char *nats_check_consume(struct rp_nats_conn *conn, struct rp_span queue)
{
	const char *why = rp_rights_check_queue(conn->client.rights, queue);

	if (why)
		return why;
	if (rp_rights_is_unrestricted(conn->client.rights))
		return NULL;
	return rp_rights_check_consume(conn->client.rights, queue, conn->client.uuid);
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The entry of all writes to the stores. The component validates and confirms the writes of
 * definitions, and makes the node ready once the shards have the definitions. All functions run on
 * the control thread.
 */

#include <node/control/catalog/catalog.h>
#include <node/control/server/grpc_services.h>
#include <node/control/core/phase.h>

struct control_writer;

/**
 * Creates the component, as component.h describes.
 *
 * @param on_ready Called once, when the shards have the definitions of the ready stores.
 */
struct control_writer *control_writer_create(
	struct control_env *env, void (*on_ready)(void *ctx), void *ctx);

/**
 * Passes a txn to control_stores_propose(). A txn that writes definitions first waits for its
 * quota's turn, is checked, and must have no system operations.
 */
void control_writer_propose(struct control_writer *writer, const struct rp_kv_txn *txn,
	rp_api_done_fn done, void *done_ctx);

/**
 * Works as control_writer_propose() for a write of definitions that a shard has asked for. A shard
 * makes one such write at a time for all its clients, so the write waits for no single quota.
 *
 * @param author Names the client in the log, and is copied. NULL stands for the node itself.
 */
void control_writer_propose_for_shard(struct control_writer *writer, const struct rp_kv_txn *txn,
	const char *author, rp_api_done_fn done, void *done_ctx);

/** Writes the record of a queue or a consumer; see rp_api_backend.record_write. */
void control_writer_record_write(struct control_writer *writer, const struct rp_route_key *key,
	struct rp_span value, int64_t lease, bool prev_kv, const struct rp_api_caller *caller,
	rp_api_done_fn done, void *done_ctx);

/** Starts to change the reply_to in a queue's definition, and logs a failure. Copies the names. */
void control_writer_set_reply_to(
	struct control_writer *writer, struct rp_span queue, struct rp_span reply_to);

/** Reports that a store has become ready. */
void control_writer_on_store_ready(struct control_writer *writer);

/** At shutdown, frees the open writes without completing them. */
extern const struct control_component control_writer_component;

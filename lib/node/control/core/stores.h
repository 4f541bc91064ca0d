/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides which store serves a key. Broadcast mode has only the queue proxy's store. Raft mode has
 * the replicated store, and uses the queue proxy's store as its second store. All functions run on
 * the control thread.
 */

#include <model/policy.h>
#include <node/control/core/queue_proxy_host.h>
#include <node/control/core/raft_view.h>

#define CONTROL_TEXT_RESERVED "ringpost: keys under /_ringpost/ are written by the nodes only"

struct control_stores;

/** Creates the component, as component.h describes. */
struct control_stores *control_stores_create(
	struct control_queue_proxy_host *host, const struct control_raft_view *raft);

/**
 * Returns true for a key below /_ringpost/. Only nodes write these keys, and clients may read the
 * keys.
 */
bool control_key_is_reserved(struct rp_span key);

/** Returns the store of the ordinary keys, the leases and the users. */
struct rp_kv *control_keys(const struct control_stores *stores);

/** Returns true if a key or a whole range lies below /q/ or /queue/. */
bool control_key_is_for_queues(struct rp_span key, struct rp_span end);

/** Returns true if Raft mode keeps a key or a whole range in the queue proxy's store. */
bool control_key_is_second(
	const struct control_stores *stores, struct rp_span key, struct rp_span end);

/** Returns the prefix that divides a range between the two stores of Raft mode, or NULL. */
const char *control_dividing_prefix(
	const struct control_stores *stores, struct rp_span key, struct rp_span end);

/** Returns the store that serves a key, or a range without a control_dividing_prefix(). */
struct rp_kv *control_store(
	const struct control_stores *stores, struct rp_span key, struct rp_span end);

/** Returns the prefix policy in force, or NULL before the policy component has started. */
struct rp_policy *control_prefix_policy(const struct control_stores *stores);

/** Takes ownership of a new prefix policy, and returns the previous one to the caller. */
struct rp_policy *control_stores_swap_policy(
	struct control_stores *stores, struct rp_policy *policy);

/** Releases the prefix policy. The etcd services and the queue proxy must have been destroyed. */
extern const struct control_component control_stores_component;

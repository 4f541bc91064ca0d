/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Runs the broker (node/broker) on the control thread. The broker performs no I/O, so this
 * component supplies its time and its ring messages. All functions run on the control thread.
 */

#include <node/broker/broker.h>
#include <node/control/core/env.h>

struct control_broker_host;

/**
 * Creates the component, as component.h describes.
 *
 * @param ops The callbacks of the broker.
 * @param run_services Runs the etcd services, and returns the loop time of their next deadline.
 * @param ctx The context of all of these callbacks.
 */
struct control_broker_host *control_broker_host_create(struct control_env *env,
	const struct rp_broker_ops *ops, uint64_t (*run_services)(void *ctx), void *ctx);

/** Returns the broker, which exists from the start of this component. */
struct rp_broker *control_broker(const struct control_broker_host *host);

/**
 * Schedules a run of the broker in this loop iteration. Call this function after giving the broker
 * work.
 */
void control_kick(struct control_broker_host *host);

/** Returns true if the member list contains a node besides this one. */
bool control_has_peers(struct control_broker_host *host);

/** Returns true if the node has peers, and its own connections to all of them are down. */
bool control_reaches_no_peer(struct control_broker_host *host);

/** Returns the free space in the ring to a shard; see rp_broker_ops.tokens. */
uint32_t control_broker_host_ring_space(
	struct control_broker_host *host, unsigned shard, enum rp_ring_msg_type type);

/** Sends a message to a shard; see rp_broker_ops.post. */
int control_broker_host_ring_post(
	struct control_broker_host *host, unsigned shard, const struct rp_ring_msg *m);

/**
 * Passes one burst of messages from the shards' rings to the broker, and flushes the control
 * thread's service. Returns false if there was no work.
 */
bool control_broker_host_receive(struct control_broker_host *host);

/**
 * Delivers the components' messages that are in flight between any two threads, and those that the
 * handlers send in turn. The function frees all other ring messages. The shards must not be
 * running.
 */
void control_broker_host_settle(struct control_broker_host *host);

/**
 * Runs the work that event handlers have left for the etcd services and the key-value store. Call
 * this function after every loop iteration that handled an event, because that work has no event of
 * its own.
 */
void control_broker_host_after_events(struct control_broker_host *host);

/**
 * Creates and destroys the broker, and publishes changes of name, zone and drain state to peers.
 */
extern const struct control_component control_broker_host_component;

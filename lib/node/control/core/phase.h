/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Where the node is in its life: starting, ready, draining or stopping. The components that drive
 * these changes use most other components, so they record the result here, where any component can
 * ask for it. All functions run on the control thread unless their comment says otherwise.
 */

#include <node/control/core/queue_proxy_host.h>

/** The stages of a drain, in order. A cancellation returns from any stage to CONTROL_DRAIN_OFF. */
enum control_drain_state {
	CONTROL_DRAIN_OFF,
	/** The node serves as usual until the answer. A refusal returns to CONTROL_DRAIN_OFF. */
	CONTROL_DRAIN_ASKING,
	/** The modules finish their work. The queues stay, so that the acks reach them. */
	CONTROL_DRAIN_FLUSHING,
	/** The shards transfer their queues and evict their consumers. */
	CONTROL_DRAIN_TRANSFERRING,
	/**
	 * Nothing is left, and a stop is safe. If either changes, the state returns to
	 * CONTROL_DRAIN_TRANSFERRING.
	 */
	CONTROL_DRAIN_DRAINED,
};

/** The phases of a stop, in order. */
enum control_stop_state {
	CONTROL_STOP_NONE,
	/**
	 * The node still serves until the stop is safe and the modules have finished their work,
	 * for up to stop.grace_ms.
	 */
	CONTROL_STOP_WAITING,
	/**
	 * The listeners are closed, and the shards transfer their queues, for up to stop.grace_ms.
	 * Transfers that progress extend the phase to at most a minute.
	 */
	CONTROL_STOP_TRANSFERRING,
	/** The node stores the positions of its copies in Raft; see rp_stop_guard_leave(). */
	CONTROL_STOP_LEAVING,
	/** The client connections and the links close. */
	CONTROL_STOP_CLOSING,
	/** The event loop ends. */
	CONTROL_STOP_DONE,
};

struct control_phase;

/** Creates the component, as component.h describes. */
struct control_phase *control_phase_create(struct control_env *env);

/** Returns true once the stores can serve clients. Raft mode has two stores. */
bool control_stores_are_ready(const struct control_phase *phase);

/** Returns true once the node serves clients. */
bool control_is_ready(const struct control_phase *phase);

/** Returns true from the start of a drain until its cancellation. */
bool control_is_draining(const struct control_phase *phase);

/** Returns true while the Raft member cannot keep up with its leader; see rp_raft_status.behind. */
bool control_is_behind(const struct control_phase *phase);

/** Returns true while the node passes its work to other nodes, because it drains or is behind. */
bool control_sheds_work(const struct control_phase *phase);

/** Returns true once a stop has closed the listeners. */
bool control_is_stopping(const struct control_phase *phase);

/**
 * Returns true while this member refuses writes that another member would accept. etcd's clients
 * use all their open connections in turn, so they must lose their connection to this member.
 */
bool control_turns_clients_away(const struct control_phase *phase);

/** Records that the shards have the definitions of the ready stores. */
void control_phase_set_ready(struct control_phase *phase);

/** Returns the stage of the drain. */
enum control_drain_state control_phase_drain(const struct control_phase *phase);

/** Sets the stage of the drain. Only the drain component calls this function. */
void control_phase_set_drain(struct control_phase *phase, enum control_drain_state state);

/** Returns the phase of the stop. */
enum control_stop_state control_phase_stop(const struct control_phase *phase);

/** Sets the phase of the stop. Only the stop component calls this function. */
void control_phase_set_stop(struct control_phase *phase, enum control_stop_state state);

/** Asks the event loop to begin a stop. Any thread or signal handler may call this function. */
void control_phase_request_stop(struct control_phase *phase);

/** Returns true if a request to stop awaits the event loop. */
bool control_phase_is_stop_requested(const struct control_phase *phase);

/** Works as control_phase_is_stop_requested(), and clears the request. */
bool control_phase_take_stop_request(struct control_phase *phase);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The real NATS listeners of the simulated nodes, and their sockets. A shard gets its listener with
 * its first connection. The listeners serve only jobs, and so have no mesh and no definitions.
 */

#include <base/util/bytebuf.h>

#include "sim_priv.h"

/** A connection to a listener. Its client allocates and zeroes the struct. */
struct sim_socket {
	/** Reports new bytes in `output`, or `has_ended`. The callback must not call the node. */
	void (*on_output)(struct sim_socket *socket);
	struct rp_bytebuf output; /**< The client consumes these bytes. */
	bool has_ended;		  /**< No further output follows. */
	bool is_dismissed;	  /**< The listener has been in lame-duck mode. */
	bool is_released;	  /**< The node no longer refers to the struct. */

	/* Only listener.c writes the fields below. */
	struct sim_node *node;
	struct sim_listener *listener;
	struct rp_list link;
	struct rp_nats_conn *conn; /**< NULL until the listener accepts the connection. */
	struct rp_bytebuf input;
	uint64_t hang_up_ns; /**< The input ends at this time, which may be RP_NEVER. */
	uint64_t stalled_until_ns;
	bool awaits_input, awaits_space; /**< The last read or write has returned -EAGAIN. */
};

/** Connects a socket, whose `on_output` is set, to a shard of a running node. */
void sim_socket_connect(struct sim_socket *socket, struct sim_node *n, unsigned shard);

/** Adds bytes to the input of the listener. */
void sim_socket_send(struct sim_socket *socket, struct rp_span bytes);

/** Ends the input at a time. */
void sim_socket_hang_up(struct sim_socket *socket, uint64_t at_ns);

/** Refuses all output until a time. */
void sim_socket_stall(struct sim_socket *socket, uint64_t until_ns);

/** Returns the unrestricted rights of a user, which live as long as the program. */
struct rp_rights *sim_rights_of(const char *user);

/** Works as rp_datapath_poll() for a shard with a listener. */
bool sim_listener_poll(struct sim_listener *l);

/** Returns the time by which sim_listener_poll() must be called again. */
uint64_t sim_listener_deadline(const struct sim_listener *l);

/** Gives a node's listeners the present time, before an event that may call them. */
void sim_listeners_set_time(struct sim_node *n);

/** Applies a node's drain or stop to its listeners. */
void sim_listeners_update(struct sim_node *n);

/** Destroys the listeners of a node that exits, after rp_service_disconnect(). */
void sim_listeners_free(struct sim_node *n);

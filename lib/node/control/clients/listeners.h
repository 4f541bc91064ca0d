/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The sockets on which the gRPC server accepts clients, peers and administrators.
 * rp_control_listen() opens the sockets. All functions run on the control thread.
 */

#include <stdint.h>

#include <node/control/core/component.h>

/** The state of the component. */
struct control_listeners {
	/** the numbers of the https listeners, which need new certificates on a change */
	int *tls;
	unsigned tls_count;
	uint64_t peer_tls;    /**< bit mask of the https listeners for other members */
	uint16_t client_port; /**< the port of the first client listener */
};

/** At shutdown, destroys the gRPC server, which cancels every open call. */
extern const struct control_component control_listeners_component;

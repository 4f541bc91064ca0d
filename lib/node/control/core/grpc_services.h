/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Creates the gRPC server and the services that clients and peers call: etcd, jobs, the peer
 * service, health checking, reflection and the JSON gateway. All functions run on the control
 * thread.
 */

#include <api/peer/peer.h>
#include <node/control/core/component.h>

/** The state of the component. The server and the etcd services are in struct rp_control. */
struct control_services {
	struct rp_gateway *gateway;
	struct rp_health *health;
	struct rp_reflection *reflection;
	struct rp_peer_backend peer_backend;
	/** calls of rp_control_restart(), each of which raises the reported term */
	uint64_t restarts;
};

/**
 * Reports a Raft term that is one higher from now on, as etcd does after an election. Returns the
 * new term.
 */
uint64_t control_services_next_term(struct rp_control *ctl);

/** Creates and destroys the services. */
extern const struct control_component control_services_component;

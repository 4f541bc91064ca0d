/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Logs the callers of the Admin methods that destroy or read out messages. A forwarded call is
 * logged twice: by the node that checked the caller, and by the node that does the work. All
 * functions run on the control thread.
 */

#include <api/auth/audit.h>
#include <node/admin/admin.h>

/** The metadata in which a forwarding node describes the caller to its peer. */
#define ADMIN_AUDIT_CALLER "ringpost-caller"

/** Describes the caller of a call that has passed the access check. Returns `out`. */
char *admin_audit_actor(
	struct rp_admin *admin, struct rp_grpc_call *call, char out[RP_AUDIT_ACTOR_BYTES]);

/**
 * Logs a call that has passed the access check, if its method destroys or reads out messages.
 *
 * @param method The method's name in admin.proto.
 * @param request The serialized request.
 */
void admin_audit(struct rp_admin *admin, struct rp_grpc_call *call, const char *method,
	struct rp_span request);

/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Writes the audit lines of audit.h, and logs failed logins and refused Admin calls.
 * Unauthenticated clients can cause those refusals, so their rate is limited, and the suppressed
 * lines are reported as a count.
 */
#include <inttypes.h>
#include <stdio.h>

#include <api/auth/audit.h>
#include <base/util/log.h>

#include "auth_priv.h"

#define REFUSALS_PER_SECOND_MAX 10

const char *auth_log_actor(struct rp_arena *arena, struct rp_grpc_call *call, const char *user)
{
	return rp_audit_actor(rp_arena_alloc(arena, RP_AUDIT_ACTOR_BYTES), user,
		rp_http_conn_peer(rp_grpc_call_conn(call)));
}

bool auth_log_run(struct rp_auth *auth)
{
	uint64_t second = rp_rpc_now_ns(auth->rpc) / RP_NS_PER_S;

	if (second == auth->log_second)
		return auth->log_suppressed > 0;
	if (auth->log_suppressed > 0)
		RP_LOG(RP_LOG_ETCD, RP_LOG_WARNING,
			"auth: %" PRIu64 " more failed logins or refused calls were not logged",
			auth->log_suppressed);
	auth->log_second = second;
	auth->log_count = 0;
	auth->log_suppressed = 0;
	return false;
}

void auth_log_refusal(struct rp_auth *auth, const char *what, const char *actor, const char *why)
{
	auth_log_run(auth);
	if (auth->log_count == REFUSALS_PER_SECOND_MAX) {
		auth->log_suppressed++;
		return;
	}
	auth->log_count++;
	RP_LOG(RP_LOG_ETCD, RP_LOG_WARNING, "auth: %s for %s: %s", what, actor, why);
}

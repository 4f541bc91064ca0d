/* SPDX-License-Identifier: Apache-2.0 */

/* Logs who has done what. See audit.h. */

#include <stdarg.h>
#include <stdio.h>

#include <api/auth/audit.h>
#include <base/util/log.h>

#define ACTION_BYTES 640

char *rp_audit_actor(char out[RP_AUDIT_ACTOR_BYTES], const char *user, const char *address)
{
	if (user)
		snprintf(out, RP_AUDIT_ACTOR_BYTES, "user \"%.*s\" at %.96s", RP_API_USER_BYTES_MAX,
			user, address);
	else
		snprintf(out, RP_AUDIT_ACTOR_BYTES, "an anonymous caller at %.96s", address);
	return out;
}

void rp_audit(const char *actor, const char *format, ...)
{
	char action[ACTION_BYTES];
	va_list args;

	va_start(args, format);
	vsnprintf(action, sizeof(action), format, args);
	va_end(args);
	RP_LOG(RP_LOG_ETCD, RP_LOG_INFO, "audit: %s asked to %s", actor, action);
}

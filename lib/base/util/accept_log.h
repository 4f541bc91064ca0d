/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The warning of a listener that lacks a descriptor or memory for a new connection. The client
 * then waits in the kernel's backlog without an error, so only the log can name the cause.
 */

#include <errno.h>
#include <string.h>

#include <base/util/log_limit.h>

/** Returns the remedy for an error of accept(), or NULL if the error is not a lack of resources. */
static inline const char *rp_accept_remedy(int error)
{
	if (error == EMFILE)
		return "raise the limit of the process with 'ulimit -n' or LimitNOFILE";
	if (error == ENFILE)
		return "raise the sysctl fs.file-max";
	if (error == ENOBUFS || error == ENOMEM)
		return "free memory on the host";
	return NULL;
}

/**
 * Logs an error of accept() with its remedy. An error without a remedy is not logged.
 *
 * @param kind The kind of the connection, such as "NATS".
 */
static inline void rp_accept_log(struct rp_log_limit *limit, enum rp_log_component component,
	const char *kind, int error, uint64_t now_ns)
{
	const char *remedy = rp_accept_remedy(error);

	if (!remedy)
		return;
	if (rp_log_limit_allow(limit, component, "failures to accept a connection", now_ns))
		RP_LOG(component, RP_LOG_WARNING, "cannot accept a %s connection: %s; %s", kind,
			strerror(error), remedy);
}

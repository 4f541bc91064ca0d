/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The description of a consumer's client that operators see. The description names the client's
 * user.
 */

#include <stdio.h>
#include <string.h>

#include <base/util/span.h>
#include <base/util/units.h>

/** The space for a user's name, including the terminator. */
#define RP_CLIENT_USER_BYTES 64

/** Both strings end with a NUL, and are empty if unknown. */
struct rp_client_info {
	char address[56];
	char user[RP_CLIENT_USER_BYTES];
};

/** Returns a description with copies of two strings, which may be NULL and are cut to fit. */
static inline struct rp_client_info rp_client_info_of(const char *address, const char *user)
{
	struct rp_client_info info = {0};

	snprintf(info.address, sizeof(info.address), "%.55s", address ? address : "");
	snprintf(info.user, sizeof(info.user), "%.63s", user ? user : "");
	return info;
}

/**
 * Returns the name of a client's user. That is the login's name, or else the host of an address
 * HOST:PORT, or the account of an address shm:PROCESS,ACCOUNT.
 */
static inline struct rp_span rp_client_user(const struct rp_client_info *info)
{
	const char *comma = strchr(info->address, ',');
	const char *colon = strrchr(info->address, ':');

	if (info->user[0])
		return rp_span_of(info->user);
	if (comma)
		return rp_span_of(comma + 1);
	if (!colon)
		return rp_span_of(info->address);
	return (struct rp_span){(const uint8_t *)info->address, (size_t)(colon - info->address)};
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The description of a consumer's client that operators see. No decision depends on it. */

#include <stdio.h>

/** Both strings end with a NUL, and are empty if unknown. */
struct rp_client_info {
	char address[56];
	char user[64];
};

/** Returns a description with copies of two strings, which may be NULL and are cut to fit. */
static inline struct rp_client_info rp_client_info_of(const char *address, const char *user)
{
	struct rp_client_info info = {0};

	snprintf(info.address, sizeof(info.address), "%.55s", address ? address : "");
	snprintf(info.user, sizeof(info.user), "%.63s", user ? user : "");
	return info;
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The expiry times of the certificates in a TLS configuration. Only the thread that uses the
 * configuration may call the function.
 */

#include <stdint.h>

struct rp_tls_config;

/** Times in seconds since 1970. A time is 0 if the configuration has no such certificate. */
struct rp_tls_expiry {
	int64_t cert_s; /**< When the first certificate of the own chain expires. */
	int64_t ca_s;	/**< When the last of the trusted authorities expires. */
};

/** Returns the expiry times of a configuration. */
struct rp_tls_expiry rp_tls_config_expiry(const struct rp_tls_config *config);

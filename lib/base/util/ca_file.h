/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Finds the host's CA certificates. A library knows only the path of the distribution on which it
 * was built, but the programs of the tarball run on any distribution.
 */

#include <stdlib.h>
#include <unistd.h>

/** Returns $SSL_CERT_FILE, or else the host's bundle, or NULL. Any thread may call the function. */
static inline const char *rp_system_ca_file(void)
{
	static const char *const bundles[] = {
		"/etc/ssl/certs/ca-certificates.crt", /* Debian, Ubuntu, Alpine and Arch */
		"/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", /* Fedora and RHEL */
		"/etc/pki/tls/certs/ca-bundle.crt",
		"/etc/ssl/ca-bundle.pem", /* SUSE */
		NULL,
	};
	const char *chosen = getenv("SSL_CERT_FILE");

	if (chosen && *chosen)
		return chosen;
	for (const char *const *bundle = bundles; *bundle; bundle++)
		if (access(*bundle, R_OK) == 0)
			return *bundle;
	return NULL;
}

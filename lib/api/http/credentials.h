/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Loads TLS configurations for HTTP servers and gRPC clients from files. The functions block while
 * they read, so call them only at startup and on reload.
 *
 * The functions keep no state and run on any thread.
 */

#include <stdbool.h>
#include <stddef.h>

struct rp_tls_config;
struct rp_tls_library;
struct rp_tls_params;

/** The paths of the PEM files, and the TLS options. An unused path is NULL or "". */
struct rp_http_tls_files {
	const struct rp_tls_library *library; /* See rp_tls_params.library. */
	const char *cert, *key;
	const char *ca;
	const char *crl;	   /* The list of certificates that `ca` has revoked. */
	const char *const *suites; /* See rp_tls_params.suites. */
	bool require_client_cert;
	bool skip_verify;
	bool between_nodes; /* See rp_tls_params.between_nodes. */
};

/**
 * Creates a configuration from files.
 * @param params The parameters that `files` lacks, such as the role and the ALPN protocols.
 * @param error Receives a message that names the faulty file, in at most `error_size` bytes.
 * @return A configuration that the caller releases with rp_tls_config_unref(), or NULL on failure.
 */
struct rp_tls_config *rp_http_tls_load(const struct rp_http_tls_files *files,
	struct rp_tls_params params, char *error, size_t error_size);

/**
 * Creates a server configuration that offers the ALPN protocols h2 and http/1.1.
 * @param error Receives a message that names the faulty file, in at most `error_size` bytes.
 * @return A configuration that the caller releases with rp_tls_config_unref(), or NULL on failure.
 */
struct rp_tls_config *rp_http_tls_server(
	const struct rp_http_tls_files *files, char *error, size_t error_size);

/**
 * Creates a client configuration that offers the ALPN protocol h2.
 * @param error Receives a message that names the faulty file, in at most `error_size` bytes.
 * @return A configuration that the caller releases with rp_tls_config_unref(), or NULL on failure.
 */
struct rp_tls_config *rp_http_tls_client(
	const struct rp_http_tls_files *files, char *error, size_t error_size);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides whether a plain HTTP request comes from a user who may monitor the node.
 *
 * The check uses the node's own copy of the users, even if that copy is behind the cluster, because
 * the metrics matter most while the cluster has no majority. A password that has been verified once
 * needs no further hash. All functions run on the control thread.
 */

#include <api/http/conn.h>

struct rp_auth;
struct rp_auth_scrape;

/** The credentials of a request. Without any, a client certificate may name the user. */
struct rp_auth_scrape_login {
	const char *user, *password; /**< Both are NULL if absent. */
	const char *token;	     /**< NULL if absent. */
};

/** Receives the HTTP status: 200, 401 without a valid login, or 403 without the role. */
typedef void (*rp_auth_scrape_fn)(void *ctx, int status);

/**
 * Checks that a request has the role root or RP_AUTH_MONITOR_ROLE, and logs a refusal. Every
 * request passes while authentication is off.
 *
 * @param login Copied.
 * @return The check, which is valid until `done` begins, or NULL if `done` has already run.
 */
struct rp_auth_scrape *rp_auth_scrape_begin(struct rp_auth *auth, struct rp_http_conn *conn,
	const struct rp_auth_scrape_login *login, rp_auth_scrape_fn done, void *ctx);

/** Ends a check without a callback. */
void rp_auth_scrape_cancel(struct rp_auth_scrape *scrape);

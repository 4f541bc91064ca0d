/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The login of a scrape, because the metrics have the names of all queues.
 *
 * A request has a user's password (RFC 7617), a token, or a client certificate. The user
 * "prometheus" with the password of metrics.password_file is no stored user. That login thus exists
 * before the cluster has formed, and opens nothing else. All functions run on the control thread.
 */

#include <api/auth/scrape.h>
#include <api/http/request.h>

/** Works as rp_auth_scrape_begin(). `password` is that of metrics.password_file, or "". */
struct rp_auth_scrape *metrics_login_begin(struct rp_auth *auth, const char *password,
	struct rp_http_request *request, rp_auth_scrape_fn done, void *ctx);

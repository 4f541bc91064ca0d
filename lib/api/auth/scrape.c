/* SPDX-License-Identifier: Apache-2.0 */

/* Checks the logins of scrapes; see scrape.h. */

#include <stdlib.h>

#include <api/auth/audit.h>
#include <api/auth/scrape.h>
#include <base/util/alloc.h>

#include "auth_priv.h"

/* A scrape whose password is being checked. */
struct rp_auth_scrape {
	struct rp_auth *auth;
	struct rp_http_conn *conn;
	struct auth_password_check *check;
	rp_auth_scrape_fn done;
	void *ctx;
	char *user, *password;
};

static int refuse(struct rp_auth *auth, const struct rp_http_conn *conn, const char *user,
	const char *why, int status)
{
	char actor[RP_AUDIT_ACTOR_BYTES];

	auth_log_refusal(auth, "scrape of /metrics refused",
		rp_audit_actor(actor, user, rp_http_conn_peer(conn)), why);
	return status;
}

/* Returns the HTTP status for a request whose credentials prove the name `user`. */
static int status_of_user(struct rp_auth *auth, struct rp_http_conn *conn, const char *user)
{
	const struct auth_user *u = auth_user_find(auth, user);

	if (!u)
		return refuse(auth, conn, user, "the user does not exist", 401);
	rp_http_conn_identify(conn, RP_HTTP_CLIENT, user);
	if (auth_user_has_role(u, AUTH_ROOT) || auth_user_has_role(u, RP_AUTH_MONITOR_ROLE))
		return 200;
	auth->rpc->stats.auth_denied++;
	return refuse(auth, conn, user, "the user lacks the role " RP_AUTH_MONITOR_ROLE, 403);
}

static int status_of_token(struct rp_auth *auth, struct rp_http_conn *conn, const char *text)
{
	const struct auth_token *t = auth_token_check(auth, text, strlen(text));

	if (t && t->revision >= auth->revision)
		return status_of_user(auth, conn, t->user);
	auth->rpc->stats.auth_bad_tokens++;
	return refuse(auth, conn, NULL, "the token is invalid", 401);
}

static int status_of_certificate(struct rp_auth *auth, struct rp_http_conn *conn)
{
	const char *name = auth->rpc->config.client_cert_auth ? rp_http_conn_peer_cn(conn) : NULL;

	if (name)
		return status_of_user(auth, conn, name);
	return refuse(auth, conn, NULL, "the request has no login; give the scraper one", 401);
}

static void scrape_free(struct rp_auth_scrape *s)
{
	explicit_bzero(s->password, strlen(s->password));
	free(s->password);
	free(s->user);
	free(s);
}

static void on_checked(void *ctx, const char *fault)
{
	struct rp_auth_scrape *s = ctx;

	s->auth->rpc->stats.auth_failed += fault != NULL;
	s->done(s->ctx, fault ? refuse(s->auth, s->conn, s->user, fault, 401)
			      : status_of_user(s->auth, s->conn, s->user));
	scrape_free(s);
}

static void check_password(struct rp_auth_scrape *s)
{
	const uint64_t source = auth_source_of(s->auth, s->conn);
	const struct auth_credentials credentials = {.name = s->user,
		.password = s->password,
		/* An odd number differs from the address of every caller of the etcd API. */
		.owner = source << 1 | 1,
		.line = rp_hash(&s->auth->hash_key, s->user, strlen(s->user)),
		.source = source};

	s->check = auth_password_check(s->auth->passwords, &credentials, on_checked, s);
}

struct rp_auth_scrape *rp_auth_scrape_begin(struct rp_auth *auth, struct rp_http_conn *conn,
	const struct rp_auth_scrape_login *login, rp_auth_scrape_fn done, void *ctx)
{
	struct rp_auth_scrape *s = NULL;

	if (!auth->enabled) {
		done(ctx, 200);
	} else if (login->token) {
		done(ctx, status_of_token(auth, conn, login->token));
	} else if (!login->user) {
		done(ctx, status_of_certificate(auth, conn));
	} else {
		s = rp_malloc(sizeof(*s));
		*s = (struct rp_auth_scrape){.auth = auth,
			.conn = conn,
			.done = done,
			.ctx = ctx,
			.user = rp_format("%s", login->user),
			.password = rp_format("%s", login->password)};
		check_password(s);
	}
	return s;
}

void rp_auth_scrape_cancel(struct rp_auth_scrape *scrape)
{
	auth_password_cancel(scrape->check);
	scrape_free(scrape);
}

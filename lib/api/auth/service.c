/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The methods of the etcd Auth service that turn authentication on and off, and Authenticate, which
 * exchanges a password for a token. The interceptor has already required the role root for every
 * method here except Authenticate.
 */
#include <stdlib.h>
#include <string.h>

#include <base/util/log.h>
#include <etcdserverpb/auth.pb-c.h>

#include "service_priv.h"

/* ---- enable, disable, status ---- */

AUTH_HANDLER(enable, AuthEnableRequest, auth_enable_request, true)
{
	const struct rp_api_backend *b = auth->rpc->backend;
	struct auth_user *root = auth_user_find(auth, AUTH_ROOT);
	const char *refusal = b->consensus ? b->consensus->auth_refusal(b->consensus->ctx)
			      : b->has_peers && b->has_peers(b->ctx) ? AUTH_TEXT_CLUSTER
								     : NULL;
	struct auth_change d = auth_change_begin(c, AUTH_CHANGES_MAX);

	if (auth->enabled) {
		auth_change_none(c);
	} else if (refusal) {
		auth_refuse(c, refusal);
	} else if (!root) {
		auth_refuse(c, AUTH_TEXT_NO_ROOT);
	} else if (!auth_user_has_role(root, AUTH_ROOT)) {
		auth_refuse(c, AUTH_TEXT_NO_ROOT_ROLE);
	} else {
		if (!b->consensus)
			RP_LOG(RP_LOG_ETCD, RP_LOG_WARNING,
				"auth: a restart of this node will turn auth off and forget all users; set "
				"auth.required and auth.root_password_file to start with auth on");
		auth_change_add(&d, "enabled", (struct rp_span){0})->type = RP_KV_SYSTEM_PUT;
		auth_change_propose(&d, false, "enabled auth");
	}
}

AUTH_HANDLER(disable, AuthDisableRequest, auth_disable_request, true)
{
	struct auth_change d;

	if (auth->root_hash || auth->keeps_enabled) {
		auth_refuse(c, auth->root_hash ? AUTH_TEXT_REQUIRED : AUTH_TEXT_KEPT);
		return;
	}
	if (!auth->enabled) {
		auth_change_none(c);
		return;
	}
	d = auth_change_begin(c, AUTH_CHANGES_MAX);
	auth_change_add(&d, "enabled", (struct rp_span){0});
	auth_change_propose(&d, true, "disabled auth");
}

AUTH_HANDLER(status, AuthStatusRequest, auth_status_request, false)
{
	Etcdserverpb__AuthStatusResponse m = ETCDSERVERPB__AUTH_STATUS_RESPONSE__INIT;

	m.header = rp_rpc_header_new(&c->base.arena, auth->rpc, rp_kv_revision(auth->rpc->kv));
	m.enabled = auth->enabled;
	m.authrevision = auth->revision;
	rp_call_reply(&c->base, &m.base);
}

/* ---- Authenticate ---- */

/* Continues Authenticate after the check of the password. */
static void authenticate_checked(void *ctx, const char *fault)
{
	Etcdserverpb__AuthenticateResponse m = ETCDSERVERPB__AUTHENTICATE_RESPONSE__INIT;
	struct auth_call *c = ctx;
	struct rp_auth *auth = c->auth;
	const Etcdserverpb__AuthenticateRequest *request;
	struct auth_user *u;
	char *text;

	c->check = NULL;
	request = (const void *)c->base.request;
	u = auth_user_find(auth, request->name);
	if (fault) {
		auth->rpc->stats.auth_failed++;
		auth_log_refusal(auth, "login failed", c->actor, fault);
		if (auth_user_has_no_password(u))
			rp_call_fail(&c->base, RP_GRPC_UNKNOWN, AUTH_TEXT_NO_PASSWORD);
		else
			auth_refuse(c, AUTH_TEXT_FAILED);
		return;
	}
	text = auth->enabled ? auth_token_new(auth, u) : NULL;
	if (!text) {
		auth_refuse(c,
			auth->enabled ? "etcdserver: no key to sign a token with" : AUTH_TEXT_OFF);
		return;
	}
	auth->rpc->stats.authenticated++;
	if (c->base.call)
		rp_http_conn_identify(
			rp_grpc_call_conn(c->base.call), RP_HTTP_CLIENT, request->name);
	m.header = rp_rpc_header_new(&c->base.arena, auth->rpc, rp_kv_revision(auth->rpc->kv));
	m.token = text;
	rp_call_reply(&c->base, &m.base);
	free(text);
}

AUTH_HANDLER(authenticate, AuthenticateRequest, authenticate_request, false)
{
	struct auth_requester requester;
	struct auth_credentials credentials;

	c->actor = auth_log_actor(&c->base.arena, c->base.call, r->name);
	if (!auth->enabled) {
		auth_refuse(c, AUTH_TEXT_OFF);
		return;
	}
	requester = auth_call_requester(c, r->password);
	credentials = (struct auth_credentials){r->name, r->password, requester.owner,
		requester.line, auth_source_of(auth, rp_grpc_call_conn(c->base.call))};
	c->check = auth_password_check(auth->passwords, &credentials, authenticate_checked, c);
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Identifies the caller of a gRPC call: a user with a token or a client certificate, a peer node,
 * or an anonymous client. This file only establishes identity; access.c decides what the caller may
 * do.
 */

#include <stdio.h>
#include <string.h>
#include <strings.h>

#include <base/util/fnv.h>

#include "auth_priv.h"

#define BEARER "Bearer "

void rp_auth_trust_listener(struct rp_auth *auth, int listener)
{
	auth->admin_listener = listener;
}

/* File permissions protect admin_socket, whose users administer the whole cluster. */
static bool acts_as_root(const struct rp_auth *auth, struct rp_grpc_call *call)
{
	if (auth->admin_listener < 0 ||
		rp_http_conn_listener(rp_grpc_call_conn(call)) != auth->admin_listener)
		return false;
	return rp_grpc_call_metadata(call, "ringpost-as-root", NULL) != NULL;
}

void auth_identify_user(
	struct rp_auth *auth, struct rp_grpc_call *call, struct rp_api_caller *caller)
{
	const char *text, *cn;
	struct auth_token *t;
	size_t length;

	if (!auth->enabled)
		return;
	text = rp_grpc_call_metadata(call, "token", &length);
	if (!text)
		text = rp_grpc_call_metadata(call, "authorization", &length);
	if (!text && acts_as_root(auth, call)) {
		caller->user = AUTH_ROOT;
		caller->auth_revision = auth->revision;
		return;
	}
	if (!text) {
		cn = auth->rpc->config.client_cert_auth ? rp_grpc_call_peer_cn(call) : NULL;
		if (cn) {
			caller->user = cn;
			caller->auth_revision = auth->revision;
			rp_http_conn_identify(rp_grpc_call_conn(call), RP_HTTP_CLIENT, cn);
		}
		return;
	}
	if (length >= strlen(BEARER) && strncasecmp(text, BEARER, strlen(BEARER)) == 0) {
		text += strlen(BEARER);
		length -= strlen(BEARER);
	}
	t = auth_token_check(auth, text, length);
	if (!t) {
		caller->auth_code = RP_GRPC_UNAUTHENTICATED;
		auth->rpc->stats.auth_bad_tokens++;
		return;
	}
	rp_http_conn_identify(rp_grpc_call_conn(call), RP_HTTP_CLIENT, t->user);
	caller->user = t->user;
	caller->auth_revision = t->revision;
}

struct rp_api_caller rp_auth_identify(struct rp_auth *auth, struct rp_grpc_call *call)
{
	struct rp_http_conn *conn = rp_grpc_call_conn(call);
	struct rp_rpc_peer_conn *peer = rp_http_conn_user(conn);
	struct rp_api_caller caller = {
		.loopback = rp_http_conn_is_local(conn), .address = rp_http_conn_peer(conn)};

	/*
	 * Any client can send x-peer, so the header counts only on a connection that has passed
	 * Prove.
	 */
	if (rp_grpc_call_metadata(call, "x-peer", NULL)) {
		caller.peer = peer && peer->proved;
		if (!caller.peer)
			auth->rpc->stats.peer_unproved++;
	}
	/* A peer is never treated as a user, even if the peer's certificate names one. */
	if (!peer || !peer->proved)
		auth_identify_user(auth, call, &caller);
	return caller;
}

uint64_t auth_source_of(const struct rp_auth *auth, const struct rp_http_conn *conn)
{
	const char *peer = rp_http_conn_peer(conn);
	const char *port = strrchr(peer, ':');

	return rp_hash(&auth->hash_key, peer, port ? (size_t)(port - peer) : strlen(peer));
}

uint64_t rp_auth_user_hash(const struct rp_api_caller *caller)
{
	uint64_t h;

	if (!caller->user || !caller->user[0])
		return 0;
	h = rp_fnv1a(RP_FNV1A_BASIS, caller->user, strlen(caller->user));
	return h ? h : 1;
}

void rp_auth_login_save(
	struct rp_auth *auth, const struct rp_api_caller *caller, struct rp_api_login *login)
{
	const struct auth_user *u = caller->user ? auth_user_find(auth, caller->user) : NULL;

	if (!u || caller->user == login->user)
		return;
	snprintf(login->user, sizeof(login->user), "%s", caller->user);
	login->password_id = u->password_id;
}

struct rp_api_caller rp_auth_login_caller(
	struct rp_auth *auth, struct rp_grpc_call *call, const struct rp_api_login *login)
{
	struct rp_http_conn *conn = rp_grpc_call_conn(call);
	struct rp_api_caller caller = {
		.loopback = rp_http_conn_is_local(conn), .address = rp_http_conn_peer(conn)};
	const struct auth_user *u;

	/*
	 * A stream that began before authentication was enabled has no recorded user, but may still
	 * have a client certificate.
	 */
	if (!auth->enabled || login->user[0] == '\0')
		return rp_auth_identify(auth, call);
	u = auth_user_find(auth, login->user);
	if (u && u->password_id == login->password_id) {
		caller.user = login->user;
		caller.auth_revision = auth->revision;
	} else {
		caller.auth_code = RP_GRPC_UNAUTHENTICATED;
	}
	return caller;
}

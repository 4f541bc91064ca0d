/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Logins for the protocols that end on the shards; see login.h.
 *
 * The messages from one thread arrive in order. The control thread responds to END with RELEASED,
 * which frees the login, so no earlier message can find the login freed.
 */

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include <api/auth/audit.h>
#include <api/auth/login.h>
#include <authpb/auth.pb-c.h>
#include <base/util/alloc.h>
#include <base/util/latest.h>

#include "service_priv.h"

/* The number of logins whose BEGIN may be on its way to the control thread. */
#define BEGINNING_MAX 4096
#define EXPIRY_SCAN_NS (100 * RP_NS_PER_MS)
/* A node that is behind ends the logins that lame-duck mode has not ended within this time. */
#define LAME_DUCK_NS (5 * RP_NS_PER_S)
#define TEXT_NO_CREDENTIALS "ringpost: auth is on; connect with a user and a password"
#define TEXT_REVOKED "ringpost: the user has been deleted or has a new password; log in again"
#define TEXT_EXPIRED "ringpost: the token has expired; connect with a new token"

struct rp_login {
	struct rp_auth *auth;
	const struct rp_login_home *home;
	struct rp_latest next_rights; /* From the control thread to the home. */

	/* Only the home thread uses these fields. `fn` is NULL after rp_login_end(). */
	rp_login_fn fn;
	void *ctx;
	struct rp_rights *rights;

	/* Only the control thread writes these fields. */
	struct rp_list link; /* In rp_auth.logins from the success until a failure or the end. */
	struct rp_login_request request; /* The strings are in `texts`. */
	struct rp_api_login user;
	uint64_t expiry_ns; /* The expiry of the client's JWT, or RP_NEVER. */
	enum rp_login_status failure;
	const char *failure_reason;
	struct auth_password_check *check; /* NULL unless the password is being checked. */
	size_t text_bytes;
	char texts[];
};

/* ---- The home thread ---- */

static void send_to_control(struct rp_login *l, enum rp_login_event event)
{
	l->home->send_to_control(l->home->ctx, (struct rp_login_msg){event, l});
}

static void on_rights(struct rp_login *l)
{
	struct rp_rights *rights = rp_latest_take(&l->next_rights);

	RP_ASSERT(rights != NULL);
	if (l->fn)
		l->fn(l->ctx, RP_LOGIN_OK, rights, NULL);
	rp_rights_unref(l->rights);
	l->rights = rights;
}

static void on_failed(struct rp_login *l)
{
	if (l->fn)
		l->fn(l->ctx, l->failure, NULL, l->failure_reason);
}

static void on_released(struct rp_login *l)
{
	rp_rights_unref(l->rights);
	explicit_bzero(l->texts, l->text_bytes);
	free(l);
}

/* ---- The control thread ---- */

static void send_to_home(struct rp_login *l, enum rp_login_event event)
{
	l->home->send_to_home(l->home->ctx, (struct rp_login_msg){event, l});
}

static void fail(struct rp_login *l, enum rp_login_status status, const char *reason)
{
	rp_list_unlink(&l->link);
	l->failure = status;
	l->failure_reason = reason;
	send_to_home(l, RP_LOGIN_EVENT_FAILED);
}

/* Sends the present rights of the login's user, or fails a login that is no longer valid. */
static void send_rights(struct rp_login *l)
{
	struct rp_auth *auth = l->auth;
	struct auth_user *u = auth->enabled ? auth_user_find(auth, l->user.user) : NULL;
	bool has_same_password = u && u->password_id == l->user.password_id;
	struct rp_rights *rights, *unread;

	if (auth->enabled && !has_same_password) {
		fail(l, RP_LOGIN_DENIED, l->user.user[0] ? TEXT_REVOKED : TEXT_NO_CREDENTIALS);
		return;
	}
	rights =
		rp_rights_copy(auth_rights_of(auth, u, l->request.loopback), u ? l->user.user : "");
	unread = rp_latest_put(&l->next_rights, rights);
	if (unread)
		rp_rights_unref(unread);
	else
		send_to_home(l, RP_LOGIN_EVENT_RIGHTS);
}

void auth_logins_refresh(struct rp_auth *auth)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &auth->logins)
		send_rights(rp_list_entry(n, struct rp_login, link));
}

static void fail_as_behind(struct rp_auth *auth, bool spares_lame_ducks)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &auth->logins) {
		struct rp_login *l = rp_list_entry(n, struct rp_login, link);

		if (!spares_lame_ducks || !l->request.has_lame_duck_mode)
			fail(l, RP_LOGIN_UNAVAILABLE, RP_API_TEXT_BEHIND);
	}
}

void auth_logins_follow_backend(struct rp_auth *auth)
{
	uint64_t now_ns = rp_rpc_now_ns(auth->rpc);

	if (!rp_api_is_behind(auth->rpc->backend)) {
		auth->lame_duck_end_ns = 0;
	} else if (auth->lame_duck_end_ns == 0) {
		auth->lame_duck_end_ns = now_ns + LAME_DUCK_NS;
		fail_as_behind(auth, /* spares_lame_ducks= */ true);
	} else if (auth->enabled && now_ns >= auth->lame_duck_end_ns) {
		/* Lame-duck mode waits for running jobs, but their user may have been deleted. */
		auth->lame_duck_end_ns = RP_NEVER;
		fail_as_behind(auth, /* spares_lame_ducks= */ false);
	}
}

void auth_logins_expire(struct rp_auth *auth)
{
	uint64_t now_ns = rp_rpc_now_ns(auth->rpc);
	struct rp_list *n, *next;

	if (!auth->enabled || now_ns < auth->logins_expiry_ns)
		return;
	auth->logins_expiry_ns = RP_NEVER;
	rp_list_foreach_safe (n, next, &auth->logins) {
		struct rp_login *l = rp_list_entry(n, struct rp_login, link);

		if (l->expiry_ns <= now_ns)
			fail(l, RP_LOGIN_EXPIRED, TEXT_EXPIRED);
		else
			auth->logins_expiry_ns = RP_MIN(auth->logins_expiry_ns, l->expiry_ns);
	}
	/* Each scan visits all logins, so tokens that expire close together share a scan. */
	auth->logins_expiry_ns = RP_MAX(auth->logins_expiry_ns, now_ns + EXPIRY_SCAN_NS);
}

uint64_t rp_auth_next_ns(const struct rp_auth *auth)
{
	if (!auth->enabled)
		return RP_NEVER;
	if (auth->lame_duck_end_ns == 0)
		return auth->logins_expiry_ns;
	return RP_MIN(auth->logins_expiry_ns, auth->lame_duck_end_ns);
}

static void refuse(struct rp_login *l, const char *why, const char *reason)
{
	char actor[RP_AUDIT_ACTOR_BYTES];

	rp_audit_actor(actor, l->request.user, l->request.address);
	l->auth->rpc->stats.auth_failed++;
	auth_log_refusal(l->auth, "login failed", actor, why);
	fail(l, RP_LOGIN_DENIED, reason);
}

/* Completes a login whose credentials prove the user `name`, which is NULL without auth. */
static void login_admit(struct rp_login *l, const char *name)
{
	/* The node may have fallen behind during the check of the password. */
	if (rp_api_is_behind(l->auth->rpc->backend)) {
		fail(l, RP_LOGIN_UNAVAILABLE, RP_API_TEXT_BEHIND);
		return;
	}
	if (name && !auth_user_find(l->auth, name)) {
		refuse(l, "the user does not exist", AUTH_TEXT_FAILED);
		return;
	}
	rp_auth_login_save(l->auth, &(struct rp_api_caller){.user = name}, &l->user);
	l->auth->rpc->stats.authenticated += name != NULL;
	explicit_bzero(l->texts, l->text_bytes);
	rp_list_push_back(&l->auth->logins, &l->link);
	l->auth->logins_expiry_ns = RP_MIN(l->auth->logins_expiry_ns, l->expiry_ns);
	send_rights(l);
}

static void on_checked(void *ctx, const char *fault)
{
	struct rp_login *l = ctx;
	const struct auth_user *u = auth_user_find(l->auth, l->request.user);

	l->check = NULL;
	if (!fault)
		login_admit(l, l->request.user);
	else if (auth_user_has_no_password(u))
		refuse(l, fault, AUTH_TEXT_NO_PASSWORD);
	else
		refuse(l, fault, AUTH_TEXT_FAILED);
}

static void check_password(struct rp_login *l)
{
	const char *name = l->request.user;
	const struct auth_credentials credentials = {
		.name = name,
		.password = l->request.password,
		/* An odd number differs from the address of every caller of the etcd API. */
		.owner = l->request.source << 1 | 1,
		/* A connection has only one login, so the user names of a source take turns. */
		.line = rp_hash(&l->auth->hash_key, name, strlen(name)),
		.source = l->request.source,
	};

	l->check = auth_password_check(l->auth->passwords, &credentials, on_checked, l);
}

static void check_token(struct rp_login *l)
{
	const struct auth_token *t =
		auth_token_check(l->auth, l->request.token, strlen(l->request.token));

	if (t && t->jwt)
		l->expiry_ns = t->expiry_ns;
	if (t && t->revision >= l->auth->revision)
		login_admit(l, t->user);
	else
		refuse(l, "the token is invalid", t ? AUTH_TEXT_OLD_REVISION : AUTH_TEXT_BAD_TOKEN);
}

static void on_begin(struct rp_login *l)
{
	struct rp_auth *auth = l->auth;
	const struct rp_api_backend *b = auth->rpc->backend;

	atomic_fetch_sub(&auth->logins_beginning, 1);
	if (b->synced && !b->synced(b->ctx))
		fail(l, RP_LOGIN_UNAVAILABLE, RP_API_TEXT_NOT_READY);
	else if (rp_api_is_behind(b))
		fail(l, RP_LOGIN_UNAVAILABLE, RP_API_TEXT_BEHIND);
	else if (!auth->enabled)
		login_admit(l, NULL);
	else if (l->request.token[0])
		check_token(l);
	else if (l->request.user[0])
		check_password(l);
	else if (l->request.certificate_cn[0] && auth->rpc->config.client_cert_auth)
		login_admit(l, l->request.certificate_cn);
	else
		fail(l, RP_LOGIN_DENIED, TEXT_NO_CREDENTIALS);
}

static void on_end(struct rp_login *l)
{
	rp_list_unlink(&l->link);
	if (l->check)
		auth_password_cancel(l->check);
	send_to_home(l, RP_LOGIN_EVENT_RELEASED);
}

/* ---- Public functions ---- */

struct rp_login *rp_login_begin(struct rp_auth *auth, const struct rp_login_request *request,
	const struct rp_login_home *home, rp_login_fn fn, void *ctx)
{
	struct rp_login_request r = *request;
	const char **texts[] = {&r.user, &r.password, &r.token, &r.certificate_cn, &r.address};
	struct rp_login *l;
	size_t bytes = 0;
	char *at;

	if (atomic_fetch_add(&auth->logins_beginning, 1) >= BEGINNING_MAX) {
		atomic_fetch_sub(&auth->logins_beginning, 1);
		return NULL;
	}
	for (unsigned i = 0; i < RP_ARRAY_SIZE(texts); i++) {
		*texts[i] = *texts[i] ? *texts[i] : "";
		bytes += strlen(*texts[i]) + 1;
	}
	l = rp_malloc(sizeof(*l) + bytes);
	*l = (struct rp_login){.auth = auth,
		.home = home,
		.fn = fn,
		.ctx = ctx,
		.expiry_ns = RP_NEVER,
		.text_bytes = bytes};
	at = l->texts;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(texts); i++) {
		*texts[i] = strcpy(at, *texts[i]);
		at += strlen(at) + 1;
	}
	l->request = r;
	rp_list_init(&l->link);
	send_to_control(l, RP_LOGIN_EVENT_BEGIN);
	return l;
}

void rp_login_end(struct rp_login *l)
{
	if (!l)
		return;
	l->fn = NULL;
	send_to_control(l, RP_LOGIN_EVENT_END);
}

void rp_login_on_message(struct rp_login_msg msg)
{
	switch (msg.event) {
	case RP_LOGIN_EVENT_BEGIN:
		on_begin(msg.login);
		break;
	case RP_LOGIN_EVENT_END:
		on_end(msg.login);
		break;
	case RP_LOGIN_EVENT_RIGHTS:
		on_rights(msg.login);
		break;
	case RP_LOGIN_EVENT_FAILED:
		on_failed(msg.login);
		break;
	case RP_LOGIN_EVENT_RELEASED:
		on_released(msg.login);
		break;
	}
}

struct rp_rights *rp_login_trusted(void)
{
	return rp_rights_copy((struct rp_rights){.root = true, .loopback = true}, "");
}

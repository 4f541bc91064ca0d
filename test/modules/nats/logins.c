/* SPDX-License-Identifier: Apache-2.0 */

/* Logins without a control thread. See logins.h. */

#include <stdlib.h>

#include <base/util/alloc.h>

#include "logins.h"

struct rp_login {
	struct rp_list link; /* In rp_auth.waiting until the login has its answer. */
	rp_login_fn fn;
	void *ctx;
	struct rp_rights *rights;
};

struct rp_login *rp_login_begin(struct rp_auth *auth, const struct rp_login_request *request,
	const struct rp_login_home *home, rp_login_fn fn, void *ctx)
{
	struct rp_login *login = rp_malloc(sizeof(*login));

	*login = (struct rp_login){
		.fn = fn, .ctx = ctx, .rights = auth->rights_of(request->user ?: "")};
	rp_list_push_back(&auth->waiting, &login->link);
	return login;
}

void rp_login_end(struct rp_login *login)
{
	if (login)
		rp_list_unlink(&login->link);
	free(login);
}

bool logins_answer(struct rp_auth *auth)
{
	bool any = !rp_list_empty(&auth->waiting);

	while (!rp_list_empty(&auth->waiting)) {
		struct rp_login *login = rp_list_entry(auth->waiting.next, struct rp_login, link);

		rp_list_unlink(&login->link);
		login->fn(login->ctx, RP_LOGIN_OK, login->rights, NULL);
	}
	return any;
}

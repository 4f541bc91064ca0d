/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Replaces rp_login_begin() and rp_login_end(), for a NATS listener without a control thread. The
 * rig and the simulator share this code.
 */

#include <api/auth/login.h>
#include <base/util/list.h>

/** The value of rp_nats_config.auth. The owner initializes both fields. */
struct rp_auth {
	/** Returns the rights of a user who logs in. `user` is "" if the client names none. */
	struct rp_rights *(*rights_of)(const char *user);
	struct rp_list waiting; /**< The logins without an answer. */
};

/** Lets the waiting logins succeed. Returns true if there were any. */
bool logins_answer(struct rp_auth *auth);

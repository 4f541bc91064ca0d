/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The messages between a login's home thread and the control thread; see api/auth/login.h. */

struct rp_login;

/** A login has at most one message of each kind in flight. */
enum rp_login_event {
	/* To the control thread. */
	RP_LOGIN_EVENT_BEGIN, /**< Check the credentials. */
	RP_LOGIN_EVENT_END,   /**< The home's last message. */

	/* To the home. */
	RP_LOGIN_EVENT_RIGHTS,	 /**< The login has its first rights, or new rights. */
	RP_LOGIN_EVENT_FAILED,	 /**< The login is refused or is no longer valid. */
	RP_LOGIN_EVENT_RELEASED, /**< Responds to END. The home frees the login. */
};

struct rp_login_msg {
	enum rp_login_event event;
	struct rp_login *login;
};

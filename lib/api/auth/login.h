/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Authenticates the clients of the protocols that end on the shards.
 *
 * The users and roles live on the control thread. A protocol starts a login on any thread, the
 * login's home. The control thread checks the credentials as the etcd API does, and sends the
 * client's rights (rights.h) to the home. The control thread sends new rights after every change to
 * the users, the roles or the policies, until the protocol ends the login. A home that is behind
 * gets only the latest rights.
 *
 * Every login must have ended, and all messages must have arrived, before rp_auth_destroy().
 */

#include <model/login_msg.h>
#include <service/rights.h>

struct rp_auth;

/**
 * The path between a home thread and the control thread, which may be the same thread. Each
 * function makes the other side call rp_login_on_message() later, and must keep the order and lose
 * nothing.
 */
struct rp_login_home {
	void (*send_to_control)(void *ctx, struct rp_login_msg msg);
	void (*send_to_home)(void *ctx, struct rp_login_msg msg);
	void *ctx;
};

/** The client's credentials, which are ignored while authentication is disabled. */
struct rp_login_request {
	const char *user, *password; /**< NULL or "" if absent, as are the two fields below. */
	const char *token;	     /**< A token from the etcd method Authenticate. */
	const char *certificate_cn;  /**< The common name of a verified client certificate. */
	const char *address;	     /**< Describes the client in the log. */
	/** Identifies the client's host or account. Sources take turns at the password check. */
	uint64_t source;
	bool loopback; /**< The client runs on this host. */
	/** The protocol sends the client away by itself when the node falls behind. */
	bool has_lame_duck_mode;
};

enum rp_login_status {
	RP_LOGIN_OK,
	RP_LOGIN_DENIED,      /**< The credentials are missing, wrong or no longer valid. */
	RP_LOGIN_UNAVAILABLE, /**< The node is not ready or is overloaded. The client may retry. */
	RP_LOGIN_EXPIRED,     /**< The JWT of a login that had succeeded has expired. */
};

/**
 * Receives the result of a login, and later each change, on the login's home thread. The function
 * may call rp_login_end(). No call follows a failure.
 *
 * @param rights For RP_LOGIN_OK, the client's rights, which stay valid until the next call returns
 *   or the login ends. The protocol checks its open subscriptions against the new rights.
 * @param reason For a failure, a static error text. The protocol closes the connection.
 */
typedef void (*rp_login_fn)(
	void *ctx, enum rp_login_status status, struct rp_rights *rights, const char *reason);

/**
 * Starts a login. `fn` never runs before this function has returned.
 *
 * @param request Copied.
 * @param home The calling thread's path to the control thread. Borrowed until the login is freed.
 * @return The login, or NULL if too many logins are waiting for the control thread.
 */
struct rp_login *rp_login_begin(struct rp_auth *auth, const struct rp_login_request *request,
	const struct rp_login_home *home, rp_login_fn fn, void *ctx);

/**
 * Ends a login, whether or not the login has succeeded. No callback follows. Call this function on
 * the home thread, or on the control thread after the shards have stopped. `login` may be NULL.
 */
void rp_login_end(struct rp_login *login);

/**
 * Handles a message on the thread that the message was sent to. The control thread must call
 * rp_auth_run() afterwards.
 */
void rp_login_on_message(struct rp_login_msg msg);

/**
 * Returns unrestricted rights for a program that embeds the node. The caller owns the reference.
 */
struct rp_rights *rp_login_trusted(void);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The internal state of the auth module, and the functions that its files share.
 *
 * The durable state consists of hidden keys in the key-value store: auth/enabled, auth/revision,
 * auth/user/NAME and auth/role/NAME. The last two hold authpb messages. These keys are written and
 * replicated like any other key, but clients cannot see them. struct rp_auth is an in-memory copy,
 * which a commit hook keeps up to date. A simple token is valid only on the node that issued it. A
 * JWT is valid on every node that has the key.
 *
 *   store.c        the in-memory copy of the users and roles
 *   permission.c   the key ranges that a user may read and write
 *   hasher.c       running bcrypt on other threads
 *   password.c     checking the password of a login
 *   token.c        the token table
 *   jwt.c          signing and verifying JWTs
 *   caller.c       identifying the caller of a gRPC call
 *   access.c       the access checks that the services call
 *   login.c        the logins of the protocols that end on the shards
 *   scrape.c       the logins of requests for the metrics
 *   log.c          the log of applied changes, and the rate-limited log of refusals
 *   interceptor.c  the checks in front of every method
 *   barrier.c      in Raft mode, waiting for a current store before those checks
 *   service_priv.h describes the files of the etcd Auth service
 *
 * All functions run on the control thread.
 */

#include <string.h>

#include <base/util/span.h>
#include <api/auth/auth.h>
#include <api/rpc/call.h>

#include "password_priv.h"

typedef struct Authpb__Permission Authpb__Permission;
typedef struct Authpb__Role Authpb__Role;
typedef struct Authpb__User Authpb__User;

/** The prefix of the hidden keys. */
#define AUTH_PREFIX RP_KV_HIDDEN_PREFIX "auth/"
#define AUTH_PREFIX_BYTES (RP_KV_HIDDEN_PREFIX_BYTES + 5)
/** The name of the administrative user and of the administrative role. */
#define AUTH_ROOT "root"
/** The capacity of the token table. */
#define AUTH_TOKENS_MAX 65536u
/** The defaults for `bcrypt_cost` and `token_ttl_ns`, which are etcd's defaults. */
#define AUTH_BCRYPT_COST 10
#define AUTH_TOKEN_TTL_NS (300 * RP_NS_PER_S)

/** Error texts of etcd. Clients compare the texts, so the texts must not change. */
#define AUTH_TEXT_USER_EMPTY "etcdserver: user name is empty"
#define AUTH_TEXT_DENIED RP_RIGHTS_TEXT_DENIED
#define AUTH_TEXT_BAD_TOKEN "etcdserver: invalid auth token"
#define AUTH_TEXT_OLD_REVISION "etcdserver: revision of auth store is old"

/** A user, with a cache of the keys that the user's roles permit. */
struct auth_user {
	Authpb__User *m; /**< The stored record; owned. */
	/**
	 * A hash of the password hash. Simple tokens and streams record this value, so that a new
	 * password invalidates them.
	 */
	uint64_t password_id;
	/** The digest of the password that bcrypt has last verified, or zeros. */
	struct auth_digest verified;
	/**
	 * The value of rp_auth.changes when the cache was built; 0 if the cache was never built.
	 */
	uint64_t built;
	/** Cached: the user has the role root. */
	bool root;
	/** Cached: the permitted keys, indexed by enum rp_api_access. */
	struct rp_key_set intervals[2];
	struct rp_arena arena; /**< Holds the keys that the intervals point to. */
};

/** A role, which is a named set of permissions. */
struct auth_role {
	Authpb__Role *m; /**< The stored record; owned. */
};

/** A simple token that this node issued, or a JWT whose signature this node has verified. */
struct auth_token {
	struct rp_hmap_node node; /**< In rp_auth.tokens; the key is a hash of `text`. */
	struct rp_list link;	  /**< In rp_auth.by_use. */
	/**
	 * The monotonic expiry time, the user's password id at login (simple tokens only), and the
	 * auth revision for which the token is valid.
	 */
	uint64_t expiry_ns, password_id, revision;
	bool jwt; /**< A JWT has a fixed expiry; each use extends a simple token. */
	/** The length of `text` in bytes. */
	uint32_t length;
	char *user; /**< The user name, stored after `text` in the same allocation. */
	char text[];
};

struct auth_jwt;

/** The state of the auth module. */
struct rp_auth {
	struct rp_rpc *rpc;
	const struct rp_policy *policy; /**< The prefix policy; NULL allows everything. */
	/** Asks the services to check their open streams again. */
	void (*recheck)(void *ctx);
	void *recheck_ctx;
	/** Called when authentication is turned off. */
	void (*on_disabled)(struct rp_auth *auth);
	/** Receives every commit of the store. */
	struct rp_kv_hook hook;
	bool enabled;
	int admin_listener; /**< See rp_auth_trust_listener(); -1 for none. */
	bool keeps_enabled; /**< See rp_auth_keep_enabled(). */
	/** The bcrypt hash from rp_auth_enforce(). NULL if clients may turn authentication off. */
	char *root_hash;
	bool recheck_due;    /**< The state has changed since the open streams were checked. */
	uint64_t log_second; /**< The second of the monotonic clock that `log_count` covers. */
	uint32_t log_count;  /**< The number of refusals logged in that second. */
	/** The number of suppressed refusals that have not been reported yet. */
	uint64_t log_suppressed;
	/** The text of the latest refusal of rp_auth_check_task_admin(), with a queue's name. */
	char task_refusal[400];
	/** etcd's auth revision. A JWT from an older revision is refused. */
	uint64_t revision;
	/** Counts changes to users and roles, to invalidate the users' caches. */
	uint64_t changes;
	/** Both arrays are sorted by name. `*_size` is the capacity. */
	struct auth_user **users;
	struct auth_role **roles;
	uint32_t user_count, user_size, role_count, role_size;
	/** The known tokens (struct auth_token), by hash and from least to most recently used. */
	struct rp_hmap tokens;
	struct rp_list by_use;
	/** Counts the simple tokens issued, for the numeric suffix of a token. */
	uint64_t token_last;
	struct auth_jwt *jwt; /**< The JWT keys; NULL if the node issues simple tokens. */
	struct auth_hasher *hasher;
	struct auth_passwords *passwords;
	/** The requests that wait for a current store, by the address of their gRPC call. */
	struct rp_hmap held;
	struct rp_hash_key hash_key; /**< for the tables of tokens and of lease ids */
	/**
	 * A digest of the password behind `root_hash`. Unlike the hash, it is equal on all nodes.
	 */
	uint64_t root_digest;
	struct rp_list logins;	   /**< The logins that have succeeded (struct rp_login). */
	uint64_t logins_expiry_ns; /**< The time to look for logins whose JWT has expired. */
	/**
	 * The time to end the remaining logins, or RP_NEVER after that. 0 unless the node
	 * is behind.
	 */
	uint64_t lame_duck_end_ns;
	/** The logins whose BEGIN is in flight. Any thread may change this field. */
	_Atomic uint32_t logins_beginning;
};

/**
 * Frees both cached lists of a user's permitted key intervals, and the user's arena. The user
 * itself stays valid.
 */
void auth_user_clear_intervals(struct auth_user *u);

/** Returns the named user, or NULL. The pointer is valid until the next commit to the store. */
struct auth_user *auth_user_find(const struct rp_auth *auth, const char *name);

/** Returns the named role, or NULL. The pointer is valid until the next commit to the store. */
struct auth_role *auth_role_find(const struct rp_auth *auth, const char *name);

/** Returns true if the user has been granted the role, even if no such role exists. */
bool auth_user_has_role(const struct auth_user *u, const char *role);

/** Returns true if the user was added with the option no_password. `u` may be NULL. */
bool auth_user_has_no_password(const struct auth_user *u);

/** Rebuilds a user's cached intervals if a user or a role has changed since the last build. */
void auth_user_build_intervals(struct rp_auth *auth, struct auth_user *u);

/**
 * Returns the rights of a user under the present policies. The result borrows from `auth` until the
 * next commit to the store.
 *
 * @param u NULL while authentication is disabled.
 */
struct rp_rights auth_rights_of(struct rp_auth *auth, struct auth_user *u, bool loopback);

/** Sends new rights to every login, and fails the logins that are no longer valid. */
void auth_logins_refresh(struct rp_auth *auth);

/**
 * Fails the logins without lame-duck mode when the node falls behind. With auth, the other logins
 * follow some seconds later. Call this function once in every loop iteration.
 */
void auth_logins_follow_backend(struct rp_auth *auth);

/** Fails the logins whose JWT has expired. Call this function once in every loop iteration. */
void auth_logins_expire(struct rp_auth *auth);

/**
 * Enables authentication permanently, and makes root's password independent of the store.
 *
 * @param hash The bcrypt hash of root's password, which is copied.
 */
void auth_store_enforce(struct rp_auth *auth, const char *hash);

/**
 * Loads the users and roles from the store, and installs the commit hook.
 *
 * @param on_disabled Called from the hook whenever authentication is turned off.
 */
void auth_store_init(struct rp_auth *auth, void (*on_disabled)(struct rp_auth *));

/** Removes the commit hook and frees the users and roles. */
void auth_store_free(struct rp_auth *auth);

/**
 * Issues a token for a user whose password has been verified.
 *
 * @return A string that the caller frees, or NULL if the node has no signing key or no random
 *   bytes.
 */
char *auth_token_new(struct rp_auth *auth, const struct auth_user *u);

/** Drops every token from the token table. */
void auth_tokens_clear(struct rp_auth *auth);

/** Drops expired tokens, to free memory. auth_token_check() does not rely on this cleanup. */
void auth_tokens_expire(struct rp_auth *auth);

/**
 * Validates a token that a client has sent, and marks the token as recently used.
 *
 * @param text,length The token, without the prefix "Bearer ".
 * @return The table entry, or NULL if the token is invalid. A later token function may free the
 *   entry.
 */
struct auth_token *auth_token_check(struct rp_auth *auth, const char *text, size_t length);

/**
 * Finds the user of a call from the token or, without a token, from the client certificate. On
 * success the connection is charged to that user from now on. Does nothing while authentication is
 * disabled.
 *
 * @param caller Receives `user` and `auth_revision`, or `auth_code` if the token is invalid.
 */
void auth_identify_user(
	struct rp_auth *auth, struct rp_grpc_call *call, struct rp_api_caller *caller);

/** Returns a hash of a client's address without the port. */
uint64_t auth_source_of(const struct rp_auth *auth, const struct rp_http_conn *conn);

/**
 * Describes a caller for the log, for example 'user "alice" at 10.0.0.1:4711'.
 *
 * @param user The user name, or NULL for an anonymous caller.
 * @return A string in `arena`.
 */
const char *auth_log_actor(struct rp_arena *arena, struct rp_grpc_call *call, const char *user);

/** Returns "read", "write" or "read and write" for a permission. */
const char *auth_log_access(const Authpb__Permission *p);

/** Describes the keys of a permission for the log, and returns a string in `arena`. */
const char *auth_log_range(
	struct rp_arena *arena, ProtobufCBinaryData key, ProtobufCBinaryData end);

/**
 * Logs how this node's record of a user changes, whichever node has made the change.
 *
 * @param was,is The records before and after the change. NULL stands for an absent user.
 */
void auth_log_user_change(struct rp_span name, const Authpb__User *was, const Authpb__User *is);

/** Works as auth_log_user_change() for a role. */
void auth_log_role_change(struct rp_span name, const Authpb__Role *was, const Authpb__Role *is);

/**
 * Logs the warning "auth: WHAT for ACTOR: WHY", unless the rate limit for this second is reached.
 */
void auth_log_refusal(struct rp_auth *auth, const char *what, const char *actor, const char *why);

/**
 * Logs the number of suppressed refusals once the current second has ended.
 *
 * @return true if a count is still waiting to be logged.
 */
bool auth_log_run(struct rp_auth *auth);

/**
 * Loads the JWT keys that the configuration names.
 *
 * @return The keys, or NULL if a key is unreadable or unsafe, with a message in `error`.
 */
struct auth_jwt *auth_jwt_new(
	const struct rp_api_config *config, char error[RP_AUTH_KEY_ERROR_BYTES]);

/** Frees the keys and erases the shared secret. `j` may be NULL. */
void auth_jwt_free(struct auth_jwt *j);

/**
 * Creates a signed JWT (RFC 7519).
 *
 * @param revision The current auth revision.
 * @param expiry_s The expiry time in seconds since the Unix epoch.
 * @return A string that the caller frees, or NULL if the node has no private key or signing fails.
 */
char *auth_jwt_sign(struct auth_jwt *j, const char *user, uint64_t revision, uint64_t expiry_s);

/**
 * Verifies the signature, the algorithm and the expiry time of a JWT.
 *
 * @param now_s The wall-clock time in seconds since the Unix epoch.
 * @param user,revision,expiry_s Receive the claims. On success the caller frees `*user`.
 * @return true if the token is valid.
 */
bool auth_jwt_verify(struct auth_jwt *j, const char *token, size_t length, uint64_t now_s,
	char **user, uint64_t *revision, uint64_t *expiry_s);

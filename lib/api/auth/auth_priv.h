/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Users, roles and tokens (spec/etcd-semantics.md section 11).
 *
 * What lasts is hidden records of the store (kv.h): auth/enabled, auth/revision, auth/user/NAME and
 * auth/role/NAME, the latter two as authpb messages. So they are written by the same propose as
 * keys, replicate like keys, and no client sees them. This is a view of them, kept by a hook.
 * Tokens are of this node alone; a JWT is good at every node that has the key.
 *
 *   auth_state.c    the view, and who may do what
 *   auth_token.c    tokens, and who a call is of
 *   auth_service.c  the RPCs
 *   auth_log.c      the log of refusals
 *   jwt.c           sign and verify
 *   hasher.c        bcrypt on a thread of its own
 */

#include <string.h>

#include <api/auth/auth.h>
#include <api/rpc/call.h>

typedef struct Authpb__Role Authpb__Role;
typedef struct Authpb__User Authpb__User;

#define AUTH_PREFIX RP_KV_HIDDEN_PREFIX "auth/"
#define AUTH_PREFIX_BYTES (RP_KV_HIDDEN_PREFIX_BYTES + 5)
#define AUTH_ROOT "root"
#define AUTH_TOKENS_MAX 65536u
#define AUTH_BCRYPT_COST 10
#define AUTH_TOKEN_TTL_NS (300 * RP_NS_PER_S)

#define AUTH_TEXT_USER_EMPTY "etcdserver: user name is empty"
#define AUTH_TEXT_DENIED "etcdserver: permission denied"
#define AUTH_TEXT_BAD_TOKEN "etcdserver: invalid auth token"
#define AUTH_TEXT_OLD_REVISION "etcdserver: revision of auth store is old"

/** Keys of one kind of access, sorted, not touching. `end` empty: to the end of all keys. */
struct auth_interval {
	struct rp_span start, end;
};

struct auth_intervals {
	struct auth_interval *at;
	uint32_t count, size;
};

struct auth_user {
	Authpb__User *m;      /**< take */
	uint64_t password_id; /**< changes with the password: tokens from before are void */
	uint64_t built;	      /**< state.changes when the intervals were made; 0 = never */
	bool root;
	struct auth_intervals intervals[2]; /**< by enum rp_etcd_access */
	struct rp_arena arena;		    /**< of the intervals' keys */
};

struct auth_role {
	Authpb__Role *m; /**< take */
};

struct auth_token {
	struct rp_hmap_node node; /**< by hash */
	struct rp_list link;	  /**< on tokens, by last use */
	uint64_t expiry_ns, password_id, revision;
	bool jwt; /**< does not live longer by being used */
	uint32_t length;
	char *user; /**< span_skip the text */
	char text[];
};

struct auth_jwt;
struct auth_hasher;

struct rp_auth {
	struct rp_rpc *rpc;
	const struct rp_policy *policy; /**< NULL: all is allowed */
	void (*recheck)(void *ctx);
	void *recheck_ctx;
	void (*on_disabled)(struct rp_auth *auth);
	struct rp_kv_hook hook;
	bool enabled;
	char *root_hash;     /**< set by rp_etcd_auth_require(); NULL if auth can be turned off */
	bool recheck_due;    /**< the state has changed since the open streams were checked */
	uint64_t log_second; /**< the second of the monotonic clock that log_count is about */
	uint32_t log_count;  /**< refusals that were logged in that second */
	uint64_t log_suppressed; /**< refusals that were not logged and not reported yet */
	uint64_t revision;
	uint64_t changes; /**< of users and roles */
	struct auth_user **users;
	struct auth_role **roles;
	uint32_t user_count, user_size, role_count, role_size;
	struct rp_hmap tokens;
	struct rp_list by_use;
	uint64_t token_last;
	struct auth_jwt *jwt; /**< NULL: simple tokens */
	struct auth_hasher *hasher;
};

static inline int span_compare(struct rp_span a, struct rp_span b)
{
	size_t n = RP_MIN(a.length, b.length);
	int c = n > 0 ? memcmp(a.data, b.data, n) : 0;

	return c != 0 ? c : (a.length > b.length) - (a.length < b.length);
}

static inline bool span_starts_with(struct rp_span s, const char *with)
{
	size_t n = strlen(with);

	return s.length >= n && memcmp(s.data, with, n) == 0;
}

/* store.c */
void auth_user_clear_intervals(struct auth_user *u);
struct auth_user *auth_user_find(const struct rp_auth *auth, const char *name);
struct auth_role *auth_role_find(const struct rp_auth *auth, const char *name);
bool auth_user_has_role(const struct auth_user *u, const char *role);
/** May the user do that to the whole range? */
bool auth_permitted(struct rp_auth *auth, struct auth_user *u, enum rp_etcd_access access,
	struct rp_span key, struct rp_span end);
/** Turns auth on for good, with this bcrypt hash as root's password. Copies `hash`. */
void auth_store_enforce(struct rp_auth *auth, const char *hash);
void auth_store_init(struct rp_auth *auth, void (*on_disabled)(struct rp_auth *));
void auth_store_free(struct rp_auth *auth);

/* auth_token.c */
/** A new token of the user, malloc'd; NULL when it could not be made. */
char *auth_token_new(struct rp_auth *auth, const struct auth_user *u);
void auth_tokens_clear(struct rp_auth *auth);
void auth_tokens_expire(struct rp_auth *auth);
struct auth_token *auth_token_check(struct rp_auth *auth, const char *text, size_t length);

/* caller.c */
void auth_identify_user(
	struct rp_auth *auth, struct rp_grpc_call *call, struct rp_etcd_caller *caller);

/* auth_log.c */
/** Describes the caller for the log, as 'user "alice" at 10.0.0.1:4711'. The text is in `arena`. */
const char *auth_log_actor(struct rp_arena *arena, struct rp_grpc_call *call, const char *user);
/** Logs a refusal, unless too many were logged in this second. */
void auth_log_refusal(struct rp_auth *auth, const char *what, const char *actor, const char *why);
/** Reports refusals that were not logged. Returns true while such a report is pending. */
bool auth_log_run(struct rp_auth *auth);

/* jwt.c */
struct auth_jwt *auth_jwt_new(const struct rp_etcd_config *config);
void auth_jwt_free(struct auth_jwt *j);
/** malloc'd, NULL when the key cannot sign. */
char *auth_jwt_sign(struct auth_jwt *j, const char *user, uint64_t revision, uint64_t expiry_s);
/** `user` is malloc'd. False: not ours, or its time is over at wall time `now_s`. */
bool auth_jwt_verify(struct auth_jwt *j, const char *token, size_t length, uint64_t now_s,
	char **user, uint64_t *revision, uint64_t *expiry_s);

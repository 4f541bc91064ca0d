/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The token table, which issues and validates authentication tokens.
 *
 * A simple token is a random string that only this node knows, and expires after a period without
 * use. A JWT is self-contained (jwt.c), and is kept in the table only so that its signature is
 * verified once.
 *
 * In a Raft cluster, a simple token also names its user and its time of issue, and ends with a MAC
 * under the cluster secret. Another member accepts such a token during one TTL after that time.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>

#include <authpb/auth.pb-c.h>
#include <base/tls/hmac.h>
#include <base/util/assert.h>
#include <base/util/hash.h>

#include "auth_priv.h"

/* The number of random letters in a simple token. */
#define LETTERS 16

/* ---- the table ---- */

static struct auth_token *token_of(struct rp_list *n)
{
	return rp_list_entry(n, struct auth_token, link);
}

/* Removes a token from the table, erases the text and frees the token. */
static void token_drop(struct rp_auth *auth, struct auth_token *t)
{
	rp_hmap_remove(&auth->tokens, &t->node);
	rp_list_unlink(&t->link);
	explicit_bzero(t->text, t->length);
	free(t);
}

void auth_tokens_clear(struct rp_auth *auth)
{
	while (!rp_list_empty(&auth->by_use))
		token_drop(auth, token_of(auth->by_use.next));
}

static struct auth_token *token_find(struct rp_auth *auth, const char *text, size_t length)
{
	uint64_t hash = rp_hash(&auth->hash_key, text, length);
	struct rp_hmap_node *n = rp_hmap_find(&auth->tokens, hash);

	for (; n; n = n->next) {
		struct auth_token *t = RP_CONTAINER_OF(n, struct auth_token, node);

		if (n->key == hash && t->length == length && memcmp(t->text, text, length) == 0)
			return t;
	}
	return NULL;
}

/*
 * Makes space for a token of `user`. Once the table is half full, a user with many tokens replaces
 * its own least recently used token, so that one user cannot log the others out.
 */
static void tokens_make_space(struct rp_auth *auth, const char *user)
{
	struct auth_token *oldest = NULL;
	uint32_t own = 0;
	struct rp_list *n;

	if (auth->tokens.count < AUTH_TOKENS_MAX / 2)
		return;
	rp_list_foreach (n, &auth->by_use) {
		if (strcmp(token_of(n)->user, user) != 0)
			continue;
		oldest = oldest ? oldest : token_of(n);
		if (++own == AUTH_TOKENS_MAX / 16) {
			token_drop(auth, oldest);
			return;
		}
	}
	if (auth->tokens.count >= AUTH_TOKENS_MAX)
		token_drop(auth, token_of(auth->by_use.next));
}

/*
 * Adds a token to the table, evicting another token if necessary. The caller sets the expiry time.
 */
static struct auth_token *token_add(
	struct rp_auth *auth, const char *text, size_t length, const char *user)
{
	size_t user_length = strlen(user);
	struct auth_token *t = calloc(1, sizeof(*t) + length + 1 + user_length + 1);

	RP_ASSERT(t != NULL);
	tokens_make_space(auth, user);
	t->length = (uint32_t)length;
	t->user = t->text + length + 1;
	memcpy(t->text, text, length);
	memcpy(t->user, user, user_length);
	rp_hmap_add(&auth->tokens, &t->node, rp_hash(&auth->hash_key, text, length));
	rp_list_push_back(&auth->by_use, &t->link);
	return t;
}

static uint64_t ttl_ns(const struct rp_auth *auth)
{
	return auth->rpc->config.token_ttl_ns > 0 ? auth->rpc->config.token_ttl_ns
						  : AUTH_TOKEN_TTL_NS;
}

static uint64_t wall_s(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	return (uint64_t)ts.tv_sec;
}

/*
 * ---- tokens that all members accept: LETTERS.NUMBER.TIME.USER.MAC, with the last two in hex ----
 */

#define MAC_BYTES 32
#define SHARED_TOKEN_BYTES (LETTERS + 64 + 2 * RP_API_USER_BYTES_MAX + 2 * MAC_BYTES)

static struct rp_span cluster_secret(const struct rp_auth *auth)
{
	const struct rp_api_backend *b = auth->rpc->backend;

	return b->consensus ? b->consensus->secret(b->consensus->ctx) : (struct rp_span){0};
}

static size_t hex_append(char *text, size_t length, const uint8_t *bytes, size_t count)
{
	text[length++] = '.';
	for (size_t i = 0; i < count; i++)
		length += (size_t)sprintf(text + length, "%02x", bytes[i]);
	return length;
}

/* Appends the MAC to the first `length` bytes of a token. A new password changes the MAC. */
static size_t mac_append(
	const struct rp_auth *auth, const struct auth_user *u, char *text, size_t length)
{
	bool enforced = auth->root_hash && u == auth_user_find(auth, AUTH_ROOT);
	struct rp_span secret = cluster_secret(auth);
	char input[SHARED_TOKEN_BYTES + 64];
	uint8_t mac[MAC_BYTES];
	int n = snprintf(input, sizeof(input), "ringpost token 1 %" PRIx64 " %" PRIx64 " %.*s",
		auth->rpc->config.cluster_id, enforced ? auth->root_digest : u->password_id,
		(int)length, text);

	RP_ASSERT(rp_hmac(secret.data, secret.length, input, (size_t)n, mac));
	return hex_append(text, length, mac, sizeof(mac));
}

/* Verifies a token of another member. Returns the new table entry, or NULL. */
static struct auth_token *token_check_shared(struct rp_auth *auth, const char *text, size_t length)
{
	char copy[SHARED_TOKEN_BYTES], name[RP_API_USER_BYTES_MAX + 1] = "";
	const struct auth_user *u;
	struct auth_token *t;
	unsigned differ = 0;
	uint64_t issued_s;
	int at = 0;

	if (cluster_secret(auth).length == 0 || length >= sizeof(copy))
		return NULL;
	snprintf(copy, sizeof(copy), "%.*s", (int)length, text);
	if (sscanf(copy, "%*[a-zA-Z].%*[0-9].%12" SCNu64 ".%n", &issued_s, &at) != 1 || at == 0)
		return NULL;
	for (size_t i = 0; i < RP_API_USER_BYTES_MAX && strspn(copy + at, "0123456789abcdef") >= 2;
		i++, at += 2)
		sscanf(copy + at, "%2hhx", (unsigned char *)&name[i]);
	u = auth_user_find(auth, name);
	if (!u || (size_t)at + 1 + 2 * MAC_BYTES != length ||
		wall_s() > issued_s + ttl_ns(auth) / RP_NS_PER_S)
		return NULL;
	mac_append(auth, u, copy, (size_t)at);
	for (size_t i = 0; i < length; i++)
		differ |= (unsigned)(copy[i] ^ text[i]);
	if (differ != 0)
		return NULL;
	t = token_add(auth, text, length, name);
	t->password_id = u->password_id;
	t->expiry_ns = rp_rpc_now_ns(auth->rpc) + ttl_ns(auth);
	t->revision = auth->revision;
	return t;
}

/* ---- issuing ---- */

char *auth_token_new(struct rp_auth *auth, const struct auth_user *u)
{
	char text[SHARED_TOKEN_BYTES], name[RP_API_USER_BYTES_MAX + 1];
	uint8_t random[LETTERS];
	struct auth_token *t;
	int n;

	snprintf(name, sizeof(name), "%.*s", (int)u->m->name.len, (char *)u->m->name.data);
	if (auth->jwt)
		return auth_jwt_sign(auth->jwt, name, auth->revision,
			wall_s() + (ttl_ns(auth) + RP_NS_PER_S - 1) / RP_NS_PER_S);
	if (getrandom(random, sizeof(random), 0) != (ssize_t)sizeof(random))
		return NULL;
	/*
	 * A token has etcd's format, LETTERS.NUMBER. The modulo bias costs about 0.01 bit per
	 * letter.
	 */
	for (int i = 0; i < LETTERS; i++) {
		unsigned letter = random[i] % 52;

		text[i] = (char)(letter < 26 ? 'a' + letter : 'A' + letter - 26);
	}
	n = snprintf(text + LETTERS, sizeof(text) - LETTERS, ".%" PRIu64,
		(uint64_t)rp_kv_revision(auth->rpc->kv) + auth->token_last++);
	if (cluster_secret(auth).length > 0) {
		size_t length = LETTERS + (size_t)n;

		length += (size_t)sprintf(text + length, ".%" PRIu64, wall_s());
		mac_append(auth, u, text, hex_append(text, length, (uint8_t *)name, strlen(name)));
	}
	t = token_add(auth, text, strlen(text), name);
	t->password_id = u->password_id;
	t->expiry_ns = rp_rpc_now_ns(auth->rpc) + ttl_ns(auth);
	return strdup(text);
}

void auth_tokens_expire(struct rp_auth *auth)
{
	uint64_t now_ns = rp_rpc_now_ns(auth->rpc);

	/*
	 * Simple tokens expire in the order of last use. An expired JWT further down the list is
	 * dropped later, or when a client presents the JWT.
	 */
	while (!rp_list_empty(&auth->by_use) && token_of(auth->by_use.next)->expiry_ns <= now_ns)
		token_drop(auth, token_of(auth->by_use.next));
}

/* ---- validation ---- */

/* Verifies a JWT that is not in the table. Returns the new table entry, or NULL. */
static struct auth_token *token_check_jwt(struct rp_auth *auth, const char *text, size_t length)
{
	uint64_t revision, expiry_s, now_s = wall_s();
	struct auth_token *t;
	char *user;

	if (!auth_jwt_verify(auth->jwt, text, length, now_s, &user, &revision, &expiry_s))
		return NULL;
	/* Cache the token, so that the signature is verified only once. */
	t = token_add(auth, text, length, user);
	t->jwt = true;
	t->revision = revision;
	t->expiry_ns = rp_rpc_now_ns(auth->rpc) +
		       RP_MIN(expiry_s - now_s, (uint64_t)UINT32_MAX) * RP_NS_PER_S;
	free(user);
	return t;
}

struct auth_token *auth_token_check(struct rp_auth *auth, const char *text, size_t length)
{
	struct auth_token *t = token_find(auth, text, length);
	uint64_t now_ns = rp_rpc_now_ns(auth->rpc);
	const struct auth_user *u;

	if (t && t->expiry_ns <= now_ns) {
		token_drop(auth, t);
		t = NULL;
	}
	if (!t)
		return auth->jwt ? token_check_jwt(auth, text, length)
				 : token_check_shared(auth, text, length);
	rp_list_unlink(&t->link);
	rp_list_push_back(&auth->by_use, &t->link);
	if (t->jwt)
		return t;
	/* Deleting the user or changing the password invalidates a simple token. */
	u = auth_user_find(auth, t->user);
	if (!u || u->password_id != t->password_id) {
		token_drop(auth, t);
		return NULL;
	}
	t->expiry_ns = now_ns + ttl_ns(auth);
	t->revision = auth->revision;
	return t;
}

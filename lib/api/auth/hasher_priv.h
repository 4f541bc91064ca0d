/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Hasher. */

#include <api/rpc/call.h>

#define AUTH_HASHER_QUEUE_MAX 1024u
#define AUTH_TEXT_TOO_MANY "etcdserver: too many requests"

struct auth_hasher;

typedef void (*auth_hashed_fn)(struct rp_call *c, const char *hash, bool matches);
struct auth_hasher *auth_hasher_new(void);
void auth_hasher_free(struct auth_hasher *h);
bool auth_hasher_make(struct auth_hasher *h, const char *password, uint32_t cost, struct rp_call *c,
	auth_hashed_fn done);
bool auth_hasher_check(struct auth_hasher *h, const char *password, const char *hash,
	struct rp_call *c, auth_hashed_fn done);
bool auth_hasher_cancel(struct auth_hasher *h, const struct rp_call *c);
bool auth_hasher_run(struct auth_hasher *h);
char *auth_hash_make(const char *password, uint32_t cost);
bool auth_hash_matches(const char *password, const char *hash);

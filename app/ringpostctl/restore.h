/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <kv/snapshot/bolt.h>

#include "client.h"

struct Authpb__Role;
struct Authpb__User;

struct restore_auth {
	struct Authpb__Role **roles;
	struct Authpb__User **users;
	size_t role_count, user_count;
	bool enabled, broken;
};

int restore_auth_read(struct restore_auth *a, const struct rp_bolt_file *f, const char **why);
int restore_auth(struct client *c, const struct restore_auth *a);
void restore_auth_free(struct restore_auth *a);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The part of the command `restore` that handles users and roles.
 */

#include <kv/snapshot/bolt.h>

#include "client.h"

struct Authpb__Role;
struct Authpb__User;

/** The authentication data of a snapshot. `broken` is set if an entry cannot be decoded. */
struct restore_auth {
	struct Authpb__Role **roles;
	struct Authpb__User **users;
	size_t role_count, user_count;
	bool enabled, broken;
};

/**
 * Reads the users, the roles and the authentication state from a snapshot.
 *
 * @param a A zeroed struct. Call restore_auth_free() even after a failure.
 * @return 0, or -errno with a static description in `*why`.
 */
int restore_auth_read(struct restore_auth *a, const struct rp_bolt_file *f, const char **why);
/**
 * Adds the roles and users to the node, and enables authentication if the snapshot has it on. A
 * node that already has roles, or users other than root, is left unchanged. Prints a summary.
 *
 * @return 0, or 1 after printing the failure.
 */
int restore_auth(struct client *c, const struct restore_auth *a);

/** Frees the users and roles that restore_auth_read() decoded. */
void restore_auth_free(struct restore_auth *a);

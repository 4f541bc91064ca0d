/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The parts of the command `restore` that handle users and roles (restore_auth.c), and the messages
 * of a backup (restore_queues.c).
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
 * Checks that the node has no user and no role other than root.
 *
 * @return 0, or 1 after printing the refusal.
 */
int restore_auth_check(struct client *c);

/**
 * Adds the roles and users to the node, and enables authentication if the snapshot has it on. A
 * node that already has roles or users other than root is left unchanged. Prints a summary.
 *
 * @return 0, or 1 after printing the failure.
 */
int restore_auth(struct client *c, const struct restore_auth *a);

/** Frees the users and roles that restore_auth_read() decoded. */
void restore_auth_free(struct restore_auth *a);

/**
 * Verifies a backup, and divides the backup. Any other file is left as it is.
 *
 * @param file The whole file. Receives the etcd snapshot in the file.
 * @param parts Receives the parts with the messages. `parts->data` is NULL unless the file is a
 *   backup.
 * @return NULL, or a static text that says why the backup cannot be used.
 */
const char *restore_queues_split(struct rp_span *file, struct rp_span *parts);

/**
 * Checks that the cluster has no durable queue, and can have the queues of `parts`.
 *
 * @return 0, or 1 after printing the refusal.
 */
int restore_queues_check(struct client *c, struct rp_span parts);

/**
 * Appends the messages of `parts` to their queues, and prints a summary.
 *
 * @return 0, or 1 after printing the failure.
 */
int restore_queues(struct client *c, struct rp_span parts);

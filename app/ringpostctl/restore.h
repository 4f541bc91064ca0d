/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The parts of the command `restore` that handle users and roles (restore_auth.c), the messages
 * of a backup (restore_queues.c), and the choice of the nodes for those messages (restore_plan.c).
 */

#include <catalog/catalog.h>
#include <durable/durable.h>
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
	bool was_enabled; /**< The cluster has had authentication on before this command. */
	/** The user as whom the command logs in once it has turned authentication on, or NULL. */
	const struct Authpb__User *login;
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
 * Checks that the command can continue after it has turned authentication on, if the snapshot asks
 * for that. The function changes nothing in the cluster.
 *
 * @return 0, or 1 after printing the refusal.
 */
int restore_auth_prepare(struct client *c, struct restore_auth *a);

/**
 * Adds the prepared roles and users to the node, turns authentication on if the snapshot has it on,
 * and prints a summary. No key and no message may have been restored before.
 *
 * @param resumes An interrupted restore may have added some of them. Without this flag, a node that
 *   already has roles or users other than root keeps those instead.
 * @return 0, or 1 after printing the failure.
 */
int restore_auth(struct client *c, const struct restore_auth *a, bool resumes);

/** Frees the users and roles that restore_auth_read() decoded. */
void restore_auth_free(struct restore_auth *a);

/** A queue whose messages are to be restored. */
struct saved_queue {
	struct rp_span name; /**< Points into the file. */
	enum rp_queue_durability saved_durability;
	uint32_t page_count;
	uint32_t visited; /**< The pages that the present walk through the file has passed. */

	/* The queue in the cluster. */
	enum rp_queue_durability durability;
	unsigned copies;
	bool exists;		     /**< The cluster has a durable queue of this name. */
	uint32_t position;	     /**< The pages that the queue has already. */
	bool is_in_wave;	     /**< A call for the queue is about to be sent. */
	struct rp_durable_size size; /**< What each copy needs for the other pages. */
	/** The nodes of the copies. restore_plan() puts the dispatcher first. */
	uint64_t nodes[RP_DURABLE_COPIES_MAX];
	unsigned node_count;
	bool stays; /**< The queue is on its nodes, and does not move any more. */
};

/** The messages of a backup. The caller zeroes the struct, and sets the selection. */
struct restore_queues {
	char **selection; /**< Names or patterns of queues. Without any, all queues are selected. */
	size_t selection_count;

	struct rp_span parts;	    /**< `data` is NULL unless the file is a backup. */
	const uint8_t *hash;	    /**< The checksum of the file, which identifies the backup. */
	struct saved_queue *queues; /**< The selected queues with messages, sorted by name. */
	size_t count;
	size_t cluster_queue_count; /**< The durable queues of the cluster. */
};

/**
 * Formats the name of a queue for the terminal. The result lives until the enclosing block ends.
 */
#define QUEUE_TEXT(name)                                         \
	rp_escape((char[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)]){0}, \
		RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX), (name).data, (name).length)

/**
 * Verifies a backup, lists its selected queues, and warns of its gaps. Any other file is left as it
 * is. The caller frees `r->queues`.
 *
 * @param file The whole file. Receives the etcd snapshot in the file.
 * @return NULL, or a static text that says why the backup cannot be used.
 */
const char *restore_queues_read(struct restore_queues *r, struct rp_span *file);

/** Returns true if the selection covers a queue. */
bool restore_queues_selects(const struct restore_queues *r, struct rp_span name);

/**
 * Finds the durable queues of the cluster, and checks that the cluster can have such queues. The
 * caller must have made a linearizable read.
 *
 * @return 0, or 1 after printing the refusal.
 */
int restore_queues_list(struct client *c, struct restore_queues *r);

/**
 * Finds out how far an earlier attempt has come, and chooses nodes with space for the rest. The
 * function changes nothing in the cluster.
 *
 * @param definitions The definitions that the restore adds to the cluster.
 * @return 0, or 1 after printing the refusal.
 */
int restore_queues_prepare(
	struct client *c, struct restore_queues *r, const struct rp_catalog *definitions);

/**
 * Creates the prepared queues on their nodes, appends the messages that the queues lack, and prints
 * a summary.
 *
 * @return 0, or 1 after printing the failure.
 */
int restore_queues_fill(struct client *c, struct restore_queues *r);

/** Lets the filled queues forget the restore. A failure is harmless, and is not reported. */
void restore_queues_finish(struct client *c, const struct restore_queues *r);

/**
 * Asks the nodes for their space, and chooses the nodes of each queue that does not stay.
 *
 * @return 0, or 1 after printing a failure, or that the queues do not fit.
 */
int restore_plan(struct client *c, struct restore_queues *r);

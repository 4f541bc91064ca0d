/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The data directory of a Raft member; see "The data directory" in docs/internals/raft.md.
 *
 * 1. rp_storage_open() locks and verifies the directory. If the directory has no identity yet,
 *    rp_storage_init() gives it one.
 * 2. rp_storage_load() reads the contents, and rp_storage_start() starts the writing threads.
 * 3. rp_storage_write() and rp_storage_snapshot_save() return at once. When rp_storage_fd() is
 *    readable, rp_storage_poll() returns their results.
 *
 * One thread at a time may call these functions.
 */

#include <sys/types.h>

#include <cluster/raft/disk.h>

struct rp_storage;

/** The size of an error message, which names the file, the cause and the remedy. */
#define RP_STORAGE_ERROR_BYTES 1024

/** How a data directory was created. The file `identity` stores these numbers. */
enum rp_storage_origin {
	RP_STORAGE_FOUNDED, /**< The member is a founder without initial_cluster. */
	RP_STORAGE_JOINED,  /**< The member joined an existing cluster. */
	RP_STORAGE_LISTED,  /**< The member is one of the founders that initial_cluster listed. */
	RP_STORAGE_EDGE, /**< The member is an edge node, whose directory is new at each start. */
};

/** Who owns a data directory. The identity never changes. */
struct rp_storage_identity {
	uint8_t node[RP_UUID_BYTES], cluster[RP_UUID_BYTES];
	uint64_t disk; /**< a random number; not 0 */
	enum rp_storage_origin origin;
};

/**
 * Opens and locks a data directory, and creates the directory if necessary. The function forks a
 * short-lived child process, because LMDB can crash on a damaged file.
 *
 * @param error Receives the message if the result is NULL.
 */
struct rp_storage *rp_storage_open(const char *path, char error[RP_STORAGE_ERROR_BYTES]);

/**
 * Makes the tests of rp_storage_open() without creating or changing a file. A directory that does
 * not exist yet counts as new. The result can be loaded, but neither initialized nor started.
 *
 * @param error Receives the message if the result is NULL. errno is then EBUSY if another process
 *   has the directory open.
 */
struct rp_storage *rp_storage_inspect(const char *path, char error[RP_STORAGE_ERROR_BYTES]);

/**
 * Reads whatever is readable in the directory of a node that does not run, and needs no permission
 * to write. The result keeps a node from starting, and is fit only for rp_storage_identity().
 *
 * @param out Receives the contents unless there is damage. Valid until rp_storage_close().
 * @param damage Receives NULL, or a static description of why the contents cannot be read.
 * @return NULL with errno set if the directory cannot be opened, or EBUSY if a node has it open.
 */
struct rp_storage *rp_storage_survey(
	const char *path, struct rp_raft_stored *out, const char **damage);

/** Waits for the writes in progress, and releases the directory. Accepts NULL. */
void rp_storage_close(struct rp_storage *s);

/** Returns the identity, or NULL if the directory is new. */
const struct rp_storage_identity *rp_storage_identity(const struct rp_storage *s);

/** Returns true if the last node that has used the directory is an edge node. */
bool rp_storage_is_of_edge(const struct rp_storage *s);

/**
 * Reads the initial_cluster_token to which the directory belongs. A directory without a token
 * records `configured`, if the directory can be written.
 *
 * @return The token, which the caller frees.
 */
char *rp_storage_token_settle(struct rp_storage *s, const char *configured);

/**
 * Gives the directory a .gitignore that covers all files, unless it has one. A failure is ignored.
 */
void rp_storage_hide_from_git(struct rp_storage *s);

/** Returns true if the directory has the files of durable queues. */
bool rp_storage_has_queues(const struct rp_storage *s);

/**
 * Describes a file system that does not outlast a reboot or a container, such as "tmpfs, which a
 * reboot erases". Returns a static text, or NULL if the directory is on any other file system.
 */
const char *rp_storage_volatility(const struct rp_storage *s);

/** Creates the files of a new directory. Returns false on failure, with a message in `error`. */
bool rp_storage_init(struct rp_storage *s, const struct rp_storage_identity *identity,
	char error[RP_STORAGE_ERROR_BYTES]);

/** Gives a data directory and its files to a user. Returns 0 or -errno. */
int rp_storage_chown(const char *path, uid_t user, gid_t group);

/**
 * Reads the contents of a directory that has an identity.
 *
 * @param out Valid until rp_storage_start() or rp_storage_close().
 * @return False on failure, with a message in `error`.
 */
bool rp_storage_load(
	struct rp_storage *s, struct rp_raft_stored *out, char error[RP_STORAGE_ERROR_BYTES]);

/** Writes the message for a directory with the damage `what`, including the remedy. */
void rp_storage_damage_text(
	const struct rp_storage *s, const char *what, char error[RP_STORAGE_ERROR_BYTES]);

/**
 * Frees the loaded contents, and starts the threads.
 *
 * @param headroom_bytes The space to allocate behind the end of the log. A run leaves half of that
 *   space to the next start, which can then write on a full disk.
 * @return 0 or -errno.
 */
int rp_storage_start(struct rp_storage *s, uint64_t headroom_bytes);

/** Returns a descriptor that is readable when rp_storage_poll() has results. */
int rp_storage_fd(const struct rp_storage *s);

/** Starts to write to the log. Only one such write may be open. `w` must stay valid until then. */
void rp_storage_write(struct rp_storage *s, const struct rp_raft_write *w);

/** Starts to replace the snapshot, under the same rules as rp_storage_write(). */
void rp_storage_snapshot_save(struct rp_storage *s, const struct rp_raft_snapshot *snapshot);

/** Reads from the snapshot that was last reported as saved. Returns false on failure. */
bool rp_storage_snapshot_read(struct rp_storage *s, uint64_t offset, void *out, size_t length);

/** The outcome of a write. The other fields are valid if `done` is true. */
struct rp_storage_result {
	bool done;
	int status; /**< 0, -ENOSPC if the disk is full, or another -errno */
	uint64_t bytes, duration_ns;
};

/** Collects the writes that have finished. */
void rp_storage_poll(
	struct rp_storage *s, struct rp_storage_result *log, struct rp_storage_result *snapshot);

/** Returns the free bytes of the directory's file system, or UINT64_MAX if that is unknown. */
uint64_t rp_storage_free_bytes(const struct rp_storage *s);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The system calls for a client's socket and memory, made so that the client cannot block them.
 *
 * A client can attach a descriptor to its bytes, for example a TCP socket with SO_LINGER. Whoever
 * drops the last reference then blocks, by reading the bytes or by closing the unix socket. The
 * node therefore only peeks at a client's socket. A client can also delay the release of its
 * memory. A separate thread releases each connection's resources, and the connection counts against
 * its quota until that thread is done.
 *
 * All functions run on the control thread.
 */

#include <sys/types.h>

#include <base/util/share.h>
#include <sdk/c/layout.h>

/** Counts the connections of one user, or of all users. The last reference frees the quota. */
struct shm_quota {
	/** One for the owner, and one for each connection. Any thread may release a reference. */
	_Atomic uint32_t references;
	_Atomic uint32_t consumers; /**< See shm_session.user_consumers. */
	struct shm_quota *total;    /**< A user's connections also count here. NULL for a total. */
	struct rp_list link;	    /**< A user's place in the total's `users`. */
	struct rp_list users;
	struct rp_share share; /**< The connections that can still be made to give way. */
	char name[];
};

/** Creates a total with one reference. */
struct shm_quota *shm_quota_new(void);

/** Releases the owner's reference to a total and to its users. */
void shm_quota_destroy(struct shm_quota *total);

/** Returns the number of connections that count against a quota. */
static inline uint32_t shm_quota_used(const struct shm_quota *quota)
{
	return atomic_load(&quota->references) - 1;
}

/**
 * Counts a connection against `total` and against the user `name`.
 *
 * @return The user's quota, or NULL if `total_max` or `user_max` connections exist already.
 */
struct shm_quota *shm_quota_take(
	struct shm_quota *total, const char *name, uint32_t total_max, uint32_t user_max);

/** Returns the quota of the user `name`, or NULL. */
struct shm_quota *shm_quota_find(const struct shm_quota *total, const char *name);

/** Undoes shm_quota_take(). Any thread may call this function. `user` may be NULL. */
void shm_quota_give(struct shm_quota *user);

/** Creates a non-blocking listener that every account may connect to. Returns it, or -errno. */
int shm_socket_listen(const char *path);

/** Copies the start of a socket's input without consuming the input. Returns as recv(2) does. */
ssize_t shm_socket_peek(int socket, void *out, size_t size);

/** Shuts a socket down, and returns true if closing the socket can no longer block. */
bool shm_socket_is_harmless(int socket);

/**
 * Sends the welcome, with the magic number and the version filled in.
 *
 * @param fds The memory and the doorbell, or NULL for a refusal.
 * @return 0 or -errno.
 */
int shm_socket_welcome(int socket, struct shm_welcome welcome, const int fds[2]);

/**
 * Creates and seals the memory of a connection, and maps its rings.
 *
 * @param outsize_value_bytes_max See struct shm_shared.
 * @return The memfd, or -errno.
 */
int shm_memory_create(
	struct shm_map *map, uint32_t request_bytes, uint32_t outsize_value_bytes_max);

/** What remains of a connection. */
struct shm_remains {
	int socket;
	struct shm_map map;	 /**< `map.shared` is NULL if the connection has no memory. */
	int memory;		 /**< The memfd of `map`. */
	bool reclaim;		 /**< Frees the pages, even if the client still has the memfd. */
	struct shm_quota *quota; /**< Given back last. May be NULL. */
};

/** Releases the remains on a new thread. Returns false if no thread could start. */
bool shm_remains_release(const struct shm_remains *remains);

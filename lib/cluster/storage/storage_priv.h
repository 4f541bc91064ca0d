/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The state of a data directory. directory.c calls writer.c, and both call log.c. */

#include <lmdb.h>
#include <pthread.h>

#include <cluster/storage/storage.h>

#define STORAGE_IMPORT_ENDED "import-ended"
#define STORAGE_LOG "log.mdb"
#define STORAGE_SNAPSHOT "snapshot"
#define STORAGE_SNAPSHOT_NEW "snapshot.new"

/** A thread that performs one request at a time. `lock` guards the three fields after `wake`. */
struct storage_worker {
	struct rp_storage *storage;
	/** Performs the request, and returns 0 or -errno. */
	int (*perform)(struct rp_storage *s, const void *request, uint64_t *bytes);
	bool started;
	pthread_t thread;
	pthread_mutex_t lock;
	pthread_cond_t wake;
	const void *request;
	struct rp_storage_result result;
	bool stopping;
};

struct rp_storage {
	char *path;
	int directory_fd, lock_fd, event_fd;
	int snapshot_fd, saved_fd; /**< the reported snapshot, and a newer one; -1 for none */
	bool is_read_only;	   /**< rp_storage_inspect() has opened the directory */
	bool has_identity;
	struct rp_storage_identity identity;
	MDB_env *env;
	MDB_dbi dbi;
	off_t log_bytes;      /**< the size of the log's file after the last write */
	off_t headroom_bytes; /**< the argument of rp_storage_start() */
	/** how far the log's file has its blocks, and how many of those this run may fill */
	off_t allocated_bytes, usable_bytes;
	/* The loaded contents. */
	MDB_txn *reading;
	struct rp_span *entries;
	struct rp_bytebuf snapshot;
	struct storage_worker log_worker, snapshot_worker;
};

/* ---- log.c ---- */

/** Opens the log, and creates the file if necessary. Returns an LMDB status. */
int storage_log_open(struct rp_storage *s);

/* Two kinds of damage, which extend LMDB's statuses. */
#define STORAGE_LOG_MISSING (-1)
#define STORAGE_LOG_ROLLED_BACK (-2)

/**
 * Reads the whole log in a child process. Returns an LMDB status, which is ETIME if the child has
 * run too long, and ECANCELED if the child has been killed.
 */
int storage_log_verify(struct rp_storage *s);

/** Returns true if an LMDB status shows damage of the file, and not an obstacle on this host. */
bool storage_log_is_damage(int status);

/** Reads the state and the entries, which point into the file's map. Returns an LMDB status. */
int storage_log_load(struct rp_storage *s, struct rp_raft_stored *out);

/** Frees the loaded state, entries and snapshot. */
void storage_unload(struct rp_storage *s);

/** Allocates the headroom of an open log, or finds what an earlier run has left of it. */
void storage_log_reserve(struct rp_storage *s, uint64_t headroom_bytes);

/** Performs the struct rp_raft_write `request` durably. Returns 0 or -errno. */
int storage_log_write(struct rp_storage *s, const void *request, uint64_t *bytes);

/* ---- writer.c ---- */

/** Writes all bytes to a file. Returns 0 or -errno. */
int storage_write_all(int fd, const void *data, size_t length);

/** Syncs the file `fd` with the name `from`, and renames it durably. Returns 0 or -errno. */
int storage_publish(struct rp_storage *s, int fd, const char *from, const char *to);

/** Waits for the request in progress, and ends the thread. */
void storage_worker_stop(struct storage_worker *w);

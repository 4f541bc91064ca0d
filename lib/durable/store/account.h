/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The memory and the disk space that a copy takes from the tenant, on every node with a copy.
 *
 * The queue's account (queue/base/memory.h) pays for the copy's logs and blocks, for the changes
 * that wait in the write-ahead log, and for a *reserve*. Only the cached bodies are the node's.
 *
 * Everything else that account pays for is the queue's *state*. At the dispatcher, the state
 * includes the entries of jobs, the message groups, the ready lists and the deduplication window.
 * The dispatcher measures the state, and announces the size to the other copies. A copy reserves
 * the difference between that size and the local state, so a takeover only turns the reserve into
 * objects.
 *
 * A copy that is being refilled has been *promised* a final size. The reserve and the node's disk
 * space include the missing part of that size, so two refills never count on the same space.
 *
 * Invariants, which test/check/durable/account.c verifies:
 * - The queue's account includes `reserved_bytes`, `filling_bytes` and `writing_bytes`.
 * - `unstored_bytes`, `block_count` and `file_bytes` are sums over the copy's segments and files.
 */

#include <queue/base/directory.h>

struct copy;
struct store;

/** An amount of both resources. */
struct copy_size {
	uint64_t memory_bytes, disk_bytes;
};

struct copy_account {
	struct copy_size promised;    /**< Zero unless the copy is being refilled. */
	uint64_t promised_disk_bytes; /**< The copy's part of the node's counter of that name. */
	uint64_t takeover_bytes;      /**< The size of the state at the queue's last dispatcher. */
	uint64_t reserved_bytes;
	/** The copy's part of disk.filling and of disk.writing, apart from shared buffers. */
	uint64_t filling_bytes, writing_bytes;
	/**
	 * The live items on disk whose segments have no block, or a block that is being written.
	 */
	uint64_t unstored_bytes;
	uint64_t block_count;
	uint64_t file_bytes; /**< The size of the files on copy.files. */
};

/**
 * Returns the size of a copy of this queue on any node, in constant time. The memory includes the
 * state, so the dispatcher and a follower need the same amount, and have the same result.
 */
struct copy_size account_size(const struct copy *copy);

/** Returns the part of `size` that a copy still lacks. `copy` may be NULL. */
struct copy_size account_lack(const struct copy *copy, struct copy_size size);

/**
 * Promises `size` to a copy that has a queue. account_refusal() must have allowed the size. A zero
 * size ends the promise.
 */
void account_promise(struct copy *copy, struct copy_size size);

/** Returns true if a copy has been promised a size. */
static inline bool account_has_promise(const struct copy_account *account)
{
	return account->promised.memory_bytes != 0 || account->promised.disk_bytes != 0;
}

/**
 * Checks whether the copy of a queue may grow on this node. The queue need not have a copy yet, and
 * no refusal is counted.
 *
 * @return RP_Q_OK or a refusal. The node's limits come first, so a status for which
 *   rp_qstatus_is_quota() is true says that the node itself has the space.
 */
enum rp_qstatus account_refusal(const struct store *store, const struct queue *q, bool on_disk,
	struct copy_size more, enum memory_use use);

/**
 * Returns the memory that new messages must leave to the tenant of a copy with a queue. The
 * tenant's messages on disk need that memory if all of them are filtered or delayed.
 */
uint64_t account_headroom_bytes(const struct copy *copy);

/**
 * Starts a checkpoint soon if that frees a good part of the memory of a copy's tenant.
 *
 * @return True if the checkpoint is worth waiting for.
 */
bool account_request_checkpoint(struct copy *copy);

/** Starts a checkpoint early if the node is short of memory, which any queue may be waiting for. */
void account_relieve_node(struct store *store);

/** Returns true if the quota of a copy has used most of the quota's disk space. */
bool account_is_short_of_disk(const struct copy *copy);

/** Updates the reserve, the quota's disk space and the windows. The copy may have no queue. */
void account_update(struct copy *copy);

/** Takes the present size of the state as `takeover_bytes`, at a dispatcher that serves. */
void account_measure_state(struct copy *copy);

/** Sets `takeover_bytes` to an untrusted size that the dispatcher has announced. */
void account_set_takeover(struct copy *copy, uint64_t bytes);

/** Estimates `takeover_bytes` from all items of a copy that has just been read from disk. */
void account_estimate_takeover(struct copy *copy);

/**
 * Sets copy.queue, which may be NULL, and makes that queue, or else the shard, pay for the copy.
 */
void account_set_queue(struct copy *copy, struct queue *q);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The format of a backup file, and the calls that `backup` and `restore` have in common.
 *
 * A file consists of struct backup_head, an etcd snapshot, any number of parts, and the SHA-256 of
 * all earlier bytes. A part consists of struct backup_part, the name of a queue, and a page from
 * Admin.Export. The parts of one queue are in the order of the messages. Integers are
 * little-endian.
 */

#include <base/util/span.h>

#include "client.h"

#define BACKUP_MAGIC "ringpost backup\n"
#define BACKUP_VERSION 1
#define BACKUP_HASH_BYTES 32u
/** The file name that selects standard output for `backup`, and standard input for `restore`. */
#define BACKUP_STANDARD_STREAM "-"

struct backup_head {
	char magic[sizeof(BACKUP_MAGIC) - 1];
	uint64_t version;
	uint64_t snapshot_bytes;
};

struct __attribute__((packed)) backup_part {
	uint32_t page_bytes;
	uint32_t count;	    /**< The number of messages in the page. */
	uint8_t durability; /**< An enum rp_queue_durability. */
	uint8_t name_bytes;
};

/**
 * Works as call_unpack(), but repeats the call during a failover, for up to 30 s or the time of
 * --command-timeout. The client must have connected before.
 *
 * @param queue The queue that an error names. May be empty.
 */
void *backup_call(struct client *c, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *response, struct rp_span queue);

/**
 * Lists the durable queues that the cluster had when the function was called, sorted by name.
 *
 * @param visit Receives `ctx` and a name, which is valid during the callback.
 * @param has_raft Receives false if the node cannot have durable queues.
 * @return 0, or 1 after printing the failure.
 */
int backup_list_queues(
	struct client *c, void (*visit)(void *ctx, struct rp_span name), void *ctx, bool *has_raft);

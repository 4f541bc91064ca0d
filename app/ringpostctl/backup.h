/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The format of a backup file, and the calls that `backup` and `restore` have in common.
 *
 * A file consists of struct backup_head, an etcd snapshot, any number of parts, and the SHA-256 of
 * all earlier bytes. A part consists of struct backup_part, the name of a queue, and a page from
 * Admin.Export. The parts of one queue are in the order of the messages. Integers are
 * little-endian.
 *
 * A *gap* is a part that names what a partial backup lacks. In place of the page, a gap has a text
 * with the cause. A gap without a name concerns the keys.
 *
 * The snapshot records the cluster version, which also applies to the pages.
 */

#include <base/util/span.h>

#include "client.h"

#define BACKUP_MAGIC "ringpost backup\n"
#define BACKUP_VERSION 3
/** The value of backup_part.durability for a gap. */
#define BACKUP_GAP UINT8_MAX
/** The default time for which the commands wait for a failover. */
#define BACKUP_PATIENCE_NS (30 * RP_NS_PER_S)
#define BACKUP_HASH_BYTES 32u
/** The limits on the pages that are in flight together. A larger page travels alone. */
#define BACKUP_WAVE_CALLS_MAX 256
#define BACKUP_WAVE_BYTES_MAX (8u << 20)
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
	uint8_t durability; /**< An enum rp_queue_durability, or BACKUP_GAP. */
	uint8_t name_bytes;
};

/** Returns the cluster version at the connected node, or 0 if the node does not report one. */
unsigned backup_cluster_version(struct client *c);

/** Returns the time for which the commands wait for a failover. */
static inline uint64_t backup_patience_ns(const struct client *c)
{
	return c->options->command_timeout_ns ?: BACKUP_PATIENCE_NS;
}

/** Orders the names of queues, as memcmp() does. */
int backup_name_compare(struct rp_span a, struct rp_span b);

/**
 * Works as call_unpack(), but repeats the call during a failover, for up to backup_patience_ns().
 * The client must have connected before.
 *
 * @param queue The queue that an error names. May be empty.
 */
void *backup_call(struct client *c, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *response, struct rp_span queue);

/** Works as backup_call() for a call whose first attempt call_together() has made. */
void *backup_call_finish(struct client *c, const char *path, struct joint_call *x,
	const ProtobufCMessageDescriptor *response, struct rp_span queue);

/**
 * Lists the durable queues that the connected node knows, sorted by name. After a linearizable
 * read, the list has every queue that was created before that read.
 *
 * @param visit Receives `ctx` and a name, which is valid during the callback.
 * @param has_raft Receives false if the node cannot have durable queues.
 * @return 0, or 1 after printing the failure.
 */
int backup_list_queues(
	struct client *c, void (*visit)(void *ctx, struct rp_span name), void *ctx, bool *has_raft);

/** Prints a warning about a gap on standard error. `queue` is empty for the keys. */
void backup_warn_of_gap(struct rp_span queue, struct rp_span text);

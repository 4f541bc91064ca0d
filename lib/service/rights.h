/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The rights of one client, and the one permission check that all protocols use.
 *
 * A struct rp_rights is an immutable copy of what the client's roles and the prefix policy permit.
 * The checks apply the keys of the etcd API, so one set of permissions covers every protocol.
 * api/auth/login.h supplies the object, and replaces the object after a change. Any thread may call
 * these functions.
 *
 * Each check returns NULL if the operation is permitted, and otherwise a static error text.
 */

#include <model/key_set.h>

struct rp_policy;

/** The error text of etcd. Clients compare the text, so the text must not change. */
#define RP_RIGHTS_TEXT_DENIED "etcdserver: permission denied"

/** Only api/auth fills this struct. A protocol uses the functions below. */
struct rp_rights {
	bool root;     /**< The roles permit every key, so the two sets are unused. */
	bool loopback; /**< The client is on this host. */
	struct rp_key_set readable, writable;
	struct rp_policy *policy;    /**< NULL if the prefix policy refuses nothing. */
	struct rp_policy *placement; /**< The same policy, or NULL if it confines no key. */

	/* The fields below are set only by rp_rights_copy(). */
	const char *user;
	unsigned references;
	struct rp_arena arena; /**< Holds everything that the fields above point to. */
};

/** Makes `rights` borrow a prefix policy, which may be NULL. */
void rp_rights_set_policy(struct rp_rights *rights, const struct rp_policy *policy);

/**
 * Returns a copy that borrows nothing, with one reference. Aborts if the process is out of memory.
 */
struct rp_rights *rp_rights_copy(struct rp_rights from, const char *user);

/** Adds a reference, and returns `rights`. */
struct rp_rights *rp_rights_ref(struct rp_rights *rights);

/** Releases a reference. `rights` may be NULL. */
void rp_rights_unref(struct rp_rights *rights);

/** Returns the client's user name, or "" while authentication is disabled. */
const char *rp_rights_user(const struct rp_rights *rights);

/** Returns true if every key is permitted, so that only rp_rights_check_queue() can refuse. */
bool rp_rights_is_unrestricted(const struct rp_rights *rights);

/** Returns true if the client's roles let it write no key at all. */
bool rp_rights_is_read_only(const struct rp_rights *rights);

/** Returns true if the client's roles have lost write access to some key since `earlier`. */
bool rp_rights_writes_less(const struct rp_rights *rights, const struct rp_rights *earlier);

/**
 * Checks access to a key or a range, as the etcd API would. A role that covers /q/NAME also covers
 * the keys of the definition of NAME.
 *
 * @param key,end A range in etcd's notation; an empty `end` means the single key.
 */
const char *rp_rights_check(
	const struct rp_rights *rights, bool write, struct rp_span key, struct rp_span end);

/** Checks that `queue` is a valid name. */
const char *rp_rights_check_queue(const struct rp_rights *rights, struct rp_span queue);

/**
 * Lets a listing skip the queues for which the client's roles cover no key at all.
 *
 * @param queue A valid name.
 * @return `queue` if the roles may cover one of its keys. Otherwise a greater text, below which no
 *   further name has such a key, or an empty span if no further name has.
 */
struct rp_span rp_rights_next_queue(const struct rp_rights *rights, struct rp_span queue);

/** Checks that the client may make a queue durable, which local_prefix rules out. */
const char *rp_rights_check_durable(const struct rp_rights *rights, struct rp_span queue);

/**
 * Checks that the client may publish to a queue, which needs write access to /q/QUEUE/p/KEY.
 *
 * @param key The message key. An empty key checks all message keys at once, and the caller can keep
 *   that result for as long as the caller keeps `rights`.
 */
const char *rp_rights_check_publish(
	const struct rp_rights *rights, struct rp_span queue, struct rp_span key);

enum rp_task_access { RP_TASK_ACCESS_SUBMIT, RP_TASK_ACCESS_READ, RP_TASK_ACCESS_CANCEL };

/**
 * Checks access to a task. Write access to /q/QUEUE/p/ID lets a client submit the task, and read or
 * cancel the task if the client's user has submitted it. Read access to /q/QUEUE/t/ID lets a client
 * read the task of any user. With write access to that key too, the client may also cancel the
 * task.
 *
 * @param queue, id A valid name and a valid id.
 * @param reads_all Receives true if `access` extends to the task of any user. Otherwise the task's
 *   queue checks the submitter; see struct rp_task_ref.
 */
const char *rp_rights_check_task(const struct rp_rights *rights, enum rp_task_access access,
	struct rp_span queue, struct rp_span id, bool *reads_all);

/**
 * Checks access to all tasks of a queue, whoever has submitted them. A listing needs read access to
 * the prefix /q/QUEUE/t/, and RP_TASK_ACCESS_CANCEL needs write access too.
 *
 * @param queue A valid name.
 */
const char *rp_rights_check_all_tasks(
	const struct rp_rights *rights, enum rp_task_access access, struct rp_span queue);

/**
 * Checks that the client may publish to the other queues that a body names. An operator's replay
 * follows the head of a dead letter, and a worker on the etcd API responds to the reply_to of
 * anything that it decodes as a job envelope (model/reply_to.h). The check costs a few instructions
 * unless the body starts like a JSON object.
 *
 * @param key The message key, as for rp_rights_check_publish().
 */
const char *rp_rights_check_value(
	const struct rp_rights *rights, struct rp_span key, struct rp_span value);

/** Returns the reply_to that is in force for a queue, or an empty span. */
typedef struct rp_span rp_rights_reply_fn(void *ctx, struct rp_span queue);

/**
 * Works as rp_rights_check_value() on the control thread, where an envelope without reply_to may
 * become a job. The client then needs write access to the reply queue that reply_to(ctx, ...)
 * names.
 */
const char *rp_rights_check_put(const struct rp_rights *rights, rp_rights_reply_fn *reply_to,
	void *ctx, struct rp_span queue, struct rp_span key, struct rp_span value);

/**
 * Checks that the client may publish or subscribe to the subjects of core NATS that a valid pattern
 * matches. A pattern that starts with an underscore is private, and needs no permission.
 */
const char *rp_rights_check_subject(
	const struct rp_rights *rights, bool write, struct rp_span pattern);

/**
 * Checks that the client may make a stream capture a valid pattern. A stream stores the messages
 * and answers their publishers, so the client needs both read and write access to the subjects.
 * Alternatively, the pattern's first token is the name of a queue that the client may define, or
 * the client may write all queues whose names begin with that token and a hyphen.
 */
const char *rp_rights_check_capture(const struct rp_rights *rights, struct rp_span pattern);

/**
 * Checks that the client may use the queues and the subjects that a new definition names, apart
 * from those that the definition has named before. The check passes if the key or the value is
 * invalid.
 *
 * @param old The key's present value, or an empty span.
 */
const char *rp_rights_check_definition(const struct rp_rights *rights, struct rp_span key,
	struct rp_span old, struct rp_span value);

/**
 * Returns true if the error text of a check blames a malformed value instead of the
 * client's rights.
 */
bool rp_rights_blames_value(const char *text);

/**
 * Checks that the client may consume from a queue and settle the messages, which needs read and
 * write access to /q/QUEUE/c/UUID. Inboxes and the queues of the ClickHouse sink are refused.
 */
const char *rp_rights_check_consume(
	const struct rp_rights *rights, struct rp_span queue, const uint8_t uuid[RP_UUID_BYTES]);

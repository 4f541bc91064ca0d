/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Feeds the puts under key prefixes to the PostgreSQL sink (docs/how-to/sinks.md).
 *
 * The leader writes the keys of the Raft store, and records in a hidden key up to which revision it
 * has written. The next leader watches from there. Every other key is written by the node that has
 * received its put. Whenever the needed history is missing, a full read takes its place.
 *
 * All functions run on the control thread.
 */

#include <modules/sinks/postgres/postgres.h>
#include <node/control/catalog/catalog_write.h>

struct sink_prefixes;

/**
 * Checks that the sink would see every put under its prefixes, with the local_prefix and
 * zone_prefix of `conf`. Raft mode keeps such keys in a second store.
 *
 * @param running The prefix policy under which the prefixes are being written, so that none of them
 *   may move to the other store. NULL before that.
 * @return 0, or -EINVAL with a message in `error`.
 */
int sink_prefixes_check(const struct rp_postgres *postgres, const struct rp_conf *conf,
	const struct rp_policy *running, char *error, size_t error_size);

/** Starts to feed a sink, which must outlive the result. The node must be ready. Never fails. */
struct sink_prefixes *sink_prefixes_create(struct control_env *env, struct rp_postgres *postgres);

/** Stops the watches and frees `s`, which may be NULL. */
void sink_prefixes_destroy(struct sink_prefixes *s);

/** Follows a change of the leader, and stores the progress. Call this function once a second. */
void sink_prefixes_run(struct sink_prefixes *s);

/** Returns true if the leadership under which the sink has got its puts still lasts. */
bool sink_prefixes_leads(const struct sink_prefixes *s);

/** Implements rp_postgres_config.confirm. */
void sink_prefixes_confirm(struct sink_prefixes *s, unsigned entry);

/** Continues to feed an entry that has applied backpressure. */
void sink_prefixes_resume(struct sink_prefixes *s, unsigned entry);

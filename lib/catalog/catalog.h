/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The definitions of all queues, and the rule that merges them into the settings of one queue.
 * Below the definitions, a catalog has the policies of the node's configuration as its lowest
 * layer.
 *
 * The control thread changes one catalog as the key-value store changes, and gives snapshots of
 * that catalog to the shards. A snapshot shares its memory with the catalog and never changes, so
 * the shards need neither locks nor copies. A change or a snapshot takes logarithmic time.
 *
 * Any thread may call the functions that take a const catalog. One thread must make all other calls
 * for a catalog and its snapshots. The process aborts if memory runs out.
 */

#include <base/util/cluster_version.h>
#include <base/util/hash.h>
#include <catalog/definition.h>
#include <model/policy.h>

/** Every queue that comes into use is compared with every pattern. */
#define RP_CATALOG_PATTERNS_MAX 1024u
/** Every quota has its own metrics. */
#define RP_CATALOG_QUOTAS_MAX 1024u

/** The indexes of a catalog. */
enum rp_catalog_index {
	RP_CATALOG_ALL,	     /**< Every definition, in the order of the keys. */
	RP_CATALOG_STREAMS,  /**< The definitions with subjects, and the consumer groups. */
	RP_CATALOG_PATTERNS, /**< The patterns, from the longest to the shortest. */
	RP_CATALOG_QUOTAS,
	RP_CATALOG_PARTIAL, /**< The definitions with ignored settings. */
	/** The definitions and patterns with a durability other than memory. */
	RP_CATALOG_DURABLE,
	/** The definitions with dead_letter, in the order of that field. */
	RP_CATALOG_DEAD_LETTERS,
	/** Each subject of each stream, in the order of the subjects. */
	RP_CATALOG_SUBJECTS,
	/** Each filter of each consumer group, in the order of the queues and then the filters. */
	RP_CATALOG_FILTERS,
	RP_CATALOG_INDEXES,
};

/** A zeroed struct with a `hash_key` is an empty catalog. Only the functions write the rest. */
struct rp_catalog {
	struct rp_hash_key hash_key; /**< Random. Keeps the indexes balanced, whatever the names. */
	struct catalog_node *roots[RP_CATALOG_INDEXES];
	uint32_t counts[RP_CATALOG_INDEXES];
	/** The first policy that matches a queue applies. The address changes with the contents. */
	const struct rp_queue_policy *policies;
	uint32_t policy_count;
	/** Has the node's local_prefix and zone_prefix. NULL if neither option is set. */
	struct rp_policy *prefixes;
	uint64_t version; /**< The number of changes. */
	/** The last change of RP_CATALOG_STREAMS, or the last deletion. */
	uint64_t stream_version;
	/** What has been put or deleted since the previous snapshot. A key may occur repeatedly. */
	struct rp_definition **changed;
	uint32_t changed_count;
	/** See base/util/cluster_version.h. 0 stands for RP_CLUSTER_VERSION_MIN. */
	uint8_t cluster_version;
	bool has_raft; /**< The cluster version also limits the frames between two newer nodes. */
};

/** Sets the cluster version, which reaches the shards with the next snapshot. */
void rp_catalog_set_cluster_version(struct rp_catalog *c, uint8_t version, bool has_raft);

/** Returns true if the cluster may use the settings, commands and records of `version`. */
static inline bool rp_catalog_has_version(const struct rp_catalog *c, uint8_t version)
{
	return !RP_IS_GATED(version) || version <= c->cluster_version;
}

/** Returns false, with the remedy in `error`, if a field is newer than the cluster. */
bool rp_catalog_allows_field(const struct rp_catalog *c, const struct rp_queue_field *f,
	char error[RP_DEFINITION_ERROR_BYTES]);

/**
 * Adds a definition, or replaces that of the same key. Takes over the reference to `d`. A quota
 * inherits the usage of the quota that it replaces.
 */
void rp_catalog_put(struct rp_catalog *c, struct rp_definition *d);

/** Deletes the definition with this rp_definition_key.path, if there is one. */
void rp_catalog_delete(struct rp_catalog *c, struct rp_span path);

/** Replaces the policies with copies of `count` policies and of their strings. */
void rp_catalog_set_policies(
	struct rp_catalog *c, const struct rp_queue_policy *policies, uint32_t count);

/** Replaces the prefix policy, which may be NULL. Takes over the reference to `prefixes`. */
void rp_catalog_set_prefixes(struct rp_catalog *c, struct rp_policy *prefixes);

/** Returns the policy that applies to a queue, or NULL. */
const struct rp_queue_policy *rp_catalog_policy(const struct rp_catalog *c, struct rp_span queue);

/** Returns the first policy that matches a queue and names a durability, or NULL. */
const struct rp_queue_policy *rp_catalog_storage_policy(
	const struct rp_catalog *c, struct rp_span queue);

/** Returns a catalog with the same contents and no changes. Release it with rp_catalog_fini(). */
struct rp_catalog rp_catalog_copy(struct rp_catalog *c);

/** Works as rp_catalog_copy(), but moves the list of changes to the result. */
struct rp_catalog rp_catalog_snapshot(struct rp_catalog *c);

/** Releases a catalog, a copy or a snapshot, in any order. */
void rp_catalog_fini(struct rp_catalog *c);

/** Returns the definition with this path, which lives as long as the catalog has it, or NULL. */
const struct rp_definition *rp_catalog_find(const struct rp_catalog *c, struct rp_span path);

/**
 * Returns the first definition after `path` in an index that is ordered by keys, or NULL. An
 * empty path precedes all definitions.
 */
const struct rp_definition *rp_catalog_next(
	const struct rp_catalog *c, enum rp_catalog_index index, struct rp_span path);

/** An entry of RP_CATALOG_SUBJECTS or of RP_CATALOG_FILTERS, or a position in such an index. */
struct rp_catalog_subject {
	struct rp_span queue;	/**< The queue of a filter. Empty for the subject of a stream. */
	struct rp_span subject; /**< The pattern. */
	struct rp_span path;	/**< The definition that has the pattern. */
};

/**
 * Moves a position to the next entry of RP_CATALOG_SUBJECTS or RP_CATALOG_FILTERS. A position with
 * an empty path precedes all entries with its subject.
 *
 * @param at Receives spans that live as long as the catalog has the definition.
 * @return False if no entry follows.
 */
bool rp_catalog_next_subject(
	const struct rp_catalog *c, enum rp_catalog_index index, struct rp_catalog_subject *at);

/** The number of definitions in a range of keys. Quotas do not count. */
struct rp_catalog_census {
	uint32_t queues; /**< The definitions of queues, and the patterns. */
	uint32_t groups;
	/** The subjects of the streams, and the filters of the groups. */
	uint32_t subjects, filters;
};

/** Counts the definitions whose paths start with `prefix`, in logarithmic time. */
struct rp_catalog_census rp_catalog_count(const struct rp_catalog *c, struct rp_span prefix);

/**
 * Applies the rule for a limit that all queues share. Definitions cannot be taken back, so each
 * tenant may have an equal part of the limit even when the limit has been reached. The total thus
 * stays within twice the limit. Each quota is a tenant, and all other queues together are a further
 * tenant.
 *
 * @param index RP_CATALOG_SUBJECTS counts the tenant's subjects, and the other indexes count the
 *   tenant's definitions.
 * @param added The number that the tenant of `queue` would gain, beyond the catalog's present
 *   count.
 * @return True if that tenant would stay within the tenant's part of `max`.
 */
bool rp_catalog_is_within_part(const struct rp_catalog *c, enum rp_catalog_index index,
	struct rp_span queue, int64_t added, uint32_t max);

/** Returns the first name after `after` that is the dead_letter of a definition, or NULL. */
const char *rp_catalog_next_dead_letter_queue(const struct rp_catalog *c, const char *after);

/** Returns the quota whose prefix a queue has, or NULL. No quota covers a requester's inbox. */
const struct rp_quota *rp_catalog_quota(const struct rp_catalog *c, struct rp_span queue);

/** Returns true if a definition, a pattern or a policy names this queue as its dead_letter. */
bool rp_catalog_is_dead_letter_queue(const struct rp_catalog *c, struct rp_span queue);

/** Returns the first definition or pattern after `path` whose dead_letter is `queue`, or NULL. */
const struct rp_definition *rp_catalog_next_source(
	const struct rp_catalog *c, struct rp_span queue, struct rp_span path);

/**
 * Returns true if a queue goes to disk unless a source names its durability. That needs Raft mode,
 * and excludes the temporary queues and those under local_prefix or zone_prefix.
 */
bool rp_catalog_may_be_automatic(const struct rp_catalog *c, struct rp_span queue);

/** The settings of one queue, and their origins. The pointers borrow from the catalog. */
struct rp_catalog_settings {
	struct rp_queue_policy policy;
	/** `policy` is neither `configured`, nor a default that many queues share. */
	bool is_defined;
	/** The policy that matches the queue, or NULL. Unless `is_defined`, it equals `policy`. */
	const struct rp_queue_policy *configured;
	/**
	 * The definition that supplies each field, or NULL for the configuration or the default.
	 */
	const struct rp_definition *sources[RP_FIELD_COUNT];
	uint32_t inherited; /**< Has bit i if field i comes from another queue; see inherit.h. */
};

/**
 * Merges the settings of a queue. Each field comes from the first source that sets the field: the
 * queue's definition, the patterns from the longest to the shortest, and then the policy. For
 * `durability` and `copies`, the largest value of all sources applies. If no source names a
 * durability, the queue is automatic wherever rp_catalog_may_be_automatic() allows that.
 */
void rp_catalog_resolve(
	const struct rp_catalog *c, struct rp_span queue, struct rp_catalog_settings *out);

/* SPDX-License-Identifier: Apache-2.0 */

/* Interprets the prefix options of a configuration; see prefixes.h. */

#include <node/conf/prefixes.h>

#include <stdio.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/glob.h>

static struct rp_policy_list list_of(const struct rp_conf_list *l)
{
	return (struct rp_policy_list){.items = l->items, .count = l->count};
}

struct rp_policy *rp_conf_prefix_policy(const struct rp_conf *c)
{
	struct rp_policy *policy = rp_policy_create(&(struct rp_policy_config){
		.local = list_of(&c->local_prefix),
		.local_except = list_of(&c->local_prefix_except),
		.local_only = list_of(&c->local_only_prefix),
		.local_only_except = list_of(&c->local_only_prefix_except),
		.readonly = list_of(&c->readonly_prefix),
		.zone = list_of(&c->zone_prefix),
	});

	RP_ASSERT(policy != NULL);
	return policy;
}

/* The queues that match a pattern. For a policy, only those whose durability it sets. */
struct selection {
	const char *pattern;
	const struct rp_catalog *catalog; /* NULL unless the pattern is that of `policy`. */
	const struct rp_queue_policy *policy;
};

static bool selects(const struct selection *selection, struct rp_span queue)
{
	if (selection->catalog)
		return rp_catalog_storage_policy(selection->catalog, queue) == selection->policy;
	return rp_glob_match(selection->pattern, queue.data, queue.length);
}

/* Returns the part of a queue's name that a key prefix fixes, which may be empty. */
static struct rp_span name_in(const char *prefix)
{
	const char *name = strncmp(prefix, "/q/", 3) == 0	? prefix + 3
			   : strncmp(prefix, "/queue/", 7) == 0 ? prefix + 7
								: "";

	return (struct rp_span){(const uint8_t *)name, strcspn(name, "/")};
}

/*
 * If any name has the prefix and matches the pattern, then so does the prefix followed by some
 * suffix of the pattern. Wildcards stay in that name, where only other wildcards can match them.
 */
static bool has_local_queue(const struct rp_conf *conf, const struct selection *selection,
	char name[RP_NAME_BYTES_MAX + 1])
{
	struct rp_policy *policy = rp_conf_prefix_policy(conf);
	const char *pattern = selection->pattern;
	bool found = false;

	for (unsigned i = 0; !found && i < conf->local_prefix.count; i++) {
		struct rp_span start = name_in(conf->local_prefix.items[i]);

		for (size_t at = 0; !found && at <= strlen(pattern); at++) {
			snprintf(name, RP_NAME_BYTES_MAX + 1, "%.*s%s", (int)start.length,
				(const char *)start.data, pattern + at);
			found = name[0] != '\0' && selects(selection, rp_span_of(name)) &&
				!rp_policy_queue_may_leave(policy, rp_span_of(name), true);
		}
	}
	rp_policy_destroy(policy);
	return found;
}

bool rp_conf_policy_has_local_queue(const struct rp_conf *conf, const struct rp_catalog *catalog,
	unsigned index, char name[RP_NAME_BYTES_MAX + 1])
{
	const struct rp_queue_policy *policy = &catalog->policies[index];

	return has_local_queue(conf, &(struct selection){policy->match, catalog, policy}, name);
}

bool rp_conf_pattern_has_local_queue(
	const struct rp_conf *conf, const char *pattern, char name[RP_NAME_BYTES_MAX + 1])
{
	return has_local_queue(conf, &(struct selection){.pattern = pattern}, name);
}

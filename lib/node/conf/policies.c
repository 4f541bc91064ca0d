/* SPDX-License-Identifier: Apache-2.0 */

/* Converts the entries of queues.policies to the catalog's units. See policies.h. */

#include <base/util/log.h>
#include <node/conf/policies.h>
#include <node/conf/prefixes.h>

#include "conf_priv.h"

/* A node learns the cluster version only after its start, too late to refuse a configuration. */
static void withhold_newer_fields(struct rp_queue_policy *policy, const struct rp_catalog *catalog)
{
	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];
		char error[RP_DEFINITION_ERROR_BYTES];

		if (!rp_queue_field_is_set(f, policy) || rp_catalog_allows_field(catalog, f, error))
			continue;
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"queues.policies: the policy \"%s\" applies without %s", policy->match,
			error);
		memset((char *)policy + f->offset, 0, f->bytes);
	}
}

bool conf_is_unnamed_durability(const struct rp_conf *conf, struct conf_at at)
{
	const struct conf_origin *origin = conf_origin(conf, at);

	return at.entry->type == CONF_T_E_DURABILITY && origin->kind == CONF_FROM_DEFAULT &&
	       !origin->has_default_flag;
}

/* Returns true if the file or a flag names the durability of a policy. */
static bool policy_sets_durability(const struct rp_conf *conf, unsigned index)
{
	const struct conf_entry *list = conf_find("queues", "policies");
	const struct conf_entry *option = conf_item_find(list->item, "durability");

	return !conf_is_unnamed_durability(conf, conf_at_item(list, index, option));
}

void rp_conf_set_policies(const struct rp_conf *conf, struct rp_catalog *catalog)
{
	struct rp_queue_policy policies[RP_ARRAY_SIZE(conf->queues.policies)] = {0};
	bool has_prefixes = conf->local_prefix.count > 0 || conf->zone_prefix.count > 0;

	for (unsigned i = 0; i < conf->queues.policies_count; i++) {
		const struct rp_conf_policy *entry = &conf->queues.policies[i];

		policies[i] = (struct rp_queue_policy){
			.match = entry->match,
			.sets_durability = policy_sets_durability(conf, i),
#define RP_FIELD(name, member, ctype, type, unit, scale, ...) \
	.member = (ctype)(uint64_t){entry->name * (scale)},
#define RP_QUEUE_FIELD(name, ...) .name = entry->name,
#include <catalog/fields.def>
		};
		withhold_newer_fields(&policies[i], catalog);
	}
	rp_catalog_set_policies(catalog, policies, conf->queues.policies_count);
	rp_catalog_set_prefixes(catalog, has_prefixes ? rp_conf_prefix_policy(conf) : NULL);
}

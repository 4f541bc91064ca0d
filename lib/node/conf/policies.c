/* SPDX-License-Identifier: Apache-2.0 */

/* Converts the entries of queues.policies to the catalog's units. See policies.h. */

#include <node/conf/policies.h>

void rp_conf_set_policies(const struct rp_conf *conf, struct rp_catalog *catalog)
{
	struct rp_queue_policy policies[RP_ARRAY_SIZE(conf->queues.policies)];

	for (unsigned i = 0; i < conf->queues.policies_count; i++) {
		const struct rp_conf_policy *entry = &conf->queues.policies[i];

		policies[i] = (struct rp_queue_policy){
			.match = entry->match,
#define RP_FIELD(name, member, ctype, type, unit, scale, ...) \
	.member = (ctype)(uint64_t){entry->name * (scale)},
#define RP_QUEUE_FIELD(name, help) .name = entry->name,
#include <catalog/fields.def>
		};
	}
	rp_catalog_set_policies(catalog, policies, conf->queues.policies_count);
}

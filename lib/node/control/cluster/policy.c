/* SPDX-License-Identifier: Apache-2.0 */

/* Applies the prefix policy (model/policy.h) and the queue policies; see policy.h. */

#include <stdio.h>
#include <string.h>

#include <base/util/log.h>
#include <node/conf/prefixes.h>
#include <node/control/control_priv.h>
#include <node/control/cluster/policy.h>
#include <node/control/cluster/zone.h>
#include <model/policy.h>

/* Gives the broker the rules for replication, or NULL if every key may leave this node. */
static void rules_use(struct rp_control *ctl)
{
	rp_broker_policy_changed(ctl->broker,
		rp_policy_limits_leaving(ctl->policy) ? rp_policy_ref(ctl->policy) : NULL);
}

void control_policy_check_zones(struct rp_control *ctl)
{
	bool changed = false;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (ctl->peers.slots[i])
			changed |= control_zone_update(ctl->peers.slots[i], ctl->conf);
	if (changed && rp_policy_has_zones(ctl->policy))
		rules_use(ctl);
}

/* Warns about each prefix under which the Raft store has a key that requests no longer reach. */
static void warn_of_hidden_keys(
	struct rp_control *ctl, const char *option, const struct rp_conf_list *prefixes)
{
	for (unsigned i = 0; ctl->raft.kv && i < prefixes->count; i++) {
		struct rp_span prefix = {
			(const uint8_t *)prefixes->items[i], strlen(prefixes->items[i])};
		struct rp_kv_record r = {.key = prefix};
		bool after = false;

		while (rp_kv_record_page(ctl->raft.kv, r.key, after, (struct rp_span){0}, &r, 1) ==
				1 &&
			r.key.length >= prefix.length &&
			memcmp(r.key.data, prefix.data, prefix.length) == 0) {
			after = true;
			if (r.deleted ||
				!rp_policy_is_confined(ctl->policy, r.key, (struct rp_span){0}))
				continue;
			RP_LOG(RP_LOG_CONF, RP_LOG_WARNING,
				"%s: the keys under %s that Raft has already replicated are hidden; put them again, or remove the prefix to read them",
				option, prefixes->items[i]);
			break;
		}
	}
}

static void prefix_policy_use(struct rp_control *ctl, const struct rp_conf *c)
{
	struct rp_policy *old = ctl->policy;

	ctl->policy = rp_conf_prefix_policy(c);
	rp_auth_set_policy(rp_api_auth(ctl->api), ctl->policy);
	rp_policy_destroy(old);
	warn_of_hidden_keys(ctl, "local_prefix", &c->local_prefix);
	warn_of_hidden_keys(ctl, "zone_prefix", &c->zone_prefix);
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (ctl->peers.slots[i])
			control_zone_update(ctl->peers.slots[i], c);
	rules_use(ctl);
}

/*
 * Sends the queue policies to the shards. The configuration limits their number, so the array fits
 * on the stack.
 */
static void queue_policies_use(struct rp_control *ctl, const struct rp_conf *c)
{
	struct rp_queue_policy policies[RP_ARRAY_SIZE(c->queues.policies)];

	for (unsigned i = 0; i < c->queues.policies_count; i++) {
		const struct rp_conf_policy *p = &c->queues.policies[i];

		policies[i] = (struct rp_queue_policy){
			.match = p->match,
#define RP_FIELD(name, member, ctype, type, unit, scale, ...) \
	.member = (ctype)(uint64_t){p->name * (scale)},
#define RP_QUEUE_FIELD(name, help) .name = p->name,
#include <catalog/fields.def>
		};
	}
	rp_broker_set_policies(ctl->broker, policies, c->queues.policies_count);
}

/*
 * A node that calls before this node has dialed that node has no zone yet, and counts as outside.
 */
bool control_policy_same_zone(void *ctx, uint64_t node)
{
	const struct rp_control *ctl = ctx;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (ctl->peers.slots[i] && ctl->peers.slots[i]->node == node)
			return ctl->peers.slots[i]->in_zone;
	return false;
}

bool control_policy_may_replicate(void *ctx, uint64_t node, struct rp_span key)
{
	struct rp_control *ctl = ctx;
	const size_t own = sizeof(RP_BROKER_PREFIX) - 1;

	/*
	 * Node records are always replicated, because nodes find each other through those records.
	 */
	if (!ctl->policy || (key.length >= own && memcmp(key.data, RP_BROKER_PREFIX, own) == 0))
		return true;
	return rp_policy_may_leave(ctl->policy, key,
		rp_policy_has_zones(ctl->policy) && control_policy_same_zone(ctl, node));
}

bool control_policy_writable(void *ctx, struct rp_span key)
{
	const struct rp_control *ctl = ctx;

	return rp_policy_check(ctl->policy, true, key, (struct rp_span){0}, true) ==
	       RP_POLICY_ALLOWED;
}

static void policy_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	prefix_policy_use(ctl, next);
	queue_policies_use(ctl, next);
}

static int policy_init(struct rp_control *ctl, struct control_error *error)
{
	policy_reload(ctl, ctl->conf);
	return 0;
}

const struct control_component control_policy_component = {
	.name = "policy",
	.init = policy_init,
	.reload = policy_reload,
};

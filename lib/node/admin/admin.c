/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creates the Admin service from the files that implement its methods, and routes the shards'
 * responses to those files.
 */

#include <errno.h>
#include <stdlib.h>

#include <api/gateway/gateway.h>
#include <base/util/assert.h>
#include <node/admin/admin_priv.h>
#include <node/admin/restart.h>
#include <node/admin/scan.h>

static int (*const register_functions[])(struct rp_admin *admin) = {
	admin_restart_init,
	admin_scan_init,
	admin_access_register,
	admin_backup_register,
	admin_capture_register,
	admin_config_register,
	admin_diagnose_register,
	admin_drain_register,
	admin_history_register,
	admin_impair_register,
	admin_links_register,
	admin_lists_register,
	admin_log_register,
	admin_messages_register,
	admin_tasks_register,
	admin_network_register,
	admin_ports_register,
	admin_queue_names_register,
	admin_rank_register,
	admin_route_register,
	admin_settings_register,
	admin_usage_register,
	admin_stats_register,
	admin_status_register,
	admin_trace_register,
	/* The status page looks up the methods above. */
	admin_status_page_register,
};

int rp_admin_create(const struct rp_admin_config *config, struct rp_admin **out)
{
	struct rp_admin *admin = *out = calloc(1, sizeof(*admin));
	int rc = 0;

	if (!admin)
		return -ENOMEM;
	admin->config = *config;
	admin->ops = config->ops;
	admin->ctx = config->ctx;
	admin->conf = config->conf;
	admin->loop = config->loop;
	admin->queue_proxy = config->queue_proxy;
	admin->snapshots = config->snapshots;
	admin->trusted_listener = -1;
	rp_list_init(&admin->clears);
	rp_list_init(&admin->task_calls);
	rp_list_init(&admin->forwards);
	if (config->register_more)
		rc = config->register_more(config->ctx, admin);
	for (size_t i = 0; rc == 0 && i < RP_ARRAY_SIZE(register_functions); i++)
		rc = register_functions[i](admin);
	return rc;
}

void rp_admin_destroy(struct rp_admin *admin)
{
	if (!admin)
		return;
	admin_capture_fini(admin);
	admin_history_fini(admin);
	admin_messages_fini(admin);
	admin_tasks_fini(admin);
	admin_ports_fini(admin);
	admin_restart_fini(admin);
	admin_scan_fini(admin);
	rp_gateway_destroy(admin->page_gateway);
	free(admin->impair);
	free(admin);
}

void rp_admin_set_conf(struct rp_admin *admin, const struct rp_conf *conf)
{
	admin->conf = admin->config.conf = conf;
}

void rp_admin_set_nats(struct rp_admin *admin, rp_admin_nats_fn fn, void *ctx)
{
	admin->nats_state = fn;
	admin->nats_ctx = ctx;
}

void rp_admin_set_sinks(
	struct rp_admin *admin, const uint8_t *uuid, rp_admin_sinks_fn fn, void *ctx)
{
	admin->sink_uuid = uuid;
	admin->list_sinks = fn;
	admin->sinks_ctx = ctx;
}

void rp_admin_trust_listener(struct rp_admin *admin, int listener)
{
	admin->trusted_listener = listener;
}

void rp_admin_add_users(struct rp_admin *admin, rp_admin_list_users_fn fn, void *ctx)
{
	RP_ASSERT(admin->list_users == NULL);
	admin->list_users = fn;
	admin->list_users_ctx = ctx;
}

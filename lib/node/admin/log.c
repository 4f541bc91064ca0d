/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Log: shows the log level of each log component, and changes levels until the next reload.
 */

#include <stdio.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/log.h>
#include <node/admin/admin_priv.h>

static void log_reply(struct rp_admin *admin, struct rp_grpc_call *call)
{
	Ringpost__V1__LogReply r = RINGPOST__V1__LOG_REPLY__INIT;
	Ringpost__V1__LogLevel items[RP_LOG_COMPONENT_COUNT], *list[RP_LOG_COMPONENT_COUNT];

	for (unsigned i = 0; i < RP_LOG_COMPONENT_COUNT; i++) {
		enum rp_log_level configured = rp_conf_level_of(admin->conf, i);

		ringpost__v1__log_level__init(&items[i]);
		items[i].component = (char *)rp_log_component_name(i);
		items[i].level = (char *)rp_log_level_name(rp_log_component_level(i));
		items[i].configured = (char *)rp_log_level_name(configured);
		list[i] = &items[i];
	}
	r.node = admin->config.self.node;
	r.n_levels = RP_LOG_COMPONENT_COUNT;
	r.levels = list;
	admin_reply(call, &r.base);
}

/*
 * Parses "COMPONENT=LEVEL", or a bare level. A bare level applies to all components, which
 * *component shows as RP_LOG_COMPONENT_COUNT.
 */
static int level_parse(const char *text, enum rp_log_component *component, enum rp_log_level *level)
{
	char all[64];

	if (strchr(text, '='))
		return rp_conf_level_parse(text, component, level);
	*component = RP_LOG_COMPONENT_COUNT;
	snprintf(all, sizeof(all), "%s=%.20s", rp_log_component_name(RP_LOG_NODE), text);
	return rp_conf_level_parse(all, &(enum rp_log_component){0}, level);
}

static void log_set(const char *text)
{
	enum rp_log_component component;
	enum rp_log_level level;

	if (level_parse(text, &component, &level) != 0)
		return;
	if (component == RP_LOG_COMPONENT_COUNT)
		rp_log_set_level(level);
	else
		rp_log_set_component_level(component, level);
	RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "log levels: %s, until the next reload", text);
}

static void on_log(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_admin *admin = ctx;
	Ringpost__V1__LogRequest *q = ringpost__v1__log_request__unpack(NULL, length, data);
	enum rp_log_component component;
	enum rp_log_level level;

	if (admin_reject_malformed(call, q))
		return;
	for (size_t i = 0; i < q->n_set; i++) {
		char text[200];

		if (level_parse(q->set[i], &component, &level) == 0)
			continue;
		snprintf(text, sizeof(text),
			"ringpost: \"%.60s\" is not a log level: expected LEVEL or COMPONENT=LEVEL; nothing was changed",
			q->set[i]);
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT, text);
		goto out;
	}
	if (q->reset)
		rp_conf_levels_use(admin->conf);
	for (size_t i = 0; i < q->n_set; i++)
		log_set(q->set[i]);
	log_reply(admin, call);
out:
	ringpost__v1__log_request__free_unpacked(q, NULL);
}

int admin_log_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Log", {.on_message = on_log, .on_cancel = admin_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Config returns the configuration in force, with secrets hidden. Admin.Reload reloads the
 * configuration and reports the changes.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <node/admin/admin_priv.h>

/*
 * Lists the changes that need a restart (`fixed`) or those that were applied. The entries are
 * stored in `out`, and the caller frees the list.
 */
static Ringpost__V1__Change **changes_of(
	const struct rp_conf_changes *changes, bool fixed, Ringpost__V1__Change *out, size_t *count)
{
	Ringpost__V1__Change **list = calloc(changes->count + 1, sizeof(*list));

	RP_ASSERT(list != NULL);
	for (unsigned i = 0; i < changes->count; i++) {
		const struct rp_conf_change *c = &changes->items[i];

		if (c->fixed != fixed)
			continue;
		ringpost__v1__change__init(&out[i]);
		out[i].option = c->path;
		out[i].was = c->was;
		out[i].is = c->is;
		list[(*count)++] = &out[i];
	}
	return list;
}

static void reload_reply(
	struct rp_admin *admin, struct rp_grpc_call *call, const struct rp_admin_reload *r)
{
	Ringpost__V1__ReloadReply m = RINGPOST__V1__RELOAD_REPLY__INIT;
	Ringpost__V1__Change *changes = calloc(r->changes.count + 1, sizeof(*changes));

	m.messages = calloc(r->report.count + 1, sizeof(*m.messages));
	RP_ASSERT(changes && m.messages);
	for (unsigned i = 0; i < r->report.count; i++) {
		char line[2048];

		rp_conf_message_format(&r->report.messages[i], line, sizeof(line));
		m.messages[m.n_messages] = strdup(line);
		RP_ASSERT(m.messages[m.n_messages++] != NULL);
	}
	m.node = admin->config.self.node;
	m.done = r->done;
	if (r->done) {
		m.changed = changes_of(&r->changes, false, changes, &m.n_changed);
		m.kept = changes_of(&r->changes, true, changes, &m.n_kept);
		m.unchanged = r->changes.same;
	}
	admin_reply(call, &m.base);
	for (size_t i = 0; i < m.n_messages; i++)
		free(m.messages[i]);
	free(m.messages);
	free(m.changed);
	free(m.kept);
	free(changes);
}

static void on_reload(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_admin *admin = ctx;
	struct rp_admin_reload r;

	if (admin_node_state(admin).stopping) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE, "ringpost: the node is stopping");
		return;
	}
	admin->ops->reload(admin->ctx, &r);
	reload_reply(admin, call, &r);
	rp_conf_report_free(&r.report);
	rp_conf_changes_free(&r.changes);
}

static void on_config(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_admin *admin = ctx;
	Ringpost__V1__ConfigReply m = RINGPOST__V1__CONFIG_REPLY__INIT;
	size_t size;
	FILE *f;

	f = open_memstream(&m.yaml, &size);
	RP_ASSERT(f != NULL);
	rp_conf_dump(admin->conf, f, true);
	fclose(f);
	admin_reply(call, &m.base);
	free(m.yaml);
}

int admin_config_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Config", {.on_message = on_config, .on_cancel = admin_on_cancel}},
		{"Reload", {.on_message = on_reload, .on_cancel = admin_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

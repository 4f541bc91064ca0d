/* SPDX-License-Identifier: Apache-2.0 */

/* Admin.Stats: returns the node's metrics whose names start with a given prefix. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <node/admin/admin_priv.h>

static void stats_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__StatsReply r = RINGPOST__V1__STATS_REPLY__INIT;
	Ringpost__V1__Metric *items;
	struct rp_metrics m;
	size_t prefix = strlen(a->args.prefix);
	char(*counts)[96];

	rp_metrics_init(&m);
	admin->ops->collect_metrics(admin->ctx, &m);
	items = calloc(m.count + 1, sizeof(*items));
	r.metrics = calloc(m.count + 1, sizeof(*r.metrics));
	counts = calloc(m.count + 1, sizeof(*counts));
	RP_ASSERT(items && r.metrics && counts);
	for (size_t i = 0; i < m.count; i++) {
		const struct rp_metric_info *info = rp_metric_info(&m.items[i]);
		Ringpost__V1__Metric *x = &items[r.n_metrics];

		if (strncmp(info->name, a->args.prefix, prefix) != 0)
			continue;
		ringpost__v1__metric__init(x);
		x->name = (char *)info->name;
		x->labels = m.items[i].labels;
		x->help = (char *)info->help;
		x->value = m.items[i].value;
		x->parts = rp_metric_unit_parts(info->unit);
		if (m.items[i].histogram) {
			snprintf(counts[i], sizeof(counts[i]), "%s_count", info->name);
			x->name = counts[i];
			x->parts = 1;
		}
		r.metrics[r.n_metrics++] = x;
	}
	r.node = admin->config.self.node;
	admin_reply(a->call, &r.base);
	free(r.metrics);
	free(items);
	free(counts);
	rp_metrics_free(&m);
}

static void on_stats(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__StatsRequest *q = ringpost__v1__stats_request__unpack(NULL, length, data);
	struct admin_args args = {0};

	if (admin_reject_malformed(call, q))
		return;
	snprintf(args.prefix, sizeof(args.prefix), "%s", q->prefix);
	admin_defer(ctx, call, &args, stats_reply);
	ringpost__v1__stats_request__free_unpacked(q, NULL);
}

int admin_stats_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Stats", {.on_message = on_stats, .on_cancel = admin_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

/* SPDX-License-Identifier: Apache-2.0 */

/* The telemetry responses that are built from metrics; see dpdk.h. */

#include <stdio.h>
#include <string.h>

#include <base/stats/drops.h>
#include <node/metrics/dpdk.h>

/** The last entry of a dictionary is reserved for `next`. */
#define ENTRIES_MAX (RTE_TEL_MAX_DICT_ENTRIES - 1)

static bool has_label(const char *labels, const char *label)
{
	size_t n = strlen(label);

	for (const char *p = labels; (p = strstr(p, label)) != NULL; p += n)
		if ((p == labels || p[-1] == ',') && (p[n] == ',' || p[n] == '\0'))
			return true;
	return false;
}

/*
 * Sums the samples of a metric, or only those with `label`. A histogram counts its observations.
 * Returns false if there is no such sample.
 */
static bool sum_of(
	const struct rp_metrics *m, enum rp_metric_id id, const char *label, uint64_t *sum)
{
	bool any = false;

	*sum = 0;
	for (size_t i = 0; i < m->count; i++)
		if (m->items[i].id == id && (!label || has_label(m->items[i].labels, label))) {
			*sum += m->items[i].value;
			any = true;
		}
	return any;
}

/* Builds the telemetry name of a metric, which ends with the stored unit. */
static void name_of(const struct rp_metric_info *info, char *out, size_t size)
{
	const char *unit = rp_metric_unit_name(info->unit), *as = "";
	size_t n = strlen(info->name);

	if (info->kind == RP_METRIC_KIND_HISTOGRAM) {
		snprintf(out, size, "%s_count", info->name);
		return;
	}
	if (info->unit == RP_METRIC_UNIT_NS)
		as = "ns";
	else if (info->unit == RP_METRIC_UNIT_US)
		as = "us";
	else if (info->unit == RP_METRIC_UNIT_PPM)
		as = "ppm";
	if (as[0])
		n -= strlen(unit);
	snprintf(out, size, "%.*s%s", (int)n, info->name, as);
}

int rp_telem_metrics(struct rte_tel_data *d, const struct rp_metrics *m, const char *prefix,
	const char *label, unsigned skip)
{
	unsigned seen = 0, written = 0;
	size_t length = strlen(prefix);

	rte_tel_data_start_dict(d);
	for (unsigned id = 0; id < RP_METRIC_COUNT; id++) {
		const struct rp_metric_info *info = &rp_metric_infos[id];
		char name[RTE_TEL_MAX_STRING_LEN];
		uint64_t sum;

		if (strncmp(info->name, prefix, length) != 0 || !sum_of(m, id, label, &sum) ||
			seen++ < skip)
			continue;
		if (written == ENTRIES_MAX)
			return rte_tel_data_add_dict_uint(d, "next", seen - 1);
		name_of(info, name, sizeof(name));
		if (rte_tel_data_add_dict_uint(d, name, sum) < 0)
			return -1;
		written++;
	}
	return 0;
}

static uint64_t queue_sum(const struct rp_metrics *m, const char *counter)
{
	char name[96];
	uint64_t sum = 0;

	snprintf(name, sizeof(name), "ringpost_queue_%s", counter);
	for (unsigned id = 0; id < RP_METRIC_COUNT; id++)
		if (strcmp(rp_metric_infos[id].name, name) == 0)
			(void)sum_of(m, id, NULL, &sum);
	return sum;
}

int rp_telem_drops(struct rte_tel_data *d, const struct rp_metrics *m)
{
	uint64_t outcomes[RP_OUTCOME_COUNT] = {0};
	uint64_t stored = queue_sum(m, "messages");

	rte_tel_data_start_dict(d);
	for (unsigned i = 0; i < rp_message_outcomes_count; i++) {
		const struct rp_message_outcome *f = &rp_message_outcomes[i];
		uint64_t n = queue_sum(m, f->counter);

		outcomes[f->outcome] += n;
		if (f->outcome >= RP_OUTCOME_REASON && n > 0 &&
			rte_tel_data_add_dict_uint(d, f->counter, n) < 0)
			return -1;
	}
	rte_tel_data_add_dict_uint(d, "in", outcomes[RP_OUTCOME_IN]);
	rte_tel_data_add_dict_uint(d, "delivered", outcomes[RP_OUTCOME_DELIVERED]);
	rte_tel_data_add_dict_uint(d, "passed_on", outcomes[RP_OUTCOME_PASSED]);
	rte_tel_data_add_dict_uint(d, "stored", stored);
	return rte_tel_data_add_dict_uint(d, "lost",
		outcomes[RP_OUTCOME_IN] - outcomes[RP_OUTCOME_DELIVERED] -
			outcomes[RP_OUTCOME_PASSED] - outcomes[RP_OUTCOME_REASON] - stored);
}

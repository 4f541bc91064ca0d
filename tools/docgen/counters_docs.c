/* SPDX-License-Identifier: Apache-2.0 */

/* Prints the page docs/reference/metrics.md from the list of stable metrics. */

#include <stdio.h>

#include <node/metrics/metrics.h>

static const char introduction[] =
	"# Metrics\n\n"
	"<!-- Generated from lib/node/metrics/stable.def by `counters_docs`. -->\n\n"
	"Each node serves Prometheus metrics at `/metrics` on its client URLs, such as `http://localhost:2379/metrics`.\n"
	"With auth on, a scrape needs [a login](../how-to/monitoring.md#give-prometheus-a-login).\n"
	"The metrics on this page are *stable*, so your dashboards and alerts [keep working](../how-to/upgrade.md#compatibility) with the next minor release.\n"
	"[Monitoring](../how-to/monitoring.md) has ready-made ones.\n"
	"To write your own, start here:\n\n"
	"| question | metric |\n"
	"|---|---|\n"
	"| Is a node unhealthy, and why? | `ringpost_health_condition` |\n"
	"| Do the workers keep up? | `ringpost_queue_ready`, `ringpost_queue_ready_oldest_seconds` |\n"
	"| Does a worker hang? | `ringpost_queue_silent_seconds` |\n"
	"| Is work refused or discarded? | `ringpost_queue_refusals_total` by [reason](#refusals), `ringpost_queue_outcomes_total` by [outcome](#outcomes) |\n"
	"| Is the memory running out? | `ringpost_queue_memory_bytes` against `ringpost_queue_memory_limit_bytes` |\n\n"
	"Scrape every node, because a node reports only its own queues.\n"
	"The label `shard` names one of the threads that run the queues, so sum over that label for the whole node.\n"
	"Counters start at 0 when the process starts, and a node omits the metrics of features that are not in use, such as DPDK ports.\n"
	"A request with `Accept: application/openmetrics-text` gets the OpenMetrics format.\n\n"
	"## All metrics\n\n"
	"`/metrics?all` adds several hundred diagnostic metrics, including the rest of etcd's metrics.\n"
	"These metrics can change in any release, and the `# HELP` lines of the response describe them.\n"
	"To collect them with Prometheus, add `params: {all: [\"true\"]}` to the scrape job.\n\n"
	"`ringpostctl stats PREFIX` and DPDK's telemetry also show all metrics.\n"
	"They omit the suffix `_total`, and show only the count of a histogram.\n";

static void print_topic(const char *title)
{
	printf("\n## %s\n\n| name | type | labels | description |\n|---|---|---|---|\n", title);
}

static void print_metric(const struct rp_metric_info *info)
{
	const char *suffix = info->kind == RP_METRIC_KIND_COUNTER ? "_total" : "";

	printf("| `%s%s` | %s | %s | %s |\n", info->name, suffix, rp_metric_kind_name(info->kind),
		info->labels, info->help);
}

/* Prints the values of the labels `outcome` and `reason`. */
static void print_label_values(void)
{
	puts("\n## Outcomes\n\n"
	     "The label `outcome` says how a message or job left its queue.\n\n"
	     "| outcome | what is counted |\n|---|---|");
#define X(outcome, name, text) printf("| `%s` | %s |\n", #name, text);
#include <queue/outcomes.def>
#undef X
	puts("\n## Refusals\n\n"
	     "The label `reason` of `ringpost_queue_refusals_total` has these values.\n\n"
	     "| reason | what is counted |\n|---|---|");
#define X(reason, counter) \
	printf("| `%s` | %s |\n", #reason, rp_metric_infos[RP_METRIC_queue_##counter].help);
	RP_METRIC_REFUSALS(X)
#undef X
}

int main(void)
{
	fputs(introduction, stdout);
#define RP_STABLE_TOPIC(title) print_topic(title);
#define RP_STABLE(id) print_metric(&rp_metric_infos[RP_METRIC_##id]);
#include <node/metrics/stable.def>
	print_label_values();
	return fflush(stdout) == 0 ? 0 : 1;
}

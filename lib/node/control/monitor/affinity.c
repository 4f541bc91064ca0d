/* SPDX-License-Identifier: Apache-2.0 */

/* Compares the affinity of each polling shard with the CPU that it started on; see affinity.h. */

#include <sched.h>
#include <stdio.h>

#include <base/util/host.h>
#include <dataplane/shard/shard.h>
#include <node/control/monitor/affinity.h>

void control_affinity_check(const struct control_env *env, rp_admin_warning_fn fn, void *arg)
{
	for (uint32_t i = 0; env->config.shards && i < env->config.self.shards; i++) {
		char list[128], text[512];
		cpu_set_t cpus;
		unsigned cpu;
		int thread = rp_shard_pinned_thread(env->config.shards[i], &cpu);

		if (thread == 0 || sched_getaffinity(thread, sizeof(cpus), &cpus) != 0)
			continue;
		if (CPU_COUNT(&cpus) == 1 && CPU_ISSET(cpu, &cpus))
			continue;
		rp_cpus_format(&cpus, list, sizeof(list));
		snprintf(text, sizeof(text),
			"shard %u polls and was pinned to CPU %u, but its affinity is now %s, so it may share a CPU with other work; "
			"keep that CPU in the node's cpuset, and run `taskset -pc %u %d` on the node's host or in its container, or restart the node",
			i, cpu, list, cpu, thread);
		fn(arg, "affinity_lost", text);
	}
}

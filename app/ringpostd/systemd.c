/* SPDX-License-Identifier: Apache-2.0 */

/* Sends the notifications that systemd.h describes. */

#include <inttypes.h>
#include <string.h>
#include <time.h>

#include <systemd/sd-daemon.h>

#include <base/util/log.h>
#include <base/util/units.h>

#include "systemd.h"

/** The shards are checked this many times in each watchdog timeout. */
#define CHECKS_PER_TIMEOUT 4
/** A recovery that makes no progress for this long runs into the unit's start timeout. */
#define RECOVERY_TIMEOUT_US 90000000

/* A new node waits for its peers without a limit, and `systemctl status` shows the reason. */
static void on_waiting(void *ctx, const char *reason)
{
	sd_notifyf(0, "STATUS=%s\nEXTEND_TIMEOUT_USEC=%d", reason, RECOVERY_TIMEOUT_US);
}

static void on_recovering(void *ctx, uint64_t bytes)
{
	sd_notifyf(0,
		"STATUS=Recovering the durable queues (%" PRIu64
		" MiB done)\nEXTEND_TIMEOUT_USEC=%d",
		bytes >> 20, RECOVERY_TIMEOUT_US);
}

static void notify_serving(const struct systemd *s)
{
	sd_notifyf(0, "READY=1\nSTATUS=Serving%s",
		s->reload_failed ? "; the last reload failed and changed nothing" : "");
}

static void on_ready(void *ctx, bool alone)
{
	struct systemd *s = ctx;

	if (s->state != SYSTEMD_STARTING)
		return;
	s->state = SYSTEMD_SERVING;
	notify_serving(s);
}

/* A reload ends with READY=1, so only the reloads of a serving node are reported. */
static void on_reloading(void *ctx)
{
	const struct systemd *s = ctx;
	struct timespec now;

	if (s->state != SYSTEMD_SERVING)
		return;
	clock_gettime(CLOCK_MONOTONIC, &now);
	sd_notifyf(0, "RELOADING=1\nMONOTONIC_USEC=%" PRIu64 "\nSTATUS=Reloading the configuration",
		(uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_nsec / 1000);
}

static void on_reloaded(void *ctx, bool applied)
{
	struct systemd *s = ctx;

	s->reload_failed = !applied;
	if (s->state == SYSTEMD_SERVING)
		notify_serving(s);
}

static void on_stopping(void *ctx)
{
	struct systemd *s = ctx;

	s->state = SYSTEMD_STOPPING;
	sd_notify(0, "STOPPING=1\nSTATUS=Stopping");
}

struct rp_control_events systemd_events(struct systemd *s)
{
	return (struct rp_control_events){.waiting = on_waiting,
		.recovering = on_recovering,
		.ready = on_ready,
		.reloading = on_reloading,
		.reloaded = on_reloaded,
		.stopping = on_stopping,
		.ctx = s};
}

/*
 * Feeds the watchdog if every shard has advanced since the last time. An idle adaptive shard wakes
 * at least every 100 ms, so an idle shard advances too. A control thread that hangs does not run
 * this timer.
 */
static void on_check(void *ctx)
{
	struct systemd *s = ctx;
	uint32_t iterations[RP_SHARDS_MAX], shards = rp_node_shard_iterations(s->node, iterations),
					    shard = 0;

	rp_loop_timer_in(rp_control_loop(rp_node_control(s->node)), &s->timer, s->period_ns);
	while (shard < shards && iterations[shard] != s->iterations[shard])
		shard++;
	if (shard == shards) {
		memcpy(s->iterations, iterations, shards * sizeof(*iterations));
		s->checks_failed = 0;
		sd_notify(0, "WATCHDOG=1");
	} else if (++s->checks_failed == CHECKS_PER_TIMEOUT / 2) {
		RP_LOG(RP_LOG_NODE, RP_LOG_ERROR,
			"shard %u has not advanced for %" PRIu64 " ms; systemd's watchdog will "
			"stop the node unless the shard resumes",
			shard, (uint64_t)(s->checks_failed * s->period_ns / RP_NS_PER_MS));
	}
}

void systemd_start(struct systemd *s, struct rp_node *node)
{
	uint64_t timeout_us;

	s->node = node;
	sd_notify(0, "STATUS=Synchronizing with the peers");
	if (sd_watchdog_enabled(0, &timeout_us) <= 0)
		return;
	s->period_ns = timeout_us * RP_NS_PER_US / CHECKS_PER_TIMEOUT;
	rp_loop_timer_setup(&s->timer, on_check, s);
	rp_loop_timer_in(rp_control_loop(rp_node_control(node)), &s->timer, s->period_ns);
}

void systemd_stop(struct systemd *s)
{
	rp_loop_timer_cancel(&s->timer);
}

void systemd_failed(const char *error)
{
	sd_notifyf(0, "STATUS=%.*s", (int)strcspn(error, "\n"), error);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the operations that operations.h declares, mostly by calling a component. */

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/admin/route.h>
#include <node/control/control_priv.h>
#include <node/control/operations.h>
#include <model/key.h>

#define PAUSE_STEP_MS 10

struct control_local_client *rp_control_client(struct rp_control *ctl)
{
	return ctl->env.client;
}

int rp_control_connect_local(struct rp_control *ctl, const char *main_queue)
{
	return control_listeners_connect_local(ctl->env.listeners, main_queue);
}

void rp_control_on_wake(struct rp_control *ctl, void (*fn)(void *ctx), void *ctx)
{
	ctl->wake_fn = fn;
	ctl->wake_ctx = ctx;
}

void rp_control_wake(struct rp_control *ctl)
{
	atomic_store(&ctl->woken, true);
	rp_loop_wake(ctl->env.loop);
}

bool rp_control_reload(struct rp_control *ctl, char *error, size_t error_size)
{
	struct rp_admin_reload r;
	size_t at = 0;
	bool done;

	control_reload(ctl->env.reload, &r);
	error[0] = '\0';
	for (unsigned i = 0; !r.done && i < r.report.count && at < error_size; i++) {
		char line[1024];

		rp_conf_message_format(&r.report.messages[i], line, sizeof(line));
		at += (size_t)snprintf(error + at, error_size - at, "%s\n", line);
	}
	done = r.done;
	control_reload_free(&r);
	return done;
}

void rp_control_restart(struct rp_control *ctl)
{
	uint64_t term = control_services_next_term(ctl->env.services);

	RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
		"restart: the term is now %" PRIu64 "; reconnecting to all peers", term);
	control_peers_restart(ctl->env.peers);
}

void rp_control_pause(struct rp_control *ctl, uint64_t ns)
{
	uint64_t end_ns = rp_loop_clock_ns() + ns;

	while (rp_loop_clock_ns() < end_ns && !control_phase_is_stop_requested(ctl->env.phase))
		poll(NULL, 0, PAUSE_STEP_MS);
}

void rp_control_drain(struct rp_control *ctl, bool on)
{
	if (on)
		control_drain_begin(ctl->env.drain, RP_DRAIN_WAIT, -1);
	else
		control_drain_cancel(ctl->env.drain);
}

void rp_control_await_shards(struct rp_control *ctl, void (*fn)(void *ctx), void *ctx)
{
	rp_snapshots_wait(ctl->env.snapshots, fn, ctx);
}

/* ---- metrics ---- */

struct metrics_wait {
	struct rp_control *ctl;
	void (*fn)(void *ctx, const struct rp_metrics *m);
	void *ctx;
};

static void on_metrics_snapshot(void *who)
{
	struct metrics_wait w = *(struct metrics_wait *)who;
	struct rp_metrics m;

	free(who);
	rp_metrics_init(&m);
	control_metrics_collect(w.ctl->env.metrics, &m);
	w.fn(w.ctx, &m);
	rp_metrics_free(&m);
}

void rp_control_metrics(
	struct rp_control *ctl, void (*fn)(void *ctx, const struct rp_metrics *m), void *ctx)
{
	struct metrics_wait *w = calloc(1, sizeof(*w));

	RP_ASSERT(w != NULL);
	w->ctl = ctl;
	w->fn = fn;
	w->ctx = ctx;
	rp_snapshots_wait(ctl->env.snapshots, on_metrics_snapshot, w);
}

/* ---- request and reply queues ---- */

static bool name_ok(struct rp_span name)
{
	return rp_queue_name_is_valid(name) && !memchr(name.data, ';', name.length);
}

int rp_control_queue_link(struct rp_control *ctl, struct rp_span request, struct rp_span reply)
{
	int rc;

	if (!name_ok(request) || !name_ok(reply))
		return -EINVAL;
	rc = rp_queue_proxy_queue_link(
		control_queue_proxy(ctl->env.host), request, reply, control_now(&ctl->env));
	if (rc == 0)
		control_writer_set_reply_to(ctl->env.writer, request, reply);
	control_kick(ctl->env.host);
	return rc;
}

uint64_t rp_control_queue_dispatcher(struct rp_control *ctl, struct rp_span queue)
{
	struct rp_dispatcher_record r;
	struct rp_span value = admin_dispatcher_record(
		rp_queue_proxy_kv(control_queue_proxy(ctl->env.host)), queue);

	return rp_route_dispatcher_parse(&r, value.data, value.length) == 0 ? r.node : 0;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The control thread's event loop, and the table of its components (see component.h).
 */

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/log.h>
#include <model/policy.h>
#include <node/control/lifecycle/admin_backend.h>
#include <node/control/security/auth.h>
#include <node/control/control_priv.h>
#include <node/control/monitor/health.h>
#include <node/control/clients/nats.h>
#include <node/control/core/resource_limits.h>
#include <node/control/cluster/policy.h>
#include <node/control/lifecycle/reload.h>
#include <node/control/security/secrets.h>
#include <node/control/clients/shared_memory.h>
#include <node/control/clients/sinks.h>
#include <node/control/monitor/telemetry.h>

/*
 * The init, reload and drain hooks run from top to bottom. The fini hooks run from bottom to top.
 */
static const struct control_component *const components[] = {
	/* Passive state, which the components below use until they have been freed. */
	&control_secrets_component,
	&control_reload_component,
	&control_drain_component,
	&control_stop_component,
	&control_tls_component,
	&control_proof_component,
	&control_health_component,
	&control_nats_default_component,
	/* The broker, and the services on top of the broker. */
	&control_broker_host_component,
	&control_raft_component,
	&control_services_component,
	&control_raft_backend_component,
	&control_members_component,
	&control_policy_component,
	&control_catalog_component,
	&control_catalog_write_component,
	&control_limits_component,
	&control_auth_component,
	&control_admin_backend_component,
	&control_durable_component,
	&control_safety_component,
	&control_prometheus_component,
	&control_telemetry_component,
	/*
	 * The listeners follow the services, so that open calls are cancelled before a service is
	 * freed.
	 */
	&control_listeners_component,
	/* Users of the broker and the services. */
	&control_shm_component,
	&control_peers_component,
	&control_local_client_component,
	&control_rmb_component,
	&control_sinks_component,
	&control_nats_component,
	&control_housekeeping_component,
};

static void on_ring(void *ctx, uint32_t events)
{
	/* The loop reads the rings in every iteration, so this event only has to wake the loop. */
}

static void wake_loop(void *ctx)
{
	rp_loop_wake(ctx);
}

static void on_signal(void *ctx, int signo)
{
	struct rp_control *ctl = ctx;

	RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "signal %d", signo);
	if (signo == SIGHUP) {
		struct rp_admin_reload r;

		control_reload(ctl, &r);
		control_reload_free(&r);
	} else {
		control_stop_begin(ctl);
	}
}

/*
 * Each iteration reads the rings, serves requests from other threads, and then handles sockets and
 * timers. The loop sleeps only if the rings were empty.
 */
int rp_control_run(struct rp_control *ctl)
{
	ctl->started_ns = rp_loop_now_ns(ctl->loop);
	rp_broker_start(ctl->broker, control_now(ctl));
	control_kick(ctl);
	while (ctl->stop.state != CONTROL_STOP_DONE) {
		bool busy = control_broker_host_receive(ctl), sleeping;
		int rc;

		if (atomic_exchange(&ctl->stop.requested, false))
			control_stop_begin(ctl);
		if (atomic_exchange(&ctl->woken, false) && ctl->wake_fn)
			ctl->wake_fn(ctl->wake_ctx);
		if (rp_mailbox_run(&ctl->mailbox))
			control_kick(ctl);
		control_telemetry_poll(ctl);
		rp_ring_flush(ctl->end);
		sleeping = !busy && rp_ring_sleep_begin(ctl->end);
		rc = rp_loop_run_once(ctl->loop, sleeping ? RP_NEVER : 0);
		rp_ring_sleep_end(ctl->end);
		if (rc < 0) {
			RP_LOG(RP_LOG_NODE, RP_LOG_CRIT, "epoll: %s", strerror(-rc));
			return RP_EXIT_SERVE;
		}
		if (rc > 0)
			control_broker_host_after_events(ctl);
		rp_ring_flush(ctl->end);
	}
	return ctl->raft.exit_status;
}

/* Creates the event loop, and makes the loop wake for ring messages and for signals. */
static int create_loop(struct rp_control *ctl)
{
	sigset_t set;
	int rc;

	ctl->loop = rp_loop_new();
	if (!ctl->loop)
		return -errno;
	ctl->mailbox = (struct rp_mailbox){.wake = wake_loop, .ctx = ctl->loop};
	rp_loop_fd_setup(&ctl->ring_watch, on_ring, ctl);
	rc = rp_loop_fd_add(ctl->loop, &ctl->ring_watch, rp_ring_fd(ctl->end), EPOLLIN);
	if (rc)
		return rc;
	sigemptyset(&set);
	sigaddset(&set, SIGTERM);
	sigaddset(&set, SIGINT);
	sigaddset(&set, SIGHUP);
	rc = ctl->config.no_signals
		     ? 0
		     : rp_loop_signals_add(ctl->loop, &ctl->signals, &set, on_signal, ctl);
	return rc;
}

struct rp_control *rp_control_create(
	const struct rp_control_config *config, char *error, size_t error_size)
{
	struct rp_reader uuid = rp_reader_of(config->cluster_uuid, RP_UUID_BYTES);
	struct rp_control *ctl = calloc(1, sizeof(*ctl));
	int rc;

	RP_ASSERT(ctl != NULL);
	ctl->config = *config;
	ctl->conf = config->conf;
	ctl->cluster_id = rp_read_be64(&uuid);
	ctl->cluster_id ^= rp_read_be64(&uuid);
	ctl->end = rp_ring_endpoint(config->rings, RP_RING_CONTROL);
	ctl->components = components;
	ctl->component_count = RP_ARRAY_SIZE(components);
	rc = create_loop(ctl);
	if (rc != 0)
		snprintf(error, error_size, "control thread: cannot create the event loop: %s",
			strerror(-rc));
	else
		rc = control_components_init(ctl, &(struct control_error){error, error_size});
	if (rc == 0)
		return ctl;
	rp_control_destroy(ctl);
	return NULL;
}

void rp_control_destroy(struct rp_control *ctl)
{
	if (!ctl)
		return;
	control_components_fini(ctl);
	/* The etcd services and the broker use the policy until they are destroyed. */
	rp_policy_destroy(ctl->policy);
	if (ctl->loop) {
		rp_loop_fd_remove(&ctl->ring_watch);
		rp_loop_signals_remove(&ctl->signals);
	}
	rp_loop_destroy(ctl->loop);
	free(ctl);
}

uint64_t rp_control_messages_lost(struct rp_control *ctl)
{
	return control_safety_messages_lost(ctl);
}

struct rp_loop *rp_control_loop(struct rp_control *ctl)
{
	return ctl->loop;
}

struct rp_grpc_server *rp_control_server(struct rp_control *ctl)
{
	return ctl->server;
}

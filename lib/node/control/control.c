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
#include <node/control/admin_backend.h>
#include <node/control/auth.h>
#include <node/control/control_priv.h>
#include <node/control/health.h>
#include <node/control/resource_limits.h>
#include <node/control/policy.h>
#include <node/control/reload.h>
#include <node/control/secrets.h>
#include <node/control/sinks.h>
#include <node/control/telemetry.h>

/* The init, reload and drain hooks run from top to bottom. The fini hooks run from bottom to top.
 */
static const struct ctl_component *const components[] = {
	/* Passive state, which the components below use until they have been freed. */
	&ctl_secrets_component,
	&ctl_reload_component,
	&ctl_drain_component,
	&ctl_stop_component,
	&ctl_tls_component,
	&ctl_proof_component,
	&ctl_health_component,
	/* The broker, and the services on top of it. */
	&ctl_broker_host_component,
	&ctl_services_component,
	&ctl_members_component,
	&ctl_policy_component,
	&ctl_limits_component,
	&ctl_auth_component,
	&ctl_admin_backend_component,
	&ctl_prometheus_component,
	&ctl_telemetry_component,
	/* The listeners follow the services, so that open calls are cancelled before a service is
	   freed. */
	&ctl_listeners_component,
	/* Users of the broker and the services. */
	&ctl_peers_component,
	&ctl_local_client_component,
	&ctl_redis_component,
	&ctl_sinks_component,
	&ctl_housekeeping_component,
};

static void on_ring(void *ctx, uint32_t events)
{
	/* The rings are drained around each turn; being awake is all that is wanted. */
}

static void on_signal(void *ctx, int signo)
{
	struct rp_ctl *ctl = ctx;

	RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "signal %d", signo);
	if (signo == SIGHUP) {
		struct rp_admin_reload r;

		ctl_reload(ctl, &r);
		ctl_reload_free(&r);
	} else {
		ctl_stop_begin(ctl);
	}
}

int rp_ctl_run(struct rp_ctl *ctl)
{
	ctl->started_ns = rp_loop_now_ns(ctl->loop);
	rp_broker_start(ctl->broker, ctl_now(ctl));
	ctl_kick(ctl);
	while (ctl->stop.state != CTL_STOP_DONE) {
		bool busy = ctl_broker_host_receive(ctl), sleeping;
		int rc;

		if (atomic_exchange(&ctl->stop.requested, false))
			ctl_stop_begin(ctl);
		if (atomic_exchange(&ctl->woken, false) && ctl->wake_fn)
			ctl->wake_fn(ctl->wake_ctx);
		ctl_telemetry_poll(ctl);
		rp_ring_flush(ctl->end);
		sleeping = !busy && rp_ring_sleep_begin(ctl->end);
		rc = rp_loop_run_once(ctl->loop, sleeping ? RP_NEVER : 0);
		rp_ring_sleep_end(ctl->end);
		if (rc < 0) {
			RP_LOG(RP_LOG_NODE, RP_LOG_CRIT, "epoll: %s", strerror(-rc));
			return RP_EXIT_SERVE;
		}
		if (rc > 0)
			ctl_broker_host_after_events(ctl);
		rp_ring_flush(ctl->end);
	}
	return RP_EXIT_OK;
}

static int create_loop(struct rp_ctl *ctl)
{
	sigset_t set;
	int rc;

	ctl->loop = rp_loop_new();
	if (!ctl->loop)
		return -errno;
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

struct rp_ctl *rp_ctl_create(const struct rp_ctl_config *config, char *error, size_t error_size)
{
	struct rp_reader uuid = rp_reader_of(config->cluster_uuid, RP_UUID_BYTES);
	struct rp_ctl *ctl = calloc(1, sizeof(*ctl));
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
		rc = ctl_components_init(ctl, &(struct ctl_error){error, error_size});
	if (rc == 0)
		return ctl;
	rp_ctl_destroy(ctl);
	return NULL;
}

void rp_ctl_destroy(struct rp_ctl *ctl)
{
	if (!ctl)
		return;
	ctl_components_fini(ctl);
	/* The etcd services and the broker use the policy until they are destroyed. */
	rp_policy_destroy(ctl->policy);
	if (ctl->loop) {
		rp_loop_fd_remove(&ctl->ring_watch);
		rp_loop_signals_remove(&ctl->signals);
	}
	rp_loop_destroy(ctl->loop);
	free(ctl);
}

uint64_t rp_ctl_messages_in_memory(struct rp_ctl *ctl)
{
	return ctl_redis_messages_in_memory(ctl);
}

struct rp_loop *rp_ctl_loop(struct rp_ctl *ctl)
{
	return ctl->loop;
}

struct rp_grpc_server *rp_ctl_server(struct rp_ctl *ctl)
{
	return ctl->server;
}

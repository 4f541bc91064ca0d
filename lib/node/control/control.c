/* SPDX-License-Identifier: Apache-2.0 */

/* Checks the inputs of the control thread, creates the thread's state, and runs its event loop. */

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <node/control/security/self_handshake.h>
#include <node/control/server/credentials.h>

static void on_ring(void *ctx, uint32_t events)
{
	/* The loop reads the rings in every iteration, so this event only has to wake the loop. */
}

static void on_signal(void *ctx, int signo)
{
	struct rp_control *ctl = ctx;

	RP_LOG(RP_LOG_NODE, RP_LOG_INFO, "signal %d", signo);
	if (signo == SIGHUP) {
		struct rp_admin_reload r;

		control_reload(ctl->env.reload, &r);
		control_reload_free(&r);
	} else {
		control_stop_begin(ctl->env.stop);
	}
}

/*
 * Each iteration reads the rings, serves requests from other threads, and then handles sockets and
 * timers. The loop sleeps only if the rings were empty.
 */
int rp_control_run(struct rp_control *ctl)
{
	/* Name lookups and the recovery of queues must not count towards the wait for the peers. */
	rp_loop_update_time(ctl->env.loop);
	ctl->env.started_ns = rp_loop_now_ns(ctl->env.loop);
	rp_queue_proxy_start(control_queue_proxy(ctl->env.host), control_now(&ctl->env));
	control_kick(ctl->env.host);
	while (control_phase_stop(ctl->env.phase) != CONTROL_STOP_DONE) {
		bool busy = control_queue_proxy_host_receive(ctl->env.host), sleeping;
		int rc;

		if (control_phase_take_stop_request(ctl->env.phase))
			control_stop_begin(ctl->env.stop);
		if (atomic_exchange(&ctl->woken, false) && ctl->wake_fn)
			ctl->wake_fn(ctl->wake_ctx);
		rp_ring_flush(ctl->env.end);
		sleeping = !busy && rp_ring_sleep_begin(ctl->env.end);
		rc = rp_loop_run_once(ctl->env.loop, sleeping ? RP_NEVER : 0);
		rp_ring_sleep_end(ctl->env.end);
		if (rc < 0) {
			RP_LOG(RP_LOG_NODE, RP_LOG_CRIT, "epoll: %s", strerror(-rc));
			return RP_EXIT_SERVE;
		}
		if (rc > 0) {
			control_queue_proxy_host_after_events(ctl->env.host);
			control_raft_after_events(ctl->env.member);
		}
		rp_ring_flush(ctl->env.end);
	}
	if (control_durable_report(ctl->env.durable)->is_restarting)
		return RP_EXIT_SERVE;
	return ctl->env.raft->exit_status;
}

/* Creates the event loop, and makes the loop wake for ring messages and for signals. */
static int create_loop(struct rp_control *ctl)
{
	sigset_t set;
	int rc;

	ctl->env.loop = rp_loop_new();
	if (!ctl->env.loop)
		return -errno;
	rp_loop_fd_setup(&ctl->ring_watch, on_ring, ctl);
	rc = rp_loop_fd_add(ctl->env.loop, &ctl->ring_watch, rp_ring_fd(ctl->env.end), EPOLLIN);
	if (rc)
		return rc;
	sigemptyset(&set);
	sigaddset(&set, SIGTERM);
	sigaddset(&set, SIGINT);
	sigaddset(&set, SIGHUP);
	rc = ctl->env.config.no_signals
		     ? 0
		     : rp_loop_signals_add(ctl->env.loop, &ctl->signals, &set, on_signal, ctl);
	return rc;
}

struct rp_control *rp_control_create(
	const struct rp_control_config *config, char *error, size_t error_size)
{
	struct rp_reader uuid = rp_reader_of(config->cluster_uuid, RP_UUID_BYTES);
	struct rp_control *ctl = calloc(1, sizeof(*ctl));
	int rc;

	RP_ASSERT(ctl != NULL);
	ctl->env.config = *config;
	ctl->env.config.secret = ctl->env.config.secret_previous = NULL;
	ctl->env.conf = config->conf;
	ctl->env.cluster_id = rp_read_be64(&uuid);
	ctl->env.cluster_id ^= rp_read_be64(&uuid);
	ctl->env.end = rp_ring_endpoint(config->rings, RP_RING_CONTROL);
	control_assemble(ctl, config);
	rc = create_loop(ctl);
	if (rc != 0)
		snprintf(error, error_size, "control thread: cannot create the event loop: %s",
			strerror(-rc));
	else
		rc = control_components_init(
			&ctl->components, &(struct control_error){error, error_size});
	if (rc == 0)
		return ctl;
	rp_control_destroy(ctl);
	errno = -rc;
	return NULL;
}

static void settle_rings(void *host)
{
	control_queue_proxy_host_settle(host);
}

void rp_control_destroy(struct rp_control *ctl)
{
	if (!ctl)
		return;
	control_components_fini(&ctl->components, settle_rings, ctl->env.host);
	if (ctl->env.loop) {
		rp_loop_fd_remove(&ctl->ring_watch);
		rp_loop_signals_remove(&ctl->signals);
	}
	rp_loop_destroy(ctl->env.loop);
	control_components_free(&ctl->components);
	free(ctl);
}

int rp_control_listen(struct rp_control *ctl, char *error, size_t error_size)
{
	int rc = control_listeners_open(
		ctl->env.listeners, control_admin(ctl->env.admin_backend), error, error_size);

	if (rc != 0)
		return rc;
	rc = control_listeners_open_for_peers(ctl->env.listeners, error, error_size);
	if (rc != 0)
		return rc;
	return control_modules_listen(ctl->env.modules, &(struct control_error){error, error_size});
}

uint16_t rp_control_client_port(const struct rp_control *ctl)
{
	return control_listeners_client_port(ctl->env.listeners);
}

void rp_control_request_stop(struct rp_control *ctl)
{
	control_phase_request_stop(ctl->env.phase);
}

uint64_t rp_control_messages_lost(struct rp_control *ctl)
{
	return control_safety_messages_lost(ctl->env.safety);
}

struct rp_loop *rp_control_loop(struct rp_control *ctl)
{
	return ctl->env.loop;
}

struct rp_grpc_server *rp_control_server(struct rp_control *ctl)
{
	return control_server(ctl->env.services);
}

void rp_control_check_options(const struct rp_conf *conf, struct rp_conf_report *report)
{
	control_modules_check(NULL, conf, report);
}

void rp_control_check_credentials(const struct rp_conf *conf, struct rp_conf_report *report)
{
	control_credentials_check(conf, report);
}

void rp_control_check_own_certificate(const struct rp_conf *conf, struct rp_conf_report *report)
{
	char cause[512], error[sizeof(cause) + sizeof("; " CONTROL_CERTIFICATE_REMEDY)];

	if (control_self_handshake_unnamed(conf, cause, sizeof(cause)) == 0)
		return;
	snprintf(error, sizeof(error), "%s; " CONTROL_CERTIFICATE_REMEDY, cause);
	rp_conf_report_failure(report, RP_EXIT_START, error);
}

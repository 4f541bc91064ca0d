/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The helper thread of a port, which makes the driver calls that follow the port's creation. Any
 * such call can be slow. For example, iavf waits up to 40 s for its physical function in a probe,
 * and also asks that function for its counters.
 *
 * The helper thread owns the port while the thread exists. The control thread only sends commands,
 * and reads the counters and a copy of the port's description.
 */
#include <signal.h>
#include <string.h>
#include <time.h>

#include <rte_timer.h>

#include <base/util/crash.h>
#include <base/util/log.h>

#include "port_priv.h"

/** The time that a driver has to close its device. */
#define CLOSE_WAIT_MS 3000
/** The time for each further port, which probably waits for the abandoned port's driver. */
#define CLOSE_WAIT_AFTER_ABANDON_MS 300
/** The list to which rte_timer_reset() adds a timer. */
#define DEFAULT_TIMER_DATA_ID 0

static bool any_abandoned;

/* ---- the helper thread ---- */

static enum port_command wait_for_command(struct port_helper *h, uint64_t *now_ns)
{
	enum port_command command;

	pthread_mutex_lock(&h->lock);
	while (h->command == PORT_COMMAND_NONE)
		pthread_cond_wait(&h->commanded, &h->lock);
	command = h->command;
	*now_ns = h->now_ns;
	h->command = PORT_COMMAND_NONE;
	pthread_mutex_unlock(&h->lock);
	return command;
}

static void *helper_main(void *arg)
{
	struct rp_port *p = arg;
	uint64_t now_ns;
	enum port_command command = wait_for_command(&p->helper, &now_ns);

	while (command == PORT_COMMAND_SUPERVISE) {
		port_supervise(p, now_ns);
		command = wait_for_command(&p->helper, &now_ns);
	}
	if (command == PORT_COMMAND_CLOSE)
		port_unplug(p);
	return NULL;
}

/* ---- the control thread ---- */

/* Replaces any command that the helper thread has not yet taken. */
static void send_command(struct port_helper *h, enum port_command command, uint64_t now_ns)
{
	pthread_mutex_lock(&h->lock);
	h->command = command;
	h->now_ns = now_ns;
	pthread_mutex_unlock(&h->lock);
	pthread_cond_signal(&h->commanded);
}

/*
 * The thread inherits the CPUs and the privileges of the control thread. SIGURG stays unblocked,
 * because that signal makes a thread drop further privileges.
 */
static void start_thread(struct rp_port *p)
{
	struct port_helper *h = &p->helper;
	sigset_t blocked, before;
	int error;

	h->reported_up = rp_port_link_up(p);
	rp_crash_helper_mask(&blocked);
	pthread_sigmask(SIG_SETMASK, &blocked, &before);
	error = pthread_create(&h->thread, NULL, helper_main, p);
	pthread_sigmask(SIG_SETMASK, &before, NULL);
	h->exists = error == 0;
	if (h->exists)
		pthread_setname_np(h->thread, "rp-port");
	else if (error != h->start_error)
		RP_LOG(RP_LOG_PORT, RP_LOG_ERROR,
			"%s: cannot start the thread that watches the device: %s; raise the limit on "
			"tasks (ulimit -u, or TasksMax in a systemd unit)",
			p->nic.device.name, strerror(error));
	h->start_error = error;
}

static void on_driver_timer(struct rte_timer *timer)
{
	timer->f(timer, timer->arg);
}

/*
 * The ena driver checks its device from a timer, which the application has to run. A helper thread
 * is no lcore, so DPDK assigns the timers that such a thread starts to the first lcore.
 */
static void run_driver_timers(void)
{
	unsigned lcores[] = {rte_lcore_id(), rte_get_next_lcore(LCORE_ID_ANY, 0, 1)};

	if (rte_lcore_id() < RTE_MAX_LCORE)
		rte_timer_alt_manage(
			DEFAULT_TIMER_DATA_ID, lcores, RP_ARRAY_SIZE(lcores), on_driver_timer);
}

bool rp_port_supervise(struct rp_port *p, uint64_t now_ns)
{
	struct port_helper *h = &p->helper;
	bool was_up;

	if (p->held)
		return false;
	if (!h->exists)
		start_thread(p);
	send_command(h, PORT_COMMAND_SUPERVISE, now_ns);
	run_driver_timers();
	was_up = h->reported_up;
	h->reported_up = rp_port_link_up(p);
	return h->reported_up != was_up;
}

void rp_port_end_helper(struct rp_port *p)
{
	if (!p->helper.exists)
		return;
	send_command(&p->helper, PORT_COMMAND_END, 0);
	pthread_join(p->helper.thread, NULL);
	p->helper.exists = false;
}

void rp_port_stop(struct rp_port *p)
{
	rp_port_end_helper(p);
	p->held = true;
	port_stop(p);
	port_update_link(p);
}

int rp_port_start(struct rp_port *p, char *error, size_t error_size)
{
	int rc = 0;

	rp_port_end_helper(p);
	/* A device that must be added again to find its peer is left to the next redial. */
	if (p->state == PORT_STOPPED && !p->peer_lost)
		rc = port_start(p, error, error_size);
	if (rc < 0 && !p->redials)
		return rc;
	p->held = false;
	p->down_since_ns = 0;
	port_update_link(p);
	return 0;
}

bool port_helper_close(struct rp_port *p)
{
	uint64_t wait_ms = any_abandoned ? CLOSE_WAIT_AFTER_ABANDON_MS : CLOSE_WAIT_MS, ns;
	struct timespec deadline;

	if (!p->helper.exists) {
		port_unplug(p);
		return true;
	}
	send_command(&p->helper, PORT_COMMAND_CLOSE, 0);
	clock_gettime(CLOCK_REALTIME, &deadline);
	ns = (uint64_t)deadline.tv_nsec + wait_ms * RP_NS_PER_MS;
	deadline.tv_sec += (time_t)(ns / RP_NS_PER_S);
	deadline.tv_nsec = (long)(ns % RP_NS_PER_S);
	if (pthread_timedjoin_np(p->helper.thread, NULL, &deadline) == 0)
		return true;
	pthread_detach(p->helper.thread);
	any_abandoned = true;
	RP_LOG(RP_LOG_PORT, RP_LOG_WARNING,
		"%s: a driver is still busy, so the kernel will release the device when the process "
		"exits",
		p->nic.device.name);
	return false;
}

bool rp_port_any_abandoned(void)
{
	return any_abandoned;
}

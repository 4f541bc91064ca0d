/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Watches a port from its helper thread. This file follows the link state, reads the NIC's own
 * counters, detects a transmit queue that has stopped, and brings the device back after a reset, a
 * removal or the loss of its peer.
 */
#include <stdlib.h>
#include <string.h>

#include <rte_ethdev.h>

#include <base/util/log.h>
#include <net/port/quiesce.h>

#include "port_priv.h"

/** The interval between two readings of the NIC's counters, and between two watchdog checks. */
#define CHECK_INTERVAL_NS RP_NS_PER_S
/**
 * The number of checks that must find frames waiting and none sent before the watchdog resets the
 * device. Counting checks, not time, keeps a paused process from being taken for a stuck NIC.
 */
#define WATCHDOG_STRIKES 5
/** A port counts as refusing frames for this long after the last one. */
#define REFUSING_NS (60 * RP_NS_PER_S)
/** The pause before an attempt to add a NIC that is gone. The first failures double the pause. */
#define REPLUG_PAUSE_NS (2 * RP_NS_PER_S)
#define REPLUG_DOUBLINGS_MAX 2u

#define LOAD(counter) atomic_load_explicit(&(counter), memory_order_relaxed)

/* ---- link state ---- */

static bool read_link(struct rp_port *p)
{
	struct rte_eth_link link = {0};
	/* virtio-user accepts a new peer inside the link query, and resets its rings to do so. */
	bool may_reconnect = p->driver.isolated && !rp_port_link_up(p);
	bool has_member = p->member_count == 0 || port_bond_update(p);

	p->speed_mbps = 0;
	if (p->state != PORT_RUNNING || !has_member)
		return false;
	if (may_reconnect)
		rp_quiesce_all();
	if (rte_eth_link_get_nowait(p->nic.ethdev_id, &link) < 0)
		link.link_status = RTE_ETH_LINK_DOWN;
	if (may_reconnect)
		rp_quiesce_release();
	if (link.link_status == RTE_ETH_LINK_UP && link.link_speed != RTE_ETH_SPEED_NUM_UNKNOWN)
		p->speed_mbps = link.link_speed;
	return link.link_status == RTE_ETH_LINK_UP;
}

static void set_link(struct rp_port *p, bool up)
{
	if (!up)
		p->speed_mbps = 0;
	port_publish_info(p);
	if (up == rp_port_link_up(p))
		return;
	atomic_store_explicit(&p->link_up, up, memory_order_relaxed);
	if (up)
		PORT_COUNT(&p->counters, link_ups, 1);
	else
		PORT_COUNT(&p->counters, link_downs, 1);
	RP_LOG(RP_LOG_PORT, up || p->driver.isolated ? RP_LOG_INFO : RP_LOG_WARNING, "%s: link %s",
		p->nic.device.name, up ? "up" : "down");
	/*
	 * This kind of device cannot accept another peer, so it stays down until it is added again.
	 */
	if (!up && p->redials && p->driver.redial == PORT_REDIAL_REPLUG)
		p->peer_lost = true;
}

void port_update_link(struct rp_port *p)
{
	bool up = !p->peer_lost && read_link(p);

	if (p->driver.vhost)
		port_vhost_follow_peer(p, up);
	set_link(p, up);
}

/* ---- the NIC's counters ---- */

/* DPDK has no standard counter for CRC errors. These are the names that the drivers use. */
static uint64_t read_crc_errors(uint16_t ethdev_id)
{
	static const char *const names[] = {
		"rx_crc_errors", "rx_crc_errors_phy", "rx_fcs_err_frames"};
	int count = rte_eth_xstats_get_names(ethdev_id, NULL, 0);
	struct rte_eth_xstat_name *all = count > 0 ? calloc((size_t)count, sizeof(*all)) : NULL;
	uint64_t errors = 0;

	if (!all || rte_eth_xstats_get_names(ethdev_id, all, (unsigned)count) != count)
		count = 0;
	for (uint64_t id = 0; id < (uint64_t)count; id++)
		for (unsigned i = 0; i < RP_ARRAY_SIZE(names); i++)
			if (strcmp(all[id].name, names[i]) == 0)
				rte_eth_xstats_get_by_id(ethdev_id, &id, &errors, 1);
	free(all);
	return errors;
}

/* Adds the growth of a device counter, which starts again from zero when the device is reset. */
static void accumulate(_Atomic uint64_t *total, uint64_t *last, uint64_t now)
{
	atomic_fetch_add_explicit(total, now >= *last ? now - *last : now, memory_order_relaxed);
	*last = now;
}

static void read_counters(struct rp_port *p, struct port_nic *nic)
{
	struct rp_port_counters *c = &p->counters;
	struct rte_eth_stats now, *last = &nic->stats;

	if (!nic->attached || rte_eth_stats_get(nic->ethdev_id, &now) != 0)
		return;
	/*
	 * Extended counters are slow to read on some NICs, and a CRC error is a receive error too.
	 */
	if (now.ierrors != last->ierrors)
		accumulate(
			&c->nic_rx_crc_errors, &nic->crc_errors, read_crc_errors(nic->ethdev_id));
	accumulate(&c->nic_rx_packets, &last->ipackets, now.ipackets);
	accumulate(&c->nic_rx_bytes, &last->ibytes, now.ibytes);
	accumulate(&c->nic_tx_packets, &last->opackets, now.opackets);
	accumulate(&c->nic_tx_bytes, &last->obytes, now.obytes);
	accumulate(&c->nic_rx_missed, &last->imissed, now.imissed);
	c->nic_rx_missed += port_kernel_interface_take_drops(nic);
	accumulate(&c->nic_rx_no_buffer, &last->rx_nombuf, now.rx_nombuf);
	accumulate(&c->nic_rx_errors, &last->ierrors, now.ierrors);
	accumulate(&c->nic_tx_errors, &last->oerrors, now.oerrors);
}

/* ---- transmit watchdog ---- */

/* Counts a strike if `offered` has grown since the last check while `sent` has not. */
static bool has_stalled(struct port_watchdog *w, uint64_t offered, uint64_t sent)
{
	if (sent != w->sent)
		w->strikes = 0;
	else if (offered != w->offered)
		w->strikes++;
	w->offered = offered;
	w->sent = sent;
	return w->strikes >= WATCHDOG_STRIKES;
}

/*
 * A stopped queue shows in two ways. The device refuses frames once the queue's ring is full.
 * Before that, the device accepts frames while its own count of sent frames stands still.
 */
static bool transmit_has_stalled(struct rp_port *p)
{
	uint64_t accepted = 0, sent = LOAD(p->counters.nic_tx_packets);
	bool stalled = false;

	for (uint16_t i = 0; i < p->queue_count; i++) {
		struct rp_port_queue *q = &p->queues[i];

		accepted += LOAD(q->counters.tx_packets);
		stalled |= has_stalled(&p->queue_watchdogs[i], LOAD(q->counters.tx_full),
			LOAD(q->counters.tx_packets));
	}
	/* A driver that has never counted a frame may have no counters. */
	stalled |= has_stalled(&p->nic_watchdog, accepted, sent) && sent > 0;
	if (stalled || !rp_port_link_up(p)) {
		p->nic_watchdog.strikes = 0;
		for (uint16_t i = 0; i < p->queue_count; i++)
			p->queue_watchdogs[i].strikes = 0;
	}
	return stalled && rp_port_link_up(p);
}

/* Notes frames that the driver has refused for good, which TCP's retransmissions cannot repair. */
static void check_refusals(struct rp_port *p, uint64_t now_ns)
{
	uint64_t frames = 0;

	for (uint16_t i = 0; i < p->queue_count; i++) {
		frames += LOAD(p->queues[i].counters.tx_refused_drops);
		frames += LOAD(p->queues[i].counters.tx_stuck_drops);
	}
	if (frames != p->refused_frames)
		p->refusing_until_ns = now_ns + REFUSING_NS;
	p->refused_frames = frames;
}

/* ---- recovery ---- */

static void reset(struct rp_port *p, const char *cause)
{
	char error[RP_PORT_ERROR_SIZE] = "";

	RP_LOG(RP_LOG_PORT, RP_LOG_WARNING, "%s: %s; resetting the device", p->nic.device.name,
		cause);
	PORT_COUNT(&p->counters, resets, 1);
	set_link(p, false);
	p->refusing_until_ns = 0;
	if (port_reset(p, error, sizeof(error)) < 0)
		RP_LOG(RP_LOG_PORT, RP_LOG_ERROR,
			"%s: the reset failed, and the port will keep trying to add the device: %s",
			p->nic.device.name, error);
}

/* Returns true if the port acted on an event of this NIC. */
static bool handle_events(struct rp_port *p, struct port_nic *nic)
{
	unsigned events = nic->attached ? atomic_load(&nic->events) : 0;

	if (events & PORT_EVENT_REMOVED) {
		RP_LOG(RP_LOG_PORT, RP_LOG_ERROR,
			"device %s was removed or has failed; the port will use the device again "
			"when the device returns",
			nic->device.name);
		PORT_COUNT(&p->counters, removals, 1);
		set_link(p, false);
		/*
		 * A bond continues without the removed members, which the kernel needs time
		 * to take.
		 */
		for (unsigned i = 0; i < p->member_count; i++)
			p->members[i].leaving =
				atomic_load(&p->members[i].events) & PORT_EVENT_REMOVED;
		port_unplug(p);
		if (p->member_count > 0)
			port_plug(p, NULL, 0);
		for (unsigned i = 0; i < p->member_count; i++)
			p->members[i].leaving = false;
	} else if (events & PORT_EVENT_RESET) {
		reset(p, "the driver asked for a reset");
	}
	return events != 0;
}

/* Tries to add the NICs that are gone. A failure is expected, so DPDK's log lines are muted. */
static void replug(struct rp_port *p)
{
	char error[RP_PORT_ERROR_SIZE] = "";

	port_log_quiet(true);
	if (p->state == PORT_RUNNING && port_bond_member_returned(p)) {
		set_link(p, false);
		port_unplug(p);
	}
	if (p->state == PORT_UNPLUGGED && port_plug(p, error, sizeof(error)) < 0)
		RP_LOG(RP_LOG_PORT, RP_LOG_DEBUG, "%s is still absent: %s", p->nic.device.name,
			error);
	/* A reset that only restarts the device has failed. */
	if (p->state == PORT_STOPPED)
		port_start(p, NULL, 0);
	port_log_quiet(false);
}

static bool lacks_nic(const struct rp_port *p)
{
	for (unsigned i = 0; i < p->member_count; i++)
		if (!p->members[i].attached)
			return true;
	return p->state != PORT_RUNNING;
}

/* A pause begins at the check that follows an attempt, because the attempt itself can be long. */
static void replug_with_backoff(struct rp_port *p, uint64_t now_ns)
{
	if (p->replug_ns == 0) {
		unsigned doublings = RP_MIN(p->replug_attempts, REPLUG_DOUBLINGS_MAX);

		p->replug_ns = now_ns + (REPLUG_PAUSE_NS << doublings);
	} else if (now_ns >= p->replug_ns) {
		p->replug_ns = 0;
		p->replug_attempts++;
		replug(p);
	}
}

static void supervise_nics(struct rp_port *p, uint64_t now_ns)
{
	bool acted = handle_events(p, &p->nic);

	for (unsigned i = 0; i < p->member_count; i++)
		acted |= handle_events(p, &p->members[i]);
	if (!acted && p->state == PORT_RUNNING && now_ns - p->checked_ns >= CHECK_INTERVAL_NS) {
		p->checked_ns = now_ns;
		if (p->member_count == 0)
			read_counters(p, &p->nic);
		for (unsigned i = 0; i < p->member_count; i++)
			read_counters(p, &p->members[i]);
		check_refusals(p, now_ns);
		acted = transmit_has_stalled(p);
		if (acted) {
			PORT_COUNT(&p->counters, tx_timeouts, 1);
			reset(p, "a transmit queue has stopped although the link is up");
		}
	}
	if (acted || !lacks_nic(p)) {
		p->replug_ns = 0;
		p->replug_attempts = 0;
	} else {
		replug_with_backoff(p, now_ns);
	}
	if (p->kernel_socket >= 0)
		port_isolation_poll(p);
}

/* Dials the peer process of a shared-memory device again. */
static void redial(struct rp_port *p, uint64_t now_ns)
{
	/*
	 * The wait also separates two redials, so that one does not hit a peer that is answering.
	 */
	uint64_t after_ns = p->driver.redial_after_ms * RP_NS_PER_MS;
	char error[RP_PORT_ERROR_SIZE] = "";
	int rc;

	if (now_ns - p->down_since_ns < after_ns || now_ns - p->tried_ns < after_ns)
		return;
	p->tried_ns = now_ns;
	PORT_COUNT(&p->counters, redials, 1);
	port_log_quiet(true);
	if (p->driver.redial == PORT_REDIAL_REPLUG || p->state == PORT_UNPLUGGED) {
		port_unplug(p);
		p->peer_lost = false;
		rc = port_plug(p, error, sizeof(error));
	} else {
		port_stop(p);
		rc = port_start(p, error, sizeof(error));
	}
	port_log_quiet(false);
	if (rc < 0) {
		PORT_COUNT(&p->counters, redial_failures, 1);
		RP_LOG(RP_LOG_PORT, RP_LOG_DEBUG, "%s: redial: %s", p->nic.device.name, error);
	}
	port_update_link(p);
}

void rp_port_request_reset(struct rp_port *p)
{
	atomic_store(&p->reset_requested, true);
}

void port_supervise(struct rp_port *p, uint64_t now_ns)
{
	bool reset_requested = atomic_exchange(&p->reset_requested, false);

	if (reset_requested) {
		reset(p, "an operator asked for a reset");
		port_update_link(p);
		/* The other checks need the time after the reset. */
		return;
	}
	/* A shared-memory device stops when its peer process does, which no reset would fix. */
	if ((!p->driver.isolated || p->state == PORT_UNPLUGGED) && !p->redials)
		supervise_nics(p, now_ns);
	port_update_link(p);
	if (rp_port_link_up(p))
		p->down_since_ns = 0;
	else if (p->down_since_ns == 0)
		p->down_since_ns = now_ns;
	else if (p->redials)
		redial(p, now_ns);
}

enum rp_port_link_event rp_port_link_event(struct rp_port_queue *q)
{
	uint64_t link_ups = LOAD(q->port->counters.link_ups);
	uint64_t failovers = LOAD(q->port->counters.bond_failovers);
	enum rp_port_link_event event = link_ups != q->link_ups_seen	 ? RP_PORT_LINK_CAME_UP
					: failovers != q->failovers_seen ? RP_PORT_LINK_FAILED_OVER
									 : RP_PORT_LINK_UNCHANGED;

	q->link_ups_seen = link_ups;
	q->failovers_seen = failovers;
	return event;
}

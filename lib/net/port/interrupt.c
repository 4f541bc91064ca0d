/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Receive interrupts, which let an idle shard sleep until a frame arrives. Each queue has an epoll
 * descriptor that lives as long as the port, because the device's own descriptor can be closed
 * while a shard sleeps.
 */
#include <errno.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <rte_ethdev.h>

#include <base/util/log.h>
#include <net/port/quiesce.h>

#include "port_priv.h"

#define UNREGISTER_PAUSE_US 1000

bool port_wants_interrupts(const struct rp_port *p)
{
	return p->config.rx_interrupts && p->driver.rx_interrupts;
}

/*
 * The vhost library frees a departed peer's rings after this event, and does not wait for a shard
 * that is switching the interrupt of those rings. Quiescing waits for such a shard.
 */
static int on_link_event(uint16_t id, enum rte_eth_event_type type, void *arg, void *ret)
{
	rp_quiesce_all();
	rp_quiesce_release();
	return 0;
}

void port_interrupts_start(struct rp_port *p)
{
	if (!port_wants_interrupts(p))
		return;
	rte_eth_dev_callback_register(p->nic.ethdev_id, RTE_ETH_EVENT_INTR_LSC, on_link_event, p);
	for (uint16_t i = 0; i < p->queue_count; i++) {
		struct rp_port_queue *q = &p->queues[i];
		/*
		 * Nobody resets the eventfd of a real interrupt, so only its edges count. A device
		 * that cannot switch its interrupt provides the descriptor from which it reads
		 * frames.
		 */
		bool edges = rte_eth_dev_rx_intr_disable(p->nic.ethdev_id, i) != -ENOTSUP;
		struct epoll_event event = {.events = edges ? EPOLLIN | EPOLLET : EPOLLIN};

		if (q->epoll_fd < 0)
			q->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
		q->interrupt_fd = rte_eth_dev_rx_intr_ctl_q_get_fd(p->nic.ethdev_id, i);
		q->interrupts = epoll_ctl(q->epoll_fd, EPOLL_CTL_ADD, q->interrupt_fd, &event) == 0;
		if (!q->interrupts)
			RP_LOG(RP_LOG_PORT, RP_LOG_WARNING,
				"%s: queue %u has no receive interrupt, so its shard polls while idle",
				p->nic.device.name, i);
	}
}

void port_interrupts_stop(struct rp_port *p)
{
	if (!port_wants_interrupts(p))
		return;
	for (uint16_t i = 0; i < p->queue_count; i++) {
		struct rp_port_queue *q = &p->queues[i];

		if (q->interrupts)
			epoll_ctl(q->epoll_fd, EPOLL_CTL_DEL, q->interrupt_fd, NULL);
		q->interrupts = false;
	}
	while (rte_eth_dev_callback_unregister(
		       p->nic.ethdev_id, RTE_ETH_EVENT_INTR_LSC, on_link_event, p) == -EAGAIN)
		usleep(UNREGISTER_PAUSE_US);
}

int rp_port_interrupt_enable(struct rp_port_queue *q)
{
	/* A peer that connects later would not know that the interrupt is enabled. */
	if (!q->running || !q->interrupts || !rp_port_link_up(q->port))
		return -1;
	(void)rte_eth_dev_rx_intr_enable(q->ethdev_id, q->index);
	/* The sender writes a frame and then reads the interrupt's flag, so do the reverse. */
	atomic_thread_fence(memory_order_seq_cst);
	return q->epoll_fd;
}

void rp_port_interrupt_disable(struct rp_port_queue *q, bool raised)
{
	struct epoll_event event;

	if (q->running)
		(void)rte_eth_dev_rx_intr_disable(q->ethdev_id, q->index);
	if (!raised)
		return;
	PORT_COUNT(&q->counters, rx_interrupts, 1);
	(void)epoll_wait(q->epoll_fd, &event, 1, 0);
}

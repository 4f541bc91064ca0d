/* SPDX-License-Identifier: Apache-2.0 */

/* The operations with which the conformance tests emulate the socket API. */

#include <errno.h>

#include <net/tcp/tcp_priv.h>

#include "tcp_support.h"

int rp_tcp_unlisten(struct rp_tcp_stack *s, uint16_t port, uint64_t now_ns)
{
	struct tcp_listener *l = tcp_listener_find(s, port);

	if (!l)
		return -ENOENT;
	for (uint32_t i = 0; l->half_open > 0 && i < s->conn_top; i++) {
		struct tcp_conn *c = &s->conns[i];

		if (!c->base.transport || c->flags & TCPF_DEAD || c->listener != l)
			continue;
		if (tcp_synchronized(c))
			tcp_send_control(c, c->snd_nxt, TCP_RST | TCP_ACK, now_ns);
		tcp_conn_kill(c);
	}
	l->port = 0;
	return 0;
}

void rp_tcp_shutdown(struct rp_conn *conn, uint64_t now_ns)
{
	struct tcp_conn *c = tcp_conn_of(conn);

	if (c->flags & (TCPF_FIN_QUEUED | TCPF_DEAD | TCPF_EV_CLOSE))
		return;
	rp_tcp_ops->close(conn, now_ns);
	c->half_closed = true;
}

void rp_tcp_set_keepalive(struct rp_conn *conn, uint64_t idle_ns, uint64_t interval_ns,
	uint32_t probes, uint64_t now_ns)
{
	struct tcp_conn *c = tcp_conn_of(conn);

	if (c->state == TCPS_CLOSED)
		return;
	tcp_keepalive_set(c, idle_ns, interval_ns, probes);
	tcp_keepalive_start(c, now_ns);
	tcp_arm(c, now_ns);
}

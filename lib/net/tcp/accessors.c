/* SPDX-License-Identifier: Apache-2.0 */

/* Accessors for the parts of a stack, whose struct is private. */

#include <net/tcp/tcp_priv.h>

struct rp_transport *rp_tcp_transport(struct rp_tcp_stack *s)
{
	return &s->transport;
}

struct rp_net *rp_tcp_net(struct rp_tcp_stack *s)
{
	return s->net;
}

const struct rp_tcp_counters *rp_tcp_counters(const struct rp_tcp_stack *s)
{
	return s->counters;
}

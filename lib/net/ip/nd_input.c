/* SPDX-License-Identifier: Apache-2.0 */
#include <net/ip/net_priv.h>

/*
 * Processing of received neighbour discovery messages (RFC 4861 section 7), including duplicate
 * address detection (RFC 4862 section 5.4). Routes are static, so router messages and redirects are
 * counted and ignored. nd_output.c builds the outgoing messages.
 */

#define ND_OPTIONS_BYTES_MAX 1024

/* A parsed neighbour solicitation or advertisement. */
struct nd_message {
	union rp_ip target;
	uint8_t flags;
	bool has_mac;
	uint8_t mac[6]; /* from the source (solicitation) or target (advertisement) option */
};

/*
 * Extracts the link-layer address option of type `wanted` and skips other options (RFC 4861 section
 * 4.6). Returns false if an option is malformed.
 */
static bool nd_options(
	const uint8_t *p, unsigned length, uint8_t wanted, struct nd_message *message)
{
	while (length > 0) {
		unsigned n;

		if (length < 8 || p[1] == 0 || p[1] * 8u > length)
			return false;
		n = p[1] * 8u;
		if (p[0] == wanted && n == ND_LINK_OPTION_BYTES) {
			message->has_mac = true;
			memcpy(message->mac, p + 2, 6);
			if (p[2] & 1)
				return false;
		}
		p += n;
		length -= n;
	}
	return true;
}

/* Parses and validates a message (RFC 4861 sections 7.1.1 and 7.1.2). */
static bool nd_parse(const struct icmp6_in *in, uint8_t type, struct nd_message *message)
{
	uint8_t b[ND_BYTES + ND_OPTIONS_BYTES_MAX];
	bool solicitation = type == ND_SOLICITATION, unspecified;

	*message = (struct nd_message){0};
	if (in->hop_limit != ND_HOP_LIMIT || in->length < ND_BYTES || in->length > sizeof(b))
		return false;
	rp_mbuf_copy_out(in->m, in->offset, b, in->length);
	message->flags = b[4];
	message->target = net_ip_from_bytes(b + 8);
	if (b[1] != 0 || message->target.q[0] == 0 || net_is_multicast6(&message->target) ||
		!nd_options(b + ND_BYTES, in->length - ND_BYTES,
			solicitation ? ND_OPTION_SOURCE : ND_OPTION_TARGET, message))
		return false;
	unspecified = in->src.q[0] == 0;
	if (solicitation && unspecified) {
		union rp_ip group = net_solicited_node(&message->target);

		return rp_ip_equal(&in->dst, &group) && !message->has_mac;
	}
	return !unspecified && !(!solicitation && in->local < 0 && message->flags & ND_SOLICITED);
}

/* Handles a neighbour solicitation (RFC 4861 section 7.2.3, RFC 4862 section 5.4.3). */
static void nd_solicited(struct rp_net *net, const struct icmp6_in *in,
	const struct nd_message *message, uint64_t now_ns)
{
	int local = net_addr_find(net, &message->target);
	bool probe = in->src.q[0] == 0;
	struct net_addr *own = local < 0 ? NULL : &net->addrs[local];

	if (!own || own->state == NET_ADDR_DUPLICATE) {
		net->counters->drop_nd_target++;
		return;
	}
	if (own->state == NET_ADDR_TENTATIVE) {
		/* A probe from another MAC address is a conflict; a looped-back probe is not. */
		if (probe && memcmp(in->mac, net->iface.mac, 6))
			net_addr_claimed(net, own, in->mac, now_ns);
		else
			net->counters->drop_nd_target++;
		return;
	}
	net->counters->nd_adverts++;
	if (probe) {
		nd_advertise(net, &own->ip, NULL, NULL, ND_OVERRIDE);
		return;
	}
	if (message->has_mac && net_on_link(net, &in->src)) {
		struct neigh_update update = {
			.ip = &in->src,
			.mac = message->mac,
			.override = true,
			.create = true,
		};

		neigh_learn(net, &update, now_ns);
	}
	nd_advertise(net, &own->ip, &in->src, message->has_mac ? message->mac : in->mac,
		ND_SOLICITED | ND_OVERRIDE);
}

/* Handles a neighbour advertisement (RFC 4861 section 7.2.5, RFC 4862 section 5.4.4). */
static void nd_advertised(struct rp_net *net, const struct icmp6_in *in,
	const struct nd_message *message, uint64_t now_ns)
{
	int local = net_addr_find(net, &message->target);
	struct neigh_update update = {
		.ip = &message->target,
		.mac = message->has_mac ? message->mac : NULL,
		.solicited = message->flags & ND_SOLICITED,
		.override = message->flags & ND_OVERRIDE,
		.announced = message->flags & ND_OVERRIDE,
	};

	if (local >= 0) {
		/* Ignore a looped-back announcement. */
		if (memcmp(in->mac, net->iface.mac, 6))
			net_addr_claimed(net, &net->addrs[local], in->mac, now_ns);
		return;
	}
	if (!net_on_link(net, &message->target)) {
		net->counters->drop_nd_target++;
		return;
	}
	neigh_learn(net, &update, now_ns);
}

void nd_input(struct rp_net *net, const struct icmp6_in *in, uint8_t type, uint64_t now_ns)
{
	struct rp_net_counters *c = net->counters;
	struct nd_message message;

	if (type == ND_ROUTER_SOLICITATION || type == ND_ROUTER_ADVERTISEMENT) {
		c->drop_nd_router++;
	} else if (type == ND_REDIRECT) {
		c->drop_nd_redirect++;
	} else if (!nd_parse(in, type, &message)) {
		c->drop_nd_malformed++;
	} else if (type == ND_SOLICITATION) {
		nd_solicited(net, in, &message, now_ns);
	} else {
		nd_advertised(net, in, &message, now_ns);
	}
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Derives the cause of a missing link from the records, the ports and the bundle; see
 * link_reason.h.
 */

#include <stdio.h>
#include <string.h>

#include <node/control/cluster/link_mismatch.h>
#include <node/control/cluster/link_reason.h>
#include <node/control/cluster/peers.h>

static bool has_common_transport(const struct control_env *env, const struct rp_node_record *peer)
{
	if (env->config.transport_tcp && peer->tcp_count > 0)
		return true;
	return env->config.transport_ktcp && peer->ktcp.family != 0;
}

static bool are_all_ports_down(const struct control_env *env, const struct rp_link_info *bundle)
{
	for (unsigned i = 0; i < bundle->path_count; i++) {
		const struct rp_link_path_info *path = &bundle->paths[i];

		/* The dialing peer reports the paths, so the index of a port is not trusted. */
		if (path->kernel || path->port >= env->config.port_count)
			return false;
		if (rp_port_link_up(env->config.ports[path->port]))
			return false;
	}
	return bundle->path_count > 0;
}

/* `peer` is NULL while the peer's record is unknown. */
static enum control_link_cause link_cause_of(const struct control_env *env,
	const struct rp_link_info *bundle, const struct rp_node_record *peer, bool has_mismatch)
{
	if (bundle->up)
		return CONTROL_LINK_UP;
	if (peer && peer->tcp_count == 0 && peer->ktcp.family == 0)
		return CONTROL_LINK_NOT_OFFERED;
	if (peer && !has_common_transport(env, peer))
		return CONTROL_LINK_OTHER_TRANSPORT;
	if (has_mismatch)
		return CONTROL_LINK_MISMATCH;
	if (!control_peer_channel(env->peers, bundle->node))
		return CONTROL_LINK_PEER_DOWN;
	if (peer && peer->tcp_count > 0 && env->config.transport_tcp && bundle->path_count == 0)
		return CONTROL_LINK_NO_ROUTE;
	if (are_all_ports_down(env, bundle))
		return CONTROL_LINK_PORT_DOWN;
	if (bundle->held_until_ns != 0)
		return CONTROL_LINK_HELD_DOWN;
	if (bundle->last_refusal != RP_LINK_REFUSAL_NONE)
		return CONTROL_LINK_REFUSED;
	return CONTROL_LINK_SILENT;
}

static void describe_no_route(const struct control_env *env, const struct rp_node_record *peer,
	char *text, size_t text_size)
{
	const struct rp_conf_port *port = &env->conf->ports[0];
	const struct rp_conf_list *own = port->ipv4.count > 0 ? &port->ipv4 : &port->ipv6;
	char address[64];

	rp_endpoint_format(&peer->tcp[0].endpoint, address, sizeof(address));
	snprintf(text, text_size,
		"no route to %s: no port has that subnet or a gateway to it, and ports[0] has %s",
		address, own->count > 0 ? own->items[0] : "no address");
}

/* The node with the lower id dials. The other node cannot tell more than that nothing arrives. */
static void describe_silence(const struct control_env *env, const struct rp_link_info *bundle,
	char *text, size_t text_size)
{
	char address[64] = "the peer's link address";

	if (bundle->path_count > 0 && bundle->paths[0].peer.family != 0)
		rp_endpoint_format(&bundle->paths[0].peer, address, sizeof(address));
	if (env->config.self.node < bundle->node)
		snprintf(text, text_size, "cannot connect to %s", address);
	else
		snprintf(text, text_size, "the peer dials, and no link has come from %s", address);
}

static void append_last_failure(const struct rp_link_info *bundle, char *text, size_t text_size)
{
	size_t length = strlen(text);

	if (bundle->downs > 0)
		snprintf(text + length, text_size - length, " (last failure: %s)",
			rp_link_down_text(bundle->last_down));
}

enum control_link_cause control_link_reason(const struct control_env *env,
	const struct rp_link_info *bundle, char *text, size_t text_size)
{
	struct rp_node_record peer = {0};
	bool is_known =
		rp_queue_proxy_node_get(control_queue_proxy(env->host), bundle->node, &peer);
	enum control_link_cause cause;

	control_link_mismatch(env, bundle->node, text, text_size);
	cause = link_cause_of(env, bundle, is_known ? &peer : NULL, text[0] != '\0');
	switch (cause) {
	case CONTROL_LINK_UP:
		text[0] = '\0';
		break;
	case CONTROL_LINK_NOT_OFFERED:
		snprintf(text, text_size, "the peer offers no links");
		break;
	case CONTROL_LINK_OTHER_TRANSPORT:
		snprintf(text, text_size, "only one of the two nodes has a DPDK port");
		break;
	case CONTROL_LINK_MISMATCH:
		break;
	case CONTROL_LINK_PEER_DOWN:
		snprintf(text, text_size, "the peer is unreachable, also at its peer URL");
		append_last_failure(bundle, text, text_size);
		break;
	case CONTROL_LINK_NO_ROUTE:
		describe_no_route(env, &peer, text, text_size);
		break;
	case CONTROL_LINK_PORT_DOWN:
		snprintf(text, text_size, "ports[%u] is down", bundle->paths[0].port);
		break;
	case CONTROL_LINK_HELD_DOWN:
		snprintf(text, text_size, "flapping or lossy, and held down");
		append_last_failure(bundle, text, text_size);
		break;
	case CONTROL_LINK_REFUSED:
		snprintf(text, text_size, "link refused: %s",
			rp_link_refusal_text(bundle->last_refusal));
		break;
	case CONTROL_LINK_SILENT:
		describe_silence(env, bundle, text, text_size);
		append_last_failure(bundle, text, text_size);
		break;
	}
	return cause;
}

int control_link_only_port(const struct control_env *env, const struct rp_link_info *bundle)
{
	if (bundle->path_count == 0)
		return env->config.port_count == 1 ? 0 : -1;
	for (unsigned i = 0; i < bundle->path_count; i++) {
		if (bundle->paths[i].kernel || bundle->paths[i].port != bundle->paths[0].port)
			return -1;
	}
	return bundle->paths[0].port;
}

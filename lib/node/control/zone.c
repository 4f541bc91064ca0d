/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Finds the zone of a peer; see zone.h.
 */

#include <stdio.h>
#include <string.h>

#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <node/control/zone.h>

/*
 * host[:port]=zone: 2 when host and port are the peer's, 1 when the host is and no port is named,
 * else 0. The configuration was checked.
 */
static unsigned label_match_rank(
	const char *label, const struct rp_conf_endpoint *peer, const char **zone)
{
	const char *equal = strrchr(label, '=');
	struct rp_conf_endpoint e, at = *peer;
	char host[300];

	snprintf(host, sizeof(host), "%.*s", (int)(equal - label), label);
	*zone = equal + 1;
	if (rp_conf_endpoint_parse(host, 0, &e) != 0)
		return 0;
	if (e.port != 0)
		return rp_conf_endpoint_equal(&e, peer) ? 2 : 0;
	at.port = 0;
	return rp_conf_endpoint_equal(&e, &at) ? 1 : 0;
}

/* The zone of the peer with that address, as the configuration has it; "": it says none. */
static const char *label_of(const struct rp_conf *c, const char *address)
{
	struct rp_conf_endpoint peer;
	const char *best = "";
	unsigned best_fit = 0;

	if (rp_conf_endpoint_parse(address, 2379, &peer) != 0)
		return "";
	for (unsigned i = 0; i < c->peer_zones.count; i++) {
		const char *zone;
		unsigned fit = label_match_rank(c->peer_zones.items[i], &peer, &zone);

		if (fit <= best_fit)
			continue;
		best_fit = fit;
		best = zone;
	}
	return best;
}

/*
 * Zones are worth something where all nodes see the same: a queue's dispatcher that one of them may
 * hear of, and another may not, serves neither well. So a node says its own zone in its record, and
 * where peer_zones here says otherwise the peer is not known to be in the zone, and people are
 * told.
 */
static bool zone_of_peer(
	const struct rp_conf *c, const struct control_peer *p, char *text, size_t text_size)
{
	const char *label = label_of(c, p->address);
	bool inside = label[0] != '\0' && strcmp(label, c->zone) == 0, agrees;
	struct rp_node_record r;

	text[0] = '\0';
	if (p->node == 0 || !rp_broker_node_get(p->ctl->broker, p->node, &r) || r.zone[0] == '\0')
		return inside;
	/* Of what is too long for a record the beginning counts. */
	agrees = strncmp(c->zone, r.zone, sizeof(r.zone) - 1) == 0;
	if (inside != agrees)
		snprintf(text, text_size, "%s of %s, which says of itself %s",
			label[0] != '\0' ? label : "nothing", p->address, r.zone);
	return inside && agrees;
}

bool control_zone_update(struct control_peer *p, const struct rp_conf *c)
{
	bool was = p->in_zone;
	char text[sizeof(p->zones)];

	p->in_zone = zone_of_peer(c, p, text, sizeof(text));
	if (c->zone_prefix.count == 0)
		text[0] = '\0';
	if (strcmp(text, p->zones) != 0) {
		snprintf(p->zones, sizeof(p->zones), "%s", text);
		if (text[0] != '\0')
			RP_LOG(RP_LOG_REPL, RP_LOG_ERROR,
				"zone %s: peer_zones says %s: it counts as outside, and keys below "
				"zone_prefix do not go there; give all nodes of a zone the same "
				"peer_zones",
				c->zone, text);
	}
	return p->in_zone != was;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Selection of the local port for an outgoing connection. The order is unpredictable (RFC 6056,
 * algorithm 3), and the port must steer the flow to the right shards; see net/ip/place.h.
 */

#include <errno.h>

#include <base/util/siphash.h>
#include <net/tcp/tcp_priv.h>

/*
 * Returns true if a port suits connection number `parallel`. A bond selects the member by the XOR
 * of all bytes of the addresses and ports, modulo the number of members. Consecutive values of the
 * lowest two bits therefore take turns among two or four members, in both directions.
 */
static bool port_spreads(uint16_t port, uint8_t parallel)
{
	return parallel == 0 || ((port ^ port >> 8 ^ parallel) & 3) == 0;
}

/*
 * Searches for a free port and stores it in key->local_port. Returns 0 if there is none. *waiting
 * receives the index of the first reusable TIME-WAIT record found.
 */
static uint16_t port_search(struct rp_tcp_stack *s, const struct rp_conn_options *far,
	struct flow_key *key, uint32_t *waiting, uint64_t now_ns)
{
	struct rp_place_search_config c = {
		.local = rp_net_local(s->net, key->local),
		.remote = &key->remote,
		.remote_port = key->remote_port,
		.port_first = s->config.port_first,
		.port_last = s->config.port_last,
		.step = s->port_counter,
		.near = {.place = s->config.place, .shards = 1ull << s->config.shard},
	};
	struct rp_place_search search;

	if (far)
		c.far = (struct rp_place_end){far->far_place, far->far_shards};
	key->local_port = 0;
	c.salt = (uint32_t)rp_siphash24(s->config.secret, key, sizeof(*key));
	rp_place_search_begin(&search, &c);
	while ((key->local_port = rp_place_search_next(&search))) {
		uint32_t index;

		if (tcp_listener_find(s, key->local_port) ||
			(far && !port_spreads(key->local_port, far->parallel)))
			continue;
		index = flow_find(&s->flows, key, flow_hash(&s->flows, key));
		if (index == FLOW_NONE)
			break;
		if (*waiting == FLOW_NONE && index >= s->config.connections_max &&
			tcp_tw_reusable(s, index - s->config.connections_max, now_ns))
			*waiting = index - s->config.connections_max;
	}
	s->port_counter = search.step;
	return key->local_port;
}

uint16_t tcp_pick_port(struct rp_tcp_stack *s, const struct rp_conn_options *options,
	struct flow_key *key, bool *reused, uint32_t *isn_min, uint64_t now_ns)
{
	const struct rp_conn_options *far =
		options && (options->far_place || options->parallel) ? options : NULL;
	uint32_t waiting = FLOW_NONE;

	*reused = false;
	if (port_search(s, far, key, &waiting, now_ns))
		return key->local_port;
	if (far && waiting == FLOW_NONE) {
		/*
		 * Ignore the peer's placement. The peer will redirect the packets between its
		 * shards.
		 */
		s->counters->ports_misplaced++;
		if (port_search(s, NULL, key, &waiting, now_ns))
			return key->local_port;
	}
	if (waiting == FLOW_NONE)
		return 0;
	key->local_port = s->tws[waiting].key.local_port;
	*reused = true;
	*isn_min = s->tws[waiting].snd_nxt;
	s->counters->time_wait_reused++;
	tcp_tw_drop(s, waiting);
	return key->local_port;
}

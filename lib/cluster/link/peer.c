/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A shard's table of peers, the allocation of their lines, and the choice of a link's owner.
 *
 * An entry is also created when a message from another shard names an unknown node, because shards
 * learn of a peer at different times. Removed and unused entries stay until the table needs the
 * space.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/mbuf.h>

#include "link_priv.h"

static struct link_line *line_create(struct link_peer *p, uint8_t link)
{
	struct link_line *line = calloc(1, sizeof(*line));
	uint32_t capacity = 1;

	if (!line)
		return NULL;
	while (capacity <
		(link_is_monitor(link) ? LINK_MONITOR_FRAMES : p->links->config.posted_frames))
		capacity *= 2;
	line->ring = calloc(capacity, sizeof(struct rte_mbuf *));
	if (!line->ring) {
		free(line);
		return NULL;
	}
	line->ring_mask = capacity - 1;
	line->peer = p;
	line->link = link;
	rp_list_init(&line->dirty);
	return line;
}

struct link_line *link_line_get(struct link_peer *p, uint8_t link)
{
	if (!p->lines[link])
		p->lines[link] = line_create(p, link);
	return p->lines[link];
}

void link_line_drop(struct link_line *line)
{
	line->peer->links->counters.frames_dropped += line->waiting;
	line->waiting = 0;
	while (line->head != line->tail)
		rte_pktmbuf_free(line->ring[line->head++ & line->ring_mask]);
	rte_pktmbuf_free(line->pending);
	line->pending = NULL;
	rp_list_unlink(&line->dirty);
}

static void line_free(struct link_line *line)
{
	if (!line)
		return;
	link_line_drop(line);
	free(line->ring);
	free(line);
}

void link_peer_free_lines(struct link_peer *p)
{
	for (unsigned j = 0; j < LINK_LINES_MAX; j++) {
		line_free(p->lines[j]);
		p->lines[j] = NULL;
	}
}

struct link_peer *link_peer_of(const struct rp_links *l, uint64_t node)
{
	struct rp_hmap_node *n = rp_hmap_find(&l->by_node, node);

	return n ? RP_CONTAINER_OF(n, struct link_peer, by_node) : NULL;
}

/*
 * Frees an entry that is not added and has no bundle or connection. Returns false if none exists.
 */
static bool peer_evict(struct rp_links *l)
{
	for (uint32_t i = 0; i < l->peer_count; i++) {
		struct link_peer *p = l->peers[i];
		bool used = p->added || p->up || p->moving || p->lead.state != LINK_LEAD_IDLE;

		for (unsigned j = 0; j < LINK_LINES_MAX; j++)
			used |= p->lines[j] && p->lines[j]->conn;
		if (used)
			continue;
		l->peers[i] = l->peers[--l->peer_count];
		rp_hmap_remove(&l->by_node, &p->by_node);
		link_peer_free_lines(p);
		free(p);
		return true;
	}
	return false;
}

static struct link_peer *peer_create(struct rp_links *l, uint64_t node)
{
	struct link_peer *p = calloc(1, sizeof(*p));

	if (!p)
		return NULL;
	p->links = l;
	p->node = node;
	p->per_peer = p->dial_links = l->config.per_peer;
	p->lead.redial_at_ns = p->lead.deadline_ns = RP_NEVER;
	p->lead.redial_wait_ns = l->config.redial_ns_min;
	l->peers[l->peer_count++] = p;
	rp_hmap_insert(&l->by_node, &p->by_node, node);
	return p;
}

struct link_peer *link_peer_get(struct rp_links *l, uint64_t node)
{
	struct link_peer *p = link_peer_of(l, node);

	if (p || (l->peer_count == l->config.peers_max && !peer_evict(l)))
		return p;
	return peer_create(l, node);
}

uint32_t link_peer_rank(const struct link_peer *p)
{
	const struct rp_links *l = p->links;
	uint32_t rank = 0;

	for (uint32_t i = 0; i < l->peer_count; i++)
		rank += l->peers[i]->added && l->peers[i]->node < p->node;
	return rank;
}

int rp_link_place(uint32_t rank, uint32_t link, uint32_t per_peer, uint32_t shards, uint32_t usable,
	bool skip_shard_zero)
{
	uint8_t fit[RP_SHARDS_MAX];
	uint32_t n = 0, first;

	for (uint32_t s = 0; s < shards; s++)
		if (usable >> s & 1 && link_in_range(s, shards, link, per_peer))
			fit[n++] = (uint8_t)s;
	/* If the range has no usable shard, take the first usable shard of any range. */
	for (uint32_t s = 0; n == 0 && s < shards; s++)
		if (usable >> s & 1)
			fit[n++] = (uint8_t)s;
	if (n == 0)
		return -ENOENT;
	first = skip_shard_zero && n > 1 && fit[0] == 0 ? 1 : 0;
	return fit[first + rank % (n - first)];
}

bool link_same_host(const struct rp_endpoint *a, const struct rp_endpoint *b)
{
	size_t length = a->family == 4 ? 4 : sizeof(a->addr);

	return a->family == b->family && memcmp(a->addr, b->addr, length) == 0;
}

static bool peer_has_address(const struct link_peer *p, const struct rp_endpoint *source)
{
	for (unsigned i = 0; i < p->path_count; i++)
		if (link_same_host(&p->paths[i].route.endpoint, source))
			return true;
	return link_same_host(&p->host_address, source) || link_same_host(&p->last_source, source);
}

bool link_is_peer_address(const struct rp_links *l, const struct rp_endpoint *source)
{
	for (uint32_t i = 0; i < l->peer_count; i++)
		if (l->peers[i]->added && peer_has_address(l->peers[i], source))
			return true;
	return false;
}

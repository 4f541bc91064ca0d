/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The fixed pool of connections, and the two ways to end a connection: close and abort.
 *
 * A callback can end the connection that its caller is still processing. Such callers bracket their
 * work with link_conn_enter() and link_conn_leave(), which delays the reuse of the entry.
 */

#include <base/util/assert.h>
#include <base/util/mbuf.h>

#include "link_priv.h"

void link_arm_timer(struct rp_links *l, uint64_t deadline_ns)
{
	l->deadline_ns = RP_MIN(l->deadline_ns, deadline_ns);
}

struct link_conn *link_conn_new(struct rp_links *l)
{
	struct rp_list *n = rp_list_pop_front(&l->conns_free);
	struct link_conn *c;

	if (!n)
		return NULL;
	c = rp_list_entry(n, struct link_conn, entry);
	*c = (struct link_conn){
		.links = l, .deadline_ns = RP_NEVER, .generation = c->generation + 1};
	rp_list_init(&c->entry);
	return c;
}

void link_conn_free(struct link_conn *c)
{
	rte_pktmbuf_free(c->rx);
	c->rx = NULL;
	link_tls_end(c);
	c->conn = NULL;
	c->line = NULL;
	c->state = LINK_FREE;
	rp_list_unlink(&c->entry);
	if (c->depth == 0)
		rp_list_push_back(&c->links->conns_free, &c->entry);
}

void link_conn_enter(struct link_conn *c)
{
	c->depth++;
}

void link_conn_leave(struct link_conn *c)
{
	RP_ASSERT(c->depth > 0);
	if (--c->depth == 0 && c->state == LINK_FREE)
		rp_list_push_back(&c->links->conns_free, &c->entry);
}

/* Unlinks a connection from its line or from the list of inbound handshakes. */
static void conn_detach(struct link_conn *c)
{
	if (!c->line && c->state >= LINK_PREAMBLE && c->state <= LINK_DECIDE)
		c->links->handshake_count--;
	rp_list_unlink(&c->entry);
	if (c->line && c->line->conn == c)
		c->line->conn = NULL;
	c->line = NULL;
}

void link_conn_close(struct link_conn *c, uint64_t now_ns)
{
	struct rp_links *l = c->links;

	conn_detach(c);
	c->state = LINK_CLOSING;
	c->deadline_ns = now_ns + l->config.handshake_grace_ns;
	link_arm_timer(l, c->deadline_ns);
	rp_list_push_back(&l->closing, &c->entry);
	rte_pktmbuf_free(c->rx);
	c->rx = NULL;
	link_tls_end(c);
	c->conn->transport->ops->close(c->conn, now_ns);
}

void link_conn_abort(struct link_conn *c, uint64_t now_ns)
{
	struct rp_conn *conn = c->conn;

	conn_detach(c);
	link_conn_free(c);
	if (conn)
		conn->transport->ops->abort(conn, now_ns);
}

struct rp_conn_options link_conn_options(const struct rp_links *l)
{
	struct rp_conn_options options = l->config.conn;

	options.user_timeout_ns = l->config.dead_after_ns;
	return options;
}

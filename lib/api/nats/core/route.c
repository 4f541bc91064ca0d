/* SPDX-License-Identifier: Apache-2.0 */

/* Passes published messages to the matching subscriptions. See route_priv.h. */

#include <api/nats/core/access_priv.h>
#include <api/nats/conn/headers_priv.h>
#include <api/nats/core/inbox_priv.h>
#include <api/nats/mesh/interest_priv.h>
#include <api/nats/core/load_priv.h>
#include <api/nats/definitions/position_priv.h>
#include <api/nats/mesh/relay_priv.h>
#include <base/util/alloc.h>
#include <api/nats/core/route_priv.h>

/* A subscriber that is far behind but still reads pauses its publishers once in this many bytes. */
#define SLOW_STEP_BYTES 65536
#define SLOW_PAUSE_NS (10 * RP_NS_PER_MS)
#define READING_NS (100 * RP_NS_PER_MS)
/* The interval at which a waiting publisher looks at a backlog again. */
#define RECHECK_NS (200 * RP_NS_PER_US)
/* A larger message waits while any destination is jammed. */
#define LARGE_BYTES 16384
/* The most members of a set that are compared for one request. */
#define MEMBERS_SCAN_MAX 4096
/* A message that has missed this many members goes to the member that is most certain to exist. */
#define FAIR_PASSES_MAX 3
/* Only peers that disagree about their interests can pass a message on this often. */
#define PASSES_MAX UINT8_MAX
#define RANK_LEAVING UINT64_MAX
#define POSTED_MAX 8192

static void cursor_start(struct nats_cursor *c, struct rp_list *list)
{
	*c = (struct nats_cursor){list->next, list};
}

/* Returns the next item of a list, or NULL at the end. */
static struct rp_list *cursor_next(struct nats_cursor *c)
{
	struct rp_list *n = c->next;

	if (n == c->end)
		return NULL;
	c->next = n->next;
	return n;
}

/* ---- Waiting connections ---- */

static bool wait(struct rp_nats_conn *conn)
{
	conn->nats->budget -= 128;
	if (rp_list_empty(&conn->waiting))
		rp_list_push_back(&conn->nats->router.waiting, &conn->waiting);
	return false;
}

static void wake_all(struct rp_nats *nats)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&nats->router.waiting)))
		nats_wake_input(rp_list_entry(n, struct rp_nats_conn, waiting));
}

static void on_recheck(struct nats_timer *timer)
{
	wake_all(RP_CONTAINER_OF(timer, struct rp_nats, router.recheck));
}

static uint64_t *pause_of(struct rp_nats *nats, uint64_t conn_id)
{
	return &nats->router.pause_until_ns[conn_id % RP_ARRAY_SIZE(nats->router.pause_until_ns)];
}

bool nats_route_admit(struct rp_nats_conn *conn, size_t bytes)
{
	struct rp_nats *nats = conn->nats;

	if (nats->router.fanout.open)
		return wait(conn);
	/* Otherwise each of many connections could add one large message to a backlog. */
	if (bytes > LARGE_BYTES && nats->relay.jammed.is_set && !conn->congested.is_set) {
		nats->relay.jammed.is_set = nats_relay_is_congested(nats, nats->relay.jammed.shard);
		conn->congested = nats->relay.jammed;
	}
	if (conn->congested.is_set)
		conn->congested.is_set = nats_relay_is_congested(nats, conn->congested.shard);
	if (conn->congested.is_set || nats->now_ns < *pause_of(nats, nats_conn_id(conn))) {
		if (!rp_wheel_armed(&nats->router.recheck.node))
			nats_timer_set(nats, &nats->router.recheck, nats->now_ns + RECHECK_NS);
		return wait(conn);
	}
	nats->relay.congested.is_set = false;
	nats->router.admitted_serial = nats->relay.serial;
	return true;
}

void nats_route_account(struct rp_nats_conn *conn)
{
	const struct nats_relay *relay = &conn->nats->relay;

	if (relay->serial != conn->nats->router.admitted_serial)
		conn->relay_serial = relay->serial;
	if (relay->congested.is_set)
		conn->congested = relay->congested;
}

bool nats_route_is_settled(struct rp_nats_conn *conn)
{
	struct rp_nats *nats = conn->nats;

	if (nats->router.fanout.open && nats->router.fanout.publisher == conn)
		return wait(conn);
	if (conn->relay_serial <= nats->relay.synced_serial)
		return true;
	nats_relay_sync(nats);
	return wait(conn);
}

/* ---- Deliveries ---- */

static bool is_receiving(const struct rp_nats_conn *conn)
{
	return conn->state < CONN_PARTING && !conn->output_ended && !conn->overflowed;
}

static bool may_receive(const struct nats_fanout *f, const struct rp_nats_conn *conn)
{
	return is_receiving(conn) &&
	       ((f->from.flags & MESSAGE_ECHO) || f->from.conn != nats_conn_id(conn));
}

/* Notes a message that a client sends or receives, so that lame-duck mode can wait for replies. */
static void count_replies(struct rp_nats_conn *conn, const struct nats_message *m)
{
	if (m->reply.length > 0) {
		conn->open_replies = nats_conn_has_open_replies(conn) ? conn->open_replies + 1 : 1;
		conn->request_ns = conn->nats->now_ns;
	} else if (nats_is_private(m->subject)) {
		conn->open_replies -= conn->open_replies > 0;
	}
}

static void write_message(struct nats_inbox *inbox, const struct nats_fanout *f)
{
	struct rp_nats_conn *conn = inbox->conn;
	const struct nats_message *m = &f->message;
	struct rp_span reply = m->reply;
	size_t header_bytes = conn->wants_headers ? m->headers.length : 0;
	size_t bytes = header_bytes + m->payload.length;
	size_t copied_bytes = header_bytes + nats_copied_bytes(m->buffer, m->payload);
	size_t earlier_bytes = nats_output_bytes(conn);
	uint8_t grant[GRANT_BYTES_MAX], *start, *p;

	if (reply.length > 0 && conn->user != f->from.user)
		reply = nats_grant_make(conn, &f->from, reply, grant);
	start = nats_output_reserve(conn, m->subject.length + inbox->sid.length + reply.length +
						  copied_bytes + FRAMING_BYTES);
	p = header_bytes ? rp_span_write(start, SPAN("HMSG ")) : rp_span_write(start, SPAN("MSG "));
	p = rp_span_write(p, m->subject);
	*p++ = ' ';
	p = rp_span_write(p, inbox->sid);
	*p++ = ' ';
	if (reply.length > 0) {
		p = rp_span_write(p, reply);
		*p++ = ' ';
	}
	if (header_bytes) {
		p = nats_put_number(p, header_bytes);
		*p++ = ' ';
	}
	p = rp_span_write(nats_put_number(p, bytes), SPAN("\r\n"));
	p = rp_span_write(p, (struct rp_span){m->headers.data, header_bytes});
	conn->nats->budget -= 64 + (int64_t)((size_t)(p - start) + copied_bytes - header_bytes) / 4;
	p = nats_output_put(conn, p, m->buffer, m->payload);
	nats_output_commit(conn, rp_span_write(p, SPAN("\r\n")));
	conn->routed_bytes += nats_output_bytes(conn) - earlier_bytes;
}

/* Gives a subscriber that is far behind, but still reads, a chance to catch up. */
static void slow_publisher(struct rp_nats_conn *conn, size_t earlier_bytes)
{
	struct rp_nats *nats = conn->nats;
	const struct record_message *from = &nats->router.fanout.from;
	size_t bytes = nats_output_bytes(conn);
	const struct nats_origin *shard;

	if (bytes > RP_MIN(nats_backlog_bytes_max(nats), nats->settings.memory_bytes) / 2 &&
		bytes / SLOW_STEP_BYTES != earlier_bytes / SLOW_STEP_BYTES &&
		(!conn->stalled_ns || nats->now_ns - conn->stalled_ns < READING_NS) &&
		(shard = nats_origin_find(nats, from->shard)))
		nats_relay_send(nats, shard->address,
			&(struct nats_record){.type = RECORD_SLOW, .id = from->conn}, NULL);
}

static void deliver(struct nats_inbox *inbox, struct nats_fanout *f)
{
	struct rp_nats_conn *conn = inbox->conn;
	size_t pending_bytes = nats_output_bytes(conn);

	f->wanted = true;
	if (pending_bytes > nats_backlog_bytes_max(conn->nats)) {
		/* The message may lie in this connection's input, so the flush closes it. */
		conn->overflowed = true;
		conn->nats->counters.core_dropped++;
		nats_wake_output(conn);
		return;
	}
	write_message(inbox, f);
	count_replies(conn, &f->message);
	if (pending_bytes > OUTPUT_CONGESTED_BYTES)
		slow_publisher(conn, pending_bytes);
	conn->nats->counters.core_deliveries++;
	nats_inbox_count(conn, inbox);
}

/* Sends the message to another shard, either for one member or for the other subscriptions. */
static void forward(struct rp_nats *nats, struct nats_fanout *f, const struct nats_interest *i)
{
	struct nats_record r = {.type = RECORD_MESSAGE, .message = f->from};
	struct nats_peer *peer = nats_relay_peer(nats, i->shard->address.node);
	struct nats_message m = f->message;
	const struct nats_inbox *inbox;
	struct nats_reply unused;

	/* The reply must not be quicker than the repeated announcement of its inbox. */
	if (peer && nats_peer_lacks_interests(nats, peer) && f->publisher &&
		(inbox = nats_inbox_find(f->publisher, m.reply, &unused)))
		nats_interest_announce(nats, peer, inbox->interest);
	m.queue = i->set->queue;
	r.message.member = i->id;
	r.message.header_bytes = (uint32_t)m.headers.length;
	nats_relay_send(nats, i->shard->address, &r, &m);
	nats->counters.core_forwarded++;
	f->wanted = true;
}

/* Returns true if the message may go to the subscriptions of an interest. */
static bool is_eligible(struct rp_nats *nats, struct nats_fanout *f, const struct nats_interest *i)
{
	struct nats_origin *shard = i->shard;

	if (f->from.audience && f->from.audience != i->user)
		return false;
	if (shard == nats->interests.own)
		return true;
	if (shard->checked_serial != f->serial) {
		shard->checked_serial = f->serial;
		shard->isolated =
			nats_relay_is_isolated(nats, f->message.subject, shard->address.node);
	}
	return !shard->forgotten && !shard->isolated;
}

/* ---- Queue groups ---- */

static struct nats_inbox *inbox_of(const struct nats_interest *member)
{
	return rp_list_entry(member->inboxes.next, struct nats_inbox, by_interest);
}

static bool member_may_receive(
	struct rp_nats *nats, struct nats_fanout *f, const struct nats_interest *i)
{
	if (!is_eligible(nats, f, i))
		return false;
	if (i->shard != nats->interests.own)
		return (f->from.flags & MESSAGE_ECHO) || f->from.conn != i->conn;
	return !rp_list_empty(&i->inboxes) && may_receive(f, inbox_of(i)->conn);
}

/* Returns true for a member that lame-duck mode is about to close, as far as this shard knows. */
static bool is_leaving(const struct rp_nats *nats, const struct nats_interest *i)
{
	const struct nats_fanout *f = &nats->router.fanout;

	if (i->shard == nats->interests.own)
		return inbox_of(i)->conn->state != CONN_OPEN;
	if (i->shard->address.node == nats->relay.self.node)
		return nats->settings.lame_duck;
	return f->scope == FANOUT_GROUP && i->shard->address.node == f->leaving_node;
}

/* Returns a number that is lower for a better member. No member is better than one with 0. */
static uint64_t rank_of(
	struct rp_nats *nats, const struct nats_fanout *f, const struct nats_interest *i)
{
	if (is_leaving(nats, i))
		return RANK_LEAVING;
	/*
	 * New members may keep leaving before the message reaches them. A member of this shard
	 * cannot be missed, and each miss of the oldest member brings one that stays nearer.
	 */
	if (f->from.passes >= FAIR_PASSES_MAX)
		return i->shard == nats->interests.own ? 0 : i->age_serial;
	return f->message.reply.length > 0 ? *nats_load_of(nats, i) : 0;
}

/*
 * Looks in a set for a better member than the best one so far. Sets with different patterns and the
 * same name are one group, for which the first such set keeps the choice. Among the members with
 * the lowest rank, the member that was chosen longest ago wins.
 */
static void choose_member(struct rp_nats *nats, struct nats_fanout *f, struct nats_set *set)
{
	struct rp_hmap_node *known = rp_hmap_find(&f->groups_by_name, set->by_name.key);
	struct nats_set *group = known ? RP_CONTAINER_OF(known, struct nats_set, by_name) : set;
	unsigned scanned = 0;
	struct rp_list *n;

	nats->budget -= 128;
	if (!known) {
		set->choice = NULL;
		set->next_set = NULL;
		set->next_group = f->groups;
		f->groups = set;
		rp_hmap_add(&f->groups_by_name, &set->by_name, set->by_name.key);
	} else {
		set->next_set = group->next_set;
		group->next_set = set;
	}
	for (n = set->interests.next; n != &set->interests && scanned++ < MEMBERS_SCAN_MAX;
		n = n->next) {
		struct nats_interest *i = rp_list_entry(n, struct nats_interest, by_set);
		uint64_t rank;

		nats->budget -= 16;
		if (!member_may_receive(nats, f, i))
			continue;
		rank = rank_of(nats, f, i);
		if (!group->choice || rank < group->choice_rank ||
			(rank == group->choice_rank &&
				i->chosen_serial < group->choice->chosen_serial)) {
			group->choice = i;
			group->choice_rank = rank;
		}
		if (rank == 0)
			break;
	}
}

/*
 * Takes a step in the search for any member that can receive the message. The group's choice may
 * have gone during a long fan-out, or all the members that were compared may have gone before.
 * Returns true when the search has ended, with a new choice or with NULL.
 */
static bool search_substitute(struct rp_nats *nats, struct nats_fanout *f, struct nats_set *group)
{
	struct nats_interest *i;
	struct rp_list *n;

	if (!f->searched) {
		group->choice = NULL;
		f->searched = group;
		cursor_start(&f->members, &group->interests);
	}
	n = cursor_next(&f->members);
	if (!n) {
		f->searched = f->searched->next_set;
		if (f->searched)
			cursor_start(&f->members, &f->searched->interests);
		return !f->searched;
	}
	i = rp_list_entry(n, struct nats_interest, by_set);
	if (!member_may_receive(nats, f, i))
		return false;
	group->choice = i;
	f->searched = NULL;
	return true;
}

/*
 * Returns the publisher's shard if a message that has missed its member can go back there, or NULL.
 * That shard gets the withdrawal of the member first, so it never makes the same choice again. Its
 * next copy also stays behind the announcement of the requester's inbox.
 */
static const struct nats_origin *return_address(struct rp_nats *nats, const struct nats_fanout *f)
{
	const struct nats_origin *origin = nats_origin_find(nats, f->from.shard);

	if (!origin || origin == nats->interests.own)
		return NULL;
	if (origin->address.node == nats->relay.self.node)
		return origin;
	return nats_relay_peer(nats, origin->address.node) ? origin : NULL;
}

static void send_back(struct rp_nats *nats, struct nats_fanout *f, const struct nats_origin *origin)
{
	struct nats_record r = {.type = RECORD_MESSAGE, .message = f->from};

	r.message.member = 0;
	r.message.flags |= nats->settings.lame_duck ? MESSAGE_LEAVING : 0;
	nats_relay_send(nats, origin->address, &r, &f->message);
	nats->counters.core_forwarded++;
}

/* Passes the message to the chosen member of a group. */
static void serve_member(struct rp_nats *nats, struct nats_fanout *f, struct nats_interest *i)
{
	/* The message goes to another shard only by way of its publisher's shard. */
	if (f->scope == FANOUT_GROUP && i->shard != nats->interests.own && return_address(nats, f))
		return;
	i->chosen_serial = f->serial;
	rp_list_remove(&i->by_set);
	rp_list_push_back(&i->set->interests, &i->by_set);
	if (f->message.reply.length > 0 && f->from.shard == nats->interests.own->by_id.key)
		nats_load_add(nats, i, f->message.reply);
	if (i->shard == nats->interests.own)
		deliver(inbox_of(i), f);
	else
		forward(nats, f, i);
}

static void serve_group(struct rp_nats *nats, struct nats_fanout *f)
{
	struct nats_set *group = f->groups;
	bool has_member = group->choice && member_may_receive(nats, f, group->choice);

	if (!has_member) {
		bool has_ended = search_substitute(nats, f, group);

		if (!has_ended)
			return;
	}
	nats->budget -= 64;
	f->groups = group->next_group;
	rp_hmap_remove(&f->groups_by_name, &group->by_name);
	if (group->choice)
		serve_member(nats, f, group->choice);
}

/* ---- The fan-out ---- */

static void visit_interest(struct rp_nats *nats, struct nats_fanout *f, struct nats_interest *i)
{
	if (i->shard == nats->interests.own) {
		if (is_eligible(nats, f, i))
			cursor_start(&f->inboxes, &i->inboxes);
	} else if (f->scope == FANOUT_ALL && i->shard->served_serial != f->serial &&
		   is_eligible(nats, f, i)) {
		i->shard->served_serial = f->serial;
		forward(nats, f, i);
	}
}

static void visit_set(struct rp_nats *nats, struct nats_fanout *f, struct nats_set *set)
{
	if (set->queue.length == 0 && f->scope != FANOUT_GROUP)
		cursor_start(&f->interests, &set->interests);
	else if (set->queue.length > 0 &&
		 (f->scope == FANOUT_ALL || rp_span_equal(set->queue, f->message.queue)))
		choose_member(nats, f, set);
}

/* Takes one small step, at the innermost level that has work. Returns false at the end. */
static bool fanout_advance(struct rp_nats *nats, struct nats_fanout *f)
{
	struct nats_branch *branch;
	struct rp_list *n;

	if ((n = cursor_next(&f->inboxes))) {
		struct nats_inbox *inbox = rp_list_entry(n, struct nats_inbox, by_interest);

		if (may_receive(f, inbox->conn))
			deliver(inbox, f);
	} else if ((n = cursor_next(&f->interests))) {
		visit_interest(nats, f, rp_list_entry(n, struct nats_interest, by_set));
	} else if ((n = cursor_next(&f->sets))) {
		visit_set(nats, f, rp_list_entry(n, struct nats_set, link));
	} else if (f->walk.depth > 0) {
		if ((branch = nats_walk_step(&f->walk, &nats->interests.tree)))
			cursor_start(&f->sets, &branch->entries);
	} else if (f->groups) {
		serve_group(nats, f);
	} else {
		return false;
	}
	return true;
}

static void report_no_responders(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct nats_reply reply;

	conn->nats->counters.core_no_subscribers++;
	if (!conn->wants_no_responders)
		return;
	nats_inbox_reserve(conn, m->reply, &reply);
	nats_send_status(
		conn, nats_reply_span(&reply), "503\r\nNats-Subject: %.*s", SPAN_ARGS(m->subject));
}

/* Keeps the message of a fan-out that outlasts the publisher's input buffer. */
static void fanout_keep(struct nats_fanout *f)
{
	struct nats_message *m = &f->message;
	struct rp_span *parts[] = {&m->subject, &m->reply, &m->headers, &m->payload};
	uint8_t *p = f->copy = rp_malloc(m->subject.length + m->reply.length + m->headers.length +
					 (m->buffer ? 0 : m->payload.length));

	if (m->buffer)
		rp_buffer_get(m->buffer);
	for (size_t i = 0; i < RP_ARRAY_SIZE(parts) - (m->buffer != NULL); i++) {
		p = rp_span_write(p, *parts[i]);
		parts[i]->data = p - parts[i]->length;
	}
	f->walk.subject = m->subject;
}

static void fanout_release(struct nats_fanout *f)
{
	if (!f->copy)
		return;
	rp_buffer_put(f->message.buffer);
	free(f->copy);
	f->copy = NULL;
}

/* Handles a message that has missed its member, and that this shard has given to no other. */
static void on_no_substitute(struct rp_nats *nats, struct nats_fanout *f)
{
	const struct nats_origin *origin = return_address(nats, f);

	if (origin)
		send_back(nats, f, origin);
	else
		nats->counters.core_dropped++;
}

/* Continues the fan-out. A small fan-out is always completed, which saves the copy. */
static void fanout_run(struct rp_nats *nats)
{
	struct nats_fanout *f = &nats->router.fanout;
	uint64_t deliveries = nats->counters.core_deliveries + nats->counters.core_forwarded;

	for (unsigned steps = 0; fanout_advance(nats, f); steps++) {
		nats->budget -= 32;
		if (nats->budget > 0 ||
			(steps < 32 &&
				nats->counters.core_deliveries + nats->counters.core_forwarded <=
					deliveries + 1))
			continue;
		if (f->scope == FANOUT_ALL && !f->copy)
			fanout_keep(f);
		if (f->publisher)
			nats_route_account(f->publisher);
		f->open = true;
		return;
	}
	if (f->wanted && f->publisher && !f->captured)
		count_replies(f->publisher, &f->message);
	else if (f->publisher && !f->captured)
		report_no_responders(f->publisher, &f->message);
	else if (!f->wanted && f->scope == FANOUT_GROUP)
		on_no_substitute(nats, f);
	if (f->publisher)
		nats_route_account(f->publisher);
	fanout_release(f);
	f->publisher = NULL;
	f->inboxes = f->interests = f->sets = (struct nats_cursor){0};
	f->open = false;
}

static void fanout_start(struct rp_nats *nats, enum fanout_scope scope)
{
	struct nats_fanout *f = &nats->router.fanout;

	f->scope = scope;
	nats_walk_start(&f->walk, &nats->interests.tree, f->message.subject, f->from.audience);
	fanout_run(nats);
}

static struct nats_fanout *fanout_prepare(
	struct rp_nats *nats, const struct record_message *from, const struct nats_message *m)
{
	struct nats_fanout *f = &nats->router.fanout;

	f->serial++;
	f->from = *from;
	f->message = *m;
	f->wanted = false;
	return f;
}

/* ---- Messages from clients ---- */

/* Returns true if a message may be routed. Otherwise tells the client, unless a stream has. */
static bool check_message(struct rp_nats_conn *conn, const struct nats_message *m,
	const struct record_message *from, bool captured)
{
	struct rp_nats *nats = conn->nats;
	const char *why = NULL;

	/* As in nats-server, a wildcard in the subject of a message is an ordinary token. */
	if (!captured && conn->pedantic && !rp_subject_is_valid(m->subject, false))
		nats_send(conn, SPAN("-ERR 'Invalid Publish Subject'\r\n"));
	if (m->subject.length > SUBJECT_BYTES_MAX) {
		why = "ringpost: a subject must have at most 255 bytes";
	} else if (!rp_subject_is_valid(m->subject, true) ||
		   (conn->state >= CONN_REFUSING && conn->state < CONN_PARTING &&
			   m->reply.length > 0)) {
		if (!captured)
			report_no_responders(conn, m);
		return false;
	} else if (!from->audience && (why = nats_check_publish(conn, m->subject))) {
		nats->counters.denials += !captured;
	}
	if (why && !captured) {
		nats->budget -= 1024;
		nats_send_violation(conn, "Publish", m->subject, why);
	}
	return !why;
}

void nats_route_publish(struct rp_nats_conn *conn, const struct nats_message *sent, bool captured)
{
	struct rp_nats *nats = conn->nats;
	struct nats_fanout *f = &nats->router.fanout;
	struct record_message from;
	struct nats_message m;

	/* Most messages for streams end here. */
	if (captured && !nats_tree_may_match(&nats->interests.tree, sent->subject))
		return;
	m = *sent;
	from = (struct record_message){
		.shard = nats->interests.own->by_id.key,
		.conn = nats_conn_id(conn),
		.user = conn->user,
		.flags = (conn->echo ? MESSAGE_ECHO : 0) |
			 (nats_may_redirect(conn, m.reply) ? MESSAGE_REDIRECT : 0),
	};
	if (nats_is_private(m.subject))
		from.audience = nats_grant_redeem(nats, conn->user, &m.subject);
	if (!check_message(conn, &m, &from, captured))
		return;
	if (m.headers.length > 0)
		m.headers = nats_headers_screen(nats, m.headers);
	nats->counters.core_publishes += !captured;
	nats_load_answer(nats, m.subject, from.conn);
	fanout_prepare(nats, &from, &m);
	f->publisher = conn;
	f->captured = captured;
	fanout_start(nats, FANOUT_ALL);
}

/* ---- Messages from the listener ---- */

struct posted {
	struct rp_list link;
	struct nats_message message;
	uint8_t text[];
};

void nats_route_post(struct rp_nats *nats, struct rp_span subject, struct rp_span payload)
{
	struct posted *p;

	if (subject.length > SUBJECT_BYTES_MAX || nats->router.posted_count == POSTED_MAX) {
		nats->counters.core_dropped++;
		return;
	}
	p = rp_malloc(sizeof(*p) + subject.length + payload.length);
	p->message = (struct nats_message){.subject = {p->text, subject.length},
		.payload = {p->text + subject.length, payload.length}};
	rp_span_write(rp_span_write(p->text, subject), payload);
	rp_list_push_back(&nats->router.posted, &p->link);
	nats->router.posted_count++;
}

static struct posted *posted_take(struct rp_nats *nats)
{
	nats->router.posted_count--;
	return rp_list_entry(rp_list_pop_front(&nats->router.posted), struct posted, link);
}

static void publish_posted(struct rp_nats *nats)
{
	const struct record_message from = {
		.shard = nats->interests.own->by_id.key, .flags = MESSAGE_ECHO};
	struct posted *p = posted_take(nats);

	fanout_prepare(nats, &from, &p->message);
	fanout_start(nats, FANOUT_ALL);
	free(p);
}

/* ---- Records from other shards ---- */

/* Looks for another member for a message that has missed its member. */
static void pass_on(struct rp_nats *nats, struct nats_fanout *f)
{
	/* The request no longer counts for the member that it has missed. */
	if (f->message.reply.length > 0 && f->from.shard == nats->interests.own->by_id.key)
		nats_load_answer(nats, f->message.reply, 0);
	fanout_start(nats, FANOUT_GROUP);
}

/* Returns the member of this shard that a message is for, or NULL if that member has gone. */
static struct nats_interest *addressee(struct rp_nats *nats, struct nats_fanout *f)
{
	struct nats_interest *i = nats_interest_find(nats, nats->interests.own, f->from.member);

	if (!i || rp_list_empty(&i->inboxes) || !rp_span_equal(i->set->queue, f->message.queue) ||
		!rp_subject_matches(i->set->pattern, f->message.subject))
		return NULL;
	return i;
}

static void on_group_message(struct rp_nats *nats, struct nats_fanout *f)
{
	struct nats_interest *member = addressee(nats, f);

	if (member && member_may_receive(nats, f, member) &&
		(!is_leaving(nats, member) || f->from.passes >= FAIR_PASSES_MAX)) {
		deliver(inbox_of(member), f);
		return;
	}
	/* A connection can take a second to close, and its members must not be chosen again. */
	if (member && !is_receiving(inbox_of(member)->conn))
		nats_inbox_end(inbox_of(member));
	if (f->from.passes == PASSES_MAX) {
		nats->counters.core_dropped++;
		return;
	}
	f->from.passes++;
	pass_on(nats, f);
}

static void on_message(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m)
{
	struct nats_fanout *f = fanout_prepare(nats, &r->message, m);
	bool has_returned;

	if (m->queue.length == 0) {
		nats_load_answer(nats, m->subject, f->from.conn);
		fanout_start(nats, FANOUT_SHARD);
		return;
	}
	f->leaving_node = (f->from.flags & MESSAGE_LEAVING) ? r->node : 0;
	f->from.flags &= ~MESSAGE_LEAVING;
	has_returned = f->from.member == 0 && f->from.shard == nats->interests.own->by_id.key;
	if (has_returned)
		pass_on(nats, f);
	else
		on_group_message(nats, f);
}

static void on_record(
	struct rp_nats *nats, const struct nats_record *r, const struct nats_message *m)
{
	nats->budget -= 64;
	switch (r->type) {
	case RECORD_MESSAGE:
		on_message(nats, r, m);
		break;
	case RECORD_REMOVE:
		if (r->id == 0)
			nats_position_apply(nats, r, m);
		else
			nats_interests_apply(nats, r, m);
		break;
	case RECORD_SLOW:
		*pause_of(nats, r->id) = nats->now_ns + SLOW_PAUSE_NS;
		break;
	case RECORD_SYNC:
		nats_relay_send(nats, (struct nats_address){r->node, r->from},
			&(struct nats_record){.type = RECORD_SYNCED, .id = r->id}, NULL);
		break;
	case RECORD_SYNCED:
		if (--nats->relay.unsynced_shards == 0) {
			nats->relay.synced_serial = r->id;
			wake_all(nats);
		}
		break;
	default:
		nats_interests_apply(nats, r, m);
	}
}

bool nats_route_has_work(const struct rp_nats *nats)
{
	return nats->router.fanout.open || nats->relay.open_shards || nats->relay.announcing ||
	       nats->router.posted_count > 0 || !rp_list_empty(&nats->relay.arrived) ||
	       !rp_list_empty(&nats->interests.retired);
}

bool nats_route_step(struct rp_nats *nats)
{
	struct nats_fanout *f = &nats->router.fanout;
	const struct nats_record *r;
	struct nats_message m;
	int64_t reserve;

	if (!nats_route_has_work(nats))
		return false;
	if (f->open) {
		nats->relay.congested.is_set = false;
		fanout_run(nats);
		if (f->open)
			return true;
		wake_all(nats);
		/* Long fan-outs for other shards and for this shard's clients take turns. */
		if (f->scope != FANOUT_ALL)
			return true;
	}
	/* Neither kind of work can starve the other. */
	reserve = RP_MAX(nats->budget / 2, (int64_t)4096);
	nats->budget = reserve;
	nats_interests_step(nats);
	nats->budget += reserve;
	while (nats->budget > reserve / 2 && !f->open && nats->router.posted_count > 0)
		publish_posted(nats);
	nats_relay_flush(nats);
	while (nats->budget > 0 && !f->open && (r = nats_relay_next(nats, &m)))
		on_record(nats, r, &m);
	return true;
}

void nats_route_init(struct rp_nats *nats)
{
	rp_list_init(&nats->router.waiting);
	rp_list_init(&nats->router.posted);
	nats_timer_init(&nats->router.recheck, on_recheck);
	nats_relay_init(nats);
	nats_interests_init(nats);
	nats_load_init(nats);
}

void nats_route_free(struct rp_nats *nats)
{
	struct nats_fanout *f = &nats->router.fanout;

	for (; f->groups; f->groups = f->groups->next_group)
		rp_hmap_remove(&f->groups_by_name, &f->groups->by_name);
	rp_hmap_free(&f->groups_by_name);
	fanout_release(f);
	while (nats->router.posted_count > 0)
		free(posted_take(nats));
	nats_load_free(nats);
	nats_interests_free(nats);
	nats_relay_free(nats);
}

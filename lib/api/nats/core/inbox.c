/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps the subscriptions of a connection. See inbox_priv.h. */

#include <api/nats/core/access_priv.h>
#include <api/nats/core/inbox_priv.h>
#include <api/nats/mesh/interest_priv.h>
#include <api/nats/conn/output_priv.h>
#include <base/util/alloc.h>
#include <base/util/hash.h>

/* The most branches and subscriptions that the search for a reply's inbox looks at. */
#define SEARCH_STEPS_MAX 16384

static uint64_t sid_hash(const struct rp_nats_conn *conn, struct rp_span sid)
{
	return rp_hash(&conn->nats->config.node->hash_key, sid.data, sid.length);
}

static struct nats_inbox *find_by_sid(const struct rp_nats_conn *conn, struct rp_span sid)
{
	for (struct rp_hmap_node *n = rp_hmap_find(&conn->sids, sid_hash(conn, sid)); n;
		n = n->next) {
		struct nats_inbox *inbox = RP_CONTAINER_OF(n, struct nats_inbox, by_sid);

		if (rp_span_equal(inbox->sid, sid))
			return inbox;
	}
	return NULL;
}

/* Returns NULL if a subscription that needs `bytes` may begin, or the reason. */
static const char *check_subscription(
	struct rp_nats_conn *conn, struct rp_span subject, struct rp_span queue, size_t bytes)
{
	uint64_t bytes_max = nats_subscription_bytes_max(conn->nats);
	const char *why;

	if (subject.length > SUBJECT_BYTES_MAX || queue.length > SUBJECT_BYTES_MAX)
		return "ringpost: a subject and the name of a queue group must have at most 255 bytes";
	if ((why = nats_check_subscribe(conn, subject))) {
		conn->nats->counters.denials++;
		return why;
	}
	if (conn->subscription_bytes + bytes > bytes_max / 2 ||
		conn->nats->config.node->subscription_bytes + bytes > bytes_max)
		return "ringpost: maximum subscriptions exceeded; unsubscribe, or raise nats.memory_bytes";
	return NULL;
}

static void charge(struct rp_nats_conn *conn, int count, size_t bytes)
{
	conn->subscription_bytes += (uint64_t)count * bytes;
	conn->nats->config.node->subscription_bytes += (uint64_t)count * bytes;
	conn->nats->config.node->subscriptions += (uint32_t)count;
	conn->nats->budget -= 256;
}

bool nats_subscribe(
	struct rp_nats_conn *conn, struct rp_span subject, struct rp_span queue, struct rp_span sid)
{
	size_t own_bytes = sizeof(struct nats_inbox) + sid.length;
	size_t bytes = own_bytes + nats_interest_bytes(subject, queue);
	struct nats_inbox *inbox;
	const char *why;

	if (!rp_subject_is_valid(subject, true)) {
		nats_send(conn, SPAN("-ERR 'Invalid Subject'\r\n"));
		return false;
	}
	if (find_by_sid(conn, sid))
		return true;
	if ((why = check_subscription(conn, subject, queue, bytes))) {
		conn->nats->budget -= 1024;
		nats_send_violation(conn, "Subscription", subject, why);
		return false;
	}
	inbox = rp_malloc(own_bytes);
	*inbox = (struct nats_inbox){
		.conn = conn,
		.interest = nats_interest_open(conn, subject, queue),
		.sid = {inbox->text, sid.length},
	};
	rp_span_write(inbox->text, sid);
	rp_list_init(&inbox->pulls);
	rp_list_push_back(&conn->inboxes, &inbox->link);
	rp_list_push_front(&inbox->interest->inboxes, &inbox->by_interest);
	rp_hmap_add(&conn->sids, &inbox->by_sid, sid_hash(conn, sid));
	charge(conn, 1, bytes);
	conn->last_inbox = NULL;
	/* The announcement of a shared interest may still be on its way. */
	conn->relay_serial = conn->nats->relay.serial;
	return true;
}

static void inbox_free(struct rp_nats_conn *conn, struct nats_inbox *inbox)
{
	struct nats_cursor *fanout = &conn->nats->router.fanout.inboxes;
	struct rp_list *n;

	while ((n = rp_list_pop_front(&inbox->pulls))) {
		struct nats_pull *pull = rp_list_entry(n, struct nats_pull, by_inbox);

		pull->inbox = NULL;
		nats_wake_group(pull->group);
	}
	if (conn->last_inbox == inbox)
		conn->last_inbox = NULL;
	if (fanout->next == &inbox->by_interest)
		fanout->next = fanout->next->next;
	rp_list_remove(&inbox->link);
	rp_list_remove(&inbox->by_interest);
	rp_hmap_remove(&conn->sids, &inbox->by_sid);
	charge(conn, -1, sizeof(*inbox) + inbox->sid.length + inbox->interest->bytes);
	if (rp_list_empty(&inbox->interest->inboxes)) {
		nats_interest_retire(conn->nats, inbox->interest);
		conn->relay_serial = conn->nats->relay.serial;
	}
	free(inbox);
}

void nats_inbox_end(struct nats_inbox *inbox)
{
	inbox_free(inbox->conn, inbox);
}

void nats_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count)
{
	struct nats_inbox *inbox = find_by_sid(conn, sid);

	if (inbox && count > inbox->sent)
		inbox->sent_max = count;
	else if (inbox)
		inbox_free(conn, inbox);
}

/* Returns a subscription of a connection, outside of queue groups, whose pattern ends at a branch.
 */
static struct nats_inbox *find_at(
	struct rp_nats_conn *conn, const struct nats_branch *branch, unsigned *steps)
{
	struct nats_interest *interest = nats_interest_at(conn->nats, branch, conn->user);
	struct rp_list *n;

	if (!interest)
		return NULL;
	for (n = interest->inboxes.next; n != &interest->inboxes && ++*steps < SEARCH_STEPS_MAX;
		n = n->next) {
		if (rp_list_entry(n, struct nats_inbox, by_interest)->conn == conn)
			return rp_list_entry(n, struct nats_inbox, by_interest);
	}
	return NULL;
}

static struct nats_inbox *search(struct rp_nats_conn *conn, struct rp_span subject)
{
	struct nats_tree *tree = &conn->nats->interests.tree;
	struct nats_inbox *inbox = NULL;
	struct nats_walk walk;
	unsigned steps = 0;

	nats_walk_start(&walk, tree, subject, conn->user);
	while (!inbox && walk.depth > 0 && ++steps < SEARCH_STEPS_MAX) {
		const struct nats_branch *branch = nats_walk_step(&walk, tree);

		inbox = branch ? find_at(conn, branch, &steps) : NULL;
	}
	conn->nats->budget -= 32 * steps;
	/* A pattern that starts with a wildcard must not hide the inboxes of later replies. */
	if (inbox && rp_subject_literal_bytes(inbox->interest->set->pattern) > 0)
		conn->last_inbox = inbox;
	return inbox;
}

struct nats_inbox *nats_inbox_find(
	struct rp_nats_conn *conn, struct rp_span subject, struct nats_reply *reply)
{
	struct nats_inbox *inbox = conn->last_inbox;
	uint8_t *end;

	reply->length = 0;
	if (subject.length == 0)
		return NULL;
	if ((!inbox || !rp_subject_matches(inbox->interest->set->pattern, subject)) &&
		!(inbox = search(conn, subject)))
		return NULL;
	end = rp_span_write(reply->text, subject);
	*end++ = ' ';
	reply->length = (uint16_t)(rp_span_write(end, inbox->sid) - reply->text);
	return inbox;
}

void nats_inbox_count(struct rp_nats_conn *conn, struct nats_inbox *inbox)
{
	if (++inbox->sent == inbox->sent_max)
		inbox_free(conn, inbox);
}

static struct nats_inbox *first_inbox(const struct rp_nats_conn *conn)
{
	return rp_list_entry(conn->inboxes.next, struct nats_inbox, link);
}

bool nats_inboxes_check_rights(struct rp_nats_conn *conn)
{
	while (conn->unchecked_inboxes > 0 && conn->nats->budget > 0 && conn->rights &&
		!rp_list_empty(&conn->inboxes)) {
		struct nats_inbox *inbox = first_inbox(conn);
		struct rp_span pattern = inbox->interest->set->pattern;
		const char *why = nats_check_subscribe(conn, pattern);

		conn->unchecked_inboxes--;
		conn->nats->budget -= why ? 1024 : 256;
		rp_list_remove(&inbox->link);
		rp_list_push_back(&conn->inboxes, &inbox->link);
		if (!why)
			continue;
		conn->nats->counters.denials++;
		nats_send_violation(conn, "Subscription", pattern, why);
		inbox_free(conn, inbox);
	}
	if (conn->nats->budget > 0)
		conn->unchecked_inboxes = 0;
	return conn->unchecked_inboxes == 0;
}

bool nats_inboxes_free(struct rp_nats_conn *conn)
{
	while (!rp_list_empty(&conn->inboxes)) {
		if (conn->nats->budget <= 0)
			return false;
		inbox_free(conn, first_inbox(conn));
	}
	rp_hmap_free(&conn->sids);
	return true;
}

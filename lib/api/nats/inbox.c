/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps the subscriptions of a connection. See inbox_priv.h. */

#include <api/nats/inbox_priv.h>
#include <api/nats/index_priv.h>
#include <api/nats/output_priv.h>
#include <base/util/hash.h>

#define INBOXES_MAX 1024

static uint64_t sid_hash(const struct rp_nats_conn *conn, struct rp_span sid)
{
	return rp_hash(&conn->nats->config.node->hash_key, sid.data, sid.length);
}

static struct nats_inbox *find_by_sid(const struct rp_nats_conn *conn, struct rp_span sid)
{
	for (struct rp_hmap_node *n = rp_hmap_find(&conn->sids, sid_hash(conn, sid)); n;
		n = n->next) {
		struct nats_inbox *inbox = RP_CONTAINER_OF(n, struct nats_inbox, by_sid);

		if (nats_equal(inbox->sid, sid))
			return inbox;
	}
	return NULL;
}

void nats_subscribe(struct rp_nats_conn *conn, struct rp_span subject, struct rp_span sid)
{
	size_t bytes = sizeof(struct nats_inbox) + subject.length + sid.length;
	struct nats_inbox *inbox;
	const char *why = NULL;

	if (subject.length > SUBJECT_BYTES_MAX || !rp_subject_is_valid(subject, true))
		why = "ringpost: the subject is invalid or has more than 255 bytes";
	else if (subject.data[0] != '_')
		why = "ringpost: fan-out subscriptions and push consumers are not supported; use a "
		      "pull consumer, and an inbox prefix that starts with an underscore";
	else if (conn->sids.count >= INBOXES_MAX)
		why = "ringpost: the connection has 1024 subscriptions; unsubscribe from unused inboxes";
	if (why)
		nats_send_violation(conn, "Subscription", subject, why);
	if (why || find_by_sid(conn, sid))
		return;
	inbox = nats_alloc(bytes);
	nats_charge(conn, (int64_t)bytes);
	*inbox = (struct nats_inbox){
		.pattern = {.text = {inbox->text, subject.length}, .owner = inbox},
		.sid = {inbox->text + subject.length, sid.length},
	};
	rp_span_write(rp_span_write(inbox->text, subject), sid);
	rp_list_init(&inbox->pulls);
	rp_list_push_back(&conn->inboxes, &inbox->link);
	rp_hmap_add(&conn->sids, &inbox->by_sid, sid_hash(conn, sid));
	nats_index_add(conn->nats, &conn->inbox_index, &inbox->pattern);
}

static void inbox_free(struct rp_nats_conn *conn, struct nats_inbox *inbox)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&inbox->pulls))) {
		struct nats_pull *pull = rp_list_entry(n, struct nats_pull, by_inbox);

		pull->inbox = NULL;
		nats_wake_group(pull->group);
	}
	if (conn->last_inbox == inbox)
		conn->last_inbox = NULL;
	rp_list_remove(&inbox->link);
	rp_hmap_remove(&conn->sids, &inbox->by_sid);
	rp_hmap_remove(&conn->inbox_index, &inbox->pattern.node);
	nats_charge(
		conn, -(int64_t)(sizeof(*inbox) + inbox->pattern.text.length + inbox->sid.length));
	free(inbox);
}

void nats_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count)
{
	struct nats_inbox *inbox = find_by_sid(conn, sid);

	if (inbox && count > inbox->sent)
		inbox->sent_max = count;
	else if (inbox)
		inbox_free(conn, inbox);
}

struct nats_inbox *nats_inbox_find(
	struct rp_nats_conn *conn, struct rp_span subject, struct nats_reply *reply)
{
	struct nats_inbox *inbox = conn->last_inbox;
	uint8_t *end;

	reply->length = 0;
	if (subject.length == 0)
		return NULL;
	if (!inbox || !rp_subject_matches(inbox->pattern.text, subject)) {
		struct nats_pattern *p = nats_index_find(conn->nats, &conn->inbox_index, subject);

		if (!p)
			return NULL;
		conn->last_inbox = inbox = p->owner;
	}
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

void nats_inboxes_free(struct rp_nats_conn *conn)
{
	while (!rp_list_empty(&conn->inboxes))
		inbox_free(conn, rp_list_entry(conn->inboxes.next, struct nats_inbox, link));
	rp_hmap_free(&conn->sids);
	rp_hmap_free(&conn->inbox_index);
}

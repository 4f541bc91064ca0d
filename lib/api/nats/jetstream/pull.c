/* SPDX-License-Identifier: Apache-2.0 */

/* Serves pull requests. See pull_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/conn/headers_priv.h>
#include <api/nats/core/inbox_priv.h>
#include <api/nats/definitions/position_priv.h>
#include <api/nats/definitions/presence_priv.h>
#include <api/nats/jetstream/pull_priv.h>
#include <api/nats/conn/request_priv.h>
#include <base/util/alloc.h>
#include <api/nats/definitions/schema_priv.h>

#define GROUPS_PER_CONNECTION_MAX 256
#define GROUPS_PER_NODE_MAX 32768
#define PULLS_PER_CONNECTION_MAX 1024
#define REQUEST_BYTES_MAX 512
#define CREDIT_MAX 4096
/* With flow control, a connection gets no credit while it has not confirmed this much. */
#define FLOW_WINDOW_BYTES (2u << 20)
#define HEARTBEAT_NS_MIN (50 * RP_NS_PER_MS)
/* A request with no_wait ends after this time if the dispatcher does not answer. */
#define NO_WAIT_NS (5 * RP_NS_PER_S)
#define RETRY_NS (50 * RP_NS_PER_MS)

#define STATUS_TIMEOUT "408 Request Timeout"
/* Client libraries ignore an unknown status 409 and keep waiting, but they all report 400. */
#define STATUS_LIMIT "400 Bad Request - "
#define LIMIT_REMEDY "; raise limits.queues, or close consumers"

static const struct rp_subscriber_ops subscriber_ops;

/* ---- Pull requests ---- */

static struct nats_pull *pull_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct nats_pull, link);
}

static void pull_free(struct nats_pull *pull)
{
	struct nats_group *g = pull->group;

	if (pull->push)
		nats_position_announce(g);
	nats_timer_set(g->conn->nats, &pull->timer, RP_NEVER);
	rp_list_remove(&pull->link);
	rp_list_remove(&pull->by_inbox);
	g->pull_count--;
	g->conn->pull_count--;
	nats_charge(g->conn, -(int64_t)sizeof(*pull));
	free(pull);
}

/* Ends a request with a status. With `pending`, the status also says how much was not delivered. */
static void pull_end(struct nats_pull *pull, const char *status, bool pending)
{
	struct rp_nats_conn *conn = pull->group->conn;
	struct rp_span to = nats_reply_span(&pull->reply);

	/* A subscriber of a push consumer expects no status, and must only hear of a refusal. */
	if (pull->push) {
		if (pull->inbox && (!strncmp(status, "400", 3) || !strncmp(status, "403", 3)))
			nats_send_violation(conn, "Subscription",
				pull->inbox->interest->set->pattern, status + 4);
		pull_free(pull);
		return;
	}
	if (pull->inbox && pending)
		nats_send_status(conn, to,
			"%s\r\nNats-Pending-Messages: %" PRIu64 "\r\nNats-Pending-Bytes: %" PRIu64,
			status, pull->left, pull->bytes_left);
	else if (pull->inbox)
		nats_send_status(conn, to, "%s", status);
	if (pull->inbox)
		nats_inbox_count(conn, pull->inbox);
	nats_wake_group(pull->group);
	pull_free(pull);
}

static void on_pull_timer(struct nats_timer *timer)
{
	struct nats_pull *pull = RP_CONTAINER_OF(timer, struct nats_pull, timer);
	struct nats_group *g = pull->group;
	struct rp_nats *nats = g->conn->nats;

	if (nats->now_ns >= pull->expires_ns) {
		pull_end(pull, STATUS_TIMEOUT, true);
		return;
	}
	if (pull->inbox && nats->now_ns >= pull->heartbeat_at_ns) {
		pull->heartbeat_at_ns = nats->now_ns + pull->heartbeat_ns;
		nats_send_status(g->conn, nats_reply_span(&pull->reply),
			"100 Idle Heartbeat\r\nNats-Last-Consumer: %" PRIu64
			"\r\nNats-Last-Stream: %" PRIu64 "%s%.*s",
			g->position.sequence, rp_route_idx_sequence(g->position.id),
			g->flow_asked_bytes ? "\r\nNats-Consumer-Stalled: " FLOW_PREFIX : "",
			g->flow_asked_bytes ? (int)g->key.length : 0, (const char *)g->key.data);
		nats_inbox_count(g->conn, pull->inbox);
		/* The client may reconnect without this node noticing, or this node may crash. */
		if (pull->push && g->position.sequence != g->announced_sequence)
			nats_position_announce(g);
	}
	if (pull->inbox)
		nats_timer_set(nats, timer, RP_MIN(pull->expires_ns, pull->heartbeat_at_ns));
}

/* ---- Groups ---- */

static struct nats_group *group_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct nats_group, link);
}

/* Returns the number of the group's next event, or 0 before the first event. */
static uint64_t next_event(const struct nats_group *g)
{
	return g->subscriber.next_event + (g->subscriber.next_event > 0);
}

static void group_set_state(struct nats_group *g, enum group_state state)
{
	if (g->state != GROUP_CLOSING)
		g->state = state;
	nats_wake_group(g);
}

static void on_retry_timer(struct nats_timer *timer)
{
	nats_wake_group(RP_CONTAINER_OF(timer, struct nats_group, retry));
}

static void group_pause(struct nats_group *g)
{
	nats_timer_set(g->conn->nats, &g->retry, g->conn->nats->now_ns + RETRY_NS);
}

/* Returns the connection's group for a consumer, or NULL. */
static struct nats_group *group_find(struct rp_nats_conn *conn, const struct nats_definition *d)
{
	struct rp_list *n;

	conn->nats->budget -= 4 * conn->group_count;
	rp_list_foreach (n, &conn->groups) {
		if (group_of(n)->definition == d)
			return group_of(n);
	}
	return NULL;
}

/* Returns the connection's group for a consumer, or NULL if a limit forbids a new group. */
static struct nats_group *group_open(struct rp_nats_conn *conn, struct nats_definition *d)
{
	struct rp_span key = nats_span(d->key);
	struct rp_nats *nats = conn->nats;
	uint64_t random = rp_rand_u64(&nats->rand);
	struct nats_group *g = group_find(conn, d);

	if (g)
		return g;
	if (conn->group_count >= GROUPS_PER_CONNECTION_MAX ||
		nats->config.node->consumers >= GROUPS_PER_NODE_MAX)
		return NULL;
	g = rp_malloc(sizeof(*g) + key.length);
	*g = (struct nats_group){
		.conn = conn,
		.definition = d,
		.subscriber = {.ops = &subscriber_ops, .name = {g->text, d->stream.length}},
		.position = d->position,
		.announced_sequence = d->position.sequence,
		.key = {g->text, key.length},
	};
	rp_span_write(g->text, key);
	memcpy(g->subscriber.uuid, conn->uuid, RP_UUID_BYTES);
	memcpy(g->subscriber.uuid + RP_UUID_BYTES - sizeof(random), &random, sizeof(random));
	rp_list_init(&g->work);
	rp_list_init(&g->unwritten);
	rp_list_init(&g->pulls);
	nats_timer_init(&g->retry, on_retry_timer);
	rp_list_push_back(&conn->groups, &g->link);
	rp_list_push_back(&d->groups, &g->by_definition);
	conn->group_count++;
	nats->config.node->consumers++;
	nats_charge(conn, (int64_t)(sizeof(*g) + key.length));
	return g;
}

/* Forgets the credit and the unwritten deliveries of a subscription that is over. */
static void group_detach(struct nats_group *g)
{
	nats_request_disown(&g->credit);
	rp_list_unlink(&g->unwritten);
}

static void group_free(struct nats_group *g)
{
	struct rp_nats_conn *conn = g->conn;

	while (!rp_list_empty(&g->pulls))
		pull_free(pull_of(g->pulls.next));
	rp_subscriber_close(&g->subscriber, g->close);
	group_detach(g);
	nats_timer_set(conn->nats, &g->retry, RP_NEVER);
	rp_list_remove(&g->link);
	rp_list_remove(&g->by_definition);
	rp_list_remove(&g->work);
	conn->group_count--;
	conn->nats->config.node->consumers--;
	nats_charge(conn, -(int64_t)(sizeof(*g) + g->key.length));
	free(g);
}

/* Ends the group's requests. The next step unsubscribes, after the acks that are still waiting. */
static void group_close(struct nats_group *g, const char *status, enum rp_queue_close how)
{
	if (g->state == GROUP_CLOSING)
		return;
	while (!rp_list_empty(&g->pulls))
		pull_end(pull_of(g->pulls.next), status, strcmp(status, STATUS_TIMEOUT) == 0);
	rp_list_unlink(&g->by_definition);
	g->definition = NULL;
	g->close = how;
	group_set_state(g, GROUP_CLOSING);
}

/* Subscribes with the group's UUID, which takes over the messages of an earlier subscription. */
static void group_subscribe(struct nats_group *g)
{
	struct rp_queue_subscription request = {
		.settings = g->definition->settings,
		.unrecorded = true,
		.client = rp_client_info_of(g->conn->address, rp_rights_user(g->conn->rights)),
	};
	int rc;

	rp_subscriber_close(&g->subscriber, RP_QUEUE_CLOSE_EVICTED);
	group_detach(g);
	if (g->afresh)
		g->subscriber.next_event = 0;
	g->afresh = g->reconfigured = false;
	g->state = GROUP_ATTACHING;
	rc = rp_subscriber_open(g->conn->nats->config.service, &g->subscriber, &request);
	if (rc == -EAGAIN)
		group_set_state(g, GROUP_DETACHED);
	else if (rc != 0)
		group_close(g,
			STATUS_LIMIT
			"the stream has the name of a private reply queue; use another name",
			RP_QUEUE_CLOSE_LEFT);
}

static void group_reconfigure(struct nats_group *g)
{
	g->reconfigured = rp_subscriber_configure(&g->subscriber, &g->definition->settings) != 0;
	nats_wake_group(g);
}

/* ---- Credit ---- */

static void on_pull_result(const struct nats_request *r, const struct rp_queue_result *result)
{
	struct nats_group *g = RP_CONTAINER_OF(r->command.slot, struct nats_group, credit);

	if (g->state != GROUP_PULLING)
		return;
	g->settled_event = result->first_id;
	if (result->status != RP_Q_OK) {
		g->end_event = 0;
		group_pause(g);
	}
	group_set_state(g, result->status == RP_Q_OK ? GROUP_SETTLING : GROUP_IDLE);
}

/* Returns false for a subscription whose consumer now has another deliver subject or group. */
static bool pull_is_bound(const struct nats_pull *pull)
{
	const struct nats_definition *d = pull->group->definition;

	if (!pull->inbox || pull->push != nats_is_push(d))
		return false;
	return !pull->push ||
	       pull->inbox->interest->set->by_subject.key == d->presence.by_subject.key;
}

/* Asks the client to confirm the messages so far, once those fill half of the window. */
static void flow_ask(struct nats_pull *pull)
{
	struct nats_group *g = pull->group;
	uint8_t to[sizeof(pull->reply.text) + sizeof(FLOW_PREFIX) + 2 * RP_NAME_BYTES_MAX + 1],
		*end;

	if (g->flow_asked_bytes || g->flow_bytes <= FLOW_WINDOW_BYTES / 2)
		return;
	g->flow_asked_bytes = g->flow_bytes;
	end = rp_span_write(to, nats_reply_span(&pull->reply));
	end = rp_span_write(rp_span_write(end, SPAN(" " FLOW_PREFIX)), g->key);
	nats_send_status(
		g->conn, (struct rp_span){to, (size_t)(end - to)}, "100 FlowControl Request");
	nats_inbox_count(g->conn, pull->inbox);
}

/* Returns the number of messages that fit into the window of flow control. */
static uint64_t flow_demand(const struct nats_group *g)
{
	if (g->flow_bytes >= FLOW_WINDOW_BYTES)
		return 0;
	return g->message_bytes ? (FLOW_WINDOW_BYTES - g->flow_bytes) / g->message_bytes + 1 : 1;
}

/* Returns the number of messages that the group's requests can take, and frees detached requests.
 */
static uint64_t group_demand(struct nats_group *g, bool *hurried)
{
	struct rp_list *n, *next;
	uint64_t demand = 0;

	rp_list_foreach_safe (n, next, &g->pulls) {
		struct nats_pull *pull = pull_of(n);
		/* The sizes are not known in advance, so the last message serves as an estimate. */
		uint64_t fitting = !pull->limits_bytes ? CREDIT_MAX
				   : g->message_bytes  ? pull->bytes_left / g->message_bytes + 1
						       : 1;

		if (!pull_is_bound(pull)) {
			pull_free(pull);
			continue;
		}
		demand = RP_MIN(demand + RP_MIN(pull->left, fitting), CREDIT_MAX);
		*hurried |= pull->asked = pull->hurried;
		if (g->controls_flow)
			flow_ask(pull);
	}
	return g->controls_flow ? RP_MIN(demand, flow_demand(g)) : demand;
}

static void group_send_credit(struct nats_group *g)
{
	struct rp_nats_conn *conn = g->conn;
	bool hurried = false;
	struct rp_queue_pull body = {
		.end_event = next_event(g) + RP_QUEUE_EVENT_STRIDE * group_demand(g, &hurried)};

	if (conn->state != CONN_OPEN) {
		body.end_event = next_event(g);
		hurried = false;
	} else if (body.end_event > RP_MAX(g->end_event, next_event(g)) &&
		   nats_output_bytes(conn) > OUTPUT_CONGESTED_BYTES) {
		conn->starved = true;
		return;
	}
	if (!hurried && g->end_event && body.end_event == RP_MAX(g->end_event, next_event(g)))
		return;
	memcpy(body.consumer, g->subscriber.uuid, RP_UUID_BYTES);
	g->end_event = body.end_event;
	g->state = GROUP_PULLING;
	nats_submit(conn, &(struct nats_command){
				  .type = RP_QUEUE_PULL,
				  .queue = g->subscriber.name,
				  .hash = g->subscriber.hash,
				  .head = {(const uint8_t *)&body, sizeof(body)},
				  .done = on_pull_result,
				  .slot = &g->credit,
			  });
}

/* Ends the hurried requests if the dispatcher has left some of the last credit unused. */
static void group_settle(struct nats_group *g)
{
	struct rp_list *n, *next;

	g->state = GROUP_IDLE;
	if (g->settled_event == 0 || g->settled_event >= g->end_event)
		return;
	rp_list_foreach_safe (n, next, &g->pulls) {
		if (pull_of(n)->asked)
			pull_end(pull_of(n), "404 No Messages", false);
	}
}

void nats_group_step(struct nats_group *g)
{
	struct rp_nats_conn *conn = g->conn;

	if (!g->definition)
		group_close(g, "409 Consumer Deleted", RP_QUEUE_CLOSE_LEFT);
	/* A subscription must not overtake the acks that wait for the service. */
	if ((g->state == GROUP_CLOSING || g->state == GROUP_DETACHED) && conn->deferred > 0) {
		nats_wake_group(g);
		return;
	}
	if (g->state == GROUP_CLOSING) {
		group_free(g);
		nats_resume(conn);
		return;
	}
	if (g->state == GROUP_SETTLING && next_event(g) >= g->settled_event)
		group_settle(g);
	if (rp_wheel_armed(&g->retry.node) || g->state == GROUP_CLOSING)
		return;
	if (g->state == GROUP_DETACHED && conn->state == CONN_OPEN)
		group_subscribe(g);
	else if (g->reconfigured && conn->state == CONN_OPEN)
		group_reconfigure(g);
	else if (g->state == GROUP_IDLE)
		group_send_credit(g);
}

/* ---- Requests from the client ---- */

/* Parses a request into `pull`, where `expires_ns` is a duration. Returns NULL, or a status. */
static const char *pull_parse(struct nats_pull *pull, struct rp_span body)
{
	const char *status = NULL;
	json_t *request;

	if (body.length == 0 || nats_number(body, &pull->left))
		return NULL;
	request = body.length <= REQUEST_BYTES_MAX
			  ? json_loadb((const char *)body.data, body.length, 0, NULL)
			  : NULL;
	pull->left = nats_positive(request, "batch");
	pull->bytes_left = nats_positive(request, "max_bytes");
	pull->expires_ns = nats_positive(request, "expires");
	pull->heartbeat_ns = nats_positive(request, "idle_heartbeat");
	pull->no_wait = json_is_true(json_object_get(request, "no_wait"));
	if (!json_is_object(request))
		status = "400 Bad Request - the body is not a JSON object of at most 512 bytes";
	else if (pull->expires_ns && pull->heartbeat_ns > pull->expires_ns / 2)
		status = "400 Bad Request - heartbeat value too large";
	else if (!nats_is_unset(json_object_get(request, "group")) ||
		 !nats_is_unset(json_object_get(request, "min_pending")) ||
		 !nats_is_unset(json_object_get(request, "min_ack_pending")))
		status = "400 Bad Request - priority groups are not supported";
	json_decref(request);
	return status;
}

/* Sends a status and returns false if the request exceeds a limit of the consumer. */
static bool pull_fits(
	struct rp_nats_conn *conn, const struct nats_pull *pull, const struct nats_definition *d)
{
	struct rp_span to = nats_reply_span(&pull->reply);

	if (d->batch_max && pull->left > d->batch_max)
		nats_send_status(
			conn, to, "409 Exceeded MaxRequestBatch of %" PRIu64, d->batch_max);
	else if (d->expires_ns_max && pull->expires_ns > d->expires_ns_max)
		nats_send_status(conn, to, "409 Exceeded MaxRequestExpires of %" PRIu64 "ms",
			d->expires_ns_max / (uint64_t)RP_NS_PER_MS);
	else if (d->bytes_max && pull->bytes_left > d->bytes_max)
		nats_send_status(
			conn, to, "409 Exceeded MaxRequestMaxBytes of %" PRIu64, d->bytes_max);
	else
		return true;
	return false;
}

static void pull_add(struct nats_group *g, const struct nats_pull *parsed)
{
	struct nats_pull *pull = rp_malloc(sizeof(*pull));
	struct rp_nats *nats = g->conn->nats;
	uint64_t wait_ns = parsed->expires_ns ? parsed->expires_ns
			   : parsed->no_wait  ? NO_WAIT_NS
					      : 0;

	*pull = *parsed;
	pull->group = g;
	pull->left = RP_MAX(pull->left, 1u);
	pull->limits_bytes = pull->bytes_left > 0;
	pull->hurried = pull->no_wait && !pull->expires_ns;
	pull->expires_ns = wait_ns ? nats->now_ns + wait_ns : RP_NEVER;
	pull->heartbeat_at_ns = RP_NEVER;
	if (pull->heartbeat_ns) {
		pull->heartbeat_ns = RP_MAX(pull->heartbeat_ns, HEARTBEAT_NS_MIN);
		pull->heartbeat_at_ns = nats->now_ns + pull->heartbeat_ns;
	}
	nats_timer_init(&pull->timer, on_pull_timer);
	nats_timer_set(nats, &pull->timer, RP_MIN(pull->expires_ns, pull->heartbeat_at_ns));
	rp_list_push_back(&g->pulls, &pull->link);
	rp_list_push_back(&pull->inbox->pulls, &pull->by_inbox);
	g->pull_count++;
	g->conn->pull_count++;
	nats_charge(g->conn, sizeof(*pull));
	nats_wake_group(g);
}

/* Returns the reason for which group_open() has failed. */
static const char *group_refusal(const struct rp_nats_conn *conn)
{
	return conn->group_count >= GROUPS_PER_CONNECTION_MAX
		       ? "a connection can pull from at most 256 consumers; use another connection"
		       : "the connections of a node can pull from at most 32768 consumers; use another node";
}

/* Refuses a request for which group_open() has failed. Some libraries drop the text of a status. */
static void refuse_group(
	struct rp_nats_conn *conn, struct rp_span to, const struct nats_definition *d)
{
	const char *why = group_refusal(conn);

	NATS_WARN(
		conn->nats, "refused a pull request of %s for %s: %s", conn->address, d->key, why);
	nats_send_status(conn, to, STATUS_LIMIT "%s", why);
	if (!conn->wants_headers)
		nats_send_violation(conn, "Publish", nats_span(d->key), why);
}

/* Adds a request to its group, or sends a status and returns false. */
static bool pull_admit(
	struct rp_nats_conn *conn, struct nats_pull *pull, struct rp_span key, struct rp_span body)
{
	struct nats_definition *d = nats_catalog_consumer(conn->nats, key);
	struct rp_span to = nats_reply_span(&pull->reply);
	const char *why = nats_check_consume(conn, rp_subject_cut(&key, '.'));
	struct nats_group *g;

	if (why) {
		conn->nats->counters.denials++;
		nats_send_status(conn, to, "403 %s", why);
	} else if (!d) {
		nats_send_no_responders(conn, to);
	} else if (nats_is_push(d)) {
		nats_send_status(conn, to, "409 Consumer is push based");
	} else if ((why = pull_parse(pull, body))) {
		nats_send_status(conn, to, "%s", why);
	} else if (!pull_fits(conn, pull, d)) {
		return false;
	} else if (!(g = group_open(conn, d))) {
		refuse_group(conn, to, d);
	} else if (g->pull_count >= d->waiting_max ||
		   conn->pull_count >= PULLS_PER_CONNECTION_MAX) {
		nats_send_status(conn, to, "409 Exceeded MaxWaiting");
	} else {
		pull_add(g, pull);
		nats_presence_touch(conn->nats, d);
		return true;
	}
	return false;
}

void nats_pull(
	struct rp_nats_conn *conn, struct rp_span key, struct rp_span reply, struct rp_span body)
{
	struct nats_pull pull = {0};

	conn->nats->counters.pulls++;
	conn->nats->budget -= 1024;
	pull.inbox = nats_inbox_find(conn, reply, &pull.reply);
	if (pull.inbox && conn->state < CONN_PARTING && !pull_admit(conn, &pull, key, body))
		nats_inbox_count(conn, pull.inbox);
}

/* ---- Push consumers ---- */

void nats_pull_forever(struct nats_inbox *inbox, struct nats_definition *d)
{
	struct rp_nats_conn *conn = inbox->conn;
	const char *why = nats_check_consume(conn, d->stream);
	struct nats_pull pull = {
		.inbox = inbox,
		.left = CREDIT_MAX,
		.heartbeat_ns = nats_positive(d->config, "idle_heartbeat"),
		.push = true,
	};
	uint8_t *end = rp_span_write(pull.reply.text, d->presence.deliver_subject);
	struct nats_group *g = NULL;

	conn->nats->counters.denials += why != NULL;
	if (!why && conn->pull_count >= PULLS_PER_CONNECTION_MAX)
		why = "a connection has at most 1024 pull requests and push subscriptions; use another connection";
	if (!why && !(g = group_open(conn, d)))
		why = group_refusal(conn);
	if (!g) {
		NATS_WARN(conn->nats, "%s gets no messages of the push consumer %s: %s",
			conn->address, d->key, why);
		nats_send_violation(conn, "Subscription", d->presence.deliver_subject, why);
		return;
	}
	*end++ = ' ';
	pull.reply.length = (uint16_t)(rp_span_write(end, inbox->sid) - pull.reply.text);
	g->controls_flow =
		conn->wants_headers && json_is_true(json_object_get(d->config, "flow_control"));
	if (g->pull_count == 0)
		g->flow_bytes = g->flow_asked_bytes = 0;
	pull_add(g, &pull);
}

void nats_flow_confirm(struct rp_nats_conn *conn, struct rp_span key)
{
	struct rp_list *n;

	conn->nats->budget -= 4 * conn->group_count;
	rp_list_foreach (n, &conn->groups) {
		struct nats_group *g = group_of(n);

		if (!g->flow_asked_bytes || !rp_span_equal(g->key, key))
			continue;
		g->flow_bytes -= g->flow_asked_bytes;
		g->flow_asked_bytes = 0;
		nats_wake_group(g);
	}
}

static void push_on_sent(struct nats_pull *pull)
{
	struct nats_group *g = pull->group;

	/* Refilling in large steps saves commands for credit. */
	if (pull->left < CREDIT_MAX / 2)
		pull->left = CREDIT_MAX;
	if (g->controls_flow)
		g->flow_bytes += g->message_bytes;
}

/* ---- Deliveries ---- */

/*
 * The parts of a delivery's ack subjects that its messages share. An ack subject has the form
 * $JS.ACK.STREAM.CONSUMER.DELIVERIES.SEQUENCE.CONSUMER_SEQUENCE.TIME.PENDING, which is the only
 * form that all client libraries can parse. The subject has no place for the epoch of the message
 * id.
 */
struct ack_subject {
	struct rp_span start, time;
	uint8_t text[2 * RP_NAME_BYTES_MAX + 96];
};

static void ack_subject_init(
	struct ack_subject *a, const struct nats_group *g, const struct rp_queue_delivery *d)
{
	const struct rp_nats *nats = g->conn->nats;
	uint8_t *p = rp_span_write(a->text, SPAN("$JS.ACK."));

	p = rp_span_write(p, g->key);
	*p++ = '.';
	p = nats_put_number(p, d->deliveries);
	*p++ = '.';
	a->start = (struct rp_span){a->text, (size_t)(p - a->text)};
	a->time.data = p;
	*p++ = '.';
	p = nats_put_number(p, nats->now_ns + (uint64_t)nats->settings.wall_offset_ns - d->age_ns);
	*p++ = '.';
	a->time.length = (size_t)(p - a->time.data);
}

/* Sends a message, unless the message exceeds the bytes that the request has left. */
static bool send_message(struct nats_pull *pull, const struct ack_subject *a, uint64_t id,
	uint64_t pending, const struct rp_message *m, struct rp_buffer *buffer)
{
	struct nats_group *g = pull->group;
	struct rp_span headers = m->fields.length > 0 && g->conn->wants_headers
					 ? nats_headers_format(&g->conn->nats->header_block, m)
					 : (struct rp_span){0};
	size_t bytes = headers.length + m->value.length;
	uint8_t *p = nats_output_reserve(
		g->conn, m->key.length + SID_BYTES_MAX + a->start.length + headers.length +
				 nats_copied_bytes(buffer, m->value) + 160);
	const uint8_t *ack;

	p = headers.length ? rp_span_write(p, SPAN("HMSG ")) : rp_span_write(p, SPAN("MSG "));
	/* A message key from another protocol must not be able to end the line. */
	for (size_t i = 0; i < m->key.length; i++)
		*p++ = m->key.data[i] > ' ' ? m->key.data[i] : '_';
	*p++ = ' ';
	p = rp_span_write(p, pull->inbox->sid);
	*p++ = ' ';
	ack = p;
	p = nats_put_number(rp_span_write(p, a->start), rp_route_idx_sequence(id));
	*p++ = '.';
	p = nats_put_number(p, g->position.sequence + 1);
	p = nats_put_number(rp_span_write(p, a->time), pending);
	g->message_bytes = m->key.length + (size_t)(p - ack) + bytes;
	if (pull->limits_bytes && g->message_bytes > pull->bytes_left)
		return false;
	if (headers.length) {
		*p++ = ' ';
		p = nats_put_number(p, headers.length);
	}
	*p++ = ' ';
	p = rp_span_write(nats_put_number(p, bytes), SPAN("\r\n"));
	p = nats_output_put(g->conn, rp_span_write(p, headers), buffer, m->value);
	nats_output_commit(g->conn, rp_span_write(p, SPAN("\r\n")));
	return true;
}

static void pull_on_sent(struct nats_pull *pull)
{
	struct nats_group *g = pull->group;

	pull->left--;
	pull->bytes_left -= pull->limits_bytes ? g->message_bytes : 0;
	pull->hurried = pull->no_wait;
	if (pull->heartbeat_ns)
		pull->heartbeat_at_ns = g->conn->nats->now_ns + pull->heartbeat_ns;
	nats_inbox_count(g->conn, pull->inbox);
	/* The requests take turns, because each may belong to another worker of the client. */
	if (g->pull_count > 1) {
		rp_list_remove(&pull->link);
		rp_list_push_back(&g->pulls, &pull->link);
	}
	if (pull->push)
		push_on_sent(pull);
	else if (pull->left == 0 && pull->bytes_left > 0)
		pull_end(pull, "409 Batch Completed", true);
	else if (pull->left == 0)
		pull_free(pull);
}

/* Gives a message to the next request that can take it. Returns false if there is none. */
static bool deliver(struct nats_group *g, const struct ack_subject *a, uint64_t id,
	uint64_t pending, const struct rp_message *m, struct rp_buffer *buffer)
{
	while (!rp_list_empty(&g->pulls)) {
		struct nats_pull *pull = pull_of(g->pulls.next);

		if (pull->inbox && send_message(pull, a, id, pending, m, buffer)) {
			g->position.sequence++;
			g->position.id = id;
			g->conn->unacked++;
			g->conn->nats->counters.deliveries++;
			pull_on_sent(pull);
			return true;
		}
		pull_end(pull, "409 Message Size Exceeds MaxBytes", true);
	}
	return false;
}

static void on_returned(const struct nats_request *r, const struct rp_queue_result *result)
{
	if (result->status != RP_Q_OK && result->status != RP_Q_NOT_FOUND &&
		result->status != RP_Q_NOT_HOLDER)
		nats_groups_restart(r->conn, r->command.queue);
}

static void give_back(struct nats_group *g, uint64_t id)
{
	struct rp_queue_message_ref ref = {.id = id, .flags = RP_QUEUE_UNSEEN};

	memcpy(ref.consumer, g->subscriber.uuid, RP_UUID_BYTES);
	nats_submit(g->conn, &(struct nats_command){
				     .type = RP_QUEUE_RETRY,
				     .queue = g->subscriber.name,
				     .hash = g->subscriber.hash,
				     .head = {(const uint8_t *)&ref, sizeof(ref)},
				     .done = on_returned,
			     });
}

/* Remembers to report the group's deliveries once the present output has been sent. */
static void mark_unwritten(struct nats_group *g)
{
	struct rp_nats_conn *conn = g->conn;

	g->mark_event = g->last_event;
	g->mark_offset = conn->sent_bytes + nats_output_bytes(conn);
	rp_list_push_back(&conn->unwritten, &g->unwritten);
}

/* Notes the ids of a delivery, for the acks that will follow. */
static void remember_ids(struct nats_group *g, const struct rp_queue_delivery *d)
{
	const struct nats_id_range ids = {d->first_id, d->first_id + d->count - 1};
	uint32_t epoch = rp_route_idx_epoch(ids.first);

	for (size_t i = 0; i < RP_ARRAY_SIZE(g->delivered); i++) {
		struct nats_id_range *range = &g->delivered[i];

		if (rp_route_idx_epoch(range->first) != epoch)
			continue;
		range->first = RP_MIN(range->first, ids.first);
		range->last = RP_MAX(range->last, ids.last);
		return;
	}
	g->delivered[1] = g->delivered[0];
	g->delivered[0] = ids;
}

void nats_delivered_ids(
	struct rp_nats_conn *conn, const struct nats_definition *d, struct nats_id_range out[2])
{
	const struct nats_group *g = group_find(conn, d);

	if (g)
		memcpy(out, g->delivered, sizeof(g->delivered));
	else
		memset(out, 0, sizeof(g->delivered));
}

static struct nats_group *group_of_subscriber(struct rp_subscriber *sub)
{
	return RP_CONTAINER_OF(sub, struct nats_group, subscriber);
}

/* The subscriber does not collect, so `count` is 1. */
static uint32_t on_deliver(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct nats_group *g = group_of_subscriber(sub);
	struct rp_nats *nats = g->conn->nats;
	struct rp_span batch = d->batch;
	uint64_t sequence = g->position.sequence;
	struct ack_subject subject;

	/* A detached group subscribes again, and then gets these messages anew. */
	if (g->state == GROUP_DETACHED)
		return 0;
	nats->in_callback = true;
	ack_subject_init(&subject, g, d);
	for (uint32_t i = 0; i < d->count; i++) {
		struct rp_message m = rp_batch_take(&batch);
		uint64_t pending = (uint64_t)d->remaining + d->count - 1 - i;

		if (!deliver(g, &subject, d->first_id + i, pending, &m, d->buffer))
			give_back(g, d->first_id + i);
	}
	nats->in_callback = false;
	if (g->position.sequence > sequence)
		remember_ids(g, d);
	if (g->definition)
		g->definition->presence.unacked += g->position.sequence - sequence;
	g->last_event = rp_queue_last_event(d);
	if (rp_list_empty(&g->unwritten))
		mark_unwritten(g);
	nats_wake_output(g->conn);
	nats_wake_group(g);
	return d->count;
}

static bool on_revoke(struct rp_subscriber *sub, uint64_t event, uint64_t id, struct rp_span key)
{
	struct nats_group *g = group_of_subscriber(sub);

	if (g->state == GROUP_DETACHED)
		return false;
	/* NATS cannot tell a client that a message is revoked. Id 0 follows every attach. */
	if (id == 0) {
		g->end_event = 0;
		if (g->state != GROUP_PULLING)
			group_set_state(g, GROUP_IDLE);
	} else {
		g->conn->unacked -= g->conn->unacked > 0;
	}
	nats_wake_group(g);
	return true;
}

static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	const char *remedy = reason == RP_QUEUE_END_LIMIT ? LIMIT_REMEDY : "";
	struct nats_group *g = group_of_subscriber(sub);
	char status[256];

	group_detach(g);
	group_pause(g);
	group_set_state(g, GROUP_DETACHED);
	if (reason != RP_QUEUE_END_LIMIT && reason != RP_QUEUE_END_QUOTA)
		return;
	NATS_WARN(g->conn->nats, "refused a pull request of %s for %.*s: %s%s", g->conn->address,
		SPAN_ARGS(g->key), rp_queue_end_text(reason), remedy);
	snprintf(status, sizeof(status), STATUS_LIMIT "%s%s", rp_queue_end_text(reason), remedy);
	group_close(g, status, RP_QUEUE_CLOSE_LEFT);
}

static const struct rp_subscriber_ops subscriber_ops = {
	.deliver = on_deliver, .revoke = on_revoke, .ended = on_ended};

/* ---- All groups of a connection ---- */

void nats_groups_wake(struct rp_nats_conn *conn)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->groups)
		nats_wake_group(group_of(n));
}

void nats_groups_written(struct rp_nats_conn *conn)
{
	while (!rp_list_empty(&conn->unwritten)) {
		struct nats_group *g =
			rp_list_entry(conn->unwritten.next, struct nats_group, unwritten);
		uint64_t event = g->mark_event;

		if (g->mark_offset > conn->sent_bytes)
			break;
		rp_list_unlink(&g->unwritten);
		if (g->last_event > event)
			mark_unwritten(g);
		rp_subscriber_written(&g->subscriber, event);
	}
	if (conn->starved && nats_output_bytes(conn) <= OUTPUT_CONGESTED_BYTES) {
		conn->starved = false;
		nats_groups_wake(conn);
	}
}

void nats_groups_check_rights(struct rp_nats_conn *conn)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->groups) {
		if (nats_check_consume(conn, group_of(n)->subscriber.name))
			group_close(group_of(n), "403 the permission to consume was withdrawn",
				RP_QUEUE_CLOSE_CRASHED);
	}
}

void nats_groups_restart(struct rp_nats_conn *conn, struct rp_span queue)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->groups) {
		if (!rp_span_equal(group_of(n)->subscriber.name, queue))
			continue;
		group_of(n)->afresh = true;
		/* The pause lets one restart cover a series of failed acks. */
		if (!rp_wheel_armed(&group_of(n)->retry.node))
			group_pause(group_of(n));
		group_set_state(group_of(n), GROUP_DETACHED);
	}
}

bool nats_groups_are_quiet(const struct rp_nats_conn *conn)
{
	const struct rp_list *n;

	rp_list_foreach (n, &conn->groups) {
		const struct nats_group *g = group_of(n);

		if (g->state == GROUP_PULLING || g->state == GROUP_SETTLING ||
			(g->state == GROUP_IDLE && g->end_event > next_event(g)))
			return false;
	}
	return true;
}

void nats_groups_close(struct rp_nats_conn *conn, enum rp_queue_close how)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->groups)
		group_close(group_of(n), STATUS_TIMEOUT, how);
}

void nats_groups_free(struct rp_nats_conn *conn)
{
	while (!rp_list_empty(&conn->groups))
		group_free(group_of(conn->groups.next));
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Serves pull requests. See pull_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <modules/nats/conn/headers_priv.h>
#include <modules/nats/conn/limit_priv.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/conn/turn_priv.h>
#include <modules/nats/core/inbox_priv.h>
#include <modules/nats/definitions/binding_priv.h>
#include <modules/nats/definitions/catalog_priv.h>
#include <modules/nats/definitions/position_priv.h>
#include <modules/nats/definitions/presence_priv.h>
#include <modules/nats/definitions/stream_priv.h>
#include <modules/nats/jetstream/pull_priv.h>
#include <base/util/alloc.h>

#define PULLERS_PER_CONNECTION_MAX 256
#define PULLS_PER_CONNECTION_MAX 1024
#define REQUEST_BYTES_MAX 512
/* The most messages that a puller asks for at a time. */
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
#define TEXT_TOO_MANY \
	"the connections of a node can pull from at most 32768 consumers, and this user has the most; use another node"
#define LIMIT_REMEDY "; raise limits.queues, or close consumers"

/* The work of a call of nats_pullers_step(). */
#define STEPS_BUDGET (32 << 10)

/* The space for an ack subject's prefix, dots and numbers. */
#define ACK_SUBJECT_EXTRA_BYTES 96

/* The space for the header Nats-Consumer-Stalled without the consumer's key. */
#define STALLED_EXTRA_BYTES 64

enum puller_state {
#define X(name, next) PULLER_##name,
#include <modules/nats/jetstream/puller_states.def>
#undef X
};

/* A pull request. */
struct nats_pull {
	struct rp_list link;
	struct nats_timer timer;
	struct nats_puller *puller;
	struct nats_inbox_ref target; /* Has no inbox after the client has unsubscribed. */
	uint64_t left;		      /* The number of messages that are still wanted. */
	uint64_t bytes_left;
	uint64_t expires_ns, heartbeat_ns, heartbeat_at_ns;
	bool limits_bytes;
	/* The request stands for a subscription to a push consumer, and `left` is refilled. */
	bool push;
	bool no_wait; /* The request ends once it has a message and the queue has no more. */
	bool hurried; /* The request ends as soon as the queue has no more messages. */
	bool asked;   /* The request was hurried when the last credit was sent. */
	struct nats_reply reply;
};

/*
 * The pull requests of one connection for one consumer, and their subscription to the queue.
 *
 * The queue numbers the events of a subscription. Credit is the number of the event before which
 * the dispatcher must stop delivering, so repeating a credit does no harm.
 */
struct nats_puller {
	struct rp_list link, unwritten; /* Places on the lists of struct nats_conn_jetstream. */
	struct rp_list work;		/* A place in the user's line for WORK_PULLERS. */
	struct rp_list pulls;		/* The requests, in the order in which they get messages. */
	uint32_t pull_count;
	struct rp_nats_conn *conn;
	struct nats_binding binding;
	struct rp_subscriber subscriber;
	struct nats_request *credit; /* The RP_QUEUE_PULL that has no result yet, or NULL. */
	struct nats_timer retry;     /* While this timer is armed, the puller sends nothing. */
	enum puller_state state;
	enum rp_queue_close close; /* For PULLER_CLOSING. */
	/* The serial numbers of struct nats_bindings that the puller has followed. */
	uint64_t settings_serial, position_serial;
	bool afresh;	     /* The next subscription requeues the messages that the puller has. */
	uint64_t last_event; /* The event of the last delivery. */
	uint64_t end_event;  /* The credit that the dispatcher has, or 0 if that is unknown. */
	uint64_t settled_event; /* The dispatcher's next event when it executed that credit. */
	/* `mark_event` is written once the connection has sent `mark_offset` bytes. */
	uint64_t mark_event, mark_offset;
	struct nats_position position;
	uint64_t announced_sequence; /* The last `position.sequence` that other shards got. */
	/* The latest two epochs, newest first, which complete the sequence number of an ack. */
	struct nats_id_range delivered[2];
	uint64_t message_bytes; /* The size of the last message, or 0. */
	bool controls_flow;
	uint64_t flow_bytes;	   /* The delivered bytes that the client has not confirmed. */
	uint64_t flow_asked_bytes; /* Those that precede the open request to confirm, or 0. */
	struct rp_span key;	   /* "STREAM.CONSUMER". */
	uint8_t text[];
};

static const struct rp_subscriber_ops subscriber_ops;

/* ---- The state of a puller ---- */

static void puller_set_state(struct nats_puller *puller, enum puller_state state)
{
#define TO(name) (1u << PULLER_##name)
#define X(name, next) [PULLER_##name] = (next),
	static const unsigned successors[] = {
#include <modules/nats/jetstream/puller_states.def>
	};
#undef X
#undef TO

	RP_ASSERT(successors[puller->state] & (1u << state));
	puller->state = state;
}

/* Returns the puller's consumer, or NULL if the consumer is deleted or the puller is closing. */
static struct nats_definition *definition_of(const struct nats_puller *puller)
{
	return nats_bound_definition(&puller->binding);
}

/* Schedules a step for a puller. */
static void puller_wake(struct nats_puller *puller)
{
	if (rp_list_empty(&puller->work))
		nats_line_add(puller->conn, WORK_PULLERS, &puller->work);
}

/* Follows an event of the queue with a new state and a step. A closing puller stays closing. */
static void puller_continue(struct nats_puller *puller, enum puller_state state)
{
	if (puller->state != PULLER_CLOSING)
		puller_set_state(puller, state);
	puller_wake(puller);
}

/* Adopts the position that was announced last. A call must precede each use of the position. */
static void update_position(struct nats_puller *puller)
{
	const struct nats_definition *d = definition_of(puller);
	bool has_delivered = puller->delivered[0].first != 0;

	/* A client that has got a message here expects the sequence to continue from there. */
	if (has_delivered || !d)
		return;
	if (puller->position_serial == d->bindings->position_serial)
		return;
	puller->position_serial = d->bindings->position_serial;
	puller->position = d->position;
	puller->announced_sequence = d->position.sequence;
}

/* Sends the position of a push consumer's subscriber to all shards, unless there is none. */
static void announce_position(struct nats_puller *puller)
{
	struct nats_definition *d = definition_of(puller);

	update_position(puller);
	if (!d || puller->position.sequence == 0)
		return;
	puller->announced_sequence = puller->position.sequence;
	nats_position_announce(puller->conn->nats, d, puller->position);
}

/* ---- Pull requests ---- */

static struct nats_pull *pull_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct nats_pull, link);
}

/*
 * Frees a request without sending a status. A puller's last push subscription announces the
 * position first, so that the client's next subscription continues from it on any shard.
 */
static void pull_free(struct nats_pull *pull)
{
	struct nats_puller *puller = pull->puller;

	if (pull->push && puller->pull_count == 1)
		announce_position(puller);
	nats_timer_set(puller->conn->nats, &pull->timer, RP_NEVER);
	rp_list_remove(&pull->link);
	nats_inbox_ref_clear(&pull->target);
	puller->pull_count--;
	puller->binding.shared->pull_count--;
	puller->conn->jetstream.pull_count--;
	nats_charge(puller->conn, -(int64_t)sizeof(*pull));
	free(pull);
}

/* Returns true for the statuses 400 and 403. */
static bool is_refusal(const char *status)
{
	return rp_span_starts_with(nats_span(status), "400") ||
	       rp_span_starts_with(nats_span(status), "403");
}

/* Ends a request with a status. With `pending`, the status also says how much was not delivered. */
static void pull_end(struct nats_pull *pull, const char *status, bool pending)
{
	struct rp_nats_conn *conn = pull->puller->conn;
	struct nats_inbox *inbox = pull->target.inbox;
	struct rp_span to = nats_reply_span(&pull->reply);

	conn->nats->budget -= RP_COST_ITEM;
	/* A subscriber of a push consumer expects no status, and must only learn of a refusal. */
	if (pull->push) {
		if (inbox && is_refusal(status))
			nats_send_violation(conn, "Subscription", inbox->interest->set->pattern,
				status + strlen("400 "));
		pull_free(pull);
		return;
	}
	if (inbox) {
		if (pending)
			nats_send_status(conn, to,
				"%s\r\nNats-Pending-Messages: %" PRIu64
				"\r\nNats-Pending-Bytes: %" PRIu64,
				status, pull->left, pull->bytes_left);
		else
			nats_send_status(conn, to, "%s", status);
		nats_inbox_count(conn, inbox);
	}
	puller_wake(pull->puller);
	pull_free(pull);
}

/* Sends an idle heartbeat, which may end the request's inbox. */
static void send_heartbeat(struct nats_pull *pull)
{
	struct nats_puller *puller = pull->puller;
	char stalled[NATS_KEY_BYTES + STALLED_EXTRA_BYTES] = "";

	/*
	 * The heartbeat repeats an open request for flow control, which the client may have lost.
	 */
	if (puller->flow_asked_bytes)
		snprintf(stalled, sizeof(stalled), "\r\nNats-Consumer-Stalled: " FLOW_PREFIX "%.*s",
			SPAN_ARGS(puller->key));
	nats_send_status(puller->conn, nats_reply_span(&pull->reply),
		"100 Idle Heartbeat\r\nNats-Last-Consumer: %" PRIu64
		"\r\nNats-Last-Stream: %" PRIu64 "%s",
		puller->position.sequence, rp_route_idx_sequence(puller->position.id), stalled);
	nats_inbox_count(puller->conn, pull->target.inbox);
}

/* Ends a request that has expired, or sends its heartbeat. */
static void on_pull_timer(struct nats_timer *timer)
{
	struct nats_pull *pull = RP_CONTAINER_OF(timer, struct nats_pull, timer);
	struct nats_puller *puller = pull->puller;
	struct rp_nats *nats = puller->conn->nats;

	if (nats->now_ns >= pull->expires_ns) {
		pull_end(pull, STATUS_TIMEOUT, /* pending= */ true);
		return;
	}
	if (pull->target.inbox && nats->now_ns >= pull->heartbeat_at_ns) {
		pull->heartbeat_at_ns = nats->now_ns + pull->heartbeat_ns;
		update_position(puller);
		send_heartbeat(pull);
		/* The client may reconnect without this node noticing, or this node may crash. */
		if (pull->push && puller->position.sequence != puller->announced_sequence)
			announce_position(puller);
	}
	if (pull->target.inbox)
		nats_timer_set(nats, timer, RP_MIN(pull->expires_ns, pull->heartbeat_at_ns));
}

/* The puller's next step frees the request, and takes its credit back. */
static void on_inbox_ended(struct nats_inbox_ref *ref)
{
	puller_wake(RP_CONTAINER_OF(ref, struct nats_pull, target)->puller);
}

/* ---- What the consumer's definition asks of a puller ---- */

static void on_redefined(struct nats_binding *binding)
{
	puller_wake(RP_CONTAINER_OF(binding, struct nats_puller, binding));
}

static bool owes_acks(const struct nats_binding *binding)
{
	return RP_CONTAINER_OF(binding, struct nats_puller, binding)->conn->jetstream.unacked > 0;
}

static const struct nats_binding_ops binding_ops = {
	.on_redefined = on_redefined,
	.owes_acks = owes_acks,
};

/* ---- Pullers ---- */

static struct nats_puller *puller_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct nats_puller, link);
}

/* Returns the number of the puller's next event, or 0 before the first event. */
static uint64_t next_event(const struct nats_puller *puller)
{
	/* The subscriber keeps the odd number that follows the last event. */
	uint64_t after_last = puller->subscriber.next_event;

	return after_last > 0 ? after_last + 1 : 0;
}

static void on_retry_timer(struct nats_timer *timer)
{
	puller_wake(RP_CONTAINER_OF(timer, struct nats_puller, retry));
}

static void puller_pause(struct nats_puller *puller)
{
	nats_timer_set(puller->conn->nats, &puller->retry, puller->conn->nats->now_ns + RETRY_NS);
}

/* Returns the connection's puller for a consumer, or NULL. */
static struct nats_puller *puller_find(struct rp_nats_conn *conn, const struct nats_definition *d)
{
	struct rp_list *n;

	conn->nats->budget -= RP_COST_STEP * conn->jetstream.puller_count;
	rp_list_foreach (n, &conn->jetstream.pullers) {
		if (definition_of(puller_of(n)) == d)
			return puller_of(n);
	}
	return NULL;
}

/* Returns the connection's puller for a consumer, or NULL if a limit forbids a new puller. */
static struct nats_puller *puller_open(struct rp_nats_conn *conn, struct nats_definition *d)
{
	struct rp_span key = nats_span(d->key);
	struct rp_nats *nats = conn->nats;
	uint64_t random = rp_rand_u64(&nats->rand);
	struct nats_puller *puller = puller_find(conn, d);

	if (puller)
		return puller;
	if (conn->jetstream.puller_count >= PULLERS_PER_CONNECTION_MAX)
		return NULL;
	if (!nats_limit_take(conn, RP_NATS_LIMIT_PULLERS, 1))
		return NULL;
	puller = rp_malloc(sizeof(*puller) + key.length);
	*puller = (struct nats_puller){
		.conn = conn,
		.subscriber = {.ops = &subscriber_ops, .name = {puller->text, d->stream.length}},
		.position = d->position,
		.announced_sequence = d->position.sequence,
		.key = {puller->text, key.length},
	};
	rp_span_write(puller->text, key);
	/* The queue treats each puller as a separate consumer, so the UUID gets a random suffix. */
	memcpy(puller->subscriber.uuid, conn->client.uuid, RP_UUID_BYTES);
	memcpy(puller->subscriber.uuid + RP_UUID_BYTES - sizeof(random), &random, sizeof(random));
	rp_list_init(&puller->work);
	rp_list_init(&puller->unwritten);
	rp_list_init(&puller->pulls);
	nats_timer_init(&puller->retry, conn->work.turns, on_retry_timer);
	rp_list_push_back(&conn->jetstream.pullers, &puller->link);
	nats_bind(&puller->binding, d, &binding_ops);
	puller->position_serial = d->bindings->position_serial;
	conn->jetstream.puller_count++;
	nats->config.node->consumers++;
	nats_charge(conn, (int64_t)(sizeof(*puller) + key.length));
	return puller;
}

/* Forgets the credit and the unwritten deliveries of a subscription that is over. */
static void puller_detach(struct nats_puller *puller)
{
	nats_request_disown(&puller->credit);
	rp_list_unlink(&puller->unwritten);
}

/* Ends the subscription, and frees the puller. No callback of the service may call this. */
static void puller_free(struct nats_puller *puller)
{
	struct rp_nats_conn *conn = puller->conn;

	while (!rp_list_empty(&puller->pulls))
		pull_free(pull_of(puller->pulls.next));
	rp_subscriber_close(&puller->subscriber, puller->close);
	puller_detach(puller);
	nats_timer_set(conn->nats, &puller->retry, RP_NEVER);
	rp_list_remove(&puller->link);
	nats_unbind(&puller->binding);
	rp_list_remove(&puller->work);
	conn->jetstream.puller_count--;
	conn->nats->config.node->consumers--;
	if (puller->state != PULLER_CLOSING)
		nats_limit_give(conn, RP_NATS_LIMIT_PULLERS, 1);
	nats_charge(conn, -(int64_t)(sizeof(*puller) + puller->key.length));
	free(puller);
}

/* Ends the puller's requests. The next step unsubscribes, after the acks that are still waiting. */
static void puller_close(struct nats_puller *puller, const char *status, enum rp_queue_close how)
{
	bool reports_pending = strcmp(status, STATUS_TIMEOUT) == 0;

	if (puller->state == PULLER_CLOSING)
		return;
	while (!rp_list_empty(&puller->pulls))
		pull_end(pull_of(puller->pulls.next), status, reports_pending);
	nats_unbind(&puller->binding);
	nats_limit_give(puller->conn, RP_NATS_LIMIT_PULLERS, 1);
	puller->close = how;
	puller_continue(puller, PULLER_CLOSING);
}

/* Subscribes with the puller's UUID, which takes over the messages of an earlier subscription. */
static void puller_subscribe(struct nats_puller *puller)
{
	struct rp_queue_subscription request = {
		.settings = definition_of(puller)->settings,
		.unrecorded = true,
		.client = rp_client_info_of(
			puller->conn->client.address, rp_rights_user(puller->conn->client.rights)),
	};
	int rc;

	/*
	 * This kind of close leaves the unacked messages with the UUID, for the new subscription.
	 */
	rp_subscriber_close(&puller->subscriber, RP_QUEUE_CLOSE_EVICTED);
	puller_detach(puller);
	/* Without an event to resume from, the queue requeues those messages instead. */
	if (puller->afresh)
		puller->subscriber.next_event = 0;
	puller->afresh = false;
	puller->settings_serial = puller->binding.shared->settings_serial;
	puller_set_state(puller, PULLER_ATTACHING);
	rc = rp_subscriber_open(puller->conn->nats->config.service, &puller->subscriber, &request);
	/* The service is busy, so the next step tries again. */
	if (rc == -EAGAIN)
		puller_continue(puller, PULLER_DETACHED);
	else if (rc != 0)
		puller_close(puller,
			STATUS_LIMIT
			"the stream has the name of a private reply queue; use another name",
			RP_QUEUE_CLOSE_LEFT);
}

/*
 * Gives the subscription the consumer's new settings. After a failure, the next step tries again.
 */
static void puller_reconfigure(struct nats_puller *puller)
{
	uint64_t serial = puller->binding.shared->settings_serial;
	int rc = rp_subscriber_configure(&puller->subscriber, &definition_of(puller)->settings);

	if (rc == 0)
		puller->settings_serial = serial;
	puller_wake(puller);
}

/* ---- Credit ---- */

/* Receives the result of a credit, whose `first_id` is the dispatcher's next event. */
static void on_pull_result(const struct nats_request *r, const struct rp_queue_result *result)
{
	struct nats_puller *puller = RP_CONTAINER_OF(r->command.handle, struct nats_puller, credit);

	/* The puller has been detached or closed since it sent the credit. */
	if (puller->state != PULLER_PULLING)
		return;
	/*
	 * The deliveries before this event may still be on their way. puller_step() waits for them.
	 */
	puller->settled_event = result->next_event;
	if (result->status == RP_Q_OK) {
		puller_continue(puller, PULLER_SETTLING);
		return;
	}
	/* The dispatcher may or may not have the credit, so the credit is sent again later. */
	puller->end_event = 0;
	puller_pause(puller);
	puller_continue(puller, PULLER_IDLE);
}

/* Returns false if a request's inbox has ended, or no longer fits the consumer's definition. */
static bool pull_is_bound(const struct nats_pull *pull)
{
	const struct nats_definition *d = definition_of(pull->puller);
	const struct nats_inbox *inbox = pull->target.inbox;

	if (!inbox || pull->push != nats_is_push(d))
		return false;
	if (!pull->push)
		return true;
	/* The consumer may have got another deliver subject or queue group. */
	return inbox->interest->set->by_subject.key == nats_presence_key(d);
}

/* Asks the client to confirm the messages so far, once those fill half of the window. */
static void request_flow_confirmation(struct nats_pull *pull)
{
	struct nats_puller *puller = pull->puller;
	uint8_t to[sizeof(pull->reply.text) + sizeof(FLOW_PREFIX) + NATS_KEY_BYTES];
	uint8_t *end;

	if (puller->flow_asked_bytes || puller->flow_bytes <= FLOW_WINDOW_BYTES / 2)
		return;
	puller->flow_asked_bytes = puller->flow_bytes;
	/* The status carries a reply subject, to which the client sends its confirmation. */
	end = rp_span_write(to, nats_reply_span(&pull->reply));
	end = rp_span_write(end, SPAN(" " FLOW_PREFIX));
	end = rp_span_write(end, puller->key);
	nats_send_status(puller->conn, nats_span_between(to, end), "100 FlowControl Request");
	nats_inbox_count(puller->conn, pull->target.inbox);
}

/* Returns the number of messages that use up `bytes`. The last message serves as an estimate. */
static uint64_t messages_within(const struct nats_puller *puller, uint64_t bytes)
{
	if (puller->message_bytes == 0)
		return 1;
	return bytes / puller->message_bytes + 1;
}

/* Returns the number of messages that fit into the window of flow control. */
static uint64_t flow_demand(const struct nats_puller *puller)
{
	if (puller->flow_bytes >= FLOW_WINDOW_BYTES)
		return 0;
	return messages_within(puller, FLOW_WINDOW_BYTES - puller->flow_bytes);
}

/* Returns the number of messages that a request can take. */
static uint64_t pull_demand(const struct nats_pull *pull)
{
	if (pull->limits_bytes)
		return RP_MIN(pull->left, messages_within(pull->puller, pull->bytes_left));
	return RP_MIN(pull->left, CREDIT_MAX);
}

struct demand {
	uint64_t messages;
	bool is_hurried; /* A request must end if the queue has no message now. */
};

/* Prepares the requests for the next credit, frees the unbound ones, and returns what they want. */
static struct demand puller_collect_demand(struct nats_puller *puller)
{
	struct demand demand = {0};
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &puller->pulls) {
		struct nats_pull *pull = pull_of(n);

		if (!pull_is_bound(pull)) {
			pull_free(pull);
			continue;
		}
		demand.messages = RP_MIN(demand.messages + pull_demand(pull), CREDIT_MAX);
		/*
		 * puller_settle() may end only the requests that were hurried when this credit was
		 * sent.
		 */
		pull->asked = pull->hurried;
		if (pull->hurried)
			demand.is_hurried = true;
		if (puller->controls_flow)
			request_flow_confirmation(pull);
	}
	if (puller->controls_flow)
		demand.messages = RP_MIN(demand.messages, flow_demand(puller));
	return demand;
}

/* Lets the dispatcher deliver the events before `end_event`. */
static void puller_send_credit(struct nats_puller *puller, uint64_t end_event)
{
	struct rp_queue_pull body = {.end_event = end_event};
	const struct nats_command command = {
		.type = RP_QUEUE_PULL,
		.queue = puller->subscriber.name,
		.hash = puller->subscriber.hash,
		.head = SPAN_OF(body),
		.done = on_pull_result,
		.handle = &puller->credit,
	};

	memcpy(body.consumer, puller->subscriber.uuid, RP_UUID_BYTES);
	puller->end_event = end_event;
	puller_set_state(puller, PULLER_PULLING);
	nats_submit(puller->conn, &command);
}

/* Raises or lowers the dispatcher's credit to what the requests want. */
static void puller_update_credit(struct nats_puller *puller)
{
	struct rp_nats_conn *conn = puller->conn;
	struct demand demand = puller_collect_demand(puller);
	uint64_t granted_event = RP_MAX(puller->end_event, next_event(puller));
	uint64_t wanted_event;
	bool is_unchanged;

	/* A connection that is leaving takes all credit back. */
	if (conn->state != CONN_OPEN)
		demand = (struct demand){0};
	wanted_event = next_event(puller) + RP_QUEUE_EVENT_STRIDE * demand.messages;
	/*
	 * A client that reads too slowly gets no more credit. nats_pullers_written() wakes the
	 * puller when the output has shrunk.
	 */
	if (wanted_event > granted_event && nats_output_bytes(conn) > OUTPUT_CONGESTED_BYTES) {
		conn->jetstream.starved = true;
		return;
	}
	is_unchanged = puller->end_event != 0 && wanted_event == granted_event;
	/* A hurried request needs the result even so, which shows whether the queue is empty. */
	if (is_unchanged && !demand.is_hurried)
		return;
	puller_send_credit(puller, wanted_event);
}

/* Ends the hurried requests if the dispatcher has left some of the last credit unused. */
static void puller_settle(struct nats_puller *puller)
{
	struct rp_list *n, *next;

	puller_set_state(puller, PULLER_IDLE);
	if (puller->settled_event == 0 || puller->settled_event >= puller->end_event)
		return;
	rp_list_foreach_safe (n, next, &puller->pulls) {
		if (pull_of(n)->asked)
			pull_end(pull_of(n), "404 No Messages", /* pending= */ false);
	}
}

/* Does the work for which a puller was woken. The puller may be freed. */
static void puller_step(struct nats_puller *puller)
{
	struct rp_nats_conn *conn = puller->conn;
	bool changes_subscription, is_open;

	/* The consumer has been deleted. */
	if (!definition_of(puller))
		puller_close(puller, "409 Consumer Deleted", RP_QUEUE_CLOSE_LEFT);
	changes_subscription = puller->state == PULLER_CLOSING || puller->state == PULLER_DETACHED;
	/* Such a change must not overtake the acks that wait for the service. */
	if (changes_subscription && conn->commands.deferred > 0) {
		puller_wake(puller);
		return;
	}
	if (puller->state == PULLER_CLOSING) {
		puller_free(puller);
		nats_resume(conn);
		return;
	}
	/* All deliveries that preceded the result of the last credit have arrived. */
	if (puller->state == PULLER_SETTLING && next_event(puller) >= puller->settled_event)
		puller_settle(puller);
	/* The puller pauses after a failure, and the timer wakes it. */
	if (nats_timer_is_armed(&puller->retry))
		return;
	is_open = conn->state == CONN_OPEN;
	if (is_open && puller->state == PULLER_DETACHED)
		puller_subscribe(puller);
	else if (is_open && puller->settings_serial != puller->binding.shared->settings_serial)
		puller_reconfigure(puller);
	else if (puller->state == PULLER_IDLE)
		puller_update_credit(puller);
}

static void serve_pullers(struct rp_nats *nats, struct rp_list *work)
{
	struct rp_list due;

	nats_work_take(&due, work);
	while (nats->budget > 0 && !rp_list_empty(&due)) {
		struct nats_puller *puller =
			rp_list_entry(rp_list_pop_front(&due), struct nats_puller, work);

		nats->budget -= RP_COST_ITEM + RP_COST_STEP * (int64_t)puller->pull_count;
		puller_step(puller);
	}
	nats_work_put_back(&due, work);
}

bool nats_pullers_step(struct rp_nats *nats)
{
	return nats_take_turns(nats, WORK_PULLERS, STEPS_BUDGET, serve_pullers);
}

/* ---- Requests from the client ---- */

static bool uses_priority_groups(const json_t *request)
{
	static const char *const options[] = {"group", "min_pending", "min_ack_pending"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(options); i++) {
		if (!nats_is_unset(json_object_get(request, options[i])))
			return true;
	}
	return false;
}

/* Parses a request into `pull`, where `expires_ns` is a duration. Returns NULL, or a status. */
static const char *pull_parse(struct nats_pull *pull, struct rp_span body)
{
	const char *status = NULL;
	json_t *request;

	/*
	 * An empty body asks for one message, which pull_add() fills in. A number is the batch
	 * size.
	 */
	if (body.length == 0)
		return NULL;
	if (nats_number(body, &pull->left))
		return NULL;
	request = nats_json_parse(body, REQUEST_BYTES_MAX);
	pull->left = nats_positive(request, "batch");
	pull->bytes_left = nats_positive(request, "max_bytes");
	pull->expires_ns = nats_positive(request, "expires");
	pull->heartbeat_ns = nats_positive(request, "idle_heartbeat");
	pull->no_wait = nats_flag(request, "no_wait");
	if (!json_is_object(request))
		status = "400 Bad Request - the body is not a JSON object of at most 512 bytes";
	else if (pull->expires_ns && pull->heartbeat_ns > pull->expires_ns / 2)
		status = "400 Bad Request - heartbeat value too large";
	else if (uses_priority_groups(request))
		status = "400 Bad Request - priority groups are not supported";
	json_decref(request);
	return status;
}

/* Sends a status and returns false if the request exceeds a limit of the consumer. */
static bool pull_check_limits(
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

/* Returns the time at which a parsed request ends if it has not got all its messages. */
static uint64_t expiry_of(const struct rp_nats *nats, const struct nats_pull *parsed)
{
	if (parsed->expires_ns)
		return nats->now_ns + parsed->expires_ns;
	return parsed->no_wait ? nats->now_ns + NO_WAIT_NS : RP_NEVER;
}

/* Opens a copy of a request that pull_parse() has filled in, and whose inbox is known. */
static void pull_add(struct nats_puller *puller, const struct nats_pull *parsed)
{
	struct nats_pull *pull = rp_malloc(sizeof(*pull));
	struct rp_nats *nats = puller->conn->nats;

	*pull = *parsed;
	pull->puller = puller;
	pull->left = RP_MAX(pull->left, 1u);
	pull->limits_bytes = pull->bytes_left > 0;
	/* With an expiry, a no_wait request waits for its first message; see pull_on_sent(). */
	pull->hurried = pull->no_wait && !pull->expires_ns;
	pull->expires_ns = expiry_of(nats, parsed);
	pull->heartbeat_at_ns = RP_NEVER;
	if (pull->heartbeat_ns) {
		pull->heartbeat_ns = RP_MAX(pull->heartbeat_ns, HEARTBEAT_NS_MIN);
		pull->heartbeat_at_ns = nats->now_ns + pull->heartbeat_ns;
	}
	nats_timer_init(&pull->timer, puller->conn->work.turns, on_pull_timer);
	nats_timer_set(nats, &pull->timer, RP_MIN(pull->expires_ns, pull->heartbeat_at_ns));
	rp_list_push_back(&puller->pulls, &pull->link);
	nats_inbox_ref_set(&pull->target, parsed->target.inbox, on_inbox_ended);
	puller->pull_count++;
	puller->binding.shared->pull_count++;
	puller->conn->jetstream.pull_count++;
	nats_charge(puller->conn, sizeof(*pull));
	puller_wake(puller);
}

/* Returns the reason for which puller_open() has failed. */
static const char *puller_refusal(const struct rp_nats_conn *conn)
{
	if (conn->jetstream.puller_count >= PULLERS_PER_CONNECTION_MAX)
		return "a connection can pull from at most 256 consumers; use another connection";
	return TEXT_TOO_MANY;
}

/*
 * Refuses a request for which puller_open() has failed. Some libraries drop the text of a status.
 */
static void refuse_puller(
	struct rp_nats_conn *conn, struct rp_span to, const struct nats_definition *d)
{
	const char *why = puller_refusal(conn);

	NATS_WARN(conn->nats, "refused a pull request of %s for %s: %s", conn->client.address,
		d->key, why);
	nats_send_status(conn, to, STATUS_LIMIT "%s", why);
	if (!conn->client.wants_headers)
		nats_send_violation(conn, "Publish", nats_span(d->key), why);
}

/* Returns the pull consumer that a request names, or sends a status and returns NULL. */
static struct nats_definition *pull_check_consumer(
	struct rp_nats_conn *conn, struct rp_span to, struct rp_span key)
{
	struct nats_definition *d = nats_catalog_consumer(conn->nats, key);
	struct rp_span stream = rp_subject_cut(&key, '.');
	const char *why = nats_check_consume(conn, stream);

	if (why) {
		conn->nats->counters.denials++;
		nats_send_status(conn, to, "403 %s", why);
		return NULL;
	}
	if (!d) {
		nats_send_no_responders(conn, to);
		return NULL;
	}
	if (nats_is_push(d)) {
		nats_send_status(conn, to, "409 Consumer is push based");
		return NULL;
	}
	return d;
}

/* Adds a request to its puller, or sends a status and returns false. */
static bool pull_admit(
	struct rp_nats_conn *conn, struct nats_pull *pull, struct rp_span key, struct rp_span body)
{
	struct rp_span to = nats_reply_span(&pull->reply);
	struct nats_definition *d = pull_check_consumer(conn, to, key);
	struct nats_puller *puller;
	const char *status;

	if (!d)
		return false;
	conn->nats->budget -= rp_cost_parse(RP_MIN(body.length, REQUEST_BYTES_MAX));
	status = pull_parse(pull, body);
	if (status) {
		nats_send_status(conn, to, "%s", status);
		return false;
	}
	if (!pull_check_limits(conn, pull, d))
		return false;
	puller = puller_open(conn, d);
	if (!puller) {
		refuse_puller(conn, to, d);
		return false;
	}
	if (puller->pull_count >= d->waiting_max ||
		conn->jetstream.pull_count >= PULLS_PER_CONNECTION_MAX) {
		nats_send_status(conn, to, "409 Exceeded MaxWaiting");
		return false;
	}
	pull_add(puller, pull);
	nats_presence_touch(conn->nats, d);
	return true;
}

void nats_pull(
	struct rp_nats_conn *conn, struct rp_span key, struct rp_span reply, struct rp_span body)
{
	struct nats_pull pull = {0};

	conn->nats->counters.pulls++;
	pull.target.inbox = nats_inbox_find(conn, reply, &pull.reply);
	/* Nobody could receive the messages, or even a status. */
	if (!pull.target.inbox || conn->state >= CONN_PARTING)
		return;
	/* The status of a refusal counts as a message of the subscription. */
	if (!pull_admit(conn, &pull, key, body))
		nats_inbox_count(conn, pull.target.inbox);
}

/* ---- Push consumers ---- */

bool nats_inbox_is_bound(const struct nats_inbox *inbox, const struct nats_definition *d)
{
	const struct rp_list *n;

	/* Only pull requests keep references to inboxes. */
	rp_list_foreach (n, &inbox->refs) {
		if (definition_of(rp_list_entry(n, struct nats_pull, target.link)->puller) == d)
			return true;
	}
	return false;
}

static void refuse_push(struct rp_nats_conn *conn, const struct nats_definition *d, const char *why)
{
	NATS_WARN(conn->nats, "%s gets no messages of the push consumer %s: %s",
		conn->client.address, d->key, why);
	nats_send_violation(conn, "Subscription", d->presence.deliver_subject, why);
}

void nats_pull_forever(struct nats_inbox *inbox, struct nats_definition *d)
{
	struct rp_nats_conn *conn = inbox->conn;
	const char *why = nats_check_consume(conn, d->stream);
	struct nats_pull pull = {
		.target.inbox = inbox,
		.left = CREDIT_MAX,
		.heartbeat_ns = nats_positive(d->config, "idle_heartbeat"),
		.push = true,
	};
	struct nats_puller *puller;

	if (why) {
		conn->nats->counters.denials++;
		refuse_push(conn, d, why);
		return;
	}
	if (conn->jetstream.pull_count >= PULLS_PER_CONNECTION_MAX) {
		refuse_push(conn, d,
			"a connection has at most 1024 pull requests and push subscriptions; use another connection");
		return;
	}
	puller = puller_open(conn, d);
	if (!puller) {
		refuse_push(conn, d, puller_refusal(conn));
		return;
	}
	nats_inbox_address(inbox, d->presence.deliver_subject, &pull.reply);
	/* A request for flow control is a status, which needs headers. */
	puller->controls_flow = conn->client.wants_headers && nats_flag(d->config, "flow_control");
	/* The new subscription will not confirm what an earlier one has got. */
	if (puller->pull_count == 0) {
		puller->flow_bytes = 0;
		puller->flow_asked_bytes = 0;
	}
	pull_add(puller, &pull);
}

void nats_flow_confirm(struct rp_nats_conn *conn, struct rp_span key)
{
	struct rp_list *n;

	conn->nats->budget -= RP_COST_STEP * conn->jetstream.puller_count;
	rp_list_foreach (n, &conn->jetstream.pullers) {
		struct nats_puller *puller = puller_of(n);

		if (!puller->flow_asked_bytes || !rp_span_equal(puller->key, key))
			continue;
		/* The response covers only the bytes that preceded the request for it. */
		puller->flow_bytes -= puller->flow_asked_bytes;
		puller->flow_asked_bytes = 0;
		puller_wake(puller);
	}
}

static void push_on_sent(struct nats_pull *pull)
{
	struct nats_puller *puller = pull->puller;

	/* Refilling in large steps saves commands for credit. */
	if (pull->left < CREDIT_MAX / 2)
		pull->left = CREDIT_MAX;
	if (puller->controls_flow)
		puller->flow_bytes += puller->message_bytes;
}

/* ---- Deliveries ---- */

/*
 * The parts of a delivery's ack subjects that its messages share. An ack subject has the form
 * $JS.ACK.STREAM.CONSUMER.DELIVERIES.SEQUENCE.CONSUMER_SEQUENCE.TIME.PENDING, which is the only
 * form that all client libraries can parse. The subject has no place for the epoch of the message
 * id.
 */
struct ack_subject {
	struct rp_span start; /* Everything before SEQUENCE. */
	struct rp_span time;  /* ".TIME." */
	uint8_t text[2 * RP_NAME_BYTES_MAX + ACK_SUBJECT_EXTRA_BYTES];
};

/*
 * Formats the shared parts of the ack subjects once for a delivery. TIME is the wall-clock time, in
 * nanoseconds, at which the messages were enqueued.
 */
static void ack_subject_init(
	struct ack_subject *a, const struct nats_puller *puller, const struct rp_queue_delivery *d)
{
	const struct rp_nats *nats = puller->conn->nats;
	uint8_t *p = rp_span_write(a->text, SPAN("$JS.ACK."));

	p = rp_span_write(p, puller->key);
	*p++ = '.';
	p = nats_put_number(p, d->deliveries);
	*p++ = '.';
	a->start = nats_span_between(a->text, p);
	a->time.data = p;
	*p++ = '.';
	p = nats_put_number(p, nats->now_ns + (uint64_t)nats->settings.wall_offset_ns - d->age_ns);
	*p++ = '.';
	a->time.length = (size_t)(p - a->time.data);
}

/* A message on its way to a pull request. */
struct outgoing {
	struct rp_message message;
	struct rp_buffer *buffer; /* Contains the message, or is NULL. */
	const struct ack_subject *ack;
	uint64_t id;
	uint64_t pending; /* The consumer's messages that follow this one. */
};

/* The room for the three numbers that are not in struct ack_subject, the time, and the framing. */
#define DELIVERY_EXTRA_BYTES 160

static uint8_t *put_ack_subject(uint8_t *p, const struct outgoing *out, uint64_t consumer_sequence)
{
	p = rp_span_write(p, out->ack->start);
	p = nats_put_number(p, rp_route_idx_sequence(out->id));
	*p++ = '.';
	p = nats_put_number(p, consumer_sequence);
	p = rp_span_write(p, out->ack->time);
	return nats_put_number(p, out->pending);
}

/*
 * Writes a message to a request's inbox, with its ack subject as the reply subject, and stores its
 * size in the puller's `message_bytes`. Returns false, and sends nothing, if that size exceeds the
 * bytes that the request has left.
 */
static bool send_message(struct nats_pull *pull, const struct outgoing *out)
{
	struct nats_puller *puller = pull->puller;
	struct rp_nats_conn *conn = puller->conn;
	const struct rp_message *m = &out->message;
	struct rp_span headers = {0};
	size_t line_bytes_max =
		m->key.length + SID_BYTES_MAX + out->ack->start.length + DELIVERY_EXTRA_BYTES;
	const uint8_t *ack;
	uint8_t *p;

	if (m->fields.length > 0 && conn->client.wants_headers)
		headers = nats_headers_format(&conn->nats->jetstream.header_block, m);
	p = nats_output_reserve(
		conn, line_bytes_max + headers.length + nats_copied_bytes(out->buffer, m->value));
	p = nats_put_verb(p, headers.length);
	/* A message key from another protocol must not be able to end the line. */
	for (size_t i = 0; i < m->key.length; i++)
		*p++ = m->key.data[i] > ' ' ? m->key.data[i] : '_';
	*p++ = ' ';
	p = rp_span_write(p, pull->target.inbox->sid);
	*p++ = ' ';
	ack = p;
	p = put_ack_subject(p, out, puller->position.sequence + 1);
	/* The size that counts for max_bytes includes both subjects. */
	puller->message_bytes =
		m->key.length + (size_t)(p - ack) + headers.length + m->value.length;
	/* Nothing has been committed yet, so the client sees none of the line. */
	if (pull->limits_bytes && puller->message_bytes > pull->bytes_left)
		return false;
	p = nats_put_sizes(p, headers.length, m->value.length);
	p = rp_span_write(p, headers);
	p = nats_output_put(conn, p, out->buffer, m->value);
	nats_message_commit(conn, p);
	return true;
}

/* Counts a message for its request, which may end. */
static void pull_on_sent(struct nats_pull *pull)
{
	struct nats_puller *puller = pull->puller;

	pull->left--;
	if (pull->limits_bytes)
		pull->bytes_left -= puller->message_bytes;
	/* Once a no_wait request has a message, it waits for no further one. */
	pull->hurried = pull->no_wait;
	if (pull->heartbeat_ns)
		pull->heartbeat_at_ns = puller->conn->nats->now_ns + pull->heartbeat_ns;
	nats_inbox_count(puller->conn, pull->target.inbox);
	/* The requests take turns, because each may belong to another worker of the client. */
	if (puller->pull_count > 1) {
		rp_list_remove(&pull->link);
		rp_list_push_back(&puller->pulls, &pull->link);
	}
	/*
	 * A client that limits the bytes must learn that its request has ended before the limit was
	 * reached.
	 */
	if (pull->push)
		push_on_sent(pull);
	else if (pull->left == 0 && pull->bytes_left > 0)
		pull_end(pull, "409 Batch Completed", /* pending= */ true);
	else if (pull->left == 0)
		pull_free(pull);
}

/* Gives a message to the next request that can take it. Returns false if there is none. */
static bool deliver(struct nats_puller *puller, const struct outgoing *out)
{
	while (!rp_list_empty(&puller->pulls)) {
		struct nats_pull *pull = pull_of(puller->pulls.next);
		bool is_sent = false;

		if (pull->target.inbox)
			is_sent = send_message(pull, out);
		if (is_sent) {
			puller->position.sequence++;
			puller->position.id = out->id;
			puller->conn->jetstream.unacked++;
			puller->conn->nats->counters.deliveries++;
			pull_on_sent(pull);
			return true;
		}
		/* A request without an inbox ends silently. */
		pull_end(pull, "409 Message Size Exceeds MaxBytes", /* pending= */ true);
	}
	return false;
}

static void on_returned(const struct nats_request *r, const struct rp_queue_result *result)
{
	bool was_not_held = result->status == RP_Q_NOT_FOUND || result->status == RP_Q_NOT_HOLDER;

	/* Otherwise the message may stay assigned to a client that has never seen it. */
	if (result->status != RP_Q_OK && !was_not_held)
		nats_pullers_restart(r->conn, r->command.queue);
}

/* Returns a message to the queue, without counting its delivery. */
static void give_back(struct nats_puller *puller, uint64_t id)
{
	struct rp_queue_undeliver head = {.message.id = id};

	memcpy(head.message.consumer, puller->subscriber.uuid, RP_UUID_BYTES);
	nats_submit(puller->conn, &(struct nats_command){
					  .type = RP_QUEUE_UNDELIVER,
					  .queue = puller->subscriber.name,
					  .hash = puller->subscriber.hash,
					  .head = SPAN_OF(head),
					  .done = on_returned,
				  });
}

/* Remembers to report the puller's deliveries once the present output has been sent. */
static void mark_unwritten(struct nats_puller *puller)
{
	struct rp_nats_conn *conn = puller->conn;

	puller->mark_event = puller->last_event;
	puller->mark_offset = conn->output.sent_bytes + nats_output_bytes(conn);
	rp_list_push_back(&conn->jetstream.unwritten, &puller->unwritten);
}

/* Notes the ids of a delivery, for the acks that will follow. */
static void remember_ids(struct nats_puller *puller, const struct rp_queue_delivery *d)
{
	const struct nats_id_range ids = {d->first_id, d->first_id + d->count - 1};
	uint32_t epoch = rp_route_idx_epoch(ids.first);

	for (size_t i = 0; i < RP_ARRAY_SIZE(puller->delivered); i++) {
		struct nats_id_range *range = &puller->delivered[i];

		if (rp_route_idx_epoch(range->first) != epoch)
			continue;
		range->first = RP_MIN(range->first, ids.first);
		range->last = RP_MAX(range->last, ids.last);
		return;
	}
	/* The delivery is from a new epoch, whose range displaces the older of the two. */
	puller->delivered[1] = puller->delivered[0];
	puller->delivered[0] = ids;
}

void nats_delivered_ids(
	struct rp_nats_conn *conn, const struct nats_definition *d, struct nats_id_range out[2])
{
	const struct nats_puller *puller = puller_find(conn, d);

	if (puller)
		memcpy(out, puller->delivered, sizeof(puller->delivered));
	else
		memset(out, 0, sizeof(puller->delivered));
}

static struct nats_puller *puller_of_subscriber(struct rp_subscriber *sub)
{
	return RP_CONTAINER_OF(sub, struct nats_puller, subscriber);
}

/*
 * Passes the messages of a delivery to the open requests, and returns those that no request wants
 * to the queue. The subscriber does not collect deliveries, so `count` is 1. Returns the number of
 * messages taken.
 */
static uint32_t on_deliver(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct nats_puller *puller = puller_of_subscriber(sub);
	struct rp_nats *nats = puller->conn->nats;
	struct rp_span batch = d->batch;
	uint64_t sequence;
	struct ack_subject subject;
	struct outgoing out = {.buffer = d->buffer, .ack = &subject};
	bool was_in_callback;

	/* A detached puller subscribes again, and then gets these messages anew. */
	if (puller->state == PULLER_DETACHED)
		return 0;
	update_position(puller);
	sequence = puller->position.sequence;
	/*
	 * give_back() must not enter the service from its own callback, so commands are deferred.
	 */
	was_in_callback = nats_callback_begin(nats);
	ack_subject_init(&subject, puller, d);
	for (uint32_t i = 0; i < d->count; i++) {
		out.message = rp_batch_take(&batch);
		out.id = d->first_id + i;
		out.pending = (uint64_t)d->remaining + d->count - 1 - i;
		if (!deliver(puller, &out))
			give_back(puller, out.id);
	}
	nats_callback_end(nats, was_in_callback);
	/* The position has advanced by the number of messages that were sent. */
	if (puller->position.sequence > sequence)
		remember_ids(puller, d);
	if (definition_of(puller))
		nats_presence_count_delivered(
			definition_of(puller), puller->position.sequence - sequence);
	/* nats_pullers_written() tells the queue when these messages have reached the socket. */
	puller->last_event = rp_queue_last_event(d);
	if (rp_list_empty(&puller->unwritten))
		mark_unwritten(puller);
	nats_wake_output(puller->conn);
	puller_wake(puller);
	return d->count;
}

/* Returns false if the notice must come again. */
static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	struct nats_puller *puller = puller_of_subscriber(sub);

	if (puller->state == PULLER_DETACHED)
		return false;
	if (notice->kind != RP_NOTICE_REVOCATION) {
		/* This event follows every attach, after which the dispatcher has no credit. */
		puller->end_event = 0;
		if (puller->state != PULLER_PULLING)
			puller_continue(puller, PULLER_IDLE);
	} else {
		/* NATS cannot tell a client that a message is revoked. */
		nats_count_settled(puller->conn);
	}
	puller_wake(puller);
	return true;
}

/* Reacts when the queue has ended or refused the subscription. */
static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	const char *remedy = reason == RP_QUEUE_END_LIMIT ? LIMIT_REMEDY : "";
	struct nats_puller *puller = puller_of_subscriber(sub);
	char status[256];

	puller_detach(puller);
	puller_pause(puller);
	puller_continue(puller, PULLER_DETACHED);
	/* After any other end, the requests stay open and the puller subscribes again. */
	if (reason != RP_QUEUE_END_LIMIT && reason != RP_QUEUE_END_QUOTA)
		return;
	NATS_WARN(puller->conn->nats, "refused a pull request of %s for %.*s: %s%s",
		puller->conn->client.address, SPAN_ARGS(puller->key), rp_queue_end_text(reason),
		remedy);
	snprintf(status, sizeof(status), STATUS_LIMIT "%s%s", rp_queue_end_text(reason), remedy);
	puller_close(puller, status, RP_QUEUE_CLOSE_LEFT);
}

static const struct rp_subscriber_ops subscriber_ops = {
	.deliver = on_deliver, .notify = on_notice, .ended = on_ended};

/* ---- All pullers of a connection ---- */

void nats_pullers_wake(struct rp_nats_conn *conn)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->jetstream.pullers)
		puller_wake(puller_of(n));
}

void nats_pullers_written(struct rp_nats_conn *conn)
{
	while (!rp_list_empty(&conn->jetstream.unwritten)) {
		struct nats_puller *puller = rp_list_entry(
			conn->jetstream.unwritten.next, struct nats_puller, unwritten);
		uint64_t event = puller->mark_event;

		/* The list is in the order of the output, so the later pullers have to wait too. */
		if (puller->mark_offset > conn->output.sent_bytes)
			break;
		rp_list_unlink(&puller->unwritten);
		/* Deliveries that followed the mark get a new one. */
		if (puller->last_event > event)
			mark_unwritten(puller);
		rp_subscriber_written(&puller->subscriber, event);
	}
	/* The pullers that have withheld credit because of the unsent output may now send it. */
	if (conn->jetstream.starved && nats_output_bytes(conn) <= OUTPUT_CONGESTED_BYTES) {
		conn->jetstream.starved = false;
		nats_pullers_wake(conn);
	}
}

void nats_pullers_check_rights(struct rp_nats_conn *conn)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->jetstream.pullers) {
		if (nats_check_consume(conn, puller_of(n)->subscriber.name))
			puller_close(puller_of(n), "403 the permission to consume was withdrawn",
				RP_QUEUE_CLOSE_CRASHED);
	}
}

void nats_pullers_yield(struct rp_nats_conn *conn)
{
	struct rp_list *n = conn->jetstream.pullers.prev;

	conn->nats->budget -= RP_COST_STEP * conn->jetstream.puller_count;
	while (puller_of(n)->state == PULLER_CLOSING)
		n = n->prev;
	/* The client may still ack the messages that were already delivered. */
	puller_close(puller_of(n), STATUS_LIMIT TEXT_TOO_MANY, RP_QUEUE_CLOSE_EVICTED);
}

void nats_pullers_restart(struct rp_nats_conn *conn, struct rp_span queue)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->jetstream.pullers) {
		struct nats_puller *puller = puller_of(n);

		if (!rp_span_equal(puller->subscriber.name, queue))
			continue;
		puller->afresh = true;
		/* The pause lets one restart cover a series of failed acks. */
		if (!nats_timer_is_armed(&puller->retry))
			puller_pause(puller);
		puller_continue(puller, PULLER_DETACHED);
	}
}

bool nats_pullers_are_quiet(const struct rp_nats_conn *conn)
{
	const struct rp_list *n;

	rp_list_foreach (n, &conn->jetstream.pullers) {
		const struct nats_puller *puller = puller_of(n);

		if (puller->state == PULLER_PULLING || puller->state == PULLER_SETTLING)
			return false;
		/* The dispatcher still has credit. */
		if (puller->state == PULLER_IDLE && puller->end_event > next_event(puller))
			return false;
	}
	return true;
}

void nats_pullers_close(struct rp_nats_conn *conn, enum rp_queue_close how)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->jetstream.pullers)
		puller_close(puller_of(n), STATUS_TIMEOUT, how);
}

void nats_pullers_free(struct rp_nats_conn *conn)
{
	while (!rp_list_empty(&conn->jetstream.pullers))
		puller_free(puller_of(conn->jetstream.pullers.next));
}

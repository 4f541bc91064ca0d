/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Moves dead letters between queues.
 *
 * The source queue and the target queue can be on different shards, so a shard sends each dead
 * letter to the queue proxy. The queue proxy puts the message into the target queue and reports the
 * result. The source queue keeps the message until that put has succeeded.
 *
 * A dead letter keeps its message key. The new value is one line of JSON that says why the message
 * was discarded, followed by the original value. A replay removes that header and puts the message
 * into the queue that the header names. See docs/reference/definitions.md.
 *
 * Nobody waits for a dead letter, so dead letters keep a pace that leaves time for requests.
 */

#include <inttypes.h>
#include <stdio.h>

#include <jansson.h>

#include <api/etcd/job_json.h>
#include <base/util/alloc.h>
#include <base/util/log.h>
#include <model/key.h>
#include <model/dead_letter.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/** The minimum time between two log lines about refused dead letters. */
#define WARN_INTERVAL_NS (60 * RP_NS_PER_S)
/** The pace: the time for a dead letter and for each byte. */
#define LETTER_NS 4000u
#define LETTER_BYTE_NS 4u
/** A request can need several loop iterations, each of which can have a burst. */
#define BURST_NS (RP_NS_PER_MS / 8)
/** The work of converting a job to its envelope in one loop iteration; see base/util/cost.h. */
#define ENVELOPE_WORK (1 << 18)

/** A DEAD_LETTER that has not been put into its queue yet. */
struct postponed_letter {
	struct rp_list node; /**< In queue_proxy_relays.postponed. */
	unsigned shard;
	struct rp_ring_msg m;
	struct rp_message message; /**< Points into `m`, and in the end perhaps to `envelope`. */
	bool needs_envelope;	   /**< The message is a job whose conversion has not ended. */
	struct rp_value recipe;
	struct rp_bytebuf envelope;
};

static void letter_free(struct postponed_letter *p)
{
	rp_value_free(&p->recipe);
	rp_bytebuf_free(&p->envelope);
	rp_ring_bytes_free(p->m.bytes);
	free(p);
}

/** A put that the queue proxy makes for a shard. */
struct queue_proxy_relay {
	struct rp_list node; /**< In queue_proxy_relays.pending. */
	struct rp_operation op;
	struct rp_queue_proxy *queue_proxy;
	unsigned shard;
	uint64_t token; /**< The token of the shard's DEAD_LETTER. */
};

/* ---- Relays ---- */

static void respond(
	struct rp_queue_proxy *proxy, unsigned shard, uint64_t token, enum rp_qstatus status)
{
	const struct rp_ring_msg m = {.type = RP_RING_MSG_DEAD_LETTER_DONE,
		.dead_letter_done = {.token = token, .status = status}};

	queue_proxy_send(proxy, shard, &m);
}

void queue_proxy_relays_free(struct rp_queue_proxy *proxy)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&proxy->relays.pending)))
		free(rp_list_entry(n, struct queue_proxy_relay, node));
	while ((n = rp_list_pop_front(&proxy->relays.postponed)))
		letter_free(rp_list_entry(n, struct postponed_letter, node));
}

/* ---- The dead-letter header ---- */

static bool is_utf8(struct rp_span text)
{
	json_t *value = json_stringn((const char *)text.data, text.length);

	json_decref(value);
	return value != NULL;
}

/* Converts bytes to a JSON string. Bytes that are not valid UTF-8 are read as Latin-1. */
static json_t *text_of(struct rp_span text)
{
	json_t *value = json_stringn((const char *)text.data, text.length);
	char copy[2 * RP_QUEUE_REASON_BYTES_MAX];
	size_t n = 0;

	if (value)
		return value;
	RP_ASSERT(text.length <= RP_QUEUE_REASON_BYTES_MAX);
	for (size_t i = 0; i < text.length; i++) {
		if (text.data[i] >= 0x80)
			copy[n++] = (char)(0xc0 | text.data[i] >> 6);
		copy[n++] =
			(char)(text.data[i] < 0x80 ? text.data[i] : 0x80 | (text.data[i] & 0x3f));
	}
	return json_stringn(copy, n);
}

/* Formats the header line of a dead letter, and returns the length including the newline. */
static size_t write_header(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m,
	struct rp_span name, struct rp_span key, struct rp_span detail,
	char head[RP_LETTER_HEAD_BYTES_MAX])
{
	static const char *const reasons[] = {
#define X(name, word) [RP_QUEUE_##name] = word,
		RP_QUEUE_OUTCOMES(X)
#undef X
	};
	char node[24];
	json_t *o;
	size_t n;

	snprintf(node, sizeof(node), "%" PRIu64, proxy->self.node);
	o = json_pack("{s:i, s:{s:o, s:o, s:s, s:I, s:I, s:s}}", "v", 1, "dead_letter", "queue",
		text_of(name), "key", text_of(key), "reason", reasons[m->dead_letter.outcome],
		"age_ms", (json_int_t)(m->dead_letter.age_ns / RP_NS_PER_MS), "deliveries",
		(json_int_t)m->dead_letter.deliveries, "node", node);
	RP_ASSERT(o != NULL);
	detail.length = RP_MIN(detail.length, RP_QUEUE_REASON_BYTES_MAX);
	if (detail.length > 0)
		json_object_set_new(json_object_get(o, "dead_letter"), "detail", text_of(detail));
	if (!is_utf8(name))
		json_object_set_new(json_object_get(o, "dead_letter"), "raw", json_true());
	n = json_dumpb(o, head, RP_LETTER_HEAD_BYTES_MAX - 1, JSON_COMPACT);
	RP_ASSERT(n > 0 && n < RP_LETTER_HEAD_BYTES_MAX);
	json_decref(o);
	head[n++] = '\n';
	return n;
}

/* ---- Dead letters ---- */

static void count_result(struct rp_queue_proxy *proxy, enum rp_qstatus status)
{
	if (status == RP_Q_OK)
		proxy->counters.dead_letters++;
	else
		proxy->counters.dead_letters_refused++;
}

static void on_dead_letter_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct queue_proxy_relay *relay = RP_CONTAINER_OF(op, struct queue_proxy_relay, op);
	struct rp_queue_proxy *proxy = relay->queue_proxy;

	count_result(proxy, result->status);
	if (result->status != RP_Q_OK &&
		proxy->now.ns - proxy->relays.warned_ns >= WARN_INTERVAL_NS) {
		proxy->relays.warned_ns = proxy->now.ns;
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"a dead letter was refused by its destination and stays where it is: %s",
			rp_qstatus_text(result->status));
	}
	respond(proxy, relay->shard, relay->token, result->status);
	rp_list_unlink(&relay->node);
	free(relay);
}

/* Publishes `message` to the queue `to`, with `head` in front of the value. */
static void publish(struct rp_queue_proxy *proxy, unsigned shard, uint64_t token, struct rp_span to,
	const struct rp_message *message, struct rp_span head)
{
	struct queue_proxy_relay *relay = rp_zalloc(sizeof(*relay));
	struct rp_message start = {.key = message->key,
		.fields = message->fields,
		.value = head,
		.flags = message->flags};
	struct rp_queue_request request = {
		.type = RP_QUEUE_PUBLISH, .name = to, .hash = rp_queue_hash(to.data, to.length)};
	size_t bytes = sizeof(struct rp_queue_publish) + rp_message_size(&start);
	struct rp_queue_publish *out = rp_zalloc(bytes);

	/*
	 * The flag exempts the message from dedup_s. A replayed message needs the flag too: the
	 * target queue has seen the key before, and would report success without enqueuing
	 * anything.
	 */
	*out = (struct rp_queue_publish){.count = 1, .flags = RP_QUEUE_PUBLISH_DEAD_LETTER};
	rp_message_write((uint8_t *)(out + 1), &start);
	((struct rp_message_header *)(out + 1))->value_bytes += (uint32_t)message->value.length;
	*relay = (struct queue_proxy_relay){.op.done = on_dead_letter_result,
		.queue_proxy = proxy,
		.shard = shard,
		.token = token};
	rp_list_push_back(&proxy->relays.pending, &relay->node);
	rp_service_submit(proxy->channel.service, &relay->op, &request,
		(struct rp_span){(const uint8_t *)out, bytes}, message->value);
	free(out);
}

/* Returns false if readonly_prefix covers the key on which a replayed message would be put. */
static bool replay_allowed(
	const struct rp_queue_proxy *proxy, struct rp_span queue, struct rp_span key)
{
	uint8_t full_key[RP_CANONICAL_BYTES_MAX];
	int length = rp_route_key_produce(queue, key, full_key, sizeof(full_key));

	return length > 0 &&
	       (!proxy->ops->writable || proxy->ops->writable(proxy->ctx,
						 (struct rp_span){full_key, (size_t)length}));
}

/*
 * Continues to replace the value of a job with its envelope, and returns true at the end. A raw job
 * whose envelope would be too large keeps its bare data.
 */
static bool convert_letter(
	const struct rp_queue_proxy *proxy, struct postponed_letter *p, int64_t *work)
{
	size_t size;

	if (!p->needs_envelope)
		return true;
	if (!rp_value_measure(&p->recipe, work))
		return false;
	size = rp_value_size(&p->recipe);
	if ((p->message.flags & RP_MESSAGE_ENCODED) || size <= proxy->message_bytes) {
		if (!p->envelope.data)
			rp_bytebuf_reserve(&p->envelope, size + RP_VALUE_SLACK_BYTES);
		if (!rp_value_write(&p->recipe, &p->envelope, work))
			return false;
		p->message.value = rp_bytebuf_span(&p->envelope);
	}
	p->needs_envelope = false;
	return true;
}

/*
 * Turns a message into a plain message that keeps its headers, and its attributes other than the
 * delay. The fields are written to `scratch`.
 */
static void make_plain(struct rp_message *m, uint8_t scratch[RP_FIELDS_BYTES_MAX])
{
	struct rp_fields fields;

	if (!rp_fields_read(&fields, m))
		fields = (struct rp_fields){0};
	fields.job_id = fields.attributes.delay_ms = 0;
	fields.is_idempotent = false;
	m->flags = rp_fields_write(scratch, &fields);
	m->fields = (struct rp_span){scratch, rp_fields_size(&fields)};
}

/* Returns the name of a DEAD_LETTER's target queue, which the reason follows. */
static struct rp_span target_of(const struct rp_ring_msg *m)
{
	return (struct rp_span){m->bytes->data + m->name_length, m->dead_letter.target_length};
}

static struct rp_span reason_of(const struct rp_ring_msg *m)
{
	struct rp_span target = target_of(m);

	return (struct rp_span){target.data + target.length, m->dead_letter.reason_length};
}

static void relay_letter(struct rp_queue_proxy *proxy, const struct postponed_letter *p)
{
	const struct rp_ring_msg *m = &p->m;
	const unsigned shard = p->shard;
	struct rp_span to = target_of(m), detail = reason_of(m);
	struct rp_message message = p->message;
	char text[RP_LETTER_HEAD_BYTES_MAX], queue[RP_NAME_BYTES_MAX + 1] = "";
	struct rp_span head = {(const uint8_t *)text, 0};
	uint8_t fields[RP_FIELDS_BYTES_MAX];
	bool allowed = true;

	make_plain(&message, fields);
	proxy->relays.paid_ns = RP_MAX(proxy->relays.paid_ns, proxy->now.ns) + LETTER_NS +
				message.value.length * LETTER_BYTE_NS;
	if (m->dead_letter.outcome == RP_QUEUE_REPLAYED) {
		size_t skip = rp_letter_head_read(message.value, queue);

		to = rp_span_of(queue);
		message.value =
			(struct rp_span){message.value.data + skip, message.value.length - skip};
		allowed = skip > 0 && replay_allowed(proxy, to, message.key);
	} else if (!rp_letter_has_head(message.value)) {
		/* A message that is discarded again keeps its first header. */
		head.length =
			write_header(proxy, m, rp_ring_msg_name(m), message.key, detail, text);
	}
	if (allowed) {
		publish(proxy, shard, m->dead_letter.token, to, &message, head);
	} else {
		count_result(proxy, RP_Q_INVALID);
		respond(proxy, shard, m->dead_letter.token, RP_Q_INVALID);
	}
}

static bool is_within_pace(const struct rp_queue_proxy *proxy)
{
	return proxy->relays.paid_ns <= proxy->now.ns + BURST_NS;
}

void queue_proxy_on_dead_letter(
	struct rp_queue_proxy *proxy, unsigned shard, const struct rp_ring_msg *m)
{
	struct postponed_letter *p = rp_zalloc(sizeof(*p));
	struct rp_span reason = reason_of(m);
	bool is_first = rp_list_empty(&proxy->relays.postponed);
	struct rp_fields fields;

	p->shard = shard;
	p->m = *m;
	p->message = rp_message_read(
		m->bytes->buffer ? m->bytes->shared.data : reason.data + reason.length);
	p->needs_envelope = rp_fields_read(&fields, &p->message) && fields.job_id != 0;
	if (p->needs_envelope)
		p->recipe = rp_job_value(&p->message, fields.ttl_us);
	rp_list_push_back(&proxy->relays.postponed, &p->node);
	if (is_first)
		queue_proxy_relays_run(proxy);
}

uint64_t queue_proxy_relays_run(struct rp_queue_proxy *proxy)
{
	int64_t work = ENVELOPE_WORK;

	while (!rp_list_empty(&proxy->relays.postponed)) {
		struct postponed_letter *p =
			rp_list_entry(proxy->relays.postponed.next, struct postponed_letter, node);

		if (!is_within_pace(proxy))
			return proxy->relays.paid_ns - BURST_NS / 2;
		if (!convert_letter(proxy, p, &work))
			return proxy->now.ns;
		rp_list_remove(&p->node);
		relay_letter(proxy, p);
		letter_free(p);
	}
	return RP_NEVER;
}

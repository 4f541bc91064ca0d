/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Moves dead letters between queues.
 *
 * The source queue and the target queue can be on different shards, so a shard sends each dead
 * letter to the broker. The broker puts the message into the target queue and reports the result.
 * The source queue keeps the message until that put has succeeded. job_submit.c uses the same relay
 * for the outcome of a job.
 *
 * A dead letter keeps its message key. The new value is one line of JSON that says why the message
 * was discarded, followed by the original value. A replay removes that header and puts the message
 * into the queue that the header names. See docs/reference/policies.md.
 */

#include <inttypes.h>
#include <stdio.h>

#include <jansson.h>
#include <rte_mbuf.h>

#include <base/util/log.h>
#include <base/util/mbuf.h>
#include <model/key.h>
#include <model/dead_letter.h>
#include <node/broker/broker_priv.h>

/** The minimum time between two log lines about refused dead letters. */
#define WARN_INTERVAL_NS (60 * RP_NS_PER_S)

/** A put that the broker makes for a shard. */
struct broker_relay {
	struct rp_list node; /**< In broker_relays.pending. */
	struct rp_broker *broker;
	unsigned shard;
	uint64_t token; /**< The token of the shard's DEAD_LETTER or JOB_END. */
};

/* ---- Relays ---- */

static void respond(struct rp_broker *b, unsigned shard, uint64_t token, enum rp_qstatus status)
{
	const struct rp_ring_msg m = {.type = RP_RING_MSG_DEAD_LETTER_DONE,
		.dead_letter_done = {.token = token, .status = status}};

	broker_send(b, shard, &m);
}

struct broker_relay *broker_relay_new(struct rp_broker *b, unsigned shard, uint64_t token)
{
	struct broker_relay *relay = broker_alloc(sizeof(*relay));

	relay->broker = b;
	relay->shard = shard;
	relay->token = token;
	rp_list_push_back(&b->relays.pending, &relay->node);
	return relay;
}

void broker_relay_done(void *ctx, const struct rp_result *result)
{
	struct broker_relay *relay = ctx;

	respond(relay->broker, relay->shard, relay->token, result->status);
	rp_list_unlink(&relay->node);
	free(relay);
}

void broker_relays_free(struct rp_broker *b)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&b->relays.pending)))
		free(rp_list_entry(n, struct broker_relay, node));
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
	char copy[2 * RP_NAME_BYTES_MAX];
	size_t n = 0;

	if (value)
		return value;
	RP_ASSERT(text.length <= RP_NAME_BYTES_MAX);
	for (size_t i = 0; i < text.length; i++) {
		if (text.data[i] >= 0x80)
			copy[n++] = (char)(0xc0 | text.data[i] >> 6);
		copy[n++] =
			(char)(text.data[i] < 0x80 ? text.data[i] : 0x80 | (text.data[i] & 0x3f));
	}
	return json_stringn(copy, n);
}

/* Formats the header line of a dead letter, and returns the length including the newline. */
static size_t write_header(struct rp_broker *b, const struct rp_ring_msg *m, struct rp_span name,
	struct rp_span key, char head[RP_LETTER_HEAD_BYTES_MAX])
{
	char node[24];
	json_t *o;
	size_t n;

	snprintf(node, sizeof(node), "%" PRIu64, b->self.node);
	o = json_pack("{s:i, s:{s:o, s:o, s:s, s:I, s:I, s:s}}", "v", 1, "dead_letter", "queue",
		text_of(name), "tail", text_of(key), "reason",
		rp_queue_death_word(m->dead_letter.reason), "age_ms",
		(json_int_t)(m->dead_letter.age_us / 1000), "deliveries",
		(json_int_t)m->dead_letter.deliveries, "node", node);
	RP_ASSERT(o != NULL);
	if (!is_utf8(name))
		json_object_set_new(json_object_get(o, "dead_letter"), "raw", json_true());
	n = json_dumpb(o, head, RP_LETTER_HEAD_BYTES_MAX - 1, JSON_COMPACT);
	RP_ASSERT(n > 0 && n < RP_LETTER_HEAD_BYTES_MAX);
	json_decref(o);
	head[n++] = '\n';
	return n;
}

/* ---- Dead letters ---- */

static void count_result(struct rp_broker *b, enum rp_qstatus status)
{
	if (status == RP_Q_OK || status == RP_Q_DUPLICATE)
		b->counters.dead_letters++;
	else
		b->counters.dead_letters_refused++;
}

static void on_dead_letter_result(void *ctx, const struct rp_result *result)
{
	struct broker_relay *relay = ctx;
	struct rp_broker *b = relay->broker;

	count_result(b, result->status);
	if (result->status != RP_Q_OK && b->now.ns - b->relays.warned_ns >= WARN_INTERVAL_NS) {
		b->relays.warned_ns = b->now.ns;
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"a dead letter was refused by its destination and stays where it is: %s",
			rp_qstatus_text(result->status));
	}
	broker_relay_done(relay, result);
}

/* Puts a message into the queue `to`. `rest` is the message key, the header and the value. */
static void put_dead_letter(struct rp_broker *b, unsigned shard, uint64_t token, struct rp_span to,
	const struct rp_span *rest, uint16_t key_length)
{
	const struct rp_span parts[4] = {to, rest[0], rest[1], rest[2]};
	struct rp_ring_msg put = {
		.type = RP_RING_MSG_PUT,
		/*
		 * The flag exempts the put from dedup_s. A replayed message needs the flag too: the
		 * target queue has seen the key before, and would report success without enqueuing
		 * anything.
		 */
		.put.dead_letter = true,
		.put.key_length = key_length,
		.name_length = (uint16_t)to.length,
		.hash = rp_queue_hash(to.data, to.length),
		.mbuf = broker_chain(b, parts, 4),
	};

	if (!put.mbuf) {
		count_result(b, RP_Q_LIMIT);
		respond(b, shard, token, RP_Q_LIMIT);
		return;
	}
	put.put.token =
		broker_expect_response(b, on_dead_letter_result, broker_relay_new(b, shard, token));
	broker_send(b, rp_hash_pick(put.hash, b->shards), &put);
}

/* Returns false if readonly_prefix covers the key on which a replayed message would be put. */
static bool replay_allowed(const struct rp_broker *b, struct rp_span queue, struct rp_span key)
{
	uint8_t full_key[RP_CANONICAL_BYTES_MAX];
	int length = rp_route_key_produce(queue, key, full_key, sizeof(full_key));

	return length > 0 &&
	       (!b->ops->writable ||
		       b->ops->writable(b->ctx, (struct rp_span){full_key, (size_t)length}));
}

void broker_on_dead_letter(struct rp_broker *b, unsigned shard, const struct rp_ring_msg *m)
{
	size_t names = m->name_length + m->dead_letter.target_length,
	       length = m->mbuf->pkt_len - names;
	uint8_t *bytes = broker_alloc(names + length + 1);
	struct rp_span name = {bytes, m->name_length},
		       to = {bytes + m->name_length, m->dead_letter.target_length};
	struct rp_span key = {bytes + names, m->dead_letter.key_length};
	size_t before = m->dead_letter.key_length +
			m->dead_letter.meta_length; /* a job's metadata is dropped */
	struct rp_span value = {bytes + names + before, length - before};
	bool replay = m->dead_letter.reason == RP_QUEUE_DEATH_REPLAYED;
	char head[RP_LETTER_HEAD_BYTES_MAX], queue[RP_NAME_BYTES_MAX + 1] = "";
	size_t head_length = 0;

	rp_mbuf_copy_out(m->mbuf, 0, bytes, names + length);
	rte_pktmbuf_free(m->mbuf);
	if (replay) {
		head_length = rp_letter_head_read(value, queue);
		to = (struct rp_span){(const uint8_t *)queue, strlen(queue)};
		value.data += head_length;
		value.length -= head_length;
	} else if (!rp_letter_has_head(value)) {
		head_length = write_header(b, m, name, key, head);
	} /* a message that is discarded again keeps the first header */
	if (replay && (head_length == 0 || !replay_allowed(b, to, key))) {
		count_result(b, RP_Q_INVALID);
		respond(b, shard, m->dead_letter.token, RP_Q_INVALID);
	} else {
		struct rp_span rest[3] = {
			key, {(const uint8_t *)head, replay ? 0 : head_length}, value};

		put_dead_letter(
			b, shard, m->dead_letter.token, to, rest, m->dead_letter.key_length);
	}
	free(bytes);
}

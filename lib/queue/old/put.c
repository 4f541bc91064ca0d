/* SPDX-License-Identifier: Apache-2.0 */

/* A put of this node: what refuses it at ingress. From there on it is a forward (forward.c). */

#include "queue_priv.h"

bool put_is_too_large(const struct rp_queues *qs, const struct rte_mbuf *payload,
	uint32_t head_bytes, bool letter)
{
	return payload->pkt_len - head_bytes >
	       qs->config.message_bytes_max + (letter ? RP_LETTER_HEAD_BYTES_MAX : 0);
}

/* A queue that nobody dispatches would begin here. */
static bool is_new_work(struct rp_queues *qs, struct rp_span name, uint64_t now_ns)
{
	struct queue *q = queue_find(qs, name);

	return !q || queue_elect(qs, q, RP_CLAIM_PRODUCER, now_ns) == RP_ELECT_CLAIM;
}

/* As is_new_work(), and nobody would get it: known before the queue exists. */
static bool is_new_in_vain(struct rp_queues *qs, struct queue *q, uint64_t now_ns)
{
	return policy_fails_fast(qs, q) &&
	       queue_elect(qs, q, RP_CLAIM_PRODUCER, now_ns) == RP_ELECT_CLAIM;
}

static void queue_put(struct rp_queues *qs, uint64_t token, struct rp_span name,
	uint16_t tail_length, const struct rp_qmsg_process *process, struct rte_mbuf *payload,
	bool letter, uint64_t now_ns)
{
	uint32_t head_bytes = (uint32_t)tail_length + process->meta_length;
	struct rp_queue_answer answer = {.status = RP_Q_OK};
	struct queue *q = NULL;
	struct message *m = NULL;

	if (unlikely(!payload || tail_length == 0 || tail_length > RP_MESSAGE_KEY_BYTES_MAX ||
		     tail_length > payload->data_len || name.length == 0 ||
		     name.length > RP_NAME_BYTES_MAX ||
		     !process_is_sound(process, payload, tail_length))) {
		answer.status = RP_Q_INVALID;
	} else if (put_is_too_large(qs, payload, head_bytes, letter)) {
		/* At ingress, before the queue exists. */
		COUNT_SHARD(qs, puts);
		COUNT_SHARD(qs, refused_too_large);
		answer.status = RP_Q_TOO_LARGE;
	} else if (unlikely((qs->stopping && !process_ends(process)) ||
			    (qs->draining && is_new_work(qs, name, now_ns)))) {
		COUNT_SHARD(qs, puts);
		COUNT_SHARD(qs, refused_stopping);
		answer.status = RP_Q_STOPPING;
	} else if (!(q = queue_get(qs, name, now_ns))) {
		COUNT_SHARD(qs, puts);
		COUNT_SHARD(qs, refused_limit);
		answer.status = RP_Q_LIMIT;
	} else {
		COUNT(qs, q, puts);
		if (!letter && process->kind <= RP_PROCESS_REQUEST &&
			is_new_in_vain(qs, q, now_ns)) {
			COUNT(qs, q, refused_no_consumer);
			answer.status = RP_Q_NO_CONSUMER;
		} else if (process->kind <= RP_PROCESS_REQUEST ||
			   process->kind == RP_PROCESS_OUTPUT) {
			answer.status = admit_message(qs, q, payload->pkt_len, now_ns);
		}
	}
	if (answer.status == RP_Q_OK) {
		m = message_new(qs, q, payload, tail_length, now_ns);
		if (!m) {
			COUNT(qs, q, refused_limit);
			answer.status = RP_Q_LIMIT;
		}
	}
	if (!m) {
		rte_pktmbuf_free(payload);
		qs->ops.answer(qs->ctx, token, &answer);
		return;
	}
	m->token = token;
	m->letter = letter;
	m->process = *process;
	m->origin_node = qs->config.node;
	m->origin_boot = qs->config.boot;
	forward_put(qs, m, now_ns);
	forward_pump(qs, q, now_ns);
}

void rp_queue_put(struct rp_queues *qs, uint64_t token, struct rp_span name, uint16_t tail_length,
	struct rte_mbuf *payload, uint64_t now_ns)
{
	const struct rp_qmsg_process plain = {0};

	queue_put(qs, token, name, tail_length, &plain, payload, false, now_ns);
}

void rp_queue_put_process(struct rp_queues *qs, uint64_t token, struct rp_span name,
	uint16_t tail_length, const struct rp_qmsg_process *process, struct rte_mbuf *payload,
	uint64_t now_ns)
{
	queue_put(qs, token, name, tail_length, process, payload, false, now_ns);
}

void rp_queue_put_letter(struct rp_queues *qs, uint64_t token, struct rp_span name,
	uint16_t tail_length, struct rte_mbuf *payload, uint64_t now_ns)
{
	const struct rp_qmsg_process plain = {0};

	queue_put(qs, token, name, tail_length, &plain, payload, true, now_ns);
}

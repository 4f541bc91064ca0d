/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes a shard's reader of a client's request ring, in front of a real queue engine.
 *
 * The input is a sequence of steps. Each step has an action byte and a 16-bit argument. Most steps
 * append records to the ring, and the others damage the positions, read events, enqueue a job, or
 * let time pass. Nothing may crash or leak, and the engine must never get a plain message with job
 * fields or with invalid headers.
 */

#include <sys/eventfd.h>
#include <unistd.h>

#include <modules/shm/socket.h>
#include <base/util/bytes.h>
#include <model/policy.h>
#include <queue/queue.h>

#include "rig.h"

#define RING_BYTES 65536u
#define STEPS_MAX 256
#define SPAN(text) ((struct rp_span){(const uint8_t *)(text), sizeof(text) - 1})

enum action { APPEND, APPEND_FOR_LAST, DAMAGE, READ, JOB, WAIT, BUSY, DRAIN, PUBLISH, ACTIONS };

/* Enqueues a job of `bytes` bytes on the queue "q". Large jobs exercise the backlog. */
static void enqueue_job(size_t bytes)
{
	static uint8_t value[1 << 20];
	uint8_t key[RP_INBOX_KEY_BYTES];
	struct rp_job_request request = {.queue = SPAN("q"),
		.key = {key, sizeof(key)},
		.value = {value, bytes},
		.message_flags = RP_MESSAGE_RAW,
		.fields = {.ttl_us = 60000000, .meta.reply_to = SPAN("replies")}};

	rp_inbox_key_write(key, rig.now_ns);
	rp_service_submit_job(rig.service, NULL, &request);
}

static void append(struct rig_connection *c, struct rp_reader *r, size_t bytes, bool for_last)
{
	uint8_t *at = rig_request_place(c);

	bytes = RP_MIN(bytes, rp_reader_left(r));
	rp_span_write(at, (struct rp_span){rp_read_bytes(r, bytes), bytes});
	/* A fuzzer cannot guess the id of a delivered message. */
	if (for_last && bytes >= sizeof(struct shm_request) + sizeof(rig.last_id))
		memcpy(at + sizeof(struct shm_request), &rig.last_id, sizeof(rig.last_id));
	if (for_last && bytes >= sizeof(struct shm_request))
		memcpy(at + offsetof(struct shm_request, id), &rig.last_id, sizeof(rig.last_id));
	rig_request_commit(c, bytes);
}

/* Appends a valid record with one message for queue number 0. A large message takes a buffer. */
static void append_publish(struct rig_connection *c, uint16_t value_bytes)
{
	const struct shm_message m = {.value_bytes = value_bytes % 60000, .key_bytes = 1};
	const struct shm_request r = {
		.bytes = (uint32_t)(sizeof(r) + sizeof(m) + 1 + m.value_bytes),
		.type = SHM_PUBLISH,
		.arg = 1};
	uint8_t *at = rig_request_place(c);

	memset(at, 'k', r.bytes);
	memcpy(at, &r, sizeof(r));
	memcpy(at + sizeof(r), &m, sizeof(m));
	rig_request_commit(c, r.bytes);
}

static void step(struct rig_connection *c, struct rp_reader *r)
{
	enum action action = (enum action)(rp_read_u8(r) % ACTIONS);
	uint16_t argument = rp_read_le16(r);
	struct shm_shared *shared = c->session.map.shared;

	if (action <= APPEND_FOR_LAST)
		append(c, r, argument, action == APPEND_FOR_LAST);
	else if (action == DAMAGE)
		*(argument & 64 ? &shared->event_tail : &shared->request_head) ^= 1ull
										  << argument % 64;
	else if (action == READ)
		shared->event_tail = shared->event_read = shared->event_head;
	else if (action == JOB)
		enqueue_job((size_t)argument * 16);
	else if (action == PUBLISH)
		append_publish(c, argument);
	else if (action == BUSY)
		rig.busy = !rig.busy;
	else if (action == DRAIN)
		rp_queues_set_mode(rig.queues,
			argument & 1 ? RP_QUEUES_DRAINING : RP_QUEUES_SERVING, rig.now_ns);
	rig.now_ns += (action == WAIT ? argument : 1) * RP_NS_PER_MS;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const char *const frozen[] = {"/q/frozen/", "/q/q/p/x"};
	static struct rp_rights rights = {.root = true, .loopback = true};
	static struct shm_map map;
	static int doorbell;
	struct rp_reader r = rp_reader_of(data, size);
	struct rig_connection *c;

	if (!map.shared) {
		close(shm_memory_create(&map, RING_BYTES, 0));
		doorbell = eventfd(0, 0);
		rights.policy =
			rp_policy_create(&(struct rp_policy_config){.readonly = {frozen, 2}});
	}
	memset(map.shared, 0, sizeof(*map.shared));
	memset(map.requests, 0, RING_BYTES);
	rig_start();
	c = rig_attach(map, doorbell, rp_rights_copy(rights, ""));
	for (unsigned i = 0; i < STEPS_MAX && rp_reader_left(&r) >= 3; i++) {
		step(c, &r);
		rig_iterate();
	}
	rig_stop();
	return 0;
}

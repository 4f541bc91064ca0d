/* SPDX-License-Identifier: Apache-2.0 */

/* Counts the packets and the ring messages of jobs and of tokens, on the simulator's clock. */

#include <stdio.h>

#include <base/util/assert.h>
#include <base/util/log.h>

#include "sim_priv.h"

#define ROUNDS 1000
#define US RP_NS_PER_US

/* Where a client is connected. */
struct place {
	unsigned node, shard;
};

static const uint8_t body[64];
static struct sim *sim;
static struct place requester_at, worker_at;
static struct rp_subscriber worker;
static struct rp_inbox inbox;
static uint64_t delivered_id;
static unsigned chunk_count, result_count;

static uint32_t on_job(struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	const struct rp_message m = rp_message_read(d->batch.data);
	struct rp_fields fields;

	RP_ASSERT(rp_fields_read(&fields, &m));
	rp_subscriber_hold(sub, d, m.key, &fields);
	delivered_id = d->first_id;
	rp_subscriber_written(sub, rp_queue_last_event(d));
	return d->count;
}

static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	return true;
}

static uint32_t on_chunks(struct rp_job *job, const struct rp_queue_delivery *d)
{
	chunk_count += d->count;
	rp_subscriber_written(&inbox.subscriber, rp_queue_last_event(d));
	return d->count;
}

static void on_released(struct rp_job *job)
{
}

static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	RP_ASSERT(result->status == RP_Q_OK);
	result_count++;
}

static void run_for(uint64_t ns)
{
	sim_run_until(sim, sim_now(sim) + ns, NULL, NULL);
}

/* Prepares a call of a shard's service. The shard runs afterwards. */
static struct rp_service *enter(struct place at)
{
	struct rp_datapath *dp = sim_datapath(sim, at.node, at.shard);

	rp_datapath_set_now(dp, sim_now(sim));
	sim_wake(sim, at.node, at.shard, sim_now(sim));
	return rp_datapath_service(dp);
}

static bool is_delivered(void *ctx)
{
	return delivered_id != 0;
}

static void start_job(void)
{
	static struct rp_job job;
	struct rp_job_request request = {.queue = worker.name,
		.value = {body, sizeof(body)},
		.message_flags = RP_MESSAGE_RAW,
		.fields.ttl_us = 10000000};

	delivered_id = 0;
	enter(requester_at);
	RP_ASSERT(rp_inbox_submit(&inbox, &job, &request) == 0);
	RP_ASSERT(sim_run_until(sim, sim_now(sim) + RP_NS_PER_S, is_delivered, NULL));
}

static void respond(uint8_t flags)
{
	static struct rp_operation operations[ROUNDS];
	static unsigned count;
	struct rp_operation *op = &operations[count++ % ROUNDS];
	const struct rp_message m = {
		.value = {body, sizeof(body)}, .flags = RP_MESSAGE_RAW | flags};
	uint8_t batch[2 * sizeof(body)];
	const struct rp_response response = {.message_id = delivered_id,
		.count = 1,
		.is_unawaited = true,
		.batch = {batch, rp_message_size(&m)}};

	rp_message_write(batch, &m);
	*op = (struct rp_operation){.done = on_result};
	enter(worker_at);
	RP_ASSERT(rp_subscriber_respond(&worker, op, &response) == 0);
}

static void one_job(void)
{
	start_job();
	run_for(10 * US);
	respond(RP_MESSAGE_FINAL);
	run_for(300 * US);
}

static void one_token(void)
{
	respond(0);
	run_for(50 * US);
}

/* Puts the requester on the last node, and the queue and its worker on the first. */
static void start(unsigned nodes, unsigned shards)
{
	static const struct rp_subscriber_ops worker_ops = {.deliver = on_job, .notify = on_notice};
	static const struct rp_inbox_ops inbox_ops = {.chunks = on_chunks, .released = on_released};
	const struct sim_options options = {.nodes = nodes,
		.shards = shards,
		.seed = 1,
		.call_delay_ns = 200 * US,
		.message_bytes_max = 65536,
		.buffers = 2047};
	struct rp_queue_subscription subscription = {
		.unrecorded = true, .settings = {.prefetch = 1, .fixed = true}};
	unsigned queue_shard = rp_hash_pick(rp_queue_hash("q", 1), shards);

	sim = sim_create(&options, &(struct sim_hooks){0});
	run_for(10 * RP_NS_PER_S);
	worker_at = (struct place){0, (queue_shard + 1) % shards};
	requester_at = (struct place){nodes - 1, (queue_shard + 2) % shards};
	worker = (struct rp_subscriber){.ops = &worker_ops, .name = rp_span_of("q"), .uuid = {1}};
	RP_ASSERT(rp_subscriber_open(enter(worker_at), &worker, &subscription) == 0);
	rp_inbox_init(&inbox, enter(requester_at), &inbox_ops, &subscription.client);
	run_for(RP_NS_PER_S);
	one_job();
	run_for(100 * RP_NS_PER_MS);
}

static void stop(void)
{
	rp_inbox_close(&inbox, RP_QUEUE_CLOSE_LEFT);
	rp_subscriber_close(&worker, RP_QUEUE_CLOSE_LEFT);
	RP_ASSERT(sim_destroy(sim) == NULL);
}

static uint64_t packets(void)
{
	uint64_t sum = 0;

	for (unsigned i = 0; i < sim->options.nodes; i++)
		sum += rp_tcp_counters(rp_datapath_tcp(sim_datapath(sim, i, 0), 0))->tx_segments;
	return sum;
}

static uint64_t ring_messages(void)
{
	return sim->shard_messages;
}

/* Returns true if an action adds at most `limit` to a counter on average, with late reports. */
static bool costs(const char *what, void (*action)(void), uint64_t (*counter)(void), double limit)
{
	uint64_t before = counter();
	double mean;

	chunk_count = 0;
	result_count = 0;
	for (unsigned i = 0; i < ROUNDS; i++)
		action();
	run_for(100 * RP_NS_PER_MS);
	RP_ASSERT(chunk_count == ROUNDS && result_count == ROUNDS);
	mean = (double)(counter() - before) / ROUNDS;
	printf("%s: %.3f, limit %.2f\n", what, mean, limit);
	return mean <= limit;
}

int main(void)
{
	bool good = true;

	sim_eal_start();
	rp_log_set_level(RP_LOG_ERROR);
	start(/* nodes= */ 2, /* shards= */ 1);
	good &= costs("packets for a job", one_job, packets, 3.05);
	start_job();
	good &= costs("packets for a token", one_token, packets, 1.3);
	stop();
	start(/* nodes= */ 1, /* shards= */ 3);
	good &= costs("ring messages for a job", one_job, ring_messages, 5.05);
	stop();
	return good ? 0 : 1;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs one scenario of scaling.py, which counts the instructions of the function measure().
 *
 *	queue_scaling close|needs|match COUNT
 *
 * close  Requesters come and go at a reply queue that remembers COUNT finished jobs.
 * needs  A worker takes jobs behind COUNT jobs that need a capability which the worker lacks.
 * match  A requester gets its chunks behind COUNT chunks whose requester has disconnected.
 */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <model/job_meta.h>

#include "cluster.h"

#define ROUNDS 200

static struct cluster cluster, *const c = &cluster;
static uint64_t last_id, last_job_id;
static unsigned events;

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	events += id != 0;
	last_id = id;
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

static void expect_ok(void *ctx, const struct rp_queue_result *result)
{
	RP_ASSERT(result->status == RP_Q_OK);
}

static void settle(void)
{
	cluster_run(c, MS / 4);
}

static void put_job(const char *need)
{
	uint8_t headers[sizeof(struct rp_job_header) + RP_META_BYTES_MAX];
	struct rp_job_header job = {++last_job_id, 100 * SEC / RP_NS_PER_US};
	char key[32];

	snprintf(key, sizeof(key), "%lu", (unsigned long)last_job_id);
	job.meta_bytes = (uint16_t)rp_meta_write(
		&(struct rp_meta){.need_count = 1, .need = {text(need)}}, headers + sizeof(job));
	memcpy(headers, &job, sizeof(job));
	cluster_publish(c, 0, "q",
		&(struct rp_message){text(key), {headers, sizeof(job) + job.meta_bytes},
			text("job"), RP_MESSAGE_JOB},
		expect_ok, NULL);
	settle();
}

/* Runs a job whose key begins with `prefix` up to its final chunk. */
static void finish_job(const char *prefix)
{
	char key[32];

	snprintf(key, sizeof(key), "%s%lu", prefix, (unsigned long)++last_job_id);
	cluster_submit_job(c, 0, "q", "reply", last_job_id, key, 100 * SEC, expect_ok, NULL);
	settle();
	cluster_publish(c, 0, "reply",
		&(struct rp_message){text(key), {0}, text("done"), RP_MESSAGE_FINAL}, expect_ok,
		NULL);
	settle();
}

static void close_round(void)
{
	cluster_subscribe(c, 0, "reply", 2, 2, 0, ";match=b");
	finish_job("b");
	cluster_unsubscribe(c, 0, "reply", 2, RP_QUEUE_CLOSE_LEFT);
	settle();
}

static void needs_round(void)
{
	put_job("cpu");
	cluster_ack(c, 0, "q", 2, last_id, 1, expect_ok, NULL);
	settle();
}

static void match_round(void)
{
	finish_job("b");
}

static __attribute__((noinline, used)) void measure(void (*volatile round)(void))
{
	for (unsigned i = 0; i < ROUNDS; i++)
		round();
}

int main(int argc, char **argv)
{
	unsigned count = argc == 3 ? (unsigned)atoi(argv[2]) : 0;
	void (*round)(void);

	if (count == 0)
		return fputs("usage: queue_scaling close|needs|match COUNT\n", stderr), 2;
	rp_log_set_level(RP_LOG_ERROR);
	cluster_init(c, 1, 1);
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	c->latency_ns = RP_NS_PER_US;
	cluster_start(c, 0);
	cluster_run(c, 5 * SEC);
	if (strcmp(argv[1], "needs") == 0) {
		round = needs_round;
		for (unsigned i = 0; i < count; i++)
			put_job("gpu");
		cluster_subscribe(c, 0, "q", 2, 2, 0, ";cap=cpu");
	} else {
		round = strcmp(argv[1], "close") == 0 ? close_round : match_round;
		cluster_subscribe(c, 0, "reply", 1, 1, 0, ";match=a");
		settle();
		if (round == match_round) {
			cluster_unsubscribe(c, 0, "reply", 1, RP_QUEUE_CLOSE_LOST);
			cluster_subscribe(c, 0, "reply", 2, 2, 0, ";match=b");
		}
		for (unsigned i = 0; i < count; i++)
			finish_job("a");
	}
	settle();
	events = 0;
	measure(round);
	RP_ASSERT(events == ROUNDS);
	cluster_fini(c);
	return 0;
}

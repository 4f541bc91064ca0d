/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A fake job backend for the tests of Run and Work. The backend records the requests about jobs
 * in `asked`, and leaves the other requests to the fake node.
 */

#include <errno.h>

#include <model/envelope.h>
#include <model/job_output.h>
#include <ringpost/v1/process.pb-c.h>

#include "rig.h"

#define RUN "/ringpost.v1.Process/Run"
#define WORK "/ringpost.v1.Process/Work"
#define ASKED_MAX 4096

/* The callbacks received so far, and the settings that a test may change. */

static struct {
	uint32_t starts, cancels, outputs, leaves;
	struct rp_request job;			/* The latest submission. */
	char queue[256], key[256], value[4096]; /* The bytes of that submission. */
	char cancelled[256];			/* The key in the latest cancellation. */
	/* The status that a submission gets at once, unless `hold` is set. */
	enum rp_qstatus answer;
	bool hold, full;
	struct rp_request requests[ASKED_MAX]; /* The response chunks. */
	struct rp_request output;
	char said[4096];
	struct rig *rig;
	int (*node_submit)(void *ctx, const struct rp_request *request);
} asked;

/** Copies a span into a terminated string. */
static inline void keep(char *to, size_t size, struct rp_span s)
{
	assert_true(s.length < size);
	memcpy(to, s.data, s.length);
	to[s.length] = '\0';
}

static int submit(void *ctx, const struct rp_request *o)
{
	if (asked.full)
		return -EAGAIN;
	if (o->type == RP_REQUEST_JOB) {
		asked.starts++;
		asked.job = *o;
		keep(asked.queue, sizeof(asked.queue), o->name);
		keep(asked.key, sizeof(asked.key), o->key);
		keep(asked.value, sizeof(asked.value), o->value);
		if (!asked.hold)
			o->done(o->ctx, &(struct rp_result){.status = asked.answer});
		return 0;
	}
	if (o->type == RP_REQUEST_CANCEL) {
		asked.cancels++;
		keep(asked.cancelled, sizeof(asked.cancelled), o->key);
	}
	if (o->type != RP_REQUEST_JOB_OUTPUT)
		return asked.node_submit(ctx, o);
	asked.requests[asked.outputs++ % ASKED_MAX] = *o;
	asked.output = *o;
	if (o->value.length < sizeof(asked.said))
		keep(asked.said, sizeof(asked.said), o->value);
	return 0;
}

/** Returns the oldest open consumer. */
static inline struct fake_consumer *consumer_of(struct rig *r)
{
	assert_false(rp_list_empty(&r->node.consumers));
	return rp_list_entry(r->node.consumers.next, struct fake_consumer, link);
}

static void leave(void *ctx, uint64_t consumer)
{
	asked.leaves++;
	asked.rig->node.backend.consumer_close(
		&asked.rig->node, consumer, RP_API_CONSUMER_CANCELLED);
}

static const struct rp_job_backend backend = {
	.reply_to = "runs",
	.leave = leave,
};

static int setup(void **state)
{
	int rc;

	memset(&asked, 0, sizeof(asked));
	rig_process = &backend;
	rc = rig_setup(state);
	asked.rig = *state;
	asked.node_submit = asked.rig->node.backend.submit;
	asked.rig->node.backend.submit = submit;
	return rc;
}

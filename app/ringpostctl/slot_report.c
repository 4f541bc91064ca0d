/* SPDX-License-Identifier: Apache-2.0 */

/* Reports the slots of a worker in the consumer's record; see slot_report.h. */

#include <inttypes.h>
#include <stdio.h>

#include "slot_report.h"

/** A put that has no response after this time is repeated. */
#define PUT_TIMEOUT_NS (5 * RP_NS_PER_S)

static void settings_write_at(
	const struct slot_report *r, uint32_t slots, uint32_t busy, int64_t event)
{
	struct consumer *x = r->consumer;

	snprintf(x->settings, sizeof(x->settings),
		";prefetch=%u;cap=%s;name=%s;exact_slots;busy=%u;busy_event=%" PRId64 "%s", slots,
		r->capabilities, r->name, busy, event, r->reruns_jobs ? ";at_most_once=false" : "");
}

static void settings_write(const struct slot_report *r, uint32_t slots, uint32_t busy)
{
	settings_write_at(r, slots, busy, consumer_last_revision(r->consumer));
}

void slot_report_init(struct slot_report *r, struct consumer *consumer, const char *name,
	const char *capabilities, bool reruns_jobs, uint32_t slots)
{
	*r = (struct slot_report){.consumer = consumer,
		.name = name,
		.capabilities = capabilities,
		.reruns_jobs = reruns_jobs,
		.slots = slots};
	settings_write(r, slots, 0);
}

void slot_report_on_revocation(struct slot_report *r)
{
	r->busy++;
}

void slot_report_repeat(struct slot_report *r)
{
	r->is_due = true;
}

static void on_put(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct slot_report *r = ctx;

	r->call = NULL;
	if (code == RP_GRPC_OK) {
		r->failure_reported = false;
		return;
	}
	r->is_due = true;
	if (needs_login(message)) {
		r->consumer->client->logged_in = false;
	} else if (!r->failure_reported) {
		fprintf(stderr, "ringpostctl: cannot report the free slots: %s: %s; retrying\n",
			rp_grpc_code_name(code), ESCAPED(message));
		r->failure_reported = true;
	}
}

static void put_start(struct slot_report *r, uint64_t now_ns)
{
	Etcdserverpb__PutRequest put = ETCDSERVERPB__PUT_REQUEST__INIT;
	struct consumer *x = r->consumer;

	put.key = bytes_of(x->key);
	put.value = bytes_of(x->settings);
	r->is_due = false;
	r->next_ns = now_ns + RETRY_NS;
	r->call = call_start(x->client, KV_PUT, &put.base, now_ns + PUT_TIMEOUT_NS, on_put, r);
}

static void put_cancel(struct slot_report *r)
{
	if (r->call)
		rp_grpc_client_call_cancel(r->call);
	r->call = NULL;
}

void slot_report_update(struct slot_report *r, uint32_t slots, uint32_t busy)
{
	enum consumer_state state = r->consumer->state;
	uint64_t now_ns = rp_loop_clock_ns();

	/* A consumer that resumes puts these settings before its watch. */
	settings_write(r, slots, busy);
	if (slots != r->slots || busy != r->busy)
		r->is_due = true;
	r->slots = slots;
	r->busy = busy;
	/* A put at the old node may still overwrite the settings of the resume. */
	if (state == CONSUMER_DETACHED && r->call) {
		put_cancel(r);
		r->is_due = true;
	}
	if (r->is_due && !r->call && state == CONSUMER_WATCHING && now_ns >= r->next_ns)
		put_start(r, now_ns);
}

void slot_report_close(struct slot_report *r, int64_t begun_revision)
{
	/* The event 0 would say nothing about the deliveries that the worker has begun. */
	int64_t event = RP_MAX(begun_revision, (int64_t)1);

	put_cancel(r);
	settings_write_at(r, /* slots= */ 0, /* busy= */ 0, event);
	/* A watch that is still starting can have been given a job too. */
	if (r->consumer->state == CONSUMER_WATCHING || r->consumer->state == CONSUMER_STARTING)
		consumer_put_settings(r->consumer);
}

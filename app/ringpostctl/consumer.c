/* SPDX-License-Identifier: Apache-2.0 */

/* A consumer's watch, which can resume at another node; see consumer.h. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/journald.h>

#include "consumer.h"

/* Ends the watch. The consumer can resume if the cause is temporary and the client fails over. */
static void watch_end(struct consumer *x, bool temporary, const char *why)
{
	if (x->watch)
		rp_grpc_client_call_cancel(x->watch);
	x->watch = NULL;
	lookout_stop(&x->lookout);
	if (x->state == CONSUMER_FAILED)
		return;
	x->state = temporary && x->client->fails_over ? CONSUMER_DETACHED : CONSUMER_FAILED;
	if (x->state == CONSUMER_FAILED)
		fprintf(stderr, "ringpostctl: the consumer has ended: %s%s\n", why,
			login_hint(why));
	else if (!x->outage_reported)
		fprintf(stderr, "ringpostctl: the watch at %s has ended: %s; reconnecting\n",
			x->client->endpoint, why);
	x->outage_reported = true;
}

static void on_watch_message(
	struct rp_grpc_client_call *rpc, const uint8_t *data, size_t length, void *ctx)
{
	Etcdserverpb__WatchResponse *r = etcdserverpb__watch_response__unpack(NULL, length, data);
	struct consumer *x = ctx;

	if (!r) {
		watch_end(x, false, "cannot decode an event");
	} else if (r->canceled) {
		watch_end(x, needs_login(r->cancel_reason), ESCAPED(r->cancel_reason));
	} else if (r->n_events > 0) {
		x->response = r;
		x->next_event = 0;
		x->resume_revision = r->events[r->n_events - 1]->kv->mod_revision + 1;
		rp_grpc_client_call_pause_reading(rpc);
		return;
	} else if (r->created) {
		x->state = CONSUMER_WATCHING;
		x->resume_revision = RP_MAX(x->resume_revision, (int64_t)1);
		if (x->outage_reported)
			fprintf(stderr, "%sringpostctl: reconnected to %s\n",
				rp_journald_prefix(stderr, RP_LOG_INFO), x->client->endpoint);
		x->outage_reported = false;
		x->client->outage = (struct outage){0};
	} else if (r->header) {
		/*
		 * The watch has not asked for progress notifications, so there is no other cause.
		 */
		x->forgotten = true;
		x->resume_revision = r->header->revision;
	}
	etcdserverpb__watch_response__free_unpacked(r, NULL);
}

static void on_watch_finish(
	struct rp_grpc_client_call *rpc, enum rp_grpc_code code, const char *message, void *ctx)
{
	struct consumer *x = ctx;

	x->watch = NULL;
	watch_end(x, code == RP_GRPC_OK || is_temporary(code), ESCAPED(message));
}

static void on_signal(void *ctx, int signo)
{
	struct consumer *x = ctx;

	if (signo == SIGCHLD || signo == SIGPIPE)
		return;
	x->signal_count++;
	x->last_signal = signo;
}

void consumer_put_settings(struct consumer *x)
{
	Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
	struct response a;

	q.key = bytes_of(x->key);
	q.value = bytes_of(x->settings);
	call_silently(x->client, KV_PUT, &q.base, &a);
	free(a.data);
	if (a.failed)
		watch_end(x, is_temporary(a.code), a.text);
}

static void watch_start(struct consumer *x)
{
	static const struct rp_grpc_client_ops ops = {
		.on_message = on_watch_message, .on_finish = on_watch_finish};
	Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
	Etcdserverpb__WatchRequest q = ETCDSERVERPB__WATCH_REQUEST__INIT;
	struct rp_grpc_header token = {"token", NULL};
	uint8_t packed[KEY_BYTES + 32];

	x->state = CONSUMER_STARTING;
	/* The cluster loses the settings if all nodes stop, so every watch needs them again. */
	if (x->settings[0])
		consumer_put_settings(x);
	if (x->state != CONSUMER_STARTING)
		return;
	create.key = bytes_of(x->key);
	create.start_revision = x->resume_revision;
	create.prev_kv = x->wants_prev_kv;
	q.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
	q.create_request = &create;
	token.value = x->client->token;
	x->watch = rp_grpc_channel_call(x->client->channel, "/etcdserverpb.Watch/Watch", &token,
		token.value ? 1 : 0, RP_NEVER, &ops, x);
	RP_ASSERT(x->watch != NULL);
	rp_grpc_client_call_send(x->watch, packed, etcdserverpb__watch_request__pack(&q, packed));
	if (x->response)
		rp_grpc_client_call_pause_reading(x->watch);
	lookout_start(&x->lookout, x->client);
}

void consumer_open(struct consumer *x, struct client *c, const char *queue)
{
	static const int signals[] = {SIGINT, SIGTERM, SIGHUP, SIGCHLD, SIGPIPE};
	struct sigaction hangup;
	sigset_t set;

	x->client = c;
	uuid_make(x->uuid);
	snprintf(x->key, sizeof(x->key), "/q/%s/c/%s", queue, x->uuid);
	sigemptyset(&set);
	for (size_t i = 0; i < RP_ARRAY_SIZE(signals); i++)
		sigaddset(&set, signals[i]);
	/* A blocked signal is delivered even if it is ignored, which would defeat nohup. */
	if (sigaction(SIGHUP, NULL, &hangup) == 0 && hangup.sa_handler == SIG_IGN)
		sigdelset(&set, SIGHUP);
	RP_ASSERT(rp_loop_signals_add(c->loop, &x->signals, &set, on_signal, x) == 0);
	watch_start(x);
}

/* Continues the failover, and starts a new watch when the client has a node again. */
static void watch_resume(struct consumer *x, uint64_t timeout_ns)
{
	struct response a;
	bool has_ended = client_fail_over(x->client, timeout_ns, &a);

	if (!has_ended)
		return;
	if (a.failed)
		watch_end(x, is_temporary(a.code), a.text);
	else
		watch_start(x);
}

void consumer_wait(struct consumer *x, uint64_t timeout_ns)
{
	bool must_leave = lookout_step(&x->lookout);
	struct response a = {0};

	if (must_leave)
		watch_end(x, true, "the node is not ready, but another node is");
	else if (x->state == CONSUMER_DETACHED)
		watch_resume(x, timeout_ns);
	else if (x->state == CONSUMER_WATCHING && x->client->user && !x->client->logged_in)
		client_login(x->client, &a);
	else
		rp_loop_run_once(x->client->loop, timeout_ns);
	if (a.failed)
		watch_end(x, is_temporary(a.code), a.text);
}

const Mvccpb__Event *consumer_next(struct consumer *x)
{
	if (!x->response)
		return NULL;
	if (x->next_event < x->response->n_events)
		return x->response->events[x->next_event++];
	etcdserverpb__watch_response__free_unpacked(x->response, NULL);
	x->response = NULL;
	if (x->watch)
		rp_grpc_client_call_resume_reading(x->watch);
	return NULL;
}

int64_t consumer_last_revision(const struct consumer *x)
{
	return RP_MAX(x->resume_revision - 1, (int64_t)0);
}

int consumer_leave(struct consumer *x)
{
	Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	bool failed = x->state == CONSUMER_FAILED;
	struct response a;

	/*
	 * The delete ends the watch, which is no news. After a failed delete, the consumer expires.
	 */
	x->state = CONSUMER_FAILED;
	q.key = bytes_of(x->key);
	call_silently(x->client, KV_DELETE, &q.base, &a);
	free(a.data);
	watch_end(x, false, "");
	etcdserverpb__watch_response__free_unpacked(x->response, NULL);
	rp_loop_signals_remove(&x->signals);
	return failed ? 1 : 0;
}

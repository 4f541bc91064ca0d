/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands `publish`, `consume` and `consumer remove`. These commands are ordinary clients of
 * the etcd API (docs/reference/keys.md), so they need permissions on the queue's keys and not the
 * role root.
 */

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <unistd.h>

#include <etcdserverpb/rpc.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>

#include <api/gateway/json.h>
#include <base/util/assert.h>
#include <model/key.h>

#include "commands.h"
#include "json.h"
#include "table.h"

/** The size of a buffer for a key with a queue name and a message key. */
#define KEY_BYTES (RP_NAME_BYTES_MAX + RP_MESSAGE_KEY_BYTES_MAX + 16)
/** The most bytes to read from standard input, which is the upper bound of limits.message_bytes. */
#define VALUE_BYTES_MAX (1u << 30)

static ProtobufCBinaryData bytes_of(const char *text)
{
	return (ProtobufCBinaryData){.data = (uint8_t *)text, .len = strlen(text)};
}

static int key_put(struct client *c, const char *key, ProtobufCBinaryData value)
{
	Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
	struct response a;
	int rc;

	q.key = bytes_of(key);
	q.value = value;
	rc = call(c, "/etcdserverpb.KV/Put", &q.base, &a);
	free(a.data);
	return rc;
}

/* Returns the number of deleted keys, or -1 after printing the failure. */
static int64_t key_delete(struct client *c, ProtobufCBinaryData key)
{
	Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	Etcdserverpb__DeleteRangeResponse *r;
	int64_t deleted;

	q.key = key;
	r = call_unpack(c, "/etcdserverpb.KV/DeleteRange", &q.base,
		&etcdserverpb__delete_range_response__descriptor);
	deleted = r ? r->deleted : -1;
	etcdserverpb__delete_range_response__free_unpacked(r, NULL);
	return deleted;
}

/* Returns true if the node says that a queue has no record. A user may lack the right to ask. */
static bool record_is_missing(struct client *c, const char *queue)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	Etcdserverpb__RangeResponse *r = NULL;
	char key[KEY_BYTES];
	struct response a;
	bool missing;

	snprintf(key, sizeof(key), "/q/%s", queue);
	q.key = bytes_of(key);
	call_silently(c, "/etcdserverpb.KV/Range", &q.base, &a);
	if (!a.failed)
		r = etcdserverpb__range_response__unpack(NULL, a.length, a.data);
	missing = r && r->n_kvs == 0;
	etcdserverpb__range_response__free_unpacked(r, NULL);
	free(a.data);
	return missing;
}

/* Returns true if the node routes a queue. A queue of the Redis backend has a route but no record.
 */
static bool has_route(struct client *c, const char *queue)
{
	Ringpost__V1__RouteRequest q = RINGPOST__V1__ROUTE_REQUEST__INIT;
	Ringpost__V1__RouteReply *r = NULL;
	struct response a;
	bool found;

	q.queue = (char *)queue;
	call_silently(c, "/ringpost.v1.Admin/Route", &q.base, &a);
	if (!a.failed)
		r = ringpost__v1__route_reply__unpack(NULL, a.length, a.data);
	found = r && (r->bus[0] || r->dispatcher);
	ringpost__v1__route_reply__free_unpacked(r, NULL);
	free(a.data);
	return found;
}

static int name_check(const char *queue)
{
	if (rp_queue_name_is_valid((struct rp_span){(const uint8_t *)queue, strlen(queue)}))
		return 0;
	return bad_usage("a queue name must have 1 to 255 bytes and no slash");
}

/* Using a name creates the queue, so a mistyped name must fail first. Returns the exit status. */
static int queue_check(struct client *c, const struct options *o)
{
	const char *queue = o->argv[0];

	if (name_check(queue) != 0)
		return 2;
	if (client_connect(c) != 0)
		return 1;
	if (o->create || !record_is_missing(c, queue) || has_route(c, queue))
		return 0;
	fprintf(stderr, "ringpostctl: queue \"%s\" does not exist; give --create to create it\n",
		ESCAPED(queue));
	return 1;
}

static void uuid_make(char text[RP_UUID_TEXT_BYTES + 1])
{
	uint8_t uuid[RP_UUID_BYTES];
	ssize_t length = getrandom(uuid, sizeof(uuid), 0);

	RP_ASSERT(length == sizeof(uuid));
	/* RFC 9562, 5.4: version 4. */
	uuid[6] = (uuid[6] & 0x0f) | 0x40;
	uuid[8] = (uuid[8] & 0x3f) | 0x80;
	rp_uuid_format(uuid, text);
	text[RP_UUID_TEXT_BYTES] = '\0';
}

/* ---- publish ---- */

static int input_read(struct rp_gateway_bytes *input)
{
	char chunk[65536];
	size_t length;

	while (input->length <= VALUE_BYTES_MAX && (length = fread(chunk, 1, sizeof(chunk), stdin)))
		rp_gateway_bytes_add(input, chunk, length);
	if (!ferror(stdin) && !input->bad && input->length <= VALUE_BYTES_MAX)
		return 0;
	fprintf(stderr, "ringpostctl: cannot read the value from standard input: %s\n",
		strerror(ferror(stdin) ? errno : EFBIG));
	return 1;
}

int publish(struct client *c, const struct options *o)
{
	struct rp_gateway_bytes input = {0};
	uint32_t count = RP_MAX(o->count, 1u), done = 0;
	ProtobufCBinaryData value;
	int rc;

	if (o->message_key && strlen(o->message_key) > RP_MESSAGE_KEY_BYTES_MAX)
		return bad_usage("a message key must have 1 to 255 bytes and no slash");
	rc = queue_check(c, o);
	if (rc == 0 && o->argc < 2)
		rc = input_read(&input);
	value = o->argc < 2 ? (ProtobufCBinaryData){.data = input.data, .len = input.length}
			    : bytes_of(o->argv[1]);
	while (rc == 0 && done < count) {
		char key[KEY_BYTES], uuid[RP_UUID_TEXT_BYTES + 1];

		uuid_make(uuid);
		snprintf(key, sizeof(key), "/q/%s/p/%s", o->argv[0],
			o->message_key ? o->message_key : uuid);
		rc = key_put(c, key, value);
		done += rc == 0;
	}
	if (done > 0)
		printf("%u message%s published\n", done, text_plural(done));
	rp_gateway_bytes_free(&input);
	return rc;
}

/* ---- consume ---- */

/** The state of a consumer. */
struct consumer {
	char key[KEY_BYTES], uuid[RP_UUID_TEXT_BYTES + 1];
	struct rp_grpc_client_call *watch; /**< NULL after the watch has ended. */
	/** The response that waits to be handled. The watch is paused in the meantime. */
	Etcdserverpb__WatchResponse *response;
	uint32_t left;	  /**< The messages that remain of --count; 0 without the option. */
	bool done, woken; /**< `woken` ends a wait for the next event. */
	int status;
};

static void on_watch_message(
	struct rp_grpc_client_call *rpc, const uint8_t *data, size_t length, void *ctx)
{
	struct consumer *x = ctx;

	x->response = etcdserverpb__watch_response__unpack(NULL, length, data);
	x->woken = true;
	if (x->response)
		rp_grpc_client_call_pause_reading(rpc);
}

static void consumer_fail(struct consumer *x, const char *why)
{
	fprintf(stderr, "ringpostctl: the consumer has ended: %s\n", ESCAPED(why));
	x->done = x->woken = true;
	x->status = 1;
}

static void on_watch_finish(
	struct rp_grpc_client_call *rpc, enum rp_grpc_code code, const char *message, void *ctx)
{
	struct consumer *x = ctx;

	x->watch = NULL;
	if (!x->done)
		consumer_fail(x, message);
}

static void on_signal(void *ctx, int signo)
{
	struct consumer *x = ctx;

	x->done = x->woken = true;
}

static void watch_start(struct client *c, struct consumer *x)
{
	static const struct rp_grpc_client_ops ops = {
		.on_message = on_watch_message, .on_finish = on_watch_finish};
	Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
	Etcdserverpb__WatchRequest q = ETCDSERVERPB__WATCH_REQUEST__INIT;
	struct rp_grpc_header token = {"token", c->token};
	uint8_t packed[KEY_BYTES + 16];

	create.key = bytes_of(x->key);
	q.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
	q.create_request = &create;
	x->watch = rp_grpc_channel_call(c->channel, "/etcdserverpb.Watch/Watch", &token,
		c->token ? 1 : 0, RP_NEVER, &ops, x);
	RP_ASSERT(x->watch != NULL);
	rp_grpc_client_call_send(x->watch, packed, etcdserverpb__watch_request__pack(&q, packed));
}

/* Prints a delivery as a line of JSON. The delivered key ends with /ID/KEY. */
static void delivery_print_json(const struct options *o, const Mvccpb__KeyValue *kv)
{
	char *path = strndup((const char *)kv->key.data, kv->key.len);
	char *value = rp_gateway_base64(kv->value.data, kv->value.len);
	char *key = path ? strrchr(path, '/') : NULL;
	const char *id;
	json_t *line;

	RP_ASSERT(path != NULL && value != NULL);
	if (key)
		*key++ = '\0';
	id = strrchr(path, '/');
	line = json_pack("{s:s, s:i, s:o, s:o, s:o, s:s}", "kind", "ringpost.consume", "version",
		JSON_VERSION, "queue", json_text(o->argv[0]), "id", json_text(id ? id + 1 : ""),
		"key", json_text(key ? key : ""), "value", value);
	json_dumpf(line, stdout, JSON_COMPACT | JSON_ENSURE_ASCII);
	json_decref(line);
	free(value);
	free(path);
}

/* Prints a delivery. Returns false if the output has failed, so the message must not be acked. */
static bool delivery_print(const struct options *o, const Mvccpb__KeyValue *kv)
{
	if (o->json) {
		delivery_print_json(o, kv);
	} else if (kv->value.len > 0 && isatty(STDOUT_FILENO)) {
		size_t size = RP_ESCAPE_BYTES(kv->value.len);
		char *text = malloc(size);

		RP_ASSERT(text != NULL);
		fputs(rp_escape(text, size, kv->value.data, kv->value.len), stdout);
		free(text);
	} else if (kv->value.len > 0) {
		fwrite(kv->value.data, 1, kv->value.len, stdout);
	}
	putchar('\n');
	return fflush(stdout) == 0 && !ferror(stdout);
}

static void delivery_handle(
	struct client *c, const struct options *o, struct consumer *x, const Mvccpb__KeyValue *kv)
{
	char match[RP_UUID_TEXT_BYTES + 8];

	if (!delivery_print(o, kv)) {
		x->status = 1;
		x->done = true;
		return;
	}
	if (x->left > 0 && --x->left == 0) {
		/*
		 * The last ack would attract a message that this consumer does not want, and would
		 * raise that message's delivery count. No message key matches this prefix.
		 */
		snprintf(match, sizeof(match), ";match=%s", x->uuid);
		key_put(c, x->key, bytes_of(match));
		x->done = true;
	}
	if (key_delete(c, kv->key) < 0) {
		x->status = 1;
		x->done = true;
	}
}

static void response_handle(struct client *c, const struct options *o, struct consumer *x)
{
	Etcdserverpb__WatchResponse *r = x->response;

	if (r->canceled)
		consumer_fail(x, r->cancel_reason);
	for (size_t i = 0; !x->done && i < r->n_events; i++)
		if (r->events[i]->type == MVCCPB__EVENT__EVENT_TYPE__PUT && r->events[i]->kv)
			delivery_handle(c, o, x, r->events[i]->kv);
	etcdserverpb__watch_response__free_unpacked(r, NULL);
	x->response = NULL;
	if (x->watch)
		rp_grpc_client_call_resume_reading(x->watch);
}

static void consumer_run(struct client *c, const struct options *o, struct consumer *x)
{
	uint64_t end_ns =
		rp_loop_now_ns(c->loop) + (uint64_t)((o->seconds >= 0 ? o->seconds : 1e9) * 1e9);

	watch_start(c, x);
	while (!x->done && rp_loop_now_ns(c->loop) < end_ns) {
		x->woken = false;
		pause_for(c, end_ns - rp_loop_now_ns(c->loop), &x->woken);
		if (x->response)
			response_handle(c, o, x);
	}
	if (!x->done && x->left > 0) {
		fprintf(stderr, "ringpostctl: only %u of %u messages arrived within %g s\n",
			o->count - x->left, o->count, o->seconds);
		x->status = 1;
	}
	/* Leaving releases an unacked message at once, and removes the consumer's settings. */
	x->done = true;
	if (c->ready && key_delete(c, bytes_of(x->key)) < 0)
		x->status = 1;
	if (x->watch)
		rp_grpc_client_call_cancel(x->watch);
	etcdserverpb__watch_response__free_unpacked(x->response, NULL);
}

int consume(struct client *c, const struct options *o)
{
	struct consumer x = {.left = o->count};
	struct rp_loop_signals signals = {0};
	sigset_t set;
	int rc = queue_check(c, o);

	if (rc != 0)
		return rc;
	uuid_make(x.uuid);
	snprintf(x.key, sizeof(x.key), "/q/%s/c/%s", o->argv[0], x.uuid);
	if (key_put(c, x.key, bytes_of(";prefetch=1")) != 0)
		return 1;
	signal(SIGPIPE, SIG_IGN);
	sigemptyset(&set);
	sigaddset(&set, SIGINT);
	sigaddset(&set, SIGTERM);
	rc = rp_loop_signals_add(c->loop, &signals, &set, on_signal, &x);
	consumer_run(c, o, &x);
	if (rc == 0)
		rp_loop_signals_remove(&signals);
	return x.status;
}

/* ---- consumer remove ---- */

int consumer_remove(struct client *c, const struct options *o)
{
	uint8_t uuid[RP_UUID_BYTES];
	char key[KEY_BYTES];
	int64_t deleted;

	if (name_check(o->argv[0]) != 0)
		return 2;
	if (rp_uuid_parse(o->argv[1], strlen(o->argv[1]), uuid) != 0)
		return bad_usage("\"%s\" is not the UUID of a consumer", o->argv[1]);
	snprintf(key, sizeof(key), "/q/%s/c/%s", o->argv[0], o->argv[1]);
	deleted = key_delete(c, bytes_of(key));
	if (deleted == 0)
		fprintf(stderr,
			"ringpostctl: queue \"%s\" has no consumer %s; see ringpostctl consumers\n",
			ESCAPED(o->argv[0]), o->argv[1]);
	else if (deleted > 0)
		puts("consumer removed; its unacked messages return to the queue");
	return deleted > 0 ? 0 : 1;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands `publish`, `consume` and `consumer remove`. These commands are ordinary clients of
 * the etcd API (docs/reference/keys.md), so they need permissions on the queue's keys and not the
 * role root.
 */

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <base/util/assert.h>

#include "commands.h"
#include "consumer.h"
#include "json.h"
#include "table.h"

/* ---- publish ---- */

int publish(struct client *c, const struct options *o)
{
	struct rp_bytebuf input = {0};
	uint32_t count = RP_MAX(o->count, 1u), done = 0;
	char settings[SETTINGS_BYTES];
	int rc;

	if (o->message_key &&
		(strlen(o->message_key) > RP_MESSAGE_KEY_BYTES_MAX || strchr(o->message_key, '/')))
		return bad_usage("a message key must have 1 to 255 bytes and no slash");
	rc = settings_format(settings, o) ?: queue_name_check(o->argv[0]);
	rc = rc ?: client_connect(c) ?: value_read(o, &input);
	while (rc == 0 && done < count) {
		char key[KEY_BYTES + SETTINGS_BYTES], uuid[RP_UUID_TEXT_BYTES + 1];

		uuid_make(uuid);
		snprintf(key, sizeof(key), "/q/%s/p/%s%s", o->argv[0],
			o->message_key ? o->message_key : uuid, settings);
		rc = key_put(
			c, key, (ProtobufCBinaryData){.data = input.data, .len = input.length});
		done += rc == 0;
	}
	if (done > 0)
		printf("%u message%s published\n", done, text_plural(done));
	rp_bytebuf_free(&input);
	return rc;
}

/* ---- consume ---- */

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

/*
 * Acks a delivery. A consumer that fails over repeats the ack until `end_ns` or a signal. Returns
 * 0, or 1 after a failure.
 */
static int delivery_ack(struct consumer *x, const Mvccpb__KeyValue *kv, uint64_t end_ns)
{
	Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	struct response a = {.failed = true, .text = "no node is reachable"};

	if (!x->client->fails_over)
		return key_delete(x->client, kv->key) < 0;
	q.key = kv->key;
	do {
		if (x->state == CONSUMER_WATCHING) {
			call_silently(x->client, KV_DELETE, &q.base, &a);
			free(a.data);
			if (!is_temporary(a.code))
				break;
		}
		consumer_wait(x, RETRY_NS);
	} while (
		x->state != CONSUMER_FAILED && x->signal_count == 0 && rp_loop_clock_ns() < end_ns);
	if (a.failed)
		fprintf(stderr, "ringpostctl: cannot acknowledge the message: %s\n", a.text);
	return a.failed;
}

/* Prints and acks a delivery. Returns 0, or 1 after a failure. */
static int delivery_handle(struct consumer *x, const struct options *o, const Mvccpb__KeyValue *kv,
	bool is_last, uint64_t end_ns)
{
	if (!delivery_print(o, kv))
		return 1;
	if (is_last) {
		/* The last ack would attract another message, and raise its delivery count. */
		strcpy(x->settings, ";prefetch=0");
		consumer_put_settings(x);
	}
	return delivery_ack(x, kv, end_ns);
}

int consume(struct client *c, const struct options *o)
{
	struct consumer x = {.settings = ";prefetch=1"};
	uint64_t end_ns, count = o->count ?: UINT64_MAX, done = 0;
	int rc = queue_name_check(o->argv[0]) ?: client_connect(c);

	if (rc != 0)
		return rc;
	consumer_open(&x, c, o->argv[0]);
	end_ns = rp_loop_now_ns(c->loop) + (uint64_t)((o->seconds >= 0 ? o->seconds : 1e9) * 1e9);
	while (rc == 0 && done < count && x.signal_count == 0 && x.state != CONSUMER_FAILED) {
		const Mvccpb__Event *event;

		if (rp_loop_now_ns(c->loop) >= end_ns) {
			if (o->count > 0)
				fprintf(stderr,
					"ringpostctl: only %u of %u messages arrived within %g s\n",
					(uint32_t)done, o->count, o->seconds);
			rc = o->count > 0;
			break;
		}
		event = consumer_next(&x);
		if (!event)
			consumer_wait(&x, end_ns - rp_loop_now_ns(c->loop));
		else if (event->type == MVCCPB__EVENT__EVENT_TYPE__PUT)
			rc = delivery_handle(&x, o, event->kv, ++done == count, end_ns);
	}
	return consumer_leave(&x) || rc;
}

/* ---- consumer remove ---- */

int consumer_remove(struct client *c, const struct options *o)
{
	uint8_t uuid[RP_UUID_BYTES];
	char key[KEY_BYTES];
	int64_t deleted;

	if (queue_name_check(o->argv[0]) != 0)
		return 2;
	if (rp_uuid_parse(o->argv[1], strlen(o->argv[1]), uuid) != 0)
		return bad_usage("\"%s\" is not the UUID of a consumer", o->argv[1]);
	snprintf(key, sizeof(key), "/q/%s/c/%s", o->argv[0], o->argv[1]);
	deleted = key_delete(c, bytes_of(key));
	if (deleted == 0)
		fprintf(stderr, "ringpostctl: " RP_ADMIN_REPLY_NO_CONSUMER "\n",
			ESCAPED(o->argv[0]), o->argv[1]);
	else if (deleted > 0)
		puts("consumer removed; its unacked messages return to the queue");
	return deleted > 0 ? 0 : 1;
}

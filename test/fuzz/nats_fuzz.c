/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the NATS listener together with a real queue engine, in the rig of its unit tests.
 *
 * The input is a script for two connections that have logged in, and for a stream "s" with the
 * consumer "w". The bytes of enum command are commands, and all other bytes go to the current
 * connection. The listener must answer with well-formed operations only, and must not keep a
 * message assigned, or a connection or a subscription counted, once the clients have gone.
 *
 * The peer is a mirror: each frame for the peer comes back as a frame from the peer, so the peer
 * has the same subscriptions.
 */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <service/rights.h>

#include "../modules/nats/rig.h"

#define PEER 2
/* A payload of 32 KiB or more takes another path through the listener. */
#define PAYLOAD_BYTES_MAX 40000

enum command {
	SWITCH = 1, /* Continues with the other connection. */
	RUN,	    /* Lets the listener read what has arrived. */
	WAIT,	    /* Lets a second pass. */
	RECONNECT,  /* Replaces the connection by one that has not sent CONNECT. */
	ECHO,	    /* Sends the last reply subject that the connection has received. */
	BLOCK,	    /* Toggles whether the client reads and whether the service takes commands. */
	LAME_DUCK,
	/* The values in between are white space. */
	EVENT_ID = 14, /* Sends the first number of the last delivery or mark of a session. */
	LITERAL,       /* Sends the next byte, even if that byte is a command. */
	LINK,	       /* Toggles whether the peer is reachable. */
	DAMAGE,	       /* The next two bytes are an offset and a value for the peer's next frame. */
};

struct frame {
	struct rp_list link;
	uint32_t bytes;
	uint8_t data[];
};

static struct client {
	struct rig_client socket;
	char reply[1024], event_id[24];
} clients[2];

static bool linked;
static struct rp_list frames;
static const uint8_t *damage;

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* ---- The rights, which permit everything except the queue and the subjects "secret" ---- */

/* The name of the user stands for the rights. */
static struct rp_rights *rights_of(const char *user)
{
	return (struct rp_rights *)(uintptr_t)(user[0] ? "tenant" : "");
}

const char *rp_rights_check_queue(const struct rp_rights *rights, struct rp_span queue)
{
	RP_ASSERT(rights != NULL);
	return queue.length - 1 >= RP_NAME_BYTES_MAX ||
			       (queue.length == 6 && !memcmp(queue.data, "secret", 6))
		       ? "denied"
		       : NULL;
}

struct rp_span rp_rights_next_queue(const struct rp_rights *rights, struct rp_span queue)
{
	RP_ASSERT(rights != NULL);
	return queue;
}

const char *rp_rights_user(const struct rp_rights *rights)
{
	RP_ASSERT(rights != NULL);
	return (const char *)rights;
}

bool rp_rights_is_unrestricted(const struct rp_rights *rights)
{
	return false;
}

bool rp_rights_is_read_only(const struct rp_rights *rights)
{
	return false;
}

bool rp_rights_writes_less(const struct rp_rights *rights, const struct rp_rights *earlier)
{
	return !rp_rights_is_unrestricted(rights);
}

const char *rp_rights_check(
	const struct rp_rights *rights, bool write, struct rp_span key, struct rp_span end)
{
	return memmem(key.data, key.length, "secret", 6) ? "denied" : NULL;
}

const char *rp_rights_check_subject(
	const struct rp_rights *rights, bool write, struct rp_span pattern)
{
	return pattern.data[0] == '_' ? NULL : rp_rights_check_capture(rights, pattern);
}

const char *rp_rights_check_capture(const struct rp_rights *rights, struct rp_span pattern)
{
	return rp_rights_check(rights, true, pattern, (struct rp_span){0});
}

const char *rp_rights_check_publish(
	const struct rp_rights *rights, struct rp_span queue, struct rp_span key)
{
	return rp_rights_check_queue(rights, queue);
}

const char *rp_rights_check_task(const struct rp_rights *rights, enum rp_task_access access,
	struct rp_span queue, struct rp_span id, bool *reads_all)
{
	*reads_all = rp_rights_user(rights)[0] == '\0';
	return rp_rights_check(rights, true, id, (struct rp_span){0});
}

const char *rp_rights_check_all_tasks(
	const struct rp_rights *rights, enum rp_task_access access, struct rp_span queue)
{
	return rp_rights_check(rights, false, queue, (struct rp_span){0});
}

const char *rp_rights_check_durable(const struct rp_rights *rights, struct rp_span queue)
{
	return rp_rights_check_queue(rights, queue);
}

const char *rp_rights_check_value(
	const struct rp_rights *rights, struct rp_span key, struct rp_span value)
{
	return NULL;
}

const char *rp_rights_check_consume(
	const struct rp_rights *rights, struct rp_span queue, const uint8_t uuid[RP_UUID_BYTES])
{
	return rp_rights_check_queue(rights, queue);
}

/* ---- The peer ---- */

static uint8_t *peer_send(void *ctx, uint64_t to, uint32_t hash, uint32_t bytes)
{
	struct frame *f = malloc(sizeof(*f) + bytes);

	RP_ASSERT(f && to == PEER && linked);
	f->bytes = bytes;
	rp_list_push_back(&frames, &f->link);
	return f->data;
}

static bool peer_congested(void *ctx, uint64_t to, uint32_t hash)
{
	return rig.is_blocked;
}

static bool peer_isolated(void *ctx, struct rp_span key, uint64_t to)
{
	return memmem(key.data, key.length, "local", 5) != NULL;
}

/* Returns the frames to the listener, or drops them if the link is down. */
static bool mirror(void)
{
	bool any = !rp_list_empty(&frames);
	struct rp_list *n;

	while ((n = rp_list_pop_front(&frames))) {
		struct frame *f = rp_list_entry(n, struct frame, link);

		if (damage)
			f->data[damage[0] % f->bytes] = damage[1];
		if (linked && !rp_nats_on_frame(
				      rig.nats, PEER, (struct rp_span){f->data, f->bytes}, NULL)) {
			RP_ASSERT(damage != NULL);
			rp_nats_on_reset(rig.nats, PEER, 0, UINT32_MAX);
		}
		damage = NULL;
		free(f);
	}
	return any;
}

static void set_linked(bool value)
{
	linked = value;
	rp_nats_on_reachable(rig.nats, PEER, linked);
	mirror();
}

/* ---- The clients ---- */

/* Keeps the parts of a MSG or HMSG line that a script cannot know. */
static void remember(struct rig_client *socket, struct rp_span first_line, struct rp_span data)
{
	struct client *c = RP_CONTAINER_OF(socket, struct client, socket);
	char line[2048], word[3][1024] = {{0}};
	int count;

	if (first_line.data[0] != 'M' && first_line.data[0] != 'H')
		return;
	RP_ASSERT(first_line.length < sizeof(line));
	snprintf(line, sizeof(line), "%.*s", (int)first_line.length, (const char *)first_line.data);
	count = sscanf(line, "%*s %*s %*s %1023s %1023s %1023s", word[0], word[1], word[2]);
	if (count == 2 + (line[0] == 'H'))
		strcpy(c->reply, word[0]);
	if (sscanf(line, "%*s $RP.E.%*[0-9].%15[a-z].%23[0-9]", word[0], word[1]) == 2 &&
		strstr("job task message mark rejoin", word[0]))
		memcpy(c->event_id, word[1], sizeof(c->event_id));
}

static void send_text(struct client *c, const char *text)
{
	rig_send(&c->socket, text, strlen(text));
}

/* A blocked node always has work, so a few iterations suffice. */
static void run(void)
{
	rig_run(rig.is_blocked ? 8 : 4096);
}

static void wait_a_second(void)
{
	run();
	rig.now_ns += RP_NS_PER_S;
	run();
}

static void start(const struct rp_nats_settings *settings)
{
	static const char hello[] =
		"CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true,\"protocol\":1}\r\nSUB _r.* 1\r\n";
	static const struct rp_nats_mesh mesh = {
		.send = peer_send, .congested = peer_congested, .isolated = peer_isolated};
	const struct rig_options options = {
		.settings = *settings,
		.limits = {.value_bytes_max = PAYLOAD_BYTES_MAX,
			.depth_max = 16,
			.bytes_max = 65536,
			.resume_ns = RP_NS_PER_S,
			.idle_ns = 600 * RP_NS_PER_S},
		.queues_max = 64,
		.consumers_max = 6,
		.queue_memory_bytes = 64u << 20,
		.write_bytes_max = 1000,
		.rights_of = rights_of,
		.on_operation = remember,
		.mesh = &mesh,
		.poll = mirror,
	};

	damage = NULL;
	linked = false;
	rp_list_init(&frames);
	rig_start(&options);
	rig_define("s", "{\"subjects\":[\"s.>\"]}");
	rig_define("s/groups/w",
		"{\"config\":{\"durable_name\":\"w\",\"ack_policy\":\"explicit\",\"ack_wait\":1500000000}}");
	for (size_t i = 0; i < RP_ARRAY_SIZE(clients); i++) {
		clients[i].reply[0] = clients[i].event_id[0] = '\0';
		rig_connect(&clients[i].socket, 1);
		send_text(&clients[i], hello);
	}
	run();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct rp_nats_settings settings = {.memory_bytes = 256u << 10,
		.payload_bytes_max = PAYLOAD_BYTES_MAX,
		.connections_max = 2,
		.connections_per_address_max = 2,
		.definitions_max = 8};
	struct client *c = clients;
	struct rp_queue_info info;

	rp_log_set_level(RP_LOG_ERROR);
	start(&settings);
	for (size_t i = 0; i < size; i++) {
		if (data[i] == SWITCH) {
			c = &clients[c == clients];
		} else if (data[i] == RUN) {
			run();
		} else if (data[i] == WAIT) {
			wait_a_second();
		} else if (data[i] == RECONNECT) {
			rig_disconnect(&c->socket);
			rig_connect(&c->socket, 1);
		} else if (data[i] == ECHO) {
			send_text(c, c->reply);
		} else if (data[i] == BLOCK) {
			rig.is_blocked = !rig.is_blocked;
		} else if (data[i] == LAME_DUCK) {
			settings.lame_duck = !settings.lame_duck;
			rp_nats_configure(rig.nats, &settings);
		} else if (data[i] == EVENT_ID) {
			send_text(c, c->event_id);
		} else if (data[i] == LITERAL && i + 1 < size) {
			rig_send(&c->socket, &data[++i], 1);
		} else if (data[i] == LINK) {
			set_linked(!linked);
		} else if (data[i] == DAMAGE && i + 2 < size) {
			damage = &data[i + 1];
			i += 2;
		} else {
			rig_send(&c->socket, &data[i], 1);
		}
	}
	run();
	rig_disconnect_all();
	RP_ASSERT(!rp_queue_info(rig.queues, rp_span_of("s"), &info) || info.unacked == 0);
	set_linked(false);
	rig_stop();
	return 0;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the NATS listener together with a real queue engine.
 *
 * The input is a script for two connections that have logged in, and for a stream "s" with the
 * consumer "w". The bytes of enum command are commands, and all other bytes go to the current
 * connection. The listener must answer with well-formed operations only, and must not keep a
 * message assigned, or a connection or a subscription counted, once the clients have gone.
 *
 * The fuzzer replaces the login, which would need the control thread. The peer is a mirror: each
 * frame for the peer comes back as a frame from the peer, so the peer has the same subscriptions.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <api/auth/login.h>
#include <api/nats/nats.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <service/channel.h>

#define BUFFER_BYTES (1u << 20)
#define PEER 2

enum command {
	SWITCH = 1, /* Continues with the other connection. */
	RUN,	    /* Lets the listener read what has arrived. */
	WAIT,	    /* Lets a second pass. */
	RECONNECT,  /* Replaces the connection by one that has not sent CONNECT. */
	ECHO,	    /* Sends the last reply subject that the connection has received. */
	BLOCK,	    /* Toggles whether the client reads and whether the service takes commands. */
	LAME_DUCK,
	/* The values in between are white space. */
	EVENT_ID = 14, /* Sends the first number of the last job, message or mark of a session. */
	LITERAL,       /* Sends the next byte, even if that byte is a command. */
	LINK,	       /* Toggles whether the peer is reachable. */
	DAMAGE,	       /* The next two bytes are an offset and a value for the peer's next frame. */
};

struct frame {
	struct rp_list link;
	uint32_t bytes;
	uint8_t data[];
};

struct rp_login {
	rp_login_fn fn;
	void *ctx;
	bool answered;
	const char *user; /* Also stands for the rights. */
};

static struct client {
	struct rp_nats_conn *conn;
	bool ended;
	size_t in_head, in_tail, out_bytes;
	char reply[1024], event_id[24];
	uint8_t in[BUFFER_BYTES];
	char out[BUFFER_BYTES + 1];
} clients[2];

static struct rp_login *logins[64];
static struct rp_nats_write *writes[64];
static unsigned write_count;
static struct rp_nats_node node;
static struct rp_nats *nats;
static struct rp_queues *queues;
static struct rp_service *service;
static uint64_t now_ns;
static struct rp_catalog catalog, snapshot;
static bool blocked, linked;
static struct rp_list frames;
static const uint8_t *damage;

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* ---- The login, which permits everything except the queue and the subjects "secret" ---- */

struct rp_login *rp_login_begin(struct rp_auth *auth, const struct rp_login_request *request,
	struct rp_mailbox *home, rp_login_fn fn, void *ctx)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(logins); i++) {
		if (!logins[i] && (logins[i] = malloc(sizeof(*logins[i])))) {
			*logins[i] = (struct rp_login){
				fn, ctx, .user = request->user && request->user[0] ? "tenant" : ""};
			return logins[i];
		}
	}
	return NULL;
}

void rp_login_end(struct rp_login *login)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(logins); i++)
		logins[i] = logins[i] == login ? NULL : logins[i];
	free(login);
}

const char *rp_rights_check_queue(const struct rp_rights *rights, struct rp_span queue)
{
	RP_ASSERT(rights != NULL);
	return queue.length - 1 >= RP_NAME_BYTES_MAX ||
			       (queue.length == 6 && !memcmp(queue.data, "secret", 6))
		       ? "denied"
		       : NULL;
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

/* ---- The queue engine and its service ---- */

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *delivery)
{
	return rp_service_callbacks.deliver(ctx, handle, delivery) ? RP_QUEUE_WRITTEN : 0;
}

static int on_revoke(void *ctx, uint64_t handle, uint64_t event, uint64_t id, struct rp_span key)
{
	rp_service_callbacks.revoke(ctx, handle, event, id, key);
	return 0;
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static void on_released(void *ctx, struct rp_span name, uint32_t epoch)
{
}

static bool never(void *ctx)
{
	return false;
}

static void follow_up(struct rp_channel *s, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	rp_queue_submit(queues, request, head, rest, now_ns);
}

static int submit(struct rp_channel *s, const struct rp_queue_request *request, struct rp_span head,
	struct rp_span rest)
{
	if (!blocked)
		follow_up(s, request, head, rest);
	return blocked ? -EAGAIN : 0;
}

static int subscribe(struct rp_channel *s, const struct rp_queue_subscription *request)
{
	if (!blocked)
		rp_queue_subscribe(queues, request, now_ns);
	return blocked ? -EAGAIN : 0;
}

static void unsubscribe(
	struct rp_channel *s, uint32_t hash, uint64_t handle, enum rp_queue_close how)
{
	rp_queue_unsubscribe(queues, handle, how, now_ns);
}

static void written(struct rp_channel *s, uint32_t hash, uint64_t handle, uint64_t event)
{
	rp_queue_written(queues, handle, event, now_ns);
}

static void recalled(struct rp_channel *s, uint32_t hash, uint64_t handle, uint64_t first)
{
	rp_queue_recalled(queues, handle, first, now_ns);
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
	return blocked;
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
		if (linked &&
			!rp_nats_on_frame(nats, PEER, (struct rp_span){f->data, f->bytes}, NULL)) {
			RP_ASSERT(damage != NULL);
			rp_nats_on_reset(nats, PEER, 0, UINT32_MAX);
		}
		damage = NULL;
		free(f);
	}
	return any;
}

static void set_linked(bool value)
{
	linked = value;
	rp_nats_on_reachable(nats, PEER, linked);
	mirror();
}

/* ---- The clients ---- */

/* Keeps the parts of a MSG or HMSG line that a script cannot know. */
static void remember(struct client *c, const char *at, size_t length)
{
	char line[2048], word[3][1024] = {{0}};
	int count;

	RP_ASSERT(length < sizeof(line));
	snprintf(line, sizeof(line), "%.*s", (int)length, at);
	count = sscanf(line, "%*s %*s %*s %1023s %1023s %1023s", word[0], word[1], word[2]);
	if (count == 2 + (line[0] == 'H'))
		strcpy(c->reply, word[0]);
	if (sscanf(line, "%*s $RP.E.%*[0-9].%15[a-z].%23[0-9]", word[0], word[1]) == 2 &&
		strstr("job message mark", word[0]))
		memcpy(c->event_id, word[1], sizeof(c->event_id));
}

/* Checks and removes the complete operations in a client's output. */
static void check_output(struct client *c)
{
	char *at = c->out, *end = c->out + c->out_bytes, *line_end;

	while ((line_end = memmem(at, (size_t)(end - at), "\r\n", 2))) {
		bool has_payload = !strncmp(at, "MSG ", 4) || !strncmp(at, "HMSG ", 5);
		size_t length = (size_t)(line_end - at);
		char *next = line_end + 2;

		RP_ASSERT(!memchr(at, '\n', length) && !memchr(at, '\r', length));
		RP_ASSERT(has_payload || !strncmp(at, "INFO {", 6) || !strncmp(at, "-ERR '", 6) ||
			  !strncmp(at, "PONG\r", 5) || !strncmp(at, "+OK\r", 4));
		if (has_payload) {
			next += strtoul((char *)memrchr(at, ' ', length), NULL, 10) + 2;
			if (next > end)
				break;
			RP_ASSERT(!memcmp(next - 2, "\r\n", 2));
			remember(c, at, length);
		}
		at = next;
	}
	c->out_bytes = (size_t)(end - at);
	memmove(c->out, at, c->out_bytes);
}

static ssize_t client_read(void *io, uint8_t *out, size_t size)
{
	struct client *c = io;

	size = RP_MIN(size, c->in_tail - c->in_head);
	memcpy(out, c->in + c->in_head, size);
	c->in_head += size;
	return size > 0 || c->ended ? (ssize_t)size : -EAGAIN;
}

static ssize_t client_write(void *io, const uint8_t *data, size_t length)
{
	struct client *c = io;

	if (blocked)
		return -EAGAIN;
	length = RP_MIN(length, 1000u);
	memcpy(c->out + c->out_bytes, data, length);
	c->out_bytes += length;
	c->out[c->out_bytes] = '\0';
	check_output(c);
	return (ssize_t)length;
}

static void client_shutdown(void *io)
{
	RP_ASSERT(((struct client *)io)->out_bytes == 0);
}

static void client_close(void *io)
{
	((struct client *)io)->conn = NULL;
}

static void client_send(struct client *c, const void *data, size_t length)
{
	length = RP_MIN(length, BUFFER_BYTES - c->in_tail);
	memcpy(c->in + c->in_tail, data, length);
	c->in_tail += length;
}

static void on_write(void *ctx, struct rp_nats_write *write)
{
	RP_ASSERT(write_count < RP_ARRAY_SIZE(writes));
	writes[write_count++] = write;
}

static struct rp_queue_policy policy_of(void *ctx, struct rp_span queue)
{
	return rp_queues_policy(queues, queue);
}

/* Applies a change as the store would. The node must accept every value that the listener writes.
 */
static void define(const char *path, const char *value)
{
	char key[RP_DEFINITION_KEY_BYTES], error[RP_DEFINITION_ERROR_BYTES];
	struct rp_span span = rp_span_of(path);
	struct rp_catalog old = snapshot;
	const struct rp_definition *next;
	struct rp_definition *d;

	if (value) {
		d = rp_definition_parse(
			rp_definition_key_format(key, span), rp_span_of(value), error);
		RP_ASSERT(d != NULL);
		rp_catalog_put(&catalog, d);
		RP_ASSERT(rp_nats_check_definition(
			&catalog, rp_catalog_find(&old, span), d, &(int64_t){0}, error));
	} else {
		rp_catalog_delete(&catalog, span);
	}
	while (path[span.length - 1] == '/' &&
		(next = rp_catalog_next(&catalog, RP_CATALOG_ALL, span)) &&
		strncmp((const char *)next->key.path.data, path, span.length) == 0)
		rp_catalog_delete(&catalog, next->key.path);
	snapshot = rp_catalog_snapshot(&catalog);
	rp_queues_set_catalog(queues, &snapshot);
	rp_nats_set_catalog(nats, &snapshot);
	rp_catalog_fini(&old);
}

/* Plays the control thread and the shard's loop until nothing is left to do, within a bound. */
static void run(void)
{
	bool busy = true;

	for (size_t i = 0; i < RP_ARRAY_SIZE(clients); i++) {
		if (clients[i].conn)
			rp_nats_conn_ready(clients[i].conn, true, true);
	}
	for (unsigned round = 0; busy && round < (blocked ? 8 : 4096); round++) {
		now_ns += RP_NS_PER_US;
		busy = rp_nats_receive(nats, now_ns);
		busy |= rp_queues_poll(queues, now_ns);
		busy |= rp_nats_flush(nats, now_ns);
		busy |= rp_service_flush(service);
		busy |= mirror();
		for (size_t i = 0; i < RP_ARRAY_SIZE(logins); i++) {
			if (logins[i] && !logins[i]->answered) {
				logins[i]->answered = true;
				logins[i]->fn(logins[i]->ctx, RP_LOGIN_OK,
					(struct rp_rights *)(uintptr_t)logins[i]->user, NULL);
			}
		}
		if (write_count > 0) {
			struct rp_nats_write *w = writes[--write_count];
			bool current = w->version == catalog.version;

			for (uint32_t i = 0; current && i < w->count; i++)
				define(w->changes[i].path, w->changes[i].value);
			rp_nats_write_done(w, current ? 0 : -ESTALE, NULL);
		}
		busy |= write_count > 0 || rp_nats_next_deadline(nats) <= now_ns ||
			rp_queues_next_deadline(queues) <= now_ns;
	}
}

static void wait_a_second(void)
{
	run();
	now_ns += RP_NS_PER_S;
	run();
}

static void disconnect(struct client *c)
{
	c->ended = true;
	blocked = false;
	for (unsigned i = 0; i < 1000 && c->conn; i++)
		wait_a_second();
	RP_ASSERT(!c->conn);
}

static void connect_client(struct client *c)
{
	static const struct rp_nats_io io = {
		client_read, client_write, client_shutdown, client_close};

	c->ended = false;
	c->in_head = c->in_tail = c->out_bytes = 0;
	c->conn = rp_nats_accept(nats, &(struct rp_endpoint){.family = 4}, &io, c);
}

static void start(const struct rp_nats_settings *settings)
{
	static const char hello[] =
		"CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":true,\"protocol\":1}\r\nSUB _r.* 1\r\n";
	static struct rp_channel channel = {.submit = submit,
		.follow_up = follow_up,
		.subscribe = subscribe,
		.unsubscribe = unsubscribe,
		.written = written,
		.recalled = recalled};
	static const struct rp_nats_mesh mesh = {
		.send = peer_send, .congested = peer_congested, .isolated = peer_isolated};
	static struct rp_queue_budget budget = {.limit_bytes = 64u << 20};
	static struct rp_queue_ops ops = {.deliver = on_deliver,
		.revoke = on_revoke,
		.claimed = on_claimed,
		.released = on_released,
		.records_congested = never};

	now_ns = RP_NS_PER_S;
	rp_catalog_fini(&catalog);
	rp_catalog_fini(&snapshot);
	damage = NULL;
	linked = false;
	rp_list_init(&frames);
	service = rp_service_create(&(struct rp_service_config){
		.channel = &channel, .now_ns = &now_ns, .node = 1, .shards = 1});
	nats = rp_nats_create(&(struct rp_nats_config){.node_id = 1,
				      .mesh = &mesh,
				      .node = &node,
				      .service = service,
				      .write = on_write,
				      .policy = policy_of},
		now_ns);
	ops.result = rp_service_callbacks.result;
	ops.recall = rp_service_callbacks.recall;
	ops.ended = rp_service_callbacks.ended;
	queues = rp_queues_create(&(struct rp_queues_config){.node = 1,
					  .shards = 1,
					  .queues_max = 64,
					  .consumers_max = 6,
					  .dead_after_ns = RP_NS_PER_S,
					  .accept_ns = RP_NS_PER_S,
					  .limits = {.value_bytes_max = 8192,
						  .depth_max = 16,
						  .bytes_max = 65536,
						  .resume_ns = RP_NS_PER_S,
						  .idle_ns = 600 * RP_NS_PER_S},
					  .budget = &budget},
		&ops, service, now_ns);
	rp_queues_set_node(queues, 1, RP_NODE_ONLINE, now_ns);
	rp_nats_configure(nats, settings);
	define("s", "{\"subjects\":[\"s.>\"]}");
	define("s/groups/w",
		"{\"config\":{\"durable_name\":\"w\",\"ack_policy\":\"explicit\",\"ack_wait\":1500000000}}");
	for (size_t i = 0; i < RP_ARRAY_SIZE(clients); i++) {
		clients[i].reply[0] = clients[i].event_id[0] = '\0';
		connect_client(&clients[i]);
		client_send(&clients[i], hello, sizeof(hello) - 1);
	}
	run();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct rp_nats_settings settings = {.memory_bytes = 256u << 10,
		.payload_bytes_max = 8192,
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
			disconnect(c);
			connect_client(c);
		} else if (data[i] == ECHO) {
			client_send(c, c->reply, strlen(c->reply));
		} else if (data[i] == BLOCK) {
			blocked = !blocked;
		} else if (data[i] == LAME_DUCK) {
			settings.lame_duck = !settings.lame_duck;
			rp_nats_configure(nats, &settings);
		} else if (data[i] == EVENT_ID) {
			client_send(c, c->event_id, strlen(c->event_id));
		} else if (data[i] == LITERAL && i + 1 < size) {
			client_send(c, &data[++i], 1);
		} else if (data[i] == LINK) {
			set_linked(!linked);
		} else if (data[i] == DAMAGE && i + 2 < size) {
			damage = &data[i + 1];
			i += 2;
		} else {
			client_send(c, &data[i], 1);
		}
	}
	run();
	disconnect(&clients[0]);
	disconnect(&clients[1]);
	for (unsigned i = 0; i < 4; i++)
		wait_a_second();
	RP_ASSERT(node.sockets == 0 && node.connections == 0 && node.consumers == 0);
	RP_ASSERT(node.subscriptions == 0 && node.subscription_bytes == 0);
	RP_ASSERT(!rp_queue_info(queues, (struct rp_span){(const uint8_t *)"s", 1}, &info) ||
		  info.unacked == 0);
	set_linked(false);
	rp_nats_destroy(nats);
	rp_queues_destroy(queues);
	rp_service_destroy(service);
	return 0;
}

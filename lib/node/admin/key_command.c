/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs the command of a put to /_ringpost/do/COMMAND; see keys.h.
 *
 * A command first finds its node, which is either named or the dispatcher of a queue. The command
 * then sends one request there, and its row in `commands` judges the reply.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <etcdserverpb/rpc.pb-c.h>

#include <api/gateway/admin_reply.h>
#include <base/util/node_name.h>
#include <model/key.h>
#include <node/admin/admin_priv.h>
#include <node/admin/key_call.h>
#include <node/admin/keys.h>

#define COMMAND_VALUE_BYTES_MAX 2048
#define COMMAND_WORDS_MAX 4
/* The pause before a node is asked again whether its drain has started. */
#define COMMAND_POLL_NS (20 * RP_NS_PER_MS)
/* A call that has met another operation on its queue is repeated this often, after this pause. */
#define COMMAND_RETRIES_MAX 20
#define COMMAND_RETRY_NS (100 * RP_NS_PER_MS)
/* The most redirects to follow. A node's record of a dispatcher lags behind a transfer. */
#define COMMAND_REDIRECTS_MAX 4

enum command_target {
	COMMAND_NAMED_NODE, /* The first argument is a node. */
	COMMAND_DISPATCHER, /* The first argument is a queue, whose dispatcher does the work. */
	COMMAND_ANY_NODE,   /* The first argument is a queue. */
};

struct command_call {
	struct admin_key_call base;
	const struct key_command *command;
	/* The arguments. */
	const char *subject; /* The node or the queue. */
	const char *uuid;
	uint64_t message_id;
	uint32_t count;
	bool force, exit, outcomes;

	struct admin_inner_call nodes, request;
	uint64_t node;	  /* The node that is being asked. */
	size_t next_node; /* The index in `nodes` of the next node to ask for an unknown queue. */
	unsigned redirects, retries;
};

struct key_command {
	const char *name, *usage;
	enum command_target target;
	/* Stores the words after the first one, or returns false. NULL allows no further words. */
	bool (*parse)(struct command_call *c, char **words, unsigned count);
	void (*send)(struct command_call *c);
	/* Ends or continues the call after a reply. NULL means that any reply is a success. */
	void (*judge)(struct command_call *c);
};

static struct command_call *command_of(struct admin_key_call *base)
{
	return RP_CONTAINER_OF(base, struct command_call, base);
}

static void command_succeed(struct command_call *c)
{
	Etcdserverpb__PutResponse response = ETCDSERVERPB__PUT_RESPONSE__INIT;
	struct rp_rpc *rpc = c->base.base.rpc;
	Etcdserverpb__ResponseHeader header =
		rp_rpc_header(rpc, rp_kv_revision(rp_rpc_queue_store(rpc)));

	response.header = &header;
	admin_key_call_reply(&c->base, &response.base);
}

/* Passes on the failure of an inner call. Returns false if the inner call has succeeded. */
static bool command_has_failed(struct command_call *c, const struct admin_inner_call *inner)
{
	if (inner->code == RP_GRPC_OK)
		return false;
	admin_key_call_fail(&c->base, inner->code, "%s", inner->error);
	return true;
}

static void command_send(struct admin_key_call *base);

static void command_on_reply(struct admin_key_call *base)
{
	struct command_call *c = command_of(base);

	if (c->request.code == RP_GRPC_ABORTED && c->retries < COMMAND_RETRIES_MAX) {
		c->retries++;
		base->step = command_send;
		admin_key_call_resume(base, COMMAND_RETRY_NS);
		return;
	}
	if (command_has_failed(c, &c->request))
		return;
	if (c->command->judge)
		c->command->judge(c);
	else
		command_succeed(c);
}

static void command_send(struct admin_key_call *base)
{
	base->step = command_on_reply;
	command_of(base)->command->send(command_of(base));
}

static void command_ask(struct command_call *c, const char *method, const ProtobufCMessage *request)
{
	admin_inner_call(&c->request, &c->base, c->node, method, request);
}

/* Parses a decimal number from 1 to `max`. Returns 0 for any other word. */
static uint64_t command_number(const char *word, uint64_t max)
{
	char *end;
	uint64_t number = strtoull(word, &end, 10);

	return word[0] >= '1' && word[0] <= '9' && *end == '\0' && number <= max ? number : 0;
}

/* ---- the commands for a node ---- */

static void send_safe_to_stop(struct command_call *c)
{
	Ringpost__V1__SafeToStopRequest q = RINGPOST__V1__SAFE_TO_STOP_REQUEST__INIT;

	command_ask(c, "SafeToStop", &q.base);
}

static void judge_safe_to_stop(struct command_call *c)
{
	const Ringpost__V1__SafeToStopReply *r = c->request.reply;

	if (r->safe)
		command_succeed(c);
	else
		admin_key_call_fail(
			&c->base, RP_GRPC_FAILED_PRECONDITION, "not safe to stop: %s", r->obstacle);
}

static bool parse_drain(struct command_call *c, char **words, unsigned count)
{
	for (unsigned i = 0; i < count; i++) {
		if (strcmp(words[i], "--force") == 0)
			c->force = true;
		else if (strcmp(words[i], "--exit") == 0)
			c->exit = true;
		else
			return false;
	}
	return true;
}

static void send_drain_act(struct command_call *c, char *act)
{
	Ringpost__V1__DrainRequest q = RINGPOST__V1__DRAIN_REQUEST__INIT;

	q.act = act;
	q.force = c->force;
	q.exit = c->exit;
	command_ask(c, "Drain", &q.base);
}

static void send_drain(struct command_call *c)
{
	send_drain_act(c, "begin");
}

static void send_undrain(struct command_call *c)
{
	send_drain_act(c, "end");
}

static void poll_drain(struct admin_key_call *base)
{
	base->step = command_on_reply;
	send_drain_act(command_of(base), "ask");
}

/* The put waits for the node's check of a safe stop, but not for the end of the drain. */
static void judge_drain(struct command_call *c)
{
	const Ringpost__V1__DrainReply *r = c->request.reply;

	if (rp_admin_reply_is_drain_state(r->state)) {
		command_succeed(c);
	} else if (r->asking) {
		c->base.step = poll_drain;
		admin_key_call_resume(&c->base, COMMAND_POLL_NS);
	} else if (r->obstacle[0]) {
		admin_key_call_fail(&c->base, RP_GRPC_FAILED_PRECONDITION,
			"not safe to stop: %s; the drain is refused, and the node keeps serving; try again later, or use --force",
			r->obstacle);
	} else {
		admin_key_call_fail(&c->base, RP_GRPC_FAILED_PRECONDITION,
			"the drain was cancelled before it began, and the node is %s; try again",
			r->state);
	}
}

static void send_reload(struct command_call *c)
{
	Ringpost__V1__ReloadRequest q = RINGPOST__V1__RELOAD_REQUEST__INIT;

	command_ask(c, "Reload", &q.base);
}

static void judge_reload(struct command_call *c)
{
	const Ringpost__V1__ReloadReply *r = c->request.reply;
	char text[1400] = "";

	if (r->done) {
		command_succeed(c);
		return;
	}
	for (size_t i = 0; i < r->n_messages; i++) {
		size_t length = strlen(text);

		snprintf(text + length, sizeof(text) - length, "%s%s", i > 0 ? "; " : "",
			r->messages[i]);
	}
	admin_key_call_fail(&c->base, RP_GRPC_FAILED_PRECONDITION,
		"the configuration is invalid, so nothing has changed: %s", text);
}

/* ---- the commands for a queue ---- */

static void send_clear(struct command_call *c, char *act)
{
	Ringpost__V1__ClearRequest q = RINGPOST__V1__CLEAR_REQUEST__INIT;

	q.queue = (char *)c->subject;
	q.act = act;
	q.max = c->count;
	q.id = c->message_id;
	command_ask(c, "Clear", &q.base);
}

static bool parse_purge(struct command_call *c, char **words, unsigned count)
{
	c->outcomes = count == 1 && strcmp(words[0], "--outcomes") == 0;
	if (count == 2 && strcmp(words[0], "--count") == 0)
		c->count = (uint32_t)command_number(words[1], UINT32_MAX);
	return count == 0 || c->outcomes || c->count > 0;
}

static void send_purge(struct command_call *c)
{
	send_clear(c, c->outcomes ? "purge outcomes" : "purge");
}

static bool parse_requeue(struct command_call *c, char **words, unsigned count)
{
	if (count == 1)
		c->message_id = command_number(words[0], UINT64_MAX - 1);
	return count == 0 || c->message_id != 0;
}

static void send_requeue(struct command_call *c)
{
	send_clear(c, "requeue");
}

static void judge_requeue(struct command_call *c)
{
	const Ringpost__V1__ClearReply *r = c->request.reply;

	if (c->message_id == 0 || r->messages > 0)
		command_succeed(c);
	else
		admin_key_call_fail(&c->base, RP_GRPC_NOT_FOUND,
			"queue \"%s\" has no parked message %" PRIu64
			"; see ringpostctl queue peek",
			c->subject, c->message_id);
}

static bool parse_consumer(struct command_call *c, char **words, unsigned count)
{
	uint8_t uuid[RP_UUID_BYTES];

	if (count != 1)
		return false;
	c->uuid = words[0];
	return rp_uuid_parse(c->uuid, strlen(c->uuid), uuid) == 0;
}

/* `ringpostctl consumer remove` deletes the consumer's key too, and needs only that permission. */
static void send_consumer_remove(struct command_call *c)
{
	Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	char key[RP_NAME_BYTES_MAX + 64];

	snprintf(key, sizeof(key), "/q/%s/c/%s", c->subject, c->uuid);
	q.key = rp_rpc_bytes(rp_span_of(key));
	admin_inner_call_path(&c->request, &c->base, c->node, "/etcdserverpb.KV/DeleteRange",
		&q.base, &etcdserverpb__delete_range_response__descriptor);
}

static void judge_consumer_remove(struct command_call *c)
{
	const Etcdserverpb__DeleteRangeResponse *r = c->request.reply;

	if (r->deleted > 0)
		command_succeed(c);
	else
		admin_key_call_fail(&c->base, RP_GRPC_NOT_FOUND, RP_ADMIN_REPLY_NO_CONSUMER,
			c->subject, c->uuid);
}

/* clang-format off */
static const struct key_command commands[] = {
	{"safe-to-stop",    "NODE",                           COMMAND_NAMED_NODE, NULL,           send_safe_to_stop,    judge_safe_to_stop},
	{"drain",           "NODE [--force] [--exit]",        COMMAND_NAMED_NODE, parse_drain,    send_drain,           judge_drain},
	{"undrain",         "NODE",                           COMMAND_NAMED_NODE, NULL,           send_undrain,         NULL},
	{"reload",          "NODE",                           COMMAND_NAMED_NODE, NULL,           send_reload,          judge_reload},
	{"queue-purge",     "QUEUE [--count N | --outcomes]", COMMAND_DISPATCHER, parse_purge,    send_purge,           NULL},
	{"parked-requeue",  "QUEUE [ID]",                     COMMAND_DISPATCHER, parse_requeue,  send_requeue,         judge_requeue},
	{"consumer-remove", "QUEUE UUID",                     COMMAND_ANY_NODE,   parse_consumer, send_consumer_remove, judge_consumer_remove},
};
/* clang-format on */

/* ---- the node of a command ---- */

static void command_on_route(struct admin_key_call *base);

static void command_ask_route(struct command_call *c, uint64_t node)
{
	Ringpost__V1__RouteRequest q = RINGPOST__V1__ROUTE_REQUEST__INIT;

	q.queue = (char *)c->subject;
	c->node = node;
	c->base.step = command_on_route;
	command_ask(c, "Route", &q.base);
}

/* The first node usually knows the queue, but zones and replication lag can hide a queue. */
static void command_ask_next_node(struct command_call *c)
{
	const Ringpost__V1__NodesReply *r = c->nodes.reply;

	while (c->next_node < r->n_nodes) {
		const Ringpost__V1__NodeView *n = r->nodes[c->next_node++];

		if (n->node != 0 && (n->self || n->connected)) {
			command_ask_route(c, n->node);
			return;
		}
	}
	admin_key_call_fail(&c->base, RP_GRPC_NOT_FOUND,
		"queue \"%s\" does not exist on the nodes that have answered; see the keys under " RP_KV_NODES_PREFIX
		"queue/",
		c->subject);
}

static void command_on_route(struct admin_key_call *base)
{
	struct command_call *c = command_of(base);
	const Ringpost__V1__RouteReply *r = c->request.reply;
	uint64_t dispatcher = r ? r->dispatcher : 0;

	if (r && r->dispatching_here) {
		command_send(base);
	} else if (dispatcher == 0 && c->redirects == 0) {
		command_ask_next_node(c);
	} else if (dispatcher != 0 && c->redirects < COMMAND_REDIRECTS_MAX) {
		c->redirects++;
		command_ask_route(c, dispatcher);
	} else {
		admin_key_call_fail(base, RP_GRPC_UNAVAILABLE,
			"cannot reach the dispatcher of queue \"%s\": %s", c->subject,
			r ? "the queue is moving; try again" : c->request.error);
	}
}

static void command_on_nodes(struct admin_key_call *base)
{
	struct command_call *c = command_of(base);
	const Ringpost__V1__NodeView *node;
	const char *why;

	if (command_has_failed(c, &c->nodes))
		return;
	if (c->command->target == COMMAND_DISPATCHER) {
		command_ask_next_node(c);
		return;
	}
	node = rp_admin_reply_find_node(c->nodes.reply, c->subject, &why);
	if (!node) {
		admin_key_call_fail(base, RP_GRPC_NOT_FOUND,
			"%s \"%.128s\"; see etcdctl member list", why, c->subject);
		return;
	}
	c->node = node->node;
	command_send(base);
}

static void command_begin(struct admin_key_call *base)
{
	Ringpost__V1__NodesRequest q = RINGPOST__V1__NODES_REQUEST__INIT;
	struct command_call *c = command_of(base);

	c->node = base->admin->config.self.node;
	if (c->command->target == COMMAND_ANY_NODE) {
		command_send(base);
		return;
	}
	base->step = command_on_nodes;
	admin_inner_call(&c->nodes, base, c->node, "Nodes", &q.base);
}

/* ---- the put ---- */

/* Finds a command. Its words may also be separated by a space, as in ringpostctl, or by a slash. */
static const struct key_command *command_find(struct rp_span name)
{
	char text[32] = "";

	if (name.length >= sizeof(text))
		return NULL;
	for (size_t i = 0; i < name.length; i++)
		text[i] = name.data[i] == ' ' || name.data[i] == '/' ? '-' : (char)name.data[i];
	for (size_t i = 0; i < RP_ARRAY_SIZE(commands); i++) {
		if (rp_span_is(
			    (struct rp_span){(const uint8_t *)text, name.length}, commands[i].name))
			return &commands[i];
	}
	return NULL;
}

static void command_refuse_unknown(struct command_call *c)
{
	char names[256] = "";

	for (size_t i = 0; i < RP_ARRAY_SIZE(commands); i++) {
		size_t length = strlen(names);

		snprintf(names + length, sizeof(names) - length, "%s%s", i > 0 ? ", " : "",
			commands[i].name);
	}
	admin_key_call_fail(&c->base, RP_GRPC_INVALID_ARGUMENT,
		"ringpost: unknown command; after " RP_ADMIN_COMMAND_PREFIX ", expected one of %s",
		names);
}

/*
 * Splits `text` in place at white space. Double quotes enclose a word that has spaces. Returns the
 * number of words, or 0 if the text is malformed or has too many words.
 */
static unsigned command_split(char *text, char *words[COMMAND_WORDS_MAX])
{
	static const char space[] = " \t\r\n";
	unsigned count = 0;

	for (text += strspn(text, space); *text; text += strspn(text, space)) {
		bool is_quoted = *text == '"';
		char *word = text + is_quoted;

		text = word + strcspn(word, is_quoted ? "\"" : space);
		if (count == COMMAND_WORDS_MAX || (is_quoted && *text == '\0'))
			return 0;
		words[count++] = word;
		if (*text)
			*text++ = '\0';
	}
	return count;
}

/* Stores the arguments in the value of the put. Returns false if they do not fit the command. */
static bool command_parse(struct command_call *c, struct rp_span value)
{
	char *text, *words[COMMAND_WORDS_MAX];
	unsigned count;

	if (value.length == 0 || value.length > COMMAND_VALUE_BYTES_MAX ||
		memchr(value.data, '\0', value.length))
		return false;
	text = rp_arena_alloc(&c->base.base.arena, value.length + 1);
	memcpy(text, value.data, value.length);
	count = command_split(text, words);
	if (count == 0 || words[0][0] == '\0')
		return false;
	c->subject = words[0];
	if (c->command->target != COMMAND_NAMED_NODE &&
		!rp_queue_name_is_valid(rp_span_of(c->subject)))
		return false;
	return c->command->parse ? c->command->parse(c, words + 1, count - 1) : count == 1;
}

static void command_release(struct rp_call *base)
{
	struct command_call *c = RP_CONTAINER_OF(base, struct command_call, base.base);

	admin_inner_call_clear(&c->nodes);
	admin_inner_call_clear(&c->request);
}

bool rp_admin_serve_put(struct rp_admin *admin, struct rp_rpc *rpc, struct rp_grpc_call *call,
	const struct rp_kv_put *put)
{
	static const struct rp_call_type type = {.bytes = sizeof(struct command_call),
		.withdraw = admin_key_call_withdraw,
		.release = command_release};
	const size_t skip = strlen(RP_ADMIN_COMMAND_PREFIX);
	struct command_call *c;

	if (!rp_span_starts_with(put->key, RP_ADMIN_COMMAND_PREFIX) || put->lease != 0 ||
		put->ignore_value)
		return false;
	c = admin_key_call_new(admin, rpc, call, &type, command_begin);
	if (!c)
		return true;
	c->command = command_find((struct rp_span){put->key.data + skip, put->key.length - skip});
	if (!c->command)
		command_refuse_unknown(c);
	else if (!command_parse(c, put->value))
		admin_key_call_fail(&c->base, RP_GRPC_INVALID_ARGUMENT,
			"ringpost: the value of " RP_ADMIN_COMMAND_PREFIX "%s must be %s%s",
			c->command->name, c->command->usage,
			c->command->target == COMMAND_NAMED_NODE
				? "; name the node, because an etcd client may use any endpoint"
				: "");
	return true;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Prints docs/internals/wire-protocol-example.md. The program runs the links, streams and queues of
 * two nodes over a fake transport, and decodes every byte that the nodes send. Time and nonces are
 * fixed, so the output is reproducible.
 */

#include <stdio.h>

#include <base/util/bytes.h>
#include <base/util/log.h>
#include <cluster/deliver/deliver.h>
#include <cluster/link/link.h>
#include <queue/base/frame.h>
#include <queue/queue.h>

#include "fake_transport.h"
#include "../../test/eal.h"

#define SPAN(text) ((struct rp_span){(const uint8_t *)(text), sizeof(text) - 1})

struct node {
	uint64_t id, peer;
	const char *name;
	struct rp_links *links;
	struct rp_deliver *streams;
	struct rp_queues *queues;
	uint32_t bundle;
	uint8_t nonce;
	bool hears;	  /* The link handshake has ended, so the node sends frames. */
	uint32_t opening; /* The number of handshake messages shown so far. */
};

static struct rte_mempool *pool;
static struct fake_net net;
static struct node nodes[2];
static uint64_t now, delivered_id;

/* Prints the next `n` bytes with their description. */
static void line(struct rp_reader *r, size_t n, const char *what)
{
	const uint8_t *p = rp_read_bytes(r, n);
	char hex[64] = "";

	RP_ASSERT(p);
	for (size_t i = 0; i < n; i++) {
		snprintf(hex + 2 * (i % 16), 3, "%02x", p[i]);
		if (i % 16 == 15 || i + 1 == n) {
			printf(i < 16 ? "%-32s  %s\n" : "%s\n", hex, i < 16 ? what : "");
			hex[0] = '\0';
		}
	}
}

static void field(struct rp_reader *r, size_t n, const char *name)
{
	char what[128];
	uint64_t v = 0;

	memcpy(&v, r->pos, n);
	snprintf(what, sizeof(what), "%s = %llu", name, (unsigned long long)v);
	line(r, n, what);
}

static void show_preamble(struct rp_reader *r)
{
	line(r, 4, "magic \"RPLK\"");
	field(r, 1, "version");
	field(r, 1, "mode (0: plain)");
	field(r, 1, "link");
	field(r, 1, "k");
	field(r, 8, "node");
}

static void show_message(struct rp_reader *r, const char *name)
{
	printf("\n%s\n", name);
	field(r, 1, "message");
	field(r, 1, "version");
	field(r, 2, "length");
}

static void show_handshake(struct node *from, struct rp_reader *r)
{
	bool dials = from == &nodes[0];
	uint32_t step = from->opening++;

	if (dials && step == 0) {
		printf("\nPreamble\n");
		show_preamble(r);
		show_message(r, "Hello");
		line(r, 16, "cluster uuid");
		field(r, 8, "dialer");
		field(r, 8, "acceptor");
		field(r, 8, "boot id of the dialer");
		field(r, 8, "epoch of the bundle");
		line(r, 32, "nonce of the dialer");
		field(r, 1, "k");
		field(r, 1, "link");
		field(r, 1, "mode");
		field(r, 1, "wants the checksum");
	} else if (dials) {
		show_message(r, "Finish");
		line(r, 32, "MAC of the dialer");
		from->hears = true;
	} else if (step == 0) {
		show_message(r, "Challenge");
		line(r, 32, "MAC of the acceptor");
		field(r, 8, "acceptor");
		field(r, 8, "boot id of the acceptor");
		line(r, 32, "nonce of the acceptor");
		field(r, 1, "wants the checksum");
	} else {
		show_message(r, "Verdict");
		field(r, 1, "refusal (0: accepted)");
		from->hears = true;
	}
}

static const char *type_name(uint8_t type)
{
	switch (type) {
#define LINK_FRAME(name, number, ...) \
	case number:                  \
		return #name;
#include <cluster/link/frames.def>
#undef LINK_FRAME
	default:
		return "?";
	}
}

/* Prints the fields of a layout such as "8 session,4 epoch". */
static void fields(struct rp_reader *r, const char *layout)
{
	char name[64];
	int bytes, length;

	for (; sscanf(layout, " %d %63[^,]%n", &bytes, name, &length) == 2;
		layout += length + (layout[length] == ',')) {
		if (bytes > 8)
			line(r, (size_t)bytes, name);
		else
			field(r, (size_t)bytes, name);
	}
}

#define COMMAND                                                                              \
	"8 publisher's queue id,8 session,8 sequence,8 answered,8 age in ns,4 hash,4 epoch," \
	"4 epoch of the session,1 flags,"
#define MESSAGE "4 value length,2 fields length,1 key length,1 flags,10 key and value"

/* Prints a frame of the queue engine. The table has the frames that occur in the example. */
static void show_queue_frame(struct rp_reader *stream)
{
	static const struct {
		const char *name, *layout;
	} types[UINT8_MAX + 1] = {
		[RP_QUEUE_PUBLISH] = {"PUBLISH", COMMAND "4 messages,1 flags," MESSAGE},
		[RP_QUEUE_ACK] = {"ACK",
			COMMAND "16 consumer,1 flags,8 first message id,4 messages"},
		[RP_QUEUE_ATTACH] = {"ATTACH", COMMAND
			"16 consumer,8 attach id,8 start revision,1 attached before,1 drain state,"
			"13 settings"},
		[FRAME_RESULT] = {"RESULT",
			"8 session,8 sequence,8 dispatcher's queue id,8 first message id,4 count,"
			"1 status,1 flags,2 head size,1 item size"},
		[FRAME_DELIVER] = {"DELIVER",
			"8 first event,8 first message id,8 age in ns,4 messages,4 delivery count,"
			"4 messages left for the group," MESSAGE},
		[FRAME_NOTICE] = {"NOTICE", "8 event,8 message id,1 kind"},
	};
	const struct frame_header *h = (const void *)stream->pos;
	struct rp_reader r = rp_reader_of(rp_read_bytes(stream, h->bytes), h->bytes);

	RP_ASSERT(types[h->type].name);
	printf("\nqueue frame %s\n", types[h->type].name);
	fields(&r, "4 size,1 type,1 name length,8 receiver's object");
	fields(&r, "1 fixed size,2 head size,1 item size");
	if (h->name_bytes > 0)
		line(&r, h->name_bytes, "queue name");
	fields(&r, types[h->type].layout);
	RP_ASSERT(rp_reader_left(&r) == 0);
}

static void show_frame(struct rp_reader *r)
{
	struct rp_frame_header h;
	struct rp_reader body;

	/* The link is checked, so the type and the length follow the CRC. */
	h = (struct rp_frame_header){.type = r->pos[4], .length = r->pos[6] + 256u * r->pos[7]};
	printf("\n%s\n", type_name(h.type));
	line(r, 4, "CRC");
	fields(r, "1 type,1 guard,2 length,4 hash");
	body = rp_reader_of(rp_read_bytes(r, h.length), h.length);
	if (!rp_frame_is_stream(h.type))
		fields(&body, "8 clock of the node that sent the PING");
	else if (h.type != RP_FRAME_DATA)
		fields(&body,
			"4 sender's id,4 receiver's id,1 lowest version,1 highest version,1 shards,"
			"1 links,4 last hash,4 window");
	else
		fields(&body, "1 size of these fields,4 sender's id,4 receiver's id,4 sequence,"
			      "4 frames processed,4 bytes processed");
	while (rp_reader_left(&body) > 0)
		show_queue_frame(&body);
}

/* Prints each write before passing it to the fake transport. */
static int capture_send(struct rp_conn *conn, struct rte_mbuf *chain, uint64_t t)
{
	static uint8_t bytes[FAKE_WINDOW];
	struct node *from = &nodes[conn->transport == &net.side[0].transport ? 0 : 1];
	struct rp_reader r = rp_reader_of(bytes, rp_mbuf_copy_out(chain, 0, bytes, sizeof(bytes)));

	printf("## %s to %s, at %llu ms\n\n```\n", from->name, from == nodes ? "B" : "A",
		(unsigned long long)(t / RP_NS_PER_MS));
	while (rp_reader_left(&r) > 0) {
		if (from->hears)
			show_frame(&r);
		else
			show_handshake(from, &r);
	}
	printf("```\n\n");
	return fake_send(conn, chain, t);
}

static void on_random(void *ctx, void *out, size_t length)
{
	memset(out, ((struct node *)ctx)->nonce, length);
}

/* ---- The callbacks that connect the layers ---- */

static void on_up(void *ctx, uint64_t node, uint32_t bundle, uint64_t boot, uint64_t t)
{
	struct node *n = ctx;

	n->bundle = bundle;
	rp_deliver_set_path(n->streams, node, RP_DELIVER_PATH_LINK, t);
}

static void on_frames(void *ctx, uint64_t node, struct rte_mbuf **frames, unsigned n, uint64_t t)
{
	for (unsigned i = 0; i < n; i++)
		rp_deliver_on_frame(
			((struct node *)ctx)->streams, node, RP_DELIVER_PATH_LINK, frames[i], t);
}

static int link_send(void *ctx, uint64_t node, uint32_t hash, struct rte_mbuf *frame)
{
	struct node *n = ctx;

	return rp_links_send(n->links, node, n->bundle, hash, frame);
}

static int64_t on_receive(
	void *ctx, uint64_t node, struct rp_span bytes, struct rp_buffer *buffer, uint64_t t)
{
	return rp_queues_receive(((struct node *)ctx)->queues, node, bytes, t);
}

static void on_reachable(void *ctx, uint64_t node, bool reachable, uint64_t t)
{
	rp_queues_set_reachable(((struct node *)ctx)->queues, node, reachable, t);
}

static uint8_t *queue_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes)
{
	return rp_deliver_send(((struct node *)ctx)->streams, node, hash, bytes);
}

static bool queue_congested(void *ctx, uint64_t node, uint32_t hash)
{
	return false;
}

static void on_result(void *ctx, uint64_t token, const struct rp_queue_result *result)
{
	RP_ASSERT(result->status == RP_Q_OK);
}

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *delivery)
{
	delivered_id = delivery->first_id;
	return 0;
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static bool on_records_congested(void *ctx)
{
	/* The congestion postpones the transfer of the queue to the consumer's node. */
	return true;
}

static const struct rp_links_ops links_ops = {
	.random = on_random, .on_up = on_up, .on_frames = on_frames};
static const struct rp_deliver_ops streams_ops = {
	.link_send = link_send, .receive = on_receive, .reachable = on_reachable};
static const struct rp_queue_ops queue_ops = {.send = queue_send,
	.congested = queue_congested,
	.result = on_result,
	.deliver = on_deliver,
	.claimed = on_claimed,
	.records_congested = on_records_congested};

/* ---- The example ---- */

static void node_start(struct node *n, int side)
{
	static const struct rp_endpoint at = {.family = 4, .port = 7400};
	static const uint8_t secret[32] = {1, 2, 3};
	const struct rp_links_config links = {
		.node = n->id,
		.boot = n->id + 1000,
		.cluster_uuid = "cluster",
		.per_peer = 1,
		.secret = secret,
		.secret_length = sizeof(secret),
		.heartbeat_ns = 500 * RP_NS_PER_MS,
		.dead_after_ns = 3000 * RP_NS_PER_MS,
		.handshake_grace_ns = 10 * RP_NS_PER_S,
		.peers_max = 1,
		.handshakes_max = 4,
		.pool = pool,
	};
	const struct rp_deliver_config streams = {.seed = n->id,
		.shards = 1,
		.window_bytes = 1 << 20,
		.peer_bytes_max = 1 << 20,
		.dead_after_ns = links.dead_after_ns,
		.pool = pool};
	static struct rp_queue_budget budget = {.limit_bytes = 64 << 20};
	const struct rp_queues_config queues = {.node = n->id,
		.seed = n->id + 1,
		.shards = 1,
		.queues_max = 1,
		.consumers_max = 1,
		.dead_after_ns = links.dead_after_ns,
		.accept_ns = 5 * RP_NS_PER_S,
		.limits = {1024, 1024, 1 << 20, 1 << 20, RP_NS_PER_S, RP_NS_PER_S},
		.budget = &budget};

	n->links = rp_links_create(&links, &links_ops, n);
	n->streams = rp_deliver_create(&streams, &streams_ops, n);
	n->queues = rp_queues_create(&queues, &queue_ops, n, now);
	RP_ASSERT(n->links && n->streams && n->queues);
	rp_queues_set_node(n->queues, n->id, RP_NODE_ONLINE, now);
	RP_ASSERT(rp_links_listen(n->links, &net.side[side].transport, 7400) == 0);
	RP_ASSERT(rp_links_add_peer(n->links, n->peer,
			  &(struct rp_link_path){
				  .transport = &net.side[side].transport, .endpoint = at},
			  1, now) == 0);
}

static void turns(int count)
{
	for (int i = 0; i < count; i++, now += RP_NS_PER_MS) {
		for (int k = 0; k < 2; k++) {
			rp_links_poll(nodes[k].links, now);
			rp_queues_poll(nodes[k].queues, now);
			rp_deliver_poll(nodes[k].streams, now);
			rp_links_flush(nodes[k].links, now);
		}
		fake_step(&net, now);
	}
}

static void submit(struct node *n, enum rp_queue_command type, const void *body, size_t bytes)
{
	const struct rp_queue_request request = {.type = type,
		.name = SPAN("jobs"),
		.hash = rp_queue_hash("jobs", 4),
		.body_bytes = (uint32_t)bytes};

	rp_queue_submit(
		n->queues, &request, (struct rp_span){body, bytes}, (struct rp_span){0}, now);
	turns(4);
}

/* Makes B the dispatcher. A then consumes, publishes and acks. */
static void use_queue(void)
{
	struct RP_PACKED {
		struct rp_queue_publish head;
		uint8_t batch[sizeof(struct rp_message_header) + 10];
	} publish = {.head.count = 1};
	struct RP_PACKED {
		struct rp_queue_ack head;
		struct rp_queue_range range;
	} ack = {.head.consumer = {0xc0, 0xc1}};

	submit(&nodes[1], RP_QUEUE_PIN, "", 0);
	rp_queue_set_record(nodes[0].queues, SPAN("jobs"), SPAN("20;epoch=1"), now);
	rp_queue_subscribe(nodes[0].queues,
		&(struct rp_queue_subscription){.handle = 1,
			.name = SPAN("jobs"),
			.uuid = {0xc0, 0xc1},
			.unrecorded = true},
		now);
	turns(4);
	rp_message_write(
		publish.batch, &(struct rp_message){.key = SPAN("job-1"), .value = SPAN("hello")});
	submit(&nodes[0], RP_QUEUE_PUBLISH, &publish, sizeof(publish));
	ack.range = (struct rp_queue_range){delivered_id, 1};
	submit(&nodes[0], RP_QUEUE_ACK, &ack, sizeof(ack));
}

int main(void)
{
	struct rp_transport_ops ops;

	rp_log_set_level(RP_LOG_CRIT);
	RP_ASSERT(test_eal_init(64) >= 0);
	pool = rte_pktmbuf_pool_create(
		"pool", 1023, 0, 0, RTE_MBUF_DEFAULT_BUF_SIZE, SOCKET_ID_ANY);
	RP_ASSERT(pool);
	printf("# A capture of the peer protocol\n\n"
	       "`tools/docgen/protocol_capture.c` generates this page, and [Wire protocol](wire-protocol.md) explains the bytes.\n"
	       "Node A (id 10) dials node B (id 20), and the nodes open a Deliver stream.\n"
	       "B is the dispatcher of the queue `jobs`.\n"
	       "A attaches a consumer, publishes a message, receives the message and acks it.\n"
	       "The capture leaves out the [probe](wire-protocol.md#the-probe) that follows the handshake.\n\n");
	fake_init(&net, pool);
	ops = fake_ops;
	ops.send = capture_send;
	net.side[0].transport.ops = net.side[1].transport.ops = &ops;
	nodes[0] = (struct node){.id = 10, .peer = 20, .name = "A", .nonce = 0x41};
	nodes[1] = (struct node){.id = 20, .peer = 10, .name = "B", .nonce = 0x42};
	node_start(&nodes[0], 0);
	node_start(&nodes[1], 1);
	turns(8);
	use_queue();
	for (int k = 0; k < 2; k++) {
		rp_links_destroy(nodes[k].links);
		rp_deliver_destroy(nodes[k].streams);
		rp_queues_destroy(nodes[k].queues);
	}
	fake_step(&net, now);
	fake_fini(&net);
	return 0;
}

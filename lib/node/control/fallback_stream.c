/* SPDX-License-Identifier: Apache-2.0 */

/* Sends frames to a peer on a Deliver stream; see fallback_stream.h. */

#include <errno.h>
#include <stdlib.h>

#include <ringpost/v1/peer.pb-c.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <node/control/fallback_stream.h>

/** A frame that waits for its response. */
struct sent_frame {
	struct rp_list node; /**< in control_peer.deliver_open, oldest first */
	uint64_t token;	     /**< the broker's token, and the frame's id on the stream */
};

static void frame_complete(
	struct control_peer *p, struct sent_frame *d, bool failed, struct rp_span answer)
{
	uint64_t token = d->token;

	rp_list_unlink(&d->node);
	free(d);
	rp_broker_fallback_result(p->ctl->broker, token, failed, answer);
	control_kick(p->ctl);
}

static void on_message(
	struct rp_grpc_client_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct control_peer *p = ctx;
	Ringpost__V1__Frame *m = ringpost__v1__frame__unpack(NULL, length, data);
	struct rp_list *n;

	if (!m)
		return;
	/* The match is usually the first frame, because each shard responds in order. */
	rp_list_foreach (n, &p->deliver_open) {
		struct sent_frame *d = rp_list_entry(n, struct sent_frame, node);

		if (d->token != m->id)
			continue;
		frame_complete(p, d, m->status != 0, (struct rp_span){m->frame.data, m->frame.len});
		break;
	}
	ringpost__v1__frame__free_unpacked(m, NULL);
}

void control_fallback_stream_close(struct control_peer *p)
{
	struct rp_grpc_client_call *call = p->deliver;

	p->deliver = NULL;
	if (call)
		rp_grpc_client_call_cancel(call);
	while (!rp_list_empty(&p->deliver_open))
		frame_complete(p, rp_list_entry(p->deliver_open.next, struct sent_frame, node),
			true, (struct rp_span){0});
}

static void on_finish(
	struct rp_grpc_client_call *call, enum rp_grpc_code code, const char *message, void *ctx)
{
	struct control_peer *p = ctx;

	p->deliver = NULL;
	p->no_deliver = code == RP_GRPC_UNIMPLEMENTED;
	if (!p->no_deliver)
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "the gRPC fallback stream to %s has ended: %s",
			p->address, message);
	control_fallback_stream_close(p);
}

static const struct rp_grpc_client_ops deliver_ops = {
	.on_message = on_message, .on_finish = on_finish};

int control_fallback_stream_send(struct control_peer *p, struct rp_span frame, uint64_t token)
{
	Ringpost__V1__Frame m = RINGPOST__V1__FRAME__INIT;
	struct sent_frame *d;
	uint8_t *data;
	size_t length;
	int rc;

	if (p->no_deliver || !p->channel)
		return -ENOTSUP;
	if (!p->deliver)
		p->deliver = rp_grpc_channel_call(
			p->channel, RP_PEER_PATH_DELIVER, NULL, 0, RP_NEVER, &deliver_ops, p);
	if (!p->deliver)
		return -ENOTSUP;
	m.frame = (ProtobufCBinaryData){.data = (uint8_t *)frame.data, .len = frame.length};
	m.id = token;
	length = ringpost__v1__frame__get_packed_size(&m);
	data = malloc(length + 1);
	d = calloc(1, sizeof(*d));
	RP_ASSERT(data && d);
	ringpost__v1__frame__pack(&m, data);
	rc = rp_grpc_client_call_send(p->deliver, data, length);
	free(data);
	if (rc != 0) {
		free(d);
		return -ENOTSUP;
	}
	d->token = token;
	rp_list_push_back(&p->deliver_open, &d->node);
	return 0;
}

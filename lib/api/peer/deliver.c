/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The server side of the Peer.Deliver stream, which is the gRPC fallback for a peer that has no
 * link to this node. The peer sends frames, each with an id. Every frame gets one response with the
 * same id. The responses follow the order in which the shards finish, not the order of the
 * requests.
 */
#include <stdlib.h>

#include <base/util/assert.h>
#include <ringpost/v1/peer.pb-c.h>

#include "peer_priv.h"

/** The most frames of one stream that may await a result. One more frame ends the stream. */
#define PENDING_FRAMES_MAX 4096

/* One Deliver stream. */
struct deliver_stream {
	struct rp_peer_service *service;
	struct rp_grpc_call *call;
	/* The pending frames (struct deliver_frame); `open` is their number. */
	struct rp_list frames;
	/* The id of the peer. */
	uint64_t node;
	uint32_t open;
	bool half_closed;
};

/* A frame that the backend has received and not yet completed. */
struct deliver_frame {
	struct rp_hmap_node node; /**< In rp_peer_service.delivers, by token. */
	struct rp_list link;	  /**< In deliver_stream.frames. */
	struct deliver_stream *stream;
	/* The id that the peer gave the frame. */
	uint64_t id;
};

static void frame_free(struct deliver_frame *x)
{
	x->stream->open--;
	rp_list_unlink(&x->link);
	rp_hmap_remove(&x->stream->service->delivers, &x->node);
	free(x);
}

static void stream_free(struct deliver_stream *s)
{
	while (!rp_list_empty(&s->frames))
		frame_free(rp_list_entry(s->frames.next, struct deliver_frame, link));
	free(s);
}

static void on_start(struct rp_grpc_call *call, void *ctx)
{
	struct rp_peer_service *service = ctx;
	const struct rp_rpc_peer_conn *conn = peer_conn_require(service, call);
	struct deliver_stream *s;

	if (!conn)
		return;
	s = calloc(1, sizeof(*s));
	RP_ASSERT(s != NULL);
	s->service = service;
	s->call = call;
	s->node = conn->node;
	rp_list_init(&s->frames);
	rp_grpc_call_set_user(call, s);
}

/* Frees the stream and finishes the call. Later results for the pending frames are dropped. */
static void stream_end(struct deliver_stream *s, int code, const char *text)
{
	struct rp_grpc_call *call = s->call;

	rp_grpc_call_set_user(call, NULL);
	stream_free(s);
	rp_grpc_call_finish(call, (enum rp_grpc_code)code, text);
}

static void on_message(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct deliver_stream *s = rp_grpc_call_user(call);
	const struct rp_peer_backend *p = s->service->rpc->backend->peer;
	Ringpost__V1__Frame *m = ringpost__v1__frame__unpack(NULL, length, data);
	struct deliver_frame *x;

	if (!m) {
		s->service->rpc->stats.malformed++;
		stream_end(s, RP_GRPC_INTERNAL,
			"peer: the Deliver stream received a malformed Frame message");
		return;
	}
	if (s->open == PENDING_FRAMES_MAX) {
		stream_end(s, RP_GRPC_RESOURCE_EXHAUSTED,
			"peer: too many frames of this Deliver stream await a response");
	} else {
		x = calloc(1, sizeof(*x));
		RP_ASSERT(x != NULL);
		x->stream = s;
		x->id = m->id;
		s->open++;
		rp_list_push_back(&s->frames, &x->link);
		/* Frames and unary calls share a counter, so a token identifies either. */
		rp_hmap_add(&s->service->delivers, &x->node, ++s->service->rpc->token_last);
		p->deliver_one(p->ctx, x->node.key, s->node,
			(struct rp_span){m->frame.data, m->frame.len});
	}
	ringpost__v1__frame__free_unpacked(m, NULL);
}

static void on_half_close(struct rp_grpc_call *call, void *ctx)
{
	struct deliver_stream *s = rp_grpc_call_user(call);

	s->half_closed = true;
	if (s->open == 0)
		stream_end(s, RP_GRPC_OK, "");
}

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct deliver_stream *s = rp_grpc_call_user(call);

	if (s)
		stream_free(s);
}

bool peer_deliver_complete(struct rp_peer_service *service, uint64_t token, struct rp_span response,
	int status, const char *text)
{
	Ringpost__V1__Frame m = RINGPOST__V1__FRAME__INIT;
	struct rp_hmap_node *n;
	struct deliver_stream *s;
	struct deliver_frame *x;
	uint8_t *data;
	size_t length;

	n = rp_hmap_find(&service->delivers, token);
	if (!n)
		return false;
	x = RP_CONTAINER_OF(n, struct deliver_frame, node);
	s = x->stream;
	m.id = x->id;
	m.frame = rp_rpc_bytes(response);
	m.status = (uint32_t)status;
	m.message = (char *)text;
	frame_free(x);
	length = ringpost__v1__frame__get_packed_size(&m);
	data = malloc(length + 1);
	RP_ASSERT(data != NULL);
	ringpost__v1__frame__pack(&m, data);
	if (rp_grpc_call_send_take(s->call, data, length, 0) != 0)
		stream_end(s, RP_GRPC_RESOURCE_EXHAUSTED,
			"peer: the caller is not reading the responses of its Deliver stream");
	else if (s->half_closed && s->open == 0)
		stream_end(s, RP_GRPC_OK, "");
	return true;
}

const struct rp_grpc_call_ops peer_deliver_ops = {
	.on_start = on_start,
	.on_message = on_message,
	.on_half_close = on_half_close,
	.on_cancel = on_cancel,
};

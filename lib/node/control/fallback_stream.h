/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The client side of the streaming method ringpost.v1.Peer.Deliver, which carries frames to a peer
 * that accepts no links. Each such peer has one stream, which the first frame opens. When the
 * stream ends, its unanswered frames fail and the shards send the frames again. All functions run
 * on the control thread.
 */

#include <node/control/peers.h>

/**
 * Sends a frame on the peer's stream.
 *
 * @param frame Copied.
 * @param token The broker's token, which also identifies the frame on the stream.
 * @return 0 if rp_broker_fallback_result() will follow, or -ENOTSUP if the stream is not available
 * and the caller must use DeliverOne.
 */
int control_fallback_stream_send(struct control_peer *p, struct rp_span frame, uint64_t token);

/** Cancels the peer's stream, if there is a stream, and reports its unanswered frames as failed. */
void control_fallback_stream_close(struct control_peer *p);

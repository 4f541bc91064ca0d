/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The reader of all queue frames. Whichever version has sent a frame, a handler gets complete
 * structs in this version's layout; see base/util/growth.h. The handler still checks their values.
 */

#include <base/util/buffer.h>
#include <queue/base/frame.h>

/**
 * Checks a frame from an untrusted source, and finds its parts. The frame is copied only if its
 * fixed part lacks fields, or if its body has another layout.
 *
 * @param f Has the type and the name, and in `rest` all bytes after the name. On success, the
 *   caller must drop `f->copy` after use.
 * @param layout The sender's layout.
 * @param pool Supplies `f->copy`; see rp_buffer_new().
 * @return False if the frame is malformed or has an unknown type.
 */
bool frame_read(struct frame *f, struct rp_frame_layout layout, struct rp_buffer_pool *pool);

/**
 * Brings the data of a command's result into this version's layout. Empty data stays empty.
 *
 * @param layout The layout of the dispatcher that has executed the command.
 * @param copy Receives NULL, or the buffer of the new `data`, which the caller must drop.
 * @return False if the data is malformed.
 */
bool frame_read_result(enum rp_queue_command type, struct rp_body_layout layout,
	struct rp_span *data, struct rp_buffer **copy);

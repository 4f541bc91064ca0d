/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What a test must know about the frames of durable queues in order to forge such frames. */

#include <queue/base/frame.h>

/** The number of kinds of frames that carry a copy's data or state. */
#define FRAMES_KIND_COUNT 9

/** Returns the kind of the frame with a header and a body, or FRAMES_KIND_COUNT for any other. */
unsigned frames_kind_of(const struct frame_header *h, const uint8_t *body);

/** Corrects the checksums of the changes in a damaged body, whose bytes were `intact`. */
void frames_sign(uint8_t *body, struct rp_span intact);

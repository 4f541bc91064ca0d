/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Predicts the reply queue that a worker would read from a message body.
 *
 * A worker on the etcd API decodes the body with a JSON library of its own, and writes to the queue
 * in "reply_to" with its own permissions. The permission check must therefore recognize everything
 * that some library takes for an envelope, which is more than the node accepts as a job
 * (docs/how-to/security.md).
 */

#include <base/util/units.h>

enum rp_reply_to {
	RP_REPLY_TO_NONE,    /**< No decoder reads the body as an envelope. */
	RP_REPLY_TO_DEFAULT, /**< The body is an envelope without reply_to. */
	RP_REPLY_TO_NAMED,   /**< The body is an envelope that names one queue. */
	/** The body may be an envelope, and decoders may disagree on its queue. */
	RP_REPLY_TO_UNCLEAR,
};

/**
 * Determines whether a body reads as an object with the members "v" and "ttl_ms", whatever their
 * values, and finds its "reply_to". The function allocates nothing, and costs a few instructions
 * unless the body starts like a JSON object. Any thread.
 *
 * @param queue Receives the terminated name for RP_REPLY_TO_NAMED.
 */
enum rp_reply_to rp_reply_to_read(struct rp_span body, char queue[RP_NAME_BYTES_MAX + 1]);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The JetStream API requests that list streams or consumers, one page at a time. */

#include <modules/nats/jetstream/api_call_priv.h>

/**
 * Adds the next stream to the page of a list, unless the stream has been deleted meanwhile. The
 * stream is parsed anew, because the policy that applies to it may have changed. That is too slow
 * for a whole page at once.
 */
void api_describe_next_stream(struct nats_call *call);

/** Moves the next item of a list, whose counts are complete, to the text of the page. */
void api_encode_next_item(struct nats_call *call);

/** Sends the encoded items of a list together with the other members of the response. */
void api_send_page(struct nats_call *call);

bool api_list_names(struct nats_call *call);

bool api_list_descriptions(struct nats_call *call);

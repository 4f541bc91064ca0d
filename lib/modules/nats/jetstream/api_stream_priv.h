/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The JetStream API requests for the account and for one stream. */

#include <modules/nats/jetstream/api_call_priv.h>

bool api_account_info(struct nats_call *call);

bool api_has_subject(const struct nats_definition *d, struct rp_span pattern);

/** Returns true if the option nats.as_workqueue lists the call's stream. */
bool api_is_listed_as_workqueue(const struct nats_call *call);

bool api_stream_create(struct nats_call *call);

bool api_stream_update(struct nats_call *call);

bool api_stream_info(struct nats_call *call);

/** Returns true if the call's stream exists, and has the mark of a removal. */
bool api_is_marked(const struct nats_call *call);

/** Adds a change that sets or clears the mark of a removal. The stream must exist. */
void api_change_mark(struct nats_call *call, bool marks);

/**
 * Plans the next phase of a stream's deletion. A deletion marks the definition, which stops the
 * publishes on all nodes, and removes the queue. The function then runs again, and deletes the
 * definition. If the mark has gone meanwhile, the stream may have new messages, and the deletion
 * starts over. A store that refuses the mark, for example because the store is full, must not
 * prevent the deletion. A second removal then takes the messages that were published after the
 * first.
 */
bool api_stream_delete(struct nats_call *call);

/**
 * Checks a purge, and plans it. advance() removes the messages, and on_purged() fills in their
 * number.
 */
bool api_stream_purge(struct nats_call *call);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The JetStream API requests for one consumer. */

#include <modules/nats/jetstream/api_call_priv.h>

/** Plans the creation or the update of a consumer. */
bool api_consumer_create(struct nats_call *call);

bool api_consumer_info(struct nats_call *call);

bool api_consumer_delete(struct nats_call *call);

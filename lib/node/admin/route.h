/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What Admin.Route shares with other code of the control thread. */

#include <node/admin/method.h>

/**
 * Returns the value of the key /q/{name}, or an empty span. The span is valid until the store
 * changes.
 */
struct rp_span admin_dispatcher_record(struct rp_kv *kv, struct rp_span name);

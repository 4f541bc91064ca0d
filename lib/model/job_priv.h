/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The JSON helper that job envelopes and response chunks share.
 */

#include <base/util/units.h>

struct json_t;

/**
 * Adds data to the JSON object of an envelope or a response chunk. Valid UTF-8 becomes "data", and
 * other bytes become "data_base64". A span with a NULL pointer adds nothing.
 *
 * @return 0 on success, or non-zero if memory runs out.
 */
int process_set_data(struct json_t *o, struct rp_span data);

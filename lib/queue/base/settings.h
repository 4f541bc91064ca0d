/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Keeps a consumer's settings in the engine's memory. Only the shard's thread may call. */

#include <model/consumer_settings.h>
#include <queue/base/memory.h>

/**
 * Copies settings. The copy's spans point into `data`, whose earlier contents are replaced.
 *
 * @param settings Must not point into `data`.
 */
static inline struct rp_consumer_settings settings_keep(
	struct memory *memory, struct vector *data, const struct rp_consumer_settings *settings)
{
	size_t bytes = rp_consumer_settings_data_bytes(settings);

	data->length = 0;
	if (bytes > 0)
		vector_append(memory, data, bytes);
	return rp_consumer_settings_copy(settings, data->data);
}

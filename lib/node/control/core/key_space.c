/* SPDX-License-Identifier: Apache-2.0 */

/* Recognises the reserved keys and the keys of queues; see key_space.h. */

#include <string.h>

#include <node/control/core/key_space.h>
#include <node/control/core/queue_proxy_host.h>

/*
 * Only the first key of a range is checked. A wider range delete may remove node records, but each
 * node then writes its record again.
 */
bool control_key_is_reserved(struct rp_span key)
{
	size_t n = strlen(RP_QUEUE_PROXY_PREFIX);

	return key.length >= n && memcmp(key.data, RP_QUEUE_PROXY_PREFIX, n) == 0;
}

bool control_key_is_for_queues(struct rp_span key, struct rp_span end)
{
	if (end.length > 0)
		return rp_route_range_classify(key.data, key.length, end.data, end.length) ==
		       RP_RANGE_INSIDE;
	return (key.length >= 3 && memcmp(key.data, "/q/", 3) == 0) ||
	       (key.length >= 7 && memcmp(key.data, "/queue/", 7) == 0);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Translation between the /queue/ and /q/ spellings of queue keys. See alias.h. */

#include <string.h>

#include <base/util/span.h>
#include <model/alias.h>
#include <model/key.h>

#define STORED "/q/"
#define SPELLED "/queue/"

/* Returns a copy of `s`, in the arena, in which `head` replaces the first `cut` bytes. */
static struct rp_span respell(struct rp_arena *a, struct rp_span s, size_t cut, const char *head)
{
	size_t n = strlen(head);
	uint8_t *out = rp_arena_alloc(a, n + s.length - cut);

	memcpy(out, head, n);
	memcpy(out + n, s.data + cut, s.length - cut);
	return (struct rp_span){.data = out, .length = n + s.length - cut};
}

bool rp_alias_range(struct rp_arena *a, struct rp_span *key, struct rp_span *end)
{
	if (!rp_span_starts_with(*key, SPELLED) ||
		rp_route_range_classify(key->data, key->length, end->data, end->length) !=
			RP_RANGE_INSIDE)
		return false;
	*key = respell(a, *key, strlen(SPELLED), STORED);
	/* The end of such a range either begins with /queue/, or is the end of the whole prefix. */
	if (rp_span_starts_with(*end, SPELLED))
		*end = respell(a, *end, strlen(SPELLED), STORED);
	else
		*end = (struct rp_span){.data = (const uint8_t *)"/q0", .length = 3};
	return true;
}

struct rp_span rp_alias_key(struct rp_arena *a, struct rp_span key)
{
	return rp_span_starts_with(key, STORED) ? respell(a, key, strlen(STORED), SPELLED) : key;
}

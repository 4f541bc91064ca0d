/* SPDX-License-Identifier: Apache-2.0 */

/* The reports of the checker, and the checks of containers. See check.h. */

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include <queue/check/check.h>

void check_fail(struct check *c, const char *format, ...)
{
	int length = 0;
	va_list args;

	if (c->queue)
		length = snprintf(c->report, sizeof(c->report),
			"queue %.*s: ", c->queue->name_bytes, (const char *)c->queue->name);
	va_start(args, format);
	vsnprintf(c->report + length, sizeof(c->report) - (size_t)length, format, args);
	va_end(args);
	longjmp(c->on_violation, 1);
}

void check_equal(struct check *c, const char *invariant, const char *field, uint64_t recorded,
	uint64_t found)
{
	CHECK(c, recorded == found, "%s: %s is %" PRIu64 ", but the check found %" PRIu64,
		invariant, field, recorded, found);
}

uint64_t check_list(struct check *c, const struct rp_list *list, const char *name)
{
	const struct rp_list *n = list;
	uint64_t length = 0;

	/* If every node is the predecessor of its successor, the walk must return to the head. */
	for (;;) {
		CHECK(c, n->next->prev == n,
			"the links of a list agree: %s, after %" PRIu64 " nodes", name, length);
		n = n->next;
		if (n == list)
			return length;
		length++;
	}
}

bool check_is_in_map(const struct rp_hmap *map, const struct rp_hmap_node *node)
{
	for (const struct rp_hmap_node *n = rp_hmap_find(map, node->key); n; n = n->next) {
		if (n == node)
			return true;
	}
	return false;
}

uint64_t check_vector_bytes(const struct vector *v)
{
	return v->data ? memory_block_bytes(v->capacity) : 0;
}

void check_add_block(struct check *c, const void *block, size_t requested_bytes)
{
	if (block)
		c->memory_bytes += memory_block_bytes(requested_bytes);
}

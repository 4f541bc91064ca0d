/* SPDX-License-Identifier: Apache-2.0 */

/* Builds lists of changes, and merges each addition into the last change where possible. */

#include <durable/durable_priv.h>

/* A change stops growing at this size. */
#define CHANGE_BYTES (64u << 10)
/* The messages of one change share a time, if their times differ by less than this. */
#define SAME_TIME_NS RP_NS_PER_MS

/* Returns the last change if that change has the kind of `header` and may still grow, or NULL. */
static struct change *open_change(const struct change_list *list, struct change header)
{
	struct change *c;

	if (list->bytes.length == 0)
		return NULL;
	c = (struct change *)(list->bytes.data + list->last);
	return c->type == header.type && c->space == header.space && c->bytes < CHANGE_BYTES ? c
											     : NULL;
}

void *changes_start(struct memory *m, struct change_list *list, struct change header, size_t bytes)
{
	list->last = list->bytes.length;
	return change_append(m, &list->bytes, header, bytes)->body;
}

static void *changes_grow(struct memory *m, struct change_list *list, size_t bytes)
{
	((struct change *)(list->bytes.data + list->last))->bytes += (uint32_t)bytes;
	return vector_append(m, &list->bytes, bytes);
}

void changes_add_items(struct memory *m, struct change_list *list, struct change header,
	struct change_items first, struct rp_span batch)
{
	while (batch.length > 0) {
		struct change *c = open_change(list, header);
		struct change_items *items = c ? (void *)c->body : NULL;
		size_t bytes = 0;

		if (!items || items->first_id + items->count != first.first_id ||
			items->deliveries != first.deliveries ||
			first.born_ns - items->born_ns + SAME_TIME_NS > 2 * SAME_TIME_NS) {
			items = changes_start(m, list, header, sizeof(*items));
			*items = first;
		}
		for (; bytes < batch.length && bytes < CHANGE_BYTES; first.first_id++) {
			items->count++;
			items->flags |=
				((const struct rp_message_header *)(batch.data + bytes))->flags;
			bytes += rp_message_bytes(batch.data + bytes);
		}
		memcpy(changes_grow(m, list, bytes), span_take(&batch, bytes), bytes);
	}
}

static void add_large(struct memory *m, struct change_list *list, struct large_change c)
{
	memcpy(vector_append(m, &list->large, sizeof(c)), &c, sizeof(c));
	rp_buffer_get(c.buffer);
	list->large_bytes += c.head.change.bytes;
}

void changes_add_large(struct memory *m, struct change_list *list, struct change header,
	struct change_items items, struct rp_buffer *buffer, struct rp_span message)
{
	struct large_change c = {list->bytes.length, {header, items}, 0, buffer, message};

	c.head.items.count = 1;
	c.head.items.flags = rp_message_read(message.data).flags;
	large_change_sign(&c);
	add_large(m, list, c);
}

bool changes_are_large(struct rp_span changes)
{
	const struct change *c = span_take(&changes, sizeof(*c));
	const struct change_items *items = span_take(&changes, sizeof(*items));

	return changes.length >= RP_BUFFER_BYTES_MIN && c->type == CHANGE_ITEMS &&
	       items->count == 1 && c->bytes == sizeof(*c) + sizeof(*items) + changes.length;
}

void changes_add_signed(struct memory *m, struct change_list *list, struct rp_buffer *buffer,
	struct rp_span changes)
{
	struct large_change c = {list->bytes.length, .buffer = buffer, .message = changes};

	if (rp_buffer_contains(buffer, changes) && changes_are_large(changes)) {
		memcpy(&c.head, changes.data, sizeof(c.head));
		span_take(&c.message, sizeof(c.head));
		c.message_crc = checksum_add_shared(0, buffer, c.message);
		add_large(m, list, c);
	} else if (changes.length > 0) {
		rp_span_write(vector_append(m, &list->bytes, changes.length), changes);
	}
}

void changes_add_list(struct memory *m, struct change_list *list, const struct change_list *other)
{
	foreach_large (c, other) {
		struct large_change moved = *c;

		moved.offset += list->bytes.length;
		add_large(m, list, moved);
	}
	changes_add_signed(m, list, NULL, vector_span(&other->bytes));
}

void changes_clear(struct change_list *list)
{
	foreach_large (c, list) {
		rp_buffer_put(c->buffer);
	}
	list->bytes.length = list->large.length = list->large_bytes = 0;
}

void changes_free(struct memory *m, struct change_list *list)
{
	changes_clear(list);
	vector_free(m, &list->bytes);
	vector_free(m, &list->large);
}

/* Extends the range at the end of a buffer by `range`. Returns false if the two do not join. */
static bool range_extend(struct vector *b, struct id_range range)
{
	struct id_range *last = (struct id_range *)(b->data + b->length) - 1;

	if (last->first_id + last->count != range.first_id ||
		last->deliveries != range.deliveries || range.count > UINT32_MAX - last->count)
		return false;
	last->count += range.count;
	return true;
}

void ranges_add(struct memory *m, struct vector *ranges, struct id_range range)
{
	if (ranges->length == 0 || !range_extend(ranges, range))
		memcpy(vector_append(m, ranges, sizeof(range)), &range, sizeof(range));
}

void changes_add_range(
	struct memory *m, struct change_list *list, struct change header, struct id_range range)
{
	if (!open_change(list, header))
		memcpy(changes_start(m, list, header, sizeof(range)), &range, sizeof(range));
	else if (!range_extend(&list->bytes, range))
		memcpy(changes_grow(m, list, sizeof(range)), &range, sizeof(range));
}

/* SPDX-License-Identifier: Apache-2.0 */

/* The table of frames, and the conversion between layouts. See reader.h. */

#include <queue/base/reader.h>
#include <queue/queue.h>
#include <queue/task.h>

/* Stands for a missing struct in frames.def, and has the size 0. */
struct none {
};

const struct rp_frame_info rp_frames[UINT8_MAX + 1] = {
#define T(trait) RP_TRAIT_##trait
#define BODY_LAYOUT(head, item)                          \
	{                                                \
		sizeof(struct head), sizeof(struct item) \
	}
#define COMMAND(name, number, since, head, item, result_head, result_item, trait_set, text) \
	[number] = {.traits = RP_TRAIT_COMMAND | (trait_set),                               \
		.layout = {sizeof(struct frame_command), BODY_LAYOUT(head, item)},          \
		.result = BODY_LAYOUT(result_head, result_item),                            \
		.version = (since)},
#define FRAME(name, number, since, fixed, head, item, trait_set, text)     \
	[number] = {.traits = (trait_set),                                 \
		.layout = {sizeof(struct fixed), BODY_LAYOUT(head, item)}, \
		.version = (since)},
#include <queue/frames.def>
#undef T
};

/* Returns the size of the bytes that lie between an item and the next item. */
typedef size_t tail_fn(const void *item);

static size_t found_tail(const void *item)
{
	return ((const struct rp_queue_found *)item)->bytes;
}

static size_t merged_key_tail(const void *item)
{
	return ((const struct frame_merged_key *)item)->key_bytes;
}

static size_t run_item_tail(const void *item)
{
	return ((const struct rp_queue_run_item *)item)->bytes;
}

static size_t run_result_tail(const void *item)
{
	return ((const struct rp_queue_run_result *)item)->queue_bytes;
}

static size_t task_row_tail(const void *item)
{
	return rp_task_row_text_bytes(item);
}

/* clang-format off */
#define TAIL_OF(item) _Generic((struct item *)NULL,	\
	struct rp_queue_found *: found_tail,		\
	struct frame_merged_key *: merged_key_tail,	\
	struct rp_queue_run_item *: run_item_tail,	\
	struct rp_queue_run_result *: run_result_tail,	\
	struct rp_task_row_header *: task_row_tail,	\
	default: NULL)
/* clang-format on */

static const struct {
	tail_fn *body, *result;
} item_tails[UINT8_MAX + 1] = {
#define COMMAND(name, number, since, head, item, result_head, result_item, ...) \
	[number] = {TAIL_OF(item), TAIL_OF(result_item)},
#define FRAME(name, number, since, fixed, head, item, ...) [number] = {TAIL_OF(item)},
#include <queue/frames.def>
};

/* One pass that rewrites bytes from the sender's layout to this version's. */
struct rewrite {
	struct rp_frame_layout from, to;
	tail_fn *tail;	 /* NULL if the items follow each other directly. */
	bool is_counted; /* See RP_TRAIT_COUNTED. */
	struct rp_span input;
	uint8_t *output; /* NULL in the pass that only checks and measures. */
	size_t output_bytes;
};

/* Cuts or extends the next `from_bytes` to `to_bytes`. Returns false if either side is too long. */
static bool rewrite_part(struct rewrite *r, size_t from_bytes, size_t to_bytes)
{
	const void *part = span_take(&r->input, from_bytes);

	if (!part)
		return false;
	if (r->output)
		rp_fixed_read(r->output + r->output_bytes, to_bytes, part, from_bytes);
	r->output_bytes += to_bytes;
	return r->output_bytes <= RP_QUEUE_FRAME_BYTES_MAX;
}

static bool rewrite_item(struct rewrite *r)
{
	size_t from_bytes = r->from.body.item_bytes, to_bytes = r->to.body.item_bytes;
	uint8_t spare[UINT8_MAX];
	size_t tail_bytes = 0;

	if (from_bytes == 0 || r->input.length < from_bytes)
		return false;
	if (r->tail)
		tail_bytes = r->tail(rp_fixed_view(spare, to_bytes, r->input.data, from_bytes));
	if (!rewrite_part(r, from_bytes, to_bytes))
		return false;
	return rewrite_part(r, tail_bytes, tail_bytes);
}

/* Returns the most items that the input can have, before any part of the input is taken. */
static uint32_t rewrite_item_limit(const struct rewrite *r)
{
	uint32_t count;

	if (r->to.body.item_bytes == 0)
		return 0;
	if (!r->is_counted)
		return UINT32_MAX;
	if (r->to.body.head_bytes == 0)
		rp_fixed_read(&count, sizeof(count), r->input.data, r->from.fixed_bytes);
	else
		rp_fixed_read(&count, sizeof(count), r->input.data + r->from.fixed_bytes,
			r->from.body.head_bytes);
	return count;
}

/* Rewrites an input whose fixed part and head are complete. Returns false for bad input. */
static bool rewrite_all(struct rewrite *r)
{
	uint32_t item_limit = rewrite_item_limit(r);

	rewrite_part(r, r->from.fixed_bytes, r->to.fixed_bytes);
	rewrite_part(r, r->from.body.head_bytes, r->to.body.head_bytes);
	for (uint32_t i = 0; i < item_limit && r->input.length > 0; i++) {
		if (!rewrite_item(r))
			return false;
	}
	return rewrite_part(r, r->input.length, r->input.length);
}

/* Returns a new buffer with the rewritten `bytes`, or NULL if the input is malformed. */
static struct rp_buffer *rewrite_to_buffer(
	struct rewrite *r, struct rp_buffer_pool *pool, struct rp_span *bytes)
{
	struct rewrite measured = *r;
	struct rp_buffer *buffer;

	if (!rewrite_all(&measured))
		return NULL;
	buffer = rp_buffer_new(pool, measured.output_bytes);
	r->output = buffer->data;
	rewrite_all(r);
	*bytes = (struct rp_span){r->output, r->output_bytes};
	return buffer;
}

static bool layouts_are_equal(struct rp_body_layout a, struct rp_body_layout b)
{
	return a.head_bytes == b.head_bytes && a.item_bytes == b.item_bytes;
}

bool frame_read(struct frame *f, struct rp_frame_layout layout, struct rp_buffer_pool *pool)
{
	const struct rp_frame_info *own = &rp_frames[f->type];

	if (own->version == 0)
		return false;
	if (rp_frame_has(f->type, RP_TRAIT_NAMED) && f->name.length == 0)
		return false;
	if (f->rest.length < (size_t)layout.fixed_bytes + layout.body.head_bytes)
		return false;
	f->copy = NULL;
	if (layout.fixed_bytes < own->layout.fixed_bytes ||
		!layouts_are_equal(layout.body, own->layout.body)) {
		struct rewrite r = {.from = layout,
			.to = own->layout,
			.tail = item_tails[f->type].body,
			.is_counted = rp_frame_has(f->type, RP_TRAIT_COUNTED),
			.input = f->rest};

		f->copy = rewrite_to_buffer(&r, pool, &f->rest);
		if (!f->copy)
			return false;
		layout = own->layout;
	}
	f->fixed = span_skip(&f->rest, layout.fixed_bytes);
	f->head = f->rest.data;
	return true;
}

bool frame_read_result(enum rp_queue_command type, struct rp_body_layout layout,
	struct rp_span *data, struct rp_buffer **copy)
{
	struct rewrite r;

	*copy = NULL;
	if (data->length == 0)
		return true;
	if (data->length < layout.head_bytes)
		return false;
	if (layouts_are_equal(layout, rp_frames[type].result))
		return true;
	r = (struct rewrite){.from.body = layout,
		.to.body = rp_frames[type].result,
		.tail = item_tails[type].result,
		.input = *data};
	*copy = rewrite_to_buffer(&r, /* pool= */ NULL, data);
	return *copy != NULL;
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Writes a bbolt file as a stream (see bolt.h).
 *
 * The writer first plans each bucket's B+tree from the leaves upwards, which fixes all page ids.
 * The writer then renders the pages into a buffer, a page at a time, in file order: two meta pages,
 * an empty free list, the leaves and branches of each bucket, and the root page that lists the
 * buckets.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <kv/snapshot/bolt.h>

#include "format_priv.h"

/* As in bbolt, a bucket of up to a quarter of a page is stored inline in the root page. */
#define WRITE_INLINE_MAX (RP_BOLT_PAGE_BYTES / 4)
#define WRITE_PAGE_SPACE (RP_BOLT_PAGE_BYTES - BOLT_PAGE_HEADER)
#define WRITE_FIRST_PAGE 3u /* after two meta pages and the free list */
#define WRITE_LEVELS_MAX 32

/*
 * A planned page that holds the items [first, first + count). The items of a leaf are pairs, and
 * the items of a branch are pages of the level below.
 */
struct plan_page {
	uint64_t first, id;
	uint32_t count, pages; /* `pages` includes the overflow pages */
};

struct plan_level {
	struct plan_page *pages;
	uint64_t count, size;
};

struct plan_bucket {
	const struct rp_bolt_bucket *source;
	struct plan_level levels[WRITE_LEVELS_MAX]; /* level 0 has the leaves */
	uint32_t level_count;
	uint64_t inline_bytes; /* the size of the inline page; 0 if not inline */
	uint64_t root;
	uint64_t planned; /* the items of the level `level_count` that have a page */
	uint64_t space;	  /* the free bytes in the last page of that level */
};

struct rp_bolt_writer {
	struct plan_bucket *buckets;
	uint32_t bucket_count, buckets_planned;
	uint64_t page_count;
	uint64_t root, root_bytes;
	/* The position of the next page to render. */
	enum { WRITE_META0, WRITE_META1, WRITE_FREELIST, WRITE_BUCKETS, WRITE_ROOT, WRITE_END } at;
	uint32_t bucket, level;
	uint64_t page;
	uint8_t *buffer;
	size_t buffer_size, buffer_have, buffer_given;
};

static uint32_t pages_of(uint64_t bytes)
{
	return (uint32_t)((bytes + RP_BOLT_PAGE_BYTES - 1) / RP_BOLT_PAGE_BYTES);
}

/* ---- layout ---- */

static int level_add(struct plan_level *l, uint64_t first)
{
	if (l->count == l->size) {
		uint64_t size = l->size > 0 ? l->size * 2 : 64;
		struct plan_page *pages = realloc(l->pages, size * sizeof(*pages));

		if (!pages)
			return -ENOMEM;
		l->pages = pages;
		l->size = size;
	}
	l->pages[l->count++] = (struct plan_page){.first = first, .pages = 1};
	return 0;
}

/* Returns the bytes that item `i` takes in a page of the level, including the element. */
static uint64_t item_bytes(const struct plan_bucket *b, uint32_t level, uint64_t i)
{
	const struct rp_bolt_bucket *s = b->source;
	uint32_t key, value;

	if (level == 0) {
		s->size(s->ctx, i, &key, &value);
		return BOLT_LEAF_ELEMENT + (uint64_t)key + value;
	}
	for (uint32_t below = level; below > 0; below--)
		i = b->levels[below - 1].pages[i].first;
	s->size(s->ctx, i, &key, &value);
	return BOLT_BRANCH_ELEMENT + (uint64_t)key;
}

/*
 * Packs the items of the next level into pages, in order. An oversized item gets overflow pages.
 * Returns 0, -EAGAIN if `*budget` has run out, or -ENOMEM.
 */
static int level_plan(struct plan_bucket *b, uint64_t items, uint64_t *budget)
{
	uint32_t level = b->level_count;
	struct plan_level *l = &b->levels[level];

	for (; b->planned < items; b->planned++) {
		uint64_t bytes;

		if (*budget == 0)
			return -EAGAIN;
		(*budget)--;
		bytes = item_bytes(b, level, b->planned);
		/*
		 * Give each branch at least two children, so that every level is smaller than the
		 * last.
		 */
		if (l->count == 0 ||
			(bytes > b->space && (level == 0 || l->pages[l->count - 1].count > 1))) {
			if (level_add(l, b->planned) < 0)
				return -ENOMEM;
			b->space = WRITE_PAGE_SPACE;
		}
		l->pages[l->count - 1].count++;
		if (bytes > b->space)
			l->pages[l->count - 1].pages += pages_of(bytes - b->space);
		b->space = bytes > b->space ? 0 : b->space - bytes;
	}
	b->planned = 0;
	b->level_count++;
	return 0;
}

/* Plans a bucket's levels until a level has a single page, and assigns the page ids. */
static int bucket_plan(struct rp_bolt_writer *w, struct plan_bucket *b, uint64_t *budget)
{
	uint64_t items = b->source->count, bytes = BOLT_PAGE_HEADER;

	for (uint64_t i = 0; i < items && bytes <= WRITE_INLINE_MAX; i++)
		bytes += item_bytes(b, 0, i);
	if (bytes <= WRITE_INLINE_MAX) {
		b->inline_bytes = bytes;
		return 0;
	}
	do {
		int error;

		RP_ASSERT(b->level_count < WRITE_LEVELS_MAX);
		if (b->level_count > 0)
			items = b->levels[b->level_count - 1].count;
		error = level_plan(b, items, budget);
		if (error < 0)
			return error;
	} while (b->levels[b->level_count - 1].count > 1);
	for (uint32_t level = 0; level < b->level_count; level++)
		for (uint64_t i = 0; i < b->levels[level].count; i++) {
			b->levels[level].pages[i].id = w->page_count;
			w->page_count += b->levels[level].pages[i].pages;
		}
	b->root = b->levels[b->level_count - 1].pages[0].id;
	return 0;
}

struct rp_bolt_writer *rp_bolt_writer_new(const struct rp_bolt_bucket *buckets, uint32_t count)
{
	struct rp_bolt_writer *w = calloc(1, sizeof(*w));

	if (!w)
		return NULL;
	w->page_count = WRITE_FIRST_PAGE;
	w->root_bytes = BOLT_PAGE_HEADER;
	w->bucket_count = count;
	w->buckets = calloc(count > 0 ? count : 1, sizeof(*w->buckets));
	if (!w->buckets) {
		free(w);
		return NULL;
	}
	for (uint32_t i = 0; i < count; i++)
		w->buckets[i].source = &buckets[i];
	return w;
}

int rp_bolt_writer_plan(struct rp_bolt_writer *w, uint64_t budget)
{
	for (; w->buckets_planned < w->bucket_count; w->buckets_planned++) {
		struct plan_bucket *b = &w->buckets[w->buckets_planned];
		int error = bucket_plan(w, b, &budget);

		if (error < 0)
			return error;
		w->root_bytes += BOLT_LEAF_ELEMENT + strlen(b->source->name) + BOLT_BUCKET_HEADER +
				 b->inline_bytes;
	}
	w->root = w->page_count;
	w->page_count += pages_of(w->root_bytes);
	return 0;
}

void rp_bolt_writer_free(struct rp_bolt_writer *w)
{
	if (!w)
		return;
	for (uint32_t i = 0; i < w->bucket_count; i++)
		for (uint32_t level = 0;
			level < w->buckets[i].level_count + 1 && level < WRITE_LEVELS_MAX; level++)
			free(w->buckets[i].levels[level].pages);
	free(w->buckets);
	free(w->buffer);
	free(w);
}

uint64_t rp_bolt_writer_bytes(const struct rp_bolt_writer *w)
{
	return w->page_count * RP_BOLT_PAGE_BYTES;
}

/* ---- pages ---- */

static void put_header(
	struct rp_writer *p, uint64_t id, uint16_t flags, uint32_t count, uint32_t pages)
{
	rp_write_le64(p, id);
	rp_write_le16(p, flags);
	rp_write_le16(p, (uint16_t)count);
	rp_write_le32(p, pages - 1);
}

/* Resets the output buffer to `pages` zeroed pages. Returns NULL if memory runs out. */
static uint8_t *buffer_take(struct rp_bolt_writer *w, uint32_t pages)
{
	size_t bytes = (size_t)pages * RP_BOLT_PAGE_BYTES;

	if (bytes > w->buffer_size) {
		uint8_t *grown = realloc(w->buffer, bytes);

		if (!grown)
			return NULL;
		w->buffer = grown;
		w->buffer_size = bytes;
	}
	memset(w->buffer, 0, bytes);
	w->buffer_have = bytes;
	w->buffer_given = 0;
	return w->buffer;
}

static int make_meta(struct rp_bolt_writer *w, uint64_t txn)
{
	uint8_t *page = buffer_take(w, 1);
	struct rp_writer p = rp_writer_of(page, RP_BOLT_PAGE_BYTES);

	if (!page)
		return -ENOMEM;
	put_header(&p, txn, BOLT_META, 0, 1);
	rp_write_le32(&p, BOLT_MAGIC);
	rp_write_le32(&p, BOLT_VERSION);
	rp_write_le32(&p, RP_BOLT_PAGE_BYTES);
	rp_write_le32(&p, 0);
	rp_write_le64(&p, w->root);
	rp_write_le64(&p, 0);
	rp_write_le64(&p, WRITE_FIRST_PAGE - 1);
	rp_write_le64(&p, w->page_count);
	rp_write_le64(&p, txn);
	rp_write_le64(&p, bolt_checksum(page + BOLT_PAGE_HEADER));
	return 0;
}

static int make_freelist(struct rp_bolt_writer *w)
{
	uint8_t *page = buffer_take(w, 1);
	struct rp_writer p = rp_writer_of(page, RP_BOLT_PAGE_BYTES);

	if (!page)
		return -ENOMEM;
	put_header(&p, WRITE_FIRST_PAGE - 1, BOLT_FREELIST, 0, 1);
	return 0;
}

/* Writes the elements and pairs of the leaf page that starts at `at`. */
static void put_leaf(const struct rp_bolt_bucket *s, uint8_t *at, uint64_t first, uint32_t count)
{
	uint8_t *element = at + BOLT_PAGE_HEADER;
	uint8_t *data = element + (size_t)count * BOLT_LEAF_ELEMENT;

	for (uint32_t i = 0; i < count; i++, element += BOLT_LEAF_ELEMENT) {
		struct rp_writer e = rp_writer_of(element, BOLT_LEAF_ELEMENT);
		uint32_t key, value;

		s->size(s->ctx, first + i, &key, &value);
		rp_write_le32(&e, 0);
		rp_write_le32(&e, (uint32_t)(data - element));
		rp_write_le32(&e, key);
		rp_write_le32(&e, value);
		s->fill(s->ctx, first + i, data, data + key);
		data += (size_t)key + value;
	}
}

/*
 * Writes a branch page's elements. Each element has a child's id and the first key below that
 * child.
 */
static void put_branch(
	const struct plan_bucket *b, uint32_t level, uint8_t *at, uint64_t first, uint32_t count)
{
	const struct rp_bolt_bucket *s = b->source;
	uint8_t *element = at + BOLT_PAGE_HEADER;
	uint8_t *data = element + (size_t)count * BOLT_BRANCH_ELEMENT;

	for (uint32_t i = 0; i < count; i++, element += BOLT_BRANCH_ELEMENT) {
		struct rp_writer e = rp_writer_of(element, BOLT_BRANCH_ELEMENT);
		uint64_t item = first + i;
		uint32_t key, value;

		for (uint32_t below = level; below > 0; below--)
			item = b->levels[below - 1].pages[item].first;
		s->size(s->ctx, item, &key, &value);
		rp_write_le32(&e, (uint32_t)(data - element));
		rp_write_le32(&e, key);
		rp_write_le64(&e, b->levels[level - 1].pages[first + i].id);
		s->key(s->ctx, item, data);
		data += key;
	}
}

static int make_page(struct rp_bolt_writer *w)
{
	const struct plan_bucket *b = &w->buckets[w->bucket];
	const struct plan_page *plan = &b->levels[w->level].pages[w->page];
	uint8_t *page = buffer_take(w, plan->pages);
	struct rp_writer p = rp_writer_of(page, BOLT_PAGE_HEADER);

	if (!page)
		return -ENOMEM;
	put_header(&p, plan->id, w->level == 0 ? BOLT_LEAF : BOLT_BRANCH, plan->count, plan->pages);
	if (w->level == 0)
		put_leaf(b->source, page, plan->first, plan->count);
	else
		put_branch(b, w->level, page, plan->first, plan->count);
	return 0;
}

static int make_root(struct rp_bolt_writer *w)
{
	uint32_t pages = pages_of(w->root_bytes);
	uint8_t *page = buffer_take(w, pages), *data;
	struct rp_writer p =
		rp_writer_of(page, BOLT_PAGE_HEADER + w->bucket_count * BOLT_LEAF_ELEMENT);

	if (!page)
		return -ENOMEM;
	put_header(&p, w->root, BOLT_LEAF, w->bucket_count, pages);
	data = p.end;
	for (uint32_t i = 0; i < w->bucket_count; i++) {
		const struct plan_bucket *b = &w->buckets[i];
		size_t name = strlen(b->source->name);
		uint8_t *bucket = data + name;
		struct rp_writer v = rp_writer_of(bucket, BOLT_BUCKET_HEADER + BOLT_PAGE_HEADER);

		rp_write_le32(&p, BOLT_IS_BUCKET);
		/* The offset is relative to the element, which started 4 bytes ago. */
		rp_write_le32(&p, (uint32_t)(data - (p.pos - 4)));
		rp_write_le32(&p, (uint32_t)name);
		rp_write_le32(&p, (uint32_t)(BOLT_BUCKET_HEADER + b->inline_bytes));
		memcpy(data, b->source->name, name);
		rp_write_le64(&v, b->root);
		rp_write_le64(&v, 0);
		if (b->inline_bytes > 0) {
			put_header(&v, 0, BOLT_LEAF, (uint32_t)b->source->count, 1);
			put_leaf(b->source, bucket + BOLT_BUCKET_HEADER, 0,
				(uint32_t)b->source->count);
		}
		data = bucket + BOLT_BUCKET_HEADER + b->inline_bytes;
	}
	return 0;
}

/*
 * Advances to the next planned page, skipping finished levels and buckets. Returns false at the
 * end.
 */
static bool next_page(struct rp_bolt_writer *w)
{
	for (; w->bucket < w->bucket_count; w->bucket++, w->level = 0) {
		const struct plan_bucket *b = &w->buckets[w->bucket];

		for (; w->level < b->level_count; w->level++, w->page = 0)
			if (w->page < b->levels[w->level].count)
				return true;
	}
	return false;
}

/* Renders the next page into the buffer. Leaves the buffer empty at the end of the file. */
static int make_next(struct rp_bolt_writer *w)
{
	int error;

	switch (w->at) {
	case WRITE_META0:
		w->at = WRITE_META1;
		return make_meta(w, 0);
	case WRITE_META1:
		w->at = WRITE_FREELIST;
		return make_meta(w, 1);
	case WRITE_FREELIST:
		w->at = WRITE_BUCKETS;
		return make_freelist(w);
	case WRITE_BUCKETS:
		if (next_page(w)) {
			error = make_page(w);
			w->page++;
			return error;
		}
		w->at = WRITE_ROOT;
		return make_next(w);
	case WRITE_ROOT:
		w->at = WRITE_END;
		return make_root(w);
	case WRITE_END:
		break;
	}
	w->buffer_have = w->buffer_given = 0;
	return 0;
}

ssize_t rp_bolt_write(struct rp_bolt_writer *w, uint8_t *out, size_t size)
{
	size_t done = 0;

	while (done < size) {
		size_t n;

		if (w->buffer_given == w->buffer_have) {
			if (make_next(w) < 0)
				return -ENOMEM;
			if (w->buffer_have == 0)
				break;
		}
		n = RP_MIN(size - done, w->buffer_have - w->buffer_given);
		memcpy(out + done, w->buffer + w->buffer_given, n);
		w->buffer_given += n;
		done += n;
	}
	return (ssize_t)done;
}

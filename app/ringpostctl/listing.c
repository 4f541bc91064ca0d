/* SPDX-License-Identifier: Apache-2.0 */

/* Fetches and merges the lists of several nodes; see listing.h. */

#include <stdlib.h>

#include <base/util/assert.h>

#include "listing.h"

/* Adds the rows of a page, which the listing then owns. Returns the position of the next page. */
static const Ringpost__V1__Page *page_add(struct listing *l, ProtobufCMessage *page)
{
	const Ringpost__V1__QueuesReply *q = l->kind == LISTING_QUEUES ? (void *)page : NULL;
	const Ringpost__V1__ConsumersReply *c = l->kind == LISTING_CONSUMERS ? (void *)page : NULL;
	const Ringpost__V1__StreamsReply *s = (void *)page;
	size_t count = q ? q->n_queues : c ? c->n_consumers : s->n_streams;

	l->pages = reallocarray(l->pages, l->page_count + 1, sizeof(*l->pages));
	l->rows = reallocarray(l->rows, l->count + count + 1, sizeof(*l->rows));
	RP_ASSERT(l->pages != NULL && l->rows != NULL);
	l->pages[l->page_count++] = page;
	for (size_t i = 0; i < count; i++) {
		if (q)
			l->rows[l->count++] =
				(struct listing_row){.queue = q->queues[i], .at_ns = q->at_ns};
		else if (c)
			l->rows[l->count++] = (struct listing_row){
				.consumer = c->consumers[i], .at_ns = c->at_ns};
		else
			l->rows[l->count++] = (struct listing_row){.stream = s->streams[i]};
	}
	return q ? q->page : c ? c->page : s->page;
}

static void member_fetch(struct listing *l, struct cluster *cluster, struct member *m)
{
	static const char *const methods[] = {"Queues", "Consumers", "Streams"};
	Ringpost__V1__ListRequest q = RINGPOST__V1__LIST_REQUEST__INIT;

	q.queue = (char *)l->name;
	q.exact = l->exact;
	for (unsigned n = 0; l->pages_max == 0 || n < l->pages_max; n++) {
		ProtobufCMessage *page = cluster_call(cluster, m, methods[l->kind], &q.base);

		q.page = page ? (Ringpost__V1__Page *)page_add(l, page) : NULL;
		if (!q.page || !q.page->more)
			return;
	}
	l->more = true;
}

static bool is_queue(const struct listing_row *row)
{
	return row->message->descriptor == &ringpost__v1__queue_view__descriptor;
}

static bool from_dispatcher(const struct listing_row *row)
{
	return is_queue(row) ? row->queue->here : row->consumer->dispatched;
}

/* Returns 0 if two rows describe the same queue or the same consumer. */
static int identity_compare(const struct listing_row *a, const struct listing_row *b)
{
	int d;

	if (is_queue(a))
		return strcmp(a->queue->name, b->queue->name);
	d = strcmp(a->consumer->queue, b->consumer->queue);
	return d ? d : strcmp(a->consumer->uuid, b->consumer->uuid);
}

/* Sorts by name, with the dispatcher's row first. */
static int row_compare(const void *a, const void *b)
{
	int d = identity_compare(a, b);

	return d ? d : from_dispatcher(b) - from_dispatcher(a);
}

/* Exchanges two strings, so that each page still frees one of them. */
static void text_exchange(char **a, char **b)
{
	char *kept = *a;

	*a = *b;
	*b = kept;
}

/* Adds what another node knows to the dispatcher's row. */
static void row_merge(struct listing_row *row, struct listing_row *other)
{
	if (is_queue(row)) {
		row->queue->forwards += other->queue->forwards;
	} else if (other->consumer->node == row->consumer->node) {
		text_exchange(&row->consumer->client, &other->consumer->client);
		text_exchange(&row->consumer->user, &other->consumer->user);
		text_exchange(&row->consumer->name, &other->consumer->name);
		row->consumer->unwritten_bytes = other->consumer->unwritten_bytes;
	}
}

/* Keeps one row for each queue or consumer. A split brain leaves one row for each dispatcher. */
static void rows_merge(struct listing *l)
{
	size_t kept = 0;

	for (struct listing_row *row = l->rows; row < l->rows + l->count; row++) {
		if (kept > 0 && !from_dispatcher(row) &&
			identity_compare(&l->rows[kept - 1], row) == 0) {
			row_merge(&l->rows[kept - 1], row);
			continue;
		}
		row->unavailable = !from_dispatcher(row);
		l->rows[kept++] = *row;
	}
	l->count = kept;
}

int listing_fetch(struct listing *l, struct cluster *cluster)
{
	for (size_t i = 0; i < cluster->count; i++) {
		member_fetch(l, cluster, &cluster->members[i]);
		if (cluster_failed(cluster))
			return 1;
	}
	if (l->kind == LISTING_STREAMS)
		return 0;
	qsort(l->rows, l->count, sizeof(*l->rows), row_compare);
	if (!cluster->restricted)
		rows_merge(l);
	return 0;
}

void listing_free(struct listing *l)
{
	for (size_t i = 0; i < l->page_count; i++)
		protobuf_c_message_free_unpacked(l->pages[i], NULL);
	free(l->pages);
	free(l->rows);
}

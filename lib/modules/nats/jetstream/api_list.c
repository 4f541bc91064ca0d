/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The JetStream API requests that list streams or consumers, one page at a time. See
 * api_list_priv.h.
 */

#include <modules/nats/definitions/catalog_priv.h>
#include <modules/nats/jetstream/api_call_priv.h>
#include <modules/nats/jetstream/api_describe_priv.h>
#include <modules/nats/jetstream/api_list_priv.h>
#include <modules/nats/jetstream/api_stream_priv.h>

#define NAMES_PAGE 1024
#define LIST_PAGE 64
/* A page ends early when the page's names, or the stored definitions, have this size. */
#define PAGE_BYTES (64u << 10)

/* The part of a list that a single response contains. */
struct page {
	bool describes; /* The items are descriptions, and not only names. */
	uint64_t offset, limit;
	uint64_t total; /* Counts the items of all pages. */
	uint64_t count, bytes;
	json_t *items;
};

/*
 * Counts a stream or a consumer for a list, and adds the item to the page if the item belongs
 * there.
 */
static void page_add(struct nats_call *call, struct page *page, const struct nats_definition *d)
{
	size_t bytes = page->describes ? d->text_bytes : strlen(d->key);
	json_t *name;

	page->total++;
	if (page->total <= page->offset || page->count == page->limit)
		return;
	page->count++;
	page->bytes += bytes;
	/* Some clients advance their offset by the limit, and not by the items received. */
	if (page->bytes >= PAGE_BYTES)
		page->limit = page->count;
	name = json_object_get(d->config, "name");
	if (!page->describes) {
		json_array_append(page->items, name);
		return;
	}
	call->nats->budget -= nats_definition_cost(bytes);
	if (nats_is_consumer(d))
		json_array_append_new(page->items, api_describe_consumer(call, d->record, d));
	else
		json_array_append(call->undescribed, name);
}

/* Returns true if the client may see a stream, and the stream has the subject if any. */
static bool is_listed_stream(
	struct nats_call *call, const struct nats_definition *d, struct rp_span subject)
{
	if (api_check_access(call->conn, d->stream, ACCESS_SEE) != NULL)
		return false;
	if (subject.length == 0)
		return true;
	call->nats->budget -= RP_COST_STEP * d->subject_count;
	return api_has_subject(d, subject);
}

/* Lists the streams. Consumers, and the streams outside the client's roles, are skipped in bulk. */
static void list_streams(struct nats_call *call, struct page *page)
{
	struct rp_span subject = nats_span(nats_string(call->request, "subject"));
	struct rp_nats *nats = call->nats;
	uint32_t at = 0;

	/* The cut bounds the cost of comparing the subject with those of every stream. */
	subject.length = RP_MIN(subject.length, SUBJECT_BYTES_MAX + 1u);
	while (at < nats->definitions.count) {
		const struct nats_definition *d = nats->definitions.sorted[at];
		struct rp_span next = rp_rights_next_queue(call->conn->client.rights, d->stream);
		uint32_t count;

		nats->budget -= RP_COST_ITEM;
		if (next.length == 0)
			return;
		if (nats_is_consumer(d)) {
			at = nats_catalog_consumers(nats, d->stream, &count);
			at += count;
		} else if (rp_span_equal(next, d->stream)) {
			if (is_listed_stream(call, d, subject))
				page_add(call, page, d);
			at++;
		} else {
			at = nats_catalog_seek(nats, next);
		}
	}
}

static void list_consumers(struct nats_call *call, struct page *page)
{
	uint32_t count;
	uint32_t first = nats_catalog_consumers(call->nats, nats_span(call->stream), &count);

	for (uint32_t i = first; i < first + count; i++)
		page_add(call, page, call->nats->definitions.sorted[i]);
}

/* Lists the streams, or the consumers of the call's stream, by name or with their descriptions. */
static bool list(struct nats_call *call, bool describe)
{
	bool lists_streams = !call->stream[0];
	struct page page = {
		.describes = describe,
		.offset = nats_positive(call->request, "offset"),
		.limit = describe ? LIST_PAGE : NAMES_PAGE,
	};

	if (!lists_streams) {
		if (!api_find_stream(call))
			return false;
	}
	page.items = json_array();
	call->unencoded = page.items;
	if (lists_streams)
		list_streams(call, &page);
	else
		list_consumers(call, &page);
	call->response = json_object();
	nats_set_number(call->response, "total", page.total);
	nats_set_number(call->response, "offset", RP_MIN(page.offset, page.total));
	nats_set_number(call->response, "limit", page.limit);
	nats_bytebuf_write(call->conn, &call->page_text,
		lists_streams ? SPAN("{\"streams\":[") : SPAN("{\"consumers\":["));
	return true;
}

void api_describe_next_stream(struct nats_call *call)
{
	const char *name = json_string_value(json_array_get(call->undescribed, 0));
	struct nats_definition *d = nats_catalog_stream(call->nats, nats_span(name));

	if (d)
		json_array_append_new(
			call->unencoded, api_describe_stream(call, d->record, d->key));
	nats_definition_free(call->nats, d);
	json_array_remove(call->undescribed, 0);
}

void api_encode_next_item(struct nats_call *call)
{
	struct rp_bytebuf *page_text = &call->page_text;
	bool is_first = page_text->data[page_text->length - 1] == '[';
	char *text = nats_json_text(call->nats, json_array_get(call->unencoded, 0));

	if (!is_first)
		nats_bytebuf_write(call->conn, page_text, SPAN(","));
	nats_bytebuf_write(call->conn, page_text, nats_span(text));
	free(text);
	json_array_remove(call->unencoded, 0);
}

void api_send_page(struct nats_call *call)
{
	char *text = nats_json_text(call->nats, call->response);

	nats_bytebuf_write(call->conn, &call->page_text, SPAN("],"));
	nats_bytebuf_write(call->conn, &call->page_text, nats_span(text + strlen("{")));
	free(text);
	nats_send_reply(
		call->conn, nats_reply_span(&call->reply), rp_bytebuf_span(&call->page_text));
}

bool api_list_names(struct nats_call *call)
{
	return list(call, /* describe= */ false);
}

bool api_list_descriptions(struct nats_call *call)
{
	call->starts_queues = true;
	return list(call, /* describe= */ true);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Converts between NATS header blocks and lists of headers. See headers_priv.h. */

#include <strings.h>

#include <api/nats/conn/headers_priv.h>

#define BLOCK_START SPAN("NATS/1.0\r\n")
#define LINE_END SPAN("\r\n")
#define ERROR_TOO_LARGE 400, 10097, "header size exceeds maximum allowed of 64k"

static bool is_block(struct rp_span block)
{
	return rp_span_has_prefix(block, BLOCK_START) &&
	       memcmp(block.data + block.length - 4, "\r\n\r\n", 4) == 0;
}

/* Returns true if a text up to its first colon is Nats-Request-Info, in any case and padding. */
static bool names_request_info(struct rp_span text)
{
	struct rp_span wanted = SPAN("nats-request-info");
	size_t matched = 0;

	for (size_t i = 0; i < text.length && text.data[i] != ':'; i++) {
		uint8_t c = text.data[i];

		if (c <= ' ' || c >= 0x7f)
			continue;
		c += c >= 'A' && c <= 'Z' ? 'a' - 'A' : 0;
		if (matched == wanted.length || c != wanted.data[matched++])
			return false;
	}
	return matched == wanted.length;
}

/* Some client libraries also begin a new header after a single CR or LF within a line. */
static bool has_request_info(struct rp_span line)
{
	while (line.data) {
		for (struct rp_span part = rp_subject_cut(&line, '\n'); part.data;) {
			if (names_request_info(rp_subject_cut(&part, '\r')))
				return true;
		}
	}
	return false;
}

/* Removes the first line from a text that ends with CR LF, and returns the line without CR LF. */
static struct rp_span take_line(struct rp_span *text)
{
	const uint8_t *end = memmem(text->data, text->length, "\r\n", 2);
	struct rp_span line = {text->data, (size_t)(end - text->data)};

	*text = (struct rp_span){end + 2, text->length - line.length - 2};
	return line;
}

/* Removes the spaces and tabs from the front of a text. Returns true if there were any. */
static bool skip_blanks(struct rp_span *text)
{
	size_t length = text->length;

	while (nats_skip(text, SPAN(" ")) || nats_skip(text, SPAN("\t")))
		;
	return text->length < length;
}

/* Adds a line to the value of the last header of a list, which starts at the offset `last`. */
static struct rp_header unfold(struct rp_bytebuf *list, size_t last, struct rp_span line)
{
	struct rp_span rest = {list->data + last, list->length - last};
	struct rp_header h = {0};
	uint16_t value_bytes;

	rp_headers_next(&rest, &h);
	if (h.value.length > 0 && line.length > 0)
		list->data[list->length++] = ' ';
	list->length = (size_t)(rp_span_write(list->data + list->length, line) - list->data);
	value_bytes = (uint16_t)(list->data + list->length - h.value.data);
	memcpy(list->data + last + sizeof(uint16_t), &value_bytes, sizeof(value_bytes));
	/* Only the new part has to be checked, and one character stands for the name. */
	return (struct rp_header){{h.name.data, 1}, line};
}

bool nats_headers_parse(struct rp_bytebuf *list, struct rp_span block, struct nats_error *error)
{
	bool dropping = false, ended = false;
	size_t last = 0;

	if (block.length > RP_FIELDS_BYTES_MAX)
		return nats_fail(error, ERROR_TOO_LARGE);
	if (!is_block(block))
		return nats_fail(error, ERROR_BAD_REQUEST,
			"ringpost: headers must start with the line NATS/1.0 and end with an empty line");
	list->length = 0;
	/* A line of at least three bytes grows by at most one byte. */
	nats_buffer_reserve(NULL, list, 2 * block.length);
	nats_skip(&block, BLOCK_START);
	while (block.length > 0) {
		struct rp_span line = take_line(&block), text = line;
		bool continued = skip_blanks(&text);
		struct rp_header h = {0};

		dropping = (dropping && continued) || has_request_info(line);
		ended |= line.length == 0;
		if (dropping || line.length == 0)
			continue;
		if (continued && list->length > 0) {
			h = unfold(list, last, text);
		} else if (memchr(line.data, ':', line.length)) {
			h.value = line;
			h.name = rp_subject_cut(&h.value, ':');
			skip_blanks(&h.value);
			last = list->length;
			list->length =
				(size_t)(rp_header_write(list->data + last, &h) - list->data);
		}
		if (ended || !rp_header_is_valid(&h))
			return nats_fail(error, ERROR_BAD_REQUEST,
				"ringpost: the header line \"%.*s\" is invalid; write NAME: VALUE before the "
				"empty line, with only visible ASCII characters in the name, and without CR "
				"or LF in the value",
				(int)RP_MIN(line.length, 64u), line.data);
	}
	return list->length <= RP_FIELDS_BYTES_MAX || nats_fail(error, ERROR_TOO_LARGE);
}

enum rp_attribute nats_attribute_of(struct rp_span name)
{
	static const char *const names[RP_ATTRIBUTE_COUNT] = {
		"Ringpost-Priority", "Ringpost-Delay-Ms", "Ringpost-Group", "Ringpost-Affinity"};

	for (unsigned i = 0; (name.data[0] | 0x20) == 'r' && i < RP_ATTRIBUTE_COUNT; i++) {
		if (name.length == strlen(names[i]) &&
			strncasecmp((const char *)name.data, names[i], name.length) == 0)
			return i;
	}
	return RP_ATTRIBUTE_COUNT;
}

struct rp_span nats_headers_screen(struct rp_nats *nats, struct rp_span block)
{
	uint8_t *start, *p;
	bool dropping = false;

	nats->budget -= (int64_t)block.length;
	if (!has_request_info(block))
		return block;
	nats->header_block.length = 0;
	start = p = nats_buffer_reserve(NULL, &nats->header_block, block.length);
	while (block.length > 0) {
		const uint8_t *end = memmem(block.data, block.length, "\r\n", 2);
		struct rp_span line = {
			block.data, end ? (size_t)(end + 2 - block.data) : block.length};
		struct rp_span text = line;

		block = (struct rp_span){block.data + line.length, block.length - line.length};
		dropping = (dropping && skip_blanks(&text)) || has_request_info(line);
		p = dropping ? p : rp_span_write(p, line);
	}
	return (struct rp_span){start, (size_t)(p - start)};
}

struct rp_span nats_headers_format(struct rp_bytebuf *scratch, const struct rp_message *m)
{
	struct rp_fields fields;
	struct rp_header h;
	uint8_t *start, *p;

	if (!rp_fields_read(&fields, m))
		return (struct rp_span){0};
	if (is_block(fields.legacy_headers))
		return fields.legacy_headers;
	scratch->length = 0;
	/* A line has as many bytes as its header has in the list. */
	start = nats_buffer_reserve(
		NULL, scratch, BLOCK_START.length + fields.headers.length + LINE_END.length);
	p = rp_span_write(start, BLOCK_START);
	while (rp_headers_next(&fields.headers, &h)) {
		if (!rp_header_is_valid(&h) || names_request_info(h.name))
			continue;
		p = rp_span_write(rp_span_write(p, h.name), SPAN(": "));
		p = rp_span_write(rp_span_write(p, h.value), LINE_END);
	}
	if (p == start + BLOCK_START.length)
		return (struct rp_span){0};
	return (struct rp_span){start, (size_t)(rp_span_write(p, LINE_END) - start)};
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Finds the members of a JSON object. See json_scan.h.
 *
 * The scanner classifies 64 bytes at a time into bit masks, and derives the extent of the strings
 * with arithmetic on the masks. The scanner then visits only the brackets and colons outside
 * strings.
 */

#include <string.h>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include <model/json_scan.h>
#include <model/key.h>

#define BLOCK_BYTES 64
#define EVEN_BITS 0x5555555555555555ull
#define NO_CHARACTER UINT32_MAX

/* Converts the result of a vector comparison to one bit for each byte. */
static inline uint64_t bits_of(rp_json_bytes matches)
{
#ifdef __SSE2__
	return (uint64_t)_mm_movemask_epi8((__m128i)matches);
#else
	const rp_json_bytes weights = {1, 2, 4, 8, 16, 32, 64, 128, 1, 2, 4, 8, 16, 32, 64, 128};
	uint64_t half[2];

	matches &= weights;
	memcpy(half, &matches, sizeof(half));
	/* The multiplication adds the eight bytes. */
	return half[0] * 0x0101010101010101 >> 56 | half[1] * 0x0101010101010101 >> 56 << 8;
#endif
}

/* Returns the bytes that follow an odd number of backslashes. */
static uint64_t find_escaped(struct rp_json_scan *scan, uint64_t backslashes)
{
	uint64_t first = scan->escaped, runs = backslashes & ~first, starts = runs & ~(runs << 1);
	/* Adding the first bit of a run to the run sets the bit after the run. */
	uint64_t after_even = runs + (starts & EVEN_BITS), after_odd = runs + (starts & ~EVEN_BITS);

	scan->escaped = after_odd < runs;
	return first | (((after_even & ~EVEN_BITS) | (after_odd & EVEN_BITS)) & ~runs);
}

static void classify(struct rp_json_scan *scan, const uint8_t block[BLOCK_BYTES])
{
	uint64_t quotes = 0, backslashes = 0, opening = 0, closing = 0, colons = 0, words = 0;
	uint64_t separators = 0, inside;

#pragma GCC unroll 4
	for (unsigned i = 0; i < BLOCK_BYTES; i += sizeof(rp_json_bytes)) {
		rp_json_bytes c = *(const rp_json_bytes *)(block + i), lower = c | 0x20;

		quotes |= bits_of((rp_json_bytes)(c == '"')) << i;
		backslashes |= bits_of((rp_json_bytes)(c == '\\')) << i;
		opening |= bits_of((rp_json_bytes)(lower == '{')) << i;
		closing |= bits_of((rp_json_bytes)(lower == '}')) << i;
		colons |= bits_of((rp_json_bytes)(c == ':')) << i;
		separators |= bits_of((rp_json_bytes)((c - 1 < ' ') | (c == ','))) << i;
		words |= bits_of((rp_json_bytes)((lower - 'a' < 26) | (c - '0' < 10) |
						 (c - '-' < 2) | (c == '+')))
			 << i;
	}
	quotes &= ~find_escaped(scan, backslashes);
	/* A byte is inside a string if the number of quotes up to that byte is odd. */
	inside = quotes ^ scan->in_string;
#pragma GCC unroll 6
	for (unsigned shift = 1; shift < BLOCK_BYTES; shift *= 2)
		inside ^= inside << shift;
	scan->strings = quotes & inside;
	scan->opening = opening & ~inside;
	scan->closing = closing & ~inside;
	scan->colons = colons & ~inside;
	/* Some decoders take a quote directly after a word for a part of that word. */
	scan->irregular = ~(inside | quotes | opening | closing | colons | separators | words) |
			  (scan->strings & (words << 1 | scan->after_word));
	scan->events = scan->opening | scan->closing | scan->colons | scan->irregular;
	scan->in_string = inside >> 63;
	scan->after_word = words >> 63;
}

/* Returns the offset after the last opening quote in the current block or an earlier block. */
static size_t last_string(const struct rp_json_scan *scan, uint64_t strings)
{
	return strings ? scan->block + BLOCK_BYTES - (size_t)__builtin_clzll(strings)
		       : scan->last_string;
}

/*
 * Advances to the next block that may contain a member or the object's end, if such a block exists.
 */
static bool next_block(struct rp_json_scan *scan)
{
	while (scan->next_block < scan->text.length) {
		size_t left = scan->text.length - scan->next_block;
		const uint8_t *block = scan->text.data + scan->next_block;
		uint8_t padded[BLOCK_BYTES];
		uint64_t paired;

		scan->last_string = last_string(scan, scan->strings);
		scan->block = scan->next_block;
		scan->next_block += BLOCK_BYTES;
		if (left < BLOCK_BYTES)
			block = memcpy(memset(padded, ' ', sizeof(padded)), block, left);
		classify(scan, block);
		if (!scan->events)
			continue;
		/*
		 * The carry from each opening bracket runs to the next bracket, which may be the
		 * matching closing bracket.
		 */
		paired = (scan->opening << 1) + ~(scan->opening | scan->closing);
		if (scan->irregular || scan->depth <= __builtin_popcountll(scan->closing & ~paired))
			return true;
		scan->depth +=
			__builtin_popcountll(scan->opening) - __builtin_popcountll(scan->closing);
	}
	return false;
}

static bool is_space(uint8_t c)
{
	return c > 0 && c <= ' ';
}

/* Reports the member whose colon is byte `index` of the current block. */
static enum rp_json_step member_at(struct rp_json_scan *scan, unsigned index)
{
	size_t name = last_string(scan, scan->strings & ((1ull << index) - 1));
	size_t name_end = scan->block + index, value = name_end + 1;
	const uint8_t *text = scan->text.data;

	while (name_end > name && is_space(text[name_end - 1]))
		name_end--;
	if (name_end == name || text[name_end - 1] != '"')
		return RP_JSON_IRREGULAR;
	while (value < scan->text.length && is_space(text[value]))
		value++;
	scan->name = (struct rp_span){text + name, name_end - name};
	scan->rest = (struct rp_span){text + value, scan->text.length - value};
	return RP_JSON_MEMBER;
}

bool rp_json_scan_start(struct rp_json_scan *scan, struct rp_span text)
{
	if (text.length == 0 || text.data[0] != '{')
		return false;
	*scan = (struct rp_json_scan){.text = {text.data + 1, text.length - 1}};
	return true;
}

enum rp_json_step rp_json_scan_next(struct rp_json_scan *scan)
{
	while (scan->events || next_block(scan)) {
		/* Only the events before the first irregular byte count. */
		uint64_t events = scan->events & ~scan->irregular & (scan->irregular - 1), bit;
		int64_t depth = scan->depth;

		for (; events; events ^= bit) {
			bit = events & -events;
			depth += !!(scan->opening & bit) - !!(scan->closing & bit);
			if (depth >= !!(scan->colons & bit))
				continue;
			if (depth < 0)
				return RP_JSON_END;
			scan->depth = 0;
			scan->events &= -bit << 1;
			return member_at(scan, (unsigned)__builtin_ctzll(bit));
		}
		if (scan->irregular)
			break;
		scan->depth = depth;
		scan->events = 0;
	}
	return RP_JSON_IRREGULAR;
}

/* ---- Strings. Each reader removes what it has read from `text`, or returns NO_CHARACTER. ---- */

static uint32_t take_byte(struct rp_span *text)
{
	if (text->length == 0)
		return NO_CHARACTER;
	text->length--;
	return *text->data++;
}

static uint32_t take_hex(struct rp_span *text)
{
	uint32_t code = 0;

	for (unsigned i = 0; i < 4; i++) {
		uint32_t c = take_byte(text);

		if (c - '0' < 10)
			code = code << 4 | (c - '0');
		else if ((c | 0x20) - 'a' < 6)
			code = code << 4 | ((c | 0x20) - 'a' + 10);
		else
			return NO_CHARACTER;
	}
	return code;
}

/*
 * Reads what follows a backslash. An unknown escape stands for the escaped letter, as in
 * lenient decoders.
 */
static uint32_t take_escape(struct rp_span *text)
{
	uint32_t c = take_byte(text), low;

	switch (c) {
	case 'b':
		return '\b';
	case 'f':
		return '\f';
	case 'n':
		return '\n';
	case 'r':
		return '\r';
	case 't':
		return '\t';
	case 'u':
		break;
	default:
		return c < 0x80 ? c : NO_CHARACTER;
	}
	c = take_hex(text);
	if (c - 0xd800 >= 0x400)
		return c;
	if (take_byte(text) != '\\' || take_byte(text) != 'u')
		return NO_CHARACTER;
	low = take_hex(text) - 0xdc00;
	return low < 0x400 ? 0x10000 + ((c - 0xd800) << 10 | low) : NO_CHARACTER;
}

static unsigned utf8_continuation_count(uint32_t code)
{
	return (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
}

/* Reads one character in UTF-8 or as an escape. The result can still be an invalid code point. */
static uint32_t take_character(struct rp_span *text)
{
	uint32_t c = take_byte(text);
	unsigned count;

	if (c < 0x80)
		return c == '\\' ? take_escape(text) : c;
	if (c < 0xc0 || c >= 0xf8)
		return NO_CHARACTER;
	count = 1 + (c >= 0xe0) + (c >= 0xf0);
	c &= 0x3f >> count;
	for (unsigned i = 0; i < count; i++) {
		uint32_t next = take_byte(text) - 0x80;

		if (next >= 0x40)
			return NO_CHARACTER;
		c = c << 6 | next;
	}
	return utf8_continuation_count(c) == count ? c : NO_CHARACTER;
}

/* Returns the lower-case ASCII letter that Unicode case folding makes equal to `c`, or else `c`. */
static uint32_t fold(uint32_t c)
{
	if (c - 'A' < 26)
		return c | 0x20;
	return c == 0x17f ? 's' : c == 0x212a ? 'k' : c;
}

bool rp_json_scan_name_is(const struct rp_json_scan *scan, const char *name)
{
	struct rp_span text = scan->name;

	for (; *name; name++) {
		if (fold(take_character(&text)) != (uint32_t)*name)
			return false;
	}
	return text.data[0] == '"' || take_character(&text) == 0;
}

size_t rp_json_scan_queue(const struct rp_json_scan *scan, char out[RP_NAME_BYTES_MAX + 1])
{
	static const uint8_t lead[] = {0, 0xc0, 0xe0, 0xf0};
	struct rp_span text = scan->rest;
	size_t length = 0;

	if (take_byte(&text) != '"')
		return 0;
	while (text.length == 0 || text.data[0] != '"') {
		uint32_t c = take_character(&text);
		unsigned count = utf8_continuation_count(c);

		if (c > 0x10ffff || c - 0xd800 < 0x800 || length + count >= RP_NAME_BYTES_MAX)
			return 0;
		out[length++] = (char)(lead[count] | c >> 6 * count);
		while (count-- > 0)
			out[length++] = (char)(0x80 | (c >> 6 * count & 0x3f));
	}
	out[length] = '\0';
	return rp_queue_name_is_valid((struct rp_span){(const uint8_t *)out, length}) ? length : 0;
}

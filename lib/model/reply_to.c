/* SPDX-License-Identifier: Apache-2.0 */

/* Predicts the reply queue that a worker would read from a message body. See reply_to.h. */

#include <string.h>

#include <model/json_scan.h>
#include <model/reply_to.h>

/* The most zero bytes in a row, and the longest byte order mark, in UTF-32. */
#define ZERO_RUN_MAX 3
#define MARK_BYTES_MAX 4
/* These limits bound the work for one body. A body that exceeds a limit counts as irregular. */
#define LEADING_BYTES_MAX 4096
#define MEMBERS_MAX 4096
/* The bytes that one step of a search reads: a vector, and five characters of UTF-32. */
#define WINDOW_BYTES (sizeof(rp_json_bytes) + 5 * 4)

/* Removes a byte order mark and white space, in UTF-8, UTF-16 or UTF-32. */
static struct rp_span trim(struct rp_span body)
{
	size_t i = 0;

	for (unsigned zeros = 0; i < body.length && zeros <= ZERO_RUN_MAX; i++) {
		uint8_t c = body.data[i];
		bool mark =
			i < MARK_BYTES_MAX && (c == 0xef || c == 0xbb || c == 0xbf || c >= 0xfe);

		if ((c > ' ' && !mark) || i == LEADING_BYTES_MAX)
			return (struct rp_span){body.data + i, body.length - i};
		zeros = c == 0 ? zeros + 1 : 0;
	}
	return (struct rp_span){0};
}

/* Returns true if an object could follow the start of a trimmed text: a comment or more space. */
static bool may_precede_object(struct rp_span text)
{
	return text.length > 1 &&
	       (text.data[0] <= ' ' ||
		       (text.data[0] == '/' && (text.data[1] == '*' || text.data[1] == '/')));
}

/* Marks the positions at which `word` starts, in any case and with `width` bytes per character. */
static inline rp_json_bytes find(const uint8_t *at, const char *word, size_t length, size_t width)
{
	rp_json_bytes differences = {0};

#pragma GCC unroll 5
	for (size_t i = 0; i < length; i++)
		differences |= *(const rp_json_bytes *)(at + i * width) ^ (uint8_t)word[i];
	return (rp_json_bytes)((differences & 0xdf) == 0);
}

/*
 * Returns true if the name "ttl_ms" may occur anywhere in a text whose structure is unknown. An
 * escape of U+0040 to U+007F could be a part of the name. The search leaves out the last letter, to
 * which a character outside ASCII folds.
 */
static bool may_have_ttl(struct rp_span text, size_t width)
{
	rp_json_bytes found = {0};

	for (size_t i = 0; i < text.length; i += sizeof(rp_json_bytes)) {
		const uint8_t *at = text.data + i;
		uint8_t padded[WINDOW_BYTES];

		if (text.length - i < WINDOW_BYTES)
			at = memcpy(memset(padded, 0, sizeof(padded)), at, text.length - i);
		found |= find(at, "ttl_m", 5, width);
		found |= find(at, "\\u00", 4, width) &
			 (rp_json_bytes)(*(const rp_json_bytes *)(at + 4 * width) - '4' < 4);
	}
	return memcmp(&found, &(rp_json_bytes){0}, sizeof(found)) != 0;
}

static bool may_be_envelope(struct rp_span text)
{
	/* Every ASCII character has a zero byte in UTF-16, and three in UTF-32. */
	const uint8_t *zero = memchr(text.data, 0, RP_MIN(text.length, MARK_BYTES_MAX));

	return may_have_ttl(text, 1) || (zero && (may_have_ttl(text, 2) || may_have_ttl(text, 4)));
}

enum rp_reply_to rp_reply_to_read(struct rp_span body, char queue[RP_NAME_BYTES_MAX + 1])
{
	enum rp_reply_to found = RP_REPLY_TO_DEFAULT;
	enum rp_json_step step = RP_JSON_IRREGULAR;
	struct rp_span text = trim(body);
	bool version = false, ttl = false;
	struct rp_json_scan scan;

	if (rp_json_scan_start(&scan, text)) {
		for (unsigned count = 0;
			(step = rp_json_scan_next(&scan)) == RP_JSON_MEMBER && count < MEMBERS_MAX;
			count++) {
			version = version || rp_json_scan_name_is(&scan, "v");
			ttl = ttl || rp_json_scan_name_is(&scan, "ttl_ms");
			if (!rp_json_scan_name_is(&scan, "reply_to"))
				continue;
			/*
			 * Some decoders keep the first of several duplicate members, and others
			 * keep the last.
			 */
			found = found == RP_REPLY_TO_DEFAULT && rp_json_scan_queue(&scan, queue) > 0
					? RP_REPLY_TO_NAMED
					: RP_REPLY_TO_UNCLEAR;
		}
	} else if (!may_precede_object(text)) {
		return RP_REPLY_TO_NONE;
	}
	if (step != RP_JSON_END && may_be_envelope(text))
		return RP_REPLY_TO_UNCLEAR;
	return version && ttl ? found : RP_REPLY_TO_NONE;
}

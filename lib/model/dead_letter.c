/* SPDX-License-Identifier: Apache-2.0 */

/* Parses the JSON line at the start of a dead letter. dead_letter.h describes its purpose. */

#include <string.h>

#include <model/dead_letter.h>
#include <model/json_scan.h>

#define HEAD_BEGINS "{\"v\":1,\"dead_letter\":{"

bool rp_letter_has_head(struct rp_span value)
{
	return value.length > strlen(HEAD_BEGINS) &&
	       memcmp(value.data, HEAD_BEGINS, strlen(HEAD_BEGINS)) == 0;
}

/* Reads the member "dead_letter". Returns false unless the member names a queue. */
static bool read_origin(struct rp_span text, char queue[RP_NAME_BYTES_MAX + 1])
{
	struct rp_json_scan scan;
	bool named = false;

	if (!rp_json_scan_start(&scan, text))
		return false;
	while (rp_json_scan_next(&scan) == RP_JSON_MEMBER) {
		/*
		 * "raw" marks a name that was not UTF-8. The head does not hold its original bytes.
		 */
		if (rp_json_scan_name_is(&scan, "raw") && scan.rest.length > 0 &&
			scan.rest.data[0] == 't')
			return false;
		if (rp_json_scan_name_is(&scan, "queue"))
			named = rp_json_scan_queue(&scan, queue) > 0;
	}
	return named;
}

size_t rp_letter_head_read(struct rp_span value, char queue[RP_NAME_BYTES_MAX + 1])
{
	struct rp_json_scan scan;
	enum rp_json_step step;
	const uint8_t *end;
	bool named = false;

	if (!rp_letter_has_head(value))
		return 0;
	end = memchr(value.data, '\n', RP_MIN(value.length, RP_LETTER_HEAD_BYTES_MAX));
	if (!end || !rp_json_scan_start(
			    &scan, (struct rp_span){value.data, (size_t)(end - value.data)}))
		return 0;
	while ((step = rp_json_scan_next(&scan)) == RP_JSON_MEMBER) {
		if (rp_json_scan_name_is(&scan, "dead_letter"))
			named = read_origin(scan.rest, queue);
	}
	return named && step == RP_JSON_END ? (size_t)(end - value.data) + 1 : 0;
}

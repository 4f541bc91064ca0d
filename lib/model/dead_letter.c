/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Parses the JSON line at the start of a dead letter. dead_letter.h describes its purpose.
 */

#include <string.h>

#include <jansson.h>

#include <model/key.h>
#include <model/dead_letter.h>

#define HEAD_BEGINS "{\"v\":1,\"dead_letter\":{"

bool rp_letter_has_head(struct rp_span value)
{
	return value.length > strlen(HEAD_BEGINS) &&
	       memcmp(value.data, HEAD_BEGINS, strlen(HEAD_BEGINS)) == 0;
}

size_t rp_letter_head_read(struct rp_span value, char queue[RP_NAME_BYTES_MAX + 1])
{
	json_t *head, *letter, *name;
	const uint8_t *end;
	size_t length = 0;

	if (!rp_letter_has_head(value))
		return 0;
	end = memchr(value.data, '\n', RP_MIN(value.length, RP_LETTER_HEAD_BYTES_MAX));
	if (!end)
		return 0;
	/* The message key in the head may contain zero bytes. */
	head = json_loadb(
		(const char *)value.data, (size_t)(end - value.data), JSON_ALLOW_NUL, NULL);
	letter = json_object_get(head, "dead_letter");
	name = json_object_get(letter, "queue");
	/* "raw" marks a name that was not UTF-8. The head does not hold its original bytes. */
	if (!json_is_true(json_object_get(letter, "raw")) && json_is_string(name) &&
		rp_queue_name_is_valid((struct rp_span){
			(const uint8_t *)json_string_value(name), json_string_length(name)})) {
		memcpy(queue, json_string_value(name), json_string_length(name) + 1);
		length = (size_t)(end - value.data) + 1;
	}
	json_decref(head);
	return length;
}

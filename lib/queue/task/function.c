/* SPDX-License-Identifier: Apache-2.0 */

/* Finds the function that a task calls. See function.h. */

#include <strings.h>

#include <model/subject.h>
#include <queue/base/frame.h>
#include <queue/fields.h>
#include <queue/task/function.h>

/* Removes a word, in any letter case, from the front of a text. Returns false if it is missing. */
static bool take_word(struct rp_span *text, const char *word)
{
	size_t length = strlen(word);

	if (text->length < length || strncasecmp((const char *)text->data, word, length) != 0)
		return false;
	span_take(text, length);
	return true;
}

static bool is_blank(uint8_t c)
{
	return c == ' ' || c == '\t';
}

/* Returns the value of a parameter of a content type if its name is `function`. */
static struct rp_span function_of_parameter(struct rp_span parameter)
{
	size_t length = 0;

	while (parameter.length > 0 && is_blank(parameter.data[0]))
		span_take(&parameter, 1);
	if (!take_word(&parameter, "function="))
		return (struct rp_span){0};
	take_word(&parameter, "\"");
	while (length < parameter.length && parameter.data[length] != '"' &&
		!is_blank(parameter.data[length]))
		length++;
	return (struct rp_span){parameter.data, length};
}

struct rp_span task_function_name(struct rp_span headers)
{
	struct rp_span name = {0};
	struct rp_header header;

	while (rp_headers_next(&headers, &header)) {
		if (!take_word(&header.name, "content-type") || header.name.length > 0)
			continue;
		rp_subject_cut(&header.value, ';');
		while (header.value.data && name.length == 0)
			name = function_of_parameter(rp_subject_cut(&header.value, ';'));
		break;
	}
	return name;
}

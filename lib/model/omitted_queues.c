/* SPDX-License-Identifier: Apache-2.0 */

/* Describes the queues whose items a snapshot lacks. See omitted_queues.h. */

#include <stdio.h>
#include <string.h>

#include <base/util/escape.h>
#include <model/omitted_queues.h>

/* A longer name is cut. No name begins so late that this much and the count would not fit. */
#define NAME_TEXT_BYTES 260
#define NAMES_BYTES_MAX (RP_OMITTED_QUEUES_TEXT_BYTES - NAME_TEXT_BYTES - 40)

void rp_omitted_queues_describe(struct rp_span list, char text[RP_OMITTED_QUEUES_TEXT_BYTES])
{
	size_t length = 0, unnamed = 0, first = 0;
	char name[NAME_TEXT_BYTES];

	text[0] = '\0';
	for (size_t end = 0; end < list.length; end++) {
		if (list.data[end] != RP_OMITTED_QUEUES_SEPARATOR)
			continue;
		if (length < NAMES_BYTES_MAX)
			length += (size_t)snprintf(text + length,
				RP_OMITTED_QUEUES_TEXT_BYTES - length, "%s\"%s\"",
				length > 0 ? ", " : "",
				rp_escape(name, sizeof(name), list.data + first, end - first));
		else
			unnamed++;
		first = end + 1;
	}
	if (unnamed > 0)
		snprintf(text + length, RP_OMITTED_QUEUES_TEXT_BYTES - length, " and %zu more",
			unnamed);
}

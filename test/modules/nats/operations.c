/* SPDX-License-Identifier: Apache-2.0 */

/* Reads what a NATS listener has sent. See operations.h. */

#include <stdlib.h>

#include <base/util/assert.h>

#include "operations.h"

static bool is_control_line(struct rp_span line)
{
	return rp_span_starts_with(line, "INFO {") || rp_span_starts_with(line, "-ERR '") ||
	       rp_span_is(line, "PING") || rp_span_is(line, "PONG") || rp_span_is(line, "+OK");
}

bool operation_read(struct operation *op, struct rp_span output)
{
	const uint8_t *line_end = memmem(output.data, output.length, "\r\n", 2);
	struct rp_span line;

	if (!line_end)
		return false;
	line = (struct rp_span){output.data, (size_t)(line_end - output.data)};
	*op = (struct operation){line, {line_end + 2, 0}, line.length + 2};
	RP_ASSERT(!memchr(line.data, '\n', line.length) && !memchr(line.data, '\r', line.length));
	if (!rp_span_starts_with(line, "MSG ") && !rp_span_starts_with(line, "HMSG ")) {
		RP_ASSERT(is_control_line(line));
		return true;
	}
	op->data.length = strtoul(memrchr(line.data, ' ', line.length), NULL, 10);
	op->bytes += op->data.length + 2;
	if (op->bytes > output.length)
		return false;
	RP_ASSERT(memcmp(op->data.data + op->data.length, "\r\n", 2) == 0);
	return true;
}

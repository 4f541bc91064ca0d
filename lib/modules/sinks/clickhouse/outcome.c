/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Classifies ClickHouse's responses to inserts. The server's function errorCodeToName() gives the
 * name of each code. This file does no I/O.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <modules/sinks/clickhouse/clickhouse_priv.h>

/* clang-format off */

/* A row cannot be parsed, does not fit its column, or violates a constraint. */
static const uint16_t row_codes[] = {
	6, 20, 25, 26, 27, 32, 33, 34, 38, 41, 53, 69, 70, 72, 117, 128, 130, 131, 190, 321, 349, 376,
	377, 407, 441, 467, 469, 563, 632, 675, 676, 691,
};

/* The server has refused the insert for a reason that no row causes. */
static const uint16_t server_codes[] = {
	/* a missing database, table, column, dictionary or cluster, or one that is being loaded */
	8, 16, 47, 60, 81, 156, 218, 667, 695, 696, 701, 722, 733, 741,
	/* a login, a permission or a setting */
	115, 180, 192, 193, 194, 195, 291, 392, 452, 471, 472, 481, 482, 497, 511, 516, 673, 720, 767,
	/* a read-only server or table, or too few replicas */
	164, 225, 242, 254, 265, 285, 286, 289, 369, 415, 416, 529, 774,
	/* a lock */
	216, 373, 384, 473, 738,
	/* a quota, too many queries, parts or connections, or a full disk */
	201, 202, 203, 243, 252, 364, 439, 574, 692, 700, 745, 749, 762, 776, 1016, 1019, 1020,
};

/* The insert was interrupted, so the server may have stored the rows or may still do so. */
static const uint16_t interrupted_codes[] = {
	/* a timeout, a cancellation or a shutdown */
	159, 160, 236, 341, 394, 677, 735, 1017,
	/* the network, another shard, or ClickHouse Keeper */
	23, 24, 86, 95, 96, 198, 209, 210, 244, 279, 297, 319, 410, 519, 659, 904, 999, 1000,
	/* the disk or the object storage */
	74, 75, 76, 77, 107, 172, 204, 274, 275, 294, 425, 499, 500, 586, 660, 693, 707,
};

/* The server lacks memory for the batch. */
static const uint16_t memory_codes[] = {173, 241, 777, 778};

/* clang-format on */

static bool is_listed(unsigned long code, const uint16_t *codes, size_t count)
{
	for (size_t i = 0; i < count; i++)
		if (codes[i] == code)
			return true;
	return false;
}

#define IS_LISTED(code, codes) is_listed(code, codes, RP_ARRAY_SIZE(codes))

/* Returns the start of ClickHouse's exception in a response, or NULL if there is none. */
static const char *exception_of(const struct ch_http_response *a)
{
	const char *text = a->status ? strstr(a->body, "Code: ") : NULL;

	return text && strstr(text, "Exception") ? text : NULL;
}

/* These codes also have other causes, so the text decides. */
static bool lacks_column(unsigned long code, const char *text)
{
	if (code == 117)
		return strstr(text, "DB::Exception: Unknown field found") ||
		       strstr(text, "DB::Exception: Unexpected number of elements in named tuple");
	return code == 16 || (code == 10 && strstr(text, "Tuple doesn't have element"));
}

bool ch_response_is_ok(const struct ch_http_response *a)
{
	return a->status == 200 && a->has_own_header;
}

enum ch_outcome ch_outcome_of(const struct ch_http_response *a)
{
	const char *text = exception_of(a);
	unsigned long code = text ? strtoul(text + strlen("Code: "), NULL, 10) : 0;
	/* The table has accepted the rows, and the error may be one of the view's own query. */
	bool is_of_view = text && strstr(text, "while pushing to view");

	/* The response to an insert has no body, and a failure after the headers has one. */
	if (ch_response_is_ok(a) && a->body[0] == '\0')
		return CH_OUTCOME_DONE;
	/* Status 413 is a proxy's limit on the size of a request. */
	if (!text)
		return a->status == 413 ? CH_OUTCOME_UNCLEAR : CH_OUTCOME_UNKNOWN;
	if (lacks_column(code, text) && !is_of_view)
		return CH_OUTCOME_NO_COLUMN;
	/* Code 252 otherwise means too many parts, which merges will reduce. */
	if (code == 252 && strstr(text, "Too many partitions"))
		return CH_OUTCOME_UNCLEAR;
	/* Old servers report an unknown Enum value as a logical error. */
	if (IS_LISTED(code, row_codes) || (code == 49 && strstr(text, "Unknown element '")))
		return is_of_view ? CH_OUTCOME_UNCLEAR : CH_OUTCOME_INVALID_ROW;
	if (IS_LISTED(code, memory_codes))
		return CH_OUTCOME_TOO_LARGE;
	if (IS_LISTED(code, interrupted_codes))
		return CH_OUTCOME_UNKNOWN;
	return IS_LISTED(code, server_codes) ? CH_OUTCOME_RETRY : CH_OUTCOME_UNCLEAR;
}

void ch_error_format(const struct ch_http_response *a, char text[CH_ERROR_SIZE])
{
	const char *exception = exception_of(a);
	const char *line = exception ?: a->body + strspn(a->body, " \t\r\n");
	int length = (int)strcspn(line, "\r\n");

	if (a->status == 0)
		snprintf(text, CH_ERROR_SIZE, "%s", a->error);
	else if (exception)
		snprintf(text, CH_ERROR_SIZE, "%.*s", length, line);
	else if (a->status == 200 && !a->has_own_header)
		snprintf(text, CH_ERROR_SIZE,
			"the response has the HTTP status 200, but no X-ClickHouse- header, and so is not from ClickHouse; check clickhouse_url, and let a proxy pass those headers on");
	else
		snprintf(text, CH_ERROR_SIZE,
			"the response has the HTTP status %ld, and is not from ClickHouse: %.*s",
			a->status, length, line);
}

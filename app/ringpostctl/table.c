/* SPDX-License-Identifier: Apache-2.0 */

/* Collects the rows of a table and prints them with aligned columns; see table.h. */

#include <inttypes.h>
#include <locale.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <wchar.h>

#include <base/util/node_name.h>
#include <base/util/units.h>

#include "client.h"
#include "table.h"

/* The number of spaces between columns. */
#define GAP 2

void table_init(struct table *t, const struct table_column *columns)
{
	*t = (struct table){.columns = columns};
	while (t->column_count < TABLE_COLUMNS_MAX && columns[t->column_count].heading)
		t->column_count++;
	for (unsigned i = 0; i < t->column_count; i++)
		snprintf(t->row[i], TABLE_CELL_SIZE, "%s", columns[i].heading);
}

/* Moves the last row to the earlier ones. */
static void row_store(struct table *t)
{
	for (unsigned c = 0; c < t->column_count; c++) {
		char cell[RP_ESCAPE_BYTES(TABLE_CELL_SIZE)];

		rp_escape(cell, sizeof(cell), t->row[c], strlen(t->row[c]));
		rp_bytebuf_append(&t->earlier, cell, strlen(cell) + 1);
		t->widths[c] = RP_MAX(t->widths[c], text_width(cell));
		t->row[c][0] = '\0';
	}
}

char (*table_row(struct table *t))[TABLE_CELL_SIZE]
{
	row_store(t);
	return t->row;
}

size_t text_width(const char *text)
{
	static locale_t utf8;
	size_t width = 0, n;
	locale_t before;
	wchar_t c;

	if (!utf8)
		utf8 = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
	before = uselocale(utf8);
	/* On a host without the locale, each remaining byte counts as one column. */
	for (; (ssize_t)(n = mbrtowc(&c, text, strlen(text), &(mbstate_t){0})) > 0; text += n)
		width += wcwidth(c) < 0 ? 1 : (size_t)wcwidth(c);
	uselocale(before);
	return width + strlen(text);
}

void table_print(struct table *t)
{
	row_store(t);
	for (size_t at = 0; at < t->earlier.length;) {
		for (unsigned c = 0; c < t->column_count; c++) {
			const char *cell = (const char *)t->earlier.data + at;
			int padding = (int)(t->widths[c] - text_width(cell));
			bool right = t->columns[c].alignment == ALIGN_RIGHT;

			printf("%*s%s%*s", (c > 0 ? GAP : 0) + (right ? padding : 0), "", cell,
				!right && c + 1 < t->column_count ? padding : 0, "");
			at += strlen(cell) + 1;
		}
		putchar('\n');
	}
	table_free(t);
}

void table_free(struct table *t)
{
	rp_bytebuf_free(&t->earlier);
}

const char *text_node(char text[TABLE_CELL_SIZE], uint64_t node)
{
	snprintf(text, TABLE_CELL_SIZE, "%s", node ? RP_NODE_NAME(node) : "-");
	return text;
}

static uint64_t own_node;

void table_set_own_node(uint64_t node)
{
	own_node = node;
}

const char *text_place(char text[TABLE_CELL_SIZE], uint64_t node)
{
	return node && node == own_node ? strcpy(text, "this node") : text_node(text, node);
}

const char *text_bytes(char text[TABLE_CELL_SIZE], uint64_t bytes)
{
	static const char units[] = "KMGTPE";
	double v = (double)bytes;
	size_t u = 0;

	if (bytes < 10000) {
		snprintf(text, TABLE_CELL_SIZE, "%" PRIu64, bytes);
		return text;
	}
	for (v /= 1024; v >= 1000 && units[u + 1]; v /= 1024)
		u++;
	snprintf(text, TABLE_CELL_SIZE, v < 100 ? "%.1f%c" : "%.0f%c", v, units[u]);
	return text;
}

const char *text_ns(char text[TABLE_CELL_SIZE], uint64_t ns)
{
	uint64_t s = ns / RP_NS_PER_S;

	if (ns < RP_NS_PER_MS)
		snprintf(text, TABLE_CELL_SIZE, "%" PRIu64 "us", (ns + 500) / 1000);
	else if (ns < RP_NS_PER_S)
		snprintf(text, TABLE_CELL_SIZE, ns < 100 * RP_NS_PER_MS ? "%.1fms" : "%.0fms",
			(double)ns / 1e6);
	else if (s < 120)
		snprintf(text, TABLE_CELL_SIZE, "%.1fs", (double)ns / 1e9);
	else if (s < 120 * 60)
		snprintf(text, TABLE_CELL_SIZE, "%" PRIu64 "m", s / 60);
	else if (s < 48 * 3600)
		snprintf(text, TABLE_CELL_SIZE, "%" PRIu64 "h", s / 3600);
	else
		snprintf(text, TABLE_CELL_SIZE, "%" PRIu64 "d", s / 86400);
	return text;
}

const char *text_age(char text[TABLE_CELL_SIZE], uint64_t ns)
{
	return ns ? text_ns(text, ns) : strcpy(text, "-");
}

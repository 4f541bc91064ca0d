/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Text tables with aligned columns, and short formats for nodes, sizes and durations. */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/bytebuf.h>

#define TABLE_COLUMNS_MAX 16
/** A cell has space for any name or key, and for an error message. */
#define TABLE_CELL_SIZE 1024

enum table_alignment {
	ALIGN_LEFT,
	ALIGN_RIGHT,
};

/** One column of a table. */
struct table_column {
	const char *heading;
	enum table_alignment alignment;
};

/** A table under construction. The first row holds the headings. */
struct table {
	const struct table_column *columns;
	unsigned column_count;
	char row[TABLE_COLUMNS_MAX][TABLE_CELL_SIZE]; /**< The last row, which the caller fills. */
	struct rp_bytebuf earlier; /**< The cells of the other rows, each escaped and terminated. */
	size_t widths[TABLE_COLUMNS_MAX];
};

/**
 * Starts a table.
 *
 * @param columns The columns, up to the first without a heading. The array must outlive the table.
 */
void table_init(struct table *t, const struct table_column *columns);
/** Appends a row and returns its empty cells, which are valid until the next call. */
char (*table_row(struct table *t))[TABLE_CELL_SIZE];

/** Prints a whole table on standard output, with escaped cells, and frees the table. */
void table_print(struct table *t);

/** Returns the number of columns that escaped UTF-8 text occupies on a terminal. */
size_t text_width(const char *text);

/** Frees a table without printing it. */
void table_free(struct table *t);

/**
 * Formats a node for a cell as its name, as its id if the name is unknown, or as "-" for the id 0.
 * Returns `text`.
 */
const char *text_node(char text[TABLE_CELL_SIZE], uint64_t node);

/** Makes text_place() call a node "this node". A command that shows only that node does so. */
void table_set_own_node(uint64_t node);

/** Formats the node of a queue or a consumer as text_node() does, or as "this node". */
const char *text_place(char text[TABLE_CELL_SIZE], uint64_t node);

/** Formats a size in binary units, such as "914", "14.2K" or "3.1M". Returns `text`. */
const char *text_bytes(char text[TABLE_CELL_SIZE], uint64_t bytes);

/** Formats a duration, such as "85us", "1.2ms", "3.0s", "5m", "2h" or "4d". Returns `text`. */
const char *text_ns(char text[TABLE_CELL_SIZE], uint64_t ns);

/** Formats a duration as text_ns() does, or as "-" if the duration is 0. Returns `text`. */
const char *text_age(char text[TABLE_CELL_SIZE], uint64_t ns);

/** Returns the ending of a noun that follows `count`: "s", or "" after 1. */
static inline const char *text_plural(uint64_t count)
{
	return count == 1 ? "" : "s";
}

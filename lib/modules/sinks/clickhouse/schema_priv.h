/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The ranges of a table's columns. ClickHouse wraps, clamps or cuts off a number, a date or a time
 * that its column cannot store, and has no setting against that, so the sink checks each row.
 * schema.c reads the types of the columns, and range.c checks the rows. Neither file does I/O.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/bytebuf.h>
#include <base/util/span.h>

/** Combines the first two numbers of a server's version. */
#define CH_VERSION(major, minor) ((major)*100u + (minor))

/** How a server reads dates and times. */
struct ch_dialect {
	uint32_t version;     /**< A CH_VERSION(), or 0. */
	bool guesses_formats; /**< The setting date_time_input_format is not `basic`. */
	bool counts_seconds;  /**< An integer for a DateTime64 counts seconds, and not ticks. */
};

enum ch_kind {
	CH_KIND_OTHER, /**< A type without a range, or one that the server checks. */
	CH_KIND_INTEGER,
	CH_KIND_DECIMAL,
	CH_KIND_FLOAT,	/**< A number with the range of a C float. */
	CH_KIND_DOUBLE, /**< A number with the range of a C double. */
	CH_KIND_DATE,
	CH_KIND_DATETIME,
	CH_KIND_TIME,  /**< A number of hours, minutes and seconds. */
	CH_KIND_ARRAY, /**< The only part is the type of the elements. */
	CH_KIND_MAP,   /**< The parts are the types of the keys and of the values. */
	CH_KIND_TUPLE, /**< The parts are the fields. A table is a tuple of its columns. */
};

/** A type, without Nullable and the other wrappers that do not change its JSON. */
struct ch_type {
	enum ch_kind kind;
	const char *type_name; /**< Static, such as "UInt8". Only a scalar has a name. */
	char *field;	       /**< The name within a tuple, or NULL. */
	size_t field_length;
	/**
	 * The positions of the field that followed this one, and of the part that came first, in
	 * the last row.
	 */
	uint32_t next_field, first_field;

	struct ch_type *parts;
	uint32_t part_count, part_capacity;

	/** An integer's largest magnitudes in decimal: above 0, and below 0. */
	const char *positive_max, *negative_max;
	size_t max_digits; /**< The length of `positive_max`. */
	/** A string names an element of an Enum, even if it looks like a number. */
	bool has_names;
	/** An Enum without Nullable or a DEFAULT would turn null into its first element. */
	bool refuses_null;

	int precision, scale; /**< A Decimal's digits in all, and after the point. */

	/** The range of a date or a time, in seconds. */
	int64_t min_s, max_s;
	double integer_s;     /**< The seconds that an unquoted 1 stands for. */
	bool has_fractions;   /**< The type is a DateTime64 or a Time64. */
	bool guesses_formats; /**< As in struct ch_dialect. */
};

/**
 * Reads the response to DESCRIBE TABLE, in the format TabSeparated.
 *
 * @return A tuple, or CH_KIND_OTHER if no column has a range. ch_type_fini() must follow.
 */
struct ch_type ch_schema_parse(const char *description, const struct ch_dialect *dialect);

/** Frees the parts of a type. */
void ch_type_fini(struct ch_type *type);

/** Returns the seconds from 1970 to the start of a day in UTC. The month and day begin at 1. */
int64_t ch_day_start_s(int year, int month, int day);

/** A value that its column cannot store. The strings live as long as the schema. */
struct ch_misfit {
	const char *column, *type_name;
	bool is_null;
	/**
	 * A decimal has more places than its column. The check also sets this field if it passes.
	 */
	bool needs_rounding;
};

/**
 * Checks the rows of a message. A value of a wrong form passes, because the server refuses it.
 *
 * @param rows A CH_ROW_OBJECT of row_priv.h.
 * @param misfit Receives the first value that is out of range, if the result is false.
 */
bool ch_rows_fit(struct ch_type *schema, struct rp_span rows, struct ch_misfit *misfit);

/** Appends rows that have passed ch_rows_fit() to `out`, with each decimal rounded to its scale. */
void ch_rows_round(struct ch_type *schema, struct rp_span rows, struct rp_bytebuf *out);

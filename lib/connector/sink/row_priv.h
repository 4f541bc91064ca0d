/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <base/util/units.h>

/** The classification of a message's value by its structure. */
enum sink_row {
	SINK_ROW_EMPTY,	 /**< Only whitespace. */
	SINK_ROW_OBJECT, /**< One or more JSON objects in sequence. */
	SINK_ROW_BAD,
};

/**
 * Checks that a value consists of objects whose strings, braces and brackets are all closed. An
 * unclosed value could swallow the following rows of its batch. Full JSON validation is left to the
 * server.
 */
enum sink_row sink_row_outline(struct rp_span value);

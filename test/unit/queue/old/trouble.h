/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What the cases share that clusters in trouble found. */

#include <stdio.h>

#include "rules.h"

/* Node 1 dispatches from now on, by a claim that node 0 hears of. */
static inline void taken_by_1(struct cluster *c)
{
	char text[64];

	snprintf(text, sizeof(text), "102;epoch=%u", info_of(c, 0, Q).epoch + 1);
	publish_record(c, Q, text);
	cluster_run(c, MS);
	assert_true(info_of(c, 1, Q).dispatching);
	assert_false(info_of(c, 0, Q).dispatching);
}

static inline void shows(const struct client *cl, const uint64_t *values, unsigned count)
{
	unsigned n = 0;

	for (unsigned i = 0; i < cl->event_count; i++) {
		if (cl->events[i].deleted)
			continue;
		assert_true(n < count);
		assert_int_equal(cl->events[i].value, values[n]);
		n++;
	}
	assert_int_equal(n, count);
}

#define SHOWS(cl, ...) \
	shows(cl, (const uint64_t[]){__VA_ARGS__}, sizeof((uint64_t[]){__VA_ARGS__}) / 8)

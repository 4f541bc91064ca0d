/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The wait of one response for output space, in both HTTP versions.
 *
 * Several senders can share a response, such as the consumers on one Watch call. Every refused
 * sender depends on the response's one `space` callback, so only that callback ends the wait.
 * Smaller messages may overtake a waiting message, but not for so long that they starve it.
 */

#include <stdbool.h>
#include <stddef.h>

#include <base/util/units.h>

struct http_space_wait {
	size_t wanted_bytes;	/**< The space that triggers the callback, or 0 if nobody waits. */
	size_t overtaken_bytes; /**< The bytes that have been admitted since the wait began. */
};

/** Begins or extends a wait, so that the callback leaves at least `bytes` of space. */
static inline void http_space_wait_for(struct http_space_wait *w, size_t bytes)
{
	w->wanted_bytes = RP_MAX(w->wanted_bytes, bytes);
}

/**
 * Decides whether a message may be sent now, and begins or extends the wait if not.
 * @param space The bytes that can be sent now.
 * @param enough The space that admits a message of any length. The client must free this much
 *               without receiving further output.
 */
static inline bool http_space_admit(
	struct http_space_wait *w, size_t length, size_t space, size_t enough)
{
	size_t wanted = RP_MAX(RP_MIN(length, enough), (size_t)1);

	if (space < wanted || w->overtaken_bytes > enough) {
		http_space_wait_for(w, wanted);
		return false;
	}
	if (w->wanted_bytes > 0)
		w->overtaken_bytes += length;
	return true;
}

/** Ends the wait if `space` satisfies it. Returns true if the caller must now make the callback. */
static inline bool http_space_wait_end(struct http_space_wait *w, size_t space)
{
	if (w->wanted_bytes == 0 || space < w->wanted_bytes)
		return false;
	*w = (struct http_space_wait){0};
	return true;
}

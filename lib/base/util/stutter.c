/* SPDX-License-Identifier: Apache-2.0 */

/* Measures the time that a thread loses in stalls; see stutter.h. */

#include <stdbool.h>

#include <base/util/stutter.h>

/* Shorter delays come from a busy scheduler, or from a CPU quota that the process has used up. */
#define STALL_NS_MIN (100 * RP_NS_PER_MS)
/* A thread that has run for a quarter of the time is busy, and may share its CPU with others. */
#define BUSY_DIVISOR 4
/* The average covers about this time. A stall counts for at most an eighth of it. */
#define WINDOW_NS (16 * RP_NS_PER_S)
#define STALL_NS_MAX (WINDOW_NS / 8)

#define SHARE_SLIGHT 0.1
#define SHARE_SEVERE 0.25
/* The limit lets a thread recover within half a minute, however bad its stalls have been. */
#define SHARE_MAX 0.5

/* Moves the average towards `share`, which has applied for `duration_ns`. */
static void average_in(struct rp_stutter *s, double share, uint64_t duration_ns)
{
	double weight = (double)RP_MIN(duration_ns, STALL_NS_MAX) / (double)WINDOW_NS;

	s->lost_share = RP_MIN(s->lost_share + (share - s->lost_share) * weight, SHARE_MAX);
}

void rp_stutter_tick(struct rp_stutter *s, uint64_t now_ns, uint64_t cpu_ns)
{
	uint64_t elapsed_ns = s->tick_ns != 0 ? now_ns - s->tick_ns : 0;
	bool is_late = elapsed_ns >= RP_STUTTER_TICK_NS + STALL_NS_MIN;
	bool was_busy = cpu_ns - s->cpu_ns >= elapsed_ns / BUSY_DIVISOR;

	s->tick_ns = now_ns;
	s->cpu_ns = cpu_ns;
	if (!is_late || was_busy) {
		average_in(s, 0, elapsed_ns);
		return;
	}
	s->stall_ns = elapsed_ns - RP_STUTTER_TICK_NS;
	average_in(s, 0, RP_STUTTER_TICK_NS);
	average_in(s, 1, s->stall_ns);
}

enum rp_stutter_level rp_stutter_level(const struct rp_stutter *s)
{
	if (s->lost_share > SHARE_SEVERE)
		return RP_STUTTER_SEVERE;
	return s->lost_share > SHARE_SLIGHT ? RP_STUTTER_SLIGHT : RP_STUTTER_NONE;
}

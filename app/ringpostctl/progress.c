/* SPDX-License-Identifier: Apache-2.0 */

/* Draws the progress bar of progress.h. */

#include <stdio.h>
#include <unistd.h>

#include <base/loop/loop.h>
#include <base/util/units.h>

#include "progress.h"
#include "table.h"

#define BAR "##############################"
#define BAR_WIDTH ((int)sizeof(BAR) - 1)
#define INTERVAL_NS (100 * RP_NS_PER_MS)

/* The time at which the visible bar was drawn, or 0. */
static uint64_t drawn_ns;

void progress_show(const char *what, uint64_t done_bytes, uint64_t total_bytes)
{
	double share = done_bytes < total_bytes ? (double)done_bytes / (double)total_bytes : 1;
	char done[TABLE_CELL_SIZE], total[TABLE_CELL_SIZE];
	uint64_t now_ns = rp_loop_clock_ns();

	if ((drawn_ns && now_ns - drawn_ns < INTERVAL_NS) || !isatty(STDERR_FILENO))
		return;
	drawn_ns = now_ns;
	fprintf(stderr, "\r%-18s [%-*.*s] %3d%% %s of %s\033[K", what, BAR_WIDTH,
		(int)(share * BAR_WIDTH), BAR, (int)(share * 100), text_bytes(done, done_bytes),
		text_bytes(total, RP_MAX(done_bytes, total_bytes)));
}

void progress_clear(void)
{
	if (drawn_ns)
		fputs("\r\033[K", stderr);
	drawn_ns = 0;
}

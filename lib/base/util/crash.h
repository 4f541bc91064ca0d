/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The report of a fatal signal, which includes the abort() of a failed assertion.
 * docs/how-to/troubleshooting.md shows how to turn its stack trace into source lines.
 */

#include <signal.h>

/**
 * Makes a fatal signal write the version, the signal, the thread and a stack trace to standard
 * error, after the queued log lines. The signal then ends the process as usual, within three
 * seconds even if the output has stalled. A signal that has a handler, such as a sanitizer's, keeps
 * that handler.
 *
 * A program calls this function once on its main thread, and a library never. Only that thread can
 * report an overflow of its stack.
 */
void rp_crash_report_install(void);

/**
 * Fills the signal mask for a helper thread. The mask blocks all signals except the fatal ones,
 * which would otherwise bypass the report, and SIGURG, which makes a thread drop its privileges.
 * Any thread may call this function.
 */
void rp_crash_helper_mask(sigset_t *blocked);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The input of the shell. DPDK's line editor provides editing, history and completion. A process
 * has one terminal, which only the main thread uses.
 */

#include <stdbool.h>
#include <stddef.h>

struct terminal_ops {
	/** Executes a line. Returns false to stop reading. */
	bool (*execute)(const char *line);
	/** Writes the possible last words of an unfinished line, each followed by a space. */
	void (*complete)(const char *line, char *words, size_t size);
};

/** Takes over the standard input and prints the first prompt. Returns false if memory is short. */
bool terminal_open(const struct terminal_ops *ops);

/** Waits for input and executes complete lines. Returns false at the end of the input. */
bool terminal_read(int timeout_ms);

/** Prints the prompt and the unfinished line again, after other output. */
void terminal_redisplay(void);

/** Restores the terminal's settings, if terminal_open() has changed them. */
void terminal_close(void);

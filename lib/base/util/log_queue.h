/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Keeps the threads of a node from waiting for the reader of the log.
 *
 * Any output can block: a pipe or a socket whose reader has stalled, a terminal after Ctrl-S, a
 * file on a disk that hangs, and the log function of a program that embeds a node. A line goes
 * straight to a pipe or a socket that has space. Every other line waits in a queue, which a
 * *writer thread* empties. A line that finds the queue full is dropped and counted, and the log
 * reports the number when the output works again.
 *
 * The process has one queue. The writer thread lasts as long as the process, and exit() waits for
 * the queued lines.
 */

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

/** Receives a line without its newline, on the writer thread. The function may change the line. */
typedef void (*rp_log_queue_reader_fn)(char *line);

/**
 * Starts the writer thread unless it runs already, and chooses the output. Only the thread that
 * creates the node may call this function.
 *
 * @param reader Receives the lines in place of standard error. May be NULL.
 * @return A line-buffered stream that never blocks, and that any thread may use until the process
 *   ends. NULL with errno set if threads or memory have run out.
 */
FILE *rp_log_queue_open(rp_log_queue_reader_fn reader);

/**
 * Waits until the lines so far have been written, but gives up after 2 s without progress, and
 * after 10 s in all. Any thread may call this function, also if the queue is not open.
 */
void rp_log_queue_flush(void);

/**
 * Moves the writer thread to the CPUs of the calling thread, so that it never interrupts a shard.
 * Does nothing if the queue is not open.
 */
void rp_log_queue_share_cpus(void);

/** Returns the lines that have found the queue full, or could not be written. Any thread. */
uint64_t rp_log_queue_dropped_lines(void);

/**
 * NULL until the queue is open. A failed assertion or a crash then calls this function, which waits
 * briefly for the queued lines, and returns false if the output has stalled. assert.c defines the
 * variable, so that programs without a node need no queue.
 */
extern bool (*rp_log_flush_before_abort)(void);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Configures jemalloc, whose background thread returns freed memory to the kernel. The program
 * chooses the allocator, so a sanitizer build or a program that embeds a node may have another one.
 */

/**
 * Starts the background thread, if the program has jemalloc. The thread inherits the caller's CPUs
 * and privileges. It blocks all signals, so it cannot be made to drop privileges later.
 */
void node_heap_start(void);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Finds out whether a file with credentials can be read. Any thread may call the functions. */

#include <stdbool.h>

/** Returns true if a path names a FIFO. Opening a FIFO blocks until a writer appears. */
bool control_file_is_fifo(const char *path);

/**
 * Reads a file and discards its contents. A thread calls this function in the place of another
 * thread that must not block, because the function blocks for as long as the file system hangs.
 *
 * @param path The file, or "" for none.
 * @return 0, -ESPIPE for a FIFO, or another -errno.
 */
int control_file_probe(const char *path);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Prints the status of a task for people. A status is the JSON of docs/reference/tasks.md, whose
 * texts come from workers and callers, and are escaped for the terminal.
 */

#include <jansson.h>

/** Returns the text of an object's member, or "" if there is no such text. */
const char *member_text(const json_t *object, const char *name);

/** Prints the code, the reason and the frame of the member `error`, without a line feed. */
void task_error_print(const json_t *error);

/** Prints a status with its history and its traceback. */
void task_status_print(const json_t *task);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Shows the settings of a queue for `queue show`, and deletes them for `queue remove`. */

#include <jansson.h>
#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include "client.h"

/** Returns the settings of a queue, which the caller frees, or NULL after printing the failure. */
Ringpost__V1__SettingsReply *settings_fetch(struct client *c, char *queue);

/** Prints a table of the settings with their values and their sources. */
void settings_print(const Ringpost__V1__SettingsReply *settings);

/** Returns a new object with the value and the source of each setting. */
json_t *settings_json(const Ringpost__V1__SettingsReply *settings);

/** Returns true if a name has the characters of a pattern. */
bool is_pattern(const char *name);

/** Deletes a queue's own definition and its consumers. Returns 0, or 1 after printing a failure. */
int definition_delete(struct client *c, const char *queue);

/** Sets or clears RP_DEFINITION_REMOVING if a queue is a NATS stream. Returns the exit status. */
int definition_mark(struct client *c, const char *queue, bool marks);

/** Prints the fields of a definition. Without `describes_all`, the rare fields are only named. */
void settings_usage(FILE *out, bool describes_all);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Shows the settings of a queue, for `queue show`. */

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

/** Prints the fields of a definition with their help. */
void settings_usage(FILE *out);

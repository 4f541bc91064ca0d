/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Finds out whether a restart would cure a message log that has failed. */

#include <durable/files/files.h>

/** Records that a log has failed with the error `rc`. Any thread may call this function. */
void failure_note(struct rp_durable_files *f, int rc);

/** Tests the disk, and updates the state of a failed log. The function can block for long. */
void failure_review(struct rp_durable_files *f);

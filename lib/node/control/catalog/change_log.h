/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Logs each change of a definition, with its author (docs/how-to/security.md).
 *
 * Only the node that has received a write knows the author, and only the store knows what the write
 * has changed. That node therefore notes all changes while the write is under way, and then logs
 * those with the write's revision. All functions run on the control thread.
 */

#include <kv/mvcc/kv.h>

/** The changes that have been noted. A zeroed struct is empty. */
struct control_changes {
	struct control_change *first, *last;
};

/** Notes an event of the store, unless the event leaves all definitions as they are. */
void control_changes_note(
	struct control_changes *changes, int64_t revision, const struct rp_kv_event *event);

/**
 * Logs one line for each change that a revision has made.
 *
 * @param author The result of rp_audit_actor(), or another subject for the lines.
 */
void control_changes_log(
	const struct control_changes *changes, int64_t revision, const char *author);

/** Frees the changes, and leaves the struct empty. */
void control_changes_clear(struct control_changes *changes);

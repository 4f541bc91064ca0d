/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Shuts a whole cluster down, and starts the cluster again without one of its nodes. */

/**
 * Runs one cold start on a healthy cluster under load, if the scenario has queues on disk and
 * allows failures. A node may return with an old image. The caller starts the missing node.
 */
void cold_starts_run(void);

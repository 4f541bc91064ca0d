/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/**
 * The ordinary key that exists while the restore of a whole backup is unfinished. `ringpostctl
 * restore` keeps its progress in the value, and the nodes start no automatic rebalance meanwhile.
 */
#define RP_RESTORE_KEY "/ringpost-restore"

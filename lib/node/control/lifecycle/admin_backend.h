/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Creates the Admin service (node/admin) and implements the operations that the service needs from
 * the control thread. All functions run on the control thread.
 */

#include <node/control/core/component.h>

/** Creates and destroys the Admin service and the snapshots. */
extern const struct control_component control_admin_backend_component;

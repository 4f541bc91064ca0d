/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Reloads the configuration of a running node, on SIGHUP or on Admin.Reload.
 *
 * A reload is atomic. The first step reads and validates everything that can fail: the
 * configuration file, the password, the certificates and the secrets. The second step passes the
 * new configuration to each component, and cannot fail. All functions run on the control thread.
 */

#include <node/admin/admin.h>
#include <node/control/server/auth.h>
#include <node/control/security/tls.h>

struct control_reload;

/** Creates the component, as component.h describes. */
struct control_reload *control_reload_create(struct control_env *env);

/**
 * Reloads the configuration and logs the outcome.
 *
 * @param result Receives the outcome. Free the result with control_reload_free().
 */
void control_reload(struct control_reload *reload, struct rp_admin_reload *result);

/**
 * Frees the report and the list of changes in the result of a reload. The caller keeps the struct
 * itself.
 */
void control_reload_free(struct rp_admin_reload *result);

/** Frees the reloaded configuration at shutdown. */
extern const struct control_component control_reload_component;

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Tests the files with a node's credentials. Any thread may call the function, which blocks. */

#include <node/conf/conf.h>

/**
 * Loads and discards the secrets, root's password, the certificates and the JWT keys, with the
 * loaders that the start uses.
 *
 * @param report Receives an error for each fault.
 */
void control_credentials_check(const struct rp_conf *conf, struct rp_conf_report *report);

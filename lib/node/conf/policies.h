/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Passes the option queues.policies to a catalog. */

#include <catalog/catalog.h>
#include <node/conf/conf.h>

/**
 * Makes the entries of queues.policies the lowest layer of a catalog, on the catalog's thread. A
 * setting that is newer than the catalog's cluster version is left out, with a warning. The
 * catalog also gets local_prefix and zone_prefix, because no queue under those is automatic.
 */
void rp_conf_set_policies(const struct rp_conf *conf, struct rp_catalog *catalog);

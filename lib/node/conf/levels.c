/* SPDX-License-Identifier: Apache-2.0 */

/* Computes the level of each log component from the options log_level and log_levels. */

#include <node/conf/conf.h>

enum rp_log_level rp_conf_level_of(const struct rp_conf *conf, enum rp_log_component component)
{
	enum rp_log_level result = conf->log_level;

	/* If several entries name the component, the last entry wins. */
	for (unsigned i = 0; i < conf->log_levels.count; i++) {
		enum rp_log_component s;
		enum rp_log_level level;

		if (rp_conf_level_parse(conf->log_levels.items[i], &s, &level) == 0 &&
			s == component)
			result = level;
	}
	return result;
}

void rp_conf_levels_use(const struct rp_conf *conf)
{
	for (unsigned i = 0; i < RP_LOG_COMPONENT_COUNT; i++)
		rp_log_set_component_level(i, rp_conf_level_of(conf, i));
}

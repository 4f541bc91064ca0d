/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Logging. Each line has a component, such as "queue", and a level. Each component has its own
 * threshold, which is RP_LOG_INFO at first.
 *
 *   RP_LOG(RP_LOG_QUEUE, RP_LOG_INFO, "claimed %s", name);
 *
 * Lines go to stderr unless the program installs another sink. Any thread may call these functions.
 * Logging can block, so the data plane logs only rare events and never logs for each packet or
 * message.
 */

#include <stdbool.h>
#include <stdint.h>

enum rp_log_level {
	RP_LOG_CRIT,
	RP_LOG_ERROR,
	RP_LOG_WARNING,
	RP_LOG_INFO,
	RP_LOG_DEBUG,
	RP_LOG_TRACE,
};

/** Lists the log components as X(enum suffix, name in log lines and in the configuration). */
#define RP_LOG_COMPONENTS(X) \
	X(NODE, node)        \
	X(ETCD, etcd)        \
	X(QUEUE, queue)      \
	X(ROUTE, route)      \
	X(LINK, link)        \
	X(TCP, tcp)          \
	X(PORT, port)        \
	X(REPL, repl)        \
	X(GRPC, grpc)        \
	X(CONF, conf)

enum rp_log_component {
#define X(upper, lower) RP_LOG_##upper,
	RP_LOG_COMPONENTS(X)
#undef X
		RP_LOG_COMPONENT_COUNT,
};

/**
 * Receives one line of printable UTF-8 without a newline. The sink runs on the thread that logs.
 */
typedef void (*rp_log_sink_fn)(
	enum rp_log_component component, enum rp_log_level level, const char *text);

/**
 * Installs the function that writes log lines. NULL restores the default, which writes to stderr.
 */
void rp_log_set_sink(rp_log_sink_fn sink);

/**
 * Sets the most verbose level that is logged, for all components. Levels that were set with
 * rp_log_set_component_level() are overwritten.
 */
void rp_log_set_level(enum rp_log_level level);

/** Sets the most verbose level that is logged, for one component. */
void rp_log_set_component_level(enum rp_log_component component, enum rp_log_level level);

/** Returns the most verbose level that the component logs. */
enum rp_log_level rp_log_component_level(enum rp_log_component component);

/** Returns whether the component logs lines of `level`. */
bool rp_log_enabled(enum rp_log_component component, enum rp_log_level level);

/**
 * Returns the static name of a component, such as "queue". `component` must be below
 * RP_LOG_COMPONENT_COUNT.
 */
const char *rp_log_component_name(enum rp_log_component component);

/** Returns the static name of a level, such as "warning". `level` must be a value of the enum. */
const char *rp_log_level_name(enum rp_log_level level);

/** Formats and escapes a line, and passes the line to the sink regardless of the threshold. */
__attribute__((format(printf, 3, 4))) void rp_log(
	enum rp_log_component component, enum rp_log_level level, const char *format, ...);

/** Logs a printf-style line if the level is enabled. Otherwise the arguments are not evaluated. */
#define RP_LOG(component, level, ...)                          \
	do {                                                   \
		if (rp_log_enabled(component, level))          \
			rp_log(component, level, __VA_ARGS__); \
	} while (0)

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The process-wide log levels and log sink. Both are atomic, so any thread can log without a lock.
 */

#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#include <base/util/escape.h>
#include <base/util/journald.h>
#include <base/util/log.h>

/* The control thread writes the levels at startup and on reload. All threads read them. */
static _Atomic int levels[RP_LOG_COMPONENT_COUNT] = {
#define X(upper, lower) [RP_LOG_##upper] = RP_LOG_INFO,
	RP_LOG_COMPONENTS(X)
#undef X
};

static const char *const component_names[RP_LOG_COMPONENT_COUNT] = {
#define X(upper, lower) [RP_LOG_##upper] = #lower,
	RP_LOG_COMPONENTS(X)
#undef X
};

static const char *const level_names[] = {"critical", "error", "warning", "info", "debug", "trace"};

static void stderr_sink(enum rp_log_component component, enum rp_log_level level, const char *text)
{
	fprintf(stderr, "%s[%s] %s: %s\n", rp_journald_prefix(stderr, level),
		component_names[component], level_names[level], text);
}

static _Atomic(rp_log_sink_fn) current_sink = stderr_sink;

void rp_log_set_sink(rp_log_sink_fn sink)
{
	atomic_store(&current_sink, sink ? sink : stderr_sink);
}

void rp_log_set_level(enum rp_log_level level)
{
	for (int s = 0; s < RP_LOG_COMPONENT_COUNT; s++)
		atomic_store_explicit(&levels[s], level, memory_order_relaxed);
}

void rp_log_set_component_level(enum rp_log_component component, enum rp_log_level level)
{
	atomic_store_explicit(&levels[component], level, memory_order_relaxed);
}

enum rp_log_level rp_log_component_level(enum rp_log_component component)
{
	return (enum rp_log_level)atomic_load_explicit(&levels[component], memory_order_relaxed);
}

bool rp_log_enabled(enum rp_log_component component, enum rp_log_level level)
{
	return (int)level <= atomic_load_explicit(&levels[component], memory_order_relaxed);
}

const char *rp_log_component_name(enum rp_log_component component)
{
	return component_names[component];
}

const char *rp_log_level_name(enum rp_log_level level)
{
	return level_names[level];
}

void rp_log(enum rp_log_component component, enum rp_log_level level, const char *format, ...)
{
	char text[1024], escaped[RP_ESCAPE_BYTES(sizeof(text))];
	va_list ap;

	va_start(ap, format);
	vsnprintf(text, sizeof(text), format, ap);
	va_end(ap);
	/* Arguments can contain names that a client chose. Escaping prevents forged log lines. */
	rp_escape(escaped, sizeof(escaped), text, strlen(text));
	atomic_load (&current_sink)(component, level, escaped);
}

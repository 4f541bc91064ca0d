/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Collects the findings of Admin.Diagnose, each with its remedy. */

#include <stdio.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/escape.h>
#include <model/key.h>
#include <node/admin/findings.h>

#define FINDINGS_MAX 512

/** A finding, with the strings that it points to. */
struct finding {
	Ringpost__V1__Finding f;
	char message[1536], remedy[1536], uuid[RP_UUID_TEXT_BYTES + 1];
	char queue[RP_NAME_BYTES_MAX + 1];
	uint64_t lost_peer;
};

struct findings {
	struct finding items[FINDINGS_MAX];
	Ringpost__V1__Finding *list[FINDINGS_MAX];
	uint32_t count;
	struct admin_kinds kinds;
	/** The peers that are lost through each port. */
	struct lost_peers {
		uint64_t nodes[RP_PEERS_MAX];
		uint32_t count;
		const char *example; /**< the message of one peer's condition */
		bool is_named;	     /**< a finding stands for all of these peers */
	} lost[RP_DATAPATH_PORTS_MAX];
	struct finding overflow; /**< receives the findings that do not fit */
};

#define REMEDY(x, ...) snprintf((x)->remedy, sizeof((x)->remedy), __VA_ARGS__)

#define ESCAPED(name)                                            \
	rp_escape((char[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)]){0}, \
		RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX), name, strlen(name))

/** Returns a queue's name, or a placeholder, for a command that an operator will paste. */
const char *finding_shell_word(const char *name);

/** Adds a finding. The caller then writes the remedy into the result. */
__attribute__((format(printf, 4, 5))) struct finding *finding_add(
	struct findings *all, bool error, const char *check, const char *format, ...);

__attribute__((format(printf, 2, 3))) void remedy_append(
	struct finding *x, const char *format, ...);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The result of the restart check, which asks whether the node could start and join its cluster
 * with the files as they are on disk. Admin.Diagnose and Admin.SafeToStop show the result.
 */

#include <stdbool.h>
#include <stdint.h>

#define RP_RESTART_FAULTS_MAX 8

struct rp_restart_fault {
	bool is_error; /**< False for a warning, with which the node may well join. */
	char message[600];
	const char *remedy; /**< A static text. */
};

struct rp_restart_report {
	uint32_t count;
	struct rp_restart_fault faults[RP_RESTART_FAULTS_MAX];
};

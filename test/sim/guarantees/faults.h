/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The faults of a scenario.
 *
 * Each seed uses a random subset of the kinds of faults. The faults come in rounds. A round starts
 * in a healthy cluster and has a few overlapping faults, which prefer a dispatcher or the Raft
 * leader. A round stays within the guarantees: it destroys fewer copies than `min_copies`.
 */

#include "scenario.h"

/** Draws the kinds of faults of the scenario. */
void faults_init(void);

/** Runs one round of faults, and then ends all faults. */
void faults_run_round(void);

/** May lose the result of the final chunk that a requester has just received. */
void faults_on_final_chunk(void);

/** Corrupts some frames while a round runs. Implements sim_hooks.tamper. */
void faults_tamper(uint8_t *bytes, size_t length);

/** Calls `fn` for each kind of fault, with the number of its uses in all seeds. */
void faults_report(void (*fn)(const char *name, uint64_t count));

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Checks what a queue without a deliveries_max does with plain messages that crash their consumers
 * (docs/reference/definitions.md, "Poison messages").
 */

#include <stdbool.h>

/**
 * Gives a suitable queue a poison message, or consumers that crash for another reason. The cluster
 * must be healthy and without work. Returns false if the scenario has no such queue, and otherwise
 * leaves messages that are harmless now, some of which may pause.
 */
bool poison_run(void);

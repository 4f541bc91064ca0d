/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Checks what a queue without a deliveries_max does with plain messages that crash their consumers
 * (docs/reference/definitions.md, "Poison messages").
 */

#include <stdbool.h>

/**
 * Gives a suitable queue either a poison message or a bad deployment. The cluster must be healthy
 * and without work. Returns false if the scenario has no such queue, and otherwise leaves messages
 * that are harmless now, some of which may be parked.
 */
bool poison_run(void);

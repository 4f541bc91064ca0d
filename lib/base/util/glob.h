/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Shell-style wildcard patterns, with which queue policies select queue names.
 *
 * The functions keep no state and run on any thread.
 */

#include <stdbool.h>
#include <stddef.h>

/**
 * Returns whether the whole name matches `pattern`. '*' matches any sequence of bytes, '?' matches
 * one byte, and there is no escape character.
 * @param name `name_length` bytes, which need no terminator.
 */
bool rp_glob_match(const char *pattern, const void *name, size_t name_length);

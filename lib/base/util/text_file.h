/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Reads the small files that people edit: the configuration, passwords, keys and certificates. A
 * file that an editor has saved with a byte order mark or with CRLF reads like a clean one. A file
 * that is not UTF-8 text, such as a key in DER, keeps every byte. The functions run on any thread.
 */

#include <stdbool.h>
#include <stddef.h>

#include <base/util/units.h>

/** The end of an error about a file for which rp_text_is_utf16() is true. */
#define RP_TEXT_UTF16_ERROR "is encoded as UTF-16; save the file as UTF-8"

/**
 * Reads a file up to its end.
 *
 * @param fd Stays open.
 * @param length Receives the length without the terminator.
 * @return A terminated buffer for rp_text_file_free(), or NULL with errno set. A file with more
 *   than `bytes_max` bytes gives EFBIG.
 */
char *rp_text_file_read_fd(int fd, size_t bytes_max, size_t *length);

/** Opens a file, and reads the file as rp_text_file_read_fd() does. */
char *rp_text_file_read(const char *path, size_t bytes_max, size_t *length);

/** Erases and frees the content of a file, which may be NULL. free() suffices without a secret. */
void rp_text_file_free(char *text, size_t length);

/** Returns true if a text begins with a byte order mark of UTF-16, as PowerShell writes one. */
bool rp_text_is_utf16(struct rp_span text);

/** Returns true if a text has a `${NAME}`, which a template's author meant to be replaced. */
bool rp_text_has_placeholder(const char *text);

/** Returns true if a text begins with one of the quotation marks of a word processor. */
bool rp_text_begins_with_curly_quote(const char *text);

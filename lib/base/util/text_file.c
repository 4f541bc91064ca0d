/* SPDX-License-Identifier: Apache-2.0 */

/* Reads small files as people save them. See text_file.h. */

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <base/util/escape.h>
#include <base/util/text_file.h>

#define BYTE_ORDER_MARK "\xef\xbb\xbf"

static bool is_text(const char *text, size_t length)
{
	for (size_t at = 0, n; at < length; at += n) {
		n = isspace((unsigned char)text[at]) ? 1
						     : rp_escape_printable(text + at, length - at);
		if (n == 0)
			return false;
	}
	return true;
}

/*
 * Removes the marks, ends each line with LF alone, and returns the new length. Files that were
 * joined with `cat` have a mark at the start of a later line too.
 */
static size_t clean(char *text, size_t length)
{
	size_t used = 0;

	for (size_t at = 0; at < length; at++) {
		bool begins_line = used == 0 || text[used - 1] == '\n';

		if (begins_line &&
			strncmp(text + at, BYTE_ORDER_MARK, strlen(BYTE_ORDER_MARK)) == 0)
			at += strlen(BYTE_ORDER_MARK) - 1;
		else if (text[at] != '\r')
			text[used++] = text[at];
		else if (text[at + 1] != '\n')
			text[used++] = '\n';
	}
	explicit_bzero(text + used, length - used);
	return used;
}

char *rp_text_file_read_fd(int fd, size_t bytes_max, size_t *length)
{
	/* The extra byte shows that the file is too long, or else takes the terminator. */
	char *text = malloc(bytes_max + 1);
	size_t used = 0;
	ssize_t n;

	if (!text)
		return NULL;
	do {
		n = TEMP_FAILURE_RETRY(read(fd, text + used, bytes_max + 1 - used));
		used += n > 0 ? (size_t)n : 0;
	} while (n > 0 && used <= bytes_max);
	if (n != 0) {
		int error = n < 0 ? errno : EFBIG;

		rp_text_file_free(text, used);
		errno = error;
		return NULL;
	}
	text[used] = '\0';
	*length = is_text(text, used) ? clean(text, used) : used;
	return text;
}

char *rp_text_file_read(const char *path, size_t bytes_max, size_t *length)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC);
	char *text;

	if (fd < 0)
		return NULL;
	text = rp_text_file_read_fd(fd, bytes_max, length);
	close(fd);
	return text;
}

void rp_text_file_free(char *text, size_t length)
{
	if (text)
		explicit_bzero(text, length);
	free(text);
}

bool rp_text_is_utf16(struct rp_span text)
{
	return text.length >= 2 &&
	       (memcmp(text.data, "\xff\xfe", 2) == 0 || memcmp(text.data, "\xfe\xff", 2) == 0);
}

bool rp_text_has_placeholder(const char *text)
{
	const char *start = strstr(text, "${");

	return start && (isalpha((unsigned char)start[2]) || start[2] == '_') && strchr(start, '}');
}

bool rp_text_begins_with_curly_quote(const char *text)
{
	const unsigned char *bytes = (const unsigned char *)text;

	/* These are U+2018 to U+201F. */
	return bytes[0] == 0xe2 && bytes[1] == 0x80 && bytes[2] >= 0x98 && bytes[2] <= 0x9f;
}

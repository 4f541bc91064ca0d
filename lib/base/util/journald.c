/* SPDX-License-Identifier: Apache-2.0 */

/* Marks the lines on standard error with their priorities; see journald.h. */

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <base/util/journald.h>

/** The state of the stream that replaces stderr. The lock of that stream protects the state. */
static struct {
	FILE *original;
	const char *prefix;
	bool is_within_line;
} marker;

/* A child with a redirected stderr inherits the variable too, so the file must match. */
static bool stderr_is_journal(void)
{
	const char *stream = getenv("JOURNAL_STREAM");
	uintmax_t device, inode;
	struct stat st;

	if (!stream || sscanf(stream, "%ju:%ju", &device, &inode) != 2)
		return false;
	return fstat(STDERR_FILENO, &st) == 0 && st.st_dev == device && st.st_ino == inode;
}

const char *rp_journald_prefix(FILE *out, enum rp_log_level level)
{
	static const char *const prefixes[] = {
		[RP_LOG_CRIT] = "<2>",
		[RP_LOG_ERROR] = "<3>",
		[RP_LOG_WARNING] = "<4>",
		[RP_LOG_INFO] = "<6>",
		[RP_LOG_DEBUG] = "<7>",
		[RP_LOG_TRACE] = "<7>",
	};

	return out == stderr && stderr_is_journal() ? prefixes[level] : "";
}

static ssize_t marker_write(void *cookie, const char *text, size_t size)
{
	const char *end = text + size;

	while (text < end) {
		const char *newline = memchr(text, '\n', (size_t)(end - text));
		int length = (int)((newline ? newline + 1 : end) - text);
		bool has_prefix = length >= 3 && text[0] == '<' && text[2] == '>';
		bool needs_prefix = !marker.is_within_line && !has_prefix;

		fprintf(marker.original, "%s%.*s", needs_prefix ? marker.prefix : "", length, text);
		marker.is_within_line = newline == NULL;
		text += length;
	}
	return (ssize_t)size;
}

void rp_journald_set_default(enum rp_log_level level)
{
	FILE *stream;

	if (!stderr_is_journal())
		return;
	stream = fopencookie(NULL, "w", (cookie_io_functions_t){.write = marker_write});
	if (!stream)
		return;
	setvbuf(stream, NULL, _IOLBF, 0);
	marker.original = stderr;
	marker.prefix = rp_journald_prefix(stderr, level);
	stderr = stream;
}

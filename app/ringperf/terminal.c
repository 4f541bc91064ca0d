/* SPDX-License-Identifier: Apache-2.0 */

/* Connects the standard input to the line editor of librte_cmdline. See terminal.h. */

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

#include <cmdline_rdline.h>

#include "terminal.h"

#define PROMPT "ringperf> "

static struct {
	const struct terminal_ops *ops;
	struct rdline *editor;
	bool is_tty, stopped;
	struct termios saved;
} terminal;

static int on_output(struct rdline *editor, char c)
{
	return c == '\r' && !terminal.is_tty ? 0 : putchar(c);
}

static void on_line(struct rdline *editor, const char *text, unsigned size)
{
	char line[512];

	snprintf(line, sizeof(line), "%.*s", (int)strcspn(text, "\n"), text);
	if (line[0] != '\0')
		rdline_add_history(editor, line);
	terminal.stopped = !terminal.ops->execute(line);
}

/*
 * Completes the last word if there is one candidate, and otherwise lists the candidates. The editor
 * sets *state to 0 for Tab and to -1 for "?", and calls again until the result is 0.
 */
static int on_complete(
	struct rdline *editor, const char *line, char *out, unsigned size, int *state)
{
	const char *space = strrchr(line, ' ');
	size_t typed = strlen(space ? space + 1 : line);
	bool tab = *state == 0;

	if (*state > 0)
		return 0;
	*state = 1;
	terminal.ops->complete(line, out, size);
	if (out[0] == '\0')
		return 0;
	if (!tab || strchr(out, ' ')[1] != '\0' || out[0] == '<')
		return 1;
	memmove(out, out + typed, strlen(out) - typed + 1);
	return RDLINE_RES_COMPLETE;
}

bool terminal_open(const struct terminal_ops *ops)
{
	terminal.ops = ops;
	terminal.editor = rdline_new(on_output, on_line, on_complete, NULL);
	if (!terminal.editor)
		return false;
	terminal.is_tty = tcgetattr(STDIN_FILENO, &terminal.saved) == 0;
	if (terminal.is_tty) {
		struct termios raw = terminal.saved;

		raw.c_lflag &= ~(tcflag_t)(ICANON | ECHO);
		tcsetattr(STDIN_FILENO, TCSANOW, &raw);
	}
	rdline_newline(terminal.editor, PROMPT);
	return true;
}

bool terminal_read(int timeout_ms)
{
	struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};
	char text[256];
	ssize_t n;

	fflush(stdout);
	if (poll(&input, 1, timeout_ms) <= 0)
		return true;
	n = read(STDIN_FILENO, text, sizeof(text));
	if (n < 0)
		return errno == EINTR || errno == EAGAIN;
	for (ssize_t i = 0; i < n; i++) {
		int result = rdline_char_in(terminal.editor, text[i]);

		if (result == RDLINE_RES_EOF || terminal.stopped)
			return false;
		if (result == RDLINE_RES_VALIDATED)
			rdline_newline(terminal.editor, PROMPT);
	}
	return n > 0;
}

void terminal_redisplay(void)
{
	if (terminal.is_tty)
		rdline_redisplay(terminal.editor);
}

void terminal_close(void)
{
	if (terminal.is_tty)
		tcsetattr(STDIN_FILENO, TCSANOW, &terminal.saved);
	rdline_free(terminal.editor);
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Saves and resumes interrupted commands. See progress.h. */

#include <base/util/assert.h>
#include <queue/dispatch/progress.h>
#include <queue/state.h>

void progress_forget(struct state *s)
{
	memory_free(s->memory, s->progress, sizeof(*s->progress));
	s->progress = NULL;
}

struct command_progress progress_resume(struct state *s)
{
	struct command_progress progress = {0};

	if (s->progress)
		progress = *s->progress;
	progress_forget(s);
	progress.awaits_read = false;
	return progress;
}

void progress_save(struct state *s, const struct command_progress *progress)
{
	RP_ASSERT(!s->progress);
	s->progress = memory_alloc(s->memory, sizeof(*s->progress));
	*s->progress = progress ? *progress : (struct command_progress){0};
}

void progress_await_read(struct state *s, const struct command_progress *progress)
{
	progress_save(s, progress);
	s->progress->awaits_read = true;
}

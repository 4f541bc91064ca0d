/* SPDX-License-Identifier: Apache-2.0 */

/* The marks that say since when jobs have been overtaken. See overtaken.h. */

#include <queue/order/overtaken.h>
#include <queue/state.h>

static struct overtaken_line *line_find(const struct state *s, uint64_t identity)
{
	struct rp_hmap_node *n;

	if (!s->overtaken)
		return NULL;
	n = rp_hmap_find(&s->overtaken->by_line, identity);
	return n ? RP_CONTAINER_OF(n, struct overtaken_line, by_line) : NULL;
}

static struct overtaken_line *line_new(struct state *s, uint64_t identity)
{
	struct memory *memory = s->memory;
	struct overtaken_line *line = memory_alloc(memory, sizeof(*line));

	if (!s->overtaken) {
		s->overtaken = memory_alloc(memory, sizeof(*s->overtaken));
		s->overtaken->by_line = (struct rp_hmap){0};
		rp_list_init(&s->overtaken->lines);
	}
	*line = (struct overtaken_line){0};
	rp_hmap_add(&s->overtaken->by_line, &line->by_line, identity);
	rp_list_push_back(&s->overtaken->lines, &line->link);
	return line;
}

void overtaken_forget(struct state *s, uint64_t identity)
{
	struct overtaken_line *line = line_find(s, identity);
	struct memory *memory = s->memory;

	if (!line)
		return;
	rp_hmap_delete(&s->overtaken->by_line, &line->by_line);
	rp_list_remove(&line->link);
	memory_free(memory, line, sizeof(*line));
	if (s->overtaken->by_line.count > 0)
		return;
	rp_hmap_free(&s->overtaken->by_line);
	memory_free(memory, s->overtaken, sizeof(*s->overtaken));
	s->overtaken = NULL;
}

/* Returns how many of a line's marks are as old as affinity_wait_ms. */
static uint32_t line_count_due_marks(const struct state *s, const struct overtaken_line *line)
{
	uint32_t count = 0;

	while (count < line->mark_count &&
		s->qs->now_ns - line->marks[count].at_ns >= s->policy->affinity_wait_ns)
		count++;
	return count;
}

/* Returns the furthest place that a line's first `count` marks, or its dropped marks, have. */
static struct turn line_end_of_marks(const struct overtaken_line *line, uint32_t count)
{
	return count > 0 ? line->marks[count - 1].end : line->overdue_end;
}

bool overtaken_is_overdue(const struct state *s, uint64_t identity, struct turn place)
{
	const struct overtaken_line *line = line_find(s, identity);

	return line && turn_before(place, line_end_of_marks(line, line_count_due_marks(s, line)));
}

/* Replaces the marks that are due by `overdue_end`. */
static void line_drop_due_marks(const struct state *s, struct overtaken_line *line)
{
	uint32_t count = line_count_due_marks(s, line);

	line->overdue_end = line_end_of_marks(line, count);
	line->mark_count -= count;
	memmove(line->marks, line->marks + count, line->mark_count * sizeof(line->marks[0]));
}

/* Returns true if a further overtaking gets a mark of its own, instead of extending the last. */
static bool line_needs_new_mark(const struct state *s, const struct overtaken_line *line)
{
	uint64_t last_age_ns;

	if (line->mark_count == 0)
		return true;
	if (line->mark_count == OVERTAKEN_MARKS_MAX)
		return false;
	last_age_ns = s->qs->now_ns - line->marks[line->mark_count - 1].at_ns;
	return last_age_ns >= s->policy->affinity_wait_ns / OVERTAKEN_MARKS_MAX;
}

void overtaken_mark(struct state *s, uint64_t identity, struct turn end)
{
	struct overtaken_line *line = line_find(s, identity);

	if (!line)
		line = line_new(s, identity);
	line_drop_due_marks(s, line);
	/* Only the first overtaking of a job counts. */
	if (!turn_before(line_end_of_marks(line, line->mark_count), end))
		return;
	if (line_needs_new_mark(s, line)) {
		line->marks[line->mark_count].at_ns = s->qs->now_ns;
		line->mark_count++;
	}
	line->marks[line->mark_count - 1].end = end;
}

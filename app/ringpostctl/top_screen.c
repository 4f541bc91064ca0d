/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The display of the command `top`: sorting, formatting, keys, and the setup and restoration of the
 * terminal.
 */

#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

#include <base/util/units.h>

#include "table.h"
#include "top.h"

/* The width of a name on the live screen, and the least width in other output. */
#define NAME_WIDTH 28

/* The terminal's settings before top_screen_begin(). */
static struct termios was;

/* ---- order ---- */

/* The order for the running qsort(), which cannot pass a context to its comparison function. */
static const struct top_choice *order;

/* Compares two numbers for a descending order. */
static int by_number(double a, double b)
{
	return a < b ? 1 : a > b ? -1 : 0;
}

/* Compares two queues by the selected column, then by depth, then by name. */
static int queue_order(const void *a, const void *b)
{
	const struct top_queue *x = a, *y = b;
	int d = 0;

	switch (order->sort) {
	case 'p':
		d = by_number(x->puts, y->puts);
		break;
	case 'd':
		d = by_number(x->written, y->written);
		break;
	case 'a':
		d = by_number(x->acks, y->acks);
		break;
	case 'm':
		d = by_number(x->v->messages, y->v->messages);
		break;
	case 'w':
		d = by_number((double)x->v->ready_oldest_ns, (double)y->v->ready_oldest_ns);
		break;
	case 'f':
		d = by_number((double)x->v->in_flight_oldest_ns, (double)y->v->in_flight_oldest_ns);
		break;
	case 'b':
		d = by_number((double)x->v->bytes, (double)y->v->bytes);
		break;
	default:
		break;
	}
	if (d == 0 && order->sort != 'n')
		d = by_number(x->v->messages, y->v->messages);
	if (d == 0)
		d = strcmp(x->v->name, y->v->name);
	return order->reversed ? -d : d;
}

static int consumer_order(const void *a, const void *b)
{
	const struct top_consumer *x = a, *y = b;
	int d = 0;

	switch (order->sort) {
	case 'p':
	case 'd':
		d = by_number(x->deliveries, y->deliveries);
		break;
	case 'a':
		d = by_number(x->acks, y->acks);
		break;
	case 'm':
		d = by_number(x->v->unacked, y->v->unacked);
		break;
	case 'w':
	case 'f':
		d = by_number((double)x->v->oldest_ns, (double)y->v->oldest_ns);
		break;
	default:
		break;
	}
	if (d == 0)
		d = strcmp(x->v->queue, y->v->queue);
	if (d == 0)
		d = strcmp(x->v->uuid, y->v->uuid);
	return order->reversed ? -d : d;
}

void top_sort(struct top_sample *l, const struct top_choice *choice)
{
	order = choice;
	if (l->queue_count)
		qsort(l->queues, l->queue_count, sizeof(*l->queues), queue_order);
	if (l->consumer_count)
		qsort(l->consumers, l->consumer_count, sizeof(*l->consumers), consumer_order);
}

/* ---- text ---- */

/* The destination of the text. `end` terminates each line. */
struct page {
	FILE *out;
	int width, name_width;
	const char *end;
};

/* Prints an escaped line, cut to the width of the page. */
__attribute__((format(printf, 2, 3))) static void line(
	const struct page *p, const char *format, ...)
{
	char text[2 * TABLE_CELL_SIZE], escaped[RP_ESCAPE_BYTES(sizeof(text))];
	va_list args;

	va_start(args, format);
	vsnprintf(text, sizeof(text), format, args);
	va_end(args);
	fputs(rp_escape(escaped, RP_MIN(sizeof(escaped), (size_t)p->width + 1), text, strlen(text)),
		p->out);
	fputs(p->end, p->out);
}

static const char *text_rate(char text[TABLE_CELL_SIZE], double rate)
{
	snprintf(text, TABLE_CELL_SIZE, rate < 10 && rate > 0 ? "%.1f" : "%.0f", rate);
	return text;
}

/* Formats a part of a whole as a percentage, or as "-" if the whole is 0. */
static const char *text_share(char text[TABLE_CELL_SIZE], double part, double whole)
{
	if (whole == 0)
		return "-";
	snprintf(text, TABLE_CELL_SIZE, "%.0f%%", 100 * part / whole);
	return text;
}

/* Escapes a name, and shortens or pads the result to the width of its column. */
static const char *text_name(const struct page *p, char text[TABLE_CELL_SIZE], const char *name)
{
	size_t width = (size_t)p->name_width;

	if (text_width(rp_escape(text, TABLE_CELL_SIZE, name, strlen(name))) > width)
		strcat(rp_escape(text, width - 2, name, strlen(name)), "...");
	snprintf(text + strlen(text), TABLE_CELL_SIZE - strlen(text), "%*s",
		(int)(width - text_width(text)), "");
	return text;
}

static void head_write(const struct page *p, const struct top_sample *l)
{
	const Ringpost__V1__StatusReply *s = l->status;
	char t[4][TABLE_CELL_SIZE], names[TABLE_CELL_SIZE] = "";
	size_t silent = 0;

	for (size_t i = 0; i < l->cluster.count; i++)
		if (member_is_missed(&l->cluster.members[i]) && silent++ < 3)
			snprintf(names + strlen(names), sizeof(names) - strlen(names), "%s%s",
				silent == 1 ? "; no answer from " : ", ",
				MEMBER_NAME(&l->cluster.members[i]));
	if (l->cluster.count > 1)
		line(p, "%zu of %zu nodes, through node %s%s%s", l->cluster.count - silent,
			l->cluster.count, s->name, names, silent > 3 ? " and others" : "");
	else
		line(p,
			"node %s (%" RP_PRI_NODE
			"): %s, up %s; %u of %u other nodes online, %u links",
			s->name, s->node, s->state, text_ns(t[0], s->uptime_ns), s->peers_online,
			s->peers, s->links_up);
	line(p,
		"%" PRIu64 " queues, %" PRIu64 " messages, %s bytes; %" PRIu64
		" consumers; memory %s of %s",
		l->totals.queues, l->totals.messages, text_bytes(t[1], l->totals.bytes),
		l->totals.consumers, text_bytes(t[2], l->totals.memory_bytes),
		text_bytes(t[3], l->totals.memory_limit_bytes));
	if (l->interval_s > 0)
		line(p, "puts/s %s, deliveries/s %s, acks/s %s, failed jobs/s %s, over %.1f s%s",
			text_rate(t[0], l->sum.puts), text_rate(t[1], l->sum.written),
			text_rate(t[2], l->sum.acks), text_rate(t[3], l->sum.failures),
			l->interval_s, l->more ? "; some queues are not included" : "");
	else
		line(p, "measuring rates...");
}

static void queues_write(const struct page *p, const struct top_sample *l, size_t rows)
{
	char t[8][TABLE_CELL_SIZE];

	line(p, "%-*s %9s %9s %9s %9s %9s %9s %8s %9s %9s %s", p->name_width, "QUEUE", "PUTS/s",
		"DELIV/s", "ACKS/s", "MESSAGES", "READY", "UNACKED", "RDY AGE", "UNACK AGE",
		"BYTES", "CONSUMERS");
	for (size_t i = 0; i < l->queue_count && i < rows; i++) {
		const struct top_queue *x = &l->queues[i];

		line(p, "%s %9s %9s %9s %9u %9u %9u %8s %9s %9s %u+%u%s",
			text_name(p, t[0], x->v->name), text_rate(t[1], x->puts),
			text_rate(t[2], x->written), text_rate(t[3], x->acks), x->v->messages,
			x->v->ready, x->v->in_flight, text_age(t[4], x->v->ready_oldest_ns),
			text_age(t[5], x->v->in_flight_oldest_ns), text_bytes(t[6], x->v->bytes),
			x->v->consumers_local, x->v->consumers_remote,
			x->v->here ? "" : ", dispatched elsewhere");
	}
}

/* The states of a worker pool, from the most to the least urgent. */
enum pool_state {
	POOL_FAILING,
	POOL_NO_WORKER, /* No worker is ready, or none has the capability that jobs wait for. */
	POOL_SATURATED,
	POOL_PAUSED,
	POOL_OK,
	POOL_NONE, /* The queue is not in the table of pools. */
};

static enum pool_state pool_state(const Ringpost__V1__QueueView *v)
{
	if (v->failing || v->tasks_failing)
		return POOL_FAILING;
	if (v->lacks_worker || v->n_missing_capabilities > 0)
		return POOL_NO_WORKER;
	if (v->saturated)
		return POOL_SATURATED;
	if (v->paused)
		return POOL_PAUSED;
	return v->n_job_codes > 0 || v->groups > 0 || v->affinity_misses > 0 ? POOL_OK : POOL_NONE;
}

static void pool_write(const struct page *p, const struct top_queue *x)
{
	static const char *const states[] = {"failing", "no worker", "saturated", "paused", "ok"};
	const Ringpost__V1__QueueView *v = x->v;
	char t[5][TABLE_CELL_SIZE];

	if (v->n_largest_groups > 0)
		snprintf(t[4], TABLE_CELL_SIZE, "%" PRIu64 " %s", v->largest_groups[0]->count,
			v->largest_groups[0]->name);
	line(p, "%s %-9s %6u %7s %6s %8s %s", text_name(p, t[0], v->name), states[pool_state(v)],
		v->slots_free, text_rate(t[1], x->failures),
		text_share(t[2], v->recent_failures + v->recent_attempts_failed,
			v->recent_jobs + v->recent_attempts),
		text_share(t[3], (double)v->affinity_hits,
			(double)(v->affinity_hits + v->affinity_misses)),
		v->n_largest_groups > 0 ? t[4] : "-");
}

/* Prints the first `rows` pools, those with problems first. */
static void pools_write(const struct page *p, const struct top_sample *l, size_t rows)
{
	line(p, "%s", "");
	line(p, "%-*s %-9s %6s %7s %6s %8s %s", p->name_width, "POOL", "STATE", "FREE", "FAIL/s",
		"FAILED", "AFFINITY", "LARGEST GROUP");
	for (enum pool_state state = 0; state < POOL_NONE; state++) {
		for (size_t i = 0; i < l->queue_count && rows > 0; i++) {
			if (pool_state(l->queues[i].v) != state)
				continue;
			pool_write(p, &l->queues[i]);
			rows--;
		}
	}
}

/* Divides `rows` lines between the queues and the pools. The pools need two more lines. */
static void tables_write(const struct page *p, const struct top_sample *l, size_t rows)
{
	size_t pools = 0;

	for (size_t i = 0; i < l->queue_count; i++)
		pools += pool_state(l->queues[i].v) != POOL_NONE;
	pools = rows < 4 ? 0 : RP_MIN(pools, (rows - 2) / 2);
	queues_write(p, l, pools > 0 ? rows - pools - 2 : rows);
	if (pools > 0)
		pools_write(p, l, pools);
}

static void consumers_write(const struct page *p, const struct top_sample *l, size_t rows)
{
	char t[8][TABLE_CELL_SIZE];

	line(p, "%-*s %-36s %9s %9s %9s %9s %9s %-13s %s", p->name_width, "QUEUE", "CONSUMER",
		"DELIV/s", "ACKS/s", "UNACKED", "PREFETCH", "UNACK AGE", "STATE", "NODE");
	for (size_t i = 0; i < l->consumer_count && i < rows; i++) {
		const struct top_consumer *x = &l->consumers[i];

		text_place(t[4], x->v->node);
		line(p, "%s %-36s %9s %9s %9u %9u %9s %-13s %s", text_name(p, t[0], x->v->queue),
			x->v->uuid, text_rate(t[1], x->deliveries), text_rate(t[2], x->acks),
			x->v->unacked, x->v->prefetch, text_age(t[3], x->v->oldest_ns), x->v->state,
			t[4]);
	}
}

static void help_write(const struct page *p)
{
	line(p, "sort by:  p puts/s   d deliveries/s   a acks/s   m messages   b bytes");
	line(p, "          w oldest ready   f oldest unacked   n name   r reverse order");
	line(p, "c switch between queues and consumers   space refresh   h help   q quit");
	line(p, "pools: FREE is free slots; FAILED covers the jobs of the last five minutes;");
	line(p, "       AFFINITY is the hit rate; LARGEST GROUP is its ready messages and name");
}

static void page_write(const struct page *p, const struct top_sample *l,
	const struct top_choice *choice, size_t rows)
{
	head_write(p, l);
	line(p, "%s", "");
	if (choice->help)
		help_write(p);
	else if (choice->consumers)
		consumers_write(p, l, rows);
	else
		tables_write(p, l, rows);
}

void top_write(FILE *out, const struct top_sample *l, const struct top_choice *choice, size_t rows)
{
	struct page p = {.out = out, .width = INT_MAX, .name_width = NAME_WIDTH, .end = "\n"};

	for (size_t i = 0; i < l->queue_count; i++)
		p.name_width = RP_MAX(p.name_width, (int)text_width(ESCAPED(l->queues[i].v->name)));
	for (size_t i = 0; i < l->consumer_count; i++)
		p.name_width =
			RP_MAX(p.name_width, (int)text_width(ESCAPED(l->consumers[i].v->queue)));
	page_write(&p, l, choice, rows);
}

/* ---- the terminal ---- */

void top_screen_draw(struct top_screen *s, struct top_sample *l)
{
	struct page p = {.out = stdout, .width = 80, .name_width = NAME_WIDTH, .end = "\x1b[K\r\n"};
	struct winsize w;
	size_t rows = 24;

	if (ioctl(STDOUT_FILENO, TIOCGWINSZ, &w) == 0 && w.ws_col > 0 && w.ws_row > 0) {
		p.width = w.ws_col;
		rows = w.ws_row;
	}
	top_sort(l, s->choice);
	fputs("\x1b[H", stdout);
	/*
	 * Five lines are headings, and the last line stays empty so that the screen does
	 * not scroll.
	 */
	page_write(&p, l, s->choice, rows > 6 ? rows - 6 : 1);
	fputs("\x1b[J", stdout);
	fflush(stdout);
}

/*
 * Applies a key to the view. The value 3 is Ctrl-C on a terminal that does not turn it into a
 * signal.
 */
static void key_take(struct top_choice *c, char key)
{
	switch (key) {
	case 'q':
	case 3:
		c->quit = true;
		break;
	case 'c':
		c->consumers = !c->consumers;
		break;
	case 'r':
		c->reversed = !c->reversed;
		break;
	case ' ':
		c->now = true;
		return;
	case 'h':
	case '?':
		c->help = !c->help;
		return;
	default:
		if (!strchr("pdamwfbn", key))
			return;
		c->sort = key;
		c->reversed = false;
		break;
	}
	c->help = false;
}

static void on_keys(void *ctx, uint32_t events)
{
	struct top_screen *s = ctx;
	char keys[64];
	ssize_t n = read(STDIN_FILENO, keys, sizeof(keys));

	if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR))
		s->choice->quit = true;
	for (ssize_t i = 0; i < n; i++)
		key_take(s->choice, keys[i]);
	s->woken = true;
}

static void on_signal(void *ctx, int signal)
{
	struct top_screen *s = ctx;

	if (signal != SIGWINCH)
		s->choice->quit = true;
	s->woken = true;
}

int top_screen_begin(struct top_screen *s, struct rp_loop *loop, struct top_choice *choice)
{
	struct termios raw;
	sigset_t set;
	int rc;

	*s = (struct top_screen){.choice = choice, .loop = loop};
	if (tcgetattr(STDIN_FILENO, &was) != 0)
		return -errno;
	sigemptyset(&set);
	sigaddset(&set, SIGINT);
	sigaddset(&set, SIGTERM);
	sigaddset(&set, SIGHUP);
	sigaddset(&set, SIGWINCH);
	rc = rp_loop_signals_add(loop, &s->signals, &set, on_signal, s);
	if (rc < 0)
		return rc;
	rp_loop_fd_setup(&s->keys, on_keys, s);
	rc = rp_loop_fd_add(loop, &s->keys, STDIN_FILENO, EPOLLIN);
	if (rc < 0) {
		rp_loop_signals_remove(&s->signals);
		return rc;
	}
	raw = was;
	raw.c_lflag &= ~(tcflag_t)(ICANON | ECHO);
	raw.c_cc[VMIN] = 0;
	raw.c_cc[VTIME] = 0;
	tcsetattr(STDIN_FILENO, TCSANOW, &raw);
	/* Switch to the alternate screen, hide the cursor and clear the screen. */
	fputs("\x1b[?1049h\x1b[?25l\x1b[2J", stdout);
	fflush(stdout);
	return 0;
}

void top_screen_end(struct top_screen *s)
{
	fputs("\x1b[?25h\x1b[?1049l", stdout);
	fflush(stdout);
	tcsetattr(STDIN_FILENO, TCSANOW, &was);
	rp_loop_fd_remove(&s->keys);
	rp_loop_signals_remove(&s->signals);
}

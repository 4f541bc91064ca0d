/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Serves /metrics; see prometheus.h.
 *
 * A request may come from a stranger. All waiting requests therefore share one snapshot and one
 * rendering, renderings are rate-limited, and each request gets a copy of the page in the caller's
 * turn. Sorting and printing take milliseconds, and so run on another thread.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <api/http/request.h>
#include <base/loop/pool.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/control/core/server_limits.h>
#include <node/control/server/auth.h>
#include <modules/metrics/login.h>
#include <modules/metrics/prometheus.h>

/**
 * The pause after a rendering, as a multiple of the rendering's duration, and the longest pause.
 */
#define PAUSE_FACTOR 4
#define PAUSE_NS_MAX (100 * RP_NS_PER_MS)

/** The rendered metrics in one format and scope. */
struct metrics_page {
	char *text; /**< NULL unless a request needs the page */
	size_t length;
	uint32_t readers; /**< the requests that wait for their copy */
};

/** A page's index is scope * FORMAT_COUNT + format. */
#define FORMAT_COUNT (RP_METRICS_OPENMETRICS + 1)
#define PAGE_COUNT (FORMAT_COUNT * (RP_METRICS_ALL + 1))

/** The work of the other thread, which owns the struct while the task runs. */
struct rendering {
	struct rp_pool_task task;
	struct rp_metrics metrics;
	bool is_wanted[PAGE_COUNT];
	struct metrics_page pages[PAGE_COUNT];
};

struct prometheus {
	struct control_env *env;

	struct rp_http_handler handler;	     /**< checks the login */
	struct rp_http_handler open_handler; /**< for metrics.listen, unless that needs a login */
	char password[RP_CONF_PASSWORD_BYTES_MAX + 1]; /**< that of metrics.password_file, or "" */
	struct rp_grpc_server *server;		       /**< for metrics.listen, or NULL */
	struct metrics_page pages[PAGE_COUNT];
	struct rp_list waiting, current;  /**< the requests for the next snapshot, and for `wait` */
	struct rp_snapshot_wait *wait;	  /**< NULL unless a snapshot is being taken */
	struct rp_loop_timer pause_timer; /**< armed during the pause after a rendering */

	struct rp_pool *pool;
	struct rp_loop_fd rendered; /**< the eventfd of the pool */
	struct rendering rendering;
	uint64_t rendering_since_ns; /**< 0 unless the requests in `current` wait for the pool */
};

/**
 * A request that waits for the check of its login, then for a snapshot, and then for the caller's
 * turn.
 */
struct scrape {
	struct rp_list link; /**< in `waiting` or `current`, until the page is rendered */
	struct prometheus *prometheus;
	struct rp_http_request *request;
	struct rp_auth_scrape *login; /**< NULL unless a password is being checked */
	const char *type;
	unsigned page_index;
	struct metrics_page *page; /**< NULL until the page is rendered */
	struct rp_http_work reply;
};

static void page_release(struct metrics_page *page)
{
	page->readers--;
	if (page->readers > 0)
		return;
	free(page->text);
	page->text = NULL;
}

static void scrape_free(struct scrape *scrape)
{
	if (scrape->login)
		rp_auth_scrape_cancel(scrape->login);
	if (scrape->page)
		page_release(scrape->page);
	rp_http_work_cancel(&scrape->reply);
	rp_list_unlink(&scrape->link);
	free(scrape);
}

static void scrape_reply(void *ctx)
{
	struct scrape *scrape = ctx;

	rp_http_reply(scrape->request, 200, scrape->type, scrape->page->text, scrape->page->length);
	scrape_free(scrape);
}

/* Runs on the thread of the pool. */
static void render(struct rp_pool_task *task)
{
	struct rendering *r = RP_CONTAINER_OF(task, struct rendering, task);

	for (unsigned i = 0; i < PAGE_COUNT; i++) {
		struct metrics_page *page = &r->pages[i];

		if (r->is_wanted[i])
			page->text = rp_metrics_text(
				&r->metrics, i % FORMAT_COUNT, i / FORMAT_COUNT, &page->length);
	}
	rp_metrics_free(&r->metrics);
}

static void on_snapshot(void *arg)
{
	struct prometheus *p = arg;
	struct rendering *r = &p->rendering;
	struct rp_list *n;

	p->wait = NULL;
	p->rendering_since_ns = rp_loop_clock_ns();
	*r = (struct rendering){0};
	rp_list_foreach (n, &p->current)
		r->is_wanted[rp_list_entry(n, struct scrape, link)->page_index] = true;
	rp_metrics_init(&r->metrics);
	control_metrics_collect(p->env->metrics, &r->metrics);
	rp_pool_submit(p->pool, &r->task);
}

/* Installs the rendered pages. Earlier requests that still wait also get the new pages. */
static void take_pages(struct prometheus *p)
{
	for (unsigned i = 0; i < PAGE_COUNT; i++) {
		struct metrics_page *page = &p->pages[i];

		if (!p->rendering.is_wanted[i])
			continue;
		free(page->text);
		page->text = p->rendering.pages[i].text;
		page->length = p->rendering.pages[i].length;
	}
}

static void on_rendered(void *ctx, uint32_t events)
{
	struct prometheus *p = ctx;
	uint64_t took_ns = rp_loop_clock_ns() - p->rendering_since_ns;
	struct rp_pool_task *task;
	struct rp_list *n;
	eventfd_t count;

	(void)eventfd_read(p->rendered.fd, &count);
	task = rp_pool_take(p->pool);
	if (!task)
		return;
	take_pages(p);
	p->rendering_since_ns = 0;
	rp_loop_timer_in(
		p->env->loop, &p->pause_timer, RP_MIN(took_ns * PAUSE_FACTOR, PAUSE_NS_MAX));
	/*
	 * This reader keeps each page during the loop, and frees a page that nobody wants anymore.
	 */
	for (unsigned i = 0; i < PAGE_COUNT; i++)
		p->pages[i].readers++;
	while ((n = rp_list_pop_front(&p->current))) {
		struct scrape *scrape = rp_list_entry(n, struct scrape, link);

		scrape->page = &p->pages[scrape->page_index];
		scrape->page->readers++;
		rp_http_work_run(&scrape->reply, rp_http_request_conn(scrape->request),
			scrape_reply, scrape);
	}
	for (unsigned i = 0; i < PAGE_COUNT; i++)
		page_release(&p->pages[i]);
}

static void start_snapshot(void *ctx)
{
	struct prometheus *p = ctx;
	bool is_busy = p->wait || p->rendering_since_ns != 0;

	if (is_busy || rp_loop_timer_armed(&p->pause_timer) || rp_list_empty(&p->waiting))
		return;
	rp_list_splice_back(&p->current, &p->waiting);
	p->wait = rp_snapshots_add(p->env->snapshots, NULL, on_snapshot, p);
	rp_snapshots_start(p->env->snapshots);
}

static struct scrape *scrape_new(struct prometheus *p, struct rp_http_request *request)
{
	struct scrape *scrape = calloc(1, sizeof(*scrape));
	bool wants_all = rp_http_query_get(request, "all", NULL, NULL);
	enum rp_metrics_scope scope = wants_all ? RP_METRICS_ALL : RP_METRICS_STABLE;
	enum rp_metrics_format format;

	RP_ASSERT(scrape != NULL);
	scrape->prometheus = p;
	scrape->request = request;
	format = rp_metrics_format_of(rp_http_header(request, "accept"), &scrape->type);
	scrape->page_index = scope * FORMAT_COUNT + format;
	rp_list_init(&scrape->link);
	rp_http_set_user(request, scrape);
	return scrape;
}

static void on_login(void *ctx, int status)
{
	static const char refusal[] =
		"/metrics needs a login: that of a user with the role " RP_AUTH_MONITOR_ROLE
		", or the user prometheus with the password of metrics.password_file\n";
	struct scrape *scrape = ctx;

	scrape->login = NULL;
	if (status == 200) {
		rp_list_push_back(&scrape->prometheus->waiting, &scrape->link);
		start_snapshot(scrape->prometheus);
		return;
	}
	rp_http_reply(
		scrape->request, status, "text/plain; charset=utf-8", refusal, strlen(refusal));
	scrape_free(scrape);
}

static void on_request(struct rp_http_request *request, void *ctx)
{
	struct prometheus *p = ctx;
	struct scrape *scrape = scrape_new(p, request);
	struct rp_auth_scrape *login = metrics_login_begin(
		rp_api_auth(control_api(p->env->services)), p->password, request, on_login, scrape);

	/* Without a pending check, on_login() has run, and may have freed the scrape. */
	if (login)
		scrape->login = login;
}

static void on_open_request(struct rp_http_request *request, void *ctx)
{
	on_login(scrape_new(ctx, request), 200);
}

static void on_cancel(struct rp_http_request *request, void *ctx)
{
	scrape_free(rp_http_user(request));
}

int prometheus_listen(struct prometheus *p, char *error, size_t error_size)
{
	struct rp_grpc_server_config config = rp_grpc_server_config_default();
	const char *address = p->env->conf->metrics.listen;
	int rc;

	if (address[0] == '\0')
		return 0;
	config.shares_limits_with = control_server(p->env->services);
	p->server = rp_grpc_server_new(p->env->loop, &config);
	if (!p->server)
		return -errno;
	control_limits_allow_browsers(p->server, p->env->conf);
	rc = rp_grpc_server_add_http(p->server,
		p->env->conf->metrics.listen_needs_login ? &p->handler : &p->open_handler, 1);
	/* This port serves the probes that have no client certificate, as in etcd. */
	if (rc == 0)
		rc = rp_api_add_health(control_api(p->env->services), p->server);
	if (rc == 0)
		rc = rp_grpc_server_listen(p->server, address, NULL, NULL);
	if (rc < 0)
		snprintf(error, error_size, "metrics.listen: cannot listen on %s: %s", address,
			strerror(-rc));
	return rc < 0 ? rc : 0;
}

/* Creates the pool, whose thread starts with the first request. Returns 0 or -errno. */
static int pool_open(struct prometheus *p)
{
	const struct rp_pool_config config = {.name = "rp-metrics",
		.run = render,
		.tasks_per_thread = 1,
		.event_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)};
	int rc;

	if (config.event_fd < 0)
		return -errno;
	rp_loop_fd_setup(&p->rendered, on_rendered, p);
	rc = rp_loop_fd_add(p->env->loop, &p->rendered, config.event_fd, EPOLLIN);
	if (rc < 0) {
		close(config.event_fd);
		return rc;
	}
	p->pool = rp_pool_new(&config);
	return 0;
}

static void pool_close(struct prometheus *p)
{
	if (!p->pool)
		return;
	rp_pool_stop(p->pool);
	if (p->rendering_since_ns != 0) {
		(void)rp_pool_take(p->pool);
		for (unsigned i = 0; i < PAGE_COUNT; i++)
			free(p->rendering.pages[i].text);
	}
	rp_pool_destroy(p->pool);
	rp_loop_fd_remove(&p->rendered);
	close(p->rendered.fd);
}

int prometheus_init(struct prometheus *p, char *error, size_t error_size)
{
	static const struct rp_http_field challenge[] = {
		{"www-authenticate", "Basic realm=\"Ringpost metrics\", charset=\"UTF-8\""},
		{NULL, NULL}};
	char why[300];
	int rc = control_auth_read_metrics_password(p->env->conf, p->password, why, sizeof(why));

	if (rc < 0)
		snprintf(error, error_size, "metrics.password_file: %s", why);
	else
		rc = pool_open(p);
	if (rc < 0)
		return rc;
	rp_list_init(&p->waiting);
	rp_list_init(&p->current);
	rp_loop_timer_setup(&p->pause_timer, start_snapshot, p);
	p->open_handler = (struct rp_http_handler){
		.path = "/metrics",
		.on_request = on_open_request,
		.on_cancel = on_cancel,
		.ctx = p,
		.any_host = true,
	};
	p->handler = p->open_handler;
	p->handler.on_request = on_request;
	p->handler.headers = challenge;
	return rp_grpc_server_add_http(control_server(p->env->services), &p->handler, 1);
}

void prometheus_reload(struct prometheus *p, const struct rp_conf *next)
{
	char password[sizeof(p->password)] = "", why[300];

	/* The reload has tested the file, so only a change in between makes this fail. */
	if (control_auth_read_metrics_password(next, password, why, sizeof(why)) == 0)
		memcpy(p->password, password, sizeof(password));
	else
		RP_LOG(RP_LOG_CONF, RP_LOG_ERROR, "metrics.password_file: %s; reload again", why);
	explicit_bzero(password, sizeof(password));
	if (p->server)
		control_limits_allow_browsers(p->server, next);
}

void prometheus_fini(struct prometheus *p)
{
	rp_grpc_server_destroy(p->server);
	rp_loop_timer_cancel(&p->pause_timer);
	if (p->wait)
		rp_snapshots_cancel(p->wait);
	pool_close(p);
	explicit_bzero(p->password, sizeof(p->password));
}

struct prometheus *prometheus_create(struct control_env *env)
{
	return CONTROL_NEW(struct prometheus, env);
}

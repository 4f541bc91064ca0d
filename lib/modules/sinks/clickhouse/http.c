/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs libcurl's multi-socket interface on the event loop. libcurl says which sockets and timeouts
 * to watch, and this file reports their events back to libcurl.
 *
 * A request may take minutes, so its timeout cannot detect a dead server. The kernel detects a
 * silent host, and a *liveness check* detects a frozen process: while a request waits, the client
 * asks for the server's root page on another connection.
 */

#include <modules/sinks/clickhouse/http_priv.h>

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>

#include <curl/curl.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/bytebuf.h>
#include <base/util/ca_file.h>
#include <base/util/list.h>

#define CONNECT_TIMEOUT_S 10L
#define KEEPALIVE_S 5L
#define DNS_CACHE_S 5L
/** The kernel ends a connection whose host has been silent for this long. */
#define SILENCE_MS 20000
/** The pause before each liveness check, and the time that the server has for its response. */
#define CHECK_PAUSE_NS (15 * RP_NS_PER_S)
#define CHECK_TIMEOUT_MS 60000

struct ch_http_request {
	struct rp_list node; /**< In ch_http.requests. */
	struct ch_http *h;
	CURL *easy;
	struct curl_slist *headers;
	ch_http_response_fn done;
	void *ctx;
	CURLU *root; /**< The URL of the liveness check. */
	struct rp_loop_timer check_timer;
	struct ch_http_request *check; /**< The liveness check in progress, or NULL. */
	struct rp_bytebuf body;	       /**< That of the response. */
	char error[CURL_ERROR_SIZE];
};

/* A socket that libcurl asked the event loop to watch. */
struct http_socket {
	struct rp_list node; /**< In ch_http.sockets. */
	struct ch_http *h;
	struct rp_loop_fd watch;
};

struct ch_http {
	struct rp_loop *loop;
	CURLM *multi;
	struct rp_loop_timer timer;
	struct rp_list requests, sockets;
};

static void request_free(struct ch_http_request *r)
{
	ch_http_cancel(r->check);
	rp_loop_timer_cancel(&r->check_timer);
	curl_url_cleanup(r->root);
	rp_list_unlink(&r->node);
	curl_multi_remove_handle(r->h->multi, r->easy);
	curl_easy_cleanup(r->easy);
	curl_slist_free_all(r->headers);
	rp_bytebuf_free(&r->body);
	free(r);
}

/* ---- libcurl's multi-socket interface ---- */

static bool has_own_header(CURL *easy)
{
	static const char prefix[] = "X-ClickHouse-";
	struct curl_header *header = curl_easy_nextheader(easy, CURLH_HEADER, -1, NULL);

	while (header && !curl_strnequal(header->name, prefix, strlen(prefix)))
		header = curl_easy_nextheader(easy, CURLH_HEADER, -1, header);
	return header != NULL;
}

/* Calls the callback of each completed request, and frees the request. */
static void finish_all(struct ch_http *h)
{
	CURLMsg *m;
	int left;

	while ((m = curl_multi_info_read(h->multi, &left))) {
		struct ch_http_response a = {0};
		struct ch_http_request *r;
		CURLcode rc = m->data.result;

		if (m->msg != CURLMSG_DONE)
			continue;
		curl_easy_getinfo(m->easy_handle, CURLINFO_PRIVATE, (char **)&r);
		curl_easy_getinfo(m->easy_handle, CURLINFO_RESPONSE_CODE, &a.status);
		rp_bytebuf_append(&r->body, "", 1);
		a.body = (const char *)r->body.data;
		a.has_own_header = has_own_header(r->easy);
		a.error = "";
		if (rc != CURLE_OK) {
			a.status = 0;
			a.has_timed_out = rc == CURLE_OPERATION_TIMEDOUT;
			a.error = r->error[0] ? r->error : curl_easy_strerror(rc);
		}
		/*
		 * Remove the handle first, so that a request started by the callback can reuse the
		 * connection.
		 */
		curl_multi_remove_handle(h->multi, r->easy);
		r->done(r->ctx, &a);
		request_free(r);
	}
}

static void on_socket(void *ctx, uint32_t events)
{
	struct http_socket *s = ctx;
	struct ch_http *h = s->h;
	int mask = 0, running;

	if (events & EPOLLIN)
		mask |= CURL_CSELECT_IN;
	if (events & EPOLLOUT)
		mask |= CURL_CSELECT_OUT;
	if (events & (EPOLLERR | EPOLLHUP))
		mask |= CURL_CSELECT_ERR;
	curl_multi_socket_action(h->multi, s->watch.fd, mask, &running);
	finish_all(h);
}

static void on_timer(void *ctx)
{
	struct ch_http *h = ctx;
	int running;

	curl_multi_socket_action(h->multi, CURL_SOCKET_TIMEOUT, 0, &running);
	finish_all(h);
}

static int timer_wanted(CURLM *multi, long ms, void *ctx)
{
	struct ch_http *h = ctx;

	if (ms < 0)
		rp_loop_timer_cancel(&h->timer);
	else
		rp_loop_timer_in(h->loop, &h->timer, (uint64_t)ms * RP_NS_PER_MS);
	return 0;
}

static void socket_free(struct http_socket *s)
{
	rp_loop_fd_remove(&s->watch);
	rp_list_unlink(&s->node);
	free(s);
}

static int socket_wanted(CURL *easy, curl_socket_t fd, int what, void *ctx, void *known)
{
	struct ch_http *h = ctx;
	struct http_socket *s = known;
	uint32_t events = 0;

	if (what == CURL_POLL_REMOVE) {
		if (s)
			socket_free(s);
		curl_multi_assign(h->multi, fd, NULL);
		return 0;
	}
	if (what & CURL_POLL_IN)
		events |= EPOLLIN;
	if (what & CURL_POLL_OUT)
		events |= EPOLLOUT;
	if (!s) {
		s = rp_zalloc(sizeof(*s));
		s->h = h;
		rp_loop_fd_setup(&s->watch, on_socket, s);
		rp_list_push_back(&h->sockets, &s->node);
		curl_multi_assign(h->multi, fd, s);
	}
	if (s->watch.loop)
		rp_loop_fd_modify(&s->watch, events);
	else if (rp_loop_fd_add(h->loop, &s->watch, fd, events) != 0)
		return -1;
	return 0;
}

static size_t on_body(char *data, size_t size, size_t count, void *ctx)
{
	struct ch_http_request *r = ctx;

	if (r->body.length + size * count > CH_HTTP_BODY_MAX)
		return 0;
	rp_bytebuf_append(&r->body, data, size * count);
	return size * count;
}

/* ---- Requests ---- */

static int on_socket_opened(void *ctx, curl_socket_t fd, curlsocktype purpose)
{
	setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &(int){SILENCE_MS}, sizeof(int));
	return CURL_SOCKOPT_OK;
}

static void on_check_due(void *ctx);

/* Creates a GET request, which request_start() then starts. */
static struct ch_http_request *request_new(struct ch_http *h, const char *url, uint64_t timeout_ms,
	ch_http_response_fn done, void *ctx)
{
	struct ch_http_request *r = rp_zalloc(sizeof(*r));
	const char *ca_file = rp_system_ca_file();

	r->h = h;
	r->done = done;
	r->ctx = ctx;
	rp_list_init(&r->node);
	rp_loop_timer_setup(&r->check_timer, on_check_due, r);
	r->easy = curl_easy_init();
	RP_ASSERT(r->easy != NULL);
	curl_easy_setopt(r->easy, CURLOPT_URL, url);
	curl_easy_setopt(r->easy, CURLOPT_PRIVATE, r);
	curl_easy_setopt(r->easy, CURLOPT_NOSIGNAL, 1L);
	curl_easy_setopt(r->easy, CURLOPT_ERRORBUFFER, r->error);
	curl_easy_setopt(r->easy, CURLOPT_TIMEOUT_MS, (long)timeout_ms);
	curl_easy_setopt(r->easy, CURLOPT_CONNECTTIMEOUT, CONNECT_TIMEOUT_S);
	/* A failover may change the name's address, which libcurl would keep for a minute. */
	curl_easy_setopt(r->easy, CURLOPT_DNS_CACHE_TIMEOUT, DNS_CACHE_S);
	curl_easy_setopt(r->easy, CURLOPT_TCP_KEEPALIVE, 1L);
	curl_easy_setopt(r->easy, CURLOPT_TCP_KEEPIDLE, KEEPALIVE_S);
	curl_easy_setopt(r->easy, CURLOPT_TCP_KEEPINTVL, KEEPALIVE_S);
	curl_easy_setopt(r->easy, CURLOPT_SOCKOPTFUNCTION, on_socket_opened);
	curl_easy_setopt(r->easy, CURLOPT_WRITEFUNCTION, on_body);
	curl_easy_setopt(r->easy, CURLOPT_WRITEDATA, r);
	curl_easy_setopt(r->easy, CURLOPT_PROXY, "");
	curl_easy_setopt(r->easy, CURLOPT_PROTOCOLS_STR, "http,https");
	if (ca_file)
		curl_easy_setopt(r->easy, CURLOPT_CAINFO, ca_file);
	return r;
}

/* Returns the request, or frees it and returns NULL if libcurl refuses to start it. */
static struct ch_http_request *request_start(struct ch_http_request *r)
{
	if (curl_multi_add_handle(r->h->multi, r->easy) != CURLM_OK) {
		request_free(r);
		return NULL;
	}
	rp_list_push_back(&r->h->requests, &r->node);
	return r;
}

/* Any response is a sign of life. So is a refusal: a server that stops still ends its queries. */
static void on_checked(void *ctx, const struct ch_http_response *a)
{
	struct ch_http_request *r = ctx;

	r->check = NULL;
	if (!a->has_timed_out) {
		rp_loop_timer_in(r->h->loop, &r->check_timer, CHECK_PAUSE_NS);
		return;
	}
	curl_multi_remove_handle(r->h->multi, r->easy);
	r->done(r->ctx,
		&(struct ch_http_response){.has_timed_out = true,
			.error =
				"the server responds neither to the request nor to a liveness check",
			.body = ""});
	request_free(r);
}

static void on_check_due(void *ctx)
{
	struct ch_http_request *r = ctx;
	char *url = NULL;

	curl_url_get(r->root, CURLUPART_URL, &url, 0);
	r->check = request_start(request_new(r->h, url, CHECK_TIMEOUT_MS, on_checked, r));
	curl_free(url);
}

struct ch_http_request *ch_http_post(struct ch_http *h, const char *url, const char *user,
	const char *password, struct rp_span body, uint64_t timeout_ms, ch_http_response_fn done,
	void *ctx)
{
	struct ch_http_request *r = request_new(h, url, timeout_ms, done, ctx);

	/* Disable "Expect: 100-continue", which would add a round trip before the body. */
	r->headers = curl_slist_append(NULL, "Expect:");
	r->headers = curl_slist_append(r->headers, "Content-Type: application/x-ndjson");
	curl_easy_setopt(r->easy, CURLOPT_HTTPHEADER, r->headers);
	curl_easy_setopt(r->easy, CURLOPT_POST, 1L);
	curl_easy_setopt(r->easy, CURLOPT_POSTFIELDS, body.length ? (const char *)body.data : "");
	curl_easy_setopt(r->easy, CURLOPT_POSTFIELDSIZE_LARGE, (curl_off_t)body.length);
	if (user && user[0]) {
		curl_easy_setopt(r->easy, CURLOPT_HTTPAUTH, (long)CURLAUTH_BASIC);
		curl_easy_setopt(r->easy, CURLOPT_USERNAME, user);
		curl_easy_setopt(r->easy, CURLOPT_PASSWORD, password ? password : "");
	}
	r->root = curl_url();
	curl_url_set(r->root, CURLUPART_URL, url, 0);
	curl_url_set(r->root, CURLUPART_QUERY, NULL, 0);
	rp_loop_timer_in(h->loop, &r->check_timer, CHECK_PAUSE_NS);
	return request_start(r);
}

void ch_http_cancel(struct ch_http_request *r)
{
	if (r)
		request_free(r);
}

struct ch_http *ch_http_new(struct rp_loop *loop)
{
	struct ch_http *h = rp_zalloc(sizeof(*h));

	curl_global_init(CURL_GLOBAL_DEFAULT);
	h->loop = loop;
	rp_list_init(&h->requests);
	rp_list_init(&h->sockets);
	rp_loop_timer_setup(&h->timer, on_timer, h);
	h->multi = curl_multi_init();
	RP_ASSERT(h->multi != NULL);
	curl_multi_setopt(h->multi, CURLMOPT_SOCKETFUNCTION, socket_wanted);
	curl_multi_setopt(h->multi, CURLMOPT_SOCKETDATA, h);
	curl_multi_setopt(h->multi, CURLMOPT_TIMERFUNCTION, timer_wanted);
	curl_multi_setopt(h->multi, CURLMOPT_TIMERDATA, h);
	return h;
}

void ch_http_free(struct ch_http *h)
{
	if (!h)
		return;
	while (!rp_list_empty(&h->requests))
		request_free(rp_list_entry(h->requests.next, struct ch_http_request, node));
	curl_multi_cleanup(h->multi);
	while (!rp_list_empty(&h->sockets))
		socket_free(rp_list_entry(h->sockets.next, struct http_socket, node));
	rp_loop_timer_cancel(&h->timer);
	free(h);
	curl_global_cleanup();
}

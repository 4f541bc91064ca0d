/* SPDX-License-Identifier: Apache-2.0 */

/* Keeps the addresses of a host name up to date; see known_host.h. */

#include <string.h>

#include <api/http/known_host.h>
#include <base/util/units.h>

/* The pause between two lookups. */
#define REFRESH_NS (5 * RP_NS_PER_S)
/* A lookup that takes this long counts as hanging. */
#define SLOW_NS (2 * RP_NS_PER_S)

static bool is_overdue(const struct http_known_host *h)
{
	return rp_loop_now_ns(h->loop) - h->began_ns >= SLOW_NS;
}

static void on_resolved(void *ctx, const struct http_addr *addrs, int count)
{
	struct http_known_host *h = ctx;

	h->lookup = NULL;
	h->was_slow = is_overdue(h);
	h->has_failed = count <= 0;
	if (count > 0) {
		memcpy(h->addrs, addrs, (size_t)count * sizeof(*addrs));
		h->count = count;
	}
	rp_loop_timer_in(h->loop, &h->timer, REFRESH_NS);
}

static void look_up(void *ctx)
{
	struct http_known_host *h = ctx;

	if (h->lookup)
		return;
	h->began_ns = rp_loop_now_ns(h->loop);
	h->lookup = http_resolve_start(h->loop, &h->target, on_resolved, h);
	if (!h->lookup)
		rp_loop_timer_in(h->loop, &h->timer, REFRESH_NS);
}

static bool is_same_target(const struct http_target *a, const struct http_target *b)
{
	return strcmp(a->host, b->host) == 0 && strcmp(a->port, b->port) == 0;
}

void http_known_host_refresh(struct http_known_host *h, struct rp_loop *loop, const char *address)
{
	struct http_addr literal[HTTP_ADDR_MAX];
	struct http_target target;

	if (http_target_parse(&target, address) < 0 ||
		http_target_addresses(&target, literal) > 0) {
		http_known_host_forget(h);
		return;
	}
	if (!h->loop || !is_same_target(&target, &h->target)) {
		http_known_host_forget(h);
		h->loop = loop;
		h->target = target;
		rp_loop_timer_setup(&h->timer, look_up, h);
	}
	look_up(h);
}

void http_known_host_forget(struct http_known_host *h)
{
	if (!h->loop)
		return;
	http_resolve_cancel(h->lookup);
	rp_loop_timer_cancel(&h->timer);
	*h = (struct http_known_host){0};
}

bool http_known_host_hangs(const struct http_known_host *h)
{
	return h->was_slow || (h->lookup && is_overdue(h));
}

bool http_known_host_has_failed(const struct http_known_host *h)
{
	return h->has_failed;
}

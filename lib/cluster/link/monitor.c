/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The monitors that test the paths to a peer. See "Paths" in proto/wire-protocol.md.
 *
 * If a peer has several paths, the dialing node's lead keeps a monitor on each path. A single path
 * has a monitor while its bundle is held down. A monitor is an authenticated link that belongs to
 * no bundle. In each heartbeat interval, the dialer sends a test of several full-sized packets, and
 * the acceptor responds with as many. Each end counts the gaps in the TCP sequence that it
 * receives. A pause of either node causes retransmissions but no gaps, so a pause is not mistaken
 * for loss.
 *
 * Each test also carries the dialer's view of all paths to the acceptor.
 */

#include <base/util/mbuf.h>

#include "link_priv.h"

/* The assumed payload of a packet if the transport does not tell. */
#define SEGMENT_BYTES_DEFAULT 1448
/* A monitor with a black hole tries full-sized packets again after this many tests. */
#define BLACK_HOLE_RETRY_TESTS 20

/* Returns the connection of a path's monitor on the dialer, or NULL. */
static struct link_conn *monitor_of(const struct link_peer *p, unsigned index)
{
	const struct link_line *line = p->lines[LINK_MONITOR_FIRST + index];

	return line ? line->conn : NULL;
}

/* ---- messages ---- */

/* Queues an encoded frame whose body has `length` bytes. */
static bool send_frame(struct link_conn *c, const uint8_t *bytes, uint32_t length)
{
	struct rte_mbuf *frame =
		rp_mbuf_from(c->links->config.data_pool, bytes, RP_FRAME_HEADER_BYTES + length);

	if (!frame) {
		c->links->counters.no_buffers++;
		return false;
	}
	link_line_push(c->line, frame);
	return true;
}

static void send_padding(struct link_conn *c)
{
	uint8_t bytes[RP_FRAME_HEADER_BYTES + RP_FRAME_CHUNK_BYTES] = {0};
	uint32_t segment = c->conn->transport->ops->segment_bytes(c->conn);
	uint32_t left = LINK_TEST_PACKETS * (segment ? segment : SEGMENT_BYTES_DEFAULT);

	while (left > 0) {
		uint32_t n = RP_MIN(left, (uint32_t)RP_FRAME_CHUNK_BYTES);
		const struct rp_frame_header h = {.type = RP_FRAME_PADDING, .length = n};

		rp_frame_header_write(&h, bytes);
		if (!send_frame(c, bytes, n))
			return;
		left -= n;
	}
}

/* Sends a test or a response. Returns false if the frame could not be queued. */
static bool send_message(struct link_conn *c, enum rp_frame_type type, const void *fixed,
	uint8_t size, bool is_padded)
{
	const struct rp_frame_header h = {.type = (uint8_t)type, .length = size};
	uint8_t bytes[RP_FRAME_HEADER_BYTES + UINT8_MAX];

	/* A peer that sends tests but reads no responses must not fill the queue. */
	if (c->line->waiting > LINK_MONITOR_FRAMES / 4)
		return false;
	if (is_padded)
		send_padding(c);
	rp_frame_write(bytes, &h, fixed, size);
	return send_frame(c, bytes, size);
}

static bool test_is_valid(const struct rp_frame_test *test)
{
	for (unsigned i = 0; i < RP_LINK_PATHS_MAX; i++) {
		if (test->paths[i].state >= RP_LINK_PATH_STATE_COUNT)
			return false;
	}
	return test->path_count <= RP_LINK_PATHS_MAX;
}

/* Sends the dialer's view on a monitor. With a `time_ns` other than 0, the message is a test. */
static bool send_view(struct link_conn *c, uint64_t time_ns)
{
	const struct link_peer *p = c->line->peer;
	struct rp_frame_test test = {.bundle_path = p->lead.path,
		.time_ns = time_ns,
		.drain_epoch = p->lead.move_at_ns != 0 ? p->lead.epoch : 0};

	test.path_count = link_paths_report(p, test.paths);
	return send_message(c, RP_FRAME_TEST, &test, sizeof(test), /* is_padded= */ time_ns != 0);
}

static uint32_t gaps_of(const struct link_conn *c)
{
	const struct rp_transport_ops *ops = c->conn->transport->ops;

	return ops->receive_gaps ? ops->receive_gaps(c->conn) : 0;
}

/*
 * Returns true if a monitor's full-sized packets are dropped. The transport would not try such
 * packets again for minutes, so the function makes the transport do that from time to time.
 */
static bool has_black_hole(struct link_conn *c, uint64_t now_ns)
{
	link_owner_check_path(c, now_ns);
	if (c->black_hole_mtu == 0) {
		c->black_hole_tests = 0;
		return false;
	}
	if (++c->black_hole_tests % BLACK_HOLE_RETRY_TESTS == 0)
		c->conn->transport->ops->forget_black_hole(c->conn);
	return true;
}

/* Responds to a test, and passes the dialer's view to the lead. */
static void on_test(struct link_conn *c, const struct rp_frame_test *f, uint64_t now_ns)
{
	struct rp_link_msg m = {.type = LINK_MSG_PATHS,
		.node = c->line->peer->node,
		.link = f->path_count,
		.path = f->bundle_path,
		.epoch = f->drain_epoch,
		.boot = c->peer_boot};

	if (f->time_ns != 0) {
		struct rp_frame_tested response = {.time_ns = f->time_ns, .gaps = gaps_of(c)};

		response.has_black_hole = has_black_hole(c, now_ns);
		response.is_lossy = !link_loss_is_low(c->line);
		send_message(
			c, RP_FRAME_TESTED, &response, sizeof(response), /* is_padded= */ true);
	}
	memcpy(m.paths, f->paths, sizeof(m.paths));
	link_post(c->links, c->links->config.lead, &m, now_ns);
}

static void on_response(struct link_conn *c, const struct rp_frame_tested *f, uint64_t now_ns)
{
	struct link_peer *p = c->line->peer;
	struct link_path *path = &p->paths[c->line->link - LINK_MONITOR_FIRST];
	const uint32_t totals[2] = {f->gaps, gaps_of(c)};

	if (path->asked_ns == 0 || f->time_ns != path->asked_ns)
		return;
	path->is_lossy_inbound = f->is_lossy;
	link_path_on_response(
		p, path, totals, has_black_hole(c, now_ns) || f->has_black_hole, now_ns);
}

/* Handles a test or a response, and ignores any other frame. */
static void on_frame(struct link_conn *c, const struct rte_mbuf *frame, uint64_t now_ns)
{
	bool dialed = c->links->config.node < c->line->peer->node;
	struct rp_frame_header h;

	rp_frame_header_read(&h, rte_pktmbuf_mtod(frame, const void *));
	if (dialed && h.type == RP_FRAME_TESTED) {
		struct rp_frame_tested response;

		rp_frame_read(frame, &h, &response, sizeof(response));
		on_response(c, &response, now_ns);
	} else if (!dialed && h.type == RP_FRAME_TEST) {
		struct rp_frame_test test;

		rp_frame_read(frame, &h, &test, sizeof(test));
		if (test_is_valid(&test))
			on_test(c, &test, now_ns);
	}
}

void link_monitor_on_frames(
	struct link_conn *c, struct rte_mbuf **frames, unsigned n, uint64_t now_ns)
{
	for (unsigned i = 0; i < n; i++) {
		if (c->state == LINK_UP)
			on_frame(c, frames[i], now_ns);
		rte_pktmbuf_free(frames[i]);
	}
}

/* ---- monitors ---- */

static void test_path(struct link_conn *c, struct link_path *path, uint64_t now_ns)
{
	if (path->asked_ns == 0 && send_view(c, now_ns))
		path->asked_ns = now_ns;
}

void link_monitors_close(struct link_peer *p, uint64_t now_ns)
{
	for (unsigned i = 0; i < RP_LINK_PATHS_MAX; i++) {
		struct link_conn *c = monitor_of(p, i);

		if (!c)
			continue;
		link_line_drop(c->line);
		link_conn_abort(c, now_ns);
	}
}

/*
 * Dials or tests a path. `others_respond` is true if some path has responded to the previous test.
 * Otherwise one of the nodes may have paused, and silence says nothing about this path.
 */
static void monitor_poll(struct link_peer *p, uint8_t index, bool others_respond, uint64_t now_ns)
{
	const struct rp_links_config *config = &p->links->config;
	struct link_path *path = &p->paths[index];
	struct link_conn *c = monitor_of(p, index);

	if (c && c->state == LINK_UP) {
		if (!others_respond || path->asked_ns == 0 ||
			now_ns - path->asked_ns < config->dead_after_ns / 3) {
			test_path(c, path, now_ns);
			return;
		}
		/* A new connection notices the path's return sooner than TCP's backoff would. */
		link_path_set_state(p, path, RP_LINK_PATH_DOWN, now_ns);
		link_conn_abort(c, now_ns);
	} else if (c || now_ns < path->redial_at_ns) {
		return;
	}
	link_owner_on_msg(p->links,
		&(struct rp_link_msg){.type = LINK_MSG_OPEN,
			.node = p->node,
			.link = LINK_MONITOR_FIRST + index,
			.path = index,
			.per_peer = p->dial_links,
			.epoch = 1},
		now_ns);
}

/* Sends the dialer's view without waiting for the next tests. A new monitor gets its first test. */
static void announce(struct link_peer *p, uint64_t now_ns)
{
	p->lead.announce = false;
	for (unsigned i = 0; i < p->path_count; i++) {
		struct link_conn *c = monitor_of(p, i);
		struct link_path *path = &p->paths[i];

		if (!c || c->state != LINK_UP)
			continue;
		if (path->asked_ns == 0 && path->answered_ns == 0)
			test_path(c, path, now_ns);
		else
			send_view(c, 0);
	}
}

bool link_monitors_poll(struct link_peer *p, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;
	bool due = now_ns >= lead->test_at_ns, respond = false;

	if (!link_paths_monitored(p)) {
		if (link_lead_dials(p) && monitor_of(p, 0)) {
			link_monitors_close(p, now_ns);
			lead->heard_ns = 0;
		}
		return false;
	}
	if (lead->announce)
		announce(p, now_ns);
	if (due) {
		for (unsigned i = 0; i < p->path_count; i++)
			respond |= p->paths[i].answered_ns + p->links->config.heartbeat_ns >=
				   lead->test_at_ns;
		lead->test_at_ns = now_ns + p->links->config.heartbeat_ns;
		for (uint8_t i = 0; i < p->path_count; i++)
			monitor_poll(p, i, respond, now_ns);
	}
	link_arm_timer(p->links, lead->test_at_ns);
	return due;
}

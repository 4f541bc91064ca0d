/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The monitors that test the paths to a peer. See "Paths" in docs/reference/wire-protocol.md.
 *
 * If a peer has several paths, the dialing node's lead keeps a monitor on each path. A monitor is
 * an authenticated link that belongs to no bundle. In each heartbeat interval, the dialer sends a
 * test of several full-sized packets, and the acceptor responds with as many. Each end counts the
 * gaps in the TCP sequence that it receives. A pause of either node causes retransmissions but no
 * gaps, so a pause is not mistaken for loss.
 *
 * Each test also carries the dialer's view of all paths to the acceptor.
 */

#include <base/util/mbuf.h>

#include "link_priv.h"

/* The assumed payload of a packet if the transport does not tell. */
#define SEGMENT_BYTES_DEFAULT 1448
/* A monitor with a black hole tries full-sized packets again after this many tests. */
#define BLACK_HOLE_RETRY_TESTS 20

enum path_message {
	PATH_PADDING,
	PATH_TEST,
	PATH_RESPONSE,
};

/* The fixed fields of a test and of a response, and the size of a test with all its paths. */
#define MESSAGE_BYTES 24
#define MESSAGE_BYTES_MAX (MESSAGE_BYTES + RP_LINK_PATHS_MAX * sizeof(struct rp_link_path_report))

/* A decoded test or response. */
struct path_fields {
	uint8_t type;
	uint8_t count, current; /* test: the number of paths, and the bundle's path */
	uint8_t black_hole;	/* response: the acceptor's full-sized packets are dropped */
	uint32_t gaps;		/* response: the gaps that the acceptor has seen on this monitor */
	uint64_t time_ns;	/* the test's send time, or 0 if no response is wanted */
	uint64_t drain_epoch;	/* test: the epoch of a bundle that is about to move, or 0 */
	struct rp_link_path_report paths[RP_LINK_PATHS_MAX];
};

/* Returns the connection of a path's monitor on the dialer, or NULL. */
static struct link_conn *monitor_of(const struct link_peer *p, unsigned index)
{
	const struct link_line *line = p->lines[LINK_MONITOR_FIRST + index];

	return line ? line->conn : NULL;
}

/* ---- messages ---- */

/* Queues a frame whose body of `length` bytes follows the space for the header in `bytes`. */
static bool send_frame(struct link_conn *c, uint8_t *bytes, uint32_t length)
{
	const struct rp_frame_header h = {.type = RP_FRAME_DATA, .length = length};
	struct rte_mbuf *frame;

	rp_frame_header_write(&h, bytes);
	frame = rp_mbuf_from(c->links->config.data_pool, bytes, RP_FRAME_HEADER_BYTES + length);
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

		if (!send_frame(c, bytes, n))
			return;
		left -= n;
	}
}

/* Sends a test or a response. Returns false if the frame could not be queued. */
static bool send_fields(struct link_conn *c, const struct path_fields *f)
{
	uint8_t bytes[RP_FRAME_HEADER_BYTES + MESSAGE_BYTES_MAX];
	struct rp_writer w = rp_writer_of(bytes + RP_FRAME_HEADER_BYTES, MESSAGE_BYTES_MAX);
	uint32_t paths_bytes = f->count * (uint32_t)sizeof(f->paths[0]);

	/* A peer that sends tests but reads no responses must not fill the queue. */
	if (c->line->waiting > LINK_MONITOR_FRAMES / 4)
		return false;
	rp_write_u8(&w, f->type);
	rp_write_u8(&w, f->count);
	rp_write_u8(&w, f->current);
	rp_write_u8(&w, f->black_hole);
	rp_write_le32(&w, f->gaps);
	rp_write_le64(&w, f->time_ns);
	rp_write_le64(&w, f->drain_epoch);
	rp_write_bytes(&w, f->paths, paths_bytes);
	if (f->time_ns != 0)
		send_padding(c);
	return send_frame(c, bytes, MESSAGE_BYTES + paths_bytes);
}

/* Decodes and frees a frame. Returns false for padding, and for a malformed message. */
static bool read_fields(struct path_fields *f, struct rte_mbuf *frame)
{
	uint8_t bytes[MESSAGE_BYTES_MAX];
	struct rp_reader r = rp_reader_of(
		bytes, rp_mbuf_copy_out(frame, RP_FRAME_HEADER_BYTES, bytes, sizeof(bytes)));

	rte_pktmbuf_free(frame);
	*f = (struct path_fields){.type = rp_read_u8(&r)};
	f->count = rp_read_u8(&r);
	f->current = rp_read_u8(&r);
	f->black_hole = rp_read_u8(&r);
	f->gaps = rp_read_le32(&r);
	f->time_ns = rp_read_le64(&r);
	f->drain_epoch = rp_read_le64(&r);
	if (f->count > RP_LINK_PATHS_MAX)
		return false;
	for (struct rp_link_path_report *path = f->paths; path < f->paths + f->count; path++) {
		path->state = rp_read_u8(&r);
		path->dialer_port = rp_read_u8(&r);
		path->acceptor_port = rp_read_u8(&r);
		path->loss_percent = rp_read_u8(&r);
		r.bad |= path->state >= RP_LINK_PATH_STATE_COUNT;
	}
	return !r.bad && f->type != PATH_PADDING;
}

/* Sends the dialer's view on a monitor. With a `time_ns` other than 0, the message is a test. */
static bool send_view(struct link_conn *c, uint64_t time_ns)
{
	const struct link_peer *p = c->line->peer;
	struct path_fields f = {.type = PATH_TEST,
		.current = p->lead.path,
		.time_ns = time_ns,
		.drain_epoch = p->lead.move_at_ns != 0 ? p->lead.epoch : 0};

	f.count = link_paths_report(p, f.paths);
	return send_fields(c, &f);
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
static void on_test(struct link_conn *c, const struct path_fields *f, uint64_t now_ns)
{
	struct rp_link_msg m = {.type = LINK_MSG_PATHS,
		.node = c->line->peer->node,
		.link = f->count,
		.path = f->current,
		.epoch = f->drain_epoch,
		.boot = c->peer_boot};

	if (f->time_ns != 0)
		send_fields(c, &(struct path_fields){.type = PATH_RESPONSE,
				       .black_hole = has_black_hole(c, now_ns),
				       .gaps = gaps_of(c),
				       .time_ns = f->time_ns});
	memcpy(m.paths, f->paths, sizeof(m.paths));
	link_post(c->links, c->links->config.lead, &m, now_ns);
}

static void on_response(struct link_conn *c, const struct path_fields *f, uint64_t now_ns)
{
	struct link_peer *p = c->line->peer;
	struct link_path *path = &p->paths[c->line->link - LINK_MONITOR_FIRST];
	const uint32_t totals[2] = {f->gaps, gaps_of(c)};

	if (path->asked_ns == 0 || f->time_ns != path->asked_ns)
		return;
	link_path_on_response(p, path, totals, has_black_hole(c, now_ns) || f->black_hole, now_ns);
}

void link_monitor_on_frames(
	struct link_conn *c, struct rte_mbuf **frames, unsigned n, uint64_t now_ns)
{
	bool dialed = c->links->config.node < c->line->peer->node;

	for (unsigned i = 0; i < n; i++) {
		struct path_fields f;

		if (!read_fields(&f, frames[i]) || c->state != LINK_UP)
			continue;
		if (dialed && f.type == PATH_RESPONSE)
			on_response(c, &f, now_ns);
		else if (!dialed && f.type == PATH_TEST)
			on_test(c, &f, now_ns);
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

	if (!link_paths_monitored(p))
		return false;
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

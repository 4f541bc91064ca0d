/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The output queue, message reassembly and flow control of one HTTP/2 stream.
 *
 * Received bytes are returned to the stream's window only when they are parsed. A paused stream
 * buffers its input unparsed, so the peer runs out of window and stops sending.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/units.h>
#include <api/http/stream.h>

/* Half of the smallest timeout that a node applies to its peers. */
#define STREAM_PROGRESS_NS (25 * RP_NS_PER_MS)

static void stream_resume_task(void *ctx);

void h2_stream_init(struct h2_stream *s, struct http_io *io, int32_t id)
{
	s->io = io;
	s->id = id;
	rp_list_init(&s->out);
	rp_list_init(&s->space_node);
	rp_list_init(&s->postponed_node);
	rp_list_push_back(&io->streams, &s->node);
	io->stream_count++;
	rp_loop_task_setup(&s->resume_task, stream_resume_task, s);
}

void h2_message_free(struct h2_message *m)
{
	size_t *heap_bytes = &m->stream->io->heap_bytes;

	if (m->owned)
		http_heap_free(heap_bytes, m->data);
	http_heap_free(heap_bytes, m);
}

/* Frees this stream's messages on one of the connection's lists. */
static void stream_drop_listed(struct h2_stream *s, struct rp_list *list)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, list) {
		struct h2_message *m = rp_list_entry(n, struct h2_message, node);

		if (m->stream != s)
			continue;
		rp_list_unlink(n);
		h2_message_free(m);
		s->unwritten--;
	}
}

static void stream_free_input(struct h2_stream *s, struct rp_bytebuf *b)
{
	s->io->in_bytes -= rp_bytebuf_used(b);
	http_heap_free_buffer(&s->io->heap_bytes, b);
}

/* Returns the withheld bytes to the connection's receive window. */
static void stream_return_window(struct h2_stream *s)
{
	if (s->owed > 0 && s->io->session)
		(void)nghttp2_session_consume_connection(s->io->session, s->owed);
	s->owed = 0;
}

void h2_stream_release(struct h2_stream *s)
{
	struct http_io *io = s->io;
	struct rp_list *n;

	while ((n = rp_list_pop_front(&s->out)) != NULL)
		h2_message_free(rp_list_entry(n, struct h2_message, node));
	io->out_bytes -= s->out_bytes;
	s->out_bytes = 0;
	if (s->unwritten > 0) {
		stream_drop_listed(s, &io->unmarked);
		stream_drop_listed(s, &io->written);
	}
	stream_free_input(s, &s->buffered);
	stream_free_input(s, &s->body);
	stream_return_window(s);
	rp_loop_task_cancel(&s->resume_task);
	rp_list_unlink(&s->space_node);
	rp_list_unlink(&s->postponed_node);
	rp_list_unlink(&s->node);
	io->stream_count--;
}

/* ---- output ---- */

int h2_stream_push(struct h2_stream *s, const void *data, size_t length, bool take, uint64_t cookie)
{
	struct http_io *io = s->io;
	struct h2_message *m = http_heap_alloc(&io->heap_bytes, sizeof(*m) + (take ? 0 : length));
	size_t bytes = length + (s->raw ? 0 : H2_PREFIX_BYTES);

	if (!m || length > UINT32_MAX) {
		http_heap_free(&io->heap_bytes, m);
		if (take)
			free((void *)data);
		return -ENOMEM;
	}
	m->stream = s;
	m->cookie = cookie;
	m->length = length;
	m->offset = s->raw ? H2_PREFIX_BYTES : 0;
	m->owned = take;
	m->data = take ? (uint8_t *)data : (uint8_t *)(m + 1);
	if (take)
		io->heap_bytes += http_heap_size(m->data);
	else if (length > 0)
		memcpy(m->data, data, length);
	m->prefix[0] = s->compressed;
	for (unsigned i = 0; i < 4; i++)
		m->prefix[1 + i] = (uint8_t)(length >> (24 - 8 * i));
	rp_list_init(&m->node);
	rp_list_push_back(&s->out, &m->node);
	s->out_bytes += bytes;
	io->out_bytes += bytes;
	io->unflushed_bytes += bytes;
	if (s->deferred && !io->dead) {
		s->deferred = false;
		(void)nghttp2_session_resume_data(io->session, s->id);
	}
	http_io_post_flush(io);
	return 0;
}

void h2_stream_end_output(struct h2_stream *s)
{
	s->out_eof = true;
	if (s->deferred && !s->io->dead) {
		s->deferred = false;
		(void)nghttp2_session_resume_data(s->io->session, s->id);
	}
	http_io_post_flush(s->io);
}

void h2_stream_drop_output(struct h2_stream *s)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &s->out) {
		struct h2_message *m = rp_list_entry(n, struct h2_message, node);
		size_t bytes = m->length + (s->raw ? 0 : H2_PREFIX_BYTES);

		if (m->offset > (s->raw ? H2_PREFIX_BYTES : 0))
			continue;
		rp_list_unlink(n);
		s->out_bytes -= bytes;
		s->io->out_bytes -= bytes;
		h2_message_free(m);
	}
}

/*
 * Copies as much of a message as fits into `buf`, and adds the count to `*done`. Returns true when
 * the message is complete.
 */
static bool stream_read_message(struct h2_message *m, uint8_t *buf, size_t size, size_t *done)
{
	size_t total = H2_PREFIX_BYTES + m->length;

	if (m->offset < H2_PREFIX_BYTES) {
		size_t n = RP_MIN(H2_PREFIX_BYTES - m->offset, size);

		memcpy(buf, m->prefix + m->offset, n);
		m->offset += n;
		buf += n;
		size -= n;
		*done += n;
	}
	if (m->offset >= H2_PREFIX_BYTES && m->offset < total) {
		size_t n = RP_MIN(total - m->offset, size);

		memcpy(buf, m->data + (m->offset - H2_PREFIX_BYTES), n);
		m->offset += n;
		*done += n;
	}
	return m->offset == total;
}

ssize_t h2_stream_read(nghttp2_session *session, int32_t id, uint8_t *buf, size_t length,
	uint32_t *flags, nghttp2_data_source *source, void *user)
{
	struct h2_stream *s = source->ptr;
	struct http_io *io = s->io;
	size_t n = 0;

	while (n < length && !rp_list_empty(&s->out)) {
		struct h2_message *m = rp_list_entry(s->out.next, struct h2_message, node);

		if (!stream_read_message(m, buf + n, length - n, &n))
			break;
		rp_list_unlink(&m->node);
		io->messages_out++;
		if (m->cookie != 0) {
			s->unwritten++;
			rp_list_push_back(&io->unmarked, &m->node);
		} else {
			h2_message_free(m);
		}
	}
	s->out_bytes -= n;
	io->out_bytes -= n;
	if (!rp_list_empty(&s->out))
		return (ssize_t)n;
	if (s->out_eof) {
		*flags |= NGHTTP2_DATA_FLAG_EOF;
		if (io->ops->trailers && !s->raw) {
			*flags |= NGHTTP2_DATA_FLAG_NO_END_STREAM;
			io->ops->trailers(s);
		}
		return (ssize_t)n;
	}
	if (n > 0)
		return (ssize_t)n;
	s->deferred = true;
	return NGHTTP2_ERR_DEFERRED;
}

static size_t window_left(int32_t window, size_t queued)
{
	return window > 0 && (size_t)window > queued ? (size_t)window - queued : 0;
}

/* Returns the payload bytes that the flow-control windows and the socket allow to be sent now. */
static size_t h2_stream_space(const struct h2_stream *s)
{
	const struct http_io *io = s->io;
	int32_t stream_window, conn_window;
	size_t space;

	if (io->dead || io->socket.blocked || !io->session || s->out_eof)
		return 0;
	stream_window = nghttp2_session_get_stream_remote_window_size(io->session, s->id);
	conn_window = nghttp2_session_get_remote_window_size(io->session);
	/*
	 * Older output of other streams may be blocked by their own windows, so only unflushed
	 * bytes count here.
	 */
	space = RP_MIN(window_left(stream_window, s->out_bytes),
		window_left(conn_window, io->unflushed_bytes));
	space = RP_MIN(space, window_left(HTTP_SPACE_BYTES, io->unflushed_bytes));
	return space > H2_PREFIX_BYTES ? space - H2_PREFIX_BYTES : 0;
}

/*
 * Returns the space that admits any message. A peer may keep half of a window until more arrives.
 */
static size_t stream_enough_space(struct h2_stream *s)
{
	struct http_io *io = s->io;
	size_t window = HTTP_SPACE_BYTES;

	if (io->session && !io->dead) {
		int32_t now = nghttp2_session_get_remote_window_size(io->session);

		io->peer_window_max = RP_MAX(io->peer_window_max, now);
		window = RP_MIN(window, nghttp2_session_get_remote_settings(
						io->session, NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE));
		window = RP_MIN(window, (size_t)io->peer_window_max);
	}
	return window / 2 > H2_PREFIX_BYTES ? window / 2 - H2_PREFIX_BYTES : 0;
}

bool h2_stream_fits(struct h2_stream *s, size_t length)
{
	if (http_space_admit(&s->space_wait, length, h2_stream_space(s), stream_enough_space(s)))
		return true;
	h2_stream_wait_for_flush(s);
	return false;
}

void h2_stream_wait_for_flush(struct h2_stream *s)
{
	http_space_wait_for(&s->space_wait, 1);
	if (rp_list_empty(&s->space_node))
		rp_list_push_back(&s->io->space_waiters, &s->space_node);
}

bool h2_stream_end_wait(struct h2_stream *s)
{
	/* The peer may have lowered its initial window since the wait began. */
	s->space_wait.wanted_bytes =
		RP_MAX(RP_MIN(s->space_wait.wanted_bytes, stream_enough_space(s)), (size_t)1);
	return http_space_wait_end(&s->space_wait, h2_stream_space(s));
}

bool h2_stream_waits_for_connection(const struct h2_stream *s)
{
	const struct http_io *io = s->io;

	return !io->dead && io->session && !s->out_eof && s->space_wait.wanted_bytes > 0 &&
	       window_left(nghttp2_session_get_stream_remote_window_size(io->session, s->id),
		       s->out_bytes) >= s->space_wait.wanted_bytes + H2_PREFIX_BYTES;
}

/* ---- input ---- */

void h2_stream_postpone(struct h2_stream *s)
{
	if (rp_list_empty(&s->postponed_node))
		rp_list_push_back(&s->io->postponed, &s->postponed_node);
	http_io_post_work(s->io);
}

static void stream_reject(struct h2_stream *s, enum h2_input_error why, size_t length)
{
	h2_stream_discard_input(s);
	s->io->ops->bad_input(s, why, length);
}

/*
 * Appends to one of the stream's input buffers. Returns false if memory runs out, or if the buffer
 * would have to grow beyond the connection's limit for input.
 */
static bool stream_keep(struct h2_stream *s, struct rp_bytebuf *b, const uint8_t *data,
	size_t length, size_t capacity_max)
{
	struct http_io *io = s->io;

	if (rp_bytebuf_used(b) + length > b->capacity && io->in_bytes + length > io->in_bytes_max)
		return false;
	if (!http_heap_append(&io->heap_bytes, b, data, length, capacity_max))
		return false;
	io->in_bytes += length;
	return true;
}

static void stream_deliver(struct h2_stream *s, const uint8_t *data, size_t length)
{
	s->prefix_have = 0;
	s->io->messages_in++;
	s->io->ops->message(s, s->prefix[0] == 1, data, length);
	http_io_check_time(s->io);
}

/*
 * Collects and validates the five-byte prefix of a message. Returns true when the prefix is
 * complete.
 */
static bool stream_read_prefix(
	struct h2_stream *s, const uint8_t *data, size_t length, size_t *used)
{
	size_t n = RP_MIN(length, H2_PREFIX_BYTES - s->prefix_have);

	memcpy(s->prefix + s->prefix_have, data, n);
	s->prefix_have += (unsigned)n;
	*used += n;
	if (s->prefix_have < H2_PREFIX_BYTES)
		return false;
	s->body_length = (size_t)s->prefix[1] << 24 | (size_t)s->prefix[2] << 16 |
			 (size_t)s->prefix[3] << 8 | s->prefix[4];
	if (s->prefix[0] > 1)
		stream_reject(s, H2_INPUT_BAD_FLAG, s->body_length);
	else if (s->body_length > s->message_bytes_max)
		stream_reject(s, H2_INPUT_TOO_LARGE, s->body_length);
	else if (s->body_length == 0)
		stream_deliver(s, s->prefix, 0);
	return true;
}

/*
 * Appends to an incomplete message, and delivers the message when complete. The buffer grows with
 * the received bytes, so announcing a large message costs no memory.
 */
static void stream_add_body(struct h2_stream *s, const uint8_t *data, size_t length)
{
	if (!stream_keep(s, &s->body, data, length, s->body_length)) {
		stream_reject(s, H2_INPUT_NO_MEMORY, s->body_length);
	} else if (s->body.length == s->body_length) {
		struct rp_bytebuf body = s->body;

		s->io->in_bytes -= body.length;
		s->body = (struct rp_bytebuf){0};
		stream_deliver(s, body.data, body.length);
		http_heap_free_buffer(&s->io->heap_bytes, &body);
	}
}

/*
 * Delivers the complete messages, and returns the bytes used. Bytes are left over only when the
 * stream is paused or the connection's time slice is over.
 */
static size_t stream_deframe(struct h2_stream *s, const uint8_t *data, size_t length)
{
	size_t used = 0;

	while (used < length && !s->paused && !s->in_discard) {
		size_t n;

		if (s->io->out_of_time) {
			h2_stream_postpone(s);
			break;
		}
		if (s->prefix_have < H2_PREFIX_BYTES) {
			(void)stream_read_prefix(s, data + used, length - used, &used);
			continue;
		}
		n = RP_MIN(length - used, s->body_length - s->body.length);
		used += n;
		if (s->body.length == 0 && n == s->body_length)
			stream_deliver(s, data + used - n, n);
		else
			stream_add_body(s, data + used - n, n);
	}
	return s->in_discard ? length : used;
}

/* Keeps unparsed input for stream_continue(). */
static void stream_buffer(struct h2_stream *s, const uint8_t *data, size_t length)
{
	if (!stream_keep(s, &s->buffered, data, length, SIZE_MAX))
		stream_reject(s, H2_INPUT_NO_MEMORY, length);
}

/* Returns `n` bytes to the stream's receive window. */
static void stream_consume(struct h2_stream *s, size_t n)
{
	if (n > 0)
		(void)nghttp2_session_consume_stream(s->io->session, s->id, n);
}

/*
 * Tells the sender of a message that arrives slowly that this process is reading. The sender's PING
 * waits behind the message, and nghttp2 sends a WINDOW_UPDATE only after half a window.
 */
static void stream_report_progress(struct h2_stream *s)
{
	uint64_t now_ns = rp_loop_now_ns(s->io->loop);
	int32_t consumed;

	if (now_ns - s->reported_ns < STREAM_PROGRESS_NS)
		return;
	s->reported_ns = now_ns;
	consumed = nghttp2_session_get_stream_effective_recv_data_length(s->io->session, s->id);
	if (consumed > 0)
		(void)nghttp2_submit_window_update(
			s->io->session, NGHTTP2_FLAG_NONE, s->id, consumed);
}

void h2_stream_input(struct h2_stream *s, const uint8_t *data, size_t length)
{
	struct http_io *io = s->io;
	size_t used = length;

	if (s->prefix_have == 0)
		s->reported_ns = rp_loop_now_ns(io->loop);
	s->in_total += length;
	/*
	 * Once a whole window of input is buffered, paused streams stop renewing the connection's
	 * window.
	 */
	if (s->paused && io->in_bytes > io->in_window_bytes)
		s->owed += length;
	else
		(void)nghttp2_session_consume_connection(io->session, length);
	if (!s->in_discard && s->raw) {
		io->ops->body(s, data, length);
	} else if (!s->in_discard) {
		if (rp_bytebuf_used(&s->buffered) == 0)
			used = stream_deframe(s, data, length);
		else
			used = 0;
		if (used < length)
			stream_buffer(s, data + used, length - used);
		if (s->in_discard)
			used = length;
	}
	stream_consume(s, used);
	if (s->prefix_have > 0 && !s->paused && !s->in_discard &&
		rp_bytebuf_used(&s->buffered) == 0)
		stream_report_progress(s);
}

/* Reports the end of input to the owner, once. */
static void stream_finish_input(struct h2_stream *s)
{
	/* The owner may free the stream in its callback. */
	struct http_io *io = s->io;
	bool raw = s->raw;

	if (s->in_done || s->in_discard)
		return;
	/* The end of a raw stream dispatches its request, so that work needs a time slice. */
	if (s->raw && s->io->out_of_time) {
		h2_stream_postpone(s);
		return;
	}
	s->in_done = true;
	if (s->prefix_have > 0 && !s->raw)
		stream_reject(s, H2_INPUT_TRUNCATED, s->body_length);
	else
		io->ops->half_closed(s);
	if (raw)
		http_io_check_time(io);
}

void h2_stream_input_end(struct h2_stream *s)
{
	s->in_eof = true;
	if (!s->paused && rp_bytebuf_used(&s->buffered) == 0)
		stream_finish_input(s);
}

void h2_stream_discard_input(struct h2_stream *s)
{
	size_t buffered = rp_bytebuf_used(&s->buffered);

	s->in_discard = true;
	if (buffered > 0 && s->io->session)
		stream_consume(s, buffered);
	stream_return_window(s);
	/*
	 * A task frees the buffers, because a callback may call this function while they are being
	 * parsed.
	 */
	rp_loop_task_post(s->io->loop, &s->resume_task);
}

void h2_stream_pause(struct h2_stream *s)
{
	s->paused = true;
}

void h2_stream_resume(struct h2_stream *s)
{
	if (!s->paused)
		return;
	s->paused = false;
	rp_loop_task_post(s->io->loop, &s->resume_task);
}

/* Parses the buffered input after a pause or a postponement, or frees input that was discarded. */
static void stream_continue(struct h2_stream *s)
{
	struct http_io *io = s->io;
	size_t have = rp_bytebuf_used(&s->buffered), used;

	if (io->dead || s->paused)
		return;
	if (s->in_discard) {
		stream_free_input(s, &s->buffered);
		stream_free_input(s, &s->body);
		return;
	}
	if (have > 0) {
		used = stream_deframe(s, rp_bytebuf_span(&s->buffered).data, have);
		/*
		 * If a callback discarded the input, the bytes have already been returned to the
		 * window.
		 */
		if (!s->in_discard) {
			rp_bytebuf_consume(&s->buffered, used);
			io->in_bytes -= used;
			stream_consume(s, used);
		}
		if (rp_bytebuf_used(&s->buffered) == 0 || s->in_discard)
			stream_free_input(s, &s->buffered);
		stream_return_window(s);
	}
	if (s->in_eof && !s->paused && rp_bytebuf_used(&s->buffered) == 0)
		stream_finish_input(s);
	http_io_post_flush(io);
}

static void stream_resume_task(void *ctx)
{
	struct h2_stream *s = ctx;
	struct http_io *io = s->io;

	http_io_enter(io);
	stream_continue(s);
	http_io_leave(io);
}

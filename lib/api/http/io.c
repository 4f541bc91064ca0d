/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The I/O engine of one connection; io.h describes the interface.
 *
 * Input is processed in time slices by http_io_work(). Output is written by a late task of the
 * event loop, so everything that one loop iteration queued leaves in as few writes as possible.
 */

#include <errno.h>
#include <string.h>
#include <sys/epoll.h>

#include <base/util/assert.h>
#include <base/util/units.h>
#include <api/http/stream.h>

/* The largest frame that nghttp2 returns at once: 16 KiB and the frame header. */
#define IO_FRAME_BYTES ((16u << 10) + 64)
/* The header of a frame, which starts with the length of the payload. */
#define IO_HEAD_BYTES 9
#define IO_LENGTH_BYTES 3

static void io_flush_task(void *ctx);
static void io_read_task(void *ctx);

void http_io_init(struct http_io *io, struct rp_loop *loop, const struct http_io_ops *ops)
{
	*io = (struct http_io){.loop = loop, .ops = ops};
	io->socket.watch.fd = -1;
	io->last_input_ns = rp_loop_now_ns(loop);
	io->read_bytes = HTTP_READ_BYTES_FIRST;
	rp_list_init(&io->streams);
	rp_list_init(&io->space_waiters);
	rp_list_init(&io->unmarked);
	rp_list_init(&io->written);
	rp_list_init(&io->postponed);
	io->out_of_time = ops->want_work != NULL;
	rp_loop_task_setup(&io->flush_task, io_flush_task, io);
	rp_loop_task_setup(&io->read_task, io_read_task, io);
}

void http_io_release(struct http_io *io)
{
	RP_ASSERT(rp_list_empty(&io->streams));
	io->dead = true;
	rp_loop_task_cancel(&io->flush_task);
	rp_loop_task_cancel(&io->read_task);
	nghttp2_session_del(io->session);
	io->session = NULL;
	http_heap_free_buffer(&io->heap_bytes, &io->unparsed);
	http_socket_close(&io->socket);
}

bool http_io_close_some_streams(struct http_io *io, uint32_t error_code, uint64_t deadline_ns)
{
	while (!rp_list_empty(&io->streams)) {
		struct rp_list *n = io->streams.next;

		io->ops->stream_closed(rp_list_entry(n, struct h2_stream, node), error_code);
		RP_ASSERT(io->streams.next != n);
		if (rp_loop_clock_ns() >= deadline_ns)
			break;
	}
	return rp_list_empty(&io->streams);
}

void http_io_close_streams(struct http_io *io, uint32_t error_code)
{
	(void)http_io_close_some_streams(io, error_code, RP_NEVER);
}

void http_io_lost(struct http_io *io, int error, const char *reason)
{
	if (io->dead)
		return;
	io->dead = true;
	io->ops->lost(io, error, reason);
}

void http_io_post_flush(struct http_io *io)
{
	if (!io->dead)
		rp_loop_task_post_late(io->loop, &io->flush_task);
}

size_t http_io_queued_bytes(const struct http_io *io)
{
	return io->out_bytes +
	       (io->socket.watch.fd >= 0 ? http_socket_unsent_bytes(&io->socket) : 0);
}

void http_io_leave(struct http_io *io)
{
	RP_ASSERT(io->depth > 0);
	if (--io->depth == 0 && io->orphan)
		io->ops->orphaned(io);
}

/* ---- output ---- */

/* Records `position` as the end of the messages that the latest frame completed. */
static void io_mark(struct http_io *io, uint64_t position)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&io->unmarked)) != NULL) {
		rp_list_entry(n, struct h2_message, node)->mark = position;
		rp_list_push_back(&io->written, n);
	}
}

/* Calls `written` for the messages whose last byte has reached the kernel. */
static void io_report_written(struct http_io *io)
{
	while (!rp_list_empty(&io->written)) {
		struct h2_message *m = rp_list_entry(io->written.next, struct h2_message, node);
		struct h2_stream *s = m->stream;
		uint64_t cookie = m->cookie;

		if (m->mark > io->socket.plain_sent)
			return;
		rp_list_unlink(&m->node);
		h2_message_free(m);
		s->unwritten--;
		io->ops->written(s, cookie);
	}
}

/*
 * Collects frames from nghttp2 and writes them together. Sets `*more` if the buffer filled up
 * before nghttp2 ran out of frames. Returns 0 or -errno.
 */
static int io_write_batch(struct http_io *io, bool *more)
{
	uint8_t buf[HTTP_WRITE_BYTES];
	const uint8_t *chunk;
	size_t n = 0;
	ssize_t length;
	int error;

	*more = false;
	while ((length = nghttp2_session_mem_send(io->session, &chunk)) > 0) {
		if ((size_t)length > sizeof(buf) - n) {
			error = http_socket_write(&io->socket, buf, n);
			if (error < 0)
				return error;
			n = 0;
		}
		if ((size_t)length > sizeof(buf)) {
			error = http_socket_write(&io->socket, chunk, (size_t)length);
			if (error < 0)
				return error;
		} else {
			memcpy(buf + n, chunk, (size_t)length);
			n += (size_t)length;
		}
		io_mark(io, io->socket.plain_total + n);
		if (n > sizeof(buf) - IO_FRAME_BYTES) {
			*more = true;
			break;
		}
	}
	if (length < 0)
		return -ENOMEM;
	return http_socket_write(&io->socket, buf, n);
}

/* Writes batches until the session is empty, the socket blocks or the quota is used up. */
static int io_flush_session(struct http_io *io)
{
	bool more = true;
	int error;

	for (int i = 0; more && !io->socket.blocked; i++) {
		if (http_io_flush_is_over(io, i)) {
			/* Other connections run first. The next loop iteration sends the rest. */
			http_io_post_flush(io);
			return 0;
		}
		error = io_write_batch(io, &more);
		if (error < 0)
			return error;
	}
	if (!io->socket.blocked)
		io->unflushed_bytes = 0;
	return 0;
}

/*
 * Calls `space` for each waiting stream that now has the space that it asked for. The streams share
 * the connection's window, so a stream that was served goes behind the streams that were not.
 * A stream that lacks only that window holds back the later streams, whose smaller messages would
 * otherwise use up every update of the window.
 */
static void io_notify_space(struct http_io *io)
{
	struct rp_list waiting, unserved, *n;

	if (rp_list_empty(&io->space_waiters) || io->socket.blocked)
		return;
	rp_list_init(&waiting);
	rp_list_init(&unserved);
	rp_list_splice_back(&waiting, &io->space_waiters);
	while ((n = rp_list_pop_front(&waiting)) != NULL) {
		struct h2_stream *s = rp_list_entry(n, struct h2_stream, space_node);

		if (h2_stream_end_wait(s)) {
			io->ops->space(s);
			if (rp_list_empty(&waiting) || rp_loop_clock_ns() < io->flush_deadline_ns)
				continue;
			rp_list_splice_back(&unserved, &waiting);
			http_io_post_flush(io);
			break;
		}
		rp_list_push_back(&unserved, n);
		if (h2_stream_waits_for_connection(s))
			rp_list_splice_back(&unserved, &waiting);
	}
	if (!rp_list_empty(&unserved))
		rp_list_move_front(&io->space_waiters, unserved.next, unserved.prev);
}

/*
 * Ends the connection once the session is finished and all output has been written.
 *
 * Closing a socket with unread input sends a RST, which can destroy the last response before the
 * peer reads it. The server therefore lingers: it shuts down its sending side and discards input
 * until the peer closes too.
 */
static void io_check_end(struct http_io *io)
{
	bool over = io->closing;

	if (io->session) {
		bool writes = nghttp2_session_want_write(io->session);

		over = !writes && (over || !nghttp2_session_want_read(io->session));
	}
	if (!over || io->lingering || http_socket_unsent_bytes(&io->socket) > 0 ||
		(!io->session && io->out_bytes > 0))
		return;
	io->closing = true;
	if (!io->ops->linger) {
		http_io_lost(io, io->end_error, "connection ended");
		return;
	}
	io->lingering = true;
	http_socket_pause_input(&io->socket, false);
	http_socket_shutdown(&io->socket);
	io->ops->linger(io);
}

/*
 * A write can find the server gone while its last responses are still unread. A client therefore
 * leaves the end of such a connection to the read that follows them.
 */
static void io_write_failed(struct http_io *io, int error)
{
	if (io->ops->linger || (error != -EPIPE && error != -ECONNRESET))
		http_io_lost(io, error, strerror(-error));
}

static void io_flush(struct http_io *io)
{
	int error = 0;

	if (io->dead)
		return;
	if (io->ops->before_flush)
		io->ops->before_flush(io);
	if (!io->socket.blocked)
		error = http_socket_flush(&io->socket);
	if (error == 0 && io->session && !io->is_muted &&
		(!io->socket.tls || rp_tls_open(io->socket.tls)))
		error = io_flush_session(io);
	if (error < 0) {
		io_write_failed(io, error);
		return;
	}
	io_report_written(io);
	if (io->session && !io->closing) {
		size_t waiting = nghttp2_session_get_outbound_queue_size(io->session);
		bool pause = io->socket.blocked && waiting > HTTP_FRAMES_WAITING_MAX;

		/* Input that TLS has already buffered triggers no epoll event. */
		if (io->socket.input_paused && !pause)
			http_io_post_work(io);
		http_socket_pause_input(&io->socket, pause);
	}
	io_notify_space(io);
	io_check_end(io);
}

void http_io_flush(struct http_io *io, uint64_t deadline_ns)
{
	io->flush_deadline_ns = deadline_ns;
	http_io_enter(io);
	io_flush(io);
	if (!io->dead && io->ops->after_flush)
		io->ops->after_flush(io);
	http_io_leave(io);
}

static void io_flush_task(void *ctx)
{
	struct http_io *io = ctx;

	if (io->ops->want_flush)
		io->ops->want_flush(io);
	else
		http_io_flush(io, RP_NEVER);
}

/* ---- input ---- */

static void io_feed(struct http_io *io, const uint8_t *data, size_t length)
{
	ssize_t n = nghttp2_session_mem_recv(io->session, data, length);

	if (n < 0) {
		/*
		 * nghttp2 may have queued a GOAWAY, for example after a flood. That frame is sent
		 * before the close.
		 */
		io->closing = true;
		io->end_error = -EPROTO;
		if (n == NGHTTP2_ERR_NOMEM || n == NGHTTP2_ERR_CALLBACK_FAILURE ||
			n == NGHTTP2_ERR_BAD_CLIENT_MAGIC)
			http_io_lost(io, -EPROTO, nghttp2_strerror((int)n));
	}
	http_io_post_flush(io);
}

/*
 * Advances over the input up to the end of the current frame. Returns the number of bytes passed.
 */
static size_t io_pass_frame(struct http_framing *f, const uint8_t *data, size_t length)
{
	size_t used = 0, payload;

	while (f->left_bytes == 0 && used < length) {
		if (f->head_bytes < IO_LENGTH_BYTES)
			f->length = f->length << 8 | data[used];
		used++;
		f->head_bytes++;
		if (f->head_bytes == IO_HEAD_BYTES) {
			*f = (struct http_framing){.left_bytes = f->length};
			break;
		}
	}
	payload = RP_MIN(f->left_bytes, length - used);
	f->left_bytes -= payload;
	return used + payload;
}

/*
 * Feeds frames to the session while the slice lasts, and returns the bytes used. A frame of a few
 * bytes can expand to large headers, or concern every stream.
 */
static size_t io_feed_frames(struct http_io *io, const uint8_t *data, size_t length)
{
	size_t used = 0;

	while (used < length && !io->out_of_time && !io->dead && !io->closing) {
		size_t n = io_pass_frame(&io->framing, data + used, length - used);

		io_feed(io, data + used, n);
		used += n;
		if (used < length)
			http_io_check_time(io);
	}
	return io->dead || io->closing ? length : used;
}

void http_io_input(struct http_io *io, const uint8_t *data, size_t length)
{
	size_t used = 0;

	if (!io->ops->want_work) {
		io_feed(io, data, length);
		return;
	}
	if (rp_bytebuf_used(&io->unparsed) == 0)
		used = io_feed_frames(io, data, length);
	if (used == length)
		return;
	if (!http_heap_append(&io->heap_bytes, &io->unparsed, data + used, length - used, SIZE_MAX))
		http_io_lost(io, -ENOMEM, "out of memory");
}

static void io_feed_unparsed(struct http_io *io)
{
	struct rp_span frames = rp_bytebuf_span(&io->unparsed);

	rp_bytebuf_consume(&io->unparsed, io_feed_frames(io, frames.data, frames.length));
	if (rp_bytebuf_used(&io->unparsed) == 0)
		http_heap_free_buffer(&io->heap_bytes, &io->unparsed);
}

/*
 * Adapts the read size to the time that the last `n` bytes took to process. Returns the current
 * time.
 */
static uint64_t io_measure(struct http_io *io, size_t n, uint64_t before)
{
	uint64_t now = rp_loop_clock_ns(), cost = now - before;

	if (cost > HTTP_READ_NS)
		io->read_bytes = RP_MAX(n * HTTP_READ_NS / cost, (size_t)HTTP_READ_BYTES_MIN);
	else if (cost < HTTP_READ_NS / 4 && n == io->read_bytes)
		io->read_bytes = RP_MIN(n * 2, (size_t)HTTP_READ_BYTES);
	return now;
}

void http_io_post_work(struct http_io *io)
{
	if (!io->dead)
		rp_loop_task_post_late(io->loop, &io->read_task);
}

/* Reads and processes input until the socket is empty or the time slice is over. */
static void io_read(struct http_io *io, uint64_t before)
{
	uint8_t buf[HTTP_READ_BYTES];

	for (int i = 0; i < HTTP_READS_MAX; i++) {
		ssize_t n = http_socket_read(&io->socket, buf, io->read_bytes);

		/*
		 * Reading may have produced handshake output, or completed the handshake and
		 * unblocked frames.
		 */
		if (io->socket.tls)
			http_io_post_flush(io);
		if (n == -EAGAIN)
			return;
		if (n <= 0 && io->lingering) {
			http_io_lost(io, io->end_error, "connection ended");
			return;
		}
		if (n <= 0) {
			bool is_closed = n == 0 || n == -ECONNRESET;
			const char *why = is_closed ? "closed by peer" : strerror((int)-n);

			if (io->socket.tls && (n == -EPROTO || n == -EACCES)) {
				why = rp_tls_error(io->socket.tls);
				/* This sends the TLS alert. */
				(void)http_socket_flush(&io->socket);
			}
			if (n == 0 && io->ops->ended && io->ops->ended(io))
				return;
			http_io_lost(io, (int)n, why);
			return;
		}
		io->last_input_ns = rp_loop_now_ns(io->loop);
		if (io->session && !io->closing)
			http_io_input(io, buf, (size_t)n);
		else if (!io->closing)
			io->ops->input(io, buf, (size_t)n);
		if (io->dead || io->socket.input_paused)
			return;
		before = io_measure(io, (size_t)n, before);
		if (before >= io->deadline_ns || io->out_of_time)
			break;
	}
	/*
	 * Input that TLS has already buffered triggers no epoll event, so the next slice is
	 * requested here.
	 */
	http_io_post_work(io);
}

/* Continues with the input that an earlier slice left. Returns the time afterwards. */
static uint64_t io_resume(struct http_io *io, uint64_t now)
{
	struct rp_list *n;
	bool resumed = false;

	while (!io->out_of_time && !io->dead && (n = rp_list_pop_front(&io->postponed))) {
		struct h2_stream *s = rp_list_entry(n, struct h2_stream, postponed_node);

		s->resume_task.fn(s->resume_task.ctx);
		resumed = true;
	}
	if (rp_bytebuf_used(&io->unparsed) > 0 && !io->socket.input_paused) {
		io_feed_unparsed(io);
		resumed = true;
	}
	if (io->ops->resume && !io->dead)
		io->ops->resume(io);
	return resumed ? rp_loop_clock_ns() : now;
}

void http_io_work(struct http_io *io)
{
	uint64_t begin = rp_loop_clock_ns(), now;

	http_io_enter(io);
	if (!io->ops->want_work)
		io->deadline_ns = begin + HTTP_READ_NS;
	io->out_of_time = false;
	now = io_resume(io, begin);
	if (!io->dead && !io->out_of_time && !io->socket.input_paused)
		io_read(io, now);
	if (io->out_of_time)
		http_io_post_work(io);
	if (io->ops->want_work) {
		io->out_of_time = true;
		io->ops->worked(io);
	}
	http_io_leave(io);
}

static void io_read_task(void *ctx)
{
	struct http_io *io = ctx;

	if (io->dead)
		return;
	if (io->ops->want_work)
		io->ops->want_work(io);
	else
		http_io_work(io);
}

static void io_on_events(struct http_io *io, uint32_t events)
{
	if (io->dead)
		return;
	if (events & EPOLLOUT) {
		int error = http_socket_flush(&io->socket);

		if (error < 0)
			io_write_failed(io, error);
		else
			http_io_post_flush(io);
		if (io->dead)
			return;
	}
	if ((io->socket.input_paused || io->socket.waiting) && (events & (EPOLLERR | EPOLLHUP)))
		http_io_lost(io, -ECONNRESET, strerror(ECONNRESET));
	else if (!io->socket.input_paused && (events & ~(uint32_t)EPOLLOUT))
		io_read_task(io);
}

void http_io_on_events(void *ctx, uint32_t events)
{
	struct http_io *io = ctx;

	http_io_enter(io);
	io_on_events(io, events);
	http_io_leave(io);
}

/* ---- nghttp2 callbacks that the server and the client share ---- */

static int io_on_data_chunk(nghttp2_session *session, uint8_t flags, int32_t id,
	const uint8_t *data, size_t length, void *user)
{
	struct h2_stream *s = nghttp2_session_get_stream_user_data(session, id);

	if (s)
		h2_stream_input(s, data, length);
	else
		(void)nghttp2_session_consume(session, id, length);
	return ((struct http_io *)user)->dead ? NGHTTP2_ERR_CALLBACK_FAILURE : 0;
}

static int io_on_stream_close(nghttp2_session *session, int32_t id, uint32_t error_code, void *user)
{
	struct h2_stream *s = nghttp2_session_get_stream_user_data(session, id);
	struct http_io *io = user;

	if (s)
		io->ops->stream_closed(s, error_code);
	return 0;
}

void http_io_set_callbacks(nghttp2_session_callbacks *callbacks)
{
	nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, io_on_data_chunk);
	nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, io_on_stream_close);
}

int http_io_submit_settings(struct http_io *io, const nghttp2_settings_entry *entries, size_t count,
	uint32_t conn_window_bytes)
{
	int error = nghttp2_submit_settings(io->session, NGHTTP2_FLAG_NONE, entries, count);

	if (error == 0)
		error = nghttp2_session_set_local_window_size(
			io->session, NGHTTP2_FLAG_NONE, 0, (int32_t)conn_window_bytes);
	return error;
}

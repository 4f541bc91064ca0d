/* SPDX-License-Identifier: Apache-2.0 */

/* The dispatcher's side of publisher sessions. See session.h. */

#include <queue/dispatch/session.h>
#include <queue/state.h>

/* A publisher resends a command for at most twice dead_after_ns. A session lasts much longer. */
#define SESSION_DEAD_AFTERS 10
/*
 * Smaller results are copied, because a frame that shares a buffer waits on its link behind the
 * large messages of other queues. A job's response of this size waits there too.
 */
#define SHARED_RESULT_BYTES_MIN (2 * RP_BUFFER_BYTES_MIN)

struct session *session_find(const struct state *s, uint64_t node)
{
	const struct rp_list *n;

	rp_list_foreach (n, &s->sessions) {
		struct session *session = rp_list_entry(n, struct session, link);

		if (session->node == node)
			return session;
	}
	return NULL;
}

struct session *session_new(struct state *s, uint64_t node, uint64_t id, uint64_t next_sequence)
{
	struct session *session = session_find(s, node);

	if (session)
		session_free(s, session);
	session = memory_alloc(s->client_memory, sizeof(*session));
	*session = (struct session){
		.node = node, .id = id, .next_sequence = next_sequence, .used_ns = s->qs->now_ns};
	rp_list_init(&session->results);
	rp_list_push_back(&s->sessions, &session->link);
	return session;
}

void session_free(struct state *s, struct session *session)
{
	session_trim(s, session, UINT64_MAX);
	rp_list_remove(&session->link);
	memory_free(s->client_memory, session, sizeof(*session));
}

const struct kept_result *session_keep(struct state *s, struct session *session,
	const struct frame_result *result, struct rp_span data)
{
	const bool is_large = data.length >= SHARED_RESULT_BYTES_MIN;
	struct kept_result *kept;

	kept = memory_alloc(s->client_memory, sizeof(*kept) + (is_large ? 0 : data.length));
	*kept = (struct kept_result){.data = data, .result = *result};
	if (is_large) {
		kept->buffer = memory_share(s->client_memory, &kept->data);
	} else {
		rp_span_write(kept->bytes, data);
		kept->data.data = kept->bytes;
	}
	session->kept_bytes += sizeof(*kept) + data.length;
	rp_list_push_back(&session->results, &kept->link);
	return kept;
}

const struct kept_result *session_kept(struct session *session, uint64_t sequence)
{
	const struct kept_result *last = session->last_repeated;
	const struct rp_list *n = session->results.next;

	/* A publisher resends its commands in order, so a search continues from the last one. */
	if (last && last->result.sequence <= sequence)
		n = &last->link;
	for (; n != &session->results; n = n->next) {
		const struct kept_result *kept = rp_list_entry(n, struct kept_result, link);

		if (kept->result.sequence > sequence)
			break;
		if (kept->result.sequence == sequence) {
			session->last_repeated = kept;
			return kept;
		}
	}
	return NULL;
}

void session_trim(struct state *s, struct session *session, uint64_t sequence)
{
	while (!rp_list_empty(&session->results)) {
		struct kept_result *kept =
			rp_list_entry(session->results.next, struct kept_result, link);

		if (sequence != UINT64_MAX && kept->result.sequence >= sequence)
			return;
		if (session->last_repeated == kept)
			session->last_repeated = NULL;
		rp_list_remove(&kept->link);
		session->kept_bytes -= sizeof(*kept) + kept->data.length;
		if (kept->buffer)
			memory_unshare(s->client_memory, kept->buffer);
		memory_free(s->client_memory, kept, kept_result_block_bytes(kept));
	}
}

void sessions_expire(struct state *s)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &s->sessions) {
		struct session *session = rp_list_entry(n, struct session, link);

		if (s->qs->now_ns - session->used_ns >
			SESSION_DEAD_AFTERS * s->qs->config.dead_after_ns)
			session_free(s, session);
	}
}

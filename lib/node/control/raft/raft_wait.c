/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Asks the peers of a new node until cluster/raft/join.h has a decision. The wait precedes the
 * start of the shards and of the control thread's components, and therefore has an event loop of
 * its own.
 */

#include <errno.h>
#include <stdio.h>
#include <sys/random.h>

#include <api/grpc/client.h>
#include <api/peer/peer.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/control/raft/lobby.h>
#include <node/control/raft/join_wire.h>
#include <node/control/security/self_handshake.h>

#include "raft_priv.h"

/* The node asks often at first, because the founders usually start together. */
#define EAGER_NS (10 * RP_NS_PER_S)
#define ASK_EAGER_NS (100 * RP_NS_PER_MS)
#define ASK_NS (500 * RP_NS_PER_MS)
#define CALL_NS (8 * RP_NS_PER_S)
/*
 * A founder answers for this long after its decision, so that the others need not await its start.
 */
#define LINGER_NS (250 * RP_NS_PER_MS)
/* The node looks for a new reason at the first interval, and repeats a warning at the second. */
#define REPORT_NS RP_NS_PER_S
#define WARN_NS (30 * RP_NS_PER_S)

struct wait_peer {
	struct wait *wait;
	uint32_t index;
	struct rp_grpc_channel *channel;
	bool is_asked; /**< a call is open */
};

struct wait {
	const struct rp_control_wait *options;
	struct rp_join *join;
	struct rp_loop *loop;
	struct lobby *lobby;
	struct wait_peer peers[RP_RAFT_MEMBERS_MAX];
	struct rp_loop_timer ask_timer, report_timer;
	struct rp_loop_signals signals;
	uint64_t started_ns, warned_ns;
	struct rp_join_decision decision;
	bool is_stopped;
	char logged[RP_JOIN_TEXT_BYTES];
};

static bool wait_is_over(const struct wait *w)
{
	return w->is_stopped || w->decision.action != RP_JOIN_WAIT;
}

static void wait_on_answer(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct wait_peer *p = ctx;
	struct wait *w = p->wait;
	uint64_t now_ns = rp_loop_now_ns(w->loop);
	struct rp_join_answer answer;
	struct rp_span frame;

	p->is_asked = false;
	if (wait_is_over(w))
		return;
	if (code != RP_GRPC_OK) {
		rp_join_miss(w->join, p->index, message);
	} else if (rp_peer_decode_frame((struct rp_span){data, length}, &frame) != 0 ||
		   !rp_join_answer_decode(frame, &answer)) {
		rp_join_miss(w->join, p->index, "the response is malformed");
	} else {
		rp_join_hear(w->join, p->index, &answer, now_ns);
		w->decision = rp_join_decide(w->join, now_ns);
	}
}

static void wait_ask(struct wait_peer *p)
{
	struct wait *w = p->wait;
	uint64_t now_ns = rp_loop_now_ns(w->loop), random;
	struct rp_join_request request;
	size_t length;
	void *frame;

	if (p->is_asked || wait_is_over(w))
		return;
	RP_ASSERT(getrandom(&random, sizeof(random), 0) == sizeof(random));
	request = rp_join_ask(w->join, random, now_ns);
	frame = raft_join_frame(&request, w->options->secret, &length);
	p->is_asked = rp_grpc_channel_unary(p->channel, RAFT_PATH_JOIN, NULL, 0, now_ns + CALL_NS,
			      frame, length, wait_on_answer, p) != NULL;
	free(frame);
}

static void wait_on_channel(struct rp_grpc_channel *channel, enum rp_grpc_channel_state state,
	const char *reason, void *ctx)
{
	struct wait_peer *p = ctx;

	if (state == RP_GRPC_CHANNEL_READY)
		wait_ask(p);
	else
		rp_join_miss(p->wait->join, p->index, reason);
}

static void wait_on_ask_timer(void *ctx)
{
	struct wait *w = ctx;
	bool is_eager = rp_loop_now_ns(w->loop) - w->started_ns < EAGER_NS;

	for (struct wait_peer *p = w->peers; p < w->peers + w->join->peer_count; p++) {
		if (rp_grpc_channel_state(p->channel) == RP_GRPC_CHANNEL_READY)
			wait_ask(p);
		else
			rp_grpc_channel_connect(p->channel);
	}
	rp_loop_timer_in(w->loop, &w->ask_timer, is_eager ? ASK_EAGER_NS : ASK_NS);
}

static void wait_on_report_timer(void *ctx)
{
	struct wait *w = ctx;
	const struct rp_control_events *events = &w->options->events;
	uint64_t now_ns = rp_loop_now_ns(w->loop);
	char text[RP_JOIN_TEXT_BYTES];

	lobby_review(w->lobby);
	rp_join_explain(w->join, now_ns, text);
	if (now_ns - w->warned_ns >= WARN_NS) {
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING, "raft: %s", text);
		w->warned_ns = now_ns;
	} else if (strcmp(text, w->logged) != 0) {
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: %s", text);
	}
	strcpy(w->logged, text);
	if (events->waiting)
		events->waiting(events->ctx, text);
	rp_loop_timer_in(w->loop, &w->report_timer, REPORT_NS);
}

static void wait_on_signal(void *ctx, int signo)
{
	struct wait *w = ctx;

	if (signo == SIGHUP)
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING,
			"a node that waits for its peers cannot reload its configuration; restart the node");
	else
		w->is_stopped = true;
}

static void wait_peer_open(
	struct wait *w, uint32_t index, const char *urls, struct rp_tls_config *tls)
{
	struct rp_grpc_channel_config config = rp_grpc_channel_config_default();
	struct wait_peer *p = &w->peers[index];
	struct rp_conf_endpoint e;
	char address[280];

	rp_conf_member_endpoint(urls, &e);
	rp_conf_endpoint_format(&e, address, sizeof(address));
	config.tls = e.tls ? tls : NULL;
	/* A peer that vanishes may return at another address, which only a new connection finds. */
	config.ping_interval_ns = config.ping_timeout_ns = config.connect_timeout_ns;
	config.on_state = wait_on_channel;
	config.ctx = p;
	*p = (struct wait_peer){w, index, rp_grpc_channel_new(w->loop, address, &config)};
	RP_ASSERT(p->channel != NULL);
}

/* Runs the loop until the node has a decision or is stopped. */
static void wait_run(struct wait *w, const struct rp_conf_members *m, struct rp_tls_config *tls)
{
	uint64_t end_ns;

	for (unsigned i = 0, index = 0; i < m->count; i++)
		if (i != m->own)
			wait_peer_open(w, index++, m->at[i].urls, tls);
	w->started_ns = w->warned_ns = rp_loop_now_ns(w->loop);
	rp_loop_timer_setup(&w->ask_timer, wait_on_ask_timer, w);
	rp_loop_timer_setup(&w->report_timer, wait_on_report_timer, w);
	rp_loop_timer_in(w->loop, &w->ask_timer, 0);
	rp_loop_timer_in(w->loop, &w->report_timer, REPORT_NS);
	while (!wait_is_over(w))
		rp_loop_run_once(w->loop, ASK_NS);
	rp_loop_timer_cancel(&w->ask_timer);
	rp_loop_timer_cancel(&w->report_timer);
	for (uint32_t i = 0; i < w->join->peer_count; i++)
		rp_grpc_channel_destroy(w->peers[i].channel);
	end_ns = rp_loop_now_ns(w->loop) + LINGER_NS;
	while (w->decision.action == RP_JOIN_FOUND && rp_loop_now_ns(w->loop) < end_ns)
		rp_loop_run_once(w->loop, end_ns - rp_loop_now_ns(w->loop));
}

static int wait_watch_signals(struct wait *w, char *error)
{
	sigset_t set;
	int rc;

	sigemptyset(&set);
	sigaddset(&set, SIGTERM);
	sigaddset(&set, SIGINT);
	sigaddset(&set, SIGHUP);
	rc = rp_loop_signals_add(w->loop, &w->signals, &set, wait_on_signal, w);
	if (rc != 0)
		snprintf(error, RP_STORAGE_ERROR_BYTES, "cannot handle signals: %s", strerror(-rc));
	return rc;
}

/* A peer that refuses this node's certificate only closes the connection, and so seems silent. */
static void wait_try_certificate(struct wait *w, const struct rp_conf *conf, const char *peer_urls)
{
	char cause[512];

	if (control_self_handshake(conf, NULL, peer_urls, cause, sizeof(cause)) == 0)
		return;
	snprintf(w->join->own_fault, sizeof(w->join->own_fault),
		"%s; " CONTROL_CERTIFICATE_REMEDY ", and restart the node", cause);
	RP_LOG(RP_LOG_REPL, RP_LOG_WARNING, "raft: %s", w->join->own_fault);
}

int raft_wait(const struct rp_conf *conf, const struct rp_conf_members *members,
	const struct rp_control_wait *options, struct rp_join *join, struct rp_join_decision *out,
	char error[RP_STORAGE_ERROR_BYTES])
{
	struct wait w = {.options = options, .join = join};
	struct control_tls_set tls;
	int rc;

	if (control_tls_load(conf, 0, &tls, error, RP_STORAGE_ERROR_BYTES) != 0)
		return -EINVAL;
	wait_try_certificate(&w, conf, members->at[members->own].urls);
	w.loop = rp_loop_new();
	RP_ASSERT(w.loop != NULL);
	w.lobby = lobby_create(w.loop, conf, join);
	rc = options->no_signals ? 0 : wait_watch_signals(&w, error);
	if (rc == 0)
		rc = lobby_listen(
			w.lobby, &tls, options->wildcard_host, error, RP_STORAGE_ERROR_BYTES);
	if (rc == 0)
		wait_run(&w, members, tls.peer);
	if (w.signals.watch.loop)
		rp_loop_signals_remove(&w.signals);
	lobby_destroy(w.lobby);
	rp_loop_destroy(w.loop);
	control_tls_free(&tls);
	*out = w.decision;
	if (rc != 0)
		return -EADDRNOTAVAIL;
	if (!w.is_stopped)
		return 0;
	snprintf(error, RP_STORAGE_ERROR_BYTES, "stopped while the node waited for its peers");
	return -EINTR;
}

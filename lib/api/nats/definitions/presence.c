/* SPDX-License-Identifier: Apache-2.0 */

/* Tracks which consumers are in use. See presence_priv.h. */

#include <stdio.h>

#include <api/nats/mesh/interest_priv.h>
#include <api/nats/definitions/presence_priv.h>

#define MARKER_SIZE 32
/* The bounds of the interval at which a shard checks whether it still needs its marker. */
#define CHECK_NS_MIN (100 * RP_NS_PER_MS)
#define CHECK_NS_MAX RP_NS_PER_S
/* After a change of the peers, their interests have this long to arrive. */
#define SETTLE_NS (5 * RP_NS_PER_S)
/* The nodes try a deletion in the order of their ids, at this interval. */
#define TURN_NS (2 * RP_NS_PER_S)
#define RETRY_NS (500 * RP_NS_PER_MS)

/* The subject is private to user 0, which does not exist. */
static struct rp_span marker_subject(char text[MARKER_SIZE], const struct nats_definition *d)
{
	snprintf(text, MARKER_SIZE, "_ACTIVE.%016" PRIx64,
		rp_hash(&(struct rp_hash_key){{0}}, d->key, strlen(d->key)));
	return nats_span(text);
}

static bool is_live(const struct rp_nats *nats, const struct nats_interest *i)
{
	return i->shard == nats->interests.own ? !rp_list_empty(&i->inboxes) : !i->shard->forgotten;
}

bool nats_is_present(const struct rp_nats *nats, const struct nats_definition *d)
{
	const struct rp_hmap_node *n;
	const struct rp_list *i;

	nats_foreach_key (n, &nats->interests.sets_by_subject, d->presence.by_subject.key) {
		rp_list_foreach (i, &RP_CONTAINER_OF(n, struct nats_set, by_subject)->interests) {
			if (is_live(nats, rp_list_entry(i, struct nats_interest, by_set)))
				return true;
		}
	}
	return false;
}

/* ---- Markers ---- */

static uint64_t check_interval_ns(const struct nats_presence *p)
{
	return RP_MIN(RP_MAX(p->threshold_ns / 8, CHECK_NS_MIN), CHECK_NS_MAX);
}

void nats_presence_touch(struct rp_nats *nats, struct nats_definition *d)
{
	struct nats_presence *p = &d->presence;
	char text[MARKER_SIZE];

	if (!p->threshold_ns || nats_is_push(d))
		return;
	p->used_ns = nats->now_ns;
	if (p->marker)
		return;
	p->marker = nats_interest_mark(nats, marker_subject(text, d));
	rp_list_push_back(&p->marker->inboxes, &p->by_marker);
	nats_timer_set(nats, &p->timer, nats->now_ns + check_interval_ns(p));
}

static void marker_retire(struct rp_nats *nats, struct nats_presence *p)
{
	rp_list_remove(&p->by_marker);
	if (rp_list_empty(&p->marker->inboxes))
		nats_interest_retire(nats, p->marker);
	p->marker = NULL;
	p->unacked = 0;
}

/* Returns true while a pull request is open, or a client may be working on a message. */
static bool is_served(struct rp_nats *nats, struct nats_definition *d)
{
	uint64_t ack_wait_ns = nats_positive(d->config, "ack_wait");
	uint64_t unused_ns = nats->now_ns - d->presence.used_ns;
	bool working = false;
	struct rp_list *n;

	rp_list_foreach (n, &d->groups) {
		const struct nats_group *g = rp_list_entry(n, struct nats_group, by_definition);

		if (g->pull_count > 0) {
			d->presence.used_ns = nats->now_ns;
			return true;
		}
		working |= g->conn->unacked > 0 && d->presence.unacked > 0;
	}
	return unused_ns < check_interval_ns(&d->presence) ||
	       (working && (!ack_wait_ns || unused_ns < ack_wait_ns));
}

/* ---- Expiry ---- */

/* Returns the time at which this shard deletes a consumer that stays absent. */
static uint64_t expiry_ns(const struct rp_nats *nats, const struct nats_presence *p)
{
	uint64_t at_ns = p->absent_ns + p->threshold_ns;
	const struct rp_list *n;

	if (!nats->settings.alone || nats->settings.replicas_max > 1 || nats->relay.had_peers)
		at_ns = RP_MAX(at_ns, nats->relay.changed_ns + SETTLE_NS);
	rp_list_foreach (n, &nats->relay.peers) {
		if (rp_list_entry(n, struct nats_peer, link)->node.key < nats->relay.self.node)
			at_ns += TURN_NS;
	}
	return at_ns;
}

/* Returns true if a consumer has expired. Otherwise arms the timer for the next check. */
static bool check_expiry(struct rp_nats *nats, struct nats_definition *d)
{
	struct nats_presence *p = &d->presence;
	uint64_t at_ns;

	if (rp_hash_pick(d->hash, nats->config.shards) != nats->config.shard)
		return false;
	/* A set whose interests have just ended counts, because only its removal sets `absent_ns`.
	 */
	if (rp_hmap_find(&nats->interests.sets_by_subject, p->by_subject.key))
		p->absent_ns = nats->now_ns;
	at_ns = expiry_ns(nats, p);
	if (at_ns <= nats->now_ns)
		return true;
	nats_timer_set(nats, &p->timer, RP_MAX(at_ns, nats->now_ns + CHECK_NS_MIN));
	return false;
}

static void on_timer(struct nats_timer *timer)
{
	struct nats_definition *d = RP_CONTAINER_OF(timer, struct nats_definition, presence.timer);
	struct nats_presence *p = &d->presence;
	struct rp_nats *nats = p->nats;

	if (p->marker && is_served(nats, d)) {
		nats_timer_set(nats, timer, nats->now_ns + check_interval_ns(p));
		return;
	}
	if (p->marker) {
		marker_retire(nats, p);
		p->absent_ns = nats->now_ns;
	}
	if (check_expiry(nats, d) && rp_list_empty(&p->expired))
		rp_list_push_back(&nats->expired, &p->expired);
}

struct nats_definition *nats_presence_next_expired(struct rp_nats *nats)
{
	struct rp_list *n = rp_list_pop_front(&nats->expired);
	struct nats_definition *d =
		n ? rp_list_entry(n, struct nats_definition, presence.expired) : NULL;

	if (!d || d->presence.marker || !check_expiry(nats, d))
		return NULL;
	nats_timer_set(nats, &d->presence.timer, nats->now_ns + RETRY_NS);
	return d;
}

/* ---- Definitions ---- */

static void presence_open(struct rp_nats *nats, struct nats_definition *d, uint64_t absent_ns)
{
	struct rp_span queue = nats_span(nats_string(d->config, "deliver_group"));
	struct nats_presence *p = &d->presence;
	char text[MARKER_SIZE];

	*p = (struct nats_presence){
		.nats = nats,
		.deliver_subject = nats_span(nats_string(d->config, "deliver_subject")),
		.threshold_ns = nats_positive(d->config, "inactive_threshold"),
		.absent_ns = absent_ns,
	};
	rp_list_init(&p->unbound);
	rp_list_init(&p->expired);
	nats_timer_init(&p->timer, on_timer);
	rp_hmap_add(&nats->consumers_by_subject, &p->by_subject,
		nats_is_push(d) ? nats_set_key(nats, p->deliver_subject, queue, false)
				: nats_set_key(nats, marker_subject(text, d), SPAN(""), true));
	if (nats_is_push(d))
		rp_list_push_back(&nats->unbound, &p->unbound);
	if (p->threshold_ns)
		nats_timer_set(nats, &p->timer, absent_ns + p->threshold_ns);
}

static void presence_close(struct rp_nats *nats, struct nats_presence *p)
{
	if (p->marker)
		marker_retire(nats, p);
	nats_timer_set(nats, &p->timer, RP_NEVER);
	rp_list_remove(&p->unbound);
	rp_list_remove(&p->expired);
	rp_hmap_remove(&nats->consumers_by_subject, &p->by_subject);
}

void nats_presence_replace(
	struct rp_nats *nats, struct nats_definition *old, struct nats_definition *d)
{
	if (d && d->consumer.length > 0) {
		presence_open(nats, d,
			old && json_equal(old->config, d->config) ? old->presence.absent_ns
								  : nats->now_ns);
		/* The consumer may have had open pull requests before it got a threshold. */
		if (old && !rp_list_empty(&old->groups)) {
			nats_presence_touch(nats, d);
			d->presence.unacked = old->presence.unacked;
		}
	}
	if (old && old->consumer.length > 0)
		presence_close(nats, &old->presence);
}

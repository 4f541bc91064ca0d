/* SPDX-License-Identifier: Apache-2.0 */

/* Counts the unanswered requests of the members of queue groups. See load_priv.h. */

#include <base/util/alloc.h>
#include <api/nats/core/load_priv.h>

/* A further request of a shard displaces the oldest one. */
#define REQUESTS_MAX 65536
/* The most requests that an answer or the timer looks at. */
#define SCAN_MAX 1024

/* The requests with one reply subject, oldest first. */
struct reply_subject {
	struct rp_hmap_node node;
	struct rp_list requests;
};

struct unanswered {
	struct rp_list link, by_subject;
	struct reply_subject *subject;
	_Atomic uint32_t *load;
	uint64_t conn; /* The member's connection. */
	uint64_t expires_ns;
};

static struct unanswered *oldest(const struct rp_nats *nats)
{
	return rp_list_entry(nats->load.requests.next, struct unanswered, link);
}

static void forget(struct rp_nats *nats, struct unanswered *u)
{
	--*u->load;
	nats->load.count--;
	rp_list_remove(&u->link);
	rp_list_remove(&u->by_subject);
	if (rp_list_empty(&u->subject->requests)) {
		rp_hmap_remove(&nats->load.subjects, &u->subject->node);
		free(u->subject);
	}
	free(u);
}

static void on_timer(struct nats_timer *timer)
{
	struct rp_nats *nats = RP_CONTAINER_OF(timer, struct rp_nats, load.timer);

	for (unsigned i = 0; nats->load.count > 0; i++) {
		if (i == SCAN_MAX || oldest(nats)->expires_ns > nats->now_ns) {
			nats_timer_set(nats, timer,
				RP_MAX(oldest(nats)->expires_ns, nats->now_ns + RP_NS_PER_MS));
			return;
		}
		nats->counters.core_unanswered++;
		forget(nats, oldest(nats));
	}
}

static uint64_t hash_of(const struct rp_nats *nats, struct rp_span subject)
{
	return rp_hash(&nats->config.node->hash_key, subject.data, subject.length);
}

static struct reply_subject *subject_find(const struct rp_nats *nats, uint64_t hash)
{
	struct rp_hmap_node *n = rp_hmap_find(&nats->load.subjects, hash);

	return n ? RP_CONTAINER_OF(n, struct reply_subject, node) : NULL;
}

void nats_load_add(struct rp_nats *nats, const struct nats_interest *member, struct rp_span reply)
{
	uint64_t hash = hash_of(nats, reply);
	struct reply_subject *s = subject_find(nats, hash);
	struct unanswered *u = rp_malloc(sizeof(*u));

	if (!s) {
		s = rp_malloc(sizeof(*s));
		rp_list_init(&s->requests);
		rp_hmap_add(&nats->load.subjects, &s->node, hash);
	}
	*u = (struct unanswered){
		.subject = s,
		.load = nats_load_of(nats, member),
		.conn = member->conn,
		.expires_ns = nats->now_ns + UNANSWERED_NS,
	};
	rp_list_push_back(&s->requests, &u->by_subject);
	rp_list_push_back(&nats->load.requests, &u->link);
	++*u->load;
	if (!rp_wheel_armed(&nats->load.timer.node))
		nats_timer_set(nats, &nats->load.timer, u->expires_ns);
	if (++nats->load.count > REQUESTS_MAX) {
		nats->counters.core_unanswered++;
		forget(nats, oldest(nats));
	}
}

void nats_load_answer(struct rp_nats *nats, struct rp_span subject, uint64_t conn)
{
	struct reply_subject *s =
		nats->load.count ? subject_find(nats, hash_of(nats, subject)) : NULL;
	unsigned scanned = 0;
	struct rp_list *n;

	if (!s)
		return;
	for (n = s->requests.next; rp_list_entry(n, struct unanswered, by_subject)->conn != conn;) {
		nats->budget -= 8;
		n = n->next;
		/* The member has let another connection answer, so the oldest request is assumed.
		 */
		if (n == &s->requests || ++scanned == SCAN_MAX) {
			n = s->requests.next;
			break;
		}
	}
	forget(nats, rp_list_entry(n, struct unanswered, by_subject));
}

void nats_load_init(struct rp_nats *nats)
{
	rp_list_init(&nats->load.requests);
	nats_timer_init(&nats->load.timer, on_timer);
}

void nats_load_free(struct rp_nats *nats)
{
	while (nats->load.count > 0)
		forget(nats, oldest(nats));
	rp_hmap_free(&nats->load.subjects);
}

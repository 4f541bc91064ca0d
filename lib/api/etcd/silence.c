/* SPDX-License-Identifier: Apache-2.0 */

/* Counts the silence of workers, and pings them. See silence_priv.h. */

#include <model/key.h>
#include <model/record.h>

#include "silence_priv.h"

#define CHECK_NS RP_NS_PER_S
/* The quiet checks after which a client gets a PING, and after which the client is silent. */
#define PING_CHECKS 5
#define SILENT_CHECKS 10

/* Returns the settings in a consumer's record, which are valid until the store changes. */
static struct rp_consumer_settings recorded_settings(
	const struct rp_etcd_service *e, const struct rp_subscriber *subscriber)
{
	uint8_t bytes[RP_REGISTRY_KEY_BYTES_MAX];
	int length =
		rp_route_key_consumer(subscriber->name, subscriber->uuid, bytes, sizeof(bytes));
	const struct rp_span key = {bytes, (size_t)RP_MAX(length, 0)};
	struct rp_consumer_record record;
	struct rp_kv_record stored;
	bool is_stored = rp_kv_record_get(rp_rpc_queue_store(e->rpc), key, &stored);

	if (!is_stored || stored.deleted)
		return (struct rp_consumer_settings){0};
	rp_route_consumer_parse(&record, stored.value.data, stored.value.length);
	return record.settings;
}

void etcd_silence_open(struct rp_etcd_service *e, struct etcd_silence *s,
	struct rp_subscriber *subscriber, struct rp_http_conn *conn)
{
	*s = (struct etcd_silence){.subscriber = subscriber, .conn = conn};
	rp_list_init(&s->link);
	if (recorded_settings(e, subscriber).exact_slots)
		rp_list_push_back(&e->silences, &s->link);
}

void etcd_silence_close(struct etcd_silence *s)
{
	rp_list_unlink(&s->link);
}

/* Tells the queue of a change. After a failure, the next check tries again. */
static void set_silent(const struct rp_etcd_service *e, struct etcd_silence *s, bool is_silent)
{
	struct rp_consumer_settings settings;
	int rc;

	if (is_silent == s->is_silent)
		return;
	settings = recorded_settings(e, s->subscriber);
	settings.silent = is_silent;
	rc = rp_subscriber_configure(s->subscriber, &settings);
	if (rc == 0)
		s->is_silent = is_silent;
}

static void check(const struct rp_etcd_service *e, struct etcd_silence *s)
{
	uint64_t heard_ns = rp_http_conn_heard_ns(s->conn);

	s->quiet_checks = heard_ns == s->heard_ns ? s->quiet_checks + 1 : 0;
	s->heard_ns = heard_ns;
	if (s->quiet_checks == PING_CHECKS)
		rp_http_conn_ping(s->conn);
	set_silent(e, s, s->quiet_checks >= SILENT_CHECKS);
}

void etcd_silences_run(struct rp_etcd_service *e)
{
	struct rp_list *n;

	if (e->rpc->now_ns < etcd_silences_next_ns(e))
		return;
	e->silences_checked_ns = e->rpc->now_ns;
	rp_list_foreach (n, &e->silences)
		check(e, rp_list_entry(n, struct etcd_silence, link));
}

uint64_t etcd_silences_next_ns(const struct rp_etcd_service *e)
{
	return rp_list_empty(&e->silences) ? RP_NEVER : e->silences_checked_ns + CHECK_NS;
}

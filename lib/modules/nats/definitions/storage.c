/* SPDX-License-Identifier: Apache-2.0 */

/* The storage of a stream's queue. See storage_priv.h. */

#include <modules/nats/definitions/schema_priv.h>
#include <modules/nats/definitions/storage_priv.h>

#define REPLICAS "num_replicas"
#define STORAGE "storage"

/* Returns the default copies in a cluster with enough nodes. */
static unsigned default_copies(void)
{
	return rp_queue_policy_copies(&rp_queue_policy_automatic, NATS_REPLICAS_MAX);
}

/* ---- Requests that the queue exceeds ---- */

bool nats_storage_is_request(const char *name, const json_t *member)
{
	json_int_t number = json_integer_value(member);

	if (strcmp(name, STORAGE) == 0)
		return json_is_string(member) && strcmp(json_string_value(member), "memory") == 0;
	return strcmp(name, REPLICAS) == 0 && number > 0 && number < default_copies();
}

json_t *nats_storage_requests(const json_t *value)
{
	json_t *options = json_object_get(value, "stream");
	json_t *requests = json_object();
	const char *name;
	json_t *member;

	json_object_foreach(options, name, member)
	{
		if (nats_storage_is_request(name, member))
			json_object_set(requests, name, member);
	}
	return requests;
}

/* ---- Reporting ---- */

static unsigned reported_replicas(
	const json_t *requests, const struct rp_queue_policy *in_force, unsigned replicas_max)
{
	unsigned copies = rp_queue_policy_copies(in_force, RP_MAX(replicas_max, 1u));
	/* A single node has only the copies that some setting names. */
	unsigned named = rp_queue_policy_copies(in_force, /* nodes= */ 1);
	unsigned asked = (unsigned)nats_positive(requests, REPLICAS);

	if (asked == 0)
		return copies;
	return RP_MAX(RP_MIN(asked, copies), named);
}

void nats_storage_report(json_t *config, const json_t *requests,
	const struct rp_queue_policy *in_force, unsigned replicas_max)
{
	bool is_file = in_force->durability == RP_QUEUE_DISK && !json_object_get(requests, STORAGE);

	json_object_set_new(config, STORAGE, json_string(is_file ? "file" : "memory"));
	nats_set_number(config, REPLICAS, reported_replicas(requests, in_force, replicas_max));
}

/* ---- Defining ---- */

/* Returns the durability that the configuration of a stream asks for. A higher value is safer. */
static unsigned asked_durability(const json_t *config)
{
	if (nats_string_is(config, STORAGE, "file"))
		return RP_QUEUE_DISK;
	return nats_positive(config, REPLICAS) > 1 ? RP_QUEUE_REPLICATED : RP_QUEUE_MEMORY;
}

/* Returns true if the definition must name the durability that a stream asks for. */
static bool must_name_durability(const struct nats_stream_change *c, unsigned asked)
{
	unsigned own = nats_old_policy(c).durability;

	/* A new stream never lowers the durability. */
	if (c->is_new)
		return asked > own;
	/*
	 * The update lowers the queue's own durability, or raises the one in force. A queue with
	 * the options of a stream is not automatic, so its definition must name the durability.
	 */
	return asked < own || asked > c->in_force.durability || c->in_force.is_automatic;
}

/* Gives a queue on disk at least the replicas of the request, and at least the default copies. */
static void define_least_copies(json_t *value, json_t *requests, const struct nats_stream_change *c)
{
	unsigned asked = (unsigned)nats_positive(c->config, REPLICAS);
	unsigned own = nats_old_policy(c).copies;

	/* The client sends back what the API has reported. */
	if (!c->is_new && asked == reported_replicas(requests, &c->in_force, c->replicas_max))
		return;
	/* Only an update lowers the copies, and a number below the default is a deliberate one. */
	if (asked <= own && (!c->is_update || own < default_copies()))
		return;
	if (asked >= default_copies()) {
		nats_set_field(value, RP_FIELD_copies, asked);
		json_object_del(requests, REPLICAS);
	} else {
		json_object_del(value, "copies");
		nats_set_number(requests, REPLICAS, asked);
	}
}

/* Gives a queue the replicas of the request. */
static void define_exact_copies(json_t *value, json_t *requests, const struct nats_stream_change *c)
{
	const struct rp_queue_policy old = nats_old_policy(c);
	unsigned asked = (unsigned)nats_positive(c->config, REPLICAS);

	json_object_clear(requests);
	if (c->is_new) {
		/*
		 * If the queue is as durable as asked already, it keeps at least its present
		 * copies.
		 */
		if (old.durability >= asked_durability(c->config))
			asked = RP_MAX(asked, rp_queue_policy_copies(&old, c->replicas_max));
		nats_set_field(value, RP_FIELD_copies, asked);
	} else if (asked != rp_queue_policy_copies(&c->in_force, c->replicas_max)) {
		/* A value that only repeats the one in force is not written. */
		nats_set_field(value, RP_FIELD_copies, asked);
	}
}

static void define_memory(json_t *value, json_t *requests, const struct nats_stream_change *c)
{
	json_object_clear(requests);
	if (c->is_new || nats_old_policy(c).durability == RP_QUEUE_MEMORY)
		return;
	json_object_del(value, "durability");
	json_object_del(value, "copies");
	json_object_del(value, "min_copies");
}

bool nats_storage_depends_on_record(const struct nats_stream_change *c)
{
	if (!c->is_new || !c->in_force.is_automatic)
		return false;
	return asked_durability(c->config) != RP_QUEUE_DISK;
}

/* Returns true if a queue stays on disk although the stream asks for memory. */
static bool stays_on_disk(const json_t *requests, const struct nats_stream_change *c)
{
	if (c->is_new)
		return c->has_gone_to_disk && nats_storage_depends_on_record(c);
	if (asked_durability(c->config) == RP_QUEUE_DISK)
		return false;
	return json_object_get(requests, STORAGE) && nats_old_policy(c).durability == RP_QUEUE_DISK;
}

void nats_storage_define(json_t *value, json_t *requests, const struct nats_stream_change *c)
{
	unsigned durability = asked_durability(c->config);

	if (stays_on_disk(requests, c)) {
		json_object_set_new(requests, STORAGE, json_string("memory"));
		durability = RP_QUEUE_DISK;
	} else {
		json_object_del(requests, STORAGE);
	}
	if (durability == RP_QUEUE_MEMORY) {
		define_memory(value, requests, c);
		return;
	}
	if (must_name_durability(c, durability))
		nats_set_field(value, RP_FIELD_durability, durability);
	if (durability == RP_QUEUE_DISK)
		define_least_copies(value, requests, c);
	else
		define_exact_copies(value, requests, c);
}

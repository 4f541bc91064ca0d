/* SPDX-License-Identifier: Apache-2.0 */

/* Validates and converts the configurations of streams and consumers. See schema_priv.h. */

#include <base/util/alloc.h>
#include <api/nats/definitions/schema_priv.h>

#define ERROR_JSON 400, 10025
#define ERROR_STREAM 500, 10052
#define ERROR_CONSUMER 500, 10012

#define FILTERS_MAX 16
/* Every shard keeps each definition as parsed JSON, where an entry takes far more than its text. */
#define METADATA_ENTRIES_MAX 32
#define WINDOW_NS_DEFAULT (120 * RP_NS_PER_S)
/* The queue engine takes durations in 32 bits of milliseconds. */
#define DURATION_NS_MAX (UINT32_MAX * RP_NS_PER_MS)
#define INACTIVE_NS_DEFAULT (5 * RP_NS_PER_S)
#define HEARTBEAT_NS_MIN (100 * RP_NS_PER_MS)
#define WAITING_DEFAULT 512
#define ACK_PENDING_DEFAULT 1000

/* The treatment of an option that a client has set. An option without an entry is refused. */
struct option {
	const char *name;
	json_type type; /* JSON_TRUE stands for a boolean. */
	bool copied; /* The value is kept. Otherwise the code below handles or replaces the value.
		      */
	const char *refusal; /* If not NULL, the option is refused with this explanation. */
	bool has_numbers;    /* The items of the array are not strings. */
};

static const struct option stream_options[] = {
	{"name", JSON_STRING},
	{"description", JSON_STRING, true},
	{"metadata", JSON_OBJECT, true},
	{"subjects", JSON_ARRAY, true},
	{"retention", JSON_STRING},
	{"storage", JSON_STRING},
	{"discard", JSON_STRING, true},
	{"num_replicas", JSON_INTEGER},
	{"max_consumers", JSON_INTEGER, true},
	{"max_msg_size", JSON_INTEGER, true},
	{"duplicate_window", JSON_INTEGER, true},
	{"deny_purge", JSON_TRUE, true},
	{"deny_delete", JSON_TRUE, true},
	{"allow_direct", JSON_TRUE, true},
	/* The stream does not report the option, and refuses the messages of an atomic batch. */
	{"allow_atomic", JSON_TRUE},
	{"max_msgs", JSON_INTEGER, true},
	{"max_bytes", JSON_INTEGER, true},
	{"max_age", JSON_INTEGER, true},
	{"mirror", .refusal = "Ringpost has no mirrors"},
	{"sources", .refusal = "Ringpost has no mirrors and sources"},
	{0},
};

static const struct option consumer_options[] = {
	{"durable_name", JSON_STRING},
	{"name", JSON_STRING},
	{"description", JSON_STRING, true},
	{"metadata", JSON_OBJECT, true},
	{"deliver_policy", JSON_STRING},
	{"ack_policy", JSON_STRING},
	{"replay_policy", JSON_STRING},
	{"filter_subject", JSON_STRING, true},
	{"filter_subjects", JSON_ARRAY, true},
	{"ack_wait", JSON_INTEGER, true},
	{"max_deliver", JSON_INTEGER, true},
	{"max_waiting", JSON_INTEGER, true},
	{"max_ack_pending", JSON_INTEGER, true},
	{"max_batch", JSON_INTEGER, true},
	{"max_expires", JSON_INTEGER, true},
	{"max_bytes", JSON_INTEGER, true},
	{"num_replicas", JSON_INTEGER, true},
	{"mem_storage", JSON_TRUE, true},
	{"inactive_threshold", JSON_INTEGER, true},
	{"deliver_subject", JSON_STRING, true},
	{"deliver_group", JSON_STRING, true},
	{"idle_heartbeat", JSON_INTEGER, true},
	{"flow_control", JSON_TRUE, true},
	{"backoff", JSON_ARRAY, true, .has_numbers = true},
	{0},
};

bool nats_name_is_valid(struct rp_span name)
{
	for (size_t i = 0; i < name.length; i++) {
		if (name.data[i] <= ' ' || name.data[i] >= 0x7f || strchr(".*>/\\\"", name.data[i]))
			return false;
	}
	return name.length > 0 && name.length <= RP_NAME_BYTES_MAX;
}

static bool is_unset_scalar(const json_t *value)
{
	const char *text = json_string_value(value);

	if (text)
		return !text[0] || !strcmp(text, "none") || !strcmp(text, "default") ||
		       !strcmp(text, "0001-01-01T00:00:00Z");
	return !json_is_true(value) && json_number_value(value) <= 0 &&
	       json_array_size(value) == 0 && json_object_size(value) == 0;
}

bool nats_is_unset(const json_t *value)
{
	const char *name;
	json_t *member;

	json_object_foreach((json_t *)value, name, member)
	{
		if (!is_unset_scalar(member))
			return false;
	}
	return json_is_object(value) || is_unset_scalar(value);
}

static bool has_only_strings(json_t *value)
{
	const char *name;
	json_t *item;
	size_t i;

	json_object_foreach(value, name, item)
	{
		if (!json_is_string(item))
			return false;
	}
	json_array_foreach(value, i, item)
	{
		if (!json_is_string(item))
			return false;
	}
	return true;
}

/* Checks all options of a request, and copies the kept options into `config`. */
static bool copy_options(json_t *request, const struct option *options, json_t *config,
	int err_code, struct nats_error *error)
{
	const char *name;
	json_t *value;

	json_object_foreach(request, name, value)
	{
		const struct option *o = options;
		bool is_text;

		while (o->name && strcmp(o->name, name) != 0)
			o++;
		/* A subject or a description may well be the word "none". */
		is_text =
			o->copied && (json_string_length(value) > 0 || json_object_size(value) > 0);
		if (!is_text && nats_is_unset(value))
			continue;
		if (!o->name || o->refusal)
			return nats_fail(error, 500, err_code,
				"ringpost: %.64s is not supported; %s", name,
				o->refusal ? o->refusal : "leave the option unset");
		if (json_typeof(value) != o->type || !(o->has_numbers || has_only_strings(value)))
			return nats_fail(
				error, ERROR_JSON, "invalid JSON: %s has the wrong type", name);
		if (json_object_size(value) > METADATA_ENTRIES_MAX)
			return nats_fail(error, 500, err_code,
				"ringpost: %s has more than %d entries; remove some", name,
				METADATA_ENTRIES_MAX);
		if (o->copied)
			json_object_set(config, name, value);
	}
	return true;
}

static bool is_one_of(const json_t *request, const char *name, const char *a, const char *b)
{
	return !strcmp(nats_string(request, name), a) || !strcmp(nats_string(request, name), b);
}

static void clamp(json_t *config, const char *name, uint64_t max)
{
	if (nats_positive(config, name) > max)
		json_object_set_new(config, name, json_integer((json_int_t)max));
}

static struct rp_span item_span(const json_t *array, size_t i)
{
	return nats_span(json_string_value(json_array_get(array, i)));
}

/* A subject becomes a message key, which has no slash. A semicolon ends a consumer's setting. */
static bool is_valid_pattern(struct rp_span pattern)
{
	return pattern.length <= SUBJECT_BYTES_MAX && rp_subject_is_valid(pattern, true) &&
	       !memchr(pattern.data, '/', pattern.length) &&
	       !memchr(pattern.data, ';', pattern.length);
}

/* Returns the index of a pattern that overlaps an earlier pattern, or 0. */
static size_t find_overlap(const json_t *patterns)
{
	for (size_t i = 1; i < json_array_size(patterns); i++) {
		for (size_t k = 0; k < i; k++) {
			if (rp_subject_overlaps(item_span(patterns, i), item_span(patterns, k)))
				return i;
		}
	}
	return 0;
}

static bool check_subjects(const json_t *subjects, struct nats_error *error)
{
	size_t overlap;

	if (json_array_size(subjects) > SUBJECTS_PER_STREAM_MAX)
		return nats_fail(error, ERROR_STREAM,
			"ringpost: a stream has at most %d subjects; use a wildcard",
			SUBJECTS_PER_STREAM_MAX);
	for (size_t i = 0; i < json_array_size(subjects); i++) {
		struct rp_span subject = item_span(subjects, i);

		if (!is_valid_pattern(subject))
			return nats_fail(error, ERROR_STREAM,
				"invalid subject: a subject has at most 255 bytes, and no empty token, "
				"white space, slash or semicolon");
		if (rp_subject_overlaps(subject, SPAN("$JS.>")))
			return nats_fail(error, ERROR_STREAM,
				"subject \"%.*s\" overlaps with the JetStream API",
				SPAN_ARGS(subject));
	}
	if ((overlap = find_overlap(subjects)))
		return nats_fail(error, ERROR_STREAM,
			"subject \"%.*s\" overlaps with another subject of the stream",
			SPAN_ARGS(item_span(subjects, overlap)));
	return true;
}

static bool check_stream(
	json_t *request, json_t *config, unsigned replicas_max, struct nats_error *error)
{
	uint64_t age_ns = nats_positive(request, "max_age");

	if (strcmp(nats_string(request, "retention"), "workqueue") != 0)
		return nats_fail(error, ERROR_STREAM,
			"ringpost: only work-queue retention is supported, and therefore no key-value or "
			"object store; set retention to workqueue, or list the stream in the server's option "
			"nats.as_workqueue");
	if (!copy_options(request, stream_options, config, 10052, error))
		return false;
	if (nats_positive(request, "num_replicas") > RP_MAX(replicas_max, 1u))
		return nats_fail(error, 500, 10074,
			"ringpost: replicas > %u are not supported, because %s; lower num_replicas",
			RP_MAX(replicas_max, 1u),
			replicas_max == 0		   ? "the node has no data_dir"
			: replicas_max < NATS_REPLICAS_MAX ? "the cluster has no more nodes"
							   : "a queue has at most 5 copies");
	json_object_set_new(config, "num_replicas",
		json_integer((json_int_t)RP_MAX(nats_positive(request, "num_replicas"), 1u)));
	if (nats_string(request, "storage")[0] && !is_one_of(request, "storage", "file", "memory"))
		return nats_fail(error, ERROR_JSON, "invalid JSON: storage must be file or memory");
	if (replicas_max > 0 && strcmp(nats_string(request, "storage"), "memory") != 0)
		json_object_set_new(config, "storage", json_string("file"));
	if (!is_one_of(config, "discard", "old", "new"))
		return nats_fail(error, ERROR_JSON, "invalid JSON: discard must be old or new");
	if (age_ns && age_ns < 100 * RP_NS_PER_MS)
		return nats_fail(error, ERROR_STREAM, "max age needs to be >= 100ms");
	/* A client that edits max_age sends back the default window. */
	if (age_ns && nats_positive(request, "duplicate_window") > age_ns &&
		nats_positive(request, "duplicate_window") != WINDOW_NS_DEFAULT)
		return nats_fail(
			error, ERROR_STREAM, "duplicates window can not be larger then max age");
	clamp(config, "duplicate_window", age_ns ?: DURATION_NS_MAX);
	clamp(config, "duplicate_window", DURATION_NS_MAX);
	clamp(config, "max_msg_size", INT32_MAX);
	return check_subjects(json_object_get(config, "subjects"), error);
}

json_t *nats_stream_config(
	json_t *request, const char *name, unsigned replicas_max, struct nats_error *error)
{
	json_t *config = json_pack("{s:s,s:[s],s:s,s:s,s:s,s:s,s:i,s:i,s:i,s:i,s:i,s:i,s:i,s:I,s:b,"
				   "s:b,s:b,s:b,s:b,s:b,s:{}}",
		"name", name, "subjects", name, "retention", "workqueue", "storage", "memory",
		"discard", "old", "compression", "none", "num_replicas", 1, "max_consumers", -1,
		"max_msgs", -1, "max_bytes", -1, "max_age", 0, "max_msgs_per_subject", -1,
		"max_msg_size", -1, "duplicate_window", (json_int_t)WINDOW_NS_DEFAULT, "sealed",
		false, "deny_delete", false, "deny_purge", false, "allow_rollup_hdrs", false,
		"allow_direct", false, "mirror_direct", false, "consumer_limits");

	if (check_stream(request, config, replicas_max, error))
		return config;
	json_decref(config);
	return NULL;
}

static bool check_filters(const json_t *config, struct nats_error *error)
{
	const json_t *filters = json_object_get(config, "filter_subjects");
	struct rp_span single = nats_span(nats_string(config, "filter_subject"));
	bool valid = single.length == 0 || is_valid_pattern(single);
	size_t bytes = 0;

	if (single.length > 0 && filters)
		return nats_fail(error, 400, 10136,
			"consumer cannot have both FilterSubject and FilterSubjects specified");
	for (size_t i = 0; i < json_array_size(filters); i++) {
		if (item_span(filters, i).length == 0)
			return nats_fail(error, 400, 10139,
				"consumer filter in FilterSubjects cannot be empty");
		valid &= is_valid_pattern(item_span(filters, i));
		bytes += item_span(filters, i).length + 1;
	}
	if (!valid || json_array_size(filters) > FILTERS_MAX || bytes > RP_QUEUE_FILTER_BYTES_MAX)
		return nats_fail(error, ERROR_CONSUMER,
			"invalid filter: a consumer has at most %d valid subjects of %d bytes in all, "
			"without a slash or a semicolon",
			FILTERS_MAX, RP_QUEUE_FILTER_BYTES_MAX);
	if (find_overlap(filters))
		return nats_fail(error, 400, 10138, "consumer subject filters cannot overlap");
	return true;
}

static bool check_backoff(json_t *config, struct nats_error *error)
{
	const json_t *backoff = json_object_get(config, "backoff");
	uint64_t deliveries_max = nats_positive(config, "max_deliver");

	for (size_t i = 0; i < json_array_size(backoff); i++) {
		const json_t *item = json_array_get(backoff, i);

		if (!json_is_integer(item))
			return nats_fail(
				error, ERROR_JSON, "invalid JSON: backoff has the wrong type");
		if (json_integer_value(item) <= 0)
			return nats_fail(
				error, 400, 10184, "consumer backoff needs to be positive");
		if (i == RP_BACKOFF_COUNT_MAX ||
			(uint64_t)json_integer_value(item) > DURATION_NS_MAX)
			return nats_fail(error, ERROR_CONSUMER,
				"ringpost: backoff has at most %d values of at most 49 days; the last value "
				"applies to all later deliveries",
				RP_BACKOFF_COUNT_MAX);
	}
	if (deliveries_max && json_array_size(backoff) > deliveries_max)
		return nats_fail(error, 400, 10116,
			"max deliver is required to be > length of backoff values");
	if (backoff)
		json_object_set(config, "ack_wait", json_array_get(backoff, 0));
	return true;
}

static bool check_push(json_t *request, json_t *config, struct nats_error *error)
{
	struct rp_span subject = nats_span(nats_string(config, "deliver_subject"));
	uint64_t heartbeat_ns = nats_positive(config, "idle_heartbeat");
	bool controls_flow = json_object_get(config, "flow_control");

	if (subject.length == 0 && heartbeat_ns)
		return nats_fail(error, 400, 10088,
			"consumer idle heartbeat requires a push based consumer");
	if (subject.length == 0 && controls_flow)
		return nats_fail(
			error, 400, 10089, "consumer flow control requires a push based consumer");
	if (subject.length == 0)
		return true;
	if (subject.length > SUBJECT_BYTES_MAX || !rp_subject_is_valid(subject, true) ||
		strlen(nats_string(config, "deliver_group")) > SUBJECT_BYTES_MAX)
		return nats_fail(error, 400, 10112,
			"invalid push consumer deliver subject: the subject and the group have at most 255 bytes");
	if (!rp_subject_is_valid(subject, false))
		return nats_fail(error, 400, 10079, "consumer deliver subject has wildcards");
	if (nats_positive(request, "max_waiting"))
		return nats_fail(
			error, 400, 10080, "consumer in push mode can not set max waiting");
	if (heartbeat_ns && heartbeat_ns < HEARTBEAT_NS_MIN)
		return nats_fail(error, 400, 10083, "consumer idle heartbeat needs to be >= 100ms");
	if (controls_flow && !heartbeat_ns)
		return nats_fail(
			error, 400, 10108, "consumer with flow control also needs heartbeats");
	json_object_del(config, "max_waiting");
	return true;
}

static bool check_consumer(json_t *request, json_t *config, struct nats_error *error)
{
	bool durable = nats_string(request, "durable_name")[0];
	const char *name = nats_string(request, durable ? "durable_name" : "name");

	if (!copy_options(request, consumer_options, config, 10012, error) ||
		!check_push(request, config, error))
		return false;
	if (!nats_name_is_valid(nats_span(name)))
		return nats_fail(error, 400, 10103,
			"consumer name must have at most 255 ASCII characters, without white space and "
			"without . * > / \\ \"");
	if (!is_one_of(request, "name", "", name))
		return nats_fail(error, 400, 10132, "consumer durable and name have to be equal");
	if (strcmp(nats_string(request, "ack_policy"), "all") == 0 ||
		(json_object_get(config, "deliver_subject") &&
			strcmp(nats_string(request, "ack_policy"), "explicit") != 0))
		return nats_fail(error, 400, 10098, "workqueue stream requires explicit ack");
	if (strcmp(nats_string(request, "ack_policy"), "explicit") != 0)
		return nats_fail(error, 400, 10084,
			"consumer in pull mode requires explicit ack policy on workqueue stream");
	if (!is_one_of(request, "deliver_policy", "", "all"))
		return nats_fail(
			error, 400, 10101, "consumer must be deliver all on workqueue stream");
	if (!is_one_of(request, "replay_policy", "", "instant"))
		return nats_fail(error, ERROR_CONSUMER,
			"ringpost: replay at the original rate is not supported; leave replay_policy unset");
	if (nats_positive(request, "num_replicas") > NATS_REPLICAS_MAX)
		return nats_fail(error, ERROR_CONSUMER_REPLICAS);
	if (durable)
		json_object_set_new(config, "durable_name", json_string(name));
	else if (!nats_positive(config, "inactive_threshold"))
		json_object_set_new(
			config, "inactive_threshold", json_integer(INACTIVE_NS_DEFAULT));
	json_object_set_new(config, "name", json_string(name));
	if (json_integer_value(json_object_get(request, "max_ack_pending")) < 0)
		json_object_set_new(config, "max_ack_pending", json_integer(-1));
	clamp(config, "max_ack_pending", ACK_PENDING_MAX);
	clamp(config, "ack_wait", DURATION_NS_MAX);
	clamp(config, "max_deliver", INT32_MAX);
	return check_backoff(config, error) && check_filters(config, error);
}

json_t *nats_consumer_config(json_t *request, uint32_t ack_wait_ms, struct nats_error *error)
{
	json_t *config =
		json_pack("{s:s,s:s,s:s,s:i,s:i,s:i,s:i}", "deliver_policy", "all", "ack_policy",
			"explicit", "replay_policy", "instant", "max_deliver", -1, "max_waiting",
			WAITING_DEFAULT, "max_ack_pending", ACK_PENDING_DEFAULT, "num_replicas", 0);

	if (ack_wait_ms > 0)
		json_object_set_new(
			config, "ack_wait", json_integer((json_int_t)(ack_wait_ms * RP_NS_PER_MS)));
	if (check_consumer(request, config, error))
		return config;
	json_decref(config);
	return NULL;
}

char *nats_consumer_filter(const json_t *config)
{
	const json_t *filters = json_object_get(config, "filter_subjects");
	uint8_t *text = rp_malloc(RP_QUEUE_FILTER_BYTES_MAX + 1);
	uint8_t *end = rp_span_write(text, nats_span(nats_string(config, "filter_subject")));

	for (size_t i = 0; i < json_array_size(filters); i++) {
		if (i > 0)
			*end++ = ' ';
		end = rp_span_write(end, item_span(filters, i));
	}
	*end = '\0';
	return (char *)text;
}

void nats_group_name(char out[RP_NAME_BYTES_MAX + 1], struct rp_span consumer)
{
	for (size_t i = 0; i < consumer.length; i++)
		out[i] = (char)(consumer.data[i] == ';' ? '/' : consumer.data[i]);
	out[consumer.length] = '\0';
}

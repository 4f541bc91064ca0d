/* SPDX-License-Identifier: Apache-2.0 */

/* Validates, compares and copies the settings of a consumer. See consumer_settings.h. */

#include <base/util/span.h>
#include <model/consumer_settings.h>
#include <model/key.h>

/* ---- Validation ---- */

static bool is_blank(uint8_t byte)
{
	return byte == ' ' || byte == '\t';
}

static bool contains_byte(struct rp_span text, char byte)
{
	return text.length > 0 && memchr(text.data, byte, text.length);
}

/*
 * Returns true if a value can be a field of the text format, which ends a field at a semicolon and
 * ignores the blanks around a value.
 */
static bool is_field_value(struct rp_span value, size_t bytes_max)
{
	if (value.length == 0)
		return true;
	if (value.length > bytes_max || contains_byte(value, ';'))
		return false;
	return !is_blank(value.data[0]) && !is_blank(value.data[value.length - 1]);
}

/* Returns true if each comma-separated item of a list is one word. Blanks may surround an item. */
static bool is_word_list(struct rp_span list)
{
	unsigned words_in_item = 0;
	bool in_word = false;

	for (size_t i = 0; i < list.length; i++) {
		if (list.data[i] == ',') {
			if (words_in_item != 1)
				return false;
			words_in_item = 0;
			in_word = false;
		} else if (is_blank(list.data[i])) {
			in_word = false;
		} else if (!in_word) {
			words_in_item++;
			in_word = true;
		}
	}
	return list.length == 0 || words_in_item == 1;
}

static bool is_consumer_name(struct rp_span name)
{
	for (size_t i = 0; i < name.length; i++) {
		if (name.data[i] <= ' ' || name.data[i] > '~')
			return false;
	}
	return is_field_value(name, RP_CONSUMER_NAME_BYTES_MAX);
}

static bool has_valid_backoff(const struct rp_consumer_settings *settings)
{
	if (settings->backoff.length % sizeof(uint32_t) != 0)
		return false;
	if (settings->backoff.length > RP_BACKOFF_COUNT_MAX * sizeof(uint32_t))
		return false;
	for (uint32_t i = 0; i < rp_consumer_backoff_count(settings); i++) {
		if (rp_consumer_backoff_ms(settings, i) == 0)
			return false;
	}
	return true;
}

const char *rp_consumer_settings_fault(const struct rp_consumer_settings *settings)
{
	if (!is_field_value(settings->cap, RP_CAP_BYTES_MAX) || !is_word_list(settings->cap))
		return "must be a comma-separated list of words, at most 255 bytes in all";
	if (!is_field_value(settings->match, RP_MESSAGE_KEY_BYTES_MAX) ||
		contains_byte(settings->match, '/'))
		return "must be a prefix of a message key: at most 255 bytes, without '/'";
	if (!is_consumer_name(settings->name))
		return "must be at most 63 visible ASCII characters, without ';'";
	if (settings->stopped && settings->prefetch > 0)
		return "must be 0 for a consumer that is stopped";
	if (!is_field_value(settings->filter, RP_QUEUE_FILTER_BYTES_MAX))
		return "must be a list of subjects: at most 1024 bytes, without ';'";
	if (!is_field_value(settings->group, RP_NAME_BYTES_MAX))
		return "must be a name: at most 255 bytes, without ';'";
	if (!has_valid_backoff(settings))
		return "must be a list of at most 64 positive timeouts";
	return NULL;
}

/* ---- Comparing and copying ---- */

bool rp_consumer_settings_equal(
	const struct rp_consumer_settings *a, const struct rp_consumer_settings *b)
{
	bool same_flags = a->stopped == b->stopped && a->fixed == b->fixed && a->pull == b->pull &&
			  a->basic == b->basic && a->reruns_jobs == b->reruns_jobs &&
			  a->names_deliveries == b->names_deliveries && a->recovers == b->recovers;
	bool same_limits = a->max_bytes == b->max_bytes && a->prefetch == b->prefetch &&
			   a->deliveries_max == b->deliveries_max &&
			   a->pending_max == b->pending_max;
	bool same_timeouts =
		a->ack_timeout_ms == b->ack_timeout_ms && rp_span_equal(a->backoff, b->backoff);
	bool same_selection = rp_span_equal(a->cap, b->cap) && rp_span_equal(a->match, b->match) &&
			      rp_span_equal(a->filter, b->filter) &&
			      rp_span_equal(a->group, b->group);
	bool same_report = a->exact_slots == b->exact_slots && a->silent == b->silent &&
			   a->busy == b->busy && a->busy_event == b->busy_event;

	return same_flags && same_limits && same_timeouts && same_selection && same_report &&
	       rp_span_equal(a->name, b->name);
}

bool rp_consumer_settings_are_default(const struct rp_consumer_settings *settings)
{
	return rp_consumer_settings_equal(settings, &(struct rp_consumer_settings){0});
}

size_t rp_consumer_settings_data_bytes(const struct rp_consumer_settings *settings)
{
	return settings->cap.length + settings->match.length + settings->filter.length +
	       settings->group.length + settings->backoff.length + settings->name.length;
}

struct rp_consumer_settings rp_consumer_settings_copy(
	const struct rp_consumer_settings *settings, uint8_t *data)
{
	struct rp_consumer_settings copy = *settings;
	struct rp_span *spans[] = {
		&copy.cap, &copy.match, &copy.filter, &copy.group, &copy.backoff, &copy.name};

	for (size_t i = 0; i < RP_ARRAY_SIZE(spans); i++) {
		struct rp_span source = *spans[i];

		spans[i]->data = data;
		if (source.length > 0) {
			memcpy(data, source.data, source.length);
			data += source.length;
		}
	}
	return copy;
}

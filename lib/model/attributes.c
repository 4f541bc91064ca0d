/* SPDX-License-Identifier: Apache-2.0 */

/* Parses the text form of a message's attributes. See attributes.h. */

#include <base/util/decimal.h>
#include <base/util/span.h>
#include <model/attributes.h>
#include <model/job_meta.h>
#include <model/subject.h>

static bool number_read(struct rp_span text, uint32_t max, uint32_t *out)
{
	uint64_t number = 0;

	if (rp_decimal_parse(text, max, &number) != 0)
		return false;
	*out = (uint32_t)number;
	return true;
}

const char *rp_attribute_set(struct rp_attributes *a, enum rp_attribute which, struct rp_span text)
{
	uint32_t priority;

	if (which == RP_ATTRIBUTE_DELAY_MS)
		return number_read(text, UINT32_MAX, &a->delay_ms)
			       ? NULL
			       : "must be a number of milliseconds below 2^32";
	if (which != RP_ATTRIBUTE_PRIORITY) {
		*(which == RP_ATTRIBUTE_GROUP ? &a->group : &a->affinity) = text;
		return text.length - 1 < RP_ATTRIBUTE_BYTES_MAX ? NULL : "must have 1 to 255 bytes";
	}
	if (!number_read(text, RP_PROCESS_PRIORITY_MAX, &priority))
		return "must be a number from 0 to 9";
	a->has_priority = true;
	a->priority = (uint8_t)priority;
	return NULL;
}

enum rp_attribute rp_attribute_find(struct rp_span name)
{
	static const char *const names[RP_ATTRIBUTE_COUNT] = {
		"priority", "delay_ms", "group", "affinity"};
	unsigned i = 0;

	while (i < RP_ATTRIBUTE_COUNT && !rp_span_is(name, names[i]))
		i++;
	return i;
}

bool rp_attributes_parse(struct rp_attributes *out, struct rp_span segment)
{
	unsigned seen = 0;

	*out = (struct rp_attributes){0};
	if (rp_subject_cut(&segment, ';').length > 0)
		return false;
	while (segment.data) {
		struct rp_span value = rp_subject_cut(&segment, ';');
		struct rp_span name = rp_subject_cut(&value, '=');
		enum rp_attribute i = rp_attribute_find(name);

		if (i == RP_ATTRIBUTE_COUNT || (seen >> i & 1) || rp_attribute_set(out, i, value))
			return false;
		seen |= 1u << i;
	}
	return seen != 0;
}

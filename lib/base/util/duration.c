/* SPDX-License-Identifier: Apache-2.0 */

/* Parses and prints durations. See duration.h. */

#include <string.h>

#include <base/util/duration.h>
#include <base/util/span.h>

#define DIGITS "0123456789"

/* The units of Go's time.ParseDuration(), largest first, and then days. */
static const struct {
	const char *name;
	uint64_t ns;
} duration_units[] = {
	{"h", 3600 * RP_NS_PER_S},
	{"m", 60 * RP_NS_PER_S},
	{"s", RP_NS_PER_S},
	{"ms", RP_NS_PER_MS},
	{"us", 1000},
	{"\xc2\xb5s", 1000},
	{"\xce\xbcs", 1000},
	{"ns", 1},
	{"d", 86400 * RP_NS_PER_S},
};

/* Returns the nanoseconds of the unit with this name, or 0 for an unknown name. */
static uint64_t duration_unit_ns(const char *name, size_t length)
{
	const struct rp_span wanted = {(const uint8_t *)name, length};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(duration_units); i++) {
		if (rp_span_is(wanted, duration_units[i].name))
			return duration_units[i].ns;
	}
	return 0;
}

/* Adds `count` times `unit` to `*sum`. Returns false after an overflow. */
static bool add_product(uint64_t *sum, uint64_t count, uint64_t unit)
{
	if (count > (UINT64_MAX - *sum) / unit)
		return false;
	*sum += count * unit;
	return true;
}

/* Converts the digits before a decimal point. Returns false after an overflow. */
static bool whole_parse(const char *digits, size_t count, uint64_t *value)
{
	*value = 0;
	for (size_t i = 0; i < count; i++) {
		uint64_t next = (uint64_t)(digits[i] - '0');
		bool fits = add_product(&next, *value, 10);

		if (!fits)
			return false;
		*value = next;
	}
	return true;
}

/* Returns the part of a unit that the digits after a decimal point stand for, rounded down. */
static uint64_t fraction_ns(const char *digits, size_t count, uint64_t unit_ns)
{
	uint64_t ns = 0;

	/* The last digit comes first, so that no number of digits can cause an overflow. */
	for (size_t i = count; i > 0; i--) {
		uint64_t digit = (uint64_t)(digits[i - 1] - '0');

		ns = (ns + digit * unit_ns) / 10;
	}
	return ns;
}

/*
 * Parses one number with its unit, such as "1.5h", and adds the nanoseconds to `*sum`. Returns the
 * text that follows, or NULL for an invalid term or an overflow.
 */
static const char *duration_term_parse(const char *text, uint64_t *sum)
{
	size_t whole_digits = strspn(text, DIGITS);
	const char *dot = text + whole_digits;
	const char *fraction = *dot == '.' ? dot + 1 : dot;
	size_t fraction_digits = strspn(fraction, DIGITS);
	const char *unit = fraction + fraction_digits;
	size_t unit_length = strcspn(unit, DIGITS ".");
	uint64_t unit_ns = duration_unit_ns(unit, unit_length);
	uint64_t whole;
	bool fits;

	if (unit_ns == 0 || whole_digits + fraction_digits == 0)
		return NULL;
	fits = whole_parse(text, whole_digits, &whole);
	if (fits)
		fits = add_product(sum, whole, unit_ns);
	if (fits)
		fits = add_product(sum, fraction_ns(fraction, fraction_digits, unit_ns), 1);
	return fits ? unit + unit_length : NULL;
}

bool rp_duration_parse(const char *text, uint64_t *ns)
{
	*ns = 0;
	do
		text = duration_term_parse(text, ns);
	while (text && *text);
	return text != NULL;
}

bool rp_duration_parse_in(const char *text, const char *unit, uint64_t *count)
{
	uint64_t unit_ns = duration_unit_ns(unit, strlen(unit)), ns;

	if (unit_ns == 0 || !rp_duration_parse(text, &ns) || ns % unit_ns != 0)
		return false;
	*count = ns / unit_ns;
	return true;
}

void rp_duration_print(uint64_t ns, FILE *out)
{
	unsigned i = 0;

	while (ns % duration_units[i].ns != 0)
		i++;
	fprintf(out, "%llu%s", (unsigned long long)(ns / duration_units[i].ns),
		ns > 0 ? duration_units[i].name : "");
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Expands drop_reason.def and message_outcome.def into the tables that drops.h declares. */

#include <base/stats/drops.h>

#include <base/util/assert.h>
#include <base/util/units.h>

const struct rp_drop_reason rp_drop_reasons[] = {
#define X(module, counter, severity) {#module, #counter, RP_DROP_##severity},
#include <base/stats/drop_reason.def>
#undef X
};
const unsigned rp_drop_reasons_count = RP_ARRAY_SIZE(rp_drop_reasons);

const struct rp_message_outcome rp_message_outcomes[] = {
#define X(counter, outcome, severity) {#counter, RP_OUTCOME_##outcome, RP_DROP_##severity},
#include <base/stats/message_outcome.def>
};
const unsigned rp_message_outcomes_count = RP_ARRAY_SIZE(rp_message_outcomes);

const char *rp_drop_severity_name(enum rp_drop_severity severity)
{
	static const char *const names[] = {"normal", "warning", "error"};

	RP_ASSERT((unsigned)severity < RP_ARRAY_SIZE(names));
	return names[severity];
}

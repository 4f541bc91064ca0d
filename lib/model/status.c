/* SPDX-License-Identifier: Apache-2.0 */

/* The error texts of the status codes that status.h defines. */

#include <model/status.h>

const char *rp_qstatus_text(enum rp_qstatus status)
{
	static const char *const texts[] = {
#define X(name, text) [RP_Q_##name] = text,
		RP_QSTATUSES(X)
#undef X
	};

	return (unsigned)status < RP_QSTATUS_COUNT ? texts[status] : "?";
}

/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The out-of-line helpers for the frames and status codes that qmsg.h defines.
 */

#include <base/util/assert.h>
#include <model/qmsg.h>

const char *rp_qmsg_type_name(enum rp_qmsg_type type)
{
	static const char *const names[] = {
#define X(name) [RP_QMSG_##name] = #name,
		RP_QMSG_TYPES(X)
#undef X
	};

	return (unsigned)type < RP_QMSG_TYPE_COUNT ? names[type] : "?";
}

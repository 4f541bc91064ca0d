/* SPDX-License-Identifier: Apache-2.0 */

/* The failure codes of jobs, and the parser of response chunks (job_output.h). */

#include <string.h>

#include <model/job_output.h>
#include <model/json.h>

#define FINAL "\"final\""

const char *rp_process_code_name(enum rp_process_code code)
{
	static const char *const names[] = {
#define X(name, text) #name,
		RP_PROCESS_CODES(X)
#undef X
	};

	return (unsigned)code < RP_PROCESS_CODE_COUNT ? names[code] : "INTERNAL";
}

const char *rp_process_code_text(enum rp_process_code code)
{
	static const char *const texts[] = {
#define X(name, text) text,
		RP_PROCESS_CODES(X)
#undef X
	};

	return (unsigned)code < RP_PROCESS_CODE_COUNT ? texts[code] : "";
}

struct rp_data_member rp_data_member_of(struct rp_span data, struct rp_span base64)
{
	if (data.length == 0 && rp_json_is(base64, '"'))
		return (struct rp_data_member){.text = base64, .is_base64 = true};
	return (struct rp_data_member){.text = data};
}

void rp_output_read(struct rp_output *out, struct rp_span value)
{
	enum { V, IS_FINAL, ERROR, FAULT, DATA, BASE64 };
	static const char *const names[] = {"v", "final", "error", "fault", "data", "data_base64"};
	static const char *const error_names[] = {"code", "reason"};
	struct rp_span m[RP_ARRAY_SIZE(names)], error[RP_ARRAY_SIZE(error_names)];
	struct rp_json_summary summary;
	uint64_t version;

	*out = (struct rp_output){0};
	if (!rp_json_scan(value, names, RP_ARRAY_SIZE(m), m, &summary))
		return;
	out->final = rp_json_is(m[IS_FINAL], 't');
	out->fault = out->final && rp_json_is(m[FAULT], 't');
	if (rp_json_unsigned(m[V], &version) && version >= 1)
		out->data = rp_data_member_of(m[DATA], m[BASE64]);
	if (out->final &&
		rp_json_scan(m[ERROR], error_names, RP_ARRAY_SIZE(error), error, &summary)) {
		out->failed = true;
		out->code = error[0];
		out->reason = error[1];
	}
}

bool rp_output_is_final(struct rp_span value)
{
	struct rp_output output;

	if (value.length == 0 || !memmem(value.data, value.length, FINAL, strlen(FINAL)))
		return false;
	rp_output_read(&output, value);
	return output.final;
}

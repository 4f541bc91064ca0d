/* SPDX-License-Identifier: Apache-2.0 */

/* Uses the listener's own code for the texts of the job protocol. See job_texts.h. */

#include <base/util/assert.h>
#include <modules/nats/jobs/format_priv.h>

#include "job_texts.h"

static bool ends_with(struct rp_span span, const char *text)
{
	size_t length = strlen(text);

	return span.length >= length && memcmp(span.data + span.length - length, text, length) == 0;
}

enum rp_qstatus job_texts_status(struct rp_span reason)
{
	/* A requester gets these texts, perhaps after the name of the queue. */
	static struct job_error errors[RP_QSTATUS_COUNT];
	bool names_queue = rp_span_starts_with(reason, "queue \"");

	for (enum rp_qstatus status = RP_Q_OK + 1; status < RP_QSTATUS_COUNT; status++) {
		const char *text = errors[status].text;

		if (text[0] == '\0')
			job_fail_by_status(&errors[status], (struct rp_span){0}, status);
		if (rp_span_is(reason, rp_qstatus_text(status)) || rp_span_is(reason, text))
			return status;
		if (names_queue && ends_with(reason, text))
			return status;
	}
	return RP_QSTATUS_COUNT;
}

void job_texts_token(char token[JOB_TEXTS_TOKEN_BYTES], const uint8_t bytes[RP_UUID_BYTES])
{
	job_token_write((uint8_t *)token, bytes);
	token[JOB_TOKEN_BYTES] = '\0';
}

void job_texts_uuid(struct rp_rights *rights, const char *token, uint8_t uuid[RP_UUID_BYTES])
{
	const struct rp_nats_conn conn = {.client.rights = rights};
	bool is_valid = job_uuid_of(&conn, rp_span_of(token), uuid);

	RP_ASSERT(is_valid);
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The tokens and the error texts of the job protocol, for the clients of the simulator. */

#include <queue/service.h>
#include <service/rights.h>

/** The size of a session's token, or of a ticket's secret, as a string. */
#define JOB_TEXTS_TOKEN_BYTES (2 * RP_UUID_BYTES + 1)

/** Returns the status for which a listener sends a reason, or RP_QSTATUS_COUNT for other text. */
enum rp_qstatus job_texts_status(struct rp_span reason);

/** Writes 16 bytes as a token. */
void job_texts_token(char token[JOB_TEXTS_TOKEN_BYTES], const uint8_t bytes[RP_UUID_BYTES]);

/** Computes the UUID that the listeners derive from a user and a token. */
void job_texts_uuid(struct rp_rights *rights, const char *token, uint8_t uuid[RP_UUID_BYTES]);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Finds the durable queues whose items an etcd snapshot omits (model/omitted_queues.h), and warns
 * an operator who saves only snapshots. Raft keeps the times of the last snapshot with omissions
 * and of the last backup, because the two may be saved at different nodes.
 *
 * All functions run on the control thread, and need a node with data_dir.
 */

#include <api/rpc/backend.h>
#include <node/control/durable/durable.h>

#define OMISSIONS_WARNING_BYTES 800

/** Implements rp_api_backend.survey_queues. */
struct rp_api_survey *omissions_survey(struct control_env *env, rp_api_survey_fn done, void *ctx);

/** Implements rp_api_backend.cancel_survey. */
void omissions_cancel(struct rp_api_survey *survey);

/** Implements rp_api_backend.on_backup. */
void omissions_on_backup(struct control_env *env);

/**
 * Writes the warning, whose remedy follows the last semicolon.
 *
 * @return False unless this node has lately saved a snapshot with omissions, and no node a backup.
 */
bool omissions_warning(const struct control_env *env, char text[OMISSIONS_WARNING_BYTES]);

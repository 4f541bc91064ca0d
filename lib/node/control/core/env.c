/* SPDX-License-Identifier: Apache-2.0 */

/* Implements env.h. */

#include <node/control/core/env.h>
#include <node/shard/shard.h>

void control_env_run_mail(struct control_env *env)
{
	bool more;

	do {
		more = rp_mailbox_run(&env->mailbox);
		for (uint32_t i = 0; env->config.shards && i < env->config.self.shards; i++)
			more |= rp_mailbox_run(rp_shard_mailbox(env->config.shards[i]));
	} while (more);
}

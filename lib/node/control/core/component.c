/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Calls the hooks of the components; see component.h.
 */

#include <stdio.h>
#include <string.h>

#include <node/control/control_priv.h>
#include <node/shard/shard.h>

int control_components_init(struct rp_control *ctl, struct control_error *error)
{
	error->text[0] = '\0';
	for (size_t i = 0; i < ctl->component_count; i++) {
		const struct control_component *c = ctl->components[i];
		int rc = c->init ? c->init(ctl, error) : 0;

		if (rc == 0)
			continue;
		if (error->text[0] == '\0')
			snprintf(error->text, error->size,
				"control thread: cannot start the %s component: %s", c->name,
				strerror(-rc));
		return rc;
	}
	return 0;
}

void control_components_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	for (size_t i = 0; i < ctl->component_count; i++)
		if (ctl->components[i]->reload)
			ctl->components[i]->reload(ctl, next);
}

void control_components_drain(struct rp_control *ctl, bool on)
{
	for (size_t i = 0; i < ctl->component_count; i++)
		if (ctl->components[i]->drain)
			ctl->components[i]->drain(ctl, on);
}

void control_components_run_mail(struct rp_control *ctl)
{
	bool more;

	do {
		more = rp_mailbox_run(&ctl->mailbox);
		for (uint32_t i = 0; ctl->config.shards && i < ctl->config.self.shards; i++)
			more |= rp_mailbox_run(rp_shard_mailbox(ctl->config.shards[i]));
	} while (more);
}

void control_components_fini(struct rp_control *ctl)
{
	for (size_t i = ctl->component_count; i-- > 0;) {
		control_components_run_mail(ctl);
		if (ctl->components[i]->fini)
			ctl->components[i]->fini(ctl);
	}
}

/* SPDX-License-Identifier: Apache-2.0 */

/* Loads the cluster secrets and puts them into force; see secrets.h. */

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/control/control_priv.h>
#include <node/control/security/secrets.h>

_Static_assert(RP_RING_SECRET_BYTES_MAX == RP_CONF_SECRET_BYTES_MAX, "one bound");

static int file_load(const char *path, const char *option, uint8_t *secret, uint16_t *length,
	struct rp_conf_report *report)
{
	char why[300];
	int n;

	if (path[0] == '\0')
		return 0;
	n = rp_conf_secret_read(path, secret, why, sizeof(why));
	if (n < 0) {
		rp_conf_report_error(report, option, why);
		return -EINVAL;
	}
	*length = (uint16_t)n;
	return 0;
}

int control_secrets_load(
	const struct rp_conf *c, struct rp_ring_secrets *s, struct rp_conf_report *report)
{
	int rc, rc_previous;

	memset(s, 0, sizeof(*s));
	rc = file_load(c->links.secret_file, "links.secret_file", s->secret, &s->length, report);
	rc_previous = file_load(c->links.previous_secret_file, "links.previous_secret_file",
		s->previous, &s->previous_length, report);
	return rc ? rc : rc_previous;
}

/* Copies the secrets, and points ctl->config at the copies. */
static void store_secrets(struct rp_control *ctl, const struct rp_ring_secrets *s)
{
	struct rp_ring_secrets *own = &ctl->secrets;
	struct rp_control_config *config = &ctl->config;

	*own = *s;
	config->secret = own->length ? own->secret : NULL;
	config->secret_length = own->length;
	config->secret_previous = own->previous_length ? own->previous : NULL;
	config->secret_previous_length = own->previous_length;
}

static int secrets_init(struct rp_control *ctl, struct control_error *error)
{
	const struct rp_control_config *config = &ctl->config;
	struct rp_ring_secrets s = {0};

	RP_ASSERT(config->secret_length <= sizeof(s.secret) &&
		  config->secret_previous_length <= sizeof(s.previous));
	if (config->secret) {
		s.length = (uint16_t)config->secret_length;
		memcpy(s.secret, config->secret, s.length);
	}
	if (config->secret_previous) {
		s.previous_length = (uint16_t)config->secret_previous_length;
		memcpy(s.previous, config->secret_previous, s.previous_length);
	}
	store_secrets(ctl, &s);
	explicit_bzero(&s, sizeof(s));
	return 0;
}

void control_secrets_note_change(
	struct rp_conf_changes *changes, const char *option, const char *was, const char *is)
{
	char before[300], after[300];

	/* A changed path is already listed as a changed option. */
	if (strcmp(was, is) != 0)
		return;
	snprintf(before, sizeof(before), "%.200s", was);
	snprintf(after, sizeof(after), "%.200s (new contents)", is);
	rp_conf_changes_note(changes, option, before, after);
}

int control_secrets_use(struct rp_control *ctl, const struct rp_conf *next,
	const struct rp_ring_secrets *s, struct rp_conf_changes *changes)
{
	const struct rp_ring_secrets *own = &ctl->secrets;
	bool secret = own->length != s->length || memcmp(own->secret, s->secret, s->length) != 0;
	bool previous = own->previous_length != s->previous_length ||
			memcmp(own->previous, s->previous, s->previous_length) != 0;

	if (!secret && !previous)
		return 0;
	if (rp_broker_set_secrets(ctl->broker, s) != 0)
		return -ENOBUFS;
	if (secret)
		control_secrets_note_change(changes, "links.secret_file",
			ctl->conf->links.secret_file, next->links.secret_file);
	if (previous)
		control_secrets_note_change(changes, "links.previous_secret_file",
			ctl->conf->links.previous_secret_file, next->links.previous_secret_file);
	store_secrets(ctl, s);
	return 0;
}

static void secrets_fini(struct rp_control *ctl)
{
	explicit_bzero(&ctl->secrets, sizeof(ctl->secrets));
}

const struct control_component control_secrets_component = {
	.name = "secrets",
	.init = secrets_init,
	.fini = secrets_fini,
};

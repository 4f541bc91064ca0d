/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface of the control thread's components.
 *
 * The control thread consists of components such as the peers, the health check and the sinks. Each
 * component has a source file, a header, and usually a state struct inside struct rp_control. One
 * table in control.c lists the components, and the functions below walk that table. To add a
 * component, define a struct control_component and add it to the table after the components that it
 * uses. All functions run on the control thread.
 */

#include <stdbool.h>
#include <stddef.h>

struct rp_conf;
struct rp_control;

/** The caller's buffer for an error message. */
struct control_error {
	char *text;
	size_t size;
};

/** The hooks of one component. Each hook may be NULL. */
struct control_component {
	const char *name; /**< for error messages */
	/** Starts the component. Returns 0, or -errno with an optional message in `error`. */
	int (*init)(struct rp_control *ctl, struct control_error *error);
	/**
	 * Applies a validated configuration, and cannot fail. ctl->conf is still the previous one.
	 */
	void (*reload)(struct rp_control *ctl, const struct rp_conf *next);
	/** Reacts to the start of a drain (`on` is true) or to its cancellation. */
	void (*drain)(struct rp_control *ctl, bool on);
	/** Frees the component. After a failed start, this hook runs even if `init` has not run. */
	void (*fini)(struct rp_control *ctl);
};

/**
 * Starts the components in table order, and stops at the first failure.
 *
 * @return 0, or -errno with a message in `error`. Call control_components_fini() in either case.
 */
int control_components_init(struct rp_control *ctl, struct control_error *error);

/**
 * Passes the configuration `next` to the reload() callback of each component that has one, in table
 * order.
 */
void control_components_reload(struct rp_control *ctl, const struct rp_conf *next);

/** Notifies the components in table order that a drain has started or has been cancelled. */
void control_components_drain(struct rp_control *ctl, bool on);

/**
 * Runs the mailboxes of the control thread and of all shards until the mailboxes are empty. The
 * shards must have stopped.
 */
void control_components_run_mail(struct rp_control *ctl);

/**
 * Calls the fini() callback of each component that has one, in reverse table order. The mailboxes
 * are empty at the start of each call.
 */
void control_components_fini(struct rp_control *ctl);

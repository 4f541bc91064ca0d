/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The interface of the control thread's components.
 *
 * A component owns a struct that is private to the component's files. There are three steps:
 *
 *   1. The create function allocates the struct, and stores the environment (env.h) and any
 *      callbacks. The function borrows its arguments, starts nothing and cannot fail.
 *   2. The hooks below start, reconfigure and stop the component, in the order of one table.
 *   3. After the last fini hook, control_components_free() passes the struct to free().
 *
 * A new way into or out of the node is a module (module.h). To add a component:
 *
 *   1. Write a source file and a header in the folder of the subject. lifecycle/housekeeping.c is a
 *      short example.
 *   2. Add a pointer to struct control_env, below the components that the new one uses.
 *   3. In assembly.c, add the component at the same place in create_components(), and at its place
 *      in the order of the start in list_components().
 *
 * See lib/node/control/control.h. All functions run on the control thread.
 */

#include <stdbool.h>
#include <stddef.h>

struct rp_conf;

/** The caller's buffer for an error message. */
struct control_error {
	char *text;
	size_t size;
};

/** The hooks of one component. Each hook may be NULL, and `ctx` is the component's struct. */
struct control_component {
	const char *name; /**< for error messages */
	/** These are the second hooks of a component that has two places in the table. */
	bool shares_struct;
	/** Starts the component. Returns 0, or -errno with an optional message in `error`. */
	int (*init)(void *ctx, struct control_error *error);
	/**
	 * Applies a validated configuration, and cannot fail. env->conf still holds the old
	 * options.
	 */
	void (*reload)(void *ctx, const struct rp_conf *next);
	/**
	 * Reacts when the node may have started or stopped to shed work; see control_sheds_work().
	 */
	void (*drain)(void *ctx, bool on);
	/** Stops the component. After a failed start, this hook runs even if `init` has not run. */
	void (*fini)(void *ctx);
};

/** One row of the table of components. */
struct control_component_entry {
	const struct control_component *hooks;
	void *state;
};

/** The components, in starting order. */
struct control_components {
	const struct control_component_entry *at;
	size_t count;
};

/**
 * Starts the components in table order, and stops at the first failure.
 *
 * @return 0, or -errno with a message in `error`. Call control_components_fini() in either case.
 */
int control_components_init(const struct control_components *all, struct control_error *error);

/**
 * Passes the configuration `next` to the reload() callback of each component that has one, in table
 * order.
 */
void control_components_reload(const struct control_components *all, const struct rp_conf *next);

/** Notifies the components in table order whether the node sheds its work. */
void control_components_drain(const struct control_components *all, bool on);

/**
 * Calls the fini() callback of each component that has one, in reverse table order.
 *
 * @param before_each Runs before each component stops, to deliver the messages in flight.
 */
void control_components_fini(
	const struct control_components *all, void (*before_each)(void *ctx), void *ctx);

/** Frees the structs of all components and the table, after control_components_fini(). */
void control_components_free(struct control_components *all);

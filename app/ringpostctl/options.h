/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The command line of ringpostctl. The global options may appear anywhere, and the options of a
 * command must follow the command. The options for connecting have etcdctl's names, and can also
 * come from the environment.
 */

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

/** The admin socket that ringpost.service gives its node. */
#define SERVICE_SOCKET "/run/ringpost/admin.sock"
/** How often --port may be given. */
#define OPTIONS_PORTS_MAX 16

/** A parsed command line. An option that was not given is NULL, 0 or false unless noted. */
struct options {
	/** The command's position among the commands of commands.def, or -1 if there is none. */
	int command;
	bool help, help_all, version;
	/** With --help, the word that begins several commands and is no command, such as "task". */
	const char *family;
	char *endpoints, *user, *password, *cacert, *cert, *key;
	bool skip_verify;
	/** the command line has the option, so the environment is ignored */
	bool skip_verify_given;
	bool tls_flag; /**< a TLS option comes from the command line and not from the environment */
	uint64_t dial_timeout_ns, command_timeout_ns;
	char *node;
	bool local;

	bool json, exact, reset, sum, exit, force, dry_run, accept_loss, without_messages;
	bool details; /**< --long */
	bool all, outcomes;
	uint32_t count;
	double delay, seconds; /**< in seconds; negative if the option was not given */
	char *message_key, *conn, *peer, *output; /**< `output` is -w */
	uint32_t ports[OPTIONS_PORTS_MAX], port_count;
	uint32_t snaplen;
	uint64_t packets;

	uint64_t timeout_ns;
	int priority;	   /**< negative if the option was not given */
	uint32_t delay_ms; /**< the --delay of a message or a job */
	char *group, *affinity;
	char *task_id, *task_state, *task_code, *task_function;
	uint32_t attempts;
	uint64_t keep_ns, since_ns;
	bool wait, fail_fast, idempotent, reruns_jobs;
	char *need, *capabilities;
	char *directory; /**< --dir */
	char *from_file; /**< --from */
	char *worker_name, *ready_check;
	char **headers; /**< the array is allocated */
	uint32_t header_count, slots;

	int argc; /**< the number of the command's positional arguments */
	/** the positional arguments; the array is allocated, the strings are main()'s */
	char **argv;
};

/**
 * Parses the command line, and checks the options and the number of arguments against commands.def.
 *
 * @param o Receives the result. The caller frees o->argv and o->headers, also after a failure.
 * @return 0, or 2 after printing the error on standard error.
 */
int options_parse(struct options *o, int argc, char **argv);

/**
 * Removes the logins of Ringpost's programs, etcdctl and nats from the environment, so that no
 * child process inherits one. Call the function after client_open(), which copies the password.
 */
void options_erase_logins(const struct options *o);

/**
 * Prints a usage error on standard error.
 *
 * @return 2, the exit status for a usage error.
 */
__attribute__((format(printf, 1, 2))) int bad_usage(const char *format, ...);

/** Parses a decimal message id into `id`. Returns 0, or 2 after printing an error. */
int options_message_id(const char *text, uint64_t *id);

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Runs a private redis-server for a test, on a Unix socket in a temporary directory. */

#include <stdbool.h>
#include <sys/types.h>

struct redis_server {
	char dir[64], socket[96], url[128];
	pid_t pid; /* 0 while the server is not running */
};

/* Returns true if the redis-server program is installed. */
bool redis_server_installed(void);

/** Creates the temporary directory and chooses the socket path. */
void redis_server_create(struct redis_server *s);

/*
 * Starts the server and waits until it responds. `extra` is NULL or a NULL-terminated list of
 * further arguments.
 */
void redis_server_start(struct redis_server *s, const char *const *extra);

/** Sends a signal to the running server. */
void redis_server_signal(struct redis_server *s, int signal);

/* Kills the server with SIGKILL and waits until it has exited. */
void redis_server_kill(struct redis_server *s);

/* Kills the server and removes its directory. */
void redis_server_destroy(struct redis_server *s);

/* Runs one command with redis-cli and returns up to 4095 bytes of output in a static buffer. */
const char *redis_server_ask(struct redis_server *s, const char *arguments);

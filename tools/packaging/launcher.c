/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The static program bin/NAME of the tarball, which runs the real program NAME with the
 * tarball's own loader and libraries. An ELF file can name its loader only by a fixed path.
 *
 * The process keeps its id, which systemd's notifications require. The kernel names a process after
 * the path that was executed, so each program has a link to the loader under its own name.
 */
#include <err.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <unistd.h>

#include <base/util/ca_file.h>

/* A shell has the same status for a command that it cannot find. */
#define STATUS_CANNOT_RUN 127

static char *path_in(const char *top, const char *folder, const char *name)
{
	char *path;

	if (asprintf(&path, "%s/%s/%s", top, folder, name) < 0)
		err(STATUS_CANNOT_RUN, "cannot allocate a path");
	return path;
}

static void set_node_environment(const char *top)
{
	const char *ca_file = rp_system_ca_file();

	setenv("RP_DRIVERS_DIR", path_in(top, "share/ringpost", "drivers-config"), 0);
	setenv("LIBXDP_OBJECT_PATH", path_in(top, "lib/ringpost", "bpf"), 0);
	/* libpq leaves sslrootcert=system to OpenSSL, which reads this variable. */
	if (ca_file)
		setenv("SSL_CERT_FILE", ca_file, 0);
}

static void run(const char *top, const char *name, int argc, char **argv)
{
	char *loader = path_in(top, "lib/ringpost/loader", name);
	/* The loader expands $ORIGIN after it has split the list, so `top` may contain a colon. */
	char *options[] = {argv[0], "--inhibit-cache", "--library-path", "$ORIGIN/..",
		path_in(top, "lib/ringpost/programs", name)};
	size_t count = sizeof(options) / sizeof(options[0]);
	char **command = calloc(count + argc, sizeof(*command));

	if (!command)
		err(STATUS_CANNOT_RUN, "cannot allocate the arguments");
	memcpy(command, options, sizeof(options));
	memcpy(command + count, argv + 1, argc * sizeof(*command));
	execv(loader, command);
	warn("cannot run %s", loader);
}

int main(int argc, char **argv)
{
	/* Unlike /proc/self/exe, this path is also known in a root without /proc. */
	char *self = realpath((const char *)getauxval(AT_EXECFN), NULL);
	const char *name, *top;

	if (!self)
		err(STATUS_CANNOT_RUN, "cannot resolve the program's own path");
	name = basename(self);
	top = dirname(dirname(self));
	/* ringpostctl passes its environment on to the user's commands. */
	if (strcmp(name, "ringpostctl") != 0)
		set_node_environment(top);
	run(top, name, argc, argv);
	errx(STATUS_CANNOT_RUN,
		"keep this program in its unpacked tarball, and make a symbolic link to it");
}

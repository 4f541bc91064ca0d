/* SPDX-License-Identifier: Apache-2.0 */

/* Builds the default name of a worker; see process_name.h. */

#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <base/util/process_name.h>

void rp_process_name(char *name, size_t size)
{
	char host[HOST_NAME_MAX + 1] = "";
	char pid[16];
	int host_bytes_max;

	gethostname(host, sizeof(host) - 1);
	/* The kernel accepts any bytes as a host name. */
	for (char *c = host; *c; c++) {
		if (*c <= ' ' || *c > '~' || *c == ';')
			*c = '_';
	}
	snprintf(pid, sizeof(pid), ":%d", (int)getpid());
	host_bytes_max = (int)(size - 1 - strlen(pid));
	snprintf(name, size, "%.*s%s", host_bytes_max, host, pid);
}

/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The rule for the mode of a file that holds a secret, a password or a shared key. */

#include <stdbool.h>
#include <sys/types.h>

/** The end of an error message about a file whose mode is unsafe. */
#define RP_SECRET_FILE_REMEDY \
	"run chmod 600 on it, or chmod 440 if the node reads it through its group"

/**
 * Returns true if only the file's owner has access, or if the mode is 440. Kubernetes mounts a
 * Secret with that mode for a container that does not run as root.
 */
static inline bool rp_secret_file_mode_is_safe(mode_t mode)
{
	return (mode & 077) == 0 || (mode & 0777) == 0440;
}

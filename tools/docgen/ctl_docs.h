/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The documents that are generated from the command table of ringpostctl. */

/** Prints the manual page ringpostctl(1) in scdoc format on standard output. */
void ctl_man(void);
/** Prints the page docs/reference/cli.md on standard output. */
void ctl_markdown(void);
/** Prints the bash completion script on standard output. */
void ctl_bash(void);

/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Lets a shared library contain Debian's libraft.a. That archive is compiled for programs, so it
 * expects two variables of libc in its own ELF file. The linker's option --wrap directs the
 * references to these copies.
 */
#include <stdio.h>

extern FILE *__real_stderr;
extern char *__real___progname;

FILE *__wrap_stderr;
char *__wrap___progname;

/* Runs before the library's other constructors, which may print. */
__attribute__((constructor(101))) static void copy_variables(void)
{
	__wrap_stderr = __real_stderr;
	__wrap___progname = __real___progname;
}

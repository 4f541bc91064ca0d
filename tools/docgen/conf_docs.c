/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Prints one of the documents that are generated from the tables of options and commands. The
 * argument selects the document: `markdown` and `man` for ringpostd, and `ctl-markdown`, `ctl-man`
 * and `ctl-bash` for ringpostctl.
 */

#include <stdio.h>
#include <string.h>

#include <node/conf/conf.h>

#include "ctl_docs.h"

int main(int argc, char *argv[])
{
	if (argc == 2 && strcmp(argv[1], "markdown") == 0) {
		rp_conf_help_markdown(stdout);
	} else if (argc == 2 && strcmp(argv[1], "man") == 0) {
		rp_conf_help_man(stdout);
	} else if (argc == 2 && strcmp(argv[1], "ctl-markdown") == 0) {
		ctl_markdown();
	} else if (argc == 2 && strcmp(argv[1], "ctl-man") == 0) {
		ctl_man();
	} else if (argc == 2 && strcmp(argv[1], "ctl-bash") == 0) {
		ctl_bash();
	} else {
		fprintf(stderr, "usage: conf_docs markdown|man|ctl-markdown|ctl-man|ctl-bash\n");
		return 2;
	}
	return fflush(stdout) == 0 ? 0 : 1;
}

# SPDX-License-Identifier: Apache-2.0
longest_iteration = shared_module('longest_iteration', 'longest_iteration.c', override_options: 'b_sanitize=none')
test_programs += longest_iteration
test_programs += shared_module('socket_polls', 'socket_polls.c', override_options: 'b_sanitize=none')
# The sanitizers replace memcpy() too.
if get_option('b_sanitize') == 'none'
	test_programs += shared_module('counted_copies', 'longest_iteration.c',
		c_args: ['-DCOUNT_COPIES', '-fno-builtin', '-U_FORTIFY_SOURCE'])
endif

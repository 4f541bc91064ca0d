# SPDX-License-Identifier: Apache-2.0
foreach t : [['stream', ['stream', '20000']], ['rr', ['rr', '20000']], ['many', ['many', '2000', '40000']],
	['churn', ['churn', '20000']]]
	# Run these tests one at a time, because concurrent tests would compete for the same free hugepages.
	test('unit/perf/tcp_cost/' + t[0], tcp_cost, args: t[1], suite: 'unit', timeout: 60, is_parallel: false)
endforeach
valgrind = find_program('valgrind', required: false)
if get_option('optimization') == '3' and get_option('b_sanitize') == 'none' and valgrind.found()
	test('unit/perf/instructions', find_program('instructions.py'),
		args: [tcp_cost, cc.get_id() + ' ' + cc.version()], suite: 'unit', timeout: 300, is_parallel: false)
endif

# SPDX-License-Identifier: Apache-2.0
foreach t : [['stream', '20000'], ['many', '2000', '40000'], ['churn', '20000']]
	test('unit/perf/tcp_cost/' + t[0], tcp_cost, args: ['steps'] + t, kwargs: unit_test)
endforeach
# Only one test uses the real clock, because such runs compete for the free hugepages.
test('unit/perf/tcp_cost/rr', tcp_cost, args: ['rr', '20000'], kwargs: unit_test)

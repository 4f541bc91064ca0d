# SPDX-License-Identifier: Apache-2.0
# A simulation links this dependency to log the events of a queue. See log.c.
queue_log_wraps = []
foreach f : ['on_msg', 'on_took', 'on_refused', 'on_lost', 'set_node', 'peer_lost', 'peer_back', 'set_record',
	'set_consumer', 'consumer_open', 'consumer_close', 'consumer_accepted', 'consumer_ack', 'ack', 'stop']
	queue_log_wraps += '-Wl,--wrap=rp_queue_' + f
endforeach
dep_queue_log = declare_dependency(link_args: queue_log_wraps, dependencies: dep_old,
	link_whole: static_library('queue_log', 'log.c', include_directories: include_directories('../../../../lib/queue/old'),
		dependencies: dep_old))
lib_queue_cluster = static_library('queue_old_cluster', 'cluster.c', 'cluster_letters.c', 'cluster_ops.c', 'cluster_process.c',
	dependencies: [dep_old, dep_cmocka])
foreach t, more : {'amid': [], 'apart': [], 'cancel': [], 'choice': [], 'confirm': [], 'day': [], 'drain': [], 'former': [], 'faults': [], 'idle': [], 'move': [], 'pin': [], 'policy': [],
	'policy_sim': [], 'process': [], 'process_sim': [], 'rules': [], 'trouble': [], 'trace': [], 'witness': [],
	'sim': ['sim_clients.c', 'sim_faults.c']}
	queue_test = executable('queue_' + t + '_test', t + '_test.c', more, link_with: lib_queue_cluster,
		include_directories: include_directories('../../../../lib/queue/old'),
		dependencies: [dep_queue_log, dep_cmocka])
	test('unit/queue/old/' + t, queue_test, suite: 'unit', protocol: 'exitcode', timeout: 120)
	# A thousand seeds, and a simulated day under load. They are benchmarks, so that a plain `meson test` skips
	# them.
	if t == 'process_sim'
		benchmark('process/many', queue_test, args: ['1000', '1000'], suite: 'long', timeout: 3600)
	elif t == 'day'
		benchmark('process/day', queue_test, args: ['24', '60'], suite: 'long', timeout: 3600)
	endif
endforeach

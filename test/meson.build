# SPDX-License-Identifier: Apache-2.0
# What a simulation links to print the life of a queue: see queue_log.c.
queue_log_wraps = []
foreach f : ['on_msg', 'on_took', 'on_refused', 'on_lost', 'set_node', 'peer_lost', 'peer_back', 'set_record',
	'set_consumer', 'consumer_open', 'consumer_close', 'consumer_accepted', 'consumer_ack', 'ack', 'stop']
	queue_log_wraps += '-Wl,--wrap=rp_queue_' + f
endforeach
dep_queue_log = declare_dependency(link_args: queue_log_wraps, dependencies: dep_queue,
	link_whole: static_library('queue_log', 'queue_log.c', dependencies: dep_queue))

# SPDX-License-Identifier: Apache-2.0
# Each folder tests one subject. The modules that the tests share are in harness/.
# shm/ comes early, because other folders use its programs.
foreach f : ['load', 'shm', 'port', 'kernel', 'links', 'cluster', 'etcd', 'nats', 'queues', 'jobs', 'limits', 'security',
	'sinks', 'rmb', 'embed', 'conf', 'daemon', 'ctl', 'monitoring', 'host', 'docs']
	subdir(f)
endforeach
if dep_libraft.found()
	foreach f : ['raft', 'definitions', 'durable', 'scheduling', 'placement', 'backup']
		subdir(f)
	endforeach
endif
foreach f : ['perf', 'ringperf', 'tools', 'build', 'package']
	subdir(f)
endforeach

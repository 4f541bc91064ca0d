# SPDX-License-Identifier: Apache-2.0
ringperf_git = vcs_tag(command: ['git', 'describe', '--always', '--dirty', '--tags'], input: 'git.h.in',
	output: 'git.h', fallback: meson.project_version())
ringperf = executable('ringperf',
	'cache_line.c', 'calls.c', 'command_line.c', 'conns.c', 'embedded.c', 'generator.c', 'help.c', 'host.c', 'main.c', 'mode.c',
	'mode_etcd.c', 'mode_frames.c', 'mode_grpc.c', 'mode_job.c', 'mode_nats.c', 'mode_queue.c', 'mode_redeliver.c',
	'mode_tcp_crr.c', 'mode_tcp_rr.c', 'mode_tcp_stream.c', 'mode_transport.c', 'mode_udp.c', 'nats.c', 'options.c', 'pace.c',
	'ports.c', 'queues.c', 'raw.c', 'report.c', 'result.c', 'result_json.c', 'runs.c', 'session.c', 'shell.c', 'shell_show.c',
	'stream.c', 'syntax.c', 'terminal.c', 'worker.c',
	ringperf_git,
	dependencies: [dep_util, dep_stats, dep_tcp, dep_port, dep_ktcp, dep_ring, dep_grpc, dep_proto, dep_client, dep_embed,
		dep_jansson, cc.find_library('m')],
	install: true,
	c_pch: is_optimized ? 'pch/dpdk.h' : [],
)

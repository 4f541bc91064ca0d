# SPDX-License-Identifier: Apache-2.0
ringperf_git = vcs_tag(command: ['git', 'describe', '--always', '--dirty', '--tags'], input: 'git.h.in',
	output: 'git.h', fallback: meson.project_version())
ringperf_dependencies = [dep_util, dep_stats, dep_tcp, dep_port, dep_ktcp, dep_ring, dep_grpc, dep_proto, dep_client,
	dep_embed, dep_tls, dep_jansson, cc.find_library('m')]

# The code that runs during a measurement and handles mbufs.
ringperf_packets = static_library('ringperf_packets',
	'conns.c', 'generator.c', 'host.c', 'mode_frames.c', 'mode_udp.c', 'nats.c', 'sum.c',
	dependencies: ringperf_dependencies,
	c_pch: precompiles_dpdk ? 'pch/dpdk.h' : [],
)
# The other code that runs during a measurement.
ringperf_modes = static_library('ringperf_modes',
	'calls.c', 'embedded.c', 'mode.c', 'mode_cache_line.c', 'mode_etcd.c', 'mode_fleet.c', 'mode_grpc.c', 'mode_job.c',
	'mode_nats.c', 'mode_queue.c', 'mode_redeliver.c', 'mode_tcp_crr.c', 'mode_tcp_rr.c', 'mode_tcp_stream.c', 'pace.c',
	'queues.c', 'threads.c', 'worker.c', 'workload.c',
	dependencies: ringperf_dependencies,
)
# The options, the shell and the reports.
ringperf_reports = static_library('ringperf_reports',
	'admin.c', 'command_line.c', 'figures.c', 'help.c', 'line_rate.c', 'line_rate_consumer.c', 'line_rate_report.c',
	'options.c', 'ports.c', 'result.c', 'result_json.c', 'runs.c', 'shards.c', 'shell.c', 'shell_show.c', 'sweep.c',
	'syntax.c', 'terminal.c', 'testpmd.c', 'wire.c',
	ringperf_git,
	dependencies: ringperf_dependencies,
	c_args: control_plane_args,
)
ringperf_libraries = [ringperf_packets, ringperf_modes, ringperf_reports]
ringperf = executable('ringperf', 'main.c',
	link_whole: ringperf_libraries,
	dependencies: ringperf_dependencies,
	c_args: control_plane_args,
	install: true,
)

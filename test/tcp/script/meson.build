# SPDX-License-Identifier: Apache-2.0

# Scripts for the TCP stack on a virtual clock (test/tcp/README.md). Each folder is a test.
script_runner = executable('script_runner', 'main.c', 'text.c', 'packet.c', 'outgoing.c', 'app.c', 'script.c', 'rig.c',
	dependencies: [dep_util, dep_tcp_support, dep_dpdk, dep_test])
foreach folder : [
	'ipv6', 'rfc1191', 'rfc2018', 'rfc2883', 'rfc3042', 'rfc3168', 'rfc4987', 'rfc5482', 'rfc5681', 'rfc5961',
	'rfc6191', 'rfc6298', 'rfc6528', 'rfc6582', 'rfc6675', 'rfc6928', 'rfc6937', 'rfc7323', 'rfc7661',
	'rfc8257', 'rfc8985', 'rfc9293', 'rfc9406', 'rfc9438', 'wrap',
]
	test('script/' + folder, script_runner, args: [meson.current_source_dir() / folder],
		kwargs: folder == 'wrap' ? bulk_test : unit_test)
endforeach

# SPDX-License-Identifier: Apache-2.0

# The TCP stack as a shared object that packetdrill loads (test/tcp/README.md).
packetdrill_so = shared_library('ringpost_packetdrill',
	'calls.c', 'clock.c', 'errqueue.c', 'info.c', 'init.c', 'io.c', 'option.c', 'poll.c', 'sock.c', 'sysctl.c',
	dependencies: [dep_tcp_rig, dep_threads, dep_test],
	gnu_symbol_visibility: 'hidden',
	# EAL needs the mempool ring driver to be loaded already.
	link_args: ['-Wl,--no-as-needed', '-lrte_mempool_ring',
		'-Wl,--version-script=' + meson.current_source_dir() / 'exports.map'],
	link_depends: 'exports.map',
)
# The leak checker crashes on thread-local variables of objects loaded with dlopen().
test('packetdrill/selftest',
	executable('packetdrill_selftest', 'selftest.c', 'selftest_calls.c', 'selftest_errqueue.c',
		'selftest_wire.c',
		dependencies: [dep_cmocka, dep_threads, cc.find_library('dl', required: false)]),
	args: [packetdrill_so], env: ['ASAN_OPTIONS=detect_leaks=0'], kwargs: unit_test)

# SPDX-License-Identifier: Apache-2.0

# Maps each fuzz target to its dependencies. <name>_fuzz.c defines LLVMFuzzerTestOneInput, and corpus/<name>/ holds the
# inputs. An ordinary build replays the corpus as a unit test, and tools/fuzz mutates the corpus with libFuzzer.
fuzz_targets = {
	'admin': [dep_control, dep_modules, dep_cmocka, dep_mempool_ring],
	'etcd_request': [dep_api_fakes],
	'bolt': [dep_snapshot],
	'conf': [dep_conf],
	'deliver': [dep_deliver],
	'envelope': [dep_etcd, dep_grpc],
	'gateway_json': [dep_gateway],
	'grpc_frame': [dep_grpc],
	'http1': [dep_grpc],
	'http2': [dep_grpc],
	'join': [dep_control, dep_modules, raft_harness],
	'jwt': [dep_auth, dep_grpc, dep_mbedtls],
	'link': [dep_link],
	'nats': [dep_nats_rig],
	'net': [dep_ip],
	'message_log': [durable_sim_disk],
	'node_record': [dep_queue_proxy],
	'port': [dep_port],
	'queue_frame': [dep_queue_check],
	'repl': [dep_broadcast],
	'route_key': [dep_model],
	'route_record': [dep_model],
	'shard': [dep_shard, dep_tcp_support],
	'shm_ring': [dep_shm_rig],
	'tcp': [dep_tcp_support],
}

faulty_peer = declare_dependency(sources: 'faulty_peer.c', dependencies: queue_cluster)
fuzz_targets += {'refill': [faulty_peer, durable_world], 'transfer': [faulty_peer]}
if dep_hiredis.found() and dep_pq.found()
	fuzz_targets += {'bus': [dep_rmb, dep_postgres]}
endif

# The longest input of a target, which exceeds the limits of what the target parses. These targets ignore more, because
# their input is a short script, or because they lower the limits.
fuzz_bytes_default = 131072
fuzz_bytes = {'grpc_frame': 65536, 'http1': 4096, 'queue_frame': 4096, 'refill': 4096, 'shard': 32768, 'transfer': 4096}

# With the option libfuzzer, a test keeps what it finds in the build folder, and tools/fuzz limits its time.
if get_option('libfuzzer')
	fuzz_main = declare_dependency(link_args: '-fsanitize=fuzzer',
		link_whole: static_library('fuzz_grow', 'grow.c', dependencies: dep_util))
else
	fuzz_main = declare_dependency(link_whole: static_library('fuzz_replay', 'replay.c'))
endif
# By default, libFuzzer exits with 77 after a failed assertion, and meson reports that status as a skip.
fuzz_status = '-error_exitcode=1'
fuzz_programs = []
foreach name, deps : fuzz_targets
	fuzz_program = executable(name + '_fuzz', name + '_fuzz.c', dependencies: [fuzz_main, dep_util, dep_test] + deps)
	fuzz_programs += fuzz_program
	fuzz_corpus = meson.current_source_dir() / 'corpus' / name
	if get_option('libfuzzer')
		fuzz_failures = meson.project_build_root() / 'failures' / name + '-'
		test('fuzz/' + name, fuzz_program, suite: 'fuzz', timeout: 0, args: [fuzz_status, '-create_missing_dirs=1',
			'-max_len=@0@'.format(fuzz_bytes.get(name, fuzz_bytes_default)),
			'-artifact_prefix=' + fuzz_failures, meson.project_build_root() / 'corpus' / name, fuzz_corpus])
	else
		test('fuzz/' + name, fuzz_program, args: fuzz_corpus, kwargs: unit_test + {'suite': ['unit', 'fuzz']})
	endif
endforeach
# Only `tools/fuzz --self-test` runs this target.
if get_option('libfuzzer')
	test('fuzz/planted', executable('planted_fuzz', 'planted_fuzz.c', dependencies: [fuzz_main, dep_ip, dep_util, dep_test]),
		suite: 'planted', timeout: 0, args: [fuzz_status, '-max_len=@0@'.format(fuzz_bytes_default),
			'-artifact_prefix=' + meson.current_build_dir() / 'planted-'])
endif
alias_target('fuzz-programs', fuzz_programs)

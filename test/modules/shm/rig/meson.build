# SPDX-License-Identifier: Apache-2.0
# A shard without a daemon, for the tests of lib/modules/shm and lib/sdk/c, and for the fuzzer.
dep_shm_rig = declare_dependency(link_with: static_library('shm_rig', 'rig.c', dependencies: [dep_shm, dep_queue_check]),
	include_directories: include_directories('.'), dependencies: [dep_shm, dep_queue_check, dep_grpc])

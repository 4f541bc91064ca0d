# SPDX-License-Identifier: Apache-2.0
test_programs += executable('encodings', 'encodings.c', '../../unit/cluster/broadcast/encodings.c',
	'../../unit/cluster/link/encodings.c', '../../unit/cluster/raft/encodings.c',
	dependencies: [dep_control, dep_modules, dep_raft])

# SPDX-License-Identifier: Apache-2.0
embed_test = executable('embed_test', 'embed_test.c', dependencies: [ringpost_node_dep, dep_threads])
test('integration/embed', find_program('embed.py'), args: [embed_example, embed_test], suite: ['integration', 'core'], timeout: 240)

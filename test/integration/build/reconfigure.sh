#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A build folder that the tools reuse sees newly installed programs and changed options. tools/check depends on this
# when it installs valgrind after tools/quickstart has configured the folder.
# A build also reports its progress and its failure.

set -eu
. "$(dirname "$0")/../../../tools/common.sh"
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT

cat >"$root/meson.build" <<'END'
project('reconfigure')
configure_file(output: 'seen.h', configuration: {
	'PROGRAM': find_program('late_program', required: false).found(),
	'WERROR': get_option('werror'),
})
END

build_in build -Dwerror=false
grep -q 'undef PROGRAM' "$root/build/seen.h" || die "the program was found before it was installed"

ln -s /bin/true "$root/late_program"
build_in build -Dwerror=false
grep -q 'define PROGRAM' "$root/build/seen.h" || die "the newly installed program was not found"

build_in build -Dwerror=true
grep -q 'define WERROR' "$root/build/seen.h" || die "the changed option was ignored"

echo "custom_target('step', output: 'step', command: ['touch', '@OUTPUT@'], build_by_default: true)" >>"$root/meson.build"
build_in build | grep '1 of 1 steps' >/dev/null || die "the build did not show its progress"

echo "custom_target('bad', output: 'bad', command: ['false'], build_by_default: true)" >>"$root/meson.build"
! TMPDIR=$root build_in build 2>/dev/null || die "the failed build was not reported"

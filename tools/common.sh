# SPDX-License-Identifier: Apache-2.0
# Shell functions that the tools share: installing packages and Go, reserving and restoring hugepages, and building.

root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
state_dir=${RP_STATE_DIR:-${XDG_STATE_HOME:-$HOME/.local/state}/ringpost}

ringpost_version() { sed -n "s/^\tversion: '\(.*\)',$/\1/p" "$root/meson.build"; }

say() { printf '== %s\n' "$*"; }
die() {
	printf '%s: %s\n' "$(basename "$0")" "$*" >&2
	exit 1
}

host_has_apt() { command -v apt-get >/dev/null && dpkg-query -W dpkg >/dev/null 2>&1; }

host_codename() { (. /etc/os-release 2>/dev/null && echo "${VERSION_CODENAME:-}") || true; }

# host_is_debian: succeeds on the releases that are known to have all packages, including libraft.
host_is_debian() { [[ $(host_codename) =~ ^(bookworm|trixie)$ ]] && host_has_apt; }

# packages_of SECTION...: prints the packages that those sections of packages.txt list for the host's release.
packages_of() {
	local section release
	release=$(host_codename)
	for section; do
		sed -n "/^\[$section\]/,/^\[/{/^[a-z0-9]/p}" "$root/tools/packages.txt"
	done | awk -v release="$release" 'NF == 1 || $2 == ">=" || $2 == release { print $1 }'
}

# as_root FUNCTION ARGUMENT...: calls a function of this file as root, through sudo if the caller is another user.
# Returns 1 if that is not possible.
as_root() {
	if [ "$(id -u)" = 0 ]; then
		"$@"
		return
	fi
	command -v sudo >/dev/null || return 1
	[ -n "${has_announced_sudo:-}" ] || say "installing packages needs root, so those steps run with sudo"
	has_announced_sudo=yes
	sudo bash -c '. "$1" && "${@:2}"' "$0" "$root/tools/common.sh" "$@"
}

# packages_missing SECTION...: prints the packages of those sections that are not installed.
packages_missing() {
	local name
	for name in $(packages_of "$@"); do
		[ "$(dpkg-query -W -f='${db:Status-Status}' "$name" 2>/dev/null)" = installed ] || echo "$name"
	done
}

# apt_versions PACKAGE...: prints a line with the name and the version of each package that the host has, or else that
# apt would install.
apt_versions() {
	LC_ALL=C apt-cache policy "$@" | awk '
		/^[^ ]/ { name = $1; sub(/:$/, "", name) }
		/^  (Installed|Candidate): [0-9]/ && !printed[name]++ { print name, $2 }'
}

# packages_unusable SECTION...: prints a line for each package of those sections that apt lacks, or that is too old.
packages_unusable() {
	local names name version minimum
	local -A versions=() minimums=()
	mapfile -t names < <(packages_of "$@")
	while read -r name version; do
		versions[$name]=$version
	done < <(apt_versions "${names[@]}")
	while read -r name _ minimum; do
		minimums[$name]=$minimum
	done < <(grep '^[^# ]* >= ' "$root/tools/packages.txt")

	for name in "${names[@]}"; do
		version=${versions[$name]:-} minimum=${minimums[$name]:-}
		if [ -z "$version" ]; then
			echo "$name is in none of apt's sources"
		# An epoch, such as "1:", is not a part of the upstream version.
		elif [ -n "$minimum" ] && dpkg --compare-versions "${version#*:}" lt "$minimum"; then
			echo "$name $version is older than $minimum"
		fi
	done
}

# packages_install SECTION...: installs the missing packages of those sections, or exits with the remedy.
packages_install() {
	local missing
	mapfile -t missing < <(packages_missing "$@")
	[ ${#missing[@]} -gt 0 ] || return 0
	if ! command -v apt-get >/dev/null; then
		die "these Debian packages are missing and there is no apt-get: ${missing[*]}"
	fi
	as_root apt_install "${missing[@]}" ||
		die "packages are missing. Install them as root: apt-get install -y --no-install-recommends ${missing[*]}"
}

# apt_update: renews apt's lists of packages, and needs root.
apt_update() { apt-get update -qq </dev/null; }

# apt_install PACKAGE...: installs packages, and needs root.
apt_install() {
	say "installing $*"
	apt_without_services install "$@"
}

# boot_links: prints the links that make systemd or SysV init start something at boot.
boot_links() {
	find /etc/systemd/system/*.{wants,requires} /etc/rc[2-5S].d/S* -type l 2>/dev/null | sort
}

# disable_new_services LINKS: disables the services that were enabled since boot_links printed LINKS. Upgrades of their
# packages keep them disabled.
disable_new_services() {
	local link names=()
	for link in $(comm -13 <(echo "$1") <(boot_links)); do
		case $link in
		/etc/systemd/*)
			rm -f "$link"
			link=${link##*/}
			names+=("${link%.service}")
			;;
		*)
			# The letter K tells SysV init not to start the service.
			mv "$link" "${link%/S*}/K${link##*/S}"
			names+=("${link##*/S??}")
			;;
		esac
	done
	[ ${#names[@]} -eq 0 ] ||
		say "these new services are neither running nor enabled at boot: $(printf '%s\n' "${names[@]}" | sort -u | xargs)"
}

# apt_without_services COMMAND ARGUMENT...: runs a command of apt-get that installs packages, and needs root. Debian
# starts and enables the services of new packages, and etcd would then take Ringpost's port. A temporary
# /usr/sbin/policy-rc.d prevents the start, unless the host already has that file, and the function disables the
# services afterwards, even if it is interrupted.
apt_without_services() (
	policy=/usr/sbin/policy-rc.d made_policy= status=0
	links_before=$(boot_links || true)
	trap '[ -z "$made_policy" ] || rm -f $policy; disable_new_services "$links_before"' EXIT
	trap 'exit 130' INT TERM HUP
	if [ ! -e $policy ]; then
		made_policy=yes
		printf '#!/bin/sh\nexit 101\n' >$policy
		chmod +x $policy
	fi
	log=$(mktemp)
	# Ubuntu's needrestart would restart the host's services, and its unattended upgrades may hold dpkg's lock.
	export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=yes
	# The update fails if one of the sources is gone, such as archived backports, but renews the lists of the others.
	(apt-get update -q || true; apt-get -y -q --no-install-recommends -o DPkg::Lock::Timeout=600 "$@") \
		>"$log" 2>&1 </dev/null || status=$?
	if [ $status -ne 0 ]; then
		tail -n 20 "$log" >&2
		printf 'apt-get failed with status %s; the full output is in %s\n' $status "$log" >&2
		exit $status
	fi
	rm -f "$log"
)

# The Debian revision of libraft that Raft mode is tested with. libraft's development head has the same version number
# and soname, but other rules for the ownership of memory. A suffix marks a backport (~bpo12+1), a rebuild (+b1) or a
# stable update of this revision. tools/packaging/debian/control has the same pin, and
# tools/subprojects/raft.wrap names the source of that revision.
libraft_version=0.22.1-1

# Only dpkg knows the revision. A libraft from elsewhere must have the right version, and a unit test checks its rules.
libraft_is_installed() {
	case $(dpkg-query -W -f='${db:Status-Status} ${Version}' libraft-dev 2>/dev/null) in
	"installed $libraft_version" | "installed $libraft_version"[~+]*) return 0 ;;
	"installed "*) return 1 ;;
	esac
	"${PKG_CONFIG:-pkg-config}" --exact-version="${libraft_version%-*}" raft 2>/dev/null
}

# libraft_is_absent: succeeds if the host has no libraft at all. meson then builds the library from its wrap.
libraft_is_absent() { ! "${PKG_CONFIG:-pkg-config}" --exists raft 2>/dev/null; }

# libraft_is_settled: succeeds if the host has that revision of libraft, or if an earlier build has used the wrap.
libraft_is_settled() {
	libraft_is_installed || { libraft_is_absent && [ -d "$root/tools/subprojects/raft-${libraft_version%-*}" ]; }
}

libraft_remedy() {
	echo "libraft-dev $libraft_version is not installed. Raft mode and durable queues need exactly that version." \
		"Install it as root: apt-get install 'libraft-dev=$libraft_version*' 'libraft0=$libraft_version*'." \
		"On Debian 12, first add bookworm-backports to apt's sources." \
		"Alternatively, remove libraft-dev, and meson builds the library from its source."
}

# libraft_require: exits with the remedy if Debian has another revision of libraft, which meson would use.
libraft_require() {
	! host_is_debian || libraft_is_installed || libraft_is_absent || die "$(libraft_remedy)"
}

# libraft_install: tries to install that revision of libraft. The caller checks the result with libraft_require.
libraft_install() {
	libraft_is_installed && return 0
	case $(host_codename) in
	bookworm) as_root libraft_install_from bookworm bookworm-backports || true ;;
	trixie) as_root libraft_install_from trixie || true ;;
	*) return 0 ;;
	esac
	libraft_is_installed || say "Debian's libraft $libraft_version could not be installed"
}

# libraft_install_from SUITE...: installs libraft from the last suite, and its dependencies from any of them. The
# function needs root. It uses the mirror that apt already uses, and does not change apt's configuration.
libraft_install_from() {
	local mirror folder options suite
	mirror=$(debian_mirror)
	[ -n "$mirror" ] || { apt-get update -q >/dev/null 2>&1 && mirror=$(debian_mirror); } || true
	folder=$(mktemp -d)
	chmod 755 "$folder"
	mkdir -p "$folder/lists/partial" "$folder/none"
	for suite; do
		echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main"
	done >"$folder/sources.list"
	options=(-q -o "Dir::Etc::sourcelist=$folder/sources.list" -o "Dir::Etc::sourceparts=$folder/none"
		-o "Dir::State::lists=$folder/lists")
	say "installing libraft-dev and libraft0 $libraft_version from $suite at ${mirror:-no known mirror}"
	if ! { apt-get "${options[@]}" update && DEBIAN_FRONTEND=noninteractive apt-get "${options[@]}" install -y \
		--no-install-recommends "libraft-dev=$libraft_version*" "libraft0=$libraft_version*"; } >"$folder/log" 2>&1 </dev/null; then
		tail -n 5 "$folder/log" >&2
	fi
	rm -rf "$folder"
}

# conda_program COMMAND PACKAGE INSTALL: puts a test program that Debian lacks on the PATH. Unless INSTALL is empty, a
# host with micromamba gets a missing program from conda-forge. After a failure, the tests that need it are skipped.
conda_program() {
	local prefix=$state_dir/conda/${2/=/-}
	! command -v "$1" >/dev/null || return 0
	if [ -n "$3" ] && [ ! -x "$prefix/bin/$1" ] && command -v micromamba >/dev/null; then
		say "installing $2 from conda-forge in $prefix"
		timeout 300 micromamba create -y -q -p "$prefix" -c conda-forge "$2" >/dev/null </dev/null ||
			say "$2 could not be installed; the tests that need $1 will be skipped"
	fi
	PATH=$PATH:$prefix/bin
}

# The Go toolchain for hosts without a recent one, with the SHA-256 of its archive for each architecture.
go_version=1.26.12
declare -A go_sha256=(
	[amd64]=b4dfe500903d8957b1fe31e1aafe907dca15443ade3e95219005614fda43c386
	[arm64]=f36ca5088cc5d79d5b440b8f51f7aad86f329398a34e97905df0b9e0843169c4
)
# The next series of Go has the security fixes of the pinned toolchain from this release on.
go_next_version_min=1.27.5
go_folder=$state_dir/go-$go_version

go_version_min() { sed -n 's/^go //p' "$root/app/ringpost-http/go.mod"; }

# host_go_env NAME: prints a setting of the Go on the PATH, and nothing if there is no Go.
host_go_env() { (cd / && GOTOOLCHAIN=local go env "$1" 2>/dev/null) || true; }

host_go_is_recent() {
	[[ $(host_go_env GOVERSION) =~ ^go([0-9]+\.[0-9]+\.[0-9]+) ]] || return 1
	local version=${BASH_REMATCH[1]} minimum
	minimum=$(go_version_min)
	[ "${version%.*}" != "${go_next_version_min%.*}" ] || minimum=$go_next_version_min
	printf '%s\n' "$minimum" "$version" | sort --check=quiet --version-sort
}

# go_packages_install: installs the packages that go_require needs, if it has to download the toolchain.
go_packages_install() {
	command -v dpkg-query >/dev/null || return 0
	host_go_is_recent || [ -d "$go_folder" ] || packages_install go
}

# go_require: puts a recent Go on the PATH, or exits with the remedy. That Go is the host's own, or else the pinned one.
go_require() {
	export GOTOOLCHAIN=local
	! host_go_is_recent || return 0
	[ -d "$go_folder" ] || (go_install) || exit 1
	unset GOROOT
	PATH=$go_folder/bin:$PATH
}

# go_install: creates $go_folder, which appears only when it is complete. The function needs a subshell for its trap.
go_install() {
	local arch module work file alternative wanted
	wanted="Go $(go_version_min), $go_next_version_min or a later update"
	alternative="Alternatively, put $wanted on the PATH."
	case $(uname -m) in
	x86_64) arch=amd64 ;;
	aarch64) arch=arm64 ;;
	*) die "no Go toolchain is pinned for $(uname -m); put $wanted on the PATH" ;;
	esac
	command -v curl >/dev/null && command -v unzip >/dev/null || die "downloading Go needs curl and unzip." \
		"Install them as root: apt-get install -y $(packages_of go | xargs). $alternative"
	say "the host has no $wanted; installing Go $go_version in $go_folder (250 MB)"
	mkdir -p "$state_dir" && work=$(mktemp -d "$go_folder.XXXXXX") ||
		die "cannot write to $state_dir; name another folder in RP_STATE_DIR"
	# shellcheck disable=SC2064
	trap "rm -rf ${work@Q}" EXIT

	module=v0.0.1-go$go_version.linux-$arch
	go_proxy_fetch "golang.org/toolchain/@v/$module.zip" "$work/go.zip" ||
		die "cannot download Go; name a Go module proxy that this host reaches in GOPROXY. $alternative"
	[ "$(sha256sum <"$work/go.zip")" = "${go_sha256[$arch]}  -" ] ||
		die "the downloaded Go has the wrong checksum, and was deleted; name another proxy in GOPROXY. $alternative"
	unzip -q "$work/go.zip" -d "$work" || die "cannot unpack Go in $state_dir; check the free space"

	# A module has neither executable files nor go.mod files below its top.
	cd "$work/golang.org/toolchain@$module" || exit 1
	chmod -R a+x bin pkg/tool || exit 1
	while IFS= read -r file; do
		cp "$file" "${file%_go.mod}go.mod" || exit 1
	done < <(find . -name _go.mod)
	# A concurrent caller may have finished first.
	mv -T "$PWD" "$go_folder" 2>/dev/null || [ -d "$go_folder" ] || die "cannot create $go_folder"
}

# go_proxy_fetch PATH FILE: downloads a file from the first Go module proxy that has it. The default proxy is Go's own.
go_proxy_fetch() {
	local list proxies proxy
	list=${GOPROXY:-$(host_go_env GOPROXY)}
	IFS=',|' read -r -a proxies <<<"${list:-https://proxy.golang.org}"
	for proxy in "${proxies[@]}"; do
		case $proxy in
		off | direct) return 1 ;;
		*://*) ;;
		*) proxy=https://$proxy ;;
		esac
		curl --fail --silent --show-error --location --netrc-optional --retry 2 --connect-timeout 30 \
			--speed-limit 1000 --speed-time 120 --output "$2" --url "${proxy%/}/$1" && return 0
	done
	return 1
}

debian_mirror() {
	# shellcheck disable=SC2016
	apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p
}

# The counts are of 2 MiB pages. /proc/sys/vm/nr_hugepages counts the default size, which may be 1 GiB.
hugepages_dir=/sys/kernel/mm/hugepages/hugepages-2048kB
nr_hugepages=$hugepages_dir/nr_hugepages

free_hugepages() { cat $hugepages_dir/free_hugepages 2>/dev/null || echo 0; }

# hugepages_take COUNT: tries to make COUNT hugepages free until the script exits, and reports the change. The function
# sets the trap EXIT. A file keeps the original count, so that hugepages_undo also works after a kill. A failure is not
# fatal, because Ringpost also works without hugepages.
hugepages_take() {
	local want=$1 free now
	# An earlier run may have been killed.
	[ ! -w $nr_hugepages ] || hugepages_undo >/dev/null
	free=$(free_hugepages)
	[ "${free:-0}" -lt "$want" ] || return 0
	if [ ! -w $nr_hugepages ]; then
		say "hugepages: $free free, $want needed, and $nr_hugepages is not writable; continuing without more"
		return 0
	fi
	now=$(cat $nr_hugepages)
	mkdir -p "$state_dir"
	echo "$now" >"$state_dir/nr_hugepages"
	# The script's own output must stay its last line.
	trap 'hugepages_undo >/dev/null' EXIT
	if ! echo $((now + want - free)) >$nr_hugepages 2>/dev/null || [ "$(free_hugepages)" -lt "$want" ]; then
		say "hugepages: the kernel provided only $(free_hugepages) of $want; continuing"
	fi
	say "changed $nr_hugepages from $now to $(cat $nr_hugepages) until this script ends"
}

hugepages_undo() {
	if [ ! -e "$state_dir/nr_hugepages" ]; then
		say "hugepages: nothing was changed"
		return 0
	fi
	local before
	before=$(cat "$state_dir/nr_hugepages")
	echo "$before" >$nr_hugepages || die "cannot write $nr_hugepages"
	rm -f "$state_dir/nr_hugepages"
	say "restored $nr_hugepages to $before"
}

# link_programs FILE...: makes those programs of the source tree appear in its folder bin, which is all that PATH needs.
link_programs() {
	mkdir -p "$root/bin" && ln -sfr "$@" "$root/bin"
}

# The programs for users, as targets of ninja.
programs=(app/ringpostd/ringpostd app/ringpostctl/ringpostctl app/ringperf/ringperf)

# The tools use the same release options, so that they can share one build folder without rebuilding.
release_options=(--buildtype=release -Dwerror=true)
# A new warning of an untested compiler must not stop the build.
host_is_debian || release_options=(--buildtype=release -Dwerror=false)

# Instrumented code misleads the compiler's flow warnings, so only the release build makes them errors.
# --buildtype is omitted because it would override the optimization level on reconfiguration and rebuild everything.
sanitizer_options=(-Ddebug=false -Doptimization=1 -Dwerror=false -Db_sanitize=address,undefined -Db_lundef=false)

# sanitizer_environment: exports the settings of the sanitizers, unless the caller has its own. The first report ends a
# program with a status that no program has otherwise, and for which test/harness/crashes.py fails the test.
sanitizer_environment() {
	local ending=halt_on_error=1:abort_on_error=0:exitcode=66
	# Some tests preload a library of their own.
	local preloads=verify_asan_link_order=0
	export ASAN_OPTIONS=${ASAN_OPTIONS:-$ending:detect_stack_use_after_return=0:max_malloc_fill_size=1048576:$preloads}
	export LSAN_OPTIONS=${LSAN_OPTIONS:-suppressions=$root/test/lsan.supp:print_suppressions=0}
	export UBSAN_OPTIONS=${UBSAN_OPTIONS:-$ending:print_stacktrace=1}
	export TSAN_OPTIONS=${TSAN_OPTIONS:-$ending:suppressions=$root/test/tsan.supp}
}

# other_cluster_variables: prints the names of the variables with which the user's clients and servers find a cluster, a
# database or a collector, or log in there.
other_cluster_variables() {
	compgen -e | grep -E '^((ETCD|ETCDCTL|RINGPOST|RINGPOSTCTL|NATS|REDISCLI|CLICKHOUSE|OTEL)_|PG[A-Z]|KUBECONFIG$)' || true
}

# forget_other_clusters: keeps the programs that the caller starts away from the user's clusters, and exempts the
# loopback addresses from the user's proxy. Downloads still use the proxy.
forget_other_clusters() {
	local loopback=127.0.0.1,localhost,::1 exempt=${no_proxy:-${NO_PROXY:-}}
	# shellcheck disable=SC2046
	unset $(other_cluster_variables) grpc_proxy no_grpc_proxy
	case $exempt in
	'*' | "$loopback"*) ;;
	*) exempt=$loopback${exempt:+,$exempt} ;;
	esac
	export no_proxy=$exempt NO_PROXY=$exempt
}

# show_progress NAME UNIT: reads the output of ninja, meson test or pytest, and reports the finished steps or tests. A
# terminal gets one line that is updated, and any other reader gets a line for each tenth of the work.
show_progress() {
	local line finished total tenth shown=0 start=$SECONDS report=
	while IFS= read -r line; do
		[[ $line =~ ^\ *([0-9]+)/([1-9][0-9]*)\  || $line =~ \[\ *([0-9]+)/([1-9][0-9]*)\] ]] || continue
		finished=${BASH_REMATCH[1]} total=${BASH_REMATCH[2]}
		tenth=$((10#$finished * 10 / total))
		report="   $1: $finished of $total $2 after $((SECONDS - start)) s"
		if [ -t 1 ]; then
			printf '\r%s\e[K' "$report"
		elif [ "$tenth" != "$shown" ]; then
			printf '%s\n' "$report"
		fi
		shown=$tenth
	done
	if [ -t 1 ] && [ -n "$report" ]; then
		echo
	fi
}

# build_in DIR OPTION... [-- TARGET...]: configures a build folder and builds the targets. A lock serialises
# concurrent callers. The function shows the progress, and the compiler's output only on failure.
build_in() {
	local dir=$1 log status=0 options=() lock
	shift
	while [ $# -gt 0 ] && [ "$1" != -- ]; do
		options+=("$1")
		shift
	done
	[ $# -eq 0 ] || shift
	mkdir -p "$root/$dir"
	exec {lock}>"$root/$dir/.lock"
	flock -w 3600 "$lock"
	# The /tmp of a container ends with the container.
	log=$(mktemp ${RP_TOOLS_CONTAINER:+"--tmpdir=$root/$dir"})
	# Reconfiguring finds the programs and libraries that were installed since the last build.
	[ ! -e "$root/$dir/build.ninja" ] || options+=(--reconfigure)
	meson setup "$root/$dir" "$root" "${options[@]}" >"$log" 2>&1 || status=$?
	if [ $status -eq 0 ]; then
		(
			set -o pipefail
			NINJA_STATUS='[%f/%t] ' ninja -C "$root/$dir" "$@" 2>&1 | tee -a "$log" | show_progress "$dir" steps
		) || status=$?
	fi
	exec {lock}>&-
	if [ $status -ne 0 ]; then
		grep -E 'error|warning|ERROR|FAILED' "$log" | head -n 40 >&2
		printf 'the build in %s failed; the full output is in %s\n' "$dir" "$log" >&2
		return $status
	fi
	rm -f "$log"
}

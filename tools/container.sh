# SPDX-License-Identifier: Apache-2.0
# Shell functions with which tools/quickstart and tools/check choose between the host and a Debian container.
# They need common.sh.

# The container has other compilers and libraries than the host, so the two never share a build folder.
container_build=build-container
exported=$root/$container_build/host

in_container() { [ -n "${RP_TOOLS_CONTAINER:-}" ]; }

# --- The host

may_install() {
	[ "$(id -u)" != 0 ] || return 0
	command -v sudo >/dev/null || return 1
	! sudo -n true 2>/dev/null || return 0
	say "packages are missing; asking sudo for the permission to install them"
	sudo true
}

# debian_provides SECTION...: succeeds if the packages of those sections are installed, or can be installed.
debian_provides() {
	if [ -z "$(packages_missing "$@")" ]; then
		! libraft_is_settled || return 0
	fi
	may_install
}

# apt_provide SECTION...: installs the packages of those sections on a host other than Debian, but only if apt has usable
# versions of them all. After a failure, $reason has the cause and $remedy has the way out.
apt_provide() {
	local missing unusable
	mapfile -t missing < <(packages_missing "$@")
	if [ ${#missing[@]} -gt 0 ]; then
		if [ -z "$install" ]; then
			reason="the option --no-install forbids installing packages"
		elif ! may_install; then
			reason="installing packages needs root or sudo"
		elif ! as_root apt_update; then
			reason="apt-get update fails"
			remedy="Repair or remove the sources of apt that the errors above name."
		fi
		[ -z "$reason" ] || return 1
	fi
	unusable=$(packages_unusable "$@")
	if [ -n "$unusable" ]; then
		reason="nothing was installed, because ${unusable//$'\n'/, }"
		# apt-get update also succeeds if it reaches no mirror.
		remedy="If apt has reported failed downloads above, repair its network or proxy first. Otherwise use a release"
		remedy+=" with those packages, such as Debian 12 or Ubuntu 24.04. Ubuntu needs its component universe, which"
		remedy+=" \`sudo add-apt-repository universe\` enables."
		return 1
	fi
	if [ ${#missing[@]} -gt 0 ] && ! as_root apt_install "${missing[@]}"; then
		reason="apt-get install fails"
		return 1
	fi
}

# libraft_wrap KEY: prints a value of libraft's wrap.
libraft_wrap() { sed -n "s/^$1 = //p" "$root/tools/subprojects/raft.wrap"; }

no_libraft_source="meson cannot get an intact archive of libraft"

# host_problem SECTION...: prints the first reason why the host cannot do what those sections are for, or nothing.
host_problem() {
	local name folder
	for name in meson ninja "${PKG_CONFIG:-pkg-config}" etcdctl; do
		command -v "$name" >/dev/null || { echo "$name is missing" && return; }
	done
	if host_is_debian && ! libraft_is_installed && ! libraft_is_absent; then
		echo "libraft is not of the revision $libraft_version"
		return
	fi
	if [[ " $* " == *" core "* ]]; then
		# pytest cannot collect the tests without these modules. A test that lacks anything else is skipped.
		for name in pytest pytest_forked xdist psutil yaml grpc google.protobuf etcd3 jsonschema redis; do
			/usr/bin/python3 -c "import $name" 2>/dev/null || { echo "/usr/bin/python3 lacks the module $name" && return; }
		done
	fi
	folder=$(mktemp -d)
	say "checking the host's libraries; meson downloads libraft if that is missing" >&2
	# Behind a firewall that drops packets, meson would repeat the download for half an hour.
	if ! PYTHONUNBUFFERED=yes timeout --foreground 600 meson setup "$folder/build" "$root" >"$folder/log" 2>&1; then
		if grep -q 'fallback subproject for the dependency raft' "$folder/log" &&
			[ ! -d "$root/tools/subprojects/$(libraft_wrap directory)" ]; then
			echo "$no_libraft_source"
		elif grep -q 'Subproject exists but has no meson.build' "$folder/log"; then
			echo "tools/subprojects/$(libraft_wrap directory) is incomplete, and has to be deleted"
		else
			grep -m 1 -o 'ERROR: .*' "$folder/log" || echo "meson setup fails"
		fi
	fi
	rm -rf "$folder"
}

# choose_environment SECTION...: decides where a tool that needs those sections of packages.txt runs. The function sets
# $engine to podman or docker, or to nothing for the host. It clears $install if the tool must not install packages.
# If neither place will do, it exits with both remedies.
choose_environment() {
	local problem reason= remedy=
	engine=
	if host_is_debian; then
		[ -n "$install" ] || return 0
		! debian_provides "$@" || return 0
		install= reason="installing packages needs root or sudo"
	elif host_has_apt; then
		# Only meson can tell whether this host will do, so the packages come before the decision.
		apt_provide "$@" || install=
	else
		install= reason="the tools install packages only with apt"
	fi
	problem=$(host_problem "$@")
	[ -n "$problem" ] || return 0
	if [ "$problem" = "$no_libraft_source" ]; then
		reason=
		remedy="Download $(libraft_wrap source_url) on another host, and put it into $root/tools/subprojects/packagecache."
	fi
	say "this host is not ready ($problem)${reason:+, and $reason}"
	find_engine || die "neither the host nor a container can build Ringpost (see docs/how-to/build.md). There are two remedies:
  1. Install Podman or Docker, and make sure that \`podman info\` or \`docker info\` works for this user.
  2. ${remedy:-$(install_remedy "$@")}"
	say "using a Debian container of $engine instead"
}

# install_remedy SECTION...
install_remedy() {
	local missing
	if ! host_has_apt; then
		echo "Install this system's equivalents of the packages in tools/packages.txt, sections: $*."
		return
	fi
	missing=$(packages_missing "$@")
	[ -z "$missing" ] || printf 'Run as root: apt-get install -y --no-install-recommends %s. ' "${missing//$'\n'/ }"
	if host_is_debian; then
		libraft_is_installed || libraft_is_absent || libraft_remedy
	elif [ -z "$missing" ]; then
		echo "Correct the fault above. \`meson setup build\` shows the details."
	fi
}

# --- The container

# find_engine: sets $engine to the first engine that works for this user, and reports those that do not.
find_engine() {
	local error
	for engine in podman docker; do
		command -v $engine >/dev/null || continue
		error=$($engine info 2>&1 >/dev/null) && return 0
		say "$engine is installed, but does not work: ${error%%$'\n'*}"
	done
	return 1
}

# container_recipe SECTION...: prints a Containerfile. The images of all tools share the first layer.
container_recipe() {
	cat <<-END
		FROM ${RP_BASE_IMAGE:-docker.io/library/debian:trixie-slim}
		COPY common.sh packages.txt /setup/tools/
		RUN bash -ec '. /setup/tools/common.sh; packages_install build run container; libraft_install; libraft_require'
		RUN bash -ec '. /setup/tools/common.sh; packages_install $*'
		ENV RP_TOOLS_CONTAINER=yes LANG=C.UTF-8
		ENTRYPOINT ["tini", "-g", "--"]
	END
}

# container_prepare SECTION...: sets $image to an image that has those packages, and builds the image if it is missing.
container_prepare() {
	local digest context
	digest=$({ container_recipe "$@" && echo "$libraft_version" && cat "$root/tools/packages.txt"; } | sha256sum)
	image=localhost/ringpost-tools:${digest:0:12}
	! $engine image inspect "$image" >/dev/null 2>&1 || return 0
	say "installing the packages in an image, which takes a few minutes once; \`$engine rmi $image\` removes it"
	context=$(mktemp -d)
	cp "$root"/tools/{common.sh,packages.txt} "$context"
	container_recipe "$@" >"$context/Dockerfile"
	if ! $engine build --network=host --force-rm --tag "$image" "$context" >"$context.log" 2>&1 </dev/null; then
		rm -rf "$context"
		tail -n 20 "$context.log" >&2
		die "$engine could not build the image; the full output is in $context.log." \
			"If the base image is out of reach, name another image of Debian 12 or 13 in RP_BASE_IMAGE."
	fi
	rm -rf "$context" "$context.log"
}

# The two engines answer in different ways, and the command `docker` may also be Podman.
engine_is_rootless() {
	[ "$($engine info --format '{{.Host.Security.Rootless}}' 2>/dev/null)" = true ] ||
		[[ $($engine info --format '{{.SecurityOptions}}' 2>/dev/null) == *rootless* ]]
}

# container_exec COMMAND...: replaces this shell with a container of $image, which receives the shell's signals.
# The container sees only the source tree, under the same path, so that the paths in its output are valid on the host.
container_exec() {
	local home=$root/$container_build/home user=0:0 options name
	# New files must belong to the caller, who is root in a rootless container.
	engine_is_rootless || user=$(id -u):$(id -g)
	mkdir -p "$home" || die "cannot write to $root; use a source tree that belongs to you"
	# Without label=disable, SELinux would require new labels on the user's files.
	options=(--rm --network=host --security-opt label=disable --shm-size=1g --pids-limit=-1 "--user=$user"
		--volume "$root:$root" --workdir "$root" --env "HOME=$home" --env "USER=${USER:-ringpost}")
	for name in CI RP_SEED GOPROXY PIP_INDEX_URL {http,https,no}_proxy {HTTP,HTTPS,NO}_PROXY; do
		[ -z "${!name:-}" ] || options+=(--env "$name")
	done
	[ ! -t 0 ] || [ ! -t 1 ] || options+=(--interactive --tty)
	exec $engine run "${options[@]}" "$image" "$@"
}

# export_programs FILE...: gives Ringpost's programs and etcdctl their libraries, as the tarball does, so that they run
# on the host from $exported/bin.
export_programs() {
	local stamp=$exported/complete
	if [ -e "$stamp" ] && [ -z "$(find "$@" -newer "$stamp")" ]; then
		return 0
	fi
	rm -rf "$exported"
	mkdir -p "$exported/bin"
	cp "$@" "$exported/bin"
	"$root/tools/packaging/bundle" "$exported"
	touch "$stamp"
}

# SPDX-License-Identifier: Apache-2.0
# Runs .ci/run for every change, and publishes the documentation of main. Runs the long tier every week, on request and
# for a tag, whose release is published only if the tests have passed. Checks the dependencies every week.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 5 * * 1"
  workflow_dispatch:

# A push cancels the run of the branch's previous commit. A run for a tag may be publishing, so it is never cancelled.
concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.ref_type != 'tag' }}

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  check:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        slice: [1, 2, 3, 4]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      # Only Debian 12 has the versions of clang-format and ClickHouse that the tests use.
      image: debian:12
      # The tests create namespaces and mounts. An overlay cannot have its files on the container's own overlay.
      options: --privileged --init --volume /tmp --volume /var/tmp
    steps:
      - name: Install git
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The tests of upgrades build the previous release from its commit.
          fetch-depth: 0
      - uses: ./.github/actions/test-tools
      - run: PATH=$PATH:/opt/languages/bin .ci/run --slice=${{ matrix.slice }}/${{ strategy.job-total }}
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs-slice-${{ matrix.slice }}
          path: build-*/meson-logs

  # The README's two commands, as an ordinary user with sudo runs them.
  ubuntu:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: tools/quickstart && tools/quickstart --stop
      # This user must be allowed to skip the tests that need root.
      - run: CI=false tools/check
      - name: Verify that the runner's container engines have not hidden a fault
        run: test ! -e build-container
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: logs-ubuntu
          path: build-*/meson-logs

  site:
    if: github.event_name == 'push' && github.ref_type == 'branch'
    needs: check
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: tools/build-docs
      - uses: actions/upload-pages-artifact@v3
        with:
          path: build-docs/site

  publish-site:
    needs: site
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    concurrency: pages
    environment: github-pages
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@v4

  long:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    strategy:
      fail-fast: false
      matrix:
        part: [guarantees, nics, clients, operations, performance, release, timing, prerelease, sanitizers, fuzz]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # Other people's work can stall a shared runner, so the bounds on time only report.
    continue-on-error: ${{ matrix.part == 'timing' }}
    env:
      RP_SHARED_HOST: "true"
    container:
      image: debian:12
      options: --privileged --init --volume /tmp --volume /var/tmp
    steps:
      - name: Install git
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: ./.github/actions/test-tools
      # The fuzzers continue from the inputs that the earlier runs have found. A cache cannot change, so each run saves a new one.
      - if: matrix.part == 'fuzz'
        uses: actions/cache/restore@v5
        with:
          path: build-fuzz/corpus
          key: fuzz-corpus-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: fuzz-corpus-
      - run: PATH=$PATH:/opt/languages/bin tools/check --long=${{ matrix.part }}
      - if: ${{ matrix.part == 'fuzz' && !cancelled() }}
        uses: actions/cache/save@v5
        with:
          path: build-fuzz/corpus
          key: fuzz-corpus-${{ github.run_id }}-${{ github.run_attempt }}
      # GitHub drops a cache after a week without use, so the corpus is also kept here, with the inputs that have failed.
      - if: ${{ matrix.part == 'fuzz' && !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: fuzz-inputs
          path: |
            build-fuzz/failures
            build-fuzz/corpus
      # The logs also have the times that the tests have measured.
      - if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: logs-${{ matrix.part }}
          path: build-*/meson-logs

  release:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: [check, ubuntu, long]
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        debian: [12, 13]
        # Debian 13 builds all parts.
        include:
          - debian: 12
            parts: debs
    runs-on: ${{ matrix.runner }}
    # The packages for Debian 12 need its backports, which Debian will archive. The rest of a release does without them.
    continue-on-error: ${{ matrix.debian == 12 }}
    timeout-minutes: 60
    container:
      image: debian:${{ matrix.debian }}
      # debootstrap and buildah mount file systems.
      options: --privileged --init --volume /var/tmp
    steps:
      - name: Install git
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          . tools/common.sh
          [ "$GITHUB_REF_NAME" = "v$(ringpost_version)" ] ||
            die "the tag is $GITHUB_REF_NAME, but meson.build has the version $(ringpost_version); correct one of them"
      - run: tools/package ${{ matrix.parts }}
      - uses: actions/upload-artifact@v6
        with:
          name: ringpost-${{ github.ref_name }}-debian${{ matrix.debian }}-${{ runner.arch }}
          path: build-packages
          if-no-files-found: error

  # Only this job may write releases, and it runs nothing that the build has downloaded.
  publish:
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          pattern: ringpost-*
          path: build-packages
      - name: Publish the images and the files
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          podman login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          tools/packaging/publish "ghcr.io/$GITHUB_REPOSITORY" build-packages/*

  dependencies:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    # This image has no Go, so the check sees the pinned toolchain, with which a release is built.
    container: debian:13
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: tools/check-dependencies

  libraft:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Verify both sources of libraft
        run: |
          . tools/common.sh
          . tools/container.sh
          for source in source_url source_fallback_url; do
            curl --fail --location --retry 5 "$(libraft_wrap "$source")" | sha256sum | grep "$(libraft_wrap source_hash)"
          done

# SPDX-License-Identifier: Apache-2.0
name: Install the tools that Debian lacks
description: >
  Installs micromamba, with which tools/check gets helm, actionlint, Kubernetes and llama.cpp.
  Also installs the languages whose versions in Debian 12 are too old for some client libraries.
  Their folder, /opt/languages/bin, belongs at the end of the PATH, so that python3 stays Debian's.
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
        generate-run-shell: false
    - shell: bash
      run: |
        apt-get install -y -q --no-install-recommends python3
        micromamba create -y -q -p /opt/languages -c conda-forge python=3.13 nodejs=22 rust

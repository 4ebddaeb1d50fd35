name: Long suites

# The suites that CI leaves out, once a week.
on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    strategy:
      fail-fast: false
      matrix:
        target: [test-slow, chaos, test-deploy, test-desktop, test-container]
    # As in tests.yml, the suites need root, Debian's packages, and permission to create namespaces and mounts.
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: python:3.15-bookworm
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates curl git make
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0 # some tests build the previous release
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          generate-run-shell: false
          micromamba-binary-path: /usr/local/bin/micromamba
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make ${{ matrix.target }}
